//! The endpoints that are read with GET.

use crate::{
    api::{
        context::{AppContext, mark_stale, no_leader_response},
        stale::StaleSnapshot,
    },
    render::{agents, frameworks, maintenance, roles, state, tasks},
    view::{View, authorization::AuthorizedView},
};
use axum::response::Response;
use http::request::Parts;
use std::sync::Arc;
use tepui_server::{
    access::ClientIdentity,
    body::HttpRejection,
    common_endpoints::run_blocking,
    proto::json,
    respond::{self, ResponseOptions},
    routing::{self, RoutedRequest},
};

/// What a read is answered from.
enum ReadSource {
    /// This master leads.
    Leader,
    /// It does not, and the client takes what it has all the same.
    Stale(Arc<StaleSnapshot<View>>, AuthorizedView),
}

impl ReadSource {
    /// # Errors
    /// Who asks has to ask the leader.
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

    /// Answers with the JSON that `write` makes: that of a large cluster takes a while to write, and
    /// to compress.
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
        // Shared by those alone who see the same.
        let cache_key = format!(
            "{path}?{query} {options:?} {:?}",
            view.approver.restricted_principal()
        );
        let response = snapshot.response(cache_key, move || options.json(render(&view)));
        Ok(mark_stale(response.await))
    }
}

/// Answers with the JSON that `write` makes of what the leader sees, as far as the client may.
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

/// `/agents` and `/slaves`: both names are in use.
pub(crate) async fn agents(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let agent_id = routing::query_param(request.parts.uri.query(), "slave_id");
    let render = move |view: &AuthorizedView| agents::render_slaves(view, agent_id.as_deref());
    serve_json(&app, &request.parts, &request.client, render).await
}

/// `/frameworks`.
pub(crate) async fn frameworks(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let framework_id = routing::query_param(request.parts.uri.query(), "framework_id");
    let render =
        move |view: &AuthorizedView| frameworks::render_frameworks(view, framework_id.as_deref());
    serve_json(&app, &request.parts, &request.client, render).await
}

/// `/maintenance/status`.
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

/// `/redirect`: to the leader.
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

/// `/roles`.
pub(crate) async fn roles(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    serve_json(&app, &request.parts, &request.client, roles::render_roles).await
}

/// `/state`.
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

/// `/state-summary`.
pub(crate) async fn state_summary(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let source = ReadSource::select(&app, &request.parts, &request.client).await?;
    let identity = app.identity();
    let render = move |view: &AuthorizedView| state::render_state_summary(view, &identity);
    source
        .respond(&app, &request.parts, &request.client, render)
        .await
}

/// `/tasks`.
pub(crate) async fn tasks(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let parameter = |name| routing::query_param(request.parts.uri.query(), name);
    // Mesos takes what it cannot read for what was not said.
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
