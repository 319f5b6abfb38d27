//! The durations of recent image pulls, for the agent's metrics.

use parking_lot::Mutex;
use std::{collections::VecDeque, time::Duration};

const MAX_SAMPLES: usize = 1000;

/// A sliding window of durations.
#[derive(Debug, Default)]
pub(crate) struct PullTimes(Mutex<VecDeque<Duration>>);

impl PullTimes {
    pub(crate) fn record(&self, duration: Duration) {
        let mut samples = self.0.lock();
        if samples.len() == MAX_SAMPLES {
            samples.pop_front();
        }
        samples.push_back(duration);
    }

    /// Returns the durations, oldest first.
    pub(crate) fn samples(&self) -> Vec<Duration> {
        self.0.lock().iter().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_samples_are_dropped() {
        let times = PullTimes::default();
        (0..1002).for_each(|it| times.record(Duration::from_secs(it)));
        let samples = times.samples();
        assert_eq!((samples.len(), samples[0].as_secs()), (MAX_SAMPLES, 2));
    }
}
