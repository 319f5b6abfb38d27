//! The handle through which HTTP handlers find the leader, read the view and submit commands.

use crate::{
    SendScheduler,
    event_buffer::{EventBuffer, EventId, EventSubscriber},
    leader_record::LeaderRecord,
};
use http::StatusCode;
use std::{fmt, sync::Arc, time::Duration};
use tepui_framework_machine::{Scheduler, StorageLimitError, wire};
use tepui_service::auth::teams::Directory;
use tokio::sync::{Notify, mpsc, oneshot, watch};

/// Maximum number of commands queued for the state machine. Further requests wait in their
/// handlers.
const COMMAND_QUEUE_CAPACITY: usize = 256;

/// A command, the principal that sent it, and the channel for its reply.
pub(crate) type QueuedCommand<S> = (
    <S as Scheduler>::Command,
    Option<String>,
    oneshot::Sender<Result<<S as Scheduler>::Reply, StorageLimitError>>,
);

/// Where the leader is, as far as this process knows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeaderLocation {
    /// This process is the leader, and its state machine is accepting commands.
    Local,
    /// Another process is the leader.
    Remote(LeaderRecord),
    /// No leader is ready to serve requests.
    NoLeader,
}

/// This process's knowledge of the leader election.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LeaderStatus {
    /// The fencing token and record of another process that is or was the leader.
    pub other_leader: Option<(u64, LeaderRecord)>,
    /// The fencing token of this process's most recent leader term.
    pub own_token: Option<u64>,
    /// Whether this process's state machine is accepting commands.
    pub is_serving: bool,
}

impl LeaderStatus {
    pub fn leader_location(&self) -> LeaderLocation {
        match &self.other_leader {
            // Compare tokens: the watch may still show the old leader after this process is
            // elected.
            Some((token, leader)) if self.own_token.is_none_or(|own_token| own_token < *token) => {
                LeaderLocation::Remote(leader.clone())
            }
            _ if self.is_serving => LeaderLocation::Local,
            _ => LeaderLocation::NoLeader,
        }
    }
}

/// State shared between the scheduler thread and the HTTP handlers.
#[derive(Debug)]
pub(crate) struct SharedState<S: Scheduler> {
    /// The leader record that this process writes when it is elected.
    pub own_record: LeaderRecord,
    pub leader_status: watch::Sender<LeaderStatus>,
    pub view: watch::Sender<Option<S::View>>,
    /// The master that accepted the framework's subscription.
    pub master: watch::Sender<Option<wire::MasterInfo>>,
    /// The framework ID, sent again at each subscription.
    pub framework_id: watch::Sender<Option<String>>,
    /// This process's copy of the teams.
    pub directory: watch::Sender<Arc<Directory>>,
    /// The state machine's command queue, during a leader term.
    pub command_sender: watch::Sender<Option<mpsc::Sender<QueuedCommand<S>>>>,
    pub events: Arc<EventBuffer<S::Event>>,
    /// Asks this process to step down as leader.
    pub resign: Notify,
    /// Set when the process is shutting down.
    pub stop: watch::Sender<bool>,
    /// Set when the scheduler thread has exited.
    pub stopped: watch::Sender<bool>,
}

impl<S: Scheduler> SharedState<S> {
    pub fn new(url: &str) -> SharedState<S> {
        SharedState {
            own_record: LeaderRecord::new(url),
            leader_status: watch::Sender::default(),
            view: watch::Sender::new(None),
            master: watch::Sender::new(None),
            framework_id: watch::Sender::new(None),
            directory: watch::Sender::default(),
            command_sender: watch::Sender::new(None),
            events: Arc::new(EventBuffer::new()),
            resign: Notify::new(),
            stop: watch::Sender::new(false),
            stopped: watch::Sender::new(false),
        }
    }

    /// Starts serving a leader term and returns its command queue.
    pub fn begin_term(&self, token: u64) -> mpsc::Receiver<QueuedCommand<S>> {
        let (sender, receiver) = mpsc::channel(COMMAND_QUEUE_CAPACITY);
        self.events.set_term(Some(token));
        self.command_sender.send_replace(Some(sender));
        self.leader_status.send_modify(|it| it.is_serving = true);
        receiver
    }

    /// Stops serving the leader term. The last view stays readable.
    pub fn end_term(&self) {
        self.leader_status.send_modify(|it| it.is_serving = false);
        self.command_sender.send_replace(None);
        self.events.set_term(None);
    }

    pub async fn wait_for_stop(&self) {
        // Cannot fail, since `self` owns the sender.
        let _ = self.stop.subscribe().wait_for(|it| *it).await;
    }
}

/// Why a command got no reply.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// This process was not the leader, or lost leadership before the reply was known. The command
    /// was either applied or never will be.
    #[error("the leader changed before the result of the request was known")]
    LeadershipLost,
    /// The command's writes exceed a storage limit, and none of it was applied.
    #[error(transparent)]
    StorageLimit(#[from] StorageLimitError),
}

impl CommandError {
    /// Returns the HTTP status code for this error.
    pub fn status(&self) -> StatusCode {
        match self {
            CommandError::LeadershipLost => StatusCode::SERVICE_UNAVAILABLE,
            CommandError::StorageLimit(StorageLimitError::QuotaExceeded { .. }) => {
                StatusCode::INSUFFICIENT_STORAGE
            }
            CommandError::StorageLimit(_) => StatusCode::BAD_REQUEST,
        }
    }
}

/// A handle to the scheduler in this process, whether it is leader or follower. Cheap to clone.
pub struct SchedulerHandle<S: Scheduler>(Arc<SharedState<S>>);

impl<S: Scheduler> Clone for SchedulerHandle<S> {
    fn clone(&self) -> SchedulerHandle<S> {
        SchedulerHandle(self.0.clone())
    }
}

impl<S: Scheduler> fmt::Debug for SchedulerHandle<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SchedulerHandle")
            .field(&self.leader_location())
            .finish()
    }
}

impl<S: Scheduler> SchedulerHandle<S> {
    pub(crate) fn new(shared: Arc<SharedState<S>>) -> SchedulerHandle<S> {
        SchedulerHandle(shared)
    }

    /// Returns where the leader is.
    pub fn leader_location(&self) -> LeaderLocation {
        self.0.leader_status.borrow().leader_location()
    }

    /// Waits until there is a leader. Returns [`LeaderLocation::NoLeader`] if there is none within
    /// `timeout`.
    pub async fn wait_for_leader(&self, timeout: Duration) -> LeaderLocation {
        let mut status = self.0.leader_status.subscribe();
        let leader_known = status.wait_for(|it| it.leader_location() != LeaderLocation::NoLeader);
        match tokio::time::timeout(timeout, leader_known).await {
            Ok(Ok(status)) => status.leader_location(),
            _ => LeaderLocation::NoLeader,
        }
    }

    /// Waits until the leader differs from `location`, which includes there being none.
    pub async fn wait_for_leader_change(&self, location: &LeaderLocation) {
        let mut status = self.0.leader_status.subscribe();
        // Cannot fail, since `self` owns the sender.
        let _ = status
            .wait_for(|it| it.leader_location() != *location)
            .await;
    }

    /// Returns the leader record that this process writes when it is elected.
    pub(crate) fn own_record(&self) -> &LeaderRecord {
        &self.0.own_record
    }

    /// Returns the leader's URL, whether the leader is this process or another.
    pub fn leader_url(&self) -> Option<String> {
        match self.leader_location() {
            LeaderLocation::Local => Some(self.0.own_record.url.clone()),
            LeaderLocation::Remote(leader) => Some(leader.url),
            LeaderLocation::NoLeader => None,
        }
    }

    /// Returns the latest view of the stored and in-memory state, without blocking. It is `None`
    /// before this process's first leader term, and stale after a term has ended.
    pub fn view(&self) -> Option<S::View> {
        self.0.view.borrow().clone()
    }

    /// Returns a receiver that is notified whenever the view changes.
    pub fn watch_view(&self) -> watch::Receiver<Option<S::View>> {
        self.0.view.subscribe()
    }

    /// Notifies the receivers of [`SchedulerHandle::watch_view`] although the view is unchanged,
    /// because something that they show with it has changed.
    pub fn notify_view_readers(&self) {
        self.0.view.send_modify(|_| {});
    }

    /// Returns the master that the framework is, or was last, subscribed to.
    pub fn master(&self) -> Option<wire::MasterInfo> {
        self.0.master.borrow().clone()
    }

    /// Returns a receiver of the framework ID, which is notified at each subscription.
    pub(crate) fn watch_framework_id(&self) -> watch::Receiver<Option<String>> {
        self.0.framework_id.subscribe()
    }

    /// Gives the state machine a new copy of the teams, before its next step.
    pub(crate) fn set_directory(&self, directory: Arc<Directory>) {
        self.0.directory.send_replace(directory);
    }

    /// Subscribes to new events or, given `after`, to all buffered events after that ID. Returns
    /// `None` if this process is not the leader.
    pub fn subscribe_events(&self, after: Option<EventId>) -> Option<EventSubscriber<S::Event>> {
        EventSubscriber::new(&self.0.events, after)
    }

    /// Steps down immediately, without losing data. Another process takes over, or this one is
    /// reelected if there is no other.
    pub fn resign(&self) {
        // `notify_waiters` stores no permit, so calling this on a follower does not end a later
        // term.
        self.0.resign.notify_waiters();
    }
}

impl<S: SendScheduler> SchedulerHandle<S> {
    /// Submits a command to the state machine and returns the reply once its writes are durable.
    ///
    /// # Errors
    /// This process is not the leader or lost leadership, or the writes exceed a storage limit.
    pub async fn execute(&self, command: S::Command) -> Result<S::Reply, CommandError> {
        self.execute_as(None, command).await
    }

    /// Like [`SchedulerHandle::execute`], and names `principal` in the events that the command adds
    /// to the cluster's history.
    ///
    /// # Errors
    /// As for [`SchedulerHandle::execute`].
    pub async fn execute_as(
        &self,
        principal: Option<String>,
        command: S::Command,
    ) -> Result<S::Reply, CommandError> {
        let command_sender = self.0.command_sender.borrow().clone();
        let (reply_sender, receiver) = oneshot::channel();
        command_sender
            .ok_or(CommandError::LeadershipLost)?
            .send((command, principal, reply_sender))
            .await
            .map_err(|_| CommandError::LeadershipLost)?;
        Ok(receiver.await.map_err(|_| CommandError::LeadershipLost)??)
    }

    /// Stops the scheduler in this process, resigning first if it is the leader. Tasks keep
    /// running.
    pub async fn stop(&self) {
        self.0.stop.send_replace(true);
        let mut stopped = self.0.stopped.subscribe();
        let _ = stopped.wait_for(|it| *it).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leader_with_the_newest_token_wins() {
        let leader = LeaderRecord::new("there");
        let remote = LeaderLocation::Remote(leader.clone());
        for (other, own_token, is_serving, location) in [
            (None, None, false, LeaderLocation::NoLeader),
            (Some(3), None, false, remote.clone()),
            (Some(3), Some(5), true, LeaderLocation::Local),
            (Some(3), Some(5), false, LeaderLocation::NoLeader),
            (Some(7), Some(5), true, remote.clone()),
            (Some(7), Some(5), false, remote),
            (None, Some(5), true, LeaderLocation::Local),
        ] {
            let status = LeaderStatus {
                other_leader: other.map(|it| (it, leader.clone())),
                own_token,
                is_serving,
            };
            assert_eq!(status.leader_location(), location, "{status:?}");
        }
    }
}
