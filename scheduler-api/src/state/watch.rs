//! Watches that go on over a change of leader.

use super::{State, Variable, wire};
use crate::{Error, Result};
use std::collections::BTreeMap;
use tokio::{sync::mpsc, task::AbortHandle};

/// Changes that may wait for the framework. Behind it the socket's flow control is the queue;
/// a master that cannot get rid of some MiB ends the watch, which then begins anew.
const MAX_BUFFERED_CHANGES: usize = 64;

/// At most so long is the pause after a watch that ended before it had begun.
const MAX_RETRY_DELAY: std::time::Duration = std::time::Duration::from_secs(2);

/// What leads from the variables of one revision to those of a later one.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change {
    /// Up to which everything was shown.
    pub revision: u64,
    /// The watch began here, or had to begin anew: what changed more than once before it is
    /// shown as it is now. False for a change that is what one revision did, whole.
    pub began: bool,
    /// What is there now, by name.
    pub set: Vec<Variable>,
    /// Names of what is not there any more.
    pub expunged: Vec<String>,
}

/// The variables under a prefix and their changes. Ends when it is dropped.
#[derive(Debug)]
pub struct Watch {
    changes: mpsc::Receiver<Result<Change>>,
    task: AbortHandle,
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Watch {
    pub(super) fn start(state: State, prefix: String) -> Watch {
        let (sender, changes) = mpsc::channel(MAX_BUFFERED_CHANGES);
        let watch_task = WatchTask {
            state,
            prefix,
            known_versions: BTreeMap::new(),
            changes: sender,
        };
        let task = tokio::spawn(watch_task.run()).abort_handle();
        Watch { changes, task }
    }

    /// The next change, in the order of their revisions. The first one holds everything that is
    /// there, and comes also when there is nothing.
    ///
    /// # Errors
    /// [`Error::Rejected`] when the masters refuse the watch for good: nothing comes after it.
    pub async fn next(&mut self) -> Result<Change> {
        self.changes.recv().await.unwrap_or(Err(Error::Closed))
    }
}

struct WatchTask {
    state: State,
    prefix: String,
    /// Versions of what was shown, by name.
    known_versions: BTreeMap<String, u64>,
    changes: mpsc::Sender<Result<Change>>,
}

/// Nobody listens any more.
struct ReceiverDropped;

impl WatchTask {
    async fn run(mut self) {
        loop {
            let request = wire::WatchRequest {
                prefix: self.prefix.clone(),
            };
            // For as long as it takes.
            let until = self.state.now() + std::time::Duration::from_secs(3600);
            match self.state.call_until(request, until).await {
                Ok(events) => {
                    let Ok(complete) = self.read_stream(events).await else {
                        return;
                    };
                    if !complete {
                        // Too many watches, perhaps: not again at once.
                        tokio::time::sleep(MAX_RETRY_DELAY.mul_f64(rand::random())).await;
                    }
                }
                Err(Error::Disconnected(cause)) => {
                    tracing::info!(cause, "cannot open the state service watch; retrying");
                }
                Err(error) => {
                    // The receiver may be gone, too.
                    let _ = self.changes.send(Err(error)).await;
                    return;
                }
            }
        }
    }

    /// Whether the snapshot was complete when the stream ended.
    async fn read_stream(
        &mut self,
        mut events: tonic::Streaming<wire::WatchEvent>,
    ) -> Result<bool, ReceiverDropped> {
        use wire::watch_event::Kind;
        let mut complete = false;
        let mut snapshot = Vec::new();
        loop {
            let event = match events.message().await {
                Ok(Some(event)) => event,
                Ok(None) => return Ok(complete),
                Err(status) => {
                    tracing::debug!(status = status.message(), "watch stream failed; restarting");
                    return Ok(complete);
                }
            };
            match event.kind {
                Some(Kind::Snapshot(part)) => {
                    snapshot.extend(part.variables);
                    if part.last {
                        self.handle_snapshot(part.revision, std::mem::take(&mut snapshot))
                            .await?;
                        complete = true;
                    }
                }
                Some(Kind::Change(change)) => {
                    for variable in &change.set {
                        self.known_versions
                            .insert(variable.name.clone(), variable.version);
                    }
                    for name in &change.expunged {
                        self.known_versions.remove(name);
                    }
                    self.send_change(Change {
                        revision: change.revision,
                        began: false,
                        set: change.set.into_iter().map(Variable::from).collect(),
                        expunged: change.expunged,
                    })
                    .await?;
                }
                None => {}
            }
        }
    }

    /// Shows how the snapshot differs from what was shown before.
    async fn handle_snapshot(
        &mut self,
        revision: u64,
        snapshot: Vec<wire::Variable>,
    ) -> Result<(), ReceiverDropped> {
        let versions = snapshot.iter().map(|it| (it.name.clone(), it.version));
        let previous_versions = std::mem::replace(&mut self.known_versions, versions.collect());
        let is_new = |it: &wire::Variable| previous_versions.get(&it.name) != Some(&it.version);
        let set = snapshot.into_iter().filter(is_new).map(Variable::from);
        let deleted = previous_versions
            .keys()
            .filter(|it| !self.known_versions.contains_key(*it));
        self.send_change(Change {
            revision,
            began: true,
            set: set.collect(),
            expunged: deleted.cloned().collect(),
        })
        .await
    }

    async fn send_change(&self, change: Change) -> Result<(), ReceiverDropped> {
        self.state.observe_revision(change.revision);
        self.changes
            .send(Ok(change))
            .await
            .map_err(|_| ReceiverDropped)
    }
}
