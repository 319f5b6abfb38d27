//! Bridges a restore from a backup. The restored cluster first lists the tasks of the backup, which
//! may have ended long ago, and lacks the newer ones until their agents have registered again and
//! their scheduler has adopted them. Each service keeps its earlier rows until that is over.

use crate::guard::{MAX_SILENT_PROBES, Probe, ready_addresses, tcp_addresses};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tepui_endpoints::{EndpointState, Table, Task, consumers::KeptTable};

/// By then, an agent has corrected the backup's tasks, or its host has been found dead.
const DOUBT_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(crate) struct Restore {
    earlier: Table,
    restored: Table,
    began: Duration,
    /// The services that keep their earlier rows, with their unanswered probes in a row.
    kept: BTreeMap<Arc<str>, u8>,
    /// The IDs of the backup's tasks that are missing or not ready in the earlier table, which is
    /// newer than the backup. They have probably ended.
    doubtful: BTreeSet<Arc<str>>,
    /// The services of which the restored cluster has stopped a kept task. Their ready tasks in the
    /// restored table are current, not left over from the backup.
    overtaken: BTreeSet<Arc<str>>,
}

impl Restore {
    pub fn new(now: Duration, earlier: Table, restored: Table) -> Restore {
        // Without a TCP port, nothing would tell when a service's tasks have ended.
        let services = earlier.services.keys();
        let kept = services.filter(|it| ready_addresses(&earlier, it).next().is_some());
        let tasks = restored.tasks.keys();
        let earlier_state = |key| earlier.tasks.get(key).map(|it| it.state);
        let doubtful = tasks.filter(|it| earlier_state(*it) != Some(EndpointState::Ready));
        Restore {
            kept: kept.map(|it| (it.clone(), 0)).collect(),
            doubtful: doubtful.map(|it| it.1.clone()).collect(),
            overtaken: BTreeSet::new(),
            began: now,
            earlier,
            restored,
        }
    }

    pub fn incarnation(&self) -> Option<u64> {
        self.restored.masters.incarnation
    }

    pub fn receive(&mut self, restored: Table) {
        let state = |table: &Table, key| table.tasks.get(key).map(|task| task.state);
        let stopped = self.earlier.tasks.keys().filter(|key| {
            state(&self.earlier, *key) == Some(EndpointState::Ready)
                && state(&self.restored, *key) == Some(EndpointState::Ready)
                && matches!(state(&restored, *key), None | Some(EndpointState::Draining))
        });
        self.overtaken
            .extend(stopped.map(|(service, _)| service.clone()));
        self.restored = restored;
    }

    pub fn kept(&self) -> KeptTable {
        let masters = &self.earlier.masters;
        let incarnation = masters.incarnation.unwrap_or_default();
        KeptTable {
            id: format!("{}.{incarnation}", masters.cluster_id),
            is_restore: true,
            services: self.kept.len(),
        }
    }

    pub fn probes(&self) -> Vec<Probe> {
        // A task that has started since answers for another reason.
        let is_new = |it: &&Arc<Task>| {
            let key = (it.service.clone(), it.id.clone());
            !self.earlier.tasks.contains_key(&key) && !self.doubtful.contains(&it.id)
        };
        let new = self.restored.tasks.values().filter(is_new);
        let reused: BTreeSet<_> = new.flat_map(|it| tcp_addresses(it)).collect();
        let probe = |service: &Arc<str>| Probe {
            service: Some(service.clone()),
            addresses: (ready_addresses(&self.earlier, service))
                .filter(|it| !reused.contains(it))
                .collect(),
        };
        self.kept.keys().map(probe).collect()
    }

    pub fn note_probe(&mut self, service: &Arc<str>, answers: bool) {
        if let Some(silent) = self.kept.get_mut(service) {
            *silent = if answers { 0 } else { *silent + 1 };
        }
    }

    /// Releases the services that have caught up or no longer answer, and returns the table to serve.
    pub fn merge(&mut self, now: Duration) -> Table {
        if self.restored.masters.replaces.contains(&self.kept().id) {
            self.kept.clear();
        }
        let is_in_doubt = now < self.began + DOUBT_TIMEOUT;
        self.kept.retain(|service, silent| {
            let tasks = self.restored.tasks_of(service);
            let mut ready = tasks
                .filter(|it| it.state == EndpointState::Ready)
                .peekable();
            let is_in_doubt = is_in_doubt && !self.overtaken.contains(service);
            let has_caught_up = ready.peek().is_some()
                && !(is_in_doubt && ready.any(|it| self.doubtful.contains(&it.id)));
            !has_caught_up && *silent < MAX_SILENT_PROBES
        });
        let mut table = self.restored.clone();
        for key in self.kept.keys() {
            let service = &self.earlier.services[key];
            table.put_service(service.clone());
            if let Some(framework) = self.earlier.frameworks.get(&service.framework_id) {
                let row = table.frameworks.entry(framework.id.clone());
                row.or_insert_with(|| framework.clone());
            }
            for task in self.restored.tasks_of(key) {
                table.tasks.remove(&(key.clone(), task.id.clone()));
            }
            for task in self.earlier.tasks_of(key) {
                table.put_task(task.clone());
            }
        }
        if !self.kept.is_empty() {
            // A program that starts from this table then notices the restore again.
            Arc::make_mut(&mut table.masters).incarnation = self.earlier.masters.incarnation;
        }
        table
    }
}
