//! `/v2/events`: what happens, for as long as the client stays.

use super::{ApiState, now};
use axum::{body::Body, response::Response};
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use http::{HeaderValue, StatusCode, header};
use std::{
    convert::Infallible,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tepui_driver::{EventId, EventSubscriber};
use tepui_marathon_machine::{
    TimestampedEvent,
    api::events::{self, EventFilter},
};
use tepui_server::common_endpoints::run_blocking;
use tokio::{
    sync::broadcast::{self, error::RecvError},
    time::timeout,
};

/// A sign of life after so long without an event.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
/// Comings and goings that a stream may have to catch up with.
const SUBSCRIBER_EVENT_CAPACITY: usize = 64;

/// Tells everybody who follows the events of others who do.
pub(crate) struct EventStreams(broadcast::Sender<(&'static str, Bytes)>);

impl EventStreams {
    pub(crate) fn new() -> EventStreams {
        EventStreams(broadcast::channel(SUBSCRIBER_EVENT_CAPACITY).0)
    }

    /// How many there are.
    pub(crate) fn count(&self) -> usize {
        self.0.receiver_count()
    }

    fn broadcast(&self, name: &'static str, frame: Vec<u8>) {
        // Nobody may be there.
        let _ = self.0.send((name, frame.into()));
    }
}

/// One who follows; others hear when it goes.
struct EventStreamClient {
    state: Arc<ApiState>,
    address: String,
    filter: EventFilter,
    scheduler_events: EventSubscriber<TimestampedEvent>,
    subscriber_events: broadcast::Receiver<(&'static str, Bytes)>,
}

impl Drop for EventStreamClient {
    fn drop(&mut self) {
        let frame = events::encode_detached(&self.address, now());
        self.state.event_streams.broadcast(events::DETACHED, frame);
    }
}

/// The answer to who wants to follow.
pub(super) fn serve_event_stream(
    state: &Arc<ApiState>,
    address: String,
    filter: EventFilter,
) -> Response {
    let after = filter
        .last_event_id
        .as_deref()
        .and_then(|it| it.parse().ok());
    let Some(scheduler_events) = state.handle().subscribe_events(after) else {
        let reason = "this process is no longer the leader; retry the request";
        return super::error_response(StatusCode::SERVICE_UNAVAILABLE, reason);
    };
    let attached = events::encode_attached(&address, now());
    state
        .event_streams
        .broadcast(events::ATTACHED, attached.clone());
    // It hears of itself first.
    let first = filter.matches(events::ATTACHED);
    let first = first.then(|| Bytes::from(attached));
    let subscriber = EventStreamClient {
        state: state.clone(),
        address,
        filter,
        scheduler_events,
        subscriber_events: state.event_streams.0.subscribe(),
    };
    let frames = stream::iter(first)
        .chain(frame_stream(subscriber))
        .map(Ok::<_, Infallible>);
    let mut response = Response::new(Body::from_stream(frames));
    let content_type = HeaderValue::from_static("text/event-stream;charset=utf-8");
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, content_type);
    response
}

/// What it wants to hear, until the leadership ends or it was too slow.
fn frame_stream(subscriber: EventSubscriber) -> impl Stream<Item = Bytes> + Send {
    stream::unfold(subscriber, |mut subscriber| async move {
        let frame = match timeout(HEARTBEAT_INTERVAL, subscriber.next()).await {
            Ok(StreamItem::Frame(frame)) => frame,
            // It shows all groups.
            Ok(StreamItem::Event(id, event)) if subscriber.filter.is_heavy => {
                let view = subscriber.state.view();
                run_blocking(move || events::encode_event(&id, &event, Some(&view.state)).into())
                    .await
            }
            Ok(StreamItem::Event(id, event)) => events::encode_event(&id, &event, None).into(),
            Ok(StreamItem::End) => return None,
            Err(_) => Bytes::from_static(events::HEARTBEAT),
        };
        let bytes = frame.len() as u64;
        subscriber
            .state
            .metrics
            .event_stream_bytes
            .fetch_add(bytes, Ordering::Relaxed);
        Some((frame, subscriber))
    })
}

/// What there is for one who follows.
enum StreamItem {
    /// Something that is written already.
    Frame(Bytes),
    Event(EventId, Arc<TimestampedEvent>),
    End,
}

impl EventStreamClient {
    /// Cancel safe: nothing is taken that is not returned.
    async fn next(&mut self) -> StreamItem {
        loop {
            let (id, event) = tokio::select! {
                event = self.scheduler_events.next() => match event {
                    Some(event) => event,
                    None => return StreamItem::End,
                },
                received = self.subscriber_events.recv() => match received {
                    Ok((name, frame)) if self.filter.matches(name) => return StreamItem::Frame(frame),
                    Ok(_) | Err(RecvError::Lagged(_)) => continue,
                    Err(RecvError::Closed) => return StreamItem::End,
                },
                () = self.state.shutdown.stopped() => return StreamItem::End,
            };
            if self.filter.matches(events::event_type(&event.event)) {
                return StreamItem::Event(id, event);
            }
        }
    }
}
