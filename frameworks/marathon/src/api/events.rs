//! `/v2/events`: the server-sent event (SSE) stream.

use super::{ApiState, now};
use axum::response::Response;
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use http::{HeaderValue, StatusCode, header};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tepui_framework_runtime::{EventId, EventSubscriber};
use tepui_marathon_machine::{
    TimestampedEvent,
    api::events::{self, EventFilter},
    teams::{can_view_event, visible_view},
};
use tepui_service::{
    auth::teams::Access,
    http::{common_endpoints::run_blocking, respond},
};
use tokio::{
    sync::broadcast::{self, error::RecvError},
    time::timeout,
};

/// A heartbeat is sent after this long without an event.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
/// Number of attach and detach events that are buffered for a slow subscriber.
const SUBSCRIBER_EVENT_CAPACITY: usize = 64;

/// Broadcasts attach and detach events to all subscribers.
pub(crate) struct EventStreams(broadcast::Sender<(&'static str, Bytes)>);

impl EventStreams {
    pub(crate) fn new() -> EventStreams {
        EventStreams(broadcast::channel(SUBSCRIBER_EVENT_CAPACITY).0)
    }

    /// Returns the number of open streams.
    pub(crate) fn count(&self) -> usize {
        self.0.receiver_count()
    }

    fn broadcast(&self, name: &'static str, frame: Vec<u8>) {
        // Sending fails only if there are no subscribers.
        let _ = self.0.send((name, frame.into()));
    }
}

/// A client of the event stream. Dropping it sends a detach event to the other subscribers.
struct EventStreamClient {
    state: Arc<ApiState>,
    address: String,
    access: Access,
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

/// Subscribes a client and returns the streaming response.
pub(super) fn serve_event_stream(
    state: &Arc<ApiState>,
    address: String,
    access: Access,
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
    // The first event that a subscriber receives is its own attach event.
    let first = filter.matches(events::ATTACHED);
    let first = first.then(|| Bytes::from(attached));
    let subscriber = EventStreamClient {
        state: state.clone(),
        address,
        access,
        filter,
        scheduler_events,
        subscriber_events: state.event_streams.0.subscribe(),
    };
    let frames = stream::iter(first).chain(frame_stream(subscriber));
    let mut response = Response::new(respond::subscription_body(frames));
    let content_type = HeaderValue::from_static("text/event-stream;charset=utf-8");
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, content_type);
    response
}

/// Returns the frames that match the subscriber's filter. The stream ends with the leader term, or
/// when the subscriber falls too far behind.
fn frame_stream(subscriber: EventStreamClient) -> impl Stream<Item = Bytes> + Send {
    stream::unfold(subscriber, |mut subscriber| async move {
        let frame = match timeout(HEARTBEAT_INTERVAL, subscriber.next()).await {
            Ok(StreamItem::Frame(frame)) => frame,
            // A heavy event can include all groups, so it is encoded on the blocking pool.
            Ok(StreamItem::Event(id, event)) if subscriber.filter.is_heavy => {
                let view = visible_view(&subscriber.access, subscriber.state.view());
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

/// The next item of a subscriber's stream.
enum StreamItem {
    /// An event that is already encoded.
    Frame(Bytes),
    Event(EventId, Arc<TimestampedEvent>),
    End,
}

impl EventStreamClient {
    /// Waits for the next item that matches the filter. Cancel safe: a matching item that is
    /// received is always returned.
    async fn next(&mut self) -> StreamItem {
        // The other subscribers' addresses belong to no team.
        let sees_others = self.access.visible_teams().is_none();
        loop {
            let (id, event) = tokio::select! {
                event = self.scheduler_events.next() => match event {
                    Some(event) => event,
                    None => return StreamItem::End,
                },
                received = self.subscriber_events.recv() => match received {
                    Ok((name, frame)) if sees_others && self.filter.matches(name) => return StreamItem::Frame(frame),
                    Ok(_) | Err(RecvError::Lagged(_)) => continue,
                    Err(RecvError::Closed) => return StreamItem::End,
                },
                () = self.state.shutdown.stopped() => return StreamItem::End,
            };
            if self.filter.matches(events::event_type(&event.event))
                && can_view_event(&self.access, &event.event)
            {
                return StreamItem::Event(id, event);
            }
        }
    }
}
