//! Renders running containers for `/containers`, `/monitor/statistics` and GET_CONTAINERS.

use super::{executors, values};
use serde_json::{Value, json};
use tepui_agent_machine::{
    model::wire,
    output::{AgentView, TaskView},
};
use tepui_service::proto::json::to_value;

/// A running container with its status and resource usage.
#[derive(Debug, Clone)]
pub(crate) struct ContainerReport {
    framework_id: String,
    executor_id: String,
    executor_name: String,
    source: String,
    container_id: String,
    status: Option<wire::ContainerStatus>,
    statistics: Option<wire::ResourceStatistics>,
}

/// Returns the running containers, each represented as a single task.
pub(crate) fn running_containers(view: &AgentView) -> impl Iterator<Item = TaskView> {
    let frameworks = view.frameworks.iter();
    let runs = frameworks.flat_map(|it| executors::framework_executors(view, it));
    runs.filter(|it| it.is_running()).map(|it| it.as_task())
}

/// Selects containers by the query parameters of a request.
#[derive(Debug, Clone, Default)]
pub(crate) struct ContainerFilter {
    pub(crate) container_id: Option<String>,
    pub(crate) framework_id: Option<String>,
    pub(crate) executor_id: Option<String>,
}

impl ContainerFilter {
    /// Returns whether the task's container matches the filter.
    pub(crate) fn matches(&self, task: &TaskView) -> bool {
        let field_matches = |expected: &Option<String>, value: &str| {
            expected.as_ref().is_none_or(|expected| expected == value)
        };
        field_matches(&self.container_id, &task.task.container_id)
            && field_matches(&self.framework_id, &task.task.framework_id)
            && field_matches(&self.executor_id, &task.task.executor_id)
    }
}

/// Containers on the host network have no addresses to report.
fn without_host_network(mut status: wire::ContainerStatus) -> wire::ContainerStatus {
    status
        .network_infos
        .retain(|it| !it.ip_addresses.is_empty());
    status
}

/// Returns the entry of a nested or standalone container for GET_CONTAINERS. As in Mesos, only the
/// ID in its status names the parent.
pub(crate) fn without_executor(
    id: wire::ContainerId,
    status: Option<wire::ContainerStatus>,
    statistics: Option<wire::ResourceStatistics>,
) -> wire::agent::response::get_containers::Container {
    wire::agent::response::get_containers::Container {
        container_id: wire::ContainerId {
            value: id.value.clone(),
            parent: None,
        },
        container_status: Some(wire::ContainerStatus {
            container_id: Some(id),
            ..without_host_network(status.unwrap_or_default())
        }),
        resource_statistics: statistics,
        ..Default::default()
    }
}

impl ContainerReport {
    /// Combines a task with the status and statistics from the containerizer.
    pub(crate) fn new(
        task: &TaskView,
        status: Option<wire::ContainerStatus>,
        statistics: Option<wire::ResourceStatistics>,
    ) -> ContainerReport {
        let resources = values::resources_from_wire(&task.task.resources);
        let statistics = statistics.map(|mut it| {
            // Soft limits are always reported, with or without a hard limit.
            it.cpus_soft_limit = it
                .cpus_soft_limit
                .or(resources.cpus().map(|it| it.as_f64()));
            let mem = resources
                .mem()
                .map(|it| (it.as_f64() * f64::from(1 << 20)) as u64);
            it.mem_soft_limit_bytes = it.mem_soft_limit_bytes.or(mem);
            it
        });
        ContainerReport {
            framework_id: task.task.framework_id.clone(),
            executor_id: task.task.executor_id.clone(),
            executor_name: executors::executor_name(task),
            source: task.task.task_id.clone(),
            container_id: task.task.container_id.clone(),
            status: status.map(without_host_network),
            statistics,
        }
    }

    /// Returns the entry for `/monitor/statistics`, or `None` without statistics.
    pub(crate) fn to_statistics_json(&self) -> Option<Value> {
        let statistics = self.statistics.as_ref()?;
        Some(json!({
            "framework_id": self.framework_id,
            "executor_id": self.executor_id,
            "executor_name": self.executor_name,
            "source": self.source,
            "statistics": to_value(statistics),
        }))
    }

    /// Returns the entry for `/containers`.
    pub(crate) fn to_json(&self) -> Value {
        let mut value = json!({
            "framework_id": self.framework_id,
            "executor_id": self.executor_id,
            "executor_name": self.executor_name,
            "source": self.source,
            "container_id": self.container_id,
        });
        values::insert_if_some(&mut value, "status", self.status.as_ref().map(to_value));
        values::insert_if_some(
            &mut value,
            "statistics",
            self.statistics.as_ref().map(to_value),
        );
        value
    }

    /// Returns the entry for GET_CONTAINERS.
    pub(crate) fn into_v1(self) -> wire::agent::response::get_containers::Container {
        wire::agent::response::get_containers::Container {
            framework_id: Some(wire::FrameworkId {
                value: self.framework_id,
            }),
            executor_id: Some(wire::ExecutorId {
                value: self.executor_id,
            }),
            executor_name: Some(self.executor_name),
            container_id: wire::ContainerId {
                value: self.container_id,
                parent: None,
            },
            container_status: self.status,
            resource_statistics: self.statistics,
        }
    }
}
