//! Frameworks that leave their tasks to the master, as `tepui run --detach` does.
//!
//! They say so by a label. Nobody comes back to acknowledge what becomes of the tasks: the master does it, and
//! removes the framework after the last of them.

use bytes::Bytes;

use tepui_model::{
    id::{AgentId, FrameworkId, TaskId},
    label::DETACHED,
};

use crate::machine::Machine;

impl Machine {
    /// Whether nobody will come back for a framework's tasks. A change of leader is not its leaving.
    pub(crate) fn has_left_tasks(&self, framework_id: &FrameworkId) -> bool {
        if self.frameworks.is_connected(framework_id) {
            return false;
        }
        let row = self.state.framework(framework_id);
        let info = self.framework_infos.get(framework_id);
        let labels = info.and_then(|it| it.wire.labels.as_ref());
        row.is_some_and(|it| it.disconnected_at_ns.is_some())
            && labels.is_some_and(|it| it.labels.iter().any(|label| label.key == DETACHED))
    }

    /// Acknowledges an update that its framework will never see.
    pub(crate) fn acknowledge_for_absent(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        task_id: &TaskId,
        uuid: Bytes,
    ) {
        if self.has_left_tasks(framework_id) {
            self.acknowledge(framework_id, agent_id, task_id, uuid);
        }
    }
}
