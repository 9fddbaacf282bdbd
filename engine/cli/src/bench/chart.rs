//! Line charts as inline SVG.

use std::time::Duration;

const HEIGHT: f64 = 280.0;
/// The room around the plot, for labels.
const LEFT: f64 = 72.0;
const RIGHT: f64 = 40.0;
const TOP: f64 = 12.0;
const BOTTOM: f64 = 28.0;
/// A linear axis has at most this many steps.
const STEPS_MAX: u32 = 6;
/// The colours of the style sheet.
const COLOURS: usize = 6;

type Point = (f64, f64);

/// The line of one side.
#[derive(Default)]
pub(super) struct Line {
    /// Points from left to right.
    pub(super) points: Vec<Point>,
    /// Further points, which a dashed line joins.
    pub(super) dashed: Vec<Point>,
    /// The point that gets a ring.
    pub(super) knee: Option<Point>,
}

impl FromIterator<Point> for Line {
    fn from_iter<I: IntoIterator<Item = Point>>(points: I) -> Line {
        Line { points: points.into_iter().collect(), ..Line::default() }
    }
}

/// The points of all lines.
pub(super) fn points(lines: &[Line]) -> impl Iterator<Item = &Point> + Clone {
    lines.iter().flat_map(|line| line.points.iter().chain(&line.dashed))
}

/// The style class that gives side number `side` its colour.
pub(super) fn colour(side: usize) -> String {
    format!("side{}", side % COLOURS)
}

/// An axis from its first tick to `end`.
pub(super) struct Axis {
    ticks: Vec<(f64, String)>,
    end: f64,
}

impl Axis {
    /// From 0 to `max`, with ticks at round numbers that are at least `step_min` apart.
    pub(super) fn linear(max: f64, step_min: f64, label: impl Fn(f64) -> String) -> Axis {
        let end = max.max(step_min);
        let least = (end / f64::from(STEPS_MAX)).max(step_min);
        let power = 10_f64.powf(least.log10().floor());
        let step = [1.0, 2.0, 5.0].into_iter().find(|digit| digit * power >= least).unwrap_or(10.0) * power;
        let values = (0..=STEPS_MAX).map(|count| f64::from(count) * step).filter(|value| *value <= end);
        Axis { ticks: values.map(|value| (value, label(value))).collect(), end }
    }

    /// Over the whole numbers that enclose `values`, which are logarithms.
    pub(super) fn decades(values: impl Iterator<Item = f64> + Clone, label: impl Fn(f64) -> String) -> Axis {
        let start = values.clone().reduce(f64::min).unwrap_or(0.0).floor();
        let end = values.fold(start + 1.0, f64::max).ceil();
        let values = std::iter::successors(Some(start), |value| (*value < end).then_some(value + 1.0));
        Axis { ticks: values.map(|value| (value, label(value))).collect(), end }
    }

    /// The upright axis of `lines` whose heights are logarithms of microseconds.
    pub(super) fn latency(lines: &[Line]) -> Axis {
        let time = |exponent| format!("{:?}", Duration::from_secs_f64(10_f64.powf(exponent) / 1e6));
        Axis::decades(points(lines).map(|point| point.1), time)
    }

    /// Where `value` lies, 0..=1.
    fn fraction(&self, value: f64) -> f64 {
        (value - self.ticks[0].0) / (self.end - self.ticks[0].0)
    }
}

/// A chart of one line per side. `label` describes it for screen readers.
pub(super) fn svg(label: &'static str, width: f64, across: &Axis, up: &Axis, lines: &[Line]) -> String {
    let (right, bottom) = (width - RIGHT, HEIGHT - BOTTOM);
    let x = |value| LEFT + across.fraction(value) * (right - LEFT);
    let y = |value| bottom - up.fraction(value) * (bottom - TOP);
    let mut parts = vec![format!(r#"<svg viewBox="0 0 {width} {HEIGHT}" role="img" aria-label="{label}">"#)];
    for (value, text) in &across.ticks {
        let x = x(*value);
        parts.push(format!(r#"<path d="M{x:.1} {TOP}V{bottom}"/>"#));
        parts.push(format!(r#"<text x="{x:.1}" y="{bottom}" dy="19" text-anchor="middle">{text}</text>"#));
    }
    for (value, text) in &up.ticks {
        let y = y(*value);
        parts.push(format!(r#"<path d="M{LEFT} {y:.1}H{right}"/>"#));
        parts.push(format!(r#"<text x="{LEFT}" y="{y:.1}" dx="-8" dy="4" text-anchor="end">{text}</text>"#));
    }
    let polyline = |class: &str, points: &mut dyn Iterator<Item = &Point>| {
        let points: Vec<String> =
            points.map(|point| format!("{:.1},{:.1}", x(point.0), y(point.1))).collect();
        format!(r#"<polyline class="{class}" points="{}"/>"#, points.join(" "))
    };
    for (side, line) in lines.iter().enumerate() {
        let colour = colour(side);
        parts.push(polyline(&colour, &mut line.points.iter()));
        if !line.dashed.is_empty() {
            let mut points = line.points.last().into_iter().chain(&line.dashed);
            parts.push(polyline(&format!("{colour} dashed"), &mut points));
        }
        if let Some((x, y)) = line.knee.map(|knee| (x(knee.0), y(knee.1))) {
            parts.push(format!(r#"<circle class="{colour}" cx="{x:.1}" cy="{y:.1}" r="6"/>"#));
        }
    }
    parts.join("\n") + "</svg>"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_are_round_and_no_axis_is_empty() {
        let ticks = |axis: Axis| axis.ticks.into_iter().map(|(_, text)| text).collect::<Vec<_>>().join(" ");
        let label = |value: f64| value.to_string();
        assert_eq!(ticks(Axis::linear(8700.0, 1.0, label)), "0 2000 4000 6000 8000");
        assert_eq!(ticks(Axis::linear(0.0, 1.0, label)), "0 1");
        assert_eq!(ticks(Axis::decades([3.2, 1.7].into_iter(), label)), "1 2 3 4");
        assert_eq!(ticks(Axis::decades([2.0].into_iter(), label)), "2 3");
    }
}
