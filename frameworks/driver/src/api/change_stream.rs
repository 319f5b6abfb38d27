//! Everything there is, and then what changes of it, for as long as somebody looks.
//!
//! One reader costs as much as has changed, and not more often than [`EVERY`]. Who takes nothing is not told
//! more: the next frame is made when there is room for it, out of what there is then.

use crate::{LeaderLocation, SchedulerHandle, SendScheduler};
use axum::{body::Body, response::Response};
use bytes::Bytes;
use futures_util::{Stream, stream};
use http::{HeaderValue, header, request::Parts};
use serde_json::json;
use std::{convert::Infallible, time::Duration};
use tepui_server::{
    common_endpoints::run_blocking, listener::ShutdownSignal, respond::ResponseOptions, system,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

/// Between two changes.
const MIN_CHANGE_INTERVAL: Duration = Duration::from_millis(500);
/// A sign of life after so long without one: pages say after five seconds how old they are.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);

const EVENT_STREAM_TYPE: &str = "text/event-stream";

/// What is told of a scheduler, as JSON. May take long.
pub trait ViewRenderer<V>: Clone + Send + 'static {
    /// Everything. `is_past`: nobody leads here, and this is what was seen last.
    fn snapshot(&self, view: &V, is_stale: bool) -> Vec<u8>;

    /// What is different from `before`; `None` when nothing is.
    fn delta(&self, previous: &V, view: &V) -> Option<Vec<u8>>;
}

/// A stream for who wants one, while this process leads; one answer for all others.
pub async fn serve_change_stream<S, T>(
    handle: &SchedulerHandle<S>,
    stop: &ShutdownSignal,
    parts: &Parts,
    renderer: T,
) -> Response
where
    S: SendScheduler,
    S::View: Default,
    T: ViewRenderer<S::View>,
{
    let accept = parts.headers.get(header::ACCEPT);
    let wants_stream =
        accept.is_some_and(|it| it.as_bytes().starts_with(EVENT_STREAM_TYPE.as_bytes()));
    let is_leader = handle.leader_location() == LeaderLocation::Local;
    let mut views = handle.watch_view();
    let view = views.borrow_and_update().clone().unwrap_or_default();
    let (last_view, snapshot_renderer) = (view.clone(), renderer.clone());
    let snapshot = run_blocking(move || snapshot_renderer.snapshot(&view, !is_leader)).await;
    if !wants_stream || !is_leader {
        return ResponseOptions::from_request(parts).body("application/json", snapshot.into());
    }
    let subscriber = ChangeSubscriber {
        handle: handle.clone(),
        stop: stop.clone(),
        renderer,
        views,
        last_view,
        last_sent_at: Instant::now(),
        last_diffed_at: Instant::now(),
    };
    let frames = frame_stream(subscriber, frame("page", &snapshot));
    let mut response = Response::new(Body::from_stream(frames));
    let content_type = HeaderValue::from_static(EVENT_STREAM_TYPE);
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, content_type);
    // Proxies would otherwise wait for more.
    headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}

fn frame(event: &str, data: &[u8]) -> Bytes {
    let head = format!("event: {event}\ndata: ");
    [head.as_bytes(), data, b"\n\n"].concat().into()
}

/// Somebody who looks at a page.
struct ChangeSubscriber<S: SendScheduler, T> {
    handle: SchedulerHandle<S>,
    stop: ShutdownSignal,
    renderer: T,
    views: watch::Receiver<Option<S::View>>,
    /// What it knows.
    last_view: S::View,
    /// When it was told something last.
    last_sent_at: Instant,
    /// When what has changed was looked for last.
    last_diffed_at: Instant,
}

fn frame_stream<S: SendScheduler, T: ViewRenderer<S::View>>(
    subscriber: ChangeSubscriber<S, T>,
    first: Bytes,
) -> impl Stream<Item = Result<Bytes, Infallible>> + Send + 'static {
    stream::unfold(
        (subscriber, Some(first)),
        |(mut subscriber, first)| async move {
            let frame = match first {
                Some(first) => first,
                None => subscriber.next_frame().await?,
            };
            subscriber.last_sent_at = Instant::now();
            Some((Ok(frame), (subscriber, None)))
        },
    )
}

impl<S: SendScheduler, T: ViewRenderer<S::View>> ChangeSubscriber<S, T> {
    /// What is different, or a sign of life; nothing when the leadership or the process ends.
    async fn next_frame(&mut self) -> Option<Bytes> {
        let stop = self.stop.clone();
        loop {
            let is_changed = tokio::select! {
                changed = self.views.changed() => changed.is_ok(),
                () = sleep_until(self.last_sent_at + HEARTBEAT_INTERVAL) => false,
                () = stop.stopped() => return None,
            };
            if self.handle.leader_location() != LeaderLocation::Local {
                return None;
            }
            if is_changed {
                // More may come at once.
                sleep_until(self.last_diffed_at + MIN_CHANGE_INTERVAL).await;
                self.last_diffed_at = Instant::now();
                let view = self.views.borrow_and_update().clone()?;
                let previous = std::mem::replace(&mut self.last_view, view.clone());
                let renderer = self.renderer.clone();
                let delta = run_blocking(move || renderer.delta(&previous, &view)).await;
                if let Some(delta) = delta {
                    return Some(frame("change", &delta));
                }
            }
            if self.last_sent_at.elapsed() >= HEARTBEAT_INTERVAL {
                let heartbeat = json!({ "at": system::now() }).to_string();
                return Some(frame("beat", heartbeat.as_bytes()));
            }
        }
    }
}
