//! Watching who leads, and making way for the next one when a leader has died.
//!
//! A leader's lease outlives it for some seconds. But a process that ends closes its connections, and
//! then nobody listens at its port: so each of the others holds a connection to the leader, and when that
//! breaks and cannot be opened again, its place is vacant. Should the leader live all the same, it can store
//! nothing once somebody else has taken it, and knows soon.

use crate::{keys::Folder, handle::Standing, leader_record::Leader};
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
const PATIENCE: Duration = Duration::from_secs(1);
/// Between two tries: at first, and when it goes on like that.
const PAUSES: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(500));
/// After the masters have refused to say who leads.
const REFUSED: Duration = Duration::from_secs(5);

/// Follows the leader's row for as long as the process lives.
pub(crate) struct Follower {
    state: State,
    folder: Folder,
    url: String,
    watch: Watch,
    /// The watch has shown nothing yet: its first change shows everything.
    is_new: bool,
    standing: watch::Sender<Standing>,
    /// The token of a leader that has ended.
    vacant: watch::Sender<Option<u64>>,
    vigil: Option<AbortHandle>,
}

impl Follower {
    /// Looks who leads now. A row with the URL of this process is of an earlier life, since two cannot
    /// listen at one port. That is believed this once: should it be wrong, two would depose each other
    /// for ever.
    pub async fn start(
        state: State,
        folder: Folder,
        own: &Leader,
        standing: watch::Sender<Standing>,
        vacant: watch::Sender<Option<u64>>,
    ) -> Follower {
        let mut follower = Follower {
            watch: state.watch(folder.leader.clone()),
            is_new: true,
            state,
            folder,
            url: own.url.clone(),
            standing,
            vacant,
            vigil: None,
        };
        let row = loop {
            if let Some(row) = follower.next().await {
                break row;
            }
        };
        let leads = row.as_ref().and_then(|it| Leader::read(&it.value));
        if let (Some(row), Some(leader)) = (&row, leads)
            && leader.url == follower.url
        {
            tracing::info!("an earlier life of this process still leads");
            follower.vacant.send_replace(Some(row.version));
        }
        follower.see(row);
        follower
    }

    pub async fn run(mut self) {
        loop {
            if let Some(row) = self.next().await {
                self.see(row);
            }
        }
    }

    /// The leader's row, if the next change is one of it.
    async fn next(&mut self) -> Option<Option<Variable>> {
        match self.watch.next().await {
            Ok(change) => {
                // Others may begin with the same letters.
                let is_leader = |name: &String| *name == self.folder.leader;
                let is_first = std::mem::take(&mut self.is_new);
                let gone = is_first || change.expunged.iter().any(is_leader);
                let set = change.set.into_iter().find(|it| is_leader(&it.name));
                (set.is_some() || gone).then_some(set)
            }
            Err(error) => {
                tracing::warn!(%error, "the masters do not say who leads");
                tokio::time::sleep(REFUSED).await;
                self.watch = self.state.watch(self.folder.leader.clone());
                self.is_new = true;
                None
            }
        }
    }

    fn see(&mut self, row: Option<Variable>) {
        if let Some(vigil) = self.vigil.take() {
            vigil.abort();
        }
        let other = row.and_then(|it| Some((it.version, Leader::read(&it.value)?)));
        let other = other.filter(|(_, leader)| leader.url != self.url);
        if let Some((token, leader)) = &other {
            let (vacant, token, url) = (self.vacant.clone(), *token, leader.url.clone());
            let vigil = async move {
                ended(&url).await;
                tracing::info!(url, "the leader has ended");
                vacant.send_replace(Some(token));
            };
            self.vigil = Some(tokio::spawn(vigil).abort_handle());
        }
        self.standing.send_modify(|it| it.other = other);
    }
}

/// Holds a connection to a leader until its process has ended.
async fn ended(url: &str) {
    let Some((_, address)) = url.trim_end_matches('/').split_once("://") else {
        return std::future::pending().await;
    };
    // Who was never reached may be behind a wall that refuses connections.
    let mut reached = false;
    let mut pause = PAUSES.0;
    loop {
        match timeout(PATIENCE, TcpStream::connect(address)).await {
            Ok(Ok(mut socket)) => {
                reached = true;
                let opened = Instant::now();
                // It says nothing, and hears of the end alone: now and then the leader closes it.
                let _ = socket.read(&mut [0]).await;
                if opened.elapsed() > PAUSES.1 {
                    pause = PAUSES.0;
                }
            }
            Ok(Err(error)) if reached && error.kind() == ErrorKind::ConnectionRefused => return,
            _ => {}
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(PAUSES.1);
    }
}
