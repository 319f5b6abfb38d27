//! Virtual networks: keeps their table in step with the agents and sends it to them. The table
//! also names the cluster's DNS servers, even without a network. `changes` creates and removes networks,
//! `automatic` does so for tasks, and `status` says which agents are on them.

mod automatic;
mod changes;
mod status;

pub(crate) use automatic::network_share;

use core::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use tepui_auth::hosts::Role;
use tepui_model::id::AgentId;
use tepui_network::{Findings, Report, Table, Update, host_address};
use tepui_protocol::link::master_message::Kind as ToAgent;
use tepui_protocol::log::{AgentState, operation::Kind};
use tepui_state::{ClusterState, master_variables};

use crate::input::ConnectionId;
use crate::machine::Machine;

/// The parsed table, and what agents have reported in this term.
#[derive(Debug, Default)]
pub(crate) struct NetworkState {
    table: Table,
    /// The message with the whole table, once an agent has needed it.
    full_update: Option<ToAgent>,
    /// Why the stored table cannot be read. No network then changes, here or on an agent.
    problem: Option<String>,
    usage: automatic::NetworkUse,
    /// The hash of the table.
    hash: u64,
    /// The hash of the copy that the agent on a link has, until it registers.
    pub(crate) held_hashes: BTreeMap<ConnectionId, u64>,
    /// Whether the hosts or the DNS servers may have changed.
    pub(crate) is_stale: bool,
    /// By link, because a report precedes the registration.
    pub(crate) reports: BTreeMap<ConnectionId, AgentReport>,
}

/// An agent's last word on its networks.
#[derive(Debug)]
pub(crate) struct AgentReport {
    problems: Report,
    findings: Findings,
}

/// Returns why the stored table of virtual networks cannot be read.
pub fn table_problem(state: &ClusterState) -> Option<String> {
    let error = match state.variable(master_variables::OWNER, master_variables::NETWORKS) {
        Some(stored) => serde_json::from_slice::<Table>(&stored.value)
            .err()?
            .to_string(),
        None => {
            let name = Table::find_unreadable(state.directory().iter())?;
            format!("the record of '{name}' is invalid")
        }
    };
    Some(format!(
        "the stored table of virtual networks cannot be read ({error})"
    ))
}

impl NetworkState {
    pub(crate) fn load(state: &ClusterState) -> NetworkState {
        let stored = state.variable(master_variables::OWNER, master_variables::NETWORKS);
        let problem = table_problem(state);
        let table = match stored {
            // Agents would take a partial table for the removal of the rest.
            _ if problem.is_some() => Table::default(),
            Some(variable) => serde_json::from_slice(&variable.value).unwrap_or_default(),
            None => Table::from_records(state.directory().iter()),
        };
        NetworkState {
            hash: table.hash(),
            problem,
            table,
            // An earlier release stored no DNS servers without a network.
            is_stale: true,
            ..NetworkState::default()
        }
    }

    pub(crate) fn table(&self) -> &Table {
        &self.table
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.table.networks.is_empty()
    }

    pub(crate) fn observe(&mut self, operation: &Kind) {
        self.is_stale |= matches!(operation, Kind::MarkGone(_) | Kind::RemoveAgent(_));
    }
}

fn host_of(address: &str) -> Option<Ipv4Addr> {
    host_address(address.parse::<SocketAddr>().ok()?.ip())
}

fn message(update: &Update) -> ToAgent {
    ToAgent::NetworkUpdate(update.to_message())
}

impl Machine {
    /// Gives an agent that has just registered its subnets and the table, before any launch.
    pub(crate) fn send_networks(&mut self, agent_id: &AgentId) {
        let host = self
            .state
            .agent(agent_id)
            .and_then(|it| host_of(&it.address));
        let is_new = host.is_some_and(|it| self.networks.table.would_add(it));
        if std::mem::take(&mut self.networks.is_stale) || (is_new && !self.networks.is_empty()) {
            self.publish_networks(self.current_table(), Some(agent_id));
        }
        let connection = self.agents.connection(agent_id);
        let held = connection.and_then(|link| self.networks.held_hashes.remove(&link));
        if self.networks.table == Table::default() || held == Some(self.networks.hash) {
            return;
        }
        let NetworkState {
            table, full_update, ..
        } = &mut self.networks;
        let full = full_update
            .get_or_insert_with(|| message(&Update::Full(table.clone())))
            .clone();
        self.send_to_agent(agent_id, full);
    }

    pub(crate) fn refresh_networks(&mut self) {
        if std::mem::take(&mut self.networks.is_stale) {
            self.publish_networks(self.current_table(), None);
        }
        self.sweep_networks();
    }

    /// Hosts have slots only while there is a network.
    fn current_table(&self) -> Table {
        if !self.networks.is_empty() {
            return self.table_with_current_hosts();
        }
        Table {
            nameservers: self.nameservers(),
            ..self.networks.table.clone()
        }
    }

    /// Those with IPv4 come first, because older agents give tasks the list as it is.
    fn nameservers(&self) -> Vec<IpAddr> {
        let members = self.config.authorizer.directory().hosts.members.values();
        let hosts = members.filter(|host| host.roles().any(|role| role == Role::Dns));
        let mut servers: Vec<IpAddr> = hosts.map(|host| host.address).collect();
        servers.sort_by_key(|server| (server.is_loopback(), server.is_ipv6()));
        servers
    }

    /// An unreachable agent counts, because its tasks may still have their addresses.
    fn table_with_current_hosts(&self) -> Table {
        let agents = self
            .state
            .agents()
            .filter(|it| it.1.state() != AgentState::Gone);
        let mut table = self.networks.table.clone();
        table.set_hosts(&BTreeSet::from_iter(
            agents.filter_map(|it| host_of(&it.1.address)),
        ));
        table.nameservers = self.nameservers();
        table
    }

    /// Moves the table from its variable into records, once the cluster version allows that.
    pub(crate) fn migrate_networks(&mut self) {
        let variable = self
            .state
            .variable(master_variables::OWNER, master_variables::NETWORKS);
        if variable.is_some() && self.has_directory_records() && self.networks.problem.is_none() {
            let change = self.networks.table.change_since(&Table::default());
            self.replace_variable(master_variables::NETWORKS, change);
        }
    }

    /// Stores the table, and tells the connected agents other than `except` what has changed.
    fn publish_networks(&mut self, table: Table, except: Option<&AgentId>) {
        if table == self.networks.table || self.networks.problem.is_some() {
            return;
        }
        if self.has_directory_records() {
            self.migrate_networks();
            let change = table.change_since(&self.networks.table);
            self.log_operation(Kind::ChangeDirectory(change));
        } else {
            let stored = json!(table).to_string().into_bytes();
            self.write_master_variable(master_variables::NETWORKS, Some(stored));
        }
        self.networks.hash = table.hash();
        let update = message(&if self.networks.is_empty() {
            Update::Full(table.clone())
        } else {
            table.delta_from(&self.networks.table)
        });
        (self.networks.table, self.networks.full_update) = (table, None);
        let agents = self.state.agents().filter(|it| Some(it.0) != except);
        for connection in Vec::from_iter(agents.filter_map(|it| self.agents.connection(it.0))) {
            self.send_on_agent_link(connection, update.clone());
        }
    }
}
