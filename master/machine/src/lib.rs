//! The master's machine: pure, synchronous, deterministic.
//!
//! [`Machine::step`] takes one [`Input`](input::Input) and answers with facts for
//! the log, messages that wait for them in the [`Outbox`](outbox::Outbox), and
//! changes for readers. The shell (`tepui-master`) owns every socket, clock and disk.
//!
//! Tables, one file each, hold what dies with the term: `agents` (links, pings),
//! `frameworks` (subscriptions, failover clocks; `lag` says who is behind), `offers`, `inverse_offers`, `leases`,
//! `watches`.
//! Coordinators are `impl Machine` blocks, one concern a file: `calls` is the door of scheduler
//! calls, `frames` that of agents, `operator` that of operators, and `permissions` says what each
//! request needs. Behind `frames` stand
//! `registration`, `attach`, `compare` (the log's tasks against the agent's), `adoption` (of
//! what the log does not know) and `reattach` (of agents that have not changed); behind the
//! others `subscribe`, `accept`, `launch`, `offer_operations`, `kill`, `reconcile`, `updates`,
//! `tasks`, `operations`, `unreachable`, `failover`, `drain`, `maintenance`, `roles`, `gc`,
//! `allocation`, `hoarding` (offers that lie), `preemption`, `oversubscription`, `explain`,
//! `variables` (the state service), `successor` (after a panic), `tick` for what time
//! alone does, and `check` for what must always hold.
//!
//! # Invariants
//! - A step is total: refusals are outputs, nothing a client sends can panic.
//! - Replicated fields change only through `ClusterState::apply`; the tables here
//!   hold what dies with the term, or a parsed copy of a row's payload.
//! - Same birth, same inputs at the same times: same outputs, byte for byte.
//! - No resource is offered or used twice.
//! - A task that was accepted ends in a launch command or in a status update.
//! - No removal is decided from a clock that another leader started.

pub use tepui_auth as auth;
pub use tepui_model as model;

mod accept;
mod adoption;
mod agent_table;
mod allocation;
mod admission;
mod scheduler_calls;
mod invariants;
mod cluster_time;
pub mod committed_state;
mod agent_reconcile;
pub mod config;
pub mod counters;
mod detached_frameworks;
mod drain;
mod update_buffer;
mod explain;
mod framework_failover;
mod agent_messages;
mod framework_table;
mod agent_gc;
mod idle_offers;
mod id_generator;
pub mod input;
mod inverse_offer_table;
mod kill;
mod ack_latency;
mod launch;
mod lease_timers;
mod machine;
mod maintenance;
mod offer_operations;
mod offer_table;
mod operation_status;
mod operator_calls;
pub mod outbox;
pub mod output;
mod oversubscription;
mod authorization;
mod preemption;
mod privileged;
mod fast_reregistration;
mod reconcile;
mod registration;
pub mod group_commit;
mod roles;
pub mod fair_queue;
pub mod accept_batches;
mod statuses;
mod subscribe;
pub mod panic_recovery;
pub mod recovery_state;
pub mod framework_metrics;
mod lifecycle;
mod tick;
mod timers;
mod unreachable;
mod updates;
pub mod variables;
mod watches;

pub use config::Config;
pub use machine::Machine;
