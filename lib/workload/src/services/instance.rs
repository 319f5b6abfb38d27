//! Reads the record of an instance.

use crate::services::id::{APP_TASK_NAME, TaskId, format_task_id};
use serde::Deserialize;

/// The fields of an instance's record that affect its endpoints.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct InstanceSummary {
    /// The version of its definition, in milliseconds since the Unix epoch.
    pub version: i64,
    incarnation: u32,
    /// Whether its readiness check has passed.
    pub is_ready: bool,
    /// Absent while the goal is to run.
    goal: Option<String>,
    is_ending: bool,
    condition: String,
    /// Empty for an app.
    containers: Vec<ContainerSummary>,
}

#[derive(Debug, Deserialize)]
struct ContainerSummary {
    name: String,
}

impl InstanceSummary {
    /// Returns `None` if the value is not such a record.
    pub fn parse(value: &[u8]) -> Option<InstanceSummary> {
        serde_json::from_slice(value).ok()
    }

    /// Returns whether the scheduler is going to kill the instance's tasks.
    pub fn is_stopping(&self) -> bool {
        self.is_ending
            || self.goal.as_deref().is_some_and(|goal| goal != "Running")
            || self.condition == "Killing"
    }

    /// Returns the ID of the instance's row.
    pub fn row_id(&self, instance: &str) -> String {
        let name = self.containers.is_empty().then_some(APP_TASK_NAME);
        format_task_id(instance, name, self.incarnation).to_string()
    }

    /// Returns the position of a task's container in the pod.
    pub fn position(&self, task_id: &str) -> Option<usize> {
        let name = TaskId::parse(task_id)?.name?;
        self.containers
            .iter()
            .position(|container| container.name == name)
    }
}
