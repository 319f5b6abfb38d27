//! Events and recovery results that the containerizer reports to the agent.

use crate::{messages, spec::ContainerSpec};
use serde::{Deserialize, Serialize};
use tepui_model::{probes::ProbeStatus, wire};
use tepui_workload::chunk::ChunkReport;

/// How the main process of a container exited.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Exit {
    /// Exited with this status code.
    Code(i32),
    /// Terminated by this signal.
    Signal(i32),
    /// The status is unknown: the shim was killed, or the Docker engine has no record of the
    /// container.
    Unknown,
}

impl Exit {
    /// Returns whether the process exited with status 0.
    pub fn is_success(self) -> bool {
        self == Exit::Code(0)
    }
}

/// An exceeded limit that terminated the container. Each maps to a `REASON_...` of the task status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Limitation {
    /// The memory limit was exceeded (`REASON_CONTAINER_LIMITATION_MEMORY`).
    Memory {
        /// The limit in force, in bytes; 0 when unknown.
        limit_bytes: u64,
    },
    /// The disk quota was exceeded (`REASON_CONTAINER_LIMITATION_DISK`).
    Disk {
        /// The limit in force, in bytes.
        limit_bytes: u64,
        /// Sandbox usage when the violation was detected, in bytes.
        used_bytes: u64,
        /// Whether the container was evicted, and not killed by a quota.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        evicted: bool,
        /// Why it was evicted. Earlier releases stored none.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        explanation: Option<String>,
    },
    /// `max_completion_time` elapsed (`REASON_MAX_COMPLETION_TIME_REACHED`).
    CompletionTime,
    /// The container listened on these ports, which it was not allocated
    /// (`REASON_CONTAINER_LIMITATION`).
    Ports(Vec<u16>),
}

/// What a container has used since its start. `None` means unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TotalUsage {
    /// The most memory that it used at once.
    pub peak_memory_bytes: Option<u64>,
    /// CPU time in user and kernel mode.
    pub cpu_millis: Option<u64>,
    /// The time in which its GPUs have computed, summed over them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gpu_millis: Option<u64>,
    /// The most memory that they had in use at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peak_gpu_memory_bytes: Option<u64>,
}

impl TotalUsage {
    /// Takes the unknown values from `fallback`.
    pub(crate) fn or(self, fallback: TotalUsage) -> TotalUsage {
        TotalUsage {
            peak_memory_bytes: self.peak_memory_bytes.or(fallback.peak_memory_bytes),
            cpu_millis: self.cpu_millis.or(fallback.cpu_millis),
            gpu_millis: self.gpu_millis.or(fallback.gpu_millis),
            peak_gpu_memory_bytes: self
                .peak_gpu_memory_bytes
                .or(fallback.peak_gpu_memory_bytes),
        }
    }
}

/// How and why a container terminated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Termination {
    /// Exit status of the main process.
    pub exit: Exit,
    /// Whether a kill or destroy was requested before the exit. If so, the state is `TASK_KILLED`
    /// even if `exit` is a success.
    pub killed: bool,
    /// The exceeded limit that terminated the container, if any.
    pub limitation: Option<Limitation>,
    /// Status message in Mesos' wording, such as `Command exited with status 3`.
    pub message: String,
    /// Termination time in milliseconds since the epoch.
    pub finished_ms: u64,
    /// The tail of the container's output, up to [`ContainerSpec::last_output`] bytes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub last_output: Vec<u8>,
    /// Measured only for containers that set [`ContainerSpec::last_output`].
    #[serde(default)]
    pub usage: TotalUsage,
    /// The last index of a chunk. It is read from the chunk's file whenever the end is found.
    #[serde(skip)]
    pub chunk: Option<ChunkReport>,
}

impl Termination {
    /// Builds the status message in Mesos' wording. `subject` is `Command` or `Container`.
    pub fn describe(
        subject: &str,
        exit: Exit,
        limitation: Option<&Limitation>,
        core_dumped: bool,
    ) -> String {
        match limitation {
            Some(Limitation::Memory { limit_bytes: 0 }) => {
                "Memory limit exceeded: the container was killed by the kernel's OOM killer".into()
            }
            Some(Limitation::Memory { limit_bytes }) => format!(
                "Memory limit exceeded: the container used more than its limit of {}",
                messages::format_bytes(*limit_bytes)
            ),
            Some(Limitation::Disk {
                evicted: true,
                explanation,
                ..
            }) => (explanation
                .as_deref()
                .unwrap_or("Evicted under disk pressure"))
            .to_owned(),
            Some(Limitation::Disk {
                limit_bytes,
                used_bytes,
                evicted: false,
                ..
            }) => format!(
                "Disk usage ({}) exceeds quota ({})",
                messages::format_bytes(*used_bytes),
                messages::format_bytes(*limit_bytes)
            ),
            Some(Limitation::CompletionTime) => {
                format!("{subject} did not finish within its maximum completion time")
            }
            Some(Limitation::Ports(ports)) => {
                format!("{subject} is listening on unallocated port(s): {ports:?}")
            }
            None => format!("{subject} {}", messages::format_exit(exit, core_dumped)),
        }
    }
}

/// Category of a launch failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureClass {
    /// A URI could not be fetched or extracted.
    Fetch,
    /// The image could not be pulled: it is unknown, access was denied, or the registry is
    /// unreachable.
    Image,
    /// The task definition is invalid or unsupported.
    Invalid,
    /// A Docker engine, kernel or disk operation failed.
    Runtime,
    /// Killed before it started (`REASON_TASK_KILLED_DURING_LAUNCH`): state `TASK_KILLED`.
    Killed,
}

/// Details of a container that has started.
#[derive(Clone, Debug, PartialEq)]
pub struct StartedContainer {
    /// Host PID of the task's main process.
    pub pid: u32,
    /// IP addresses of the container; empty if it shares the host's network.
    pub ip_addresses: Vec<String>,
    /// Docker's inspect response as JSON (`data` of the `TASK_RUNNING` update); `None` for
    /// processes.
    pub inspect: Option<String>,
    /// The Docker engine's ID of the image.
    pub image_id: Option<String>,
    /// The digest that the image had in its registry. For one from an archive, its ID.
    pub image_digest: Option<String>,
    /// Start time in milliseconds since the epoch.
    pub started_ms: u64,
}

/// A lifecycle or check event of a container.
#[derive(Clone, Debug, PartialEq)]
pub enum ContainerEvent {
    /// The container has started.
    StartedContainer {
        /// ID of the container.
        container_id: String,
        /// Its PID, addresses and start time.
        started: StartedContainer,
    },
    /// The container never started, and only its sandbox remains. This is its last event.
    LaunchFailed {
        /// ID of the container.
        container_id: String,
        /// Category of the failure.
        class: FailureClass,
        /// Error message that names the failed operation and component.
        message: String,
    },
    /// The container has exited and all its output is in the sandbox. This is its last event.
    Exited {
        /// ID of the container.
        container_id: String,
        /// Exit status and cause.
        termination: Termination,
    },
    /// A health check result to report to the framework: the first success, a change to healthy, or
    /// any failure outside the grace period. After recovery the last success is repeated.
    Health {
        /// ID of the container.
        container_id: String,
        /// Whether the check passed.
        healthy: bool,
        /// Number of consecutive failures.
        consecutive_failures: u32,
        /// Whether the task's `consecutive_failures` limit is reached, so that it must be killed.
        kill: bool,
        /// Cause of the failure, for the log and the status message.
        message: String,
    },
    /// An index runs long, and is the last of its chunk. After recovery this is repeated.
    LastIndex {
        /// ID of the container.
        container_id: String,
        /// The index and its age.
        report: ChunkReport,
    },
    /// The result of the task's `check` changed.
    Check {
        /// ID of the container.
        container_id: String,
        /// The new result (empty inner message when the check itself failed).
        status: wire::CheckStatusInfo,
    },
    /// A probe result to report to the framework. After recovery the last result is repeated, in
    /// case the framework missed it.
    Probe {
        /// ID of the container.
        container_id: String,
        /// Current status of the probe.
        status: Box<ProbeStatus>,
        /// Whether the failure threshold is reached, so that the task must be killed.
        kill: bool,
    },
}

impl ContainerEvent {
    /// Returns the ID of the container that the event refers to.
    pub fn container_id(&self) -> &str {
        match self {
            ContainerEvent::StartedContainer { container_id, .. }
            | ContainerEvent::LaunchFailed { container_id, .. }
            | ContainerEvent::Exited { container_id, .. }
            | ContainerEvent::Health { container_id, .. }
            | ContainerEvent::Check { container_id, .. }
            | ContainerEvent::LastIndex { container_id, .. }
            | ContainerEvent::Probe { container_id, .. } => container_id,
        }
    }
}

/// State of a container after an agent restart.
#[derive(Clone, Debug, PartialEq)]
pub enum RecoveredState {
    /// The container is running, and its events continue as usual.
    Running(StartedContainer),
    /// The container has exited; no event follows. It is kept until
    /// [`remove`](crate::Containerizer::remove).
    Exited(Termination),
    /// The container never started or is unknown: an agent crash interrupted the launch, or the
    /// runtime directory was wiped. No event follows and no state remains.
    Gone,
}

/// Result of [`recover`](crate::Containerizer::recover) for one expected container.
#[derive(Clone, Debug, PartialEq)]
pub struct RecoveredContainer {
    /// ID of the container.
    pub container_id: String,
    /// Its spec, or `None` if no launch record was found.
    pub spec: Option<ContainerSpec>,
    /// The state in which it was found.
    pub state: RecoveredState,
}
