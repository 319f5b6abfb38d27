//! Logs cluster time on an idle cluster.
//!
//! The next leader knows cluster time only up to the last log entry. Without entries, the time
//! elapsed in this term would be lost, and every leader change would extend the timeouts of
//! disconnected agents and frameworks. An entry with only a timestamp is therefore logged while
//! such a timeout is running, and only then.

use core::time::Duration;

use tepui_model::time::Instant;

use crate::machine::Machine;

/// Maximum elapsed time of a running timeout that a leader change can lose.
pub(crate) const TIMESTAMP_INTERVAL: Duration = Duration::from_secs(10);

impl Machine {
    /// Requests a timestamp-only entry if nothing was logged for [`TIMESTAMP_INTERVAL`] and a
    /// timeout is running that the next leader would continue.
    pub(crate) fn log_timestamp_if_due(&mut self) {
        if self.next_timestamp_at > self.now {
            return;
        }
        let due = self.last_timestamp() + TIMESTAMP_INTERVAL;
        if due > self.now {
            self.next_timestamp_at = due;
            return;
        }
        self.next_timestamp_at = self.now + TIMESTAMP_INTERVAL;
        self.output.needs_timestamp |=
            self.silence.is_counting() || self.has_logged_disconnection();
    }

    /// Returns when to check again, or `None` while no agent or framework is disconnected or silent.
    pub(crate) fn next_timestamp_deadline(&self) -> Option<Instant> {
        let mut frameworks = self.frameworks.disconnected();
        let any_disconnected = frameworks.next().is_some()
            || self.silence.is_counting()
            || self.agents.disconnected().next().is_some();
        any_disconnected.then_some(self.next_timestamp_at)
    }

    /// Returns whether any agent or framework has a timeout that a later leader would compute from
    /// the log. Those that were still connected to the previous leader get a full timeout from each
    /// new leader.
    fn has_logged_disconnection(&self) -> bool {
        let is_framework_disconnected = |id| {
            let record = self.state.framework(id);
            record.is_some_and(|it| it.disconnected_at_ns.is_some())
        };
        let is_agent_disconnected = |id| {
            let record = self.state.agent(id);
            record.is_some_and(|it| it.disconnected_at_ns.is_some())
        };
        self.frameworks
            .disconnected()
            .any(is_framework_disconnected)
            || self.agents.disconnected().any(is_agent_disconnected)
    }

    fn last_timestamp(&self) -> Instant {
        self.to_local_instant(self.state.cluster_time())
    }
}
