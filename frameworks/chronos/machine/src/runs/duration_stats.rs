//! Run duration statistics of a job. A duration is measured from the creation of a run to its end.

use crate::{graph::JobName, state::ChronosState};

/// The durations of a job's retained runs, in milliseconds, sorted in ascending order.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DurationStats(Vec<f64>);

impl DurationStats {
    /// Collects the durations of the retained runs of `job`.
    pub fn for_job(state: &ChronosState, job: &JobName) -> DurationStats {
        let durations = state.runs_of(job).filter_map(|it| it.duration());
        durations.map(|it| it.as_secs_f64() * 1000.0).collect()
    }

    /// Returns the number of samples.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// Returns the minimum and maximum, or zeros if there are no samples.
    pub fn min_max(&self) -> (f64, f64) {
        let or_zero = |it: Option<&f64>| it.copied().unwrap_or_default();
        (or_zero(self.0.first()), or_zero(self.0.last()))
    }

    /// Returns the quantile for `fraction`, such as 0.75 for the 75th percentile. Interpolates
    /// between neighboring samples at position `fraction * (n + 1)`, like the metrics library that
    /// Chronos uses.
    pub fn quantile(&self, fraction: f64) -> f64 {
        let Some(last) = self.0.last() else {
            return 0.0;
        };
        let position = fraction * (self.0.len() + 1) as f64;
        // The position is small and not negative, so the cast is safe.
        let below = position.floor() as usize;
        match below {
            0 => self.0[0],
            it if it >= self.0.len() => *last,
            it => self.0[it - 1] + position.fract() * (self.0[it] - self.0[it - 1]),
        }
    }

    /// Returns the mean, or zero if there are no samples.
    pub fn mean(&self) -> f64 {
        let sum: f64 = self.0.iter().sum();
        sum / self.0.len().max(1) as f64
    }

    /// Returns the sample standard deviation, or zero if there are fewer than two samples.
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
