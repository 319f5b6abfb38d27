//! Watches that resume after a leader change.

use super::{State, Variable, wire};
use crate::{Error, Result};
use std::collections::BTreeMap;
use tokio::{sync::mpsc, task::AbortHandle};

/// Maximum number of changes buffered for the framework. Beyond that, the socket's flow control
/// applies backpressure. A master with a backlog of a few MiB closes the watch, which then
/// restarts.
const MAX_BUFFERED_CHANGES: usize = 64;

/// Maximum random delay before restarting a watch that ended before its snapshot was complete.
const MAX_RETRY_DELAY: std::time::Duration = std::time::Duration::from_secs(2);

/// The difference between the watched variables at two revisions.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change {
    /// The revision up to which all changes have been reported.
    pub revision: u64,
    /// Whether the watch started or restarted here. If so, several revisions may be merged, and
    /// only the latest value of each variable is reported. If not, the change is exactly one whole
    /// revision.
    pub began: bool,
    /// The variables that were created or updated, sorted by name.
    pub set: Vec<Variable>,
    /// The names of the deleted variables.
    pub expunged: Vec<String>,
}

/// A stream of changes to the variables under a prefix. Dropping it cancels the watch.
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

    /// Returns the next change, in revision order. The first change holds all existing variables,
    /// and is returned even if there are none.
    ///
    /// # Errors
    /// [`Error::Rejected`] if the masters reject the watch permanently. No changes follow it.
    pub async fn next(&mut self) -> Result<Change> {
        self.changes.recv().await.unwrap_or(Err(Error::Closed))
    }
}

struct WatchTask {
    state: State,
    prefix: String,
    /// The last reported version of each variable, by name.
    known_versions: BTreeMap<String, u64>,
    changes: mpsc::Sender<Result<Change>>,
}

/// The [`Watch`] was dropped.
struct ReceiverDropped;

impl WatchTask {
    async fn run(mut self) {
        loop {
            let request = wire::WatchRequest {
                prefix: self.prefix.clone(),
            };
            // The loop retries after this deadline too, so the watch waits indefinitely.
            let until = self.state.now() + std::time::Duration::from_secs(3600);
            match self.state.call_until(request, until).await {
                Ok(events) => {
                    let Ok(complete) = self.read_stream(events).await else {
                        return;
                    };
                    if !complete {
                        // The master may be at its limit of watches, so do not retry immediately.
                        tokio::time::sleep(MAX_RETRY_DELAY.mul_f64(rand::random())).await;
                    }
                }
                Err(Error::Disconnected(cause)) => {
                    tracing::info!(cause, "cannot open the state service watch; retrying");
                }
                Err(error) => {
                    // The receiver may have been dropped.
                    let _ = self.changes.send(Err(error)).await;
                    return;
                }
            }
        }
    }

    /// Forwards events until the stream ends. Returns whether the snapshot was received completely.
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

    /// Reports the difference between a snapshot and the variables reported so far.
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
