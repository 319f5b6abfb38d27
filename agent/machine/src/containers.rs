//! What becomes of containers, told as status updates.

use crate::{
    checks::add_findings,
    input::{ContainerEvent, Ended, Limit, NotLaunched, RecoveredState},
    state::{Task, TaskKey},
    machine::Machine,
};
use std::collections::BTreeSet;
use tepui_model::{
    link::{self, record::Kind},
    wire,
    wire::{
        TaskState,
        framework_info::capability::Type as Capability,
        task_status::{Reason, Source},
    },
};

/// Bytes that a status may say of a container. What an engine tells of one is some 10 KB, and as
/// long as the task's environment.
const MAX_DATA: usize = 1 << 20;

impl Machine {
    /// A status as an executor would send it, with the container's data and what checks have found.
    pub(crate) fn executor_status(&self, key: &TaskKey, state: TaskState) -> wire::TaskStatus {
        let draining = self.knowledge.draining.is_some();
        let killed = matches!(state, TaskState::TaskKilling | TaskState::TaskKilled);
        let mut status = wire::TaskStatus {
            state: state as i32,
            source: Some(Source::Executor as i32),
            reason: (draining && killed).then_some(Reason::AgentDraining as i32),
            executor_id: self.executor_id(key),
            container_status: self.container_status(key),
            ..Default::default()
        };
        if let Some(task) = self.knowledge.tasks.get(key) {
            add_findings(&mut status, task);
        }
        status
    }

    pub(crate) fn container_status(&self, key: &TaskKey) -> Option<wire::ContainerStatus> {
        let container = self.knowledge.container_of(key)?;
        let mut addresses = container.ip_addresses.clone();
        if addresses.is_empty() {
            // On the host's network: the agent's own address.
            let (ip, _) = self.options.address.rsplit_once(':')?;
            addresses.push(ip.to_owned());
        }
        let ip_addresses = addresses.into_iter().map(|address| {
            let protocol = match address.contains(':') {
                true => wire::network_info::Protocol::IPv6,
                false => wire::network_info::Protocol::IPv4,
            };
            wire::network_info::IpAddress {
                protocol: Some(protocol as i32),
                ip_address: Some(address),
            }
        });
        let named = self.knowledge.tasks.get(key)?.brief().network.clone();
        let network = wire::NetworkInfo {
            ip_addresses: ip_addresses.collect(),
            ..named.map(|it| *it).unwrap_or_default()
        };
        let pid = match container.started {
            true => container.pid,
            false => self.options.pid,
        };
        Some(wire::ContainerStatus {
            container_id: Some(self.knowledge.containers.full_id(&container.container_id)),
            network_infos: vec![network],
            executor_pid: (pid != 0).then_some(pid),
            ..Default::default()
        })
    }

    pub(crate) fn container_event(&mut self, container_id: &str, event: ContainerEvent) {
        if let Some(key) = self.knowledge.custom_in(container_id) {
            self.executor_event(&key, event);
            return;
        }
        let Some(key) = self.knowledge.task_in(container_id) else {
            return;
        };
        match event {
            ContainerEvent::Started {
                pid,
                ip_addresses,
                data,
            } => self.started(&key, pid, ip_addresses, data),
            ContainerEvent::LaunchFailed {
                killed,
                why,
                message,
            } => self.launch_failed(&key, killed, why, message),
            // A task keeps what it has.
            ContainerEvent::Resized => {}
            ContainerEvent::Exited(ended) => self.exited(&key, ended),
            ContainerEvent::Health {
                healthy,
                kill,
                message,
            } => self.health_checked(&key, healthy, kill, message),
            ContainerEvent::Check(status) => self.checked(&key, &status),
            ContainerEvent::Probe { status, kill } => self.probed(&key, *status, kill),
        }
    }

    fn started(
        &mut self,
        key: &TaskKey,
        pid: u32,
        ip_addresses: Vec<String>,
        data: Option<String>,
    ) {
        let over = self.knowledge.tasks.get(key).is_none_or(Task::is_terminal);
        let Some(container) = self.knowledge.container_of(key) else {
            return;
        };
        if container.started || over {
            return;
        }
        self.record(Kind::Container(link::KnownContainer {
            started: true,
            pid,
            ip_addresses,
            ..container.clone()
        }));
        self.remember_user(key);
        self.say_starting(key);
        self.expect_check(key);
        let mut running = self.executor_status(key, TaskState::TaskRunning);
        running.data = data.filter(|it| it.len() <= MAX_DATA).map(Into::into);
        self.update(key, running);
    }

    pub(crate) fn launch_failed(
        &mut self,
        key: &TaskKey,
        killed: bool,
        why: NotLaunched,
        message: String,
    ) {
        if self.ended_silently(key) {
            return;
        }
        if why == NotLaunched::UnknownUser {
            // As Mesos: the executor of such a task cannot be started.
            self.drop_task(key, Reason::ExecutorTerminated, &message);
            return;
        }
        let (state, reason) = match (killed, why) {
            (_, NotLaunched::Unauthorized) => (TaskState::TaskError, Reason::TaskUnauthorized),
            (true, _) => (TaskState::TaskKilled, Reason::TaskKilledDuringLaunch),
            (false, _) => (TaskState::TaskFailed, Reason::ContainerLaunchFailed),
        };
        self.update(
            key,
            wire::TaskStatus {
                state: state as i32,
                source: Some(Source::Agent as i32),
                reason: Some(reason as i32),
                executor_id: self.executor_id(key),
                message: Some(message),
                ..Default::default()
            },
        );
    }

    fn exited(&mut self, key: &TaskKey, ended: Ended) {
        if self.ended_silently(key) {
            return;
        }
        let Some(task) = self.knowledge.tasks.get(key) else {
            return;
        };
        let killed = ended.killed || task.progress.kill_ordered;
        let unhealthy = task.progress.unhealthy;
        let mut status = match ended.limit {
            Some(limit) => self.limited(key, limit),
            None => {
                let state = match (killed, ended.success) {
                    (true, _) => self.killed_state(key),
                    (false, true) => TaskState::TaskFinished,
                    (false, false) => TaskState::TaskFailed,
                };
                self.executor_status(key, state)
            }
        };
        if unhealthy {
            status.healthy = Some(false);
        }
        status.message = Some(ended.message);
        status.data = (!ended.last_output.is_empty()).then(|| ended.last_output.into());
        self.update(key, status);
    }

    /// What a killed task is called; a drain that marks the agent gone says so.
    pub(crate) fn killed_state(&self, key: &TaskKey) -> TaskState {
        let gone = self
            .knowledge
            .draining
            .as_ref()
            .is_some_and(|it| it.mark_gone);
        let aware = gone && self.framework_can(&key.0, Capability::PartitionAware);
        match aware {
            true => TaskState::TaskGoneByOperator,
            false => TaskState::TaskKilled,
        }
    }

    pub(crate) fn limited(&self, key: &TaskKey, limit: Limit) -> wire::TaskStatus {
        let failed = self.executor_status(key, TaskState::TaskFailed);
        let (source, reason, limitation) = match limit {
            Limit::Memory(megabytes) => {
                let limitation = megabytes.map(|it| limitation("mem", it as f64));
                (Source::Agent, Reason::ContainerLimitationMemory, limitation)
            }
            Limit::Disk => (Source::Agent, Reason::ContainerLimitationDisk, None),
            Limit::CompletionTime => (Source::Executor, Reason::MaxCompletionTimeReached, None),
        };
        wire::TaskStatus {
            source: Some(source as i32),
            reason: Some(reason as i32),
            limitation,
            ..failed
        }
    }

    /// A task of which nobody wants to hear is forgotten at its end.
    pub(crate) fn ended_silently(&mut self, key: &TaskKey) -> bool {
        let silent = self
            .knowledge
            .tasks
            .get(key)
            .is_some_and(|it| it.progress.silent);
        if silent {
            self.forget_task(key);
        }
        silent
    }

    // ------------------------------------------------------------ recovery

    /// What the containerizer found of an earlier life.
    pub(crate) fn containers_recovered(&mut self, containers: Vec<(String, RecoveredState)>) {
        let mut found = BTreeSet::new();
        let mut executors = BTreeSet::new();
        for (container_id, state) in containers {
            if let Some(key) = self.knowledge.custom_in(&container_id) {
                if let RecoveredState::Running(event) | RecoveredState::Over(event) = state {
                    self.container_event(&container_id, event);
                }
                executors.insert(key);
                continue;
            }
            let Some(key) = self.knowledge.task_in(&container_id) else {
                continue;
            };
            found.insert(key.clone());
            match state {
                RecoveredState::Launching => {}
                RecoveredState::Running(event) | RecoveredState::Over(event) => {
                    self.container_event(&container_id, event);
                }
            }
            self.kill_again(&key);
        }
        let missing: Vec<TaskKey> = self
            .knowledge
            .tasks
            .iter()
            .filter(|(key, task)| {
                !task.is_terminal() && !task.launched.under_executor && !found.contains(*key)
            })
            .map(|(key, _)| key.clone())
            .collect();
        for key in missing {
            self.missing(&key);
        }
        for key in self.knowledge.custom_keys() {
            self.executor_recovered(&key, executors.contains(&key));
        }
        self.recovered = true;
        self.register_everywhere();
    }

    /// A kill that was ordered before the agent died is ordered again.
    fn kill_again(&mut self, key: &TaskKey) {
        let Some(task) = self.knowledge.tasks.get(key) else {
            return;
        };
        if task.progress.kill_ordered && !task.is_terminal() {
            let grace = task.progress.kill_grace_ns;
            self.kill(key, grace);
        }
    }

    /// No container: one that never started is launched now; one that did is lost.
    fn missing(&mut self, key: &TaskKey) {
        if self.ended_silently(key) {
            return;
        }
        let Some(task) = self.knowledge.tasks.get(key) else {
            return;
        };
        let killed = task.progress.kill_ordered;
        let started = self
            .knowledge
            .container_of(key)
            .is_some_and(|it| it.started);
        match (started, killed) {
            (false, true) => {
                let text = "killed before it was launched".to_owned();
                self.launch_failed(key, true, NotLaunched::Failed, text);
            }
            (false, false) => self.launch(key),
            (true, _) => self.container_lost(key),
        }
    }

    pub(crate) fn container_lost(&mut self, key: &TaskKey) {
        let aware = self.framework_can(&key.0, Capability::PartitionAware);
        let state = match aware {
            true => TaskState::TaskGone,
            false => TaskState::TaskLost,
        };
        self.update(
            key,
            wire::TaskStatus {
                state: state as i32,
                source: Some(Source::Agent as i32),
                reason: Some(Reason::ExecutorReregistrationTimeout as i32),
                executor_id: self.executor_id(key),
                message: Some("the container did not survive".to_owned()),
                ..Default::default()
            },
        );
    }

    /// The machine was booted: no container of before is left.
    pub(crate) fn containers_died(&mut self) {
        for key in self.knowledge.custom_keys() {
            self.lose_executor(&key);
        }
        let live: Vec<TaskKey> = self
            .knowledge
            .tasks
            .iter()
            .filter(|(_, task)| !task.is_terminal())
            .map(|(key, _)| key.clone())
            .collect();
        for key in live {
            if !self.ended_silently(&key) {
                self.container_lost(&key);
            }
        }
    }
}

fn limitation(name: &str, amount: f64) -> wire::TaskResourceLimitation {
    wire::TaskResourceLimitation {
        resources: vec![wire::Resource {
            name: name.to_owned(),
            r#type: wire::value::Type::Scalar as i32,
            scalar: Some(wire::value::Scalar { value: amount }),
            ..Default::default()
        }],
    }
}
