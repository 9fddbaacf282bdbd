//! The files of a report: a page of its own, or sections of the README and of the page of benchmarks.

use std::path::{Path, PathBuf};

use anyhow::Context;

use super::plot::{self, Rates, THEMES, Theme};
use super::{Report, Section, table};

const NOTICE: &str = "<!-- `compare peers --write .` replaces this section. -->";

/// A page of a checkout, and the heading of the section that a report replaces.
struct Page {
    path: &'static str,
    heading: &'static str,
}

const README: Page = Page { path: "README.md", heading: "## Numbers" };
const BENCHMARKS: Page = Page { path: "docs/BENCHMARKS.md", heading: "## Results beside today's servers" };

impl Page {
    /// The page's text with `body` between the heading and the next one of its level.
    fn with(&self, checkout: &Path, body: &str) -> anyhow::Result<String> {
        let (path, heading) = (checkout.join(self.path), self.heading);
        let text = std::fs::read_to_string(&path).with_context(|| format!("--write: {}", path.display()))?;
        let at = text
            .find(&format!("\n{heading}\n"))
            .with_context(|| format!("--write: {} has no heading `{heading}`", path.display()))?;
        let (before, rest) = text.split_at(at + 1);
        let after = rest.find("\n## ").map_or("", |next| &rest[next..]);
        Ok(format!("{before}{heading}\n\n{NOTICE}\n\n{body}{after}"))
    }
}

/// Checks that a checkout has both sections, so that a mistake costs no run.
pub(crate) fn check(checkout: &Path) -> anyhow::Result<()> {
    [README, BENCHMARKS].iter().try_for_each(|page| page.with(checkout, "").map(drop))
}

/// Replaces both sections of a checkout, and their plots.
pub(crate) fn write_into(report: &Report, checkout: &Path) -> anyhow::Result<()> {
    let (readme, benchmarks) =
        (README.with(checkout, &brief(report))?, BENCHMARKS.with(checkout, &whole(report))?);
    write_plots(report, &checkout.join("docs"))?;
    write(&checkout.join(README.path), &readme)?;
    write(&checkout.join(BENCHMARKS.path), &benchmarks)
}

/// The page of benchmarks with `body` between the marks of a table.
fn with_table(checkout: &Path, name: &str, body: &str) -> anyhow::Result<String> {
    let (path, start, end) = (
        checkout.join(BENCHMARKS.path),
        format!("<!-- table {name} -->"),
        format!("<!-- end of table {name} -->"),
    );
    let text = std::fs::read_to_string(&path).with_context(|| format!("--write: {}", path.display()))?;
    let (before, after) = (text.split_once(&start))
        .and_then(|(before, rest)| Some((before, rest.split_once(&end)?.1)))
        .with_context(|| format!("--write: {} lacks the lines `{start}` and `{end}`", path.display()))?;
    Ok(format!("{before}{start}\n\n{body}\n{end}{after}"))
}

/// Checks that a checkout has a place for a table.
pub(crate) fn check_table(checkout: &Path, name: &str) -> anyhow::Result<()> {
    with_table(checkout, name, "").map(drop)
}

pub(crate) fn write_table(checkout: &Path, name: &str, body: &str) -> anyhow::Result<()> {
    write(&checkout.join(BENCHMARKS.path), &with_table(checkout, name, body)?)
}

/// Writes the plot of a table's rates.
pub(crate) fn write_rates(checkout: &Path, name: &str, rates: &Rates) -> anyhow::Result<()> {
    let path = |theme| checkout.join("docs").join(plot_path(name, theme));
    THEMES.iter().try_for_each(|theme| write(&path(theme), &plot::rates_svg(rates, theme)))
}

/// Writes a page and its plots into `dir`, and returns the page's path.
pub(crate) fn write_alone(report: &Report, dir: &Path) -> anyhow::Result<PathBuf> {
    let path = dir.join("results.md");
    write_plots(report, dir)?;
    write(&path, &format!("{}\n\n{}", BENCHMARKS.heading, whole(report)))?;
    Ok(path)
}

/// Every table and every plot.
fn whole(report: &Report) -> String {
    let sections: String = report
        .sections
        .iter()
        .map(|section| format!("\n{}{}", section.text(), picture(section, "")))
        .collect();
    format!("{}\n{}\n\n{}{sections}", report.setting, table::marks(), table::summary(&report.sections))
}

/// The plot of the first section, and the summary of its ratios.
fn brief(report: &Report) -> String {
    let (first, page) = (&report.sections[..1], BENCHMARKS.path);
    format!(
        "{}\n{}\n{}\n{}\nThe fastest single server is the best of Redis, Valkey and Kvrocks in each row.\n{}\n\
        [{page}]({page}) has every cell, the methods and further comparisons.\n",
        first[0].caption,
        table::marks(),
        picture(&first[0], "docs/"),
        table::summary(first),
        report.setting,
    )
}

/// The element that shows a section's plot in the reader's theme; empty if there is no plot.
fn picture(section: &Section, folder: &str) -> String {
    if section.ratios.is_empty() {
        return String::new();
    }
    let [light, dark] = THEMES.map(|theme| plot_path(section.stem, &theme));
    format!(
        r#"
<picture>
<source media="(prefers-color-scheme: dark)" srcset="{folder}{dark}">
<img alt="{}: all ratios as bars" src="{folder}{light}">
</picture>
"#,
        section.title
    )
}

fn plot_path(stem: &str, theme: &Theme) -> String {
    format!("plots/{stem}-{}.svg", theme.name)
}

fn write_plots(report: &Report, dir: &Path) -> anyhow::Result<()> {
    for section in report.sections.iter().filter(|section| !section.ratios.is_empty()) {
        for theme in &THEMES {
            write(&dir.join(plot_path(section.stem, theme)), &plot::svg(section, theme))?;
        }
    }
    Ok(())
}

fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    let folder = path.parent().map_or(Ok(()), std::fs::create_dir_all);
    folder.and_then(|()| std::fs::write(path, text)).with_context(|| path.display().to_string())
}
