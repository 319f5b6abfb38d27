//! The cluster's domain model: IDs, time, resources, roles, attributes, frameworks, agents, tasks,
//! offers, operations, calls and events, plus stateless validation.
//!
//! All types are plain values. They are parsed and validated once in the API handler and then
//! passed unchanged through the state machines. The protobuf messages are re-exported as [`wire`],
//! so that the pure crates need no direct dependency on `tepui-proto`.
//!
//! # Invariants
//!
//! - No clock, randomness, I/O or threads: time and seeds are passed as arguments.
//! - No input causes a panic. A validation error names the field and the expected value.
//! - Quantities are fixed-point integers (thousandths), never floating point, so `a + b - b == a`
//!   holds exactly.
//! - A [`Resources`] value is always normalized: mergeable entries are merged, empty entries are
//!   removed, and insertion order is preserved.
//! - The original bytes from a framework (`payload`) are stored next to the parsed fields, so that
//!   fields unknown to this version are forwarded.
//! - No output depends on the iteration order of a hash table.

pub mod agent;
pub mod attribute;
pub mod bounded_regex;
pub mod call;
mod deprecated;
pub mod digest;
pub mod event;
pub mod executor;
pub mod framework;
#[doc(hidden)]
pub mod fuzzing;
pub mod hash;
pub mod id;
pub mod label;
pub mod offer;
pub mod operation;
mod payload;
pub mod probe_address;
pub mod resources;
pub mod role;
pub mod secrets;
pub mod task;
pub mod time;
pub mod truncate;
pub mod validation;

pub use id::{
    AgentId, ContainerId, ExecutorId, FrameworkId, MasterId, OfferId, OperationId, PersistenceId,
    Principal, TaskId, Uuid,
};
pub use resources::{Quantities, Resource, Resources, Scalar};
pub use role::Role;

/// Descriptors of all protobuf messages.
pub use tepui_proto::descriptor;
/// The Mesos v1 messages.
pub use tepui_proto::mesos::v1 as wire;
/// Zero-copy access to the fields of any encoded message.
pub use tepui_proto::records;
/// The messages of the agent link, frozen as of release 0.2.0 and deprecated.
pub use tepui_proto::tepui::agent::v1 as link;
/// The operations and records of the replicated log, frozen as of release 0.2.0 and deprecated.
pub use tepui_proto::tepui::log::v1 as log;
/// Tepui-specific extensions of the operator API.
pub use tepui_proto::tepui::operator::v1 as operator;
/// Task probes and their results.
pub use tepui_proto::tepui::task::v1 as probes;

#[doc(hidden)]
pub use deprecated::*;
