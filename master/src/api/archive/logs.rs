//! Serves a task's output from its segments in the archive, with the parameters and headers of an agent.

use super::{
    Archive, may_read,
    reads::{Read, Sandbox, binary_response},
    require, results, unavailable,
};
use crate::api::{context::AppContext, volumes::param};
use axum::{body::Body, response::Response};
use futures_util::TryStreamExt as _;
use http::HeaderValue;
use parking_lot::Mutex;
use serde_json::json;
use std::{
    borrow::Cow,
    cmp::Reverse,
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};
use tepui_archive::{
    Kind,
    api::{ArchivedLog, PARTIAL, SOURCE_HEADER},
    layout,
    segment::{Cursor, SEGMENT_BYTES, Segment},
};
use tepui_archive_store::{Object, Store, StoreError};
use tepui_service::auth::shares::Slot;
use tepui_service::http::{
    api_error::ApiError,
    body::HttpRejection,
    respond::{self, ResponseOptions},
    routing::RoutedRequest,
    task_output::{Search, SearchPage, encode_frames, parse_cursor, parse_number},
};

/// A reader's next requests use the same listing.
const CACHE_LIFETIME: Duration = Duration::from_secs(3);
const CACHED_LOGS: usize = 16;
/// A segment's output, its order and the headers.
const MAX_OBJECT_BYTES: u64 = 4 * SEGMENT_BYTES as u64;
const MAX_LISTED_TASKS: usize = 1000;
const BOTH: &[usize] = &[0, 1];

/// The logs that were read last.
#[derive(Debug, Default)]
pub(super) struct Cache(Mutex<VecDeque<(LogName, Instant, Arc<Log>)>>);

#[derive(Clone, Debug, PartialEq)]
struct LogName {
    task: String,
    framework: Option<String>,
    container: Option<String>,
}

/// The archived output of one container.
#[derive(Debug)]
pub(super) struct Log {
    store: Store,
    owner: String,
    /// `None` if it is from a pack.
    container: Option<String>,
    /// All segments but the last, in order.
    earlier: Vec<(Cursor, Object)>,
    last: Segment,
}

/// Returns the log of the task that a request names, if the client may read it.
pub(super) async fn find(
    archive: &Archive,
    read: Read<'_>,
) -> Result<Option<Arc<Log>>, StoreError> {
    let Some(task) = read.param("task").or_else(|| read.param("executor")) else {
        return Ok(None);
    };
    let name = LogName {
        task,
        framework: read.param("framework"),
        container: read.param("container"),
    };
    let cached = archive
        .logs
        .0
        .lock()
        .iter()
        .rev()
        .find_map(|(own, listed_at, log)| {
            let is_usable = *own == name && listed_at.elapsed() < CACHE_LIFETIME;
            (is_usable && may_read(read.app, read.client, &log.owner)).then(|| log.clone())
        });
    if cached.is_some() {
        return Ok(cached);
    }
    let log = match find_segments(archive, read, &name).await? {
        Some(log) => Some(log),
        None => results::short_logs(archive, read, &name.task)
            .await?
            .map(|(owner, last)| Log {
                store: archive.store.clone(),
                owner,
                container: None,
                earlier: Vec::new(),
                last,
            }),
    };
    Ok(log.map(Arc::new).inspect(|log| {
        let mut cache = archive.logs.0.lock();
        if cache.len() >= CACHED_LOGS {
            cache.pop_front();
        }
        cache.push_back((name, Instant::now(), log.clone()));
    }))
}

async fn find_segments(
    archive: &Archive,
    read: Read<'_>,
    name: &LogName,
) -> Result<Option<Log>, StoreError> {
    let is_wanted = |wanted: &Option<String>, folder| {
        wanted
            .as_ref()
            .is_none_or(|id| layout::escape(id) == folder)
    };
    let mut runs: BTreeMap<(String, String), Vec<(Cursor, Object)>> = BTreeMap::new();
    for owner in archive.owners(read.app, read.client, Kind::Logs).await? {
        let mut objects = archive.store.list(&layout::task_logs(&owner, &name.task));
        while let Some(object) = objects.try_next().await? {
            let mut folders = object.key.rsplit('/').skip(1).map(str::to_owned);
            if let (Some(container), Some(framework)) = (folders.next(), folders.next())
                && let Some(start) = layout::segment_start(&object.key)
                && is_wanted(&name.container, container.clone())
                && is_wanted(&name.framework, framework)
            {
                runs.entry((owner.clone(), container))
                    .or_default()
                    .push((start, object));
            }
        }
    }
    let last_upload =
        |segments: &[(Cursor, Object)]| segments.iter().map(|(_, object)| object.written_at).max();
    let latest = runs
        .into_iter()
        .max_by_key(|(_, segments)| last_upload(segments));
    let Some(((owner, container), mut earlier)) = latest else {
        return Ok(None);
    };
    earlier.sort_by_key(|(start, object)| (*start, object.bytes));
    let Some((_, last)) = earlier.pop() else {
        return Ok(None);
    };
    Ok(Some(Log {
        last: load(&archive.store, &last.key).await?,
        store: archive.store.clone(),
        owner,
        container: layout::unescape(&container),
        earlier,
    }))
}

async fn load(store: &Store, key: &str) -> Result<Segment, StoreError> {
    let object = store.get(key, MAX_OBJECT_BYTES).await?;
    Segment::decode(&object).map_err(|error| StoreError::damaged(key, error))
}

/// Returns `until` for these streams, and for the other a limit that selects nothing.
fn only(streams: &[usize], until: Cursor) -> Cursor {
    [0, 1].map(|stream| {
        if streams.contains(&stream) {
            until[stream]
        } else {
            0
        }
    })
}

impl Log {
    async fn segment(&self, place: usize) -> Result<Cow<'_, Segment>, StoreError> {
        Ok(match self.earlier.get(place) {
            Some((_, object)) => Cow::Owned(load(&self.store, &object.key).await?),
            None => Cow::Borrowed(&self.last),
        })
    }

    /// Returns the place of the last segment whose start meets a condition.
    fn last_starting(&self, is_met: impl Fn(Cursor) -> bool) -> Option<usize> {
        if is_met(self.last.start) {
            return Some(self.earlier.len());
        }
        self.earlier.iter().rposition(|(start, _)| is_met(*start))
    }

    /// Returns the next output of some streams. It starts later than `cursor` after a gap.
    async fn after(&self, cursor: Cursor, streams: &[usize]) -> Result<Segment, StoreError> {
        let first = self.last_starting(|start| {
            streams
                .iter()
                .all(|stream| start[*stream] <= cursor[*stream])
        });
        let until = only(streams, [u64::MAX; 2]);
        for place in first.unwrap_or(0)..self.earlier.len() {
            let part = self.segment(place).await?.cut(cursor, until);
            if part.bytes() > 0 {
                return Ok(part);
            }
        }
        Ok(self.last.cut(cursor, until))
    }

    /// Returns up to `bytes` before a cursor, and with `whole_lines` what precedes them in their line.
    async fn before(
        &self,
        until: Cursor,
        bytes: u64,
        streams: &[usize],
        whole_lines: bool,
    ) -> Result<Segment, StoreError> {
        let (mut found, wanted) = (
            Segment::starting_at(only(streams, until)),
            bytes.min(SEGMENT_BYTES as u64) as usize,
        );
        while found.bytes() < wanted
            && let Some(place) = self.last_starting(|start| {
                streams
                    .iter()
                    .any(|stream| start[*stream] < found.start[*stream])
            })
        {
            let part = self.segment(place).await?.cut([0, 0], found.start);
            let has_gap = streams
                .iter()
                .any(|stream| part.end()[*stream] < found.start[*stream]);
            if part.bytes() == 0 || has_gap && found.bytes() > 0 {
                break;
            }
            let start = part.cursor_after(part.bytes().saturating_sub(wanted - found.bytes()));
            let start = if whole_lines {
                part.line_starts(start)
            } else {
                start
            };
            let mut joined = part.cut(start, [u64::MAX; 2]);
            found
                .writes()
                .for_each(|(stream, data)| joined.push(stream, data));
            joined.start = [0, 1].map(|stream| joined.start[stream].min(found.start[stream]));
            found = joined;
        }
        Ok(found)
    }

    async fn search(&self, search: &Search, stream: usize) -> Result<SearchPage, StoreError> {
        let mut page = SearchPage::default();
        page.next_offset = search.offset;
        while !page.has_more {
            let part = self.after([page.next_offset; 2], &[stream]).await?;
            let (start, data) = (part.start[stream], &part.streams[stream]);
            if data.is_empty() {
                break;
            }
            let read = |position: u64, length: usize| {
                let rest = data.get((position - start) as usize..).unwrap_or_default();
                Ok(rest[..rest.len().min(length)].to_vec())
            };
            search
                .extend(&mut page, start, read)
                .map_err(|error| StoreError::damaged("a segment", error))?;
            page.has_more |= search.is_late() && page.next_offset < self.last.end()[stream];
        }
        Ok(page)
    }

    /// Returns where the first segment starts that was written at or after a time.
    fn cursor_at_time(&self, time: f64) -> Cursor {
        let mut earlier = self.earlier.iter();
        let first = earlier.find(|(_, object)| object.written_at as f64 >= time);
        first.map_or(self.last.start, |(start, _)| *start)
    }

    async fn cursor_at(&self, stream: usize, position: u64) -> Result<Cursor, StoreError> {
        let place = self.last_starting(|start| start[stream] <= position);
        Ok(self
            .segment(place.unwrap_or(0))
            .await?
            .cursor_at(stream, position))
    }
}

fn parse_streams(read: Read<'_>, parameter: &str) -> Result<Option<&'static [usize]>, ApiError> {
    match read.param(parameter).as_deref() {
        None => Ok(None),
        Some("stdout") => Ok(Some(&BOTH[..1])),
        Some("stderr") => Ok(Some(&BOTH[1..])),
        Some("both") if parameter == "streams" => Ok(Some(BOTH)),
        Some(other) => Err(ApiError::bad_request(format!(
            "{parameter} is {other:?}: expected stdout or stderr"
        ))),
    }
}

/// Returns `None` if only the agent can answer.
pub(super) async fn answer(
    log: &Log,
    read: Read<'_>,
    sandbox: Sandbox,
) -> Result<Option<Response>, HttpRejection> {
    let (query, interleaved) = (read.query, parse_streams(read, "streams")?);
    let stream = parse_streams(read, "stream")?.map_or(0, |streams| streams[0]);
    let body = match read.path {
        "tepui/v1/output" => return output(log, read, sandbox, interleaved, stream).await,
        "tepui/v1/output/search" => {
            let search = Search::parse(query)?;
            log.search(&search, stream)
                .await
                .map_err(unavailable)?
                .to_json()
        }
        "tepui/v1/output/at" => {
            let cursor = match (
                parse_number(query, "stdout")?,
                parse_number(query, "stderr")?,
            ) {
                (Some(position), _) => log.cursor_at(0, position).await.map_err(unavailable)?,
                (_, Some(position)) => log.cursor_at(1, position).await.map_err(unavailable)?,
                _ => log.cursor_at_time(parse_number(query, "time")?.unwrap_or(0.0)),
            };
            json!({"offset": cursor[stream], "stdout": cursor[0], "stderr": cursor[1]})
        }
        _ => return Ok(None),
    };
    let mut response = Response::new(body.to_string().into());
    let content_type = HeaderValue::from_static("application/json");
    response
        .headers_mut()
        .insert(http::header::CONTENT_TYPE, content_type);
    Ok(Some(response))
}

/// Responds with all that the archive has of one stream. A line marks each gap.
pub(super) fn download(log: Arc<Log>, read: Read<'_>, slot: Slot) -> Result<Response, ApiError> {
    let stream = parse_streams(read, "stream")?.map_or(0, |streams| streams[0]);
    let chunks =
        futures_util::stream::try_unfold((log, 0, slot), move |(log, position, slot)| async move {
            let part = log.after([position; 2], &[stream]).await?;
            let mut chunk = match part.start[stream].saturating_sub(position) {
                0 => Vec::new(),
                lost => format!("\n[{lost} bytes did not reach the archive]\n").into_bytes(),
            };
            chunk.extend(&part.streams[stream]);
            Ok::<_, StoreError>(
                (part.bytes() > 0).then(|| (chunk, (log, part.end()[stream], slot))),
            )
        });
    let mut response = binary_response(Body::from_stream(chunks));
    let disposition = ["attachment; filename=stdout", "attachment; filename=stderr"][stream];
    let headers = response.headers_mut();
    headers.insert(
        http::header::CONTENT_DISPOSITION,
        HeaderValue::from_static(disposition),
    );
    Ok(response)
}

async fn output(
    log: &Log,
    read: Read<'_>,
    sandbox: Sandbox,
    interleaved: Option<&[usize]>,
    stream: usize,
) -> Result<Option<Response>, HttpRejection> {
    let (query, streams) = (read.query, interleaved.unwrap_or(&BOTH[stream..=stream]));
    let end = only(streams, log.last.end());
    let (cursor, back) = match interleaved {
        Some(_) => (parse_cursor(query)?, parse_number(query, "back")?),
        None => (
            parse_number(query, "offset")?.map(|offset| [offset; 2]),
            parse_number(query, "tail")?,
        ),
    };
    let part = match back {
        Some(bytes) => {
            log.before(cursor.unwrap_or(end), bytes, streams, interleaved.is_some())
                .await
        }
        None => log.after(cursor.unwrap_or_default(), streams).await,
    };
    let (part, has_ended) = (
        part.map_err(unavailable)?,
        log.last.is_last || sandbox == Sandbox::Gone,
    );
    if part.bytes() == 0 && !has_ended && read.param("wait").is_some() {
        return Ok(None);
    }
    let from = only(streams, part.start);
    let (body, positions) = match interleaved {
        Some(_) => (
            encode_frames(part.writes()),
            vec![
                ("tepui-stdout", from[0]),
                ("tepui-stderr", from[1]),
                ("tepui-stdout-end", end[0]),
                ("tepui-stderr-end", end[1]),
            ],
        ),
        None => (
            part.streams[stream].clone(),
            vec![("tepui-offset", from[stream]), ("tepui-end", end[stream])],
        ),
    };
    let mut response = binary_response(body.into());
    let headers = response.headers_mut();
    for (name, position) in positions {
        headers.insert(name, position.into());
    }
    if has_ended {
        headers.insert("tepui-ended", HeaderValue::from_static("true"));
    }
    if let Some(container) = log.container.as_ref().and_then(|id| id.parse().ok()) {
        headers.insert("tepui-container", container);
    }
    let extent = if log.last.is_last { "whole" } else { PARTIAL };
    headers.insert(SOURCE_HEADER, HeaderValue::from_static(extent));
    Ok(Some(response))
}

/// Handles [`LOGS_PATH`](tepui_archive::api::LOGS_PATH). It lists the latest tasks.
pub(in crate::api) async fn handle_list(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let RoutedRequest { parts, client, .. } = request;
    app.redirect_if_follower(&parts).await?;
    respond::check_method(&parts.method, "GET")?;
    let service = param(&parts, "service")
        .ok_or_else(|| ApiError::bad_request("expected the query 'service=ID'\n"))?;
    let (archive, _slot) = (require(&app)?, app.reader_slot(client.principal.as_ref())?);
    let mut tasks: BTreeMap<String, (u64, u64)> = BTreeMap::new();
    for owner in archive
        .owners(&app, &client, Kind::Logs)
        .await
        .map_err(unavailable)?
    {
        let mut objects = archive.store.list(&layout::service_logs(&owner, &service));
        while let Some(object) = objects.try_next().await.map_err(unavailable)? {
            if let Some(task) = object.key.split('/').nth(3).and_then(layout::unescape) {
                let (bytes, uploaded_at) = tasks.entry(task).or_default();
                (*bytes, *uploaded_at) =
                    (*bytes + object.bytes, object.written_at.max(*uploaded_at));
            }
        }
    }
    let tasks = tasks
        .into_iter()
        .map(|(task, (bytes, uploaded_at))| ArchivedLog {
            task,
            bytes,
            uploaded_at,
        });
    let mut tasks: Vec<ArchivedLog> = tasks.collect();
    tasks.sort_by_key(|log| Reverse(log.uploaded_at));
    tasks.truncate(MAX_LISTED_TASKS);
    Ok(ResponseOptions::from_request(&parts).json(json!({ "tasks": tasks }).to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_archive::Location;

    /// Four segments, of which the third follows a gap of 100 bytes in stdout.
    async fn sample(dir: &tempfile::TempDir) -> Log {
        let store =
            Store::open(&Location::Directory(dir.path().display().to_string()), "").unwrap();
        let (mut earlier, mut start) = (Vec::new(), [0, 0]);
        let mut last = Segment::default();
        for (gap, writes) in [
            (0, &[(0, "a\n"), (1, "first error\n")][..]),
            (0, &[(0, "b\nc\n")]),
            (100, &[(0, "d\n")]),
            (0, &[(1, "second error\n"), (0, "e\n")]),
        ] {
            last = Segment::starting_at([start[0] + gap, start[1]]);
            writes
                .iter()
                .for_each(|(stream, text)| last.push(*stream, text.as_bytes()));
            let key = layout::segment_name(last.start);
            store.put(&key, last.encode(0).unwrap()).await.unwrap();
            earlier.push((
                last.start,
                Object {
                    key,
                    bytes: 0,
                    written_at: 0,
                },
            ));
            start = last.end();
        }
        earlier.pop();
        Log {
            store,
            owner: String::new(),
            container: None,
            earlier,
            last,
        }
    }

    fn text(part: Result<Segment, StoreError>) -> (Cursor, String) {
        let part = part.unwrap();
        (
            part.start,
            part.writes()
                .map(|(_, data)| String::from_utf8_lossy(data))
                .collect(),
        )
    }

    #[tokio::test]
    async fn reading_forward_shows_a_gap_by_its_start() {
        let dir = tempfile::tempdir().unwrap();
        let log = sample(&dir).await;
        assert_eq!(
            text(log.after([0, 0], BOTH).await),
            ([0, 0], "a\nfirst error\n".into())
        );
        assert_eq!(
            text(log.after([4, 12], BOTH).await),
            ([4, 12], "c\n".into())
        );
        assert_eq!(
            text(log.after([6, 12], BOTH).await),
            ([106, 12], "d\n".into())
        );
        assert_eq!(text(log.after([12, 12], &[1]).await).1, "second error\n");
        assert_eq!(
            text(log.after([110, 25], BOTH).await),
            ([110, 25], String::new())
        );
    }

    #[tokio::test]
    async fn reading_back_joins_segments_up_to_a_gap() {
        let dir = tempfile::tempdir().unwrap();
        let (log, end) = (sample(&dir).await, [110, 25]);
        assert_eq!(
            text(log.before(end, 1000, BOTH, true).await),
            ([106, 12], "d\nsecond error\ne\n".into())
        );
        assert_eq!(
            text(log.before([106, 12], 1000, BOTH, true).await),
            ([0, 0], "a\nfirst error\nb\nc\n".into())
        );
        assert_eq!(
            text(log.before(end, 5, BOTH, true).await),
            ([108, 12], "second error\ne\n".into())
        );
        assert_eq!(
            text(log.before(end, 19, &[1], false).await),
            ([0, 6], "error\nsecond error\n".into())
        );
    }

    #[tokio::test]
    async fn a_search_covers_all_segments() {
        let dir = tempfile::tempdir().unwrap();
        let search = Search::parse(Some("text=ERROR")).unwrap();
        let page = sample(&dir)
            .await
            .search(&search, 1)
            .await
            .unwrap()
            .to_json();
        assert_eq!(page["lines"][0]["text"], "first error");
    }
}
