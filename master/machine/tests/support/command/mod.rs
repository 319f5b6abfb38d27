//! Parser for scenario commands. Each line is one command, made of positional words and `key=value`
//! options.
//!
//! ```text
//! birth offer_timeout=5
//! agent a1 host=h1 addr=127.0.0.1:5051 res=cpus:4;mem:512 boot=b1 caps=X,Y
//! agent a1 id=m1-S0 done=1 task=m1-0000/t1:TASK_RUNNING fence=1.1
//! subscribe c1 name=fw failover=60 caps=PARTITION_AWARE roles=a,b
//! accept c1 m1-O0 refuse=60 | launch t1 cpus:1;mem:32 agent=m1-S0 | reserve cpus(..)
//! tick 15s
//! ```

mod agent;
mod operations;
mod operator;
mod scheduler;

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use tepui_master_machine::auth::acls::{Acls, Authorizer, OperatorSet};
use tepui_master_machine::config::RolePriority;
use tepui_master_machine::input::MasterInput;

use super::MasterHarness;

/// The positional arguments and options of one command.
pub struct CommandArgs<'a> {
    positional: Vec<&'a str>,
    options: BTreeMap<&'a str, Vec<&'a str>>,
}

impl<'a> CommandArgs<'a> {
    pub fn parse(text: &'a str) -> CommandArgs<'a> {
        let mut args = CommandArgs {
            positional: Vec::new(),
            options: BTreeMap::new(),
        };
        for word in text.split_whitespace() {
            match word.split_once('=') {
                Some((key, value)) => args.options.entry(key).or_default().push(value),
                None => args.positional.push(word),
            }
        }
        args
    }

    pub fn arg(&self, index: usize) -> &'a str {
        self.positional
            .get(index)
            .copied()
            .unwrap_or_else(|| panic!("argument {index} is missing: {:?}", self.positional))
    }

    pub fn optional_arg(&self, index: usize) -> Option<&'a str> {
        self.positional.get(index).copied()
    }

    pub fn get(&self, key: &str) -> Option<&'a str> {
        self.options.get(key).and_then(|all| all.last().copied())
    }

    pub fn get_all(&self, key: &str) -> Vec<&'a str> {
        self.options.get(key).cloned().unwrap_or_default()
    }

    pub fn list(&self, key: &str) -> Vec<String> {
        self.get(key)
            .map(|text| text.split(',').map(str::to_owned).collect())
            .unwrap_or_default()
    }

    pub fn number<T: std::str::FromStr>(&self, key: &str) -> Option<T>
    where
        T::Err: std::fmt::Debug,
    {
        self.get(key).map(|text| {
            text.parse()
                .unwrap_or_else(|error| panic!("{key}={text}: {error:?}"))
        })
    }
}

pub fn parse_duration(text: &str) -> Duration {
    let digits = text
        .find(|it: char| !it.is_ascii_digit())
        .unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let number: u64 = number
        .parse()
        .unwrap_or_else(|error| panic!("{text}: {error}"));
    match unit {
        "ms" => Duration::from_millis(number),
        "s" => Duration::from_secs(number),
        "m" => Duration::from_secs(number * 60),
        other => panic!("{text}: unknown unit {other}"),
    }
}

pub fn uuid(number: &str) -> bytes::Bytes {
    vec![
        number
            .parse::<u8>()
            .expect("uuid is a number from 0 to 255");
        16
    ]
    .into()
}

pub fn configure(harness: &mut MasterHarness, args: &CommandArgs<'_>) {
    // The highest cluster version that the leader's release supports.
    if let Some(version) = args.number("supports") {
        harness.replica = harness.replica.clone().with_supported_version(version);
    }
    let config = &mut harness.config;
    if let Some(seconds) = args.number("offer_timeout") {
        config.offer_timeout = Some(Duration::from_secs(seconds));
    }
    // preempt=role:priority:preempts, role:priority:preemptible, or role:priority:both
    for text in args.get_all("preempt") {
        let parts: Vec<&str> = text.split(':').collect();
        let has_mode = |mode: &str| parts[2] == mode || parts[2] == "both";
        let priority = RolePriority {
            priority: parts[1].parse().expect("priority is an integer"),
            preempts: has_mode("preempts"),
            preemptible: has_mode("preemptible"),
            ..RolePriority::default()
        };
        let roles = &mut config.preemption.roles;
        roles.insert(parts[0].to_owned(), priority);
    }
    if args.get("roles").is_some() {
        config.roles = Some(args.list("roles").into_iter().collect());
    }
    if let Some(tasks) = args.number("removal_budget") {
        config.task_removals_per_step = tasks;
    }
    if let Some(interval) = args.get("removal_interval") {
        config.agent_removal_interval = parse_duration(interval);
    }
    if let Some(percent) = args.number("recovery_limit") {
        config.recovery_agent_removal_percent = percent;
    }
    if let Some(limit) = args.number("max_executors") {
        config.max_executors_per_agent = Some(limit);
    }
    if let Some(root) = args.number("root_submissions") {
        config.root_submissions = root;
    }
    if let Some(seconds) = args.number("interval") {
        config.allocator.allocation_interval = Duration::from_secs(seconds);
    }
}

/// Parses a command into a state machine input. Returns `None` for commands that are not inputs.
pub fn parse_input(harness: &mut MasterHarness, text: &str) -> Option<MasterInput> {
    if let Some(text) = text.strip_prefix("rules") {
        harness.config.authorizer = parse_acls(text);
        return Some(MasterInput::UpdateAcls(harness.config.authorizer.clone()));
    }
    let (head, operations) = match text.split_once(" | ") {
        Some((head, rest)) => (head, rest.split(" | ").collect()),
        None => (text, Vec::new()),
    };
    let args = CommandArgs::parse(head);
    Some(match args.arg(0) {
        "agent" => agent::register(harness, &args),
        "reattach" => agent::fast_reregister(harness, &args),
        "subscribe" => scheduler::subscribe(harness, &args),
        "disconnect" => MasterInput::SchedulerDisconnected {
            connection: harness.connection(args.arg(1)),
        },
        "behind" | "caught-up" => MasterInput::SchedulerBackpressure {
            connection: harness.connection(args.arg(1)),
            is_behind: args.arg(0) == "behind",
        },
        "turn" => MasterInput::SchedulerCaughtUp {
            connection: harness.connection(args.arg(1)),
        },
        "detach" => MasterInput::AgentDisconnected {
            connection: harness.connection(args.arg(1)),
        },
        "pong" | "uploads" | "done" | "update" | "unregister" | "exited" | "opupdate"
        | "refused" | "hello" | "oversubscribe" | "report" => {
            agent::parse_agent_message(harness, &args)
        }
        // silent agents=m1-S0,m1-S1 down=m1-S1
        "silent" => {
            let down = args.list("down");
            let agents = args.list("agents").into_iter();
            let agents = agents.map(|it| (it.as_str().into(), down.contains(&it)));
            MasterInput::SilentAgents(Arc::new(agents.collect()))
        }
        "whitelist" => MasterInput::UpdateWhitelist(args.get("hosts").map(|_| args.list("hosts"))),
        "operator" => operator::operator_request(harness, &args),
        _ => scheduler::scheduler_call(harness, &args, &operations)?,
    })
}

/// Parses `rules operators=a,b {"run_tasks": [...]}`. Both parts are optional.
fn parse_acls(text: &str) -> Arc<Authorizer> {
    let (head, acls) = text.split_at(text.find('{').unwrap_or(text.len()));
    let acls = (!acls.is_empty()).then(|| Acls::parse(acls).expect("rules").0);
    let args = CommandArgs::parse(head);
    let operators = match args.get("operators") {
        Some(_) => OperatorSet::Named(args.list("operators").into_iter().collect()),
        None => OperatorSet::All,
    };
    Arc::new(Authorizer::new(acls, operators))
}
