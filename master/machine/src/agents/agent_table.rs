//! The agent table: connections, health-check pings and re-registration timers for the current
//! leader term. Agent data that outlives a term is a record in the cluster state.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use tepui_model::agent::{AgentCapabilities, Host};
use tepui_model::id::AgentId;
use tepui_model::resources::Resources;
use tepui_model::time::Instant;

use crate::agents::lifetime::AgentLifetime;
use crate::input::ConnectionId;
use crate::timers::Timers;

/// Per-term state of an admitted agent. `host`, `total`, `address` and `capabilities` are decoded
/// once from the agent's record, so that steps need not decode them again.
#[derive(Clone, Debug)]
pub(crate) struct AgentTableEntry {
    /// `None` until the agent connects in this term, and after it disconnects.
    pub(crate) connection: Option<ConnectionId>,
    /// Whether the agent has connected in this term. Until then it is "recovered": known only from
    /// the log.
    pub(crate) has_connected: bool,
    /// Number of pings since the last pong.
    pub(crate) unanswered_pings: u32,
    pub(crate) host: Arc<Host>,
    pub(crate) address: AgentAddr,
    pub(crate) capabilities: AgentFeatures,
    /// Total resources, including reservations and volumes, parsed from the agent's record.
    pub(crate) total: Arc<Resources>,
    /// Revocable resources on top of `total`, as reported on the current connection; `None` if
    /// there are none.
    pub(crate) oversubscribed: Option<Arc<Resources>>,
}

impl AgentTableEntry {
    /// Returns the total plus the oversubscribed resources.
    pub(crate) fn offerable_resources(&self) -> Resources {
        let mut all = Resources::clone(&self.total);
        if let Some(oversubscribed) = &self.oversubscribed {
            all.add(oversubscribed);
        }
        all
    }
}

/// Address of an agent's HTTP endpoint.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct AgentAddr {
    pub(crate) ip: Arc<str>,
    pub(crate) port: u16,
}

impl AgentAddr {
    /// Parses `ip:port`. An IPv6 address is written in brackets.
    pub(crate) fn parse(address: &str) -> Option<AgentAddr> {
        let (ip, port) = address.rsplit_once(':')?;
        let ip = ip
            .strip_prefix('[')
            .and_then(|ip| ip.strip_suffix(']'))
            .unwrap_or(ip);
        // Only the syntax is checked: the `std::net` address types are reserved for the I/O shell.
        let looks_like_ip = !ip.is_empty()
            && ip
                .bytes()
                .all(|byte| byte.is_ascii_hexdigit() || matches!(byte, b'.' | b':' | b'%'));
        let port = port.parse().ok()?;
        looks_like_ip.then(|| AgentAddr {
            ip: ip.into(),
            port,
        })
    }
}

/// Capabilities named in an agent's registration. Tepui-specific ones extend those of Mesos, so
/// that masters and agents can be upgraded separately.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct AgentFeatures {
    pub(crate) mesos: AgentCapabilities,
    /// `TEPUI_CUSTOM_EXECUTOR`: the agent can run custom executors.
    pub(crate) custom_executor: bool,
    /// `TEPUI_DEFAULT_EXECUTOR`: the agent can run task groups on the default executor.
    pub(crate) task_group: bool,
    /// `TEPUI_DETECTED_GPUS`: the operator has not declared the agent's GPUs.
    pub(crate) detected_gpus: bool,
    /// No image of a team without `--allow_root` has the host's root there.
    pub(crate) confined_teams: bool,
    /// `TEPUI_LIFETIME`: the agent will leave the cluster.
    pub(crate) lifetime: Option<AgentLifetime>,
}

impl AgentFeatures {
    pub(crate) fn from_names(names: &[String]) -> AgentFeatures {
        let has = |wanted: &str| names.iter().any(|name| name == wanted);
        AgentFeatures {
            mesos: AgentCapabilities::from_names(names),
            custom_executor: has("TEPUI_CUSTOM_EXECUTOR"),
            task_group: has("TEPUI_DEFAULT_EXECUTOR"),
            detected_gpus: has("TEPUI_DETECTED_GPUS"),
            confined_teams: has(tepui_auth::privileged::CONFINED_TEAMS_CAPABILITY),
            lifetime: names
                .iter()
                .find_map(|it| AgentLifetime::from_capability(it)),
        }
    }
}

/// All admitted agents.
#[derive(Debug)]
pub(crate) struct AgentTable {
    entries: BTreeMap<AgentId, AgentTableEntry>,
    by_connection: BTreeMap<ConnectionId, AgentId>,
    by_address: BTreeMap<(Arc<str>, u16), AgentId>,
    // Next ping for each agent that has connected in this term, even if it is disconnected now.
    ping_timers: Timers<AgentId>,
    // When each disconnected agent becomes unreachable.
    reregistration_timers: Timers<AgentId>,
    // Number of agents recovered from the log that have not re-registered yet.
    recovered_count: usize,
    // Recently seen totals. A cluster has few host types, so agents with equal totals share one
    // copy.
    recent_totals: VecDeque<Arc<Resources>>,
}

/// Size of `recent_totals`. More host types at once are rare, and the lookup is linear.
const MAX_RECENT_TOTALS: usize = 8;

impl AgentTable {
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn new() -> AgentTable {
        AgentTable {
            entries: BTreeMap::new(),
            by_connection: BTreeMap::new(),
            by_address: BTreeMap::new(),
            ping_timers: Timers::new(),
            reregistration_timers: Timers::new(),
            recovered_count: 0,
            recent_totals: VecDeque::new(),
        }
    }

    /// Interns `total`: returns a copy shared with recent agents that have the same total.
    pub(crate) fn intern_total(&mut self, total: Resources) -> Arc<Resources> {
        if let Some(known) = self.recent_totals.iter().find(|it| ***it == total) {
            return known.clone();
        }
        let total = Arc::new(total);
        self.recent_totals.truncate(MAX_RECENT_TOTALS - 1);
        self.recent_totals.push_front(total.clone());
        total
    }

    pub(crate) fn get(&self, agent_id: &AgentId) -> Option<&AgentTableEntry> {
        self.entries.get(agent_id)
    }

    /// Returns the agent's connection, if it is connected.
    pub(crate) fn connection(&self, agent_id: &AgentId) -> Option<ConnectionId> {
        self.entries.get(agent_id)?.connection
    }

    /// Returns up to `size` agents for a bounded search. Consecutive numbers cover all agents.
    pub(crate) fn page(&self, number: usize, size: usize) -> impl Iterator<Item = &AgentId> {
        let start = number % self.len().div_ceil(size).max(1) * size;
        let ids = self.iter().skip(start).chain(self.iter().take(start));
        ids.take(size).map(|(id, _)| id)
    }

    pub(crate) fn is_connected(&self, agent_id: &AgentId) -> bool {
        self.connection(agent_id).is_some()
    }

    /// Returns whether the agent is admitted but has not re-registered in this term.
    pub(crate) fn is_recovered(&self, agent_id: &AgentId) -> bool {
        self.entries
            .get(agent_id)
            .is_some_and(|agent| !agent.has_connected)
    }

    /// Returns whether any admitted agent has yet to re-register in this term.
    pub(crate) fn has_recovered_agents(&self) -> bool {
        self.recovered_count > 0
    }

    /// Returns the number of admitted agents that have yet to re-register in this term.
    pub(crate) fn recovered_count(&self) -> usize {
        self.recovered_count
    }

    pub(crate) fn find_by_connection(&self, connection: ConnectionId) -> Option<&AgentId> {
        self.by_connection.get(&connection)
    }

    /// Returns the agent last known at `address`.
    pub(crate) fn find_by_address(&self, address: &AgentAddr) -> Option<&AgentId> {
        self.by_address.get(&(address.ip.clone(), address.port))
    }

    /// Returns the agent after `last` in ID order, wrapping around at the end.
    pub(crate) fn next_after(&self, last: Option<&AgentId>) -> Option<&AgentId> {
        let following = last.and_then(|last| {
            let following = (Bound::Excluded(last), Bound::Unbounded);
            self.entries.range::<AgentId, _>(following).next()
        });
        following
            .or(self.entries.first_key_value())
            .map(|(id, _)| id)
    }

    /// Returns all admitted agents in ID order.
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (&AgentId, &AgentTableEntry)> {
        self.entries.iter()
    }

    /// Fills the table at the start of a term with the agents in the log, sorted by ID, each with
    /// its re-registration deadline.
    pub(crate) fn recover(&mut self, agents: Vec<(AgentId, AgentTableEntry, Instant)>) {
        debug_assert!(self.entries.is_empty());
        self.recovered_count = agents.len();
        // Build the maps from sorted lists; inserting one by one is several times slower.
        let mut addresses: Vec<_> = agents
            .iter()
            .map(|(id, agent, _)| ((agent.address.ip.clone(), agent.address.port), id.clone()))
            .collect();
        addresses.sort_unstable();
        self.by_address = addresses.into_iter().collect();
        let deadlines = agents
            .iter()
            .map(|(id, _, deadline)| (id.clone(), *deadline));
        self.reregistration_timers = Timers::from_sorted(deadlines.collect());
        self.entries = agents
            .into_iter()
            .map(|(id, agent, _)| (id, agent))
            .collect();
    }

    /// Adds or replaces a connected agent. Its first ping is sent with the registration response
    /// and counts as unanswered until the pong arrives.
    pub(crate) fn insert_connected(
        &mut self,
        agent_id: &AgentId,
        connection: ConnectionId,
        agent: AgentTableEntry,
        now: Instant,
        ping_interval: Duration,
    ) {
        self.remove(agent_id);
        self.by_connection.insert(connection, agent_id.clone());
        self.by_address.insert(
            (agent.address.ip.clone(), agent.address.port),
            agent_id.clone(),
        );
        let agent = AgentTableEntry {
            connection: Some(connection),
            has_connected: true,
            unanswered_pings: 1,
            ..agent
        };
        self.entries.insert(agent_id.clone(), agent);
        self.ping_timers.set(agent_id.clone(), now + ping_interval);
    }

    /// Marks a known, disconnected agent as connected, with no ping in flight.
    pub(crate) fn mark_connected(
        &mut self,
        agent_id: &AgentId,
        connection: ConnectionId,
        now: Instant,
        ping_interval: Duration,
    ) {
        let Some(agent) = self.entries.get_mut(agent_id) else {
            return;
        };
        debug_assert!(agent.connection.is_none());
        self.recovered_count -= usize::from(!agent.has_connected);
        agent.connection = Some(connection);
        agent.has_connected = true;
        agent.unanswered_pings = 0;
        self.by_connection.insert(connection, agent_id.clone());
        self.ping_timers.set(agent_id.clone(), now + ping_interval);
        self.reregistration_timers.clear(agent_id);
    }

    /// Marks the agent as disconnected and starts its re-registration timer. Missed pings are still
    /// counted.
    pub(crate) fn mark_disconnected(&mut self, agent_id: &AgentId, reregister_deadline: Instant) {
        let Some(agent) = self.entries.get_mut(agent_id) else {
            return;
        };
        if let Some(connection) = agent.connection.take() {
            self.by_connection.remove(&connection);
            self.reregistration_timers
                .set(agent_id.clone(), reregister_deadline);
        }
    }

    /// Removes the agent and returns its entry.
    pub(crate) fn remove(&mut self, agent_id: &AgentId) -> Option<AgentTableEntry> {
        let agent = self.entries.remove(agent_id)?;
        if let Some(connection) = agent.connection {
            self.by_connection.remove(&connection);
        }
        let address = (agent.address.ip.clone(), agent.address.port);
        if self.by_address.get(&address) == Some(agent_id) {
            self.by_address.remove(&address);
        }
        self.ping_timers.clear(agent_id);
        self.reregistration_timers.clear(agent_id);
        self.recovered_count -= usize::from(!agent.has_connected);
        Some(agent)
    }

    /// Replaces the agent's total after a reservation or volume changed it.
    pub(crate) fn set_total(&mut self, agent_id: &AgentId, total: Resources) {
        if let Some(agent) = self.entries.get_mut(agent_id) {
            agent.total = Arc::new(total);
        }
    }

    /// Replaces the agent's oversubscribed resources.
    pub(crate) fn set_oversubscribed(&mut self, agent_id: &AgentId, resources: Arc<Resources>) {
        if let Some(agent) = self.entries.get_mut(agent_id) {
            agent.oversubscribed = (!resources.is_empty()).then_some(resources);
        }
    }

    /// Resets the count of unanswered pings.
    pub(crate) fn record_pong(&mut self, agent_id: &AgentId) {
        if let Some(agent) = self.entries.get_mut(agent_id) {
            agent.unanswered_pings = 0;
        }
    }

    /// Returns an agent whose ping is due, with the number of its earlier pings that are
    /// unanswered, and schedules its next ping.
    pub(crate) fn pop_due_ping(
        &mut self,
        now: Instant,
        interval: Duration,
    ) -> Option<(AgentId, u32)> {
        let agent_id = self.ping_timers.pop_due(now)?;
        self.ping_timers.set(agent_id.clone(), now + interval);
        let agent = self.entries.get_mut(&agent_id)?;
        let unanswered = agent.unanswered_pings;
        agent.unanswered_pings += 1;
        Some((agent_id, unanswered))
    }

    /// Takes back the count of the ping that has just become due.
    pub(crate) fn forgive_last_ping(&mut self, agent_id: &AgentId) {
        if let Some(agent) = self.entries.get_mut(agent_id) {
            agent.unanswered_pings = agent.unanswered_pings.saturating_sub(1);
        }
    }

    /// Returns the disconnected agents whose re-registration timer is still running.
    pub(crate) fn disconnected(&self) -> impl Iterator<Item = &AgentId> {
        self.reregistration_timers.keys()
    }

    pub(crate) fn pop_reregistration_timeout(&mut self, now: Instant) -> Option<AgentId> {
        self.reregistration_timers.pop_due(now)
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        [
            self.ping_timers.next_deadline(),
            self.reregistration_timers.next_deadline(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    pub(crate) fn check_invariants(&self, has_timed_out: impl Fn(&AgentId) -> bool) {
        self.ping_timers.check_invariants();
        self.reregistration_timers.check_invariants();
        let mut connected = 0;
        let mut recovered = 0;
        for (agent_id, agent) in &self.entries {
            recovered += usize::from(!agent.has_connected);
            assert_eq!(
                agent.has_connected,
                self.ping_timers.get(agent_id).is_some(),
                "{agent_id}: a ping timer must exist exactly if the agent has connected in this \
                 term"
            );
            assert_eq!(
                agent.connection.is_none(),
                self.reregistration_timers.get(agent_id).is_some() || has_timed_out(agent_id),
                "{agent_id}: an agent must have a re-registration timer, or have timed out, exactly \
                 while it is disconnected"
            );
            if let Some(connection) = agent.connection {
                connected += 1;
                assert_eq!(self.by_connection.get(&connection), Some(agent_id));
                assert!(
                    agent.has_connected,
                    "{agent_id} has a connection but is not marked as having connected"
                );
            }
        }
        assert_eq!(
            connected,
            self.by_connection.len(),
            "agent table: connection index is inconsistent"
        );
        assert_eq!(
            recovered, self.recovered_count,
            "agent table: count of recovered agents is wrong"
        );
        for agent_id in self.by_address.values() {
            assert!(
                self.entries.contains_key(agent_id),
                "{agent_id} is in the address index but not in the table"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_requires_ip_and_port() {
        let parsed = AgentAddr::parse("127.0.0.1:5051").expect("valid");
        assert_eq!((&*parsed.ip, parsed.port), ("127.0.0.1", 5051));
        assert_eq!(AgentAddr::parse("[::1]:80").map(|it| it.port), Some(80));
        for bad in ["", "127.0.0.1", ":1", "host:1", "1.2.3.4:70000", "1.2.3.4:"] {
            assert_eq!(AgentAddr::parse(bad), None, "{bad}");
        }
    }
}
