//! Read-only JSON endpoints. They are meant for GET but, as in Mesos, accept any method.

use super::{authorization, context::ApiContext};
use crate::render::{containers::ContainerFilter, state};
use axum::response::Response;
use http::StatusCode;
use serde_json::{Value, json};
use std::sync::Arc;
use tepui_service::{
    auth::acls::Action,
    http::{
        body::HttpRejection,
        common_endpoints::run_blocking,
        respond::{self, ResponseOptions},
        routing::{self, RoutedRequest},
    },
};

/// Serves `/containerizer/debug`. The list of pending operations is always empty.
pub(super) async fn handle_containerizer_debug(
    _: Arc<ApiContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    Ok(ResponseOptions::from_request(&request.parts).json(json!({"pending": []}).to_string()))
}

/// Serves `/containers`.
pub(super) async fn handle_containers(
    app: Arc<ApiContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let parts = &request.parts;
    let parameter =
        |name: &str| routing::query_param(parts.uri.query(), name).filter(|it| !it.is_empty());
    let filter = ContainerFilter {
        container_id: parameter("container_id"),
        framework_id: parameter("framework_id"),
        executor_id: parameter("executor_id"),
    };
    if filter.executor_id.is_some() && filter.framework_id.is_none() {
        let reason = "expecting 'framework_id' together with 'executor_id' in the query\n";
        return Err(Box::new(respond::bad_request(reason)));
    }
    let view = app
        .authorized_view(&request.client, &[Action::ViewContainers])
        .await?;
    let containers = app.containers(&view, &filter).await;
    let containers: Value = containers.iter().map(|it| it.to_json()).collect();
    Ok(ResponseOptions::from_request(parts).json(containers.to_string()))
}

/// Serves `/monitor/statistics`.
pub(super) async fn handle_statistics(
    app: Arc<ApiContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let view = app
        .authorized_view(&request.client, &[Action::ViewContainers])
        .await?;
    let containers = app.containers(&view, &ContainerFilter::default()).await;
    let containers: Value = containers
        .iter()
        .filter_map(|it| it.to_statistics_json())
        .collect();
    Ok(ResponseOptions::from_request(&request.parts).json(containers.to_string()))
}

/// Serves `/tepui/v1/usage/samples?container=ID`, from which the master builds a task's series.
pub(super) async fn handle_usage_samples(
    app: Arc<ApiContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let Some(container) = routing::query_param(request.parts.uri.query(), "container") else {
        return Err(Box::new(respond::bad_request(
            "expecting 'container=ID' in the query\n",
        )));
    };
    let view = app
        .authorized_view(&request.client, &[Action::ViewTasks])
        .await?;
    let mut tasks = view.frameworks.iter().flat_map(|it| &it.tasks);
    if !tasks.any(|it| it.task.container_id == container) {
        let reason = format!("no task on this agent has the container {container:?}\n");
        return Err(Box::new(respond::text(StatusCode::NOT_FOUND, reason)));
    }
    let json = app
        .usage_history
        .to_json(&container, app.settings.flags.usage_interval);
    Ok(ResponseOptions::from_request(&request.parts).json(json.to_string()))
}

/// Serves `/state`.
pub(super) async fn handle_state(
    app: Arc<ApiContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let (mut view, options) = (
        app.view().await?,
        ResponseOptions::from_request(&request.parts),
    );
    // Serializing and compressing a thousand tasks is too slow for an async worker.
    let render = move || {
        let (used, client) = (state::used_resources(&view), &request.client);
        let actions = [Action::ViewTasks, Action::ViewExecutors];
        authorization::filter_view(&app, client, &mut view, &actions);
        let mut state = state::state_json(&view, &used, &app.metadata());
        authorization::filter_state_json(&app, client, &mut state);
        options.json(state.to_string())
    };
    Ok(run_blocking(render).await)
}
