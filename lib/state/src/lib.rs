//! The replicated state of a cluster: its records, and the log operations that change them.
//!
//! Every master holds a [`ClusterState`] to which it applies committed log entries
//! ([`ClusterState::apply_encoded`]). The leader's state machine holds a second one, recovered from
//! a [`Clone`] of the first, to which it applies each operation immediately
//! ([`ClusterState::apply_and_append`]). Records are the protobuf messages of `tepui.log.v1`. They
//! are held by `Arc` in persistent (structurally shared) tables, so cloning the whole state is
//! nearly free, whatever its size. The most numerous records, [`TaskRecord`] and [`CommandRecord`],
//! stay encoded in memory.
//!
//! Records are written to disk after the log (write-behind). [`ClusterState::take_dirty`] returns
//! the records that changed since its last call, and [`ClusterState::load`] rebuilds a state from
//! stored records.
//!
//! # Invariants
//! - `apply` is deterministic. It uses no clock, disk or randomness, and makes no decisions or
//!   validations: the same state and operation give the same result on every replica of every
//!   release.
//! - A leader writes no field or operation that is newer than the cluster version.
//! - Cascading changes follow from keys alone, so removing a framework is one operation of a few
//!   bytes.
//! - Every record that an operation changes is either named in it or related by key to one that is.
//! - The hash depends only on the set of records, not on the history that led to it.
//! - An agent is in exactly one of the states admitted, unreachable and gone.
//! - Ring buffers (completed frameworks, a framework's completed and unreachable tasks, a
//!   principal's recent writes) are limited by constants. A flag could make replicas diverge.

pub use tepui_model as model;

mod agent;
mod apply;
mod changes;
mod command;
mod compression;
mod directory;
mod dirty_tracking;
mod encoded;
mod eviction;
mod field_versions;
mod invariants;
mod key;
mod load;
pub mod master_variables;
mod mutate;
mod state;
mod table;
mod task;
mod variables;

pub use agent::{AgentRecord, GRACEFUL_DRAIN};
pub use apply::{ApplyError, decode_entry, is_terminal};
pub use changes::RecordDiff;
pub use command::CommandRecord;
pub use compression::{compress_entry, decompress_entry};
pub use directory::DirectoryRecords;
pub use encoded::EncodedEntry;
pub use key::{KeyError, RecordKey};
pub use load::{DirtyRecordSet, LoadError};
pub use state::{
    CLUSTER_SETTINGS_VERSION, COMPRESSED_ENTRIES_VERSION, ClusterState, DIRECTORY_RECORDS_VERSION,
    GRACEFUL_DRAIN_VERSION, INCREMENTAL_REMOVAL_VERSION, MASTER_VARIABLES_VERSION,
    MAX_COMPLETED_FRAMEWORKS, MAX_COMPLETED_TASK_BYTES, MAX_COMPLETED_TASKS, MAX_UNREACHABLE_TASKS,
    REMOVAL_IN_PROGRESS, SYNTHETIC_VERSION, VERSION, is_being_removed,
};
pub use task::{TaskRecord, TaskStatusView};
pub use variables::{MAX_RECENT_WRITES, Owner, RECORD_OVERHEAD, variable_bytes};
