//! Keeps the connected agents' copies of the teams, users and tokens current.

use super::{context::AppContext, legacy_link};
use crate::shell::relay::send_to_agent;
use parking_lot::Mutex;
use std::{collections::HashMap, sync::Arc};
use tepui_master_machine::input::ConnectionId;
use tepui_protocol::link::master_message::Kind;
use tepui_service::auth::teams::{AgentCopy, Directory};

/// The copy that all registered agents have. Updates are queued under its lock, so each link gets
/// them in order.
#[derive(Debug, Default)]
pub(crate) struct AgentDirectories(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// What the copy was derived from.
    source: Arc<Directory>,
    copy: AgentCopy,
    /// The messages with the whole copy, once an agent has needed them.
    full: Option<Kind>,
    full_for_older: Option<Kind>,
    /// Whether the agent on each link has link version 0, and so takes only whole copies.
    links: HashMap<ConnectionId, bool>,
}

impl AgentDirectories {
    /// Adds an agent that has registered with a copy of this hash.
    pub(super) fn add(&self, app: &AppContext, link: ConnectionId, is_older: bool, held_hash: u64) {
        let mut state = self.0.lock();
        state.refresh(app);
        if state.links.insert(link, is_older).is_none() && held_hash != state.copy.hash {
            send_to_agent(&app.dispatcher, link, state.whole_copy(is_older));
        }
    }

    pub(super) fn remove(&self, link: ConnectionId) {
        self.0.lock().links.remove(&link);
    }
}

impl State {
    fn whole_copy(&mut self, is_older: bool) -> Kind {
        let copy = &self.copy;
        if is_older {
            let build = || legacy_link::directory_message(&copy.directory);
            self.full_for_older.get_or_insert_with(build).clone()
        } else {
            let build = || Kind::DirectoryUpdate(copy.full_update());
            self.full.get_or_insert_with(build).clone()
        }
    }

    /// Sends the agents what has changed.
    fn refresh(&mut self, app: &AppContext) {
        let source = app.settings.authorizer.current().directory().clone();
        if Arc::ptr_eq(&source, &self.source) {
            return;
        }
        self.source = source;
        let Some(update) = self.copy.follow(&self.source) else {
            return;
        };
        (self.full, self.full_for_older) = (None, None);
        for (link, is_older) in self.links.clone() {
            let message = if is_older {
                self.whole_copy(true)
            } else {
                Kind::DirectoryUpdate(update.clone())
            };
            send_to_agent(&app.dispatcher, link, message);
        }
    }
}

/// Passes on each change of the directory, until shutdown.
pub(crate) async fn follow(app: Arc<AppContext>) {
    let mut rules = app.settings.authorizer.clone();
    loop {
        tokio::select! {
            _ = rules.changed() => app.agent_directories.0.lock().refresh(&app),
            () = app.stop.stopped() => return,
        }
    }
}
