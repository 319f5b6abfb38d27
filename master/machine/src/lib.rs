//! The master's state machine: pure, synchronous and deterministic.
//!
//! [`Machine::step`] takes one [`MasterInput`](input::MasterInput) and returns operations for the
//! log, messages that wait in the [`Outbox`](leader::outbox::Outbox) until those are committed, and
//! changes to the read view. [`leader::group_commit`] batches the operations of several steps into
//! one log entry. The I/O shell (`tepui-master`) owns all sockets, clocks and disks.
//!
//! # Modules
//! Each directory covers one subject: `agents`, `frameworks`, `offers`, `tasks` and
//! `state_service`. In each, a table holds the volatile state of one leader term (connections,
//! offers, timers), and handlers are `impl Machine` blocks, one concern per file.
//!
//! - Entry points: `frameworks::scheduler_calls`, `agents::agent_messages` and `operator_calls`.
//!   `authorization` defines the permissions that each request needs.
//! - [`flow_control`] decides the order and size of steps.
//! - [`leader`] surrounds the state machine: group commit, the outbox and panic recovery.
//! - [`teams`] keeps the teams, users and tokens, and confines the teams' workloads.
//! - `networks` keeps the virtual networks, and gives each host its subnets.
//! - [`accounting`] records how long resources were allocated.
//! - `tick` runs timers, and `invariants` checks that the tables agree.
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
pub use tepui_network as network;

pub mod accounting;
mod agents;
mod authorization;
pub mod certificates;
pub mod config;
pub mod counters;
pub mod flow_control;
pub mod frameworks;
mod id_generator;
pub mod input;
mod invariants;
pub mod leader;
mod machine;
mod networks;
mod offers;
mod operator_calls;
pub mod output;
pub mod shares;
pub mod state_service;
mod tasks;
pub mod teams;
mod tick;
mod timers;

pub use agents::conditions::{AgentCondition, AgentConditions};
pub use agents::removal_limits::AgentRemovalStatus;
pub use agents::silence::AgentHealthSummary;
pub use config::MachineConfig;
pub use machine::Machine;
pub use networks::table_problem as network_table_problem;
pub use offers::claim_reports::{ClaimKind, ClaimReport};
