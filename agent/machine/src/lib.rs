//! The agent's machine: pure, synchronous, deterministic.
//!
//! [`Machine::step`] takes one [`Input`](input::Input) and answers with records for the
//! checkpoint log, frames for masters and orders for the containerizer. Everything that must
//! survive the process is in [`Knowledge`](knowledge::Knowledge), the fold of the records; the
//! machine changes it through records alone, so that a restart is a replay.
//!
//! # Invariants
//! - Nothing leaves before the records of its step are durable: a command is on the disk before
//!   it is confirmed, an update before it is sent.
//! - One stream per task: first in, first out, only the head is in flight, sent again until
//!   acknowledged. A terminal update that is acknowledged ends the stream and the task.
//! - Commands are obeyed once, in order of their sequence; a repeated one is confirmed again.
//! - A command of a lower fence (cluster, incarnation, term) than one obeyed is refused.
//! - First terminal state wins.

pub use tepui_model as model;

pub mod checkpoint_barrier;
mod checks;
mod commands;
mod containers;
mod custom_executors;
mod executors;
pub mod gc;
pub mod input;
mod machine;
mod master_messages;
pub mod output;
mod oversubscription;
mod registration;
pub mod state;
mod status_update_manager;
mod status_update_retries;
mod task_summary;
mod view;

pub use custom_executors::ExecutorStatus;
pub use machine::{AgentOptions, Machine};
pub use status_update_manager::drop_oversized_data;
