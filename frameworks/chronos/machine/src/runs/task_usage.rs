//! What an ended task has used, beside what it asked for.

use serde::{Deserialize, Serialize};
use tepui_model::wire::TaskStatus;
use tepui_workload::room::Room;

/// The agent's measurements of a task, and the task's request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TaskUsage {
    /// The most memory that it had at one time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peak_memory_bytes: Option<u64>,
    /// Its user and system time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu_millis: Option<u64>,
    /// What its GPUs have done.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gpu: Option<GpuUsage>,
    /// The requested memory, in MB.
    pub mem: f64,
    /// The requested CPU cores.
    pub cpus: f64,
}

/// The agent's measurements of a task's GPUs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct GpuUsage {
    /// The time in which they have computed, summed over them.
    pub millis: u64,
    /// The most memory that they had in use at one time.
    pub peak_memory_bytes: u64,
    /// How many the task had.
    pub count: u32,
}

impl TaskUsage {
    /// Reads the labels of a terminal status. Returns `None` if the agent has measured nothing.
    pub fn from_status(status: &TaskStatus, request: Room) -> Option<TaskUsage> {
        let labels = &status.labels.as_ref()?.labels;
        let number = |key: &str| labels.iter().find(|it| it.key == key)?.value().parse().ok();
        let [cpus, mem, _, gpus] = request.amounts();
        let usage = TaskUsage {
            peak_memory_bytes: number("tepui.peak_memory_bytes"),
            cpu_millis: number("tepui.cpu_millis"),
            gpu: number("tepui.gpu_millis").map(|millis| GpuUsage {
                millis,
                peak_memory_bytes: number("tepui.peak_gpu_memory_bytes").unwrap_or(0),
                count: gpus as u32,
            }),
            mem,
            cpus,
        };
        usage.peak_memory_bytes.or(usage.cpu_millis).map(|_| usage)
    }

    /// Returns the larger of each measurement, with the request of `later`.
    #[must_use]
    pub fn max(self, later: TaskUsage) -> TaskUsage {
        TaskUsage {
            peak_memory_bytes: self.peak_memory_bytes.max(later.peak_memory_bytes),
            cpu_millis: self.cpu_millis.max(later.cpu_millis),
            gpu: self
                .gpu
                .into_iter()
                .chain(later.gpu)
                .reduce(|earlier, later| GpuUsage {
                    millis: earlier.millis.max(later.millis),
                    peak_memory_bytes: earlier.peak_memory_bytes.max(later.peak_memory_bytes),
                    ..later
                }),
            ..later
        }
    }
}
