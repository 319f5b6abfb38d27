//! Standing, leading, making way, and standing again.

use crate::{
    LEASE, Options, Service,
    keys::Folder,
    leader_watcher::Follower,
    handle::Shared,
    leader_loop::{self, End},
};
use std::{io, sync::Arc, time::Duration};
use tepui_driver_machine::format;
use tepui_scheduler_api::{
    Error, Result,
    state::{Elected, State, elect, succeed},
};
use tokio::sync::watch;

/// After something that will not be right at once.
const PAUSE: Duration = Duration::from_secs(5);
/// Who has made way stands again after this time, if nobody else does.
const COURTESY: Duration = Duration::from_millis(300);
/// For a leader's last word.
const FAREWELL: Duration = Duration::from_secs(2);

/// Begins the thread of the machine: its long steps delay nobody but its clients.
pub(crate) fn start<S: Service>(
    options: Options<S::Settings>,
    state: State,
    shared: Arc<Shared<S>>,
) -> io::Result<()> {
    let runtime = tokio::runtime::Handle::current();
    let life = Life {
        folder: Folder::new(&options.folder),
        options,
        state,
        shared,
        vacant: watch::Sender::new(None),
    };
    let thread = std::thread::Builder::new().name("scheduler".to_owned());
    let run = move || {
        runtime.block_on(life.run());
        life.shared.stopped.send_replace(true);
    };
    thread.spawn(run).map(drop)
}

/// From the start of the process to its end.
struct Life<S: Service> {
    options: Options<S::Settings>,
    folder: Folder,
    state: State,
    shared: Arc<Shared<S>>,
    /// The token of a leader that has ended: its place can be taken before its lease is over.
    vacant: watch::Sender<Option<u64>>,
}

impl<S: Service> Life<S> {
    async fn run(&self) {
        let standing = self.shared.standing.clone();
        let (state, folder) = (self.state.clone(), self.folder.clone());
        let (own, vacant) = (&self.shared.own, self.vacant.clone());
        let follower = Follower::start(state, folder, own, standing, vacant);
        let follower = tokio::select! {
            follower = follower => tokio::spawn(follower.run()).abort_handle(),
            () = self.shared.told_to_stop() => return,
        };
        while let Some(pause) = self.stand().await {
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = self.shared.told_to_stop() => break,
            }
        }
        follower.abort();
    }

    /// Waits for the leadership; `None` when somebody else was faster.
    async fn elected(&self) -> Result<Option<Elected>> {
        let (state, name) = (&self.state, &self.folder.leader);
        let row = || self.shared.own.row();
        let vacancy = async {
            // The sender lives as long as this.
            let _ = self.vacant.subscribe().wait_for(Option::is_some).await;
        };
        tokio::select! {
            elected = elect(state, name, row(), LEASE) => elected.map(Some),
            () = vacancy => match self.vacant.send_replace(None) {
                Some(token) => succeed(state, name, row(), LEASE, token).await,
                None => Ok(None),
            },
        }
    }

    /// Waits for the leadership and leads; for how long not to stand again, or `None` at the end.
    async fn stand(&self) -> Option<Duration> {
        let marker = tokio::select! {
            marker = self.state.get(&self.folder.format) => marker,
            () = self.shared.told_to_stop() => return None,
        };
        // A process that cannot read the rows stays out of the election, so it writes nothing. If the
        // marker could not be fetched, the check after the election decides.
        if let Ok(Some(marker)) = marker
            && let Err(error) = format::check(Some(&marker.value), S::FORMAT_VERSION)
        {
            tracing::error!(%error, variable = marker.name, "this process refuses to lead");
            return Some(PAUSE);
        }
        let elected = tokio::select! {
            elected = self.elected() => elected,
            () = self.shared.told_to_stop() => return None,
        };
        let elected = match elected {
            Ok(Some(elected)) => elected,
            Ok(None) | Err(Error::Disconnected(_) | Error::Unknown(_)) => {
                return Some(Duration::ZERO);
            }
            Err(error) => {
                let folder = &self.options.folder;
                tracing::error!(%error, folder, "the masters admit no election");
                return Some(PAUSE);
            }
        };
        let token = elected.token();
        self.shared.standing.send_modify(|it| it.own = Some(token));
        tracing::info!(token, "this process leads");
        let end = leader_loop::run(
            &self.options,
            &self.folder,
            &self.state,
            &self.shared,
            &elected,
        );
        let end = end.await;
        self.shared.end();
        match end {
            End::Deposed => {
                tracing::warn!("another process leads");
                Some(Duration::ZERO)
            }
            End::Lost(reason) => {
                tracing::warn!(reason, "this process does not lead any more");
                // Its row may be there still.
                self.vacant.send_replace(Some(token));
                Some(Duration::ZERO)
            }
            End::Spoilt(unfit) => {
                tracing::warn!(%unfit, "a client was refused, and the scheduler begins anew");
                self.vacant.send_replace(Some(token));
                Some(Duration::ZERO)
            }
            End::Failed(reason) => {
                tracing::error!(reason, "this process cannot lead, and makes way");
                resign(elected).await;
                Some(PAUSE)
            }
            End::Resigned => {
                tracing::info!("this process makes way for another one");
                resign(elected).await;
                Some(COURTESY)
            }
            End::Stopped => {
                resign(elected).await;
                None
            }
        }
    }
}

async fn resign(elected: Elected) {
    // Otherwise it ends with its lease.
    if let Ok(Err(error)) = tokio::time::timeout(FAREWELL, elected.resign()).await {
        tracing::debug!(%error, "the leadership was not given back");
    }
}
