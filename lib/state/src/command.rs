//! The record of a command that its agent has not confirmed: a `tepui.log.v1.Command`, kept
//! encoded.
//!
//! Nearly every command is confirmed within milliseconds and is never read in the meantime.

use std::fmt;

use prost::{Message, encoding};
use tepui_model::records::Malformed;
use tepui_protocol::log;

use crate::{dirty_tracking::AnyRecord, encoded::parse_fields};

/// Field number of `sequence`. All other fields are variants of the `kind` oneof.
const SEQUENCE_FIELD: u32 = 1;

/// Stands for `RunTask.executor_runs` at cluster version 1, as a prefix of `executor_info_payload`.
/// Older masters store a payload unchanged, so all state hashes agree. Older decoders skip the
/// prefix as an unknown field: it has the highest field number, with the value 1.
const EXECUTOR_RUNS_MARK: [u8; 6] = [0xf8, 0xff, 0xff, 0xff, 0x0f, 1];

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
        let mut command = log::Command {
            sequence: self.sequence,
            ..log::Command::decode(&self.kind[..]).unwrap_or_default()
        };
        if let Some(run) = first_launch(&mut command)
            && run.executor_info_payload.starts_with(&EXECUTOR_RUNS_MARK)
        {
            run.executor_runs = true;
            run.executor_info_payload = run.executor_info_payload.slice(EXECUTOR_RUNS_MARK.len()..);
        }
        command
    }
}

/// Copies `executor_runs` into a form that cluster version 1 can store, and that
/// [`CommandRecord::decode`] reads back. Without it, a resent launch would restart an executor
/// that the master has recorded as exited.
pub(crate) fn mark_executor_runs(command: &mut log::Command) {
    if let Some(run) = first_launch(command)
        && run.executor_runs
        && !run.executor_info_payload.is_empty()
    {
        let marked = [&EXECUTOR_RUNS_MARK[..], &run.executor_info_payload].concat();
        run.executor_info_payload = marked.into();
    }
}

/// Returns the task that carries the executor, if the command is a launch.
fn first_launch(command: &mut log::Command) -> Option<&mut log::RunTask> {
    match command.kind.as_mut()? {
        log::command::Kind::RunTask(run) => Some(run),
        log::command::Kind::RunTaskGroup(group) => group.tasks.first_mut(),
        _ => None,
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
