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
pub mod accept_batches;
mod ack_latency;
mod admission;
mod adoption;
mod agent_gc;
mod agent_messages;
mod agent_reconcile;
mod agent_table;
mod allocation;
mod authorization;
mod cluster_time;
pub mod committed_state;
pub mod config;
pub mod counters;
mod detached_frameworks;
mod drain;
mod explain;
pub mod fair_queue;
mod fast_reregistration;
mod framework_failover;
pub mod framework_metrics;
mod framework_table;
pub mod group_commit;
mod id_generator;
mod idle_offers;
pub mod input;
mod invariants;
mod inverse_offer_table;
mod kill;
mod launch;
mod lease_timers;
mod lifecycle;
mod machine;
mod maintenance;
mod offer_operations;
mod offer_table;
mod operation_status;
mod operator_calls;
pub mod outbox;
pub mod output;
mod oversubscription;
pub mod panic_recovery;
mod preemption;
mod privileged;
mod reconcile;
pub mod recovery_state;
mod registration;
mod roles;
mod scheduler_calls;
mod statuses;
mod subscribe;
mod tick;
mod timers;
mod unreachable;
mod update_buffer;
mod updates;
pub mod variables;
mod watches;

pub use config::MachineConfig;
pub use machine::Machine;
