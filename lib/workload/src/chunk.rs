//! Chunks: one task that runs several indexes of an array in turn.
//!
//! The task is complete as that of its first index, so an agent that cannot run chunks runs only that
//! one. Any other goes on while the indexes succeed quickly, and then [reports](ChunkReport) the last one
//! that it has started. From then on, the task is that index's. The earlier ones have succeeded, and the
//! later ones never start.

use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, time::Duration};
use tepui_model::wire::{CommandInfo, Label, TaskStatus};

/// The task's variable with a [`ChunkPlan`] in JSON.
pub const CHUNK_VARIABLE: &str = "TEPUI_TASK_CHUNK";
/// The most indexes of one chunk.
pub const MAX_CHUNK_SIZE: u32 = 1000;
/// An index that takes this long is the last of its chunk.
pub const LONG_INDEX: Duration = Duration::from_secs(1);
/// The directory in the sandbox with a folder for each index before the last.
pub const INDEXES_DIR: &str = ".indexes";

const INDEX_LABEL: &str = "tepui.chunk_index";
const AGE_LABEL: &str = "tepui.chunk_index_millis";

/// The indexes that a task may run after its own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkPlan {
    /// The last of them.
    pub last: u32,
    /// The variables in which an index differs from the first, apart from its number.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub variables: BTreeMap<u32, BTreeMap<String, String>>,
}

impl ChunkPlan {
    /// Returns the plan of the task whose own index is `first`, if it has a valid one.
    pub fn of(command: &CommandInfo, first: u32) -> Option<ChunkPlan> {
        let mut variables = command.environment.as_ref()?.variables.iter();
        let variable = variables.find(|variable| variable.name == CHUNK_VARIABLE)?;
        let plan: ChunkPlan = serde_json::from_str(variable.value()).ok()?;
        (plan.last.checked_sub(first)? < MAX_CHUNK_SIZE).then_some(plan)
    }
}

/// Says in a status which index is the last of a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkReport {
    /// That index.
    pub index: u32,
    /// The time since its start.
    pub age: Duration,
}

impl ChunkReport {
    /// Returns the report in a status, if it has one.
    pub fn of(status: &TaskStatus) -> Option<ChunkReport> {
        let labels = &status.labels.as_ref()?.labels;
        let value = |key| Some(labels.iter().find(|label| label.key == key)?.value());
        Some(ChunkReport {
            index: value(INDEX_LABEL)?.parse().ok()?,
            age: Duration::from_millis(value(AGE_LABEL)?.parse().ok()?),
        })
    }

    /// Returns the labels of a status that carries it.
    pub fn to_labels(self) -> [Label; 2] {
        let values = [
            (INDEX_LABEL, self.index.to_string()),
            (AGE_LABEL, self.age.as_millis().to_string()),
        ];
        values.map(|(key, value)| Label {
            key: key.to_owned(),
            value: Some(value),
        })
    }
}

/// Returns the ID by which agents and the archive know an index before the last of a chunk. It takes the
/// place of the task's or the container's.
pub fn index_id(chunk_id: &str, index: u32) -> String {
    format!("{chunk_id}.{index}")
}

/// Reverts [`index_id`].
pub fn split_index_id(id: &str) -> Option<(&str, u32)> {
    let (chunk_id, index) = id.rsplit_once('.')?;
    Some((chunk_id, index.parse().ok()?))
}
