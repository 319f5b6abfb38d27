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

use super::{context::App, output_interleaved, authorization};
use axum::{body::Body, response::Response};
use bytes::Bytes;
use futures_util::stream;
use http::{HeaderValue, StatusCode, header};
use std::{io, path::PathBuf, str::FromStr, sync::Arc, time::Duration};
use tepui_containerizer::output::{Files, Stream};
use tepui_server::{
    access::{Client, refuse},
    body::Refusal,
    csrf, respond,
    routing::{self, Request},
    common_endpoints::disk,
};
use tokio::time::Instant;

/// Bytes of one answer at most: enough to be fast, little enough to be held in memory.
pub(super) const PIECE: usize = 1 << 20;
/// The longest wait for something to come.
const LONGEST_WAIT: Duration = Duration::from_secs(30);
/// Between two looks at a file that has not grown: the first, and the longest.
const PAUSES: [Duration; 2] = [Duration::from_millis(1), Duration::from_millis(40)];
/// How often it is told that a reader is still there.
const BEAT: Duration = Duration::from_secs(5);

/// One run of an executor.
pub(super) struct Run {
    pub(super) container: String,
    pub(super) sandbox: PathBuf,
}

/// Answers with the next bytes.
pub(super) async fn read(app: Arc<App>, request: Request) -> Result<Response, Refusal> {
    let query = request.parts.uri.query();
    let run = find(&app, &request.client, query).await?;
    if let Some(streams) = output_interleaved::streams(query)? {
        return output_interleaved::read(&app, &run, query, streams).await;
    }
    let stream = stream(query)?;
    let offset = number(query, "offset")?.unwrap_or(0);
    let tail: Option<u64> = number(query, "tail")?;
    if let Some(reader) = reader(query)?.filter(|_| tail.is_none()) {
        let readers = app.containerizer.readers();
        readers.moved(&run.container, &reader, stream, offset);
    }
    let sandbox = run.sandbox.clone();
    let look = move || {
        let mut found = Found {
            places: vec![("tepui-offset", offset), ("tepui-end", offset)],
            data: Vec::new(),
        };
        if let Some(files) = Files::open(&sandbox, stream.name()) {
            let wanted = tail.map_or(offset, |it| files.end().saturating_sub(it));
            let from = wanted.max(files.begin());
            found.places = vec![("tepui-offset", from), ("tepui-end", files.end())];
            found.data = files.read(from, PIECE)?;
        }
        Ok(found)
    };
    answer(&app, &run, query, look).await
}

/// What a look at the disk has found.
pub(super) struct Found {
    /// Headers that say where that is.
    pub(super) places: Vec<(&'static str, u64)>,
    pub(super) data: Vec<u8>,
}

/// Answers with what `look` finds, as soon as that is something, or the task has ended, or the client waits no longer.
pub(super) async fn answer(
    app: &App,
    run: &Run,
    query: Option<&str>,
    look: impl Fn() -> io::Result<Found> + Clone + Send + 'static,
) -> Result<Response, Refusal> {
    let wait = Duration::from_secs(number(query, "wait")?.unwrap_or(0)).min(LONGEST_WAIT);
    let until = Instant::now() + wait;
    let mut pause = PAUSES[0];
    loop {
        // Before the look: then nothing comes after it.
        let ended = app.has_ended(&run.container);
        let found = disk(look.clone()).await.map_err(unreadable)?;
        if found.data.is_empty() && !ended && Instant::now() < until {
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(PAUSES[1]);
            continue;
        }
        let mut response = Response::new(Body::from(found.data));
        let headers = response.headers_mut();
        let kind = HeaderValue::from_static("application/octet-stream");
        headers.insert(header::CONTENT_TYPE, kind);
        for (name, position) in found.places {
            headers.insert(name, HeaderValue::from(position));
        }
        if ended {
            headers.insert("tepui-ended", HeaderValue::from_static("true"));
        }
        if let Ok(container) = HeaderValue::from_str(&run.container) {
            headers.insert("tepui-container", container);
        }
        return Ok(response);
    }
}

/// Keeps what a reader has not read, for as long as its connection lasts.
pub(super) async fn hold(app: Arc<App>, request: Request) -> Result<Response, Refusal> {
    // Its task may have to wait.
    csrf::refuse_links(&request.parts.headers)?;
    let query = request.parts.uri.query();
    let run = find(&app, &request.client, query).await?;
    let name = reader(query)?.ok_or_else(|| bad("expecting 'reader=name' in the query"))?;
    let mut streams = Vec::new();
    for stream in [Stream::Stdout, Stream::Stderr] {
        streams.extend(number(query, stream.name())?.map(|position| (stream, position)));
    }
    let held = Held {
        app,
        container: run.container,
        name,
        streams,
    };
    held.renew();
    let beats = stream::unfold((held, Duration::ZERO), |(held, pause)| async move {
        tokio::time::sleep(pause).await;
        held.renew();
        let beat = Ok::<_, std::convert::Infallible>(Bytes::from_static(b"\n"));
        Some((beat, (held, BEAT)))
    });
    Ok(Response::new(Body::from_stream(beats)))
}

/// A reader that is there until this is dropped.
struct Held {
    app: Arc<App>,
    container: String,
    name: String,
    streams: Vec<(Stream, u64)>,
}

impl Held {
    fn renew(&self) {
        let readers = self.app.containerizer.readers();
        for (stream, position) in &self.streams {
            let (container, name) = (&self.container, &self.name);
            readers.hold(container, name, *stream, *position);
        }
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        let readers = self.app.containerizer.readers();
        readers.leave(&self.container, &self.name);
    }
}

/// 500: the disk does not give it.
pub(super) fn unreadable(error: std::io::Error) -> Refusal {
    let text = format!("the output cannot be read: {error}\n");
    Box::new(respond::text(StatusCode::INTERNAL_SERVER_ERROR, text))
}

/// Which of the two is meant.
pub(super) fn stream(query: Option<&str>) -> Result<Stream, Refusal> {
    match routing::parameter(query, "stream").as_deref() {
        Some("stdout") | None => Ok(Stream::Stdout),
        Some("stderr") => Ok(Stream::Stderr),
        Some(other) => Err(bad(format!(
            "stream is {other:?}: expected stdout or stderr"
        ))),
    }
}

/// The run that is asked for, if the client may see it.
pub(super) async fn find(app: &App, client: &Client, query: Option<&str>) -> Result<Run, Refusal> {
    let parameter = |name: &str| {
        let value = routing::parameter(query, name).filter(|it| !it.is_empty());
        value.ok_or_else(|| bad(format!("expecting '{name}=value' in the query")))
    };
    let (framework, executor) = (parameter("framework")?, parameter("executor")?);
    let missing = || -> Refusal {
        let text = format!("{executor:?} of framework {framework:?} has no output here\n");
        Box::new(respond::text(StatusCode::NOT_FOUND, text))
    };
    let runs = format!("/frameworks/{framework}/executors/{executor}/runs");
    let container = routing::parameter(query, "container");
    let run = format!("{runs}/{}", container.as_deref().unwrap_or("latest"));
    let permitted = authorization::permit_file(app, client, &run).await;
    permitted.map_err(|forbidden| refuse(client, format_args!("READ of {run}"), &forbidden))?;
    let latest = app.files.real(&format!("{runs}/latest"));
    let latest = latest.ok_or_else(missing)?;
    let sandbox = match container {
        Some(container) if is_plain(&container) => latest.with_file_name(container),
        Some(_) => return Err(missing()),
        None => latest,
    };
    let container = sandbox.file_name().and_then(|it| it.to_str());
    match container.map(str::to_owned) {
        Some(container) if sandbox.is_dir() => Ok(Run { container, sandbox }),
        _ => Err(missing()),
    }
}

/// Whether a name can be neither a path nor two words of ours.
fn is_plain(name: &str) -> bool {
    let letter = |it: char| it.is_ascii_alphanumeric() || matches!(it, '-' | '_' | '.');
    !name.is_empty() && name.len() <= 200 && !name.starts_with('.') && name.chars().all(letter)
}

pub(super) fn reader(query: Option<&str>) -> Result<Option<String>, Refusal> {
    match routing::parameter(query, "reader") {
        Some(name) if !is_plain(&name) || name.len() > 64 => Err(bad(format!(
            "reader is {name:?}: expected up to 64 letters, digits and '-'"
        ))),
        name => Ok(name),
    }
}

pub(super) fn number<N: FromStr>(query: Option<&str>, name: &str) -> Result<Option<N>, Refusal> {
    let Some(text) = routing::parameter(query, name) else {
        return Ok(None);
    };
    let wrong = |_| bad(format!("{name} is {text:?}: expected a number, 0 or more"));
    text.parse().map(Some).map_err(wrong)
}

pub(super) fn bad(text: impl Into<String>) -> Refusal {
    Box::new(respond::bad_request(text.into()))
}
