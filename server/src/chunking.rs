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
const PIECE: usize = 8 << 20;

/// The longest message that is put together: as long as the longest entry that masters take over
/// from each other.
pub const LONGEST: u64 = 1 << 30;

/// Why pieces make no message.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// It is longer than [`LONGEST`].
    #[error(
        "a message of {0} bytes: the agent may say at most {LONGEST}; end tasks with much `data`, \
         or drain the agent"
    )]
    TooLong(u64),
    /// Another message began in the middle, or there are more bytes than were announced.
    #[error("the pieces of a message do not fit together")]
    Mixed,
    /// It has many small parts, each of which takes much memory.
    #[error(transparent)]
    Large(#[from] wire::Error),
    /// The bytes are none.
    #[error("the pieces are no message")]
    Decode(#[from] DecodeError),
}

/// The frames that carry a message: itself, or its pieces in order.
pub fn cut(message: AgentMessage) -> Vec<AgentMessage> {
    if message.encoded_len() <= PIECE {
        return vec![message];
    }
    let whole = Bytes::from(message.encode_to_vec());
    let length = whole.len() as u64;
    let pieces = (0..whole.len()).step_by(PIECE).map(|from| {
        let content = whole.slice(from..whole.len().min(from + PIECE));
        AgentMessage {
            kind: Some(Kind::Piece(Piece { content, length })),
        }
    });
    pieces.collect()
}

/// Puts the messages of one link together again.
#[derive(Debug, Default)]
pub struct Pieces {
    content: Vec<u8>,
}

impl Pieces {
    /// Whether a message has begun and is not whole yet.
    pub fn is_open(&self) -> bool {
        !self.content.is_empty()
    }

    /// Takes the next piece; the message, when it was the last one of it.
    ///
    /// # Errors
    /// See [`Error`]. No further piece can be taken then.
    pub fn add(&mut self, piece: &Piece) -> Result<Option<AgentMessage>, Error> {
        if piece.length > LONGEST {
            return Err(Error::TooLong(piece.length));
        }
        // What was announced is not believed: memory grows with what has come.
        self.content.extend_from_slice(&piece.content);
        let so_far = self.content.len() as u64;
        if so_far < piece.length && !piece.content.is_empty() {
            return Ok(None);
        }
        if so_far != piece.length {
            return Err(Error::Mixed);
        }
        let whole = Bytes::from(std::mem::take(&mut self.content));
        wire::check_weight::<AgentMessage>(&whole)?;
        match AgentMessage::decode(whole)? {
            AgentMessage {
                kind: Some(Kind::Piece(_)),
            } => Err(Error::Mixed),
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

    fn join(frames: Vec<AgentMessage>) -> Result<Option<AgentMessage>, Error> {
        let mut pieces = Pieces::default();
        let mut last = None;
        for frame in frames {
            assert!(last.is_none(), "nothing comes behind the last piece");
            let Some(Kind::Piece(piece)) = &frame.kind else {
                return Ok(Some(frame));
            };
            assert!(frame.encoded_len() < crate::body::MAX_BODY);
            last = pieces.add(piece)?;
        }
        assert!(!pieces.is_open());
        Ok(last)
    }

    #[test]
    fn many_empty_parts_are_no_message() {
        // Register, with as many empty resources.
        let parts = [0x3a, 0x00].repeat(1 << 20);
        let content = [&b"\x0a\x80\x80\x80\x01"[..], &parts].concat();
        let piece = Piece {
            length: content.len() as u64,
            content: content.into(),
        };
        let refused = Pieces::default().add(&piece);
        assert!(matches!(refused, Err(Error::Large(_))), "{refused:?}");
    }

    #[test]
    fn what_is_too_long_for_a_frame_arrives_all_the_same() {
        for (bytes, frames) in [(10, 1), (PIECE / 3, 2), (PIECE, 4)] {
            let message = register(bytes);
            let cut = cut(message.clone());
            assert_eq!(cut.len(), frames);
            assert_eq!(join(cut).unwrap(), Some(message));
        }
    }

    #[test]
    fn pieces_that_lie_are_refused() {
        let piece = |content: &[u8], length| Piece {
            content: Bytes::copy_from_slice(content),
            length,
        };
        let add = |it| Pieces::default().add(&it).unwrap_err().to_string();
        assert!(add(piece(b"a", LONGEST + 1)).contains("at most 1073741824"));
        assert!(add(piece(b"abc", 2)).contains("fit together"));
        assert!(add(piece(b"", 2)).contains("fit together"));
        assert!(add(piece(b"\xff", 1)).contains("no message"));
        let inner = AgentMessage {
            kind: Some(Kind::Piece(piece(b"a", 1))),
        };
        let inner = inner.encode_to_vec();
        assert!(add(piece(&inner, inner.len() as u64)).contains("fit together"));
    }
}
