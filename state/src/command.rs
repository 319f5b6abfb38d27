//! The record of a command that its agent has not confirmed: a `tepui.log.v1.Command`, kept
//! encoded.
//!
//! Nearly every command is confirmed within milliseconds and is never read in the meantime.

use std::fmt;

use prost::{Message, encoding};
use tepui_model::{log, records::Malformed};

use crate::{dirty_tracking::AnyRecord, encoded::parse_fields};

/// Field number of `sequence`. All other fields are variants of the `kind` oneof.
const SEQUENCE_FIELD: u32 = 1;

/// The replicated record of a pending command for an agent.
#[derive(Clone, PartialEq, Eq)]
pub struct CommandRecord {
    /// Increases by one with each command for the agent.
    pub sequence: u64,
    // The encoded `kind` field, including its protobuf tag.
    pub(crate) kind: Box<[u8]>,
}

impl CommandRecord {
    /// Parses an encoded `tepui.log.v1.Command`. The `kind` field is copied without validation.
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

    /// Decodes the full protobuf message.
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
