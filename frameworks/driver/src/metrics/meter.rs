//! How often something happens, as Dropwizard's meters tell it: in all, and of late.

use std::{
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

/// Between two calls of [`Meter::tick`].
pub const TICK_INTERVAL: Duration = Duration::from_secs(5);
/// Seconds over which rates are smoothed.
const WINDOW_SECONDS: [f64; 3] = [60.0, 300.0, 900.0];

/// One of them.
#[derive(Debug, Default)]
pub struct Meter {
    count: AtomicU64,
    recent: Mutex<MovingAverages>,
}

#[derive(Debug, Default)]
struct MovingAverages {
    /// The count at the last tick.
    last_count: u64,
    /// Per second, for each of [`SPANS`]; `None` before the first tick.
    rates: Option<[f64; 3]>,
}

impl Meter {
    /// It happened once more.
    pub fn mark(&self) {
        self.count.fetch_add(1, Ordering::Relaxed);
    }

    /// How often it has.
    pub fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    /// Per second, in the last one, five and fifteen minutes.
    pub fn rates(&self) -> [f64; 3] {
        let recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        recent.rates.unwrap_or_default()
    }

    /// To be called every [`TICK`].
    pub fn tick(&self) {
        let mut recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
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
        // A minute of silence.
        (0..12).for_each(|_| meter.tick());
        let [one, five, fifteen] = meter.rates();
        assert!((one - 20.0 / std::f64::consts::E).abs() < 1e-9, "{one}");
        assert!(one < five && five < fifteen && fifteen < 20.0);
        assert_eq!(meter.count(), 100);
    }
}
