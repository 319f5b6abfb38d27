//! A simulated custom executor: it subscribes to its agent, runs the tasks that it receives, and
//! resends their updates until they are acknowledged. Some executors crash, hang, lose their
//! connection, ignore SHUTDOWN or never subscribe.

use crate::{
    clock::{MILLI, SECOND},
    core::SimContext,
    network::SimHost,
    trace::note,
    workload::EXECUTOR_CPUS,
};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use tepui_agent_machine::{
    input::{ExecutorCall, SubscriptionId},
    model::wire::{self, TaskState, executor::event::Type, task_status::Source},
    output::{LaunchRequest, SubscriptionCommand},
};

/// A timer inside an executor.
#[derive(Clone, Debug)]
pub enum ExecutorEvent {
    /// The process starts.
    Start,
    /// An attempt to subscribe is due.
    Subscribe,
    /// The next message from the agent arrives.
    Receive,
    /// This task ends in this state.
    EndTask(String, TaskState),
    /// Another TASK_RUNNING is due for this task, as for a health check result.
    RepeatRunning(String),
    /// The executor suffers a random fault.
    Fault,
}

/// What an executor does in response to an event.
#[derive(Debug, Default)]
pub(crate) struct ExecutorOutput {
    pub(crate) calls: Vec<ExecutorCall>,
    /// Events to schedule, with their delays.
    pub(crate) timers: Vec<(u64, ExecutorEvent)>,
    pub(crate) exits: bool,
}

/// The process in the container of a custom executor.
#[derive(Clone, Debug, Default)]
pub(crate) struct ExecutorProcess {
    pub(crate) framework_id: String,
    pub(crate) executor_id: String,
    container_id: String,
    agent: usize,
    /// The container's CPU limit, in thousandths.
    pub(crate) cpu_limit: i64,
    /// The last time at which the agent had no reason to wait for a subscription.
    pub(crate) last_subscribed_at: u64,
    pub(crate) subscription: Option<SubscriptionId>,
    /// Messages on their way from the agent.
    inbox: VecDeque<SubscriptionCommand>,
    /// The running tasks and their CPUs.
    running: BTreeMap<String, i64>,
    unacknowledged_tasks: BTreeSet<String>,
    unacknowledged_updates: Vec<wire::TaskStatus>,
    hangs_until: u64,
    exits_when_idle: bool,
    ignores_shutdown: bool,
    is_shutting_down: bool,
}

impl ExecutorProcess {
    pub(crate) fn new(now: u64, agent: usize, launch: &LaunchRequest) -> ExecutorProcess {
        ExecutorProcess {
            framework_id: launch.framework_id.clone(),
            executor_id: launch.executor_id.clone(),
            container_id: launch.container_id.clone(),
            agent,
            cpu_limit: crate::workload::scalar_millis(&launch.resources, "cpus"),
            last_subscribed_at: now,
            ..ExecutorProcess::default()
        }
    }

    /// Queues a message from the agent. Returns the timer for its arrival.
    pub(crate) fn post(
        &mut self,
        core: &mut SimContext,
        command: SubscriptionCommand,
    ) -> (u64, ExecutorEvent) {
        self.inbox.push_back(command);
        (core.random.below(50 * MILLI), ExecutorEvent::Receive)
    }

    /// Closes the connection, which loses the messages on it. Returns the timer to subscribe again.
    pub(crate) fn disconnect(&mut self, core: &mut SimContext) -> (u64, ExecutorEvent) {
        self.subscription = None;
        self.inbox.clear();
        let backoff = core.random.between(10 * MILLI, SECOND);
        (backoff, ExecutorEvent::Subscribe)
    }

    /// Ends the running tasks, because the container has terminated.
    pub(crate) fn terminate(&mut self, core: &mut SimContext) {
        for task in std::mem::take(&mut self.running).into_keys() {
            core.checkers.on_task_ended(self.agent, &task, false, true);
        }
    }

    /// Handles an event. `next_subscription` is `None` while the agent refuses the executor's calls.
    pub(crate) fn handle(
        &mut self,
        core: &mut SimContext,
        event: ExecutorEvent,
        next_subscription: Option<SubscriptionId>,
    ) -> ExecutorOutput {
        let mut output = ExecutorOutput::default();
        if core.now < self.hangs_until {
            output.timers.push((self.hangs_until - core.now, event));
            return output;
        }
        match event {
            ExecutorEvent::Start => self.start(core, &mut output),
            ExecutorEvent::Subscribe if self.subscription.is_some() => {}
            ExecutorEvent::Subscribe => match next_subscription {
                Some(subscription) => {
                    self.subscription = Some(subscription);
                    output.calls.push(ExecutorCall::Subscribe {
                        subscription,
                        tasks: self.unacknowledged_tasks.clone(),
                        updates: self.unacknowledged_updates.clone(),
                    });
                }
                None => output.timers.push(self.disconnect(core)),
            },
            ExecutorEvent::Receive => match self.inbox.pop_front() {
                Some(SubscriptionCommand::Event(it)) => self.receive(core, *it, &mut output),
                Some(SubscriptionCommand::Close) => output.timers.push(self.disconnect(core)),
                None => {}
            },
            ExecutorEvent::EndTask(task, state) => {
                if self.running.remove(&task).is_some() {
                    let success = state == TaskState::TaskFinished;
                    let killed = state == TaskState::TaskKilled;
                    core.checkers
                        .on_task_ended(self.agent, &task, success, killed);
                    self.send_update(core, task, state, &mut output);
                }
            }
            ExecutorEvent::RepeatRunning(task) => {
                if self.running.contains_key(&task) && !core.workload_stopped {
                    self.send_update(core, task.clone(), TaskState::TaskRunning, &mut output);
                    let delay = core.random.below(3 * SECOND);
                    output
                        .timers
                        .push((delay, ExecutorEvent::RepeatRunning(task)));
                }
            }
            ExecutorEvent::Fault if core.workload_stopped => {}
            ExecutorEvent::Fault => self.inject_fault(core, &mut output),
        }
        output
    }

    fn start(&mut self, core: &mut SimContext, output: &mut ExecutorOutput) {
        let random = &mut core.random;
        self.exits_when_idle = random.chance(800);
        self.ignores_shutdown = random.chance(200);
        if random.chance(950) {
            output
                .timers
                .push((random.below(SECOND), ExecutorEvent::Subscribe));
        }
        output
            .timers
            .push((random.below(10 * SECOND), ExecutorEvent::Fault));
    }

    fn inject_fault(&mut self, core: &mut SimContext, output: &mut ExecutorOutput) {
        let (host, id) = (SimHost::Agent(self.agent), self.executor_id.clone());
        match core.random.below(6) {
            0 => {
                note!(core, host, "executor {id} crashes");
                output.exits = true;
            }
            1 => {
                note!(core, host, "executor {id} hangs");
                self.hangs_until = core.now + core.random.below(10 * SECOND);
            }
            _ => {
                if let Some(subscription) = self.subscription {
                    note!(core, host, "executor {id} loses its connection");
                    output.calls.push(ExecutorCall::Unsubscribed(subscription));
                    output.timers.push(self.disconnect(core));
                }
            }
        }
        output
            .timers
            .push((core.random.below(10 * SECOND), ExecutorEvent::Fault));
    }

    fn receive(
        &mut self,
        core: &mut SimContext,
        event: wire::executor::Event,
        output: &mut ExecutorOutput,
    ) {
        let kind = event.r#type();
        let (host, id) = (SimHost::Agent(self.agent), &self.executor_id);
        note!(core, host, "executor {id} receives {}", kind.as_str_name());
        let mut killed = Vec::new();
        match kind {
            Type::Launch => self.launch(core, &[event.launch.unwrap_or_default().task], output),
            Type::LaunchGroup => {
                let group = event.launch_group.unwrap_or_default().task_group;
                self.launch(core, &group.tasks, output);
            }
            Type::Kill => killed.extend(event.kill.map(|it| it.task_id.value)),
            Type::Shutdown if !self.ignores_shutdown => {
                self.is_shutting_down = true;
                killed.extend(self.running.keys().cloned());
                output.exits = self.running.is_empty();
            }
            Type::Acknowledged => {
                let it = event.acknowledged.unwrap_or_default();
                self.unacknowledged_tasks.remove(&it.task_id.value);
                self.unacknowledged_updates
                    .retain(|update| update.uuid.as_ref() != Some(&it.uuid));
                let is_idle = self.running.is_empty() && self.unacknowledged_updates.is_empty();
                output.exits = is_idle && (self.exits_when_idle || self.is_shutting_down);
            }
            _ => {}
        }
        for task in killed {
            let event = ExecutorEvent::EndTask(task, TaskState::TaskKilled);
            output.timers.push((core.random.below(SECOND / 2), event));
        }
    }

    /// Starts the tasks of one LAUNCH or LAUNCH_GROUP event.
    fn launch(
        &mut self,
        core: &mut SimContext,
        tasks: &[wire::TaskInfo],
        output: &mut ExecutorOutput,
    ) {
        let ids: Vec<String> = tasks.iter().map(|it| it.task_id.value.clone()).collect();
        let verdict = core.checkers.tasks.check_delivery(&self.executor_id, &ids);
        core.report_if_err("executors", verdict);
        for task in ids {
            let (agent, container) = (self.agent, &self.container_id);
            let launches = &mut core.checkers.launches;
            let verdict = launches.check_launched(agent, &self.framework_id, &task, container);
            let verdict = verdict.and_then(|()| {
                core.checkers
                    .check_task_started(core.now, agent, &task, container)
            });
            core.report_if_err("tasks", verdict);
            let Some(plan) = core.checkers.tasks.plan(&task) else {
                continue;
            };
            self.running.insert(task.clone(), plan.cpus);
            self.unacknowledged_tasks.insert(task.clone());
            self.send_update(core, task.clone(), TaskState::TaskRunning, output);
            let state = if plan.succeeds {
                TaskState::TaskFinished
            } else {
                TaskState::TaskFailed
            };
            let end = ExecutorEvent::EndTask(task.clone(), state);
            output.timers.extend(plan.runs_for.map(|it| (it, end)));
            let repeat = ExecutorEvent::RepeatRunning(task);
            output
                .timers
                .extend(plan.first_health_result.map(|it| (it, repeat)));
        }
        let needed = EXECUTOR_CPUS + self.running.values().sum::<i64>();
        if needed > self.cpu_limit {
            let text = format!(
                "executor {} received tasks that need {needed} millicpus, but its container has {}",
                self.executor_id, self.cpu_limit
            );
            core.report_violation("executors", text);
        }
    }

    /// Sends an update now if the executor is subscribed, and again with each subscription until it
    /// is acknowledged.
    fn send_update(
        &mut self,
        core: &mut SimContext,
        task: String,
        state: TaskState,
        output: &mut ExecutorOutput,
    ) {
        let uuid = [core.random.next(), core.random.next()].map(u64::to_le_bytes);
        let status = wire::TaskStatus {
            task_id: wire::TaskId { value: task },
            state: state as i32,
            source: Some(Source::Executor as i32),
            uuid: Some(uuid.concat().into()),
            ..wire::TaskStatus::default()
        };
        if self.subscription.is_some() {
            output
                .calls
                .push(ExecutorCall::Update(Box::new(status.clone())));
        }
        self.unacknowledged_updates.push(status);
    }
}
