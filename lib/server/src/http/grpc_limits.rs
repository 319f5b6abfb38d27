//! Time and memory limits on incoming gRPC messages, matching those on other request bodies.
//!
//! The gRPC decoder buffers each message until it is complete, on up to 200 streams per connection.
//! Request bodies therefore pass through this module first, which fails any stream that exceeds a
//! limit. A stream may be idle between messages indefinitely.

use crate::http::{
    body::{BODY_READ_TIMEOUT, LARGE_BODY_BUDGET},
    body_budget::BodyReservation,
};
use axum::body::Body;
use bytes::Bytes;
use futures_util::stream;
use http_body_util::BodyExt;
use hyper::body::Frame;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Bytes of each message that may be read without a reservation in the body budget.
const UNBUDGETED_BYTES: usize = 64 << 10;
/// Length of the gRPC message prefix: a compression flag and a 4-byte length.
pub(crate) const PREFIX_LEN: usize = 5;

/// Error that terminates a request stream.
#[derive(Debug, thiserror::Error)]
enum GrpcReadError {
    #[error("timed out receiving a gRPC message")]
    TooSlow,
    #[error(transparent)]
    Body(#[from] axum::Error),
}

/// Wraps a gRPC request body so that the limits apply to each of its messages.
pub(crate) fn limit_messages(body: Body) -> Body {
    limit_messages_with_timeout(body, BODY_READ_TIMEOUT)
}

fn limit_messages_with_timeout(body: Body, timeout: Duration) -> Body {
    let reader = LimitedReader {
        body,
        timeout,
        message: MessageProgress::default(),
        reservation: None,
    };
    Body::from_stream(stream::unfold(reader, |mut reader| async move {
        let next = reader.next_chunk().await.transpose()?;
        Some((next, reader))
    }))
}

struct LimitedReader {
    body: Body,
    /// Applies once to the first [`UNBUDGETED_BYTES`] of a message and once more to the remainder.
    timeout: Duration,
    message: MessageProgress,
    /// Budget reserved for a large message. It is held until the consumer reads past the message,
    /// by which time it has been decoded.
    reservation: Option<BodyReservation>,
}

/// Tracks how much of the current gRPC message has been received.
#[derive(Debug, Default)]
pub(crate) struct MessageProgress {
    prefix: [u8; PREFIX_LEN],
    /// Number of prefix bytes received so far.
    prefix_received: usize,
    declared_len: usize,
    received: usize,
    started_at: Option<Instant>,
}

impl MessageProgress {
    /// Accounts for the received `bytes` and returns whether they complete at least one message.
    pub(crate) fn advance(&mut self, mut bytes: &[u8]) -> bool {
        let mut message_ended = false;
        while !bytes.is_empty() {
            self.started_at.get_or_insert_with(Instant::now);
            let missing = (PREFIX_LEN - self.prefix_received).min(bytes.len());
            let (prefix, rest) = bytes.split_at(missing);
            self.prefix[self.prefix_received..][..missing].copy_from_slice(prefix);
            self.prefix_received += missing;
            let [_, a, b, c, d] = self.prefix[..self.prefix_received] else {
                break;
            };
            self.declared_len = u32::from_be_bytes([a, b, c, d]) as usize;
            let payload_len = (self.declared_len - self.received).min(rest.len());
            self.received += payload_len;
            bytes = &rest[payload_len..];
            if self.received == self.declared_len {
                *self = MessageProgress::default();
                message_ended = true;
            }
        }
        message_ended
    }
}

impl MessageProgress {
    /// Returns the prefix bytes and the number of payload bytes received so far.
    pub(crate) fn progress(&self) -> (&[u8], usize) {
        (&self.prefix[..self.prefix_received], self.received)
    }
}

impl LimitedReader {
    async fn next_chunk(&mut self) -> Result<Option<Bytes>, GrpcReadError> {
        let bytes = loop {
            let Some(frame) = self.next_frame().await? else {
                return Ok(None);
            };
            // Trailers are ignored.
            if let Ok(bytes) = frame?.into_data() {
                break bytes;
            }
        };
        if self.message.advance(&bytes) && self.message.started_at.is_some() {
            // The reservation belonged to the previous message.
            self.reservation = None;
        }
        if let Some(started_at) = &mut self.message.started_at
            && self.reservation.is_none()
            && self.message.received > UNBUDGETED_BYTES
        {
            let (received, declared_len) = (self.message.received, self.message.declared_len);
            let reserve = LARGE_BODY_BUDGET.reserve(received, declared_len, started_at.elapsed());
            self.reservation = Some(Box::pin(reserve).await);
            // Restart the timeout for the remainder of the message.
            *started_at = Instant::now();
        }
        Ok(Some(bytes))
    }

    async fn next_frame(
        &mut self,
    ) -> Result<Option<Result<Frame<Bytes>, axum::Error>>, GrpcReadError> {
        let Some(started_at) = self.message.started_at else {
            self.reservation = None;
            return Ok(self.body.frame().await);
        };
        let size = |it: &Option<Result<Frame<Bytes>, _>>| match it {
            Some(Ok(frame)) => frame.data_ref().map_or(0, Bytes::len),
            _ => 0,
        };
        let read = async {
            match &self.reservation {
                Some(reservation) => reservation.track_read(self.body.frame(), size).await,
                None => Ok(self.body.frame().await),
            }
        };
        // Boxed, because every idle agent link holds the enclosing future.
        let result = Box::pin(timeout_at(started_at + self.timeout, read)).await;
        result
            .ok()
            .and_then(Result::ok)
            .ok_or(GrpcReadError::TooSlow)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::StreamExt as _;

    const TEST_TIMEOUT: Duration = Duration::from_millis(200);

    fn message(length: u32) -> Vec<u8> {
        let prefix = [&[0][..], &length.to_be_bytes()].concat();
        [prefix, vec![b'x'; length as usize]].concat()
    }

    /// Passes `sent` through the limits in chunks, on a stream that then stays idle. Returns the
    /// number of bytes read.
    async fn read_in_chunks(sent: &[u8], chunk_size: usize) -> Result<usize, String> {
        let chunks: Vec<_> = sent
            .chunks(chunk_size)
            .map(Bytes::copy_from_slice)
            .collect();
        let chunks = stream::iter(chunks).map(Ok::<_, std::convert::Infallible>);
        let body = Body::from_stream(chunks.chain(stream::pending()));
        let mut body = limit_messages_with_timeout(body, TEST_TIMEOUT).into_data_stream();
        let mut length = 0;
        while length < sent.len() {
            let Some(Ok(bytes)) = body.next().await else {
                return Err("the stream ended early".to_owned());
            };
            length += bytes.len();
        }
        let idle_result = tokio::time::timeout(3 * TEST_TIMEOUT, body.next()).await;
        match idle_result {
            Err(_) => Ok(length),
            Ok(end) => Err(format!("{end:?}")),
        }
    }

    #[tokio::test]
    async fn stream_may_idle_between_messages_but_not_within_one() {
        let all = [message(0), message(3), message(200_000), message(7)].concat();
        for chunk_size in [1000, 4096, all.len()] {
            assert_eq!(read_in_chunks(&all, chunk_size).await, Ok(all.len()));
        }
        for missing in [1, 8, 12 + 100_000] {
            let end = read_in_chunks(&all[..all.len() - missing], 4096).await;
            assert!(end.unwrap_err().contains("TooSlow"), "{missing}");
        }
    }
}
