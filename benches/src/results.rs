//! The cells of a comparison, and their ratios.

use crate::cell::Cell;
use crate::summary::{head, median, row};

/// The cells of one side: for each shape, one of every round.
type Table = Vec<Vec<Cell>>;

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
