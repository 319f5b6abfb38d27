//! What the routes for a task's output have in common, at an agent and in the masters' archive: their
//! parameters, the frames of two streams, and the search.

use super::{body::HttpRejection, respond, routing::query_param};
use serde_json::{Value, json};
use std::{
    io,
    str::FromStr,
    time::{Duration, Instant},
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

fn bad_request(text: impl Into<String>) -> HttpRejection {
    Box::new(respond::bad_request(text))
}

/// Parses a parameter that is a number.
///
/// # Errors
/// Responds with 400 if it is something else.
pub fn parse_number<N: FromStr>(
    query: Option<&str>,
    name: &str,
) -> Result<Option<N>, HttpRejection> {
    let Some(text) = query_param(query, name) else {
        return Ok(None);
    };
    let invalid = |_| bad_request(format!("{name} is {text:?}: expected a number, 0 or more"));
    text.parse().map(Some).map_err(invalid)
}

/// Parses the cursor in the parameters `stdout` and `stderr`. Returns `None` if both are absent.
///
/// # Errors
/// See [`parse_number`].
pub fn parse_cursor(query: Option<&str>) -> Result<Option<[u64; 2]>, HttpRejection> {
    let positions = [
        parse_number(query, "stdout")?,
        parse_number(query, "stderr")?,
    ];
    let is_given = positions.iter().any(Option::is_some);
    Ok(is_given.then(|| positions.map(Option::unwrap_or_default)))
}

/// Encodes writes to stdout (0) and stderr (1) in Docker's multiplexed format.
pub fn encode_frames<'a>(writes: impl Iterator<Item = (usize, &'a [u8])>) -> Vec<u8> {
    let mut body = Vec::new();
    for (stream, data) in writes {
        body.extend([stream as u8 + 1, 0, 0, 0]);
        // A write is far smaller than `u32::MAX`.
        body.extend((data.len() as u32).to_be_bytes());
        body.extend(data);
    }
    body
}

/// A request for the lines that contain a text.
#[derive(Clone, Debug)]
pub struct Search {
    text: String,
    /// Where it starts.
    pub offset: u64,
    limit: usize,
    deadline: Instant,
}

/// The lines that a [`Search`] has found.
#[derive(Debug, Default, PartialEq)]
pub struct SearchPage {
    lines: Vec<(u64, String)>,
    /// Whether it has stopped early.
    pub has_more: bool,
    /// Offset at which the next search resumes.
    pub next_offset: u64,
}

impl Search {
    /// Parses the parameters `text`, `offset` and `limit`, and starts the search's time.
    ///
    /// # Errors
    /// Responds with 400 if one is wrong.
    pub fn parse(query: Option<&str>) -> Result<Search, HttpRejection> {
        let text = query_param(query, "text").filter(|text| !text.is_empty());
        let text = text.ok_or_else(|| bad_request("expecting 'text=value' in the query"))?;
        if text.len() > MAX_EXCERPT_BYTES {
            return Err(bad_request(format!(
                "text is longer than {MAX_EXCERPT_BYTES} bytes"
            )));
        }
        let [default_lines, max_lines] = DEFAULT_AND_MAX_LINES;
        let offset = parse_number(query, "offset")?.unwrap_or(0);
        let limit = parse_number(query, "limit")?.unwrap_or(default_lines);
        if !(1..=max_lines).contains(&limit) {
            return Err(bad_request(format!(
                "limit is {limit}: expected 1 to {max_lines}"
            )));
        }
        Ok(Search {
            text,
            offset,
            limit,
            deadline: Instant::now() + SEARCH_TIME_LIMIT,
        })
    }

    /// Adds the lines from `position` on to a page. `read` takes a position and a length.
    ///
    /// # Errors
    /// Those of `read`.
    pub fn extend(
        &self,
        page: &mut SearchPage,
        position: u64,
        read: impl Fn(u64, usize) -> io::Result<Vec<u8>>,
    ) -> io::Result<()> {
        let (needle, limit) = (self.text.as_bytes(), self.limit - page.lines.len());
        let read = |position| read(position, READ_CHUNK_BYTES);
        let found = search_lines(position, needle, limit, self.deadline, read)?;
        page.lines.extend(found.lines);
        (page.has_more, page.next_offset) = (found.has_more, found.next_offset);
        Ok(())
    }

    /// Returns whether its time is up.
    pub fn is_late(&self) -> bool {
        Instant::now() >= self.deadline
    }
}

impl SearchPage {
    /// Returns the body of the response.
    pub fn to_json(&self) -> Value {
        let lines = self.lines.iter();
        let lines = lines.map(|(offset, text)| json!({"offset": offset, "text": text}));
        json!({"lines": Value::from_iter(lines), "more": self.has_more, "next": self.next_offset})
    }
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
            let end = rest
                .iter()
                .take(MAX_LINE_BYTES)
                .position(|byte| *byte == b'\n');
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
    windows.position(|window| window.eq_ignore_ascii_case(needle))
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
