//! What `tepui-marathon` decides: pure, synchronous, deterministic.
//!
//! [`api`] turns requests into [`Ask`]s and what is stored into answers, in Marathon's words.
//! [`Services`] is the machine: it changes the [`State`], plans deployments and moves every
//! instance from what it is to what is wanted of it, whatever died in between.
//!
//! ```text
//!  request ──api::write──▶ Ask ──▶ Services::step ──▶ rows to store, calls to the masters,
//!                                      │               replies, notes
//!  request ──api::read───▶ State ◀─────┘ a copy after each stored step
//! ```
//!
//! # Invariants
//! - What is stored is the [`State`], row by row; everything else is made from it again at a birth.
//! - An instance has the version that it runs and a goal. A deployment is a plan over them and owns
//!   nothing that could be lost: any mixture of instances, deaths, time-outs and leaders converges.
//! - By our own act the healthy instances of an app never fall below the minimum of its upgrade
//!   strategy, and all of them never exceed the maximum.
//! - A version of a definition never changes.

pub mod api;
pub mod body;
pub mod command;
pub mod definition;
pub mod deployment;
pub mod event;
#[doc(hidden)]
pub mod fuzzing;
pub mod instance;
mod launch;
pub mod offer_rejections;
pub mod path;
pub mod scheduler;
pub mod settings;
pub mod state;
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
/// When a definition was accepted: its version.
pub use tepui_driver_machine::Timestamp as Version;
