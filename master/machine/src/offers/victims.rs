//! Stops the victims of preemption: stores the decision, lets the balancers drain them, and kills
//! them with the grace period.

use core::time::Duration;
use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message as _;
use tepui_model::id::{FrameworkId, TaskId};
use tepui_model::resources::Quantities;
use tepui_model::role::Role;
use tepui_model::time::Instant;
use tepui_model::truncate::truncate_str;
use tepui_model::wire::{self, TaskState, task_status::Reason};
use tepui_state::master_variables::{self, OWNER, VICTIMS, Victim};
use tepui_state::{MASTER_VARIABLES_VERSION, TaskRecord};
use tepui_workload::gang::GangMark;

use crate::counters::Counter;
use crate::machine::{Machine, holds_resources};
use crate::offers::claims::unreserved_amounts;
use crate::offers::demand::Demand;
use crate::offers::preemption::VictimCandidate;

/// How long the balancers have to release a victim.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a new leader waits for the agents of earlier victims before it chooses others.
const RETURN_TIMEOUT: Duration = Duration::from_secs(15);

/// Maximum length of a workload's name in its victims' records.
const MAX_NAME_BYTES: usize = 128;

type TaskKey = (FrameworkId, TaskId);

#[derive(Debug)]
struct VictimEntry {
    record: Victim,
    /// The role that loses resources by its end, and the amounts.
    loss: Option<(Role, Quantities)>,
    /// When it is killed even if a balancer has not released it.
    kill_at: Instant,
    /// The gang that ends with it. A new leader does not know.
    gang: Option<GangMark>,
}

/// The victims that are not completed yet.
#[derive(Debug, Default)]
pub(crate) struct VictimTable {
    tasks: BTreeMap<TaskKey, VictimEntry>,
    /// What each role will lose when its victims have ended. Exact only during a scan.
    pub(super) losses: BTreeMap<Role, Quantities>,
    /// When [`RETURN_TIMEOUT`] ends.
    agents_due_at: Option<Instant>,
}

impl VictimTable {
    /// Subtracts what the running victims will free.
    pub(crate) fn subtract_losses(&self, amounts: &mut Quantities) {
        (self.losses.values()).for_each(|it| amounts.saturating_sub(it));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.tasks.is_empty()
    }

    pub(crate) fn contains(&self, framework_id: &FrameworkId, task_id: &TaskId) -> bool {
        (self.tasks).contains_key(&(framework_id.clone(), task_id.clone()))
    }

    fn add_loss(&mut self, key: &TaskKey) {
        if let Some((role, amounts)) = self.tasks.get(key).and_then(|it| it.loss.as_ref()) {
            self.losses.entry(role.clone()).or_default().add(amounts);
        }
    }
}

impl Machine {
    fn stores_victims(&self) -> bool {
        self.state.cluster_version() >= MASTER_VARIABLES_VERSION
    }

    /// Returns how long a victim may have to wait for balancers.
    fn drain_time(&self) -> Duration {
        let prefix = tepui_endpoints::balancer::PREFIX;
        if self.stores_victims() && self.state.has_variable_with_prefix(prefix) {
            DRAIN_TIMEOUT
        } else {
            Duration::ZERO
        }
    }

    /// Returns how long a victim may take to end.
    pub(crate) fn preemption_time(&self) -> Duration {
        self.drain_time() + self.preemption.grace_period
    }

    /// Starts to stop a task for a demand.
    pub(crate) fn preempt(&mut self, victim: VictimCandidate, demand: &Demand) {
        let key = (victim.framework_id, victim.task_id);
        let Some(task) = self.state.task(&key.0, &key.1) else {
            return;
        };
        let record = Victim {
            wall_launched: task.wall_launched,
            for_framework: demand.room.framework.to_string(),
            for_role: demand.room.role.to_string(),
            for_workload: truncate_str(demand.name(), MAX_NAME_BYTES).into_owned(),
        };
        if self.stores_victims() {
            self.write_master_variable(&variable_of(&key), Some(record.encode_to_vec()));
        }
        self.counters.increment(Counter::TasksPreempted);
        let entry = VictimEntry {
            record,
            loss: victim.losing_role.map(|it| (it, victim.quota_amounts)),
            kill_at: self.now + self.drain_time(),
            gang: victim.gang,
        };
        let is_due = entry.kill_at <= self.now;
        self.victims.tasks.insert(key.clone(), entry);
        self.victims.add_loss(&key);
        if is_due {
            self.kill_victim(&key);
        }
    }

    /// Returns whether a member of the gang is a victim, so that its scheduler will kill the others.
    pub(super) fn is_gang_ending(&self, framework_id: &FrameworkId, gang: &GangMark) -> bool {
        let mut victims = self.victims.tasks.iter();
        victims
            .any(|((owner, _), entry)| owner == framework_id && entry.gang.as_ref() == Some(gang))
    }

    /// Returns a victim's task, unless that is completed. Another may have taken its ID.
    fn task_of_victim(&self, key: &TaskKey) -> Option<&TaskRecord> {
        let (entry, task) = (
            self.victims.tasks.get(key)?,
            self.state.task(&key.0, &key.1)?,
        );
        (task.wall_launched == entry.record.wall_launched).then_some(task)
    }

    fn kill_victim(&mut self, key: &TaskKey) {
        let task = self.task_of_victim(key);
        let Some(task) = task.filter(|it| holds_resources(it) && !it.kill_intended) else {
            return;
        };
        let agent_id = task.agent_id.clone();
        let grace = self.preemption.grace_period;
        let nanoseconds = i64::try_from(grace.as_nanos()).unwrap_or(i64::MAX);
        let policy = wire::KillPolicy {
            grace_period: Some(wire::DurationInfo { nanoseconds }),
        };
        let policy = Bytes::from(policy.encode_to_vec());
        self.issue_kill_command(&key.0, &key.1, &agent_id, policy);
    }

    pub(crate) fn kill_released_victims(&mut self, victims: Vec<TaskKey>) {
        victims.iter().for_each(|it| self.kill_victim(it));
    }

    /// Takes over the victims of earlier leaders. Balancers get their full time again.
    pub(crate) fn recover_victims(&mut self) {
        let kill_at = self.now + self.drain_time();
        self.victims.agents_due_at = Some(self.now + RETURN_TIMEOUT);
        for variable in self.state.variables(OWNER, VICTIMS, None) {
            let ids = master_variables::parse_victim_variable(OWNER, &variable.name);
            let Some(((framework_id, task_id), record)) =
                ids.zip(Victim::decode(&variable.value[..]).ok())
            else {
                continue;
            };
            let task = self.state.task_by_str(framework_id, task_id);
            let loss = task.filter(|it| it.role() != record.for_role).map(|it| {
                let amounts = unreserved_amounts(&it.allocated_resources());
                (Role::from(it.role()), amounts)
            });
            let entry = VictimEntry {
                record,
                loss,
                kill_at,
                gang: None,
            };
            (self.victims.tasks).insert((framework_id.into(), task_id.into()), entry);
        }
    }

    /// Returns whether room is being freed on an agent that has not yet found this leader. A search
    /// does not see that room, and would free as much again.
    pub(super) fn awaits_agent_of_victim(&self) -> bool {
        let keys = self.victims.tasks.keys();
        let mut tasks = keys.filter_map(|key| self.task_of_victim(key));
        self.victims.agents_due_at.is_some_and(|due| self.now < due)
            && tasks.any(|task| !self.agents.is_connected(&task.agent_id))
    }

    /// Adds the reason to the status update that reports the end of a victim.
    pub(crate) fn mark_if_preempted(
        &self,
        framework_id: &FrameworkId,
        task_id: &TaskId,
        status: &mut wire::TaskStatus,
    ) {
        if status.state() == TaskState::TaskKilled
            && let Some(it) = (self.victims.tasks).get(&(framework_id.clone(), task_id.clone()))
        {
            status.reason = Some(Reason::ContainerPreempted as i32);
            status.message = Some(format!("Preempted for {}", it.record.beneficiary()));
        }
    }

    /// Forgets the victims that are completed, kills those whose drain is over, and sums up what the
    /// running ones hold.
    pub(crate) fn scan_victims(&mut self) {
        self.victims.losses.clear();
        let has_balancers = !self.victims.is_empty() && !self.drain_time().is_zero();
        let victims = self.victims.tasks.iter();
        for (key, kill_at) in Vec::from_iter(victims.map(|(key, it)| (key.clone(), it.kill_at))) {
            match self.task_of_victim(&key).map(holds_resources) {
                None => {
                    self.victims.tasks.remove(&key);
                    self.write_master_variable(&variable_of(&key), None);
                }
                Some(false) => {}
                Some(true) => {
                    self.victims.add_loss(&key);
                    if kill_at <= self.now || !has_balancers {
                        self.kill_victim(&key);
                    }
                }
            }
        }
    }
}

fn variable_of((framework_id, task_id): &TaskKey) -> String {
    master_variables::victim_variable(framework_id.as_str(), task_id.as_str())
}
