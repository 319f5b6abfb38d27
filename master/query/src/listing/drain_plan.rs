//! Predicts what a graceful drain would do to the tasks of an agent.
//!
//! The built-in schedulers' tasks are recognized by the form of their IDs. Placement constraints
//! and fixed host ports are known only to the schedulers, and are not considered.

use super::{
    amounts::{ColumnAmounts, RESOURCE_NAMES},
    query::InvalidQuery,
    rows::{AgentRow, TaskRow},
    tables::{ListRow, ListingTables},
};
use crate::{json::JsonWriter, view::authorization::Approver};
use std::collections::BTreeMap;
use tepui_master_machine::model::wire::TaskState;
use tepui_workload::owner::Owner;

/// What happens to a task in a graceful drain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    PersistentVolume,
    NoRoom,
    OtherFramework,
    Finishes,
    Moves,
}

impl Outcome {
    /// Returns the name for programs and the explanation for people.
    fn describe(self) -> (&'static str, &'static str) {
        match self {
            Outcome::PersistentVolume => (
                "persistent_volume",
                "cannot move, because its persistent volume is on this agent",
            ),
            Outcome::NoRoom => ("no_room", "cannot move, because no other agent has room"),
            Outcome::OtherFramework => (
                "other_framework",
                "stopped at the deadline, unless it ends or its framework moves it first",
            ),
            Outcome::Finishes => ("finishes", "may finish until the deadline"),
            Outcome::Moves => ("moves", "replaced on another agent before it is stopped"),
        }
    }
}

/// The unallocated resources of the agents that accept tasks.
struct Room<'a>(Vec<(&'a AgentRow, ColumnAmounts)>);

impl Room<'_> {
    /// Takes the task's resources from the first agent that has them, if there is one.
    fn take(&mut self, task: &TaskRow) -> bool {
        let role = task.record.role();
        let is_usable = |reserved_for: &str| {
            let rest = role.strip_prefix(reserved_for);
            rest.is_some_and(|it| it.is_empty() || it.starts_with('/'))
        };
        let found = self.0.iter_mut().find(|(agent, free)| {
            let reserved = agent.info.reserved.iter();
            let withheld = reserved.filter(|(role, _)| !is_usable(role));
            let usable = withheld.fold(agent.total, |rest, (_, it)| rest.saturating_sub(it));
            free.covers(&task.allocated) && usable.covers(&task.allocated)
        });
        if let Some((_, free)) = found {
            *free = free.saturating_sub(&task.allocated);
            return true;
        }
        false
    }
}

/// Returns the kind and name of the task's workload, and what happens to the task.
fn classify(task: &TaskRow, room: &mut Room<'_>) -> (&'static str, String, Outcome) {
    let service = match crate::records::owner_of(&task.record) {
        Owner::Job(job) => return ("job", job.to_owned(), Outcome::Finishes),
        service @ Owner::Service(_) => service.name(),
        other => return ("task", other.name(), Outcome::OtherFramework),
    };
    let resources = task.record.resources();
    let mut disks = resources.iter().filter_map(|it| it.disk.as_ref());
    let outcome = if disks.any(|it| it.persistence.is_some()) {
        Outcome::PersistentVolume
    } else if room.take(task) {
        Outcome::Moves
    } else {
        Outcome::NoRoom
    };
    ("service", service, outcome)
}

/// Returns the agent's visible tasks as JSON, grouped by workload and outcome. Those that cannot
/// move come first.
///
/// # Errors
/// The agent is unknown.
pub fn render_drain_plan(
    tables: &ListingTables,
    approver: &Approver,
    agent_id: &str,
) -> Result<String, InvalidQuery> {
    if tables.agent(agent_id).is_none() {
        return Err(InvalidQuery(format!(
            "agent is {agent_id:?}: expected the ID of a registered agent"
        )));
    }
    let is_starting_or_running = |task: &&TaskRow| {
        use TaskState::{TaskRunning, TaskStaging, TaskStarting};
        let state = TaskState::try_from(task.state);
        matches!(state, Ok(TaskStaging | TaskStarting | TaskRunning))
    };
    let mut tasks = Vec::new();
    let mut running_elsewhere: BTreeMap<(&str, String), u64> = BTreeMap::new();
    for task in tables.active_tasks().filter(is_starting_or_running) {
        if !task.is_visible(tables, approver) {
            continue;
        }
        if task.record.agent_id.as_str() == agent_id {
            tasks.push(task);
        } else if task.state == TaskState::TaskRunning as i32
            && let Some(service) = crate::records::owner_of(&task.record).service()
        {
            let key = (task.record.framework_id.as_str(), service);
            *running_elsewhere.entry(key).or_default() += 1;
        }
    }
    // First fit decreasing.
    tasks.sort_by_key(|it| {
        (
            std::cmp::Reverse(it.allocated.0),
            it.record.task_id.as_str(),
        )
    });
    let others = tables.agents().iter();
    let others = others.filter(|it| it.is_schedulable() && it.info.record.agent_id != agent_id);
    let mut room = Room(others.map(|it| (it, it.free())).collect());
    let mut groups: BTreeMap<_, (&TaskRow, u64)> = BTreeMap::new();
    for task in tasks {
        let (kind, name, outcome) = classify(task, &mut room);
        let key = (outcome, name, kind, task.record.framework_id.as_str());
        groups.entry(key).or_insert((task, 0)).1 += 1;
    }
    let mut writer = JsonWriter::new();
    writer.object(|it| {
        it.array_field("workloads", |it| {
            for ((outcome, name, kind, framework_id), (largest, count)) in groups {
                it.object(|it| {
                    let (outcome, explanation) = outcome.describe();
                    let framework = tables.framework_of(largest);
                    it.string_field("kind", kind);
                    it.string_field("name", &name);
                    it.string_field("framework", framework_id);
                    it.string_field("framework_name", framework.map_or("", |it| &*it.name));
                    it.integer_field("tasks", count);
                    let elsewhere = running_elsewhere.get(&(framework_id, name));
                    it.integer_field("elsewhere", elsewhere.copied().unwrap_or_default());
                    it.string_field("outcome", outcome);
                    it.string_field("explanation", explanation);
                    for (name, amount) in RESOURCE_NAMES.into_iter().zip(largest.allocated.0) {
                        it.double_field(name, amount.as_f64());
                    }
                });
            }
        });
    });
    Ok(writer.finish())
}
