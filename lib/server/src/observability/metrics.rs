//! Mesos-compatible timers, and the flat map in which metrics are exported.

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

/// Metric values by name.
pub type Metrics = BTreeMap<String, f64>;

/// Number of samples that a timer retains, the same as in Mesos.
const MAX_SAMPLES: usize = 1000;

/// Serializes metrics as a flat JSON object. Non-finite values are written as 0.
pub fn to_json(metrics: &Metrics) -> String {
    let mut out = String::from("{");
    for (index, (name, value)) in metrics.iter().enumerate() {
        if index > 0 {
            out.push(',');
        }
        out.push_str(&serde_json::Value::from(name.as_str()).to_string());
        out.push(':');
        if value.is_finite() {
            out.push_str(&format!("{value:?}"))
        } else {
            out.push('0')
        }
    }
    out.push('}');
    out
}

/// Sliding window of the most recent durations of a recurring operation.
#[derive(Debug, Clone, Default)]
pub struct Timer {
    /// Durations in milliseconds, oldest first.
    samples: VecDeque<f64>,
}

impl Timer {
    /// Creates a timer with no samples.
    pub const fn new() -> Timer {
        Timer {
            samples: VecDeque::new(),
        }
    }

    /// Records a sample, dropping the oldest one if the window is full.
    pub fn record(&mut self, duration: Duration) {
        if self.samples.len() == MAX_SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back(duration.as_secs_f64() * 1e3);
    }

    /// Exports the latest sample as `<name>_ms`, and the sample count, minimum, maximum and
    /// percentiles as `<name>_ms/count` and so on.
    ///
    /// Without samples, all values are zero. Mesos omits them in that case, which makes the
    /// Prometheus exporter wait for them forever.
    pub fn export(&self, name: &str, metrics: &mut Metrics) {
        let last = self.samples.back().copied().unwrap_or(0.0);
        metrics.insert(format!("{name}_ms"), last);
        let mut sorted: Vec<f64> = self.samples.iter().copied().collect();
        sorted.sort_by(f64::total_cmp);
        for (suffix, value) in [
            ("count", sorted.len() as f64),
            ("min", percentile(&sorted, 0.0)),
            ("max", percentile(&sorted, 1.0)),
            ("p50", percentile(&sorted, 0.5)),
            ("p90", percentile(&sorted, 0.9)),
            ("p95", percentile(&sorted, 0.95)),
            ("p99", percentile(&sorted, 0.99)),
            ("p999", percentile(&sorted, 0.999)),
            ("p9999", percentile(&sorted, 0.9999)),
        ] {
            metrics.insert(format!("{name}_ms/{suffix}"), value);
        }
    }
}

/// Returns the given quantile, interpolating linearly between the two nearest samples.
fn percentile(sorted: &[f64], quantile: f64) -> f64 {
    if sorted.is_empty() {
        return 0.0;
    }
    let rank = quantile * (sorted.len() - 1) as f64;
    let below = rank.floor() as usize;
    let above = (below + 1).min(sorted.len() - 1);
    sorted[below] + (rank - rank.floor()) * (sorted[above] - sorted[below])
}

/// Characters that Mesos percent-encodes in metric names, in addition to non-ASCII ones.
const ESCAPED: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'#')
    .add(b'$')
    .add(b'%')
    .add(b'&')
    .add(b'+')
    .add(b',')
    .add(b'/')
    .add(b':')
    .add(b';')
    .add(b'<')
    .add(b'=')
    .add(b'>')
    .add(b'?')
    .add(b'@')
    .add(b'[')
    .add(b'\\')
    .add(b']')
    .add(b'^')
    .add(b'`')
    .add(b'{')
    .add(b'|')
    .add(b'}')
    .add(b'~');

/// Percent-encodes an arbitrary string for use as one segment of a metric name.
pub fn escape(segment: &str) -> String {
    utf8_percent_encode(segment, ESCAPED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_exported_even_without_samples() {
        let mut timer = Timer::new();
        let exported = |timer: &Timer| {
            let mut metrics = Metrics::new();
            timer.export("a/run", &mut metrics);
            metrics
        };
        assert_eq!(exported(&timer).len(), 10);
        assert!(exported(&timer).values().all(|it| *it == 0.0));
        timer.record(Duration::from_millis(3));
        assert_eq!(exported(&timer)["a/run_ms/p99"], 3.0);
        timer.record(Duration::from_millis(1));
        let metrics = exported(&timer);
        assert_eq!(metrics["a/run_ms"], 1.0);
        assert_eq!(metrics["a/run_ms/count"], 2.0);
        assert_eq!(metrics["a/run_ms/min"], 1.0);
        assert_eq!(metrics["a/run_ms/p50"], 2.0);
        assert_eq!(metrics["a/run_ms/max"], 3.0);
        assert_eq!(metrics.len(), 10);
    }

    #[test]
    fn oldest_samples_are_dropped() {
        let mut timer = Timer::new();
        for milliseconds in 0..2000 {
            timer.record(Duration::from_millis(milliseconds));
        }
        let mut metrics = Metrics::new();
        timer.export("t", &mut metrics);
        assert_eq!(metrics["t_ms/count"], 1000.0);
        assert_eq!(metrics["t_ms/min"], 1000.0);
    }

    #[test]
    fn escape_percent_encodes_name_segments() {
        assert_eq!(escape("a b/c-1.2_~"), "a%20b%2Fc-1.2_%7E");
        assert_eq!(escape("chronos (dev)*ü"), "chronos%20(dev)*%C3%BC");
    }
}
