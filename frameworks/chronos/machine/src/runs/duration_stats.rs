//! How long the runs of a job take: from when each was made to its end.

use crate::{graph::JobName, state::ChronosState};

/// The times of those that are remembered, in milliseconds, the shortest first.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DurationStats(Vec<f64>);

impl DurationStats {
    /// Of a job.
    pub fn for_job(state: &ChronosState, job: &JobName) -> DurationStats {
        let durations = state.runs_of(job).filter_map(|it| it.duration());
        durations.map(|it| it.as_secs_f64() * 1000.0).collect()
    }

    /// How many there are.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// The shortest and the longest; zero without any.
    pub fn min_max(&self) -> (f64, f64) {
        let or_zero = |it: Option<&f64>| it.copied().unwrap_or_default();
        (or_zero(self.0.first()), or_zero(self.0.last()))
    }

    /// What a part of them, 0.75 for three of four, is not above. Between two neighbours it is as in the original, whose
    /// library takes n + 1 for the whole.
    pub fn quantile(&self, fraction: f64) -> f64 {
        let Some(last) = self.0.last() else {
            return 0.0;
        };
        let position = fraction * (self.0.len() + 1) as f64;
        // A place in a list is small, and above zero.
        let below = position.floor() as usize;
        match below {
            0 => self.0[0],
            it if it >= self.0.len() => *last,
            it => self.0[it - 1] + position.fract() * (self.0[it] - self.0[it - 1]),
        }
    }

    /// Their mean; zero without any.
    pub fn mean(&self) -> f64 {
        let sum: f64 = self.0.iter().sum();
        sum / self.0.len().max(1) as f64
    }

    /// Their standard deviation, as of a sample; zero of fewer than two.
    pub fn std_dev(&self) -> f64 {
        let mean = self.mean();
        let sum: f64 = self.0.iter().map(|it| (it - mean).powi(2)).sum();
        (sum / self.0.len().saturating_sub(1).max(1) as f64).sqrt()
    }
}

impl FromIterator<f64> for DurationStats {
    fn from_iter<I: IntoIterator<Item = f64>>(durations: I) -> DurationStats {
        let mut durations: Vec<f64> = durations.into_iter().collect();
        durations.sort_by(f64::total_cmp);
        DurationStats(durations)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statistics_match_chronos() {
        let durations = DurationStats::from_iter([400.0, 100.0, 300.0, 200.0]);
        for (fraction, expected) in [(0.5, 250.0), (0.75, 375.0), (0.99, 400.0), (0.01, 100.0)] {
            assert_eq!(durations.quantile(fraction), expected, "{fraction}");
        }
        assert_eq!(
            (durations.mean(), durations.min_max()),
            (250.0, (100.0, 400.0))
        );
        assert!((durations.std_dev() - 129.099).abs() < 0.001);
        let empty = DurationStats::default();
        assert_eq!((empty.mean(), empty.quantile(0.5)), (0.0, 0.0));
        assert_eq!((empty.std_dev(), empty.min_max()), (0.0, (0.0, 0.0)));
    }
}
