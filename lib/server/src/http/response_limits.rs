//! Per-connection accounting and backpressure for response bodies.
//!
//! Responses are sent in chunks, so that the server can tell whether the client is reading. When a
//! connection's quota is used up, the next response waits until earlier ones have been read, which
//! also delays further requests.

use crate::http::connection_limits::ConnectionSlot;
use axum::{body::Body, response::Response};
use bytes::Bytes;
use hyper::body::{Body as _, Frame, SizeHint};
use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
};
use tokio::sync::Notify;

/// Maximum buffered response bytes per connection, not counting one response that is larger than
/// the quota.
const CONNECTION_QUOTA: usize = 16 << 20;
/// Size of the chunks in which a response body is sent.
const CHUNK_SIZE: usize = 64 << 10;

/// Response data buffered for one connection.
#[derive(Debug, Default)]
pub(crate) struct ResponseUsage {
    /// Number of successful responses in progress. They raise the connection's eviction class.
    active_responses: AtomicUsize,
    /// Bytes of known-length responses, counted against the quota. The client is expected to read
    /// these to the end.
    quota_bytes: AtomicUsize,
    /// Size of the one response that exceeds the quota, or 0.
    oversized_bytes: AtomicUsize,
    /// Buffered bytes of streaming responses.
    streamed_bytes: AtomicUsize,
    /// When the client last read data or had nothing to read, in milliseconds since the listener
    /// started.
    last_progress_ms: AtomicU64,
    released: Notify,
}

impl ResponseUsage {
    pub(crate) fn has_active_response(&self) -> bool {
        self.active_responses.load(Relaxed) > 0
    }

    pub(crate) fn last_progress_ms(&self) -> u64 {
        self.last_progress_ms.load(Relaxed)
    }

    pub(crate) fn buffered_bytes(&self) -> usize {
        let sized = self.quota_bytes.load(Relaxed) + self.oversized_bytes.load(Relaxed);
        sized + self.streamed_bytes.load(Relaxed)
    }

    /// Returns whether a known-length response is waiting to be read.
    pub(crate) fn has_sized_response(&self) -> bool {
        self.quota_bytes.load(Relaxed) + self.oversized_bytes.load(Relaxed) > 0
    }

    /// Reserves `bytes` if they fit, and returns whether they did.
    fn try_reserve(&self, bytes: usize) -> bool {
        let fits = |used: usize| (used + bytes <= CONNECTION_QUOTA).then_some(used + bytes);
        if bytes > CONNECTION_QUOTA {
            // The state of a large cluster exceeds any quota. Allow one such response at a time,
            // without blocking small ones.
            let swapped = self
                .oversized_bytes
                .compare_exchange(0, bytes, Relaxed, Relaxed);
            swapped.is_ok()
        } else {
            self.quota_bytes.try_update(Relaxed, Relaxed, fits).is_ok()
        }
    }

    fn release(&self, bytes: usize) {
        if bytes > CONNECTION_QUOTA {
            self.oversized_bytes.store(0, Relaxed);
        } else {
            self.quota_bytes.fetch_sub(bytes, Relaxed);
        }
        self.released.notify_waiters();
    }
}

/// Waits until the response fits in the connection's quota, then returns it with a body that is
/// charged to the connection.
pub(crate) async fn track_response(slot: &Arc<ConnectionSlot>, response: Response) -> Response {
    if response.body().is_end_stream() {
        return response;
    }
    let size = response.body().size_hint().exact();
    let size = size.map_or(0, |it| usize::try_from(it).unwrap_or(usize::MAX));
    let reservation = BufferReservation::acquire(slot, size).await;
    let is_active = response.status().is_success();
    slot.usage()
        .active_responses
        .fetch_add(is_active.into(), Relaxed);
    response.map(|body| {
        Body::new(TrackedBody {
            body,
            unsent: Bytes::new(),
            frame_bytes: 0,
            reservation,
            is_active,
        })
    })
}

/// Response bytes charged to a connection until this value is dropped.
struct BufferReservation {
    slot: Arc<ConnectionSlot>,
    bytes: usize,
    /// Whether the bytes have been reserved in the connection's quota.
    is_reserved: bool,
}

impl BufferReservation {
    async fn acquire(slot: &Arc<ConnectionSlot>, bytes: usize) -> BufferReservation {
        let usage = slot.usage();
        slot.tracker().add_buffered(bytes);
        let mut reservation = BufferReservation {
            slot: slot.clone(),
            bytes,
            is_reserved: false,
        };
        loop {
            let released = usage.released.notified();
            if !usage.has_sized_response() {
                usage
                    .last_progress_ms
                    .store(slot.tracker().now_ms(), Relaxed);
            }
            if usage.try_reserve(bytes) {
                reservation.is_reserved = true;
                return reservation;
            }
            released.await;
        }
    }
}

impl Drop for BufferReservation {
    fn drop(&mut self) {
        if self.is_reserved {
            self.slot.usage().release(self.bytes);
        }
        self.slot.tracker().remove_buffered(self.bytes);
    }
}

/// A response body that is sent in chunks and records the client's progress.
struct TrackedBody {
    body: Body,
    unsent: Bytes,
    /// Size of the frame being sent, if the total length is unknown.
    frame_bytes: usize,
    reservation: BufferReservation,
    /// Whether this response is counted in `active_responses`.
    is_active: bool,
}

impl TrackedBody {
    /// Replaces the number of buffered bytes charged for this stream.
    fn set_streamed_bytes(&mut self, bytes: usize) {
        let slot = &self.reservation.slot;
        slot.usage()
            .streamed_bytes
            .fetch_sub(self.frame_bytes, Relaxed);
        slot.tracker().remove_buffered(self.frame_bytes);
        slot.usage().streamed_bytes.fetch_add(bytes, Relaxed);
        if bytes > 0 {
            slot.tracker().add_buffered(bytes);
        }
        self.frame_bytes = bytes;
    }
}

impl Drop for TrackedBody {
    fn drop(&mut self) {
        self.set_streamed_bytes(0);
        let usage = self.reservation.slot.usage();
        usage
            .active_responses
            .fetch_sub(self.is_active.into(), Relaxed);
    }
}

impl hyper::body::Body for TrackedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if self.unsent.is_empty() {
            if self.frame_bytes > 0 {
                self.set_streamed_bytes(0);
            }
            match ready!(Pin::new(&mut self.body).poll_frame(context)) {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => {
                        if self.reservation.bytes == 0 {
                            self.set_streamed_bytes(data.len());
                        }
                        self.unsent = data;
                    }
                    Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
                },
                end => return Poll::Ready(end),
            }
        }
        let slot = &self.reservation.slot;
        slot.usage()
            .last_progress_ms
            .store(slot.tracker().now_ms(), Relaxed);
        let length = self.unsent.len().min(CHUNK_SIZE);
        Poll::Ready(Some(Ok(Frame::data(self.unsent.split_to(length)))))
    }

    fn is_end_stream(&self) -> bool {
        self.unsent.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let (hint, unsent) = (self.body.size_hint(), self.unsent.len() as u64);
        let mut total = SizeHint::new();
        total.set_lower(hint.lower() + unsent);
        if let Some(upper) = hint.upper() {
            total.set_upper(upper + unsent);
        }
        total
    }
}
