//! The state machine of `tepui-chronos`: pure, synchronous and deterministic.
//!
//! [`job`] holds job definitions, as JSON and as [`Job`]. [`schedule`] computes when a job is due
//! in its time zone, and handles misfires: due times that passed while nothing could be started.
//!
//! [`ChronosScheduler`] is the state machine. It creates a [run](runs::Run) for each due time,
//! launches it on a matching offer, and starts dependent jobs ([`graph`]). [`api`] implements
//! Chronos' REST API: it turns requests into [commands](command::ChronosCommand) and stored state
//! into responses. [`demand`] tells the cluster autoscaler what the runs need.
//!
//! # Invariants
//! - Each due time either starts one run or is recorded as skipped, and the schedule then advances
//!   past it.
//! - Only scheduled runs advance the schedule.
//! - The time zone database is compiled in and the current time is an argument, so a schedule
//!   yields the same due times on every host.

pub mod api;
pub mod command;
pub mod demand;
pub mod fuzzing;
pub mod graph;
pub mod job;
mod launch;
pub mod notification;
pub mod runs;
pub mod schedule;
pub mod scheduler;
pub mod settings;
pub mod shares;
pub mod state;
pub mod urls;

pub use job::Job;
pub use schedule::Schedule;
pub use scheduler::ChronosScheduler;
pub use settings::ChronosSettings;
pub use state::ChronosState;
