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
    context::App,
    output::{self, Found, PIECE, Run, answer, bad, number},
};
use axum::response::Response;
use http::request::Parts;
use serde_json::json;
use tepui_containerizer::{
    output_interleaved::{Frame, Merged, Place, STREAMS},
    output::{Files, Stream},
};
use tepui_server::{body::Refusal, respond::Shape, routing::parameter, common_endpoints::disk};

/// Bytes that can be asked for before a place: what fits into an answer, with the line that they begin in.
const BACK: u64 = PIECE as u64 / 2;

/// The place that is named, if one is.
fn place(query: Option<&str>) -> Result<Option<Place>, Refusal> {
    let (stdout, stderr) = (number(query, "stdout")?, number(query, "stderr")?);
    let is_named = stdout.is_some() || stderr.is_some();
    Ok(is_named.then(|| [stdout, stderr].map(Option::unwrap_or_default)))
}

/// Which streams are meant, if the question is one for here.
pub(super) fn streams(query: Option<&str>) -> Result<Option<&'static [Stream]>, Refusal> {
    Ok(match parameter(query, "streams").as_deref() {
        None => None,
        Some("both") => Some(&STREAMS),
        Some("stdout") => Some(&[Stream::Stdout]),
        Some("stderr") => Some(&[Stream::Stderr]),
        Some(other) => {
            let reason = format!("streams is {other:?}: expected both, stdout or stderr");
            return Err(bad(reason));
        }
    })
}

/// Answers with the next bytes, or those before.
pub(super) async fn read(
    app: &App,
    run: &Run,
    query: Option<&str>,
    streams: &'static [Stream],
) -> Result<Response, Refusal> {
    let place = place(query)?;
    let back: Option<u64> = number(query, "back")?;
    if let Some(back) = back.filter(|it| *it > BACK) {
        return Err(bad(format!("back is {back}: expected at most {BACK}")));
    }
    if let Some(reader) = output::reader(query)?.filter(|_| back.is_none()) {
        let readers = app.containerizer.readers();
        let place = place.unwrap_or_default();
        for stream in streams {
            readers.moved(&run.container, &reader, *stream, place[*stream as usize]);
        }
    }
    let sandbox = run.sandbox.clone();
    let look = move || {
        let merged = Merged::open(&sandbox, streams);
        let end = merged.end();
        let (from, until) = match back {
            Some(back) => {
                let until = place.unwrap_or(end);
                (merged.before(until, back)?, until)
            }
            None => (merged.existing(place.unwrap_or_default()), end),
        };
        let frames = merged.read(from, until, PIECE)?;
        Ok(Found {
            places: vec![
                ("tepui-stdout", from[0]),
                ("tepui-stderr", from[1]),
                ("tepui-stdout-end", end[0]),
                ("tepui-stderr-end", end[1]),
            ],
            data: written(&frames),
        })
    };
    answer(app, run, query, look).await
}

fn written(frames: &[Frame]) -> Vec<u8> {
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
pub(super) async fn at(
    run: Run,
    parts: &Parts,
    streams: &'static [Stream],
) -> Result<Response, Refusal> {
    let query = parts.uri.query();
    let time: Option<f64> = number(query, "time")?;
    let (stdout, stderr) = (number(query, "stdout")?, number(query, "stderr")?);
    let look = move || {
        let merged = || Merged::open(&run.sandbox, streams);
        // Rounded down: rather too early.
        let at = |time: f64, stream: Stream| {
            let files = Files::open(&run.sandbox, stream.name());
            files.map_or(0, |it| {
                it.position_at(&run.sandbox, stream.name(), time as i64)
            })
        };
        match (time, stdout, stderr) {
            (Some(time), None, None) => {
                Some([Stream::Stdout, Stream::Stderr].map(|it| at(time, it)))
            }
            (None, Some(position), None) => Some(merged().place_of(Stream::Stdout, position)),
            (None, None, Some(position)) => Some(merged().place_of(Stream::Stderr, position)),
            _ => None,
        }
    };
    let found = disk(look).await.ok_or_else(|| {
        bad("expecting 'time=seconds since the epoch', 'stdout=position' or 'stderr=position' in the query")
    })?;
    let answer = json!({"stdout": found[0], "stderr": found[1]});
    Ok(Shape::of(parts).json(answer.to_string()))
}
