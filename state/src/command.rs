//! The row of a command that its agent has not confirmed: `tepui.log.v1.Command`, kept encoded.
//!
//! Nearly every one is confirmed within milliseconds, and read by nobody until then.

use std::fmt;

use prost::{Message, encoding};
use tepui_model::{log, records::Malformed};

use crate::{dirty_tracking::AnyRecord, encoded::parse_fields};

/// Number of `sequence`; all other fields are kinds.
const SEQUENCE_FIELD: u32 = 1;

/// A command for an agent; see the module's documentation.
#[derive(Clone, PartialEq, Eq)]
pub struct CommandRecord {
    /// Rises by one for each command of the agent.
    pub sequence: u64,
    // With its key.
    pub(crate) kind: Box<[u8]>,
}

impl CommandRecord {
    /// Reads the bytes of a `tepui.log.v1.Command`. What is to be done is taken as it is.
    pub(crate) fn parse(bytes: &[u8]) -> Result<CommandRecord, Malformed> {
        let (mut sequence, mut kind) = (0, &[][..]);
        for field in parse_fields(bytes) {
            let field = field?;
            match field.number {
                SEQUENCE_FIELD => sequence = field.uint64()?,
                _ => kind = field.encoded,
            }
        }
        let kind = kind.into();
        Ok(CommandRecord { sequence, kind })
    }

    /// The whole message.
    pub fn decode(&self) -> log::Command {
        log::Command {
            sequence: self.sequence,
            ..log::Command::decode(&self.kind[..]).unwrap_or_default()
        }
    }
}

impl AnyRecord for CommandRecord {
    fn encode_record(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        if self.sequence != 0 {
            encoding::uint64::encode(SEQUENCE_FIELD, &self.sequence, &mut bytes);
        }
        bytes.extend_from_slice(&self.kind);
        bytes
    }
}

impl fmt::Debug for CommandRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.decode().fmt(f)
    }
}
