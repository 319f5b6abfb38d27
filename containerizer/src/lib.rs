//! Runs tasks in containers, as Docker containers or as isolated processes, and tells the
//! agent what becomes of them.
//!
//! [`Containerizer`] is the whole face: [`launch`](Containerizer::launch),
//! [`kill`](Containerizer::kill), [`remove`](Containerizer::remove),
//! [`recover`](Containerizer::recover) and questions about a running container. What happens
//! to a container comes as [`ContainerEvent`]s on the bounded channel that the agent hands in.
//!
//! A task's parent is never the agent: Docker tasks belong to the engine, process tasks to a
//! `tepui-shim`. The agent may die at any instruction; the next one calls `recover` with the
//! containers it knows of and gets each of them back, running or with its true exit status.
//!
//! # Who does what
//!
//! ```text
//! containerizer/    the map of containers, a driver task for each, recovery, usage
//! process/          shim's spec and state files, pidfd, launch, re-attach
//! docker/           engine calls, mapping of options, events, output, pulls
//! output.rs         what a task wrote, by position     readers.rs  who reads it now
//! cgroups/          version 1 and version 2
//! owner.rs          whose a container is
//! view.rs           the sandbox with its persistent volumes
//! sandbox.rs        directories of behaviour 11.4      fetcher.rs  URIs of 11.7
//! secrets.rs        files in memory                    environment.rs  a task's variables
//! archive.rs        unpacks                            priorities.rs   limits that are a privilege
//! checks/           health checks and checks of 11.8   runtime.rs  our own files
//! places.rs         where each container's are         memory.rs       folders in memory
//! attic.rs          those of containers that are done
//! ```
//!
//! # Invariants
//!
//! - Exits arrive as events (the engine's event stream, a pidfd), never by polling.
//! - Every launched container ends in exactly one of `LaunchFailed` and `Exited`, and says so
//!   once; after a restart of the agent `recover` says it instead of an event.
//! - What is needed to find a container again is on disk, or in memory that outlives the agent, or in the engine's
//!   labels, before the container exists.
//! - `remove` may run twice, and after it nothing of the container is left but its sandbox, and for
//!   a while a folder without secrets.
//! - No call to the engine is without a time limit; an engine that stops answering delays its
//!   own containers only.
//! - Nothing that a task, an archive or a URI contains can make a file appear outside the
//!   sandbox.
//! - Only containers with this agent's `owner` or `legacy_owner` are ever touched.

#![allow(unsafe_code)]

mod archive;
mod async_fd;
mod blocking_io;
pub mod cgroups;
pub mod checks;
mod config;
mod containerizer;
pub mod docker;
mod environment;
mod error;
mod event;
pub mod fetcher;
#[doc(hidden)]
pub mod fuzzing;
pub mod messages;
pub mod output;
pub mod output_interleaved;
pub mod ownership_label;
mod privileged_rlimits;
pub mod process;
mod readers;
mod runtime;
mod runtime_dirs;
pub mod sandbox;
pub mod sandbox_paths;
mod secrets;
mod spec;
mod tmpfs;
mod trash;
pub mod users;

pub use config::{ContainerizerConfig, DockerConfig, LogLimits, ProcessConfig};
pub use containerizer::Containerizer;
pub use error::ContainerizerError;
pub use event::{
    ContainerEvent, Exit, FailureClass, Limitation, RecoveredContainer, RecoveredState,
    StartedContainer, Termination,
};
pub use readers::OutputReaders;
pub use spec::{ContainerSpec, ContainerizerKind, ResourceAmounts, ResourceLimit};

#[cfg(test)]
mod stored_format_tests;
