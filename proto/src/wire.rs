//! Decodes protobuf from clients with a check of required fields, and extracts fields without
//! decoding.

pub use crate::scan::Malformed;
use crate::{
    decoded_size,
    descriptor::{Field, Kind, Label, Message as Descriptor, Registry, registry},
    path,
    scan::{self, FieldRecord, MAX_DEPTH, Raw, Records},
};
use bytes::{Buf, Bytes};
use prost::{Message, Name};

#[doc(hidden)]
pub use crate::deprecated::in_wire::*;

/// An error in decoding a protobuf message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A required field is missing.
    #[error("{path}: required field is missing")]
    Missing {
        /// Path of the field, such as `accept.offer_ids[2].value`.
        path: String,
    },
    /// The bytes are not protobuf, or encode a different message type.
    #[error("invalid protobuf{}: {cause}", AtPath(path))]
    Malformed {
        /// Path of the field, as far as it is known.
        path: String,
        /// The violation of the wire format.
        cause: Malformed,
    },
    /// The decoded message would take too much memory, typically because of many small elements.
    #[error(
        "the message would take {needed} bytes of memory; the limit for its encoded length is \
         {most}"
    )]
    Large {
        /// Estimated decoded size, in bytes.
        needed: usize,
        /// The limit in bytes, which depends on the encoded length.
        most: usize,
    },
    /// Prost rejected the bytes after they had passed [`check`].
    #[error("invalid protobuf: {0}")]
    Decode(prost::DecodeError),
    /// The message type has no descriptor in this crate.
    #[error("unknown message type {0:?}")]
    UnknownMessage(String),
}

struct AtPath<'a>(&'a str);

impl std::fmt::Display for AtPath<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.0.is_empty() {
            return Ok(());
        }
        write!(f, " at {}", self.0)
    }
}

impl Error {
    pub(crate) fn malformed(message: &Descriptor, field: Option<u16>, cause: Malformed) -> Self {
        let field = field.and_then(|at| message.fields.get(usize::from(at)));
        Self::Malformed {
            path: field.map_or_else(String::new, |field| field.name.clone()),
            cause,
        }
    }

    /// Prepends a segment to the error's path.
    pub(crate) fn prepend_path(mut self, segment: impl FnOnce(&mut String)) -> Self {
        if let Self::Missing { path } | Self::Malformed { path, .. } = &mut self {
            segment(path);
        }
        self
    }
}

/// Decodes a message and checks that all required fields are present, at any depth. Prost alone
/// would give missing ones their default. An unknown enum number counts as missing in a required
/// field, and is kept in an optional one.
///
/// If the input is [`Bytes`], the message's `bytes` fields share its memory.
///
/// # Errors
/// Fails if the bytes are malformed or a required field is missing. The error names the first such
/// path.
pub fn decode<M: Message + Name + Default>(bytes: impl AsRef<[u8]> + Buf) -> Result<M, Error> {
    check(&M::full_name(), bytes.as_ref())?;
    M::decode(bytes).map_err(Error::Decode)
}

/// Checks that `bytes` has all required fields of the message type `name`, and that its decoded
/// size is within the limit for its length.
///
/// # Errors
/// See [`decode`]. Malformed nested messages that cannot contain a required field are not detected.
pub fn check(name: &str, bytes: &[u8]) -> Result<(), Error> {
    let message = registry()
        .message(name)
        .ok_or_else(|| Error::UnknownMessage(name.to_owned()))?;
    decoded_size::check(registry(), message, bytes)?;
    if !message.has_required_fields {
        return Ok(());
    }
    check_message(message, bytes, MAX_DEPTH, &mut Vec::with_capacity(32))
}

/// Checks that a message of unlimited length decodes to at most a fixed multiple of that length.
///
/// # Errors
/// [`Error::Large`].
pub fn check_decoded_size<M: Name>(bytes: &[u8]) -> Result<(), Error> {
    check_decoded_size_in(registry(), &M::full_name(), bytes)
}

/// Like [`check_decoded_size`], for the message of this name in another descriptor set.
///
/// # Errors
/// [`Error::Large`].
pub fn check_decoded_size_in(registry: &Registry, name: &str, bytes: &[u8]) -> Result<(), Error> {
    let message = registry.message(name);
    message.map_or(Ok(()), |message| {
        decoded_size::check_large(registry, message, bytes)
    })
}

/// Checks required fields recursively. `depth` is the number of further nesting levels allowed.
fn check_message<'a>(
    message: &Descriptor,
    bytes: &'a [u8],
    depth: usize,
    stack: &mut Vec<FieldRecord<'a>>,
) -> Result<(), Error> {
    let base = stack.len();
    scan::collect_records(message, bytes, stack)
        .map_err(|(cursor, cause)| Error::malformed(message, cursor, cause))?;
    let end = stack.len();
    let mut missing = message.required_mask;
    let mut cursor = base;
    while cursor < end {
        let index = stack[cursor].field;
        let start = cursor;
        while cursor < end && stack[cursor].field == index {
            cursor += 1;
        }
        let field = &message.fields[usize::from(index)];
        let last = stack[cursor - 1].raw;
        if let Some(bit) = field.required_bit
            && is_known_value(field, last)
        {
            missing &= !(1 << bit);
        }
        check_field(field, start..cursor, depth, stack)
            .map_err(|error| error.prepend_path(|it| path::prepend_field(it, &field.name)))?;
    }
    stack.truncate(base);
    if missing == 0 {
        return Ok(());
    }
    let is_missing = |it: &&Field| it.required_bit.is_some_and(|bit| missing & 1 << bit != 0);
    let first = message.fields.iter().find(is_missing);
    Err(Error::Missing {
        path: first.map_or_else(String::new, |field| field.name.clone()),
    })
}

/// Checks the nested messages of one field.
fn check_field<'a>(
    field: &Field,
    range: std::ops::Range<usize>,
    depth: usize,
    stack: &mut Vec<FieldRecord<'a>>,
) -> Result<(), Error> {
    let Kind::Message(id) = field.kind else {
        return Ok(());
    };
    let message = registry().message_at(id);
    if !message.has_required_fields {
        return Ok(());
    }
    let depth = depth.checked_sub(1).ok_or(Error::Malformed {
        path: String::new(),
        cause: Malformed::Depth,
    })?;
    if !field.is_repeated() && range.len() > 1 {
        let parts = &stack[range];
        if parts.iter().map(|it| it.raw.bytes().len()).sum::<usize>() > scan::MAX_MERGED_BYTES {
            return Err(Error::Malformed {
                path: String::new(),
                cause: Malformed::Parts,
            });
        }
        let merged = scan::merge_parts(parts);
        return check_message(message, &merged, depth, &mut Vec::new());
    }
    for (index, record_index) in range.enumerate() {
        let bytes = stack[record_index].raw.bytes();
        let result = check_message(message, bytes, depth, stack);
        match field.label {
            Label::Optional | Label::Required => result?,
            Label::Repeated => {
                result.map_err(|it| it.prepend_path(|it| path::prepend_index(it, index)))?
            }
            Label::Map => result
                .and_then(|()| check_absent_value(message, bytes))
                .map_err(|it| it.prepend_path(|it| path::prepend_index(it, index)))?,
        }
    }
    Ok(())
}

/// Checks a map entry without a value. It stands for an empty message, which must not lack required
/// fields either.
fn check_absent_value(entry: &Descriptor, bytes: &[u8]) -> Result<(), Error> {
    match entry.fields.as_slice() {
        [_, value] if fields(bytes, value.number).next().is_none() => match value.kind {
            Kind::Message(id) => check_message(registry().message_at(id), &[], 0, &mut Vec::new())
                .map_err(|error| error.prepend_path(|it| path::prepend_field(it, &value.name))),
            _ => Ok(()),
        },
        _ => Ok(()),
    }
}

/// Returns `false` for an unknown enum number, and `true` for any other value.
#[expect(
    clippy::cast_possible_truncation,
    reason = "protobuf truncates enum values in the same way"
)]
fn is_known_value(field: &Field, raw: Raw<'_>) -> bool {
    match field.kind {
        Kind::Enum(id) => registry().enum_at(id).name_of(raw.bits() as i32).is_some(),
        _ => true,
    }
}

/// Returns the payloads of the length-delimited records of field `number`, in wire order. Nested
/// messages, strings and bytes are returned verbatim, including unknown fields. Stops at the first
/// malformed record.
pub fn fields(bytes: &[u8], number: u32) -> impl Iterator<Item = &[u8]> {
    Records::new(bytes).filter_map(move |record| match record {
        Ok((found, Raw::Bytes(payload))) if found == number => Some(payload),
        _ => None,
    })
}

/// Like [`fields`], but returns slices that share the memory of `bytes`.
pub fn shared_fields(bytes: &Bytes, number: u32) -> impl Iterator<Item = Bytes> {
    fields(bytes, number).map(|payload| bytes.slice_ref(payload))
}

/// Returns the nested message at a path of field numbers, none of which may be a repeated field. If
/// a field occurs several times anyway, its records are merged as a decoder would, so the result
/// always agrees with the decoded message. Returns `None` if a field on the path is absent.
#[must_use]
pub fn path(bytes: &Bytes, numbers: &[u32]) -> Option<Bytes> {
    let mut current = bytes.clone();
    for &number in numbers {
        let mut parts = shared_fields(&current, number);
        let first = parts.next()?;
        let rest: Vec<Bytes> = parts.collect();
        current = if rest.is_empty() {
            first
        } else {
            let parts: Vec<&[u8]> = std::iter::once(&first)
                .chain(&rest)
                .map(|it| &it[..])
                .collect();
            Bytes::from(parts.concat())
        };
    }
    Some(current)
}
