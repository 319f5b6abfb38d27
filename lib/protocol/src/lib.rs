//! The protocols that only the servers speak: the replicated [`log`], the agents' [`link`] and
//! checkpoints, and the masters' [`peer`] service.
//!
//! No program outside this workspace depends on the crate, so a message may gain fields. Older
//! releases read the same bytes, so field numbers are permanent, and a new field or message waits for
//! the cluster version (`field_versions.txt` in `tepui-state`) or for the link's [`LINK_VERSION`].

mod directory;
pub mod legacy;
pub mod statuses;
pub mod volumes;

use prost::Name;
use std::sync::LazyLock;
use tepui_proto::{descriptor::Registry, wire};

/// Code generated from `proto/`, with one module per package.
#[allow(missing_docs, clippy::all, deprecated)]
mod generated {
    include!(concat!(env!("OUT_DIR"), "/packages.rs"));
}

pub use generated::tepui::{agent::v1 as link, log::v1 as log, raft::v1 as peer};

/// What an end of the agent link understands. Each end announces it, and translates for one that has
/// a lower number. Releases up to 0.2.0 announce none, which counts as 0.
pub const LINK_VERSION: u32 = 1;

/// The metadata in which an agent that opens a link announces its [`LINK_VERSION`].
pub const LINK_VERSION_METADATA: &str = "tepui-link";

/// The encoded descriptors of the messages, and of those that they embed.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// Returns the compiled [`FILE_DESCRIPTOR_SET`].
///
/// # Panics
/// If the built-in descriptor set is inconsistent. No input can cause this.
pub fn registry() -> &'static Registry {
    static REGISTRY: LazyLock<Registry> = LazyLock::new(|| {
        Registry::compile(FILE_DESCRIPTOR_SET).expect("the built-in descriptor set is valid")
    });
    &REGISTRY
}

/// Checks that a message decodes to at most a fixed multiple of its length.
///
/// # Errors
/// [`wire::Error::Large`].
pub fn check_decoded_size<M: Name>(bytes: &[u8]) -> Result<(), wire::Error> {
    wire::check_decoded_size_in(registry(), &M::full_name(), bytes)
}

/// The agent's route that writes [`ARCHIVE_CHECK_TEXT`] to the [`link::ObjectAddress`] in its body.
pub const ARCHIVE_CHECK_ROUTE: &str = "tepui/v1/archive/check";
/// The content of the object with which a host proves that it can write to the archive.
pub const ARCHIVE_CHECK_TEXT: &str = "tepui archive check\n";
