//! Dispatches messages from masters, and fences off stale leaders.

use crate::{input::LinkId, machine::Machine, output::ProcessCommand};
use tepui_protocol::link::{self, agent_message, master_message::Kind as From, record::Kind};

impl Machine {
    /// Handles a message from a master. Messages on unknown links are ignored.
    pub(crate) fn handle_master_message(&mut self, from: LinkId, message: link::MasterMessage) {
        if !self.links.contains_key(&from) {
            return;
        }
        let Some(kind) = message.kind else { return };
        // Informational messages bypass the fence check.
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
            // They were on their way, and would bring the old ID back or start a task.
            From::Registered(_) if self.has_shut_down && !self.has_left() => {}
            From::Command(_) if self.has_shut_down => {}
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
                    // The framework resubscribed: resend its unacknowledged updates immediately.
                    self.resend_framework_updates(&framework_id);
                }
            }
            From::KillUnknown(it) => self.kill_task_silently(&(it.framework_id, it.task_id)),
            From::SchedulerMessage(it) => {
                self.forward_framework_message(&(it.framework_id, it.executor_id), it.data);
            }
            // The I/O shell handles these.
            From::Fetch(_)
            | From::DirectoryUpdate(_)
            | From::NetworkUpdate(_)
            | From::AddressUpdate(_)
            | From::ArchiveMode(_)
            | From::ArchiveReply(_)
            | From::TeamDiskLimits(_) => {}
            From::Shutdown(shutdown) => {
                self.is_gone = shutdown.is_gone;
                self.handle_removal(shutdown.message);
            }
            From::Leader(_) | From::Refused(_) | From::RegisterAgain(_) => {}
        }
    }

    /// Follows a follower's redirect to the leader, or checkpoints the leader's list of masters for
    /// the next start. A stale leader's list is ignored, because it may name masters that have been
    /// removed.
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

    /// Returns whether a message passes the fence check. Checkpoints the highest fence seen, and
    /// rejects lower ones from the same cluster. A message without a fence passes: it comes from a
    /// master that does not know its cluster ID yet.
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
        let is_restored = knows_cluster && fence.incarnation > highest.incarnation;
        if *highest != fence {
            self.record(Kind::Fence(fence));
        }
        if is_restored {
            self.report_running_tasks();
        }
        true
    }

    fn has_tasks(&self) -> bool {
        !self.state.tasks.is_empty()
    }
}
