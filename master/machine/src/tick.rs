//! Time-driven work: heartbeats, pings, timeouts and allocation. Runs at the end of every step, so
//! that an input that arrives before the next tick sees no overdue timer.

use tepui_model::event::Event;

use crate::machine::Machine;

impl Machine {
    /// Fires all due timers. HEARTBEAT events wait in the outbox like any other event, so a leader
    /// that has lost its quorum stops sending them.
    pub(crate) fn tick(&mut self) {
        let interval = self.config.heartbeat_interval;
        while let Some(framework_id) = self.frameworks.pop_due_heartbeat(self.now, interval) {
            self.send_event(&framework_id, Event::Heartbeat);
        }
        self.run_pending_removals();
        self.ping_agents();
        self.expire_agents();
        self.run_silence_timers();
        self.expire_frameworks();
        self.continue_incremental_removal();
        self.expire_offers();
        self.expire_leases();
        self.start_lifetime_drains();
        self.expire_graceful_drains();
        self.expire_upload_waits();
        if self.inverse_offers.expire_filters(self.now) {
            self.make_inverse_offers();
        }
        self.run_allocation();
        self.garbage_collect_agents();
        self.refresh_networks();
        self.flush_usage_if_due();
        self.log_timestamp_if_due();
    }
}
