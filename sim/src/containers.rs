//! Containers of one simulated machine: they live without the agent, end when their task does,
//! and die with a boot.

use crate::{
    clock::{MILLI, SECOND},
    core::Core,
    trace::bytes_hash,
    workload::TaskPlan,
};
use std::collections::BTreeMap;
use tepui_agent_machine::{
    input::{ContainerEvent, Ended, Limit, NotLaunched, RecoveredState},
    model::wire,
    output::{ContainerCommand, Launch},
};
use tepui_model::probes::{Probe, ProbeStatus};

/// How a container stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// It is being prepared.
    Launching,
    /// It runs.
    Running,
    /// It ended, or never ran.
    Over {
        /// It ran.
        ran: bool,
        /// Exit status zero.
        success: bool,
        /// Somebody killed it.
        killed: bool,
    },
}

/// A container.
#[derive(Clone, Debug)]
pub struct Container {
    /// Its task.
    pub task: String,
    /// How it stands.
    pub state: State,
    killed: bool,
    // The executor that it is under.
    executor: Option<String>,
    // Its probes, and how often one of them was asked.
    probes: Vec<Probe>,
    probed: usize,
}

/// What happens to a container of itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turn {
    /// It comes up.
    Up,
    /// Its task has done its work.
    Done,
    /// A kill takes effect.
    Killed,
    /// A health check has a result.
    Health,
    /// So has the next of its probes.
    Probe,
}

/// A turn that is to come.
#[derive(Clone, Debug)]
pub struct Coming {
    /// After this long.
    pub after: u64,
    /// Which container.
    pub id: String,
    /// What.
    pub turn: Turn,
    /// The agent's process does it: it does not come when that has died.
    pub by_agent: bool,
}

/// All of them.
#[derive(Clone, Debug, Default)]
pub struct Containers {
    all: BTreeMap<String, Container>,
}

impl Containers {
    /// Each with its id.
    pub fn iter(&self) -> impl Iterator<Item = (&String, &Container)> {
        self.all.iter()
    }

    /// Obeys an order; what is known at once, and what comes later.
    pub fn obey(
        &mut self,
        core: &mut Core,
        agent: usize,
        command: ContainerCommand,
    ) -> (Option<(String, ContainerEvent)>, Option<Coming>) {
        match command {
            ContainerCommand::Launch(launch) => (None, self.launch(core, agent, &launch)),
            ContainerCommand::Kill { container_id, .. } => match self.all.get_mut(&container_id) {
                Some(it) if !matches!(it.state, State::Over { .. }) => {
                    it.killed = true;
                    core.checkers.lives.kill_ordered(&container_id);
                    // Who does not listen to TERM gets KILL from the agent.
                    let by_agent = core.random.chance(500);
                    let coming = Coming {
                        after: core.random.between(MILLI, SECOND / 2),
                        id: container_id,
                        turn: Turn::Killed,
                        by_agent,
                    };
                    (None, Some(coming))
                }
                _ => {
                    // It is not there, so it is over.
                    let event = ContainerEvent::LaunchFailed {
                        killed: true,
                        why: NotLaunched::Failed,
                        message: "there is no such container".to_owned(),
                    };
                    (Some((container_id, event)), None)
                }
            },
            ContainerCommand::Resize { .. } => (None, None),
            ContainerCommand::Remove { container_id } => {
                self.end(core, agent, &container_id);
                self.all.remove(&container_id);
                (None, None)
            }
        }
    }

    fn launch(&mut self, core: &mut Core, agent: usize, launch: &Launch) -> Option<Coming> {
        let lives = &mut core.checkers.lives;
        lives.launched_under(&launch.container_id, &launch.agent_id);
        let id = launch.container_id.clone();
        if self.all.contains_key(&id) {
            // The machine may repeat itself.
            return None;
        }
        let task = launch.task.task_id.value.clone();
        let verdict = core
            .checkers
            .lives
            .launched(agent, &launch.framework_id, &task, &id);
        core.judge("lives", verdict);
        let volumes = launch.resources.iter().filter_map(|it| {
            let persistence = it.disk.as_ref()?.persistence.as_ref()?;
            Some(persistence.id.clone())
        });
        for volume in volumes {
            let it = &mut core.checkers;
            let verdict = it.volumes.used(agent, &volume, &task, &it.tasks);
            core.judge("volumes", verdict);
        }
        let executor = launch
            .task
            .executor
            .as_ref()
            .map(|it| it.executor_id.value.clone());
        if let Some(executor) = &executor {
            let framework = &launch.framework_id;
            core.checkers
                .lives
                .executor_began(agent, framework, executor);
        }
        self.all.insert(
            id.clone(),
            Container {
                task,
                state: State::Launching,
                killed: false,
                executor: executor.clone(),
                probes: launch.task.probes.clone(),
                probed: 0,
            },
        );
        // What it is made of may have to be fetched.
        let most = match core.random.chance(50) {
            true => 4 * SECOND,
            false => 200 * MILLI,
        };
        Some(Coming {
            after: core.random.between(2 * MILLI, most),
            id,
            turn: Turn::Up,
            by_agent: false,
        })
    }

    /// A turn comes; what the agent is told of it, and what comes after.
    pub fn turn(
        &mut self,
        core: &mut Core,
        agent: usize,
        id: &str,
        turn: Turn,
    ) -> (Option<ContainerEvent>, Vec<Coming>) {
        let Some(container) = self.all.get_mut(id) else {
            return (None, Vec::new());
        };
        let coming = |after, turn| Coming {
            after,
            id: id.to_owned(),
            turn,
            by_agent: false,
        };
        match (turn, container.state) {
            (Turn::Up, State::Launching) => {
                let plan = core.checkers.tasks.plan(&container.task);
                if plan.as_ref().is_some_and(|it| it.fails_to_launch) {
                    container.state = State::Over {
                        ran: false,
                        success: false,
                        killed: false,
                    };
                    container.leave(core, agent);
                    return (Some(over(container)), Vec::new());
                }
                container.state = State::Running;
                let task = container.task.clone();
                let verdict = core.checkers.began(core.now, agent, &task, id);
                core.judge("lives", verdict);
                let mut later = Vec::new();
                if !container.probes.is_empty() {
                    later.push(coming(PROBE, Turn::Probe));
                }
                if let Some(TaskPlan {
                    runs_for, checks, ..
                }) = plan
                {
                    later.extend(runs_for.map(|it| coming(it, Turn::Done)));
                    later.extend(checks.map(|it| coming(it, Turn::Health)));
                }
                (Some(started()), later)
            }
            (Turn::Done, State::Running) => {
                let plan = core.checkers.tasks.plan(&container.task);
                let success = plan.is_none_or(|it| it.succeeds);
                container.state = State::Over {
                    ran: true,
                    success,
                    killed: false,
                };
                let (task, event) = (container.task.clone(), over(container));
                container.leave(core, agent);
                core.checkers.ended(agent, &task, success, false);
                (Some(event), Vec::new())
            }
            (Turn::Killed, State::Launching | State::Running) => {
                let ran = container.state == State::Running;
                container.state = State::Over {
                    ran,
                    success: false,
                    killed: true,
                };
                let (task, event) = (container.task.clone(), over(container));
                container.leave(core, agent);
                if ran {
                    core.checkers.ended(agent, &task, false, true);
                }
                (Some(event), Vec::new())
            }
            (Turn::Health, State::Running) => {
                let event = match core.random.below(3) {
                    0 => ContainerEvent::Check(wire::CheckStatusInfo {
                        r#type: Some(wire::check_info::Type::Command as i32),
                        command: Some(wire::check_status_info::Command { exit_code: Some(1) }),
                        ..wire::CheckStatusInfo::default()
                    }),
                    healthy => {
                        // It failed too often: its agent kills it.
                        let kill = healthy == 1 && core.random.chance(200);
                        if kill {
                            core.checkers.tasks.kill(&container.task);
                        }
                        ContainerEvent::Health {
                            healthy: healthy == 2,
                            kill,
                            message: String::new(),
                        }
                    }
                };
                let again = core.random.between(SECOND, 10 * SECOND);
                (Some(event), vec![coming(again, Turn::Health)])
            }
            (Turn::Probe, State::Running) => {
                let (event, again) = container.probe(core);
                (Some(event), vec![coming(again, Turn::Probe)])
            }
            _ => (None, Vec::new()),
        }
    }

    /// What is found of those expected; all others are removed.
    pub fn recover(
        &mut self,
        core: &mut Core,
        agent: usize,
        expected: &[String],
    ) -> Vec<(String, RecoveredState)> {
        let orphans: Vec<String> = self
            .all
            .keys()
            .filter(|it| !expected.contains(it))
            .cloned()
            .collect();
        for id in orphans {
            self.end(core, agent, &id);
            self.all.remove(&id);
        }
        let state = |container: &Container| match container.state {
            State::Launching => RecoveredState::Launching,
            State::Running => RecoveredState::Running(started()),
            State::Over { .. } => RecoveredState::Over(over(container)),
        };
        self.all
            .iter()
            .map(|(id, it)| (id.clone(), state(it)))
            .collect()
    }

    /// The machine is booted, or everything is deleted: nothing runs any more.
    pub fn die(&mut self, core: &mut Core, agent: usize) {
        let ids: Vec<String> = self.all.keys().cloned().collect();
        for id in ids {
            self.end(core, agent, &id);
        }
        self.all.clear();
    }

    fn end(&mut self, core: &mut Core, agent: usize, id: &str) {
        if let Some(container) = self.all.get_mut(id)
            && !matches!(container.state, State::Over { .. })
        {
            container.leave(core, agent);
            let ran = container.state == State::Running;
            container.state = State::Over {
                ran,
                success: false,
                killed: true,
            };
            let task = container.task.clone();
            if ran {
                core.checkers.ended(agent, &task, false, true);
            }
        }
    }
}

/// Until the first result of a probe.
const PROBE: u64 = 50 * MILLI;

impl Container {
    /// What the next probe finds, and when the one after it is asked.
    fn probe(&mut self, core: &mut Core) -> (ContainerEvent, u64) {
        let probe = &self.probes[self.probed % self.probes.len()];
        self.probed += 1;
        let fails = !core.quiet && core.random.chance(100);
        // It failed too often: its agent kills it.
        let kill = fails && probe.kill() && core.random.chance(300);
        if kill {
            core.checkers.tasks.kill(&self.task);
        }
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
        let again = match self.probed < self.probes.len() {
            true => PROBE,
            false => core.random.between(SECOND, 10 * SECOND),
        };
        (event, again)
    }

    /// Its executor had nothing else to do. One that never came up leaves its volumes, too.
    fn leave(&mut self, core: &mut Core, agent: usize) {
        core.checkers.volumes.left(&self.task);
        if let Some(executor) = self.executor.take() {
            core.checkers.lives.executor_ended(agent, &executor);
        }
    }
}

fn started() -> ContainerEvent {
    ContainerEvent::Started {
        pid: 1,
        ip_addresses: vec!["10.2.0.1".to_owned(), "fd00::1".to_owned()],
        data: None,
    }
}

/// What ended a task that failed; the same whenever anybody asks.
fn limit(task: &str) -> Option<Limit> {
    match bytes_hash(task.as_bytes()) % 6 {
        0 => Some(Limit::Memory(Some(64))),
        1 => Some(Limit::Disk),
        2 => Some(Limit::CompletionTime),
        _ => None,
    }
}

fn over(container: &Container) -> ContainerEvent {
    match container.state {
        State::Over {
            ran: true,
            success,
            killed,
        } => ContainerEvent::Exited(Ended {
            success,
            status: i32::from(!success) << 8,
            killed: killed || container.killed,
            limit: match success || killed || container.killed {
                true => None,
                false => limit(&container.task),
            },
            message: String::new(),
            last_output: Vec::new(),
        }),
        State::Over { killed, .. } => ContainerEvent::LaunchFailed {
            killed,
            why: match !killed && limit(&container.task).is_some() {
                true => NotLaunched::UnknownUser,
                false => NotLaunched::Failed,
            },
            message: String::new(),
        },
        State::Launching | State::Running => started(),
    }
}
