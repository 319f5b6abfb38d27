//! The cluster autoscaler's state machine. It is synchronous and deterministic.
//!
//! On each [`Observation`] it advances the nodes through their phases (`lifecycle`), packs pending
//! work onto the agents and the pools' shapes (`plan`), requests the missing nodes (`scale_up`),
//! and drains idle (`scale_down`) and underused ones (`consolidation`).
//!
//! # Invariants
//! - A node's record is durable before the provider is asked for it, and the provider is asked at
//!   most once. A restart therefore never doubles a node.
//! - A node's name contains a random token that is stored once. The autoscaler removes only nodes
//!   with this token, and takes back any that the provider lists without a record, so none leaks.
//! - A node with a reachable agent is deleted only after the masters have reported the agent
//!   drained and without reservations.
//! - What a provider lists, or fails to list, never causes the removal of a running node.

mod capacity;
mod config;
mod consolidation;
mod lifecycle;
mod machine;
mod messages;
mod names;
mod node;
mod observation;
mod packing;
mod plan;
mod provider_calls;
mod quotas;
mod records;
mod scale_down;
mod scale_up;
mod snapshot;
mod status;

pub use capacity::{Amounts, Capacity};
pub use config::{Config, NODE_ATTRIBUTE, POOL_ATTRIBUTE, Pool};
pub use machine::Autoscaler;
pub use messages::{Action, DRAIN_DEADLINE, Event, EventKind, Input, Output};
pub use observation::{Agent, AgentState, Observation, Quota};
pub use status::{DemandStatus, NodePhase, NodeStatus, PoolStatus, Status};
