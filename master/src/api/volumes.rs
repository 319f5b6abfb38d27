//! Handler of `/tepui/v1/volumes`: lists the persistent volumes, and purges a released one.

use crate::api::context::AppContext;
use axum::{
    body::Body,
    response::{IntoResponse as _, Response},
};
use http::{Method, StatusCode, request::Parts};
use serde_json::json;
use std::{sync::Arc, time::Duration};
use tepui_master_machine::model::AgentId;
use tepui_master_query::volumes::{self, AgentVolumes};
use tepui_protocol::link::Fetch;
use tepui_protocol::volumes::{PURGE_ROUTE, VolumeInfo};
use tepui_service::{
    auth::{Realm, acls::Action, teams::unix_user},
    http::{
        api_error::ApiError,
        body::HttpRejection,
        common_endpoints::run_blocking,
        respond::{self, ResponseOptions},
        routing::{RoutedRequest, query_param},
    },
    security::{
        access::{Authenticator as _, ClientIdentity, authorize},
        audit::PendingAuditRecord,
    },
    tunnel::percent_encode,
};

/// Limits on an agent's response to a purge. It deletes the data afterwards.
const PURGE_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_RESPONSE_BYTES: usize = 64 << 10;

/// Handles `GET /tepui/v1/volumes?service=&framework=` and `DELETE /tepui/v1/volumes?agent=&id=`.
pub(crate) async fn handle(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let RoutedRequest { parts, client, .. } = request;
    // Only the leader has the agents' reports.
    app.redirect_if_follower(&parts).await?;
    if parts.method == Method::DELETE {
        return handle_delete(&app, &parts).await;
    }
    respond::check_method(&parts.method, "GET")?;
    let service = param(&parts, "service").map(|it| format!("/{}", it.trim_matches('/')));
    let framework = param(&parts, "framework");
    let view = app.authorized_view(&client).await?;
    let options = ResponseOptions::from_request(&parts);
    let render = move || {
        let reports = &app.tables_cache.usages;
        let rows = volumes::list(&view, reports, service.as_deref(), framework.as_deref());
        options.json(json!({ "volumes": rows }).to_string())
    };
    Ok(run_blocking(render).await)
}

pub(super) fn param(parts: &Parts, name: &str) -> Option<String> {
    query_param(parts.uri.query(), name).filter(|it| !it.is_empty())
}

async fn handle_delete(app: &AppContext, parts: &Parts) -> Result<Response, HttpRejection> {
    // The route admits readers.
    let principal = app.admit(Realm::ReadWrite, &parts.headers)?;
    let client = ClientIdentity::new(principal, &parts.extensions);
    let (Some(agent), Some(id)) = (param(parts, "agent"), param(parts, "id")) else {
        let message = "expected the query 'agent=AGENT_ID&id=VOLUME_ID'\n";
        return Err(ApiError::bad_request(message).into());
    };
    let audit = PendingAuditRecord::new(&client, format!("PURGE volume {id} on agent {agent}"));
    let result = purge(app, &client, &AgentId::from(agent.as_str()), &id).await;
    audit.finish(result.as_ref().copied().map_err(|it| it.message.trim_end()));
    result?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Purges the released volumes with this ID that the client can see. There are several only if
/// different roles or principals chose the same ID.
async fn purge(
    app: &AppContext,
    client: &ClientIdentity,
    agent: &AgentId,
    id: &str,
) -> Result<(), ApiError> {
    let (snapshot, report) = (
        app.snapshot().await?,
        app.tables_cache.usages.volumes(agent),
    );
    let not_found = |text: String| ApiError::new(StatusCode::NOT_FOUND, text);
    let record = snapshot.state().agent(agent);
    let record = record.ok_or_else(|| not_found(format!("agent: {agent} is unknown\n")))?;
    let mut found = AgentVolumes::new(record, report.as_deref());
    {
        let view = app.authorized_view(client).await?;
        let is_match = |it: &_| volumes::is_visible(&view, it);
        found.existing.retain(|it| it.id == id && is_match(it));
        (found.released).retain(|it| it.volume.id == id && is_match(&it.volume));
    }
    if found.released.is_empty() {
        return Err(if found.existing.is_empty() {
            not_found(format!(
                "id: agent {agent} has no released volume {id}, or is disconnected\n"
            ))
        } else {
            ApiError::new(
                StatusCode::CONFLICT,
                format!("volume {id} is not released: delete its service or instance first\n"),
            )
        });
    }
    for released in &found.released {
        authorize_destroy(app, client, &released.volume)?;
    }
    for released in &found.released {
        let request = request_purge(app, client, agent, &released.key);
        let timed_out = format!("agent {agent} did not confirm the purge in time\n");
        let result = tokio::time::timeout(PURGE_TIMEOUT, request).await;
        result.map_err(|_| ApiError::new(StatusCode::GATEWAY_TIMEOUT, timed_out))??;
    }
    Ok(())
}

pub(super) fn authorize_destroy(
    app: &AppContext,
    client: &ClientIdentity,
    volume: &VolumeInfo,
) -> Result<(), ApiError> {
    let owner = match app.rules().teams() {
        Some(teams) => teams.team_of_role(&volume.role).map(unix_user),
        None => volume.principal.clone(),
    };
    authorize(app, client, Action::DestroyVolumes, owner.as_deref())
        .map_err(|refusal| ApiError::new(StatusCode::FORBIDDEN, refusal.to_string()))
}

async fn request_purge(
    app: &AppContext,
    client: &ClientIdentity,
    agent: &AgentId,
    key: &str,
) -> Result<(), ApiError> {
    let path = format!("{PURGE_ROUTE}?key={}", percent_encode(key));
    let (status, reason) = post_to_agent(app, client, agent, &path).await?;
    let status = match status {
        200 => return Ok(()),
        404 => StatusCode::NOT_FOUND,
        _ => StatusCode::BAD_GATEWAY,
    };
    Err(ApiError::new(status, format!("agent {agent}: {reason}")))
}

/// Sends a POST request without a body over an agent's link, and returns the status and the text.
pub(super) async fn post_to_agent(
    app: &AppContext,
    client: &ClientIdentity,
    agent: &AgentId,
    path: &str,
) -> Result<(u32, String), ApiError> {
    let _permit = app.session_slot(client)?;
    let principal = client.principal.as_ref();
    let fetch = Fetch {
        path: format!("/{path}"),
        principal: principal.map_or(String::new(), ToString::to_string),
        ..Fetch::default()
    };
    let relay = &app.agent_relay;
    let response = relay.post(&app.dispatcher, agent, fetch, Body::empty());
    let (head, body) = response.await?;
    let body = axum::body::to_bytes(body, MAX_RESPONSE_BYTES).await;
    let text = String::from_utf8_lossy(&body.unwrap_or_default()).into_owned();
    Ok((head.status, text))
}
