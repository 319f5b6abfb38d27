//! What `tepui-chronos` decides: pure, synchronous, deterministic.
//!
//! [`job`] is what people define, as JSON and as [`Job`]. [`schedule`] says when a job is due: by the
//! calendar of its zone, and what becomes of due times that passed while nobody could start anything.
//!
//! [`Jobs`] is the machine: it makes a [run](runs::Run) of each due time, launches it where there is room,
//! and knows who comes after it ([`graph`]). [`api`] turns requests into [asks](ask::Ask), and what is stored
//! into answers, in Chronos' words.
//!
//! # Invariants
//! - A due time starts one run or is a recorded skip, and is behind the schedule from then on.
//! - Only runs that the schedule starts move it.
//! - Zones are data of this build, and time is an argument: the same schedule names the same moments
//!   everywhere.

pub mod api;
pub mod command;
pub mod fuzzing;
pub mod graph;
pub mod job;
mod launch;
pub mod notification;
pub mod runs;
pub mod schedule;
pub mod scheduler;
pub mod settings;
pub mod state;
pub mod urls;

pub use job::Job;
pub use schedule::Schedule;
pub use scheduler::ChronosScheduler;
pub use settings::ChronosSettings;
pub use state::ChronosState;
