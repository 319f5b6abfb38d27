//! Streams a scheduler's state to the web UI as server-sent events: a snapshot, followed by deltas.
//!
//! The cost of a subscriber is proportional to what changed, and deltas are at least
//! [`MIN_CHANGE_INTERVAL`] apart. A slow client causes no buffering: the next frame is built from
//! the current view only when the connection can take it.

use crate::{LeaderLocation, SchedulerHandle, SendScheduler};
use axum::{body::Body, response::Response};
use bytes::Bytes;
use futures_util::{Stream, stream};
use http::{HeaderValue, header, request::Parts};
use serde_json::json;
use std::{convert::Infallible, time::Duration};
use tepui_service::{
    http::{common_endpoints::run_blocking, listener::ShutdownSignal, respond::ResponseOptions},
    observability::system,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

/// Minimum time between two deltas.
const MIN_CHANGE_INTERVAL: Duration = Duration::from_millis(500);
/// A heartbeat is sent after this long without a frame. The UI shows the age of its data after five
/// seconds of silence.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);

const EVENT_STREAM_TYPE: &str = "text/event-stream";

/// Renders a scheduler's view as JSON. The methods may be slow, so they run on a blocking thread.
pub trait ViewRenderer<V>: Clone + Send + 'static {
    /// Renders the whole view. `is_stale` means that this process is not the leader and `view` is
    /// the last one it had.
    fn snapshot(&self, view: &V, is_stale: bool) -> Vec<u8>;

    /// Renders the difference from `previous`, or returns `None` if nothing changed.
    fn delta(&self, previous: &V, view: &V) -> Option<Vec<u8>>;
}

/// Responds with an event stream if the client accepts one and this process is the leader, or else
/// with a single snapshot.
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
    // Disable response buffering in reverse proxies.
    headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}

fn frame(event: &str, data: &[u8]) -> Bytes {
    let head = format!("event: {event}\ndata: ");
    [head.as_bytes(), data, b"\n\n"].concat().into()
}

/// One client of the change stream.
struct ChangeSubscriber<S: SendScheduler, T> {
    handle: SchedulerHandle<S>,
    stop: ShutdownSignal,
    renderer: T,
    views: watch::Receiver<Option<S::View>>,
    /// The view that the client already has.
    last_view: S::View,
    /// When the last frame was sent.
    last_sent_at: Instant,
    /// When the last delta was computed.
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
    /// Returns the next delta or heartbeat, or `None` when the leader term or the process ends.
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
                // Wait, so that a burst of changes becomes one delta.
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
