//! Splits agent messages that are too large for one frame into chunks, and reassembles them.
//!
//! A reregistering agent reports its entire state in one message, whose size is limited only by its
//! tasks. The state machines at both ends see only complete messages.

use bytes::Bytes;
use prost::{DecodeError, Message};
use tepui_proto::wire;
use tepui_protocol::link::{AgentMessage, Piece, agent_message::Kind};

/// Chunk size in bytes, and the largest message that is sent unsplit. It is far below the frame
/// limit ([`MAX_BODY`](crate::http::body::MAX_BODY)), so that pings can be sent between chunks.
const CHUNK_SIZE: usize = 8 << 20;

/// Maximum size of a reassembled message, equal to that of a log entry replicated between masters.
pub const MAX_MESSAGE_SIZE: u64 = 1 << 30;

/// Error in reassembling a chunked message.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The message is larger than [`MAX_MESSAGE_SIZE`].
    #[error(
        "agent message of {0} bytes exceeds the limit of {MAX_MESSAGE_SIZE} bytes; stop tasks \
         with a large `data` field, or drain the agent"
    )]
    TooLong(u64),
    /// The chunks do not add up to the declared length, as when another message starts in between,
    /// or they contain another chunk.
    #[error("inconsistent message chunks")]
    Inconsistent,
    /// The message has so many small fields that decoding it would take too much memory.
    #[error(transparent)]
    DecodedTooLarge(#[from] wire::Error),
    /// The reassembled bytes are not a valid message.
    #[error("cannot decode the reassembled message")]
    Decode(#[from] DecodeError),
}

/// Returns the frames to send for `message`: the message itself if it is small enough, otherwise
/// its chunks in order.
pub fn split(message: AgentMessage) -> Vec<AgentMessage> {
    if message.encoded_len() <= CHUNK_SIZE {
        return vec![message];
    }
    let encoded = Bytes::from(message.encode_to_vec());
    let length = encoded.len() as u64;
    let chunks = (0..encoded.len()).step_by(CHUNK_SIZE).map(|offset| {
        let content = encoded.slice(offset..encoded.len().min(offset + CHUNK_SIZE));
        AgentMessage {
            kind: Some(Kind::Piece(Piece { content, length })),
        }
    });
    chunks.collect()
}

/// Reassembles the chunked messages of one agent link.
#[derive(Debug, Default)]
pub struct ChunkAssembler {
    buffer: Vec<u8>,
}

impl ChunkAssembler {
    /// Returns whether a message has been started but not completed.
    pub fn has_partial_message(&self) -> bool {
        !self.buffer.is_empty()
    }

    /// Appends the next chunk. Returns the message if this was its last chunk.
    ///
    /// # Errors
    /// See [`Error`]. The assembler must not be used after an error.
    pub fn add(&mut self, chunk: &Piece) -> Result<Option<AgentMessage>, Error> {
        if chunk.length > MAX_MESSAGE_SIZE {
            return Err(Error::TooLong(chunk.length));
        }
        // Do not trust the declared length: allocate only for the bytes actually received.
        self.buffer.extend_from_slice(&chunk.content);
        let received = self.buffer.len() as u64;
        if received < chunk.length && !chunk.content.is_empty() {
            return Ok(None);
        }
        if received != chunk.length {
            return Err(Error::Inconsistent);
        }
        let encoded = Bytes::from(std::mem::take(&mut self.buffer));
        tepui_protocol::check_decoded_size::<AgentMessage>(&encoded)?;
        match AgentMessage::decode(encoded)? {
            AgentMessage {
                kind: Some(Kind::Piece(_)),
            } => Err(Error::Inconsistent),
            message => Ok(Some(message)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_protocol::link::{AgentTask, Register};

    fn register(bytes: usize) -> AgentMessage {
        let task = AgentTask {
            task_info_payload: vec![7; bytes].into(),
            ..AgentTask::default()
        };
        AgentMessage {
            kind: Some(Kind::Register(Box::new(Register {
                tasks: vec![task; 3],
                ..Register::default()
            }))),
        }
    }

    fn reassemble(frames: Vec<AgentMessage>) -> Result<Option<AgentMessage>, Error> {
        let mut assembler = ChunkAssembler::default();
        let mut last = None;
        for frame in frames {
            assert!(last.is_none(), "unexpected frame after the last chunk");
            let Some(Kind::Piece(chunk)) = &frame.kind else {
                return Ok(Some(frame));
            };
            assert!(frame.encoded_len() < crate::http::body::MAX_BODY);
            last = assembler.add(chunk)?;
        }
        assert!(!assembler.has_partial_message());
        Ok(last)
    }

    #[test]
    fn rejects_message_with_excessive_decoded_size() {
        // A Register message with 2^20 empty resources.
        let resources = [0x3a, 0x00].repeat(1 << 20);
        let content = [&b"\x0a\x80\x80\x80\x01"[..], &resources].concat();
        let chunk = Piece {
            length: content.len() as u64,
            content: content.into(),
        };
        let result = ChunkAssembler::default().add(&chunk);
        assert!(
            matches!(result, Err(Error::DecodedTooLarge(_))),
            "{result:?}"
        );
    }

    #[test]
    fn oversized_message_round_trips_in_chunks() {
        for (bytes, expected_frames) in [(10, 1), (CHUNK_SIZE / 3, 2), (CHUNK_SIZE, 4)] {
            let message = register(bytes);
            let chunks = split(message.clone());
            assert_eq!(chunks.len(), expected_frames);
            assert_eq!(reassemble(chunks).unwrap(), Some(message));
        }
    }

    #[test]
    fn rejects_invalid_chunks() {
        let chunk = |content: &[u8], length| Piece {
            content: Bytes::copy_from_slice(content),
            length,
        };
        let add = |it| ChunkAssembler::default().add(&it).unwrap_err().to_string();
        assert!(add(chunk(b"a", MAX_MESSAGE_SIZE + 1)).contains("limit of 1073741824"));
        assert!(add(chunk(b"abc", 2)).contains("inconsistent"));
        assert!(add(chunk(b"", 2)).contains("inconsistent"));
        assert!(add(chunk(b"\xff", 1)).contains("cannot decode"));
        let inner = AgentMessage {
            kind: Some(Kind::Piece(chunk(b"a", 1))),
        };
        let inner = inner.encode_to_vec();
        assert!(add(chunk(&inner, inner.len() as u64)).contains("inconsistent"));
    }
}
