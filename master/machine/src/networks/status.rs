//! Which agents can start tasks on which virtual networks, for offers and for clients.

use prost::Message as _;
use serde_json::{Value, json};
use tepui_auth::teams::{Level, Need};
use tepui_model::id::{AgentId, Principal};
use tepui_network::Network;
use tepui_protocol::link::NetworkReport;
use tepui_protocol::log::AgentState;

use super::{changes::unknown_network, host_of};
use crate::input::ConnectionId;
use crate::machine::Machine;
use crate::operator_calls::OperatorRejection;

const MAX_REPORT_BYTES: usize = 64 << 10;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Status<'a> {
    Ready,
    /// The agent has not reported on it. One of an earlier release never does.
    Pending,
    Failed(&'a str),
    Disconnected,
}

impl<'a> Status<'a> {
    fn name(self) -> &'static str {
        match self {
            Status::Ready => "ready",
            Status::Pending => "pending",
            Status::Failed(_) => "failed",
            Status::Disconnected => "disconnected",
        }
    }

    fn problem(self) -> Option<&'a str> {
        match self {
            Status::Failed(problem) => Some(problem),
            Status::Pending => Some("the agent has not reported yet; upgrade it if it is older"),
            Status::Ready | Status::Disconnected => None,
        }
    }
}

impl Machine {
    pub(crate) fn handle_network_report(
        &mut self,
        connection: ConnectionId,
        message: NetworkReport,
    ) {
        if message.encoded_len() > MAX_REPORT_BYTES {
            return;
        }
        let report = tepui_network::read_report(message);
        let agent = self.agents.find_by_connection(connection).cloned();
        let before = agent.as_ref().and_then(|it| self.networks_down(it));
        self.networks.reports.insert(connection, report);
        if let Some(agent_id) = agent.filter(|it| self.networks_down(it) != before) {
            self.renew_offer_attributes(&agent_id);
        }
    }

    fn network_status(&self, agent_id: &AgentId, name: &str) -> Status<'_> {
        let Some(connection) = self.agents.connection(agent_id) else {
            return Status::Disconnected;
        };
        match self
            .networks
            .reports
            .get(&connection)
            .and_then(|it| it.get(name))
        {
            Some(None) => Status::Ready,
            Some(Some(problem)) => Status::Failed(problem),
            None => Status::Pending,
        }
    }

    /// Returns the networks that a connected agent is not on, separated by commas.
    pub(crate) fn networks_down(&self, agent_id: &AgentId) -> Option<String> {
        let names = self.networks.table.networks.keys().map(String::as_str);
        let down = Vec::from_iter(
            names.filter(|it| self.network_status(agent_id, it).problem().is_some()),
        );
        (!down.is_empty()).then(|| down.join(","))
    }

    /// Lists the networks that the principal may see, or one of them with its agents.
    pub(crate) fn render_networks(
        &self,
        principal: Option<&Principal>,
        only: Option<&str>,
    ) -> Result<String, OperatorRejection> {
        let is_visible = |name: &str| {
            self.config.authorizer.teams().is_none_or(|directory| {
                let grants = directory.grants(principal.map(Principal::as_str));
                let mut users = directory
                    .teams
                    .iter()
                    .filter(|it| it.1.allows_network(it.0, name));
                grants.permit(Need::Cluster(Level::Viewer), &[])
                    || users.any(|it| grants.permit(Need::Team(it.0, Level::Viewer), &[]))
            })
        };
        let mut visible = self
            .networks
            .table
            .networks
            .iter()
            .filter(|it| is_visible(it.0));
        let Some(name) = only else {
            let rows = Vec::from_iter(visible.map(|it| self.network_row(it.0, it.1)));
            return Ok(json!({ "networks": rows }).to_string());
        };
        let (_, network) = visible
            .find(|it| it.0 == name)
            .ok_or_else(unknown_network)?;
        let agents = self.network_agents(name).map(|(id, address, status)| {
            let host = host_of(address);
            json!({
                "id": id.as_str(),
                "address": host,
                "subnet": host.and_then(|it| self.networks.table.subnet_of(network, it).ok()),
                "state": status.name(),
                "problem": status.problem(),
            })
        });
        let mut row = self.network_row(name, network);
        row["agents"] = agents.collect();
        Ok(row.to_string())
    }

    fn network_agents(&self, name: &str) -> impl Iterator<Item = (&AgentId, &str, Status<'_>)> {
        let agents = self
            .state
            .agents()
            .filter(|it| it.1.state() != AgentState::Gone);
        agents.map(move |(id, it)| (id, it.address.as_str(), self.network_status(id, name)))
    }

    fn network_row(&self, name: &str, network: &Network) -> Value {
        let teams = &self.config.authorizer.directory().teams;
        let statuses = Vec::from_iter(self.network_agents(name).map(|it| it.2));
        let count = |name| statuses.iter().filter(|it| it.name() == name).count();
        json!({
            "name": name,
            "team": name.split_once('.').map(|it| it.0).filter(|it| teams.contains_key(*it)),
            "subnet": network.subnet,
            "host_prefix": network.host_prefix,
            "mtu": network.mtu,
            "port": network.tunnel_port(),
            "hosts": self.networks.table.hosts.values().filter(|it| **it < network.max_hosts()).count(),
            "max_hosts": network.max_hosts(),
            "ready": count("ready"),
            "pending": count("pending"),
            "failed": count("failed"),
            "problem": statuses.iter().find_map(|it| it.problem()),
        })
    }
}
