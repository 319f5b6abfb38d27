//! Which agents can start tasks on which virtual networks, for offers and for clients.

use core::net::Ipv4Addr;
use prost::Message as _;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use tepui_auth::teams::{Level, Need};
use tepui_model::id::{AgentId, Principal};
use tepui_model::role::Role;
use tepui_network::{Network, probe::Finding};
use tepui_protocol::link::NetworkReport;
use tepui_protocol::log::AgentState;

use super::{AgentReport, changes::unknown_network, host_of};
use crate::input::ConnectionId;
use crate::machine::Machine;
use crate::operator_calls::OperatorRejection;

const MAX_REPORT_BYTES: usize = 1 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Status<'a> {
    Ready,
    /// The agent has not reported on it. One of an earlier release never does.
    Pending,
    Failed(&'a str),
    Disconnected,
    /// This and the next two come from probes. They are only shown, and keep no task away.
    Probing,
    /// Nothing arrives at this UDP port.
    PortClosed(u16),
    ForwardingBlocked,
}

impl Status<'_> {
    fn name(self) -> &'static str {
        match self {
            Status::Ready => "ready",
            Status::Pending | Status::Probing => "pending",
            Status::Failed(_) | Status::PortClosed(_) | Status::ForwardingBlocked => "failed",
            Status::Disconnected => "disconnected",
        }
    }

    fn problem(self) -> Option<String> {
        Some(match self {
            Status::Failed(problem) => problem.to_owned(),
            Status::Pending => {
                "the agent has not reported yet; upgrade it if it is older".to_owned()
            }
            Status::Probing => "the agent is still probing the other hosts".to_owned(),
            Status::PortClosed(port) => format!(
                "no packet of the other hosts arrives; open UDP port {port} in its firewall, and in \
                 any between the hosts"
            ),
            Status::ForwardingBlocked => {
                "its firewall drops forwarded packets; allow the interfaces \
                 tpnet+, in firewalld's zone trusted or ahead of a last REJECT or DROP in FORWARD"
                    .to_owned()
            }
            Status::Ready | Status::Disconnected => return None,
        })
    }

    /// Returns the status of a host that has joined. Silence counts only if one of the peers is
    /// among the hosts that are known to be `probing`.
    fn of_finding(finding: &Finding, network: &Network, probing: &BTreeSet<Ipv4Addr>) -> Self {
        let is_cut_off = finding
            .silent_peers
            .iter()
            .any(|peer| probing.contains(peer));
        if finding.is_unfinished && (is_cut_off || finding.silent_peers.is_empty()) {
            Status::Probing
        } else if is_cut_off {
            Status::PortClosed(network.tunnel_port())
        } else if finding.is_forwarding_blocked {
            Status::ForwardingBlocked
        } else {
            Status::Ready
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
        let report = AgentReport {
            findings: tepui_network::read_findings(&message),
            problems: tepui_network::read_report(message),
        };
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
            .and_then(|report| report.problems.get(name))
        {
            Some(None) => Status::Ready,
            Some(Some(problem)) => Status::Failed(problem),
            None => Status::Pending,
        }
    }

    /// Returns the networks that a connected agent is not on, separated by commas.
    pub(crate) fn networks_down(&self, agent_id: &AgentId) -> Option<String> {
        self.networks_down_for(None, agent_id)
    }

    /// Like [`Machine::networks_down`], but for a team's role only those that the team may join.
    pub(crate) fn networks_down_for(
        &self,
        role: Option<&Role>,
        agent_id: &AgentId,
    ) -> Option<String> {
        let team = self.config.authorizer.teams().and_then(|directory| {
            let name = directory.team_of_role(role?.as_str())?;
            Some((name, directory.teams.get(name)?))
        });
        let is_visible =
            |network: &&str| team.is_none_or(|(name, team)| team.allows_network(name, network));
        // The launch that creates an automatic network cannot wait for a report on it.
        let is_down =
            |(name, network): &(&String, &Network)| match self.network_status(agent_id, name) {
                Status::Pending => !network.is_automatic,
                status => status.problem().is_some(),
            };
        let down = self.networks.table.networks.iter().filter(is_down);
        let down: Vec<&str> = down
            .map(|(name, _)| name.as_str())
            .filter(is_visible)
            .collect();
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
        let agents = self
            .network_agents(name, network)
            .map(|(id, address, status)| {
                let host = host_of(address);
                json!({
                    "id": id.as_str(),
                    "address": host,
                    "subnet": host.and_then(|host| self.networks.table.subnet_of(network, host).ok()),
                    "state": status.name(),
                    "problem": status.problem(),
                })
            });
        let mut row = self.network_row(name, network);
        row["agents"] = agents.collect();
        Ok(row.to_string())
    }

    fn network_finding(&self, agent_id: &AgentId, name: &str) -> Option<&Finding> {
        let report = self
            .networks
            .reports
            .get(&self.agents.connection(agent_id)?)?;
        report.findings.get(name)
    }

    fn network_agents(
        &self,
        name: &str,
        network: &Network,
    ) -> impl Iterator<Item = (&AgentId, &str, Status<'_>)> {
        let agents = || {
            let all = self.state.agents();
            all.filter(|(_, agent)| agent.state() != AgentState::Gone)
        };
        let probing = agents().filter(|(id, _)| self.network_finding(id, name).is_some());
        let probing: BTreeSet<Ipv4Addr> = probing
            .filter_map(|(_, agent)| host_of(&agent.address))
            .collect();
        agents().map(move |(id, agent)| {
            let status = match (
                self.network_status(id, name),
                self.network_finding(id, name),
            ) {
                (Status::Ready, Some(finding)) => Status::of_finding(finding, network, &probing),
                (status, _) => status,
            };
            (id, agent.address.as_str(), status)
        })
    }

    fn network_row(&self, name: &str, network: &Network) -> Value {
        let teams = &self.config.authorizer.directory().teams;
        let statuses = Vec::from_iter(self.network_agents(name, network).map(|it| it.2));
        let count = |name| statuses.iter().filter(|it| it.name() == name).count();
        json!({
            "name": name,
            "team": name.split_once('.').map(|it| it.0).filter(|it| teams.contains_key(*it)),
            "subnet": network.subnet,
            "host_prefix": network.host_prefix,
            "automatic": network.is_automatic,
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
