//! Runs tasks as Docker containers or isolated processes, and reports their state changes to the
//! agent.
//!
//! [`Containerizer`] is the entry point: [`launch`](Containerizer::launch),
//! [`kill`](Containerizer::kill), [`remove`](Containerizer::remove),
//! [`recover`](Containerizer::recover), and queries about running containers. State changes are
//! delivered as [`ContainerEvent`]s on a bounded channel that the agent provides.
//!
//! The agent is never a task's parent: Docker tasks are children of the engine, and process tasks
//! of a `tepui-shim`. The agent may crash at any point. After a restart it calls `recover` with the
//! containers that it knows, and gets each one back, either running or with its actual exit status.
//!
//! # Modules
//!
//! ```text
//! containerizer/          container map, per-container driver task, recovery, usage
//! process/                shim spec and state files, pidfds, launch, reattach
//! docker/                 engine API calls, option mapping, events, output, images
//! images/                 pulls and stores the images of process tasks
//! volume_plugins/         external volumes, through Docker volume plugins
//! network/                CNI and virtual networks, and pinned network namespaces
//! cgroups/                cgroups v1 and v2
//! isolation/              capabilities, seccomp profiles, IPC namespaces
//! checks/                 health checks, checks and probes
//! session/                exec and attach sessions
//! output.rs               reads task output by position
//! readers.rs              tracks the active readers of task output
//! results/                the results of jobs' tasks: their records, files and tar archives
//! ownership_label.rs      identifies the agent that owns a container
//! sandbox.rs              sandbox directory layout
//! sandbox_access.rs       opens a sandbox to the accounts of an image
//! sandbox_paths.rs        resolves sandbox paths through persistent volumes
//! fetcher/                fetches and caches URIs
//! archive.rs              extracts archives
//! secrets.rs              secret files, held in memory
//! config_files.rs         configuration files and their templates
//! uploads.rs              files that `tepui run` sends
//! mpi.rs                  the launcher of MPI gangs
//! environment.rs          task environment variables
//! dns.rs                  default DNS settings of containers
//! privileged_rlimits.rs   rlimits that need a privilege
//! runtime.rs              per-container runtime files
//! runtime_dirs.rs         chooses tmpfs or disk for runtime directories
//! tmpfs.rs                private directories on tmpfs
//! trash.rs                deferred deletion of runtime directories
//! ```
//!
//! # Invariants
//!
//! - Exits are detected by events (the engine's event stream, a pidfd), never by polling.
//! - Every launched container ends with exactly one `LaunchFailed` or `Exited` event. After an
//!   agent restart, `recover` reports the outcome instead of an event.
//! - Everything needed to recover a container is recorded before the container exists: on disk, in
//!   memory that outlives the agent, or in the engine's labels.
//! - `remove` is idempotent. Afterwards only the container's sandbox remains, and temporarily a
//!   runtime directory that holds no secrets.
//! - Every engine call has a timeout, so an unresponsive engine delays only its own containers.
//! - No task, archive or URI can cause a file to be created outside the sandbox.
//! - Only containers with this agent's `owner` or `legacy_owner` are ever touched.

#![allow(unsafe_code)]

mod archive;
mod async_fd;
mod blocking_io;
pub mod cgroups;
pub mod checks;
pub mod chunk;
mod cluster_dns;
mod config;
mod config_files;
mod containerizer;
mod cores;
mod dns;
pub mod docker;
mod environment;
mod error;
mod event;
pub mod fetcher;
#[doc(hidden)]
pub mod fuzzing;
mod gpus;
mod http_client;
pub mod images;
mod isolation;
pub mod messages;
mod mpi;
mod network;
pub mod output;
pub mod output_interleaved;
pub mod ownership_label;
mod privileged_rlimits;
pub mod process;
mod readers;
pub mod results;
mod runtime;
mod runtime_dirs;
pub mod sandbox;
mod sandbox_access;
pub mod sandbox_paths;
mod secrets;
mod session;
mod spec;
mod tmpfs;
mod trash;
mod uploads;
mod uri_redaction;
pub mod users;
mod volume_plugins;

pub use cluster_dns::{ClusterDns, ClusterServers};
pub use config::{ContainerizerConfig, DockerConfig, LogLimits, PortWatchConfig, ProcessConfig};
pub use containerizer::{
    ContainerDescription, ContainerFiles, Containerizer, FreezeError, FrozenContainers,
    SandboxPreparation,
};
pub use cores::CoreTopology;
pub use dns::{DefaultDns, DnsNetwork, DnsSettings};
pub use error::ContainerizerError;
pub use event::{
    ContainerEvent, Exit, FailureClass, Limitation, RecoveredContainer, RecoveredState,
    StartedContainer, Termination, TotalUsage,
};
pub use gpus::{GpuDevice, GpuInventory, GpuUsage};
pub use isolation::{CapabilitySet, IsolationConfig};
pub use network::{AddressTable, ClosedSubnets, NetworkConfig, VirtualNetworks};
pub use readers::OutputReaders;
pub use session::{
    Session, SessionInput, SessionOutput, SessionRequest, SessionSender, WindowSize,
};
pub use spec::{ContainerSpec, ContainerizerKind, ResourceAmounts, ResourceLimit};
pub use tepui_image_runtimes::AgentRuntimes;

#[cfg(test)]
mod stored_format_tests;
