//! Leader election: campaigns for the leader lease, runs the leader term, and campaigns again when
//! the term ends.

use crate::{
    LEADER_LEASE_TTL, RuntimeOptions, SendScheduler, features,
    handle::SharedState,
    keys::StateKeys,
    leader_loop::{self, TermEnd},
    leader_watcher::LeaderWatcher,
};
use std::{io, sync::Arc, time::Duration};
use tepui_framework_machine::format;
use tepui_scheduler_api::{
    Error, Result,
    state::{Elected, State, elect, take_over},
};
use tokio::sync::watch;

/// Delay before campaigning again after an error that is unlikely to clear quickly.
const ERROR_RETRY_DELAY: Duration = Duration::from_secs(5);
/// Delay before a process that resigned campaigns again, so that another one can win.
const REJOIN_DELAY: Duration = Duration::from_millis(300);
/// Timeout for releasing the leader lease.
const RESIGN_TIMEOUT: Duration = Duration::from_secs(2);

/// Starts the scheduler thread. The state machine has its own thread, so that a slow step delays
/// only the clients that wait for it.
pub(crate) fn start<S: SendScheduler>(
    options: RuntimeOptions<S::Settings>,
    state: State,
    shared: Arc<SharedState<S>>,
) -> io::Result<()> {
    let runtime = tokio::runtime::Handle::current();
    let election = ElectionLoop {
        keys: StateKeys::new(&options.key_prefix),
        options,
        state,
        shared,
        dead_leader_token: watch::Sender::new(None),
    };
    let thread = std::thread::Builder::new().name("scheduler".to_owned());
    let run = move || {
        runtime.block_on(election.run());
        election.shared.stopped.send_replace(true);
    };
    thread.spawn(run).map(drop)
}

/// The election loop, which runs for the lifetime of the process.
struct ElectionLoop<S: SendScheduler> {
    options: RuntimeOptions<S::Settings>,
    keys: StateKeys,
    state: State,
    shared: Arc<SharedState<S>>,
    /// The fencing token of a leader that is known to be gone. Its record can be taken over before
    /// its lease expires.
    dead_leader_token: watch::Sender<Option<u64>>,
}

impl<S: SendScheduler> ElectionLoop<S> {
    async fn run(&self) {
        let status = self.shared.leader_status.clone();
        let (state, keys) = (self.state.clone(), self.keys.clone());
        let (own_record, dead_leader_token) =
            (&self.shared.own_record, self.dead_leader_token.clone());
        let watcher = LeaderWatcher::start(state, keys, own_record, status, dead_leader_token);
        let watcher = tokio::select! {
            watcher = watcher => tokio::spawn(watcher.run()).abort_handle(),
            () = self.shared.wait_for_stop() => return,
        };
        while let Some(delay) = self.run_term().await {
            tokio::select! {
                () = tokio::time::sleep(delay) => {}
                () = self.shared.wait_for_stop() => break,
            }
        }
        watcher.abort();
    }

    /// Waits until this process is elected. Returns `None` if another process won the takeover from
    /// a dead leader.
    async fn campaign(&self) -> Result<Option<Elected>> {
        let (state, name) = (&self.state, &self.keys.leader);
        let record = || self.shared.own_record.encode();
        let leader_died = async {
            // Cannot fail, since `self` owns the sender.
            let _ = self
                .dead_leader_token
                .subscribe()
                .wait_for(Option::is_some)
                .await;
        };
        tokio::select! {
            elected = elect(state, name, record(), LEADER_LEASE_TTL) => elected.map(Some),
            () = leader_died => match self.dead_leader_token.send_replace(None) {
                Some(token) => take_over(state, name, record(), LEADER_LEASE_TTL, token).await,
                None => Ok(None),
            },
        }
    }

    /// Campaigns and, if elected, runs one leader term. Returns the delay before the next campaign,
    /// or `None` on shutdown.
    async fn run_term(&self) -> Option<Duration> {
        let marker = tokio::select! {
            marker = self.state.get(&self.keys.format) => marker,
            () = self.shared.wait_for_stop() => return None,
        };
        // A process that cannot read the records stays out of the election, so it writes nothing.
        // If the marker could not be fetched, the check after the election decides.
        if let Ok(Some(marker)) = marker
            && let Err(error) =
                format::check(Some(&marker.value), features::supported_version::<S>())
        {
            tracing::error!(%error, variable = marker.name, "the stored records have an unsupported format; not joining the leader election");
            return Some(ERROR_RETRY_DELAY);
        }
        let elected = tokio::select! {
            elected = self.campaign() => elected,
            () = self.shared.wait_for_stop() => return None,
        };
        let elected = match elected {
            Ok(Some(elected)) => elected,
            Ok(None) | Err(Error::Disconnected(_) | Error::Unknown(_)) => {
                return Some(Duration::ZERO);
            }
            Err(error) => {
                let key_prefix = &self.options.key_prefix;
                tracing::error!(%error, key_prefix, "the masters rejected the leader election request");
                return Some(ERROR_RETRY_DELAY);
            }
        };
        let token = elected.token();
        self.shared
            .leader_status
            .send_modify(|it| it.own_token = Some(token));
        tracing::info!(token, "elected leader");
        let end = leader_loop::run(
            &self.options,
            &self.keys,
            &self.state,
            &self.shared,
            &elected,
        );
        let end = end.await;
        self.shared.end_term();
        match end {
            TermEnd::Deposed => {
                tracing::warn!("stepping down: another process was elected leader");
                Some(Duration::ZERO)
            }
            TermEnd::Lost(reason) => {
                tracing::warn!(reason, "lost leadership");
                // This process's leader record may still exist, so allow an immediate takeover.
                self.dead_leader_token.send_replace(Some(token));
                Some(Duration::ZERO)
            }
            TermEnd::Poisoned(error) => {
                tracing::warn!(%error, "rejected a command that exceeds a storage limit; recovering the scheduler \
                     from stored state");
                self.dead_leader_token.send_replace(Some(token));
                Some(Duration::ZERO)
            }
            TermEnd::Failed(reason) => {
                tracing::error!(reason, "cannot continue as leader; resigning");
                resign(elected).await;
                Some(ERROR_RETRY_DELAY)
            }
            TermEnd::Resigned => {
                tracing::info!("resigning leadership on request");
                resign(elected).await;
                Some(REJOIN_DELAY)
            }
            TermEnd::Stopped => {
                resign(elected).await;
                None
            }
        }
    }
}

async fn resign(elected: Elected) {
    // If this fails, the term ends when the lease expires.
    if let Ok(Err(error)) = tokio::time::timeout(RESIGN_TIMEOUT, elected.resign()).await {
        tracing::debug!(%error, "failed to release the leader lease");
    }
}
