//! Messages of gRPC while they come: bounded in time, and long ones in memory, as other bodies are.
//!
//! Who reads such a request keeps what has come of a message until it is whole, on up to 200 streams of one
//! connection. So the bytes pass here first, and what does not keep to the bounds ends its stream. Between two
//! messages a stream may rest for as long as it likes.

use crate::{
    body::{LARGE, PATIENCE},
    body_budget::Place,
};
use axum::body::Body;
use bytes::Bytes;
use futures_util::stream;
use http_body_util::BodyExt;
use hyper::body::Frame;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Bytes of a message that are read however many there are.
const SMALL: usize = 64 << 10;
/// Before each message: whether it is compressed, and its length.
pub(crate) const HEAD: usize = 5;

/// Why a stream ends.
#[derive(Debug, thiserror::Error)]
enum Refused {
    #[error("a message comes too slowly")]
    TooSlow,
    #[error(transparent)]
    Broken(#[from] axum::Error),
}

/// The same body, within these bounds.
pub(crate) fn bounded(body: Body) -> Body {
    within(body, PATIENCE)
}

fn within(body: Body, patience: Duration) -> Body {
    let reader = Reader {
        body,
        patience,
        message: Message::default(),
        place: None,
    };
    Body::from_stream(stream::unfold(reader, |mut reader| async move {
        let next = reader.next().await.transpose()?;
        Some((next, reader))
    }))
}

struct Reader {
    body: Body,
    /// For the beginning of a message, and then for its rest.
    patience: Duration,
    message: Message,
    /// Of a long message, until something is asked for behind it: by then it has been made sense of.
    place: Option<Place>,
}

/// How far the current message has come.
#[derive(Debug, Default)]
pub(crate) struct Message {
    head: [u8; HEAD],
    /// Bytes of the head that have come.
    of_head: usize,
    announced: usize,
    received: usize,
    begun: Option<Instant>,
}

impl Message {
    /// Takes note of what has come; whether a message has ended in it.
    pub(crate) fn take(&mut self, mut bytes: &[u8]) -> bool {
        let mut ended = false;
        while !bytes.is_empty() {
            self.begun.get_or_insert_with(Instant::now);
            let missing = (HEAD - self.of_head).min(bytes.len());
            let (head, rest) = bytes.split_at(missing);
            self.head[self.of_head..][..missing].copy_from_slice(head);
            self.of_head += missing;
            let [_, a, b, c, d] = self.head[..self.of_head] else {
                break;
            };
            self.announced = u32::from_be_bytes([a, b, c, d]) as usize;
            let content = (self.announced - self.received).min(rest.len());
            self.received += content;
            bytes = &rest[content..];
            if self.received == self.announced {
                *self = Message::default();
                ended = true;
            }
        }
        ended
    }
}

impl Message {
    /// What of it has come: its head, and bytes behind that.
    pub(crate) fn progress(&self) -> (&[u8], usize) {
        (&self.head[..self.of_head], self.received)
    }
}

impl Reader {
    async fn next(&mut self) -> Result<Option<Bytes>, Refused> {
        let bytes = loop {
            let Some(frame) = self.frame().await? else {
                return Ok(None);
            };
            // Trailers say nothing here.
            if let Ok(bytes) = frame?.into_data() {
                break bytes;
            }
        };
        if self.message.take(&bytes) && self.message.begun.is_some() {
            // It was of the one before.
            self.place = None;
        }
        if let Some(begun) = &mut self.message.begun
            && self.place.is_none()
            && self.message.received > SMALL
        {
            let (received, announced) = (self.message.received, self.message.announced);
            self.place = Some(LARGE.enter(received, announced, begun.elapsed()).await);
            // Its rest has as much time as its beginning.
            *begun = Instant::now();
        }
        Ok(Some(bytes))
    }

    async fn frame(&mut self) -> Result<Option<Result<Frame<Bytes>, axum::Error>>, Refused> {
        let Some(begun) = self.message.begun else {
            self.place = None;
            return Ok(self.body.frame().await);
        };
        let size = |it: &Option<Result<Frame<Bytes>, _>>| match it {
            Some(Ok(frame)) => frame.data_ref().map_or(0, Bytes::len),
            _ => 0,
        };
        let coming = async {
            match &self.place {
                Some(place) => place.wait(self.body.frame(), size).await,
                None => Ok(self.body.frame().await),
            }
        };
        let came = timeout_at(begun + self.patience, coming).await;
        came.ok().and_then(Result::ok).ok_or(Refused::TooSlow)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::StreamExt as _;

    const SHORT: Duration = Duration::from_millis(200);

    fn message(length: u32) -> Vec<u8> {
        let head = [&[0][..], &length.to_be_bytes()].concat();
        [head, vec![b'x'; length as usize]].concat()
    }

    /// What comes through of a body in pieces, of which there are never more.
    async fn read(sent: &[u8], piece: usize) -> Result<usize, String> {
        let pieces: Vec<_> = sent.chunks(piece).map(Bytes::copy_from_slice).collect();
        let pieces = stream::iter(pieces).map(Ok::<_, std::convert::Infallible>);
        let body = Body::from_stream(pieces.chain(stream::pending()));
        let mut body = within(body, SHORT).into_data_stream();
        let mut length = 0;
        while length < sent.len() {
            let Some(Ok(bytes)) = body.next().await else {
                return Err("it ends too soon".to_owned());
            };
            length += bytes.len();
        }
        let rests = tokio::time::timeout(3 * SHORT, body.next()).await;
        match rests {
            Err(_) => Ok(length),
            Ok(end) => Err(format!("{end:?}")),
        }
    }

    #[tokio::test]
    async fn streams_may_rest_between_messages_and_not_within() {
        let all = [message(0), message(3), message(200_000), message(7)].concat();
        for piece in [1000, 4096, all.len()] {
            assert_eq!(read(&all, piece).await, Ok(all.len()));
        }
        for missing in [1, 8, 12 + 100_000] {
            let end = read(&all[..all.len() - missing], 4096).await;
            assert!(end.unwrap_err().contains("TooSlow"), "{missing}");
        }
    }
}
