//! The protobuf codec of Tepui's gRPC services, tuned for small buffers.

use crate::{
    decoded_size,
    descriptor::{Registry, registry},
};
use bytes::Buf;
use std::marker::PhantomData;
use tonic::{
    Status,
    codec::{BufferSettings, Codec, DecodeBuf, Decoder},
};
use tonic_prost::ProstEncoder;

/// Initial size and minimum growth of a buffer, in bytes. Most streams carry small messages and are
/// usually idle; tonic's default would give each two 8 KiB buffers.
const INITIAL_BUFFER_SIZE: usize = 256;
/// Number of buffered bytes at which the encoder yields a chunk. Same as tonic's default.
const YIELD_THRESHOLD: usize = 32 * 1024;

/// A gRPC codec with small initial buffers that encodes `T` and decodes `U`.
#[derive(Debug, Clone)]
pub struct SmallBuffers<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for SmallBuffers<T, U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T, U> Codec for SmallBuffers<T, U>
where
    T: prost::Message + Send + 'static,
    U: prost::Message + prost::Name + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = Copying<U>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::new(BufferSettings::new(INITIAL_BUFFER_SIZE, YIELD_THRESHOLD))
    }

    fn decoder(&mut self) -> Self::Decoder {
        Copying(PhantomData)
    }
}

/// Enforces the decoded size limit on messages that masters and agents receive. Their responses may
/// be larger.
fn check_request_size<U: prost::Name>(registry: &Registry, bytes: &[u8]) -> Result<(), Status> {
    let is_request = matches!(U::NAME, "Call" | "AgentMessage" | "CommitRequest");
    if !is_request || bytes.len() < decoded_size::UNCHECKED_LEN {
        return Ok(());
    }
    let message = registry.message(&U::full_name());
    let result = message.map_or(Ok(()), |it| decoded_size::check(registry, it, bytes));
    result.map_err(|error| Status::invalid_argument(error.to_string()))
}

/// Decodes a message like [`Copying`], for callers that do their own framing.
///
/// # Errors
/// Fails if the bytes are not a valid `U` or would take too much memory once decoded.
pub fn decode<U: prost::Message + prost::Name + Default>(bytes: &[u8]) -> Result<U, Status> {
    decode_in(registry(), bytes)
}

/// Like [`decode`], for a message of another descriptor set.
///
/// # Errors
/// Fails if the bytes are not a valid `U` or would take too much memory once decoded.
pub fn decode_in<U: prost::Message + prost::Name + Default>(
    registry: &Registry,
    bytes: &[u8],
) -> Result<U, Status> {
    check_request_size::<U>(registry, bytes)?;
    // Use the same status code as tonic's decoder.
    U::decode(bytes).map_err(|error| Status::internal(error.to_string()))
}

/// A decoder that copies `U` out of the stream's buffer. Otherwise a retained payload of a few
/// bytes would keep the whole buffer alive, and the stream would have to allocate another.
#[derive(Debug, Clone, Copy)]
pub struct Copying<U>(PhantomData<U>);

impl<U: prost::Message + prost::Name + Default> Decoder for Copying<U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, source: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        let length = source.remaining();
        // Tonic normally provides the message in one chunk. If there are several, join them in a
        // copy.
        let decoded = match source.chunk() {
            chunk if chunk.len() == length => {
                let decoded = decode(chunk);
                source.advance(length);
                decoded
            }
            _ => decode(&source.copy_to_bytes(length)),
        };
        decoded.map(Some)
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(INITIAL_BUFFER_SIZE, YIELD_THRESHOLD)
    }
}
