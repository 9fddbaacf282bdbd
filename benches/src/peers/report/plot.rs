//! A section's ratios as an SVG file: a panel for each ratio, with bars that start at 1 on a logarithmic scale.

use ringraft::cli::bench::escape;

use super::section::{Column, Section, Standing};

const WIDTH: f64 = 960.0;
const MARGIN: f64 = 14.0;
/// The room for the names of the rows.
const NAMES_WIDTH: f64 = 200.0;
/// The room for the number at the end of a bar.
const NUMBER_WIDTH: f64 = 50.0;
const TITLE_HEIGHT: f64 = 36.0;
const ROW_HEIGHT: f64 = 19.0;
/// Further panels go into a band below.
const PANELS_PER_BAND: usize = 3;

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
    let title = escape(section.title);
    let mut parts = vec![
        format!(r#"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" viewBox="0 0 {WIDTH} {height}">"#),
        format!("<title>{title}</title>"),
        rectangle([0.0, 0.0, WIDTH, height], theme.back),
        format!(r#"<g font-family="Helvetica, Arial, sans-serif" font-size="12" fill="{}">"#, theme.text),
        format!(r#"<text x="{MARGIN}" y="23" font-size="16" font-weight="bold">{title}</text>"#),
        text(WIDTH - MARGIN, 9.0, "end", LEGEND),
    ];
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
    parts.join("\n") + "\n</g></svg>\n"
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
