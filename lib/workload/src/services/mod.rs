//! What `tepui-marathon` shares with the masters, service discovery and the CLI: its task IDs
//! ([`id`]), the names of its records ([`keys`]), readers for the records that affect endpoints, and
//! the additions to [`reconciliation`].
//!
//! A master may be older or newer than the scheduler, so the readers take only the fields that they
//! need and ignore unknown ones. A new service field needs no change here.
//! `frameworks/marathon/machine/src/scheduler/records/reader_tests.rs` compares them with what the
//! scheduler writes.

mod canary;
mod definition;
pub mod id;
mod instance;
pub mod keys;
mod pod;
pub mod reconciliation;

pub use canary::CanaryRecord;
pub use definition::{
    DefinitionSummary, PortSummary, RouteSummary, current_version, definition_version,
    format_version, parse_version,
};
pub use instance::InstanceSummary;

/// The environment variable of a task that holds the version of its definition.
pub const VERSION_VARIABLE: &str = "MARATHON_APP_VERSION";

/// The path of a persistent volume that only keeps its instance on a host with its data. It never moves.
pub const HOST_ANCHOR: &str = "stays-on-host";
/// The label of the services of a Compose project. Its value is the project's group.
pub const PROJECT_LABEL: &str = "COMPOSE_PROJECT";
