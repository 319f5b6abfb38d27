//! Detached frameworks, which disconnect and leave their tasks to the master, as
//! `tepui run --detach` does.
//!
//! A label marks such a framework. It never reconnects, so the master acknowledges its status
//! updates and removes it after its last task ends.

use bytes::Bytes;

use tepui_model::{
    id::{AgentId, FrameworkId, TaskId},
    label::DETACHED,
};

use crate::machine::Machine;

impl Machine {
    /// Returns whether the framework has the detached label and has disconnected. A leader change
    /// does not count as a disconnection.
    pub(crate) fn is_detached_framework(&self, framework_id: &FrameworkId) -> bool {
        if self.frameworks.is_connected(framework_id) {
            return false;
        }
        let record = self.state.framework(framework_id);
        let info = self.framework_infos.get(framework_id);
        let labels = info.and_then(|it| it.wire.labels.as_ref());
        record.is_some_and(|it| it.disconnected_at_ns.is_some())
            && labels.is_some_and(|it| it.labels.iter().any(|label| label.key == DETACHED))
    }

    /// Acknowledges a status update on behalf of a detached framework, which will never see it.
    pub(crate) fn acknowledge_if_detached(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        task_id: &TaskId,
        uuid: Bytes,
    ) {
        if self.is_detached_framework(framework_id) {
            self.handle_acknowledgement(framework_id, agent_id, task_id, uuid);
        }
    }
}
