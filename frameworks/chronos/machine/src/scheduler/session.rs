//! The masters: who we are for them, and what they know of our tasks.

use super::{Jobs, timers::Timer};
use crate::{Settings, runs::Run};
use std::collections::BTreeSet;
use tepui_driver_machine::call;
use tepui_model::wire::{
    self, FrameworkInfo, framework_info::Capability, scheduler::call::reconcile,
};

/// So many tasks are asked about in one call.
const TASKS_PER_CALL: usize = 1000;

/// What is known of the masters.
#[derive(Debug, Default)]
pub(super) struct Session {
    /// As they named us.
    pub framework: Option<String>,
    /// Where they are.
    pub region: Option<String>,
    /// Whether they are reached.
    pub is_open: bool,
    /// Tasks of which they have said, since they know us, that their agents are not reached.
    lost: BTreeSet<String>,
}

impl Session {
    /// The masters have spoken of a task.
    pub fn hear(&mut self, task_id: &str, is_lost: bool) {
        match is_lost {
            true => drop(self.lost.insert(task_id.to_owned())),
            false => drop(self.lost.remove(task_id)),
        }
    }

    /// Whether a task is lost as far as the masters know. Without them nobody can tell: it may be back.
    pub fn knows_lost(&self, task_id: &str) -> bool {
        self.lost.contains(task_id)
    }
}

impl Jobs {
    /// The masters know us: they hear again what they may not have heard.
    pub(super) fn subscribed(&mut self, framework: wire::FrameworkId, region: Option<String>) {
        self.session = Session {
            framework: Some(framework.value),
            region,
            is_open: true,
            lost: BTreeSet::new(),
        };
        self.kills.subscribed();
        self.appetite.subscribed(self.now.at);
        self.reconcile();
    }

    pub(super) fn disconnected(&mut self) {
        self.session.is_open = false;
        self.session.lost.clear();
    }

    /// Asks about every task that there should be, and then about all others.
    pub(super) fn reconcile(&mut self) {
        let interval = self.settings.reconcile_interval;
        self.timers.set_after(self.now, interval, Timer::Reconcile);
        if !self.session.is_open {
            return;
        }
        let runs = self.tasks.values().filter_map(|it| self.state.runs.get(it));
        let attempts = runs
            .filter(|it| it.has_task())
            .filter_map(|it| it.attempt());
        let tasks = attempts.map(|it| reconcile::Task {
            task_id: wire::TaskId {
                value: it.task_id.clone(),
            },
            agent_id: Some(wire::AgentId {
                value: it.agent_id.clone(),
            }),
        });
        let tasks: Vec<reconcile::Task> = tasks.collect();
        let some = tasks.chunks(TASKS_PER_CALL);
        let some = some.map(|it| call::reconcile(it.to_vec()));
        self.out.call.extend(some);
        self.out.call.push(call::reconcile(Vec::new()));
    }

    /// Has the task of a run end.
    pub(super) fn end_task(&mut self, run: &Run) {
        if let Some(attempt) = run.attempt().filter(|_| run.has_task()) {
            let agent = Some(attempt.agent_id.as_str());
            self.kills.kill(&attempt.task_id, agent, None);
        }
    }

    /// What is due to be said to the masters.
    pub(super) fn speak(&mut self) {
        if !self.session.is_open {
            return;
        }
        let (now, settings) = (self.now.at, &self.settings);
        self.out.call.extend(self.kills.due(now));
        let id = &self.session.framework;
        let calls = self.appetite.due(now, || FrameworkInfo {
            id: id.clone().map(|value| wire::FrameworkId { value }),
            ..framework_info(settings)
        });
        self.out.call.extend(calls);
    }
}

/// Who we are, without id and roles.
pub(super) fn framework_info(settings: &Settings) -> FrameworkInfo {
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
        capabilities: capabilities
            .map(|it| Capability {
                r#type: Some(it as i32),
            })
            .into(),
        ..FrameworkInfo::default()
    }
}
