//! The table of all commands, with the dearest beside Redis first.

use std::collections::BTreeMap;

use super::loads::{LARGE, SMALL};
use super::side::{CONNECTIONS, PIPELINE};
use super::{Age, Cell};
use crate::peers::report::markdown;

/// A load below this ratio is behind.
const BEHIND: f64 = 0.8;

/// The geometric mean of Redis's CPU over ours.
fn mean<'c>(cells: impl IntoIterator<Item = &'c Cell>) -> f64 {
    let logarithms = Vec::from_iter(cells.into_iter().map(|cell| (cell.theirs / cell.ours).ln()));
    (logarithms.iter().sum::<f64>() / logarithms.len() as f64).exp()
}

pub(super) fn table_and_summary(cells: &[Cell]) -> (String, String) {
    let mut by_line = BTreeMap::<_, Vec<&Cell>>::new();
    cells.iter().for_each(|cell| by_line.entry(cell.load.line).or_default().push(cell));
    let mut rows = Vec::from_iter(by_line.into_values().map(|own| (mean(own.iter().copied()), own)));
    rows.sort_by(|one, other| one.0.total_cmp(&other.0));
    let columns =
        [(SMALL, Age::Fresh), (SMALL, Age::Restarted), (LARGE, Age::Fresh), (LARGE, Age::Restarted)];
    let row = |(ratio, own): &(f64, Vec<&Cell>)| {
        let shown =
            columns.map(|column| match own.iter().find(|cell| (cell.load.size, cell.age) == column) {
                Some(cell) => format!("{:.2} ({:.1} µs)", cell.theirs / cell.ours, cell.ours),
                None => "-".to_owned(),
            });
        [own[0].load.line.replace(['{', '}'], ""), format!("{ratio:.2}")].into_iter().chain(shown).collect()
    };
    let heads = ["load", "mean", "small", "small, restarted", "large", "large, restarted"];
    let summary = format!(
        "A cell is Redis's CPU for a request over ringraft's, with ringraft's in parentheses.\n\
        The geometric mean of all cells is {:.2}, and {} of {} loads are below {BEHIND}.\n\
        Up to {CONNECTIONS} connections send pipelines of {PIPELINE} to one shard, and both servers sync.\n\
        A small value has {} elements or {} bytes, and a large one {} or {}.",
        mean(cells),
        rows.iter().filter(|(ratio, _)| *ratio < BEHIND).count(),
        rows.len(),
        SMALL.elements,
        SMALL.string_bytes,
        LARGE.elements,
        LARGE.string_bytes,
    );
    (markdown(heads.into_iter(), rows.iter().map(row)), summary)
}
