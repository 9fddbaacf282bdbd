//! Rounds of a comparison: every cell of every side, one after the other.

use crate::cell::{self, Cell, Target, Times};
use crate::disk::Device;
use crate::load::Shape;
use crate::summary::{head, median, row};

/// The cells of one side: for each shape, one of every round.
type Table = Vec<Vec<Cell>>;

/// All rounds of a comparison. The first side is the one that the others are compared with.
pub struct Rounds<'a> {
    shapes: Vec<(String, Shape)>,
    sides: Vec<(&'a dyn Target, Table)>,
    /// Places in `sides`: whose turn it is, and whose is next.
    order: Vec<usize>,
}

impl<'a> Rounds<'a> {
    /// With the names of the shapes in tables.
    pub fn new(shapes: Vec<(String, Shape)>, sides: impl IntoIterator<Item = &'a dyn Target>) -> Rounds<'a> {
        let empty = vec![Vec::new(); shapes.len()];
        let sides: Vec<_> = sides.into_iter().map(|side| (side, empty.clone())).collect();
        Rounds { shapes, order: (0..sides.len()).collect(), sides }
    }

    /// Measures one more round.
    pub fn measure(&mut self, round: u32, times: Times, device: &Device) -> anyhow::Result<()> {
        for (at, (shape_name, shape)) in self.shapes.iter().enumerate() {
            for side in &self.order {
                let (target, table) = &mut self.sides[*side];
                let cell = cell::measure(*target, *shape, times, device)?;
                let bound = if cell.is_client_bound() { " (client-bound)" } else { "" };
                eprintln!("round {round} {shape_name} {}: {:.0}/s{bound}", target.name(), cell.rate);
                table[at].push(cell);
            }
            // The next shape starts with the other side, so that none always follows the other's work.
            self.order.rotate_left(1);
        }
        Ok(())
    }

    /// Lets the next side begin. Without it two sides have the same turns in every round of an even number of shapes.
    pub fn rotate(&mut self) {
        self.order.rotate_left(1);
    }

    /// What all rounds measured.
    pub fn finish(self) -> Results {
        let tables = self.sides.into_iter().map(|(side, table)| (side.name().to_owned(), table)).collect();
        Results { shapes: self.shapes.into_iter().map(|(name, _)| name).collect(), tables }
    }
}

/// What all rounds measured, in the order of the sides.
pub struct Results {
    pub(crate) shapes: Vec<String>,
    pub(crate) tables: Vec<(String, Table)>,
}

impl Results {
    /// The median of the rounds' ratios of a side to the first one.
    fn ratio(&self, side: usize, shape: usize) -> f64 {
        self.ratio_of(side, shape, |cell| cell.rate)
    }

    /// The same for any figure of a cell.
    pub fn ratio_of(&self, side: usize, shape: usize, figure: fn(&Cell) -> f64) -> f64 {
        let rounds = self.tables[side].1[shape].iter().zip(&self.tables[0].1[shape]);
        median(rounds.map(|(ours, theirs)| figure(ours) / figure(theirs)))
    }

    /// The ratios of a side to the first one, with the names of the shapes.
    pub fn ratios(&self, side: usize) -> impl Iterator<Item = (&str, f64)> {
        self.shapes.iter().enumerate().map(move |(shape, name)| (name.as_str(), self.ratio(side, shape)))
    }

    /// The median rate of a side.
    pub fn rate(&self, side: usize, shape: usize) -> f64 {
        median(self.tables[side].1[shape].iter().map(|cell| cell.rate))
    }

    /// Prints the medians as a table.
    pub fn print(&self) {
        println!("{}", head());
        for (shape, shape_name) in self.shapes.iter().enumerate() {
            for (side, (name, table)) in self.tables.iter().enumerate() {
                let ratio = (side > 0).then(|| self.ratio(side, shape));
                println!("{}", row(shape_name, name, &table[shape], ratio));
            }
        }
        println!();
    }
}
