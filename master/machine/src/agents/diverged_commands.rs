//! Brings an agent's commands back in line with a log that was restored, or that has forgotten the
//! agent.
//!
//! The agent has executed commands that the log lacks, such as the start or the end of a drain. And
//! the commands that were issued before its return may have got numbers that it regards as done.

use tepui_model::id::AgentId;
use tepui_protocol::log::command::Kind;
use tepui_protocol::{link, log};

use crate::machine::Machine;
use crate::tasks::statuses::is_terminal;

/// How an agent's commands differ from the log's, as found before its registration changes the log.
pub(crate) struct DivergedCommands {
    /// The pending commands that the agent regards as done, and that can be repeated.
    skipped: Vec<Kind>,
    has_pending_drain: bool,
    /// Whether the agent runs a task that the log lacks.
    has_newer_tasks: bool,
}

/// Returns whether a command only stops something. These are issued to disconnected agents too.
fn is_stop(kind: &Kind) -> bool {
    matches!(
        kind,
        Kind::Kill(_) | Kind::ShutdownFramework(_) | Kind::ShutdownExecutor(_) | Kind::Drain(_)
    )
}

impl Machine {
    /// Returns `None` if the log has every command that the agent has executed.
    pub(crate) fn find_diverged_commands(
        &self,
        agent_id: &AgentId,
        register: &link::Register,
    ) -> Option<DivergedCommands> {
        let pending = self.state.pending_commands(agent_id);
        let pending = pending.filter_map(|it| Some((it.sequence, it.decode().kind?)));
        let pending: Vec<(u64, Kind)> = pending.collect();
        // Any of the last stop commands may be newer than the restore.
        let stops = pending.iter().rev().take_while(|it| is_stop(&it.1)).count();
        let last_issued = self.state.agent(agent_id).map_or(0, |it| it.last_command);
        if register.commands_done <= last_issued.saturating_sub(stops as u64) {
            return None;
        }
        let running = || register.tasks.iter().filter(|it| !is_terminal(it.state));
        let has_pending_drain = pending.iter().any(|it| matches!(it.1, Kind::Drain(_)));
        let skipped = pending
            .into_iter()
            .filter(|it| it.0 <= register.commands_done);
        let skipped = skipped.map(|it| it.1).filter(|kind| match kind {
            Kind::Kill(kill) => running()
                .any(|it| it.task_id == kill.task_id && it.framework_id == kill.framework_id),
            Kind::ShutdownFramework(_) | Kind::ShutdownExecutor(_) => true,
            _ => false,
        });
        Some(DivergedCommands {
            skipped: skipped.collect(),
            has_pending_drain,
            has_newer_tasks: running().any(|it| {
                let (framework_id, task_id) = (it.framework_id.as_str(), it.task_id.as_str());
                self.state
                    .task(&framework_id.into(), &task_id.into())
                    .is_none()
            }),
        })
    }

    /// Repeats the skipped commands, and tells the agent whether it is draining.
    pub(crate) fn repair_commands(&mut self, agent_id: &AgentId, diverged: DivergedCommands) {
        for kind in diverged.skipped {
            self.issue_command(agent_id, kind);
        }
        // The agent is not told of a graceful drain before that ends.
        let record = self
            .state
            .agent(agent_id)
            .filter(|it| it.drain_deadline().is_none());
        match record.and_then(|it| it.drain) {
            // It was reactivated after the backup, and its tasks must not be stopped.
            Some(_) if diverged.has_newer_tasks && !diverged.has_pending_drain => {
                self.cancel_drain_on_agent(agent_id);
                self.set_agent_activation(agent_id, false, None);
            }
            Some(drain) => self.issue_drain_command(agent_id, &drain),
            None => self.cancel_drain_on_agent(agent_id),
        }
    }

    /// Tells the agent to accept tasks again.
    pub(crate) fn cancel_drain_on_agent(&mut self, agent_id: &AgentId) {
        let cancel = log::Drain {
            cancel: true,
            ..log::Drain::default()
        };
        self.issue_command(agent_id, Kind::Drain(cancel));
    }
}
