//! Agents: registration, health checks, draining, maintenance and removal.

pub(crate) mod absence;
pub(crate) mod admission;
pub(crate) mod adoption;
pub(crate) mod agent_gc;
pub(crate) mod agent_messages;
pub(crate) mod agent_reconcile;
pub(crate) mod agent_table;
pub(crate) mod conditions;
pub(crate) mod diverged_commands;
pub(crate) mod drain;
pub(crate) mod executor_limit;
pub(crate) mod fast_reregistration;
pub(crate) mod host_names;
pub(crate) mod lifetime;
pub(crate) mod maintenance;
pub(crate) mod registration;
pub(crate) mod removal_limits;
pub(crate) mod silence;
pub(crate) mod unreachable;
pub(crate) mod upload_waits;
pub(crate) mod volume_events;
