//! gRPC length-prefix framing without per-stream buffers, for thousands of mostly idle streams.
//!
//! The gRPC library keeps two buffers per stream, each as large as the biggest burst so far: 40 KB
//! for an agent that was sent forty tasks. This module decodes a message directly from the body
//! chunk that contains it, and encodes into a buffer that is sent with the message. A stream holds
//! no memory between messages.
//!
//! The wire format is unchanged (gRPC over HTTP/2, "Length-Prefixed-Message").

use crate::http::grpc_limits::PREFIX_LEN;
use axum::body::Body;
use bytes::{Buf, Bytes};
use futures_util::{Stream, StreamExt, stream};
use http::{HeaderMap, HeaderValue, Response, header};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use std::convert::Infallible;

/// A framing error that ends the stream. Resending the same data would fail again.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum FramingError {
    /// The message is compressed, although compression was never negotiated.
    #[error("compressed messages are not supported")]
    Compressed,
    /// The length prefix exceeds the limit. Detected before any of the message is buffered.
    #[error("message of {length} bytes exceeds the limit of {limit}")]
    TooLong {
        /// The length from the prefix.
        length: usize,
        /// The reader's maximum message size.
        limit: usize,
    },
}

/// Reads length-prefixed gRPC messages from a body.
#[derive(Debug)]
pub struct MessageReader {
    body: Body,
    max_len: usize,
    /// Received bytes that have not been parsed yet.
    chunk: Bytes,
    /// An incomplete message from earlier chunks, including its prefix.
    partial: Vec<u8>,
}

impl MessageReader {
    /// Creates a reader for messages of at most the given number of bytes.
    pub fn new(body: Body, most: usize) -> MessageReader {
        MessageReader {
            body,
            max_len: most,
            chunk: Bytes::new(),
            partial: Vec::new(),
        }
    }

    /// Reads the next message and returns the result of `decode`. Returns `None` if the stream ends
    /// or fails, even in the middle of a message. Cancel safe.
    ///
    /// # Errors
    /// See [`FramingError`].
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

    /// Like [`Self::next`], but skips empty messages, which are the heartbeats of an [agent
    /// link](crate::links).
    ///
    /// # Errors
    /// See [`FramingError`].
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

    /// Returns the end offset of the message at the start of `bytes`, or `None` if its prefix is
    /// incomplete.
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
            // Even an empty slice keeps the connection's read buffer alive.
            self.chunk = Bytes::new();
        }
    }
}

/// Appends a length-prefixed message to an outgoing batch.
pub fn append_message(message: &impl prost::Message, batch: &mut Vec<u8>) {
    let length = message.encoded_len();
    batch.reserve(PREFIX_LEN + length);
    batch.push(0);
    // No single in-memory message comes near 4 GiB.
    batch.extend_from_slice(&(length as u32).to_be_bytes());
    message.encode_raw(batch);
}

/// Returns a gRPC response that streams batches built by [`append_message`] and then ends with
/// status OK.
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
