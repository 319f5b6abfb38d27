//! Interleaved stdout and stderr of a task, in the order of writing. Serves `/tepui/v1/output` and
//! `/tepui/v1/output/at` when `streams` is given.
//!
//! | parameter | meaning |
//! |---|---|
//! | `streams` | `both`, or `stdout` or `stderr` for one stream in the same format |
//! | `stdout`, `stderr` | the cursor: an offset in each stream, 0 by default |
//! | `back` | read this many bytes before the cursor (by default the end) instead of after it, starting at a line boundary |
//! | `wait`, `reader` | as for a single stream |
//!
//! The body is a sequence of frames in Docker's multiplexed format: a stream byte (1 for stdout, 2
//! for stderr), three zero bytes, the length as a big-endian `u32`, and the data. The headers
//! `tepui-stdout` and `tepui-stderr` give the offset of the first returned byte of each stream;
//! `tepui-stdout-end` and `tepui-stderr-end` give the current end offsets.

use super::{
    context::ApiContext,
    output::{self, ExecutorRun, MAX_RESPONSE_BYTES, OutputRead, bad_request, long_poll},
};
use axum::response::Response;
use http::request::Parts;
use serde_json::json;
use tepui_containerizer::{
    output::{OutputStream, StreamFiles},
    output_interleaved::{InterleavedOutput, STREAMS},
};
use tepui_service::http::{
    body::HttpRejection,
    common_endpoints::run_blocking,
    respond::ResponseOptions,
    routing::query_param,
    task_output::{encode_frames, parse_cursor, parse_number},
};

/// Maximum value of `back`. It leaves space in the response for extending the range to the start of
/// a line.
const MAX_BACK_BYTES: u64 = MAX_RESPONSE_BYTES as u64 / 2;

/// Parses the `streams` parameter. Returns `None` if it is absent, in which case the request is not
/// for interleaved output.
pub(super) fn parse_streams(
    query: Option<&str>,
) -> Result<Option<&'static [OutputStream]>, HttpRejection> {
    Ok(match query_param(query, "streams").as_deref() {
        None => None,
        Some("both") => Some(&STREAMS),
        Some("stdout") => Some(&[OutputStream::Stdout]),
        Some("stderr") => Some(&[OutputStream::Stderr]),
        Some(other) => {
            let reason = format!("streams is {other:?}: expected both, stdout or stderr");
            return Err(bad_request(reason));
        }
    })
}

/// Responds with the output after the cursor, or before it if `back` is given.
pub(super) async fn handle_read(
    app: &ApiContext,
    run: &ExecutorRun,
    query: Option<&str>,
    streams: &'static [OutputStream],
) -> Result<Response, HttpRejection> {
    let cursor = parse_cursor(query)?;
    let back: Option<u64> = parse_number(query, "back")?;
    if let Some(back) = back.filter(|it| *it > MAX_BACK_BYTES) {
        return Err(bad_request(format!(
            "back is {back}: expected at most {MAX_BACK_BYTES}"
        )));
    }
    if let Some(reader) = output::parse_reader(query)?.filter(|_| back.is_none()) {
        let readers = app.containerizer.readers();
        let cursor = cursor.unwrap_or_default();
        for stream in streams {
            readers.advance(
                &run.container_id,
                &reader,
                *stream,
                cursor[*stream as usize],
            );
        }
    }
    let sandbox = run.sandbox.clone();
    let read_output = move || {
        let interleaved = InterleavedOutput::open(&sandbox, streams);
        let end = interleaved.end();
        let (from, until) = match back {
            Some(back) => {
                let until = cursor.unwrap_or(end);
                (interleaved.seek_back(until, back)?, until)
            }
            None => (interleaved.skip_rotated(cursor.unwrap_or_default()), end),
        };
        let frames = interleaved.read(from, until, MAX_RESPONSE_BYTES)?;
        Ok(OutputRead {
            offset_headers: vec![
                ("tepui-stdout", from[0]),
                ("tepui-stderr", from[1]),
                ("tepui-stdout-end", end[0]),
                ("tepui-stderr-end", end[1]),
            ],
            data: encode_frames(
                frames
                    .iter()
                    .map(|frame| (frame.stream as usize, &frame.data[..])),
            ),
        })
    };
    long_poll(app, run, query, read_output).await
}

/// Responds with the offsets of both streams at a given time, or at the moment when one stream
/// reached a given offset.
pub(super) async fn handle_position_at(
    run: ExecutorRun,
    parts: &Parts,
    streams: &'static [OutputStream],
) -> Result<Response, HttpRejection> {
    let query = parts.uri.query();
    let time: Option<f64> = parse_number(query, "time")?;
    let (stdout, stderr) = (
        parse_number(query, "stdout")?,
        parse_number(query, "stderr")?,
    );
    let read_output = move || {
        let interleaved = || InterleavedOutput::open(&run.sandbox, streams);
        // Round down: starting too early is better than missing output.
        let position_at = |time: f64, stream: OutputStream| {
            let files = StreamFiles::open(&run.sandbox, stream.name());
            files.map_or(0, |it| {
                it.position_at(&run.sandbox, stream.name(), time as i64)
            })
        };
        match (time, stdout, stderr) {
            (Some(time), None, None) => {
                Some([OutputStream::Stdout, OutputStream::Stderr].map(|it| position_at(time, it)))
            }
            (None, Some(position), None) => {
                Some(interleaved().cursor_at(OutputStream::Stdout, position))
            }
            (None, None, Some(position)) => {
                Some(interleaved().cursor_at(OutputStream::Stderr, position))
            }
            _ => None,
        }
    };
    let positions = run_blocking(read_output).await.ok_or_else(|| {
        bad_request("expecting 'time=seconds since the epoch', 'stdout=position' or 'stderr=position' in the query")
    })?;
    let body = json!({"stdout": positions[0], "stderr": positions[1]});
    Ok(ResponseOptions::from_request(parts).json(body.to_string()))
}
