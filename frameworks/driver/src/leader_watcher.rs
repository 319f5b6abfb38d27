//! Watching who leads, and making way for the next one when a leader has died.
//!
//! A leader's lease outlives it for some seconds. But a process that ends closes its connections, and
//! then nobody listens at its port: so each of the others holds a connection to the leader, and when that
//! breaks and cannot be opened again, its place is vacant. Should the leader live all the same, it can store
//! nothing once somebody else has taken it, and knows soon.

use crate::{handle::LeaderStatus, keys::StateKeys, leader_record::LeaderRecord};
use std::{io::ErrorKind, time::Duration};
use tepui_scheduler_api::state::{State, Variable, Watch};
use tokio::{
    io::AsyncReadExt,
    net::TcpStream,
    sync::watch,
    task::AbortHandle,
    time::{Instant, timeout},
};

/// For a connection to the leader.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Between two tries: at first, and when it goes on like that.
const RECONNECT_BACKOFF: (Duration, Duration) =
    (Duration::from_millis(10), Duration::from_millis(500));
/// After the masters have refused to say who leads.
const WATCH_RETRY_DELAY: Duration = Duration::from_secs(5);

/// Follows the leader's row for as long as the process lives.
pub(crate) struct LeaderWatcher {
    state: State,
    keys: StateKeys,
    url: String,
    watch: Watch,
    /// The watch has shown nothing yet: its first change shows everything.
    awaits_snapshot: bool,
    status: watch::Sender<LeaderStatus>,
    /// The token of a leader that has ended.
    dead_leader_token: watch::Sender<Option<u64>>,
    exit_monitor: Option<AbortHandle>,
}

impl LeaderWatcher {
    /// Looks who leads now. A row with the URL of this process is of an earlier life, since two cannot
    /// listen at one port. That is believed this once: should it be wrong, two would depose each other
    /// for ever.
    pub async fn start(
        state: State,
        keys: StateKeys,
        own_record: &LeaderRecord,
        status: watch::Sender<LeaderStatus>,
        dead_leader_token: watch::Sender<Option<u64>>,
    ) -> LeaderWatcher {
        let mut watcher = LeaderWatcher {
            watch: state.watch(keys.leader.clone()),
            awaits_snapshot: true,
            state,
            keys,
            url: own_record.url.clone(),
            status,
            dead_leader_token,
            exit_monitor: None,
        };
        let variable = loop {
            if let Some(variable) = watcher.next_change().await {
                break variable;
            }
        };
        let current_leader = variable
            .as_ref()
            .and_then(|it| LeaderRecord::decode(&it.value));
        if let (Some(variable), Some(leader)) = (&variable, current_leader)
            && leader.url == watcher.url
        {
            tracing::info!(
                "a previous process at this address still holds the leader lease; taking over"
            );
            watcher
                .dead_leader_token
                .send_replace(Some(variable.version));
        }
        watcher.handle_leader_record(variable);
        watcher
    }

    pub async fn run(mut self) {
        loop {
            if let Some(variable) = self.next_change().await {
                self.handle_leader_record(variable);
            }
        }
    }

    /// The leader's row, if the next change is one of it.
    async fn next_change(&mut self) -> Option<Option<Variable>> {
        match self.watch.next().await {
            Ok(change) => {
                // Others may begin with the same letters.
                let is_leader = |name: &String| *name == self.keys.leader;
                let is_first = std::mem::take(&mut self.awaits_snapshot);
                let is_removed = is_first || change.expunged.iter().any(is_leader);
                let set = change.set.into_iter().find(|it| is_leader(&it.name));
                (set.is_some() || is_removed).then_some(set)
            }
            Err(error) => {
                tracing::warn!(%error, "cannot watch the leader record on the masters; retrying");
                tokio::time::sleep(WATCH_RETRY_DELAY).await;
                self.watch = self.state.watch(self.keys.leader.clone());
                self.awaits_snapshot = true;
                None
            }
        }
    }

    fn handle_leader_record(&mut self, variable: Option<Variable>) {
        if let Some(exit_monitor) = self.exit_monitor.take() {
            exit_monitor.abort();
        }
        let other = variable.and_then(|it| Some((it.version, LeaderRecord::decode(&it.value)?)));
        let other = other.filter(|(_, leader)| leader.url != self.url);
        if let Some((token, leader)) = &other {
            let (dead_leader_token, token, url) =
                (self.dead_leader_token.clone(), *token, leader.url.clone());
            let exit_monitor = async move {
                wait_for_leader_exit(&url).await;
                tracing::info!(url, "the leader process has exited");
                dead_leader_token.send_replace(Some(token));
            };
            self.exit_monitor = Some(tokio::spawn(exit_monitor).abort_handle());
        }
        self.status.send_modify(|it| it.other_leader = other);
    }
}

/// Holds a connection to a leader until its process has ended.
async fn wait_for_leader_exit(url: &str) {
    let Some((_, address)) = url.trim_end_matches('/').split_once("://") else {
        return std::future::pending().await;
    };
    // Who was never reached may be behind a wall that refuses connections.
    let mut was_connected = false;
    let mut backoff = RECONNECT_BACKOFF.0;
    loop {
        match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
            Ok(Ok(mut socket)) => {
                was_connected = true;
                let opened_at = Instant::now();
                // It says nothing, and hears of the end alone: now and then the leader closes it.
                let _ = socket.read(&mut [0]).await;
                if opened_at.elapsed() > RECONNECT_BACKOFF.1 {
                    backoff = RECONNECT_BACKOFF.0;
                }
            }
            Ok(Err(error)) if was_connected && error.kind() == ErrorKind::ConnectionRefused => {
                return;
            }
            _ => {}
        }
        tokio::time::sleep(backoff).await;
        backoff = (backoff * 2).min(RECONNECT_BACKOFF.1);
    }
}
