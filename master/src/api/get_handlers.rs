//! Handlers of the read-only (GET) endpoints.

use crate::{
    api::{
        context::{AppContext, mark_stale, no_leader_response},
        stale::StaleSnapshot,
    },
    render::{agents, frameworks, maintenance, roles, state, tasks},
};
use axum::response::Response;
use http::request::Parts;
use std::sync::Arc;
use tepui_master_query::view::{View, authorization::AuthorizedView};
use tepui_service::{
    http::{
        body::HttpRejection,
        common_endpoints::run_blocking,
        respond::{self, ResponseOptions},
        routing::{self, RoutedRequest},
    },
    proto::json,
    security::access::ClientIdentity,
};

/// The state from which a read is served.
enum ReadSource {
    /// The current view of this master, which is the leader.
    Leader,
    /// A follower's possibly stale state, which the client has opted in to.
    Stale(Arc<StaleSnapshot<View>>, AuthorizedView),
}

impl ReadSource {
    /// Selects the state from which to serve the request.
    ///
    /// # Errors
    /// This master is not the leader and the client does not accept stale reads: a redirect, or 503
    /// if no leader is known.
    async fn select(
        app: &AppContext,
        parts: &Parts,
        client: &ClientIdentity,
    ) -> Result<ReadSource, HttpRejection> {
        if let Some((snapshot, stale_view)) = app.stale_view(&parts.uri, &parts.headers).await {
            return Ok(ReadSource::Stale(
                snapshot,
                AuthorizedView::new(stale_view, app.approver(client)),
            ));
        }
        app.redirect_if_follower(parts).await?;
        Ok(ReadSource::Leader)
    }

    /// Responds with the JSON that `render` produces. This runs on a blocking thread, because
    /// serializing and compressing the state of a large cluster is slow.
    async fn respond(
        self,
        app: &AppContext,
        parts: &Parts,
        client: &ClientIdentity,
        render: impl FnOnce(&AuthorizedView) -> String + Send + 'static,
    ) -> Result<Response, HttpRejection> {
        let ReadSource::Stale(snapshot, view) = self else {
            return respond_as_leader(app, parts, client, render).await;
        };
        let (path, query) = (parts.uri.path(), parts.uri.query().unwrap_or_default());
        let options = ResponseOptions::from_request(parts);
        // The key includes the principal, so only clients with the same permissions share a
        // response.
        let cache_key = format!(
            "{path}?{query} {options:?} {:?}",
            view.approver.restricted_principal()
        );
        let response = snapshot.response(cache_key, move || options.json(render(&view)));
        Ok(mark_stale(response.await))
    }
}

/// Responds with the JSON that `render` produces from the leader's view, filtered by the client's
/// permissions.
pub(crate) async fn respond_as_leader(
    app: &AppContext,
    parts: &Parts,
    client: &ClientIdentity,
    render: impl FnOnce(&AuthorizedView) -> String + Send + 'static,
) -> Result<Response, HttpRejection> {
    let options = ResponseOptions::from_request(parts);
    let view = app.authorized_view(client).await?;
    Ok(run_blocking(move || options.json(render(&view))).await)
}

async fn serve_json(
    app: &AppContext,
    parts: &Parts,
    client: &ClientIdentity,
    render: impl FnOnce(&AuthorizedView) -> String + Send + 'static,
) -> Result<Response, HttpRejection> {
    let source = ReadSource::select(app, parts, client).await?;
    source.respond(app, parts, client, render).await
}

/// Handles `/agents` and its alias `/slaves`.
pub(crate) async fn agents(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let agent_id = routing::query_param(request.parts.uri.query(), "slave_id");
    let render = move |view: &AuthorizedView| agents::render_slaves(view, agent_id.as_deref());
    serve_json(&app, &request.parts, &request.client, render).await
}

/// Handles `/frameworks`.
pub(crate) async fn frameworks(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let framework_id = routing::query_param(request.parts.uri.query(), "framework_id");
    let render =
        move |view: &AuthorizedView| frameworks::render_frameworks(view, framework_id.as_deref());
    serve_json(&app, &request.parts, &request.client, render).await
}

/// Handles `/maintenance/status`.
pub(crate) async fn maintenance_status(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let source = ReadSource::select(&app, &request.parts, &request.client).await?;
    respond::check_method(&request.parts.method, "GET")?;
    let render = |view: &AuthorizedView| json::encode(&maintenance::get_status(view));
    source
        .respond(&app, &request.parts, &request.client, render)
        .await
}

/// Handles `/redirect`, which redirects to the leader.
pub(crate) async fn redirect(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    Ok(match app.leader() {
        _ if !request.subpath.is_empty() => respond::not_found(),
        Some(leader) => respond::redirect(&format!("//{leader}")),
        None => no_leader_response(),
    })
}

/// Handles `/roles`.
pub(crate) async fn roles(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    serve_json(&app, &request.parts, &request.client, roles::render_roles).await
}

/// Handles `/state`.
pub(crate) async fn state(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let source = ReadSource::select(&app, &request.parts, &request.client).await?;
    let identity = app.identity();
    let render = move |view: &AuthorizedView| state::render_state(view, &identity);
    source
        .respond(&app, &request.parts, &request.client, render)
        .await
}

/// Handles `/state-summary`.
pub(crate) async fn state_summary(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let source = ReadSource::select(&app, &request.parts, &request.client).await?;
    let mut identity = app.identity();
    if identity.cluster.is_none() {
        identity.cluster = super::dcos::default_cluster_name(&app, &request.parts);
    }
    let render = move |view: &AuthorizedView| state::render_state_summary(view, &identity);
    source
        .respond(&app, &request.parts, &request.client, render)
        .await
}

/// Handles `/tasks`.
pub(crate) async fn tasks(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let parameter = |name| routing::query_param(request.parts.uri.query(), name);
    // As in Mesos, a parameter that cannot be parsed is ignored.
    let number = |name| -> Option<usize> { parameter(name)?.parse().ok() };
    let query = tasks::TasksQuery {
        offset: number("offset").unwrap_or(0),
        limit: number("limit"),
        ascending: parameter("order").as_deref() == Some("asc"),
        framework_id: parameter("framework_id"),
        task_id: parameter("task_id"),
    };
    let render = move |view: &AuthorizedView| tasks::render_tasks(view, &query);
    serve_json(&app, &request.parts, &request.client, render).await
}
