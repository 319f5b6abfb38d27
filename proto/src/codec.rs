//! How messages of our gRPC services travel: as protobuf, with small buffers.

use crate::{decoded_size, descriptor::registry};
use bytes::Buf;
use std::marker::PhantomData;
use tonic::{
    Status,
    codec::{BufferSettings, Codec, DecodeBuf, Decoder},
};
use tonic_prost::ProstEncoder;

/// Bytes that a buffer begins with, and grows by at least. Most streams say little, and nothing for
/// most of the time; the library would give each twice 8 KiB.
const INITIAL_BUFFER_SIZE: usize = 256;
/// Encoded bytes that are handed on at once at most, as with the library's own settings.
const YIELD_THRESHOLD: usize = 32 * 1024;

/// Encodes `T` and decodes `U`.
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

/// What masters and agents are told has to keep to its bounds; what they tell may be large.
fn check_request_size<U: prost::Name>(bytes: &[u8]) -> Result<(), Status> {
    let is_request = matches!(U::NAME, "Call" | "AgentMessage" | "CommitRequest");
    if !is_request || bytes.len() < decoded_size::UNCHECKED_LEN {
        return Ok(());
    }
    let message = registry().message(&U::full_name());
    let result = message.map_or(Ok(()), |it| decoded_size::check(it, bytes));
    result.map_err(|error| Status::invalid_argument(error.to_string()))
}

/// Decodes a message as [`Copying`] does, for who has found its bytes himself.
///
/// # Errors
/// They are no such message, or it would take too much memory.
pub fn decode<U: prost::Message + prost::Name + Default>(bytes: &[u8]) -> Result<U, Status> {
    check_request_size::<U>(bytes)?;
    // What the library's own decoder answers.
    U::decode(bytes).map_err(|error| Status::internal(error.to_string()))
}

/// Decodes `U` so that nothing of it refers to the buffer of its stream: a payload of a few bytes
/// that is kept would keep all of the buffer, and the stream would need another one.
#[derive(Debug, Clone, Copy)]
pub struct Copying<U>(PhantomData<U>);

impl<U: prost::Message + prost::Name + Default> Decoder for Copying<U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, source: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        let length = source.remaining();
        // The whole message in one piece, as the library receives it; one that came in several is copied.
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
