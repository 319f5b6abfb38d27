//! The agent's port: Mesos' endpoints and the operator API.
//!
//! Every handler asks the machine's thread for a copy of what it knows and does the rest here,
//! so that a slow client, or an engine that does not answer, delays nobody else.

pub(crate) mod context;
mod executors;
mod output_interleaved;
pub(crate) mod metrics;
mod operator;
mod output;
mod get_handlers;
mod search;
mod authorization;

use context::App;
use axum::{Router, extract, response::Response};
use http::StatusCode;
use std::sync::Arc;
use tepui_server::{
    access::{
        Access::{Open, To},
        Needs::{self, Each, Endpoint},
    },
    auth::{
        Realm::{ReadOnly, ReadWrite},
        acls::Action::*,
    },
    body::Refusal,
    respond,
    routing::{Request, Route, Routes},
    common_endpoints::{self, SEEN},
};

/// Where the agent's log is below `/files`.
pub(crate) const LOG: &str = "/slave/log";
const OUTPUT: Needs = Each(&[AccessSandboxes]);

/// The port, as Mesos has it and with what is our own.
fn routes() -> Routes<App> {
    let mut routes = common_endpoints::routes();
    routes.extend([
        // Its calls say what they need: `sight`.
        Route::call("api/v1", To(ReadWrite, Each(&[])), operator::http),
        // Executors have no accounts: they prove themselves otherwise.
        Route::call("api/v1/executor", Open, executors::http),
        // It knows nobody, and does nothing.
        Route::call("api/v1/resource_provider", Open, resource_provider),
        Route::read(
            "containerizer/debug",
            To(ReadOnly, Endpoint),
            get_handlers::containerizer_debug,
        ),
        Route::read("containers", To(ReadOnly, Endpoint), get_handlers::containers),
        Route::read(
            "monitor/statistics",
            To(ReadOnly, Endpoint),
            get_handlers::statistics,
        ),
        Route::read("state", To(ReadOnly, SEEN), get_handlers::state),
        Route::read("tepui/v1/output", To(ReadOnly, OUTPUT), output::read),
        Route::read("tepui/v1/output/at", To(ReadOnly, OUTPUT), search::at),
        Route::read("tepui/v1/output/reader", To(ReadOnly, OUTPUT), output::hold),
        Route::read(
            "tepui/v1/output/search",
            To(ReadOnly, OUTPUT),
            search::search,
        ),
        Route::read("tepui/v1/runs", To(ReadOnly, OUTPUT), search::runs),
    ]);
    Routes::new(&["slave(1)", "slave%281%29"], routes)
}

/// The router of the port.
pub(crate) fn router(app: Arc<App>) -> Router {
    let routes = Arc::new(routes());
    Router::new().fallback(move |request: extract::Request| {
        let (app, routes) = (app.clone(), routes.clone());
        async move { routes.answer(app, request).await }
    })
}

/// 501: there are none yet.
async fn resource_provider(_: Arc<App>, _: Request) -> Result<Response, Refusal> {
    Ok(respond::text(
        StatusCode::NOT_IMPLEMENTED,
        "resource providers are not supported by this agent yet\n",
    ))
}
