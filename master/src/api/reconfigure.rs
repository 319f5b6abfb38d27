//! Handler of `/tepui/v1/reconfigure`, which changes an agent's attributes and resources.

use crate::api::{context::AppContext, volumes::post_to_agent};
use axum::response::Response;
use http::StatusCode;
use std::{sync::Arc, time::Duration};
use tepui_master_machine::model::AgentId;
use tepui_service::{
    http::{
        api_error::ApiError,
        body::{self, HttpRejection},
        respond::{self, ResponseOptions},
        routing::{RoutedRequest, query_param},
    },
    links::RECONFIGURE_ROUTE,
    security::audit::PendingAuditRecord,
    tunnel::percent_encode,
};

const MAX_CHANGE_BYTES: usize = 2 << 10;
const AGENT_TIMEOUT: Duration = Duration::from_secs(30);

/// Handles `POST /tepui/v1/reconfigure?agent=AGENT_ID`. The agent reads and checks the body.
pub(super) async fn handle(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let (parts, client) = (&request.parts, &request.client);
    app.redirect_if_follower(parts).await?;
    respond::check_method(&parts.method, "POST")?;
    let body = body::read(&parts.headers, request.body).await?;
    let change = str::from_utf8(&body).ok();
    let change = change.filter(|it| it.len() <= MAX_CHANGE_BYTES);
    let (Some(agent), Some(change)) = (query_param(parts.uri.query(), "agent"), change) else {
        let message = format!(
            "expected the query 'agent=AGENT_ID', and at most {MAX_CHANGE_BYTES} bytes of JSON"
        );
        return Err(ApiError::bad_request(message).into());
    };
    let audit = PendingAuditRecord::new(client, format!("RECONFIGURE agent {agent:?}: {change:?}"));
    let path = format!("{RECONFIGURE_ROUTE}?change={}", percent_encode(change));
    let agent = AgentId::from(agent.as_str());
    let response = post_to_agent(&app, client, &agent, &path);
    let result = match tokio::time::timeout(AGENT_TIMEOUT, response).await {
        Ok(Ok((200, json))) => Ok(json),
        Ok(Ok((400, reason))) => Err(ApiError::bad_request(reason)),
        Ok(Ok((_, reason))) => Err(ApiError::new(
            StatusCode::BAD_GATEWAY,
            format!("agent {agent} cannot do this; upgrade it if it is older: {reason}"),
        )),
        Ok(Err(error)) => Err(error),
        Err(_) => Err(ApiError::new(
            StatusCode::GATEWAY_TIMEOUT,
            format!("agent {agent} did not respond in time"),
        )),
    };
    audit.finish(
        result
            .as_ref()
            .map(drop)
            .map_err(|it| it.message.trim_end()),
    );
    Ok(ResponseOptions::from_request(parts).json(result?))
}
