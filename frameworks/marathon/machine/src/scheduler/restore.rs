//! Gives a service volumes back that it has released. Their agent has kept the data under their
//! persistence IDs, so a new instance only has to create volumes with the same IDs there.

use super::{
    MarathonScheduler,
    activity::task_user,
    commands::DeployOptions,
    offers::{OfferInUse, with_reservation},
    reconcile_instances::instance_id,
    records,
    reservation_changes::ReservationChange,
    reservations,
};
use crate::{
    App, CommandRejection, CommandReply, Instance, InstanceId, MarathonCommand, PathId,
    command::{ChangeOptions, ReleasedInstance, RequestedChange},
    instance::{Condition, Goal, TaskLocation},
};
use std::{cmp::Reverse, collections::BTreeSet, sync::Arc};
use tepui_framework_machine::{
    activity::{Activity, ActivityCause, ActivityKind},
    offer_matching::VolumeContents,
};
use tepui_workload::constraint::{AgentFields, Constraint, ConstraintOperator, ConstraintTracker};

impl Instance {
    /// Returns whether the instance has yet to run on its restored volumes.
    pub(super) fn is_restoring(&self) -> bool {
        self.reservation
            .as_ref()
            .is_some_and(|it| it.restoring.is_some())
    }
}

impl MarathonScheduler {
    /// Creates an instance for each of `released`, in place of a current one. A deleted service is
    /// created again from its last definition.
    pub(super) fn restore_volumes(
        &mut self,
        id: &PathId,
        released: &[ReleasedInstance],
        command: &MarathonCommand,
    ) -> CommandReply {
        let last = || self.state.history.apps.get(id)?.values().next_back();
        let Some(app) = self.state.apps.get(id).or_else(last).cloned() else {
            let message = format!(
                "the definition of '{id}' is no longer stored; apply its file, and restore then"
            );
            return CommandReply::Rejected(CommandRejection::NotFound(message));
        };
        let instances = match self.instances_to_restore(&app, released) {
            Ok(instances) => instances,
            Err(rejection) => return CommandReply::Rejected(rejection),
        };
        if command.dry_run {
            return CommandReply::Done;
        }
        let reply = if self.state.apps.contains_key(id) {
            CommandReply::Done
        } else {
            self.create_again(&app, command)
        };
        let Some(app) = self.state.apps.get(id).cloned() else {
            return reply;
        };
        for stale in self.holders_of(id, &instances) {
            self.decommission_without_release(&stale);
        }
        for replaced in self.replaced_by(&app, &instances) {
            self.set_goal(&replaced, Goal::Decommissioned);
        }
        for (instance, source) in instances.into_iter().zip(released) {
            let instance = self.put_instance(Instance {
                app: app.clone(),
                ..instance
            });
            self.track_restore(&instance);
            // A member starts once the instance that has its index has ended.
            if !app.stateful {
                self.resume_stopped(&instance, &app);
            }
            let volumes = Vec::from_iter(source.volumes.iter().map(|it| it.id.as_str())).join(", ");
            let text = format!("{id} gets {volumes} on {} back", source.host);
            let activity = Activity::new(
                ActivityKind::VolumeRestored,
                ActivityCause::Client,
                id.as_str(),
                &text,
            );
            self.activity.push(activity.with_user(task_user(&app)));
        }
        reply
    }

    /// Returns a stopped instance for each of `released`, after all checks.
    fn instances_to_restore(
        &mut self,
        app: &Arc<App>,
        released: &[ReleasedInstance],
    ) -> Result<Vec<Instance>, CommandRejection> {
        let (id, count) = (&app.id, app.instances);
        if released.is_empty() || released.len() > count as usize {
            return Err(CommandRejection::Unprocessable(format!(
                "the volumes of {} instances were named, but '{id}' has {count}; scale it or name others",
                released.len()
            )));
        }
        // After a restore of the masters, an instance may wait for volumes that were released since.
        let held = (self.instances_of(id))
            .filter(|instance| instance.condition.has_task() || instance.is_restoring())
            .flat_map(|instance| &instance.reservation);
        let mut volumes = BTreeSet::from_iter(held.flat_map(|it| &it.volumes).map(|it| it.uuid));
        let (mut indexes, mut instances) = (BTreeSet::new(), Vec::new());
        for source in released {
            let instance = self.instance_to_restore(app, source).map_err(|error| {
                CommandRejection::Unprocessable(format!(
                    "cannot restore the volumes of {}: {error}",
                    source.instance
                ))
            })?;
            let mut own = instance.reservation.iter().flat_map(|it| &it.volumes);
            if !own.all(|it| volumes.insert(it.uuid))
                || instance.id.index().is_some_and(|it| !indexes.insert(it))
            {
                return Err(CommandRejection::AlreadyExists(format!(
                    "the volumes of {} are in use already, or others are named for the same instance",
                    source.instance
                )));
            }
            instances.push(instance);
        }
        let writes = instances
            .iter()
            .filter_map(|it| records::write_for_instance(&it.id, None, Some(it)));
        self.storage_quota.check_writes(&Vec::from_iter(writes))?;
        Ok(instances)
    }

    fn instance_to_restore(
        &mut self,
        app: &Arc<App>,
        source: &ReleasedInstance,
    ) -> Result<Instance, String> {
        let ids = Vec::from_iter(source.volumes.iter().map(|it| it.id.as_str()));
        let Some(mut reservation) = reservations::reservation_with(app, &source.role, &ids) else {
            let paths = Vec::from_iter(app.persistent_volumes().map(|it| it.0)).join(", ");
            return Err(format!(
                "{} needs exactly one of its own volumes for each of [{paths}]",
                app.id
            ));
        };
        if source.role != app.role {
            return Err(format!(
                "they belong to role '{}'; give {} that role",
                source.role, app.id
            ));
        }
        let index = InstanceId::from_task_id(&source.instance).and_then(|it| it.0.index());
        match index.filter(|_| app.stateful) {
            None if app.stateful => {
                return Err("it had no index, and the service is stateful".into());
            }
            Some(it) if u32::from(it) >= app.instances => {
                return Err(format!("it had index {it}; scale {} up first", app.id));
            }
            _ => {}
        }
        let roots = reservation.volumes.iter().map(|volume| {
            let id = volume.persistence_id(&app.id);
            source.volumes.iter().find(|it| it.id == id)?.root.clone()
        });
        reservation.restoring = Some(roots.collect());
        let location = TaskLocation {
            agent_id: source.agent.clone(),
            agent: AgentFields {
                hostname: source.host.as_str().into(),
                ..AgentFields::default()
            },
            ports: Vec::new(),
        };
        Ok(Instance {
            goal: Goal::Stopped,
            condition: Condition::Killed,
            // The volumes have had a task, so a lost launch must not give them up.
            incarnation: 1,
            location: Some(Arc::new(location)),
            reservation: Some(Arc::new(reservation)),
            ..self.new_instance(app, index.filter(|_| app.stateful))
        })
    }

    fn create_again(&mut self, app: &App, command: &MarathonCommand) -> CommandReply {
        let command = MarathonCommand {
            change: RequestedChange::Apply {
                definitions: vec![serde_json::json!(app).into()],
                replace: false,
            },
            options: ChangeOptions {
                relaxed: true,
                rollback: true,
            },
            ..command.clone()
        };
        self.apply_definition_change(&command, DeployOptions::of(&command))
    }

    /// Returns the instances whose records name one of the volumes of `restored`.
    fn holders_of(&self, id: &PathId, restored: &[Instance]) -> Vec<Arc<Instance>> {
        let uuids = |instance: &Instance| -> BTreeSet<u128> {
            let volumes = instance.reservation.iter().flat_map(|own| &own.volumes);
            volumes.map(|volume| volume.uuid).collect()
        };
        let wanted: BTreeSet<u128> = restored.iter().flat_map(uuids).collect();
        let instances = self.instances_of(id);
        let holders = instances.filter(|instance| !uuids(instance).is_disjoint(&wanted));
        holders.cloned().collect()
    }

    /// Returns the instances that make way: those with the same indexes, or else the surplus.
    fn replaced_by(&self, app: &App, restored: &[Instance]) -> Vec<InstanceId> {
        if app.stateful {
            let indexes = BTreeSet::from_iter(restored.iter().map(|it| it.id.index()));
            let instances = self.instances_of(&app.id).map(|it| it.id.clone());
            return instances
                .filter(|it| indexes.contains(&it.index()))
                .collect();
        }
        let Some(index) = self.app_states.get(&app.id).map(|it| &it.instance_index) else {
            return Vec::new();
        };
        let surplus =
            (index.active_count() as usize + restored.len()).saturating_sub(app.instances as usize);
        let mut ids = Vec::from_iter(index.in_kill_order().map(|it| instance_id(&app.id, it)));
        // A volume's UUID starts with its creation time, so one that was restored before goes last.
        ids.sort_by_key(|it| {
            let reservation = self.instance(it).and_then(|it| it.reservation.as_ref());
            reservation.map(|it| Reverse(it.volumes.first().map(|it| it.uuid)))
        });
        ids.truncate(surplus);
        ids
    }

    /// Has the offers of a restoring instance's agent examined.
    pub(super) fn track_restore(&mut self, instance: &Instance) {
        if instance.is_restoring() {
            self.reservation_changes
                .insert(instance.id.clone(), ReservationChange::Needed(None));
        }
    }

    /// Creates the reservation and volumes of a restoring instance, unless the offer has them. The
    /// next offer launches it.
    pub(super) fn create_restored_volumes(&mut self, offer: &mut OfferInUse, instance: &Instance) {
        let Some((app, requirements)) = self.launch_requirements(&instance.id.app) else {
            return;
        };
        let mut reservation = self.reservation_of(instance, &app);
        let owner = &reservation.owner;
        if !instance.is_waiting() || offer.has_volumes_of(owner) {
            return;
        }
        if offer.remainder.reservation_owners().contains(owner) {
            // The CREATE was lost or refused, so start over.
            offer.release_reservation(owner);
            self.dirty_apps.insert(app.id.clone());
            return self.increase_launch_backoff(instance);
        }
        (reservation.is_new, reservation.contents) = (true, VolumeContents::Restored);
        let roots = instance
            .reservation
            .iter()
            .flat_map(|it| &it.restoring)
            .flatten();
        for (volume, root) in reservation.volumes.iter_mut().zip(roots) {
            let same_disk = root.as_ref().map(|root| Constraint {
                field: "path".into(),
                operator: ConstraintOperator::Is,
                value: Some(root.as_str().into()),
            });
            volume.constraints = ConstraintTracker::new(same_disk.as_slice()).unwrap_or_default();
        }
        // The app's constraints are checked at the launch.
        let requirements = with_reservation(&requirements, reservation);
        match offer
            .remainder
            .place(&requirements, &ConstraintTracker::default())
        {
            Ok(placed) => offer.operations.extend(placed.operations),
            Err(reason) => self.note_lack_of_room(&instance.id, reason),
        }
    }
}
