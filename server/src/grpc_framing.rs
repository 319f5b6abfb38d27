//! Messages of gRPC on streams of which there are thousands, most of them silent.
//!
//! The library keeps two buffers for each stream, as large as the most that ever went through at once: 40 KB for
//! an agent that was given forty tasks. Here a message is read from the piece of the body that it came in, and
//! what leaves is written into memory that goes with it. Between two messages a stream holds nothing.
//!
//! On the wire nothing differs (gRPC over HTTP/2, "Length-Prefixed-Message").

use crate::grpc_limits::PREFIX_LEN;
use axum::body::Body;
use bytes::{Buf, Bytes};
use futures_util::{Stream, StreamExt, stream};
use http::{HeaderMap, HeaderValue, Response, header};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use std::convert::Infallible;

/// Why a stream cannot be read on. It would be the same if it were sent again.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum FramingError {
    /// Nobody has offered that.
    #[error("compressed messages are not supported")]
    Compressed,
    /// Told by its head, before any of it is kept.
    #[error("message of {length} bytes exceeds the limit of {limit}")]
    TooLong {
        /// As announced.
        length: usize,
        /// What the reader takes.
        limit: usize,
    },
}

/// The messages of a request.
#[derive(Debug)]
pub struct MessageReader {
    body: Body,
    max_len: usize,
    /// What has come and was not looked at.
    chunk: Bytes,
    /// A message that began in an earlier piece, with its head.
    partial: Vec<u8>,
}

impl MessageReader {
    /// For messages of at most so many bytes.
    pub fn new(body: Body, most: usize) -> MessageReader {
        MessageReader {
            body,
            max_len: most,
            chunk: Bytes::new(),
            partial: Vec::new(),
        }
    }

    /// What `read` makes of the next message; nothing when the stream has ended or broken, also within one. Nothing
    /// is lost when the future is dropped.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn next<T>(
        &mut self,
        decode: impl FnOnce(&[u8]) -> T,
    ) -> Result<Option<T>, FramingError> {
        loop {
            if self.partial.is_empty()
                && let Some(end) = self.message_end(&self.chunk)?
                && let Some(message) = self.chunk.get(PREFIX_LEN..end)
            {
                let message = decode(message);
                self.consume(end);
                return Ok(Some(message));
            }
            while !self.chunk.is_empty() {
                let missing_len =
                    self.message_end(&self.partial)?.unwrap_or(PREFIX_LEN) - self.partial.len();
                let copied = missing_len.min(self.chunk.len());
                self.partial.extend_from_slice(&self.chunk[..copied]);
                self.consume(copied);
                if self.message_end(&self.partial)? == Some(self.partial.len()) {
                    return Ok(Some(decode(
                        &std::mem::take(&mut self.partial)[PREFIX_LEN..],
                    )));
                }
            }
            let Some(Ok(frame)) = self.body.frame().await else {
                return Ok(None);
            };
            self.chunk = frame.into_data().unwrap_or_default();
        }
    }

    /// The same for the next one that is not empty: by those an end of a [link](crate::links) says that it is there.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn next_non_empty<T>(
        &mut self,
        decode: impl Fn(&[u8]) -> T,
    ) -> Result<Option<T>, FramingError> {
        loop {
            match self.next(|it| (!it.is_empty()).then(|| decode(it))).await? {
                Some(None) => {}
                message => return Ok(message.flatten()),
            }
        }
    }

    /// Where the message ends that these bytes begin with, once its head is there.
    fn message_end(&self, bytes: &[u8]) -> Result<Option<usize>, FramingError> {
        let Some([is_compressed, length @ ..]) = bytes.first_chunk::<PREFIX_LEN>() else {
            return Ok(None);
        };
        let (length, max_len) = (u32::from_be_bytes(*length) as usize, self.max_len);
        match is_compressed {
            0 if length <= max_len => Ok(Some(PREFIX_LEN + length)),
            0 => Err(FramingError::TooLong {
                length,
                limit: max_len,
            }),
            _ => Err(FramingError::Compressed),
        }
    }

    fn consume(&mut self, bytes: usize) {
        self.chunk.advance(bytes);
        if self.chunk.is_empty() {
            // Even an empty one keeps the buffer of its connection.
            self.chunk = Bytes::new();
        }
    }
}

/// Appends a message to those that leave together.
pub fn append_message(message: &impl prost::Message, batch: &mut Vec<u8>) {
    let length = message.encoded_len();
    batch.reserve(PREFIX_LEN + length);
    batch.push(0);
    // Nothing that is kept in memory as one message comes near 4 GiB.
    batch.extend_from_slice(&(length as u32).to_be_bytes());
    message.encode_raw(batch);
}

/// An answer of batches that [`put`] has made, which ends well when they end.
pub fn streaming_response(batches: impl Stream<Item = Vec<u8>> + Send + 'static) -> Response<Body> {
    let end = stream::once(async {
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", HeaderValue::from_static("0"));
        Frame::trailers(trailers)
    });
    let frames = batches.map(|it| Frame::data(Bytes::from(it))).chain(end);
    let mut response = Response::new(Body::new(StreamBody::new(frames.map(Ok::<_, Infallible>))));
    let content_type = HeaderValue::from_static("application/grpc");
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, content_type);
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message as _;

    fn chunked_reader(encoded: &[u8], chunk_size: usize, max_len: usize) -> MessageReader {
        let chunks: Vec<_> = encoded
            .chunks(chunk_size)
            .map(Bytes::copy_from_slice)
            .collect();
        let chunks = stream::iter(chunks).map(Ok::<_, Infallible>);
        MessageReader::new(Body::from_stream(chunks), max_len)
    }

    async fn next_string(reader: &mut MessageReader) -> Result<Option<String>, FramingError> {
        reader
            .next(|it| String::decode(it).expect("valid string message"))
            .await
    }

    fn batch(strings: &[String]) -> Vec<u8> {
        let mut batch = Vec::new();
        strings.iter().for_each(|it| append_message(it, &mut batch));
        batch
    }

    #[tokio::test]
    async fn decoding_is_independent_of_chunk_boundaries() {
        let strings = ["", "a", "", &"x".repeat(300), "bc", ""].map(str::to_owned);
        let encoded = batch(&strings);
        for chunk_size in 1..=encoded.len() {
            let mut reader = chunked_reader(&encoded, chunk_size, 1000);
            for text in &strings {
                assert_eq!(
                    next_string(&mut reader).await,
                    Ok(Some(text.clone())),
                    "{chunk_size}"
                );
                assert_eq!(reader.partial.capacity(), 0, "buffer was not freed");
            }
            assert_eq!(next_string(&mut reader).await, Ok(None));
        }
    }

    #[tokio::test]
    async fn truncated_message_is_discarded() {
        let encoded = batch(&["whole".to_owned(), "cut".to_owned()]);
        for missing in 1..10 {
            let mut reader = chunked_reader(&encoded[..encoded.len() - missing], 7, 1000);
            assert_eq!(next_string(&mut reader).await, Ok(Some("whole".to_owned())));
            assert_eq!(next_string(&mut reader).await, Ok(None));
        }
    }

    #[tokio::test]
    async fn invalid_message_is_rejected_from_its_prefix() {
        for chunk_size in [1, 5] {
            let (length, max_len) = (u32::MAX as usize, 1000);
            let long = next_string(&mut chunked_reader(
                &[0, 255, 255, 255, 255],
                chunk_size,
                max_len,
            ))
            .await;
            assert_eq!(
                long,
                Err(FramingError::TooLong {
                    length,
                    limit: max_len
                })
            );
            let compressed =
                next_string(&mut chunked_reader(&[1, 0, 0, 0, 0], chunk_size, max_len)).await;
            assert_eq!(compressed, Err(FramingError::Compressed));
        }
    }

    #[tokio::test]
    async fn response_ends_with_grpc_status_trailer() {
        let batches = [batch(&["a".to_owned()]), batch(&["b".to_owned()])];
        let body = streaming_response(stream::iter(batches.clone())).into_body();
        let body = body.collect().await.expect("readable body");
        assert_eq!(body.trailers().expect("trailers")["grpc-status"], "0");
        assert_eq!(body.to_bytes(), batches.concat());
    }
}
