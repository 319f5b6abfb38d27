//! The masters: who we are for them, and what they know of our tasks.

use super::{Services, timers::Timer};
use crate::{Instance, Settings, instance::Condition, state::Offered};
use imbl::OrdMap;
use prost::Message;
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tepui_driver_machine::{Timestamp, call};
use tepui_model::time::Instant;
use tepui_model::wire::{
    self, FrameworkInfo, framework_info::Capability, scheduler::call::reconcile,
};

/// So many tasks are asked about in one call.
const TASKS_PER_CALL: usize = 1000;

/// New masters say nothing of a task on an agent that has not come back to them yet, and a launch may have
/// died with the old ones. So who is not heard of is asked about again, first after this time and then after
/// twice as long each time.
const UNHEARD: Duration = Duration::from_secs(1);

/// Time for every agent to come back to new masters, and to offer something.
pub(super) const SILENCE: Duration = Duration::from_secs(15 * 60);

/// What is known of the masters.
#[derive(Debug, Default)]
pub(super) struct Session {
    /// As they named us.
    pub framework: Option<String>,
    /// Where they are.
    pub region: Option<String>,
    /// Whether they are reached.
    pub is_open: bool,
    /// The last offer to each role of each agent, while something waits.
    pub offers: OrdMap<(String, String), Arc<Offered>>,
    /// Since when.
    pub since: Instant,
    /// Agents that have offered something since then.
    pub agents: BTreeSet<String>,
}

impl Session {
    /// An offer came.
    pub fn see(&mut self, offer: &wire::Offer, at: Timestamp) {
        let allocation = offer.allocation_info.as_ref();
        let role = allocation.and_then(|it| it.role.clone());
        let key = (
            role.unwrap_or_else(|| "*".into()),
            offer.agent_id.value.clone(),
        );
        let offer = offer.encode_to_vec().into();
        self.offers.insert(key, Arc::new(Offered { offer, at }));
    }
}

impl Services {
    /// The masters know us: they hear again what they may not have heard.
    pub(super) fn subscribed(&mut self, framework: wire::FrameworkId, region: Option<String>) {
        self.session = Session {
            framework: Some(framework.value),
            region,
            is_open: true,
            since: self.now.at,
            ..Session::default()
        };
        self.kills.subscribed();
        self.appetite.subscribed(self.now.at);
        self.reconcile();
        self.timers
            .set_after(self.now, UNHEARD, Timer::Unheard(UNHEARD));
        self.timers.set_after(self.now, SILENCE, Timer::Homes);
    }

    pub(super) fn disconnected(&mut self) {
        self.session.is_open = false;
        self.session.offers = OrdMap::new();
    }

    /// Asks about every task that there should be, and then about all others.
    pub(super) fn reconcile(&mut self) {
        let interval = self.settings.reconcile_interval;
        self.timers.set_after(self.now, interval, Timer::Reconcile);
        self.give_up_leftovers();
        if !self.session.is_open {
            return;
        }
        let instances = self.state.instances.values().flat_map(|it| it.values());
        let with_task = instances.filter(|it| it.condition.has_task());
        let tasks: Vec<reconcile::Task> = with_task.map(|it| question(it)).collect();
        self.out.call.extend(questions(&tasks));
        self.out.call.push(call::reconcile(Vec::new()));
    }

    /// Asks about tasks of which nothing was heard since their launch, until there are none.
    pub(super) fn ask_again(&mut self, pause: Duration) {
        let instances = self.state.instances.values().flat_map(|it| it.values());
        let unheard = instances
            .filter(|it| matches!(it.condition, Condition::Provisioned | Condition::Staging));
        let tasks: Vec<reconcile::Task> = unheard.map(|it| question(it)).collect();
        if tasks.is_empty() || !self.session.is_open {
            return;
        }
        self.out.call.extend(questions(&tasks));
        let pause = (pause * 2).min(self.settings.reconcile_interval);
        self.timers
            .set_after(self.now, pause, Timer::Unheard(pause));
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

/// What has become of the task of an instance?
fn question(instance: &Instance) -> reconcile::Task {
    reconcile::Task {
        task_id: wire::TaskId {
            value: instance.task_id(),
        },
        agent_id: instance.place.as_ref().map(|it| wire::AgentId {
            value: it.agent_id.clone(),
        }),
    }
}

fn questions(tasks: &[reconcile::Task]) -> impl Iterator<Item = wire::scheduler::Call> {
    let calls = tasks.chunks(TASKS_PER_CALL);
    calls.map(|it| call::reconcile(it.to_vec()))
}

/// Who we are, without id and roles.
pub(super) fn framework_info(settings: &Settings) -> FrameworkInfo {
    use wire::framework_info::capability::Type;
    let has = |name: &str| settings.features.contains(name);
    let capabilities = [
        (Type::PartitionAware, true),
        (Type::RegionAware, true),
        (Type::MultiRole, true),
        (Type::ReservationRefinement, true),
        (Type::GpuResources, has("gpu_resources")),
        (Type::TaskKillingState, has("task_killing")),
    ];
    let capabilities = capabilities.into_iter().filter(|(_, has)| *has);
    FrameworkInfo {
        user: settings.user.clone(),
        name: settings.framework_name.clone(),
        failover_timeout: Some(settings.failover_timeout.as_secs_f64()),
        checkpoint: Some(true),
        principal: settings.principal.clone(),
        webui_url: Some(settings.webui_url.clone()),
        capabilities: capabilities
            .map(|(it, _)| Capability {
                r#type: Some(it as i32),
            })
            .collect(),
        ..FrameworkInfo::default()
    }
}
