//! The endpoints that are read with GET. As Mesos', they take any method.

use super::{context::App, authorization};
use crate::render::{containers::Filter, state};
use axum::response::Response;
use serde_json::{Value, json};
use std::sync::Arc;
use tepui_server::{
    auth::acls::Action,
    body::Refusal,
    respond::{self, Shape},
    routing::{self, Request},
    common_endpoints::disk,
};

/// `/containerizer/debug`: nothing is ever pending.
pub(super) async fn containerizer_debug(
    _: Arc<App>,
    request: Request,
) -> Result<Response, Refusal> {
    Ok(Shape::of(&request.parts).json(json!({"pending": []}).to_string()))
}

/// `/containers`.
pub(super) async fn containers(app: Arc<App>, request: Request) -> Result<Response, Refusal> {
    let parts = &request.parts;
    let parameter =
        |name: &str| routing::parameter(parts.uri.query(), name).filter(|it| !it.is_empty());
    let filter = Filter {
        container_id: parameter("container_id"),
        framework_id: parameter("framework_id"),
        executor_id: parameter("executor_id"),
    };
    if filter.executor_id.is_some() && filter.framework_id.is_none() {
        let reason = "expecting 'framework_id' beside 'executor_id' in the query\n";
        return Err(Box::new(respond::bad_request(reason)));
    }
    let view = app.see(&request.client, &[Action::ViewContainers]).await?;
    let all = app.containers(&view, &filter).await;
    let all: Value = all.iter().map(|it| it.json()).collect();
    Ok(Shape::of(parts).json(all.to_string()))
}

/// `/monitor/statistics`.
pub(super) async fn statistics(app: Arc<App>, request: Request) -> Result<Response, Refusal> {
    let view = app.see(&request.client, &[Action::ViewContainers]).await?;
    let all = app.containers(&view, &Filter::default()).await;
    let all: Value = all.iter().filter_map(|it| it.statistics()).collect();
    Ok(Shape::of(&request.parts).json(all.to_string()))
}

/// `/state`.
pub(super) async fn state(app: Arc<App>, request: Request) -> Result<Response, Refusal> {
    let (mut view, shape) = (app.view().await?, Shape::of(&request.parts));
    // A thousand tasks take a while to write, and to compress.
    let work = move || {
        let (used, client) = (state::used(&view), &request.client);
        let kinds = [Action::ViewTasks, Action::ViewExecutors];
        authorization::limit(&app, client, &mut view, &kinds);
        let mut state = state::state(&view, &used, &app.about());
        authorization::limit_state(&app, client, &mut state);
        shape.json(state.to_string())
    };
    Ok(disk(work).await)
}
