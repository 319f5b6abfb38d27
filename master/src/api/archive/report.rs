//! What operators and teams see of the archive: its status, alerts, metrics and shares.

use super::{Archive, current, may_read, now};
use crate::api::{context::AppContext, host_reports::name_some, hosts};
use axum::response::Response;
use std::{collections::BTreeMap, sync::Arc};
use tepui_archive::{
    Kind, Settings,
    api::{AgentRow, Status, UsageRow},
    retention::Holder,
};
use tepui_master_machine::model::AgentId;
use tepui_master_query::{records, view::authorization::Approver};
use tepui_protocol::link::UploadReport;
use tepui_service::{
    auth::{
        acls::Action,
        shares::{Pool, PoolUse, Share},
        teams::team_of_unix_user,
    },
    http::{
        body::HttpRejection,
        respond::{self, ResponseOptions},
        routing::RoutedRequest,
    },
    observability::alert::{Alert, AlertKind},
};

/// How long an alert says that something was deleted early.
const CUT_ALERT_SECONDS: u64 = 86_400;
const CHECK_REMEDY: &str = "run `tepui archive check`";

/// Returns the name of an agent's host, or else its ID.
pub(super) fn host_name(app: &AppContext, agent: &AgentId) -> String {
    let state = app.replica.get().map(|replica| replica.committed_state());
    let name = state
        .as_ref()
        .and_then(|state| state.agent(agent))
        .map(|record| {
            let own_name = hosts::current(app)
                .name_of_agent(&record.principal)
                .map(str::to_owned);
            own_name.unwrap_or_else(|| records::decode_agent_info(record).hostname)
        });
    name.unwrap_or_else(|| agent.to_string())
}

fn holder_name(holder: &Holder) -> &str {
    let owner = holder.as_deref().unwrap_or_default();
    team_of_unix_user(owner).unwrap_or(owner)
}

/// Returns the agents that have outputs to send, are behind or have dropped something.
fn notable_agents(app: &AppContext) -> Vec<AgentRow> {
    let rows = app.archive.agents.list().into_iter().filter_map(|agent| {
        let report = UploadReport {
            is_pending: false,
            ..agent.report
        };
        (report != UploadReport::default()).then(|| AgentRow {
            id: agent.id.to_string(),
            host: host_name(app, &agent.id),
            unsent_outputs: report.unsent_outputs,
            behind_seconds: report.behind_seconds,
            dropped_bytes: report.dropped_bytes,
            dropped_tasks: report.dropped_tasks,
            problem: report.problem,
        })
    });
    rows.collect()
}

/// Handles [`STATUS_PATH`](tepui_archive::api::STATUS_PATH).
pub(in crate::api) async fn handle_status(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let RoutedRequest { parts, client, .. } = request;
    app.redirect_if_follower(&parts).await?;
    respond::check_method(&parts.method, "GET")?;
    let status = current(&app).map_or_default(|archive| {
        let (settings, swept) = (&archive.settings, archive.swept.lock());
        let sees_flags = app.approver(&client).is_allowed(Action::ViewFlags);
        let holders = swept.usage.bytes.iter();
        let holders = holders.filter(|(holder, _)| {
            sees_flags || holder.iter().any(|owner| may_read(&app, &client, owner))
        });
        let usage = holders.flat_map(|(holder, kinds)| {
            kinds.iter().map(|(kind, bytes)| UsageRow {
                owner: holder_name(holder).to_owned(),
                kind: *kind,
                bytes: *bytes,
            })
        });
        let mut agents = notable_agents(&app);
        for agent in &mut agents {
            agent.problem.take_if(|_| !sees_flags);
        }
        Status {
            is_set: true,
            url: sees_flags.then(|| settings.location.to_string()),
            size_mb: settings.size_mb,
            retention_seconds: Kind::ALL
                .map(|kind| (kind, settings.retention(kind)))
                .into(),
            counted_at: swept.counted_at,
            usage: usage.collect(),
            masters_backup_at: archive.masters_backup.lock().newest_at,
            agents,
        }
    });
    Ok(ResponseOptions::from_request(&parts).json(serde_json::json!(status).to_string()))
}

/// Returns the leader's alerts.
pub(in crate::api) fn alerts(app: &AppContext, approver: &Approver) -> Vec<Alert> {
    if !app.is_serving_as_leader() {
        return Vec::new();
    }
    let mut alerts = app.archive.volumes.alerts(approver);
    if let Some(archive) = current(app).filter(|_| approver.is_allowed(Action::ViewFlags)) {
        alerts.extend(upload_alerts(&notable_agents(app)));
        alerts.extend(archive.alerts());
    }
    alerts
}

fn upload_alerts(agents: &[AgentRow]) -> impl Iterator<Item = Alert> {
    let hosts =
        |agents: &[&AgentRow]| name_some(agents.iter().map(|agent| agent.host.as_str()).collect());
    let behind: Vec<&AgentRow> = agents
        .iter()
        .filter(|agent| agent.behind_seconds > 0)
        .collect();
    let delay = behind
        .iter()
        .max_by_key(|agent| agent.behind_seconds)
        .map(|worst| {
            let outputs = match behind
                .iter()
                .map(|agent| u64::from(agent.unsent_outputs))
                .sum()
            {
                0_u64 => String::new(),
                count => format!(", and the outputs of {count} tasks are only there"),
            };
            let reason = worst
                .problem
                .as_deref()
                .unwrap_or("the archive is slow, or the outputs are large");
            let problem = format!(
                "uploads from {} are over {} s behind{outputs}: {reason}",
                hosts(&behind),
                worst.behind_seconds
            );
            Alert::warning(AlertKind::Backups, problem, CHECK_REMEDY)
        });
    let lossy = agents
        .iter()
        .filter(|agent| agent.dropped_bytes > 0 || agent.dropped_tasks > 0);
    let lossy: Vec<&AgentRow> = lossy.collect();
    let loss = (!lossy.is_empty()).then(|| {
        let bytes = lossy
            .iter()
            .map(|agent| agent.dropped_bytes)
            .fold(0, u64::saturating_add);
        let tasks: u64 = lossy
            .iter()
            .map(|agent| u64::from(agent.dropped_tasks))
            .sum();
        let problem = format!(
            "{bytes} bytes of logs and the files of {tasks} tasks on {} did not reach the archive",
            hosts(&lossy)
        );
        Alert::warning(
            AlertKind::Backups,
            problem,
            "see `tepui archive status` and `journalctl -u tepui-agent` there",
        )
    });
    delay.into_iter().chain(loss)
}

impl Archive {
    fn alerts(&self) -> impl Iterator<Item = Alert> + use<> {
        let backup = self.masters_backup.lock().problem.as_ref().map(|reason| {
            let problem = format!("the masters' backups do not reach the archive: {reason}");
            Alert::error(AlertKind::Backups, problem, CHECK_REMEDY)
        });
        let swept = self.swept.lock();
        let sweep = swept.problem.as_ref().map(|reason| {
            let problem = format!("cannot delete what is old from the archive: {reason}");
            Alert::warning(AlertKind::Backups, problem, CHECK_REMEDY)
        });
        let cut = swept
            .cut_at
            .iter()
            .filter(|(_, time)| now().saturating_sub(**time) < CUT_ALERT_SECONDS);
        let cut: Vec<&str> = cut
            .map(|(holder, _)| {
                if holder.is_some() {
                    holder_name(holder)
                } else {
                    "the masters"
                }
            })
            .collect();
        let full = (!cut.is_empty()).then(|| {
            let problem = format!(
                "the archive is full, so the oldest objects of {} were deleted early",
                name_some(cut)
            );
            Alert::warning(
                AlertKind::Backups,
                problem,
                "raise its size with `tepui archive set --size`",
            )
        });
        [backup, sweep, full].into_iter().flatten()
    }
}

/// Adds the leader's gauges, if the cluster has an archive.
pub(in crate::api) fn export_metrics(app: &AppContext, metrics: &mut BTreeMap<String, f64>) {
    let archive = current(app).filter(|_| app.is_serving_as_leader());
    let (used, size, backup_at) = archive.map_or_default(|archive| {
        let backup_at = archive.masters_backup.lock().newest_at.unwrap_or(0);
        (
            archive.swept.lock().usage.total(),
            archive.settings.size_bytes(),
            backup_at,
        )
    });
    for (name, value) in [
        ("used_bytes", used),
        ("size_bytes", size),
        ("masters_backup_time_secs", backup_at),
        (
            "missed_volume_backups",
            app.archive.volumes.missed_count() as u64,
        ),
    ] {
        metrics.insert(format!("tepui/archive/{name}"), value as f64);
    }
}

/// Returns a team's share, as of the last sweep.
pub(in crate::api) fn share(app: &AppContext, team: &str) -> Share {
    let (mut held, mut size_mb) = (PoolUse::default(), Settings::DEFAULT_SIZE_MB);
    if let Some(archive) = current(app) {
        size_mb = archive.settings.size_mb;
        for (holder, kinds) in &archive.swept.lock().usage.bytes {
            let megabytes = kinds.values().sum::<u64>().div_ceil(1 << 20);
            held.add(holder.as_deref().and_then(team_of_unix_user), megabytes);
        }
    }
    held.history_share(Pool::Archive, size_mb, team)
}
