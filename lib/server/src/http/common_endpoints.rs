//! Endpoints common to all daemons: health, version, flags, metrics, logging and files. They are
//! served both as HTTP [`routes`] and as operator API calls.

use crate::{
    background_pool,
    flags::value,
    http::{
        api_error::ApiError,
        body::HttpRejection,
        files::{self, AttachedFiles, FileChunk},
        respond::{self, ResponseOptions},
        routing::{self, Route, RoutedRequest},
    },
    observability::{logging, metrics, prometheus, system, version},
    proto::mesos::v1,
    security::{
        access::{
            Authenticator, ClientIdentity, RequiredPermission,
            RequiredPermission::{Endpoint, Global, PerObject},
            RouteAccess::{self, Public, Restricted},
            authorize, deny,
        },
        audit, csrf,
    },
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

/// What a daemon must provide to serve the common endpoints.
pub trait CommonEndpoints: Authenticator + Send + Sync + 'static {
    /// Returns every flag that has a value.
    fn flags(&self) -> &BTreeMap<String, String>;

    /// Returns the files and directories that the daemon exposes.
    fn files(&self) -> &AttachedFiles;

    /// Checks whether `client` may access a virtual path of [`CommonEndpoints::files`].
    fn authorize_file(
        &self,
        client: &ClientIdentity,
        path: &str,
    ) -> impl Future<Output = Result<(), Forbidden>> + Send;

    /// Returns all metrics by name.
    fn metrics(&self) -> impl Future<Output = Result<BTreeMap<String, f64>, ApiError>> + Send;

    /// Adds the metrics that cost too much for `/metrics/snapshot`, which programs poll in loops.
    fn add_scraped_metrics(
        &self,
        _client: &ClientIdentity,
        _metrics: &mut BTreeMap<String, f64>,
    ) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }
}

/// Returns the routes of the common endpoints.
pub fn routes<S: CommonEndpoints>() -> Vec<Route<S>> {
    vec![
        Route::read("files/browse", FILES_ACCESS, |service, request| {
            handle_files(service, request, AttachedFiles::handle_browse)
        }),
        Route::read(
            "files/debug",
            Restricted(ReadOnly, Endpoint),
            handle_files_debug,
        ),
        Route::read("files/download", FILES_ACCESS, |service, request| {
            handle_files(service, request, AttachedFiles::handle_download)
        }),
        Route::read("files/read", FILES_ACCESS, |service, request| {
            handle_files(service, request, AttachedFiles::handle_read)
        }),
        Route::read(
            "flags",
            Restricted(ReadOnly, Global(Action::ViewFlags)),
            handle_flags,
        ),
        Route::call("health", Public, handle_health),
        Route::call(
            "logging/toggle",
            Restricted(ReadWrite, Endpoint),
            handle_logging_toggle,
        ),
        Route::call(
            "metrics",
            Restricted(ReadOnly, PerObject(&[Action::GetEndpoints])),
            handle_prometheus_metrics,
        ),
        Route::read(
            "metrics/snapshot",
            Restricted(ReadOnly, Endpoint),
            handle_metrics_snapshot,
        ),
        Route::read("system/stats.json", Public, handle_system_stats),
        Route::read("version", Public, handle_version),
    ]
}

/// The ACL actions that filter `/state` and other views of the cluster or a part of it.
pub const STATE_VIEW_ACTIONS: RequiredPermission = PerObject(&[
    Action::ViewFrameworks,
    Action::ViewTasks,
    Action::ViewExecutors,
    Action::ViewRoles,
    Action::ViewFlags,
]);

/// Access to `/files`. The `path` query parameter determines which action applies.
const FILES_ACCESS: RouteAccess = Restricted(
    ReadOnly,
    PerObject(&[Action::AccessSandboxes, Action::AccessMesosLogs]),
);

/// Serves a `/files` query from disk.
type FileHandler =
    fn(&AttachedFiles, Option<&str>, &ResponseOptions) -> Result<Response, files::FilesError>;

async fn handle_files<S: CommonEndpoints>(
    service: Arc<S>,
    request: RoutedRequest,
    handler: FileHandler,
) -> Result<Response, HttpRejection> {
    let parts = request.parts;
    respond::check_method(&parts.method, "GET")?;
    let path = routing::query_param(parts.uri.query(), "path").unwrap_or_default();
    check_file_access(&*service, &request.client, &path).await?;
    let (files, options) = (
        service.files().clone(),
        ResponseOptions::from_request(&parts),
    );
    let result = run_blocking(move || handler(&files, parts.uri.query(), &options)).await;
    result.map_err(|error| Box::new(error.to_response()))
}

/// Checks whether `client` may access a file, and records a denial in the audit log.
async fn check_file_access(
    service: &impl CommonEndpoints,
    client: &ClientIdentity,
    path: &str,
) -> Result<(), ApiError> {
    let result = service.authorize_file(client, path).await;
    result.map_err(|forbidden| deny(client, format_args!("READ of {path}"), &forbidden))
}

async fn handle_files_debug<S: CommonEndpoints>(
    service: Arc<S>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    respond::check_method(&request.parts.method, "GET")?;
    let options = ResponseOptions::from_request(&request.parts);
    let result = service.files().handle_debug(None, &options);
    result.map_err(|error| Box::new(error.to_response()))
}

async fn handle_flags<S: CommonEndpoints>(
    service: Arc<S>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let flags = json!({ "flags": service.flags() });
    Ok(ResponseOptions::from_request(&request.parts).json(flags.to_string()))
}

async fn handle_health<S: CommonEndpoints>(
    _: Arc<S>,
    _: RoutedRequest,
) -> Result<Response, HttpRejection> {
    Ok(respond::empty(StatusCode::OK))
}

async fn handle_logging_toggle<S: CommonEndpoints>(
    _: Arc<S>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    csrf::reject_cross_site_navigation(&request.parts.headers)?;
    let query = request.parts.uri.query();
    let action_description = format_args!("/logging/toggle?{}", query.unwrap_or_default());
    audit::record(&request.client, action_description, Ok(()));
    match logging::toggle(query) {
        Ok(text) => Ok(respond::text(StatusCode::OK, text)),
        Err(error) => Err(ApiError::bad_request(error.to_string()).into()),
    }
}

async fn handle_metrics_snapshot<S: CommonEndpoints>(
    service: Arc<S>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let Parts { uri, .. } = &request.parts;
    if let Some(timeout) = routing::query_param(uri.query(), "timeout") {
        value::parse_duration(&timeout)
            .map_err(|error| ApiError::bad_request(format!("timeout: {error}")))?;
    }
    let options = ResponseOptions::from_request(&request.parts);
    Ok(options.json(metrics::to_json(&service.metrics().await?)))
}

/// Serves the metrics in the Prometheus format, under the same ACL as `/metrics/snapshot`.
async fn handle_prometheus_metrics<S: CommonEndpoints>(
    service: Arc<S>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let RoutedRequest {
        parts,
        subpath,
        client,
        ..
    } = request;
    if !subpath.is_empty() {
        return Ok(respond::not_found());
    }
    respond::check_method(&parts.method, "GET")?;
    let (action, path) = (Action::GetEndpoints, "/metrics/snapshot");
    authorize(&*service, &client, action, Some(path))
        .map_err(|forbidden| deny(&client, "GET /metrics", &forbidden))?;
    let mut metrics = service.metrics().await?;
    service.add_scraped_metrics(&client, &mut metrics).await;
    let options = ResponseOptions::from_request(&parts);
    let render = move || {
        options.body(
            prometheus::CONTENT_TYPE,
            prometheus::render(&metrics).into(),
        )
    };
    Ok(run_blocking(render).await)
}

async fn handle_system_stats<S: CommonEndpoints>(
    _: Arc<S>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    Ok(ResponseOptions::from_request(&request.parts).json(system::stats_json()))
}

async fn handle_version<S: CommonEndpoints>(
    _: Arc<S>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    Ok(ResponseOptions::from_request(&request.parts).json(version::json()))
}

/// Maximum number of concurrent blocking jobs. Each may build a large response from the state of
/// the whole cluster, whereas a waiting job holds little memory.
const MAX_BLOCKING_JOBS: usize = 16;
static BLOCKING_PERMITS: Semaphore = Semaphore::const_new(MAX_BLOCKING_JOBS);

/// Runs disk I/O or CPU-heavy work on the background pool, so that it does not delay other
/// requests.
///
/// # Panics
/// If `work` panics.
pub async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    // The semaphore is never closed.
    let permit = BLOCKING_PERMITS.acquire().await.ok();
    let work = move || {
        let output = work();
        drop(permit);
        output
    };
    match background_pool::spawn(work).await {
        Ok(result) => result,
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}

/// Handles GET_FLAGS.
pub fn get_flags(service: &impl CommonEndpoints) -> Vec<v1::Flag> {
    let flags = service.flags().iter();
    flags
        .map(|(name, value)| v1::Flag {
            name: name.clone(),
            value: Some(value.clone()),
        })
        .collect()
}

/// Handles GET_METRICS, with the same metrics and the same ACL as `/metrics/snapshot`.
///
/// # Errors
/// 403 if the client is not authorized, or the daemon's error if metrics are currently unavailable.
pub async fn get_metrics(
    service: &impl CommonEndpoints,
    client: &ClientIdentity,
) -> Result<Vec<v1::Metric>, ApiError> {
    let (action, path) = (Action::GetEndpoints, "/metrics/snapshot");
    authorize(service, client, action, Some(path))
        .map_err(|forbidden| deny(client, "GET_METRICS", &forbidden))?;
    let metrics = service.metrics().await?.into_iter();
    Ok(metrics
        .map(|(name, value)| v1::Metric {
            name,
            value: Some(value),
        })
        .collect())
}

/// Handles SET_LOGGING_LEVEL.
///
/// # Errors
/// 400 if the duration is negative.
pub fn set_logging_level(
    client: &ClientIdentity,
    level: u32,
    duration: &v1::DurationInfo,
) -> Result<(), ApiError> {
    let nanos = u64::try_from(duration.nanoseconds)
        .map_err(|_| ApiError::bad_request("'set_logging_level.duration' is negative"))?;
    audit::record(client, format_args!("SET_LOGGING_LEVEL {level}"), Ok(()));
    logging::raise_level(level, Duration::from_nanos(nanos));
    Ok(())
}

/// Handles LIST_FILES.
///
/// # Errors
/// Fails with the same status codes as Mesos.
pub async fn list_files(
    service: &impl CommonEndpoints,
    client: &ClientIdentity,
    path: String,
) -> Result<Vec<v1::FileInfo>, ApiError> {
    check_file_access(service, client, &path).await?;
    let files = service.files().clone();
    Ok(run_blocking(move || files.list(&path)).await?)
}

/// Handles READ_FILE. Without a `length`, reads up to the size limit of one response.
///
/// # Errors
/// Fails with the same status codes as Mesos.
pub async fn read_file(
    service: &impl CommonEndpoints,
    client: &ClientIdentity,
    path: String,
    offset: u64,
    length: Option<u64>,
) -> Result<FileChunk, ApiError> {
    check_file_access(service, client, &path).await?;
    let files = service.files().clone();
    let length = length
        .unwrap_or(files::MAX_READ_BYTES)
        .min(files::MAX_READ_BYTES);
    Ok(run_blocking(move || files.read(&path, offset, length)).await?)
}

impl From<files::FilesError> for ApiError {
    fn from(error: files::FilesError) -> ApiError {
        ApiError::new(error.status(), error.to_string())
    }
}
