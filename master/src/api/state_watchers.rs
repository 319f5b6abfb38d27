//! The clients of the state service's open watches. The candidates of an election watch its
//! variable, so a leader can find out from this list which releases its standbys run.

use crate::api::context::AppContext;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tepui_master_machine::{input::ConnectionId, model::Principal};
use tepui_service::security::access::ClientIdentity;

const LABEL_HEADER: &str = "tepui-label";
const MAX_LABEL_BYTES: usize = 512;
/// How long clients get to reconnect to a new leader. A watch restarts within 2 s.
const RECONNECT_GRACE_PERIOD: Duration = Duration::from_secs(5);

#[derive(Debug)]
struct Watcher {
    client: ClientIdentity,
    prefix: Arc<str>,
    label: String,
}

/// One entry for each open watch. The state machine limits their number.
#[derive(Debug, Default)]
pub(crate) struct StateWatchers(Mutex<BTreeMap<ConnectionId, Watcher>>);

impl StateWatchers {
    pub(super) fn insert<T>(
        &self,
        connection: ConnectionId,
        principal: Option<Principal>,
        prefix: Arc<str>,
        request: &tonic::Request<T>,
    ) {
        let label = request.metadata().get(LABEL_HEADER);
        let label = label.and_then(|value| value.to_str().ok()).unwrap_or("");
        let watcher = Watcher {
            client: ClientIdentity::new(principal, request.extensions()),
            prefix,
            label: label.chars().take(MAX_LABEL_BYTES).collect(),
        };
        self.0.lock().insert(connection, watcher);
    }

    pub(super) fn remove(&self, connection: ConnectionId) {
        self.0.lock().remove(&connection);
    }
}

/// Lists the clients of `principal` that watch exactly `prefix`. Returns `None` if this master is
/// not the leader.
pub(super) fn list(app: &AppContext, principal: Option<&Principal>, prefix: &str) -> Option<Value> {
    let clients: BTreeSet<_> = app
        .state_watchers
        .0
        .lock()
        .values()
        .filter(|watcher| watcher.client.principal.as_ref() == principal)
        .filter(|watcher| &*watcher.prefix == prefix)
        .map(|watcher| (watcher.client.address, watcher.label.clone()))
        .collect();
    let watchers = clients.into_iter().map(|(address, label)| {
        let address = address.map(|address| address.to_string());
        json!({"address": address.unwrap_or_default(), "label": label})
    });
    let watchers: Vec<Value> = watchers.collect();
    let cluster_version = app.replica.get()?.cluster_version();
    // Checked last, because a master that steps down closes its watches.
    if !app.is_serving_as_leader() {
        return None;
    }
    let is_first_leader = app.leadership.borrow().term == 1;
    let elected_at = app.shared.status().elected_at?;
    let complete = is_first_leader || elected_at.elapsed() >= RECONNECT_GRACE_PERIOD;
    Some(json!({
        "complete": complete,
        "cluster_version": cluster_version,
        "teams": app.settings.authorizer.current().teams().is_some(),
        "watchers": watchers,
    }))
}
