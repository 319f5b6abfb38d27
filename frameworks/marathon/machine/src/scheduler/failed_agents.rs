//! Acts on the master's report of failed agents, which comes long before it marks them unreachable.
//!
//! - A stateless service with several instances loses those on a host that is down at once.
//! - Any other instance is unreachable once its agent has been silent for the ping timeout.
//! - While the master suspects a network partition, the instances of only one agent in each
//!   [`PARTITION_REPLACEMENT_INTERVAL`] are replaced.
//!
//! The master sends no update when an agent returns that it never marked unreachable, so the
//! scheduler asks about those tasks until a reply is confirmed by the agent.

use super::{MarathonScheduler, task_reconciliation::reconcile_calls, timers::SchedulerTimer};
use crate::{Instance, PathId, command::AgentFailures, instance::Condition};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tepui_model::wire::{self, TaskState, TaskStatus, scheduler::call::reconcile};

/// Replacements would crowd the few agents that are left, for instances that probably still serve.
const PARTITION_REPLACEMENT_INTERVAL: Duration = Duration::from_secs(60);

/// The interval at which the master is asked about unconfirmed tasks.
const CONFIRMATION_INTERVAL: Duration = Duration::from_secs(2);

/// The master's latest report, and the scheduler's progress on it.
#[derive(Debug, Default)]
pub(super) struct FailedAgents {
    report: AgentFailures,
    /// The agents whose instances may be replaced despite the suspected partition.
    written_off: BTreeSet<String>,
    /// The agent of each task that may have returned without a status update, by task ID.
    unconfirmed: BTreeMap<String, String>,
    is_confirmation_due: bool,
}

impl FailedAgents {
    fn is_reported(&self, agent: &str) -> bool {
        self.report.down.contains(agent) || self.report.timed_out.contains(agent)
    }

    /// Returns whether an unreachable instance may be replaced once its strategy says so.
    pub fn allows_replacement(&self, instance: &Instance) -> bool {
        let location = instance.location.as_ref();
        !self.report.is_partition_suspected
            || location.is_some_and(|it| self.written_off.contains(&it.agent_id))
    }

    /// Notes that the state of a task is known.
    pub fn confirm(&mut self, task_id: &str) {
        self.unconfirmed.remove(task_id);
    }
}

impl MarathonScheduler {
    pub(super) fn handle_agent_failures(&mut self, report: &AgentFailures) {
        let before = std::mem::replace(&mut self.failed_agents.report, report.clone());
        if report.is_partition_suspected != before.is_partition_suspected {
            self.failed_agents.written_off.clear();
            self.set_write_off_timer();
        }
        let has_new_failure =
            !report.down.is_subset(&before.down) || !report.timed_out.is_subset(&before.timed_out);
        if has_new_failure || before.is_partition_suspected && !report.is_partition_suspected {
            self.review_reachability();
        }
        self.confirm_tasks();
    }

    fn set_write_off_timer(&mut self) {
        if self.failed_agents.report.is_partition_suspected {
            let at = self.now.monotonic + PARTITION_REPLACEMENT_INTERVAL;
            self.timers.reset(at, SchedulerTimer::WriteOffAgent);
        }
    }

    /// Lets the instances of one more agent be replaced during a suspected partition.
    pub(super) fn write_off_next_agent(&mut self) {
        let instances = self.state.instances.values().flat_map(|it| it.values());
        let mut held = instances.filter(|it| {
            it.condition == Condition::Unreachable
                && it.is_due_for_replacement(self.in_past(it.since), self.now.wall)
                && !self.failed_agents.allows_replacement(it)
        });
        if let Some(agent) = held.find_map(|it| Some(it.location.as_ref()?.agent_id.clone())) {
            self.failed_agents.written_off.insert(agent);
            self.review_reachability();
        }
        self.set_write_off_timer();
    }

    fn review_reachability(&mut self) {
        for (id, app_state) in &mut self.app_states {
            app_state.is_reachability_stale = true;
            self.dirty_apps.insert(id.clone());
        }
    }

    /// Applies the report to an app's instances, as far as the step's budget allows.
    pub(super) fn update_reachability(&mut self, id: &PathId) {
        let Some(app_state) = self.app_states.get_mut(id) else {
            return;
        };
        if !std::mem::take(&mut app_state.is_reachability_stale) {
            return;
        }
        let has_several = app_state.target_count() > 1;
        let (agents, now) = (&self.failed_agents, self.now.wall);
        let has_failed = |it: &Instance, agent: &str| {
            agents.report.timed_out.contains(agent)
                || has_several && it.is_interchangeable() && agents.report.down.contains(agent)
        };
        let affected = self
            .instances_of(id)
            .filter(|it| match it.reachable_location() {
                Some(location) => has_failed(it, &location.agent_id),
                None => {
                    it.condition == Condition::Unreachable
                        && it.is_due_for_replacement(self.in_past(it.since), now)
                        && agents.allows_replacement(it)
                }
            });
        let affected: Vec<_> = affected.take(self.work_budget as usize).cloned().collect();
        for instance in affected {
            self.work_budget -= 1;
            match instance.reachable_location() {
                Some(location) => self.presume_unreachable(&instance, &location.agent_id),
                None => self.check_unreachable_timeout(&instance.id),
            }
        }
        if let Some(app_state) = self.app_states.get_mut(id) {
            app_state.is_reachability_stale = self.work_budget == 0;
        }
    }

    fn presume_unreachable(&mut self, instance: &Instance, agent: &str) {
        for task_id in instance.live_task_ids() {
            self.handle_status_update(&TaskStatus {
                task_id: wire::TaskId {
                    value: task_id.clone(),
                },
                agent_id: Some(wire::AgentId {
                    value: agent.to_owned(),
                }),
                state: TaskState::TaskUnreachable as i32,
                message: Some("The agent does not respond".to_owned()),
                ..TaskStatus::default()
            });
            self.await_confirmation(&task_id, agent);
        }
    }

    /// Remembers a task whose agent is silent, to ask about it again.
    pub(super) fn await_confirmation(&mut self, task_id: &str, agent: &str) {
        let unconfirmed = &mut self.failed_agents.unconfirmed;
        unconfirmed.insert(task_id.to_owned(), agent.to_owned());
        if !self.failed_agents.is_reported(agent) {
            self.set_confirmation_timer();
        }
    }

    fn set_confirmation_timer(&mut self) {
        if !std::mem::replace(&mut self.failed_agents.is_confirmation_due, true) {
            let timer = SchedulerTimer::ConfirmTasks;
            self.timers
                .set_after(self.now, CONFIRMATION_INTERVAL, timer);
        }
    }

    pub(super) fn handle_confirmation_timer(&mut self) {
        self.failed_agents.is_confirmation_due = false;
        self.confirm_tasks();
    }

    /// Asks about the unconfirmed tasks of agents that are not reported as failed.
    fn confirm_tasks(&mut self) {
        let agents = &self.failed_agents;
        let tasks = agents.unconfirmed.iter();
        let tasks = tasks.filter(|(_, agent)| !agents.is_reported(agent));
        let tasks = tasks.map(|(task, agent)| reconcile::Task {
            task_id: wire::TaskId {
                value: task.clone(),
            },
            agent_id: Some(wire::AgentId {
                value: agent.clone(),
            }),
        });
        let tasks: Vec<_> = tasks.collect();
        // The next subscription reconciles every task.
        if !tasks.is_empty() && self.session.is_connected {
            self.out.calls.extend(reconcile_calls(&tasks));
            self.set_confirmation_timer();
        }
    }
}

impl Instance {
    /// Returns whether a second copy does no harm, and the definition leaves the timing to the
    /// scheduler.
    fn is_interchangeable(&self) -> bool {
        let app = &self.app;
        app.unreachable.is_default() && !app.daemon && !app.must_not_overlap()
    }
}
