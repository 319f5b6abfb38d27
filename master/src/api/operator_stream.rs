//! The operator event stream (SUBSCRIBE): the full state, a heartbeat, then every later change.

use crate::{
    api::context::AppContext,
    render::state,
    shell::{
        operator_events::{EncodedEvent, SubscriptionItem, empty_event},
        view_thread::ViewMessage,
    },
};
use axum::response::Response;
use futures_util::{Stream, StreamExt};
use http::{HeaderValue, header};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tepui_master_machine::model::wire::master::event;
use tepui_master_query::view::authorization::AuthorizedView;
use tepui_service::{
    auth::shares::{NoSlot, Slot},
    http::{api_error::ApiError, common_endpoints::run_blocking, respond},
    proto::media::ContentType,
    security::access::ClientIdentity,
};
use tokio::{
    sync::mpsc,
    time::{Instant, Interval, MissedTickBehavior, interval_at},
};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);
/// Maximum number of events queued for a subscriber. A slower subscriber is disconnected.
const MAX_QUEUED_EVENTS: usize = 4096;

/// Keeps a subscription in the count of open operator streams until dropped.
struct SubscriberCountGuard(Arc<AppContext>);

impl SubscriberCountGuard {
    fn new(app: &Arc<AppContext>) -> SubscriberCountGuard {
        app.subscribers.fetch_add(1, Ordering::Relaxed);
        SubscriberCountGuard(app.clone())
    }
}

impl Drop for SubscriberCountGuard {
    fn drop(&mut self) {
        self.0.subscribers.fetch_sub(1, Ordering::Relaxed);
    }
}

struct OperatorStreamState {
    items: mpsc::Receiver<SubscriptionItem>,
    heartbeats: Interval,
    /// Whether the heartbeat that immediately follows SUBSCRIBED has yet to be sent.
    initial_heartbeat_due: bool,
    app: Arc<AppContext>,
    client: ClientIdentity,
    _count_guard: SubscriberCountGuard,
    _slot: Option<Slot>,
}

/// Returns the event stream of a new subscription, filtered by the client's permissions. If
/// `accept` is given, the initial state, which may be large, is encoded in that format on a
/// blocking thread.
pub(crate) fn subscribe(
    app: &Arc<AppContext>,
    client: ClientIdentity,
    accept: Option<ContentType>,
) -> Result<impl Stream<Item = Arc<EncodedEvent>> + Send + use<>, ApiError> {
    let slot = match app.acquire(&app.event_streams, client.principal.as_ref()) {
        Ok(slot) => Some(slot),
        // The oldest subscription is closed to make room.
        Err(NoSlot::Full { .. }) => None,
        Err(refusal) => return Err(refusal.into()),
    };
    let (sink, items) = mpsc::channel(MAX_QUEUED_EVENTS);
    app.view.send(ViewMessage::Subscribe(sink));
    let mut heartbeats = interval_at(Instant::now() + HEARTBEAT_INTERVAL, HEARTBEAT_INTERVAL);
    heartbeats.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let initial_state = OperatorStreamState {
        items,
        heartbeats,
        initial_heartbeat_due: false,
        app: app.clone(),
        client,
        _count_guard: SubscriberCountGuard::new(app),
        _slot: slot,
    };
    let events = futures_util::stream::unfold(initial_state, move |mut subscriber| async move {
        let heartbeat = || Arc::new(EncodedEvent::new(empty_event(event::Type::Heartbeat)));
        if std::mem::take(&mut subscriber.initial_heartbeat_due) {
            return Some((heartbeat(), subscriber));
        }
        loop {
            let item = tokio::select! {
                item = subscriber.items.recv() => item?,
                _ = subscriber.heartbeats.tick() => return Some((heartbeat(), subscriber)),
            };
            // Rebuilt for each event, because the ACLs may have been reloaded.
            let approver = subscriber.app.approver(&subscriber.client);
            match item {
                SubscriptionItem::Event(event) => {
                    if let Some(event) = event.filter_for(&approver) {
                        return Some((event, subscriber));
                    }
                }
                SubscriptionItem::Snapshot(view) => {
                    subscriber.initial_heartbeat_due = true;
                    let authorized_view = AuthorizedView::new(view, approver);
                    let subscribed = run_blocking(move || {
                        let mut event = empty_event(event::Type::Subscribed);
                        event.subscribed = Some(event::Subscribed {
                            get_state: Some(state::get_state(&authorized_view)),
                            heartbeat_interval_seconds: Some(HEARTBEAT_INTERVAL.as_secs_f64()),
                        });
                        let event = EncodedEvent::new(event);
                        if let Some(accept) = accept {
                            event.to_recordio(accept);
                        }
                        Arc::new(event)
                    })
                    .await;
                    return Some((subscribed, subscriber));
                }
            }
        }
    });
    Ok(events)
}

/// Returns the streaming HTTP response for a new subscription.
pub(crate) fn subscribe_http(
    app: &Arc<AppContext>,
    client: ClientIdentity,
    accept: ContentType,
) -> Result<Response, ApiError> {
    let events = subscribe(app, client, Some(accept))?;
    let records = events.map(move |event| event.to_recordio(accept));
    let mut response = Response::new(respond::subscription_body(records));
    let content_type = HeaderValue::from_static(accept.as_str());
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, content_type);
    Ok(response)
}
