//! Entries and operations, read where they lie.
//!
//! Nearly all of a log is the life of tasks: five kinds of operations, seven of them for a short task.
//! Decoded they are some sixty pieces of memory, on every replica, which are thrown away or put together
//! again for a row. So these five are only cut into their fields ([`Routine`]); all others are decoded.

use prost::{
    Message,
    encoding::{self, WireType, encode_key, encode_varint, encoded_len_varint, key_len},
};
use tepui_model::{
    log,
    records::{Malformed, Raw, Records},
};

use crate::{apply::ApplyError, task::Status};

/// Number of `operations` in `tepui.log.v1.Entry`.
const OPERATIONS: u32 = 3;

/// Numbers of the kinds of `tepui.log.v1.Operation`.
const CONFIRM_COMMANDS: u32 = 17;
const LAUNCH_TASK: u32 = 30;
const UPDATE_TASK: u32 = 31;
const ACKNOWLEDGE_TASK: u32 = 32;
const REMOVE_TASK: u32 = 33;

/// Bytes of a key and a length, at most.
const HEADER: usize = 12;

/// An entry of the log whose operations are still bytes.
#[derive(Debug)]
pub struct EncodedEntry<'a> {
    /// All of it but the operations.
    pub head: log::Entry,
    bytes: &'a [u8],
}

impl<'a> EncodedEntry<'a> {
    /// Reads the bytes of a `tepui.log.v1.Entry`. What is within its operations is looked at when they are applied.
    ///
    /// # Errors
    /// The bytes are no entry ([`ApplyError::Malformed`]).
    pub fn read(bytes: &'a [u8]) -> Result<EncodedEntry<'a>, ApplyError> {
        let mut head = log::Entry::default();
        for field in fields(bytes) {
            let field = field?;
            if field.number == OPERATIONS {
                field.bytes()?;
            } else {
                head.merge(field.whole)?;
            }
        }
        Ok(EncodedEntry { head, bytes })
    }

    /// The bytes of each `tepui.log.v1.Operation`, in order.
    pub(crate) fn operations(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        repeated(self.bytes, OPERATIONS)
    }
}

/// Appends an operation to the bytes of an entry; returns its own, behind key and length.
pub(crate) fn append<'a>(operation: &log::Operation, entry: &'a mut Vec<u8>) -> &'a [u8] {
    let length = operation.encoded_len();
    entry.reserve(HEADER + length);
    begin(OPERATIONS, length, entry);
    let at = entry.len();
    operation.encode_raw(entry);
    &entry[at..]
}

/// An operation of which there are thousands a second. The fields are those of its message in `tepui.log.v1`;
/// rows within it are their bytes.
#[derive(Debug)]
pub(crate) enum Routine<'a> {
    Launch(Launch<'a>),
    Update(Update<'a>),
    Acknowledge { task: Named<'a>, uuid: &'a [u8] },
    Remove(Named<'a>),
    Confirm { agent_id: &'a str, up_to: u64 },
}

/// `tepui.log.v1.LaunchTask`.
#[derive(Debug, Default)]
pub(crate) struct Launch<'a> {
    pub(crate) task: Option<&'a [u8]>,
    pub(crate) executor: Option<&'a [u8]>,
    pub(crate) command: Option<&'a [u8]>,
}

/// `tepui.log.v1.UpdateTask`.
#[derive(Debug, Default)]
pub(crate) struct Update<'a> {
    pub(crate) task: Named<'a>,
    pub(crate) status: Option<Status<'a>>,
    pub(crate) latest_state: Option<i32>,
    pub(crate) unreachable: bool,
}

/// Which task an operation is about: its first two fields.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Named<'a> {
    pub(crate) framework_id: &'a str,
    pub(crate) task_id: &'a str,
}

impl<'a> Routine<'a> {
    /// Reads the bytes of a `tepui.log.v1.Operation`; nothing for one of another kind.
    pub(crate) fn read(operation: &'a [u8]) -> Result<Option<Routine<'a>>, Malformed> {
        let Some(kind) = fields(operation).last().transpose()? else {
            return Ok(None);
        };
        Ok(Some(match kind.number {
            LAUNCH_TASK => Routine::Launch(Launch::read(kind.bytes()?)?),
            UPDATE_TASK => Routine::Update(Update::read(kind.bytes()?)?),
            ACKNOWLEDGE_TASK => {
                let mut uuid = &[][..];
                let task = Named::read(kind.bytes()?, |it| {
                    if it.number == 3 {
                        uuid = it.bytes()?;
                    }
                    Ok(())
                })?;
                Routine::Acknowledge { task, uuid }
            }
            REMOVE_TASK => Routine::Remove(Named::read(kind.bytes()?, |_| Ok(()))?),
            CONFIRM_COMMANDS => {
                let (mut agent_id, mut up_to) = ("", 0);
                for field in fields(kind.bytes()?) {
                    let field = field?;
                    match field.number {
                        1 => agent_id = field.text()?,
                        2 => up_to = field.unsigned()?,
                        _ => {}
                    }
                }
                Routine::Confirm { agent_id, up_to }
            }
            _ => return Ok(None),
        }))
    }
}

impl<'a> Launch<'a> {
    fn read(bytes: &'a [u8]) -> Result<Launch<'a>, Malformed> {
        let mut launch = Launch::default();
        for field in fields(bytes) {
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

impl<'a> Update<'a> {
    fn read(bytes: &'a [u8]) -> Result<Update<'a>, Malformed> {
        let mut update = Update::default();
        update.task = Named::read(bytes, |it| {
            match it.number {
                3 => update.status = Some(Status::read(it.bytes()?)?),
                4 => update.latest_state = Some(it.signed()?),
                5 => update.unreachable = it.flag()?,
                _ => {}
            }
            Ok(())
        })?;
        Ok(update)
    }
}

impl<'a> Named<'a> {
    /// `other` gets the fields behind the two.
    fn read(
        bytes: &'a [u8],
        mut other: impl FnMut(Field<'a>) -> Result<(), Malformed>,
    ) -> Result<Named<'a>, Malformed> {
        let mut named = Named::default();
        for field in fields(bytes) {
            let field = field?;
            match field.number {
                1 => named.framework_id = field.text()?,
                2 => named.task_id = field.text()?,
                _ => other(field)?,
            }
        }
        Ok(named)
    }
}

/// One field of a message.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Field<'a> {
    pub(crate) number: u32,
    value: Raw<'a>,
    /// With its key, as it stands in the message.
    pub(crate) whole: &'a [u8],
}

impl<'a> Field<'a> {
    pub(crate) fn bytes(self) -> Result<&'a [u8], Malformed> {
        match self.value {
            Raw::Bytes(bytes) => Ok(bytes),
            _ => Err(Malformed::WireType),
        }
    }

    pub(crate) fn text(self) -> Result<&'a str, Malformed> {
        str::from_utf8(self.bytes()?).map_err(|_| Malformed::Utf8)
    }

    pub(crate) fn unsigned(self) -> Result<u64, Malformed> {
        match self.value {
            Raw::Varint(number) => Ok(number),
            _ => Err(Malformed::WireType),
        }
    }

    /// Protobuf writes an `int32` with 64 bits, and reads the lower half.
    pub(crate) fn signed(self) -> Result<i32, Malformed> {
        self.unsigned().map(|it| it as i32)
    }

    pub(crate) fn flag(self) -> Result<bool, Malformed> {
        self.unsigned().map(|it| it != 0)
    }

    pub(crate) fn double(self) -> Result<f64, Malformed> {
        match self.value {
            Raw::Fixed64(bits) => Ok(f64::from_bits(bits)),
            _ => Err(Malformed::WireType),
        }
    }
}

/// The fields of a message in their order; nothing follows an error.
pub(crate) fn fields(bytes: &[u8]) -> impl Iterator<Item = Result<Field<'_>, Malformed>> {
    let mut records = Records::new(bytes);
    std::iter::from_fn(move || {
        let from = bytes.len() - records.left();
        let field = records.next()?.map(|(number, value)| Field {
            number,
            value,
            whole: &bytes[from..bytes.len() - records.left()],
        });
        Some(field)
    })
}

/// The values of one field that is written with its length, in bytes that have been read before.
pub(crate) fn repeated(bytes: &[u8], number: u32) -> impl Iterator<Item = &[u8]> {
    let these = fields(bytes)
        .flatten()
        .filter(move |it| it.number == number);
    these.filter_map(|it| it.bytes().ok())
}

/// Writes key and length of a field.
pub(crate) fn begin(number: u32, length: usize, to: &mut Vec<u8>) {
    encode_key(number, WireType::LengthDelimited, to);
    encode_varint(length as u64, to);
}

/// Bytes of a field that is written with its length.
pub(crate) fn delimited_len(number: u32, length: usize) -> usize {
    key_len(number) + encoded_len_varint(length as u64) + length
}

/// Takes the fields of a row: to keep them, or to count their bytes.
pub(crate) trait Sink {
    /// Fields that are encoded already.
    fn fields(&mut self, bytes: &[u8]);
    /// Left out when it is empty.
    fn bytes(&mut self, number: u32, value: &[u8]);
    fn varint(&mut self, number: u32, value: u64);
    fn double(&mut self, number: u32, value: f64);

    /// Left out when it is zero.
    fn number(&mut self, number: u32, value: u64) {
        if value != 0 {
            self.varint(number, value);
        }
    }
}

impl Sink for Vec<u8> {
    fn fields(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }

    fn bytes(&mut self, number: u32, value: &[u8]) {
        if !value.is_empty() {
            begin(number, value.len(), self);
            self.extend_from_slice(value);
        }
    }

    fn varint(&mut self, number: u32, value: u64) {
        encoding::uint64::encode(number, &value, self);
    }

    fn double(&mut self, number: u32, value: f64) {
        encoding::double::encode(number, &value, self);
    }
}

impl Sink for usize {
    fn fields(&mut self, bytes: &[u8]) {
        *self += bytes.len();
    }

    fn bytes(&mut self, number: u32, value: &[u8]) {
        if !value.is_empty() {
            *self += delimited_len(number, value.len());
        }
    }

    fn varint(&mut self, number: u32, value: u64) {
        *self += encoding::uint64::encoded_len(number, &value);
    }

    fn double(&mut self, number: u32, value: f64) {
        *self += encoding::double::encoded_len(number, &value);
    }
}
