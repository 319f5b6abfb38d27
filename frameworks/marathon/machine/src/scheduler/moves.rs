//! Moves one instance of a service to another agent, for a client.
//!
//! An instance without volumes is [replaced](super::migration) as on a departing agent. For one with
//! volumes, new ones are reserved on the target. The client copies the data, has the instance stopped,
//! copies the rest, and finishes. That swaps the instances' records in one write. A restore from a backup
//! takes the same steps.
//!
//! A move is not stored, and lasts only while its client renews it. What is stored is the order to
//! release the new volumes, which is held back during the move and withdrawn by its finish. So after
//! any fault before the finish, the instance runs on its old volumes, and the new ones are destroyed.

use super::{
    MarathonScheduler,
    activity::task_user,
    offers::{OfferInUse, with_reservation},
    reservations,
    timers::SchedulerTimer,
};
use crate::{
    CommandRejection, CommandReply, Instance, InstanceId, PathId,
    instance::{Condition, Goal, Reservation, TaskLocation},
    moves::{MovePhase, MoveProgress, MoveStatus, MoveStep, MoveTarget, VolumeToCopy},
};
use imbl::OrdMap;
use std::{sync::Arc, time::Duration};
use tepui_framework_machine::{
    activity::{Activity, ActivityCause, ActivityKind},
    offer_matching::{MismatchReason, VolumeContents},
};
use tepui_model::time::Instant;
use tepui_workload::services::HOST_ANCHOR;

/// How long a move outlives its client's last step.
const LEASE: Duration = Duration::from_secs(20);

/// The move of one instance.
#[derive(Clone, Debug)]
pub(super) struct InstanceMove {
    /// The instance as it was at the start.
    source: Arc<Instance>,
    /// The instance that gets the new volumes.
    successor: InstanceId,
    wanted_agent: Option<String>,
    target: Option<Arc<TaskLocation>>,
    /// Whether the data comes from a backup, so that the old volumes are not needed.
    is_restore: bool,
    /// The new volumes, once they have been asked for.
    reservation: Option<Arc<Reservation>>,
    phase: MovePhase,
    obstacle: Option<String>,
    copied_bytes: u64,
    expires_at: Instant,
}

impl InstanceMove {
    fn status(&self) -> MoveStatus {
        let app = &self.source.id.app;
        let old = self.source.reservation.iter().flat_map(|own| &own.volumes);
        let volumes = old.filter_map(|old| {
            let mut new = self.reservation.as_ref()?.volumes.iter();
            let new = new.find(|new| new.container_path == old.container_path)?;
            Some(VolumeToCopy {
                from_agent: self.source.location.as_ref()?.agent_id.clone(),
                from: old.persistence_id(app),
                to: new.persistence_id(app),
            })
        });
        MoveStatus {
            id: self.successor.to_string(),
            phase: self.phase,
            obstacle: self.obstacle.clone(),
            target: self.target.as_ref().map(|target| MoveTarget {
                agent: target.agent_id.clone(),
                host: target.agent.display_name().to_owned(),
                volumes: volumes.collect(),
            }),
        }
    }

    fn progress(&self) -> MoveProgress {
        let host = |location: &TaskLocation| location.agent.display_name().to_owned();
        MoveProgress {
            instance: self.source.id.to_string(),
            from: self
                .source
                .location
                .as_deref()
                .map(host)
                .unwrap_or_default(),
            to: self.target.as_deref().map(host),
            phase: self.phase,
            obstacle: self.obstacle.clone(),
            copied_bytes: self.copied_bytes,
        }
    }

    fn may_use(&self, agent: &str) -> bool {
        let source = self.source.location.as_ref();
        source.is_some_and(|source| source.agent_id != agent || self.is_restore)
            && (self.wanted_agent.as_deref()).is_none_or(|wanted| wanted == agent)
    }

    /// Returns whether `instance` still has the task that it had at the start.
    fn is_original_task(&self, instance: &Instance) -> bool {
        instance.id == self.source.id
            && instance.incarnation == self.source.incarnation
            && instance.condition.has_task()
    }
}

impl MarathonScheduler {
    /// With `force`, an instance is stopped although others are down.
    pub(super) fn step_move(&mut self, app: &PathId, step: &MoveStep, force: bool) -> CommandReply {
        let result = match step {
            MoveStep::Start { instance, agent } => {
                self.start_move(app, instance, agent.clone(), false)
            }
            MoveStep::Restore { instance, agent } => {
                self.start_move(app, instance, agent.clone(), true)
            }
            MoveStep::Renew { id, .. }
            | MoveStep::Stop { id }
            | MoveStep::Finish { id }
            | MoveStep::Cancel { id } => self.continue_move(app, id, step, force),
        };
        result.map_or_else(CommandReply::Rejected, CommandReply::Move)
    }

    fn start_move(
        &mut self,
        id: &PathId,
        instance: &str,
        wanted_agent: Option<String>,
        is_restore: bool,
    ) -> Result<MoveStatus, CommandRejection> {
        let source = InstanceId::from_task_id(instance).filter(|(source, _)| source.app == *id);
        let source = source.and_then(|(source, _)| self.instance(&source).cloned());
        let source = source.filter(|source| source.goal != Goal::Decommissioned);
        let (Some(source), Some((app, app_state))) = (source, self.app_with_state(id)) else {
            let message = format!("instance: {id} has no instance '{instance}'");
            return Err(CommandRejection::NotFound(message));
        };
        let conflict = |text: &str| Err(CommandRejection::AlreadyExists(format!("{id} {text}")));
        if self.moves.contains_key(id) {
            return conflict("is moving an instance already; they move one at a time");
        }
        if app_state.active_action.is_some() {
            return conflict("is being deployed; move it when the deployment has ended");
        }
        if app.daemon {
            return conflict("is a daemon, whose instances belong to their agents");
        }
        if app
            .persistent_volumes()
            .any(|(path, _)| path == HOST_ANCHOR)
        {
            return conflict(
                "keeps data in a directory of its host, which a move would leave behind",
            );
        }
        let has_data = source.reservation.is_some() && !source.is_restoring();
        if is_restore {
            if !has_data {
                return conflict("has no volumes of that instance to replace");
            }
            if source.condition.is_unreachable() && source.id.index().is_some() {
                return conflict(
                    "may still run that member on its unreachable host; if that is off for good, run \
                     `tepui host remove` or `tepui agent gone` first",
                );
            }
        } else if source.condition.is_unreachable() || !has_data && !source.condition.has_task() {
            return conflict("has that instance on no agent that can be reached");
        }
        let planned = InstanceMove {
            successor: self.new_instance(&app, source.id.index()).id,
            source,
            wanted_agent,
            is_restore,
            target: None,
            reservation: None,
            phase: MovePhase::Preparing,
            obstacle: None,
            copied_bytes: 0,
            expires_at: self.now.monotonic + LEASE,
        };
        if let Some(agent) = &planned.wanted_agent
            && !planned.may_use(agent)
        {
            return conflict("has that instance on this agent already");
        }
        let status = planned.status();
        (self.timers).set(planned.expires_at, SchedulerTimer::MoveLease(id.clone()));
        self.moves.insert(id.clone(), planned);
        self.request_offers_again(id);
        Ok(status)
    }

    fn continue_move(
        &mut self,
        app: &PathId,
        id: &str,
        step: &MoveStep,
        force: bool,
    ) -> Result<MoveStatus, CommandRejection> {
        let current = self.moves.get(app);
        let current = current.filter(|current| current.successor.to_string() == id);
        let Some(mut current) = current.cloned() else {
            return self.status_of_ended_move(app, id);
        };
        let source = self.instance(&current.source.id).cloned();
        if current.phase == MovePhase::Replacing {
            let app_state = self.app_states.get(app);
            let is_placed = app_state.is_none_or(|state| state.instance_index.waiting_count() == 0);
            if is_placed && source.is_none_or(|source| !current.is_original_task(&source)) {
                return Ok(self.end_move(current, MovePhase::Done));
            }
        } else {
            let Some(source) = source.filter(|source| source.goal != Goal::Decommissioned) else {
                self.end_move(current, MovePhase::Canceled);
                return self.status_of_ended_move(app, id);
            };
            if matches!(step, MoveStep::Stop { .. }) {
                self.stop_for_move(&mut current, &source, force);
            }
            // As after a wipe, a task that may still run there is stopped when its host returns.
            let is_given_up = current.is_restore
                && source.condition.is_unreachable()
                && source.id.index().is_none();
            if current.phase == MovePhase::Stopping && (!source.condition.has_task() || is_given_up)
            {
                current.phase = MovePhase::Stopped;
            }
            if matches!(step, MoveStep::Finish { .. }) {
                return self.finish_move(current, &source);
            }
        }
        if matches!(step, MoveStep::Cancel { .. }) {
            return Ok(self.end_move(current, MovePhase::Canceled));
        }
        if let MoveStep::Renew {
            copied_bytes: Some(bytes),
            ..
        } = step
        {
            current.copied_bytes = *bytes;
        }
        current.expires_at = self.now.monotonic + LEASE;
        let status = current.status();
        self.moves.insert(app.clone(), current);
        Ok(status)
    }

    /// Tells a client that has missed the reply to its finish whether that took effect.
    fn status_of_ended_move(&self, app: &PathId, id: &str) -> Result<MoveStatus, CommandRejection> {
        let successor = InstanceId::from_task_id(id).filter(|(successor, _)| successor.app == *app);
        match successor.and_then(|(successor, _)| self.instance(&successor)) {
            Some(_) => Ok(MoveStatus {
                id: id.to_owned(),
                phase: MovePhase::Done,
                obstacle: None,
                target: None,
            }),
            None => Err(CommandRejection::NotFound(format!(
                "the move of {app} has ended early: it was not renewed, its instance was removed, or \
                 another scheduler leads"
            ))),
        }
    }

    fn stop_for_move(&mut self, current: &mut InstanceMove, source: &Instance, force: bool) {
        if current.phase == MovePhase::Reserved {
            let mut others = self.instances_of(&source.id.app);
            let is_down = |other: &Instance| match other.goal {
                Goal::Running => !other.is_up(),
                Goal::Stopped | Goal::Decommissioned => other.condition.has_task(),
            };
            let is_other_down = others.any(|other| other.id != source.id && is_down(other));
            let may_serve = source.is_up()
                || source.condition.is_unreachable()
                || self.may_be_up_unnoticed(&source.id.app, source.id.uuid);
            let must_wait = is_other_down && may_serve && !force;
            current.obstacle =
                must_wait.then(|| "another instance is down; --force stops this one too".into());
            if !must_wait {
                current.phase = MovePhase::Stopping;
            }
        }
        if current.phase == MovePhase::Stopping {
            self.restart_instance(&source.id);
        }
    }

    fn finish_move(
        &mut self,
        current: InstanceMove,
        source: &Instance,
    ) -> Result<MoveStatus, CommandRejection> {
        let id = &source.id.app;
        let app = self.app_with_state(id).map(|(app, _)| app);
        let Some(app) = app.filter(|_| current.phase == MovePhase::Stopped) else {
            let message = format!("step: the instance of {id} has not been stopped; send 'stop'");
            return Err(CommandRejection::AlreadyExists(message));
        };
        self.set_goal(&source.id, Goal::Decommissioned);
        let blank = self.new_instance(&app, None);
        let successor = self.put_instance(Instance {
            id: current.successor.clone(),
            goal: Goal::Stopped,
            condition: Condition::Killed,
            // The volumes have data, so a lost launch must not give them up.
            incarnation: 1,
            location: current.target.clone(),
            reservation: current.reservation.clone(),
            ..blank
        });
        self.withdraw_release(&successor.id);
        if source.goal == Goal::Running {
            self.resume_stopped(&successor, &app);
        }
        let [from, to] = [source, &successor].map(|instance| {
            let location = instance.location.as_ref();
            location.map_or("", |location| location.agent.display_name())
        });
        let text = if current.is_restore {
            format!("{id} has replaced the volumes of an instance on {from} by a backup on {to}")
        } else {
            format!("{id} has moved the volumes of an instance from {from} to {to}")
        };
        let kind = ActivityKind::VolumeMoved;
        let activity = Activity::new(kind, ActivityCause::Client, id.as_str(), &text);
        self.activity.push(activity.with_user(task_user(&app)));
        Ok(self.end_move(current, MovePhase::Done))
    }

    fn end_move(&mut self, mut ended: InstanceMove, phase: MovePhase) -> MoveStatus {
        let id = &ended.source.id.app;
        self.moves.remove(id);
        match phase {
            MovePhase::Done => self.ended_moves.finished += 1,
            _ => self.ended_moves.failed += 1,
        }
        self.review_migrations(id);
        self.request_offers_again(id);
        self.give_up_copy(&ended.successor);
        (ended.phase, ended.obstacle) = (phase, None);
        ended.status()
    }

    pub(super) fn check_move_lease(&mut self, id: PathId) {
        match self.moves.get(&id).cloned() {
            Some(current) if current.expires_at <= self.now.monotonic => {
                self.end_move(current, MovePhase::Canceled);
            }
            Some(current) => (self.timers).set(current.expires_at, SchedulerTimer::MoveLease(id)),
            None => {}
        }
    }

    /// Finds room for the moves that have none, on the agents with the fewest of their instances.
    pub(super) fn prepare_moves(&mut self, offers: &mut [OfferInUse]) {
        let preparing = self.moves.values();
        let preparing = preparing.filter(|current| current.phase == MovePhase::Preparing);
        for mut current in Vec::from_iter(preparing.cloned()) {
            let id = current.source.id.app.clone();
            let Some(app_state) = self.app_states.get(&id) else {
                continue;
            };
            let mut candidates = Vec::from_iter(offers.iter_mut().filter(|offer| {
                let agent = &offer.remainder.agent_id.value;
                current.may_use(agent) && self.departure(agent).is_none()
            }));
            candidates
                .sort_by_key(|offer| app_state.replicas.on_agent(&offer.remainder.agent_id.value));
            let framework = self.session.framework_id.as_deref();
            let owner = reservations::reservation_owner(framework, &current.successor);
            for offer in candidates {
                if current.target.is_none() {
                    self.take_room(&mut current, offer);
                } else if offer.has_volumes_of(&owner) {
                    current.phase = MovePhase::Reserved;
                }
            }
            if current.phase != MovePhase::Preparing {
                self.review_migrations(&id);
            }
            self.moves.insert(id, current);
        }
    }

    /// Makes the offer's agent the target, if the instance fits there.
    fn take_room(&mut self, current: &mut InstanceMove, offer: &mut OfferInUse) {
        let Some(app_state) = self.app_states.get(&current.source.id.app) else {
            return;
        };
        let (Some(app), Some(requirements)) = (&app_state.app, &app_state.requirements) else {
            return;
        };
        if offer.remainder.role != requirements.role {
            return;
        }
        let (app, requirements) = (app.clone(), requirements.clone());
        let others = self.instances_of(&app.id).map(|instance| &**instance);
        let others = Vec::from_iter(others.filter(|other| other.id != current.source.id));
        let tracker = crate::offer_rejections::constraint_tracker(&app, &others);
        let mismatch = offer.remainder.mismatch_reason(&requirements, &tracker);
        let host = offer.remainder.agent.display_name();
        current.obstacle = mismatch.map(|reason| format!("{host} {}", describe(reason)));
        if mismatch.is_some() {
            return;
        }
        let agent_id = offer.remainder.agent_id.value.clone();
        if let Some(template) = &requirements.reservation {
            let new = reservations::new_reservation(&app, || self.ids.next_uuid(self.now.wall));
            let framework = self.session.framework_id.as_deref();
            let owner = reservations::reservation_owner(framework, &current.successor);
            let mut request = reservations::reservation_for_instance(template, &app, &new, owner);
            request.contents = VolumeContents::Incoming;
            let requirements = with_reservation(&requirements, request);
            let Ok(placed) = offer.remainder.place(&requirements, &tracker) else {
                return;
            };
            offer.operations.extend(placed.operations);
            let original = Some(current.source.id.to_string());
            self.store_release(&current.successor, &agent_id, &new.role, original);
            current.reservation = Some(Arc::new(new));
        } else {
            current.phase = MovePhase::Replacing;
        }
        current.target = Some(Arc::new(TaskLocation {
            agent_id,
            agent: offer.remainder.agent.clone(),
            ports: Vec::new(),
        }));
    }

    pub(super) fn move_progress(&self) -> OrdMap<PathId, MoveProgress> {
        let moves = self.moves.iter();
        moves
            .map(|(id, current)| (id.clone(), current.progress()))
            .collect()
    }

    pub(super) fn is_preparing_move(&self, id: &PathId) -> bool {
        (self.moves.get(id)).is_some_and(|current| current.phase == MovePhase::Preparing)
    }

    pub(super) fn is_move_successor(&self, id: &InstanceId) -> bool {
        (self.moves.get(&id.app)).is_some_and(|current| current.successor == *id)
    }

    /// Returns the target of the move that keeps an instance of this service stopped, and that instance.
    pub(super) fn held_for_move(&self, id: &PathId) -> Option<(&TaskLocation, &InstanceId)> {
        let current = self.moves.get(id)?;
        let is_held = matches!(current.phase, MovePhase::Stopping | MovePhase::Stopped);
        is_held.then_some((current.target.as_deref()?, &current.source.id))
    }

    /// Returns the agent on which an instance of this service without volumes is to be replaced.
    pub(super) fn replacement_agent(&self, id: &PathId) -> Option<&str> {
        let current = self.moves.get(id)?;
        let target = current.target.as_ref()?;
        (current.phase == MovePhase::Replacing).then_some(&target.agent_id)
    }

    pub(super) fn is_replaced_by_move(&self, instance: &Instance) -> bool {
        self.moves.get(&instance.id.app).is_some_and(|current| {
            current.phase == MovePhase::Replacing && current.is_original_task(instance)
        })
    }
}

/// Says why an instance does not fit on a host, after the host's name.
fn describe(reason: MismatchReason) -> String {
    match (reason, reason.lacking_resource()) {
        (_, Some(resource)) => format!("has too little free {resource}, or the quota is used up"),
        (MismatchReason::UnfulfilledConstraint, _) => "violates a constraint".to_owned(),
        (MismatchReason::InsufficientPorts, _) => "has a needed port in use".to_owned(),
        _ => format!("cannot run it ({reason})"),
    }
}
