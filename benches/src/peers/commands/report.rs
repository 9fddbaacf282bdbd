//! The table of all commands, with the dearest beside Redis first.

use std::collections::BTreeMap;

use super::loads::{LARGE, SMALL};
use super::side::{CONNECTIONS, PIPELINE};
use super::{Age, Cell};
use crate::peers::report::markdown;
use crate::peers::tables::figures::with_spread;
use crate::summary::median;

/// A load below this ratio is behind.
const BEHIND: f64 = 0.8;

/// For each round, the geometric mean of Redis's CPU over ours in the cells at some places.
fn means(rounds: &[Vec<Cell>], places: &[usize]) -> Vec<f64> {
    let mean = |cells: &Vec<Cell>| {
        let logarithms = places.iter().map(|at| (cells[*at].theirs / cells[*at].ours).ln());
        (logarithms.sum::<f64>() / places.len() as f64).exp()
    };
    rounds.iter().map(mean).collect()
}

pub(super) fn table_and_summary(rounds: &[Vec<Cell>]) -> (String, String) {
    let (cells, mut by_line) = (&rounds[0], BTreeMap::<_, Vec<usize>>::new());
    cells.iter().enumerate().for_each(|(at, cell)| by_line.entry(cell.load.line).or_default().push(at));
    let ratio = |places: &[usize]| median(means(rounds, places));
    let mut rows = Vec::from_iter(by_line.into_iter().map(|(line, places)| (ratio(&places), line, places)));
    rows.sort_by(|one, other| one.0.total_cmp(&other.0));
    let columns =
        [(SMALL, Age::Fresh), (SMALL, Age::Restarted), (LARGE, Age::Fresh), (LARGE, Age::Restarted)];
    let cell = |at: &usize| {
        format!("{:.2} ({:.1} µs)", ratio(&[*at]), median(rounds.iter().map(|cells| cells[*at].ours)))
    };
    let row = |(_, line, places): &(f64, &str, Vec<usize>)| {
        let shown = columns.map(|column| {
            let place = places.iter().find(|at| (cells[**at].load.size, cells[**at].age) == column);
            place.map_or_else(|| "-".to_owned(), cell)
        });
        [line.replace(['{', '}'], ""), with_spread(&means(rounds, places))].into_iter().chain(shown).collect()
    };
    let heads = ["load", "mean", "small", "small, restarted", "large", "large, restarted"];
    let summary = format!(
        "A cell is Redis's CPU for a request over ringraft's, with ringraft's in parentheses.\n\
        The geometric mean of all cells is {}, and {} of {} loads are below {BEHIND}.\n\
        Up to {CONNECTIONS} connections send pipelines of {PIPELINE} to one shard, and both servers sync.\n\
        A small value has {} elements or {} bytes, and a large one {} or {}.",
        with_spread(&means(rounds, &Vec::from_iter(0..cells.len()))),
        rows.iter().filter(|(ratio, ..)| *ratio < BEHIND).count(),
        rows.len(),
        SMALL.elements,
        SMALL.string_bytes,
        LARGE.elements,
        LARGE.string_bytes,
    );
    (markdown(heads.into_iter(), rows.iter().map(row)), summary)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_dearest_load_stands_first_with_the_spread_of_its_rounds() {
        let loads = super::super::loads::all(SMALL).unwrap();
        let cell = |at: usize, ours| Cell { load: loads[at], age: Age::Fresh, ours, theirs: 4.0 };
        let rounds = [8.0, 16.0, 8.0].map(|ours| vec![cell(0, 2.0), cell(1, ours)]);
        let (table, summary) = table_and_summary(&rounds);
        let cells = |row| Vec::from_iter(table.lines().nth(row).unwrap().split('|').map(str::trim));
        assert_eq!(cells(2)[2..5], ["0.50 ±50 %", "0.50 (8.0 µs)", "-"]);
        assert_eq!(cells(3)[3], "2.00 (2.0 µs)");
        assert!(summary.contains("±29 %, and 1 of 2 loads are below 0.8"), "{summary}");
    }
}
