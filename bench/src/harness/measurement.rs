//! Timing of calls and collection of a workload's samples.

use super::{
    interrupt, memory,
    parameters::ParameterValues,
    random::WorkloadRng,
    result::{MetricSamples, MetricUnit, SizeResult},
};
use indicatif::{ProgressBar, ProgressStyle};
use rustix::time::{ClockId, clock_gettime};
use std::{
    hint::black_box,
    io::IsTerminal,
    time::{Duration, Instant},
};
use tepui_cli_connection::ConnectionOptions;

/// The inputs and collected samples of a workload run at one size.
pub(crate) struct Measurement {
    /// Parameter values.
    pub(crate) values: ParameterValues,
    /// Seed for all random numbers.
    pub(crate) seed: u64,
    /// Default number of samples per metric.
    pub(crate) repeats: u64,
    /// Credentials and TLS settings for connecting to an existing cluster.
    pub(crate) access: ConnectionOptions,
    point: SizeResult,
    progress: ProgressBar,
}

/// The time and memory cost of one call.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CallCost {
    /// CPU time, capped at the wall-clock time.
    pub(crate) time: Duration,
    /// Allocations on the calling thread.
    pub(crate) memory: memory::AllocationCounts,
}

/// Runs a closure and measures its time and allocations.
///
/// The closure is expected not to block, so its time is the thread's CPU time. This excludes other
/// activity on the host, except for cache effects. The wall-clock time is used if it is lower,
/// because reading the CPU clock itself takes a fraction of a microsecond.
pub(crate) fn time_call<T>(run: impl FnOnce() -> T) -> (CallCost, T) {
    let before = memory::thread_counts();
    let cpu_time = thread_cpu_time();
    let start = Instant::now();
    let result = black_box(run());
    let wall_time = start.elapsed();
    let cpu_time = thread_cpu_time().saturating_sub(cpu_time);
    let memory = memory::thread_counts().since(before);
    let time = wall_time.min(cpu_time);
    (CallCost { time, memory }, result)
}

/// Returns the CPU time used by the current thread.
fn thread_cpu_time() -> Duration {
    let now = clock_gettime(ClockId::ThreadCPUTime);
    let nanos = u32::try_from(now.tv_nsec).unwrap_or(0);
    Duration::new(u64::try_from(now.tv_sec).unwrap_or(0), nanos)
}

impl Measurement {
    /// Creates a measurement without samples.
    pub(crate) fn new(
        values: ParameterValues,
        size: Option<u64>,
        seed: u64,
        repeats: u64,
    ) -> Measurement {
        let progress = if std::io::stderr().is_terminal() {
            ProgressBar::no_length()
        } else {
            ProgressBar::hidden()
        };
        progress.enable_steady_tick(Duration::from_millis(200));
        Measurement {
            point: SizeResult {
                size,
                parameters: values.to_json(),
                ..SizeResult::default()
            },
            values,
            seed,
            repeats,
            access: ConnectionOptions::default(),
            progress,
        }
    }

    /// Returns the value of an integer parameter.
    pub(crate) fn number(&self, name: &str) -> u64 {
        self.values.number(name)
    }

    /// Returns an independent random number generator for `stream`, derived from the run's seed.
    pub(crate) fn random(&self, stream: u64) -> WorkloadRng {
        WorkloadRng::new(self.seed, stream)
    }

    /// Adds a sample to a metric, creating the metric if necessary.
    pub(crate) fn record_sample(&mut self, name: &str, unit: MetricUnit, value: f64) {
        match self.point.metrics.iter_mut().find(|it| it.name == name) {
            Some(metric) => metric.samples.push(value),
            None => self.point.metrics.push(MetricSamples {
                name: name.to_owned(),
                unit,
                is_denominator: false,
                samples: vec![value],
                counts: Default::default(),
            }),
        }
    }

    /// Adds a duration sample to a metric.
    pub(crate) fn record_duration(&mut self, name: &str, duration: Duration) {
        self.record_sample(name, MetricUnit::Seconds, duration.as_secs_f64());
    }

    /// Records the mean time and allocated bytes per call, given the total cost of `calls` calls.
    /// Does nothing if `calls` is zero.
    pub(crate) fn record_per_call(&mut self, name: &str, cost: CallCost, calls: u64) {
        if calls > 0 {
            self.record_sample(
                name,
                MetricUnit::Seconds,
                cost.time.as_secs_f64() / calls as f64,
            );
            self.record_count(
                name,
                "bytes allocated",
                cost.memory.bytes as f64 / calls as f64,
            );
        }
    }

    /// Sets a counter that accompanies the metric's samples. The last value wins.
    pub(crate) fn record_count(&mut self, name: &str, counter: &str, value: f64) {
        if let Some(metric) = self.point.metrics.iter_mut().find(|it| it.name == name) {
            metric.counts.insert(counter.to_owned(), value);
        }
    }

    /// Marks the metric as a host baseline.
    pub(crate) fn mark_as_baseline(&mut self, name: &str) {
        if let Some(metric) = self.point.metrics.iter_mut().find(|it| it.name == name) {
            metric.is_denominator = true;
        }
    }

    /// Adds a free-form note to the results.
    pub(crate) fn add_note(&mut self, text: String) {
        self.point.notes.push(text);
    }

    /// Starts a new phase of `steps` steps on the progress bar.
    pub(crate) fn begin_phase(&self, name: &str, steps: u64) {
        let style = ProgressStyle::with_template(
            "{msg:30} {bar:30} {pos}/{len} {per_sec:12} {eta} remaining",
        );
        if let Ok(style) = style {
            self.progress.set_style(style);
        }
        self.progress.reset();
        self.progress.set_length(steps);
        self.progress.set_message(name.to_owned());
    }

    /// Sets the number of completed steps.
    pub(crate) fn set_progress(&self, steps: u64) {
        self.progress.set_position(steps);
    }

    /// Advances the progress bar by one step. Returns `false` if the run was interrupted and should
    /// stop.
    pub(crate) fn finish_step(&self) -> bool {
        self.progress.inc(1);
        !interrupt::is_requested()
    }

    /// Clears the progress bar and returns the collected samples.
    pub(crate) fn finish(self) -> SizeResult {
        self.progress.finish_and_clear();
        self.point
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_call_excludes_blocked_time() {
        let (waited, ()) = time_call(|| {
            let (_sender, receiver) = std::sync::mpsc::channel::<()>();
            let _ = receiver.recv_timeout(Duration::from_millis(50));
        });
        assert!(waited.time < Duration::from_millis(40), "{waited:?}");
        let (worked, _) = time_call(|| (0..200_000_u64).fold(1_u64, |a, b| black_box(a ^ b)));
        assert!(!worked.time.is_zero());
    }
}
