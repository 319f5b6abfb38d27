//! Cluster time on an idle cluster (DESIGN section 5, Time). It is known to the next leader as far
//! as entries carried it, so without entries the time of this term would be forgotten with it, and
//! whoever is away would be waited for longer with each change of leader. While such a clock runs,
//! and only then, time alone is logged.

use core::time::Duration;

use tepui_model::time::Instant;

use crate::machine::Machine;

/// How much of a running clock a change of leader may forget.
pub(crate) const TIMESTAMP_INTERVAL: Duration = Duration::from_secs(10);

impl Machine {
    /// Asks for an entry when nothing was logged for [`INTERVAL`] and a clock runs that the next
    /// leader goes on with.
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
        self.output.needs_timestamp = self.has_logged_disconnection();
    }

    /// When to look again; never while nobody is away.
    pub(crate) fn next_timestamp_deadline(&self) -> Option<Instant> {
        let mut frameworks = self.frameworks.disconnected();
        let any_disconnected =
            frameworks.next().is_some() || self.agents.disconnected().next().is_some();
        any_disconnected.then_some(self.next_timestamp_at)
    }

    /// Somebody is away whose time-out a later leader counts from the log. Those that were
    /// connected to the last leader get their whole time from every next one.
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
