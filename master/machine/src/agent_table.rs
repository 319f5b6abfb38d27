//! Links of agents: who is attached in this term, whose pings are answered, who is
//! awaited. What is known of an agent across terms is a row of the cluster state.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use tepui_model::agent::{AgentCapabilities, Host};
use tepui_model::id::AgentId;
use tepui_model::resources::Resources;
use tepui_model::time::Instant;

use crate::input::ConnectionId;
use crate::timers::Timers;

/// An admitted agent as this term sees it. `host`, `total`, `address` and
/// `capabilities` are read once from the row, so that no step decodes them again.
#[derive(Clone, Debug)]
pub(crate) struct AgentTableEntry {
    /// `None` until it attached in this term, and after its link broke.
    pub(crate) connection: Option<ConnectionId>,
    /// It attached in this term, or was awaited since birth otherwise ("recovered").
    pub(crate) has_connected: bool,
    /// Pings since the last pong.
    pub(crate) unanswered_pings: u32,
    pub(crate) host: Arc<Host>,
    pub(crate) address: AgentAddr,
    pub(crate) capabilities: AgentFeatures,
    /// Totals after reservations and volumes: the parsed form of the row's.
    pub(crate) total: Arc<Resources>,
    /// What it oversubscribes beyond that, as it said on this link; `None` for nothing.
    pub(crate) oversubscribed: Option<Arc<Resources>>,
}

impl AgentTableEntry {
    /// All that may be offered of it.
    pub(crate) fn offerable_resources(&self) -> Resources {
        let mut all = Resources::clone(&self.total);
        if let Some(oversubscribed) = &self.oversubscribed {
            all.add(oversubscribed);
        }
        all
    }
}

/// Where an agent's HTTP endpoint is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct AgentAddr {
    pub(crate) ip: Arc<str>,
    pub(crate) port: u16,
}

impl AgentAddr {
    /// Reads `ip:port` (an IPv6 address in brackets).
    pub(crate) fn parse(address: &str) -> Option<AgentAddr> {
        let (ip, port) = address.rsplit_once(':')?;
        let ip = ip
            .strip_prefix('[')
            .and_then(|ip| ip.strip_suffix(']'))
            .unwrap_or(ip);
        // The standard library's addresses are the shell's: here only the form counts.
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

/// What an agent can do, by the names of its registration. Beyond Mesos' own there
/// are two of ours, so that master and agents may be upgraded one after the other.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct AgentFeatures {
    pub(crate) mesos: AgentCapabilities,
    /// `TEPUI_CUSTOM_EXECUTOR`: runs executors of frameworks.
    pub(crate) custom_executor: bool,
    /// `TEPUI_TASK_GROUP`: runs task groups on the default executor.
    pub(crate) task_group: bool,
}

impl AgentFeatures {
    pub(crate) fn from_names(names: &[String]) -> AgentFeatures {
        let has = |wanted: &str| names.iter().any(|name| name == wanted);
        AgentFeatures {
            mesos: AgentCapabilities::from_names(names),
            custom_executor: has("TEPUI_CUSTOM_EXECUTOR"),
            task_group: has("TEPUI_TASK_GROUP"),
        }
    }
}

/// All admitted agents.
#[derive(Debug)]
pub(crate) struct AgentTable {
    entries: BTreeMap<AgentId, AgentTableEntry>,
    by_connection: BTreeMap<ConnectionId, AgentId>,
    by_address: BTreeMap<(Arc<str>, u16), AgentId>,
    // Next ping of agents seen in this term, whether their link is up or not.
    ping_timers: Timers<AgentId>,
    // When an agent that is away becomes unreachable.
    reregistration_timers: Timers<AgentId>,
    // Agents that were admitted at birth and have not come back yet.
    recovered_count: usize,
    // The last few totals: machines of a cluster come in few kinds, which are held once each.
    recent_totals: VecDeque<Arc<Resources>>,
}

/// More kinds at once are rare, and looking for one costs.
const MAX_RECENT_TOTALS: usize = 8;

impl AgentTable {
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

    /// The total, shared with agents that had the same lately.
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

    /// The connection of an attached agent.
    pub(crate) fn connection(&self, agent_id: &AgentId) -> Option<ConnectionId> {
        self.entries.get(agent_id)?.connection
    }

    pub(crate) fn is_connected(&self, agent_id: &AgentId) -> bool {
        self.connection(agent_id).is_some()
    }

    /// Admitted, but not back since this term began.
    pub(crate) fn is_recovered(&self, agent_id: &AgentId) -> bool {
        self.entries
            .get(agent_id)
            .is_some_and(|agent| !agent.has_connected)
    }

    /// Some agent is in that state.
    pub(crate) fn has_recovered_agents(&self) -> bool {
        self.recovered_count > 0
    }

    pub(crate) fn find_by_connection(&self, connection: ConnectionId) -> Option<&AgentId> {
        self.by_connection.get(&connection)
    }

    /// Who was last known at an address.
    pub(crate) fn find_by_address(&self, address: &AgentAddr) -> Option<&AgentId> {
        self.by_address.get(&(address.ip.clone(), address.port))
    }

    /// The one behind `last`, and the first behind the last one.
    pub(crate) fn next_after(&self, last: Option<&AgentId>) -> Option<&AgentId> {
        let following = last.and_then(|last| {
            let following = (Bound::Excluded(last), Bound::Unbounded);
            self.entries.range::<AgentId, _>(following).next()
        });
        following
            .or(self.entries.first_key_value())
            .map(|(id, _)| id)
    }

    /// Every admitted agent, in order of its id.
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (&AgentId, &AgentTableEntry)> {
        self.entries.iter()
    }

    /// At birth: the agents of the log, in order of their ids, and until when each is awaited.
    pub(crate) fn recover(&mut self, agents: Vec<(AgentId, AgentTableEntry, Instant)>) {
        debug_assert!(self.entries.is_empty());
        self.recovered_count = agents.len();
        // From sorted lists: one by one costs several times as much.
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

    /// Adds or replaces an attached agent. Its first ping goes out with the answer to its
    /// registration and counts as unanswered until the pong.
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

    /// An agent that is known and away is attached. No ping is on its way.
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

    /// The link broke: pings go on being counted, and the re-registration clock runs.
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

    /// Forgets the agent; returns what was known.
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

    /// The totals changed (a reservation, a volume).
    pub(crate) fn set_total(&mut self, agent_id: &AgentId, total: Resources) {
        if let Some(agent) = self.entries.get_mut(agent_id) {
            agent.total = Arc::new(total);
        }
    }

    /// What the agent oversubscribes.
    pub(crate) fn set_oversubscribed(&mut self, agent_id: &AgentId, resources: Arc<Resources>) {
        if let Some(agent) = self.entries.get_mut(agent_id) {
            agent.oversubscribed = (!resources.is_empty()).then_some(resources);
        }
    }

    /// A pong: nothing is unanswered.
    pub(crate) fn record_pong(&mut self, agent_id: &AgentId) {
        if let Some(agent) = self.entries.get_mut(agent_id) {
            agent.unanswered_pings = 0;
        }
    }

    /// An agent whose ping is due: its count of unanswered pings before this one. The
    /// next is set.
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

    /// An agent that did not come back in time.
    /// Agents that may still come back.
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

    pub(crate) fn check_invariants(&self) {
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
                self.reregistration_timers.get(agent_id).is_some(),
                "{agent_id}: a re-registration timer must exist exactly while the agent is \
                 disconnected"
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
