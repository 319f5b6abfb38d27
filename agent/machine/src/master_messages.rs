//! What becomes of each frame that a master sends, and the fence that it has to pass.

use crate::{input::LinkId, machine::Machine, output::ProcessCommand};
use tepui_model::{
    link,
    link::{agent_message, master_message::Kind as From, record::Kind},
};

impl Machine {
    /// A frame of a master.
    pub(crate) fn master_message(&mut self, from: LinkId, message: link::MasterMessage) {
        if !self.links.contains_key(&from) {
            return;
        }
        let Some(kind) = message.kind else { return };
        // What only informs needs no fence.
        match kind {
            From::Leader(leader) => {
                self.leader_is(message.fence, leader);
                return;
            }
            From::Refused(refused) => {
                self.refused(from, refused);
                return;
            }
            From::RegisterAgain(_) => {
                self.register_fully(from);
                return;
            }
            _ => {}
        }
        if !self.obey_fence(from, message.fence) {
            return;
        }
        self.heard_from(from);
        match kind {
            From::Registered(it) => self.registered(from, it),
            From::Ping(it) => self.ping(from, it.connected),
            From::Command(it) => self.command(from, it),
            From::AcknowledgeUpdate(it) => {
                self.acknowledged(&(it.framework_id, it.task_id), &it.uuid, &it.next);
            }
            From::AcknowledgeOperation(it) => self.operation_acknowledged(&it.operation_uuid),
            From::UpdateFramework(it) => {
                if self.knowledge.frameworks.contains_key(&it.framework_id) {
                    let framework_id = it.framework_id.clone();
                    self.record(Kind::Framework(link::KnownFramework {
                        framework_id: it.framework_id,
                        info_payload: it.framework_info_payload,
                    }));
                    // It subscribed again: what it has not acknowledged comes at once.
                    self.resend_framework(&framework_id);
                }
            }
            From::KillUnknown(it) => self.kill_silently(&(it.framework_id, it.task_id)),
            From::SchedulerMessage(it) => {
                self.message_to_executor(&(it.framework_id, it.executor_id), it.data);
            }
            // Answered by the shell: it changes nothing.
            From::Fetch(_) => {}
            From::Shutdown(it) => self.shut_down(it.message),
            From::Leader(_) | From::Refused(_) | From::RegisterAgain(_) => {}
        }
    }

    /// A follower names the leader, or a leader the masters, which are kept for the next
    /// start. A leader of the past may name masters that are none any more.
    fn leader_is(&mut self, fence: Option<link::Fence>, leader: link::Leader) {
        if !leader.here {
            self.process(ProcessCommand::FollowLeader(leader.address));
            return;
        }
        let seen = &self.knowledge.fence;
        let rank = |it: &link::Fence| (it.incarnation, it.term);
        let current = fence.is_some_and(|it| {
            seen.cluster_id.is_empty()
                || (it.cluster_id == seen.cluster_id && rank(&it) >= rank(seen))
        });
        if current && !leader.masters.is_empty() && leader.masters != self.knowledge.masters {
            let address = leader.masters;
            self.record(Kind::Masters(link::Masters { address }));
        }
    }

    /// Remembers the highest fence and refuses lower ones of the same cluster. A frame
    /// without fence comes from a master that does not know its cluster yet.
    fn obey_fence(&mut self, from: LinkId, fence: Option<link::Fence>) -> bool {
        let Some(fence) = fence else { return true };
        let seen = &self.knowledge.fence;
        let rank = |it: &link::Fence| (it.incarnation, it.term);
        let known = !seen.cluster_id.is_empty();
        if known && seen.cluster_id != fence.cluster_id && self.has_tasks() {
            let text = format!(
                "this agent belongs to cluster {}, the master to {}: start the agent with another \
                 work folder, or point it to its own masters",
                seen.cluster_id, fence.cluster_id
            );
            self.process(ProcessCommand::Exit(text));
            return false;
        }
        if known && seen.cluster_id == fence.cluster_id && rank(&fence) < rank(seen) {
            let seen = Some(seen.clone());
            self.send(
                from,
                agent_message::Kind::FenceRefused(link::FenceRefused { seen }),
            );
            return false;
        }
        if *seen != fence {
            self.record(Kind::Fence(fence));
        }
        true
    }

    fn has_tasks(&self) -> bool {
        !self.knowledge.tasks.is_empty()
    }
}
