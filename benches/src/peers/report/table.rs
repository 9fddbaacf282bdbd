//! Markdown tables, padded so that they also read well in a terminal.

use std::iter::once;

use ringraft::cli::load::report::whole;

use super::section::{Column, Figure, NOISE, Section, Standing, Value};

/// The meaning of the marks in tables and plots.
pub(super) fn marks() -> String {
    format!(
        "A ratio compares requests per second unless it names CPU, and above 1 favours ringraft.\n\
        From {:.2} to {NOISE:.2} it is within the noise: the sides are about equal, and its bar is grey. \
        A lower one is bold, and its bar is orange.\nA dagger (†) marks a rate that the client limits.",
        1.0 / NOISE
    )
}

impl Value {
    /// The value as a rate, or else with two decimals.
    pub(super) fn text(self, is_rate: bool) -> String {
        let mut mark = String::from(if self.is_client_bound { "†" } else { "" });
        if self.spread > 0.0 {
            mark += &format!(" ±{:.0} %", 100.0 * self.spread / self.number);
        }
        match (self.is_known(), is_rate) {
            (false, _) => "-".to_owned(),
            (true, true) => whole(self.number) + &mark,
            (true, false) => format!("{:.2}{mark}", self.number),
        }
    }

    fn ratio_text(self) -> String {
        let text = self.text(false);
        match self.standing() {
            Some(Standing::Behind) => format!("**{text}**"),
            Some(Standing::AboutEqual) => format!("about equal: {text}"),
            Some(Standing::Ahead) | None => text,
        }
    }
}

impl Section {
    /// The title, the caption and the whole table.
    pub(crate) fn text(&self) -> String {
        format!("### {}\n\n{}\n\n{}", self.title, self.caption, self.table())
    }

    /// A table of all sides and ratios.
    fn table(&self) -> String {
        let unit = match self.figure {
            Figure::Rate => "per second",
            Figure::LeaderCpu => "µs per request",
            Figure::Latency => "median in ms",
        };
        let names = self.sides.iter().chain(&self.ratios).map(|column| column.name.as_str());
        let row = |row: usize| {
            let sides = self.sides.iter().map(|side| side.values[row].text(self.figure == Figure::Rate));
            let ratios = self.ratios.iter().map(|ratio| ratio.values[row].ratio_text());
            once(self.rows[row].clone()).chain(sides).chain(ratios).collect()
        };
        markdown(once(unit).chain(names), (0..self.rows.len()).map(row))
    }
}

/// A row for each ratio of all sections, with its mean, its extremes, and the number of rows of each standing.
pub(super) fn summary(sections: &[Section]) -> String {
    let row = |section: &Section, ratio: &Column| {
        let mut cells: Vec<_> =
            ratio.values.iter().zip(&section.rows).filter(|(value, _)| value.is_known()).collect();
        cells.sort_by(|left, right| left.0.number.total_cmp(&right.0.number));
        let [lowest, highest] =
            [cells.first()?, cells.last()?].map(|(value, row)| format!("{} ({row})", value.ratio_text()));
        let logarithm = cells.iter().map(|(value, _)| value.number.ln()).sum::<f64>() / cells.len() as f64;
        let mean = Value { number: logarithm.exp(), spread: 0.0, is_client_bound: false }.ratio_text();
        let [behind, equal, ahead] =
            [Standing::Behind, Standing::AboutEqual, Standing::Ahead].map(|standing| {
                cells.iter().filter(|(value, _)| value.standing() == Some(standing)).count().to_string()
            });
        let name = format!("{}: {}", section.title, ratio.name);
        Some(vec![name, mean, lowest, highest, behind, equal, ahead])
    };
    let rows = sections
        .iter()
        .flat_map(|section| section.ratios.iter().filter_map(move |ratio| row(section, ratio)));
    markdown(
        ["ratio", "geometric mean", "lowest", "highest", "rows behind", "about equal", "ahead"].into_iter(),
        rows,
    )
}

/// A table whose first column is aligned to the left, and the others to the right.
pub(crate) fn markdown<'a>(
    heads: impl Iterator<Item = &'a str>,
    rows: impl Iterator<Item = Vec<String>>,
) -> String {
    let mut rows: Vec<Vec<String>> = once(heads.map(str::to_owned).collect()).chain(rows).collect();
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).fold(3, usize::max);
    let widths: Vec<usize> = (0..rows[0].len()).map(width).collect();
    let rule = widths[1..].iter().map(|width| format!("{:->width$}", ":"));
    rows.insert(1, once("-".repeat(widths[0])).chain(rule).collect());
    let line = |row: &Vec<String>| {
        let others: String =
            row.iter().zip(&widths).skip(1).map(|(text, width)| format!(" {text:>width$} |")).collect();
        format!("| {:<1$} |{others}\n", row[0], widths[0])
    };
    rows.iter().map(line).collect()
}
