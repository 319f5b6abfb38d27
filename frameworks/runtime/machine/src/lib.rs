//! The pure core of the framework runtime, shared by the built-in schedulers (Marathon and
//! Chronos). It is synchronous and deterministic.
//!
//! A built-in scheduler implements [`Scheduler`]: it takes a [`SchedulerInput`] and the current
//! time ([`Now`]), and returns a [`SchedulerOutput`] with the records to store and the messages to
//! send once they are durable. The [`Journal`] that wraps it enforces this order, both in
//! production (`tepui-framework-runtime`) and in the simulator.
//!
//! The other modules are building blocks that every scheduler needs:
//!
//! - [`offer_matching`]: offer matching, which fits instances into resource offers;
//! - [`offer_demand`]: when to send SUPPRESS and REVIVE;
//! - [`storage_quota`]: limits on the size of the stored records;
//! - [`shares`]: each team's use of what all teams share;
//! - [`feature_gate`]: when features that older releases lack may be stored;
//! - [`files`]: the configuration files of a definition;
//! - [`gang`]: what tasks that start together are told about each other;
//! - [`gang_fit`]: whether they can ever fit;
//! - [`task_outcome`]: classification of task statuses;
//! - [`health`]: aggregation of health check results;
//! - [`activity`]: events for the cluster's history;
//! - [`api`]: HTTP requests and responses, and the web UI's update streams;
//! - [`timers`]: the timer queue;
//! - [`kill_queue`]: KILL calls, retried until the task terminates.
//!
//! # Invariants
//! - No output is sent before the records it depends on are durable, and each step is stored
//!   atomically.
//! - A step that cannot be stored is never partly written: no redo log is sealed that the masters
//!   would reject.
//! - At most one commit is in flight, and it carries the fencing token of the leader term that
//!   produced it.
//! - There is no clock, randomness or I/O: time and seeds are arguments.

pub mod activity;
pub mod api;
pub mod feature_gate;
pub mod files;
pub mod format;
pub mod gang;
pub mod gang_fit;
pub mod health;
pub mod journal;
pub mod kill_queue;
pub mod now;
pub mod offer_demand;
pub mod offer_matching;
pub mod scheduler;
pub mod shares;
pub mod storage_quota;
pub mod task_outcome;
pub mod timers;

pub use feature_gate::{Feature, FeatureGate};
pub use journal::{Journal, JournalEffects, JournalOutput, Poisoned};
pub use now::{Now, Timestamp};
pub use scheduler::{
    InvalidRecord, RecordWrite, RequestId, Scheduler, SchedulerInput, SchedulerOutput, StoredRecord,
};
pub use storage_quota::{StorageLimitError, StorageQuota};
/// Protobuf messages exchanged with the masters, UUIDs, and the monotonic time that timers use.
pub use tepui_model::{Uuid, time::Instant, wire};
/// Constructors for scheduler API calls.
pub use tepui_scheduler_machine::call;
