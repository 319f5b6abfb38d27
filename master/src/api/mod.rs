//! The one port: gRPC to its services, everything else by its route, as Mesos has them.

mod audit_names;
mod agent_proxy;
pub(crate) mod context;
mod alerts;
mod listing;
mod explain;
pub(crate) mod forward;
pub(crate) mod grpc;
mod web_ui;
pub(crate) mod usage;
pub(crate) mod members;
mod metrics;
mod operator;
mod operator_stream;
mod get_handlers;
mod scheduler_grpc;
mod scheduler_http;
pub(crate) mod stale;
mod state_http;
mod state_service;
mod state_snapshot;
pub(crate) mod role_rate_limit;
mod post_handlers;

use context::App;
use axum::{Router, extract::Request, response::Response};
use http::header;
use std::sync::Arc;
use tepui_server::{
    access::{
        Access::{self, Open, To},
        Needs::{self, Each, Nothing, Whole},
    },
    auth::{
        Realm::{Frameworks, ReadOnly, ReadWrite},
        acls::Action::*,
    },
    routing::{Route, Routes},
    common_endpoints::{self, SEEN},
};
use tower::ServiceExt;

/// What frameworks do with offers.
const OFFERS: Needs = Each(&[
    RegisterFrameworks,
    RunTasks,
    ReserveResources,
    UnreserveResources,
    CreateVolumes,
    DestroyVolumes,
    ResizeVolumes,
]);
/// What agents show through their masters.
const AFAR: Needs = Each(&[
    AccessSandboxes,
    AccessMesosLogs,
    ViewContainers,
    ViewFlags,
    GetEndpoints,
]);
const SCHEDULE: Needs = Each(&[GetMaintenanceSchedules, UpdateMaintenanceSchedules]);
const MANAGE: Access = To(ReadWrite, Whole(ManageMasters));

/// The port, as Mesos has it and with what is our own.
fn routes() -> Routes<App> {
    let mut routes = common_endpoints::routes();
    routes.extend(tepui_server::web_ui::routes());
    routes.extend([
        Route::read("agents", To(ReadOnly, Each(&[ViewRoles])), get_handlers::agents),
        Route::read("allocator/explain", To(ReadOnly, SEEN), explain::http),
        // Its calls say what they need: `operator`.
        Route::call("api/v1", To(ReadWrite, Each(&[])), operator::http),
        Route::call(
            "api/v1/scheduler",
            To(Frameworks, OFFERS),
            scheduler_http::call,
        ),
        Route::call(
            "create-volumes",
            To(ReadWrite, Each(&[CreateVolumes])),
            post_handlers::create_volumes,
        ),
        Route::call(
            "destroy-volumes",
            To(ReadWrite, Each(&[DestroyVolumes])),
            post_handlers::destroy_volumes,
        ),
        Route::read("frameworks", To(ReadOnly, SEEN), get_handlers::frameworks),
        Route::call(
            "machine/down",
            To(ReadWrite, Each(&[StartMaintenances])),
            post_handlers::machine_down,
        ),
        Route::call(
            "machine/up",
            To(ReadWrite, Each(&[StopMaintenances])),
            post_handlers::machine_up,
        ),
        Route::call(
            "maintenance/schedule",
            To(ReadWrite, SCHEDULE),
            post_handlers::maintenance_schedule,
        ),
        Route::read(
            "maintenance/status",
            To(ReadOnly, Each(&[GetMaintenanceStatuses])),
            get_handlers::maintenance_status,
        ),
        Route::call(
            "quota",
            To(ReadWrite, Each(&[GetQuotas, UpdateQuotas])),
            post_handlers::quota,
        ),
        Route::call("redirect", Open, get_handlers::redirect),
        Route::call(
            "reserve",
            To(ReadWrite, Each(&[ReserveResources])),
            post_handlers::reserve,
        ),
        Route::read("roles", To(ReadOnly, Each(&[ViewRoles])), get_handlers::roles),
        Route::read("slaves", To(ReadOnly, Each(&[ViewRoles])), get_handlers::agents),
        Route::read("state", To(ReadOnly, SEEN), get_handlers::state),
        Route::read("state-summary", To(ReadOnly, SEEN), get_handlers::state_summary),
        Route::read("tasks", To(ReadOnly, SEEN), get_handlers::tasks),
        Route::call(
            "teardown",
            To(ReadWrite, Each(&[TeardownFrameworks])),
            post_handlers::teardown,
        ),
        Route::call("tepui/v1/agents", To(ReadOnly, AFAR), agent_proxy::read),
        Route::call(
            "tepui/v1/backup",
            To(ReadWrite, Whole(BackupState)),
            members::backup,
        ),
        Route::call(
            "tepui/v1/kill",
            To(ReadWrite, Each(&[TeardownFrameworks])),
            post_handlers::kill,
        ),
        Route::call("tepui/v1/fit", To(ReadOnly, Nothing), listing::room),
        Route::call("tepui/v1/history", To(ReadOnly, SEEN), listing::history),
        Route::call("tepui/v1/list", To(ReadOnly, SEEN), listing::list),
        Route::call("tepui/v1/map", To(ReadOnly, Nothing), listing::fullness),
        Route::call("tepui/v1/masters", To(ReadOnly, Nothing), members::list),
        Route::call("tepui/v1/masters/add", MANAGE, members::add),
        Route::call("tepui/v1/masters/remove", MANAGE, members::remove),
        Route::call("tepui/v1/masters/transfer", MANAGE, members::transfer),
        Route::call("tepui/v1/masters/upgrade", MANAGE, members::upgrade),
        Route::call("tepui/v1/overview", To(ReadOnly, SEEN), listing::cluster),
        Route::call("tepui/v1/panic", MANAGE, post_handlers::panic),
        Route::call("tepui/v1/search", To(ReadOnly, SEEN), listing::find),
        Route::call(
            "tepui/v1/state",
            To(Frameworks, Whole(UseVariables)),
            state_http::call,
        ),
        Route::call("tepui/v1/series", To(ReadOnly, Nothing), usage::series),
        Route::call("tepui/v1/usage", To(ReadOnly, SEEN), usage::usage),
        Route::call(
            "unreserve",
            To(ReadWrite, Each(&[UnreserveResources])),
            post_handlers::unreserve,
        ),
        Route::call(
            "weights",
            To(ReadWrite, Each(&[ViewRoles, UpdateWeights])),
            post_handlers::weights,
        ),
    ]);
    Routes::new(&["master"], routes)
}

/// The router of the port.
pub(crate) fn router(app: Arc<App>, grpc: Router) -> Router {
    let routes = Arc::new(routes());
    Router::new().fallback(move |request: Request| {
        let (app, grpc, routes) = (app.clone(), grpc.clone(), routes.clone());
        async move {
            let is_grpc = request
                .headers()
                .get(header::CONTENT_TYPE)
                .is_some_and(|it| it.as_bytes().starts_with(b"application/grpc"));
            if is_grpc {
                // Its error type has no values.
                return grpc
                    .oneshot(request)
                    .await
                    .unwrap_or_else(|never| match never {});
            }
            let then = |request| answer(app.clone(), &routes, request);
            tepui_server::web_ui::answer(&*app, request, then).await
        }
    })
}

async fn answer(app: Arc<App>, routes: &Routes<App>, request: Request) -> Response {
    let entered = routes.enter(&app, request).and_then(|entered| {
        web_ui::check_write(&app, entered.path(), &entered.request.parts)?;
        Ok(entered)
    });
    match entered {
        Ok(entered) => forward::answer(app, entered).await,
        Err(refusal) => *refusal,
    }
}
