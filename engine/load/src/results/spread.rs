//! How much one figure differs between repeated runs.

use serde::Serialize;

/// The spread of a figure, in the figure's unit.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct Spread {
    /// The number of runs.
    pub runs: usize,
    /// The lowest value.
    pub min: f64,
    /// The middle value, or the lower of the two middle ones, so that it is always that of a real run.
    pub median: f64,
    /// The highest value.
    pub max: f64,
    /// The arithmetic mean.
    pub mean: f64,
    /// The standard deviation of the sample, in percent of the mean.
    pub deviation_percent: f64,
}

impl Spread {
    /// None for fewer than two values.
    #[expect(clippy::cast_precision_loss, reason = "runs are few")]
    pub fn of(mut values: Vec<f64>) -> Option<Spread> {
        values.sort_by(f64::total_cmp);
        let [min, .., max] = values[..] else { return None };
        let runs = values.len();
        let mean = values.iter().sum::<f64>() / runs as f64;
        let variance = values.iter().map(|value| (value - mean).powi(2)).sum::<f64>() / (runs - 1) as f64;
        let deviation_percent = if mean > 0.0 { 100.0 * variance.sqrt() / mean } else { 0.0 };
        Some(Spread { runs, min, median: values[(runs - 1) / 2], max, mean, deviation_percent })
    }

    /// Whether the two ranges have a value in common.
    pub fn overlaps(&self, other: &Spread) -> bool {
        self.min <= other.max && other.min <= self.max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spread_needs_two_values_and_has_a_real_one_as_its_median() {
        let spread = Spread::of(vec![110.0, 90.0, 100.0]).unwrap();
        assert_eq!(
            spread,
            Spread { runs: 3, min: 90.0, median: 100.0, max: 110.0, mean: 100.0, deviation_percent: 10.0 }
        );
        let [near, far] = [105.0, 111.0].map(|min| Spread::of(vec![200.0, min]).unwrap());
        assert_eq!((near.median, spread.overlaps(&near), spread.overlaps(&far)), (105.0, true, false));
        assert_eq!(Spread::of(vec![1.0]), None);
    }
}
