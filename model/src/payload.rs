//! Preserves the original encoding of protobuf messages.
//!
//! Decoding drops fields that this version does not know. Messages that are forwarded (a task to
//! its agent, a framework description to an operator) are therefore stored as slices of the request
//! body. They are modified only by appending: in protobuf, the last value of a singular field wins
//! and sub-messages are merged.

use bytes::Bytes;
use prost::Message;

pub(crate) use tepui_proto::wire::path;

/// Returns the values of the length-delimited field `number`, in order and without copying.
pub(crate) fn fields(message: &Bytes, number: u32) -> Vec<Bytes> {
    tepui_proto::wire::shared_fields(message, number).collect()
}

/// Returns `raw`, or encodes `message` if there are no original bytes because the client sent JSON.
pub(crate) fn or_encoded(raw: Option<Bytes>, message: &impl Message) -> Bytes {
    raw.unwrap_or_else(|| message.encode_to_vec().into())
}

/// Returns the payload with the fields of `patch` overridden and unknown fields preserved. `patch`
/// must contain only the fields to override.
pub(crate) fn patched(payload: &Bytes, patch: &impl Message) -> Bytes {
    let mut bytes = Vec::with_capacity(payload.len() + patch.encoded_len());
    bytes.extend_from_slice(payload);
    // Encoding into a `Vec` cannot fail.
    let _ = patch.encode(&mut bytes);
    bytes.into()
}

/// A message that is wire-compatible with every Mesos `*ID` message: a single string with tag 1.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct IdMessage {
    #[prost(string, required, tag = "1")]
    pub(crate) value: String,
}
