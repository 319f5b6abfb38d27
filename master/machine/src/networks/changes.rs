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
                let is_new = !table.networks.contains_key(&new.name);
                table
                    .create(new, &self.server_addresses())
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

    /// Returns the addresses of the cluster's hosts that may have no agent.
    pub(super) fn server_addresses(&self) -> Vec<core::net::Ipv4Addr> {
        let members = self.config.authorizer.directory().hosts.members.values();
        let addresses = members.filter_map(|member| host_address(member.address));
        addresses
            .chain(host_of(&self.config.client_address()))
            .collect()
    }

    /// Returns how a new network would harm a running task.
    pub(super) fn creation_conflict(&self, name: &str) -> Option<String> {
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
        let mentions = |payload: &&[u8]| {
            payload
                .windows(name.len())
                .any(|part| part == name.as_bytes())
        };
        let tasks = self.state.tasks().map(|(_, _, task)| &**task);
        let mut tasks = tasks.filter(|task| holds_resources(task) && filter(task));
        tasks.find(|task| {
            self.networks_of(task, mentions)
                .iter()
                .any(|own| own == name)
        })
    }

    /// Returns the networks of a task and of its executor, from the payloads that `is_relevant` accepts.
    pub(super) fn networks_of(
        &self,
        task: &TaskRecord,
        is_relevant: impl Fn(&&[u8]) -> bool,
    ) -> Vec<String> {
        let own = Some(task.info_payload()).filter(&is_relevant);
        let own = own.and_then(|payload| wire::TaskInfo::decode(payload).ok()?.container);
        let executor = self.state.executor(
            &task.framework_id,
            &task.agent_id,
            &task.executor_id().into(),
        );
        let executor = executor
            .map(|executor| &executor.executor_info_payload[..])
            .filter(&is_relevant);
        let executor =
            executor.and_then(|payload| wire::ExecutorInfo::decode(payload).ok()?.container);
        let networks = own
            .into_iter()
            .chain(executor)
            .flat_map(|container| container.network_infos);
        networks.filter_map(|network| network.name).collect()
    }
}

pub(super) fn unknown_network() -> OperatorRejection {
    OperatorRejection::new(
        NotFound,
        "name: no such network; `tepui network list` shows them",
    )
}
