//! The events of a `Connect` stream, and the status with which it ends.

use super::calls::Rejection;
use crate::{
    api::{
        grpc::{stream_close_status, subscription_closed},
        scheduler_http::record_subscribe_outcome,
    },
    flow_control::sessions::SchedulerSession,
    shell::{AbortOnDrop, dispatcher::StreamReceiver},
};
use futures_util::{Stream, StreamExt, stream};
use prost::Message as _;
use std::sync::Arc;
use tepui_master_machine::{
    model::{
        event::Event,
        wire::scheduler::{self as wire, event},
    },
    output::{FRAMEWORK_REMOVED, MessageBody, ResponseStatus},
};
use tepui_service::security::access::ClientIdentity;
use tokio::sync::mpsc;
use tonic::{Code, Status, metadata::MetadataValue};

/// Trailing metadata that says why a stream ended. The status codes do not tell the cases apart.
const CLOSE_REASON_METADATA: &str = "tepui-close-reason";
/// gRPC clients refuse messages over 4 MiB by default. This leaves room for the event's framing.
const MAX_OFFERS_BYTES: usize = (4 << 20) - 64;

struct EventSource {
    messages: StreamReceiver,
    rejections: mpsc::Receiver<Rejection>,
    _reader: AbortOnDrop,
    /// Set until the outcome of SUBSCRIBE is in the audit log.
    unaudited: Option<(ClientIdentity, Arc<SchedulerSession>)>,
    is_subscribed: bool,
}

/// Returns the events of a subscription. The last item is its final status.
pub(super) fn stream(
    messages: StreamReceiver,
    rejections: mpsc::Receiver<Rejection>,
    reader: AbortOnDrop,
    client: ClientIdentity,
    session: Arc<SchedulerSession>,
) -> impl Stream<Item = Result<wire::Event, Status>> {
    let source = EventSource {
        messages,
        rejections,
        _reader: reader,
        unaudited: Some((client, session)),
        is_subscribed: false,
    };
    let events = stream::unfold(Some(source), |source| async move {
        let mut source = source?;
        let next = source.next().await;
        let source = next.is_ok().then_some(source);
        Some((next, source))
    });
    events.flat_map(|mut next| {
        let later = match &mut next {
            Ok(event) => split_off_offers(event, MAX_OFFERS_BYTES),
            Err(_) => Vec::new(),
        };
        stream::iter(std::iter::once(next).chain(later.into_iter().map(Ok)))
    })
}

impl EventSource {
    async fn next(&mut self) -> Result<wire::Event, Status> {
        let message = tokio::select! {
            biased;
            message = self.messages.recv() => message,
            rejection = self.rejections.recv() => return report(rejection),
        };
        if let (Some((client, session)), Some(first)) = (self.unaudited.take(), &message) {
            record_subscribe_outcome(&client, &session, first);
        }
        match message {
            Some(MessageBody::Event { event, format }) => {
                self.is_subscribed |= matches!(*event, Event::Subscribed { .. });
                Ok(event.to_wire(format))
            }
            Some(MessageBody::Close { status, reason }) => {
                let cause = match status {
                    ResponseStatus::Ok => "framework-removed",
                    _ if *reason == *FRAMEWORK_REMOVED => "framework-removed",
                    _ if !self.is_subscribed => "subscription-refused",
                    ResponseStatus::Conflict => "failed-over",
                    _ => "rejected-call",
                };
                let status = stream_close_status(status, &reason);
                Err(closed(status.unwrap_or_else(|| Status::ok("")), cause))
            }
            // The I/O shell closed the stream: a call was rejected, the client reads too slowly, or
            // this master lost leadership.
            _ => report(self.rejections.try_recv().ok()),
        }
    }
}

fn report(rejection: Option<Rejection>) -> Result<wire::Event, Status> {
    match rejection {
        // An ERROR event would tell the framework that it is aborted.
        Some(Rejection::Reported(message)) => Ok(wire::Event {
            r#type: Some(event::Type::Unknown.into()),
            error: Some(event::Error { message }),
            ..wire::Event::default()
        }),
        Some(Rejection::Fatal(status)) if status.code() == Code::Unavailable => {
            Err(closed(status, "resubscribe"))
        }
        Some(Rejection::Fatal(status)) => Err(closed(status, "rejected-call")),
        None => Err(closed(subscription_closed(), "resubscribe")),
    }
}

fn closed(mut status: Status, cause: &'static str) -> Status {
    let cause = MetadataValue::from_static(cause);
    status.metadata_mut().insert(CLOSE_REASON_METADATA, cause);
    status
}

/// Leaves an event with offers of at most `limit` bytes, and returns the events with the others.
fn split_off_offers(event: &mut wire::Event, limit: usize) -> Vec<wire::Event> {
    let Some(event::Offers { offers }) = &mut event.offers else {
        return Vec::new();
    };
    let (mut starts, mut bytes) = (Vec::new(), 0);
    for (index, offer) in offers.iter().enumerate() {
        let length = offer.encoded_len();
        let length = 1 + prost::length_delimiter_len(length) + length;
        if bytes + length > limit && bytes > 0 {
            starts.push(index);
            bytes = 0;
        }
        bytes += length;
    }
    let parts = starts.into_iter().rev().map(|start| wire::Event {
        r#type: Some(event::Type::Offers.into()),
        offers: Some(event::Offers {
            offers: offers.split_off(start),
        }),
        ..wire::Event::default()
    });
    let mut parts: Vec<_> = parts.collect();
    parts.reverse();
    parts
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_master_machine::model::wire::Offer;

    #[test]
    fn large_offers_event_is_split_in_order() {
        let offer = |index: usize| Offer {
            hostname: format!("{index:0>300}"),
            ..Offer::default()
        };
        for (count, expected_events) in [(0, 1), (13_000, 1), (30_000, 3)] {
            let offers: Vec<Offer> = (0..count).map(offer).collect();
            let mut first = wire::Event {
                r#type: Some(event::Type::Offers.into()),
                offers: Some(event::Offers {
                    offers: offers.clone(),
                }),
                ..wire::Event::default()
            };
            let later = split_off_offers(&mut first, MAX_OFFERS_BYTES);
            let events = [vec![first], later].concat();
            assert_eq!(events.len(), expected_events);
            assert!(events.iter().all(|it| it.encoded_len() <= 4 << 20));
            assert!(events.iter().all(|it| it.r#type() == event::Type::Offers));
            let received = events.into_iter().flat_map(|it| it.offers.unwrap().offers);
            assert!(received.eq(offers));
        }
    }
}
