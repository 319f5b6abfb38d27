//! What becomes of each frame that a master sends, and the fence that it has to pass.

use crate::{input::LinkId, machine::Machine, output::ProcessCommand};
use tepui_model::{
    link,
    link::{agent_message, master_message::Kind as From, record::Kind},
};

impl Machine {
    /// A frame of a master.
    pub(crate) fn handle_master_message(&mut self, from: LinkId, message: link::MasterMessage) {
        if !self.links.contains_key(&from) {
            return;
        }
        let Some(kind) = message.kind else { return };
        // What only informs needs no fence.
        match kind {
            From::Leader(leader) => {
                self.handle_leader_info(message.fence, leader);
                return;
            }
            From::Refused(refused) => {
                self.handle_registration_rejected(from, refused);
                return;
            }
            From::RegisterAgain(_) => {
                self.send_full_registration(from);
                return;
            }
            _ => {}
        }
        if !self.check_fence(from, message.fence) {
            return;
        }
        self.reset_ping_timer(from);
        match kind {
            From::Registered(it) => self.handle_registered(from, it),
            From::Ping(it) => self.handle_ping(from, it.connected),
            From::Command(it) => self.handle_command(from, it),
            From::AcknowledgeUpdate(it) => {
                self.handle_update_acknowledgement(
                    &(it.framework_id, it.task_id),
                    &it.uuid,
                    &it.next,
                );
            }
            From::AcknowledgeOperation(it) => {
                self.handle_operation_acknowledgement(&it.operation_uuid)
            }
            From::UpdateFramework(it) => {
                if self.state.frameworks.contains_key(&it.framework_id) {
                    let framework_id = it.framework_id.clone();
                    self.record(Kind::Framework(link::KnownFramework {
                        framework_id: it.framework_id,
                        info_payload: it.framework_info_payload,
                    }));
                    // It subscribed again: what it has not acknowledged comes at once.
                    self.resend_framework_updates(&framework_id);
                }
            }
            From::KillUnknown(it) => self.kill_task_silently(&(it.framework_id, it.task_id)),
            From::SchedulerMessage(it) => {
                self.forward_framework_message(&(it.framework_id, it.executor_id), it.data);
            }
            // Answered by the shell: it changes nothing.
            From::Fetch(_) => {}
            From::Shutdown(it) => self.shut_down(it.message),
            From::Leader(_) | From::Refused(_) | From::RegisterAgain(_) => {}
        }
    }

    /// A follower names the leader, or a leader the masters, which are kept for the next
    /// start. A leader of the past may name masters that are none any more.
    fn handle_leader_info(&mut self, fence: Option<link::Fence>, leader: link::Leader) {
        if !leader.here {
            self.push_process_command(ProcessCommand::FollowLeader(leader.address));
            return;
        }
        let highest = &self.state.fence;
        let rank = |it: &link::Fence| (it.incarnation, it.term);
        let is_current = fence.is_some_and(|it| {
            highest.cluster_id.is_empty()
                || (it.cluster_id == highest.cluster_id && rank(&it) >= rank(highest))
        });
        if is_current && !leader.masters.is_empty() && leader.masters != self.state.masters {
            let address = leader.masters;
            self.record(Kind::Masters(link::Masters { address }));
        }
    }

    /// Remembers the highest fence and refuses lower ones of the same cluster. A frame
    /// without fence comes from a master that does not know its cluster yet.
    fn check_fence(&mut self, from: LinkId, fence: Option<link::Fence>) -> bool {
        let Some(fence) = fence else { return true };
        let highest = &self.state.fence;
        let rank = |it: &link::Fence| (it.incarnation, it.term);
        let knows_cluster = !highest.cluster_id.is_empty();
        if knows_cluster && highest.cluster_id != fence.cluster_id && self.has_tasks() {
            let message = format!(
                "this agent belongs to cluster {}, but the master belongs to cluster {}; start \
                 the agent with a different --work_dir, or set --master to the masters of its own \
                 cluster",
                highest.cluster_id, fence.cluster_id
            );
            self.push_process_command(ProcessCommand::Exit(message));
            return false;
        }
        if knows_cluster && highest.cluster_id == fence.cluster_id && rank(&fence) < rank(highest) {
            let highest = Some(highest.clone());
            self.send_to_master(
                from,
                agent_message::Kind::FenceRefused(link::FenceRefused { seen: highest }),
            );
            return false;
        }
        if *highest != fence {
            self.record(Kind::Fence(fence));
        }
        true
    }

    fn has_tasks(&self) -> bool {
        !self.state.tasks.is_empty()
    }
}
