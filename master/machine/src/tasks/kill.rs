//! The KILL and SHUTDOWN calls.

use bytes::Bytes;
use prost::Message as _;
use tepui_model::id::{AgentId, ExecutorId, FrameworkId, TaskId};
use tepui_model::wire;
use tepui_protocol::link::master_message::Kind as ToAgent;
use tepui_protocol::log;
use tepui_protocol::log::operation::Kind;

use crate::counters::Counter;
use crate::machine::Machine;
use crate::tasks::statuses::is_terminal;

impl Machine {
    /// Handles KILL. The intent is logged, so it reaches the agent now or when it reconnects. A
    /// task that is not active is reconciled instead. The call is ignored if the task is on an
    /// agent other than `agent_id`.
    pub(crate) fn handle_kill(
        &mut self,
        framework_id: &FrameworkId,
        task_id: &TaskId,
        agent_id: Option<&AgentId>,
        policy: Option<&wire::KillPolicy>,
    ) {
        self.counters.increment(Counter::MessagesKillTask);
        let Some(record) = self
            .state
            .task(framework_id, task_id)
            .filter(|record| !record.unreachable)
            .cloned()
        else {
            self.reconcile_task(framework_id, task_id, agent_id);
            return;
        };
        if agent_id.is_some_and(|agent_id| *agent_id != record.agent_id)
            || is_terminal(record.state)
        {
            return;
        }
        let agent_id = record.agent_id.clone();
        let payload = policy
            .map(|policy| Bytes::from(policy.encode_to_vec()))
            .unwrap_or_default();
        self.issue_kill_command(framework_id, task_id, &agent_id, payload);
    }

    /// Logs and sends a kill command. If an unconfirmed command with the same kill policy is
    /// pending, resends that instead, so that retries do not fill the log.
    pub(crate) fn issue_kill_command(
        &mut self,
        framework_id: &FrameworkId,
        task_id: &TaskId,
        agent_id: &AgentId,
        kill_policy_payload: Bytes,
    ) {
        let kill = log::command::Kind::Kill(log::Kill {
            framework_id: framework_id.as_str().to_owned(),
            task_id: task_id.as_str().to_owned(),
            kill_policy_payload,
        });
        if let Some(pending) = self.state.pending_command(agent_id, &kill) {
            self.send_to_agent(agent_id, ToAgent::Command(pending.decode()));
            return;
        }
        let command = self.next_command(agent_id, kill);
        self.log_operation(Kind::KillTask(Box::new(log::KillTask {
            framework_id: framework_id.as_str().to_owned(),
            task_id: task_id.as_str().to_owned(),
            command: Some(command.clone()),
        })));
        self.send_to_agent(agent_id, ToAgent::Command(command));
    }

    /// Handles SHUTDOWN of an executor. No acknowledgement is sent, and unknown executors are
    /// ignored. A command task counts as its own executor, with the task's ID.
    pub(crate) fn handle_shutdown_executor(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        executor_id: &ExecutorId,
    ) {
        let executor = self.state.executor(framework_id, agent_id, executor_id);
        let task = self.state.task(framework_id, &executor_id.as_str().into());
        let is_running_command_task = task.is_some_and(|record| {
            record.agent_id == *agent_id
                && record.executor_id().is_empty()
                && !is_terminal(record.state)
        });
        if executor.is_none() && !is_running_command_task {
            return;
        }
        let shutdown = log::command::Kind::ShutdownExecutor(log::ShutdownExecutor {
            framework_id: framework_id.as_str().to_owned(),
            executor_id: executor_id.as_str().to_owned(),
        });
        if self.state.pending_command(agent_id, &shutdown).is_none() {
            self.issue_command(agent_id, shutdown);
        }
    }
}
