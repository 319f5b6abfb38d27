//! The handler that changes this agent's attributes and resources for the leading master.

use super::context::ApiContext;
use crate::{
    config::AgentSettings,
    overrides::{Change, Overrides},
};
use anyhow::{Context as _, Result};
use axum::response::Response;
use http::StatusCode;
use parking_lot::Mutex;
use serde_json::json;
use std::sync::Arc;
use tepui_service::{
    http::{
        body::HttpRejection,
        common_endpoints::run_blocking,
        respond::{self, ResponseOptions},
        routing::{RoutedRequest, query_param},
    },
    security::access::ForwardedPrincipal,
};

/// Serves `POST /tepui/v1/reconfigure?change=JSON`, and only over the link to a master, which has
/// authorized it. The agent then restarts within its process. An empty change only returns what
/// is in effect.
pub(super) async fn handle(
    app: Arc<ApiContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let parts = request.parts;
    if parts.extensions.get::<ForwardedPrincipal>().is_none() {
        let text = "agents are changed through the masters: run `tepui agent set`\n";
        return Ok(respond::text(StatusCode::FORBIDDEN, text));
    }
    respond::check_method(&parts.method, "POST")?;
    let change = query_param(parts.uri.query(), "change").unwrap_or_default();
    Ok(
        match run_blocking(move || reconfigure(&app, &change)).await {
            Ok(json) => ResponseOptions::from_request(&parts).json(json),
            Err(error) => respond::bad_request(format!("{error:#}\n")),
        },
    )
}

fn reconfigure(app: &ApiContext, change: &str) -> Result<String> {
    static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
    let settings = &app.settings;
    let restart = settings.restart.as_ref().context(
        "this agent cannot restart itself, because it has --port=0 or runs inside another program",
    )?;
    let change: Change = serde_json::from_str(change)?;
    if change == Change::default() {
        return Ok(describe(settings));
    }
    let _guard = ONE_AT_A_TIME.lock();
    let overrides = Overrides::load(&settings.work_dir, &settings.flags)?.changed(change)?;
    let mut next = settings.with_overrides(Some(overrides))?;
    next.check_reconfiguration()?;
    next.overrides.save(&next.work_dir)?;
    restart.notify_one();
    Ok(describe(&next))
}

fn describe(settings: &AgentSettings) -> String {
    let description = json!({
        "attributes": settings.attributes.to_string(),
        "resources": settings.resources.to_string(),
        "overrides": settings.overrides,
    });
    description.to_string()
}
