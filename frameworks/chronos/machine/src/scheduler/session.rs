//! The subscription to the master: framework identity, task reconciliation and kills.

use super::{ChronosScheduler, timers::ChronosTimer};
use crate::{
    ChronosSettings,
    runs::{Attempt, Run},
};
use std::{collections::BTreeSet, time::Duration};
use tepui_framework_machine::call;
use tepui_model::wire::{
    self, FrameworkInfo, framework_info::Capability, scheduler::call::reconcile,
};
use tepui_workload::scheduler::SchedulerKind;

/// Maximum number of tasks in one RECONCILE call.
const RECONCILE_BATCH_SIZE: usize = 1000;
/// The interval at which an unanswered reconciliation is repeated. A new leader says nothing about a
/// task that it does not know until the task's agent has re-registered.
const RECONCILE_RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// The state of the subscription to the master.
#[derive(Debug, Default)]
pub(super) struct SubscriptionState {
    /// The stored framework ID, or the one that the master last confirmed.
    pub framework_id: Option<String>,
    /// The master's region.
    pub region: Option<String>,
    /// Whether the framework is currently subscribed.
    pub is_subscribed: bool,
    /// Tasks that the master has reported as unreachable during the current subscription.
    unreachable_tasks: BTreeSet<String>,
    /// Tasks that were not known to have started when they were reconciled, and have had no status
    /// since.
    unanswered_tasks: BTreeSet<String>,
}

impl SubscriptionState {
    /// Records whether the latest status update reports a task as unreachable.
    pub fn record_status(&mut self, task_id: &str, is_unreachable: bool) {
        self.unanswered_tasks.remove(task_id);
        if is_unreachable {
            self.unreachable_tasks.insert(task_id.to_owned());
        } else {
            self.unreachable_tasks.remove(task_id);
        }
    }

    /// Returns whether the master has confirmed that a task is unreachable. Always false while
    /// disconnected, because the task may have come back.
    pub fn is_confirmed_unreachable(&self, task_id: &str) -> bool {
        self.unreachable_tasks.contains(task_id)
    }
}

impl ChronosScheduler {
    /// Handles a new subscription: resends calls that the master may have missed and reconciles
    /// tasks.
    pub(super) fn handle_subscribed(
        &mut self,
        framework_id: wire::FrameworkId,
        region: Option<String>,
    ) {
        self.session = SubscriptionState {
            framework_id: Some(framework_id.value),
            region,
            is_subscribed: true,
            ..SubscriptionState::default()
        };
        self.kills.handle_subscribed();
        self.gangs = Default::default();
        self.launch_queue.has_changed = true;
        self.offer_demand.handle_subscribed(self.now.monotonic);
        self.reconcile_tasks();
    }

    pub(super) fn handle_disconnected(&mut self) {
        self.session.is_subscribed = false;
        self.gangs = Default::default();
        self.session.unreachable_tasks.clear();
    }

    /// Requests explicit reconciliation of all expected tasks, then implicit reconciliation to find
    /// any others.
    pub(super) fn reconcile_tasks(&mut self) {
        let interval = self.settings.reconcile_interval;
        self.timers
            .reset(self.now.monotonic + interval, ChronosTimer::ReconcileTasks);
        if !self.session.is_subscribed {
            return;
        }
        let runs = self.runs_by_task.values();
        let runs = runs.filter_map(|it| self.state.run(it));
        let attempts = runs.filter(|it| it.has_task());
        let attempts: Vec<&Attempt> = attempts.filter_map(|it| it.last_attempt()).collect();
        let unstarted = attempts.iter().filter(|it| it.started_at.is_none());
        self.session.unanswered_tasks = unstarted.map(|it| it.task_id.clone()).collect();
        self.output.calls.extend(reconcile_calls(&attempts));
        self.output.calls.push(call::reconcile(Vec::new()));
        self.schedule_reconcile_retry();
    }

    /// Repeats the reconciliation of launches that may have been lost.
    pub(super) fn reconcile_unanswered_tasks(&mut self) {
        if !self.session.is_subscribed {
            return;
        }
        let tasks = self.session.unanswered_tasks.iter();
        let runs = tasks.filter_map(|it| self.state.run(self.runs_by_task.get(it)?));
        let attempts = runs.filter(|it| it.has_task());
        let attempts: Vec<&Attempt> = attempts.filter_map(|it| it.last_attempt()).collect();
        self.session.unanswered_tasks = attempts.iter().map(|it| it.task_id.clone()).collect();
        self.output.calls.extend(reconcile_calls(&attempts));
        self.schedule_reconcile_retry();
    }

    fn schedule_reconcile_retry(&mut self) {
        if !self.session.unanswered_tasks.is_empty() {
            let at = self.now.monotonic + RECONCILE_RETRY_INTERVAL;
            self.timers.reset(at, ChronosTimer::ReconcileUnanswered);
        }
    }

    /// Queues a kill of the run's task, if it has one.
    pub(super) fn kill_task(&mut self, run: &Run) {
        if let Some(attempt) = run.last_attempt().filter(|_| run.has_task()) {
            let agent = Some(attempt.agent_id.as_str());
            self.kills.kill(&attempt.task_id, agent, None);
        }
    }

    /// Emits the kills and offer-demand calls that are due.
    pub(super) fn emit_due_calls(&mut self) {
        if !self.session.is_subscribed {
            return;
        }
        let (now, settings) = (self.now.monotonic, &self.settings);
        self.output.calls.extend(self.kills.take_due_calls(now));
        let id = &self.session.framework_id;
        let calls = self.offer_demand.take_due_calls(now, || FrameworkInfo {
            id: id.clone().map(|value| wire::FrameworkId { value }),
            ..framework_info(settings)
        });
        self.output.calls.extend(calls.updates);
        self.request_shortlists(&calls.new_demand);
        self.output.calls.extend(calls.revive);
        self.emit_request();
    }
}

/// Returns the calls that reconcile the tasks of `attempts` explicitly.
fn reconcile_calls(attempts: &[&Attempt]) -> Vec<wire::scheduler::Call> {
    let task = |it: &&Attempt| reconcile::Task {
        task_id: wire::TaskId {
            value: it.task_id.clone(),
        },
        agent_id: Some(wire::AgentId {
            value: it.agent_id.clone(),
        }),
    };
    let batches = attempts.chunks(RECONCILE_BATCH_SIZE);
    let calls = batches.map(|it| call::reconcile(it.iter().map(task).collect()));
    calls.collect()
}

/// Returns the `FrameworkInfo` without ID and roles.
pub(super) fn framework_info(settings: &ChronosSettings) -> FrameworkInfo {
    use wire::framework_info::capability::Type;
    let capabilities = [
        Type::PartitionAware,
        Type::RegionAware,
        Type::MultiRole,
        Type::ReservationRefinement,
        Type::TaskKillingState,
        Type::GpuResources,
    ];
    FrameworkInfo {
        user: settings.defaults.user.clone(),
        name: settings.framework_name.clone(),
        failover_timeout: Some(settings.failover_timeout.as_secs_f64()),
        checkpoint: Some(true),
        principal: settings.principal.clone(),
        webui_url: Some(settings.webui_url.clone()),
        labels: Some(SchedulerKind::Jobs.labels()),
        capabilities: capabilities
            .map(|it| Capability {
                r#type: Some(it as i32),
            })
            .into(),
        ..FrameworkInfo::default()
    }
}
