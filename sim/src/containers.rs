//! The containers of one simulated host. They keep running while the agent is down, exit when their
//! task ends, and die on reboot.

use crate::{
    clock::{MILLI, SECOND},
    core::SimContext,
    executor::ExecutorProcess,
    trace::bytes_hash,
    workload::{TaskPlan, scalar_millis},
};
use std::collections::BTreeMap;
use tepui_agent_machine::{
    input::{ContainerEvent, ContainerExit, ExceededLimit, LaunchFailureCause, RecoveredState},
    model::wire,
    output::{ContainerCommand, GroupRole, LaunchRequest},
};
use tepui_model::probes::{Probe, ProbeStatus};

/// The lifecycle state of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SimContainerState {
    /// The container is being prepared.
    Launching,
    /// The container is running.
    Running,
    /// The container has exited or failed to launch.
    Terminated {
        /// Whether it ever ran.
        ran: bool,
        /// Whether the exit status was zero.
        success: bool,
        /// Whether it was killed.
        killed: bool,
    },
}

/// What runs in a container.
#[derive(Clone, Debug)]
enum ContainerContent {
    /// A task, with the id of its group's container if it is on the default executor.
    Task(Option<String>),
    /// Nothing: the default executor of this framework has no process.
    DefaultExecutor(String),
    CustomExecutor(Box<ExecutorProcess>),
}

/// A simulated container.
#[derive(Clone, Debug)]
pub struct SimContainer {
    /// The id of the task or executor.
    pub task: String,
    /// The lifecycle state.
    pub state: SimContainerState,
    killed: bool,
    content: ContainerContent,
    // The CPU limit that the resize in progress sets, in thousandths.
    pending_cpu_limit: i64,
    // The task's probes, which run round robin, and the number of runs so far.
    probes: Vec<Probe>,
    probe_count: usize,
}

/// An asynchronous event in the lifecycle of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContainerTransition {
    /// The container starts.
    Started,
    /// The task or custom executor exits by itself.
    Finished,
    /// A kill takes effect.
    Killed,
    /// A check or health check completes.
    Health,
    /// The next probe completes.
    Probe,
    /// A resize completes.
    Resized,
}

/// A transition to be scheduled.
#[derive(Clone, Debug)]
pub struct ScheduledTransition {
    /// The delay, in nanoseconds.
    pub delay: u64,
    /// The container id.
    pub id: String,
    /// The transition.
    pub transition: ContainerTransition,
    /// Whether the agent process performs the transition, so that a crash cancels it.
    pub by_agent: bool,
}

/// The containers of one host.
#[derive(Clone, Debug, Default)]
pub struct SimContainers {
    by_id: BTreeMap<String, SimContainer>,
}

impl SimContainers {
    /// Iterates over the containers and their ids.
    pub fn iter(&self) -> impl Iterator<Item = (&String, &SimContainer)> {
        self.by_id.iter()
    }

    /// Iterates over the running custom executors and their container ids.
    pub(crate) fn executors_mut(
        &mut self,
    ) -> impl Iterator<Item = (&String, &mut ExecutorProcess)> {
        self.by_id
            .iter_mut()
            .filter_map(|(id, it)| Some((id, it.running_executor()?)))
    }

    /// Returns the custom executor that runs in a container.
    pub(crate) fn executor_mut(&mut self, id: &str) -> Option<&mut ExecutorProcess> {
        self.by_id.get_mut(id)?.running_executor()
    }

    /// Returns the containers of a default executor's tasks that have not terminated.
    fn live_members(&self, group: &str) -> Vec<String> {
        let members = self
            .by_id
            .iter()
            .filter(|(_, it)| it.group() == Some(group) && it.is_live());
        members.map(|(id, _)| id.clone()).collect()
    }

    /// Describes a container that the agent has yet to kill or remove, if there is one.
    pub(crate) fn describe_leak(&self) -> Option<String> {
        self.by_id.iter().find_map(|(id, it)| match it.content {
            _ if !it.is_live() => Some(format!("not removed container {id} of {}", it.task)),
            ContainerContent::DefaultExecutor(_) if self.live_members(id).is_empty() => {
                Some(format!("default executor {} without tasks", it.task))
            }
            _ => None,
        })
    }

    /// Executes a container command. Returns an immediate event and a transition to schedule, if
    /// any.
    pub fn execute(
        &mut self,
        core: &mut SimContext,
        agent: usize,
        command: ContainerCommand,
    ) -> (
        Option<(String, ContainerEvent)>,
        Option<ScheduledTransition>,
    ) {
        match command {
            ContainerCommand::Launch(launch) => (None, self.launch(core, agent, &launch)),
            ContainerCommand::Kill { container_id, .. } => {
                match self.by_id.get_mut(&container_id) {
                    Some(it) if it.is_live() => {
                        it.killed = true;
                        it.check_kill(core);
                        core.checkers.launches.on_kill_requested(&container_id);
                        // A task that ignores SIGTERM needs a SIGKILL from the agent.
                        let by_agent = core.random.chance(500);
                        let scheduled = ScheduledTransition {
                            delay: core.random.between(MILLI, SECOND / 2),
                            id: container_id,
                            transition: ContainerTransition::Killed,
                            by_agent,
                        };
                        (None, Some(scheduled))
                    }
                    _ => {
                        // An unknown or terminated container is reported as killed.
                        let event = ContainerEvent::LaunchFailed {
                            killed: true,
                            cause: LaunchFailureCause::Failed,
                            message: "there is no such container".to_owned(),
                        };
                        (Some((container_id, event)), None)
                    }
                }
            }
            ContainerCommand::Resize {
                container_id,
                resources,
            } => {
                if let Some(container) = self.by_id.get_mut(&container_id) {
                    container.pending_cpu_limit = scalar_millis(&resources, "cpus");
                }
                let scheduled = ScheduledTransition {
                    delay: core.random.between(MILLI, 100 * MILLI),
                    id: container_id,
                    transition: ContainerTransition::Resized,
                    by_agent: true,
                };
                (None, Some(scheduled))
            }
            ContainerCommand::Remove { container_id } => {
                if let Some(member) = self.live_members(&container_id).first() {
                    let text = format!("container {member} outlives its group on agent {agent}");
                    core.report_violation("executors", text);
                }
                self.terminate(core, agent, &container_id);
                self.by_id.remove(&container_id);
                (None, None)
            }
        }
    }

    fn launch(
        &mut self,
        core: &mut SimContext,
        agent: usize,
        launch: &LaunchRequest,
    ) -> Option<ScheduledTransition> {
        let launches = &mut core.checkers.launches;
        launches.set_container_agent_id(&launch.container_id, &launch.agent_id);
        let id = launch.container_id.clone();
        if self.by_id.contains_key(&id) {
            // The state machine may repeat a launch command.
            return None;
        }
        let task = launch.task.task_id.value.clone();
        let content = match &launch.group {
            Some(GroupRole::Member(it)) => ContainerContent::Task(Some(it.container_id.clone())),
            Some(GroupRole::Executor { .. }) => {
                ContainerContent::DefaultExecutor(launch.framework_id.clone())
            }
            None if launch.is_executor => {
                let process = ExecutorProcess::new(core.now, agent, launch);
                ContainerContent::CustomExecutor(Box::new(process))
            }
            None => ContainerContent::Task(None),
        };
        if !launch.is_executor {
            let verdict = launches.check_launched(agent, &launch.framework_id, &task, &id);
            core.report_if_err("tasks", verdict);
        }
        let volumes = launch.resources.iter().filter_map(|it| {
            let persistence = it.disk.as_ref()?.persistence.as_ref()?;
            Some(persistence.id.clone())
        });
        for volume in volumes {
            let checkers = &mut core.checkers;
            let verdict = checkers
                .volumes
                .check_used(agent, &volume, &task, &checkers.tasks);
            core.report_if_err("volumes", verdict);
        }
        self.by_id.insert(
            id.clone(),
            SimContainer {
                task,
                state: SimContainerState::Launching,
                killed: false,
                content,
                pending_cpu_limit: 0,
                probes: launch.task.probes.clone(),
                probe_count: 0,
            },
        );
        // Occasionally the launch is slow, as when an image must be fetched.
        let max_delay = if core.random.chance(50) {
            4 * SECOND
        } else {
            200 * MILLI
        };
        Some(ScheduledTransition {
            delay: core.random.between(2 * MILLI, max_delay),
            id,
            transition: ContainerTransition::Started,
            by_agent: false,
        })
    }

    /// Applies a transition. Returns the event for the agent and the transitions to schedule next.
    pub fn apply_transition(
        &mut self,
        core: &mut SimContext,
        agent: usize,
        id: &str,
        transition: ContainerTransition,
    ) -> (Option<ContainerEvent>, Vec<ScheduledTransition>) {
        let group = self.by_id.get(id).and_then(|it| it.group());
        let lacks_group = group.is_some_and(|it| {
            let group = self.by_id.get(it);
            group.is_none_or(|it| it.state != SimContainerState::Running)
        });
        if transition == ContainerTransition::Killed
            && let Some(member) = self.live_members(id).pop()
        {
            // A group's container exits after its members.
            let kill = |delay, id| ScheduledTransition {
                delay,
                id,
                transition,
                by_agent: true,
            };
            return (None, vec![kill(0, member), kill(MILLI, id.to_owned())]);
        }
        let Some(container) = self.by_id.get_mut(id) else {
            return (None, Vec::new());
        };
        let scheduled = |delay, transition| ScheduledTransition {
            delay,
            id: id.to_owned(),
            transition,
            by_agent: false,
        };
        match (transition, container.state) {
            (ContainerTransition::Started, SimContainerState::Launching) => {
                let plan = core.checkers.tasks.plan(&container.task);
                let fails = match container.content {
                    ContainerContent::Task(_) => {
                        lacks_group || plan.as_ref().is_some_and(|it| it.fails_to_launch)
                    }
                    _ => !core.workload_stopped && core.random.chance(20),
                };
                if fails {
                    return (
                        Some(container.end(core, agent, id, false, false)),
                        Vec::new(),
                    );
                }
                container.start(core, agent, id);
                let mut upcoming = Vec::new();
                if !container.probes.is_empty() {
                    upcoming.push(scheduled(INITIAL_PROBE_DELAY, ContainerTransition::Probe));
                }
                if let Some(TaskPlan {
                    runs_for,
                    first_health_result,
                    ..
                }) = plan
                {
                    upcoming
                        .extend(runs_for.map(|it| scheduled(it, ContainerTransition::Finished)));
                    upcoming.extend(
                        first_health_result.map(|it| scheduled(it, ContainerTransition::Health)),
                    );
                }
                (Some(started_event()), upcoming)
            }
            (ContainerTransition::Finished, SimContainerState::Running) => {
                let plan = core.checkers.tasks.plan(&container.task);
                let success = plan.is_none_or(|it| it.succeeds);
                (
                    Some(container.end(core, agent, id, success, false)),
                    Vec::new(),
                )
            }
            (
                ContainerTransition::Killed,
                SimContainerState::Launching | SimContainerState::Running,
            ) => (
                Some(container.end(core, agent, id, false, true)),
                Vec::new(),
            ),
            (ContainerTransition::Resized, _) => {
                if let ContainerContent::CustomExecutor(it) = &mut container.content {
                    it.cpu_limit = container.pending_cpu_limit;
                }
                (Some(ContainerEvent::Resized), Vec::new())
            }
            (ContainerTransition::Health, SimContainerState::Running) => {
                let event = match core.random.below(3) {
                    0 => ContainerEvent::Check(wire::CheckStatusInfo {
                        r#type: Some(wire::check_info::Type::Command as i32),
                        command: Some(wire::check_status_info::Command { exit_code: Some(1) }),
                        ..wire::CheckStatusInfo::default()
                    }),
                    healthy => {
                        // The health check has failed too often, so the agent kills the task.
                        let kill =
                            healthy == 1 && core.random.chance(200) && !core.workload_stopped;
                        if kill {
                            core.checkers.tasks.on_kill_requested(&container.task);
                        }
                        ContainerEvent::Health {
                            healthy: healthy == 2,
                            kill,
                            message: String::new(),
                        }
                    }
                };
                let next_delay = core.random.between(SECOND, 10 * SECOND);
                (
                    Some(event),
                    vec![scheduled(next_delay, ContainerTransition::Health)],
                )
            }
            (ContainerTransition::Probe, SimContainerState::Running) => {
                let (event, next_delay) = container.run_probe(core);
                (
                    Some(event),
                    vec![scheduled(next_delay, ContainerTransition::Probe)],
                )
            }
            _ => (None, Vec::new()),
        }
    }

    /// Returns the states of the `expected` containers that exist, and removes all others as
    /// orphans.
    pub fn recover(
        &mut self,
        core: &mut SimContext,
        agent: usize,
        expected: &[String],
    ) -> Vec<(String, RecoveredState)> {
        let orphans: Vec<String> = self
            .by_id
            .keys()
            .filter(|it| !expected.contains(it))
            .cloned()
            .collect();
        for id in orphans {
            if self.by_id[&id].is_live() {
                self.by_id[&id].check_kill(core);
            }
            self.terminate(core, agent, &id);
            self.by_id.remove(&id);
        }
        let state = |container: &SimContainer| match container.state {
            SimContainerState::Launching => RecoveredState::Launching,
            SimContainerState::Running => RecoveredState::Running(started_event()),
            SimContainerState::Terminated { .. } => {
                RecoveredState::Terminated(current_event(container))
            }
        };
        self.by_id
            .iter()
            .map(|(id, it)| (id.clone(), state(it)))
            .collect()
    }

    /// Terminates and removes all containers, as on a reboot or wipe.
    pub fn destroy_all(&mut self, core: &mut SimContext, agent: usize) {
        let ids: Vec<String> = self.by_id.keys().cloned().collect();
        for id in ids {
            self.terminate(core, agent, &id);
        }
        self.by_id.clear();
    }

    fn terminate(&mut self, core: &mut SimContext, agent: usize, id: &str) {
        if let Some(container) = self.by_id.get_mut(id).filter(|it| it.is_live()) {
            container.end(core, agent, id, false, true);
        }
    }
}

/// Delay before the first result of each probe.
const INITIAL_PROBE_DELAY: u64 = 50 * MILLI;

impl SimContainer {
    /// Runs the next probe. Returns its result and the delay until the following one.
    fn run_probe(&mut self, core: &mut SimContext) -> (ContainerEvent, u64) {
        let probe = &self.probes[self.probe_count % self.probes.len()];
        self.probe_count += 1;
        let fails = !core.workload_stopped && core.random.chance(100);
        // The probe has failed too often, so the agent kills the task.
        let kill = fails && probe.kill() && core.random.chance(300);
        if kill {
            core.checkers.tasks.on_kill_requested(&self.task);
        }
        let availability = &mut core.checkers.availability;
        availability.on_probe(&self.task, &probe.name, !fails);
        let status = ProbeStatus {
            name: probe.name.clone(),
            success: !fails,
            consecutive_failures: Some(fails.into()),
            ..ProbeStatus::default()
        };
        let event = ContainerEvent::Probe {
            status: Box::new(status),
            kill,
        };
        let next_delay = if self.probe_count < self.probes.len() {
            INITIAL_PROBE_DELAY
        } else {
            core.random.between(SECOND, 10 * SECOND)
        };
        (event, next_delay)
    }

    fn check_kill(&self, core: &mut SimContext) {
        // A teardown also ends the tasks that were launched while its request was on the way.
        let (tasks, frameworks) = (&core.checkers.tasks, &core.checkers.frameworks);
        let request = tasks.get(&self.task);
        if request.is_some_and(|it| frameworks.is_teardown_requested(&it.framework_id)) {
            return;
        }
        core.check_availability(|it, truth| it.check_container_killed(truth, &self.task));
    }

    fn is_live(&self) -> bool {
        !matches!(self.state, SimContainerState::Terminated { .. })
    }

    /// Returns the container id of the task's default executor.
    fn group(&self) -> Option<&str> {
        match &self.content {
            ContainerContent::Task(group) => group.as_deref(),
            _ => None,
        }
    }

    fn running_executor(&mut self) -> Option<&mut ExecutorProcess> {
        match (&mut self.content, self.state) {
            (ContainerContent::CustomExecutor(it), SimContainerState::Running) => Some(it),
            _ => None,
        }
    }

    /// Starts the container and tells the checkers.
    fn start(&mut self, core: &mut SimContext, agent: usize, id: &str) {
        self.state = SimContainerState::Running;
        let framework_id = match &self.content {
            ContainerContent::Task(_) => {
                let verdict = core
                    .checkers
                    .check_task_started(core.now, agent, &self.task, id);
                core.report_if_err("tasks", verdict);
                core.check_member_started(&self.task);
                core.check_releases(|it, truth, services| {
                    it.check_started(truth, services, &self.task)
                });
                return core.check_availability(|it, truth| it.check_started(truth, &self.task));
            }
            ContainerContent::DefaultExecutor(framework_id) => framework_id,
            ContainerContent::CustomExecutor(it) => &it.framework_id,
        };
        core.checkers
            .launches
            .on_executor_started(agent, framework_id, id);
    }

    /// Terminates the container, tells the checkers, and returns the event for the agent.
    fn end(
        &mut self,
        core: &mut SimContext,
        agent: usize,
        id: &str,
        success: bool,
        killed: bool,
    ) -> ContainerEvent {
        let ran = self.state == SimContainerState::Running;
        self.state = SimContainerState::Terminated {
            ran,
            success,
            killed,
        };
        let checkers = &mut core.checkers;
        // Volumes are released even if the container never started.
        checkers.volumes.on_task_ended(&self.task);
        checkers.launches.on_executor_exited(agent, id);
        if !success {
            checkers.tasks.on_task_failed(&self.task);
        }
        match &mut self.content {
            ContainerContent::Task(_) if ran => {
                checkers.on_task_ended(agent, &self.task, success, killed)
            }
            ContainerContent::CustomExecutor(it) => it.terminate(core),
            ContainerContent::Task(_) | ContainerContent::DefaultExecutor(_) => {}
        }
        current_event(self)
    }
}

fn started_event() -> ContainerEvent {
    ContainerEvent::Started {
        pid: 1,
        ip_addresses: vec!["10.2.0.1".to_owned(), "fd00::1".to_owned()],
        data: None,
        labels: Vec::new(),
    }
}

/// Returns the limit that a failed task exceeded, if any. It derives from the task id, so it is
/// stable.
fn exceeded_limit(task: &str) -> Option<ExceededLimit> {
    match bytes_hash(task.as_bytes()) % 6 {
        0 => Some(ExceededLimit::Memory(Some(64))),
        1 => Some(ExceededLimit::Disk),
        2 => Some(ExceededLimit::CompletionTime),
        _ => None,
    }
}

fn current_event(container: &SimContainer) -> ContainerEvent {
    match container.state {
        SimContainerState::Terminated {
            ran: true,
            success,
            killed,
        } => ContainerEvent::Exited(ContainerExit {
            success,
            status: i32::from(!success) << 8,
            killed: killed || container.killed,
            limit: if success || killed || container.killed {
                None
            } else {
                exceeded_limit(&container.task)
            },
            message: String::new(),
            last_output: Vec::new(),
            labels: None,
        }),
        SimContainerState::Terminated { killed, .. } => ContainerEvent::LaunchFailed {
            killed,
            cause: if !killed && exceeded_limit(&container.task).is_some() {
                LaunchFailureCause::UnknownUser
            } else {
                LaunchFailureCause::Failed
            },
            message: String::new(),
        },
        SimContainerState::Launching | SimContainerState::Running => started_event(),
    }
}
