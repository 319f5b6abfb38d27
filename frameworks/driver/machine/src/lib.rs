//! What our schedulers share and decide: pure, synchronous, deterministic.
//!
//! A scheduler of ours is a [`Scheduler`]: it takes an [`Input`] and a [`Moment`], and returns an
//! [`Output`] with what is to be stored and what may be said once that is durable. The [`Journal`]
//! around it keeps that order, in production (`tepui-driver`) as in the simulator.
//!
//! The rest are the parts that every such scheduler needs: what an offer has room for
//! ([`matching`]), where an instance may run ([`constraint`]), when offers are wanted at all
//! ([`appetite`]), how much may be stored ([`room`]), what a status says of its task ([`fate`]), how checks add up ([`health`]), and killing
//! until it is confirmed ([`kills`]).
//!
//! # Invariants
//! - Nothing leaves before what it rests on is stored, and all of a step is stored or nothing.
//! - What cannot be stored is not begun: nothing is sealed that the masters would refuse.
//! - One commit is under way at a time, and carries the token of the leadership that decided it.
//! - No clock, no randomness, no I/O: time and seeds are arguments.

pub mod constraint;
pub mod format;
pub mod health;
pub mod journal;
pub mod kill_queue;
pub mod now;
pub mod offer_demand;
pub mod offer_matching;
pub mod scheduler;
pub mod storage_quota;
pub mod task_outcome;

pub use journal::{Journal, JournalEffects, JournalOutput, Poisoned};
pub use now::{Now, Timestamp};
pub use scheduler::{
    InvalidRecord, RecordWrite, RequestId, Scheduler, SchedulerInput, SchedulerOutput, StoredRecord,
};
pub use storage_quota::{StorageLimitError, StorageQuota};
/// What is said to the masters and heard from them, ids, and the time that timers go by.
pub use tepui_model::{Uuid, time::Instant, wire};
/// The calls of the scheduler API as messages.
pub use tepui_scheduler_machine::call;
