//! Deterministic simulator: runs masters, agents, frameworks and an operator in one thread, from
//! one seed, with fault injection in the network, disks and clocks.
//!
//! The state machines, the allocator, the replicated state, the Raft node, the outbox and all
//! encodings are the production code. Only what the I/O shells provide is simulated: sockets,
//! disks, clocks and containers. A run follows a [`plan::SimPlan`], generated from the seed before
//! the first event, through an event queue ordered by time and sequence number. It ends at the
//! first invariant violation ([`core::Violation`]), or when the cluster has converged after all
//! faults are healed (`convergence`).
//!
//! Modules:
//! - [`world`] dispatches events, and [`core`] holds the state that all hosts share. [`network`],
//!   [`disk`] and [`clock`] model failures; `faults` injects them.
//! - [`master`], [`agent`] (with [`containers`] and [`executor`]), [`framework`] (with
//!   [`offer_strategies`], `invalid_requests` and [`workload`]), [`state_workload`], [`autoscaler`]
//!   and [`operator`] are the hosts. `discovery` connects the service scheduler to a load balancer.
//! - [`checkers`] verify invariants; [`shrink`] minimizes a failing plan.
//!
//! # Invariants
//! - There are no real clocks, files, threads or sockets, and all randomness derives from the seed,
//!   so equal plans produce equal traces.
//! - Checkers do not trust the state machines. They rely on the requests sent, on what containers
//!   did, and on the contents of the disks.
//! - Simulated components use a state machine only through its inputs and outputs. Checkers may
//!   read its state.

pub mod agent;
pub mod autoscaler;
pub mod checkers;
pub mod clock;
pub mod containers;
mod convergence;
pub mod core;
mod discovery;
pub mod disk;
pub mod executor;
mod faults;
pub mod framework;
pub mod generate;
mod invalid_requests;
pub mod master;
pub mod network;
pub mod offer_strategies;
pub mod operator;
mod operator_actions;
pub mod plan;
pub mod random;
mod remedies;
pub mod scenarios;
pub mod shrink;
pub mod state_workload;
pub mod trace;
pub mod workload;
pub mod world;
