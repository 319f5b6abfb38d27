//! Finds silent agents and dead hosts long before the master declares them unreachable.
//!
//! A silent agent proves little: its process may be restarting, or looking for a new leader, while
//! its tasks serve. So the master connects to the tasks of an agent that does not answer pings, and
//! the host is down only if they do not respond either.
//!
//! Time is counted in rounds, so a master that stalls does not find its agents silent.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tepui_model::id::AgentId;

/// The interval of [`HostMonitor::next_round`].
pub const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// The time allowed for a connection.
pub const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);
/// The agents of a larger cluster take turns, which bounds the cost of pings.
const PINGS_PER_ROUND: usize = 3000;
/// The most probes that are unfinished at once. More silent hosts than that take turns too.
const MAX_PROBES: usize = 1000;
/// An agent is silent once a ping has been unanswered for this many rounds.
const SILENT_ROUNDS: usize = 3;
/// A host has failed after this many failed probes in a row: at most 1 + 3 + 2 x 2 seconds after its
/// last answer.
const FAILED_PROBES: u32 = 2;

/// The result of a connection attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Connection {
    /// The connection was established.
    Accepted,
    /// The host answered that nothing listens.
    Refused,
    /// There was no answer, or no route.
    Silent,
}

/// What a probe has found out about a silent agent's host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostState {
    /// Its tasks serve, or nothing says that they do not.
    Serving,
    /// It is up, but its tasks refuse connections. They may never have listened.
    Refusing,
    /// It does not answer, or tasks that did listen have ended.
    Down,
}

impl HostState {
    /// Judges the connections to some tasks, each with whether the task is known to listen, and the
    /// one to the agent. The master may have no route to tasks that do not answer at all, so the
    /// agent's port decides for them.
    pub fn from_probe(tasks: &[(Connection, bool)], agent: Connection) -> HostState {
        let has = |wanted| tasks.iter().any(|(it, _)| *it == wanted);
        match agent {
            _ if has(Connection::Accepted) => HostState::Serving,
            _ if tasks.contains(&(Connection::Refused, true)) => HostState::Down,
            Connection::Accepted | Connection::Refused if has(Connection::Silent) => {
                HostState::Serving
            }
            _ if has(Connection::Refused) => HostState::Refusing,
            Connection::Silent => HostState::Down,
            Connection::Accepted | Connection::Refused => HostState::Serving,
        }
    }
}

#[derive(Debug, Default)]
struct Host {
    /// The rounds since the oldest unanswered ping, if there is one.
    unanswered: Option<usize>,
    is_probing: bool,
    /// The round in which its latest probe started.
    probed_in: usize,
    /// The latest probes in a row that found the host not serving, and that found it down.
    failed_probes: u32,
    down_probes: u32,
}

impl Host {
    fn is_silent_for(&self, rounds: usize) -> bool {
        self.unanswered >= Some(SILENT_ROUNDS + rounds)
    }
}

/// The work of one round.
#[derive(Debug, Default)]
pub struct Round {
    /// The agents to ping.
    pub pings: Vec<AgentId>,
    /// The agents whose hosts to probe.
    pub probes: Vec<AgentId>,
}

/// Decides which agents to ping, which hosts to probe, and which of them have failed.
#[derive(Debug, Default)]
pub struct HostMonitor {
    hosts: BTreeMap<AgentId, Host>,
    round: usize,
}

impl HostMonitor {
    /// Records a sign of life from an agent, and monitors it from now on. An agent that was admitted
    /// under an earlier leader is added in the same way.
    pub fn record_heard(&mut self, agent: &AgentId) {
        match self.hosts.get_mut(agent) {
            Some(host) => *host = Host::default(),
            None => drop(self.hosts.insert(agent.clone(), Host::default())),
        }
    }

    /// Removes the agents that are no longer admitted from a round's `probes`, and stops monitoring
    /// them.
    pub fn retain_admitted(
        &mut self,
        probes: &mut Vec<AgentId>,
        is_admitted: impl Fn(&AgentId) -> bool,
    ) {
        for agent in probes.extract_if(.., |it| !is_admitted(it)) {
            self.hosts.remove(&agent);
        }
    }

    /// Returns the number of rounds in which every agent is pinged once.
    fn ping_period(&self) -> usize {
        self.hosts.len().div_ceil(PINGS_PER_ROUND)
    }

    /// Starts the next round.
    pub fn next_round(&mut self) -> Round {
        let (period, mut round) = (self.ping_period(), Round::default());
        self.round += 1;
        let (mut waiting, mut unfinished) = (Vec::new(), 0);
        for (index, (id, host)) in self.hosts.iter_mut().enumerate() {
            let is_turn = (self.round + index).is_multiple_of(period);
            host.unanswered = host.unanswered.map(|it| it + 1).or(is_turn.then_some(0));
            if is_turn {
                round.pings.push(id.clone());
            }
            if host.is_probing {
                unfinished += 1;
            } else if host.is_silent_for(0) {
                waiting.push((id, host));
            }
        }
        waiting.sort_by_key(|(_, host)| host.probed_in);
        for (id, host) in waiting.into_iter().take(MAX_PROBES - unfinished) {
            (host.is_probing, host.probed_in) = (true, self.round);
            round.probes.push(id.clone());
        }
        round
    }

    /// Records the result of a probe. It is ignored if the agent has answered in the meantime.
    pub fn record_probe(&mut self, agent: &AgentId, state: HostState) {
        let Some(host) = self.hosts.get_mut(agent).filter(|it| it.is_probing) else {
            return;
        };
        let count = |before: u32, goes_on| if goes_on { before.saturating_add(1) } else { 0 };
        host.is_probing = false;
        host.failed_probes = count(host.failed_probes, state != HostState::Serving);
        host.down_probes = count(host.down_probes, state == HostState::Down);
    }

    /// Returns the silent agents, each with whether its host is down. No host is down before all
    /// agents that fell silent with it have been pinged and found silent too.
    pub fn silent(&self) -> BTreeMap<AgentId, bool> {
        let period = self.ping_period();
        let is_down = |it: &Host| it.down_probes >= FAILED_PROBES && it.is_silent_for(period);
        let silent = self.hosts.iter().filter(|(_, it)| it.is_silent_for(0));
        silent.map(|(id, it)| (id.clone(), is_down(it))).collect()
    }

    /// Returns the agents whose endpoints must be withdrawn: their hosts are down or refusing.
    pub fn not_serving(&self) -> BTreeSet<AgentId> {
        let failed = (self.hosts.iter()).filter(|(_, it)| it.failed_probes >= FAILED_PROBES);
        failed.map(|(id, _)| id.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{Connection::*, *};

    #[test]
    fn host_is_down_only_if_neither_its_agent_nor_its_tasks_respond() {
        let (mut monitor, agent) = (HostMonitor::default(), AgentId::from("a"));
        let mut history = String::new();
        for second in 0..12 {
            // The agent is silent from second 1 to 10, and its tasks from second 6.
            if second == 0 || second >= 10 {
                monitor.record_heard(&agent);
            }
            for due in monitor.next_round().probes {
                let state = [HostState::Serving, HostState::Down][usize::from(second >= 6)];
                monitor.record_probe(&due, state);
            }
            let is_down = monitor.silent().get(&agent).copied();
            assert_eq!(is_down == Some(true), !monitor.not_serving().is_empty());
            history.push(is_down.map_or('.', |it| if it { 'D' } else { 's' }));
        }
        assert_eq!(history, "...ssssDDD..");
    }

    #[test]
    fn all_agents_of_a_large_cut_are_silent_before_any_host_is_down() {
        let mut monitor = HostMonitor::default();
        (0..15_000).for_each(|it| monitor.record_heard(&it.to_string().as_str().into()));
        while !monitor.silent().values().any(|is_down| *is_down) {
            let round = monitor.next_round();
            assert_eq!(round.pings.len(), PINGS_PER_ROUND);
            for due in round.probes {
                monitor.record_probe(&due, HostState::Down);
            }
        }
        assert_eq!(monitor.silent().len(), 15_000);
    }

    #[test]
    fn many_silent_hosts_take_turns_and_removed_ones_are_forgotten() {
        let mut monitor = HostMonitor::default();
        (0..3 * MAX_PROBES).for_each(|it| monitor.record_heard(&it.to_string().as_str().into()));
        (0..SILENT_ROUNDS).for_each(|_| drop(monitor.next_round()));
        for _ in 0..3 * FAILED_PROBES {
            let probes = monitor.next_round().probes;
            assert_eq!(probes.len(), MAX_PROBES);
            assert!(monitor.next_round().probes.is_empty());
            for due in probes {
                monitor.record_probe(&due, HostState::Down);
            }
        }
        assert_eq!(monitor.not_serving().len(), 3 * MAX_PROBES);
        let mut probes = monitor.next_round().probes;
        monitor.retain_admitted(&mut probes, |_| false);
        assert!(probes.is_empty());
        assert_eq!(monitor.silent().len(), 2 * MAX_PROBES);
    }

    #[test]
    fn tasks_decide_unless_none_answers() {
        for (tasks, agent, expected) in [
            (
                &[(Refused, true), (Accepted, false)][..],
                Refused,
                HostState::Serving,
            ),
            (
                &[(Refused, true), (Silent, false)],
                Accepted,
                HostState::Down,
            ),
            // The agent is restarting, and its task has a port that it does not use.
            (&[(Refused, false)], Refused, HostState::Refusing),
            (&[(Silent, true)], Refused, HostState::Serving),
            (
                &[(Refused, false), (Silent, true)],
                Refused,
                HostState::Serving,
            ),
            (&[], Silent, HostState::Down),
        ] {
            assert_eq!(HostState::from_probe(tasks, agent), expected, "{tasks:?}");
        }
    }
}
