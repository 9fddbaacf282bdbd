//! A table whose cells collect one figure from each round.

use std::collections::BTreeMap;
use std::iter::once;

use ringraft::cli::load::report::whole;

use crate::peers::report::{Rates, markdown};
use crate::summary::{median, spread};

/// Rows and columns stand in the order in which they are first named.
#[derive(Default)]
pub(super) struct Figures {
    rows: Vec<String>,
    columns: Vec<String>,
    cells: BTreeMap<(usize, usize), Vec<f64>>,
}

impl Figures {
    pub(super) fn add(&mut self, row: &str, column: &str, figure: f64) {
        eprintln!("{row}, {column}: {}", number(figure));
        let place = (place_of(row, &mut self.rows), place_of(column, &mut self.columns));
        self.cells.entry(place).or_default().push(figure);
    }

    /// Adds to a table of one side.
    pub(super) fn note(&mut self, row: &str, figure: f64) {
        self.add(row, "ringraft", figure);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.cells.is_empty()
    }

    /// The medians of a table of rates that has all its cells.
    pub(super) fn rates(&self, title: &'static str, legend: &'static str) -> Rates {
        let medians =
            |column| (0..self.rows.len()).map(move |row| median(self.cells[&(row, column)].iter().copied()));
        let loads =
            self.columns.iter().enumerate().map(|(column, name)| (name.clone(), medians(column).collect()));
        Rates { title, legend, rows: self.rows.clone(), loads: loads.collect() }
    }

    pub(super) fn text(&self) -> String {
        let row = |(row, name): (usize, &String)| {
            let cells = (0..self.columns.len()).map(|column| self.cells.get(&(row, column)));
            once(name.clone())
                .chain(cells.map(|rounds| rounds.map_or("-".into(), |all| with_spread(all))))
                .collect()
        };
        markdown(
            once("").chain(self.columns.iter().map(String::as_str)),
            self.rows.iter().enumerate().map(row),
        )
    }
}

fn place_of(name: &str, names: &mut Vec<String>) -> usize {
    names.iter().position(|known| known == name).unwrap_or_else(|| {
        names.push(name.to_owned());
        names.len() - 1
    })
}

/// The median, and the distance of the furthest round from it.
pub(crate) fn with_spread(rounds: &[f64]) -> String {
    let middle = median(rounds.iter().copied());
    match spread(rounds.iter().copied()) {
        0.0 => number(middle),
        distance if middle == 0.0 => format!("0 ±{}", number(distance)),
        distance => format!("{} ±{:.0} %", number(middle), 100.0 * distance / middle),
    }
}

/// A figure with about three digits.
fn number(figure: f64) -> String {
    if figure >= 100.0 || figure.fract() == 0.0 {
        return whole(figure);
    }
    format!("{figure:.0$}", if figure >= 10.0 { 1 } else { 2 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cell_has_the_median_and_hides_no_round() {
        let rounds: [&[f64]; 4] = [&[0.456], &[2000.0, 1000.0, 2100.0], &[0.0, 7.0, 0.0], &[12.34; 2]];
        assert_eq!(rounds.map(with_spread), ["0.46", "2,000 ±50 %", "0 ±7", "12.3"]);
    }

    #[test]
    fn a_plot_has_the_median_of_each_rate_with_its_gain() {
        let (mut figures, dir) = (Figures::default(), tempfile::tempdir().unwrap());
        [("one", 1000.0), ("two", 900.0), ("two", 1500.0), ("two", 9000.0)]
            .iter()
            .for_each(|(row, rate)| figures.add(row, "<SET>", *rate));
        crate::peers::report::pages::write_rates(dir.path(), "name", &figures.rates("title", "legend"))
            .unwrap();
        let plot = std::fs::read_to_string(dir.path().join("docs/plots/name-dark.svg")).unwrap();
        assert!(plot.contains(">1,500 (1.5×)<") && plot.contains("&lt;SET&gt;"), "{plot}");
    }

    #[test]
    fn a_cell_that_was_not_measured_is_a_dash() {
        let mut figures = Figures::default();
        figures.add("SET", "one", 1.0);
        figures.add("GET", "two", 2.0);
        assert!(figures.text().ends_with("| SET |   1 |   - |\n| GET |   - |   2 |\n"));
    }
}
