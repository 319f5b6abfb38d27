//! What every service answers, whatever else it does: health, version, flags, metrics, logging and
//! files, at [`routes`] and as calls of operators.

use crate::{
    access::{
        Access::{self, Open, To},
        Client, Doorkeeper, Needs,
        Needs::{Each, Endpoint, Whole},
        permit, refuse,
    },
    background_pool, audit,
    body::Refusal,
    api_error::Failure,
    files::{self, Files, Part},
    flags::value,
    logging, metrics, csrf, prometheus,
    proto::mesos::v1,
    respond::{self, Shape},
    routing::{self, Request, Route},
    system, version,
};
use axum::response::Response;
use http::{StatusCode, request::Parts};
use serde_json::json;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tepui_auth::{
    Realm::{ReadOnly, ReadWrite},
    acls::{Action, Forbidden},
};
use tokio::sync::Semaphore;

/// What is asked of a service for that.
pub trait Service: Doorkeeper + Send + Sync + 'static {
    /// Every flag that has a value.
    fn flags(&self) -> &BTreeMap<String, String>;

    /// What it shows of its disk.
    fn files(&self) -> &Files;

    /// Whether a client may see what is below a virtual path of [`Service::files`].
    fn permit_file(
        &self,
        client: &Client,
        path: &str,
    ) -> impl Future<Output = Result<(), Forbidden>> + Send;

    /// Every metric, by name.
    fn metrics(&self) -> impl Future<Output = Result<BTreeMap<String, f64>, Failure>> + Send;
}

/// Where it answers them.
pub fn routes<S: Service>() -> Vec<Route<S>> {
    vec![
        Route::read("files/browse", FILES, |service, request| {
            files(service, request, Files::browse)
        }),
        Route::read("files/debug", To(ReadOnly, Endpoint), debug_files),
        Route::read("files/download", FILES, |service, request| {
            files(service, request, Files::download)
        }),
        Route::read("files/read", FILES, |service, request| {
            files(service, request, Files::read_text)
        }),
        Route::read("flags", To(ReadOnly, Whole(Action::ViewFlags)), flags),
        Route::call("health", Open, health),
        Route::call("logging/toggle", To(ReadWrite, Endpoint), toggle_logging),
        Route::call(
            "metrics",
            To(ReadOnly, Each(&[Action::GetEndpoints])),
            for_prometheus,
        ),
        Route::read("metrics/snapshot", To(ReadOnly, Endpoint), snapshot),
        Route::read("system/stats.json", Open, stats),
        Route::read("version", Open, version),
    ]
}

/// What `/state`, and whatever else shows a cluster or a part of it, leaves out.
pub const SEEN: Needs = Each(&[
    Action::ViewFrameworks,
    Action::ViewTasks,
    Action::ViewExecutors,
    Action::ViewRoles,
    Action::ViewFlags,
]);

/// The path in the query says whose they are.
const FILES: Access = To(
    ReadOnly,
    Each(&[Action::AccessSandboxes, Action::AccessMesosLogs]),
);

/// What the disk has for a query.
type Serve = fn(&Files, Option<&str>, &Shape) -> Result<Response, files::Error>;

async fn files<S: Service>(
    service: Arc<S>,
    request: Request,
    serve: Serve,
) -> Result<Response, Refusal> {
    let parts = request.parts;
    respond::check_method(&parts.method, "GET")?;
    let path = routing::parameter(parts.uri.query(), "path").unwrap_or_default();
    permit_file(&*service, &request.client, &path).await?;
    let (files, shape) = (service.files().clone(), Shape::of(&parts));
    let served = disk(move || serve(&files, parts.uri.query(), &shape)).await;
    served.map_err(|error| Box::new(error.response()))
}

/// Whether a client may see a file, with a line in the audit log when it may not.
async fn permit_file(service: &impl Service, client: &Client, path: &str) -> Result<(), Failure> {
    let permitted = service.permit_file(client, path).await;
    permitted.map_err(|forbidden| refuse(client, format_args!("READ of {path}"), &forbidden))
}

async fn debug_files<S: Service>(service: Arc<S>, request: Request) -> Result<Response, Refusal> {
    respond::check_method(&request.parts.method, "GET")?;
    let shape = Shape::of(&request.parts);
    let served = service.files().debug(None, &shape);
    served.map_err(|error| Box::new(error.response()))
}

async fn flags<S: Service>(service: Arc<S>, request: Request) -> Result<Response, Refusal> {
    let flags = json!({ "flags": service.flags() });
    Ok(Shape::of(&request.parts).json(flags.to_string()))
}

async fn health<S: Service>(_: Arc<S>, _: Request) -> Result<Response, Refusal> {
    Ok(respond::empty(StatusCode::OK))
}

async fn toggle_logging<S: Service>(_: Arc<S>, request: Request) -> Result<Response, Refusal> {
    csrf::refuse_links(&request.parts.headers)?;
    let query = request.parts.uri.query();
    let what = format_args!("/logging/toggle?{}", query.unwrap_or_default());
    audit::record(&request.client, what, Ok(()));
    match logging::toggle(query) {
        Ok(text) => Ok(respond::text(StatusCode::OK, text)),
        Err(unclear) => Err(Failure::bad_request(unclear.to_string()).into()),
    }
}

async fn snapshot<S: Service>(service: Arc<S>, request: Request) -> Result<Response, Refusal> {
    let Parts { uri, .. } = &request.parts;
    if let Some(timeout) = routing::parameter(uri.query(), "timeout") {
        value::parse_duration(&timeout)
            .map_err(|problem| Failure::bad_request(format!("timeout: {problem}")))?;
    }
    let shape = Shape::of(&request.parts);
    Ok(shape.json(metrics::json(&service.metrics().await?)))
}

/// The same for Prometheus, and for whom that is for.
async fn for_prometheus<S: Service>(
    service: Arc<S>,
    request: Request,
) -> Result<Response, Refusal> {
    let Request {
        parts,
        rest,
        client,
        ..
    } = request;
    if !rest.is_empty() {
        return Ok(respond::not_found());
    }
    respond::check_method(&parts.method, "GET")?;
    let (action, path) = (Action::GetEndpoints, "/metrics/snapshot");
    permit(&*service, &client, action, Some(path))
        .map_err(|forbidden| refuse(&client, "GET /metrics", &forbidden))?;
    let (metrics, shape) = (service.metrics().await?, Shape::of(&parts));
    let write = move || shape.body(prometheus::CONTENT_TYPE, prometheus::text(&metrics).into());
    Ok(disk(write).await)
}

async fn stats<S: Service>(_: Arc<S>, request: Request) -> Result<Response, Refusal> {
    Ok(Shape::of(&request.parts).json(system::stats()))
}

async fn version<S: Service>(_: Arc<S>, request: Request) -> Result<Response, Refusal> {
    Ok(Shape::of(&request.parts).json(version::json()))
}

/// Pieces of such work at a time. Each makes an answer that may be large, from the state of a whole
/// cluster; the others wait with little in their hands.
const AT_WORK: usize = 16;
static TURNS: Semaphore = Semaphore::const_new(AT_WORK);

/// Runs what reads the disk, or works long, where that delays nobody.
///
/// # Panics
/// When `work` does.
pub async fn disk<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    // Never closed.
    let turn = TURNS.acquire().await.ok();
    let work = move || {
        let done = work();
        drop(turn);
        done
    };
    match background_pool::spawn(work).await {
        Ok(result) => result,
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}

/// What GET_FLAGS answers.
pub fn get_flags(service: &impl Service) -> Vec<v1::Flag> {
    let flags = service.flags().iter();
    flags
        .map(|(name, value)| v1::Flag {
            name: name.clone(),
            value: Some(value.clone()),
        })
        .collect()
}

/// What GET_METRICS answers: the same as `/metrics/snapshot`, and to the same clients.
///
/// # Errors
/// 403, or the service cannot count at the moment.
pub async fn get_metrics(
    service: &impl Service,
    client: &Client,
) -> Result<Vec<v1::Metric>, Failure> {
    let (action, path) = (Action::GetEndpoints, "/metrics/snapshot");
    permit(service, client, action, Some(path))
        .map_err(|forbidden| refuse(client, "GET_METRICS", &forbidden))?;
    let metrics = service.metrics().await?.into_iter();
    Ok(metrics
        .map(|(name, value)| v1::Metric {
            name,
            value: Some(value),
        })
        .collect())
}

/// Does what SET_LOGGING_LEVEL says.
///
/// # Errors
/// 400 for a time that is none.
pub fn set_logging_level(
    client: &Client,
    level: u32,
    duration: &v1::DurationInfo,
) -> Result<(), Failure> {
    let period = u64::try_from(duration.nanoseconds)
        .map_err(|_| Failure::bad_request("'set_logging_level.duration' is negative"))?;
    audit::record(client, format_args!("SET_LOGGING_LEVEL {level}"), Ok(()));
    logging::raise(level, Duration::from_nanos(period));
    Ok(())
}

/// What LIST_FILES answers.
///
/// # Errors
/// With the status of Mesos.
pub async fn list_files(
    service: &impl Service,
    client: &Client,
    path: String,
) -> Result<Vec<v1::FileInfo>, Failure> {
    permit_file(service, client, &path).await?;
    let files = service.files().clone();
    Ok(disk(move || files.list(&path)).await?)
}

/// What READ_FILE answers; as much as there may be in one answer without a `length`.
///
/// # Errors
/// With the status of Mesos.
pub async fn read_file(
    service: &impl Service,
    client: &Client,
    path: String,
    offset: u64,
    length: Option<u64>,
) -> Result<Part, Failure> {
    permit_file(service, client, &path).await?;
    let files = service.files().clone();
    let length = length.unwrap_or(files::MAX_READ).min(files::MAX_READ);
    Ok(disk(move || files.read(&path, offset, length)).await?)
}

impl From<files::Error> for Failure {
    fn from(error: files::Error) -> Failure {
        Failure::new(error.status(), error.to_string())
    }
}
