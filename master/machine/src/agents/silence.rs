//! Silent agents: how long each has been silent, counted across elections, and whether so many are
//! that the network is the likely cause.
//!
//! The I/O shell pings and probes, and reports the result every second. A silence that lasts is
//! logged as a disconnection, even if the link is still open, so that the next leader continues to
//! count from its start. That count is in cluster time, which stands still without a leader.

use core::time::Duration;
use std::collections::BTreeMap;

use tepui_model::id::AgentId;
use tepui_model::time::{ClusterTime, Instant};
use tepui_protocol::log;
use tepui_protocol::log::operation::Kind;

use crate::agents::conditions::AgentCondition;
use crate::machine::Machine;
use crate::timers::Timers;

/// A silence is logged once it has lasted this long, so a slow mass re-registration logs nothing.
const LOG_DELAY: Duration = Duration::from_secs(10);
/// The least time that an agent has to reach a new leader, unless it had timed out already.
const ELECTION_GRACE: Duration = Duration::from_secs(10);
/// The share of the agents that must be missing for a suspected partition, as in Kubernetes.
const PARTITION_PERCENT: usize = 55;
/// The number that must be missing. One agent says nothing about the network.
const PARTITION_MIN_AGENTS: usize = 2;
/// How long an unreachable agent counts as missing.
const RECENTLY_UNREACHABLE: Duration = Duration::from_secs(3600);
/// How long the suspicion lasts below the threshold, since agents return one by one after a cut.
const SUSPICION_LINGER: Duration = Duration::from_secs(30);

/// The health of all agents, for the built-in schedulers, alerts and metrics.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct AgentHealthSummary {
    /// The agents whose hosts are down. Empty while a removal limit applies.
    pub down: Vec<AgentId>,
    /// The agents that have been silent for longer than the ping timeout. Empty while a removal
    /// limit applies.
    pub timed_out: Vec<AgentId>,
    /// Whether so many agents are missing that the network is the likely cause.
    pub is_partition_suspected: bool,
    /// The number of agents that are silent or recently unreachable.
    pub missing: usize,
    /// The number of agents with each of [`AgentCondition::ALL`].
    pub counts: [usize; AgentCondition::ALL.len()],
}

#[derive(Debug)]
struct Silence {
    since: ClusterTime,
    has_timed_out: bool,
}

/// The silent and the recently unreachable agents.
#[derive(Debug)]
pub(crate) struct SilenceTable {
    silent: BTreeMap<AgentId, Silence>,
    log_timers: Timers<AgentId>,
    timeout_timers: Timers<AgentId>,
    /// When each unreachable agent stops counting as missing.
    recently_unreachable: Timers<AgentId>,
    is_partition_suspected: bool,
    /// When the suspicion ends, if too few agents are missing for it.
    suspicion_ends_at: Option<Instant>,
}

impl SilenceTable {
    pub(crate) fn new() -> SilenceTable {
        SilenceTable {
            silent: BTreeMap::new(),
            log_timers: Timers::new(),
            timeout_timers: Timers::new(),
            recently_unreachable: Timers::new(),
            is_partition_suspected: false,
            suspicion_ends_at: None,
        }
    }

    pub(crate) fn is_silent(&self, agent_id: &AgentId) -> bool {
        self.silent.contains_key(agent_id)
    }

    /// Returns whether a silence is running that the next leader would continue.
    pub(crate) fn is_counting(&self) -> bool {
        self.timeout_timers.first().is_some()
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        [
            self.log_timers.next_deadline(),
            self.timeout_timers.next_deadline(),
            self.recently_unreachable.next_deadline(),
            self.suspicion_ends_at,
        ]
        .into_iter()
        .flatten()
        .min()
    }

    fn missing(&self) -> usize {
        self.silent.len() + self.recently_unreachable.len()
    }
}

impl Machine {
    /// Returns a number that changes whenever [`Machine::agent_health`] may have.
    pub fn agent_health_version(&self) -> u64 {
        self.health_version
    }

    /// Summarizes the agents' health. Takes time linear in the number of silent agents.
    pub fn agent_health(&self) -> AgentHealthSummary {
        // An operator who limits removals does not want schedulers to replace tasks any earlier.
        let is_limited = self.is_removal_limited();
        let silent = || self.silence.silent.iter().filter(move |_| !is_limited);
        let down = silent().filter(|(id, _)| self.conditions.get(id).has(AgentCondition::HostDown));
        let timed_out = silent().filter(|(_, it)| it.has_timed_out);
        AgentHealthSummary {
            down: down.map(|(id, _)| id.clone()).collect(),
            timed_out: timed_out.map(|(id, _)| id.clone()).collect(),
            is_partition_suspected: self.silence.is_partition_suspected,
            missing: self.silence.missing(),
            counts: self.conditions.counts,
        }
    }

    /// Continues the silences in the log at the start of a term.
    pub(crate) fn recover_silences(&mut self) {
        let mut silent = Vec::new();
        for (agent_id, record) in self.state.agents() {
            match (record.state(), record.disconnected_at_ns) {
                (log::AgentState::Admitted, Some(since)) => {
                    silent.push((agent_id.clone(), ClusterTime(since)));
                }
                (log::AgentState::Unreachable, _) => {
                    // Cluster time stands still while nothing is logged, so this takes wall time.
                    let age = self.wall.as_secs() - record.wall_unreachable.unwrap_or_default();
                    let age = Duration::try_from_secs_f64(age).unwrap_or_default();
                    if let Some(rest) = RECENTLY_UNREACHABLE.checked_sub(age) {
                        let timers = &mut self.silence.recently_unreachable;
                        timers.set(agent_id.clone(), self.now + rest);
                    }
                }
                _ => {}
            }
        }
        for (agent_id, since) in silent {
            self.begin_silence(&agent_id, since, false);
        }
        self.run_silence_timers();
    }

    /// Handles the I/O shell's report: all silent agents, each with whether its host is down. A
    /// disconnected agent that it omits stays silent until it registers.
    pub(crate) fn handle_silent_agents(&mut self, reported: &BTreeMap<AgentId, bool>) {
        let known = self.silence.silent.keys();
        let answering =
            known.filter(|id| !reported.contains_key(*id) && self.agents.is_connected(id));
        for agent_id in answering.cloned().collect::<Vec<_>>() {
            if self.logged_disconnection(&agent_id).is_some() {
                self.log_operation(Kind::AgentConnected(log::AgentConnected {
                    agent_id: agent_id.as_str().to_owned(),
                    wall_time: self.wall.as_secs(),
                }));
            }
            self.end_silence(&agent_id);
            self.set_silent_conditions(&agent_id, false, false);
        }
        for (agent_id, is_down) in reported {
            if self.silence.is_silent(agent_id) {
                self.set_silent_conditions(agent_id, true, *is_down);
            } else if self.agents.get(agent_id).is_some() {
                let since = self.logged_disconnection(agent_id);
                let since = since.unwrap_or(self.cluster_time(self.now));
                self.begin_silence(agent_id, since, *is_down);
            }
        }
    }

    fn begin_silence(&mut self, agent_id: &AgentId, since: ClusterTime, is_down: bool) {
        let timeout_at = self.to_local_instant(since + self.config.total_ping_timeout());
        let timeout_at = if timeout_at > self.recovered_at {
            timeout_at.max(self.recovered_at + ELECTION_GRACE)
        } else {
            timeout_at
        };
        let silence = Silence {
            since,
            has_timed_out: false,
        };
        if self.logged_disconnection(agent_id).is_none() {
            let log_at = timeout_at.min(self.now + LOG_DELAY);
            self.silence.log_timers.set(agent_id.clone(), log_at);
        }
        let table = &mut self.silence;
        table.silent.insert(agent_id.clone(), silence);
        table.timeout_timers.set(agent_id.clone(), timeout_at);
        self.set_silent_conditions(agent_id, true, is_down);
    }

    /// Stops counting an agent as missing. The caller updates its conditions.
    pub(crate) fn end_silence(&mut self, agent_id: &AgentId) {
        let table = &mut self.silence;
        if table.missing() == 0 {
            return;
        }
        table.silent.remove(agent_id);
        table.log_timers.clear(agent_id);
        table.timeout_timers.clear(agent_id);
        table.recently_unreachable.clear(agent_id);
        self.health_version += 1;
    }

    /// Counts an agent that was just marked unreachable as missing.
    pub(crate) fn count_as_recently_unreachable(&mut self, agent_id: &AgentId) {
        let timers = &mut self.silence.recently_unreachable;
        timers.set(agent_id.clone(), self.now + RECENTLY_UNREACHABLE);
        self.health_version += 1;
    }

    fn set_silent_conditions(&mut self, agent_id: &AgentId, is_silent: bool, is_down: bool) {
        let conditions = (self.conditions.get(agent_id))
            .with(AgentCondition::Silent, is_silent)
            .with(AgentCondition::HostDown, is_down);
        self.set_conditions(agent_id, conditions);
    }

    fn logged_disconnection(&self, agent_id: &AgentId) -> Option<ClusterTime> {
        let record = self.state.agent(agent_id)?;
        record.disconnected_at_ns.map(ClusterTime)
    }

    /// Logs that an agent is disconnected, since the start of its silence or else since now.
    pub(crate) fn log_disconnection(&mut self, agent_id: &AgentId) {
        if self.logged_disconnection(agent_id).is_some() {
            return;
        }
        let since = self.silence.silent.get(agent_id).map(|it| it.since);
        self.log_operation(Kind::AgentDisconnected(log::AgentDisconnected {
            agent_id: agent_id.as_str().to_owned(),
            cluster_time_ns: since.unwrap_or(self.cluster_time(self.now)).as_nanos(),
        }));
    }

    /// Fires the timers that are due, and decides whether a partition is suspected.
    pub(crate) fn run_silence_timers(&mut self) {
        while let Some(agent_id) = self.silence.log_timers.pop_due(self.now) {
            self.log_disconnection(&agent_id);
        }
        let table = &mut self.silence;
        while let Some(agent_id) = table.timeout_timers.pop_due(self.now) {
            if let Some(silence) = table.silent.get_mut(&agent_id) {
                silence.has_timed_out = true;
            }
            // The next leader must come to the same result.
            self.output.needs_timestamp = true;
            self.health_version += 1;
        }
        while table.recently_unreachable.pop_due(self.now).is_some() {
            self.health_version += 1;
        }
        let missing = table.missing();
        let total = self.agents.iter().len() + table.recently_unreachable.len();
        let is_mass = missing >= PARTITION_MIN_AGENTS && missing * 100 >= total * PARTITION_PERCENT;
        let ends_at = (table.suspicion_ends_at).unwrap_or(self.now + SUSPICION_LINGER);
        let lingers = table.is_partition_suspected && !is_mass && missing > 0 && ends_at > self.now;
        table.suspicion_ends_at = lingers.then_some(ends_at);
        let is_suspected = is_mass || lingers;
        self.health_version += u64::from(is_suspected != table.is_partition_suspected);
        table.is_partition_suspected = is_suspected;
    }
}
