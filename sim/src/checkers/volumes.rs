//! Checks that a persistent volume is created only by CREATE and deleted only by DESTROY.

use super::tasks::TaskTracker;
use std::collections::{BTreeMap, BTreeSet};

/// Tracks persistent volumes and the tasks that use them.
#[derive(Debug, Default)]
pub struct VolumeChecker {
    create_requested: BTreeSet<String>,
    destroy_requested: BTreeSet<String>,
    shared: BTreeSet<String>,
    wiped_agents: BTreeSet<usize>,
    // The running tasks per agent and volume. The key includes the agent because an agent that
    // joins a cluster whose state was lost may bring a volume whose name is reused elsewhere.
    running_tasks: BTreeMap<(usize, String), BTreeSet<String>>,
    // The volume directories of each agent, with the tasks that wrote to them.
    directories: BTreeMap<usize, BTreeMap<String, Vec<String>>>,
}

impl VolumeChecker {
    /// Records that a CREATE was sent.
    pub fn on_create_requested(&mut self, volume: &str, shared: bool) {
        if shared {
            self.shared.insert(volume.to_owned());
        }
        self.create_requested.insert(volume.to_owned());
    }

    /// Records that a DESTROY was sent.
    pub fn on_destroy_requested(&mut self, volume: &str) {
        self.destroy_requested.insert(volume.to_owned());
    }

    /// Checks a volume whose directory the agent created or found already present.
    pub fn check_created(&mut self, agent: usize, volume: &str) -> Result<(), String> {
        if !self.create_requested.contains(volume) {
            return Err(format!("volume {volume} was created without CREATE"));
        }
        let directories = self.directories.entry(agent).or_default();
        directories.entry(volume.to_owned()).or_default();
        Ok(())
    }

    /// Checks a volume whose directory the agent deleted.
    pub fn check_destroyed(
        &mut self,
        agent: usize,
        volume: &str,
        tasks: &TaskTracker,
    ) -> Result<(), String> {
        if !self.destroy_requested.contains(volume) {
            return Err(format!("volume {volume} was destroyed without DESTROY"));
        }
        let running = self.tasks_on_volume(agent, volume, tasks);
        if !running.is_empty() {
            return Err(format!(
                "volume {volume} was destroyed while in use by tasks {running:?}"
            ));
        }
        self.directories.entry(agent).or_default().remove(volume);
        Ok(())
    }

    /// Returns the running tasks on a volume, except those of removed frameworks. As in Mesos,
    /// their resources are freed at once, and they are killed when their agent learns of the
    /// removal.
    fn tasks_on_volume(&self, agent: usize, volume: &str, tasks: &TaskTracker) -> Vec<&str> {
        let is_removed = |task: &str| {
            let request = tasks.get(task);
            request.is_some_and(|it| tasks.is_framework_removed(&it.framework_id))
        };
        let running = self.running_tasks.get(&(agent, volume.to_owned()));
        let running = running.into_iter().flatten();
        let running = running.map(String::as_str);
        running.filter(|it| !is_removed(it)).collect()
    }

    /// Records that a task has ended and released its volumes.
    pub fn on_task_ended(&mut self, task: &str) {
        for tasks in self.running_tasks.values_mut() {
            tasks.remove(task);
        }
    }

    /// Checks that a starting task's volume exists, and is either shared or otherwise unused.
    pub fn check_used(
        &mut self,
        agent: usize,
        volume: &str,
        task: &str,
        tasks: &TaskTracker,
    ) -> Result<(), String> {
        let directory = self.directories.entry(agent).or_default().get_mut(volume);
        match directory {
            None => Err(format!(
                "task {task} uses volume {volume}, which does not exist on agent {agent}"
            )),
            Some(directory) => {
                directory.push(task.to_owned());
                let running = self
                    .running_tasks
                    .entry((agent, volume.to_owned()))
                    .or_default();
                running.insert(task.to_owned());
                let running = self.tasks_on_volume(agent, volume, tasks);
                if running.len() > 1 && !self.shared.contains(volume) {
                    Err(format!(
                        "tasks {running:?} all use volume {volume}, which is not shared"
                    ))
                } else {
                    Ok(())
                }
            }
        }
    }

    /// Forgets the volumes of an agent whose disk was wiped.
    pub fn on_agent_wiped(&mut self, agent: usize) {
        self.directories.remove(&agent);
        self.wiped_agents.insert(agent);
    }

    /// Returns whether an agent's disk has been wiped, and lacks a volume.
    pub fn is_lost(&self, agent: usize, volume: &str) -> bool {
        let directories = self.directories.get(&agent);
        self.wiped_agents.contains(&agent)
            && directories.is_none_or(|directories| !directories.contains_key(volume))
    }

    /// Returns whether no task has used a volume on an agent.
    pub fn is_unused(&self, agent: usize, volume: &str) -> bool {
        let directories = self.directories.get(&agent);
        let writers = directories.and_then(|directories| directories.get(volume));
        writers.is_none_or(Vec::is_empty)
    }

    /// Returns the volumes on an agent's disk.
    pub fn volumes_on(&self, agent: usize) -> Vec<String> {
        let directories = self.directories.get(&agent);
        directories.map_or_else(Vec::new, |it| it.keys().cloned().collect())
    }

    /// Returns whether a DESTROY was ever sent for the volume.
    pub fn may_be_destroyed(&self, volume: &str) -> bool {
        self.destroy_requested.contains(volume)
    }
}
