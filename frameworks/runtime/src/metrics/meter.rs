//! Dropwizard-style meters: a total count and exponentially weighted moving averages of the rate.

use parking_lot::Mutex;
use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

/// The interval between calls of [`Meter::tick`].
pub const TICK_INTERVAL: Duration = Duration::from_secs(5);
/// The windows of the moving averages.
const WINDOW_SECONDS: [f64; 3] = [60.0, 300.0, 900.0];

/// Counts events and tracks their recent rate.
#[derive(Debug, Default)]
pub struct Meter {
    count: AtomicU64,
    recent: Mutex<MovingAverages>,
}

#[derive(Debug, Default)]
struct MovingAverages {
    /// The count at the last tick.
    last_count: u64,
    /// Events per second for each of [`WINDOW_SECONDS`]; `None` before the first tick.
    rates: Option<[f64; 3]>,
}

impl Meter {
    /// Records one event.
    pub fn mark(&self) {
        self.count.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the total number of events.
    pub fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    /// Returns the one-, five- and fifteen-minute rates, in events per second.
    pub fn rates(&self) -> [f64; 3] {
        let recent = self.recent.lock();
        recent.rates.unwrap_or_default()
    }

    /// Updates the moving averages. Must be called every [`TICK_INTERVAL`].
    pub fn tick(&self) {
        let mut recent = self.recent.lock();
        let count = self.count();
        let tick = TICK_INTERVAL.as_secs_f64();
        let current_rate = (count - recent.last_count) as f64 / tick;
        recent.last_count = count;
        let mut rates = recent.rates.unwrap_or([current_rate; 3]);
        for (rate, window) in rates.iter_mut().zip(WINDOW_SECONDS) {
            *rate += (1.0 - (-tick / window).exp()) * (current_rate - *rate);
        }
        recent.rates = Some(rates);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_decay_when_events_stop() {
        let meter = Meter::default();
        (0..100).for_each(|_| meter.mark());
        meter.tick();
        assert_eq!(meter.rates(), [20.0; 3]);
        // One minute without events.
        (0..12).for_each(|_| meter.tick());
        let [one, five, fifteen] = meter.rates();
        assert!((one - 20.0 / std::f64::consts::E).abs() < 1e-9, "{one}");
        assert!(one < five && five < fifteen && fifteen < 20.0);
        assert_eq!(meter.count(), 100);
    }
}
