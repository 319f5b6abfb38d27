//! What a task writes, copied from its agent: all of it, in order, once.
//!
//! Every byte has a position that no rotation changes, so a copy goes on where it was after the
//! agent was away. While a reader is connected (`hold`) the agent keeps what it has not read,
//! and the task waits where that needs more room than there is. What was rotated away before
//! that is told, and counted.
//!
//! An agent whose own port cannot be reached from here is asked through the masters. Nothing is
//! held there: who reads too slowly loses the oldest output, as it does with a task that nobody reads.

mod interleave;

pub(crate) use interleave::{TailSize, stdout_and_stderr_are_same_file};

use crate::{
    exit_code::FailureKind,
    lists::{
        columns::{AGENTS, TASKS, is_terminated},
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
use tepui_operator_api::{Api, Error, Response, StatusCode, text};
use tokio::{sync::watch, task::JoinHandle, time::Instant};

/// Seconds for which the agent is asked to wait for something new.
const LONG_POLL_SECONDS: &str = "5";
/// How long one answer may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Between two tries to reach an agent: the first, and the longest.
const RETRY_BACKOFF: [Duration; 2] = [Duration::from_millis(10), Duration::from_millis(500)];
/// How long an agent may be away after its task has ended.
const AGENT_UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(20);
/// Bytes of a line, as a first guess.
const ESTIMATED_LINE_BYTES: u64 = 200;
/// What an agent gives at once, in bytes.
const MAX_CHUNK_BYTES: u64 = 1 << 20;
/// For connections that last.
const READER_CONNECTION_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// One of a task's two streams.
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

/// Where a copy begins.
#[derive(Debug, Clone, Copy)]
pub(crate) enum StartPosition {
    /// At the first byte that was written.
    Start,
    /// So many bytes before the end.
    Tail(u64),
}

/// Where it goes.
#[derive(Debug)]
pub(crate) enum LogDestination {
    /// A stream of ours.
    Stdio(LogStream),
    /// A stream of ours that several tasks write to: whole lines, with whose they are before each.
    Prefixed(LogStream, LinePrefixer),
    /// Here.
    Memory(Vec<u8>),
}

/// Lines of one task among those of others.
#[derive(Debug, Clone, Default)]
pub(crate) struct LinePrefixer {
    /// What is written before each.
    pub(crate) prefix: String,
    /// The beginning of one whose end has not come yet.
    partial_line: Vec<u8>,
}

/// A line is not waited for any longer than this, in bytes.
const MAX_LINE_BYTES: usize = 64 << 10;

impl LinePrefixer {
    pub(crate) fn new(prefix: String) -> LinePrefixer {
        LinePrefixer {
            prefix,
            partial_line: Vec::new(),
        }
    }

    /// The lines that are whole by now, with what is before each.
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

    /// What is left, as a line of its own.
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

/// Where a task runs.
#[derive(Debug, Clone, Default)]
pub(crate) struct AgentLocation {
    /// The agent's id.
    pub(crate) agent: String,
    /// Its own port, `host:port`.
    pub(crate) address: String,
}

/// With every answer that came from an agent by way of a master.
const AGENT_HEADER: &str = "tepui-agent";

/// A run of a task on an agent, of which we read.
#[derive(Debug, Clone)]
pub(crate) struct TaskLogReader {
    inner: Arc<TaskLogReaderInner>,
}

#[derive(Debug)]
struct TaskLogReaderInner {
    api: Api,
    location: AgentLocation,
    /// Whether it answers through a master, and not here.
    via_master: AtomicBool,
    framework: String,
    executor: String,
    /// The run: told by the first answer, so that a later one of the same name is not taken
    /// for it.
    container: OnceLock<String>,
    /// How the agent knows us.
    reader_id: String,
    /// Bytes got of stdout and stderr.
    positions: [AtomicU64; 2],
    /// Whether the task has ended, as far as the master knows.
    terminated: watch::Receiver<bool>,
}

/// What an agent has answered.
struct LogChunk {
    /// Its headers that are positions, without `tepui-` before their names.
    positions: BTreeMap<String, u64>,
    /// Nothing comes behind what is there.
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
    /// A task of `framework` on an agent; a command task is its own executor.
    /// `over` turns true when the task has ended: from then on an agent that is away is not
    /// waited for much longer.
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
                api: api.clone(),
                location,
                via_master: AtomicBool::new(false),
                framework: framework.to_owned(),
                executor: executor.to_owned(),
                container: OnceLock::new(),
                reader_id: reader_id.to_owned(),
                positions: Default::default(),
                terminated,
            }),
        }
    }

    /// Of a row of the list of tasks.
    ///
    /// # Errors
    /// The master does not say where its agent is.
    pub(crate) async fn for_task(api: &Api, task: &Value) -> Result<TaskLogReader> {
        let agent = text(task, "agent").to_owned();
        let query = ListQuery {
            path: AGENTS.path,
            filter: format!("id={}", quote_value(&agent)),
            columns: "id,address".into(),
            ..ListQuery::default()
        };
        let rows = query.fetch_all(api).await?;
        let address = rows.iter().find(|it| text(it, "id") == agent);
        let address = address.map(|it| text(it, "address").to_owned());
        let location = AgentLocation {
            address: address.with_context(|| {
                format!("agent {agent} is no longer registered, so the task's logs are unavailable")
            })?,
            agent,
        };
        Ok(TaskLogReader::for_task_at(api, location, task))
    }

    /// The same, of one whose agent is known.
    pub(crate) fn for_task_at(api: &Api, location: AgentLocation, task: &Value) -> TaskLogReader {
        let executor = match text(task, "executor") {
            "" => text(task, "id"),
            executor => executor,
        };
        // Nobody has to change it: the copy ends when the agent says so.
        let (_, terminated) = watch::channel(is_terminated(task));
        let framework = text(task, "framework");
        TaskLogReader::new(
            api,
            location,
            framework,
            executor,
            &new_reader_id(),
            terminated,
        )
    }

    /// Tells the agent that we are here, for as long as the answer lives.
    pub(crate) fn attach(&self, streams: &'static [LogStream]) -> AttachGuard {
        let reader = self.clone();
        AttachGuard(tokio::spawn(async move {
            let mut backoff = RETRY_BACKOFF[0];
            loop {
                // Ends when the agent does, and before the task has a sandbox.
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
        let inner = &self.inner;
        let query = self.query_params(&extra_params);
        let path = "/tepui/v1/output/reader";
        let mut response = inner
            .api
            .agent(
                &inner.location.address,
                path,
                &query,
                READER_CONNECTION_TIMEOUT,
            )
            .await?;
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
        query.extend_from_slice(extra_params);
        query
    }

    /// Asks the agent, or a master where the agent cannot be reached.
    async fn request(
        &self,
        path: &str,
        extra_params: &[(&str, &str)],
        timeout: Duration,
    ) -> Result<Response> {
        let (inner, query) = (&self.inner, self.query_params(extra_params));
        let mut connect_error = None;
        if !inner.via_master.load(Relaxed) {
            match inner
                .api
                .agent(&inner.location.address, path, &query, timeout)
                .await
            {
                Err(Error::Connection(error)) if error.is_connect() => connect_error = Some(error),
                response => return Ok(response?),
            }
        }
        let path = format!("/tepui/v1/agents/{}{path}", inner.location.agent);
        let response = inner.api.read(&path, &query, "*/*", timeout).await;
        // A master's own words are about the way, and not about the task.
        let response = response
            .ok()
            .filter(|it| it.headers().contains_key(AGENT_HEADER));
        inner.via_master.store(response.is_some(), Relaxed);
        match (response, connect_error) {
            (Some(response), _) => Ok(response),
            (None, Some(connect_error)) => Err(Error::Connection(connect_error).into()),
            (None, None) => bail!(
                "agent {} is unreachable through the masters",
                inner.location.agent
            ),
        }
    }

    /// Goes to where the last so many lines of a stream begin, as far as they are still there.
    ///
    /// # Errors
    /// As [`Source::copy`].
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

    /// Copies a stream until the task has ended, or to where it ends now if `follow` is false.
    /// The answer is how many bytes were gone before they could be read.
    ///
    /// # Errors
    /// Our own output cannot be written, or the agent does not let us read.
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
            // The next piece comes while the last one is written.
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

    /// The next bytes of a stream, or news; `None` when there never was anything.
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

    /// The answer to one question, which begins with the streams that are meant; `None` when there never was anything.
    async fn fetch_output(
        &self,
        params: &[(&str, &str)],
        follow: bool,
    ) -> Result<Option<LogChunk>> {
        let mut backoff = RETRY_BACKOFF[0];
        let (mut unreachable_since, mut warned) = (None, false);
        loop {
            let terminated = *self.inner.terminated.borrow();
            let mut extra_params = params.to_vec();
            if follow {
                extra_params.push(("wait", LONG_POLL_SECONDS));
            }
            let response = self.request("/tepui/v1/output", &extra_params, REQUEST_TIMEOUT);
            let failure = match response.await {
                Ok(response) if response.status() == StatusCode::NOT_FOUND => {
                    // Its sandbox is about to be made, unless the task is over.
                    if terminated || !follow {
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
                    let address = &self.inner.location.address;
                    eprintln!("tepui: agent {address} is not responding");
                }
                if timed_out && (terminated || !follow || self.is_task_terminated().await) {
                    let missing = match params.first() {
                        Some((_, stream @ ("stdout" | "stderr"))) => stream,
                        _ => "the task's output",
                    };
                    let message = format!(
                        "agent {} is not responding: the end of {missing} is missing",
                        self.inner.location.address,
                    );
                    return Err(failure.context(FailureKind::OutputLost.with_message(message)));
                }
            }
            tokio::time::sleep(backoff).await;
            backoff = (backoff * 2).min(RETRY_BACKOFF[1]);
        }
    }

    /// Whether the masters have given the task up, or heard of its end, while its agent says nothing.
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
            .fetch_all(&inner.api)
            .await
            .unwrap_or_default();
        rows.extend(
            query_by("id")
                .fetch_all(&inner.api)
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

/// Where the last so many lines begin; `None` when there may be more of them before `data`.
fn find_last_lines(data: &[u8], lines: usize) -> Option<usize> {
    // The last line break ends a line, and begins none.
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

/// Whether the agent does not admit the account: no use in asking again.
fn is_unauthorized(error: &anyhow::Error) -> bool {
    let error = error.downcast_ref::<Error>();
    error.is_some_and(Error::is_unauthorized)
}

/// A connection by which the agent knows that we read.
#[derive(Debug)]
pub(crate) struct AttachGuard(JoinHandle<()>);

impl Drop for AttachGuard {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// A name for a reader that nobody else has.
pub(crate) fn new_reader_id() -> String {
    format!("reader-{}", uuid::Uuid::new_v4().simple())
}

/// Says that something is missing.
pub(crate) fn report_lost(stream: LogStream, bytes: u64) {
    if bytes > 0 {
        let name = stream.name();
        eprintln!(
            "tepui: {bytes} bytes of {name} were lost: the log was rotated before they were read"
        );
    }
}

/// Writes where that may take as long as it likes.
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

/// Writes to a stream of ours, in one piece.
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
    /// Writes what waits for the end of its line.
    ///
    /// # Errors
    /// Our own output cannot be written.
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
