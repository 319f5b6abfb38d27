//! The agent's HTTP API: the Mesos endpoints and the operator API.
//!
//! Handlers request a snapshot of the state from the state machine thread and do all other work
//! themselves, so that a slow client or an unresponsive Docker engine delays no other request.

pub(crate) mod archive;
mod authorization;
mod container_access;
mod container_calls;
pub(crate) mod context;
mod executors;
mod get_handlers;
pub(crate) mod metrics;
mod operator;
mod output;
mod output_interleaved;
mod process_io;
mod reconfigure;
mod results;
mod search;
mod v0;
mod volume_backups;
mod volume_copies;
mod volumes;

use axum::{Router, extract, response::Response};
use context::ApiContext;
use http::StatusCode;
use std::sync::Arc;
use tepui_service::{
    auth::{
        Realm::{ReadOnly, ReadWrite},
        acls::Action::*,
    },
    http::{
        body::HttpRejection,
        common_endpoints::{self, STATE_VIEW_ACTIONS},
        respond,
        routing::{Route, RouteTable, RoutedRequest},
    },
    security::access::{
        RequiredPermission::{self, Endpoint, PerObject},
        RouteAccess::{Public, Restricted},
    },
};

/// Virtual path of the agent's log under `/files`.
pub(crate) const LOG_VIRTUAL_PATH: &str = "/slave/log";
/// The optional first segment of every path.
const ACTORS: &[&str] = &["slave(1)", "slave%281%29"];
const OUTPUT_PERMISSION: RequiredPermission = PerObject(&[AccessSandboxes]);

/// Returns the route table: the Mesos endpoints and the Tepui-specific ones.
fn routes() -> RouteTable<ApiContext> {
    let mut routes = common_endpoints::routes();
    routes.extend([
        // Permissions are checked per call, in `authorization`.
        Route::call(
            "api/v1",
            Restricted(ReadWrite, PerObject(&[])),
            operator::handle_call,
        ),
        // Executors have no accounts; the handler authenticates them by token.
        Route::call("api/v1/executor", Public, executors::handle_call),
        // A stub that does nothing, so it needs no authentication.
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
            tepui_workload::results::LIST_ROUTE,
            Restricted(ReadOnly, OUTPUT_PERMISSION),
            results::handle_list,
        ),
        Route::read(
            tepui_workload::results::TAR_ROUTE,
            Restricted(ReadOnly, OUTPUT_PERMISSION),
            results::handle_tar,
        ),
        Route::read(
            "tepui/v1/runs",
            Restricted(ReadOnly, OUTPUT_PERMISSION),
            search::handle_runs,
        ),
        Route::read(
            "tepui/v1/usage/samples",
            Restricted(ReadOnly, PerObject(&[ViewFrameworks, ViewTasks])),
            get_handlers::handle_usage_samples,
        ),
        // These handlers refuse every request that does not come from a master.
        Route::call(
            tepui_service::links::RECONFIGURE_ROUTE,
            Public,
            reconfigure::handle,
        ),
        Route::call(
            tepui_protocol::ARCHIVE_CHECK_ROUTE,
            Public,
            archive::handle_check,
        ),
        Route::call(
            tepui_protocol::volumes::BACKUP_ROUTE,
            Public,
            volume_backups::handle,
        ),
        Route::call(
            tepui_protocol::volumes::PURGE_ROUTE,
            Public,
            volumes::handle_purge,
        ),
        Route::call(
            tepui_protocol::volumes::SEND_ROUTE,
            Public,
            volume_copies::handle_send,
        ),
        Route::call(
            tepui_protocol::volumes::RECEIVE_ROUTE,
            Public,
            volume_copies::handle_receive,
        ),
    ]);
    RouteTable::new(ACTORS, routes)
}

/// Builds the HTTP router.
pub(crate) fn router(app: Arc<ApiContext>) -> Router {
    // Executors have no accounts. The handler decides what their tokens allow.
    let operator_api = Route::call("api/v1", Public, operator::handle_call);
    let executor_api = Route::call("api/v1/executor", Public, executors::handle_call);
    let firewall = &app.settings.flags.firewall_rules;
    let token_routes = RouteTable::new(ACTORS, vec![operator_api, executor_api]);
    let token_routes = Arc::new(token_routes.with_firewall(firewall, &[]));
    let routes = Arc::new(routes().with_firewall(firewall, &[]));
    routes.warn_about_unknown_disabled_paths();
    let v0 = v0::V0Api::start(app.clone());
    Router::new().fallback(move |mut request: extract::Request| {
        let is_v0 = tepui_libprocess::is_message(&request);
        if !is_v0 {
            v0.strip_private_actor(request.uri_mut());
        }
        let v0 = is_v0.then(|| v0.clone());
        let has_token = container_access::token_container(&app, request.headers()).is_some();
        let routes = if has_token && request.uri().path().contains("api/v1") {
            token_routes.clone()
        } else {
            routes.clone()
        };
        let app = app.clone();
        async move {
            match v0 {
                Some(v0) => v0.handle(request).await,
                None => routes.dispatch(app, request).await,
            }
        }
    })
}

/// Responds with 501: resource providers are not implemented.
async fn handle_resource_provider(
    _: Arc<ApiContext>,
    _: RoutedRequest,
) -> Result<Response, HttpRejection> {
    Ok(respond::text(
        StatusCode::NOT_IMPLEMENTED,
        "resource providers are not supported by this agent yet\n",
    ))
}
