//! Messages of gRPC on streams of which there are thousands, most of them silent.
//!
//! The library keeps two buffers for each stream, as large as the most that ever went through at once: 40 KB for
//! an agent that was given forty tasks. Here a message is read from the piece of the body that it came in, and
//! what leaves is written into memory that goes with it. Between two messages a stream holds nothing.
//!
//! On the wire nothing differs (gRPC over HTTP/2, "Length-Prefixed-Message").

use crate::grpc_limits::HEAD;
use axum::body::Body;
use bytes::{Buf, Bytes};
use futures_util::{Stream, StreamExt, stream};
use http::{HeaderMap, HeaderValue, Response, header};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use std::convert::Infallible;

/// Why a stream cannot be read on. It would be the same if it were sent again.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Nobody has offered that.
    #[error("a message is compressed; expected none that is")]
    Compressed,
    /// Told by its head, before any of it is kept.
    #[error("a message has {length} bytes; expected at most {most}")]
    TooLong {
        /// As announced.
        length: usize,
        /// What the reader takes.
        most: usize,
    },
}

/// The messages of a request.
#[derive(Debug)]
pub struct Reader {
    body: Body,
    most: usize,
    /// What has come and was not looked at.
    piece: Bytes,
    /// A message that began in an earlier piece, with its head.
    begun: Vec<u8>,
}

impl Reader {
    /// For messages of at most so many bytes.
    pub fn new(body: Body, most: usize) -> Reader {
        Reader {
            body,
            most,
            piece: Bytes::new(),
            begun: Vec::new(),
        }
    }

    /// What `read` makes of the next message; nothing when the stream has ended or broken, also within one. Nothing
    /// is lost when the future is dropped.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn next<T>(&mut self, read: impl FnOnce(&[u8]) -> T) -> Result<Option<T>, Error> {
        loop {
            if self.begun.is_empty()
                && let Some(end) = self.end_of(&self.piece)?
                && let Some(message) = self.piece.get(HEAD..end)
            {
                let message = read(message);
                self.pass(end);
                return Ok(Some(message));
            }
            while !self.piece.is_empty() {
                let wanted = self.end_of(&self.begun)?.unwrap_or(HEAD) - self.begun.len();
                let taken = wanted.min(self.piece.len());
                self.begun.extend_from_slice(&self.piece[..taken]);
                self.pass(taken);
                if self.end_of(&self.begun)? == Some(self.begun.len()) {
                    return Ok(Some(read(&std::mem::take(&mut self.begun)[HEAD..])));
                }
            }
            let Some(Ok(frame)) = self.body.frame().await else {
                return Ok(None);
            };
            self.piece = frame.into_data().unwrap_or_default();
        }
    }

    /// The same for the next one that is not empty: by those an end of a [link](crate::links) says that it is there.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn next_with_content<T>(
        &mut self,
        read: impl Fn(&[u8]) -> T,
    ) -> Result<Option<T>, Error> {
        loop {
            match self.next(|it| (!it.is_empty()).then(|| read(it))).await? {
                Some(None) => {}
                message => return Ok(message.flatten()),
            }
        }
    }

    /// Where the message ends that these bytes begin with, once its head is there.
    fn end_of(&self, bytes: &[u8]) -> Result<Option<usize>, Error> {
        let Some([is_compressed, length @ ..]) = bytes.first_chunk::<HEAD>() else {
            return Ok(None);
        };
        let (length, most) = (u32::from_be_bytes(*length) as usize, self.most);
        match is_compressed {
            0 if length <= most => Ok(Some(HEAD + length)),
            0 => Err(Error::TooLong { length, most }),
            _ => Err(Error::Compressed),
        }
    }

    fn pass(&mut self, bytes: usize) {
        self.piece.advance(bytes);
        if self.piece.is_empty() {
            // Even an empty one keeps the buffer of its connection.
            self.piece = Bytes::new();
        }
    }
}

/// Appends a message to those that leave together.
pub fn put(message: &impl prost::Message, batch: &mut Vec<u8>) {
    let length = message.encoded_len();
    batch.reserve(HEAD + length);
    batch.push(0);
    // Nothing that is kept in memory as one message comes near 4 GiB.
    batch.extend_from_slice(&(length as u32).to_be_bytes());
    message.encode_raw(batch);
}

/// An answer of batches that [`put`] has made, which ends well when they end.
pub fn answer(batches: impl Stream<Item = Vec<u8>> + Send + 'static) -> Response<Body> {
    let end = stream::once(async {
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", HeaderValue::from_static("0"));
        Frame::trailers(trailers)
    });
    let frames = batches.map(|it| Frame::data(Bytes::from(it))).chain(end);
    let mut response = Response::new(Body::new(StreamBody::new(frames.map(Ok::<_, Infallible>))));
    let kind = HeaderValue::from_static("application/grpc");
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message as _;

    fn reader(sent: &[u8], piece: usize, most: usize) -> Reader {
        let pieces: Vec<_> = sent.chunks(piece).map(Bytes::copy_from_slice).collect();
        let pieces = stream::iter(pieces).map(Ok::<_, Infallible>);
        Reader::new(Body::from_stream(pieces), most)
    }

    async fn next(reader: &mut Reader) -> Result<Option<String>, Error> {
        reader.next(|it| String::decode(it).expect("a text")).await
    }

    fn batch(texts: &[String]) -> Vec<u8> {
        let mut batch = Vec::new();
        texts.iter().for_each(|it| put(it, &mut batch));
        batch
    }

    #[tokio::test]
    async fn messages_are_the_same_wherever_the_body_is_cut() {
        let texts = ["", "a", "", &"x".repeat(300), "bc", ""].map(str::to_owned);
        let sent = batch(&texts);
        for piece in 1..=sent.len() {
            let mut reader = reader(&sent, piece, 1000);
            for text in &texts {
                assert_eq!(next(&mut reader).await, Ok(Some(text.clone())), "{piece}");
                assert_eq!(reader.begun.capacity(), 0, "room is kept");
            }
            assert_eq!(next(&mut reader).await, Ok(None));
        }
    }

    #[tokio::test]
    async fn what_is_cut_off_is_no_message() {
        let sent = batch(&["whole".to_owned(), "cut".to_owned()]);
        for missing in 1..10 {
            let mut reader = reader(&sent[..sent.len() - missing], 7, 1000);
            assert_eq!(next(&mut reader).await, Ok(Some("whole".to_owned())));
            assert_eq!(next(&mut reader).await, Ok(None));
        }
    }

    #[tokio::test]
    async fn heads_are_enough_for_a_refusal() {
        for piece in [1, 5] {
            let (length, most) = (u32::MAX as usize, 1000);
            let long = next(&mut reader(&[0, 255, 255, 255, 255], piece, most)).await;
            assert_eq!(long, Err(Error::TooLong { length, most }));
            let compressed = next(&mut reader(&[1, 0, 0, 0, 0], piece, most)).await;
            assert_eq!(compressed, Err(Error::Compressed));
        }
    }

    #[tokio::test]
    async fn an_answer_ends_with_its_status() {
        let batches = [batch(&["a".to_owned()]), batch(&["b".to_owned()])];
        let body = answer(stream::iter(batches.clone())).into_body();
        let body = body.collect().await.expect("a body");
        assert_eq!(body.trailers().expect("trailers")["grpc-status"], "0");
        assert_eq!(body.to_bytes(), batches.concat());
    }
}
