//! Why a cgroup could not be set up. The messages include their cause, because they become a task's status.

use std::{io, path::PathBuf};

/// A failure to create or change a cgroup.
#[derive(Debug, thiserror::Error)]
pub enum CgroupError {
    /// The agent runs without cgroups.
    #[error("the agent's tasks have no cgroups")]
    Disabled,
    /// Nothing is mounted at this path.
    #[error("no cgroup hierarchy is mounted under {}", .0.display())]
    NotMounted(PathBuf),
    /// A directory could not be created.
    #[error("cannot create {}: {cause}", dir.display())]
    Create {
        /// The cgroup.
        dir: PathBuf,
        /// The kernel's answer.
        cause: io::Error,
    },
    /// A setting was refused.
    #[error("cannot write {value} to {}: {cause}", file.display())]
    Write {
        /// The control file.
        file: PathBuf,
        /// The setting.
        value: String,
        /// The kernel's answer.
        cause: io::Error,
    },
    /// The kernel refused the device filter of cgroups v2.
    #[error("cannot load the eBPF device filter: {0}")]
    DeviceFilter(io::Error),
}
