//! Keeps the last hour of each container's measured usage in memory, also after it has exited.

use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};
use tepui_protocol::link::Usage;

const RETENTION_SECS: u32 = 3600;
/// At most one sample is kept for each period of this length, which limits a container to 361.
const MIN_STEP_SECS: u32 = 10;
const BYTES_PER_MEGABYTE: f32 = 1_048_576.0;

/// The time in seconds since the epoch, CPUs, and memory in megabytes.
type Sample = (u32, Option<f32>, Option<f32>);

/// The samples of each container, oldest first.
#[derive(Debug, Default)]
pub(crate) struct UsageHistory(Mutex<BTreeMap<String, VecDeque<Sample>>>);

impl UsageHistory {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, VecDeque<Sample>>> {
        self.0.lock()
    }

    /// Adds a measurement, and drops the expired ones.
    pub(crate) fn record(&self, usage: &Usage) {
        let now = usage.at as u32;
        let mut containers = self.lock();
        for container in &usage.containers {
            let samples = containers
                .entry(container.container_id.clone())
                .or_default();
            // Also discards later samples if the clock went backward.
            while samples
                .back()
                .is_some_and(|it| it.0 / MIN_STEP_SECS >= now / MIN_STEP_SECS)
            {
                samples.pop_back();
            }
            let measured = container.measured.unwrap_or_default();
            let mem = measured.mem.map(|it| it as f32 / BYTES_PER_MEGABYTE);
            samples.push_back((now, measured.cpus, mem));
        }
        containers.retain(|_, samples| {
            while samples
                .front()
                .is_some_and(|it| it.0.abs_diff(now) > RETENTION_SECS)
            {
                samples.pop_front();
            }
            !samples.is_empty()
        });
    }

    /// Returns a container's `samples`, and as `step` the seconds between two of them when it is
    /// measured every `interval`.
    pub(crate) fn to_json(&self, container: &str, interval: Duration) -> Value {
        let step = (interval.as_secs_f64().ceil() as u32).max(MIN_STEP_SECS);
        let samples = self.lock().get(container).cloned().unwrap_or_default();
        json!({ "step": step, "samples": samples })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_protocol::link::{ContainerUsage, Measured};

    fn usage(at: u32, container: &str) -> Usage {
        Usage {
            at: at.into(),
            machine: None,
            process_shares: Vec::new(),
            containers: vec![ContainerUsage {
                container_id: container.to_owned(),
                measured: Some(Measured {
                    cpus: None,
                    mem: Some(3 << 20),
                    ..Measured::default()
                }),
            }],
        }
    }

    #[test]
    fn keeps_one_sample_per_step_for_an_hour() {
        let history = UsageHistory::default();
        for at in [100, 105, 110] {
            history.record(&usage(at, "ended"));
        }
        history.record(&usage(111, "running"));
        assert_eq!(
            history.to_json("ended", Duration::from_secs(5)),
            json!({ "step": 10, "samples": [[105, null, 3.0], [110, null, 3.0]] })
        );
        (112..8000).for_each(|at| history.record(&usage(at, "running")));
        let lengths: Vec<_> = history.lock().values().map(VecDeque::len).collect();
        assert_eq!(lengths, [361]);
    }
}
