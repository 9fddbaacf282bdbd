//! The report as one HTML page that needs no script and no other file.

use super::chart;
use super::setting::Setting;
use super::side::{Measured, Outcome};

/// The width of a chart across the page.
pub(super) const WIDTH: f64 = 1000.0;

/// The page of `sides`, which `command` has measured.
pub(super) fn page<T: Outcome>(setting: &Setting, command: &str, sides: &[Measured<T>]) -> String {
    format!(
        r#"<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>ringraft bench: {title}</title>
<style>{style}</style>
<h1>{title}</h1>
{warnings}
<pre>{command}</pre>
{body}
<div class="row"><div><h2>Load</h2>{load}</div><div><h2>Machine of the load client</h2>{machine}</div></div>
</html>
"#,
        title = escape(&setting.title),
        warnings = warnings(sides),
        body = T::body(sides),
        style = include_str!("page.css"),
        command = escape(command),
        load = facts(&setting.load),
        machine = facts(&setting.machine),
    )
}

/// The red box with the warnings of all sides, if there are any.
fn warnings<T>(sides: &[Measured<T>]) -> String {
    let warned = sides.iter().filter(|side| !side.warnings.is_empty());
    let all: String =
        warned.map(|side| elements("h3", &[&side.server]) + &elements("p", &side.warnings)).collect();
    if all.is_empty() { all } else { format!(r#"<div role="alert">{all}</div>"#) }
}

/// `text` as the content of an element.
pub fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

/// An element `tag` for each text.
fn elements(tag: &str, texts: &[impl AsRef<str>]) -> String {
    texts.iter().map(|text| format!("<{tag}>{}</{tag}>", escape(text.as_ref()))).collect()
}

/// A side's name in its colour, which makes it the legend of the charts.
fn legend<T>(sides: &[Measured<T>], side: usize) -> String {
    format!(r#"<span class="{}">&#9632; {}</span>"#, chart::colour(side), escape(&sides[side].server))
}

/// A card for each side: the figure and the unit that `lead` gives, and `sentences` below them.
pub(super) fn cards<T: Outcome>(
    sides: &[Measured<T>],
    lead: impl Fn(&T) -> (Option<String>, &'static str),
    sentences: fn(&T) -> Vec<String>,
) -> String {
    let card = |(number, side): (usize, &Measured<T>)| {
        let (figure, unit) = lead(&side.findings);
        let ratio = side.ratio_to(&sides[0]).filter(|_| number > 0);
        format!(
            r#"<div class="card{}"><h3>{}</h3><p class="profile">{}</p>{}{}{}</div>"#,
            if side.warnings.is_empty() { "" } else { " warned" },
            legend(sides, number),
            escape(&side.profile.sentence()),
            figure.map(|figure| format!("<strong>{figure}</strong> {unit}")).unwrap_or_default(),
            ratio
                .map(|ratio| format!(", {ratio:.2} times the first{}", side.doubt(&sides[0])))
                .unwrap_or_default(),
            elements("p", &[side.runs_text(), sentences(&side.findings)].concat()),
        )
    };
    format!(r#"<div class="row">{}</div>"#, sides.iter().enumerate().map(card).collect::<String>())
}

/// The tables of all sides as one. A side's name stands in place of the first of `columns`.
pub(super) fn tables<T>(
    sides: &[Measured<T>],
    columns: &[&str],
    rows_of: fn(&T) -> Vec<Vec<String>>,
) -> String {
    let mut rows = Vec::new();
    for (number, side) in sides.iter().enumerate() {
        rows.push(format!("<th>{}</th>{}", legend(sides, number), elements("th", &columns[1..])));
        rows.extend(rows_of(&side.findings).iter().map(|row| match &row[..] {
            [mark, rest @ ..] if mark == "saturated" => {
                format!(r#"<td class="bad">{mark}</td>{}"#, elements("td", rest))
            }
            _ => elements("td", row),
        }));
    }
    format!(r#"<div class="wide">{}</div>"#, table(rows.into_iter()))
}

fn facts(facts: &[(String, String)]) -> String {
    table(facts.iter().map(|(name, value)| elements("th", &[name]) + &elements("td", &[value])))
}

fn table(rows: impl Iterator<Item = String>) -> String {
    format!("<table>{}</table>", rows.map(|row| format!("<tr>{row}</tr>\n")).collect::<String>())
}
