//! Persistent data is made when somebody asked for it, and destroyed by DESTROY alone.

use super::tasks::TaskTracker;
use std::collections::{BTreeMap, BTreeSet};

/// See the module's documentation.
#[derive(Debug, Default)]
pub struct VolumeChecker {
    create_requested: BTreeSet<String>,
    destroy_requested: BTreeSet<String>,
    shared: BTreeSet<String>,
    // Tasks that live on each. An agent that comes to a cluster without memory may bring one whose
    // name is used again elsewhere.
    running_tasks: BTreeMap<(usize, String), BTreeSet<String>>,
    // Folders by agent, with the tasks that wrote into them.
    directories: BTreeMap<usize, BTreeMap<String, Vec<String>>>,
}

impl VolumeChecker {
    /// Somebody sends a CREATE.
    pub fn on_create_requested(&mut self, volume: &str, shared: bool) {
        if shared {
            self.shared.insert(volume.to_owned());
        }
        self.create_requested.insert(volume.to_owned());
    }

    /// Somebody sends a DESTROY.
    pub fn on_destroy_requested(&mut self, volume: &str) {
        self.destroy_requested.insert(volume.to_owned());
    }

    /// The agent made the folder, or found it there.
    pub fn check_created(&mut self, agent: usize, volume: &str) -> Result<(), String> {
        if !self.create_requested.contains(volume) {
            return Err(format!("volume {volume} was created without CREATE"));
        }
        let directories = self.directories.entry(agent).or_default();
        directories.entry(volume.to_owned()).or_default();
        Ok(())
    }

    /// The agent deleted the folder.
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

    /// Tasks that live on it. As in Mesos, what a removed framework held is free at once, and its
    /// tasks die as soon as their agent hears of it.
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

    /// A task that was on a volume has ended.
    pub fn on_task_ended(&mut self, task: &str) {
        for tasks in self.running_tasks.values_mut() {
            tasks.remove(task);
        }
    }

    /// A task starts on the volume.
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
                match running.len() > 1 && !self.shared.contains(volume) {
                    true => Err(format!(
                        "tasks {running:?} all use volume {volume}, which is not shared"
                    )),
                    false => Ok(()),
                }
            }
        }
    }

    /// Everything on the agent is gone.
    pub fn on_agent_wiped(&mut self, agent: usize) {
        self.directories.remove(&agent);
    }

    /// Volumes that are on the agent's disk.
    pub fn volumes_on(&self, agent: usize) -> Vec<String> {
        let directories = self.directories.get(&agent);
        directories.map_or_else(Vec::new, |it| it.keys().cloned().collect())
    }

    /// Whether a DESTROY of it was ever sent.
    pub fn may_be_destroyed(&self, volume: &str) -> bool {
        self.destroy_requested.contains(volume)
    }
}
