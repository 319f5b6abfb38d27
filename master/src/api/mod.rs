//! The handlers of the master's client port, which also serves the agent links. gRPC requests go to
//! the gRPC services; all other requests are routed by path, as in Mesos.

mod accounting;
mod agent_call_acls;
mod agent_calls;
pub(crate) mod agent_directories;
mod agent_frames;
mod agent_links;
pub(crate) mod agent_monitor;
mod agent_proxy;
mod alerts;
pub(crate) mod archive;
mod audit_names;
mod autoscaler;
pub(crate) mod certificates;
mod cluster_ca;
pub(crate) mod context;
mod dcos;
mod discovery_alerts;
mod drain;
pub(crate) mod endpoint_hub;
mod endpoints;
mod exec;
mod explain;
pub(crate) mod forward;
pub(crate) mod gateway;
mod get_handlers;
pub(crate) mod grpc;
pub(crate) mod host_clocks;
mod host_reports;
mod host_servers;
pub(crate) mod hosts;
mod legacy_link;
mod listing;
mod manual;
pub(crate) mod members;
mod metrics;
mod networks;
mod operator;
mod operator_stream;
mod post_handlers;
mod reconfigure;
mod routes;
mod scheduler_grpc;
mod scheduler_http;
pub(crate) mod service_addresses;
pub(crate) mod shares;
mod sharing;
mod slow_event;
pub(crate) mod sso;
pub(crate) mod stale;
mod state_http;
mod state_service;
mod state_snapshot;
mod state_watchers;
mod team_changes;
pub(crate) mod team_disks;
mod team_property;
pub(crate) mod teams;
mod traffic;
pub(crate) mod usage;
mod v0;
pub(crate) mod v0_counters;
mod volume_copies;
mod volumes;
mod web_ui;

use axum::{Router, extract::Request, response::Response};
use context::AppContext;
use http::header;
use std::sync::Arc;
use tepui_service::{
    auth::{
        Realm::{self, Frameworks, ReadOnly, ReadWrite},
        acls::Action::*,
    },
    http::{
        common_endpoints::{self, STATE_VIEW_ACTIONS},
        routing::{Route, RouteTable},
    },
    security::{
        access::{
            RequiredPermission::{self, Global, Nothing, PerObject},
            RouteAccess::{self, Public, Restricted},
        },
        accounts,
        teams::Revocation,
    },
};
use tower::ServiceExt;

/// The actions that a framework performs by subscribing and accepting offers.
const SCHEDULER_ACTIONS: RequiredPermission = PerObject(&[
    RegisterFrameworks,
    RunTasks,
    ReserveResources,
    UnreserveResources,
    CreateVolumes,
    DestroyVolumes,
    ResizeVolumes,
]);
/// The actions that guard the agent endpoints proxied by the master.
const AGENT_PROXY_ACTIONS: RequiredPermission = PerObject(&[
    AccessSandboxes,
    AccessMesosLogs,
    ViewContainers,
    ViewFlags,
    GetEndpoints,
]);
/// `agent_call_acls` authorizes each call separately.
const AGENT_CALL_ACCESS: RouteAccess = Restricted(ReadWrite, PerObject(&[]));
const GATEWAY_ACCESS: RouteAccess = Restricted(ReadOnly, PerObject(&[ViewFrameworks]));
const MAINTENANCE_SCHEDULE_ACTIONS: RequiredPermission =
    PerObject(&[GetMaintenanceSchedules, UpdateMaintenanceSchedules]);
const MANAGE_MASTERS_ACCESS: RouteAccess = Restricted(ReadWrite, Global(ManageMasters));

/// Routes that are the same endpoint, for `--firewall_rules`.
const SYNONYMS: [[&str; 2]; 2] = [["agent", "slave"], ["agents", "slaves"]];
/// The clients' gRPC services, each with the HTTP endpoint that `--firewall_rules` disables it with,
/// and its realm.
const GRPC_ENDPOINTS: [(&str, &str, Realm); 3] = [
    ("/tepui.operator.v1.Operator/", "/api/v1", ReadWrite),
    (
        "/tepui.scheduler.v1.Scheduler/",
        "/api/v1/scheduler",
        Frameworks,
    ),
    ("/tepui.state.v1.State/", "/tepui/v1/state", Frameworks),
];

/// Returns the route table: the Mesos endpoints and the Tepui-specific ones.
fn routes() -> RouteTable<AppContext> {
    let mut routes = common_endpoints::routes();
    routes.extend(tepui_service::web_ui::routes());
    routes.extend(dcos::routes());
    routes.extend([
        Route::call("agent", AGENT_CALL_ACCESS, agent_calls::handle_call),
        Route::read(
            "agents",
            Restricted(ReadOnly, PerObject(&[ViewRoles])),
            get_handlers::agents,
        ),
        Route::read(
            "allocator/explain",
            Restricted(ReadOnly, STATE_VIEW_ACTIONS),
            explain::handle_http,
        ),
        // `operator` authorizes each call separately.
        Route::call(
            "api/v1",
            Restricted(ReadWrite, PerObject(&[])),
            operator::handle_http,
        ),
        Route::call(
            "api/v1/scheduler",
            Restricted(Frameworks, SCHEDULER_ACTIONS),
            scheduler_http::handle_call,
        ),
        Route::call(
            "create-volumes",
            Restricted(ReadWrite, PerObject(&[CreateVolumes])),
            post_handlers::create_volumes,
        ),
        Route::call(
            "destroy-volumes",
            Restricted(ReadWrite, PerObject(&[DestroyVolumes])),
            post_handlers::destroy_volumes,
        ),
        Route::read(
            "frameworks",
            Restricted(ReadOnly, STATE_VIEW_ACTIONS),
            get_handlers::frameworks,
        ),
        Route::call(
            "machine/down",
            Restricted(ReadWrite, PerObject(&[StartMaintenances])),
            post_handlers::machine_down,
        ),
        Route::call(
            "machine/up",
            Restricted(ReadWrite, PerObject(&[StopMaintenances])),
            post_handlers::machine_up,
        ),
        Route::call(
            "maintenance/schedule",
            Restricted(ReadWrite, MAINTENANCE_SCHEDULE_ACTIONS),
            post_handlers::maintenance_schedule,
        ),
        Route::read(
            "maintenance/status",
            Restricted(ReadOnly, PerObject(&[GetMaintenanceStatuses])),
            get_handlers::maintenance_status,
        ),
        Route::call("manual", Public, manual::handle),
        Route::call(
            "quota",
            Restricted(ReadWrite, PerObject(&[GetQuotas, UpdateQuotas])),
            post_handlers::quota,
        ),
        Route::call("redirect", Public, get_handlers::redirect),
        Route::call(
            "reserve",
            Restricted(ReadWrite, PerObject(&[ReserveResources])),
            post_handlers::reserve,
        ),
        Route::read(
            "roles",
            Restricted(ReadOnly, PerObject(&[ViewRoles])),
            get_handlers::roles,
        ),
        Route::call("service", GATEWAY_ACCESS, gateway::handle_service),
        Route::call("slave", AGENT_CALL_ACCESS, agent_calls::handle_call),
        Route::read(
            "slaves",
            Restricted(ReadOnly, PerObject(&[ViewRoles])),
            get_handlers::agents,
        ),
        Route::read(
            "state",
            Restricted(ReadOnly, STATE_VIEW_ACTIONS),
            get_handlers::state,
        ),
        Route::read(
            "state-summary",
            Restricted(ReadOnly, STATE_VIEW_ACTIONS),
            get_handlers::state_summary,
        ),
        Route::read(
            "tasks",
            Restricted(ReadOnly, STATE_VIEW_ACTIONS),
            get_handlers::tasks,
        ),
        Route::call(
            "teardown",
            Restricted(ReadWrite, PerObject(&[TeardownFrameworks])),
            post_handlers::teardown,
        ),
        Route::call(
            "tepui/v1/accounting",
            Restricted(ReadOnly, PerObject(&[ViewFrameworks, ViewTasks, ViewRoles])),
            accounting::handle,
        ),
        Route::call(
            "tepui/v1/agents",
            Restricted(ReadOnly, AGENT_PROXY_ACTIONS),
            agent_proxy::handle_proxy,
        ),
        Route::call(
            "tepui/v1/archive",
            Restricted(ReadOnly, Nothing),
            archive::handle_status,
        ),
        Route::call(
            "tepui/v1/archive/check",
            MANAGE_MASTERS_ACCESS,
            archive::check::handle,
        ),
        Route::call(
            "tepui/v1/archive/logs",
            Restricted(ReadOnly, PerObject(&[AccessSandboxes])),
            archive::logs::handle_list,
        ),
        Route::call(
            "tepui/v1/archive/update",
            MANAGE_MASTERS_ACCESS,
            archive::handle_update,
        ),
        Route::call(
            "tepui/v1/autoscaler",
            Restricted(ReadOnly, PerObject(&[ViewFrameworks, ViewTasks])),
            autoscaler::handle,
        ),
        Route::call(
            "tepui/v1/backup",
            Restricted(ReadWrite, Global(BackupState)),
            members::handle_backup,
        ),
        Route::call(
            "tepui/v1/claims",
            Restricted(ReadOnly, PerObject(&[ViewFrameworks, ViewRoles])),
            sharing::handle_claims,
        ),
        Route::call(
            "tepui/v1/demand",
            Restricted(ReadOnly, PerObject(&[ViewFrameworks, ViewRoles])),
            sharing::handle_demand,
        ),
        Route::call(
            "tepui/v1/drain",
            Restricted(ReadWrite, PerObject(&[DrainAgents, MarkAgentsGone])),
            post_handlers::drain_gracefully,
        ),
        Route::call(
            "tepui/v1/drain/plan",
            Restricted(ReadOnly, STATE_VIEW_ACTIONS),
            listing::handle_drain_plan,
        ),
        Route::call(
            "tepui/v1/endpoints",
            Restricted(ReadOnly, STATE_VIEW_ACTIONS),
            endpoints::handle,
        ),
        Route::call("tepui/v1/exec", AGENT_CALL_ACCESS, exec::handle),
        Route::call(
            "tepui/v1/kill",
            Restricted(ReadWrite, PerObject(&[TeardownFrameworks])),
            post_handlers::kill_task,
        ),
        Route::call(
            "tepui/v1/fit",
            Restricted(ReadOnly, Nothing),
            listing::handle_fit,
        ),
        Route::call("tepui/v1/gateway", GATEWAY_ACCESS, gateway::handle_list),
        Route::call(
            "tepui/v1/history",
            Restricted(ReadOnly, STATE_VIEW_ACTIONS),
            listing::handle_history,
        ),
        Route::call(
            "tepui/v1/hosts",
            Restricted(ReadOnly, Global(ViewFlags)),
            hosts::handle_list,
        ),
        Route::call("tepui/v1/hosts/ca", Public, cluster_ca::handle),
        // A host authenticates with its token or its secret, which are in the body.
        Route::call("tepui/v1/hosts/join", Public, hosts::handle_join),
        Route::call("tepui/v1/hosts/renew", Public, hosts::handle_renew),
        Route::call(
            "tepui/v1/hosts/nodes",
            Restricted(ReadWrite, Global(MarkAgentsGone)),
            hosts::handle_nodes,
        ),
        Route::call(
            "tepui/v1/hosts/restart",
            MANAGE_MASTERS_ACCESS,
            hosts::handle_restart,
        ),
        Route::call(
            "tepui/v1/hosts/settings",
            MANAGE_MASTERS_ACCESS,
            hosts::handle_settings,
        ),
        Route::call(
            "tepui/v1/hosts/update",
            MANAGE_MASTERS_ACCESS,
            hosts::handle_update,
        ),
        Route::call(
            "tepui/v1/list",
            Restricted(ReadOnly, STATE_VIEW_ACTIONS),
            listing::handle_list,
        ),
        Route::call(
            "tepui/v1/map",
            Restricted(ReadOnly, Nothing),
            listing::handle_heatmap,
        ),
        Route::call(
            "tepui/v1/masters",
            Restricted(ReadOnly, Nothing),
            members::handle_list,
        ),
        Route::call(
            "tepui/v1/masters/add",
            MANAGE_MASTERS_ACCESS,
            members::handle_add,
        ),
        Route::call(
            "tepui/v1/masters/remove",
            MANAGE_MASTERS_ACCESS,
            members::handle_remove,
        ),
        Route::call(
            "tepui/v1/masters/transfer",
            MANAGE_MASTERS_ACCESS,
            members::handle_transfer,
        ),
        Route::call(
            "tepui/v1/masters/upgrade",
            MANAGE_MASTERS_ACCESS,
            members::handle_upgrade,
        ),
        Route::call(
            "tepui/v1/certificates",
            Restricted(ReadOnly, Nothing),
            certificates::handle_list,
        ),
        Route::call(
            "tepui/v1/certificates/acme",
            MANAGE_MASTERS_ACCESS,
            certificates::handle_acme,
        ),
        Route::call(
            "tepui/v1/certificates/bundle",
            Restricted(ReadOnly, Nothing),
            certificates::handle_bundle,
        ),
        Route::call(
            "tepui/v1/certificates/update",
            Restricted(ReadWrite, Nothing),
            certificates::handle_update,
        ),
        Route::call(
            "tepui/v1/networks",
            Restricted(ReadOnly, Nothing),
            networks::handle_get,
        ),
        Route::call(
            "tepui/v1/networks/update",
            MANAGE_MASTERS_ACCESS,
            networks::handle_update,
        ),
        Route::call(
            "tepui/v1/overview",
            Restricted(ReadOnly, STATE_VIEW_ACTIONS),
            listing::handle_overview,
        ),
        Route::call(
            "tepui/v1/panic",
            MANAGE_MASTERS_ACCESS,
            post_handlers::inject_panic,
        ),
        Route::call(
            "tepui/v1/preemption",
            Restricted(ReadOnly, PerObject(&[ViewRoles])),
            sharing::handle_get_preemption,
        ),
        Route::call(
            "tepui/v1/preemption/update",
            MANAGE_MASTERS_ACCESS,
            sharing::handle_update_preemption,
        ),
        Route::call(
            "tepui/v1/reconfigure",
            MANAGE_MASTERS_ACCESS,
            reconfigure::handle,
        ),
        Route::call(
            "tepui/v1/routes",
            Restricted(ReadOnly, STATE_VIEW_ACTIONS),
            routes::handle,
        ),
        Route::call(
            "tepui/v1/traffic",
            Restricted(ReadOnly, STATE_VIEW_ACTIONS),
            traffic::handle,
        ),
        Route::call(
            "tepui/v1/search",
            Restricted(ReadOnly, STATE_VIEW_ACTIONS),
            listing::handle_search,
        ),
        Route::call("tepui/v1/sso/finish", Public, sso::handle_finish),
        Route::call("tepui/v1/sso/start", Public, sso::handle_start),
        Route::call(
            "tepui/v1/state",
            Restricted(Frameworks, Global(UseVariables)),
            state_http::handle_call,
        ),
        Route::call(
            "tepui/v1/series",
            Restricted(ReadOnly, Nothing),
            usage::handle_series,
        ),
        Route::read(
            "tepui/v1/shares",
            Restricted(ReadOnly, PerObject(&[ViewRoles])),
            shares::handle_get,
        ),
        // The handlers and the directory decide who may see and change what.
        Route::call(
            "tepui/v1/teams",
            Restricted(ReadOnly, PerObject(&[])),
            teams::handle_get,
        ),
        Route::call(
            "tepui/v1/teams/copy",
            Restricted(Frameworks, PerObject(&[])),
            teams::handle_copy,
        ),
        Route::call(
            "tepui/v1/teams/plan",
            MANAGE_MASTERS_ACCESS,
            teams::handle_plan,
        ),
        Route::call(
            "tepui/v1/teams/property",
            MANAGE_MASTERS_ACCESS,
            team_property::handle,
        ),
        Route::call(
            "tepui/v1/teams/update",
            Restricted(ReadWrite, PerObject(&[])),
            teams::handle_update,
        ),
        // Only the framework's own principal may open its tunnel.
        Route::call(
            tepui_service::tunnel::ROUTE,
            Restricted(Frameworks, Nothing),
            gateway::tunnels::handle_open,
        ),
        Route::call(
            "tepui/v1/usage",
            Restricted(ReadOnly, STATE_VIEW_ACTIONS),
            usage::handle_usage,
        ),
        Route::call(
            "tepui/v1/usage/series",
            Restricted(ReadOnly, STATE_VIEW_ACTIONS),
            usage::handle_usage_series,
        ),
        // The handler admits only writers to a DELETE.
        Route::call(
            "tepui/v1/volumes",
            Restricted(
                ReadOnly,
                PerObject(&[ViewFrameworks, ViewRoles, DestroyVolumes]),
            ),
            volumes::handle,
        ),
        // The handler admits only writers to a change.
        Route::call(
            "tepui/v1/archive/uploads",
            Restricted(ReadOnly, PerObject(&[AccessSandboxes, RunTasks])),
            archive::uploads::handle,
        ),
        // The handler admits only writers to a POST or a DELETE.
        Route::call(
            "tepui/v1/volumes/backups",
            Restricted(ReadOnly, PerObject(&[AccessSandboxes, DestroyVolumes])),
            archive::volumes::handle,
        ),
        Route::call(
            "tepui/v1/volumes/copy",
            Restricted(
                ReadWrite,
                PerObject(&[ViewFrameworks, ViewRoles, DestroyVolumes]),
            ),
            volume_copies::handle,
        ),
        Route::call(
            "unreserve",
            Restricted(ReadWrite, PerObject(&[UnreserveResources])),
            post_handlers::unreserve,
        ),
        Route::call(
            "weights",
            Restricted(ReadWrite, PerObject(&[ViewRoles, UpdateWeights])),
            post_handlers::weights,
        ),
    ]);
    RouteTable::new(&["master"], routes)
}

/// Builds the router for the client port.
pub(crate) fn router(app: Arc<AppContext>, grpc: Router) -> Router {
    let routes = Arc::new(routes().with_firewall(&app.settings.flags.firewall_rules, &SYNONYMS));
    routes.warn_about_unknown_disabled_paths();
    let v0 = v0::V0Api::new(app.clone());
    Router::new().fallback(move |request: Request| {
        let (app, grpc, routes) = (app.clone(), grpc.clone(), routes.clone());
        let v0 = tepui_libprocess::is_message(&request).then(|| v0.clone());
        async move {
            if let Some(v0) = v0 {
                return v0.handle(request).await;
            }
            let is_grpc = request
                .headers()
                .get(header::CONTENT_TYPE)
                .is_some_and(|it| it.as_bytes().starts_with(b"application/grpc"));
            if is_grpc {
                let path = request.uri().path();
                let service = GRPC_ENDPOINTS.iter().find(|it| path.starts_with(it.0));
                if let Some((_, endpoint, _)) = service
                    && let Err(error) = routes.check_enabled(endpoint)
                {
                    return self::grpc::to_grpc_status(error).into_http();
                }
                let revocation = service.filter(|_| !path.ends_with("/Call")).map(|it| {
                    let accounts = &app.settings.authenticator;
                    let principal = accounts::identify(&accounts.current(), request.headers());
                    Revocation::new(accounts, principal, it.2)
                });
                // The router's error type is `Infallible`.
                let Ok(response) = grpc.oneshot(request).await;
                // A status in the headers refuses the call.
                return match revocation.filter(|_| !response.headers().contains_key("grpc-status"))
                {
                    Some(revocation) => revocation.guard(response),
                    None => response,
                };
            }
            let next = |request| handle_http_request(app.clone(), &routes, request);
            tepui_service::web_ui::handle_with_session(&*app, request, next).await
        }
    })
}

async fn handle_http_request(
    app: Arc<AppContext>,
    routes: &RouteTable<AppContext>,
    mut request: Request,
) -> Response {
    if let Some(uri) = gateway::paths::resolve_alias(request.method(), request.uri()) {
        *request.uri_mut() = uri;
        request.extensions_mut().insert(forward::LeaderOnly);
    }
    let is_for_service = gateway::paths::is_service_path(request.uri().path());
    let admitted = routes.admit(&app, request).and_then(|admitted| {
        web_ui::check_request_allowed(&app, admitted.path(), &admitted.request.parts)?;
        Ok(admitted)
    });
    match admitted {
        Ok(admitted) => {
            // Only clients that can fail over send this header.
            let can_fail_over = admitted
                .request
                .parts
                .headers
                .contains_key(context::WAIT_HEADER);
            let mut response = forward::handle_or_forward(app.clone(), admitted).await;
            // Only with its own CA does a cluster know that clients can verify these addresses.
            if can_fail_over
                && !hosts::current(&app).is_unused()
                && response.status().is_success()
                && let Some(masters) = app.masters_header()
            {
                response
                    .headers_mut()
                    .insert(context::MASTERS_HEADER, masters);
            }
            response
        }
        Err(mut rejection) => {
            if is_for_service {
                gateway::mark_denied(&mut rejection);
            }
            *rejection
        }
    }
}
