//! Sends the services' addresses to the agents, and tells the endpoint table when they are in effect.

use super::{context::AppContext, endpoint_hub, host_reports::name_some};
use crate::shell::relay::send_to_agent;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
    time::{Duration, Instant},
};
use tepui_endpoints::{AddressBook, Version};
use tepui_master_machine::{input::ConnectionId, model::AgentId};
use tepui_protocol::{
    link::{AddressReport, master_message::Kind},
    log::directory_record,
};
use tepui_service::observability::alert::{Alert, AlertKind};
use tokio::{sync::watch, time::sleep};

/// The interval at which reports are evaluated while some are missing.
const WAITING_INTERVAL: Duration = Duration::from_millis(50);
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
const MAX_PROBLEM_CHARS: usize = 200;

/// The addresses that all registered agents have. Updates are queued under its lock, so each link
/// gets them in order.
#[derive(Debug, Default)]
pub(crate) struct ServiceAddresses {
    state: Mutex<State>,
    /// The newest version of the endpoint table whose addresses are in effect.
    pub(super) settled: watch::Sender<Version>,
}

#[derive(Debug, Default)]
struct State {
    book: AddressBook,
    links: BTreeSet<ConnectionId>,
    /// The agents of an earlier release, which know no addresses.
    older: HashMap<ConnectionId, AgentId>,
    /// Each agent on whose host addresses do not work, and why.
    problems: BTreeMap<ConnectionId, (AgentId, String)>,
}

impl ServiceAddresses {
    /// Adds an agent that has registered.
    pub(super) fn add(
        &self,
        app: &AppContext,
        link: ConnectionId,
        agent: &AgentId,
        is_older: bool,
    ) {
        let mut state = self.state.lock();
        if is_older {
            state.older.insert(link, agent.clone());
        } else if state.links.insert(link)
            && let Some(update) = state.book.full_update()
        {
            send_to_agent(&app.dispatcher, link, Kind::AddressUpdate(update));
        }
    }

    pub(super) fn remove(&self, link: ConnectionId) {
        let mut state = self.state.lock();
        state.links.remove(&link);
        state.older.remove(&link);
        state.problems.remove(&link);
    }

    pub(super) fn record(&self, link: ConnectionId, agent: &AgentId, report: AddressReport) {
        let mut state = self.state.lock();
        state
            .book
            .record_report(agent.as_str(), report.version.unwrap_or_default());
        match report.problem.filter(|_| state.links.contains(&link)) {
            Some(problem) => {
                let problem = problem.chars().take(MAX_PROBLEM_CHARS).collect();
                state.problems.insert(link, (agent.clone(), problem))
            }
            None => state.problems.remove(&link),
        };
    }
}

/// Returns the alert about hosts on which addresses do not work.
pub(super) fn alert(app: &AppContext) -> Option<Alert> {
    let published = app.endpoints.subscribe().borrow().clone()?;
    let state = app.service_addresses.state.lock();
    if state.book.is_empty() {
        return None;
    }
    let (agents, reason, remedy): (Vec<&AgentId>, _, _) = match state.problems.values().next() {
        Some((_, reason)) => (
            state.problems.values().map(|(agent, _)| agent).collect(),
            reason.as_str(),
            "install nftables and conntrack there; the agent then tries again",
        ),
        None if state.older.is_empty() => return None,
        None => (
            state.older.values().collect(),
            "the agent is of an earlier release",
            "upgrade it",
        ),
    };
    let agents = agents.into_iter();
    let agents = agents.filter_map(|agent| published.table.agents.get(agent.as_str()));
    let hosts = name_some(agents.map(|agent| agent.host.as_str()).collect());
    Some(Alert::error(
        AlertKind::Networks,
        format!("services' addresses do not work on {hosts}: {reason}"),
        remedy,
    ))
}

fn has_networks(app: &AppContext) -> bool {
    app.replica.get().is_some_and(|replica| {
        let state = replica.committed_state();
        let mut records = state.directory().iter();
        records.any(|record| matches!(record.kind, Some(directory_record::Kind::Network(_))))
    })
}

/// Follows the endpoint table, and keeps it maintained while there are virtual networks.
pub(crate) async fn follow(app: Arc<AppContext>) {
    let (mut published, started) = (app.endpoints.subscribe(), Instant::now());
    let mut next_check = started;
    loop {
        if Instant::now() >= next_check {
            next_check = Instant::now() + IDLE_INTERVAL;
            if app.shared.is_leading() && has_networks(&app) {
                endpoint_hub::keep_alive(&app);
            }
        }
        let current = published.borrow_and_update().clone();
        let interval = {
            let state = &mut *app.service_addresses.state.lock();
            match current {
                Some(current) => state.follow(&app, &current.table, started.elapsed()),
                None => state.book = AddressBook::default(),
            }
            if state.book.is_waiting() {
                WAITING_INTERVAL
            } else {
                IDLE_INTERVAL
            }
        };
        tokio::select! {
            _ = published.changed() => {}
            () = sleep(interval) => {}
            () = app.stop.stopped() => return,
        }
    }
}

impl State {
    fn follow(&mut self, app: &AppContext, table: &tepui_endpoints::Table, now: Duration) {
        if let Some(update) = self.book.follow(table, now) {
            for link in &self.links {
                send_to_agent(&app.dispatcher, *link, Kind::AddressUpdate(update.clone()));
            }
        }
        let older: BTreeSet<&str> = self.older.values().map(AgentId::as_str).collect();
        let settled = self.book.settled(now, |agent| !older.contains(agent));
        // Without addresses, the table need not be derived again for this.
        let is_needed = !self.book.is_empty();
        let sender = &app.service_addresses.settled;
        sender.send_if_modified(|held| std::mem::replace(held, settled) != settled && is_needed);
    }
}
