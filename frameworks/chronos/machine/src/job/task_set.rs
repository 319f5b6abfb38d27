//! The fields that give each run of a job many tasks.

use super::{Job, is_default};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};

/// Independent tasks, which start as room becomes free.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct JobArray {
    /// The number of indexes.
    pub count: u32,
    /// The variables of each index, or nothing.
    #[serde(default, skip_serializing_if = "is_default")]
    pub parameters: Arc<Vec<BTreeMap<String, String>>>,
    /// How many tasks of a run may exist at a time.
    #[serde(default, skip_serializing_if = "is_default")]
    pub parallelism: Option<u32>,
    /// A run stops when more indexes than this have failed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub max_failures: Option<u32>,
    /// Whether a task may run several indexes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub chunk: Option<Chunking>,
}

/// How many indexes one task of an array runs, if more than one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Chunking {
    /// As many as take about a second.
    Auto,
}

impl JobArray {
    /// Maximum number of indexes.
    pub const MAX_COUNT: u32 = 1_000_000;
    /// The maximum and default of `parallelism`. Each running index has a record.
    pub const MAX_PARALLELISM: u32 = 10_000;
    /// The maximum and default of `maxFailures`. Each failed index has a record.
    pub const MAX_FAILURES: u32 = 10_000;
}

/// Tasks that start, fail and are retried together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobGang {
    /// The number of members.
    pub count: u32,
    /// Whether only member 0 runs the command, and `mpiexec` starts processes in the others.
    #[serde(default, skip_serializing_if = "is_default")]
    pub mpi: bool,
}

impl Job {
    /// Returns whether it is an array whose tasks may run several indexes.
    pub(crate) fn has_chunks(&self) -> bool {
        self.array
            .as_ref()
            .is_some_and(|array| array.chunk.is_some())
    }

    /// Returns whether both jobs have the same indexes, with the same parameters.
    pub(crate) fn has_same_indexes(&self, other: &Job) -> bool {
        let [own, others] = [self, other].map(|job| {
            let array = job.array.as_ref().map(|it| (it.count, &it.parameters));
            (array, job.gang.map(|it| it.count))
        });
        own == others
    }
}
