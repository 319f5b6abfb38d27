//! Offer handling: launches waiting instances on matching offers and declines the rest.

use super::{MarathonScheduler, kept_room::Vacancy, pod_tasks, reservations};
use crate::{
    App, Instance, PathId, Version,
    definition::VersionInfo,
    instance::{Condition, HealthCheckState, Reservation, TaskLocation},
    launch::{self, GroupIdentity, LaunchContext},
};
use prost::Message;
use std::{sync::Arc, time::Duration};
use tepui_framework_machine::{
    call,
    offer_matching::{
        InstanceReservation, MatchContext, OfferMatch, OfferRemainder, ReservationOwner,
        ResourceRequirements,
    },
    shares::removed_team_of,
};
use tepui_model::wire::{self, Filters, OfferId, offer::Operation};
use tepui_workload::room::Room;

/// An offer that is being filled with operations and tasks.
pub(super) struct OfferInUse {
    pub remainder: OfferRemainder,
    /// The amounts in `remainder`.
    pub free: Room,
    /// Operations to apply before `tasks` are launched, in this order. They include LAUNCH_GROUP.
    pub operations: Vec<Operation>,
    /// Whether the operations release a reservation.
    pub releases_reservation: bool,
    pub tasks: Vec<wire::TaskInfo>,
    /// Number of task groups in `operations`.
    pub group_count: usize,
    /// Encoded size of `tasks` and of the task groups.
    pub task_bytes: usize,
    /// The room in this offer that is kept for replacements.
    pub vacancies: Vec<Arc<Vacancy>>,
}

/// No more tasks are added to an offer once their encoded size reaches this limit. The master
/// accepts requests of up to 64 MB, and less if they consist of many small messages.
const MAX_TASK_BYTES_PER_OFFER: usize = 4 << 20;

impl OfferInUse {
    /// Returns whether the offer is for the agent and role of an instance's reservation.
    pub fn is_for_reservation_of(&self, instance: &Instance) -> bool {
        let (location, reservation) = (instance.location.as_ref(), instance.reservation.as_ref());
        location.is_some_and(|it| it.agent_id == self.remainder.agent_id.value)
            && reservation.is_some_and(|it| it.role == self.remainder.role.as_str())
    }

    /// Returns whether the offer has volumes of `owner`. A reservation may come without them: a task
    /// uses them, or the master failed between RESERVE and CREATE.
    pub fn has_volumes_of(&self, owner: &ReservationOwner) -> bool {
        let reserved = self.remainder.reserved_for(owner);
        reserved.volume_ids().next().is_some()
    }

    /// Adds the operations that destroy the volumes of `owner` and unreserve its resources.
    pub fn release_reservation(&mut self, owner: &ReservationOwner) {
        let operations = self.remainder.release_reservation(owner);
        self.operations.extend(operations);
        self.releases_reservation = true;
    }

    /// Returns whether the offer has reached its limit on task count or size.
    pub fn is_full(&self, max_tasks: usize) -> bool {
        self.tasks.len() + self.group_count >= max_tasks
            || self.task_bytes >= MAX_TASK_BYTES_PER_OFFER
    }
}

impl MarathonScheduler {
    /// Prepares received offers for matching, and declines those that cannot be parsed.
    pub(super) fn open_offers(&mut self, offers: Vec<wire::Offer>) -> Vec<OfferInUse> {
        let context = MatchContext {
            seed: self.ids.next_random(),
            ..self.match_context()
        };
        let (mut open, mut unusable) = (Vec::with_capacity(offers.len()), Vec::new());
        for offer in offers {
            let mut is_for_release = false;
            match OfferRemainder::new(&offer, &context) {
                Ok(mut remainder) => {
                    is_for_release = remainder.hints.is_for_release;
                    remainder.freed_ports = self.freed_ports.get(&offer.agent_id.value).cloned();
                    self.blocked.awaits_agents = remainder.hints.awaits_agents;
                    self.session.zones.insert(remainder.agent.zone.clone());
                    open.push(OfferInUse {
                        free: Room::from(&remainder),
                        remainder,
                        operations: Vec::new(),
                        releases_reservation: false,
                        tasks: Vec::new(),
                        group_count: 0,
                        task_bytes: 0,
                        vacancies: Vec::new(),
                    });
                }
                Err(_) => unusable.push(offer.id.clone()),
            }
            let agent = &offer.agent_id.value;
            if offer.unavailability.is_none() {
                self.forget_departing_agent(agent);
            }
            // Kept so that the API can explain why an app is waiting.
            if !self.queued_apps.is_empty() && !is_for_release {
                self.session.record_offer(&offer, self.now.wall);
            }
        }
        self.decline_offers(unusable, self.offer_demand.filters());
        open
    }

    /// Returns the inputs to offer matching other than the offer itself.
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

    /// Fills offers with waiting instances, accepts the used offers and declines the rest.
    pub(super) fn match_offers(&mut self, mut offers: Vec<OfferInUse>) {
        let mut for_release: Vec<_> = offers
            .extract_if(.., |offer| offer.remainder.hints.is_for_release)
            .collect();
        for offer in &mut for_release {
            self.follow_moved_reservations(offer);
            self.release_orphaned_reservations(offer);
        }
        self.confirm_reservations(&offers);
        self.review_inherited_copies(&offers);
        self.prepare_moves(&mut offers);
        for offer in &mut offers {
            self.follow_moved_reservations(offer);
            self.release_orphaned_reservations(offer);
            self.change_reservations(offer);
            self.launch_on_reservations(offer);
        }
        // If this step could not try every waiting instance, the remaining resources must be
        // offered again at once. So must released reservations: only the next offer shows that the
        // release succeeded.
        let has_more = self.place_waiting_instances(&mut offers);
        let no_filter = Filters {
            refuse_seconds: Some(Duration::ZERO.as_secs_f64()),
        };
        let mut unused = Vec::new();
        for mut offer in offers.into_iter().chain(for_release) {
            let filters = if has_more || offer.releases_reservation {
                no_filter
            } else {
                self.offer_demand.filters()
            };
            if !offer.tasks.is_empty() {
                offer.operations.push(call::launch(offer.tasks));
            }
            if offer.operations.is_empty() {
                unused.push(offer.remainder.id)
            } else {
                let offers = vec![offer.remainder.id];
                let call = call::accept(offers, offer.operations, Some(filters));
                self.out.calls.push(call);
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

    /// Finds the volumes of a host that has returned with another agent ID.
    fn follow_moved_reservations(&mut self, offer: &OfferInUse) {
        let (agent_id, agent) = (&offer.remainder.agent_id.value, &offer.remainder.agent);
        for owner in offer.remainder.reservation_owners() {
            let id = reservations::owning_instance(&owner);
            let Some(id) = id.filter(|_| offer.has_volumes_of(&owner)) else {
                continue;
            };
            self.move_orphaned_reservation(&id, offer);
            let idle = self.instance(&id).filter(|instance| {
                let location = instance
                    .reservation
                    .as_ref()
                    .and(instance.location.as_ref());
                !instance.condition.has_task()
                    && location.is_some_and(|location| location.agent_id != *agent_id)
            });
            if let Some(instance) = idle.cloned() {
                let location = TaskLocation {
                    agent_id: agent_id.clone(),
                    agent: agent.clone(),
                    ports: Vec::new(),
                };
                self.put_instance(Instance {
                    location: Some(Arc::new(location)),
                    ..Instance::clone(&instance)
                });
            }
        }
    }

    /// Launches resident instances whose reservations and volumes are in this offer.
    fn launch_on_reservations(&mut self, offer: &mut OfferInUse) {
        for owner in offer.remainder.reservation_owners() {
            let instance = reservations::owning_instance(&owner).and_then(|it| self.instance(&it));
            let is_launchable = |it: &&Arc<Instance>| {
                it.is_waiting()
                    && it.reservation.is_some()
                    && !self.description_requests.has_index_of(&it.id)
                    && (self.held_for_move(&it.id.app)).is_none_or(|(_, held)| *held != it.id)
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
            let Some(fitting) = self.fit_reservation(offer, &instance, &app) else {
                continue;
            };
            let requirements = if Arc::ptr_eq(&fitting, &app) {
                &*requirements
            } else {
                &launch::resource_requirements(&fitting, &self.settings)
            };
            let reservation =
                reservations::existing_reservation(&self.settings, &fitting, &instance, owner);
            let requirements = with_reservation(requirements, reservation);
            let Some(app_state) = self.app_states.get_mut(&instance.id.app) else {
                continue;
            };
            // The instance must not count against its own constraints.
            app_state.remove_instance(&instance);
            let matched = offer
                .remainder
                .place(&requirements, &app_state.constraint_tracker);
            app_state.add_instance(&instance);
            let restored = instance.reservation.as_deref().map(|it| Reservation {
                restoring: None,
                ..it.clone()
            });
            if let Ok(offer_match) = matched
                && self.launch_instance(offer, &fitting, &instance, offer_match, restored)
                && Arc::ptr_eq(&fitting, &app)
            {
                self.reservation_changes.remove(&instance.id);
            }
        }
    }

    /// Returns the app's definition and resource requirements, if it may launch an instance now.
    pub(super) fn launch_requirements(
        &self,
        id: &PathId,
    ) -> Option<(Arc<App>, Arc<ResourceRequirements>)> {
        let app_state = self
            .app_states
            .get(id)
            .filter(|it| it.can_launch(self.now.monotonic))
            .filter(|_| !self.description_requests.blocks_launch(id))?;
        Some((app_state.app.clone()?, app_state.requirements.clone()?))
    }

    /// Builds the task or task group for an instance that has matched an offer, and adds it to the
    /// offer. Returns `false` if a secret is missing.
    pub(super) fn launch_instance(
        &mut self,
        offer: &mut OfferInUse,
        target_app: &Arc<App>,
        instance: &Instance,
        offer_match: OfferMatch,
        reservation: Option<Reservation>,
    ) -> bool {
        // If the app has only been scaled since, the instance keeps its version.
        let app = if is_same_task(&instance.app, target_app) {
            instance.app.clone()
        } else {
            target_app.clone()
        };
        let (incarnation, remainder) = (self.next_incarnation(instance), &offer.remainder);
        let now = self.now.wall;
        let location = TaskLocation {
            agent_id: remainder.agent_id.value.clone(),
            agent: remainder.agent.clone(),
            ports: launch::host_ports(&offer_match.ports),
        };
        let containers =
            (app.pod.as_ref()).map(|it| pod_tasks::launched_tasks(it, &offer_match.ports, now));
        let reservation = reservation.map(Arc::new);
        let launched = Instance {
            id: instance.id.clone(),
            goal: instance.goal,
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
            is_warming_up: false,
            image_digest: None,
            is_migrating: false,
            containers: containers.unwrap_or_default(),
            app,
        };
        self.dirty_apps.insert(launched.id.app.clone());
        let added = match removed_team_of(&self.directory, &launched.app.role) {
            Some(team) => Err(format!(
                "team '{team}' was removed: delete the service, change its role, or create the team \
                 again"
            )),
            None => (self.add_launch(offer, &launched, offer_match))
                .map_err(|missing| missing.to_string()),
        };
        if let Err(reason) = added {
            if let Some(app_state) = self.app_states.get_mut(&launched.id.app) {
                app_state.launch_blocker = Some(reason);
            }
            return false;
        }
        let free_before = std::mem::replace(&mut offer.free, Room::from(&offer.remainder));
        self.session.scorer.record(free_before - offer.free);
        self.kept_room.fill(&launched.id.app, offer);
        let launched = self.put_instance(launched);
        self.emit_instance_changed(&launched);
        self.set_launch_timer(&launched.id, incarnation, now);
        true
    }

    /// Returns the number of an instance's next launch. If its record may be from a backup, the
    /// following numbers may have been used, so the count continues from the Unix time in seconds.
    fn next_incarnation(&self, instance: &Instance) -> u32 {
        let next = instance.incarnation + 1;
        if self.inherited_instances.contains(&instance.id) {
            next.max(u32::try_from(self.now.wall.0 / 1000).unwrap_or_default())
        } else {
            next
        }
    }

    fn add_launch(
        &self,
        offer: &mut OfferInUse,
        instance: &Instance,
        offer_match: OfferMatch,
    ) -> Result<(), launch::MissingSecret> {
        let app_state = self.app_states.get(&instance.id.app);
        let count = app_state.map(|it| it.target_count());
        let context = LaunchContext {
            app: &instance.app,
            task_id: instance.task_id(),
            member: instance.id.index().zip(count),
            agent_id: offer.remainder.agent_id.clone(),
            hostname: &offer.remainder.agent.hostname,
            ports: &offer_match.ports,
            resources: offer_match.resources,
            enforces_role: self.enforces_group_role(&instance.id.app),
            secrets: &self.secrets,
            settings: &self.settings,
        };
        let Some(pod) = &instance.app.pod else {
            let task = launch::build_task_info(context)?;
            offer.operations.extend(offer_match.operations);
            offer.task_bytes += task.encoded_len();
            offer.tasks.push(task);
            return Ok(());
        };
        let identity = GroupIdentity {
            instance: &instance.id,
            incarnation: instance.incarnation,
            framework_id: self.session.framework_id.as_deref(),
        };
        let group = launch::build_task_group(context, pod, identity)?;
        offer.operations.extend(offer_match.operations);
        offer.task_bytes += group.encoded_len();
        offer.group_count += 1;
        offer.operations.push(group);
        Ok(())
    }

    /// Returns the `enforceRole` setting of the app's top-level group.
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

/// Returns whether two definitions produce the same task, ignoring instance count and version.
pub(super) fn is_same_task(a: &App, b: &App) -> bool {
    let normalize = |app: &App| App {
        instances: 0,
        autoscale: None,
        version: Version::default(),
        version_info: VersionInfo::default(),
        ..app.clone()
    };
    a.version == b.version || normalize(a) == normalize(b)
}
