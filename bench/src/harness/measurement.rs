//! Where a workload puts what it measures.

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
use tepui_cli::ConnectionOptions;

/// One size of one run.
pub(crate) struct Measurement {
    /// What is set.
    pub(crate) values: ParameterValues,
    /// What is drawn is drawn from it.
    pub(crate) seed: u64,
    /// Samples of each metric that does not say otherwise.
    pub(crate) repeats: u64,
    /// Who we are to masters that are there already, and how they are known.
    pub(crate) access: ConnectionOptions,
    point: SizeResult,
    progress: ProgressBar,
}

/// What one call took.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CallCost {
    /// Time.
    pub(crate) time: Duration,
    /// Memory, on this thread.
    pub(crate) memory: memory::AllocationCounts,
}

/// Runs it with a stopwatch and a counter of what it allocates.
///
/// It waits for nothing, so that its time is the processor time of this thread: what others do on
/// the machine meanwhile does not count (but for caches that they empty). Where the clock on the
/// wall shows less, that is taken: asking for processor time costs a part of a microsecond.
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

/// Processor time of this thread so far.
fn thread_cpu_time() -> Duration {
    let now = clock_gettime(ClockId::ThreadCPUTime);
    let nanos = u32::try_from(now.tv_nsec).unwrap_or(0);
    Duration::new(u64::try_from(now.tv_sec).unwrap_or(0), nanos)
}

impl Measurement {
    /// Nothing measured yet.
    pub(crate) fn new(
        values: ParameterValues,
        size: Option<u64>,
        seed: u64,
        repeats: u64,
    ) -> Measurement {
        let progress = match std::io::stderr().is_terminal() {
            true => ProgressBar::no_length(),
            false => ProgressBar::hidden(),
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

    /// The number among the parameters.
    pub(crate) fn number(&self, name: &str) -> u64 {
        self.values.number(name)
    }

    /// Random numbers of this run, for one purpose.
    pub(crate) fn random(&self, stream: u64) -> WorkloadRng {
        WorkloadRng::new(self.seed, stream)
    }

    /// Adds a sample to a metric, which is new if need be.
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

    /// Adds a time.
    pub(crate) fn record_duration(&mut self, name: &str, duration: Duration) {
        self.record_sample(name, MetricUnit::Seconds, duration.as_secs_f64());
    }

    /// Adds the time of one of `calls` that took so long together, and the bytes that one asked
    /// for; nothing for none.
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

    /// Says what a sample of the metric counts beside its value; the last one stays.
    pub(crate) fn record_count(&mut self, name: &str, counter: &str, value: f64) {
        if let Some(metric) = self.point.metrics.iter_mut().find(|it| it.name == name) {
            metric.counts.insert(counter.to_owned(), value);
        }
    }

    /// The metric is what the machine can do.
    pub(crate) fn mark_as_baseline(&mut self, name: &str) {
        if let Some(metric) = self.point.metrics.iter_mut().find(|it| it.name == name) {
            metric.is_denominator = true;
        }
    }

    /// Says something that is no number.
    pub(crate) fn add_note(&mut self, text: String) {
        self.point.notes.push(text);
    }

    /// Begins a part of the run of so many steps.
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

    /// So many steps are done.
    pub(crate) fn set_progress(&self, steps: u64) {
        self.progress.set_position(steps);
    }

    /// One step is done: whether to go on with the next. It is not when the run was interrupted.
    pub(crate) fn finish_step(&self) -> bool {
        self.progress.inc(1);
        !interrupt::is_requested()
    }

    /// What was measured.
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
