//! Descriptor-driven JSON codec for protobuf messages, exactly compatible with Mesos.
//!
//! # Encoding
//!
//! - Fields have their `.proto` names and appear in declaration order.
//! - 64-bit integers are numbers, and bytes are base64.
//! - Enums are written by name, or as a number if the value is unknown.
//! - Maps are objects, sorted by key.
//! - Doubles always have a decimal point and use the shortest form that round-trips. Non-finite
//!   values are the strings `"Infinity"`, `"-Infinity"` and `"NaN"`.
//! - An unset field is written with its declared default, unless it is deprecated. Other unset
//!   fields and empty lists are omitted.
//!
//! # Decoding
//!
//! - Unknown keys are ignored, the last of duplicate keys wins, and `null` means unset.
//! - Numbers and bools may be quoted. A fraction in an integer field is truncated.
//! - An unknown enum name leaves an optional field unset, and is an error in a required field.
//! - A single value in a repeated field is a list of one. A list in a singular field is an error.
//! - A missing required field is an error.
//!
//! Both directions go through the wire format, so payloads that are stored as bytes are written as
//! JSON without being decoded first.

mod read;
mod sink;
mod size;
pub(crate) mod stream;
mod write;

pub use size::Size;

use crate::{
    decoded_size,
    descriptor::{self, Message as Descriptor},
    path, wire,
};
use prost::{Message, Name};
use serde_json::Value;
use std::fmt;

/// An error in converting between JSON and a protobuf message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The input is not valid JSON. The message gives the position.
    #[error("invalid JSON: {0}")]
    Syntax(String),
    /// A JSON value does not match the type of its field.
    #[error("{}", PathMessage { path, reason: problem })]
    Invalid {
        /// Path of the field, such as `accept.operations[0].launch`; empty for the top-level
        /// message.
        path: String,
        /// What was expected and what was found.
        problem: String,
    },
    /// The message type has no descriptor in this crate.
    #[error("unknown message type {0:?}")]
    UnknownMessage(String),
    /// The wire bytes are not a valid message.
    #[error(transparent)]
    Wire(#[from] wire::Error),
}

/// Formats as `path: reason`, or as only the reason if the path is empty.
struct PathMessage<'a> {
    path: &'a str,
    reason: &'a str,
}

impl fmt::Display for PathMessage<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.path.is_empty() {
            f.write_str(self.reason)
        } else {
            write!(f, "{}: {}", self.path, self.reason)
        }
    }
}

impl Error {
    fn invalid(reason: impl Into<String>) -> Self {
        Self::Invalid {
            path: String::new(),
            problem: reason.into(),
        }
    }

    /// Prepends a segment to the error's path.
    fn prepend_path(mut self, segment: impl FnOnce(&mut String)) -> Self {
        match &mut self {
            Self::Invalid { path, .. }
            | Self::Wire(wire::Error::Missing { path } | wire::Error::Malformed { path, .. }) => {
                segment(path);
            }
            Self::Syntax(_) | Self::UnknownMessage(_) | Self::Wire(_) => {}
        }
        self
    }

    fn in_field(self, field: &str) -> Self {
        self.prepend_path(|it| path::prepend_field(it, field))
    }

    fn in_index(self, index: usize) -> Self {
        self.prepend_path(|it| path::prepend_index(it, index))
    }

    fn in_key(self, key: &str) -> Self {
        self.prepend_path(|it| path::prepend_key(it, key))
    }
}

fn descriptor(name: &str) -> Result<&'static Descriptor, Error> {
    descriptor::registry()
        .message(name)
        .ok_or_else(|| Error::UnknownMessage(name.to_owned()))
}

/// Decodes a message from JSON text.
///
/// # Errors
/// Fails if the text is not JSON, a value does not match its field or a required field is missing.
/// The error names the path of the field.
///
/// ```
/// # use tepui_proto::{json, mesos::v1::scheduler::Call};
/// let call: Call = json::decode(br#"{"type": "REVIVE", "revive": {"roles": "one"}}"#)?;
/// assert_eq!(call.revive.map(|it| it.roles), Some(vec!["one".to_owned()]));
/// let error = json::decode::<Call>(br#"{"kill": {}}"#).unwrap_err();
/// assert_eq!(error.to_string(), "kill.task_id: required field is missing");
/// # Ok::<(), json::Error>(())
/// ```
pub fn decode<M: Message + Name + Default>(text: &[u8]) -> Result<M, Error> {
    let wire = read_checked(&M::full_name(), text)?;
    M::decode(bytes::Bytes::from(wire)).map_err(|error| wire::Error::Decode(error).into())
}

/// Converts JSON text to wire bytes, with fields in any order, and checks their decoded size.
fn read_checked(name: &str, text: &[u8]) -> Result<Vec<u8>, Error> {
    let message = descriptor(name)?;
    let wire = match stream::read_text(message, text) {
        Some(wire) => wire,
        None => decode_wire(name, text)?,
    };
    decoded_size::check(crate::descriptor::registry(), message, &wire)?;
    Ok(wire)
}

/// Converts JSON text to the wire bytes of the message type `name`, with fields in number order.
///
/// # Errors
/// Fails like [`decode`], or if the message type is unknown.
pub fn decode_wire(name: &str, text: &[u8]) -> Result<Vec<u8>, Error> {
    let message = descriptor(name)?;
    let value: Value =
        serde_json::from_slice(text).map_err(|error| Error::Syntax(error.to_string()))?;
    read_value(message, &value)
}

/// Like [`decode`], but takes a parsed JSON value.
///
/// # Errors
/// See [`decode`].
pub fn from_value<M: Message + Name + Default>(value: &Value) -> Result<M, Error> {
    let wire = read_value(descriptor(&M::full_name())?, value)?;
    M::decode(bytes::Bytes::from(wire)).map_err(|error| wire::Error::Decode(error).into())
}

fn read_value(message: &Descriptor, value: &Value) -> Result<Vec<u8>, Error> {
    let mut wire = Vec::with_capacity(256);
    read::read_message(message, value, 0, &mut wire)?;
    Ok(wire)
}

/// Encodes a message as JSON text.
///
/// # Panics
/// If `M` was not generated by this crate.
#[must_use]
pub fn encode<M: Message + Name>(message: &M) -> String {
    let wire = message.encode_to_vec();
    // JSON is usually about twice as long as protobuf, and one more reallocation is cheap.
    let mut text = String::with_capacity(wire.len() * 5 / 2 + 16);
    let mut sink = sink::TextSink(&mut text);
    write_trusted::<M>(&wire, &mut sink);
    text
}

/// Converts a message to a JSON value, for embedding in a larger document.
///
/// # Panics
/// If `M` was not generated by this crate.
#[must_use]
pub fn to_value<M: Message + Name>(message: &M) -> Value {
    let mut sink = sink::TreeSink::default();
    write_trusted::<M>(&message.encode_to_vec(), &mut sink);
    sink.finish()
}

/// Converts the wire bytes of the message type `name` to JSON and appends it to `text`. On error,
/// `text` is left with partial output.
///
/// # Errors
/// Fails if the message type is unknown or the bytes are malformed. Missing required fields are
/// omitted, not rejected: see [`wire::check`].
pub fn encode_wire(name: &str, bytes: &[u8], text: &mut String) -> Result<(), Error> {
    let message = descriptor(name)?;
    Ok(write::write_message(
        message,
        bytes,
        &mut sink::TextSink(text),
    )?)
}

/// Converts the wire bytes of the message type `name` to a JSON value.
///
/// # Errors
/// See [`encode_wire`].
pub fn wire_to_value(name: &str, bytes: &[u8]) -> Result<Value, Error> {
    let message = descriptor(name)?;
    let mut sink = sink::TreeSink::default();
    write::write_message(message, bytes, &mut sink)?;
    Ok(sink.finish())
}

/// Writes bytes that prost has just encoded, which are known to be valid.
fn write_trusted<M: Name>(wire: &[u8], sink: &mut impl sink::JsonSink) {
    let result = descriptor(&M::full_name()).and_then(|it| {
        write::write_trusted_message(it, wire, sink)?;
        Ok(())
    });
    if let Err(error) = result {
        panic!("{} cannot be written as JSON: {error}", M::full_name());
    }
}
