//! Plots as SVG files, with a panel of bars for each column. Ratios start at 1 on a logarithmic scale, and rates at 0 on a linear one.

use ringraft::cli::bench::escape;
use ringraft::cli::load::report::whole;

use super::section::{Column, Section, Standing};

const WIDTH: f64 = 960.0;
const MARGIN: f64 = 14.0;
/// The room for the names of the rows.
const NAMES_WIDTH: f64 = 200.0;
/// The room for the number at the end of a bar.
const NUMBER_WIDTH: f64 = 50.0;
/// The room for the name of a row of rates, and for a rate with its gain.
const STEP_WIDTH: f64 = 80.0;
const RATE_WIDTH: f64 = 110.0;
const TITLE_HEIGHT: f64 = 36.0;
const ROW_HEIGHT: f64 = 19.0;
/// Further panels go into a band below.
const PANELS_PER_BAND: usize = 3;

const END: &str = "\n</g></svg>\n";
const LEGEND: &str = "Ratios on a logarithmic scale. Right is better for ringraft, and grey is about equal. †: the client is the limit.";

/// The colours of a plot.
pub(super) struct Theme {
    pub(super) name: &'static str,
    back: &'static str,
    stripe: &'static str,
    text: &'static str,
    gain: &'static str,
    equal: &'static str,
    loss: &'static str,
}

pub(super) const THEMES: [Theme; 2] = [
    Theme {
        name: "light",
        back: "#ffffff",
        stripe: "#f3f5f8",
        text: "#1c2128",
        gain: "#2680c8",
        equal: "#8c959f",
        loss: "#d9680f",
    },
    Theme {
        name: "dark",
        back: "#0d1117",
        stripe: "#181e26",
        text: "#e6edf3",
        gain: "#58a6ff",
        equal: "#6e7681",
        loss: "#f0883e",
    },
];

/// The scale that all panels of a plot share.
struct Scale {
    panel_width: f64,
    lowest: f64,
    highest: f64,
}

impl Scale {
    /// A scale over all ratios, and at least from a half to 2 so that small differences look small.
    fn new(ratios: &[Column]) -> Scale {
        let numbers = ratios
            .iter()
            .flat_map(|ratio| &ratio.values)
            .filter(|value| value.is_known())
            .map(|value| value.number);
        let panel_width = (WIDTH - NAMES_WIDTH) / ratios.len().min(PANELS_PER_BAND) as f64;
        Scale {
            panel_width,
            lowest: numbers.clone().fold(0.5, f64::min),
            highest: numbers.fold(2.0, f64::max),
        }
    }

    fn x(&self, ratio: f64) -> f64 {
        NUMBER_WIDTH
            + (ratio / self.lowest).log(self.highest / self.lowest) * (self.panel_width - 2.0 * NUMBER_WIDTH)
    }
}

/// The plot of a section that has ratios.
pub(super) fn svg(section: &Section, theme: &Theme) -> String {
    let scale = Scale::new(&section.ratios);
    let bands = section.ratios.chunks(PANELS_PER_BAND);
    let band_height = top(section.rows.len()) + MARGIN;
    let height = TITLE_HEIGHT + bands.len() as f64 * band_height;
    let mut parts = head(section.title, LEGEND, height, theme);
    for (band, ratios) in bands.enumerate() {
        let y = TITLE_HEIGHT + band as f64 * band_height;
        for (row, name) in section.rows.iter().enumerate() {
            parts.extend(
                (row % 2 == 0).then(|| rectangle([0.0, y + top(row), WIDTH, ROW_HEIGHT], theme.stripe)),
            );
            parts.push(text(MARGIN, y + top(row), "start", name));
        }
        for (place, ratio) in ratios.iter().enumerate() {
            let x = NAMES_WIDTH + place as f64 * scale.panel_width;
            parts
                .push(format!(r#"<g transform="translate({x:.1} {y})">{}</g>"#, panel(ratio, &scale, theme)));
        }
    }
    parts.join("\n") + END
}

/// The rates of some loads, each with its gain over the first row.
pub(crate) struct Rates {
    pub(crate) title: &'static str,
    pub(crate) legend: &'static str,
    pub(crate) rows: Vec<String>,
    /// The name of each load, and its rate in each row.
    pub(crate) loads: Vec<(String, Vec<f64>)>,
}

/// Their plot.
pub(super) fn rates_svg(Rates { title, legend, rows, loads }: &Rates, theme: &Theme) -> String {
    let mut parts = head(title, legend, TITLE_HEIGHT + top(rows.len()) + MARGIN, theme);
    let (width, y) = ((WIDTH - STEP_WIDTH) / loads.len() as f64, |row| TITLE_HEIGHT + top(row));
    parts.extend(rows.iter().enumerate().map(|(row, name)| text(MARGIN, y(row), "start", name)));
    for (place, (name, rates)) in loads.iter().enumerate() {
        let (x, highest) = (STEP_WIDTH + place as f64 * width, rates.iter().copied().fold(1.0, f64::max));
        parts.push(text(x, TITLE_HEIGHT, "start", name));
        for (row, rate) in rates.iter().enumerate() {
            let length = rate / highest * (width - RATE_WIDTH);
            let words = format!("{} ({:.1}×)", whole(*rate), rate / rates[0]);
            parts.push(rectangle([x, y(row) + 3.0, length, ROW_HEIGHT - 6.0], theme.gain));
            parts.push(text(x + length + 4.0, y(row), "start", &words));
        }
    }
    parts.join("\n") + END
}

/// The first elements of a plot, which [`END`] closes.
fn head(title: &str, legend: &str, height: f64, theme: &Theme) -> Vec<String> {
    let title = escape(title);
    vec![
        format!(r#"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" viewBox="0 0 {WIDTH} {height}">"#),
        format!("<title>{title}</title>"),
        rectangle([0.0, 0.0, WIDTH, height], theme.back),
        format!(r#"<g font-family="Helvetica, Arial, sans-serif" font-size="12" fill="{}">"#, theme.text),
        format!(r#"<text x="{MARGIN}" y="23" font-size="16" font-weight="bold">{title}</text>"#),
        text(WIDTH - MARGIN, 9.0, "end", legend),
    ]
}

fn panel(ratio: &Column, scale: &Scale, theme: &Theme) -> String {
    let one = scale.x(1.0);
    let mut parts = vec![text(scale.panel_width / 2.0, 0.0, "middle", &ratio.name)];
    for (row, value) in ratio.values.iter().enumerate() {
        let end = if value.is_known() { scale.x(value.number) } else { one };
        let colour = match value.standing() {
            Some(Standing::Behind) => theme.loss,
            Some(Standing::Ahead) => theme.gain,
            Some(Standing::AboutEqual) | None => theme.equal,
        };
        let (gap, anchor) = if end < one { (-4.0, "end") } else { (4.0, "start") };
        parts.push(rectangle([end.min(one), top(row) + 3.0, (end - one).abs(), ROW_HEIGHT - 6.0], colour));
        parts.push(text(end + gap, top(row), anchor, &value.text(false)));
    }
    parts.push(rectangle([one - 0.5, top(0), 1.0, top(ratio.values.len()) - top(0)], theme.text));
    parts.join("\n")
}

/// The upper edge of a row in its band, below the line of the panels' names.
fn top(row: usize) -> f64 {
    (row + 1) as f64 * ROW_HEIGHT + 3.0
}

fn rectangle([x, y, width, height]: [f64; 4], colour: &str) -> String {
    format!(r#"<rect x="{x:.1}" y="{y}" width="{width:.1}" height="{height}" fill="{colour}"/>"#)
}

/// Words in the row whose upper edge is `y`.
fn text(x: f64, y: f64, anchor: &str, words: &str) -> String {
    format!(r#"<text x="{x:.1}" y="{y}" dy="14" text-anchor="{anchor}">{}</text>"#, escape(words))
}
