//! Streams a task's stdout and stderr from its agent: completely, in order and exactly once.
//!
//! Every byte has an offset that log rotation does not change, so a copy resumes where it stopped
//! after the agent was unreachable. While a reader is attached ([`TaskLogReader::attach`]), the
//! agent retains unread output, and the task blocks if that exceeds the available space. Output
//! that was rotated away earlier is counted and reported.
//!
//! If the agent's port is unreachable or rejects the credentials, requests are proxied through the
//! masters. Masters of earlier releases do not attach a reader, so a slow one then loses the oldest
//! output, just as if there were no reader.

mod agent_client;
mod interleave;

pub(crate) use agent_client::{AgentClient, AgentLocation, Refusal};
pub(crate) use interleave::{TailSize, stdout_and_stderr_are_same_file};

use crate::{
    exit_code::FailureKind,
    lists::{
        columns::{TASKS, is_terminated},
        pages::{ListQuery, quote_value},
    },
};
use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use serde_json::Value;
use std::{
    collections::BTreeMap,
    io::{self, Write},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tepui_archive::api::{PARTIAL, SOURCE_HEADER};
use tepui_operator_api::{Api, Error, Response, StatusCode, text};
use tokio::{
    sync::{Semaphore, watch},
    task::JoinHandle,
    time::Instant,
};

/// How long the agent waits for new output before it responds to a long poll.
const LONG_POLL_SECONDS: &str = "5";
/// Timeout for one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Initial and maximum delay between attempts to reach an agent.
const RETRY_BACKOFF: [Duration; 2] = [Duration::from_millis(10), Duration::from_millis(500)];
/// How long to retry an unreachable agent before warning, and before giving up if the task has
/// terminated or is not being followed.
const AGENT_UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(20);
/// Initial estimate of the length of a line.
const ESTIMATED_LINE_BYTES: u64 = 200;
/// Maximum amount of output in one response from the agent.
const MAX_CHUNK_BYTES: u64 = 1 << 20;
/// Timeout for the long-lived connection that keeps a reader attached.
const READER_CONNECTION_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// Limits the readers that are attached through a master. An agent serves a team up to 64 proxied
/// requests at a time, and the requests for output must get their turn.
static PROXIED_ATTACHMENTS: Semaphore = Semaphore::const_new(16);

/// A task's stdout or stderr.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LogStream {
    Stdout,
    Stderr,
}

impl LogStream {
    pub(crate) fn name(self) -> &'static str {
        match self {
            LogStream::Stdout => "stdout",
            LogStream::Stderr => "stderr",
        }
    }
}

/// The position at which a copy starts.
#[derive(Debug, Clone, Copy)]
pub(crate) enum StartPosition {
    /// The reader's current position, which is initially the first byte written.
    Start,
    /// This many bytes before the end.
    Tail(u64),
}

/// The destination of copied output.
#[derive(Debug)]
pub(crate) enum LogDestination {
    /// This process's stdout or stderr.
    Stdio(LogStream),
    /// This process's stdout or stderr, shared by several tasks. Only whole lines are written, each
    /// with a prefix that names the task.
    Prefixed(LogStream, LinePrefixer),
    /// An in-memory buffer.
    Memory(Vec<u8>),
}

/// Buffers one task's output into whole lines and prefixes each line.
#[derive(Debug, Clone, Default)]
pub(crate) struct LinePrefixer {
    /// Text written before each line.
    pub(crate) prefix: String,
    /// The last line, until its newline arrives.
    partial_line: Vec<u8>,
}

/// A partial line is flushed once it reaches this size.
const MAX_LINE_BYTES: usize = 64 << 10;

impl LinePrefixer {
    pub(crate) fn new(prefix: String) -> LinePrefixer {
        LinePrefixer {
            prefix,
            partial_line: Vec::new(),
        }
    }

    /// Appends `data` and returns the lines completed by it, prefixed.
    fn push(&mut self, data: &[u8]) -> Vec<u8> {
        let mut output = Vec::with_capacity(data.len() + self.partial_line.len());
        for part in data.split_inclusive(|it| *it == b'\n') {
            self.partial_line.extend_from_slice(part);
            if part.ends_with(b"\n") || self.partial_line.len() >= MAX_LINE_BYTES {
                output.extend(self.flush());
            }
        }
        output
    }

    /// Returns the buffered partial line, prefixed and terminated with a newline.
    pub(crate) fn flush(&mut self) -> Vec<u8> {
        if self.partial_line.is_empty() {
            return Vec::new();
        }
        let mut line = self.prefix.clone().into_bytes();
        line.append(&mut self.partial_line);
        if !line.ends_with(b"\n") {
            line.push(b'\n');
        }
        line
    }
}

/// Reads the output of one run of a task from its agent.
#[derive(Debug, Clone)]
pub(crate) struct TaskLogReader {
    inner: Arc<TaskLogReaderInner>,
}

#[derive(Debug)]
struct TaskLogReaderInner {
    agent: AgentClient,
    is_sandbox_missing: AtomicBool,
    /// Whether output has come from the archive, which may lack its end.
    is_partial: AtomicBool,
    framework: String,
    executor: String,
    /// Container ID of the run, pinned by the first response so that a later task with the same ID
    /// is not mistaken for it.
    container: OnceLock<String>,
    /// The ID of the task, if it is one of a group.
    member: OnceLock<String>,
    /// Identifies this reader to the agent.
    reader_id: String,
    /// Offsets of the next byte to read from stdout and stderr.
    positions: [AtomicU64; 2],
    /// Whether the task has terminated, according to the master.
    terminated: watch::Receiver<bool>,
}

/// One response from the agent's output endpoint.
struct LogChunk {
    /// The numeric `tepui-*` headers, keyed by name without that prefix.
    positions: BTreeMap<String, u64>,
    /// Whether the stream has ended, so that it will not grow.
    ended: bool,
    data: Bytes,
}

impl LogChunk {
    fn position(&self, name: &str) -> Result<u64> {
        let position = self.positions.get(name).copied();
        position.with_context(|| format!("the agent's response has no tepui-{name} header"))
    }
}

impl TaskLogReader {
    /// Creates a reader for an executor of `framework`; a command task is its own executor.
    /// `terminated` becomes true when the task terminates, after which an unreachable agent is
    /// retried only for a limited time.
    pub(crate) fn new(
        api: &Api,
        location: AgentLocation,
        framework: &str,
        executor: &str,
        reader_id: &str,
        terminated: watch::Receiver<bool>,
    ) -> TaskLogReader {
        TaskLogReader {
            inner: Arc::new(TaskLogReaderInner {
                agent: AgentClient::new(api, location),
                is_sandbox_missing: AtomicBool::new(false),
                is_partial: AtomicBool::new(false),
                member: OnceLock::new(),
                framework: framework.to_owned(),
                executor: executor.to_owned(),
                container: OnceLock::new(),
                reader_id: reader_id.to_owned(),
                positions: Default::default(),
                terminated,
            }),
        }
    }

    /// Creates a reader for a row of the task list, looking up the agent's address.
    ///
    /// # Errors
    /// The master does not return the agent's address.
    pub(crate) async fn for_task(api: &Api, task: &Value) -> Result<TaskLogReader> {
        let location = AgentLocation::look_up(api, text(task, "agent")).await?;
        Ok(TaskLogReader::for_task_at(api, location, task))
    }

    /// Creates a reader for a row of the task list whose agent location is already known.
    pub(crate) fn for_task_at(api: &Api, location: AgentLocation, task: &Value) -> TaskLogReader {
        let executor = match text(task, "executor") {
            "" => text(task, "id"),
            executor => executor,
        };
        // The value needs no updates: the agent reports the end of the output.
        let (_, terminated) = watch::channel(is_terminated(task));
        let framework = text(task, "framework");
        let reader = TaskLogReader::new(
            api,
            location,
            framework,
            executor,
            &new_reader_id(),
            terminated,
        );
        // A task in a group, whose container ID is `GROUP.OWN`, has a run of its own.
        let container = text(task, "container");
        if container.contains('.') {
            let _ = reader.inner.container.set(container.to_owned());
            let _ = reader.inner.member.set(text(task, "id").to_owned());
        }
        reader
    }

    /// Returns whether the agent has reported that the task has no sandbox there.
    pub(crate) fn is_sandbox_missing(&self) -> bool {
        self.inner.is_sandbox_missing.load(Relaxed)
    }

    /// Returns whether the output came from the archive, which had not got its end.
    pub(crate) fn is_partial(&self) -> bool {
        self.inner.is_partial.load(Relaxed)
    }

    /// Attaches this reader, so that the agent retains unread output until the returned guard is
    /// dropped.
    pub(crate) fn attach(&self, streams: &'static [LogStream]) -> AttachGuard {
        let reader = self.clone();
        AttachGuard(tokio::spawn(async move {
            let mut backoff = RETRY_BACKOFF[0];
            loop {
                // Reconnect: the request ends when the agent stops, and fails until the task has a
                // sandbox.
                if reader.attach_once(streams).await.is_ok() {
                    backoff = RETRY_BACKOFF[0];
                }
                tokio::time::sleep(backoff).await;
                backoff = (backoff * 2).min(RETRY_BACKOFF[1]);
            }
        }))
    }

    async fn attach_once(&self, streams: &[LogStream]) -> Result<()> {
        let positions = streams.iter().map(|stream| {
            let position = self.inner.positions[*stream as usize].load(Relaxed);
            (stream.name(), position.to_string())
        });
        let positions: Vec<_> = positions.collect();
        let extra_params = positions
            .iter()
            .map(|(name, inner)| (*name, inner.as_str()));
        let extra_params: Vec<_> = extra_params.collect();
        let (inner, query) = (&self.inner, self.query_params(&extra_params));
        let (path, timeout) = ("/tepui/v1/output/reader", READER_CONNECTION_TIMEOUT);
        let (mut response, _permit) = match inner.agent.get_directly(path, &query, timeout).await? {
            Some(response) => (response, None),
            None => {
                let permit = PROXIED_ATTACHMENTS.try_acquire()?;
                let response = inner.agent.get_via_master(path, &query, timeout).await?;
                (response, Some(permit))
            }
        };
        if !response.status().is_success() {
            bail!("{}", response.status());
        }
        while response.chunk().await?.is_some() {}
        Ok(())
    }

    fn query_params<'a>(&'a self, extra_params: &[(&'a str, &'a str)]) -> Vec<(&'a str, &'a str)> {
        let inner = &self.inner;
        let mut query = vec![
            ("framework", inner.framework.as_str()),
            ("executor", &inner.executor),
            ("reader", &inner.reader_id),
        ];
        if let Some(container) = inner.container.get() {
            query.push(("container", container));
        }
        query.extend(inner.member.get().map(|task| ("task", task.as_str())));
        query.extend_from_slice(extra_params);
        query
    }

    async fn request(
        &self,
        path: &str,
        extra_params: &[(&str, &str)],
        timeout: Duration,
    ) -> Result<Response> {
        let query = self.query_params(extra_params);
        self.inner.agent.get(path, &query, timeout).await
    }

    /// Seeks to the start of the last `lines` lines of a stream, or as far back as output is
    /// available.
    ///
    /// # Errors
    /// See [`TaskLogReader::copy`].
    pub(crate) async fn seek_to_last_lines(&self, stream: LogStream, lines: usize) -> Result<()> {
        let mut bytes = ESTIMATED_LINE_BYTES.saturating_mul((lines as u64).saturating_add(1));
        loop {
            bytes = bytes.min(MAX_CHUNK_BYTES);
            let Some(chunk) = self
                .next_chunk(stream, StartPosition::Tail(bytes), false)
                .await?
            else {
                return Ok(());
            };
            let start = find_last_lines(&chunk.data, lines);
            if start.is_none() && bytes < MAX_CHUNK_BYTES && chunk.data.len() as u64 >= bytes {
                bytes *= 8;
                continue;
            }
            let begin = chunk.position("offset")? + start.unwrap_or(0) as u64;
            self.inner.positions[stream as usize].store(begin, Relaxed);
            return Ok(());
        }
    }

    /// Copies a stream until the task terminates or, if `follow` is false, up to its current end.
    /// Returns the number of bytes that were rotated away before they could be read.
    ///
    /// # Errors
    /// Writing to the sink fails, or the agent denies access or stays unreachable.
    pub(crate) async fn copy(
        &self,
        stream: LogStream,
        from: StartPosition,
        follow: bool,
        sink: &mut LogDestination,
    ) -> Result<u64> {
        let mut from = from;
        let mut lost = 0;
        let mut initial_end = None;
        let mut pending = Bytes::new();
        loop {
            // Fetch the next chunk while the previous one is being written.
            let write_task = write_to_sink(sink, std::mem::take(&mut pending));
            let ((), chunk) = tokio::try_join!(write_task, self.next_chunk(stream, from, follow))?;
            let Some(chunk) = chunk else {
                return Ok(lost);
            };
            let position = &self.inner.positions[stream as usize];
            let (begin, end) = (chunk.position("offset")?, chunk.position("end")?);
            if let StartPosition::Start = from {
                lost += begin.saturating_sub(position.load(Relaxed));
            }
            from = StartPosition::Start;
            let new_position = begin + chunk.data.len() as u64;
            position.store(new_position, Relaxed);
            pending = chunk.data;
            let initial_end = *initial_end.get_or_insert(end);
            if (chunk.ended && new_position >= end) || (!follow && new_position >= initial_end) {
                write_to_sink(sink, pending).await?;
                return Ok(lost);
            }
        }
    }

    /// Fetches the next chunk of a stream, which may be empty. Returns `None` if the task has no
    /// output on the agent.
    async fn next_chunk(
        &self,
        stream: LogStream,
        from: StartPosition,
        follow: bool,
    ) -> Result<Option<LogChunk>> {
        let start_param = match from {
            StartPosition::Start => {
                let position = self.inner.positions[stream as usize].load(Relaxed);
                ("offset", position.to_string())
            }
            StartPosition::Tail(bytes) => ("tail", bytes.to_string()),
        };
        let params = [
            ("stream", stream.name()),
            (start_param.0, start_param.1.as_str()),
        ];
        self.fetch_output(&params, follow).await
    }

    /// Requests output from the agent, with retries. The first of `params` must select the streams.
    /// Returns `None` if the task has no output on the agent.
    async fn fetch_output(
        &self,
        params: &[(&str, &str)],
        follow: bool,
    ) -> Result<Option<LogChunk>> {
        let mut backoff = RETRY_BACKOFF[0];
        let (mut unreachable_since, mut warned) = (None, false);
        let mut has_asked_masters = false;
        loop {
            let terminated = *self.inner.terminated.borrow();
            let mut extra_params = params.to_vec();
            if follow {
                extra_params.push(("wait", LONG_POLL_SECONDS));
            }
            let response = self.request("/tepui/v1/output", &extra_params, REQUEST_TIMEOUT);
            let failure = match response.await {
                Ok(response) if response.status() == StatusCode::NOT_FOUND => {
                    // Unless the task has terminated, its sandbox is about to be created.
                    if terminated && !std::mem::replace(&mut has_asked_masters, true) {
                        self.inner.agent.fall_back_to_archive().await;
                        continue;
                    }
                    if terminated || !follow {
                        self.inner.is_sandbox_missing.store(true, Relaxed);
                        return Ok(None);
                    }
                    None
                }
                Ok(response)
                    if matches!(
                        response.status(),
                        StatusCode::BAD_REQUEST | StatusCode::FORBIDDEN
                    ) =>
                {
                    bail!("{}", response.text().await?.trim());
                }
                Ok(response) => match self.parse_chunk(response).await {
                    Ok(chunk) => return Ok(Some(chunk)),
                    Err(error) => Some(error),
                },
                Err(error) if is_unauthorized(&error) => {
                    return Err(error.context("authentication with the agent failed"));
                }
                Err(error) => Some(error),
            };
            if let Some(failure) = failure {
                let since = *unreachable_since.get_or_insert_with(Instant::now);
                let timed_out = since.elapsed() > AGENT_UNREACHABLE_TIMEOUT;
                if timed_out && !warned {
                    warned = true;
                    let address = &self.inner.agent.location.address;
                    eprintln!("tepui: agent {address} is not responding: {failure:#}");
                }
                if timed_out && (terminated || !follow || self.is_task_terminated().await) {
                    let missing = match params.first() {
                        Some((_, stream @ ("stdout" | "stderr"))) => stream,
                        _ => "the task's output",
                    };
                    let message = format!(
                        "agent {} is not responding: the end of {missing} is missing",
                        self.inner.agent.location.address,
                    );
                    return Err(failure.context(FailureKind::OutputLost.with_message(message)));
                }
            }
            tokio::time::sleep(backoff).await;
            backoff = (backoff * 2).min(RETRY_BACKOFF[1]);
        }
    }

    /// Returns whether the master reports the task as terminal. Used while the agent is
    /// unreachable.
    async fn is_task_terminated(&self) -> bool {
        let inner = &self.inner;
        let (framework, id) = (quote_value(&inner.framework), quote_value(&inner.executor));
        let query_by = |field: &str| ListQuery {
            path: TASKS.path,
            filter: format!("framework={framework} {field}={id}"),
            ..ListQuery::default()
        };
        // A command task is its own executor.
        let mut rows = query_by("executor")
            .fetch_all(&inner.agent.api)
            .await
            .unwrap_or_default();
        rows.extend(
            query_by("id")
                .fetch_all(&inner.agent.api)
                .await
                .unwrap_or_default(),
        );
        !rows.is_empty() && rows.iter().all(is_terminated)
    }

    async fn parse_chunk(&self, response: Response) -> Result<LogChunk> {
        if !response.status().is_success() {
            let status = response.status();
            bail!("{status}: {}", response.text().await?.trim());
        }
        let is_partial = response
            .headers()
            .get(SOURCE_HEADER)
            .is_some_and(|extent| extent == PARTIAL);
        self.inner.is_partial.store(is_partial, Relaxed);
        let headers = response.headers().iter().filter_map(|(name, value)| {
            let name = name.as_str().strip_prefix("tepui-")?;
            Some((name.to_owned(), value.to_str().ok()?.to_owned()))
        });
        let headers: BTreeMap<String, String> = headers.collect();
        if let Some(container) = headers.get("container") {
            let _ = self.inner.container.set(container.clone());
        }
        let ended = headers.contains_key("ended");
        let positions = headers.into_iter();
        let positions = positions.filter_map(|(name, value)| Some((name, value.parse().ok()?)));
        Ok(LogChunk {
            positions: positions.collect(),
            ended,
            data: response.bytes().await?,
        })
    }
}

/// Returns the offset at which the last `lines` lines start, or `None` if they may start before
/// `data`.
fn find_last_lines(data: &[u8], lines: usize) -> Option<usize> {
    // A trailing newline ends the last line and does not start another.
    let trimmed = data.strip_suffix(b"\n").unwrap_or(data);
    let breaks = trimmed
        .iter()
        .enumerate()
        .rev()
        .filter(|(_, it)| **it == b'\n');
    match lines {
        0 => Some(data.len()),
        _ => breaks.map(|(index, _)| index + 1).nth(lines - 1),
    }
}

/// Returns whether the credentials were rejected, so that a retry would fail too.
fn is_unauthorized(error: &anyhow::Error) -> bool {
    let error = error.downcast_ref::<Error>();
    error.is_some_and(Error::is_unauthorized)
}

/// Keeps a reader attached to the agent until dropped.
#[derive(Debug)]
pub(crate) struct AttachGuard(JoinHandle<()>);

impl Drop for AttachGuard {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Generates a unique reader ID.
pub(crate) fn new_reader_id() -> String {
    format!("reader-{}", uuid::Uuid::new_v4().simple())
}

/// Warns on standard error if output was lost.
pub(crate) fn report_lost(stream: LogStream, bytes: u64) {
    if bytes > 0 {
        let name = stream.name();
        eprintln!(
            "tepui: {bytes} bytes of {name} were lost: the log was rotated before they were read"
        );
    }
}

/// Writes `data` to the sink without blocking the async runtime.
async fn write_to_sink(sink: &mut LogDestination, data: Bytes) -> Result<()> {
    if data.is_empty() {
        return Ok(());
    }
    let (stream, data) = match sink {
        LogDestination::Memory(buffer) => {
            buffer.extend_from_slice(&data);
            return Ok(());
        }
        LogDestination::Stdio(stream) => (*stream, data),
        LogDestination::Prefixed(stream, prefixer) => (*stream, prefixer.push(&data).into()),
    };
    write_stdio(stream, data).await
}

/// Writes `data` to this process's stdout or stderr while holding the stream's lock, so that tasks
/// do not interleave.
async fn write_stdio(stream: LogStream, data: Bytes) -> Result<()> {
    let write_task = tokio::task::spawn_blocking(move || {
        let mut stdio: Box<dyn Write> = match stream {
            LogStream::Stdout => Box::new(io::stdout().lock()),
            LogStream::Stderr => Box::new(io::stderr().lock()),
        };
        stdio.write_all(&data)?;
        stdio.flush()
    });
    Ok(write_task.await??)
}

impl LogDestination {
    /// Flushes a buffered partial line.
    ///
    /// # Errors
    /// Writing to stdout or stderr fails.
    pub(crate) async fn finish(&mut self) -> Result<()> {
        match self {
            LogDestination::Prefixed(stream, prefixer) => {
                write_stdio(*stream, prefixer.flush().into()).await
            }
            LogDestination::Stdio(_) | LogDestination::Memory(_) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_start_of_last_lines() {
        for (data, lines, expected) in [
            (&b"a\nb\nc\n"[..], 1, Some(4)),
            (b"a\nb\nc", 1, Some(4)),
            (b"a\nb\nc\n", 2, Some(2)),
            (b"a\nb\nc\n", 3, None),
            (b"a\n\n", 1, Some(2)),
            (b"a\nb", 0, Some(3)),
            (b"", 1, None),
        ] {
            assert_eq!(find_last_lines(data, lines), expected, "{data:?} {lines}");
        }
    }

    #[test]
    fn prefixer_emits_only_complete_lines() {
        let mut prefixer = LinePrefixer::new("a | ".into());
        assert_eq!(prefixer.push(b"one\ntw"), b"a | one\n");
        assert_eq!(prefixer.push(b"o\n\nth"), b"a | two\na | \n");
        assert_eq!(prefixer.flush(), b"a | th\n");
        assert_eq!(prefixer.flush(), b"");
        let long = vec![b'x'; MAX_LINE_BYTES];
        assert_eq!(prefixer.push(&long).len(), 4 + MAX_LINE_BYTES + 1);
    }
}
