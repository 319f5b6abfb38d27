//! Executors of frameworks on a simulated agent.

use crate::core::Core;
use bytes::Bytes;
use prost::Message as _;
use std::collections::BTreeMap;
use tepui_agent_machine::model::{link, link::master_message, wire};

/// Executors of frameworks, which the agents of today do not run: for this machine a task under one
/// is a command task, and what stands for the containerizer keeps the executor beside it, of one
/// task each. So the masters' half is under test before agents have theirs.
#[derive(Debug, Default)]
pub(super) struct Executors {
    // By framework and executor: the number of the launch, the container, and what it is.
    known: BTreeMap<(String, String), Known>,
    /// Highest number of a command that the agent has confirmed.
    done: u64,
    agent_id: String,
}

#[derive(Debug)]
struct Known {
    sequence: u64,
    container: String,
    info: Bytes,
    resources: Vec<wire::Resource>,
    // Leaders were told of its end since they last took the agent in.
    told: bool,
}

impl Executors {
    /// A frame of a master: the machine is to see command tasks.
    pub(super) fn hear(&mut self, message: &mut link::MasterMessage) {
        use tepui_agent_machine::model::log::command::Kind;
        match &mut message.kind {
            Some(master_message::Kind::Registered(it)) => {
                if self.agent_id != it.agent_id {
                    self.agent_id = it.agent_id.clone();
                    self.known.clear();
                    self.done = 0;
                }
                for known in self.known.values_mut() {
                    known.told = false;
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
                    let known = Known {
                        sequence,
                        container: run.container_id.clone(),
                        info,
                        resources: std::mem::take(&mut run.executor_resources),
                        told: false,
                    };
                    self.known.entry(key).or_insert(known);
                }
            }
            _ => {}
        }
    }

    /// A frame of the agent: executors that live belong into a registration.
    pub(super) fn say(&mut self, core: &Core, agent: usize, message: &mut link::AgentMessage) {
        match &mut message.kind {
            Some(link::agent_message::Kind::CommandsDone(it)) => {
                self.done = self.done.max(it.up_to);
            }
            Some(link::agent_message::Kind::Register(register)) => {
                let living = core.checkers.lives.executors_on(agent);
                let known = self
                    .known
                    .iter()
                    .filter(|(key, _)| living.contains_key(&key.1));
                register.executors = known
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

    /// Those that will never live again, as framework and executor, each once.
    pub(super) fn ended(
        &mut self,
        living: &BTreeMap<String, String>,
        expected: &[String],
    ) -> Vec<(String, String)> {
        let done = self.done;
        let over = self.known.iter_mut().filter(|(key, it)| {
            !it.told
                && it.sequence <= done
                && !living.contains_key(&key.1)
                && !expected.contains(&it.container)
        });
        let mut ended = Vec::new();
        for (key, it) in over {
            it.told = true;
            ended.push(key.clone());
        }
        ended
    }
}
