//! What the agent oversubscribes: told when it changes, and again to each master that it
//! registers with, which knows of nothing. Kept on no disk: an estimate of an earlier life is
//! worth nothing.

use crate::machine::Machine;
use tepui_model::{Resources, link, link::agent_message};

impl Machine {
    /// The estimator's word, in the place of the one before.
    pub(crate) fn handle_estimate(&mut self, estimate: Resources) {
        if !self.oversubscribed.is_equivalent(&estimate) {
            self.oversubscribed = estimate;
            self.send_oversubscribed();
        }
    }

    /// Registered with a master: it is told, unless there is nothing to tell.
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
