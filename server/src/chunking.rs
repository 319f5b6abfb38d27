//! What an agent has to say in one message, however long that is: a frame is bounded, and what is
//! longer travels in pieces.
//!
//! An agent that comes back says everything that it has at once, and what it has is bounded by
//! nothing but its tasks. The machines at both ends know whole messages alone.

use bytes::Bytes;
use prost::{DecodeError, Message};
use tepui_proto::{
    tepui::agent::v1::{AgentMessage, Piece, agent_message::Kind},
    wire,
};

/// Bytes of one piece, and the longest message that travels whole. Far below what a frame may
/// have ([`MAX_BODY`](crate::body::MAX_BODY)), so that pings get through in between.
const CHUNK_SIZE: usize = 8 << 20;

/// The longest message that is put together: as long as the longest entry that masters take over
/// from each other.
pub const MAX_MESSAGE_SIZE: u64 = 1 << 30;

/// Why pieces make no message.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// It is longer than [`LONGEST`].
    #[error(
        "agent message of {0} bytes exceeds the limit of {MAX_MESSAGE_SIZE} bytes; stop tasks \
         with a large `data` field, or drain the agent"
    )]
    TooLong(u64),
    /// Another message began in the middle, or there are more bytes than were announced.
    #[error("inconsistent message chunks")]
    Inconsistent,
    /// It has many small parts, each of which takes much memory.
    #[error(transparent)]
    DecodedTooLarge(#[from] wire::Error),
    /// The bytes are none.
    #[error("cannot decode the reassembled message")]
    Decode(#[from] DecodeError),
}

/// The frames that carry a message: itself, or its pieces in order.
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

/// Puts the messages of one link together again.
#[derive(Debug, Default)]
pub struct ChunkAssembler {
    buffer: Vec<u8>,
}

impl ChunkAssembler {
    /// Whether a message has begun and is not whole yet.
    pub fn has_partial_message(&self) -> bool {
        !self.buffer.is_empty()
    }

    /// Takes the next piece; the message, when it was the last one of it.
    ///
    /// # Errors
    /// See [`Error`]. No further piece can be taken then.
    pub fn add(&mut self, chunk: &Piece) -> Result<Option<AgentMessage>, Error> {
        if chunk.length > MAX_MESSAGE_SIZE {
            return Err(Error::TooLong(chunk.length));
        }
        // What was announced is not believed: memory grows with what has come.
        self.buffer.extend_from_slice(&chunk.content);
        let received = self.buffer.len() as u64;
        if received < chunk.length && !chunk.content.is_empty() {
            return Ok(None);
        }
        if received != chunk.length {
            return Err(Error::Inconsistent);
        }
        let encoded = Bytes::from(std::mem::take(&mut self.buffer));
        wire::check_decoded_size::<AgentMessage>(&encoded)?;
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
    use tepui_proto::tepui::agent::v1::{AgentTask, Register};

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
            assert!(frame.encoded_len() < crate::body::MAX_BODY);
            last = assembler.add(chunk)?;
        }
        assert!(!assembler.has_partial_message());
        Ok(last)
    }

    #[test]
    fn rejects_message_with_excessive_decoded_size() {
        // Register, with as many empty resources.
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
