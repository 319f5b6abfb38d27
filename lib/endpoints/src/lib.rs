//! The endpoint table: where the running tasks of every framework can be reached.
//!
//! The leading master derives the table from the replicated state with an [`EndpointTracker`] and
//! never stores it. Clients receive it as a snapshot followed by [`Update`]s, and keep their own
//! [`Table`]. Load balancers report what they have applied (see [`balancer`]), so that a scheduler
//! can wait for them before it stops a task.

mod address_book;
pub mod balancer;
pub mod consumers;
mod drain;
pub mod host_monitor;
mod known_rows;
mod marathon_records;
mod probe_targets;
pub mod prometheus;
pub mod route_list;
mod row_tasks;
mod table;
mod task_row;
mod tracker;
pub mod traffic;
mod types;
mod update;

pub use address_book::AddressBook;
pub use drain::DrainState;
pub use known_rows::{KnownRows, MalformedKnownRows};
pub use probe_targets::{ProbeTarget, probe_targets};
pub use table::{Change, Table};
pub use tepui_workload::services::{CanaryRecord, RouteSummary, format_version};
pub use tepui_workload::{short_names, zones};
pub use tracker::EndpointTracker;
pub use types::{
    Address, Agent, EarlierChecks, Endpoint, EndpointState, Framework, Labels, Masters,
    NetworkMode, Protocol, Service, ServicePort, Task, Version,
};
pub use update::{Selection, Update};
