//! Alerts that cannot be derived from the listing tables: disconnected or lagging masters, paused
//! agent removal, a suspected partition, open ACLs, expiring tokens, a failed sign-in provider or
//! its unlisted clients, certificates, backups, the archive, hosts, and flapping agents, which only the event
//! history reveals.

use super::context::AppContext;
use crate::shell::peers::{PeerContext, member_metadata};
use std::collections::BTreeMap;
use tepui_master_query::{listing::all_alerts, view::authorization::Approver};
use tepui_service::{
    auth::acls::{Action, EnforcedBy, OPEN_ACTIONS_REMEDY},
    http::common_endpoints::run_blocking,
    observability::{
        alert::{Alert, AlertKind, AlertLevel, Subject},
        health,
        metrics::Metrics,
        system,
    },
    security::{access::ClientIdentity, unlisted_clients},
};

/// Agent disconnections within this many seconds count toward an alert.
const FLAPPING_WINDOW_SECS: f64 = 600.0;
/// Number of disconnections within the window that raises an alert.
const FLAPPING_THRESHOLD: usize = 3;
/// Replication lag at which a follower raises an alert. A busy cluster appends this many log
/// entries in a few seconds.
const LAG_THRESHOLD_ENTRIES: u64 = 5000;

/// Returns the alerts about leadership, followers, ACLs and agents, as this master sees them.
pub(super) fn collect_alerts(app: &AppContext, approver: &Approver) -> Vec<Alert> {
    let mut alerts = follower_alerts(&app.peers);
    if app.leadership.borrow().leader.is_none() {
        let problem = "no leader elected: the cluster is read-only until a majority of the masters is available";
        alerts.push(master_alert(problem.to_owned()));
    }
    // The ACLs are part of the configuration.
    if approver.is_allowed(Action::ViewFlags)
        && let Some(problem) = app
            .settings
            .authorizer
            .current()
            .open_actions_problem(EnforcedBy::Master)
    {
        alerts.push(Alert::warning(
            AlertKind::Other,
            format!("--acls: {problem}"),
            OPEN_ACTIONS_REMEDY,
        ));
    }
    if approver.is_allowed(Action::ViewFlags) {
        alerts.extend(access_alerts(app));
        alerts.extend(health_alerts(app));
        alerts.extend(super::certificates::alerts(app));
        alerts.extend(super::service_addresses::alert(app));
    }
    alerts.extend(super::archive::report::alerts(app, approver));
    alerts.extend(partition_alert(app));
    alerts.extend(super::discovery_alerts::collect(app));
    alerts.extend(paused_removal_alert(app));
    alerts.extend(flapping_agent_alerts(app));
    alerts
}

/// Adds the number of the overview's alerts that `client` would see, by kind and level. Only the
/// leader counts them.
pub(super) async fn export_counts(
    app: &AppContext,
    client: &ClientIdentity,
    metrics: &mut Metrics,
) {
    let Ok(view) = app.snapshot().await else {
        return;
    };
    let tables = app.tables_cache.get_or_build(view).await;
    let approver = app.approver(client);
    let own = collect_alerts(app, &approver);
    let alerts = run_blocking(move || all_alerts(&tables, &approver, own)).await;
    for (kind, name) in AlertKind::ALL {
        for level in [AlertLevel::Error, AlertLevel::Warning] {
            let same = alerts
                .iter()
                .filter(|alert| (alert.kind, alert.level) == (kind, level));
            let key = format!("tepui/alerts/{}/{}", name.replace(' ', "_"), level.name());
            metrics.insert(key, same.count() as f64);
        }
    }
}

/// Adds the metrics that the rules of [`health`] read.
pub(super) fn export_health(app: &AppContext, metrics: &mut Metrics) {
    health::export_metrics(&app.settings.certificate_files(), metrics);
    let free = health::free_bytes(&app.settings.work_dir);
    metrics.extend(free.map(|it| (health::DISK_FREE.to_owned(), it)));
    let reserved = crate::shell::replica::store_reserve(&app.settings.work_dir).bytes();
    metrics.insert("tepui/disk/reserve_bytes".to_owned(), reserved as f64);
    let member = app.peers.local_member.get();
    let is_slow = member.is_some_and(|member| member.handle.is_disk_slow());
    metrics.insert(health::DISK_SLOW.to_owned(), is_slow.into());
    app.backups.export_metrics(&app.settings.flags, metrics);
}

fn health_alerts(app: &AppContext) -> impl Iterator<Item = Alert> {
    let mut metrics = Metrics::new();
    export_health(app, &mut metrics);
    let own = health::findings(
        &format!("master {}", app.settings.client_address()),
        &metrics,
    );
    own.into_iter().chain(super::host_reports::findings(app))
}

fn access_alerts(app: &AppContext) -> impl Iterator<Item = Alert> {
    let provider = app
        .sso
        .problem
        .lock()
        .as_ref()
        .map(|it| format!("sign-ins may fail, although sessions and tokens still work: {it}"));
    let rules = app.settings.authorizer.current();
    let mut expiring = super::teams::expiring_tokens(rules.directory());
    let tokens = expiring.next().map(|first| {
        let others = match expiring.count() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        format!("replace the tokens that expire within a week: {first}{others}")
    });
    let clients = rules.directory().sso().and_then(unlisted_clients::problem);
    let warning = |problem: String| {
        Alert::new(
            AlertLevel::Warning,
            AlertKind::Other,
            Subject::masters(),
            problem,
        )
    };
    [
        provider.map(|problem| {
            warning(problem).with_remedy("check that the masters can reach the provider")
        }),
        clients.map(|problem| warning(problem).with_urgent_remedy(unlisted_clients::REMEDY)),
        tokens.map(|problem| warning(problem).with_remedy("`tepui token create` makes a new one")),
    ]
    .into_iter()
    .flatten()
}

fn master_alert(problem: String) -> Alert {
    Alert::new(AlertLevel::Error, AlertKind::Quorum, Subject::masters(), problem).with_remedy(
        "check the host and `systemctl status tepui-master`, or replace the master if it will not return",
    )
}

/// Returns an alert for each disconnected, lagging or slow follower. Empty unless this master is the
/// leader.
fn follower_alerts(peers: &PeerContext) -> Vec<Alert> {
    let Some(membership) = peers.local_member.get() else {
        return Vec::new();
    };
    if membership.handle.leader_term().is_none() {
        return Vec::new();
    }
    let connected = peers.inbound_links.lock().clone();
    let lag = peers.replication_lag.borrow().clone();
    let slow_disks = peers.slow_disks.lock().clone();
    let members = peers.members.borrow();
    let followers = members.ids().into_iter();
    let followers = followers.filter(|id| *id != membership.identity.node_id);
    let alerts = followers.filter_map(|id| {
        let address = member_metadata(&members, id)
            .unwrap_or_default()
            .client_address;
        let lag = lag.get(&id).copied().unwrap_or(0);
        let message = match (connected.contains_key(&id), lag) {
            (false, _) => format!("master {address} is disconnected"),
            (true, LAG_THRESHOLD_ENTRIES..) => format!("master {address} is {lag} entries behind"),
            _ if slow_disks.get(&id) == Some(&true) => {
                return Some(health::slow_disk_alert(&format!("master {address}")));
            }
            _ => return None,
        };
        Some(master_alert(message))
    });
    alerts.collect()
}

/// Returns an alert while so many agents are missing that the network is the likely cause.
fn partition_alert(app: &AppContext) -> Option<Alert> {
    let health = app.shared.agent_health();
    health.is_partition_suspected.then(|| {
        let problem = format!(
            "a network partition is suspected (silent or unreachable agents: {}), so their services \
             and jobs are replaced slowly",
            health.missing
        );
        let subject = Subject::rows("agents", "state!=active,gone");
        Alert::new(AlertLevel::Error, AlertKind::Agents, subject, problem)
            .with_urgent_remedy("restore the network, or run `tepui agent gone` for agents that will not return")
            .counted(health.missing, None)
    })
}

/// Returns an alert while `--recovery_agent_removal_limit` holds back the removal of agents.
fn paused_removal_alert(app: &AppContext) -> Option<Alert> {
    let status = app.shared.agent_removals();
    status.is_paused.then(|| {
        let problem = format!(
            "agent removal is paused: {} of {} agents have not reregistered (limit: {}%)",
            status.missing,
            status.agents_at_recovery,
            app.settings.machine.recovery_agent_removal_percent
        );
        let subject = Subject::rows("agents", "state=recovering");
        Alert::new(AlertLevel::Error, AlertKind::Agents, subject, problem)
            .with_urgent_remedy(
                "restore the network, or run `tepui agent gone` for those that will not return",
            )
            .counted(status.missing, None)
    })
}

/// Returns an alert for each agent that recently disconnected several times.
fn flapping_agent_alerts(app: &AppContext) -> Vec<Alert> {
    let mut disconnects: BTreeMap<String, (String, usize, f64)> = BTreeMap::new();
    // Events come newest first, so each entry ends up with the time of the earliest one.
    for event in app
        .history
        .recent_since(system::now() - FLAPPING_WINDOW_SECS)
    {
        if &*event.event == "agent_disconnected" {
            let agent = disconnects.entry(event.agent.to_string());
            let agent = agent.or_insert_with(|| (event.agent_name().to_owned(), 0, event.at));
            (agent.1, agent.2) = (agent.1 + 1, event.at);
        }
    }
    let flapping = disconnects
        .into_iter()
        .filter(|(_, (_, count, _))| *count >= FLAPPING_THRESHOLD);
    let alerts = flapping.map(|(id, (host, count, since))| {
        let problem = format!("{host} disconnected {count} times in the last 10 minutes");
        let subject = Subject::rows("events", format!("agent={id} event=agent_disconnected"));
        Alert::new(AlertLevel::Warning, AlertKind::Agents, subject, problem)
            .with_remedy("check the host's network and `journalctl -u tepui-agent`")
            .counted(count, Some(since))
    });
    alerts.collect()
}
