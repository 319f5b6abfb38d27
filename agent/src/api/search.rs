//! Finds something in what a task wrote, however long ago: `/tepui/v1/output/search` by its text,
//! `/tepui/v1/output/at` by its time, `/tepui/v1/runs` by its run. Whose output is meant is said as to
//! [`output`](super::output). With `streams`, `at` says how far both streams were, also when one of them was at a
//! position, `stdout=N` or `stderr=N`.
//!
//! | parameter of `search` | meaning |
//! |---|---|
//! | `text` | what lines must contain, whatever the case |
//! | `offset` | where to begin; at the oldest byte when not given |
//! | `limit` | lines of an answer: 100 unless said, at most 1000 |
//!
//! A search takes a bounded time. `more` says that there may be others from the position `next` on.

use super::{
    context::App,
    output_interleaved,
    output::{self, Run, bad, number},
    authorization,
};
use axum::response::Response;
use serde_json::{Value, json};
use std::{
    io,
    path::Path,
    sync::Arc,
    time::{Duration, Instant, UNIX_EPOCH},
};
use tepui_containerizer::output::Files;
use tepui_server::{
    body::Refusal,
    respond::Shape,
    routing::{Request, parameter},
    common_endpoints::disk,
};

/// Lines of an answer, unless said, and at most.
const LINES: [usize; 2] = [100, 1000];
/// Time that one search takes; the reader may go on where it ended.
const PATIENCE: Duration = Duration::from_secs(1);
/// Bytes that are read at a time.
const PIECE: usize = 1 << 20;
/// Longer lines are looked at in parts.
const LONGEST: usize = 64 << 10;
/// Bytes of a line that are shown, and how many of them before what was found.
const SHOWN: usize = 2000;
const BEFORE: usize = 200;
/// Runs that are shown; a sandbox is deleted long before there are so many, unless they are very short.
const RUNS: usize = 100;

/// Lines that contain a text.
pub(super) async fn search(app: Arc<App>, request: Request) -> Result<Response, Refusal> {
    let query = request.parts.uri.query();
    let run = output::find(&app, &request.client, query).await?;
    let stream = output::stream(query)?;
    let text = parameter(query, "text").filter(|it| !it.is_empty());
    let text = text.ok_or_else(|| bad("expecting 'text=something' in the query"))?;
    if text.len() > SHOWN {
        return Err(bad(format!("text has more than {SHOWN} bytes")));
    }
    let from = number(query, "offset")?.unwrap_or(0);
    let limit = number(query, "limit")?.unwrap_or(LINES[0]);
    if !(1..=LINES[1]).contains(&limit) {
        return Err(bad(format!("limit is {limit}: expected 1 to {}", LINES[1])));
    }
    let look = move || {
        let Some(files) = Files::open(&run.sandbox, stream.name()) else {
            return Ok(Found::default());
        };
        let until = Instant::now() + PATIENCE;
        let from = from.max(files.begin());
        lines(from, text.as_bytes(), limit, until, |at| {
            files.read(at, PIECE)
        })
    };
    let found = disk(look).await.map_err(output::unreadable)?;
    let lines = found.lines.iter();
    let lines: Vec<_> = lines
        .map(|(offset, text)| json!({"offset": offset, "text": text}))
        .collect();
    let answer = json!({"lines": lines, "more": found.more, "next": found.next});
    Ok(Shape::of(&request.parts).json(answer.to_string()))
}

#[derive(Debug, Default, PartialEq)]
struct Found {
    lines: Vec<(u64, String)>,
    more: bool,
    /// Where the next search goes on.
    next: u64,
}

/// Searches from position `at` on, in pieces that `read` gives.
fn lines(
    mut at: u64,
    text: &[u8],
    limit: usize,
    until: Instant,
    read: impl Fn(u64) -> io::Result<Vec<u8>>,
) -> io::Result<Found> {
    let mut found = Found::default();
    loop {
        found.next = at;
        let piece = read(at)?;
        if piece.is_empty() {
            return Ok(found);
        }
        // What ends with the piece may go on behind it, unless that is the end.
        let is_last = piece.len() < PIECE;
        let mut rest = piece.as_slice();
        while !rest.is_empty() {
            let end = rest.iter().take(LONGEST).position(|it| *it == b'\n');
            let length = match end {
                Some(end) => end + 1,
                None if rest.len() >= LONGEST => LONGEST,
                None if is_last => rest.len(),
                None => break,
            };
            let (line, others) = rest.split_at(length);
            if let Some(place) = place(line, text) {
                if found.lines.len() == limit {
                    found.more = true;
                    return Ok(found);
                }
                found.lines.push((at, shown(line, place)));
            }
            at += length as u64;
            found.next = at;
            rest = others;
        }
        if Instant::now() >= until {
            found.more = !is_last;
            return Ok(found);
        }
    }
}

/// Where a line contains a text, whatever the case.
fn place(line: &[u8], text: &[u8]) -> Option<usize> {
    let mut windows = line.windows(text.len());
    windows.position(|it| it.eq_ignore_ascii_case(text))
}

/// A line as it is shown, or what is around the place in it.
fn shown(line: &[u8], place: usize) -> String {
    let begin = match line.len() > SHOWN {
        true => place.saturating_sub(BEFORE),
        false => 0,
    };
    let part = &line[begin..line.len().min(begin + SHOWN)];
    let text = String::from_utf8_lossy(part);
    text.trim_end_matches(['\n', '\r']).to_owned()
}

/// Where the output was at a time.
pub(super) async fn at(app: Arc<App>, request: Request) -> Result<Response, Refusal> {
    let query = request.parts.uri.query();
    let run = output::find(&app, &request.client, query).await?;
    if let Some(streams) = output_interleaved::streams(query)? {
        return output_interleaved::at(run, &request.parts, streams).await;
    }
    let stream = output::stream(query)?;
    let time: Option<f64> = number(query, "time")?;
    let time = time.ok_or_else(|| bad("expecting 'time=seconds since the epoch' in the query"))?;
    let look = move || {
        let name = stream.name();
        let files = Files::open(&run.sandbox, name);
        // Rounded down: rather too early.
        files.map_or(0, |it| it.position_at(&run.sandbox, name, time as i64))
    };
    let answer = json!({"offset": disk(look).await});
    Ok(Shape::of(&request.parts).json(answer.to_string()))
}

/// The runs whose sandboxes are still there.
pub(super) async fn runs(app: Arc<App>, request: Request) -> Result<Response, Refusal> {
    let query = request.parts.uri.query();
    let latest = output::find(&app, &request.client, query).await?;
    let folder = latest.sandbox.parent().map(Path::to_owned);
    let found = disk(move || folder.map_or_else(Vec::new, |it| runs_in(&it))).await;
    let mut runs = Vec::new();
    for (run, description) in found {
        // An id may be used again, by somebody else.
        let path = run.sandbox.to_string_lossy();
        if authorization::permit_file(&app, &request.client, &path)
            .await
            .is_ok()
        {
            runs.push(description);
        }
    }
    let answer = json!({ "runs": runs });
    Ok(Shape::of(&request.parts).json(answer.to_string()))
}

/// Runs with what is told of them, the newest first.
fn runs_in(folder: &Path) -> Vec<(Run, Value)> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let mut runs: Vec<_> = entries
        .filter(|it| it.file_type().is_ok_and(|it| it.is_dir()))
        .filter_map(|it| {
            let metadata = it.metadata().ok()?;
            // Not every file system knows when something was made.
            let began = metadata.created().or_else(|_| metadata.modified()).ok()?;
            let began = began.duration_since(UNIX_EPOCH).ok()?.as_secs_f64();
            let container = it.file_name().into_string().ok()?;
            let sandbox = it.path();
            Some((began, Run { container, sandbox }))
        })
        .collect();
    runs.sort_by(|(one, _), (other, _)| other.total_cmp(one));
    let told = runs.into_iter().take(RUNS).map(|(began, run)| {
        let written = |name| Files::open(&run.sandbox, name).map_or(0, |it| it.end());
        let description = json!({
            "container": run.container,
            "began": began,
            "stdout": written("stdout"),
            "stderr": written("stderr"),
        });
        (run, description)
    });
    told.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Searches a whole text, a page after the other.
    fn search(text: &[u8], wanted: &str, limit: usize) -> Vec<(u64, String)> {
        let read = |at: u64| {
            let from = text.get(at as usize..).unwrap_or_default();
            Ok(from[..from.len().min(PIECE)].to_vec())
        };
        let (mut all, mut at) = (Vec::new(), 0);
        loop {
            let until = Instant::now() + Duration::from_secs(600);
            let found = lines(at, wanted.as_bytes(), limit, until, read).unwrap();
            assert!(found.lines.len() <= limit);
            all.extend(found.lines);
            if !found.more {
                assert_eq!(found.next, text.len() as u64);
                return all;
            }
            at = found.next;
        }
    }

    #[test]
    fn lines_are_found_across_pieces_and_pages() {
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
        assert!(text.len() > 2 * PIECE);
        for limit in [1, 7, 1000] {
            assert_eq!(search(&text, "error", limit), expected);
        }
        assert_eq!(search(&text, "missing", 10), []);
    }

    #[test]
    fn of_long_lines_the_part_is_shown_that_was_found() {
        let mut text = vec![b'x'; 3 * LONGEST];
        text[LONGEST + 5000..][..6].copy_from_slice(b"needle");
        let found = search(&text, "needle", 10);
        let [(offset, shown)] = found.as_slice() else {
            panic!("{} lines", found.len());
        };
        assert_eq!(*offset, LONGEST as u64);
        assert!(shown.len() == SHOWN && shown.contains("needle"));
    }
}
