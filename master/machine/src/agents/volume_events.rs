//! The releases and purges of volumes that agents report. Each is logged, and every master derives
//! the event for its history from that.

use prost::Message as _;
use serde_json::json;
use tepui_model::id::AgentId;
use tepui_protocol::log::{self, operation::Kind};
use tepui_protocol::volumes::{VolumeEvent, VolumeEventMessage};
use tepui_state::{MASTER_VARIABLES_VERSION, master_variables};

use crate::machine::Machine;

/// Longer events are ignored.
const MAX_EVENT_BYTES: usize = 16 << 10;

impl Machine {
    /// Logs an event, whose content only the history reads.
    pub(crate) fn log_volume_event(&mut self, agent_id: &AgentId, event: VolumeEventMessage) {
        if event.encoded_len() > MAX_EVENT_BYTES {
            return;
        }
        if self
            .state
            .can_write("tepui.log.v1.Operation", "report_volume_event")
        {
            self.log_operation(Kind::ReportVolumeEvent(Box::new(log::ReportVolumeEvent {
                agent_id: agent_id.to_string(),
                event: Some(event),
            })));
        } else if self.state.cluster_version() >= MASTER_VARIABLES_VERSION
            && let Some(event) = VolumeEvent::from_message(&event)
        {
            let value = format!("{agent_id}\n{}", json!(event)).into_bytes();
            self.write_master_variable(master_variables::VOLUME_EVENT, Some(value));
        }
    }
}
