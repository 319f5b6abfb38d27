//! `/tepui/v1/output`: what a task wrote, byte for byte and by position; `tepui run` and
//! `tepui logs` read it.
//!
//! | parameter | meaning |
//! |---|---|
//! | `framework`, `executor` | whose output; a task's own name is its executor's |
//! | `container` | the run; the latest one when not given |
//! | `stream` | `stdout` or `stderr`; with `streams` they come in the order in which they were written, see [`merged`] |
//! | `offset` | position of the first byte wanted, 0 being the first that was ever written |
//! | `tail` | instead: so many bytes before the end |
//! | `wait` | seconds to wait for something to come |
//! | `reader` | name under which the task waits for this reader, see below |
//!
//! The answer's headers say which run it is (`tepui-container`), where its bytes begin
//! (`tepui-offset`: later than asked for when older ones were rotated away), where the output
//! ends now (`tepui-end`), and whether it ends there for good (`tepui-ended: true`).
//!
//! `/tepui/v1/output/reader` holds a connection as long as somebody reads: with the parameters
//! above, `reader`, and `stdout` and `stderr` as the positions that it has got to. What it has
//! not read is kept, and the task waits where that takes more room than it has: for a minute
//! and a tenth of its time from then on, or, when the task was launched for this reader (its
//! label `tepui.reader` says so), for as long as the connection lasts.

use super::{authorization, context::ApiContext, output_interleaved};
use axum::{body::Body, response::Response};
use bytes::Bytes;
use futures_util::stream;
use http::{HeaderValue, StatusCode, header};
use std::{io, path::PathBuf, str::FromStr, sync::Arc, time::Duration};
use tepui_containerizer::output::{OutputStream, StreamFiles};
use tepui_server::{
    access::{ClientIdentity, deny},
    body::HttpRejection,
    common_endpoints::run_blocking,
    csrf, respond,
    routing::{self, RoutedRequest},
};
use tokio::time::Instant;

/// Bytes of one answer at most: enough to be fast, little enough to be held in memory.
pub(super) const MAX_RESPONSE_BYTES: usize = 1 << 20;
/// The longest wait for something to come.
const MAX_WAIT: Duration = Duration::from_secs(30);
/// Between two looks at a file that has not grown: the first, and the longest.
const POLL_INTERVAL_RANGE: [Duration; 2] = [Duration::from_millis(1), Duration::from_millis(40)];
/// How often it is told that a reader is still there.
const READER_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);

/// One run of an executor.
pub(super) struct ExecutorRun {
    pub(super) container_id: String,
    pub(super) sandbox: PathBuf,
}

/// Answers with the next bytes.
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

/// What a look at the disk has found.
pub(super) struct OutputRead {
    /// Headers that say where that is.
    pub(super) offset_headers: Vec<(&'static str, u64)>,
    pub(super) data: Vec<u8>,
}

/// Answers with what `look` finds, as soon as that is something, or the task has ended, or the client waits no longer.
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
        // Before the look: then nothing comes after it.
        let ended = app.has_ended(&run.container_id);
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
        }
        if let Ok(container) = HeaderValue::from_str(&run.container_id) {
            headers.insert("tepui-container", container);
        }
        return Ok(response);
    }
}

/// Keeps what a reader has not read, for as long as its connection lasts.
pub(super) async fn handle_reader_lease(
    app: Arc<ApiContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    // Its task may have to wait.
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

/// A reader that is there until this is dropped.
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

/// 500: the disk does not give it.
pub(super) fn read_error(error: std::io::Error) -> HttpRejection {
    let text = format!("cannot read the task's output: {error}\n");
    Box::new(respond::text(StatusCode::INTERNAL_SERVER_ERROR, text))
}

/// Which of the two is meant.
pub(super) fn parse_stream(query: Option<&str>) -> Result<OutputStream, HttpRejection> {
    match routing::query_param(query, "stream").as_deref() {
        Some("stdout") | None => Ok(OutputStream::Stdout),
        Some("stderr") => Ok(OutputStream::Stderr),
        Some(other) => Err(bad_request(format!(
            "stream is {other:?}: expected stdout or stderr"
        ))),
    }
}

/// The run that is asked for, if the client may see it.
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
    let runs = format!("/frameworks/{framework}/executors/{executor}/runs");
    let container_id = routing::query_param(query, "container");
    let run = format!("{runs}/{}", container_id.as_deref().unwrap_or("latest"));
    let permitted = authorization::authorize_file(app, client, &run).await;
    permitted.map_err(|forbidden| deny(client, format_args!("READ of {run}"), &forbidden))?;
    let latest = app.files.real_path(&format!("{runs}/latest"));
    let latest = latest.ok_or_else(not_found)?;
    let sandbox = match container_id {
        Some(container_id) if is_safe_name(&container_id) => latest.with_file_name(container_id),
        Some(_) => return Err(not_found()),
        None => latest,
    };
    let container_id = sandbox.file_name().and_then(|it| it.to_str());
    match container_id.map(str::to_owned) {
        Some(container_id) if sandbox.is_dir() => Ok(ExecutorRun {
            container_id,
            sandbox,
        }),
        _ => Err(not_found()),
    }
}

/// Whether a name can be neither a path nor two words of ours.
fn is_safe_name(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    !name.is_empty() && name.len() <= 200 && !name.starts_with('.') && name.chars().all(is_allowed)
}

pub(super) fn parse_reader(query: Option<&str>) -> Result<Option<String>, HttpRejection> {
    match routing::query_param(query, "reader") {
        Some(name) if !is_safe_name(&name) || name.len() > 64 => Err(bad_request(format!(
            "reader is {name:?}: expected up to 64 letters, digits and '-'"
        ))),
        name => Ok(name),
    }
}

pub(super) fn parse_number<N: FromStr>(
    query: Option<&str>,
    name: &str,
) -> Result<Option<N>, HttpRejection> {
    let Some(text) = routing::query_param(query, name) else {
        return Ok(None);
    };
    let invalid = |_| bad_request(format!("{name} is {text:?}: expected a number, 0 or more"));
    text.parse().map(Some).map_err(invalid)
}

pub(super) fn bad_request(text: impl Into<String>) -> HttpRejection {
    Box::new(respond::bad_request(text.into()))
}
