//! Executors of frameworks: programs of theirs that run their tasks, any number in one container.
//!
//! An executor subscribes at the agent, is told of its tasks, which waited for that, and says what becomes of them. What
//! the agent has written down is acknowledged to it, whatever masters and frameworks do. It outlives the agent, and
//! subscribes at the next one. When it ends, so do all tasks that it had.

use crate::{
    executors::ExecutorKey,
    input::{ContainerEvent, Ended, ExecutorCall, NotLaunched, SubscriptionId},
    state::TaskKey,
    machine::Machine,
    output::{ContainerCommand, Launch, ToExecutor},
};
use core::time::Duration;
use prost::Message;
use std::collections::BTreeSet;
use tepui_model::{
    link::{self, agent_message, record::Kind},
    log,
    time::duration_from_wire,
    wire::{
        self, TaskState,
        executor::{Event, event, event::Type},
        task_status::{Reason, Source},
    },
};

/// Changes of a task's state that an executor may tell: masters keep each.
const MAX_CHANGES: usize = 20;
/// Bytes of what else it may say of a task, beside `message` and `data`.
const MAX_DETAILS: usize = 16 << 10;

/// How far a container is as large as what it is for. Tasks are named by the sequences of their commands.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Room {
    /// It has room for all up to this one that live.
    made: u64,
    /// It is being given room for these.
    coming: Option<u64>,
    /// More has come, or ended, meanwhile.
    again: bool,
}

/// What an executor did not do in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Overdue {
    /// It runs, and has not subscribed.
    Subscription,
    /// It has not come back to an agent that was started again.
    Return,
    /// It was told to end.
    End,
}

/// What is known of a living executor, for who speaks for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Standing {
    /// Its container, whose id nobody else is told in time.
    pub container_id: String,
    /// It listens.
    pub is_subscribed: bool,
}

impl Machine {
    /// Whether the containers of an earlier life have been looked for: until then nobody knows which executors live.
    pub fn has_recovered(&self) -> bool {
        self.recovered
    }

    /// An executor of a framework; `None` when there is none of that name.
    pub fn executor(&self, framework_id: &str, executor_id: &str) -> Option<Standing> {
        let key = (framework_id.to_owned(), executor_id.to_owned());
        let executor = self.knowledge.custom(&key)?;
        Some(Standing {
            container_id: executor.container_id.clone(),
            is_subscribed: self.subscriptions.contains_key(&key),
        })
    }

    // ------------------------------------------------------------ tasks

    /// Takes tasks for an executor of their framework: one, or a group that it is told of together.
    pub(crate) fn run_under_executor(
        &mut self,
        runs: &mut [log::RunTask],
        sequence: u64,
        group: bool,
    ) {
        // Sent again after a failover.
        let is_known = |it: &log::RunTask| {
            let key = (it.framework_id.clone(), it.task_id.clone());
            self.knowledge.tasks.contains_key(&key)
        };
        if runs.iter().any(is_known) {
            return;
        }
        let too_long = self.refuse_long(runs);
        let runs = &*runs;
        let Some(first) = runs.first() else { return };
        let payload = &first.executor_info_payload;
        let info = wire::ExecutorInfo::decode(payload.clone()).unwrap_or_default();
        let key = (first.framework_id.clone(), info.executor_id.value);
        self.accept_framework(first);
        let refusal = too_long.or_else(|| self.refusal_under(&key, first, runs));
        let is_new = self.knowledge.custom(&key).is_none();
        if is_new && refusal.is_none() {
            self.record(Kind::Executor(link::KnownExecutor {
                framework_id: key.0.clone(),
                executor_id: key.1.clone(),
                container_id: first.container_id.clone(),
                info_payload: payload.clone(),
                resources: first.executor_resources.clone(),
                ..Default::default()
            }));
            self.record(Kind::Container(link::KnownContainer {
                container_id: first.container_id.clone(),
                framework_id: key.0.clone(),
                executor_id: key.1.clone(),
                ..Default::default()
            }));
        }
        for run in runs {
            self.record(Kind::Task(link::LaunchedTask {
                executor_id: key.1.clone(),
                under_executor: true,
                sequence,
                in_group: group,
                ..self.launched(run)
            }));
            if let Some((reason, text)) = refusal {
                let task = (run.framework_id.clone(), run.task_id.clone());
                self.drop_task(&task, reason, text);
            }
        }
        match (refusal, is_new) {
            // The master has it running.
            (Some(_), true) => self.tell_exit(&key, first.container_id.clone(), 0),
            (Some(_), false) => {}
            (None, true) => self.launch_executor(&key),
            (None, false) => self.resize(&key),
        }
    }

    /// Why tasks are not taken for an executor.
    fn refusal_under(
        &self,
        key: &ExecutorKey,
        first: &log::RunTask,
        runs: &[log::RunTask],
    ) -> Option<(Reason, &'static str)> {
        if let Some(refusal) = self.refusal(&key.0) {
            return Some(refusal);
        }
        let known = self.knowledge.custom(key);
        let resources = runs.iter().flat_map(|it| &it.resources);
        let mut disks = resources.filter_map(|it| it.disk.as_ref());
        if known.is_none() && self.knowledge.executors.contains_key(key) {
            let text = "a task without an executor has the name of its executor";
            Some((Reason::TaskInvalid, text))
        } else if known.map_or(first.executor_runs, |it| it.ending) {
            Some((Reason::ExecutorTerminated, "its executor has ended"))
        } else if known.is_some() && disks.any(|it| it.persistence.is_some()) {
            let text = "its executor runs already, and a persistent volume can only be brought to a new one";
            Some((Reason::TaskInvalid, text))
        } else {
            None
        }
    }

    /// Orders the container of an executor.
    fn launch_executor(&mut self, key: &ExecutorKey) {
        let Some(executor) = self.knowledge.custom(key).cloned() else {
            return;
        };
        let info = info(&executor);
        let name = info.name.clone().unwrap_or_default();
        // Probes look at a container. Of several tasks in it nobody could say whose fault they find.
        let tasks = self.knowledge.living_under(key);
        let only = tasks.first().filter(|_| tasks.len() == 1);
        let only = only.and_then(|it| self.knowledge.tasks.get(it));
        let probes = only.map(|it| task_info(&it.launched, &info).probes);
        let probes = probes.unwrap_or_default();
        if !probes.is_empty() {
            self.record(Kind::Executor(link::KnownExecutor {
                probed_task_id: tasks[0].1.clone(),
                ..executor.clone()
            }));
        }
        let launch = Launch {
            agent_id: self.knowledge.identity.agent_id.clone(),
            framework_id: key.0.clone(),
            framework: self.framework(&key.0),
            executor_id: key.1.clone(),
            container_id: executor.container_id.clone(),
            task: wire::TaskInfo {
                name,
                task_id: wire::TaskId {
                    value: key.1.clone(),
                },
                command: info.command,
                container: info.container,
                kill_policy: info.shutdown_grace_period.map(|it| wire::KillPolicy {
                    grace_period: Some(it),
                }),
                probes,
                ..Default::default()
            },
            is_executor: true,
            resources: self.resources_of(key),
        };
        self.container(ContainerCommand::Launch(Box::new(launch)));
    }

    /// What an executor has together with its tasks.
    fn resources_of(&self, key: &ExecutorKey) -> Vec<wire::Resource> {
        let own = self.knowledge.custom(key).map(|it| &it.resources);
        let mut all: Vec<wire::Resource> = own.into_iter().flatten().cloned().collect();
        for task in self.knowledge.living_under(key) {
            let task = self.knowledge.tasks.get(&task);
            all.extend(task.iter().flat_map(|it| &it.launched.resources).cloned());
        }
        all
    }

    /// Gives an executor what it has now. It is told of new tasks when there is room for them; one that does not run yet
    /// gets all of it then.
    fn resize(&mut self, key: &ExecutorKey) {
        let executor = self.knowledge.custom(key).map(|it| &it.container_id);
        let container = executor.and_then(|it| self.knowledge.containers.get(it));
        let Some(container) = container.filter(|it| it.started) else {
            return;
        };
        let container_id = container.container_id.clone();
        let room = self.rooms.entry(key.clone()).or_default();
        if room.coming.is_some() {
            // One at a time: the next one has all that has come meanwhile.
            room.again = true;
            return;
        }
        let living = self.knowledge.living_under(key);
        let living = living.iter().filter_map(|it| self.knowledge.tasks.get(it));
        room.coming = Some(living.map(|it| it.launched.sequence).max().unwrap_or(0));
        let resources = self.resources_of(key);
        self.container(ContainerCommand::Resize {
            container_id,
            resources,
        });
    }

    fn resized(&mut self, key: &ExecutorKey) {
        let Some(room) = self.rooms.get_mut(key) else {
            return;
        };
        if let Some(made) = room.coming.take() {
            room.made = room.made.max(made);
        }
        if std::mem::take(&mut room.again) {
            self.resize(key);
        }
        self.feed(key);
    }

    // ------------------------------------------------------------ what is said to it

    fn tell(&mut self, key: &ExecutorKey, event: Event) {
        if let Some(to) = self.subscriptions.get(key) {
            self.say(*to, ToExecutor::Event(Box::new(event)));
        }
    }

    /// Tells an executor that listens of the tasks that wait for it, when it has room for them.
    fn feed(&mut self, key: &ExecutorKey) {
        let Some(executor) = self.knowledge.custom(key).cloned() else {
            return;
        };
        let Some(room) = self.rooms.get(key).map(|it| it.made) else {
            return;
        };
        if !self.subscriptions.contains_key(key) {
            return;
        }
        let mut waiting: Vec<link::LaunchedTask> = Vec::new();
        for task in self.knowledge.living_under(key) {
            let known = self.knowledge.tasks.get(&task);
            let known = known.filter(|it| !it.progress.handed_over);
            let known = known.filter(|it| it.launched.sequence <= room);
            waiting.extend(known.map(|it| it.launched.clone()));
        }
        if waiting.is_empty() {
            return;
        }
        waiting.sort_by_key(|it| it.sequence);
        if !executor.has_worked {
            self.record(Kind::Executor(link::KnownExecutor {
                has_worked: true,
                ..executor.clone()
            }));
        }
        for task in &waiting {
            let task = (task.framework_id.clone(), task.task_id.clone());
            if let Some(known) = self.knowledge.tasks.get(&task) {
                let mut progress = known.progress.clone();
                progress.handed_over = true;
                self.record(Kind::Progress(progress));
            }
        }
        let executor = info(&executor);
        for told in waiting.chunk_by(|one, other| one.sequence == other.sequence) {
            let tasks = told.iter().map(|it| task_info(it, &executor));
            let tasks: Vec<wire::TaskInfo> = tasks.collect();
            if told[0].in_group {
                let task_group = wire::TaskGroupInfo { tasks };
                self.tell(
                    key,
                    Event {
                        launch_group: Some(event::LaunchGroup { task_group }),
                        ..of(Type::LaunchGroup)
                    },
                );
                continue;
            }
            for task in tasks {
                self.tell(
                    key,
                    Event {
                        launch: Some(event::Launch { task }),
                        ..of(Type::Launch)
                    },
                );
            }
        }
    }

    /// Something of its framework for an executor: lost when nobody listens, as with Mesos.
    pub(crate) fn message_to_executor(&mut self, key: &ExecutorKey, data: bytes::Bytes) {
        self.tell(
            key,
            Event {
                message: Some(event::Message { data }),
                ..of(Type::Message)
            },
        );
    }

    /// Kills a task that an executor has, or is to get.
    pub(crate) fn kill_under_executor(&mut self, task: &TaskKey, grace_ns: Option<u64>) {
        let Some(known) = self.knowledge.tasks.get(task) else {
            return;
        };
        let key = (task.0.clone(), known.launched.executor_id.clone());
        let mut progress = known.progress.clone();
        if !progress.handed_over {
            let (sequence, in_group) = (known.launched.sequence, known.launched.in_group);
            let mut together = vec![task.clone()];
            if in_group {
                together = self.knowledge.living_under(&key);
                together.retain(|it| {
                    let other = self.knowledge.tasks.get(it);
                    other.is_some_and(|it| it.launched.sequence == sequence)
                });
            }
            for task in together {
                let text = "killed before its executor had it".to_owned();
                self.launch_failed(&task, true, NotLaunched::Failed, text);
            }
            self.resize(&key);
            self.end_if_idle(&key);
            return;
        }
        progress.kill_ordered = true;
        progress.kill_grace_ns = grace_ns.or(progress.kill_grace_ns);
        self.record(Kind::Progress(progress));
        self.tell_kill(&key, task);
    }

    fn tell_kill(&mut self, key: &ExecutorKey, task: &TaskKey) {
        // One that is to end takes its tasks along.
        if self.knowledge.custom(key).is_none_or(|it| it.ending) {
            return;
        }
        let progress = self.knowledge.tasks.get(task).map(|it| &it.progress);
        let grace = progress.and_then(|it| it.kill_grace_ns);
        let grace = grace.map(|it| wire::DurationInfo {
            nanoseconds: i64::try_from(it).unwrap_or(i64::MAX),
        });
        let kill = event::Kill {
            task_id: wire::TaskId {
                value: task.1.clone(),
            },
            kill_policy: grace.map(|it| wire::KillPolicy {
                grace_period: Some(it),
            }),
        };
        self.tell(
            key,
            Event {
                kill: Some(kill),
                ..of(Type::Kill)
            },
        );
    }

    // ------------------------------------------------------------ what it says

    pub(crate) fn executor_call(&mut self, key: ExecutorKey, call: ExecutorCall) {
        match call {
            ExecutorCall::Subscribe {
                subscription,
                tasks,
                updates,
            } => self.executor_subscribes(&key, subscription, &tasks, updates),
            ExecutorCall::Unsubscribed(subscription) => {
                if self.subscriptions.get(&key) == Some(&subscription) {
                    self.subscriptions.remove(&key);
                }
            }
            ExecutorCall::Update(status) => self.executor_updates(&key, *status),
            ExecutorCall::Message(data) => {
                if let Some(link) = self.registered {
                    let message = link::ExecutorMessage {
                        framework_id: key.0,
                        executor_id: key.1,
                        data,
                    };
                    self.send(link, agent_message::Kind::ExecutorMessage(message));
                }
            }
        }
    }

    fn executor_subscribes(
        &mut self,
        key: &ExecutorKey,
        subscription: SubscriptionId,
        tasks: &BTreeSet<String>,
        updates: Vec<wire::TaskStatus>,
    ) {
        let Some(executor) = self.knowledge.custom(key).cloned() else {
            // It has ended meanwhile.
            self.say(subscription, ToExecutor::End);
            return;
        };
        if let Some(former) = self.subscriptions.insert(key.clone(), subscription) {
            self.say(former, ToExecutor::End);
        }
        if !executor.ending {
            self.patience.remove(key);
        }
        let subscribed = event::Subscribed {
            executor_info: info(&executor),
            framework_info: self.framework(&key.0),
            agent_info: wire::AgentInfo {
                id: Some(wire::AgentId {
                    value: self.knowledge.identity.agent_id.clone(),
                }),
                ..self.options.info.clone()
            },
            container_id: Some(wire::ContainerId {
                value: executor.container_id.clone(),
                parent: None,
            }),
        };
        self.tell(
            key,
            Event {
                subscribed: Some(subscribed),
                ..of(Type::Subscribed)
            },
        );
        for status in updates {
            self.executor_updates(key, status);
        }
        for task in self.knowledge.living_under(key) {
            let Some(progress) = self.knowledge.tasks.get(&task).map(|it| &it.progress) else {
                continue;
            };
            let is_silent = progress.state == TaskState::TaskStaging as i32;
            if !progress.handed_over {
                continue;
            }
            if is_silent && !tasks.contains(&task.1) {
                // Nobody can say whether it has run.
                if !self.ended_silently(&task) {
                    let text = "its executor was told of it, and does not have it";
                    self.drop_task(&task, Reason::AgentRestarted, text);
                }
            } else if progress.kill_ordered {
                self.tell_kill(key, &task);
            }
        }
        if executor.ending {
            self.tell(key, of(Type::Shutdown));
        } else {
            self.feed(key);
            self.end_if_idle(key);
        }
    }

    /// Ends a subscription: the executor comes back, and says again what was not acknowledged.
    pub(crate) fn call_back(&mut self, key: &ExecutorKey) {
        if let Some(subscription) = self.subscriptions.remove(key) {
            self.say(subscription, ToExecutor::End);
        }
    }

    fn executor_updates(&mut self, key: &ExecutorKey, mut status: wire::TaskStatus) {
        let task_id = status.task_id.clone();
        let task = (key.0.clone(), task_id.value.clone());
        let uuid = status.uuid.clone().unwrap_or_default();
        let known = self.knowledge.tasks.get(&task);
        let known =
            known.filter(|it| it.launched.under_executor && it.launched.executor_id == key.1);
        // Of any other task it may say what it likes, once.
        if let Some(known) = known.filter(|it| !it.heard.contains(&uuid)) {
            let state = TaskState::try_from(status.state);
            let is_over = state.is_ok_and(tepui_model::task::is_terminal);
            if !is_over && known.is_behind() && known.progress.state == status.state {
                // Not acknowledged, it is said again with the next subscription.
                self.unheard.insert(task);
                return;
            }
            shorten(&mut status);
            if status.probe_statuses.is_empty() {
                status
                    .probe_statuses
                    .clone_from(&known.progress.probe_statuses);
            }
            // One that changes its mind for ever is heard again at its end.
            let is_heard = is_over || known.statuses.len() < MAX_CHANGES;
            if is_heard && (!is_over || !self.ended_silently(&task)) {
                status.container_status = status
                    .container_status
                    .or_else(|| self.container_status(&task));
                self.update(&task, status);
            }
            if is_over {
                self.resize(key);
                self.end_if_idle(key);
            }
        }
        self.tell(
            key,
            Event {
                acknowledged: Some(event::Acknowledged { task_id, uuid }),
                ..of(Type::Acknowledged)
            },
        );
    }

    // ------------------------------------------------------------ its container

    pub(crate) fn executor_event(&mut self, key: &ExecutorKey, event: ContainerEvent) {
        match event {
            ContainerEvent::Started {
                pid, ip_addresses, ..
            } => {
                let executor = self.knowledge.custom(key).map(|it| &it.container_id);
                let container = executor.and_then(|it| self.knowledge.containers.get(it));
                if let Some(container) = container.filter(|it| !it.started).cloned() {
                    self.record(Kind::Container(link::KnownContainer {
                        started: true,
                        pid,
                        ip_addresses,
                        ..container
                    }));
                    let patience = self.options.intervals.executor_registration;
                    self.expect(key, patience, Overdue::Subscription);
                    self.resize(key);
                }
            }
            ContainerEvent::LaunchFailed {
                killed,
                why,
                message,
            } => {
                for task in self.knowledge.living_under(key) {
                    let message = format!("its executor cannot be launched: {message}");
                    self.launch_failed(&task, killed, why, message);
                }
                self.forget_executor(key, 0);
            }
            ContainerEvent::Exited(ended) => {
                for task in self.knowledge.living_under(key) {
                    self.ended_with_executor(&task, &ended);
                }
                self.forget_executor(key, ended.status);
            }
            ContainerEvent::Resized => self.resized(key),
            ContainerEvent::Probe { status, kill } => {
                let executor = self.knowledge.custom(key);
                let task = executor.map(|it| (key.0.clone(), it.probed_task_id.clone()));
                let task = task.filter(|it| !it.1.is_empty());
                task.into_iter()
                    .for_each(|task| self.probed(&task, (*status).clone(), kill));
            }
            // It is its own business how its tasks are.
            ContainerEvent::Health { .. } | ContainerEvent::Check(_) => {}
        }
    }

    fn ended_with_executor(&mut self, task: &TaskKey, ended: &Ended) {
        if self.ended_silently(task) {
            return;
        }
        let known = self.knowledge.tasks.get(task);
        let was_killed = known.is_some_and(|it| it.progress.kill_ordered);
        let status = match ended.limit {
            Some(limit) => self.limited(task, limit),
            None => wire::TaskStatus {
                source: Some(Source::Agent as i32),
                reason: Some(Reason::ExecutorTerminated as i32),
                ..self.executor_status(
                    task,
                    match was_killed {
                        true => self.killed_state(task),
                        false => TaskState::TaskFailed,
                    },
                )
            },
        };
        let message = Some(format!("its executor has ended: {}", ended.message));
        self.update(task, wire::TaskStatus { message, ..status });
    }

    /// An executor that an earlier agent has left, whose container was found, or not.
    pub(crate) fn executor_recovered(&mut self, key: &ExecutorKey, found: bool) {
        let Some(executor) = self.knowledge.custom(key) else {
            return;
        };
        let container = self.knowledge.containers.get(&executor.container_id);
        if found {
            let patience = self.options.intervals.executor_reregistration;
            match executor.ending {
                // Nobody knows how much of its time is left.
                true => self.kill_executor(key, None),
                false => {
                    self.expect(key, patience, Overdue::Return);
                    // What an earlier agent was about to give it.
                    self.resize(key);
                }
            }
            return;
        }
        let never_ran = container.is_some_and(|it| !it.started);
        if never_ran && !self.knowledge.living_under(key).is_empty() {
            self.launch_executor(key);
            return;
        }
        self.lose_executor(key);
    }

    /// An executor is gone, and nobody knows how it has ended.
    pub(crate) fn lose_executor(&mut self, key: &ExecutorKey) {
        for task in self.knowledge.living_under(key) {
            if !self.ended_silently(&task) {
                self.container_lost(&task);
            }
        }
        self.forget_executor(key, 0);
    }

    fn forget_executor(&mut self, key: &ExecutorKey, status: i32) {
        let Some(executor) = self.knowledge.custom(key) else {
            return;
        };
        let container_id = executor.container_id.clone();
        self.patience.remove(key);
        if let Some(subscription) = self.subscriptions.remove(key) {
            self.say(subscription, ToExecutor::End);
        }
        self.record(Kind::ForgetExecutor(link::ForgetExecutor {
            framework_id: key.0.clone(),
            executor_id: key.1.clone(),
        }));
        self.rooms.remove(key);
        self.tell_exit(key, container_id.clone(), status);
        self.container(ContainerCommand::Remove { container_id });
        self.forget_framework_if_idle(&key.0);
    }

    /// The master has to know. One that does not get it finds out when the agent registers again, unless that is under way.
    fn tell_exit(&mut self, key: &ExecutorKey, container_id: String, status: i32) {
        let exited = link::ExecutorExited {
            framework_id: key.0.clone(),
            executor_id: key.1.clone(),
            status,
            container_id,
        };
        match self.registered {
            Some(link) => self.send(link, agent_message::Kind::ExecutorExited(exited)),
            None => self.exits.push(exited),
        }
    }

    /// Says what has ended while the agent registered.
    pub(crate) fn tell_exits(&mut self) {
        let Some(link) = self.registered else { return };
        for exited in std::mem::take(&mut self.exits) {
            self.send(link, agent_message::Kind::ExecutorExited(exited));
        }
    }

    // ------------------------------------------------------------ its end

    /// An executor that was given nothing, and gets nothing any more, has no reason to live; nor has one without tasks on
    /// an agent that drains.
    fn end_if_idle(&mut self, key: &ExecutorKey) {
        let Some(executor) = self.knowledge.custom(key) else {
            return;
        };
        let is_idle = !executor.has_worked || self.knowledge.draining.is_some();
        if is_idle && self.knowledge.living_under(key).is_empty() {
            self.shut_down_executor(key);
        }
    }

    /// The agent drains.
    pub(crate) fn end_idle_executors(&mut self) {
        for key in self.knowledge.custom_keys() {
            self.end_if_idle(&key);
        }
    }

    /// Tells an executor to end, and ends it when it takes too long.
    pub(crate) fn shut_down_executor(&mut self, key: &ExecutorKey) {
        let Some(executor) = self.knowledge.custom(key).filter(|it| !it.ending) else {
            return;
        };
        let grace = info(executor).shutdown_grace_period;
        let grace = grace.as_ref().and_then(duration_from_wire);
        let grace = grace.unwrap_or(self.options.intervals.executor_shutdown);
        let ending = link::KnownExecutor {
            ending: true,
            ..executor.clone()
        };
        let container_id = ending.container_id.clone();
        self.record(Kind::Executor(ending));
        if self.subscriptions.contains_key(key) {
            self.tell(key, of(Type::Shutdown));
            self.expect(key, grace, Overdue::End);
        } else {
            let grace = Some(grace);
            self.container(ContainerCommand::Kill {
                container_id,
                grace,
            });
        }
    }

    /// Everything ends: nobody is asked.
    pub(crate) fn end_executors(&mut self) {
        for key in self.knowledge.custom_keys() {
            self.kill_executor(&key, None);
        }
    }

    /// Ends an executor's container, with all that runs in it.
    fn kill_executor(&mut self, key: &ExecutorKey, grace: Option<Duration>) {
        let Some(executor) = self.knowledge.custom(key).cloned() else {
            return;
        };
        self.patience.remove(key);
        let container_id = executor.container_id.clone();
        if !executor.ending {
            self.record(Kind::Executor(link::KnownExecutor {
                ending: true,
                ..executor
            }));
        }
        self.container(ContainerCommand::Kill {
            container_id,
            grace,
        });
    }

    fn expect(&mut self, key: &ExecutorKey, patience: Duration, what: Overdue) {
        let listens = self.subscriptions.contains_key(key);
        if !listens || what == Overdue::End {
            self.patience
                .insert(key.clone(), (self.now + patience, what));
        }
    }

    pub(crate) fn lose_patience_if_due(&mut self) {
        let now = self.now;
        let due = self.patience.iter().filter(|(_, (at, _))| *at <= now);
        let due: Vec<_> = due.map(|(key, (_, what))| (key.clone(), *what)).collect();
        for (key, what) in due {
            for task in self.knowledge.living_under(&key) {
                match what {
                    _ if self.ended_silently(&task) => {}
                    Overdue::End => {}
                    Overdue::Return => self.container_lost(&task),
                    Overdue::Subscription => self.update(
                        &task,
                        wire::TaskStatus {
                            source: Some(Source::Agent as i32),
                            reason: Some(Reason::ExecutorRegistrationTimeout as i32),
                            message: Some("its executor did not subscribe in time".to_owned()),
                            ..self.executor_status(&task, TaskState::TaskFailed)
                        },
                    ),
                }
            }
            self.kill_executor(&key, Some(Duration::ZERO));
        }
    }
}

/// The description of an executor, with its resources as they were allocated.
fn info(executor: &link::KnownExecutor) -> wire::ExecutorInfo {
    let payload = executor.info_payload.clone();
    wire::ExecutorInfo {
        resources: executor.resources.clone(),
        ..wire::ExecutorInfo::decode(payload).unwrap_or_default()
    }
}

/// The description of a task, as its executor is told.
fn task_info(task: &link::LaunchedTask, executor: &wire::ExecutorInfo) -> wire::TaskInfo {
    let payload = task.task_info_payload.clone();
    wire::TaskInfo {
        resources: task.resources.clone(),
        executor: Some(executor.clone()),
        ..wire::TaskInfo::decode(payload).unwrap_or_default()
    }
}

fn of(kind: Type) -> Event {
    Event {
        r#type: Some(kind as i32),
        ..Event::default()
    }
}

/// Leaves out what nobody could keep of many tasks.
fn shorten(status: &mut wire::TaskStatus) {
    let own = wire::TaskStatus {
        message: None,
        data: None,
        ..status.clone()
    };
    if own.encoded_len() > MAX_DETAILS {
        *status = wire::TaskStatus {
            check_status: None,
            container_status: None,
            labels: None,
            limitation: None,
            probe_statuses: Vec::new(),
            ..std::mem::take(status)
        };
    }
}
