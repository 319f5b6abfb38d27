//! The pure, synchronous and deterministic core of `tepui-marathon`, the Marathon-compatible
//! scheduler.
//!
//! [`api`] translates HTTP requests into [`MarathonCommand`]s and renders the stored state in
//! Marathon's format. [`MarathonScheduler`] is the state machine: it updates the [`State`], plans
//! deployments and reconciles every instance with its desired state, whatever fails in between.
//!
//! ```text
//!  write request ──api──▶ command ──▶ state machine ──▶ records to store, scheduler calls,
//!                                          │             replies, events
//!  read request  ──api──▶ State ◀──────────┘ a snapshot after each stored step
//! ```
//!
//! # Invariants
//! - Only the [`State`] is stored, as individual records. Everything else is rebuilt from it on
//!   recovery.
//! - An instance has a version and a goal. A deployment is a plan over instances and owns nothing
//!   that could be lost, so any combination of instances, failures, timeouts and leader changes
//!   converges.
//! - The scheduler's own actions never take an app's healthy instances below the minimum of its
//!   upgrade strategy, or its total instances above the maximum.
//! - A version of a definition is immutable, except that autoscaling sets the instance count of the
//!   current one.

pub mod api;
pub mod autoscale;
pub mod body;
pub mod command;
pub mod definition;
pub mod demand;
pub mod deployment;
pub mod event;
mod features;
#[doc(hidden)]
pub mod fuzzing;
pub mod instance;
mod launch;
pub mod moves;
pub mod offer_rejections;
pub mod orphan;
pub mod path;
pub mod release;
pub mod scheduler;
pub mod settings;
pub mod shares;
pub mod state;
pub mod teams;
pub mod unplaceable;
pub mod update;

pub use body::OrderedJson;
pub use command::{CommandRejection, CommandReply, MarathonCommand};
pub use definition::App;
pub use deployment::{Deployment, DeploymentId};
pub use event::TimestampedEvent;
pub use instance::{Instance, InstanceId};
pub use path::PathId;
pub use scheduler::MarathonScheduler;
pub use settings::Settings;
pub use state::State;
/// The version of a definition: the time at which it was accepted.
pub use tepui_framework_machine::Timestamp as Version;
