//! Groups tasks by their service, job or name.

use crate::records;
use tepui_state::TaskRecord;
use tepui_workload::owner::job_of;
use tepui_workload::services::{
    VERSION_VARIABLE,
    id::{service_id, service_prefix},
};

/// Returns the version of the service's definition that a task was launched with.
pub(crate) fn service_version(task: &TaskRecord) -> Option<&str> {
    service_prefix(task.task_id.as_str())?;
    records::environment_variable(task.info_payload(), VERSION_VARIABLE)
}

/// What a task is an instance or run of, within its framework.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Workload<'a> {
    /// A service, by its [task ID prefix](service_prefix).
    Service(&'a str),
    Job(&'a str),
    /// The tasks with this name.
    Named(&'a str),
}

impl<'a> Workload<'a> {
    pub(crate) fn of(task: &'a TaskRecord) -> Workload<'a> {
        let id = task.task_id.as_str();
        let job = job_of(id).map(Workload::Job);
        job.or_else(|| service_prefix(id).map(Workload::Service))
            .unwrap_or_else(|| Workload::Named(task.name()))
    }

    /// Returns the field of task rows that has the [name](Workload::name).
    pub(crate) fn field(self) -> &'static str {
        match self {
            Workload::Service(_) => "service",
            Workload::Job(_) => "job",
            Workload::Named(_) => "name",
        }
    }

    /// Returns the name that users know.
    pub(crate) fn name(self) -> String {
        match self {
            Workload::Service(prefix) => service_id(prefix),
            Workload::Job(name) | Workload::Named(name) => name.to_owned(),
        }
    }
}
