//! Protobuf types and codecs for the Mesos v1 API and Tepui's own protocols.
//!
//! # Invariants
//!
//! - Field numbers and enum values are the same as in Mesos.
//! - The crate only encodes and decodes; semantic validation is done elsewhere.
//! - No client input makes this crate panic, recurse without limit or allocate more than a small
//!   multiple of the input size.
//! - A message is accepted or rejected alike as JSON and as protobuf: both check required fields,
//!   and the error names the path of the first missing one.

pub mod codec;
mod decoded_size;
mod deprecated;
pub mod descriptor;
#[doc(hidden)]
pub mod fuzzing;
pub mod json;
pub mod media;
pub mod non_utf8;
mod path;
pub mod recordio;
mod scan;
pub mod wire;

/// Code generated from `proto/`, with one module per package.
#[allow(missing_docs, clippy::all, deprecated)]
mod generated {
    include!(concat!(env!("OUT_DIR"), "/packages.rs"));
}

pub use generated::{mesos, tepui};

#[doc(hidden)]
pub use deprecated::*;

/// Zero-copy iteration over the fields of any encoded message.
pub mod records {
    pub use crate::scan::{Malformed, Raw, Records};
}

/// The encoded descriptors of all messages and services, with comments, for gRPC reflection and the
/// JSON codec.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));
