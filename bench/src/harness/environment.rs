//! Describes the host and the build with which a result was measured.

use super::memory;
use procfs::Current;
use serde::{Deserialize, Serialize};

/// The host on which a result was measured.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct BenchHost {
    /// CPU model name.
    pub(crate) cpu: String,
    /// Number of CPUs available to this process.
    pub(crate) cores: u64,
    /// Total memory, in bytes.
    pub(crate) memory_bytes: u64,
    /// Available memory at the start of the run, in bytes.
    pub(crate) available_bytes: u64,
    /// Kernel version.
    pub(crate) kernel: String,
    /// One-minute load average at the start of the run. A value above zero indicates other activity
    /// on the host.
    pub(crate) load: f32,
}

impl BenchHost {
    /// Returns the current state of this host.
    pub(crate) fn current() -> BenchHost {
        let cpu = procfs::CpuInfo::current().ok();
        let cpu = cpu.and_then(|it| it.model_name(0).map(str::to_owned));
        let kernel = std::fs::read_to_string("/proc/sys/kernel/osrelease");
        BenchHost {
            cpu: cpu.unwrap_or_else(|| std::env::consts::ARCH.to_owned()),
            cores: std::thread::available_parallelism().map_or(1, |it| it.get() as u64),
            memory_bytes: memory::total_bytes().unwrap_or(0),
            available_bytes: memory::available_bytes().unwrap_or(0),
            kernel: kernel.unwrap_or_default().trim().to_owned(),
            load: procfs::LoadAverage::current().map_or(0.0, |it| it.one),
        }
    }
}

/// The build with which a result was measured.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct BuildInfo {
    /// Version of the harness and the Tepui crates that it links.
    pub(crate) tepui: String,
    /// Git commit; empty if not built from a repository.
    pub(crate) commit: String,
    /// `release` or `debug`.
    pub(crate) profile: String,
}

impl BuildInfo {
    /// Returns the version information of this build.
    pub(crate) fn current() -> BuildInfo {
        let profile = if cfg!(debug_assertions) {
            "debug"
        } else {
            "release"
        };
        BuildInfo {
            tepui: env!("CARGO_PKG_VERSION").to_owned(),
            commit: tepui_service::observability::version::commit().replace("unknown", ""),
            profile: profile.to_owned(),
        }
    }
}
