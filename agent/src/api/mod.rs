//! The agent's port: Mesos' endpoints and the operator API.
//!
//! Every handler asks the machine's thread for a copy of what it knows and does the rest here,
//! so that a slow client, or an engine that does not answer, delays nobody else.

mod authorization;
pub(crate) mod context;
mod executors;
mod get_handlers;
pub(crate) mod metrics;
mod operator;
mod output;
mod output_interleaved;
mod search;

use axum::{Router, extract, response::Response};
use context::ApiContext;
use http::StatusCode;
use std::sync::Arc;
use tepui_server::{
    access::{
        RequiredPermission::{self, Endpoint, PerObject},
        RouteAccess::{Public, Restricted},
    },
    auth::{
        Realm::{ReadOnly, ReadWrite},
        acls::Action::*,
    },
    body::HttpRejection,
    common_endpoints::{self, STATE_VIEW_ACTIONS},
    respond,
    routing::{Route, RouteTable, RoutedRequest},
};

/// Where the agent's log is below `/files`.
pub(crate) const LOG_VIRTUAL_PATH: &str = "/slave/log";
const OUTPUT_PERMISSION: RequiredPermission = PerObject(&[AccessSandboxes]);

/// The port, as Mesos has it and with what is our own.
fn routes() -> RouteTable<ApiContext> {
    let mut routes = common_endpoints::routes();
    routes.extend([
        // Its calls say what they need: `sight`.
        Route::call(
            "api/v1",
            Restricted(ReadWrite, PerObject(&[])),
            operator::handle_call,
        ),
        // Executors have no accounts: they prove themselves otherwise.
        Route::call("api/v1/executor", Public, executors::handle_call),
        // It knows nobody, and does nothing.
        Route::call("api/v1/resource_provider", Public, handle_resource_provider),
        Route::read(
            "containerizer/debug",
            Restricted(ReadOnly, Endpoint),
            get_handlers::handle_containerizer_debug,
        ),
        Route::read(
            "containers",
            Restricted(ReadOnly, Endpoint),
            get_handlers::handle_containers,
        ),
        Route::read(
            "monitor/statistics",
            Restricted(ReadOnly, Endpoint),
            get_handlers::handle_statistics,
        ),
        Route::read(
            "state",
            Restricted(ReadOnly, STATE_VIEW_ACTIONS),
            get_handlers::handle_state,
        ),
        Route::read(
            "tepui/v1/output",
            Restricted(ReadOnly, OUTPUT_PERMISSION),
            output::handle_read,
        ),
        Route::read(
            "tepui/v1/output/at",
            Restricted(ReadOnly, OUTPUT_PERMISSION),
            search::handle_position_at,
        ),
        Route::read(
            "tepui/v1/output/reader",
            Restricted(ReadOnly, OUTPUT_PERMISSION),
            output::handle_reader_lease,
        ),
        Route::read(
            "tepui/v1/output/search",
            Restricted(ReadOnly, OUTPUT_PERMISSION),
            search::handle_search,
        ),
        Route::read(
            "tepui/v1/runs",
            Restricted(ReadOnly, OUTPUT_PERMISSION),
            search::handle_runs,
        ),
    ]);
    RouteTable::new(&["slave(1)", "slave%281%29"], routes)
}

/// The router of the port.
pub(crate) fn router(app: Arc<ApiContext>) -> Router {
    let routes = Arc::new(routes());
    Router::new().fallback(move |request: extract::Request| {
        let (app, routes) = (app.clone(), routes.clone());
        async move { routes.dispatch(app, request).await }
    })
}

/// 501: there are none yet.
async fn handle_resource_provider(
    _: Arc<ApiContext>,
    _: RoutedRequest,
) -> Result<Response, HttpRejection> {
    Ok(respond::text(
        StatusCode::NOT_IMPLEMENTED,
        "resource providers are not supported by this agent yet\n",
    ))
}
