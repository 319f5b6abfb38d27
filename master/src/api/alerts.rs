//! What somebody should look at beyond what the tables have: masters that are away or behind, and agents that
//! lose their links again and again, which only history knows.

use super::context::App;
use crate::{
    listing::overview::{Concern, Level},
    shell::peers::{Peers, note},
};
use std::{collections::BTreeMap, sync::PoisonError};
use tepui_server::system;

/// How far back lost links are of interest, in seconds.
const RECENT: f64 = 600.0;
/// Links lost within that time that are no accident.
const SEVERAL: usize = 3;
/// Entries of the log by which a master may be behind for a moment: some seconds of a busy cluster.
const BEHIND: u64 = 5000;

/// All of it, as this master knows it.
pub(super) fn concerns(app: &App) -> Vec<Concern> {
    let mut concerns = masters(&app.peers);
    if app.leadership.borrow().leader.is_none() {
        let text = "no master leads: nothing can be changed until most of them are there again";
        concerns.push(about_masters(Level::Error, text.to_owned()));
    }
    concerns.extend(restless(app));
    concerns
}

fn about_masters(level: Level, text: String) -> Concern {
    Concern {
        level,
        about: "masters",
        text,
        filter: String::new(),
        count: 1,
        since: None,
    }
}

/// Masters that would not be of help now. Known to the leader alone.
fn masters(peers: &Peers) -> Vec<Concern> {
    let Some(membership) = peers.membership.get() else {
        return Vec::new();
    };
    if membership.handle.leading_term().is_none() {
        return Vec::new();
    }
    let linked = peers
        .linked
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .clone();
    let behind = peers.behind.borrow().clone();
    let members = peers.members.borrow();
    let others = members.ids().into_iter();
    let others = others.filter(|id| *id != membership.identity.node_id);
    let concerns = others.filter_map(|id| {
        let who = note(&members, id).unwrap_or_default().client_address;
        let behind = behind.get(&id).copied().unwrap_or(0);
        let text = match (linked.contains_key(&id), behind) {
            (false, _) => format!("master {who} is away"),
            (true, BEHIND..) => format!("master {who} is {behind} entries behind"),
            _ => return None,
        };
        Some(about_masters(Level::Error, text))
    });
    concerns.collect()
}

/// Agents that lost their link several times a short while ago.
fn restless(app: &App) -> Vec<Concern> {
    let mut lost: BTreeMap<String, (String, usize, f64)> = BTreeMap::new();
    // The newest first.
    for event in app.history.recent(system::now() - RECENT) {
        if &*event.event == "agent_disconnected" {
            let agent = lost.entry(event.agent.to_string());
            let agent = agent.or_insert_with(|| (event.host.to_string(), 0, event.at));
            (agent.1, agent.2) = (agent.1 + 1, event.at);
        }
    }
    let restless = lost
        .into_iter()
        .filter(|(_, (_, count, _))| *count >= SEVERAL);
    let concerns = restless.map(|(id, (host, count, since))| Concern {
        level: Level::Warning,
        about: "events",
        text: format!("{host} lost its connection {count} times within ten minutes"),
        filter: format!("agent={id} event=agent_disconnected"),
        count,
        since: Some(since),
    });
    concerns.collect()
}
