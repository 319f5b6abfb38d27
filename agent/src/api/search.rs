//! Lookups in a task's retained output: by text (`/tepui/v1/output/search`), by time
//! (`/tepui/v1/output/at`) and by run (`/tepui/v1/runs`). The task is selected as in
//! [`output`](super::output). With `streams`, `at` returns the offsets of both streams, and also
//! accepts `stdout=N` or `stderr=N` in place of a time.
//!
//! | parameter of `search` | meaning |
//! |---|---|
//! | `text` | substring to find, case-insensitive |
//! | `offset` | start offset; the oldest retained byte by default |
//! | `limit` | lines per response: 100 by default, at most 1000 |
//!
//! Each search has a time limit. If `more` is true, there may be further matches from the offset
//! `next`.

use super::{
    authorization,
    context::ApiContext,
    output::{self, ExecutorRun, bad_request, parse_number},
    output_interleaved,
};
use axum::response::Response;
use serde_json::{Value, json};
use std::{
    io,
    path::Path,
    sync::Arc,
    time::{Duration, Instant, UNIX_EPOCH},
};
use tepui_containerizer::output::StreamFiles;
use tepui_service::http::{
    body::HttpRejection,
    common_endpoints::run_blocking,
    respond::ResponseOptions,
    routing::{RoutedRequest, query_param},
};

/// Default and maximum number of lines per response.
const DEFAULT_AND_MAX_LINES: [usize; 2] = [100, 1000];
/// Time limit of one search request. The client can resume where it stopped.
const SEARCH_TIME_LIMIT: Duration = Duration::from_secs(1);
const READ_CHUNK_BYTES: usize = 1 << 20;
/// Longer lines are searched in parts of this size.
const MAX_LINE_BYTES: usize = 64 << 10;
/// Maximum length of a returned line. The excerpt of a longer line starts `EXCERPT_CONTEXT_BYTES`
/// before the match.
const MAX_EXCERPT_BYTES: usize = 2000;
const EXCERPT_CONTEXT_BYTES: usize = 200;
/// Maximum number of runs listed. Unless runs are very short, sandboxes are garbage-collected long
/// before there are this many.
const MAX_RUNS: usize = 100;

/// Responds with the lines that contain a substring.
pub(super) async fn handle_search(
    app: Arc<ApiContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let query = request.parts.uri.query();
    let run = output::find_run(&app, &request.client, query).await?;
    let stream = output::parse_stream(query)?;
    let text = query_param(query, "text").filter(|it| !it.is_empty());
    let text = text.ok_or_else(|| bad_request("expecting 'text=value' in the query"))?;
    if text.len() > MAX_EXCERPT_BYTES {
        return Err(bad_request(format!(
            "text is longer than {MAX_EXCERPT_BYTES} bytes"
        )));
    }
    let from = parse_number(query, "offset")?.unwrap_or(0);
    let limit = parse_number(query, "limit")?.unwrap_or(DEFAULT_AND_MAX_LINES[0]);
    if !(1..=DEFAULT_AND_MAX_LINES[1]).contains(&limit) {
        return Err(bad_request(format!(
            "limit is {limit}: expected 1 to {}",
            DEFAULT_AND_MAX_LINES[1]
        )));
    }
    let run_search = move || {
        let Some(files) = StreamFiles::open(&run.sandbox, stream.name()) else {
            return Ok(SearchPage::default());
        };
        let deadline = Instant::now() + SEARCH_TIME_LIMIT;
        let from = from.max(files.begin());
        search_lines(from, text.as_bytes(), limit, deadline, |position| {
            files.read(position, READ_CHUNK_BYTES)
        })
    };
    let page = run_blocking(run_search).await.map_err(output::read_error)?;
    let lines = page.lines.iter();
    let lines: Vec<_> = lines
        .map(|(offset, text)| json!({"offset": offset, "text": text}))
        .collect();
    let body = json!({"lines": lines, "more": page.has_more, "next": page.next_offset});
    Ok(ResponseOptions::from_request(&request.parts).json(body.to_string()))
}

#[derive(Debug, Default, PartialEq)]
struct SearchPage {
    lines: Vec<(u64, String)>,
    has_more: bool,
    /// Offset at which the next search resumes.
    next_offset: u64,
}

/// Searches for `needle` from `position` on, in the chunks that `read` returns.
fn search_lines(
    mut position: u64,
    needle: &[u8],
    limit: usize,
    deadline: Instant,
    read: impl Fn(u64) -> io::Result<Vec<u8>>,
) -> io::Result<SearchPage> {
    let mut page = SearchPage::default();
    loop {
        page.next_offset = position;
        let chunk = read(position)?;
        if chunk.is_empty() {
            return Ok(page);
        }
        // A line at the end of a chunk may continue in the next one, unless this chunk is the last.
        let is_last = chunk.len() < READ_CHUNK_BYTES;
        let mut rest = chunk.as_slice();
        while !rest.is_empty() {
            let end = rest.iter().take(MAX_LINE_BYTES).position(|it| *it == b'\n');
            let length = match end {
                Some(end) => end + 1,
                None if rest.len() >= MAX_LINE_BYTES => MAX_LINE_BYTES,
                None if is_last => rest.len(),
                None => break,
            };
            let (line, remaining) = rest.split_at(length);
            if let Some(match_offset) = find_ignore_case(line, needle) {
                if page.lines.len() == limit {
                    page.has_more = true;
                    return Ok(page);
                }
                page.lines.push((position, excerpt(line, match_offset)));
            }
            position += length as u64;
            page.next_offset = position;
            rest = remaining;
        }
        if Instant::now() >= deadline {
            page.has_more = !is_last;
            return Ok(page);
        }
    }
}

/// Returns the offset of `needle` in `line`, ignoring ASCII case.
fn find_ignore_case(line: &[u8], needle: &[u8]) -> Option<usize> {
    let mut windows = line.windows(needle.len());
    windows.position(|it| it.eq_ignore_ascii_case(needle))
}

/// Returns the line for display, or the part around the match if the line is too long.
fn excerpt(line: &[u8], match_offset: usize) -> String {
    let begin = if line.len() > MAX_EXCERPT_BYTES {
        match_offset.saturating_sub(EXCERPT_CONTEXT_BYTES)
    } else {
        0
    };
    let part = &line[begin..line.len().min(begin + MAX_EXCERPT_BYTES)];
    let text = String::from_utf8_lossy(part);
    text.trim_end_matches(['\n', '\r']).to_owned()
}

/// Responds with the output offset at a given time.
pub(super) async fn handle_position_at(
    app: Arc<ApiContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let query = request.parts.uri.query();
    let run = output::find_run(&app, &request.client, query).await?;
    if let Some(streams) = output_interleaved::parse_streams(query)? {
        return output_interleaved::handle_position_at(run, &request.parts, streams).await;
    }
    let stream = output::parse_stream(query)?;
    let time: Option<f64> = parse_number(query, "time")?;
    let time =
        time.ok_or_else(|| bad_request("expecting 'time=seconds since the epoch' in the query"))?;
    let find_offset = move || {
        let name = stream.name();
        let files = StreamFiles::open(&run.sandbox, name);
        // Round down: starting too early is better than missing output.
        files.map_or(0, |it| it.position_at(&run.sandbox, name, time as i64))
    };
    let body = json!({"offset": run_blocking(find_offset).await});
    Ok(ResponseOptions::from_request(&request.parts).json(body.to_string()))
}

/// Responds with the runs whose sandboxes still exist.
pub(super) async fn handle_runs(
    app: Arc<ApiContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let query = request.parts.uri.query();
    let latest = output::find_run(&app, &request.client, query).await?;
    let dir = latest.sandbox.parent().map(Path::to_owned);
    let all_runs = run_blocking(move || dir.map_or_else(Vec::new, |it| list_runs(&it))).await;
    let mut runs = Vec::new();
    for (run, description) in all_runs {
        // Authorize each run: an executor ID may have been reused by another user.
        let path = run.sandbox.to_string_lossy();
        if authorization::authorize_file(&app, &request.client, &path)
            .await
            .is_ok()
        {
            runs.push(description);
        }
    }
    let body = json!({ "runs": runs });
    Ok(ResponseOptions::from_request(&request.parts).json(body.to_string()))
}

/// Lists the runs in `dir` with their JSON descriptions, newest first.
fn list_runs(dir: &Path) -> Vec<(ExecutorRun, Value)> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let mut runs: Vec<_> = entries
        .filter(|it| it.file_type().is_ok_and(|it| it.is_dir()))
        .filter_map(|it| {
            let metadata = it.metadata().ok()?;
            // Not every file system records creation times.
            let start_time = metadata.created().or_else(|_| metadata.modified()).ok()?;
            let start_time = start_time.duration_since(UNIX_EPOCH).ok()?.as_secs_f64();
            let container_id = it.file_name().into_string().ok()?;
            let sandbox = it.path();
            Some((
                start_time,
                ExecutorRun {
                    container_id,
                    sandbox,
                },
            ))
        })
        .collect();
    runs.sort_by(|(a, _), (b, _)| b.total_cmp(a));
    let described = runs.into_iter().take(MAX_RUNS).map(|(start_time, run)| {
        let bytes_written = |name| StreamFiles::open(&run.sandbox, name).map_or(0, |it| it.end());
        let description = json!({
            "container": run.container_id,
            "began": start_time,
            "stdout": bytes_written("stdout"),
            "stderr": bytes_written("stderr"),
        });
        (run, description)
    });
    described.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Searches all of `text`, page by page.
    fn search_all_pages(text: &[u8], needle: &str, limit: usize) -> Vec<(u64, String)> {
        let read = |position: u64| {
            let from = text.get(position as usize..).unwrap_or_default();
            Ok(from[..from.len().min(READ_CHUNK_BYTES)].to_vec())
        };
        let (mut all, mut position) = (Vec::new(), 0);
        loop {
            let deadline = Instant::now() + Duration::from_secs(600);
            let page = search_lines(position, needle.as_bytes(), limit, deadline, read).unwrap();
            assert!(page.lines.len() <= limit);
            all.extend(page.lines);
            if !page.has_more {
                assert_eq!(page.next_offset, text.len() as u64);
                return all;
            }
            position = page.next_offset;
        }
    }

    #[test]
    fn matches_are_found_across_chunks_and_pages() {
        let mut text = Vec::new();
        let mut expected = Vec::new();
        for number in 0..200_000 {
            let line = match number % 997 {
                0 => format!("{number} An Error came"),
                _ => format!("{number} all is well"),
            };
            if number % 997 == 0 {
                expected.push((text.len() as u64, line.clone()));
            }
            text.extend(line.as_bytes());
            text.push(b'\n');
        }
        assert!(text.len() > 2 * READ_CHUNK_BYTES);
        for limit in [1, 7, 1000] {
            assert_eq!(search_all_pages(&text, "error", limit), expected);
        }
        assert_eq!(search_all_pages(&text, "missing", 10), []);
    }

    #[test]
    fn excerpt_of_a_long_line_contains_the_match() {
        let mut text = vec![b'x'; 3 * MAX_LINE_BYTES];
        text[MAX_LINE_BYTES + 5000..][..6].copy_from_slice(b"needle");
        let matches = search_all_pages(&text, "needle", 10);
        let [(offset, line)] = matches.as_slice() else {
            panic!("{} lines", matches.len());
        };
        assert_eq!(*offset, MAX_LINE_BYTES as u64);
        assert!(line.len() == MAX_EXCERPT_BYTES && line.contains("needle"));
    }
}
