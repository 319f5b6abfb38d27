//! The session with the master: framework info, subscription state and task reconciliation.

use super::offer_ranking::Zone;
use super::{MarathonScheduler, timers::SchedulerTimer};
use crate::{Instance, Settings, instance::Condition, state::ReceivedOffer};
use imbl::OrdMap;
use prost::Message;
use std::collections::BTreeSet;
use std::{sync::Arc, time::Duration};
use tepui_framework_machine::{Timestamp, call};
use tepui_model::time::Instant;
use tepui_model::wire::{
    self, FrameworkInfo, framework_info::Capability, scheduler::call::reconcile,
};
use tepui_workload::{placement::Scorer, scheduler::SchedulerKind};

/// Maximum number of tasks in one RECONCILE call.
const MAX_TASKS_PER_RECONCILE: usize = 1000;

/// Initial delay before unconfirmed tasks are reconciled again; it doubles on each retry. A new
/// master does not report tasks on agents that have not reregistered yet, and a launch may have
/// been lost with the old master.
const INITIAL_RECONCILE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The state of the scheduler's subscription to the master.
#[derive(Debug, Default)]
pub(super) struct MasterSubscription {
    /// The stored framework ID, or the one that the master last confirmed.
    pub framework_id: Option<String>,
    /// The master's region.
    pub region: Option<String>,
    /// Whether the scheduler is currently subscribed.
    pub is_connected: bool,
    /// The last offer by role and agent ID. Kept only while apps are queued.
    pub last_offers: OrdMap<(String, String), Arc<ReceivedOffer>>,
    /// The zones that have been offered.
    pub zones: BTreeSet<Zone>,
    /// Chooses among offers.
    pub scorer: Scorer,
    /// Whether apps that fit nowhere used up the last step. The next one ignores priorities.
    pub is_placement_stuck: bool,
    /// When the subscription began.
    pub subscribed_at: Instant,
}

impl MasterSubscription {
    /// Stores an offer as the last one for its role and agent.
    pub fn record_offer(&mut self, offer: &wire::Offer, received_at: Timestamp) {
        let allocation = offer.allocation_info.as_ref();
        let role = allocation.and_then(|it| it.role.clone());
        let key = (
            role.unwrap_or_else(|| "*".into()),
            offer.agent_id.value.clone(),
        );
        let offer = offer.encode_to_vec().into();
        self.last_offers
            .insert(key, Arc::new(ReceivedOffer { offer, received_at }));
    }
}

impl MarathonScheduler {
    /// Starts a new session, and resends the kills and offer requests that the master may have
    /// missed.
    pub(super) fn handle_subscribed(
        &mut self,
        framework_id: wire::FrameworkId,
        region: Option<String>,
    ) {
        self.session = MasterSubscription {
            framework_id: Some(framework_id.value),
            region,
            is_connected: true,
            subscribed_at: self.now.monotonic,
            ..MasterSubscription::default()
        };
        self.expire_inverse_offers(None);
        self.kills.handle_subscribed();
        self.mark_demand_changed();
        self.offer_demand.handle_subscribed(self.now.monotonic);
        self.reconcile_tasks();
        self.timers.set_after(
            self.now,
            INITIAL_RECONCILE_RETRY_DELAY,
            SchedulerTimer::ReconcileUnconfirmed(INITIAL_RECONCILE_RETRY_DELAY),
        );
        self.set_vacated_agents_timer();
    }

    /// Returns the earliest time at which the subscription can have lasted for `duration`.
    pub(super) fn subscribed_for(&self, duration: Duration) -> Instant {
        if self.session.is_connected {
            self.session.subscribed_at + duration
        } else {
            self.now.monotonic + duration
        }
    }

    pub(super) fn handle_disconnected(&mut self) {
        self.session.is_connected = false;
        self.session.last_offers = OrdMap::new();
        self.session.zones.clear();
    }

    /// Runs explicit reconciliation for all known tasks, followed by implicit reconciliation for
    /// any others.
    pub(super) fn reconcile_tasks(&mut self) {
        let interval = self.settings.reconcile_interval;
        self.timers
            .reset(self.now.monotonic + interval, SchedulerTimer::Reconcile);
        self.expire_orphaned_reservations();
        if !self.session.is_connected {
            return;
        }
        let instances = self.state.instances.values().flat_map(|it| it.values());
        let with_task = instances.filter(|it| it.condition.has_task());
        let tasks: Vec<reconcile::Task> = with_task.flat_map(|it| to_reconcile_tasks(it)).collect();
        self.out.calls.extend(reconcile_calls(&tasks));
        self.out.calls.push(call::reconcile(Vec::new()));
        self.query_agents_of_idle_volumes();
    }

    /// Reconciles tasks that are still provisioned or staging, and retries with exponential backoff
    /// until there are none.
    pub(super) fn reconcile_unconfirmed_tasks(&mut self, delay: Duration) {
        let instances = self.state.instances.values().flat_map(|it| it.values());
        let unconfirmed = instances
            .filter(|it| matches!(it.condition, Condition::Provisioned | Condition::Staging));
        let tasks: Vec<reconcile::Task> =
            unconfirmed.flat_map(|it| to_reconcile_tasks(it)).collect();
        if tasks.is_empty() || !self.session.is_connected {
            return;
        }
        self.out.calls.extend(reconcile_calls(&tasks));
        let delay = (delay * 2).min(self.settings.reconcile_interval);
        self.timers
            .set_after(self.now, delay, SchedulerTimer::ReconcileUnconfirmed(delay));
    }

    /// Emits the kill and offer demand calls that are due.
    pub(super) fn emit_due_calls(&mut self) {
        if !self.session.is_connected {
            return;
        }
        let (now, settings) = (self.now.monotonic, &self.settings);
        self.out.calls.extend(self.kills.take_due_calls(now));
        let id = &self.session.framework_id;
        let calls = self.offer_demand.take_due_calls(now, || FrameworkInfo {
            id: id.clone().map(|value| wire::FrameworkId { value }),
            ..framework_info(settings)
        });
        self.out.calls.extend(calls.updates);
        self.request_shortlists(&calls.new_demand);
        self.out.calls.extend(calls.revive);
        self.emit_request();
    }
}

/// Returns the RECONCILE entries for an instance's live tasks.
fn to_reconcile_tasks(instance: &Instance) -> impl Iterator<Item = reconcile::Task> {
    instance.live_task_ids().map(|value| reconcile::Task {
        task_id: wire::TaskId { value },
        agent_id: instance.location.as_ref().map(|it| wire::AgentId {
            value: it.agent_id.clone(),
        }),
    })
}

pub(super) fn reconcile_calls(
    tasks: &[reconcile::Task],
) -> impl Iterator<Item = wire::scheduler::Call> {
    let calls = tasks.chunks(MAX_TASKS_PER_RECONCILE);
    calls.map(|it| call::reconcile(it.to_vec()))
}

/// Returns the scheduler's `FrameworkInfo`, without ID and roles.
pub(super) fn framework_info(settings: &Settings) -> FrameworkInfo {
    use wire::framework_info::capability::Type;
    let is_enabled = |name: &str| settings.features.contains(name);
    let capabilities = [
        (Type::PartitionAware, true),
        (Type::RegionAware, true),
        (Type::MultiRole, true),
        (Type::ReservationRefinement, true),
        (Type::GpuResources, is_enabled("gpu_resources")),
        (Type::TaskKillingState, is_enabled("task_killing")),
    ];
    let capabilities = capabilities
        .into_iter()
        .filter(|(_, is_enabled)| *is_enabled);
    FrameworkInfo {
        user: settings.user.clone(),
        name: settings.framework_name.clone(),
        failover_timeout: Some(settings.failover_timeout.as_secs_f64()),
        checkpoint: Some(true),
        principal: settings.principal.clone(),
        webui_url: Some(settings.webui_url.clone()),
        labels: Some(SchedulerKind::Services.labels()),
        capabilities: capabilities
            .map(|(it, _)| Capability {
                r#type: Some(it as i32),
            })
            .collect(),
        ..FrameworkInfo::default()
    }
}
