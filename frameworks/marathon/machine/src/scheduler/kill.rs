//! Handles client requests to kill specific instances.

use super::{MarathonScheduler, commands::DeployOptions};
use crate::{
    CommandRejection, CommandReply, Instance, MarathonCommand,
    instance::{Goal, InstanceId},
};
use std::sync::Arc;

impl MarathonScheduler {
    /// Kills instances so that they are relaunched. They keep their persistent volumes unless
    /// `wipe` is set.
    pub(super) fn kill_instances(&mut self, ids: &[InstanceId], wipe: bool) -> CommandReply {
        let instances = self.find_instances(ids);
        for instance in &instances {
            if wipe {
                self.set_goal(&instance.id, Goal::Decommissioned);
                // As in Marathon, this is how a client gives up an unreachable task.
                if instance.condition.is_unreachable() {
                    self.expunge_instance(&instance.id);
                }
            } else {
                self.restart_instance(&instance.id)
            }
        }
        CommandReply::Killed(instances)
    }

    /// Kills instances and scales their apps down accordingly, which creates a deployment.
    pub(super) fn kill_and_scale(
        &mut self,
        ids: &[InstanceId],
        command: &MarathonCommand,
        options: DeployOptions<'_>,
    ) -> CommandReply {
        let instances = self.find_instances(ids);
        if let Some(rejection) = self.refuse_gap(&instances) {
            return CommandReply::Rejected(rejection);
        }
        let reply = self.apply_definition_change(command, options);
        if let CommandReply::DeploymentStarted { .. } = reply {
            instances.iter().for_each(|it| self.retire_instance(&it.id));
        }
        reply
    }

    /// Scaling down removes the highest indexes, so killing others would stop twice as many members.
    fn refuse_gap(&self, killed: &[Arc<Instance>]) -> Option<CommandRejection> {
        killed.iter().find_map(|instance| {
            let (id, index) = (&instance.id.app, instance.id.index()?);
            let count = killed.iter().filter(|it| it.id.app == *id).count();
            let is_kept = usize::from(index) + count < self.state.apps.get(id)?.instances as usize;
            is_kept.then(|| {
                CommandRejection::Unprocessable(format!(
                    "scale: {id} is stateful, so scaling down removes its highest index, not index \
                     {index}; kill the member without scale, or scale the service"
                ))
            })
        })
    }

    fn find_instances(&self, ids: &[InstanceId]) -> Vec<Arc<Instance>> {
        let instances = ids.iter().filter_map(|it| self.instance(it));
        instances.cloned().collect()
    }
}
