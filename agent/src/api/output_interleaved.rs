//! Both streams of a task in the order in which they were written: `/tepui/v1/output` and `/tepui/v1/output/at` with
//! `streams`.
//!
//! | parameter | meaning |
//! |---|---|
//! | `streams` | `both`, or `stdout` or `stderr` for one in the same form |
//! | `stdout`, `stderr` | the place: positions in both, 0 when not given |
//! | `back` | instead of what follows the place, so many bytes before it, from the beginning of a line on; without a place, before the end |
//! | `wait`, `reader` | as for one stream |
//!
//! The body is a row of frames as Docker has them: a byte that says whose what follows is (1 stdout, 2 stderr), three zeros,
//! the length in four bytes with the highest first, and so many bytes. `tepui-stdout` and `tepui-stderr` say where the
//! first bytes of each stand, `tepui-stdout-end` and `tepui-stderr-end` where both end now.

use super::{
    context::ApiContext,
    output::{
        self, ExecutorRun, MAX_RESPONSE_BYTES, OutputRead, bad_request, long_poll, parse_number,
    },
};
use axum::response::Response;
use http::request::Parts;
use serde_json::json;
use tepui_containerizer::{
    output::{OutputStream, StreamFiles},
    output_interleaved::{InterleavedOutput, OutputChunk, OutputCursor, STREAMS},
};
use tepui_server::{
    body::HttpRejection, common_endpoints::run_blocking, respond::ResponseOptions,
    routing::query_param,
};

/// Bytes that can be asked for before a place: what fits into an answer, with the line that they begin in.
const MAX_BACK_BYTES: u64 = MAX_RESPONSE_BYTES as u64 / 2;

/// The place that is named, if one is.
fn parse_cursor(query: Option<&str>) -> Result<Option<OutputCursor>, HttpRejection> {
    let (stdout, stderr) = (
        parse_number(query, "stdout")?,
        parse_number(query, "stderr")?,
    );
    let is_given = stdout.is_some() || stderr.is_some();
    Ok(is_given.then(|| [stdout, stderr].map(Option::unwrap_or_default)))
}

/// Which streams are meant, if the question is one for here.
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

/// Answers with the next bytes, or those before.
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
            data: encode_frames(&frames),
        })
    };
    long_poll(app, run, query, read_output).await
}

fn encode_frames(frames: &[OutputChunk]) -> Vec<u8> {
    let length: usize = frames.iter().map(|it| it.data.len() + 8).sum();
    let mut body = Vec::with_capacity(length);
    for frame in frames {
        body.extend([frame.stream as u8 + 1, 0, 0, 0]);
        // Far below what four bytes can say.
        body.extend((frame.data.len() as u32).to_be_bytes());
        body.extend(&frame.data);
    }
    body
}

/// How far both were at a time, or when one of them was at a position.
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
        // Rounded down: rather too early.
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
