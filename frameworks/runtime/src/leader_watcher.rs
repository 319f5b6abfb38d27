//! Watches the leader record and detects the leader's exit, for fast failover.
//!
//! A leader's lease outlives its process by several seconds, but the process's connections and port
//! close immediately. Each follower therefore holds a TCP connection to the leader. When that
//! connection breaks and a new one is refused, the follower takes over without waiting for the
//! lease to expire. If the old leader is in fact alive, its writes are fenced off once another
//! process has taken over, and it soon steps down.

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

/// Timeout for connecting to the leader.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The initial and the maximum delay between connection attempts.
const RECONNECT_BACKOFF: (Duration, Duration) =
    (Duration::from_millis(10), Duration::from_millis(500));
/// Delay before the watch is restarted after the masters reject it.
const WATCH_RETRY_DELAY: Duration = Duration::from_secs(5);

/// Watches the leader record for the lifetime of the process.
pub(crate) struct LeaderWatcher {
    state: State,
    keys: StateKeys,
    url: String,
    watch: Watch,
    /// Whether the watch has yet to deliver its first change, which is a full snapshot.
    awaits_snapshot: bool,
    status: watch::Sender<LeaderStatus>,
    /// The fencing token of a leader that has exited.
    dead_leader_token: watch::Sender<Option<u64>>,
    exit_monitor: Option<AbortHandle>,
}

impl LeaderWatcher {
    /// Starts the watch and waits for the current leader record.
    ///
    /// A record with this process's URL must be from a previous process, since two cannot listen on
    /// one port, so that leader is marked as dead. This is assumed only at startup: if it were
    /// wrong, two processes would otherwise depose each other forever.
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

    /// Waits for the next change. Returns `None` if it does not concern the leader record, and
    /// `Some(None)` if there is no record.
    async fn next_change(&mut self) -> Option<Option<Variable>> {
        match self.watch.next().await {
            Ok(change) => {
                // The watch is by prefix, so it may include other variables.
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

/// Holds a connection to the leader, and returns once its process has exited.
async fn wait_for_leader_exit(url: &str) {
    let Some((_, address)) = url.trim_end_matches('/').split_once("://") else {
        return std::future::pending().await;
    };
    // A refused connection means an exit only after a successful one: a firewall may refuse all of
    // them.
    let mut was_connected = false;
    let mut backoff = RECONNECT_BACKOFF.0;
    loop {
        match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
            Ok(Ok(mut socket)) => {
                was_connected = true;
                let opened_at = Instant::now();
                // Send nothing and wait for the close. A live leader also closes idle connections
                // from time to time.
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
