//! How long the runs of a job take: from when each was made to its end.

use crate::{graph::JobName, state::State};

/// The times of those that are remembered, in milliseconds, the shortest first.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Times(Vec<f64>);

impl Times {
    /// Of a job.
    pub fn of(state: &State, job: &JobName) -> Times {
        let times = state.runs_of(job).filter_map(|it| it.duration());
        times.map(|it| it.as_secs_f64() * 1000.0).collect()
    }

    /// How many there are.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// The shortest and the longest; zero without any.
    pub fn bounds(&self) -> (f64, f64) {
        let or_none = |it: Option<&f64>| it.copied().unwrap_or_default();
        (or_none(self.0.first()), or_none(self.0.last()))
    }

    /// What a part of them, 0.75 for three of four, is not above. Between two neighbours it is as in the original, whose
    /// library takes n + 1 for the whole.
    pub fn quantile(&self, part: f64) -> f64 {
        let Some(last) = self.0.last() else {
            return 0.0;
        };
        let place = part * (self.0.len() + 1) as f64;
        // A place in a list is small, and above zero.
        let below = place.floor() as usize;
        match below {
            0 => self.0[0],
            it if it >= self.0.len() => *last,
            it => self.0[it - 1] + place.fract() * (self.0[it] - self.0[it - 1]),
        }
    }

    /// Their mean; zero without any.
    pub fn mean(&self) -> f64 {
        let sum: f64 = self.0.iter().sum();
        sum / self.0.len().max(1) as f64
    }

    /// Their standard deviation, as of a sample; zero of fewer than two.
    pub fn deviation(&self) -> f64 {
        let mean = self.mean();
        let sum: f64 = self.0.iter().map(|it| (it - mean).powi(2)).sum();
        (sum / self.0.len().saturating_sub(1).max(1) as f64).sqrt()
    }
}

impl FromIterator<f64> for Times {
    fn from_iter<I: IntoIterator<Item = f64>>(times: I) -> Times {
        let mut times: Vec<f64> = times.into_iter().collect();
        times.sort_by(f64::total_cmp);
        Times(times)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_measured_as_in_the_original() {
        let times = Times::from_iter([400.0, 100.0, 300.0, 200.0]);
        for (part, expected) in [(0.5, 250.0), (0.75, 375.0), (0.99, 400.0), (0.01, 100.0)] {
            assert_eq!(times.quantile(part), expected, "{part}");
        }
        assert_eq!((times.mean(), times.bounds()), (250.0, (100.0, 400.0)));
        assert!((times.deviation() - 129.099).abs() < 0.001);
        let none = Times::default();
        assert_eq!((none.mean(), none.quantile(0.5)), (0.0, 0.0));
        assert_eq!((none.deviation(), none.bounds()), (0.0, (0.0, 0.0)));
    }
}
