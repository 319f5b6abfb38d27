//! The releases and purges of volumes that agents report. Each is written to a variable, from whose
//! log entries every master derives the event for its history.

use tepui_model::id::AgentId;
use tepui_state::MASTER_VARIABLES_VERSION;

use crate::machine::Machine;

/// The framework ID in the executor message that carries an event, and the name of the masters'
/// variable. Its value is the agent's ID, a line break and the latest event.
pub const VOLUME_EVENT: &str = "tepui/volume-event";
/// Longer events are ignored.
const MAX_EVENT_BYTES: usize = 16 << 10;

impl Machine {
    /// Logs an event, whose content only the history reads.
    pub(crate) fn log_volume_event(&mut self, agent_id: &AgentId, event: &[u8]) {
        if event.len() <= MAX_EVENT_BYTES
            && self.state.cluster_version() >= MASTER_VARIABLES_VERSION
        {
            let value = [agent_id.as_str().as_bytes(), b"\n", event].concat();
            self.write_master_variable(VOLUME_EVENT, Some(value));
        }
    }
}
