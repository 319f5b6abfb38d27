//! The row of a command that its agent has not confirmed: `tepui.log.v1.Command`, kept encoded.
//!
//! Nearly every one is confirmed within milliseconds, and read by nobody until then.

use std::fmt;

use prost::{Message, encoding};
use tepui_model::{log, records::Malformed};

use crate::{encoded::fields, dirty_tracking::AnyRow};

/// Number of `sequence`; all other fields are kinds.
const SEQUENCE: u32 = 1;

/// A command for an agent; see the module's documentation.
#[derive(Clone, PartialEq, Eq)]
pub struct Command {
    /// Rises by one for each command of the agent.
    pub sequence: u64,
    // With its key.
    pub(crate) kind: Box<[u8]>,
}

impl Command {
    /// Reads the bytes of a `tepui.log.v1.Command`. What is to be done is taken as it is.
    pub(crate) fn read(bytes: &[u8]) -> Result<Command, Malformed> {
        let (mut sequence, mut kind) = (0, &[][..]);
        for field in fields(bytes) {
            let field = field?;
            match field.number {
                SEQUENCE => sequence = field.unsigned()?,
                _ => kind = field.whole,
            }
        }
        let kind = kind.into();
        Ok(Command { sequence, kind })
    }

    /// The whole message.
    pub fn decode(&self) -> log::Command {
        log::Command {
            sequence: self.sequence,
            ..log::Command::decode(&self.kind[..]).unwrap_or_default()
        }
    }
}

impl AnyRow for Command {
    fn encode_row(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        if self.sequence != 0 {
            encoding::uint64::encode(SEQUENCE, &self.sequence, &mut bytes);
        }
        bytes.extend_from_slice(&self.kind);
        bytes
    }
}

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.decode().fmt(f)
    }
}
