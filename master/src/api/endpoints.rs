//! Handlers of `/tepui/v1/endpoints`: the table as a snapshot, a stream or Prometheus targets, and
//! the stream that tells a scheduler which tasks are drained and which agents have failed.
//!
//! Nothing is queued for a slow client. Its next event is the difference between the table that it
//! got last and the current one.

use crate::api::{
    context::{AppContext, no_leader_response},
    endpoint_hub::{self, Published},
    listing::{format_sse_event, sse_response, wants_event_stream},
    slow_event::stream_slow_event,
};
use axum::response::Response;
use futures_util::{StreamExt as _, stream};
use http::{Method, StatusCode, request::Parts};
use serde::Serialize;
use std::{sync::Arc, time::Duration};
use tepui_endpoints::{
    DrainState, Framework, KnownRows, Selection, Service, Table, Task,
    balancer::{self, AgentHealth, DrainStatus},
    prometheus,
};
use tepui_master_machine::{
    AgentHealthSummary,
    model::{AgentId, Principal},
};
use tepui_master_query::view::authorization::{Approver, user_of_framework};
use tepui_service::{
    auth::acls::Authorizer,
    http::{
        api_error::ApiError,
        body::{self, HttpRejection},
        common_endpoints::run_blocking,
        respond::{self, ResponseOptions},
        routing::{RoutedRequest, query_param},
    },
    security::{
        access::{Authenticator as _, ClientIdentity},
        accounts,
    },
};
use tokio::{sync::watch, time::Instant};

/// A stream that is idle for this long sends a heartbeat.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
const HEARTBEAT: &str = "event: beat\ndata: {}\n\n";

/// What a client has asked for, and who it is.
#[derive(Clone)]
pub(super) struct Query {
    /// A framework's ID or name.
    framework: Option<String>,
    service: Option<String>,
    wants_definitions: bool,
    /// The authenticated principal, even where reads need none.
    principal: Option<Principal>,
    client: ClientIdentity,
    rules: Arc<Authorizer>,
}

impl Query {
    pub(super) fn new(app: &AppContext, parts: &Parts, client: ClientIdentity) -> Query {
        let param = |name| query_param(parts.uri.query(), name).filter(|it| !it.is_empty());
        let identified =
            || accounts::identify(&app.settings.authenticator.current(), &parts.headers);
        Query {
            framework: param("framework"),
            service: param("service"),
            wants_definitions: param("definitions").is_some_and(|it| it == "true"),
            principal: client.principal.clone().or_else(identified),
            client,
            rules: app.rules(),
        }
    }

    pub(super) fn selection(&self) -> Visible<'_> {
        Visible {
            query: self,
            approver: Approver::new(self.rules.clone(), self.client.principal.clone()),
        }
    }
}

/// The rows that match a query and that the ACLs let its client see.
pub(super) struct Visible<'a> {
    query: &'a Query,
    approver: Approver,
}

impl Selection for Visible<'_> {
    fn has_framework(&self, framework: &Framework) -> bool {
        let wanted = self.query.framework.as_deref();
        wanted.is_none_or(|it| it == &*framework.id || it == framework.name)
            && self.approver.can_view_framework(&framework.user)
    }

    fn has_service(&self, service: &Service) -> bool {
        let wanted = self.query.service.as_deref();
        wanted.is_none_or(|it| it.trim_start_matches('/') == service.name.trim_start_matches('/'))
            && self
                .approver
                .can_view_task(&service.user, app_id(&service.key))
    }

    fn has_task(&self, task: &Task) -> bool {
        self.approver
            .can_view_task(&task.user, app_id(&task.service))
    }

    /// Only for clients that could read the scheduler's records in the state service anyway.
    fn has_definitions(&self, framework: &Framework) -> bool {
        let principal = self.query.principal.as_ref().map(Principal::as_str);
        let owner = framework.owner.as_deref();
        self.query.wants_definitions
            && owner.is_some_and(|it| it.is_empty() || Some(it) == principal)
    }
}

/// Returns the app's ID in the key of a service, or an empty string if it is not an app.
fn app_id(key: &str) -> &str {
    key.split_once("//").map_or("", |it| it.1)
}

fn to_json(value: &impl Serialize) -> String {
    // Plain data with string keys always serializes.
    serde_json::to_string(value).unwrap_or_default()
}

/// Handles `/tepui/v1/endpoints`, `endpoints/prometheus` and `endpoints/drained`.
pub(crate) async fn handle(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let RoutedRequest {
        parts,
        subpath,
        client,
        body,
    } = request;
    let param = |name| query_param(parts.uri.query(), name);
    let is_watch =
        wants_event_stream(&parts) || param("watch").is_some_and(|value| value == "true");
    let known_rows = if parts.method == Method::POST && is_watch && subpath.is_empty() {
        let body = body::read(&parts.headers, body).await?;
        let parsed = String::from_utf8_lossy(&body).parse::<KnownRows>();
        Some(parsed.map_err(|error| ApiError::bad_request(format!("{error}\n")))?)
    } else {
        respond::check_method(&parts.method, "GET")?;
        None
    };
    let query = Query::new(&app, &parts, client);
    let is_prometheus = match &*subpath {
        "" => false,
        "prometheus" => true,
        "drained" => return stream_drain_status(app, query).await,
        _ => {
            let message = "expected /tepui/v1/endpoints, or its subpath prometheus or drained\n";
            return Err(ApiError::new(StatusCode::NOT_FOUND, message).into());
        }
    };
    let updates = app.endpoints.subscribe();
    let Some(Published { table, .. }) = endpoint_hub::current(&app).await else {
        return Ok(no_leader_response());
    };
    if is_watch && !is_prometheus {
        if let (Some(principal), None, None) = (&query.principal, &query.service, &query.framework)
            && query.rules.teams().is_none()
        {
            (app.endpoints.followers.lock()).insert(principal.to_string());
        }
        return Ok(stream_table(app, query, updates, table, known_rows));
    }
    let (options, port) = (ResponseOptions::from_request(&parts), param("port"));
    let render = move || {
        let snapshot = table.snapshot(&query.selection());
        options.json(if is_prometheus {
            to_json(&prometheus::targets(&snapshot, port.as_deref()))
        } else {
            to_json(&snapshot)
        })
    };
    Ok(run_blocking(render).await)
}

/// Waits for the hub to publish something, until `deadline`. Returns whether it has, or `None` if
/// the stream must end.
async fn wait_for_change(
    app: &AppContext,
    updates: &mut watch::Receiver<Option<Published>>,
    deadline: Instant,
) -> Option<bool> {
    let has_changed = tokio::select! {
        changed = updates.changed() => changed.ok().map(|()| true)?,
        () = tokio::time::sleep_until(deadline) => false,
        () = app.stop.stopped() => return None,
    };
    app.shared.is_leading().then_some(has_changed)
}

/// The events after the snapshot.
struct TableStream {
    app: Arc<AppContext>,
    query: Query,
    updates: watch::Receiver<Option<Published>>,
    table: Table,
}

impl TableStream {
    async fn next_event(&mut self) -> Option<String> {
        let deadline = Instant::now() + HEARTBEAT_INTERVAL;
        loop {
            endpoint_hub::keep_alive(&self.app);
            let has_changed = wait_for_change(&self.app, &mut self.updates, deadline).await?;
            // After the ACLs were reloaded, the client needs a new snapshot.
            if !Arc::ptr_eq(&self.query.rules, &self.app.rules()) {
                return None;
            }
            if !has_changed {
                return Some(HEARTBEAT.to_owned());
            }
            let table = self.updates.borrow_and_update().as_ref()?.table.clone();
            if table.version.epoch != self.table.version.epoch {
                return None;
            }
            let before = std::mem::replace(&mut self.table, table);
            let update = self.table.update_since(&before, &self.query.selection());
            if !update.is_empty() {
                return Some(format_sse_event("change", &to_json(&update)));
            }
        }
    }
}

fn stream_table(
    app: Arc<AppContext>,
    query: Query,
    updates: watch::Receiver<Option<Published>>,
    table: Table,
    known_rows: Option<KnownRows>,
) -> Response {
    let (first_table, first_query) = (table.clone(), query.clone());
    let render = move || {
        let mut snapshot = first_table.snapshot(&first_query.selection());
        if let Some(known_rows) = known_rows {
            known_rows.omit_from(&mut snapshot);
        }
        to_json(&snapshot)
    };
    // A large table renders for longer than a client waits in silence before it reconnects.
    let snapshot = stream_slow_event("snapshot", run_blocking(render), HEARTBEAT_INTERVAL);
    let state = TableStream {
        app,
        query,
        updates,
        table,
    };
    let changes = stream::unfold(state, |mut state| async move {
        Some((state.next_event().await?, state))
    });
    sse_response(snapshot.chain(changes).map(Ok))
}

struct DrainStream {
    app: Arc<AppContext>,
    framework: String,
    rules: Arc<Authorizer>,
    /// Whether a balancer existed when the stream was opened.
    had_balancers: bool,
    updates: watch::Receiver<Option<Published>>,
    sent: Option<DrainState>,
    health: watch::Receiver<Arc<AgentHealthSummary>>,
    sent_health: Option<Arc<AgentHealthSummary>>,
}

impl DrainStream {
    /// Returns the agents' health if it differs from what was sent last.
    fn take_changed_health(&mut self) -> Option<AgentHealth> {
        let health = self.health.borrow_and_update().clone();
        let is_same = self.sent_health.replace(health.clone()).is_some_and(|it| {
            (&it.down, &it.timed_out) == (&health.down, &health.timed_out)
                && it.is_partition_suspected == health.is_partition_suspected
        });
        let ids = |ids: &[AgentId]| ids.iter().map(AgentId::to_string).collect();
        (!is_same).then(|| AgentHealth {
            down: ids(&health.down),
            timed_out: ids(&health.timed_out),
            is_partition_suspected: health.is_partition_suspected,
        })
    }

    async fn next_event(&mut self) -> Option<String> {
        let deadline = Instant::now() + HEARTBEAT_INTERVAL;
        loop {
            let published = self
                .updates
                .borrow_and_update()
                .as_ref()
                .map(|it| it.drain.clone());
            // The table is maintained for as long as there is a balancer. If it ends while there is
            // one, this master has stopped leading, and must not say that there is none.
            let sent = self.sent.as_ref();
            let has_balancers = sent.map_or(self.had_balancers, |it| *it != DrainState::default());
            if published.is_none() && has_balancers || !Arc::ptr_eq(&self.rules, &self.app.rules())
            {
                return None;
            }
            let state = published.unwrap_or_default();
            let agents = self.take_changed_health();
            // The health is reset when the term ends, which does not mean that the agents are well.
            if !self.app.shared.is_leading() {
                return None;
            }
            let status = state.status_since(self.sent.as_ref(), &self.framework);
            let status = match agents {
                None => status,
                agents => Some(DrainStatus {
                    agents,
                    ..status.unwrap_or_else(|| state.unchanged_status(&self.framework))
                }),
            };
            self.sent = Some(state);
            if let Some(status) = status {
                return Some(format_sse_event("status", &to_json(&status)));
            }
            tokio::select! {
                has_changed = wait_for_change(&self.app, &mut self.updates, deadline) => {
                    if !has_changed? {
                        return Some(HEARTBEAT.to_owned());
                    }
                }
                changed = self.health.changed() => changed.ok()?,
            }
        }
    }
}

async fn stream_drain_status(
    app: Arc<AppContext>,
    query: Query,
) -> Result<Response, HttpRejection> {
    let Ok(view) = app.snapshot().await else {
        return Ok(no_leader_response());
    };
    let framework = query.framework.clone().unwrap_or_default();
    let record = view.state().framework_by_str(&framework);
    let is_visible = record.is_some_and(|record| {
        let (approver, user) = (query.selection().approver, user_of_framework(record));
        let is_own = query
            .principal
            .as_ref()
            .is_some_and(|it| it.as_str() == record.principal);
        is_own || approver.can_view_framework(&user) && approver.can_view_task(&user, "")
    });
    if !is_visible {
        let message = format!(
            "framework is {framework:?}: expected the ID of a framework that you may view\n"
        );
        return Err(ApiError::bad_request(message).into());
    }
    // After a failover, the balancers' leases are alive before the balancers have reconnected.
    let had_balancers = view.state().has_variable_with_prefix(balancer::PREFIX);
    if had_balancers && endpoint_hub::current(&app).await.is_none() {
        return Ok(no_leader_response());
    }
    let state = DrainStream {
        updates: app.endpoints.subscribe(),
        health: app.shared.subscribe_agent_health(),
        sent_health: None,
        app,
        framework,
        rules: query.rules,
        had_balancers,
        sent: None,
    };
    Ok(sse_response(stream::unfold(state, |mut it| async move {
        Some((Ok(it.next_event().await?), it))
    })))
}
