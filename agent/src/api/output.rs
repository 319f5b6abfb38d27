//! `/tepui/v1/output`: a task's raw output, addressed by byte offset. Used by `tepui run` and
//! `tepui logs`.
//!
//! | parameter | meaning |
//! |---|---|
//! | `framework`, `executor` | the executor to read from; a command task's executor ID is its task ID, to which `.INDEX` is added for an earlier index of a chunk |
//! | `container` | the run; the latest by default |
//! | `task` | instead of `container`: a task of the latest run of a task group |
//! | `stream` | `stdout` or `stderr`; use `streams` for both in the order of writing, see [`output_interleaved`] |
//! | `offset` | offset of the first byte to return; 0 is the first byte ever written |
//! | `tail` | instead of `offset`: start this many bytes before the end |
//! | `wait` | seconds to wait for new output |
//! | `reader` | name of this reader, for backpressure (see below) |
//!
//! Response headers give the run (`tepui-container`), the offset of the first byte (`tepui-offset`,
//! greater than requested if older output was rotated away), the current end offset (`tepui-end`),
//! and whether the output is complete (`tepui-ended: true`).
//!
//! `/tepui/v1/output/reader` registers a reader for as long as the connection stays open. It takes
//! the parameters above, `reader`, and the reader's current offsets as `stdout` and `stderr`.
//! Unread output is retained, and the task blocks when that exceeds its log space. A task blocks
//! for at most one minute in total, and after that for a tenth of its run time. If it was launched
//! for this reader (label `tepui.reader`), it blocks for as long as the connection lasts.

use super::{authorization, context::ApiContext, output_interleaved, results};
use axum::{body::Body, response::Response};
use bytes::Bytes;
use futures_util::stream;
use http::{HeaderValue, StatusCode, header};
use std::{io, path::PathBuf, sync::Arc, time::Duration};
use tepui_containerizer::{
    chunk::index_folder,
    output::{OutputStream, StreamFiles},
    results::ResultRecord,
};
use tepui_service::{
    http::{
        body::HttpRejection,
        common_endpoints::run_blocking,
        respond,
        routing::{self, RoutedRequest},
        task_output::parse_number,
    },
    security::{
        access::{ClientIdentity, deny},
        csrf,
    },
};
use tepui_workload::chunk::split_index_id;
use tokio::time::Instant;

/// Maximum output per response: large enough for throughput, small enough to buffer in memory.
pub(super) const MAX_RESPONSE_BYTES: usize = 1 << 20;
/// Upper limit of the `wait` parameter.
const MAX_WAIT: Duration = Duration::from_secs(30);
/// Initial and maximum interval for polling a file that has not grown.
const POLL_INTERVAL_RANGE: [Duration; 2] = [Duration::from_millis(1), Duration::from_millis(40)];
/// Interval at which a connected reader's registration is renewed and a heartbeat is sent.
const READER_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);

/// One run of an executor, or an index before the last of a chunk.
pub(super) struct ExecutorRun {
    pub(super) executor: String,
    pub(super) container_id: String,
    /// For such an index, its folder.
    pub(super) sandbox: PathBuf,
    /// Set for such an index.
    pub(super) index_record: Option<ResultRecord>,
}

impl ExecutorRun {
    pub(super) fn has_ended(&self, app: &ApiContext) -> bool {
        self.index_record.is_some() || app.has_ended(&self.container_id)
    }

    /// Returns what is recorded of a job's task. Blocks on disk I/O.
    pub(super) fn record(&self) -> Option<ResultRecord> {
        let of_index = self.index_record.clone();
        of_index.or_else(|| ResultRecord::read(&self.sandbox))
    }
}

/// Responds with the next chunk of output.
pub(super) async fn handle_read(
    app: Arc<ApiContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let query = request.parts.uri.query();
    let run = find_run(&app, &request.client, query).await?;
    if let Some(streams) = output_interleaved::parse_streams(query)? {
        return output_interleaved::handle_read(&app, &run, query, streams).await;
    }
    let stream = parse_stream(query)?;
    let offset = parse_number(query, "offset")?.unwrap_or(0);
    let tail: Option<u64> = parse_number(query, "tail")?;
    if let Some(reader) = parse_reader(query)?.filter(|_| tail.is_none()) {
        let readers = app.containerizer.readers();
        readers.advance(&run.container_id, &reader, stream, offset);
    }
    let sandbox = run.sandbox.clone();
    let read_output = move || {
        let mut output = OutputRead {
            offset_headers: vec![("tepui-offset", offset), ("tepui-end", offset)],
            data: Vec::new(),
        };
        if let Some(files) = StreamFiles::open(&sandbox, stream.name()) {
            let requested = tail.map_or(offset, |it| files.end().saturating_sub(it));
            let from = requested.max(files.begin());
            output.offset_headers = vec![("tepui-offset", from), ("tepui-end", files.end())];
            output.data = files.read(from, MAX_RESPONSE_BYTES)?;
        }
        Ok(output)
    };
    long_poll(&app, &run, query, read_output).await
}

/// Result of reading output from disk.
pub(super) struct OutputRead {
    /// Response headers with the start and end offsets.
    pub(super) offset_headers: Vec<(&'static str, u64)>,
    pub(super) data: Vec<u8>,
}

/// Polls `read_output` and responds once it returns data, the task has terminated, or the `wait`
/// time has passed.
pub(super) async fn long_poll(
    app: &ApiContext,
    run: &ExecutorRun,
    query: Option<&str>,
    read_output: impl Fn() -> io::Result<OutputRead> + Clone + Send + 'static,
) -> Result<Response, HttpRejection> {
    let wait = Duration::from_secs(parse_number(query, "wait")?.unwrap_or(0)).min(MAX_WAIT);
    let deadline = Instant::now() + wait;
    let mut poll_interval = POLL_INTERVAL_RANGE[0];
    loop {
        // Check before reading, so that no output can follow a response that is marked as ended.
        let ended = run.has_ended(app);
        let output = run_blocking(read_output.clone())
            .await
            .map_err(read_error)?;
        if output.data.is_empty() && !ended && Instant::now() < deadline {
            tokio::time::sleep(poll_interval).await;
            poll_interval = (poll_interval * 2).min(POLL_INTERVAL_RANGE[1]);
            continue;
        }
        let mut response = Response::new(Body::from(output.data));
        let headers = response.headers_mut();
        let kind = HeaderValue::from_static("application/octet-stream");
        headers.insert(header::CONTENT_TYPE, kind);
        for (name, position) in output.offset_headers {
            headers.insert(name, HeaderValue::from(position));
        }
        if ended {
            headers.insert("tepui-ended", HeaderValue::from_static("true"));
            results::name_owner(app, run, headers);
        }
        if let Ok(container) = HeaderValue::from_str(&run.container_id) {
            headers.insert("tepui-container", container);
        }
        return Ok(response);
    }
}

/// Retains a reader's unread output for as long as its connection stays open.
pub(super) async fn handle_reader_lease(
    app: Arc<ApiContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    // This GET has a side effect: it can block the task.
    csrf::reject_cross_site_navigation(&request.parts.headers)?;
    let query = request.parts.uri.query();
    let run = find_run(&app, &request.client, query).await?;
    let name =
        parse_reader(query)?.ok_or_else(|| bad_request("expecting 'reader=name' in the query"))?;
    let mut streams = Vec::new();
    for stream in [OutputStream::Stdout, OutputStream::Stderr] {
        streams.extend(parse_number(query, stream.name())?.map(|position| (stream, position)));
    }
    let guard = ReaderGuard {
        app,
        container_id: run.container_id,
        name,
        streams,
    };
    guard.renew();
    let heartbeats = stream::unfold((guard, Duration::ZERO), |(guard, delay)| async move {
        tokio::time::sleep(delay).await;
        guard.renew();
        let heartbeat = Ok::<_, std::convert::Infallible>(Bytes::from_static(b"\n"));
        Some((heartbeat, (guard, READER_HEARTBEAT_INTERVAL)))
    });
    Ok(Response::new(Body::from_stream(heartbeats)))
}

/// Keeps a reader registered until dropped.
struct ReaderGuard {
    app: Arc<ApiContext>,
    container_id: String,
    name: String,
    streams: Vec<(OutputStream, u64)>,
}

impl ReaderGuard {
    fn renew(&self) {
        let readers = self.app.containerizer.readers();
        for (stream, position) in &self.streams {
            let (container, name) = (&self.container_id, &self.name);
            readers.renew(container, name, *stream, *position);
        }
    }
}

impl Drop for ReaderGuard {
    fn drop(&mut self) {
        let readers = self.app.containerizer.readers();
        readers.disconnect(&self.container_id, &self.name);
    }
}

/// Returns a 500 response for an I/O error while reading output.
pub(super) fn read_error(error: std::io::Error) -> HttpRejection {
    let text = format!("cannot read the task's output: {error}\n");
    Box::new(respond::text(StatusCode::INTERNAL_SERVER_ERROR, text))
}

/// Parses the `stream` parameter, which defaults to stdout.
pub(super) fn parse_stream(query: Option<&str>) -> Result<OutputStream, HttpRejection> {
    match routing::query_param(query, "stream").as_deref() {
        Some("stdout") | None => Ok(OutputStream::Stdout),
        Some("stderr") => Ok(OutputStream::Stderr),
        Some(other) => Err(bad_request(format!(
            "stream is {other:?}: expected stdout or stderr"
        ))),
    }
}

/// Finds the requested run, after checking that the client may access its sandbox.
pub(super) async fn find_run(
    app: &ApiContext,
    client: &ClientIdentity,
    query: Option<&str>,
) -> Result<ExecutorRun, HttpRejection> {
    let parameter = |name: &str| {
        let value = routing::query_param(query, name).filter(|it| !it.is_empty());
        value.ok_or_else(|| bad_request(format!("expecting '{name}=value' in the query")))
    };
    let (framework, executor) = (parameter("framework")?, parameter("executor")?);
    let not_found = || -> HttpRejection {
        let text = format!(
            "executor {executor:?} of framework {framework:?} has no output on this agent\n"
        );
        Box::new(respond::text(StatusCode::NOT_FOUND, text))
    };
    let runs_of = |executor: &str| format!("/frameworks/{framework}/executors/{executor}/runs");
    let is_known = |executor| {
        app.files
            .real_path(&format!("{}/latest", runs_of(executor)))
            .is_some()
    };
    let in_chunk = split_index_id(&executor).filter(|_| !is_known(&executor));
    let runs = runs_of(in_chunk.map_or(&executor, |(chunk, _)| chunk));
    let container_id = routing::query_param(query, "container");
    let latest = match routing::query_param(query, "task") {
        Some(task) if container_id.is_none() => format!("latest/tasks/{task}"),
        _ => "latest".to_owned(),
    };
    let run = format!("{runs}/{}", container_id.as_deref().unwrap_or(&latest));
    let latest = app.files.real_path(&format!("{runs}/{latest}"));
    // A team's member who follows a task may ask before the agent knows whose it is.
    if latest.is_none() && app.settings.authorizer.current().teams().is_some() {
        return Err(not_found());
    }
    let permitted = authorization::authorize_file(app, client, &run).await;
    permitted.map_err(|forbidden| deny(client, format_args!("READ of {run}"), &forbidden))?;
    let latest = latest.ok_or_else(not_found)?;
    let sandbox = match container_id {
        Some(container_id) if is_safe_name(&container_id) => latest.with_file_name(container_id),
        Some(_) => return Err(not_found()),
        None => latest,
    };
    let container_id = sandbox.file_name().and_then(|it| it.to_str());
    let container_id = container_id
        .filter(|_| sandbox.is_dir())
        .ok_or_else(not_found)?
        .to_owned();
    let (sandbox, index_record) = match in_chunk {
        Some((_, index)) => {
            let record = ResultRecord::read(&sandbox);
            let record = record.filter(|record| record.earlier_indexes().contains(&index));
            let record = record.ok_or_else(not_found)?.of_earlier_index(index);
            (index_folder(&sandbox, index), Some(record))
        }
        None => (sandbox, None),
    };
    Ok(ExecutorRun {
        executor,
        container_id,
        sandbox,
        index_record,
    })
}

/// Returns whether a name is safe to use as one path component or as one word in a state file.
fn is_safe_name(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    !name.is_empty() && name.len() <= 200 && !name.starts_with('.') && name.chars().all(is_allowed)
}

pub(super) fn parse_reader(query: Option<&str>) -> Result<Option<String>, HttpRejection> {
    match routing::query_param(query, "reader") {
        Some(name) if !is_safe_name(&name) || name.len() > 64 => Err(bad_request(format!(
            "reader is {name:?}: expected 1 to 64 letters, digits, '-', '_' and '.', not starting \
             with '.'"
        ))),
        name => Ok(name),
    }
}

pub(super) fn bad_request(text: impl Into<String>) -> HttpRejection {
    Box::new(respond::bad_request(text.into()))
}
