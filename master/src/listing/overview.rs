//! The cluster in one answer: sums, and what somebody should look at.

use super::{
    amounts::KINDS,
    fields::state_of,
    rows::{AgentRow, RoleRow, TaskRow},
    tables::{Listed, Tables},
};
use crate::{render::json::Writer, view::authorization::Sight};
use std::collections::{BTreeMap, BTreeSet};
use tepui_master_machine::model::wire::TaskState;

/// How far back failures are of interest, in seconds.
const RECENT: f64 = 600.0;
/// Who may stay away for longer than this is meant to, in seconds: a year.
const FOR_GOOD: f64 = 365.0 * 86_400.0;
/// Failures within that time that are no accident.
const SEVERAL: usize = 3;
/// Things to look at that are named.
const MOST: usize = 20;

/// How bad something is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Level {
    Error,
    Warning,
}

impl Level {
    fn name(self) -> &'static str {
        match self {
            Level::Error => "error",
            Level::Warning => "warning",
        }
    }
}

/// Something that somebody should look at.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Concern {
    pub(crate) level: Level,
    /// The list that has it.
    pub(crate) about: &'static str,
    pub(crate) text: String,
    /// Its rows there.
    pub(crate) filter: String,
    pub(crate) count: usize,
    pub(crate) since: Option<f64>,
}

/// Of a master, beside what its tables have.
#[derive(Debug, Clone, Default)]
pub(crate) struct Cluster {
    pub(crate) name: Option<String>,
    pub(crate) leader: Option<String>,
    pub(crate) version: String,
    /// What the masters themselves have to say.
    pub(crate) concerns: Vec<Concern>,
}

/// `one agent is`, `2 agents are`.
fn counted(count: usize, one: &str, several: &str) -> String {
    match count {
        1 => one.to_owned(),
        _ => format!("{count} {several}"),
    }
}

/// Agents that are named one by one.
const NAMED: usize = 3;

/// `web-7, with 12 tasks, is`, `web-7 and web-9 are`, `40 agents are`.
fn named(agents: &[&AgentRow]) -> String {
    let hosts: Vec<&str> = agents.iter().map(|it| &*it.facts.host).collect();
    match (agents, hosts.split_last()) {
        ([one], _) if one.tasks > 0 => {
            let tasks = counted(one.tasks, "one task", "tasks");
            format!("{}, with {tasks}, is", one.facts.host)
        }
        ([one], _) => format!("{} is", one.facts.host),
        (some, Some((last, others))) if some.len() <= NAMED => {
            format!("{} and {last} are", others.join(", "))
        }
        (many, _) => format!("{} agents are", many.len()),
    }
}

/// Seconds as `5 min`, `3 h`, `7 days`.
fn lasting(seconds: f64) -> String {
    let minutes = (seconds.max(0.0) / 60.0).ceil();
    match minutes {
        0.0..120.0 => format!("{minutes} min"),
        120.0..2880.0 => format!("{} h", (minutes / 60.0).round()),
        _ => format!("{} days", (minutes / 1440.0).round()),
    }
}

/// As `where` needs a value that may have spaces.
fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

fn agents(tables: &Tables, concerns: &mut Vec<Concern>) {
    for (state, level) in [
        ("unreachable", Level::Error),
        ("disconnected", Level::Warning),
        ("recovering", Level::Warning),
    ] {
        let agents = tables.agents().iter().filter(|it| it.state() == state);
        let agents: Vec<_> = agents.collect();
        if agents.is_empty() {
            continue;
        }
        let text = named(&agents);
        let times = agents.iter().filter_map(|it| it.facts.row.wall_unreachable);
        concerns.push(Concern {
            level,
            about: "agents",
            text: match state {
                "recovering" => format!("{text} not back since the leader changed"),
                state => format!("{text} {state}"),
            },
            filter: format!("state={state}"),
            count: agents.len(),
            since: times.min_by(f64::total_cmp),
        });
    }
}

/// Tasks that failed a short while ago, whom the reader may see.
fn failures<'a>(
    tables: &'a Tables,
    sight: &'a Sight,
) -> impl Iterator<Item = &'a TaskRow> + use<'a> {
    let failed = [
        TaskState::TaskFailed as i32,
        TaskState::TaskError as i32,
        TaskState::TaskLost as i32,
    ];
    let recent = tables
        .tasks()
        .filter(move |it| it.since > tables.at - RECENT && failed.contains(&it.state));
    recent.filter(|it| it.is_seen(tables, sight))
}

fn tasks(tables: &Tables, sight: &Sight, concerns: &mut Vec<Concern>) {
    let mut names: BTreeMap<(&str, &str), Vec<f64>> = BTreeMap::new();
    let mut agents: BTreeMap<&str, (BTreeSet<&str>, usize)> = BTreeMap::new();
    for task in failures(tables, sight) {
        let row = &task.row;
        let name = (row.framework_id.as_str(), row.name());
        names.entry(name).or_default().push(task.since);
        let agent = agents.entry(row.agent_id.as_str()).or_default();
        agent.0.insert(row.framework_id.as_str());
        agent.1 += 1;
    }
    for (agent, (frameworks, count)) in agents {
        if frameworks.len() < 2 || count < SEVERAL {
            continue;
        }
        let host = tables.agent(agent).map_or(agent, |it| &it.facts.host);
        concerns.push(Concern {
            level: Level::Error,
            about: "tasks",
            text: format!(
                "{count} tasks of {} frameworks failed on {host} within ten minutes",
                frameworks.len()
            ),
            filter: format!("agent={agent} state=failed,error,lost since<10m"),
            count,
            since: None,
        });
    }
    for ((framework, name), times) in names {
        if times.len() < SEVERAL {
            continue;
        }
        concerns.push(Concern {
            level: Level::Error,
            about: "tasks",
            text: format!("{name} failed {} times within ten minutes", times.len()),
            filter: format!(
                "name={} framework={framework} state=failed,error,lost",
                quoted(name)
            ),
            count: times.len(),
            since: times.into_iter().min_by(f64::total_cmp),
        });
    }
}

fn frameworks(tables: &Tables, sight: &Sight, concerns: &mut Vec<Concern>) {
    for it in tables
        .frameworks()
        .iter()
        .filter(|it| it.is_seen(tables, sight))
    {
        let Some(left) = it.ends_at().map(|end| end - tables.at) else {
            continue;
        };
        if left > FOR_GOOD {
            continue;
        }
        let left = lasting(left);
        let name = &it.facts.name;
        concerns.push(Concern {
            level: Level::Warning,
            about: "frameworks",
            text: format!("{name} is disconnected; its tasks end in {left} if it stays away"),
            filter: format!("id={}", it.facts.row.framework_id),
            count: 1,
            since: it.facts.row.wall_disconnected,
        });
    }
}

/// Quotas that leave no room to somebody who wants more.
fn quotas(tables: &Tables, sight: &Sight, concerns: &mut Vec<Concern>) {
    let waiting = tables.roles().iter().filter(|it| it.waiting > 0);
    for role in waiting.filter(|it| it.is_seen(tables, sight)) {
        let full = full(role);
        if let Some(first) = full.first() {
            concerns.push(Concern {
                level: Level::Warning,
                about: "roles",
                text: format!(
                    "role {} has all the {first} that its quota allows, and {} for more",
                    role.name,
                    counted(role.waiting, "a framework waits", "frameworks wait"),
                ),
                filter: format!("name={}", quoted(&role.name)),
                count: role.waiting,
                since: None,
            });
        }
    }
}

/// Resources of which a role has what it may have.
fn full(role: &RoleRow) -> Vec<&'static str> {
    let limits = role.quota.as_ref().map(|it| &it.limits);
    let consumed = role.holding.consumed();
    let kinds = KINDS.into_iter().zip(consumed.0);
    let full = kinds.filter(|(name, consumed)| {
        let limit = limits.and_then(|it| it.get(*name));
        limit.is_some_and(|limit| consumed.as_f64() >= limit.value)
    });
    full.map(|(name, _)| name).collect()
}

fn count<'a>(states: impl Iterator<Item = &'a str>) -> BTreeMap<&'a str, u64> {
    let mut counts = BTreeMap::new();
    for state in states {
        *counts.entry(state).or_default() += 1;
    }
    counts
}

/// The answer, as far as somebody may see; `every` is when it is worth asking again, in seconds.
pub(crate) fn overview(tables: &Tables, sight: &Sight, cluster: Cluster, every: f64) -> String {
    let mut concerns = cluster.concerns;
    agents(tables, &mut concerns);
    tasks(tables, sight, &mut concerns);
    frameworks(tables, sight, &mut concerns);
    quotas(tables, sight, &mut concerns);
    concerns.sort_by_key(|it| (it.level, std::cmp::Reverse(it.count)));
    let seen = tables
        .frameworks()
        .iter()
        .filter(|it| it.is_seen(tables, sight));
    let frameworks = count(seen.map(|it| it.state()));
    let seen = tables.tasks().filter(|it| !it.row.completed);
    let tasks = count(
        seen.filter(|it| it.is_seen(tables, sight))
            .map(|it| state_of(it)),
    );
    let releases = tables.agents().iter();
    let releases = count(releases.filter_map(|it| it.release.as_deref()));
    let sums = tables.sums();
    let mut writer = Writer::new();
    writer.object(|it| {
        if let Some(name) = &cluster.name {
            it.string_field("cluster", name);
        }
        it.string_field("version", &cluster.version);
        if let Some(leader) = &cluster.leader {
            it.string_field("leader", leader);
        }
        it.double_field("at", tables.at);
        it.double_field("every", every);
        for (name, counts) in [
            ("agents", count(tables.agents().iter().map(|it| it.state()))),
            ("frameworks", frameworks),
            ("tasks", tasks),
            ("versions", releases),
        ] {
            it.object_field(name, |it| {
                counts
                    .iter()
                    .for_each(|(state, count)| it.integer_field(state, *count));
            });
        }
        it.object_field("resources", |it| {
            for (at, kind) in KINDS.into_iter().enumerate() {
                it.object_field(kind, |it| {
                    let names = ["total", "used", "reserved", "offered"];
                    for (name, sum) in names.iter().zip(sums.given) {
                        it.double_field(name, sum.0[at].as_f64());
                    }
                    if let Some(measured) = sums.measured[at] {
                        it.double_field("measured", measured);
                    }
                });
            }
        });
        it.array_field("attention", |it| {
            for concern in concerns.iter().take(MOST) {
                it.object(|it| {
                    it.string_field("level", concern.level.name());
                    it.string_field("about", concern.about);
                    it.string_field("text", &concern.text);
                    it.string_field("where", &concern.filter);
                    it.integer_field("count", concern.count as u64);
                    if let Some(since) = concern.since {
                        it.double_field("since", since);
                    }
                });
            }
        });
    });
    writer.finish()
}
