//! Reports oversubscribed resources to the master when the estimate changes, and again after each
//! registration, since the master starts without one. Estimates are not checkpointed, because they
//! are stale after a restart.

use crate::machine::Machine;
use tepui_model::Resources;
use tepui_protocol::link::{self, agent_message};

impl Machine {
    /// Replaces the estimate, and reports it if it changed.
    pub(crate) fn handle_estimate(&mut self, estimate: Resources) {
        if !self.oversubscribed.is_equivalent(&estimate) {
            self.oversubscribed = estimate;
            self.send_oversubscribed();
        }
    }

    /// Sends the current estimate after a registration, unless it is empty.
    pub(crate) fn resend_oversubscribed(&mut self) {
        if !self.oversubscribed.is_empty() {
            self.send_oversubscribed();
        }
    }

    fn send_oversubscribed(&mut self) {
        if let Some(link) = self.registered_link {
            let resources = self.oversubscribed.to_wire();
            let message = link::Oversubscribed { resources };
            self.send_to_master(link, agent_message::Kind::Oversubscribed(message));
        }
    }
}
