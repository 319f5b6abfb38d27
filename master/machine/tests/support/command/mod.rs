//! The language of the scenario files: one command a line, words and `key=value`s.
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

use tepui_master_machine::auth::acls::{Acls, Operators, Rules};
use tepui_master_machine::config::RolePriority;
use tepui_master_machine::input::Input;

use super::World;

/// Words and options of one command.
pub struct Words<'a> {
    plain: Vec<&'a str>,
    options: BTreeMap<&'a str, Vec<&'a str>>,
}

impl<'a> Words<'a> {
    pub fn parse(text: &'a str) -> Words<'a> {
        let mut words = Words {
            plain: Vec::new(),
            options: BTreeMap::new(),
        };
        for word in text.split_whitespace() {
            match word.split_once('=') {
                Some((key, value)) => words.options.entry(key).or_default().push(value),
                None => words.plain.push(word),
            }
        }
        words
    }

    pub fn plain(&self, index: usize) -> &'a str {
        self.plain
            .get(index)
            .copied()
            .unwrap_or_else(|| panic!("word {index} is missing: {:?}", self.plain))
    }

    pub fn maybe(&self, index: usize) -> Option<&'a str> {
        self.plain.get(index).copied()
    }

    pub fn get(&self, key: &str) -> Option<&'a str> {
        self.options.get(key).and_then(|all| all.last().copied())
    }

    pub fn all(&self, key: &str) -> Vec<&'a str> {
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

pub fn duration(text: &str) -> Duration {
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
        other => panic!("{text}: no unit {other}"),
    }
}

pub fn uuid(number: &str) -> bytes::Bytes {
    vec![number.parse::<u8>().expect("a small number"); 16].into()
}

pub fn configure(world: &mut World, words: &Words<'_>) {
    // The newest cluster version that the leader's release knows.
    if let Some(version) = words.number("supports") {
        world.replica = world.replica.clone().supporting(version);
    }
    let config = &mut world.config;
    if let Some(seconds) = words.number("offer_timeout") {
        config.offer_timeout = Some(Duration::from_secs(seconds));
    }
    // preempt=role:priority:preempts, role:priority:preemptible, or role:priority:both
    for text in words.all("preempt") {
        let parts: Vec<&str> = text.split(':').collect();
        let is = |what: &str| parts[2] == what || parts[2] == "both";
        let priority = RolePriority {
            priority: parts[1].parse().expect("a priority"),
            preempts: is("preempts"),
            preemptible: is("preemptible"),
        };
        let roles = &mut config.preemption.roles;
        roles.insert(parts[0].to_owned(), priority);
    }
    if words.get("roles").is_some() {
        config.roles = Some(words.list("roles").into_iter().collect());
    }
    if let Some(tasks) = words.number("removal_budget") {
        config.removal_budget = tasks;
    }
    if let Some(root) = words.number("root_submissions") {
        config.root_submissions = root;
    }
    if let Some(seconds) = words.number("interval") {
        config.allocator.allocation_interval = Duration::from_secs(seconds);
    }
}

/// The input of a command; `None` when it is not one of these.
pub fn input(world: &mut World, text: &str) -> Option<Input> {
    if let Some(text) = text.strip_prefix("rules") {
        world.config.rules = rules(text);
        return Some(Input::Rules(world.config.rules.clone()));
    }
    let (head, operations) = match text.split_once(" | ") {
        Some((head, rest)) => (head, rest.split(" | ").collect()),
        None => (text, Vec::new()),
    };
    let words = Words::parse(head);
    Some(match words.plain(0) {
        "agent" => agent::register(world, &words),
        "reattach" => agent::reattach(world, &words),
        "subscribe" => scheduler::subscribe(world, &words),
        "disconnect" => Input::SchedulerDisconnected {
            connection: world.connection(words.plain(1)),
        },
        "behind" | "caught-up" => Input::SchedulerPace {
            connection: world.connection(words.plain(1)),
            behind: words.plain(0) == "behind",
        },
        "turn" => Input::SchedulerTurn {
            connection: world.connection(words.plain(1)),
        },
        "detach" => Input::AgentDisconnected {
            connection: world.connection(words.plain(1)),
        },
        "pong" | "done" | "update" | "unregister" | "exited" | "opupdate" | "refused" | "hello"
        | "oversubscribe" => agent::from_agent(world, &words),
        "whitelist" => Input::Whitelist(words.get("hosts").map(|_| words.list("hosts"))),
        "operator" => operator::operator(world, &words),
        _ => scheduler::scheduler_call(world, &words, &operations)?,
    })
}

/// `rules operators=a,b {"run_tasks": [...]}`; both parts may be missing.
fn rules(text: &str) -> Arc<Rules> {
    let (head, acls) = text.split_at(text.find('{').unwrap_or(text.len()));
    let acls = (!acls.is_empty()).then(|| Acls::parse(acls).expect("rules").0);
    let words = Words::parse(head);
    let operators = match words.get("operators") {
        Some(_) => Operators::Named(words.list("operators").into_iter().collect()),
        None => Operators::Everybody,
    };
    Arc::new(Rules::new(acls, operators))
}
