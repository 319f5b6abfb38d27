//! The master's state machine: pure, synchronous and deterministic.
//!
//! [`Machine::step`] takes one [`MasterInput`](input::MasterInput) and returns operations for the
//! log, messages that wait in the [`Outbox`](outbox::Outbox) until those are committed, and changes
//! to the read view. [`group_commit`] batches the operations of several steps into one log entry.
//! The I/O shell (`tepui-master`) owns all sockets, clocks and disks.
//!
//! # Modules
//! Tables hold the volatile state of one leader term: `agent_table` (connections, pings),
//! `framework_table` (subscriptions, failover timers; `ack_latency` detects lagging frameworks),
//! `offer_table`, `inverse_offer_table`, `lease_timers` and `watches`.
//!
//! Handlers are `impl Machine` blocks, one concern per file:
//!
//! - Entry points: `scheduler_calls`, `agent_messages` and `operator_calls`. `authorization`
//!   defines the permissions that each request needs.
//! - Agents: `registration`, `admission`, `agent_reconcile` (logged against reported tasks),
//!   `adoption` (tasks unknown to the log), `fast_reregistration` (unchanged agents),
//!   `unreachable`, `drain`, `maintenance` and `agent_gc`.
//! - Frameworks: `subscribe` and `framework_failover`.
//! - Offers: `allocation`, `accept`, `offer_operations`, `operation_status`, `idle_offers`,
//!   `preemption`, `oversubscription`, `roles` and `explain`.
//! - Tasks: `launch`, `kill`, `reconcile`, `updates` and `tasks`.
//! - Others: `variables` (the state service), `panic_recovery`, `tick` (timers) and `invariants`.
//!
//! # Invariants
//! - A step never fails: rejections are outputs, and no client input can cause a panic.
//! - Replicated fields change only through `ClusterState::apply`. The tables hold only per-term
//!   state and parsed copies of record payloads.
//! - The same initial state, and the same inputs at the same times, yield the same outputs, byte
//!   for byte.
//! - No resource is offered or used twice.
//! - Every accepted task results in a launch command or a status update.
//! - No removal is decided by a timer that another leader started.

pub use tepui_auth as auth;
pub use tepui_model as model;

mod agents;
mod authorization;
pub mod config;
pub mod counters;
pub mod flow_control;
pub mod frameworks;
mod id_generator;
pub mod input;
mod invariants;
pub mod leader;
mod machine;
mod offers;
mod operator_calls;
pub mod output;
pub mod state_service;
mod tasks;
mod tick;
mod timers;

pub use config::MachineConfig;
pub use machine::Machine;
