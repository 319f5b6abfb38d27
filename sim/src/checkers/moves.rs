//! Follows the client that moves instances, and checks that the copy in use has every write.

use super::{availability::GroundTruth, releases::is_running};
use crate::offer_strategies::parse_agent_index;
use std::collections::{BTreeMap, BTreeSet};
use tepui_marathon_machine::{
    InstanceId,
    moves::{MovePhase, MoveStatus},
    state::SchedulerView,
};

/// The last pass of a copy, which the client makes when it hears that the instance has stopped.
#[derive(Debug)]
struct LastPass {
    from: String,
    /// The ID of the instance that is to get the copy.
    successor: String,
    /// The number of the agent that has the copy.
    host: usize,
    /// Whether a scheduler has had that instance.
    is_accepted: bool,
    /// Whether the original has been written to since.
    is_outdated: bool,
}

/// Tracks the copies of volumes.
#[derive(Debug, Default)]
pub struct MoveChecker {
    /// The reply that the client has yet to act on. If a reply is lost, so is the client.
    pub reply: Option<MoveStatus>,
    /// By the ID of the new volume.
    copies: BTreeMap<String, LastPass>,
    /// The tasks that have started on each volume.
    writers: BTreeMap<String, BTreeSet<String>>,
    /// The tasks that have started on a copy.
    pub started_on_copies: u64,
}

impl MoveChecker {
    /// Records a reply to the client, and checks that no task writes during a last pass.
    pub fn check_reply(
        &mut self,
        truth: GroundTruth<'_>,
        status: &MoveStatus,
    ) -> Result<(), String> {
        self.reply = Some(status.clone());
        let target = status.target.iter();
        let target = target.filter(|_| status.phase == MovePhase::Stopped);
        let host = status
            .target
            .as_ref()
            .map(|target| parse_agent_index(&target.host));
        for volume in target.flat_map(|target| &target.volumes) {
            let pass = LastPass {
                from: volume.from.clone(),
                successor: status.id.clone(),
                host: host.unwrap_or(usize::MAX),
                is_accepted: false,
                is_outdated: false,
            };
            self.copies.insert(volume.to.clone(), pass);
            let mut writers = self.writers.get(&volume.from).into_iter().flatten();
            let is_live = |task: &&String| {
                is_running(truth, task) && !super::releases::may_be_lost(truth, task)
            };
            if let Some(task) = writers.find(is_live) {
                return Err(format!("{task} still writes to {}", volume.from));
            }
        }
        Ok(())
    }

    /// Records which copies the scheduler has taken.
    pub fn follow(&mut self, view: &SchedulerView) {
        for pass in self.copies.values_mut() {
            let successor = InstanceId::from_task_id(&pass.successor);
            pass.is_accepted |= successor.is_some_and(|(id, _)| {
                (view.state.instances.get(&id.app)).is_some_and(|own| own.contains_key(&id.uuid))
            });
        }
    }

    /// Checks that a task does not start on a copy that lacks writes.
    pub fn check_started(&mut self, task: &str, volume: &str) -> Result<(), String> {
        let writers = self.writers.entry(volume.to_owned()).or_default();
        writers.insert(task.to_owned());
        for pass in self.copies.values_mut().filter(|pass| pass.from == volume) {
            pass.is_outdated = true;
        }
        let Some(pass) = self.copies.get(volume) else {
            return Ok(());
        };
        self.started_on_copies += 1;
        if pass.is_outdated {
            return Err(format!(
                "{task} starts on a copy that lacks writes to {}",
                pass.from
            ));
        }
        Ok(())
    }

    /// Returns whether a complete copy has taken the place of a volume.
    pub fn is_replaced(&self, volume: &str) -> bool {
        let mut copies = self.copies.values();
        copies.any(|pass| pass.from == volume && pass.is_accepted && !pass.is_outdated)
    }

    /// Returns the instances that have taken over a volume's data, each with its agent's number.
    pub fn successors<'a>(&'a self, volume: &'a str) -> impl Iterator<Item = (InstanceId, usize)> {
        let accepted = self.copies.values().filter(|pass| pass.is_accepted);
        accepted
            .filter(move |pass| self.origin(&pass.from) == self.origin(volume))
            .filter_map(|pass| Some((InstanceId::from_task_id(&pass.successor)?.0, pass.host)))
    }

    /// Returns the first volume that had the data of this one.
    pub fn origin<'a>(&'a self, volume: &'a str) -> &'a str {
        let pass = self.copies.get(volume);
        pass.map_or(volume, |pass| self.origin(&pass.from))
    }
}
