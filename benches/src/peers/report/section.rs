//! A section of the report: one figure of some sides, row by row, and ratios between the sides.

use crate::cell::Cell;
use crate::results::Results;
use crate::summary::{median, spread};

/// The figure of a cell that a section shows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Figure {
    Rate,
    LeaderCpu,
    Latency,
}

impl Figure {
    fn of(self, cell: &Cell) -> f64 {
        match self {
            Figure::Rate => cell.rate,
            Figure::LeaderCpu => cell.first_cpu_micros,
            Figure::Latency => cell.p50_ms,
        }
    }
}

/// The factor by which two runs of equal work can differ when servers and client share a machine.
pub(super) const NOISE: f64 = 1.25;

/// The meaning of a ratio.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Standing {
    Behind,
    AboutEqual,
    Ahead,
}

/// The median of a cell's rounds, or the ratio of two such medians.
#[derive(Clone, Copy)]
pub(super) struct Value {
    pub(super) number: f64,
    /// The [`spread`] of the rounds. A ratio has 0.
    pub(super) spread: f64,
    pub(super) is_client_bound: bool,
}

impl Value {
    /// False if a run was too short for the clock, which gives 0 or infinity.
    pub(super) fn is_known(self) -> bool {
        self.number.is_normal()
    }

    /// Judges a known ratio against the [`NOISE`], at the two decimals that are shown.
    pub(super) fn standing(self) -> Option<Standing> {
        self.is_known().then(|| match (self.number * 100.0).round() / 100.0 {
            shown if shown < 1.0 / NOISE => Standing::Behind,
            shown if shown > NOISE => Standing::Ahead,
            _ => Standing::AboutEqual,
        })
    }
}

/// A side or a ratio, with a value for each row.
pub(super) struct Column {
    pub(super) name: String,
    pub(super) values: Vec<Value>,
}

/// A table and its plot.
pub(crate) struct Section {
    /// The start of the names of its plot's files.
    pub(super) stem: &'static str,
    pub(super) title: &'static str,
    pub(super) caption: String,
    pub(super) figure: Figure,
    pub(super) rows: Vec<String>,
    pub(super) sides: Vec<Column>,
    pub(super) ratios: Vec<Column>,
}

impl Section {
    pub(crate) fn new(
        stem: &'static str,
        title: &'static str,
        caption: &str,
        figure: Figure,
        results: &Results,
    ) -> Section {
        let value = |cells: &Vec<Cell>| Value {
            number: median(cells.iter().map(|cell| figure.of(cell))),
            spread: spread(cells.iter().map(|cell| figure.of(cell))),
            is_client_bound: figure == Figure::Rate && cells.iter().any(Cell::is_client_bound),
        };
        let sides = results
            .tables
            .iter()
            .map(|(name, table)| Column { name: name.clone(), values: table.iter().map(value).collect() })
            .collect();
        let (caption, rows) = (caption.to_owned(), results.shapes.clone());
        Section { stem, title, caption, figure, rows, sides, ratios: Vec::new() }
    }

    /// Drops all other sides.
    pub(crate) fn only(mut self, sides: &[&str]) -> Section {
        self.sides.retain(|side| sides.contains(&side.name.as_str()));
        self
    }

    /// Adds the ratio of `side` to the highest of `bases` in each row, unless either was not measured.
    pub(crate) fn ratio(mut self, name: &str, side: &str, bases: &[&str]) -> Section {
        let highest = |names: &[&str], row: usize| {
            let sides = self.sides.iter().filter(|side| names.contains(&side.name.as_str()));
            sides.map(|side| side.values[row]).max_by(|left, right| left.number.total_cmp(&right.number))
        };
        let ratio = |row| {
            let (own, base) = (highest(&[side], row)?, highest(bases, row)?);
            Some(Value {
                number: own.number / base.number,
                spread: 0.0,
                is_client_bound: own.is_client_bound || base.is_client_bound,
            })
        };
        let values: Option<Vec<Value>> = (0..self.rows.len()).map(ratio).collect();
        self.ratios.extend(values.map(|values| Column { name: name.to_owned(), values }));
        self
    }

    /// Adds the ratio of each other side to `base`.
    pub(crate) fn all_over(self, base: &str) -> Section {
        let others: Vec<String> =
            self.sides.iter().map(|side| side.name.clone()).filter(|name| name != base).collect();
        others.iter().fold(self, |section, side| section.ratio(&format!("{side} over {base}"), side, &[base]))
    }

    /// Adds the ratio of each side to the first row of the first side.
    pub(crate) fn over_first_cell(mut self) -> Section {
        let relative = |value: &Value| Value {
            number: value.number / self.sides[0].values[0].number,
            spread: 0.0,
            ..*value
        };
        self.ratios = self
            .sides
            .iter()
            .map(|side| Column {
                name: format!("{}, as a ratio", side.name),
                values: side.values.iter().map(relative).collect(),
            })
            .collect();
        self
    }

    /// Adds the ratio of each other side to the first one.
    pub(crate) fn over_first(self) -> Section {
        let first = self.sides[0].name.clone();
        self.all_over(&first)
    }
}
