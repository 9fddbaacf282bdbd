//! The rates of a sweep: they rise by a factor until one is not kept, and then close in on the limit.

use super::workload::RATE_MAX;

/// The search ends once the lowest saturated rate is at most this factor above the highest kept one.
const PRECISION: f64 = 1.11;
/// The search goes no lower than this many requests per second.
const RATE_MIN: f64 = 1.0;

/// The search for the highest rate that a server keeps.
#[derive(Debug)]
pub(crate) struct Rates {
    factor: f64,
    highest_kept: Option<f64>,
    lowest_saturated: Option<f64>,
}

impl Rates {
    pub(crate) fn new(factor: f64) -> Rates {
        Rates { factor, highest_kept: None, lowest_saturated: None }
    }

    /// Records the outcome at `rate`, and returns the next rate unless the search is over.
    pub(crate) fn after(&mut self, rate: f64, is_saturated: bool) -> Option<f64> {
        *if is_saturated { &mut self.lowest_saturated } else { &mut self.highest_kept } = Some(rate);
        match self.highest_kept.zip(self.lowest_saturated) {
            Some((kept, saturated)) => (saturated > kept * PRECISION).then(|| (kept * saturated).sqrt()),
            None if is_saturated => Some(rate / self.factor).filter(|next| *next >= RATE_MIN),
            None => Some(rate * self.factor).filter(|next| *next < RATE_MAX),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offered(first: f64, limit: f64) -> Vec<f64> {
        let mut rates = Rates::new(2.0);
        std::iter::successors(Some(first), |rate| rates.after(*rate, *rate > limit)).map(f64::round).collect()
    }

    #[test]
    fn rates_close_in_on_the_limit_from_below_and_from_above() {
        assert_eq!(offered(100.0, 500.0), [100.0, 200.0, 400.0, 800.0, 566.0, 476.0, 519.0]);
        assert_eq!(offered(1600.0, 500.0), [1600.0, 800.0, 400.0, 566.0, 476.0, 519.0]);
    }

    #[test]
    fn the_search_ends_without_a_limit_and_without_a_kept_rate() {
        assert_eq!(offered(4.0, 0.0), [4.0, 2.0, 1.0]);
        assert_eq!(offered(3e8, f64::INFINITY), [3e8, 6e8]);
    }
}
