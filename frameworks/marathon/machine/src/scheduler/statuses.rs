//! What became of a task, and what follows for its instance.

use super::Services;
use crate::{
    Instance,
    instance::{Condition, Failure, Goal, InstanceId},
    launch,
    event::Event,
};
use std::sync::Arc;
use tepui_driver_machine::{
    Timestamp,
    task_outcome::{self, Fate},
};
use tepui_model::{
    truncate::{MAX_MESSAGE, cut},
    wire::{TaskState, TaskStatus, task_status::Reason},
};

/// From so many of a hundred bytes of the quota on only [`FEW`] bytes of a failure's message are kept.
const TIGHT: u64 = 70;
const FEW: usize = 500;

impl Services {
    /// A status, of a change or as an answer to a question.
    pub(super) fn hear(&mut self, status: &TaskStatus) {
        let named = InstanceId::of_task(&status.task_id.value);
        let condition = Condition::from(Fate::of(status));
        let Some((id, incarnation)) = named else {
            return self.hear_of_stranger(status, condition, None);
        };
        match self.instance(&id).cloned() {
            Some(it) if it.incarnation == incarnation && it.condition.has_task() => {
                self.update(&it, condition, status);
            }
            known => self.hear_of_stranger(status, condition, known.is_none().then_some(id)),
        }
    }

    /// A task that nobody wants: it was given up, or its end was heard of before.
    fn hear_of_stranger(
        &mut self,
        status: &TaskStatus,
        condition: Condition,
        unknown: Option<InstanceId>,
    ) {
        if condition.is_lost() {
            return;
        }
        if condition.has_task() {
            let agent = status.agent_id.as_ref().map(|it| it.value.as_str());
            if let (Some(id), Some(agent)) = (&unknown, agent) {
                self.is_in_use(id, agent);
            }
            return self.kills.kill(&status.task_id.value, agent, None);
        }
        let was_killed = self.kills.contains(&status.task_id.value);
        self.kills.forget(&status.task_id.value);
        if let Some(id) = unknown.filter(|_| was_killed) {
            self.tell(Event::UnknownTerminated(id, condition));
        }
    }

    fn update(&mut self, before: &Arc<Instance>, condition: Condition, status: &TaskStatus) {
        if condition.is_lost() {
            return self.lose(before, status);
        }
        let mut after = (**before).clone();
        let has_changed = condition != before.condition;
        if has_changed {
            after.condition = condition;
            after.since = self.now.wall;
        }
        let is_over = condition.is_over();
        if is_over {
            after.is_ending = false;
            after.readiness = None;
            after.check = None;
        }
        if condition == Condition::Running {
            after.started_at = before.started_at.or(Some(self.now.wall));
        }
        let addresses = task_outcome::addresses(status);
        if !addresses.is_empty() {
            after.addresses = addresses;
        }
        let found = super::health::hear(&mut after, status);
        if is_over {
            after.health.clear();
        }
        if !has_changed && after == **before {
            return;
        }
        let after = self.put(after);
        if has_changed || found.is_told_by_status {
            let message = status.message.clone().unwrap_or_default();
            self.tell(Event::Status(
                after.clone(),
                state_name(status, condition),
                message,
            ));
        }
        if has_changed {
            self.tell_of(&after);
        }
        self.tell_of_health(&after, found);
        match condition {
            _ if is_over => self.bury(before, &after, status),
            // It is back, and was to end.
            _ if before.condition.is_lost() && after.goal != Goal::Running => self.kill(&after),
            Condition::Running if has_changed => self.runs_well(&after.id.app),
            _ => {}
        }
    }

    /// The task of an instance has ended.
    fn bury(&mut self, before: &Instance, after: &Arc<Instance>, status: &TaskStatus) {
        self.kills.forget(&before.task_id());
        if let Some(place) = &before.place {
            let ends = launch::dismiss(&before.app, &before.task_id(), &place.agent_id);
            self.out.call.extend(ends);
            if after.condition == Condition::Unknown {
                // The masters do not know its agent, which is somebody else by now if it is there at all.
                self.homes_lost(&place.agent_id);
            }
        }
        let was_wanted = before.goal == Goal::Running && !before.is_ending;
        let (id, condition) = (&after.id, after.condition);
        if was_wanted && status.healthy == Some(false) && condition != Condition::Finished {
            let causes = before.health.iter().filter(|it| it.alive == Some(false));
            let cause = causes.filter_map(|it| it.cause.clone()).next();
            let cause = cause.unwrap_or_else(|| "unknown".to_owned());
            let text = format!("Task was killed since health check failed. Reason: {cause}");
            self.note_failure(after, "TASK_KILLED", &text);
            self.tell(Event::UnhealthyKilled(after.clone(), cause));
        } else if condition.is_failure() {
            let state = state_name(status, condition);
            self.note_failure(after, state, status.message());
        }
        // A machine that is taken down, and an offer that was void, are nobody's fault.
        let is_blameless = matches!(
            status.reason(),
            Reason::AgentDraining | Reason::InvalidOffers
        ) && status.reason.is_some();
        let is_worth_a_pause = condition.is_failure() || condition == Condition::Finished;
        if was_wanted && is_worth_a_pause && !is_blameless {
            self.pause(&id.app);
            self.count_failure(after);
        }
        if after.goal == Goal::Decommissioned {
            self.forget(id);
        } else if after.reservation.is_some() && status.reason() == Reason::AgentRemovedByOperator {
            self.put(Instance {
                reservation: None,
                ..(**after).clone()
            });
            self.set_goal(id, Goal::Decommissioned);
        } else if has_no_home(before, after) {
            self.set_goal(id, Goal::Decommissioned);
        } else if after.goal == Goal::Running && after.app.daemon {
            // The next one is made where there is none.
            self.retire(id);
        }
    }

    /// `lastTaskFailure`
    pub(super) fn note_failure(&mut self, instance: &Instance, state: &str, message: &str) {
        let place = instance.place.as_ref();
        // There is one for each app, and tasks may say anything.
        let most = match self.room.is_beyond(TIGHT) {
            true => FEW,
            false => MAX_MESSAGE,
        };
        let message = cut(message, most).into_owned();
        let failure = Failure {
            task_id: instance.task_id(),
            state: state.to_owned(),
            message,
            host: place.map_or_else(String::new, |it| it.agent.hostname.to_string()),
            agent_id: place.map(|it| it.agent_id.clone()),
            at: self.now.wall,
            version: instance.app.version,
        };
        self.put_failure(&instance.id.app, Some(failure));
    }
}

/// Whether what was to be reserved for an instance may never have been: that nobody knows its first task
/// means that nobody heard of it, or that it has left nothing behind.
fn has_no_home(before: &Instance, after: &Instance) -> bool {
    use Condition::*;
    let never_ran = after.incarnation == 1 && before.started_at.is_none();
    let is_unknown = matches!(after.condition, Gone | Dropped | Unknown | Error);
    after.reservation.is_some() && never_ran && is_unknown
}

impl Condition {
    /// Whether its agent is not reached, so that nobody knows.
    pub fn is_lost(self) -> bool {
        matches!(
            self,
            Condition::Unreachable | Condition::UnreachableInactive
        )
    }

    /// Whether something went wrong.
    pub fn is_failure(self) -> bool {
        use Condition::*;
        matches!(self, Failed | Error | Gone | Dropped | Unknown)
    }
}

impl From<Fate> for Condition {
    fn from(fate: Fate) -> Condition {
        match fate {
            Fate::Staging => Condition::Staging,
            Fate::Starting => Condition::Starting,
            Fate::Running => Condition::Running,
            Fate::Killing => Condition::Killing,
            Fate::Unreachable => Condition::Unreachable,
            Fate::Finished => Condition::Finished,
            Fate::Failed => Condition::Failed,
            Fate::Killed => Condition::Killed,
            Fate::Error => Condition::Error,
            Fate::Gone => Condition::Gone,
            Fate::Dropped => Condition::Dropped,
            Fate::Unknown => Condition::Unknown,
        }
    }
}

/// `TASK_RUNNING`: as it was said, or what `TASK_LOST` means.
pub(super) fn state_name(status: &TaskStatus, condition: Condition) -> &'static str {
    match status.state() {
        TaskState::TaskLost => condition.task_state(),
        state => state.as_str_name(),
    }
}

impl Condition {
    /// The state of its task, in Mesos' words.
    pub fn task_state(self) -> &'static str {
        let state = match self {
            Condition::Scheduled | Condition::Provisioned | Condition::Staging => {
                TaskState::TaskStaging
            }
            Condition::Starting => TaskState::TaskStarting,
            Condition::Running => TaskState::TaskRunning,
            Condition::Killing => TaskState::TaskKilling,
            Condition::Unreachable | Condition::UnreachableInactive => TaskState::TaskUnreachable,
            Condition::Finished => TaskState::TaskFinished,
            Condition::Failed => TaskState::TaskFailed,
            Condition::Killed => TaskState::TaskKilled,
            Condition::Error => TaskState::TaskError,
            Condition::Gone => TaskState::TaskGone,
            Condition::Dropped => TaskState::TaskDropped,
            Condition::Unknown => TaskState::TaskUnknown,
        };
        state.as_str_name()
    }
}

/// Seconds since the epoch, as statuses say times.
pub(super) fn moment(seconds: f64) -> Timestamp {
    // Floats saturate when they become integers.
    Timestamp((seconds * 1000.0) as i64)
}
