//! Translates container events into status updates, and recovers containers after an agent restart.

use crate::{
    checks::add_check_results,
    executors::wire_container_id,
    input::{ContainerEvent, ContainerExit, ExceededLimit, LaunchFailureCause, RecoveredState},
    machine::Machine,
    state::{TaskKey, TrackedTask},
};
use std::collections::BTreeSet;
use tepui_model::wire::{
    self, TaskState,
    framework_info::capability::Type as Capability,
    task_status::{Reason, Source},
};
use tepui_protocol::link::{self, record::Kind};

/// Why a task's container is reported as lost.
#[derive(Clone, Copy)]
pub(crate) enum LossCause {
    HostReboot,
    /// The container was missing at recovery.
    AgentRestart,
    /// The executor did not resubscribe in time.
    ReregistrationTimeout,
}

/// Maximum size of the container description in a status's `data`. Docker's inspect output is about
/// 10 KB, and grows with the task's environment.
const MAX_CONTAINER_DATA_BYTES: usize = 1 << 20;

/// Status label from which Mesos-DNS and load balancers read the address of a Docker container.
const DOCKER_IP_LABEL: &str = "Docker.NetworkSettings.IPAddress";

impl Machine {
    /// Builds a status as an executor would send it, including the container status and check
    /// results.
    pub(crate) fn executor_status(&self, key: &TaskKey, state: TaskState) -> wire::TaskStatus {
        let draining = self.state.draining.is_some();
        let killed = matches!(state, TaskState::TaskKilling | TaskState::TaskKilled);
        let mut status = wire::TaskStatus {
            state: state as i32,
            source: Some(Source::Executor as i32),
            reason: (draining && killed).then_some(Reason::AgentDraining as i32),
            executor_id: self.executor_id(key),
            container_status: self.container_status(key),
            ..Default::default()
        };
        if let Some(task) = self.state.tasks.get(key) {
            add_check_results(&mut status, task);
            // Clients read the latest TASK_RUNNING, so updates for check results have the labels too.
            if state == TaskState::TaskRunning {
                let address = task.summary().is_docker.then(|| self.docker_ip_label(key));
                let mut labels = Vec::from_iter(address.flatten());
                labels.extend(self.running_labels.get(key).into_iter().flatten().cloned());
                status.labels = (!labels.is_empty()).then_some(wire::Labels { labels });
            }
        }
        status
    }

    /// Returns the label with the container's IPv4 address. With host networking there is none.
    fn docker_ip_label(&self, key: &TaskKey) -> Option<wire::Label> {
        let addresses = &self.state.container_of(key)?.ip_addresses;
        let address = addresses.iter().find(|it| !it.contains(':'))?;
        Some(wire::Label {
            key: DOCKER_IP_LABEL.into(),
            value: Some(address.clone()),
        })
    }

    /// Also drops the labels of removed tasks, once they are the majority.
    fn remember_labels(&mut self, key: &TaskKey, labels: Vec<wire::Label>) {
        let (known, tasks) = (&mut self.running_labels, &self.state.tasks);
        if known.len() > 2 * tasks.len() {
            known.retain(|key, _| tasks.contains_key(key));
        }
        if labels.is_empty() {
            known.remove(key);
        } else {
            known.insert(key.clone(), labels);
        }
    }

    /// Returns the addresses of a task's container, or of its parent. With host networking there
    /// are none.
    pub(crate) fn own_addresses(&self, key: &TaskKey) -> &[String] {
        let Some(container) = self.state.container_of(key) else {
            return &[];
        };
        match self.state.containers.get(&container.parent_container_id) {
            Some(parent) if container.ip_addresses.is_empty() => &parent.ip_addresses,
            _ => &container.ip_addresses,
        }
    }

    pub(crate) fn container_status(&self, key: &TaskKey) -> Option<wire::ContainerStatus> {
        let container = self.state.container_of(key)?;
        let mut addresses = self.own_addresses(key).to_vec();
        if addresses.is_empty() {
            // Host networking: use the agent's address.
            let (ip, _) = self.options.address.rsplit_once(':')?;
            addresses.push(ip.to_owned());
        }
        let ip_addresses = addresses.into_iter().map(|address| {
            let protocol = if address.contains(':') {
                wire::network_info::Protocol::IPv6
            } else {
                wire::network_info::Protocol::IPv4
            };
            wire::network_info::IpAddress {
                protocol: Some(protocol as i32),
                ip_address: Some(address),
            }
        });
        let task = self.state.tasks.get(key)?;
        let executor = (key.0.clone(), task.launched.executor_id.clone());
        let group_network = || self.state.default_executors.get(&executor)?.clone();
        let task_network = task.summary().network.clone().or_else(group_network);
        let network = wire::NetworkInfo {
            ip_addresses: ip_addresses.collect(),
            ..task_network.map(|it| *it).unwrap_or_default()
        };
        let pid = if container.started {
            container.pid
        } else {
            self.options.pid
        };
        Some(wire::ContainerStatus {
            container_id: Some(wire_container_id(&container.container_id)),
            network_infos: vec![network],
            executor_pid: (pid != 0).then_some(pid),
            ..Default::default()
        })
    }

    pub(crate) fn handle_container_event(&mut self, container_id: &str, event: ContainerEvent) {
        if let Some(key) = self.state.custom_executor_by_container(container_id) {
            self.handle_executor_container_event(&key, event);
            return;
        }
        let Some(key) = self.state.task_by_container(container_id) else {
            return;
        };
        match event {
            ContainerEvent::Started {
                pid,
                ip_addresses,
                data,
                labels,
            } => {
                self.remember_labels(&key, labels);
                self.handle_container_started(&key, pid, ip_addresses, data);
            }
            ContainerEvent::LaunchFailed {
                killed,
                cause,
                message,
            } => self.handle_launch_failure(&key, killed, cause, message),
            // The container of a command task is never resized.
            ContainerEvent::Resized => {}
            ContainerEvent::Exited(exit) => self.handle_container_exit(&key, exit),
            ContainerEvent::Health {
                healthy,
                kill,
                message,
            } => self.handle_health_check_result(&key, healthy, kill, message),
            ContainerEvent::Labeled(labels) => self.report_labels(&key, labels),
            ContainerEvent::Check(status) => self.handle_check_result(&key, &status),
            ContainerEvent::Probe { status, kill } => self.handle_probe_result(&key, *status, kill),
        }
    }

    fn report_labels(&mut self, key: &TaskKey, mut labels: Vec<wire::Label>) {
        if self.reportable_progress(key).is_none() {
            return;
        }
        labels.extend(self.running_labels.remove(key).into_iter().flatten());
        self.remember_labels(key, labels);
        let running = self.executor_status(key, TaskState::TaskRunning);
        self.enqueue_status_update(key, running);
    }

    fn handle_container_started(
        &mut self,
        key: &TaskKey,
        pid: u32,
        ip_addresses: Vec<String>,
        data: Option<String>,
    ) {
        let is_terminal = self
            .state
            .tasks
            .get(key)
            .is_none_or(TrackedTask::is_terminal);
        let Some(container) = self.state.container_of(key) else {
            return;
        };
        if container.started || is_terminal {
            return;
        }
        self.record(Kind::Container(link::KnownContainer {
            started: true,
            pid,
            ip_addresses,
            ..container.clone()
        }));
        self.remember_user(key);
        self.send_task_starting(key);
        self.init_check_status(key);
        let mut running = self.executor_status(key, TaskState::TaskRunning);
        running.data = data
            .filter(|it| it.len() <= MAX_CONTAINER_DATA_BYTES)
            .map(Into::into);
        self.enqueue_status_update(key, running);
    }

    pub(crate) fn handle_launch_failure(
        &mut self,
        key: &TaskKey,
        killed: bool,
        cause: LaunchFailureCause,
        message: String,
    ) {
        if self.forget_if_silent(key) {
            return;
        }
        if cause == LaunchFailureCause::UnknownUser {
            // As in Mesos, where the executor of such a task fails to start.
            self.drop_task(key, Reason::ExecutorTerminated, &message);
            return;
        }
        let (state, reason) = match (killed, cause) {
            (_, LaunchFailureCause::Unauthorized) => {
                (TaskState::TaskError, Reason::TaskUnauthorized)
            }
            (true, _) => (TaskState::TaskKilled, Reason::TaskKilledDuringLaunch),
            (false, _) => (TaskState::TaskFailed, Reason::ContainerLaunchFailed),
        };
        self.enqueue_status_update(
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

    fn handle_container_exit(&mut self, key: &TaskKey, exit: ContainerExit) {
        if self.forget_if_silent(key) {
            return;
        }
        let Some(task) = self.state.tasks.get(key) else {
            return;
        };
        let killed = exit.killed || task.progress.kill_ordered;
        let unhealthy = task.progress.unhealthy;
        let mut status = match exit.limit {
            Some(limit) => self.limitation_status(key, limit),
            None => {
                let state = match (killed, exit.success) {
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
        status.message = Some(exit.message);
        status.data = (!exit.last_output.is_empty()).then(|| exit.last_output.into());
        status.labels = exit.labels;
        self.enqueue_status_update(key, status);
    }

    /// Returns the terminal state of a killed task: TASK_GONE_BY_OPERATOR for a partition-aware
    /// framework during a drain that marks the agent gone, otherwise TASK_KILLED.
    pub(crate) fn killed_state(&self, key: &TaskKey) -> TaskState {
        let mark_gone = self.state.draining.as_ref().is_some_and(|it| it.mark_gone);
        let partition_aware =
            mark_gone && self.framework_has_capability(&key.0, Capability::PartitionAware);
        if partition_aware {
            TaskState::TaskGoneByOperator
        } else {
            TaskState::TaskKilled
        }
    }

    pub(crate) fn limitation_status(
        &self,
        key: &TaskKey,
        limit: ExceededLimit,
    ) -> wire::TaskStatus {
        let failed = self.executor_status(key, TaskState::TaskFailed);
        let (source, reason, limitation) = match limit {
            ExceededLimit::Memory(megabytes) => {
                let limitation = megabytes.map(|it| resource_limitation("mem", it as f64));
                (Source::Agent, Reason::ContainerLimitationMemory, limitation)
            }
            ExceededLimit::Disk => (Source::Agent, Reason::ContainerLimitationDisk, None),
            ExceededLimit::Ports => (Source::Agent, Reason::ContainerLimitation, None),
            ExceededLimit::CompletionTime => {
                (Source::Executor, Reason::MaxCompletionTimeReached, None)
            }
        };
        wire::TaskStatus {
            source: Some(source as i32),
            reason: Some(reason as i32),
            limitation,
            ..failed
        }
    }

    /// Forgets a terminated task if its status updates are suppressed, and returns whether it did.
    pub(crate) fn forget_if_silent(&mut self, key: &TaskKey) -> bool {
        let silent = self
            .state
            .tasks
            .get(key)
            .is_some_and(|it| it.progress.silent);
        if silent {
            self.forget_task(key);
        }
        silent
    }

    // ------------------------------------------------------------ recovery

    /// Reconciles the checkpointed tasks and executors with the containers that the containerizer
    /// recovered, then registers.
    pub(crate) fn handle_recovered_containers(
        &mut self,
        containers: Vec<(String, RecoveredState)>,
    ) {
        let mut recovered_tasks = BTreeSet::new();
        let mut recovered_executors = BTreeSet::new();
        for (container_id, state) in containers {
            if let Some(key) = self.state.custom_executor_by_container(&container_id) {
                if let RecoveredState::Running(event) | RecoveredState::Terminated(event) = state {
                    self.handle_container_event(&container_id, event);
                }
                recovered_executors.insert(key);
                continue;
            }
            let Some(key) = self.state.task_by_container(&container_id) else {
                continue;
            };
            recovered_tasks.insert(key.clone());
            match state {
                RecoveredState::Launching => {}
                RecoveredState::Running(event) | RecoveredState::Terminated(event) => {
                    self.handle_container_event(&container_id, event);
                }
            }
            self.reissue_pending_kill(&key);
        }
        let missing: Vec<TaskKey> = self
            .state
            .tasks
            .iter()
            .filter(|(key, task)| {
                // A task whose group is missing is relaunched or lost with it.
                let executor = (key.0.clone(), task.launched.executor_id.clone());
                let has_group = !task.launched.in_group || recovered_executors.contains(&executor);
                has_group
                    && !task.is_terminal()
                    && !task.launched.under_executor
                    && !recovered_tasks.contains(*key)
            })
            .map(|(key, _)| key.clone())
            .collect();
        for key in missing {
            self.handle_missing_container(&key);
        }
        for key in self.state.custom_executor_keys() {
            self.recover_executor(&key, recovered_executors.contains(&key));
        }
        self.recovered = true;
        self.register_with_newest_leader();
    }

    /// Repeats a kill that was requested before the agent restarted.
    fn reissue_pending_kill(&mut self, key: &TaskKey) {
        let Some(task) = self.state.tasks.get(key) else {
            return;
        };
        if task.progress.kill_ordered && !task.is_terminal() {
            let grace = task.progress.kill_grace_ns;
            self.kill_task(key, grace);
        }
    }

    /// Handles a task whose container was not recovered. If it never started, it is launched now
    /// (or reported killed, if a kill is pending); otherwise it is lost.
    fn handle_missing_container(&mut self, key: &TaskKey) {
        if self.forget_if_silent(key) {
            return;
        }
        let Some(task) = self.state.tasks.get(key) else {
            return;
        };
        let killed = task.progress.kill_ordered;
        let started = self.state.container_of(key).is_some_and(|it| it.started);
        match (started, killed) {
            (false, true) => {
                let message = "killed before launch".to_owned();
                self.handle_launch_failure(key, true, LaunchFailureCause::Failed, message);
            }
            (false, false) => self.launch_task_container(key),
            (true, _) => self.report_container_lost(key, LossCause::AgentRestart),
        }
    }

    pub(crate) fn report_container_lost(&mut self, key: &TaskKey, cause: LossCause) {
        let message = match cause {
            LossCause::HostReboot => "the container was lost when the agent's host rebooted",
            LossCause::AgentRestart => "the container was lost when the agent restarted",
            LossCause::ReregistrationTimeout => {
                "the executor did not resubscribe within --executor_reregistration_timeout"
            }
        };
        let partition_aware = self.framework_has_capability(&key.0, Capability::PartitionAware);
        let state = if partition_aware {
            TaskState::TaskGone
        } else {
            TaskState::TaskLost
        };
        self.enqueue_status_update(
            key,
            wire::TaskStatus {
                state: state as i32,
                source: Some(Source::Agent as i32),
                reason: Some(Reason::ExecutorReregistrationTimeout as i32),
                executor_id: self.executor_id(key),
                message: Some(message.to_owned()),
                ..Default::default()
            },
        );
    }

    /// Reports all running tasks and executors as lost, because no container survives a host
    /// reboot.
    pub(crate) fn handle_host_reboot(&mut self) {
        for key in self.state.custom_executor_keys() {
            self.handle_lost_executor(&key, LossCause::HostReboot);
        }
        let live: Vec<TaskKey> = self
            .state
            .tasks
            .iter()
            .filter(|(_, task)| !task.is_terminal())
            .map(|(key, _)| key.clone())
            .collect();
        for key in live {
            if !self.forget_if_silent(&key) {
                self.report_container_lost(&key, LossCause::HostReboot);
            }
        }
    }
}

fn resource_limitation(name: &str, amount: f64) -> wire::TaskResourceLimitation {
    wire::TaskResourceLimitation {
        resources: vec![wire::Resource {
            name: name.to_owned(),
            r#type: wire::value::Type::Scalar as i32,
            scalar: Some(wire::value::Scalar { value: amount }),
            ..Default::default()
        }],
    }
}
