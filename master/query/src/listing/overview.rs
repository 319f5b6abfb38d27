//! The cluster overview: totals, counts by state, and alerts.

use super::{
    amounts::RESOURCE_NAMES,
    failures::failure_alerts,
    fields::task_state_name,
    rows::{AgentRow, RoleRow},
    tables::{ListRow, ListingTables},
};
use crate::{json::JsonWriter, view::authorization::Approver};
use std::collections::BTreeMap;
use tepui_master_machine::AgentCondition;
use tepui_service::{
    auth::{acls::Action, privileged::CONFINED_TEAMS_CAPABILITY},
    observability::alert::{self, Alert, AlertKind, AlertLevel, Subject},
};

/// A remaining failover timeout of more than a year is considered intentional and raises no alert.
const UNLIMITED_FAILOVER_SECS: f64 = 365.0 * 86_400.0;
/// Maximum number of alerts in a response.
const MAX_ALERTS: usize = 20;

const MISSING_AGENT_REMEDY: &str = "check the host and `systemctl status tepui-agent`, or run `tepui agent gone` if it will not return";

/// The parts of the overview that do not come from the listing tables.
#[derive(Debug, Clone, Default)]
pub struct ClusterSummary {
    /// The value of `--cluster`.
    pub name: Option<String>,
    /// The leader's `host:port`, if one is known.
    pub leader: Option<String>,
    /// This master's Tepui release.
    pub version: String,
    /// Alerts about masters and flapping agents.
    pub alerts: Vec<Alert>,
}

/// Returns `singular` for a count of 1, and otherwise the count followed by `plural`.
pub(super) fn pluralize(count: usize, singular: &str, plural: &str) -> String {
    match count {
        1 => singular.to_owned(),
        _ => format!("{count} {plural}"),
    }
}

/// Maximum number of agents that an alert lists by host name.
const MAX_NAMED_AGENTS: usize = 3;

/// Returns the subject and verb of an agent alert: `web-7, with 12 tasks, is`,
/// `web-7 and web-9 are` or `40 agents are`.
fn describe_agents(agents: &[&AgentRow]) -> String {
    let hosts: Vec<&str> = agents.iter().map(|agent| agent.display_name()).collect();
    match (agents, hosts.split_last()) {
        ([agent], _) if agent.tasks > 0 => {
            let tasks = pluralize(agent.tasks, "one task", "tasks");
            format!("{}, with {tasks}, is", agent.display_name())
        }
        ([agent], _) => format!("{} is", agent.display_name()),
        (few, Some((last, others))) if few.len() <= MAX_NAMED_AGENTS => {
            format!("{} and {last} are", others.join(", "))
        }
        (many, _) => format!("{} agents are", many.len()),
    }
}

/// Formats seconds as `5 min`, `3 h` or `7 days`.
fn format_duration(seconds: f64) -> String {
    let minutes = (seconds.max(0.0) / 60.0).ceil();
    match minutes {
        0.0..120.0 => format!("{minutes} min"),
        120.0..2880.0 => format!("{} h", (minutes / 60.0).round()),
        _ => format!("{} days", (minutes / 1440.0).round()),
    }
}

/// Quotes and escapes a value for use in a `where` expression.
pub(super) fn quote_filter_value(value: &str) -> String {
    format!("\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\""))
}

fn add_agent_alerts(tables: &ListingTables, alerts: &mut Vec<Alert>) {
    for (state, level) in [
        ("unreachable", AlertLevel::Error),
        ("disconnected", AlertLevel::Warning),
        ("recovering", AlertLevel::Warning),
    ] {
        let agents = tables.agents().iter().filter(|it| it.state() == state);
        let agents: Vec<_> = agents.collect();
        if agents.is_empty() {
            continue;
        }
        let subject = describe_agents(&agents);
        let times = agents
            .iter()
            .filter_map(|it| it.info.record.wall_unreachable);
        let problem = match state {
            "recovering" => format!("{subject} not yet reregistered after the leader change"),
            state => format!("{subject} {state}"),
        };
        let rows = Subject::rows("agents", format!("state={state}"));
        let alert =
            Alert::new(level, AlertKind::Agents, rows, problem).with_remedy(MISSING_AGENT_REMEDY);
        alerts.push(alert.counted(agents.len(), times.min_by(f64::total_cmp)));
    }
}

/// Adds an alert for each condition that some agents have.
fn add_condition_alerts(tables: &ListingTables, alerts: &mut Vec<Alert>) {
    for condition in AgentCondition::ALL {
        // A host that is down has its own alert.
        let is_superseded = |it: &AgentRow| {
            condition == AgentCondition::Silent && it.conditions.has(AgentCondition::HostDown)
        };
        let agents = tables.agents().iter();
        let agents = agents.filter(|it| it.conditions.has(condition) && !is_superseded(it));
        let agents: Vec<_> = agents.collect();
        if agents.is_empty() {
            continue;
        }
        let (level, predicate) = match condition {
            AgentCondition::Silent => (AlertLevel::Warning, "silent: no answer to pings"),
            AgentCondition::HostDown => (
                AlertLevel::Error,
                "silent and down: no answer from the agent, its tasks or its host",
            ),
            AgentCondition::DiskPressure => (
                AlertLevel::Error,
                "under disk pressure: no new tasks start there until disk space is freed",
            ),
            AgentCondition::EngineDown => (
                AlertLevel::Error,
                "without a container engine: Docker is down, so no task that needs it starts there",
            ),
            AgentCondition::GpuFault => (
                AlertLevel::Error,
                "short of a GPU: one has disappeared or reports a fault, and gets no new work",
            ),
        };
        let (kind, remedy) = match condition {
            AgentCondition::Silent | AgentCondition::HostDown => {
                (AlertKind::Agents, MISSING_AGENT_REMEDY)
            }
            AgentCondition::DiskPressure => (AlertKind::Disks, "free disk space on the agent"),
            AgentCondition::EngineDown => (AlertKind::Agents, "start Docker on the agent"),
            AgentCondition::GpuFault => (
                AlertKind::Agents,
                "the agent's log names the GPU; reset or replace it",
            ),
        };
        let problem = format!("{} {predicate}", describe_agents(&agents));
        let rows = Subject::rows("agents", format!("conditions={}", condition.name()));
        let alert = Alert::new(level, kind, rows, problem).with_remedy(remedy);
        alerts.push(alert.counted(agents.len(), None));
    }
}

fn open_agents_alert(tables: &ListingTables) -> Option<Alert> {
    let agents: Vec<_> = tables
        .agents()
        .iter()
        .filter(|agent| agent.is_open)
        .collect();
    (!agents.is_empty()).then(|| {
        let problem = format!(
            "{} open: the agent API, which runs commands, requires no authentication",
            describe_agents(&agents)
        );
        let rows = Subject::rows("agents", "open=true");
        Alert::new(AlertLevel::Error, AlertKind::OpenAgents, rows, problem)
            .with_urgent_remedy("set --http_credentials and --authenticate_http_readwrite")
            .counted(agents.len(), None)
    })
}

/// Names the agents whose Docker engine gives the host's root to teams that may not have it.
fn team_root_alert(tables: &ListingTables, approver: &Approver) -> Option<Alert> {
    if !approver.has_team_without_root() || !approver.is_allowed(Action::ViewFlags) {
        return None;
    }
    let is_exposed = |agent: &&AgentRow| {
        let mut capabilities = agent.info.record.capabilities.iter();
        agent.version.is_some() && !capabilities.any(|name| name == CONFINED_TEAMS_CAPABILITY)
    };
    let agents: Vec<_> = tables.agents().iter().filter(is_exposed).collect();
    (!agents.is_empty()).then(|| {
        let problem = format!(
            "{} exposed to teams without --allow_root: their Docker containers have the host's \
             root, without a user namespace",
            describe_agents(&agents)
        );
        let rows = Subject::rows("agents", "");
        Alert::new(AlertLevel::Warning, AlertKind::Settings, rows, problem)
            .with_urgent_remedy(
                "run `tepui host settings set agent.image_runtime=auto \
                 agent.confine_team_images=true` and `tepui host upgrade`, or start the agents with \
                 these flags",
            )
            .counted(agents.len(), None)
    })
}

fn add_framework_alerts(tables: &ListingTables, approver: &Approver, alerts: &mut Vec<Alert>) {
    for framework in tables
        .frameworks()
        .iter()
        .filter(|it| it.is_visible(tables, approver))
    {
        let Some(remaining) = framework
            .failover_deadline()
            .map(|end| end - tables.timestamp)
        else {
            continue;
        };
        if remaining > UNLIMITED_FAILOVER_SECS {
            continue;
        }
        let remaining = format_duration(remaining);
        let name = &framework.info.name;
        let record = &framework.info.record;
        let problem = format!(
            "{name} is disconnected; its tasks will be killed in {remaining} unless it reconnects"
        );
        let row = Subject::rows("frameworks", format!("id={}", record.framework_id));
        let alert = Alert::new(AlertLevel::Warning, AlertKind::Workloads, row, problem);
        alerts.push(alert.counted(1, record.wall_disconnected));
    }
}

/// Adds an alert for each role that has reached a quota limit while frameworks still want offers.
fn add_quota_alerts(tables: &ListingTables, approver: &Approver, alerts: &mut Vec<Alert>) {
    let waiting = tables.roles().iter().filter(|it| it.waiting > 0);
    for role in waiting.filter(|it| it.is_visible(tables, approver)) {
        let exhausted = exhausted_resources(role);
        if let Some(resource) = exhausted.first() {
            let waiting = pluralize(
                role.waiting,
                "one framework is waiting",
                "frameworks are waiting",
            );
            let problem = format!(
                "role {} has reached its {resource} quota limit, and {waiting} for offers",
                role.name
            );
            let row = Subject::rows("roles", format!("name={}", quote_filter_value(&role.name)));
            let alert = Alert::new(AlertLevel::Warning, AlertKind::Workloads, row, problem);
            alerts.push(alert.counted(role.waiting, None));
        }
    }
}

/// Returns the resources for which a role has reached its quota limit.
fn exhausted_resources(role: &RoleRow) -> Vec<&'static str> {
    let limits = role.quota.as_ref().map(|it| &it.limits);
    let consumed = role.totals.quota_consumed();
    let resources = RESOURCE_NAMES.into_iter().zip(consumed.0);
    let exhausted = resources.filter(|(name, consumed)| {
        let limit = limits.and_then(|it| it.get(*name));
        limit.is_some_and(|limit| consumed.as_f64() >= limit.value)
    });
    exhausted.map(|(name, _)| name).collect()
}

fn count_occurrences<'a>(states: impl Iterator<Item = &'a str>) -> BTreeMap<&'a str, u64> {
    let mut counts = BTreeMap::new();
    for state in states {
        *counts.entry(state).or_default() += 1;
    }
    counts
}

/// Adds the alerts that follow from the tables to a master's own. The worst comes first.
pub fn all_alerts(
    tables: &ListingTables,
    approver: &Approver,
    mut alerts: Vec<Alert>,
) -> Vec<Alert> {
    add_agent_alerts(tables, &mut alerts);
    add_condition_alerts(tables, &mut alerts);
    // Teams close every agent's port.
    alerts.extend(open_agents_alert(tables).filter(|_| !approver.has_teams()));
    alerts.extend(team_root_alert(tables, approver));
    add_framework_alerts(tables, approver, &mut alerts);
    add_quota_alerts(tables, approver, &mut alerts);
    alerts.extend(failure_alerts(tables, approver));
    let unreadable = tepui_master_machine::network_table_problem(tables.view.state());
    alerts.extend(unreadable.map(|problem| {
        Alert::error(
            AlertKind::Networks,
            problem,
            "restore the masters from a backup",
        )
    }));
    alerts.extend(super::absent_agents::alerts(tables, approver));
    alert::sort(&mut alerts);
    alerts
}

/// Returns the overview as JSON, limited to what the reader may see. `poll_interval_secs` tells the
/// client when to poll again.
pub fn render_overview(
    tables: &ListingTables,
    approver: &Approver,
    cluster: ClusterSummary,
    poll_interval_secs: f64,
) -> String {
    let mut alerts = all_alerts(tables, approver, cluster.alerts);
    let visible = tables
        .frameworks()
        .iter()
        .filter(|it| it.is_visible(tables, approver));
    let frameworks = count_occurrences(visible.map(|it| it.state()));
    let visible = (tables.active_tasks()).filter(|task| task.is_visible(tables, approver));
    let tasks = count_occurrences(visible.map(task_state_name));
    let versions = tables.agents().iter();
    let versions = count_occurrences(versions.filter_map(|it| it.version.as_deref()));
    let totals = tables.resource_totals();
    let mut writer = JsonWriter::new();
    writer.object(|it| {
        if let Some(name) = &cluster.name {
            it.string_field("cluster", name);
        }
        it.string_field("version", &cluster.version);
        if let Some(leader) = &cluster.leader {
            it.string_field("leader", leader);
        }
        it.double_field("at", tables.timestamp);
        it.double_field("every", poll_interval_secs);
        for (name, counts) in [
            (
                "agents",
                count_occurrences(tables.agents().iter().map(|it| it.state())),
            ),
            ("frameworks", frameworks),
            ("tasks", tasks),
            ("versions", versions),
        ] {
            it.object_field(name, |it| {
                counts
                    .iter()
                    .for_each(|(state, count)| it.integer_field(state, *count));
            });
        }
        it.object_field("resources", |it| {
            for (index, resource) in RESOURCE_NAMES.into_iter().enumerate() {
                it.object_field(resource, |it| {
                    let names = ["total", "used", "reserved", "offered"];
                    for (name, sum) in names.iter().zip(totals.amounts) {
                        it.double_field(name, sum.0[index].as_f64());
                    }
                    if let Some(measured) = totals.measured[index] {
                        it.double_field("measured", measured);
                    }
                    if let Some(actual) = totals.actual[index] {
                        it.double_field("actual", actual);
                    }
                });
            }
        });
        alerts.truncate(MAX_ALERTS);
        it.key("attention")
            .raw(&serde_json::json!(alerts).to_string());
    });
    writer.finish()
}

#[cfg(test)]
mod tests {
    use crate::listing::test_cluster::TestCluster;
    use prost::Message;
    use serde_json::json;
    use tepui_master_machine::model::{label::DETACHED, wire};
    use tepui_protocol::log;

    #[test]
    fn a_detached_framework_is_not_counted_as_disconnected() {
        let labels = vec![wire::Label {
            key: DETACHED.into(),
            value: None,
        }];
        let info = wire::FrameworkInfo {
            labels: Some(wire::Labels { labels }),
            ..Default::default()
        };
        let mut cluster = TestCluster::new();
        cluster.put_framework(log::Framework {
            framework_id: "F".into(),
            info_payload: info.encode_to_vec().into(),
            disconnected_at_ns: Some(1),
            wall_disconnected: Some(1.0),
            ..Default::default()
        });
        let overview = cluster.overview();
        assert_eq!(overview["frameworks"], json!({ "detached": 1 }));
        let alerts = overview["attention"].as_array().unwrap();
        assert!(alerts.iter().all(|it| it["about"] != "frameworks"));
        assert_eq!(overview["resources"]["cpus"]["actual"], 0.0);
    }
}
