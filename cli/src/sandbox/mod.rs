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

pub(crate) use interleave::{Last, go_to_one_place};

use crate::{
    lists::{
        columns::{AGENTS, TASKS, is_over},
        pages::{Question, quoted},
    },
    exit_code::Kind,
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
const WAIT: &str = "5";
/// How long one answer may take.
const ANSWER: Duration = Duration::from_secs(30);
/// Between two tries to reach an agent: the first, and the longest.
const PAUSES: [Duration; 2] = [Duration::from_millis(10), Duration::from_millis(500)];
/// How long an agent may be away after its task has ended.
const AWAY: Duration = Duration::from_secs(20);
/// Bytes of a line, as a first guess.
const LINE: u64 = 200;
/// What an agent gives at once, in bytes.
const ANSWERED: u64 = 1 << 20;
/// For connections that last.
const DAY: Duration = Duration::from_secs(24 * 3600);

/// One of a task's two streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stream {
    Stdout,
    Stderr,
}

impl Stream {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Stream::Stdout => "stdout",
            Stream::Stderr => "stderr",
        }
    }
}

/// Where a copy begins.
#[derive(Debug, Clone, Copy)]
pub(crate) enum From {
    /// At the first byte that was written.
    Start,
    /// So many bytes before the end.
    Tail(u64),
}

/// Where it goes.
#[derive(Debug)]
pub(crate) enum To {
    /// A stream of ours.
    Own(Stream),
    /// A stream of ours that several tasks write to: whole lines, with whose they are before each.
    Lines(Stream, Lines),
    /// Here.
    Memory(Vec<u8>),
}

/// Lines of one task among those of others.
#[derive(Debug, Clone, Default)]
pub(crate) struct Lines {
    /// What is written before each.
    pub(crate) prefix: String,
    /// The beginning of one whose end has not come yet.
    rest: Vec<u8>,
}

/// A line is not waited for any longer than this, in bytes.
const LONGEST: usize = 64 << 10;

impl Lines {
    pub(crate) fn new(prefix: String) -> Lines {
        Lines {
            prefix,
            rest: Vec::new(),
        }
    }

    /// The lines that are whole by now, with what is before each.
    fn take(&mut self, data: &[u8]) -> Vec<u8> {
        let mut all = Vec::with_capacity(data.len() + self.rest.len());
        for part in data.split_inclusive(|it| *it == b'\n') {
            self.rest.extend_from_slice(part);
            if part.ends_with(b"\n") || self.rest.len() >= LONGEST {
                all.extend(self.end());
            }
        }
        all
    }

    /// What is left, as a line of its own.
    pub(crate) fn end(&mut self) -> Vec<u8> {
        if self.rest.is_empty() {
            return Vec::new();
        }
        let mut line = self.prefix.clone().into_bytes();
        line.append(&mut self.rest);
        if !line.ends_with(b"\n") {
            line.push(b'\n');
        }
        line
    }
}

/// Where a task runs.
#[derive(Debug, Clone, Default)]
pub(crate) struct Place {
    /// The agent's id.
    pub(crate) agent: String,
    /// Its own port, `host:port`.
    pub(crate) address: String,
}

/// With every answer that came from an agent by way of a master.
const FROM_AGENT: &str = "tepui-agent";

/// A run of a task on an agent, of which we read.
#[derive(Debug, Clone)]
pub(crate) struct Source {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    api: Api,
    place: Place,
    /// Whether it answers through a master, and not here.
    afar: AtomicBool,
    framework: String,
    executor: String,
    /// The run: told by the first answer, so that a later one of the same name is not taken
    /// for it.
    container: OnceLock<String>,
    /// How the agent knows us.
    reader: String,
    /// Bytes got of stdout and stderr.
    positions: [AtomicU64; 2],
    /// Whether the task has ended, as far as the master knows.
    over: watch::Receiver<bool>,
}

/// What an agent has answered.
struct Piece {
    /// Its headers that are positions, without `tepui-` before their names.
    places: BTreeMap<String, u64>,
    /// Nothing comes behind what is there.
    ended: bool,
    data: Bytes,
}

impl Piece {
    fn at(&self, name: &str) -> Result<u64> {
        let place = self.places.get(name).copied();
        place.with_context(|| format!("the agent's answer has no tepui-{name}"))
    }
}

impl Source {
    /// A task of `framework` on an agent; a command task is its own executor.
    /// `over` turns true when the task has ended: from then on an agent that is away is not
    /// waited for much longer.
    pub(crate) fn new(
        api: &Api,
        place: Place,
        framework: &str,
        executor: &str,
        reader: &str,
        over: watch::Receiver<bool>,
    ) -> Source {
        Source {
            inner: Arc::new(Inner {
                api: api.clone(),
                place,
                afar: AtomicBool::new(false),
                framework: framework.to_owned(),
                executor: executor.to_owned(),
                container: OnceLock::new(),
                reader: reader.to_owned(),
                positions: Default::default(),
                over,
            }),
        }
    }

    /// Of a row of the list of tasks.
    ///
    /// # Errors
    /// The master does not say where its agent is.
    pub(crate) async fn of_task(api: &Api, task: &Value) -> Result<Source> {
        let agent = text(task, "agent").to_owned();
        let question = Question {
            path: AGENTS.path,
            filter: format!("id={}", quoted(&agent)),
            columns: "id,address".into(),
            ..Question::default()
        };
        let rows = question.rows(api).await?;
        let address = rows.iter().find(|it| text(it, "id") == agent);
        let address = address.map(|it| text(it, "address").to_owned());
        let place = Place {
            address: address.with_context(|| format!("agent {agent} is gone, and its files"))?,
            agent,
        };
        Ok(Source::at(api, place, task))
    }

    /// The same, of one whose agent is known.
    pub(crate) fn at(api: &Api, place: Place, task: &Value) -> Source {
        let executor = match text(task, "executor") {
            "" => text(task, "id"),
            executor => executor,
        };
        // Nobody has to change it: the copy ends when the agent says so.
        let (_, over) = watch::channel(is_over(task));
        let framework = text(task, "framework");
        Source::new(api, place, framework, executor, &reader_name(), over)
    }

    /// Tells the agent that we are here, for as long as the answer lives.
    pub(crate) fn hold(&self, streams: &'static [Stream]) -> Held {
        let source = self.clone();
        Held(tokio::spawn(async move {
            let mut pause = PAUSES[0];
            loop {
                // Ends when the agent does, and before the task has a sandbox.
                if source.hold_once(streams).await.is_ok() {
                    pause = PAUSES[0];
                }
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(PAUSES[1]);
            }
        }))
    }

    async fn hold_once(&self, streams: &[Stream]) -> Result<()> {
        let positions = streams.iter().map(|stream| {
            let position = self.inner.positions[*stream as usize].load(Relaxed);
            (stream.name(), position.to_string())
        });
        let positions: Vec<_> = positions.collect();
        let more = positions.iter().map(|(name, it)| (*name, it.as_str()));
        let more: Vec<_> = more.collect();
        let it = &self.inner;
        let query = self.query(&more);
        let path = "/tepui/v1/output/reader";
        let mut answer = it.api.agent(&it.place.address, path, &query, DAY).await?;
        if !answer.status().is_success() {
            bail!("{}", answer.status());
        }
        while answer.chunk().await?.is_some() {}
        Ok(())
    }

    fn query<'a>(&'a self, more: &[(&'a str, &'a str)]) -> Vec<(&'a str, &'a str)> {
        let it = &self.inner;
        let mut query = vec![
            ("framework", it.framework.as_str()),
            ("executor", &it.executor),
            ("reader", &it.reader),
        ];
        if let Some(container) = it.container.get() {
            query.push(("container", container));
        }
        query.extend_from_slice(more);
        query
    }

    /// Asks the agent, or a master where the agent cannot be reached.
    async fn ask(&self, path: &str, more: &[(&str, &str)], patience: Duration) -> Result<Response> {
        let (it, query) = (&self.inner, self.query(more));
        let mut problem = None;
        if !it.afar.load(Relaxed) {
            match it
                .api
                .agent(&it.place.address, path, &query, patience)
                .await
            {
                Err(Error::Connection(error)) if error.is_connect() => problem = Some(error),
                answer => return Ok(answer?),
            }
        }
        let path = format!("/tepui/v1/agents/{}{path}", it.place.agent);
        let answer = it.api.read(&path, &query, "*/*", patience).await;
        // A master's own words are about the way, and not about the task.
        let answer = answer
            .ok()
            .filter(|it| it.headers().contains_key(FROM_AGENT));
        it.afar.store(answer.is_some(), Relaxed);
        match (answer, problem) {
            (Some(answer), _) => Ok(answer),
            (None, Some(problem)) => Err(Error::Connection(problem).into()),
            (None, None) => bail!("no master can ask agent {}", it.place.agent),
        }
    }

    /// Goes to where the last so many lines of a stream begin, as far as they are still there.
    ///
    /// # Errors
    /// As [`Source::copy`].
    pub(crate) async fn go_back(&self, stream: Stream, lines: usize) -> Result<()> {
        let mut bytes = LINE.saturating_mul((lines as u64).saturating_add(1));
        loop {
            bytes = bytes.min(ANSWERED);
            let Some(piece) = self.next(stream, From::Tail(bytes), false).await? else {
                return Ok(());
            };
            let at = last_lines(&piece.data, lines);
            if at.is_none() && bytes < ANSWERED && piece.data.len() as u64 >= bytes {
                bytes *= 8;
                continue;
            }
            let begin = piece.at("offset")? + at.unwrap_or(0) as u64;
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
        stream: Stream,
        from: From,
        follow: bool,
        to: &mut To,
    ) -> Result<u64> {
        let mut from = from;
        let mut lost = 0;
        let mut last = None;
        let mut waiting = Bytes::new();
        loop {
            // The next piece comes while the last one is written.
            let written = write(to, std::mem::take(&mut waiting));
            let ((), piece) = tokio::try_join!(written, self.next(stream, from, follow))?;
            let Some(piece) = piece else {
                return Ok(lost);
            };
            let position = &self.inner.positions[stream as usize];
            let (begin, end) = (piece.at("offset")?, piece.at("end")?);
            if let From::Start = from {
                lost += begin.saturating_sub(position.load(Relaxed));
            }
            from = From::Start;
            let got = begin + piece.data.len() as u64;
            position.store(got, Relaxed);
            waiting = piece.data;
            let last = *last.get_or_insert(end);
            if (piece.ended && got >= end) || (!follow && got >= last) {
                write(to, waiting).await?;
                return Ok(lost);
            }
        }
    }

    /// The next bytes of a stream, or news; `None` when there never was anything.
    async fn next(&self, stream: Stream, from: From, follow: bool) -> Result<Option<Piece>> {
        let place = match from {
            From::Start => {
                let position = self.inner.positions[stream as usize].load(Relaxed);
                ("offset", position.to_string())
            }
            From::Tail(bytes) => ("tail", bytes.to_string()),
        };
        let asked = [("stream", stream.name()), (place.0, place.1.as_str())];
        self.output(&asked, follow).await
    }

    /// The answer to one question, which begins with the streams that are meant; `None` when there never was anything.
    async fn output(&self, asked: &[(&str, &str)], follow: bool) -> Result<Option<Piece>> {
        let mut pause = PAUSES[0];
        let (mut away, mut told) = (None, false);
        loop {
            let over = *self.inner.over.borrow();
            let mut more = asked.to_vec();
            if follow {
                more.push(("wait", WAIT));
            }
            let answer = self.ask("/tepui/v1/output", &more, ANSWER);
            let problem = match answer.await {
                Ok(answer) if answer.status() == StatusCode::NOT_FOUND => {
                    // Its sandbox is about to be made, unless the task is over.
                    if over || !follow {
                        return Ok(None);
                    }
                    None
                }
                Ok(answer)
                    if matches!(
                        answer.status(),
                        StatusCode::BAD_REQUEST | StatusCode::FORBIDDEN
                    ) =>
                {
                    bail!("{}", answer.text().await?.trim());
                }
                Ok(answer) => match self.piece(answer).await {
                    Ok(piece) => return Ok(Some(piece)),
                    Err(error) => Some(error),
                },
                Err(error) if is_refused(&error) => return Err(error.context("not admitted")),
                Err(error) => Some(error),
            };
            if let Some(problem) = problem {
                let since = *away.get_or_insert_with(Instant::now);
                let is_late = since.elapsed() > AWAY;
                if is_late && !told {
                    told = true;
                    let address = &self.inner.place.address;
                    eprintln!("tepui: agent {address} does not answer");
                }
                if is_late && (over || !follow || self.has_ended().await) {
                    let missing = match asked.first() {
                        Some((_, stream @ ("stdout" | "stderr"))) => stream,
                        _ => "its output",
                    };
                    let text = format!(
                        "agent {} does not answer: the end of {missing} is missing",
                        self.inner.place.address,
                    );
                    return Err(problem.context(Kind::OutputLost.with(text)));
                }
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(PAUSES[1]);
        }
    }

    /// Whether the masters have given the task up, or heard of its end, while its agent says nothing.
    async fn has_ended(&self) -> bool {
        let it = &self.inner;
        let (framework, id) = (quoted(&it.framework), quoted(&it.executor));
        let by = |field: &str| Question {
            path: TASKS.path,
            filter: format!("framework={framework} {field}={id}"),
            ..Question::default()
        };
        // A command task is its own executor.
        let mut rows = by("executor").rows(&it.api).await.unwrap_or_default();
        rows.extend(by("id").rows(&it.api).await.unwrap_or_default());
        !rows.is_empty() && rows.iter().all(is_over)
    }

    async fn piece(&self, answer: Response) -> Result<Piece> {
        if !answer.status().is_success() {
            let status = answer.status();
            bail!("{status}: {}", answer.text().await?.trim());
        }
        let headers = answer.headers().iter().filter_map(|(name, value)| {
            let name = name.as_str().strip_prefix("tepui-")?;
            Some((name.to_owned(), value.to_str().ok()?.to_owned()))
        });
        let headers: BTreeMap<String, String> = headers.collect();
        if let Some(container) = headers.get("container") {
            let _ = self.inner.container.set(container.clone());
        }
        let ended = headers.contains_key("ended");
        let places = headers.into_iter();
        let places = places.filter_map(|(name, value)| Some((name, value.parse().ok()?)));
        Ok(Piece {
            places: places.collect(),
            ended,
            data: answer.bytes().await?,
        })
    }
}

/// Where the last so many lines begin; `None` when there may be more of them before `data`.
fn last_lines(data: &[u8], lines: usize) -> Option<usize> {
    // The last line break ends a line, and begins none.
    let whole = data.strip_suffix(b"\n").unwrap_or(data);
    let breaks = whole
        .iter()
        .enumerate()
        .rev()
        .filter(|(_, it)| **it == b'\n');
    match lines {
        0 => Some(data.len()),
        _ => breaks.map(|(at, _)| at + 1).nth(lines - 1),
    }
}

/// Whether the agent does not admit the account: no use in asking again.
fn is_refused(error: &anyhow::Error) -> bool {
    let error = error.downcast_ref::<Error>();
    error.is_some_and(Error::is_not_admitted)
}

/// A connection by which the agent knows that we read.
#[derive(Debug)]
pub(crate) struct Held(JoinHandle<()>);

impl Drop for Held {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// A name for a reader that nobody else has.
pub(crate) fn reader_name() -> String {
    format!("reader-{}", uuid::Uuid::new_v4().simple())
}

/// Says that something is missing.
pub(crate) fn tell_lost(stream: Stream, bytes: u64) {
    if bytes > 0 {
        let name = stream.name();
        eprintln!(
            "tepui: {bytes} bytes of {name} are lost: they were rotated away before they were read"
        );
    }
}

/// Writes where that may take as long as it likes.
async fn write(to: &mut To, data: Bytes) -> Result<()> {
    if data.is_empty() {
        return Ok(());
    }
    let (stream, data) = match to {
        To::Memory(all) => {
            all.extend_from_slice(&data);
            return Ok(());
        }
        To::Own(stream) => (*stream, data),
        To::Lines(stream, lines) => (*stream, lines.take(&data).into()),
    };
    put(stream, data).await
}

/// Writes to a stream of ours, in one piece.
async fn put(stream: Stream, data: Bytes) -> Result<()> {
    let written = tokio::task::spawn_blocking(move || {
        let mut own: Box<dyn Write> = match stream {
            Stream::Stdout => Box::new(io::stdout().lock()),
            Stream::Stderr => Box::new(io::stderr().lock()),
        };
        own.write_all(&data)?;
        own.flush()
    });
    Ok(written.await??)
}

impl To {
    /// Writes what waits for the end of its line.
    ///
    /// # Errors
    /// Our own output cannot be written.
    pub(crate) async fn finish(&mut self) -> Result<()> {
        match self {
            To::Lines(stream, lines) => put(*stream, lines.end().into()).await,
            To::Own(_) | To::Memory(_) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_lines_are_found() {
        for (data, lines, expected) in [
            (&b"a\nb\nc\n"[..], 1, Some(4)),
            (b"a\nb\nc", 1, Some(4)),
            (b"a\nb\nc\n", 2, Some(2)),
            (b"a\nb\nc\n", 3, None),
            (b"a\n\n", 1, Some(2)),
            (b"a\nb", 0, Some(3)),
            (b"", 1, None),
        ] {
            assert_eq!(last_lines(data, lines), expected, "{data:?} {lines}");
        }
    }

    #[test]
    fn lines_of_several_tasks_stay_whole() {
        let mut lines = Lines::new("a | ".into());
        assert_eq!(lines.take(b"one\ntw"), b"a | one\n");
        assert_eq!(lines.take(b"o\n\nth"), b"a | two\na | \n");
        assert_eq!(lines.end(), b"a | th\n");
        assert_eq!(lines.end(), b"");
        let long = vec![b'x'; LONGEST];
        assert_eq!(lines.take(&long).len(), 4 + LONGEST + 1);
    }
}
