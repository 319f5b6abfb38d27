//! Scenario tests: runs the commands in each file and compares the full output trace.
//!
//! Each `.txt` file in `scenarios/` is a list of commands; lines that start with `>` are the state
//! machine's expected output. `UPDATE=1 cargo test -p tepui-agent-machine` regenerates them.

use prost::Message;
use std::{fmt::Write, path::Path, time::Duration};
use tepui_agent_machine::{
    AgentOptions, DeparturePolicy, Lifetime, Machine,
    input::{
        AgentInput, AgentTimeouts, ContainerEvent, ContainerExit, ExceededLimit, ExecutorCall,
        LaunchFailureCause, LinkId, RecoveredState, SubscriptionId,
    },
    model::{
        Resource, Resources,
        probes::{Probe, ProbeStatus},
        time::{Instant, WallTime},
        wire,
    },
    output::{AgentOutput, ContainerCommand, ProcessCommand, SubscriptionCommand},
};
use tepui_protocol::{
    link::{self, agent_message, master_message, record},
    log,
};

/// An agent and its disk, which survives restarts.
struct TestAgent {
    machine: Machine,
    disk: Vec<link::Record>,
    now: u64,
    boot_id: String,
    term: u64,
    incarnation: u64,
    /// The link that scenario commands apply to.
    link: LinkId,
    resources: String,
    departure: DeparturePolicy,
}

fn options(boot_id: &str, resources: &str) -> AgentOptions {
    AgentOptions {
        info: wire::AgentInfo {
            hostname: "host".into(),
            resources: tepui_agent_machine::model::Resources::parse(resources, "*")
                .expect("valid scenario resources")
                .to_wire(),
            ..Default::default()
        },
        address: "127.0.0.1:5051".into(),
        version: "1.12.0".into(),
        capabilities: vec!["MULTI_ROLE".into()],
        boot_id: boot_id.into(),
        pid: 1,
        timeouts: AgentTimeouts::default(),
        detected_resources: Vec::new(),
        detected_attributes: Vec::new(),
        reconfiguration_policy: None,
    }
}

impl TestAgent {
    fn new() -> (TestAgent, String) {
        let resources = "cpus:4;mem:1024".to_owned();
        let (machine, output) = Machine::recover(
            Vec::new(),
            options("boot-1", &resources),
            Instant(0),
            WallTime(0.0),
            7,
        )
        .expect("a new agent starts");
        let mut agent = TestAgent {
            machine,
            disk: Vec::new(),
            now: 0,
            boot_id: "boot-1".into(),
            term: 1,
            incarnation: 1,
            link: LinkId(1),
            resources,
            departure: DeparturePolicy::default(),
        };
        let trace = agent.persist_and_trace(output);
        (agent, trace)
    }

    fn persist_and_trace(&mut self, output: AgentOutput) -> String {
        let trace = format_output(&output);
        self.disk.extend(output.records);
        trace
    }

    fn step(&mut self, input: AgentInput) -> String {
        let wall = WallTime(self.now as f64 / 1e9);
        let output = self.machine.step(Instant(self.now), wall, input);
        self.machine.check_invariants();
        self.persist_and_trace(output)
    }

    fn send_from_master(&mut self, kind: master_message::Kind) -> String {
        let message = link::MasterMessage {
            fence: Some(link::Fence {
                cluster_id: "c".into(),
                incarnation: self.incarnation,
                term: self.term,
            }),
            kind: Some(kind),
        };
        self.step(AgentInput::Master {
            link: self.link,
            message: Box::new(message),
        })
    }

    fn send_container_event(&mut self, container_id: &str, event: ContainerEvent) -> String {
        self.step(AgentInput::Container {
            container_id: container_id.to_owned(),
            event,
        })
    }

    fn send_executor_call(&mut self, executor_id: &str, call: ExecutorCall) -> String {
        self.step(AgentInput::Executor {
            framework_id: "f".into(),
            executor_id: executor_id.into(),
            call,
        })
    }

    /// Restarts the agent from the same disk.
    fn restart(&mut self) -> String {
        let wall = WallTime(self.now as f64 / 1e9);
        let options = options(&self.boot_id, &self.resources);
        match Machine::recover(self.disk.clone(), options, Instant(self.now), wall, 7) {
            Ok((machine, output)) => {
                self.machine = machine.with_departure_policy(self.departure);
                self.persist_and_trace(output)
            }
            Err(error) => format!("> refuses to start: {error}\n"),
        }
    }

    /// Returns the UUIDs of a task's unacknowledged updates, oldest first.
    fn pending_update_uuids(&self, task: &str) -> Vec<bytes::Bytes> {
        let snapshot = self.machine.snapshot();
        let updates = snapshot.iter().filter_map(|it| match &it.kind {
            Some(record::Kind::AppendUpdate(it)) if it.task_id == task => {
                wire::TaskStatus::decode(it.status_payload.clone())
                    .ok()?
                    .uuid
            }
            _ => None,
        });
        updates.collect()
    }

    fn run_command(&mut self, line: &str) -> String {
        let words: Vec<&str> = line.split_whitespace().collect();
        let number = |index: usize| words[index].parse::<u64>().expect("numeric argument");
        let framework = |capability: Option<&str>| {
            let kind = capability
                .and_then(wire::framework_info::capability::Type::from_str_name)
                .map(|it| wire::framework_info::Capability {
                    r#type: Some(it as i32),
                });
            wire::FrameworkInfo {
                user: "u".into(),
                name: "f".into(),
                capabilities: kind.into_iter().collect(),
                ..Default::default()
            }
        };
        let command = |kind| {
            master_message::Kind::Command(log::Command {
                sequence: number(1),
                kind: Some(kind),
            })
        };
        match words[0] {
            "recovered" => {
                let containers = words[1..].iter().map(|word| {
                    let (id, state) = word.split_once('=').expect("container=state");
                    let state = match state {
                        "running" => RecoveredState::Running(started()),
                        "exited" => RecoveredState::Terminated(exited(false, false)),
                        other => panic!("unknown state {other}"),
                    };
                    (id.to_owned(), state)
                });
                let containers = containers.collect();
                self.step(AgentInput::Recovered { containers })
            }
            "on" => {
                self.link = LinkId(number(1));
                String::new()
            }
            "up" => self.step(AgentInput::LinkUp {
                link: self.link,
                term: words.get(1).map_or(0, |_| number(1)),
            }),
            "down" => self.step(AgentInput::LinkDown { link: self.link }),
            "again" => {
                self.send_from_master(master_message::Kind::RegisterAgain(link::RegisterAgain {}))
            }
            "leader" => self.send_from_master(master_message::Kind::Leader(link::Leader {
                address: "leader:5050".into(),
                here: words[1] == "here",
                masters: words[2..].iter().map(|it| (*it).to_owned()).collect(),
                ..Default::default()
            })),
            "registered" => {
                let total = words.get(2).map_or(Vec::new(), |text| {
                    let parsed = tepui_agent_machine::model::Resources::parse(text, "*");
                    parsed.expect("resources").to_wire()
                });
                self.send_from_master(master_message::Kind::Registered(link::Registered {
                    agent_id: words[1].into(),
                    total,
                    total_ping_timeout_ns: 75_000_000_000,
                    ..Default::default()
                }))
            }
            "refused" => self.send_from_master(master_message::Kind::Refused(link::Refused {
                message: "refused".into(),
                shutdown: words.get(1) == Some(&"shutdown"),
                is_gone: false,
            })),
            "shutdown" => self.send_from_master(master_message::Kind::Shutdown(link::Shutdown {
                message: "Agent unregistered".into(),
                is_gone: false,
            })),
            "ping" => self.send_from_master(master_message::Kind::Ping(link::Ping {
                connected: words[1] == "connected",
            })),
            "run" | "run-shell" | "run-checked" | "run-discoverable" => {
                let checked = words[0] == "run-checked";
                let mut task = wire::TaskInfo {
                    name: words[2].into(),
                    task_id: wire::TaskId {
                        value: words[2].into(),
                    },
                    ..if checked {
                        task_with_checks()
                    } else {
                        Default::default()
                    }
                };
                if words[0] == "run-shell" {
                    task.command = Some(wire::CommandInfo::default());
                }
                task.discovery = (words[0] == "run-discoverable").then(Default::default);
                let framework = framework(words.get(3).copied());
                self.send_from_master(command(log::command::Kind::RunTask(log::RunTask {
                    framework_id: "f".into(),
                    framework_info_payload: framework.encode_to_vec().into(),
                    task_info_payload: task.encode_to_vec().into(),
                    container_id: format!("c-{}", words[2]),
                    task_id: words[2].into(),
                    ..Default::default()
                })))
            }
            // A master of release 343276d sends this for a lagging framework.
            "run-without-starting" => {
                let run = log::RunTask {
                    without_starting: true,
                    ..run_task(words[2])
                };
                self.send_from_master(command(log::command::Kind::RunTask(run)))
            }
            "run-forgotten" => {
                let run = log::RunTask {
                    framework_info_payload: Default::default(),
                    ..run_task(words[2])
                };
                self.send_from_master(command(log::command::Kind::RunTask(run)))
            }
            // `runs`: the master considers the executor to be running.
            "run-under" => {
                let run = log::RunTask {
                    executor_runs: words.get(4) == Some(&"runs"),
                    ..run_task_with_executor(words[2], words[3])
                };
                self.send_from_master(command(log::command::Kind::RunTask(run)))
            }
            "run-group" => {
                let executor = words[2];
                let group = log::RunTaskGroup {
                    framework_id: "f".into(),
                    tasks: words[3..]
                        .iter()
                        .map(|it| run_task_with_executor(executor, it))
                        .collect(),
                };
                self.send_from_master(command(log::command::Kind::RunTaskGroup(group)))
            }
            // Arguments: sequence, executor ID, then the tasks. The containers are `c-e` and `c-e.t`.
            "run-pod" => {
                let executor = wire::ExecutorInfo {
                    r#type: Some(wire::executor_info::Type::Default as i32),
                    executor_id: wire::ExecutorId {
                        value: words[2].into(),
                    },
                    ..Default::default()
                };
                let member = |id: &&str| log::RunTask {
                    container_id: format!("c-{}.{id}", words[2]),
                    executor_info_payload: executor.encode_to_vec().into(),
                    ..run_task_with_executor(words[2], id)
                };
                let group = log::RunTaskGroup {
                    framework_id: "f".into(),
                    tasks: words[3..].iter().map(member).collect(),
                };
                self.send_from_master(command(log::command::Kind::RunTaskGroup(group)))
            }
            "shutdown-executor" => {
                let kind = log::command::Kind::ShutdownExecutor(log::ShutdownExecutor {
                    framework_id: "f".into(),
                    executor_id: words[2].into(),
                });
                self.send_from_master(command(kind))
            }
            "message" => self.send_from_master(master_message::Kind::SchedulerMessage(
                link::SchedulerMessage {
                    framework_id: "f".into(),
                    executor_id: words[1].into(),
                    data: words[2].as_bytes().to_vec().into(),
                },
            )),
            // Arguments: executor ID, subscription ID, then its tasks, each with an optional
            // unacknowledged update (`t` or `t=TASK_RUNNING`).
            "listens" => {
                let updates = words[3..].iter().filter(|it| it.contains('='));
                let tasks = words[3..].iter().map(|it| it.split('=').next());
                let call = ExecutorCall::Subscribe {
                    subscription: SubscriptionId(number(2)),
                    tasks: tasks.flatten().map(str::to_owned).collect(),
                    updates: updates.map(|it| parse_executor_status(it)).collect(),
                };
                self.send_executor_call(words[1], call)
            }
            "leaves" => {
                let subscription = SubscriptionId(number(2));
                self.send_executor_call(words[1], ExecutorCall::Unsubscribed(subscription))
            }
            "says" => self.send_executor_call(
                words[1],
                ExecutorCall::Update(Box::new(parse_executor_status(words[2]))),
            ),
            "tells" => {
                let data = words[2].as_bytes().to_vec().into();
                self.send_executor_call(words[1], ExecutorCall::Message(data))
            }
            "kill" => self.send_from_master(command(log::command::Kind::Kill(log::Kill {
                framework_id: "f".into(),
                task_id: words[2].into(),
                kill_policy_payload: Default::default(),
            }))),
            "shutdown-framework" => {
                let kind = log::command::Kind::ShutdownFramework(log::ShutdownFramework {
                    framework_id: "f".into(),
                });
                self.send_from_master(command(kind))
            }
            "drain" => self.send_from_master(command(log::command::Kind::Drain(log::Drain {
                max_grace_period_ns: Some(1_000_000_000),
                mark_gone: false,
                cancel: false,
            }))),
            "kill-unknown" => {
                self.send_from_master(master_message::Kind::KillUnknown(link::KillUnknown {
                    framework_id: "f".into(),
                    task_id: words[1].into(),
                }))
            }
            // `told`: the master has already forwarded the next update to the framework.
            "ack" => {
                let mut updates = self.pending_update_uuids(words[1]).into_iter();
                let uuid = updates.next().unwrap_or_default();
                let is_forwarded = words.get(2) == Some(&"told");
                let next = updates.next().filter(|_| is_forwarded).unwrap_or_default();
                self.send_from_master(master_message::Kind::AcknowledgeUpdate(
                    link::AcknowledgeUpdate {
                        framework_id: "f".into(),
                        task_id: words[1].into(),
                        uuid,
                        next,
                    },
                ))
            }
            "wrong-ack" => self.send_from_master(master_message::Kind::AcknowledgeUpdate(
                link::AcknowledgeUpdate {
                    framework_id: "f".into(),
                    task_id: words[1].into(),
                    uuid: vec![1; 16].into(),
                    next: bytes::Bytes::new(),
                },
            )),
            "starts" => self.send_container_event(words[1], started()),
            "starts-at" => self.send_container_event(
                words[1],
                ContainerEvent::Started {
                    pid: 42,
                    ip_addresses: vec![words[2].into()],
                    data: None,
                    labels: Vec::new(),
                },
            ),
            "resized" => self.send_container_event(words[1], ContainerEvent::Resized),
            "fails" => self.send_container_event(
                words[1],
                ContainerEvent::LaunchFailed {
                    killed: words.get(2) == Some(&"killed"),
                    cause: match words.get(2) {
                        Some(&"user") => LaunchFailureCause::UnknownUser,
                        Some(&"forbidden") => LaunchFailureCause::Unauthorized,
                        _ => LaunchFailureCause::Failed,
                    },
                    message: "cannot be launched".into(),
                },
            ),
            "exits" => self.send_container_event(words[1], exited(words[2] == "0", false)),
            "oom" => {
                let limit = Some(ExceededLimit::Memory(Some(64)));
                let ended = ContainerExit {
                    success: false,
                    status: 9,
                    killed: false,
                    limit,
                    message: "too much memory".into(),
                    last_output: Vec::new(),
                    labels: None,
                };
                self.send_container_event(words[1], ContainerEvent::Exited(ended))
            }
            "unhealthy" => self.send_container_event(
                words[1],
                ContainerEvent::Health {
                    healthy: false,
                    kill: words.get(2) == Some(&"kill"),
                    message: "no answer".into(),
                },
            ),
            "healthy" => self.send_container_event(
                words[1],
                ContainerEvent::Health {
                    healthy: true,
                    kill: false,
                    message: String::new(),
                },
            ),
            "checked" => self.send_container_event(
                words[1],
                ContainerEvent::Check(wire::CheckStatusInfo {
                    r#type: Some(wire::check_info::Type::Http as i32),
                    http: Some(wire::check_status_info::Http {
                        status_code: Some(number(2) as u32),
                    }),
                    ..Default::default()
                }),
            ),
            "probe" => {
                let failures = words.get(4).map_or(0, |_| number(4));
                let status = ProbeStatus {
                    name: words[2].into(),
                    success: words[3] == "succeeds",
                    consecutive_failures: Some(failures as u32),
                    message: (failures > 0).then(|| "it answered 500".into()),
                    ..Default::default()
                };
                let event = ContainerEvent::Probe {
                    status: Box::new(status),
                    kill: words.get(5) == Some(&"kill"),
                };
                self.send_container_event(words[1], event)
            }
            "wait" => {
                self.now += number(1) * Duration::from_secs(1).as_nanos() as u64;
                self.step(AgentInput::Tick)
            }
            "disk" => self.step(AgentInput::Disk {
                writable: words[1] == "free",
            }),
            "estimate" => {
                let text = words.get(1).copied().unwrap_or_default();
                let all = Resources::parse(text, "*").expect("resources");
                let revocable = all.iter().map(|it| Resource {
                    revocable: true,
                    ..it.clone()
                });
                self.step(AgentInput::Estimate(revocable.collect()))
            }
            "unregister" => self.step(AgentInput::Unregister),
            // These restart the agent with a flag. A lifetime starts at time zero.
            "lifetime" => {
                self.departure.lifetime = Some(Lifetime {
                    start: WallTime(0.0),
                    length: Duration::from_secs(number(1)),
                });
                self.restart()
            }
            "idle-timeout" => {
                self.departure.idle_timeout = Some(Duration::from_secs(number(1)));
                self.restart()
            }
            "ephemeral" => {
                self.departure.ephemeral = true;
                self.restart()
            }
            // Advances to the state machine's next deadline.
            "next-deadline" => match self.machine.next_deadline() {
                Some(deadline) => {
                    self.now = deadline.0;
                    let time = Duration::from_nanos(self.now);
                    format!("> at {time:?}\n{}", self.step(AgentInput::Tick))
                }
                None => "> no deadline\n".to_owned(),
            },
            "crash" => self.restart(),
            "checkpoint" => {
                self.disk = load_checkpoint(words[1]);
                self.restart()
            }
            "reboot" => {
                self.boot_id = "boot-2".into();
                self.restart()
            }
            "wipe" => {
                self.disk.clear();
                self.restart()
            }
            "resources" => {
                self.resources = words[1].into();
                String::new()
            }
            "incarnation" => {
                self.incarnation = number(1);
                String::new()
            }
            "term" => {
                self.term = number(1);
                String::new()
            }
            other => panic!("unknown command {other}"),
        }
    }
}

/// Loads the length-delimited checkpoint records written by an agent of this version.
fn load_checkpoint(version: &str) -> Vec<link::Record> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/checkpoints");
    let bytes = std::fs::read(dir.join(version)).expect("checkpoint fixture is readable");
    let mut rest = &bytes[..];
    let mut records = Vec::new();
    while !rest.is_empty() {
        records.push(
            link::Record::decode_length_delimited(&mut rest).expect("valid checkpoint record"),
        );
    }
    records
}

/// Returns a task with a health check, a check, a probe that affects health and one that does not.
fn task_with_checks() -> wire::TaskInfo {
    let probe = |name: &str, health| Probe {
        name: name.into(),
        health: Some(health),
        ..Default::default()
    };
    wire::TaskInfo {
        health_check: Some(wire::HealthCheck::default()),
        check: Some(wire::CheckInfo {
            r#type: Some(wire::check_info::Type::Http as i32),
            ..Default::default()
        }),
        probes: vec![probe("web", true), probe("ready", false)],
        ..Default::default()
    }
}

fn run_task(id: &str) -> log::RunTask {
    log::RunTask {
        framework_id: "f".into(),
        task_id: id.into(),
        container_id: format!("c-{id}"),
        framework_info_payload: wire::FrameworkInfo::default().encode_to_vec().into(),
        ..Default::default()
    }
}

fn run_task_with_executor(executor: &str, id: &str) -> log::RunTask {
    let info = wire::ExecutorInfo {
        executor_id: wire::ExecutorId {
            value: executor.into(),
        },
        command: Some(wire::CommandInfo::default()),
        ..Default::default()
    };
    let resources = |text: &str| Resources::parse(text, "*").expect("resources").to_wire();
    log::RunTask {
        container_id: format!("c-{executor}"),
        executor_info_payload: info.encode_to_vec().into(),
        executor_resources: resources("mem:32"),
        resources: resources("cpus:1"),
        task_info_payload: wire::TaskInfo {
            task_id: wire::TaskId { value: id.into() },
            ..Default::default()
        }
        .encode_to_vec()
        .into(),
        ..run_task(id)
    }
}

/// Parses an executor's status, such as `t=TASK_RUNNING`. Equal strings produce the same UUID.
fn parse_executor_status(spec: &str) -> wire::TaskStatus {
    let (task, state) = spec.split_once('=').expect("task=state");
    let state = wire::TaskState::from_str_name(state).expect("valid task state");
    let mut uuid = spec.as_bytes().to_vec();
    uuid.resize(16, 0);
    wire::TaskStatus {
        task_id: wire::TaskId { value: task.into() },
        state: state as i32,
        source: Some(wire::task_status::Source::Executor as i32),
        uuid: Some(uuid.into()),
        ..Default::default()
    }
}

/// Formats an executor event as its type and the tasks it refers to.
fn format_executor_event(event: &wire::executor::Event) -> String {
    let launched = event.launch.iter().map(|it| &it.task);
    let group = event
        .launch_group
        .iter()
        .flat_map(|it| &it.task_group.tasks);
    let tasks = launched.chain(group).map(|it| &it.task_id);
    let killed = event.kill.iter().map(|it| &it.task_id);
    let acknowledged = event.acknowledged.iter().map(|it| &it.task_id);
    let tasks = tasks.chain(killed).chain(acknowledged);
    let words = tasks.map(|it| it.value.clone());
    let message = event.message.iter().map(|it| format!("{:?}", it.data));
    let kind = event.r#type().as_str_name().to_owned();
    let words: Vec<String> = [kind].into_iter().chain(words).chain(message).collect();
    words.join(" ")
}

fn started() -> ContainerEvent {
    ContainerEvent::Started {
        pid: 42,
        ip_addresses: Vec::new(),
        data: None,
        labels: Vec::new(),
    }
}

fn exited(success: bool, killed: bool) -> ContainerEvent {
    ContainerEvent::Exited(ContainerExit {
        success,
        status: i32::from(!success) << 8,
        killed,
        limit: None,
        last_output: Vec::new(),
        labels: None,
        message: if success {
            "exited with status 0"
        } else {
            "exited with status 3"
        }
        .into(),
    })
}

fn format_status(payload: &bytes::Bytes) -> String {
    let status = wire::TaskStatus::decode(payload.clone()).unwrap_or_default();
    let mut text = format!(
        "{} {}",
        status.state().as_str_name(),
        status.source().as_str_name()
    );
    if status.reason.is_some() {
        let _ = write!(text, " {}", status.reason().as_str_name());
    }
    if let Some(healthy) = status.healthy {
        let _ = write!(text, " healthy={healthy}");
    }
    if let Some(check) = &status.check_status {
        let code = check.http.and_then(|it| it.status_code);
        let _ = write!(text, " check={code:?}");
    }
    for it in &status.probe_statuses {
        let _ = write!(text, " {}={}", it.name, it.success);
    }
    if let Some(message) = &status.message {
        let _ = write!(text, " {message:?}");
    }
    text
}

fn format_update(update: &link::TaskUpdate) -> String {
    let latest = wire::TaskState::try_from(update.latest_state).unwrap_or_default();
    let status = format_status(&update.status_payload);
    format!("{status} (latest {})", latest.as_str_name())
}

fn format_output(output: &AgentOutput) -> String {
    let mut text = String::new();
    for record in &output.records {
        let line = match record.kind.as_ref() {
            Some(record::Kind::AppendUpdate(it)) => {
                format!(
                    "update {} {}",
                    it.task_id,
                    format_status(&it.status_payload)
                )
            }
            Some(record::Kind::Progress(it)) => format!(
                "progress {} {}{}{}",
                it.task_id,
                wire::TaskState::try_from(it.state)
                    .unwrap_or_default()
                    .as_str_name(),
                if it.kill_ordered { " kill" } else { "" },
                match (it.handed_over, it.silent) {
                    (true, true) => " handed over silent",
                    (true, false) => " handed over",
                    (false, true) => " silent",
                    (false, false) => "",
                }
            ),
            Some(record::Kind::Task(it)) => format!("task {}", it.task_id),
            Some(record::Kind::Container(it)) => {
                format!(
                    "container {}{}",
                    it.container_id,
                    if it.started { " started" } else { "" }
                )
            }
            Some(record::Kind::Executor(it)) => {
                let worked = if it.has_worked { " has worked" } else { "" };
                let ending = if it.ending { " ending" } else { "" };
                format!("executor {}{worked}{ending}", it.executor_id)
            }
            Some(record::Kind::ForgetExecutor(it)) => {
                format!("forget executor {}", it.executor_id)
            }
            Some(record::Kind::PopUpdate(it)) => format!("pop {}", it.task_id),
            Some(record::Kind::ForgetTask(it)) => format!("forget {}", it.task_id),
            Some(record::Kind::CommandsDone(it)) => format!("commands done {}", it.up_to),
            Some(record::Kind::Identity(it)) => format!("identity {:?}", it.agent_id),
            Some(record::Kind::Fence(it)) => format!("fence term {}", it.term),
            Some(record::Kind::Totals(it)) => format!("total of {} resources", it.total.len()),
            Some(record::Kind::Boot(it)) => format!("boot {}", it.boot_id),
            Some(record::Kind::Framework(it)) => format!("framework {}", it.framework_id),
            Some(record::Kind::ForgetFramework(it)) => {
                format!("forget framework {}", it.framework_id)
            }
            Some(record::Kind::Draining(it)) => format!("draining {}", it.draining),
            Some(record::Kind::Masters(it)) => format!("masters {}", it.address.join(" ")),
            other => format!("{other:?}"),
        };
        let _ = writeln!(text, "> disk: {line}");
    }
    for (to, message) in &output.outgoing.master_messages {
        let line = match message.kind.as_ref() {
            Some(agent_message::Kind::Register(it)) => {
                let tasks: Vec<String> = it
                    .tasks
                    .iter()
                    .map(|task| {
                        let state = wire::TaskState::try_from(task.state).unwrap_or_default();
                        format!("{}:{}", task.task_id, state.as_str_name())
                    })
                    .collect();
                let id = &it.agent_id;
                let total =
                    tepui_agent_machine::model::Resources::from_wire(&it.total).expect("resources");
                let total = if total.iter().any(|it| !it.is_unreserved()) {
                    format!(" total {total}")
                } else {
                    String::new()
                };
                format!(
                    "register {id:?} done {} tasks [{}]{total}",
                    it.commands_done,
                    tasks.join(" ")
                )
            }
            Some(agent_message::Kind::TaskUpdate(it)) => format_update(it),
            Some(agent_message::Kind::NextUpdate(it)) => {
                format!(
                    "next {}",
                    it.update.as_ref().map(format_update).unwrap_or_default()
                )
            }
            Some(agent_message::Kind::CommandsDone(it)) => format!("done {}", it.up_to),
            Some(agent_message::Kind::ExecutorExited(it)) => {
                format!("executor {} exited {}", it.executor_id, it.status)
            }
            Some(agent_message::Kind::ExecutorMessage(it)) => {
                format!("message of executor {}: {:?}", it.executor_id, it.data)
            }
            Some(agent_message::Kind::Pong(it)) => format!("pong connected={}", it.connected),
            Some(agent_message::Kind::FenceRefused(_)) => "fence refused".into(),
            Some(agent_message::Kind::Oversubscribed(it)) => {
                let resources = Resources::from_wire(&it.resources).expect("resources");
                format!("oversubscribed {resources}")
            }
            Some(agent_message::Kind::Unregister(_)) => "unregister".into(),
            Some(agent_message::Kind::Attach(it)) => {
                let (id, done) = (&it.agent_id, it.commands_done);
                let (term, digest) = (it.term, it.digest);
                format!("attach {id:?} done {done} term {term} digest {digest:016x}")
            }
            other => format!("{other:?}"),
        };
        // Most scenarios use only link 1, so its number is omitted.
        let on = match to.0 {
            1 => String::new(),
            link => format!(" {link}"),
        };
        let _ = writeln!(text, "> master{on}: {line}");
    }
    for command in &output.outgoing.containers {
        let line = match command {
            ContainerCommand::Resize {
                container_id,
                resources,
            } => {
                let resources = Resources::from_wire(resources).expect("resources");
                format!("resize {container_id} to {resources}")
            }
            ContainerCommand::Launch(it) => format!("launch {}", it.container_id),
            ContainerCommand::Kill {
                container_id,
                grace,
            } => {
                format!("kill {container_id} grace {grace:?}")
            }
            ContainerCommand::Remove { container_id } => format!("remove {container_id}"),
        };
        let _ = writeln!(text, "> container: {line}");
    }
    for (to, subscription_command) in &output.outgoing.executors {
        let line = match subscription_command {
            SubscriptionCommand::Event(it) => format_executor_event(it),
            SubscriptionCommand::Close => "end".into(),
        };
        let _ = writeln!(text, "> executor {}: {line}", to.0);
    }
    for command in &output.outgoing.process {
        let line = match command {
            ProcessCommand::Exit(text) => format!("exit: {text}"),
            ProcessCommand::FollowLeader(address) => format!("follow {address}"),
            ProcessCommand::Reconnect { after, .. } => format!("reconnect after {after:?}"),
        };
        let _ = writeln!(text, "> process: {line}");
    }
    text
}

#[test]
fn scenarios() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scenarios");
    let update = std::env::var_os("UPDATE").is_some();
    let mut files: Vec<_> = std::fs::read_dir(&dir)
        .expect("scenario directory is readable")
        .map(|entry| entry.expect("directory entry is readable").path())
        .collect();
    files.sort();
    assert!(files.len() >= 10, "{} scenarios", files.len());
    for file in files {
        let recorded = std::fs::read_to_string(&file).expect("scenario file is readable");
        let (mut agent, _) = TestAgent::new();
        let mut text = String::new();
        for line in recorded.lines().filter(|line| !line.starts_with('>')) {
            let _ = writeln!(text, "{line}");
            if !line.is_empty() && !line.starts_with('#') {
                text.push_str(&agent.run_command(line));
            }
        }
        if update {
            std::fs::write(&file, text).expect("scenario file is writable");
        } else {
            assert_eq!(text, recorded, "{}", file.display());
        }
    }
}

#[test]
fn messages_and_updates_for_unknown_tasks_are_counted() {
    let (mut agent, _) = TestAgent::new();
    let commands = "recovered; up; registered a; run-under 1 e t; starts c-e; resized c-e; \
                    message e early; listens e 1; says e t=TASK_RUNNING; says e other=TASK_RUNNING; \
                    message e one; message e two; tells e three; down; tells e late";
    for command in commands.split("; ") {
        agent.run_command(command);
    }
    let counters = agent.machine.counters();
    assert_eq!(counters.forwarded_messages, 3);
    assert_eq!(counters.dropped_messages, 2);
    assert_eq!(counters.unknown_task_updates, 1);
}

/// Check results keep changing while the framework acknowledges nothing.
#[test]
fn backlogged_stream_keeps_state_changes_and_latest_check_results() {
    let (mut agent, _) = TestAgent::new();
    let setup = [
        "recovered",
        "up",
        "registered a",
        "run-checked 1 t",
        "starts c-t",
    ];
    let flap_checks = |agent: &mut TestAgent| {
        for _ in 0..200 {
            agent.run_command("probe c-t ready fails 1");
            agent.run_command("probe c-t ready succeeds");
            agent.run_command("unhealthy c-t");
        }
        agent.run_command("probe c-t web fails 1");
        agent.pending_update_uuids("t").len()
    };
    for line in setup {
        agent.run_command(line);
    }
    assert_eq!(flap_checks(&mut agent), 100);
    for _ in 0..99 {
        agent.run_command("ack t");
    }
    let trace = agent.run_command("ack t");
    let check_results = "healthy=false check=None ready=true web=false";
    assert!(trace.contains(check_results), "{trace}");
    agent.run_command("ack t");
    assert_eq!(agent.pending_update_uuids("t").len(), 0);

    assert_eq!(flap_checks(&mut agent), 100);
    agent.run_command("exits c-t 3");
    for _ in 0..100 {
        agent.run_command("ack t");
    }
    let final_trace = agent.run_command("ack t");
    assert!(final_trace.contains("forget t"), "{final_trace}");
}

/// Every agent in the cluster sends this message after a failover, so it must be small.
#[test]
fn attach_message_fits_in_64_bytes() {
    let attach = link::Attach {
        agent_id: "8d2f4a0e-5c1b-4f0a-9d53-0e2b7c9a1f64-S99999".into(),
        digest: u64::MAX,
        commands_done: 16_383,
        term: 127,
    };
    let message = link::AgentMessage {
        kind: Some(agent_message::Kind::Attach(attach)),
    };
    assert!(message.encoded_len() <= 64, "{}", message.encoded_len());
}

#[test]
fn compacted_checkpoints_still_fence_an_old_leader() {
    let (mut agent, _) = TestAgent::new();
    agent.term = 5;
    for line in ["recovered", "up", "registered S0"] {
        agent.run_command(line);
    }
    agent.disk = agent.machine.snapshot();
    for line in ["crash", "recovered", "up"] {
        agent.run_command(line);
    }
    agent.term = 4;
    let trace = agent.run_command("registered S0");
    assert!(trace.contains("fence refused"), "{trace}");
}
