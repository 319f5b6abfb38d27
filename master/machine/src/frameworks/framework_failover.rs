//! Framework disconnection, failover timeout and removal. Timeouts use cluster time, which advances
//! only while there is a leader.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use tepui_model::id::{AgentId, FrameworkId, TaskId};
use tepui_model::resources::Resources;
use tepui_model::time::ClusterTime;
use tepui_model::wire::TaskState;
use tepui_model::wire::task_status::Reason;
use tepui_protocol::log;
use tepui_protocol::log::operation::Kind;
use tepui_state::{INCREMENTAL_REMOVAL_VERSION, REMOVAL_IN_PROGRESS};

use crate::counters::Counter;
use crate::input::ConnectionId;
use crate::machine::{Machine, holds_resources};
use crate::output::{Destination, ResponseStatus, ViewChange};
use crate::tasks::lifecycle::TaskDisposition;

/// Maximum number of disconnected frameworks without tasks. Their failover timeout may be years
/// long.
const MAX_IDLE_FRAMEWORKS: usize = 1000;
/// Maximum number of frameworks over [`MAX_IDLE_FRAMEWORKS`] removed per step. Later steps remove
/// the rest.
const MAX_EVICTIONS_PER_STEP: usize = 100;
/// Delay between steps of the incremental removal of a framework with many tasks.
const REMOVAL_STEP_INTERVAL: Duration = Duration::from_millis(5);

impl Machine {
    /// Handles the loss of a subscription's stream.
    pub(crate) fn handle_scheduler_disconnected(&mut self, connection: ConnectionId) {
        if let Some(framework_id) = self.frameworks.find_by_connection(connection).cloned() {
            self.disconnect_framework(&framework_id);
        }
    }

    /// Recovers the framework's offers, drops its filters and starts its failover timer. With a
    /// timeout of 0 (the Mesos default) the framework is removed immediately.
    fn disconnect_framework(&mut self, framework_id: &FrameworkId) {
        if self.frameworks.close_session(framework_id).is_none() {
            return;
        }
        self.recover_framework_offers(framework_id);
        self.discard_framework_inverse_offers(framework_id);
        self.allocator.deactivate_framework(framework_id);
        self.log_operation(Kind::FrameworkDisconnected(log::FrameworkDisconnected {
            framework_id: framework_id.as_str().to_owned(),
            cluster_time_ns: self.cluster_time(self.now).as_nanos(),
            wall_time: self.wall.as_secs(),
        }));
        self.output.view_changes.push(ViewChange::Framework {
            framework_id: framework_id.clone(),
            connected: false,
            active: false,
            transport: None,
            metrics: self.frameworks.metrics(framework_id).cloned(),
        });
        let timeout = self
            .framework_infos
            .get(framework_id)
            .map_or_else(Default::default, |info| info.failover_timeout);
        if timeout.is_zero() {
            self.remove_framework(framework_id);
        } else {
            self.frameworks
                .set_failover_deadline(framework_id, self.now + timeout);
            self.track_idle_framework(framework_id);
        }
        self.allocation_schedule.trigger(self.now);
    }

    /// Counts a disconnected framework without tasks toward [`MAX_IDLE_FRAMEWORKS`]. A detached one
    /// is instead removed at the end of this step. Call this whenever a framework disconnects or
    /// one of its tasks is removed.
    pub(crate) fn track_idle_framework(&mut self, framework_id: &FrameworkId) {
        if self.frameworks.is_connected(framework_id)
            || self.frameworks.is_being_removed(framework_id)
        {
            return;
        }
        let record = self.state.framework(framework_id);
        // A leader change does not count as a disconnection.
        let Some(since) = record.and_then(|it| it.disconnected_at_ns) else {
            return;
        };
        if self.state.tasks_of_framework(framework_id).next().is_some() {
            return;
        }
        if self.is_detached_framework(framework_id) {
            self.frameworks
                .set_failover_deadline(framework_id, self.now)
        } else {
            self.frameworks.set_idle(framework_id, ClusterTime(since))
        }
    }

    /// Counts the previous leader's frameworks as idle if they have no tasks and have not
    /// resubscribed within `agent_reregister_timeout`.
    pub(crate) fn track_idle_recovered_frameworks(&mut self) {
        if self.now < self.recovered_at + self.config.agent_reregister_timeout {
            return;
        }
        let idle_frameworks: Vec<FrameworkId> = self
            .frameworks
            .disconnected()
            .filter(|id| {
                let record = self.state.framework(id);
                record.is_some_and(|it| it.disconnected_at_ns.is_none())
                    && self.state.tasks_of_framework(id).next().is_none()
            })
            .cloned()
            .collect();
        for framework_id in idle_frameworks {
            self.frameworks
                .set_idle(&framework_id, self.cluster_time_at_recovery);
        }
    }

    /// Removes frameworks whose failover timeout has expired. If there are too many idle
    /// frameworks, also removes those that disconnected first.
    pub(crate) fn expire_frameworks(&mut self) {
        while let Some(framework_id) = self.frameworks.pop_failover_timeout(self.now) {
            if !self.frameworks.is_connected(&framework_id) {
                self.remove_framework(&framework_id);
            }
        }
        for _ in 0..MAX_EVICTIONS_PER_STEP {
            let Some(framework_id) = self.frameworks.pop_idle_over_limit(MAX_IDLE_FRAMEWORKS)
            else {
                break;
            };
            // A returning agent may have restored one of its tasks.
            if self
                .state
                .tasks_of_framework(&framework_id)
                .next()
                .is_none()
            {
                self.remove_framework(&framework_id);
            }
        }
    }

    /// Removes a framework after TEARDOWN or its failover timeout. Agents shut it down, its tasks
    /// become KILLED with reason FRAMEWORK_REMOVED (no updates are sent), and its ID is rejected
    /// from then on.
    pub(crate) fn remove_framework(&mut self, framework_id: &FrameworkId) {
        if !self.is_framework_live(framework_id) {
            return;
        }
        self.counters
            .increment(Counter::MessagesUnregisterFramework);
        self.recover_framework_offers(framework_id);
        self.discard_framework_inverse_offers(framework_id);
        let session = self.frameworks.close_session(framework_id);
        self.frameworks.remove(framework_id);
        self.update_buffer.remove_framework(framework_id);

        let tasks = self.state.tasks_of_framework(framework_id);
        let executors = self.state.executors_of_framework(framework_id);
        let agents: BTreeSet<&str> = tasks
            .map(|(_, task)| task.agent_id.as_str())
            .chain(executors.map(|it| it.agent_id.as_str()))
            .collect();
        let agents: Vec<AgentId> = agents.into_iter().map(AgentId::from).collect();
        for agent_id in &agents {
            // An unreachable agent gets the command when it returns, after any launches that it has
            // not received yet.
            let record = self.state.agent(agent_id);
            let is_unreachable =
                record.is_some_and(|it| it.state() == log::AgentState::Unreachable);
            if is_unreachable || self.agents.get(agent_id).is_some() {
                self.issue_command(
                    agent_id,
                    log::command::Kind::ShutdownFramework(log::ShutdownFramework {
                        framework_id: framework_id.as_str().to_owned(),
                    }),
                );
            }
        }
        let budget = self.config.task_removals_per_step;
        let first_over_budget = self.state.tasks_of_framework(framework_id).nth(budget);
        // Older releases would mistake a partly removed framework for a disconnected one.
        let supports_incremental_removal =
            self.state.cluster_version() >= INCREMENTAL_REMOVAL_VERSION;
        if first_over_budget.is_some() && supports_incremental_removal {
            self.begin_incremental_removal(framework_id);
        } else {
            self.finish_framework_removal(framework_id);
        }
        if let Some(session) = session {
            self.close_connection(
                Destination::Scheduler(session.connection),
                ResponseStatus::Ok,
                "the framework was removed",
            );
        }
        self.allocation_schedule.trigger(self.now);
    }

    /// Starts removing a framework with many tasks in batches, so that other inputs are served in
    /// between. The next leader recognizes it by the [`REMOVAL_IN_PROGRESS`] disconnection time.
    fn begin_incremental_removal(&mut self, framework_id: &FrameworkId) {
        self.log_operation(Kind::FrameworkDisconnected(log::FrameworkDisconnected {
            framework_id: framework_id.as_str().to_owned(),
            cluster_time_ns: REMOVAL_IN_PROGRESS,
            wall_time: self.wall.as_secs(),
        }));
        self.allocator.deactivate_framework(framework_id);
        self.output.view_changes.push(ViewChange::Framework {
            framework_id: framework_id.clone(),
            connected: false,
            active: false,
            transport: None,
            metrics: None,
        });
        self.frameworks
            .schedule_removal_step(framework_id, self.now);
    }

    /// Terminates the next batch of tasks of a framework being removed. [`Kind::RemoveFramework`]
    /// does the same for the last batch.
    pub(crate) fn continue_incremental_removal(&mut self) {
        let Some(framework_id) = self.frameworks.next_due_removal(self.now).cloned() else {
            return;
        };
        let tasks = self.state.tasks_of_framework(&framework_id);
        let budget = self.config.task_removals_per_step;
        let tasks: Vec<TaskId> = tasks.take(budget + 1).map(|(id, _)| id.clone()).collect();
        if tasks.len() <= budget {
            self.frameworks.remove(&framework_id);
            self.finish_framework_removal(&framework_id);
            return;
        }
        let message = format!("Framework {framework_id} removed");
        for task_id in &tasks[..budget] {
            self.transition_task(
                &framework_id,
                task_id,
                TaskState::TaskKilled,
                Reason::FrameworkRemoved,
                &message,
                TaskDisposition::Completed,
            );
        }
        self.frameworks
            .schedule_removal_step(&framework_id, self.now + REMOVAL_STEP_INTERVAL);
    }

    fn finish_framework_removal(&mut self, framework_id: &FrameworkId) {
        let mut agents: BTreeSet<AgentId> = BTreeSet::new();
        // Sum the resources, so that the allocator is called once per agent instead of once per
        // task.
        let mut used: BTreeMap<AgentId, Resources> = BTreeMap::new();
        for (_, task) in self.state.tasks_of_framework(framework_id) {
            let agent_id = task.agent_id.clone();
            if holds_resources(task) {
                let resources = task.allocated_resources();
                used.entry(agent_id.clone()).or_default().add(&resources);
            }
            agents.insert(agent_id);
        }
        for executor in self.state.executors_of_framework(framework_id) {
            let agent_id = AgentId::from(executor.agent_id.as_str());
            let resources = Resources::from_wire(&executor.resources).unwrap_or_default();
            used.entry(agent_id.clone()).or_default().add(&resources);
            agents.insert(agent_id);
        }
        for (agent_id, resources) in used {
            self.release_resources(framework_id, &agent_id, &resources);
        }
        let operations = self.state.operations_of_framework(framework_id);
        agents.extend(operations.map(|it| AgentId::from(it.agent_id.as_str())));
        (self.accounting).release_framework(&self.state, framework_id, self.wall);
        self.log_operation(Kind::RemoveFramework(log::RemoveFramework {
            framework_id: framework_id.as_str().to_owned(),
            wall_time: self.wall.as_secs(),
        }));
        self.allocator.remove_framework(framework_id);
        self.framework_infos.remove(framework_id);
        self.output
            .view_changes
            .push(ViewChange::FrameworkRemoved(framework_id.clone()));
        // The framework's tasks and operations may have been the last ones on a draining agent.
        for agent_id in &agents {
            self.finish_drain_if_empty(agent_id);
        }
        self.allocation_schedule.trigger(self.now);
    }
}
