//! Runs the endpoint tracker on each leader's state, with a client that follows its updates. The
//! hosts of disconnected agents count as down.

use super::availability::launch_of_row;
use std::collections::{BTreeMap, BTreeSet};
use tepui_endpoints::{EndpointState, EndpointTracker, Framework, Masters, Selection, Table, Task};
use tepui_marathon_machine::InstanceId;
use tepui_model::{id::AgentId, wire::TaskState};
use tepui_state::{ClusterState, TaskRecord, is_being_removed};
use tepui_workload::services::{InstanceSummary, id::TaskId, keys};

/// The tracker is updated after this many changes, since a real one sees them in batches too.
const CHANGES_PER_UPDATE: u64 = 5;
/// The table is compared with the whole state after this many changes.
const CHANGES_PER_CHECK: u64 = 8 * CHANGES_PER_UPDATE;

/// Checks that the incrementally maintained table, and a client's copy, match the state.
#[derive(Debug, Default)]
pub struct EndpointChecker {
    trackers: BTreeMap<usize, (EndpointTracker, Table)>,
    changes: u64,
}

/// A client that gets the definitions of apps too.
struct Everything;

impl Selection for Everything {
    fn has_definitions(&self, _: &Framework) -> bool {
        true
    }
}

/// Returns the task of a row, or the tasks of its pod instance.
fn tasks_of_row<'a>(state: &'a ClusterState, table: &Table, row: &Task) -> Vec<&'a TaskRecord> {
    let framework = &table.services[&row.service].framework_id;
    if let Some(task) = state.task_by_str(framework, &row.id) {
        return vec![task];
    }
    tasks_of_launch(state, &AgentId::from(&*row.agent_id), &row.id)
}

/// Returns the tasks that were launched together for a service instance, given one's ID or their row's.
fn tasks_of_launch<'a>(state: &'a ClusterState, agent: &AgentId, id: &str) -> Vec<&'a TaskRecord> {
    let launch = launch_of_row(id);
    let tasks = state.tasks_of_agent(agent).filter(|_| launch.is_some());
    let tasks = tasks.filter(|(_, id, _)| InstanceId::from_task_id(id.as_str()) == launch);
    tasks.map(|(.., it)| &**it).collect()
}

/// Returns the stored instance of a row, unless its scheduler has given up on it.
fn instance_of_row(state: &ClusterState, table: &Table, row: &Task) -> Option<InstanceSummary> {
    let framework = &table.frameworks[&table.services[&row.service].framework_id];
    let instance = TaskId::parse(&row.id)?.instance;
    let name = keys::variable(&framework.name, &format!("{}{instance}", keys::INSTANCES));
    let stored = state.variable(framework.owner.as_deref()?, &name)?;
    InstanceSummary::parse(&stored.value).filter(|it| it.row_id(instance) == *row.id)
}

fn has_run(task: &TaskRecord) -> bool {
    let mut statuses = task.statuses();
    statuses.any(|it| it.state == TaskState::TaskRunning as i32)
}

/// Returns the state of each task by service key and ID. An unreachable task without an instance is
/// left out: once it has been removed, only a table that is built anew lists it again.
fn states<'a>(
    table: &'a Table,
    state: &ClusterState,
) -> BTreeMap<(&'a str, &'a str), EndpointState> {
    let is_abandoned = |row: &Task| {
        table.services[&row.service].is_app
            && instance_of_row(state, table, row).is_none()
            && tasks_of_row(state, table, row)
                .iter()
                .any(|it| it.unreachable)
    };
    let tasks = table.tasks.values().filter(|it| !is_abandoned(it));
    tasks
        .map(|it| ((&*it.service, &*it.id), it.state))
        .collect()
}

impl EndpointChecker {
    /// Forgets the table of a master that has stopped leading.
    pub fn on_term_ended(&mut self, master: usize) {
        self.trackers.remove(&master);
    }

    /// Follows a change of a leader's state.
    pub fn check_step(&mut self, master: usize, state: &ClusterState) -> Result<(), String> {
        self.changes += 1;
        if !self.changes.is_multiple_of(CHANGES_PER_UPDATE) {
            return Ok(());
        }
        let mut state = state.clone();
        state.stop_tracking();
        let down = state
            .agents()
            .filter(|(_, it)| it.disconnected_at_ns.is_some());
        let down: BTreeSet<AgentId> = down.map(|(id, _)| id.clone()).collect();
        let new = || (EndpointTracker::new(0), Table::default());
        let (tracker, copy) = self.trackers.entry(master).or_insert_with(new);
        let before = tracker.table().clone();
        tracker.update(&state, &down, &Masters::default());
        let table = tracker.table();
        copy.apply(table.update_since(&before, &Everything));
        if !self.changes.is_multiple_of(CHANGES_PER_CHECK) {
            return Ok(());
        }
        if copy != table {
            return Err("a client's copy differs from the table".into());
        }
        let mut rebuilt = EndpointTracker::new(0);
        rebuilt.update(&state, &down, &Masters::default());
        let rebuilt = rebuilt.table();
        if states(table, &state) != states(rebuilt, &state)
            || !table.services.keys().eq(rebuilt.services.keys())
        {
            return Err(format!(
                "the table has {:?}, but one built anew has {:?}",
                states(table, &state),
                states(rebuilt, &state)
            ));
        }
        check_against_tasks(table, &state, &down)
    }
}

/// Checks that no row is orphaned, that no serving task is missing, and that only the last
/// endpoints of a service stay ready on a host that is down.
fn check_against_tasks(
    table: &Table,
    state: &ClusterState,
    down: &BTreeSet<AgentId>,
) -> Result<(), String> {
    let mut listed = BTreeSet::new();
    for service in table.services.values() {
        let mut ready_is_down = BTreeSet::new();
        for task in table.tasks_of(&service.key) {
            let records = tasks_of_row(state, table, task);
            let Some(record) = records.first() else {
                return Err(format!("task {} has ended, but has endpoints", task.id));
            };
            let ids = records.iter().map(|it| it.task_id.as_str());
            listed.extend(ids.map(|it| (&*service.framework_id, it)));
            if task.state == EndpointState::Ready {
                let is_unreachable = records.iter().any(|it| it.unreachable);
                ready_is_down.insert(is_unreachable || down.contains(&record.agent_id));
            }
        }
        if ready_is_down.len() > 1 {
            return Err(format!(
                "{} has a dead host among its ready endpoints",
                service.key
            ));
        }
    }
    for (framework, task, record) in state.tasks() {
        let is_live = state
            .framework(framework)
            .is_some_and(|it| !is_being_removed(it));
        let is_serving =
            has_run(record) && is_live && record.state == TaskState::TaskRunning as i32;
        // A pod instance is listed once all its tasks have run.
        let is_starting_pod = || {
            let members = tasks_of_launch(state, &record.agent_id, task.as_str());
            members.iter().any(|it| !has_run(it))
        };
        let is_listed = listed.contains(&(framework.as_str(), task.as_str()));
        let is_pre_deploy = || {
            let instance = InstanceId::from_task_id(task.as_str());
            instance.is_some_and(|(it, _)| it.app.pre_deploy_of().is_some())
        };
        if is_serving && !is_listed && !is_starting_pod() && !is_pre_deploy() {
            return Err(format!("task {task} runs, but has no endpoints"));
        }
    }
    Ok(())
}
