//! Creates and removes virtual networks.

use prost::Message as _;
use std::collections::BTreeSet;
use tepui_model::wire::{self, TaskState};
use tepui_network::{Change, host_address};
use tepui_state::{DIRECTORY_RECORDS_VERSION, MASTER_VARIABLES_VERSION, TaskRecord};

use super::host_of;
use crate::machine::{Machine, holds_resources};
use crate::operator_calls::OperatorRejection;
use crate::output::ResponseStatus::{BadRequest, Conflict, NotFound};

impl Machine {
    pub(crate) fn change_networks(&mut self, change: &Change) -> Result<(), OperatorRejection> {
        let version = self.state.cluster_version();
        if version < MASTER_VARIABLES_VERSION {
            let message = format!(
                "virtual networks need cluster version {MASTER_VARIABLES_VERSION}, and the cluster \
                 is at version {version}: upgrade all masters, then run `tepui master upgrade`"
            );
            return Err(OperatorRejection::new(BadRequest, message));
        }
        if let Some(problem) = &self.networks.problem {
            let message = format!("{problem}; restore the masters from a backup");
            return Err(OperatorRejection::new(Conflict, message));
        }
        let mut table = self.table_with_current_hosts();
        let conflict = match change {
            Change::Create(new) => {
                let members = self.config.authorizer.directory().hosts.members.values();
                let mut servers = Vec::from_iter(members.filter_map(|it| host_address(it.address)));
                servers.extend(host_of(&self.config.client_address()));
                let is_new = !table.networks.contains_key(&new.name);
                table
                    .create(new, &servers)
                    .map_err(|it| OperatorRejection::new(BadRequest, it))?;
                if table.networks[&new.name].port.is_some() && !self.has_directory_records() {
                    let message = format!(
                        "port: needs cluster version {DIRECTORY_RECORDS_VERSION}, and the cluster \
                         is at version {version}: upgrade all masters, then run `tepui master upgrade`"
                    );
                    return Err(OperatorRejection::new(BadRequest, message));
                }
                is_new.then(|| self.creation_conflict(&new.name)).flatten()
            }
            Change::Remove { name } => {
                table.networks.remove(name).ok_or_else(unknown_network)?;
                let task = self.find_task_on(name, |_| true);
                task.map(|it| {
                    format!(
                        "task {} is still on the network '{name}': stop it first",
                        it.task_id
                    )
                })
            }
        };
        if let Some(message) = conflict {
            return Err(OperatorRejection::new(Conflict, message));
        }
        if table.networks.is_empty() {
            table.hosts.clear();
        }
        if table.networks != self.networks.table.networks {
            self.publish_networks(table, None);
            // No agent is on a new network until it says so.
            let agents = self
                .state
                .agents()
                .map(|it| it.0)
                .filter(|it| self.agents.is_connected(it));
            for agent_id in Vec::from_iter(agents.cloned()) {
                self.renew_offer_attributes(&agent_id);
            }
        }
        Ok(())
    }

    /// Returns how a new network would harm a running task.
    fn creation_conflict(&self, name: &str) -> Option<String> {
        let is_running = |task: &TaskRecord| task.state == TaskState::TaskRunning as i32;
        let reported = self
            .networks
            .reports
            .values()
            .flat_map(|report| report.problems.keys());
        let orphans: BTreeSet<&str> = reported
            .filter(|name| !self.networks.table.networks.contains_key(*name))
            .map(String::as_str)
            .collect();
        if orphans.contains(name) {
            return None;
        }
        if let Some(task) = self.find_task_on(name, is_running) {
            return Some(format!(
                "name: task {} is on a CNI or Docker network of this name; choose another",
                task.task_id
            ));
        }
        // The new network would get the ID of one that a restore has lost.
        orphans.into_iter().find_map(|orphan| {
            let task = &self.find_task_on(orphan, is_running)?.task_id;
            Some(format!(
                "task {task} is on the network '{orphan}', which the masters' backup lacked: create \
                 that network again first, or stop its tasks"
            ))
        })
    }

    fn find_task_on(
        &self,
        name: &str,
        filter: impl Fn(&TaskRecord) -> bool,
    ) -> Option<&TaskRecord> {
        // Spares most tasks the decoding.
        let mentions =
            |payload: &&[u8]| payload.windows(name.len()).any(|it| it == name.as_bytes());
        let mut tasks = self
            .state
            .tasks()
            .map(|it| &**it.2)
            .filter(|it| holds_resources(it) && filter(it));
        tasks.find(|task| {
            let own = Some(task.info_payload()).filter(mentions);
            let own = own.and_then(|it| wire::TaskInfo::decode(it).ok()?.container);
            let executor = (self.state).executor(
                &task.framework_id,
                &task.agent_id,
                &task.executor_id().into(),
            );
            let executor = executor
                .map(|it| &it.executor_info_payload[..])
                .filter(mentions);
            let executor = executor.and_then(|it| wire::ExecutorInfo::decode(it).ok()?.container);
            let mut networks = own.iter().chain(&executor).flat_map(|it| &it.network_infos);
            networks.any(|it| it.name() == name)
        })
    }
}

pub(super) fn unknown_network() -> OperatorRejection {
    OperatorRejection::new(
        NotFound,
        "name: no such network; `tepui network list` shows them",
    )
}
