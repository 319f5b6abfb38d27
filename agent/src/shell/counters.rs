//! Event counters that the shell updates and the metrics endpoints report.

use parking_lot::Mutex;
use prost::Message;
use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
};
use tepui_agent_machine::{
    MessageCounters,
    model::{task::is_terminal, wire},
};
use tepui_protocol::link::{self, record::Kind};

/// Event counters since the agent started.
#[derive(Debug, Default)]
pub(crate) struct AgentCounters {
    /// Status updates generated.
    pub(crate) status_updates: AtomicU64,
    /// Tasks by terminal state.
    pub(crate) terminal_tasks: Mutex<BTreeMap<i32, u64>>,
    pub(crate) launch_errors: AtomicU64,
    /// Containers killed under disk pressure, or for their team's limit of disk.
    pub(crate) evictions: AtomicU64,
    pub(crate) disk_reserve_bytes: AtomicU64,
    /// Virtual networks that this host cannot join.
    pub(crate) networks_down: AtomicU64,
    /// The addresses of services, counted once for each network.
    pub(crate) service_addresses: AtomicU64,
    /// 1 if the relay of `--cluster_dns` cannot run.
    pub(crate) dns_relay_down: AtomicU64,
    /// Destroyed volumes whose data is kept, and the bytes that it takes.
    pub(crate) released_volumes: AtomicU64,
    pub(crate) released_volume_bytes: AtomicU64,
    /// Executors' status updates that failed validation.
    pub(crate) malformed_status_updates: AtomicU64,
    /// A copy of the state machine's counters, as of its latest view.
    pub(crate) messages: Mutex<MessageCounters>,
    /// Duration of the startup recovery, in microseconds.
    pub(crate) recovery_us: AtomicU64,
    /// Registration attempts that were rejected, or whose link closed before a response arrived.
    pub(crate) failed_registrations: AtomicU64,
}

fn increment(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

impl AgentCounters {
    pub(crate) fn set_message_counters(&self, counters: MessageCounters) {
        *self.messages.lock() = counters;
    }

    pub(crate) fn count_malformed_status_update(&self) {
        increment(&self.malformed_status_updates);
    }

    /// Updates the counters from checkpointed records.
    pub(crate) fn observe(&self, records: &[link::Record]) {
        for record in records {
            let Some(Kind::AppendUpdate(update)) = &record.kind else {
                continue;
            };
            increment(&self.status_updates);
            let status =
                wire::TaskStatus::decode(update.status_payload.clone()).unwrap_or_default();
            if !is_terminal(status.state()) {
                continue;
            }
            *self.terminal_tasks.lock().entry(status.state).or_default() += 1;
            if status.reason() == wire::task_status::Reason::ContainerLaunchFailed {
                increment(&self.launch_errors);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wire::TaskState;

    #[test]
    fn terminal_updates_are_counted_by_state() {
        let counters = AgentCounters::default();
        let update = |state: TaskState| link::Record {
            kind: Some(Kind::AppendUpdate(link::AppendUpdate {
                status_payload: wire::TaskStatus {
                    state: state as i32,
                    ..Default::default()
                }
                .encode_to_vec()
                .into(),
                ..Default::default()
            })),
        };
        counters.observe(&[
            update(TaskState::TaskRunning),
            update(TaskState::TaskFailed),
            link::Record { kind: None },
        ]);
        counters.observe(&[update(TaskState::TaskFailed)]);
        assert_eq!(counters.status_updates.load(Ordering::Relaxed), 3);
        let ended = counters.terminal_tasks.lock();
        assert_eq!(ended.get(&(TaskState::TaskFailed as i32)), Some(&2));
        assert_eq!(ended.len(), 1);
    }
}
