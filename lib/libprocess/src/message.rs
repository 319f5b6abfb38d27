//! Encoded messages and their HTTP framing.

use crate::Pid;
use bytes::Bytes;
use prost::Name;
use std::fmt;
use tepui_service::{
    http::api_error::ApiError,
    proto::{non_utf8, wire},
};

/// Why a message is malformed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvalidMessage(pub String);

impl fmt::Display for InvalidMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for InvalidMessage {}

impl From<InvalidMessage> for ApiError {
    fn from(error: InvalidMessage) -> ApiError {
        ApiError::bad_request(error.0)
    }
}

/// An encoded protobuf message with its type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// The full name of the type, such as `mesos.internal.KillTaskMessage`.
    pub name: String,
    /// The encoding.
    pub body: Bytes,
}

impl Message {
    /// Encodes a message.
    pub fn new<M: Name>(message: &M) -> Message {
        Message {
            name: M::full_name(),
            body: message.encode_to_vec().into(),
        }
    }

    /// Decodes the body as `M`, which shares no memory with it. As in the v1 API, invalid UTF-8 in
    /// strings is replaced.
    ///
    /// # Errors
    /// The body is malformed or lacks a required field.
    pub fn decode<M: Name + Default>(&self) -> Result<M, InvalidMessage> {
        let decoded = wire::decode(&self.body[..]).or_else(|error| {
            let readable = non_utf8::replace_invalid_utf8(&M::full_name(), &self.body);
            wire::decode(&readable.ok_or(error)?[..])
        });
        decoded.map_err(|error| InvalidMessage(format!("{}: {error}", M::NAME)))
    }

    /// Returns the name without the package `mesos.internal`, or "" for any other package.
    pub(crate) fn internal_name(&self) -> &str {
        self.name.strip_prefix("mesos.internal.").unwrap_or("")
    }

    /// Returns the error for a message type that `receiver` does not handle.
    pub(crate) fn unsupported(&self, receiver: &str) -> InvalidMessage {
        InvalidMessage(format!(
            "{:?} is not a v0 message that {receiver} accepts",
            self.name
        ))
    }

    /// Returns the HTTP request that delivers the message.
    pub fn to_request(&self, from: &Pid, to: &Pid) -> Vec<u8> {
        // The user agent tells the receiver that no response is needed.
        let head = format!(
            "POST /{}/{} HTTP/1.1\r\nUser-Agent: libprocess/{from}\r\nLibprocess-From: {from}\r\n\
             Connection: Keep-Alive\r\nHost: {}\r\nContent-Length: {}\r\n\r\n",
            to.actor(),
            self.name,
            to.address(),
            self.body.len()
        );
        [head.as_bytes(), &self.body].concat()
    }
}
