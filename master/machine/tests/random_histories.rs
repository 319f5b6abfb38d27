//! Randomized test of command histories, including invalid input. Checks that nothing panics, all
//! invariants hold after every step, every accepted task is launched or gets a status update, and a
//! replay produces the same outputs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::support::command::{self, CommandArgs};
use crate::support::{MasterHarness, trace};
use tepui_allocator::random::SplitMix64;
use tepui_master_machine::input::ConnectionId;
use tepui_master_machine::output::{Destination, MasterOutput, MessageBody};
use tepui_model::event::Event;
use tepui_model::resources::{Resources, Scalar};
use tepui_protocol::link::master_message::Kind as ToAgent;
use tepui_protocol::log;
use tepui_protocol::log::operation::Kind;

const HISTORIES: u64 = 60;
const STEPS: usize = 200;
const SETTLING_STEPS: usize = 60;

#[test]
fn random_histories_preserve_invariants() {
    let mut launched = 0;
    for seed in 0..HISTORIES {
        let mut random = TestRng(SplitMix64::new(seed));
        let mut history = RandomHistory::new(seed);
        let mut commands = Vec::new();
        for step in 0..STEPS {
            let command = match SETUP_COMMANDS.get(step) {
                Some(command) => (*command).to_owned(),
                None => history.next_command(&mut random),
            };
            commands.push(command.clone());
            let step = catch_unwind(AssertUnwindSafe(|| history.execute(&command)));
            if step.is_err() {
                panic!(
                    "seed {seed}: the last of these commands panicked:\n> {}",
                    commands.join("\n> ")
                );
            }
        }
        for command in FINAL_COMMANDS {
            commands.push((*command).to_owned());
            history.execute(command);
        }
        let mut settling_steps = 0;
        while settling_steps < SETTLING_STEPS {
            let command = history.next_command(&mut random);
            if cannot_block_offers(&command) {
                settling_steps += 1;
                commands.push(command.clone());
                history.execute(&command);
            }
        }
        // Resources freed by a lagging framework are offered again only after a batching delay.
        commands.push("tick 20ms".to_owned());
        history.execute("tick 20ms");
        let unoffered = history.unoffered_resources();
        assert!(
            unoffered.is_empty(),
            "seed {seed}: {unoffered:?} is not offered to any framework after\n> {}",
            commands.join("\n> ")
        );
        let mut replay = RandomHistory::new(seed);
        for command in &commands {
            replay.execute(command);
        }
        assert!(
            history.trace == replay.trace,
            "seed {seed}: outputs differ on replay"
        );
        launched += history.launched;
    }
    // Otherwise the test would only exercise rejections.
    assert!(
        launched > HISTORIES as usize * 3,
        "only {launched} launches"
    );
}

/// Commands that set up agents and frameworks, so that the random ones have an effect.
const SETUP_COMMANDS: &[&str] = &[
    "pongs a0",
    "pongs a1",
    "pongs a2",
    "agent a0 host=h0 addr=127.0.0.1:5050 res=cpus:4;mem:512;disk:1000",
    "agent a1 host=h1 addr=127.0.0.1:5051 res=cpus:4;mem:512;disk:1000",
    "subscribe c0 roles=a principal=p caps=RESERVATION_REFINEMENT,SHARED_RESOURCES failover=1000",
    "subscribe c1 failover=1000",
    "tick 2ms",
];

/// Commands that clear the whitelist, the quota and the agents' conditions, and subscribe a framework
/// that can be offered whatever is free.
const FINAL_COMMANDS: &[&str] = &[
    "whitelist",
    "operator quota a",
    "silent",
    "report a0",
    "report a1",
    "report a2",
    "report a3",
    "report a4",
    "report a5",
    "subscribe c9 failover=1000",
    "tick 2ms",
];

/// Returns whether the command cannot keep offers away from the last framework to subscribe.
fn cannot_block_offers(command: &str) -> bool {
    match command.split(' ').next().unwrap_or_default() {
        "accept" => command.contains(" refuse=0 "),
        "update" | "acknowledge" | "done" | "agent" | "detach" | "kill" | "subscribe"
        | "disconnect" | "behind" | "caught-up" => true,
        "tick" => command.ends_with("ms"),
        _ => false,
    }
}

struct RandomHistory {
    harness: MasterHarness,
    trace: String,
    launched: usize,
    // Framework ID by scheduler connection, as of its last subscription.
    schedulers: BTreeMap<String, String>,
    // Agent ID by agent link, as of its last registration.
    agents: BTreeMap<String, String>,
    tasks: u64,
}

impl RandomHistory {
    fn new(seed: u64) -> RandomHistory {
        let mut harness = MasterHarness::new();
        // Frameworks have few tasks here; a budget of 1 still spreads their removal over several
        // steps.
        harness.config.task_removals_per_step = 1;
        harness.seed = seed;
        let output = harness.start_term();
        let trace = trace::format_output(&harness, &output);
        RandomHistory {
            harness,
            trace,
            launched: 0,
            schedulers: BTreeMap::new(),
            agents: BTreeMap::new(),
            tasks: 0,
        }
    }

    fn execute(&mut self, line: &str) {
        let words = CommandArgs::parse(line);
        let outputs = match words.arg(0) {
            "birth" => {
                self.schedulers.clear();
                self.agents.clear();
                vec![self.harness.start_term()]
            }
            "rebirth" => self.harness.recover_from_panic(),
            "pongs" => {
                let connection = self.harness.connection(words.arg(1));
                self.harness.responsive_agents.insert(connection);
                Vec::new()
            }
            "tick" => {
                let outputs = self.harness.advance(command::parse_duration(words.arg(1)));
                outputs.into_iter().map(|(_, output)| output).collect()
            }
            _ => {
                let input = command::parse_input(&mut self.harness, line).expect("valid command");
                vec![self.harness.step(input)]
            }
        };
        for output in &outputs {
            if words.arg(0) == "accept" {
                self.assert_tasks_launched_or_rejected(line, output);
            }
            self.track_connections(output);
            let _ = write!(
                self.trace,
                "{}",
                trace::format_output(&self.harness, output)
            );
        }
    }

    /// Asserts that every task of an accepted call was launched or got a status update.
    fn assert_tasks_launched_or_rejected(&mut self, line: &str, output: &MasterOutput) {
        let accepted = output
            .messages
            .iter()
            .any(|outgoing| match &outgoing.message {
                MessageBody::Response { status, .. } => status.http_code() == 202,
                _ => false,
            });
        if !accepted {
            return;
        }
        let mut launched = BTreeSet::new();
        for operation in &output.operations {
            if let Some(Kind::LaunchTask(launch)) = &operation.kind
                && let Some(task) = &launch.task
            {
                launched.insert(task.task_id.clone());
                self.launched += 1;
            }
        }
        let mut updated = BTreeSet::new();
        for outgoing in &output.messages {
            if let MessageBody::Event { event, .. } = &outgoing.message
                && let Event::Update(status) = &**event
            {
                updated.insert(status.task_id.value.clone());
            }
        }
        for operation in line.split(" | ").skip(1) {
            let words = CommandArgs::parse(operation);
            if matches!(words.arg(0), "launch" | "group") {
                for id in words.arg(1).split(',') {
                    assert!(
                        launched.contains(id) || updated.contains(id),
                        "task {id} was not launched and got no status update"
                    );
                }
            }
        }
    }

    /// Returns the resources of attached agents that are not used, offered or claimed.
    fn unoffered_resources(&self) -> Vec<String> {
        let mut unoffered = Vec::new();
        for (_, agent_id) in &self.harness.volatile.agents {
            let Some(record) = self.harness.replica.agent(agent_id) else {
                continue;
            };
            let admitted =
                record.state() == log::AgentState::Admitted && record.disconnected_at_ns.is_none();
            if !admitted || record.deactivated || record.drain.is_some() {
                continue;
            }
            let mut free = Resources::from_wire(&record.total())
                .expect("valid")
                .unreserved();
            for (_, _, task) in self.harness.replica.tasks_of_agent(agent_id) {
                if !task.unreachable && !tepui_state::is_terminal(task.state) {
                    free.saturating_sub(
                        &Resources::from_wire(&task.resources())
                            .expect("valid")
                            .unallocate(),
                    );
                }
            }
            for (_, _, executor) in self.harness.replica.executors_of_agent(agent_id) {
                free.saturating_sub(
                    &Resources::from_wire(&executor.resources)
                        .expect("valid")
                        .unallocate(),
                );
            }
            for offer in self
                .harness
                .offers
                .values()
                .filter(|offer| offer.agent_id == *agent_id)
            {
                free.saturating_sub(&offer.resources);
            }
            let claims = self
                .harness
                .machine
                .iter()
                .flat_map(|it| it.claim_reports());
            let claims = claims.filter(|it| it.agent_id == agent_id.as_str());
            for (name, amount) in claims.flat_map(|it| it.resources) {
                let claimed = Resources::parse(&format!("{name}:{amount}"), "*");
                free.saturating_sub(&claimed.expect("valid"));
            }
            let is_at_least =
                |amount: Option<Scalar>, minimum: Scalar| amount.is_some_and(|it| it >= minimum);
            if is_at_least(free.cpus(), Scalar::from_millis(10))
                || is_at_least(free.mem(), Scalar::from_units(32))
            {
                unoffered.push(format!("{agent_id}: {free}"));
            }
        }
        unoffered
    }

    fn track_connections(&mut self, output: &MasterOutput) {
        for outgoing in &output.messages {
            match (&outgoing.to, &outgoing.message) {
                (Destination::Scheduler(connection), MessageBody::Event { event, .. }) => {
                    if let Event::Subscribed { framework_id, .. } = &**event {
                        self.schedulers
                            .insert(self.connection_name(*connection), framework_id.to_string());
                    }
                }
                (Destination::Agent(connection), MessageBody::ToAgent(message)) => {
                    if let Some(ToAgent::Registered(registered)) = &message.kind {
                        self.agents.insert(
                            self.connection_name(*connection),
                            registered.agent_id.clone(),
                        );
                    }
                }
                _ => {}
            }
        }
    }

    fn connection_name(&self, connection: ConnectionId) -> String {
        self.harness.connection_name(connection)
    }

    // ------------------------------------------------------------ command generation

    fn next_command(&mut self, random: &mut TestRng) -> String {
        match random.below(100) {
            0 if random.below(2) == 0 => "birth".to_owned(),
            0 => "rebirth".to_owned(),
            1..=6 => self.subscribe(random),
            7 => format!("disconnect c{}", random.below(6)),
            8 => format!(
                "{} c{}",
                random.choose(&["disconnect", "behind", "caught-up"]),
                random.below(6)
            ),
            9..=16 => self.register(random),
            17 => format!("detach a{}", random.below(6)),
            18 => format!("pongs a{}", random.below(6)),
            19 if random.below(3) == 0 => "tick 700s".to_owned(),
            19..=34 => format!(
                "tick {}",
                random.choose(&[
                    "1ms", "2ms", "2ms", "2ms", "5ms", "100ms", "1s", "5s", "20s"
                ])
            ),
            35..=54 => self.accept(random),
            55..=59 => {
                let rest = format!(
                    " {} refuse={}",
                    self.offer_ids(random),
                    random.choose(&["0", "5", "-1", "1e9"])
                );
                self.scheduler_command(random, "decline", &rest)
            }
            60..=75 => self.update(random),
            76..=81 => self.acknowledge(random),
            82..=86 => self.call(random),
            87 | 88 => format!("done a{} {}", random.below(6), random.below(12)),
            89 => format!(
                "oversubscribe a{}{}",
                random.below(6),
                random.choose(&[
                    "",
                    " cpus:0.5",
                    " cpus:2",
                    " cpus:5;mem:64",
                    " cpus:1 plain=mem:1"
                ])
            ),
            90 => format!("whitelist{}", random.choose(&["", "", " hosts=h0,h1"])),
            91..=95 => self.operator(random),
            96 if random.below(2) == 0 => format!(
                "report a{} conditions={}",
                random.below(6),
                random.choose(&["", "disk_pressure", "engine_down"])
            ),
            96 => {
                let agents = self.harness.replica.agents().map(|(id, _)| id.as_str());
                let silent: Vec<_> = agents.filter(|_| random.below(2) == 0).collect();
                format!("silent agents={}", silent.join(","))
            }
            _ => self.invalid_input(random),
        }
    }

    fn subscribe(&self, random: &mut TestRng) -> String {
        let known: Vec<&String> = self.schedulers.values().collect();
        let id = match random.below(4) {
            0 if !known.is_empty() => {
                format!(" id={}", known[random.below(known.len() as u64) as usize])
            }
            1 => random
                .choose(&[" id=m1-0000", " id=m1-0001", " id=nobody-0001", " id=a/b"])
                .to_owned(),
            _ => String::new(),
        };
        let shape = random.choose(&[
            "",
            " roles=a,b",
            " roles=a principal=p caps=RESERVATION_REFINEMENT",
            " caps=PARTITION_AWARE",
            " caps=REVOCABLE_RESOURCES",
            " roles=a,a",
        ]);
        let failover = random.choose(&["", " failover=50", " failover=1000", " failover=1000"]);
        format!(
            "subscribe c{}{id}{shape}{failover}{}",
            random.below(6),
            random.choose(&["", "", " suppressed=a", " auth=p"])
        )
    }

    fn register(&self, random: &mut TestRng) -> String {
        let link = random.below(6);
        let host = random.below(4);
        let known: Vec<String> = self
            .harness
            .replica
            .agents()
            .map(|(id, _)| id.to_string())
            .collect();
        let mut text = format!("agent a{link} host=h{host} addr=127.0.0.1:{}", 5050 + host);
        if random.below(3) > 0 && !known.is_empty() {
            let id = &known[random.below(known.len() as u64) as usize];
            let _ = write!(
                text,
                " id={id} fence={}.1 done={}",
                random.below(2),
                random.below(9)
            );
            // Usually re-register from the same host.
            if random.below(8) > 0
                && let Some(record) = self.harness.replica.agent(&id.as_str().into())
                && let Some((_, port)) = record.address.rsplit_once(':')
            {
                let host = port.parse::<u64>().unwrap_or(5050).saturating_sub(5050);
                text = text.replacen(
                    &format!(
                        "host=h{}",
                        text.split("host=h")
                            .nth(1)
                            .and_then(|it| it.split(' ').next())
                            .unwrap_or("0")
                    ),
                    &format!("host=h{host}"),
                    1,
                );
                let start = text.find("addr=").unwrap_or(0);
                let end = text[start..].find(' ').map_or(text.len(), |it| start + it);
                text.replace_range(start..end, &format!("addr={}", record.address));
            }
            for (framework, task, record) in self.harness.replica.tasks() {
                if record.agent_id.as_str() == id && random.below(3) > 0 {
                    let state = random.choose(&[
                        "TASK_RUNNING",
                        "TASK_RUNNING",
                        "TASK_FINISHED",
                        "TASK_STAGING",
                    ]);
                    let _ = write!(text, " task={framework}/{task}:{state}");
                }
            }
        }
        if random.below(6) == 0 {
            let _ = write!(
                text,
                " task=stranger-0001/x:TASK_RUNNING framework=stranger-0001"
            );
        }
        if random.below(3) > 0 {
            text.push_str(" caps=MULTI_ROLE,HIERARCHICAL_ROLE,RESERVATION_REFINEMENT,RESOURCE_PROVIDER,AGENT_OPERATION_FEEDBACK,RESIZE_VOLUME,TEPUI_CUSTOM_EXECUTOR,TEPUI_DEFAULT_EXECUTOR");
        }
        text.push_str(random.choose(&[
            " res=cpus:4;mem:512;disk:1000",
            " res=cpus:4;mem:512;disk:1000",
            " res=cpus:6;mem:512;disk:1000",
            " res=cpus:2;mem:64",
        ]));
        text
    }

    /// Returns a call from a subscribed scheduler, or from an unsubscribed connection if there is
    /// none.
    fn scheduler_command(&self, random: &mut TestRng, kind: &str, rest: &str) -> String {
        let all: Vec<_> = self.schedulers.iter().collect();
        if all.is_empty() {
            return format!("{kind} c0{rest}");
        }
        let (connection, framework) = all[random.below(all.len() as u64) as usize];
        format!("{kind} {connection}{rest} fw={framework}")
    }

    fn offer_ids(&self, random: &mut TestRng) -> String {
        let agents: Vec<_> = self.agents.values().collect();
        match random.below(10) {
            0 => random
                .choose(&["-", "m1-O0", "nonsense", "m1-O1,m1-O1"])
                .to_owned(),
            _ if agents.is_empty() => "none".to_owned(),
            _ => format!("@{}", agents[random.below(agents.len() as u64) as usize]),
        }
    }

    fn accept(&mut self, random: &mut TestRng) -> String {
        let outstanding: Vec<_> = self.harness.offers.values().collect();
        // Usually one of the framework's own offers, occasionally an arbitrary one.
        let (offers, agent, framework) = if outstanding.is_empty() || random.below(8) == 0 {
            let offers = self.offer_ids(random);
            let agent = offers.trim_start_matches('@').to_owned();
            (offers, agent, "m1-0000".to_owned())
        } else {
            let offer = outstanding[random.below(outstanding.len() as u64) as usize];
            (
                offer.id.to_string(),
                offer.agent_id.to_string(),
                offer.framework_id.to_string(),
            )
        };
        let connection = self
            .schedulers
            .iter()
            .find(|(_, id)| **id == framework)
            .map_or_else(|| "c0".to_owned(), |(connection, _)| connection.clone());
        let mut rest = format!(
            " {offers} refuse={}",
            random.choose(&["0", "0", "5", "100"])
        );
        let _ = write!(rest, " fw={framework}");
        for _ in 0..random.below(4) {
            self.tasks += 1;
            let task = match random.below(5) {
                0 => random.below(self.tasks),
                _ => self.tasks,
            };
            let operation = match random.below(15) {
                0..=5 => format!(
                    "launch t{task} {} agent={agent}",
                    random.choose(&["cpus:1;mem:32", "cpus:0.1;mem:1", "cpus:9;mem:1", "none"])
                ),
                6 => format!(
                    "launch t{task},u{task} cpus:0.5;mem:32 agent={agent} executor=e{}",
                    random.below(2)
                ),
                7 => format!("group t{task},u{task} cpus:0.1;mem:32 agent={agent} fw={framework}"),
                8 => format!("launch t{task} mem:1 cpus=-1 agent={agent}"),
                14 => format!("launch t{task} mem:1 revocable=cpus:0.5 agent={agent}"),
                9 => format!("reserve cpus:1;disk:100 role=a principal=p opid=o{task}"),
                10 => "unreserve cpus:1;disk:100 role=a principal=p".to_owned(),
                11 => format!(
                    "create volume=v{} role=a principal=p size=50{}",
                    random.below(3),
                    random.choose(&["", " shared=1"])
                ),
                12 => format!(
                    "destroy volume=v{} role=a principal=p size=50 opid=o{task}{}",
                    random.below(3),
                    random.choose(&["", " shared=1"])
                ),
                _ => format!(
                    "launch t{task},s{task} mem:1 volume=v{} size=50 role=a principal=p agent={agent}{}",
                    random.below(3),
                    random.choose(&["", " shared=1"])
                ),
            };
            let _ = write!(rest, " | {operation}");
        }
        format!("accept {connection}{rest}")
    }

    fn update(&self, random: &mut TestRng) -> String {
        let tasks: Vec<_> = self.harness.replica.tasks().collect();
        let state = random.choose(&[
            "TASK_STARTING",
            "TASK_RUNNING",
            "TASK_RUNNING",
            "TASK_FINISHED",
            "TASK_FAILED",
            "TASK_GONE",
        ]);
        let latest = random.choose(&["", "", "", " latest=TASK_KILLED"]);
        let uuid = 1 + random.below(199);
        if tasks.is_empty() || random.below(10) == 0 {
            return format!(
                "update a{} m1-0000/t{} {state}{latest} uuid={uuid}",
                random.below(6),
                random.below(9)
            );
        }
        let (framework, task, record) = tasks[random.below(tasks.len() as u64) as usize];
        let link = self
            .agents
            .iter()
            .find(|(_, id)| **id == record.agent_id.as_str())
            .map_or("a0", |(link, _)| link);
        let in_flight = record.forwarded_uuid.first();
        let after = in_flight.filter(|_| random.below(3) == 0);
        let after = after.map_or(String::new(), |it| format!(" after={it}"));
        format!("update {link} {framework}/{task} {state}{latest} uuid={uuid}{after}")
    }

    fn acknowledge(&self, random: &mut TestRng) -> String {
        let tasks: Vec<_> = self
            .harness
            .replica
            .tasks()
            .filter(|(_, _, record)| !record.forwarded_uuid.is_empty())
            .collect();
        if tasks.is_empty() {
            return self.scheduler_command(random, "acknowledge", " t1 agent=m1-S0 uuid=1");
        }
        let (framework, task, record) = tasks[random.below(tasks.len() as u64) as usize];
        let connection = self
            .schedulers
            .iter()
            .find(|(_, id)| id.as_str() == framework.as_str())
            .map_or("c0", |(connection, _)| connection);
        let uuid = record.forwarded_uuid[0];
        format!(
            "acknowledge {connection} {task} agent={} uuid={uuid} fw={framework}",
            record.agent_id
        )
    }

    fn call(&self, random: &mut TestRng) -> String {
        let task = random.below(self.tasks + 1);
        let (kind, rest) = match random.below(10) {
            0 => ("kill", format!(" t{task}")),
            1 => ("kill", format!(" t{task} grace=5")),
            2 => ("reconcile", String::new()),
            3 => ("reconcile", format!(" t{task} t{task}@m1-S0 x@nobody")),
            4 => ("suppress", random.choose(&["", " roles=a"]).to_owned()),
            5 => ("revive", random.choose(&["", " roles=zzz"]).to_owned()),
            6 => (
                "reconcile-operations",
                random.choose(&["", " o1@m1-S0"]).to_owned(),
            ),
            7 => ("shutdown", " e0 agent=m1-S0".to_owned()),
            8 => ("teardown", String::new()),
            _ => (
                "acknowledge-operation",
                format!(" o{task} agent=m1-S0 uuid=1"),
            ),
        };
        self.scheduler_command(random, kind, &rest)
    }

    fn operator(&self, random: &mut TestRng) -> String {
        let agents: Vec<_> = self
            .harness
            .replica
            .agents()
            .map(|(id, _)| id.to_string())
            .collect();
        let agent = if agents.is_empty() {
            "nobody".to_owned()
        } else {
            agents[random.below(agents.len() as u64) as usize].clone()
        };
        match random.below(14) {
            0 if random.below(4) == 0 => format!("operator gone {agent}"),
            1 => format!("operator deactivate {agent}"),
            0 | 2..=4 => format!("operator reactivate {agent}"),
            5 => format!(
                "operator {} {agent} deadline=3s{}",
                random.choose(&["drain", "migrate"]),
                random.choose(&["", " mark_gone=1"])
            ),
            6 => "operator weights weight=a:3000000".to_owned(),
            7 => format!(
                "operator quota a{}",
                random.choose(&["", " guarantees=cpus:1 limits=cpus:2"])
            ),
            8 => format!("operator reserve {agent} cpus:1 role=a principal=p"),
            9 => format!("operator unreserve {agent} cpus:1 role=a principal=p"),
            10 => format!("operator schedule host=h{}", random.below(4)),
            11 if random.below(3) == 0 => format!("operator down host=h{}", random.below(4)),
            11 | 12 => format!("operator up host=h{}", random.below(4)),
            _ => "operator schedule empty=1".to_owned(),
        }
    }

    fn invalid_input(&self, random: &mut TestRng) -> String {
        let link = random.below(8);
        match random.below(8) {
            0 => format!("agent a{link} garbage=x"),
            1 => format!("agent a{link} addr=nowhere"),
            2 => format!("unregister a{link}"),
            3 => format!("refused a{link}"),
            4 => format!("exited a{link} m1-0000 e0"),
            5 => format!("hello a{link} m1-0000 e0"),
            6 => format!("opupdate a{link} o1 OPERATION_FINISHED uuid=1"),
            _ => format!(
                "revive c{link} stream={}",
                random.choose(&["none", "other", "none", "other", "inside"])
            ),
        }
    }
}

struct TestRng(SplitMix64);

impl TestRng {
    fn below(&mut self, limit: u64) -> u64 {
        self.0.below(limit)
    }

    fn choose<'a>(&mut self, choices: &[&'a str]) -> &'a str {
        choices[self.below(choices.len() as u64) as usize]
    }
}
