//! The leader's pings and probes, which find silent agents and dead hosts.
//!
//! Replaces `master/src/api/agent_monitor.rs`.

use super::{MasterEvent, MasterHost, MasterProcess};
use crate::{core::SimContext, network::SimHost, offer_strategies::parse_agent_index};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tepui_endpoints::host_monitor::{HostMonitor, HostState, ROUND_INTERVAL};
use tepui_master_machine::{
    input::{ConnectionId, MasterInput},
    output::MessageBody,
};
use tepui_model::{AgentId, agent::Host};
use tepui_protocol::{
    link::{self, agent_message, master_message},
    log::AgentState,
};
use tepui_state::ClusterState;

/// The IDs of the reports' connections start here, above those of clients and link sessions.
const REPORT_ID_BASE: u64 = 1 << 56;

/// The monitor of one leader term.
#[derive(Debug, Default)]
pub(crate) struct AgentMonitor {
    hosts: HostMonitor,
    /// The link session on which each agent last registered.
    sessions: BTreeMap<AgentId, ConnectionId>,
    /// The sessions with a message since the last round.
    heard: BTreeSet<ConnectionId>,
    /// The sessions on which the state machine waits for a pong.
    awaited_pongs: BTreeSet<ConnectionId>,
    /// The results of the last round's probes.
    probes: Vec<(AgentId, HostState)>,
    had_silent: bool,
}

impl AgentMonitor {
    /// Returns the agents whose endpoints must be withdrawn.
    pub(crate) fn not_serving(&self) -> BTreeSet<AgentId> {
        self.hosts.not_serving()
    }

    /// Notes a message to an agent.
    pub(super) fn on_sent(&mut self, session: ConnectionId, message: &link::MasterMessage) {
        match &message.kind {
            Some(master_message::Kind::Registered(it)) => {
                self.sessions.insert(it.agent_id.as_str().into(), session);
                self.heard.insert(session);
            }
            // The monitor's own pings have no fence.
            Some(master_message::Kind::Ping(_)) if message.fence.is_some() => {
                self.awaited_pongs.insert(session);
            }
            _ => {}
        }
    }

    /// Notes a message from an agent, and returns whether the state machine gets it.
    pub(super) fn on_received(
        &mut self,
        session: ConnectionId,
        message: &link::AgentMessage,
    ) -> bool {
        self.heard.insert(session);
        !matches!(message.kind, Some(agent_message::Kind::Pong(_)))
            || self.awaited_pongs.remove(&session)
    }
}

impl MasterProcess {
    /// Starts to monitor the admitted agents.
    pub(super) fn start_monitor(&mut self, master: &MasterHost, core: &mut SimContext, term: u64) {
        self.monitor = AgentMonitor::default();
        let state = &self.committed.state;
        for (agent, _) in state.agents().filter(|it| is_admitted(state, it.0)) {
            self.monitor.hosts.record_heard(agent);
        }
        master.schedule(core, 0, MasterEvent::MonitorRound(term));
    }

    /// Runs a round and schedules the next, unless `term` has ended.
    pub(super) fn run_monitor_round(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        term: u64,
    ) {
        if (self.thread.leader_term.as_ref()).is_none_or(|it| it.term() != term) {
            return;
        }
        let interval = ROUND_INTERVAL.as_nanos() as u64;
        master.schedule(core, interval, MasterEvent::MonitorRound(term));
        let (monitor, state) = (&mut self.monitor, &self.committed.state);
        for (agent, result) in monitor.probes.drain(..) {
            monitor.hosts.record_probe(&agent, result);
        }
        for (agent, session) in &monitor.sessions {
            if monitor.heard.remove(session) {
                monitor.hosts.record_heard(agent);
            }
        }
        let mut round = monitor.hosts.next_round();
        monitor
            .hosts
            .retain_admitted(&mut round.probes, |it| is_admitted(state, it));
        for agent in round.probes {
            let result = probe(core, master.host_id(), state, &agent);
            monitor.probes.extend(result.map(|it| (agent, it)));
        }
        let sessions = round.pings.iter().filter_map(|it| monitor.sessions.get(it));
        for session in sessions.copied().collect::<Vec<_>>() {
            let ping = link::MasterMessage {
                fence: None,
                kind: Some(master_message::Kind::Ping(link::Ping { connected: true })),
            };
            self.send_to_agent(master, core, session, MessageBody::ToAgent(Box::new(ping)));
        }
        let silent = self.monitor.hosts.silent();
        let has_silent = !silent.is_empty();
        if std::mem::replace(&mut self.monitor.had_silent, has_silent) || has_silent {
            let source = ConnectionId(REPORT_ID_BASE + core.now);
            let report = MasterInput::SilentAgents(Arc::new(silent));
            self.enqueue_request(master, core, source, report);
        }
    }
}

fn is_admitted(state: &ClusterState, agent: &AgentId) -> bool {
    (state.agent(agent)).is_some_and(|it| it.state() == AgentState::Admitted)
}

/// Stands in for connections to an agent's tasks: a host is down if it is cut off or runs none.
fn probe(
    core: &SimContext,
    master: SimHost,
    state: &ClusterState,
    agent: &AgentId,
) -> Option<HostState> {
    let hostname = Host::from_payload(&state.agent(agent)?.info_payload).hostname;
    let number = parse_agent_index(&hostname);
    let answers = core.net.is_connected(master, SimHost::Agent(number))
        && core.checkers.launches.running_on(number).next().is_some();
    Some(if answers {
        HostState::Serving
    } else {
        HostState::Down
    })
}
