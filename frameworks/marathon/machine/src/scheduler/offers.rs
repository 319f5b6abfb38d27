//! Offers: instances that wait are launched where there is room for them.

use super::{MarathonScheduler, reservations};
use crate::{
    App, Instance, PathId, Version,
    definition::VersionInfo,
    instance::{Condition, HealthCheckState, Reservation, TaskLocation},
    launch::{self, LaunchContext},
};
use prost::Message;
use std::{sync::Arc, time::Duration};
use tepui_driver_machine::{
    call,
    offer_matching::{
        InstanceReservation, MatchContext, OfferMatch, OfferRemainder, ResourceRequirements,
    },
};
use tepui_model::wire::{self, Filters, OfferId, offer::Operation};

/// An offer in hand.
pub(super) struct OfferInUse {
    pub remainder: OfferRemainder,
    /// What is to be done with it before the launches, in this order.
    pub operations: Vec<Operation>,
    /// Something that was reserved is given back.
    pub releases_reservation: bool,
    pub tasks: Vec<wire::TaskInfo>,
    /// Bytes of them.
    pub task_bytes: usize,
}

/// Bytes of tasks that are launched with one offer, beyond the last one: masters take 64 MB, and less of what is made of many
/// small parts.
const MAX_TASK_BYTES_PER_OFFER: usize = 4 << 20;

impl OfferInUse {
    /// Whether it has as many tasks as it may have.
    pub fn is_full(&self, max_tasks: usize) -> bool {
        self.tasks.len() >= max_tasks || self.task_bytes >= MAX_TASK_BYTES_PER_OFFER
    }
}

impl MarathonScheduler {
    /// Offers that came, ready to be filled. Those of which nothing can be made are declined.
    pub(super) fn open_offers(&mut self, offers: Vec<wire::Offer>) -> Vec<OfferInUse> {
        let context = MatchContext {
            seed: self.ids.next_random(),
            ..self.match_context()
        };
        let (mut open, mut unusable) = (Vec::with_capacity(offers.len()), Vec::new());
        for offer in offers {
            match OfferRemainder::new(&offer, &context) {
                Ok(remainder) => open.push(OfferInUse {
                    remainder,
                    operations: Vec::new(),
                    releases_reservation: false,
                    tasks: Vec::new(),
                    task_bytes: 0,
                }),
                Err(_) => unusable.push(offer.id.clone()),
            }
            let agent = &offer.agent_id.value;
            if !self.session.offering_agents.contains(agent) {
                self.session.offering_agents.insert(agent.clone());
            }
            // Readers are told why something waits.
            if !self.queued_apps.is_empty() {
                self.session.record_offer(&offer, self.now.wall);
            }
        }
        self.decline_offers(unusable, self.offer_demand.filters());
        open
    }

    /// What decides about offers beside them.
    pub(super) fn match_context(&self) -> MatchContext {
        MatchContext {
            now: self.now.wall,
            draining_window: self.settings.draining_window,
            region: self.session.region.clone(),
            seed: 0,
        }
    }

    fn decline_offers(&mut self, offers: Vec<OfferId>, filters: Filters) {
        if !offers.is_empty() {
            self.out.calls.push(call::decline(offers, Some(filters)));
        }
    }

    /// Fills offers with what waits, and gives the rest back.
    pub(super) fn match_offers(&mut self, mut offers: Vec<OfferInUse>) {
        for offer in &mut offers {
            self.release_orphaned_reservations(offer);
            self.launch_on_reservations(offer);
        }
        // When there was no time for all who wait, the rest is to come back at once. So is what was given
        // back by an agent: that it was is seen by what is offered then.
        let has_more = self.place_waiting_instances(&mut offers);
        let no_filter = Filters {
            refuse_seconds: Some(Duration::ZERO.as_secs_f64()),
        };
        let mut unused = Vec::new();
        for mut offer in offers {
            let filters = match has_more || offer.releases_reservation {
                true => no_filter,
                false => self.offer_demand.filters(),
            };
            if !offer.tasks.is_empty() {
                offer.operations.push(call::launch(offer.tasks));
            }
            match offer.operations.is_empty() {
                true => unused.push(offer.remainder.id),
                false => {
                    let offers = vec![offer.remainder.id];
                    let call = call::accept(offers, offer.operations, Some(filters));
                    self.out.calls.push(call);
                }
            }
        }
        self.decline_offers(
            unused,
            if has_more {
                no_filter
            } else {
                self.offer_demand.filters()
            },
        );
        if self.queued_apps.is_empty() {
            self.session.last_offers.clear();
        }
        self.is_blocked_by_quota |= self
            .storage_quota
            .launch_blocker(self.pending_changes.bytes())
            .is_some();
    }

    /// Launches instances where their volumes are.
    fn launch_on_reservations(&mut self, offer: &mut OfferInUse) {
        for owner in offer.remainder.reservation_owners() {
            let instance = reservations::owning_instance(&owner).and_then(|it| self.instance(&it));
            let is_launchable = |it: &&Arc<Instance>| {
                it.is_waiting()
                    && it.reservation.is_some()
                    && self.has_quota_for_launch(&it.id.app, Some(it))
            };
            if offer.is_full(usize::MAX) {
                return;
            }
            let Some(instance) = instance.filter(is_launchable).cloned() else {
                continue;
            };
            let Some((app, requirements)) = self.launch_requirements(&instance.id.app) else {
                continue;
            };
            let reservation =
                reservations::existing_reservation(&self.settings, &app, &instance, owner);
            let requirements = with_reservation(&requirements, reservation);
            let Some(app_state) = self.app_states.get_mut(&instance.id.app) else {
                continue;
            };
            // Its own place does not speak against it.
            app_state.remove_instance(&instance);
            let matched = offer
                .remainder
                .place(&requirements, &app_state.constraint_tracker);
            app_state.add_instance(&instance);
            if let Ok(offer_match) = matched {
                self.launch_instance(offer, &app, &instance, offer_match, None);
            }
        }
    }

    /// What an app needs, if it can launch something.
    pub(super) fn launch_requirements(
        &self,
        id: &PathId,
    ) -> Option<(Arc<App>, Arc<ResourceRequirements>)> {
        let app_state = self
            .app_states
            .get(id)
            .filter(|it| it.can_launch(self.now.monotonic))?;
        Some((app_state.app.clone()?, app_state.requirements.clone()?))
    }

    /// Makes the task of an instance that has its place. Answers whether it could be made.
    pub(super) fn launch_instance(
        &mut self,
        offer: &mut OfferInUse,
        target_app: &Arc<App>,
        instance: &Instance,
        offer_match: OfferMatch,
        reservation: Option<Reservation>,
    ) -> bool {
        // One that was only scaled since runs what it ran.
        let app = match is_same_task(&instance.app, target_app) {
            true => instance.app.clone(),
            false => target_app.clone(),
        };
        let (incarnation, remainder) = (instance.incarnation + 1, &offer.remainder);
        let task = launch::build_task_info(LaunchContext {
            app: &app,
            task_id: instance.id.task_id(incarnation),
            agent_id: remainder.agent_id.clone(),
            hostname: &remainder.agent.hostname,
            ports: &offer_match.ports,
            resources: offer_match.resources,
            enforces_role: self.enforces_group_role(&app.id),
            secrets: &self.secrets,
            settings: &self.settings,
        });
        self.dirty_apps.insert(app.id.clone());
        let task = match task {
            Ok(task) => task,
            Err(missing) => {
                if let Some(app_state) = self.app_states.get_mut(&app.id) {
                    app_state.launch_blocker = Some(missing.to_string());
                }
                return false;
            }
        };
        let location = TaskLocation {
            agent_id: remainder.agent_id.value.clone(),
            agent: remainder.agent.clone(),
            ports: launch::host_ports(&offer_match.ports),
        };
        offer.operations.extend(offer_match.operations);
        offer.task_bytes += task.encoded_len();
        offer.tasks.push(task);
        let now = self.now.wall;
        let reservation = reservation.map(Arc::new);
        let launched = self.put_instance(Instance {
            condition: Condition::Provisioned,
            since: now,
            incarnation,
            location: Some(Arc::new(location)),
            staged_at: Some(now),
            started_at: None,
            addresses: Vec::new(),
            health: vec![HealthCheckState::default(); app.health_checks.len()],
            readiness: None,
            check: None,
            reservation: reservation.or_else(|| instance.reservation.clone()),
            is_restarting: false,
            app,
            ..instance.clone()
        });
        self.emit_instance_changed(&launched);
        self.set_launch_timer(&launched.id, incarnation, now);
        true
    }

    /// Whether the group of the top level makes its name the role of all that is in it.
    fn enforces_group_role(&self, id: &PathId) -> Option<bool> {
        let top_level = id.segments().next()?;
        let group = self.state.groups.get(&PathId::root().join(top_level))?;
        group.enforce_role
    }
}

pub(super) fn with_reservation(
    requirements: &ResourceRequirements,
    reservation: InstanceReservation,
) -> ResourceRequirements {
    ResourceRequirements {
        reservation: Some(reservation),
        ..requirements.clone()
    }
}

/// Whether nothing differs that a task would notice.
fn is_same_task(a: &App, b: &App) -> bool {
    let normalize = |app: &App| App {
        instances: 0,
        version: Version::default(),
        version_info: VersionInfo::default(),
        ..app.clone()
    };
    a.version == b.version || normalize(a) == normalize(b)
}
