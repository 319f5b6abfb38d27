//! `GET /tepui/v1/shares` and its metrics: each team's use of the masters' and the agents' pools.

use crate::api::context::AppContext;
use axum::response::Response;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};
use tepui_master_machine::shares::StateShares;
use tepui_master_query::view::View;
use tepui_service::{
    auth::{
        Principal,
        shares::{NoSlot, Pool, ShareReport, Slot, Slots},
    },
    http::{
        api_error::ApiError,
        body::HttpRejection,
        common_endpoints::run_blocking,
        respond::{self, ResponseOptions},
        routing::RoutedRequest,
    },
    observability::system,
    security::access::ClientIdentity,
};

/// A report reads every task, so scrapes share one for this long.
const METRICS_MAX_AGE: Duration = Duration::from_secs(15);

/// The report that the metrics were last taken from.
#[derive(Debug, Default)]
pub(crate) struct ShareMetrics(Mutex<Option<(Instant, Arc<ShareReport>)>>);

impl AppContext {
    /// Takes one of `slots` for a caller.
    pub(crate) fn acquire(
        &self,
        slots: &Slots,
        principal: Option<&Principal>,
    ) -> Result<Slot, NoSlot> {
        let rules = self.settings.authorizer.current();
        slots.acquire(rules.teams(), principal.map(Principal::as_str))
    }

    /// Takes the slot of a GET request that is relayed to an agent.
    pub(crate) fn reader_slot(&self, principal: Option<&Principal>) -> Result<Slot, ApiError> {
        Ok(self.acquire(&self.agent_relay.readers, principal)?)
    }

    /// Takes the slot of an exec session, or of a POST request that is relayed to an agent.
    pub(crate) fn session_slot(&self, client: &ClientIdentity) -> Result<Slot, ApiError> {
        Ok(self.acquire(&self.agent_relay.sessions, client.principal.as_ref())?)
    }
}

/// Handles `GET /tepui/v1/shares`.
pub(super) async fn handle_get(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let RoutedRequest { parts, client, .. } = request;
    app.redirect_if_follower(&parts).await?;
    respond::check_method(&parts.method, "GET")?;
    let view = app.snapshot().await?;
    let mut visible = team_names(&app);
    {
        let approver = app.approver(&client);
        visible.retain(|team| approver.can_view_role(team));
    }
    let report = report(&app, view, visible).await;
    let json = serde_json::json!(report).to_string();
    Ok(ResponseOptions::from_request(&parts).json(json))
}

/// Adds the leader's gauges.
pub(super) async fn export_metrics(app: &AppContext, metrics: &mut BTreeMap<String, f64>) {
    let teams = team_names(app);
    if teams.is_empty() || !app.shared.is_leading() {
        return;
    }
    let cached = app.share_metrics.0.lock().clone();
    let latest = match cached.filter(|(counted_at, _)| counted_at.elapsed() < METRICS_MAX_AGE) {
        Some((_, latest)) => latest,
        None => {
            let Ok(view) = app.snapshot().await else {
                return;
            };
            let latest = Arc::new(report(app, view, teams).await);
            *app.share_metrics.0.lock() = Some((Instant::now(), latest.clone()));
            latest
        }
    };
    for row in &latest.shares {
        let prefix = format!("tepui/shares/{}/{}", row.team, row.pool);
        metrics.insert(format!("{prefix}/used"), row.used as f64);
        metrics.insert(format!("{prefix}/limit"), row.limit as f64);
    }
}

/// Returns no names while teams are off.
fn team_names(app: &AppContext) -> Vec<String> {
    let rules = app.settings.authorizer.current();
    let teams = rules.teams().map(|directory| directory.teams.keys());
    teams.into_iter().flatten().cloned().collect()
}

async fn report(app: &AppContext, view: Arc<View>, visible: Vec<String>) -> ShareReport {
    if visible.is_empty() {
        return ShareReport::default();
    }
    let rules = app.settings.authorizer.current();
    let teams = rules.directory().teams.len();
    let (names, network_pool) = (visible.clone(), app.settings.machine.network_pool);
    let is_strict = app.settings.machine.strict_shares;
    let mut report = run_blocking(move || {
        let names = Vec::from_iter(names.iter().map(String::as_str));
        let counted = StateShares::count(
            view.state(),
            rules.directory(),
            &names,
            network_pool,
            is_strict,
        );
        let mut report = ShareReport::default();
        for ((team, _), share) in counted {
            report.add(team, share);
        }
        report
    })
    .await;
    for row in &mut report.shares {
        if row.pool == Pool::Disk.name() {
            row.used = row.used.max(app.team_disks.used_bytes(&row.team) >> 20);
        }
    }
    let slots = [
        &app.agent_relay.readers,
        &app.agent_relay.sessions,
        &app.event_streams,
        &app.gateway.web_server_slots,
    ];
    for team in &visible {
        report.add(team, app.tables_cache.usages.process_share(team));
        for pool in slots {
            report.add(team, pool.share(team, teams));
        }
        report.add(team, super::archive::report::share(app, team));
        report.add(team, app.history.share(team, teams, system::now()));
    }
    let rows = &mut report.shares;
    rows.sort_by_cached_key(|row| (row.team.clone(), Pool::from_name(&row.pool)));
    report
}
