//! The endpoints that are read with GET.

use crate::{
    api::{
        context::{App, mark_stale, no_leader},
        stale::Past,
    },
    render::{agents, frameworks, maintenance, roles, state, tasks},
    view::{View, authorization::Seen},
};
use axum::response::Response;
use http::request::Parts;
use std::sync::Arc;
use tepui_server::{
    access::Client,
    body::Refusal,
    proto::json,
    respond::{self, Shape},
    routing::{self, Request},
    common_endpoints::disk,
};

/// What a read is answered from.
enum Source {
    /// This master leads.
    Present,
    /// It does not, and the client takes what it has all the same.
    Past(Arc<Past<View>>, Seen),
}

impl Source {
    /// # Errors
    /// Who asks has to ask the leader.
    async fn find(app: &App, parts: &Parts, client: &Client) -> Result<Source, Refusal> {
        if let Some((past, view)) = app.stale(&parts.uri, &parts.headers).await {
            return Ok(Source::Past(past, Seen::new(view, app.sight(client))));
        }
        app.elsewhere(parts).await?;
        Ok(Source::Present)
    }

    /// Answers with the JSON that `write` makes: that of a large cluster takes a while to write, and
    /// to compress.
    async fn show(
        self,
        app: &App,
        parts: &Parts,
        client: &Client,
        write: impl FnOnce(&Seen) -> String + Send + 'static,
    ) -> Result<Response, Refusal> {
        let Source::Past(past, seen) = self else {
            return show_present(app, parts, client, write).await;
        };
        let (path, query) = (parts.uri.path(), parts.uri.query().unwrap_or_default());
        let shape = Shape::of(parts);
        // Shared by those alone who see the same.
        let request = format!("{path}?{query} {shape:?} {:?}", seen.sight.of());
        let answer = past.answer(request, move || shape.json(write(&seen)));
        Ok(mark_stale(answer.await))
    }
}

/// Answers with the JSON that `write` makes of what the leader sees, as far as the client may.
pub(crate) async fn show_present(
    app: &App,
    parts: &Parts,
    client: &Client,
    write: impl FnOnce(&Seen) -> String + Send + 'static,
) -> Result<Response, Refusal> {
    let shape = Shape::of(parts);
    let seen = app.see(client).await?;
    Ok(disk(move || shape.json(write(&seen))).await)
}

async fn show(
    app: &App,
    parts: &Parts,
    client: &Client,
    write: impl FnOnce(&Seen) -> String + Send + 'static,
) -> Result<Response, Refusal> {
    let source = Source::find(app, parts, client).await?;
    source.show(app, parts, client, write).await
}

/// `/agents` and `/slaves`: both names are in use.
pub(crate) async fn agents(app: Arc<App>, request: Request) -> Result<Response, Refusal> {
    let only = routing::parameter(request.parts.uri.query(), "slave_id");
    let write = move |seen: &Seen| agents::slaves(seen, only.as_deref());
    show(&app, &request.parts, &request.client, write).await
}

/// `/frameworks`.
pub(crate) async fn frameworks(app: Arc<App>, request: Request) -> Result<Response, Refusal> {
    let only = routing::parameter(request.parts.uri.query(), "framework_id");
    let write = move |seen: &Seen| frameworks::frameworks(seen, only.as_deref());
    show(&app, &request.parts, &request.client, write).await
}

/// `/maintenance/status`.
pub(crate) async fn maintenance_status(
    app: Arc<App>,
    request: Request,
) -> Result<Response, Refusal> {
    let source = Source::find(&app, &request.parts, &request.client).await?;
    respond::check_method(&request.parts.method, "GET")?;
    let write = |seen: &Seen| json::encode(&maintenance::status(seen));
    source
        .show(&app, &request.parts, &request.client, write)
        .await
}

/// `/redirect`: to the leader.
pub(crate) async fn redirect(app: Arc<App>, request: Request) -> Result<Response, Refusal> {
    Ok(match app.leader() {
        _ if !request.rest.is_empty() => respond::not_found(),
        Some(leader) => respond::redirect(&format!("//{leader}")),
        None => no_leader(),
    })
}

/// `/roles`.
pub(crate) async fn roles(app: Arc<App>, request: Request) -> Result<Response, Refusal> {
    show(&app, &request.parts, &request.client, roles::roles).await
}

/// `/state`.
pub(crate) async fn state(app: Arc<App>, request: Request) -> Result<Response, Refusal> {
    let source = Source::find(&app, &request.parts, &request.client).await?;
    let identity = app.identity();
    let write = move |seen: &Seen| state::state(seen, &identity);
    source
        .show(&app, &request.parts, &request.client, write)
        .await
}

/// `/state-summary`.
pub(crate) async fn state_summary(app: Arc<App>, request: Request) -> Result<Response, Refusal> {
    let source = Source::find(&app, &request.parts, &request.client).await?;
    let identity = app.identity();
    let write = move |seen: &Seen| state::summary(seen, &identity);
    source
        .show(&app, &request.parts, &request.client, write)
        .await
}

/// `/tasks`.
pub(crate) async fn tasks(app: Arc<App>, request: Request) -> Result<Response, Refusal> {
    let parameter = |name| routing::parameter(request.parts.uri.query(), name);
    // Mesos takes what it cannot read for what was not said.
    let number = |name| -> Option<usize> { parameter(name)?.parse().ok() };
    let query = tasks::Query {
        offset: number("offset").unwrap_or(0),
        limit: number("limit"),
        ascending: parameter("order").as_deref() == Some("asc"),
        framework_id: parameter("framework_id"),
        task_id: parameter("task_id"),
    };
    let write = move |seen: &Seen| tasks::tasks(seen, &query);
    show(&app, &request.parts, &request.client, write).await
}
