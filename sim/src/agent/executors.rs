//! Emulation of custom executors on a simulated agent.

use crate::core::SimContext;
use bytes::Bytes;
use prost::Message as _;
use std::collections::BTreeMap;
use tepui_agent_machine::model::{link, link::master_message, wire};

/// Emulates custom executors outside the agent's state machine, to test how masters handle them.
/// The state machine sees each such task as a command task, and the simulated containerizer tracks
/// one executor per task.
#[derive(Debug, Default)]
pub(super) struct ExecutorShim {
    // Keyed by framework id and executor id.
    executors: BTreeMap<(String, String), TrackedExecutor>,
    /// The highest command sequence number that the agent has confirmed.
    last_confirmed: u64,
    agent_id: String,
}

#[derive(Debug)]
struct TrackedExecutor {
    sequence: u64,
    container: String,
    info: Bytes,
    resources: Vec<wire::Resource>,
    // Whether the exit has been reported since the agent last registered.
    exit_reported: bool,
}

impl ExecutorShim {
    /// Strips the executor from a launch command and tracks it, so that the state machine sees a
    /// command task.
    pub(super) fn rewrite_incoming(&mut self, message: &mut link::MasterMessage) {
        use tepui_agent_machine::model::log::command::Kind;
        match &mut message.kind {
            Some(master_message::Kind::Registered(it)) => {
                if self.agent_id != it.agent_id {
                    self.agent_id = it.agent_id.clone();
                    self.executors.clear();
                    self.last_confirmed = 0;
                }
                for tracked in self.executors.values_mut() {
                    tracked.exit_reported = false;
                }
            }
            Some(master_message::Kind::Command(command)) => {
                let sequence = command.sequence;
                if let Some(Kind::RunTask(run)) = &mut command.kind
                    && !run.executor_info_payload.is_empty()
                {
                    let info = std::mem::take(&mut run.executor_info_payload);
                    let executor = wire::ExecutorInfo::decode(info.clone()).unwrap_or_default();
                    let key = (run.framework_id.clone(), executor.executor_id.value);
                    let tracked = TrackedExecutor {
                        sequence,
                        container: run.container_id.clone(),
                        info,
                        resources: std::mem::take(&mut run.executor_resources),
                        exit_reported: false,
                    };
                    self.executors.entry(key).or_insert(tracked);
                }
            }
            _ => {}
        }
    }

    /// Adds the running executors to a registration, and tracks confirmed commands.
    pub(super) fn rewrite_outgoing(
        &mut self,
        core: &SimContext,
        agent: usize,
        message: &mut link::AgentMessage,
    ) {
        match &mut message.kind {
            Some(link::agent_message::Kind::CommandsDone(it)) => {
                self.last_confirmed = self.last_confirmed.max(it.up_to);
            }
            Some(link::agent_message::Kind::Register(register)) => {
                let running = core.checkers.launches.executors_on(agent);
                let tracked = self
                    .executors
                    .iter()
                    .filter(|(key, _)| running.contains_key(&key.1));
                register.executors = tracked
                    .map(|(key, it)| link::AgentExecutor {
                        framework_id: key.0.clone(),
                        executor_info_payload: it.info.clone(),
                        resources: it.resources.clone(),
                        container_id: it.container.clone(),
                    })
                    .collect();
            }
            _ => {}
        }
    }

    /// Returns the framework and executor ids of executors that will never run again, each once per
    /// registration.
    pub(super) fn take_exited(
        &mut self,
        running: &BTreeMap<String, String>,
        expected: &[String],
    ) -> Vec<(String, String)> {
        let last_confirmed = self.last_confirmed;
        let unreported = self.executors.iter_mut().filter(|(key, it)| {
            !it.exit_reported
                && it.sequence <= last_confirmed
                && !running.contains_key(&key.1)
                && !expected.contains(&it.container)
        });
        let mut exited = Vec::new();
        for (key, it) in unreported {
            it.exit_reported = true;
            exited.push(key.clone());
        }
        exited
    }
}
