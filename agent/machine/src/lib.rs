//! The agent's state machine: pure, synchronous and deterministic.
//!
//! [`Machine::step`] takes one [`AgentInput`](input::AgentInput) and returns records for the
//! checkpoint log, messages for masters and commands for the containerizer. Everything that must
//! survive a restart is in [`AgentState`](state::AgentState). The state machine changes it only by
//! applying records, so recovery is a replay of the log.
//!
//! The status update manager, which delivers status updates reliably, is in
//! `status_update_manager.rs`.
//!
//! # Invariants
//! - No output is released before the records of its step are durable: a command is checkpointed
//!   before it is confirmed, and a status update before it is sent.
//! - Each task has one FIFO stream of status updates. Only the head is in flight, and it is retried
//!   until acknowledged. Acknowledging a terminal update closes the stream and completes the task.
//! - Commands are executed once, in sequence order. A duplicate is only confirmed again.
//! - A command is rejected if its fence (cluster, incarnation, term) is lower than one already
//!   accepted.
//! - The first terminal state of a task wins.

pub use tepui_model as model;

pub mod checkpoint_barrier;
mod checks;
mod commands;
mod containers;
mod counters;
mod custom_executors;
mod departure;
pub mod disk_ledger;
pub mod disk_pressure;
mod executors;
pub mod gc;
pub mod input;
mod machine;
mod master_messages;
mod misread;
pub mod output;
mod oversubscription;
mod reconfiguration;
mod registration;
pub mod state;
mod status_update_manager;
mod task_groups;
mod task_summary;
mod view;

pub use counters::MessageCounters;
pub use custom_executors::ExecutorStatus;
pub use departure::{DeparturePolicy, Lifetime};
pub use executors::{is_group_member, parent_container_id, wire_container_id};
pub use machine::{AgentOptions, Machine};
pub use reconfiguration::check_reconfiguration;
pub use status_update_manager::drop_oversized_data;
