//! Zero-copy parsing of log entries and operations.
//!
//! Nearly all of the log is task lifecycle: five kinds of operation, and seven operations for a
//! short task. Decoding those takes about sixty allocations on every replica, which are then
//! discarded or re-encoded for a record. These five kinds are therefore only split into their
//! fields ([`HotOperation`]). All others are decoded.

use prost::{
    Message,
    encoding::{self, WireType, encode_key, encode_varint, encoded_len_varint, key_len},
};
use tepui_model::records::{Malformed, Raw, Records};
use tepui_protocol::log;

use crate::{apply::ApplyError, task::TaskStatusView};

/// Field number of `operations` in `tepui.log.v1.Entry`.
const OPERATIONS_FIELD: u32 = 3;

/// Field numbers of the hot-path variants of `tepui.log.v1.Operation`.
const CONFIRM_COMMANDS: u32 = 17;
const LAUNCH_TASK: u32 = 30;
const UPDATE_TASK: u32 = 31;
const ACKNOWLEDGE_TASK: u32 = 32;
const REMOVE_TASK: u32 = 33;

/// Maximum size of a protobuf tag plus a length prefix.
const MAX_FIELD_HEADER_BYTES: usize = 12;

/// A log entry whose operations are still encoded.
#[derive(Debug)]
pub struct EncodedEntry<'a> {
    /// All fields of the entry except the operations.
    pub header: log::Entry,
    bytes: &'a [u8],
}

impl<'a> EncodedEntry<'a> {
    /// Parses a `tepui.log.v1.Entry` as [`crate::decompress_entry`] returns it. The operations are
    /// parsed later, when they are applied.
    ///
    /// # Errors
    /// [`ApplyError::Malformed`] if the bytes are not a valid entry.
    pub fn parse(bytes: &'a [u8]) -> Result<EncodedEntry<'a>, ApplyError> {
        let mut header = log::Entry::default();
        for field in parse_fields(bytes) {
            let field = field?;
            if field.number == OPERATIONS_FIELD {
                field.bytes()?;
            } else {
                header.merge(field.encoded)?;
            }
        }
        Ok(EncodedEntry { header, bytes })
    }

    /// Returns each encoded `tepui.log.v1.Operation`, in order.
    pub(crate) fn operations(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        repeated_values(self.bytes, OPERATIONS_FIELD)
    }
}

/// Appends an operation to an encoded entry. Returns the operation's bytes, without tag and length
/// prefix.
pub(crate) fn append_operation<'a>(operation: &log::Operation, entry: &'a mut Vec<u8>) -> &'a [u8] {
    let length = operation.encoded_len();
    entry.reserve(MAX_FIELD_HEADER_BYTES + length);
    encode_field_header(OPERATIONS_FIELD, length, entry);
    let start = entry.len();
    operation.encode_raw(entry);
    &entry[start..]
}

/// A hot-path operation, of which there are thousands per second. The fields mirror its message in
/// `tepui.log.v1`; embedded records stay encoded.
#[derive(Debug)]
pub(crate) enum HotOperation<'a> {
    Launch(LaunchTaskView<'a>),
    Update(UpdateTaskView<'a>),
    Acknowledge {
        task: TaskIdsView<'a>,
        uuid: &'a [u8],
    },
    Remove(TaskIdsView<'a>),
    Confirm {
        agent_id: &'a str,
        up_to: u64,
    },
}

/// A borrowed view of a `tepui.log.v1.LaunchTask`.
#[derive(Debug, Default)]
pub(crate) struct LaunchTaskView<'a> {
    pub(crate) task: Option<&'a [u8]>,
    pub(crate) executor: Option<&'a [u8]>,
    pub(crate) command: Option<&'a [u8]>,
}

/// A borrowed view of a `tepui.log.v1.UpdateTask`.
#[derive(Debug, Default)]
pub(crate) struct UpdateTaskView<'a> {
    pub(crate) task: TaskIdsView<'a>,
    pub(crate) status: Option<TaskStatusView<'a>>,
    pub(crate) latest_state: Option<i32>,
    pub(crate) unreachable: bool,
}

/// The ids of the task that an operation refers to: fields 1 and 2 of the operation.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TaskIdsView<'a> {
    pub(crate) framework_id: &'a str,
    pub(crate) task_id: &'a str,
}

impl<'a> HotOperation<'a> {
    /// Parses an encoded `tepui.log.v1.Operation`. Returns `None` if it is not a hot-path
    /// operation.
    pub(crate) fn parse(operation: &'a [u8]) -> Result<Option<HotOperation<'a>>, Malformed> {
        let Some(kind) = parse_fields(operation).last().transpose()? else {
            return Ok(None);
        };
        Ok(Some(match kind.number {
            LAUNCH_TASK => HotOperation::Launch(LaunchTaskView::parse(kind.bytes()?)?),
            UPDATE_TASK => HotOperation::Update(UpdateTaskView::parse(kind.bytes()?)?),
            ACKNOWLEDGE_TASK => {
                let mut uuid = &[][..];
                let task = TaskIdsView::parse(kind.bytes()?, |field| {
                    if field.number == 3 {
                        uuid = field.bytes()?;
                    }
                    Ok(())
                })?;
                HotOperation::Acknowledge { task, uuid }
            }
            REMOVE_TASK => HotOperation::Remove(TaskIdsView::parse(kind.bytes()?, |_| Ok(()))?),
            CONFIRM_COMMANDS => {
                let (mut agent_id, mut up_to) = ("", 0);
                for field in parse_fields(kind.bytes()?) {
                    let field = field?;
                    match field.number {
                        1 => agent_id = field.string()?,
                        2 => up_to = field.uint64()?,
                        _ => {}
                    }
                }
                HotOperation::Confirm { agent_id, up_to }
            }
            _ => return Ok(None),
        }))
    }
}

impl<'a> LaunchTaskView<'a> {
    fn parse(bytes: &'a [u8]) -> Result<LaunchTaskView<'a>, Malformed> {
        let mut launch = LaunchTaskView::default();
        for field in parse_fields(bytes) {
            let field = field?;
            match field.number {
                1 => launch.task = Some(field.bytes()?),
                2 => launch.executor = Some(field.bytes()?),
                3 => launch.command = Some(field.bytes()?),
                _ => {}
            }
        }
        Ok(launch)
    }
}

impl<'a> UpdateTaskView<'a> {
    fn parse(bytes: &'a [u8]) -> Result<UpdateTaskView<'a>, Malformed> {
        let mut update = UpdateTaskView::default();
        update.task = TaskIdsView::parse(bytes, |field| {
            match field.number {
                3 => update.status = Some(TaskStatusView::parse(field.bytes()?)?),
                4 => update.latest_state = Some(field.int32()?),
                5 => update.unreachable = field.boolean()?,
                _ => {}
            }
            Ok(())
        })?;
        Ok(update)
    }
}

impl<'a> TaskIdsView<'a> {
    /// Parses fields 1 and 2, and passes all others to `handle_other_field`.
    fn parse(
        bytes: &'a [u8],
        mut handle_other_field: impl FnMut(EncodedField<'a>) -> Result<(), Malformed>,
    ) -> Result<TaskIdsView<'a>, Malformed> {
        let mut ids = TaskIdsView::default();
        for field in parse_fields(bytes) {
            let field = field?;
            match field.number {
                1 => ids.framework_id = field.string()?,
                2 => ids.task_id = field.string()?,
                _ => handle_other_field(field)?,
            }
        }
        Ok(ids)
    }
}

/// One field of an encoded protobuf message.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EncodedField<'a> {
    pub(crate) number: u32,
    value: Raw<'a>,
    /// The field's bytes in the message, including its tag.
    pub(crate) encoded: &'a [u8],
}

impl<'a> EncodedField<'a> {
    pub(crate) fn bytes(self) -> Result<&'a [u8], Malformed> {
        match self.value {
            Raw::Bytes(bytes) => Ok(bytes),
            _ => Err(Malformed::WireType),
        }
    }

    pub(crate) fn string(self) -> Result<&'a str, Malformed> {
        str::from_utf8(self.bytes()?).map_err(|_| Malformed::Utf8)
    }

    pub(crate) fn uint64(self) -> Result<u64, Malformed> {
        match self.value {
            Raw::Varint(number) => Ok(number),
            _ => Err(Malformed::WireType),
        }
    }

    /// Protobuf encodes an `int32` as a 64-bit varint, of which the lower half is the value.
    pub(crate) fn int32(self) -> Result<i32, Malformed> {
        self.uint64().map(|it| it as i32)
    }

    pub(crate) fn boolean(self) -> Result<bool, Malformed> {
        self.uint64().map(|it| it != 0)
    }

    pub(crate) fn double(self) -> Result<f64, Malformed> {
        match self.value {
            Raw::Fixed64(bits) => Ok(f64::from_bits(bits)),
            _ => Err(Malformed::WireType),
        }
    }
}

/// Returns the fields of an encoded message, in order. Iteration stops after an error.
pub(crate) fn parse_fields(
    bytes: &[u8],
) -> impl Iterator<Item = Result<EncodedField<'_>, Malformed>> {
    let mut scanner = Records::new(bytes);
    std::iter::from_fn(move || {
        let start = bytes.len() - scanner.left();
        let field = scanner.next()?.map(|(number, value)| EncodedField {
            number,
            value,
            encoded: &bytes[start..bytes.len() - scanner.left()],
        });
        Some(field)
    })
}

/// Returns the values of a length-delimited field. Errors are ignored, so `bytes` must already be
/// validated.
pub(crate) fn repeated_values(bytes: &[u8], number: u32) -> impl Iterator<Item = &[u8]> {
    let matching = parse_fields(bytes)
        .flatten()
        .filter(move |it| it.number == number);
    matching.filter_map(|it| it.bytes().ok())
}

/// Writes the tag and length prefix of a length-delimited field.
pub(crate) fn encode_field_header(number: u32, length: usize, buffer: &mut Vec<u8>) {
    encode_key(number, WireType::LengthDelimited, buffer);
    encode_varint(length as u64, buffer);
}

/// Returns the encoded size of a length-delimited field.
pub(crate) fn delimited_len(number: u32, length: usize) -> usize {
    key_len(number) + encoded_len_varint(length as u64) + length
}

/// A destination for the fields of a record: `Vec<u8>` encodes them, and `usize` counts their
/// bytes.
pub(crate) trait FieldSink {
    /// Writes fields that are already encoded.
    fn put_encoded(&mut self, bytes: &[u8]);
    /// Writes a length-delimited field, unless it is empty.
    fn put_bytes(&mut self, number: u32, value: &[u8]);
    fn put_varint(&mut self, number: u32, value: u64);
    fn put_double(&mut self, number: u32, value: f64);

    /// Writes a varint field, unless it is zero.
    fn put_nonzero(&mut self, number: u32, value: u64) {
        if value != 0 {
            self.put_varint(number, value);
        }
    }
}

impl FieldSink for Vec<u8> {
    fn put_encoded(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }

    fn put_bytes(&mut self, number: u32, value: &[u8]) {
        if !value.is_empty() {
            encode_field_header(number, value.len(), self);
            self.extend_from_slice(value);
        }
    }

    fn put_varint(&mut self, number: u32, value: u64) {
        encoding::uint64::encode(number, &value, self);
    }

    fn put_double(&mut self, number: u32, value: f64) {
        encoding::double::encode(number, &value, self);
    }
}

impl FieldSink for usize {
    fn put_encoded(&mut self, bytes: &[u8]) {
        *self += bytes.len();
    }

    fn put_bytes(&mut self, number: u32, value: &[u8]) {
        if !value.is_empty() {
            *self += delimited_len(number, value.len());
        }
    }

    fn put_varint(&mut self, number: u32, value: u64) {
        *self += encoding::uint64::encoded_len(number, &value);
    }

    fn put_double(&mut self, number: u32, value: f64) {
        *self += encoding::double::encoded_len(number, &value);
    }
}
