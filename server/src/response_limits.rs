//! Answers on their way, accounted to the connection that they are for.
//!
//! An answer leaves in pieces, so that it is seen whether the client takes them. One that finds its
//! connection's share used up waits until something was taken, and the next requests with it.

use crate::connection_limits::Guest;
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

/// Bytes of answers that may wait on one connection, beside a single one that is larger.
const SHARE: usize = 16 << 20;
/// Bytes that leave at a time.
const PIECE: usize = 64 << 10;

/// What waits for one connection.
#[derive(Debug, Default)]
pub(crate) struct Load {
    /// Answers under way for which a connection stays.
    answers: AtomicUsize,
    /// Bytes of answers whose length is known: their end is what the client wants.
    share: AtomicUsize,
    /// The one among them that is larger than a share.
    large: AtomicUsize,
    /// Bytes of answers that go on.
    streamed: AtomicUsize,
    /// Milliseconds at which the client took something, or had nothing to take.
    taken: AtomicU64,
    left: Notify,
}

impl Load {
    pub(crate) fn is_answered(&self) -> bool {
        self.answers.load(Relaxed) > 0
    }

    pub(crate) fn taken(&self) -> u64 {
        self.taken.load(Relaxed)
    }

    pub(crate) fn bytes(&self) -> usize {
        let known = self.share.load(Relaxed) + self.large.load(Relaxed);
        known + self.streamed.load(Relaxed)
    }

    /// Whether the client has something to take that ends.
    pub(crate) fn waits_for_end(&self) -> bool {
        self.share.load(Relaxed) + self.large.load(Relaxed) > 0
    }

    /// Whether there is room for so many bytes, which they have then.
    fn take(&self, bytes: usize) -> bool {
        let fits = |used: usize| (used + bytes <= SHARE).then_some(used + bytes);
        match bytes > SHARE {
            // The state of a large cluster is beyond any share, and small answers pass beside it.
            true => {
                let first = self.large.compare_exchange(0, bytes, Relaxed, Relaxed);
                first.is_ok()
            }
            false => self.share.fetch_update(Relaxed, Relaxed, fits).is_ok(),
        }
    }

    fn give_back(&self, bytes: usize) {
        match bytes > SHARE {
            true => self.large.store(0, Relaxed),
            false => drop(self.share.fetch_sub(bytes, Relaxed)),
        }
        self.left.notify_waiters();
    }
}

/// The same answer, accounted to a connection, when there is room for it.
pub(crate) async fn account(guest: &Arc<Guest>, response: Response) -> Response {
    if response.body().is_end_stream() {
        return response;
    }
    let size = response.body().size_hint().exact();
    let size = size.map_or(0, |it| usize::try_from(it).unwrap_or(usize::MAX));
    let waiting = Waiting::begin(guest, size).await;
    let counts = response.status().is_success();
    guest.load().answers.fetch_add(counts.into(), Relaxed);
    response.map(|body| {
        Body::new(Sent {
            body,
            rest: Bytes::new(),
            streamed: 0,
            waiting,
            counts,
        })
    })
}

/// Bytes that wait for a client.
struct Waiting {
    guest: Arc<Guest>,
    bytes: usize,
    /// They have room in the connection's share.
    has_room: bool,
}

impl Waiting {
    async fn begin(guest: &Arc<Guest>, bytes: usize) -> Waiting {
        let load = guest.load();
        guest.all().add(bytes);
        let mut waiting = Waiting {
            guest: guest.clone(),
            bytes,
            has_room: false,
        };
        loop {
            let left = load.left.notified();
            if !load.waits_for_end() {
                load.taken.store(guest.all().now(), Relaxed);
            }
            if load.take(bytes) {
                waiting.has_room = true;
                return waiting;
            }
            left.await;
        }
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        if self.has_room {
            self.guest.load().give_back(self.bytes);
        }
        self.guest.all().remove(self.bytes);
    }
}

/// An answer's body.
struct Sent {
    body: Body,
    rest: Bytes,
    /// Bytes of the part that leaves, when the length of all is not known.
    streamed: usize,
    waiting: Waiting,
    /// Whether it is one for which a connection stays.
    counts: bool,
}

impl Sent {
    /// Notes how much of a stream waits now, in the place of what did before.
    fn stream(&mut self, bytes: usize) {
        let guest = &self.waiting.guest;
        guest.load().streamed.fetch_sub(self.streamed, Relaxed);
        guest.all().remove(self.streamed);
        guest.load().streamed.fetch_add(bytes, Relaxed);
        if bytes > 0 {
            guest.all().add(bytes);
        }
        self.streamed = bytes;
    }
}

impl Drop for Sent {
    fn drop(&mut self) {
        self.stream(0);
        let load = self.waiting.guest.load();
        load.answers.fetch_sub(self.counts.into(), Relaxed);
    }
}

impl hyper::body::Body for Sent {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if self.rest.is_empty() {
            if self.streamed > 0 {
                self.stream(0);
            }
            match ready!(Pin::new(&mut self.body).poll_frame(context)) {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => {
                        if self.waiting.bytes == 0 {
                            self.stream(data.len());
                        }
                        self.rest = data;
                    }
                    Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
                },
                end => return Poll::Ready(end),
            }
        }
        let guest = &self.waiting.guest;
        guest.load().taken.store(guest.all().now(), Relaxed);
        let length = self.rest.len().min(PIECE);
        Poll::Ready(Some(Ok(Frame::data(self.rest.split_to(length)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let (hint, rest) = (self.body.size_hint(), self.rest.len() as u64);
        let mut all = SizeHint::new();
        all.set_lower(hint.lower() + rest);
        if let Some(upper) = hint.upper() {
            all.set_upper(upper + rest);
        }
        all
    }
}
