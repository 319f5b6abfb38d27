//! Everything there is, and then what changes of it, for as long as somebody looks.
//!
//! One reader costs as much as has changed, and not more often than [`EVERY`]. Who takes nothing is not told
//! more: the next frame is made when there is room for it, out of what there is then.

use crate::{Handle, Place, Service};
use axum::{body::Body, response::Response};
use bytes::Bytes;
use futures_util::{Stream, stream};
use http::{HeaderValue, header, request::Parts};
use serde_json::json;
use std::{convert::Infallible, time::Duration};
use tepui_server::{listener::Stop, respond::Shape, common_endpoints::disk, system};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

/// Between two changes.
const EVERY: Duration = Duration::from_millis(500);
/// A sign of life after so long without one: pages say after five seconds how old they are.
const BEAT: Duration = Duration::from_secs(2);

const STREAM: &str = "text/event-stream";

/// What is told of a scheduler, as JSON. May take long.
pub trait Told<V>: Clone + Send + 'static {
    /// Everything. `is_past`: nobody leads here, and this is what was seen last.
    fn page(&self, view: &V, is_past: bool) -> Vec<u8>;

    /// What is different from `before`; `None` when nothing is.
    fn change(&self, before: &V, view: &V) -> Option<Vec<u8>>;
}

/// A stream for who wants one, while this process leads; one answer for all others.
pub async fn answer<S, T>(handle: &Handle<S>, stop: &Stop, parts: &Parts, told: T) -> Response
where
    S: Service,
    S::View: Default,
    T: Told<S::View>,
{
    let accept = parts.headers.get(header::ACCEPT);
    let is_live = accept.is_some_and(|it| it.as_bytes().starts_with(STREAM.as_bytes()));
    let leads = handle.place() == Place::Here;
    let mut views = handle.views();
    let view = views.borrow_and_update().clone().unwrap_or_default();
    let (seen, teller) = (view.clone(), told.clone());
    let page = disk(move || teller.page(&view, !leads)).await;
    if !is_live || !leads {
        return Shape::of(parts).body("application/json", page.into());
    }
    let reader = Reader {
        handle: handle.clone(),
        stop: stop.clone(),
        told,
        views,
        seen,
        heard: Instant::now(),
        looked: Instant::now(),
    };
    let frames = follow(reader, frame("page", &page));
    let mut response = Response::new(Body::from_stream(frames));
    let kind = HeaderValue::from_static(STREAM);
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, kind);
    // Proxies would otherwise wait for more.
    headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}

fn frame(event: &str, data: &[u8]) -> Bytes {
    let head = format!("event: {event}\ndata: ");
    [head.as_bytes(), data, b"\n\n"].concat().into()
}

/// Somebody who looks at a page.
struct Reader<S: Service, T> {
    handle: Handle<S>,
    stop: Stop,
    told: T,
    views: watch::Receiver<Option<S::View>>,
    /// What it knows.
    seen: S::View,
    /// When it was told something last.
    heard: Instant,
    /// When what has changed was looked for last.
    looked: Instant,
}

fn follow<S: Service, T: Told<S::View>>(
    reader: Reader<S, T>,
    first: Bytes,
) -> impl Stream<Item = Result<Bytes, Infallible>> + Send + 'static {
    stream::unfold((reader, Some(first)), |(mut reader, first)| async move {
        let frame = match first {
            Some(first) => first,
            None => reader.next().await?,
        };
        reader.heard = Instant::now();
        Some((Ok(frame), (reader, None)))
    })
}

impl<S: Service, T: Told<S::View>> Reader<S, T> {
    /// What is different, or a sign of life; nothing when the leadership or the process ends.
    async fn next(&mut self) -> Option<Bytes> {
        let stop = self.stop.clone();
        loop {
            let is_changed = tokio::select! {
                changed = self.views.changed() => changed.is_ok(),
                () = sleep_until(self.heard + BEAT) => false,
                () = stop.stopped() => return None,
            };
            if self.handle.place() != Place::Here {
                return None;
            }
            if is_changed {
                // More may come at once.
                sleep_until(self.looked + EVERY).await;
                self.looked = Instant::now();
                let view = self.views.borrow_and_update().clone()?;
                let before = std::mem::replace(&mut self.seen, view.clone());
                let told = self.told.clone();
                let change = disk(move || told.change(&before, &view)).await;
                if let Some(change) = change {
                    return Some(frame("change", &change));
                }
            }
            if self.heard.elapsed() >= BEAT {
                let beat = json!({ "at": system::now() }).to_string();
                return Some(frame("beat", beat.as_bytes()));
            }
        }
    }
}
