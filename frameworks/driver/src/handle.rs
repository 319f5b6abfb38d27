//! What doors see of a scheduler: who leads, what there is, and the way to ask for more.

use crate::{
    SendScheduler,
    counters::{CounterSnapshot, RuntimeCounters},
    event_buffer::{EventBuffer, EventId, EventSubscriber},
    leader_record::LeaderRecord,
};
use http::StatusCode;
use std::{fmt, sync::Arc, time::Duration};
use tepui_driver_machine::{Scheduler, StorageLimitError, wire};
use tokio::sync::{Notify, mpsc, oneshot, watch};

/// Asks that may wait for the machine; more wait at their doors.
const COMMAND_QUEUE_CAPACITY: usize = 256;

/// An ask and where its reply goes.
pub(crate) type QueuedCommand<S> = (
    <S as Scheduler>::Command,
    oneshot::Sender<Result<<S as Scheduler>::Reply, StorageLimitError>>,
);

/// Who leads, as this process sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeaderLocation {
    /// This process, and its machine answers.
    Local,
    /// Another one.
    Remote(LeaderRecord),
    /// Nobody who would answer, at the moment.
    NoLeader,
}

/// What this process knows of the leadership.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LeaderStatus {
    /// Another process that leads, or has led: its token and its row.
    pub other_leader: Option<(u64, LeaderRecord)>,
    /// The last token that this process was elected with.
    pub own_token: Option<u64>,
    /// Its machine answers.
    pub is_serving: bool,
}

impl LeaderStatus {
    pub fn leader_location(&self) -> LeaderLocation {
        match &self.other_leader {
            // What is seen of the others comes later than one's own election.
            Some((token, leader)) if self.own_token.is_none_or(|own_token| own_token < *token) => {
                LeaderLocation::Remote(leader.clone())
            }
            _ if self.is_serving => LeaderLocation::Local,
            _ => LeaderLocation::NoLeader,
        }
    }
}

/// What the leadership's thread shares with the doors.
#[derive(Debug)]
pub(crate) struct SharedState<S: Scheduler> {
    /// What this process writes into the leader's row.
    pub own_record: LeaderRecord,
    pub leader_status: watch::Sender<LeaderStatus>,
    pub view: watch::Sender<Option<S::View>>,
    /// The master that has taken the framework in.
    pub master: watch::Sender<Option<wire::MasterInfo>>,
    pub counters: RuntimeCounters,
    /// The way to the machine, while there is one.
    pub command_sender: watch::Sender<Option<mpsc::Sender<QueuedCommand<S>>>>,
    pub events: Arc<EventBuffer<S::Event>>,
    /// This process is to make way for another one.
    pub resign: Notify,
    /// This process ends.
    pub stop: watch::Sender<bool>,
    /// The leadership's thread has ended.
    pub stopped: watch::Sender<bool>,
}

impl<S: Scheduler> SharedState<S> {
    pub fn new(url: &str) -> SharedState<S> {
        SharedState {
            own_record: LeaderRecord::new(url),
            leader_status: watch::Sender::default(),
            view: watch::Sender::new(None),
            master: watch::Sender::new(None),
            counters: RuntimeCounters::default(),
            command_sender: watch::Sender::new(None),
            events: Arc::new(EventBuffer::new()),
            resign: Notify::new(),
            stop: watch::Sender::new(false),
            stopped: watch::Sender::new(false),
        }
    }

    /// The machine of this leadership answers from now on.
    pub fn begin_term(&self, token: u64) -> mpsc::Receiver<QueuedCommand<S>> {
        let (sender, receiver) = mpsc::channel(COMMAND_QUEUE_CAPACITY);
        self.events.set_term(Some(token));
        self.command_sender.send_replace(Some(sender));
        self.leader_status.send_modify(|it| it.is_serving = true);
        receiver
    }

    /// It does not any more. What readers saw last stays.
    pub fn end_term(&self) {
        self.leader_status.send_modify(|it| it.is_serving = false);
        self.command_sender.send_replace(None);
        self.events.set_term(None);
    }

    pub async fn wait_for_stop(&self) {
        // The sender lives as long as this.
        let _ = self.stop.subscribe().wait_for(|it| *it).await;
    }
}

/// Why an ask has no reply.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// The leadership ended, or there was none, before the reply was known. What was asked for was done, or
    /// will never be.
    #[error("the leader changed before the result of the request was known")]
    LeadershipLost,
    /// It cannot be stored, and nothing of it was done.
    #[error(transparent)]
    StorageLimit(#[from] StorageLimitError),
}

impl CommandError {
    /// What clients are told in one number.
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

/// A scheduler that runs in this process, or takes part in its elections. Cheap to clone.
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

    /// Who leads.
    pub fn leader_location(&self) -> LeaderLocation {
        self.0.leader_status.borrow().leader_location()
    }

    /// Who leads, when somebody does; [`Place::Nowhere`] when nobody does for so long.
    pub async fn wait_for_leader(&self, timeout: Duration) -> LeaderLocation {
        let mut status = self.0.leader_status.subscribe();
        let leader_known = status.wait_for(|it| it.leader_location() != LeaderLocation::NoLeader);
        match tokio::time::timeout(timeout, leader_known).await {
            Ok(Ok(status)) => status.leader_location(),
            _ => LeaderLocation::NoLeader,
        }
    }

    /// Waits until somebody else leads than `place` says, or nobody.
    pub async fn wait_for_leader_change(&self, location: &LeaderLocation) {
        let mut status = self.0.leader_status.subscribe();
        // The sender lives as long as this.
        let _ = status
            .wait_for(|it| it.leader_location() != *location)
            .await;
    }

    /// This process, as the others know it when it leads.
    pub(crate) fn own_record(&self) -> &LeaderRecord {
        &self.0.own_record
    }

    /// The URL of the leader, be it this process or another one.
    pub fn leader_url(&self) -> Option<String> {
        match self.leader_location() {
            LeaderLocation::Local => Some(self.0.own_record.url.clone()),
            LeaderLocation::Remote(leader) => Some(leader.url),
            LeaderLocation::NoLeader => None,
        }
    }

    /// What is stored, and what the machine knows beside it; `None` before the first leadership of this
    /// process. After a leadership it shows how things were. Waits for nobody.
    pub fn view(&self) -> Option<S::View> {
        self.0.view.borrow().clone()
    }

    /// The same, for who wants to know when it changes.
    pub fn watch_view(&self) -> watch::Receiver<Option<S::View>> {
        self.0.view.subscribe()
    }

    /// The master that the framework is subscribed at, or was last.
    pub fn master(&self) -> Option<wire::MasterInfo> {
        self.0.master.borrow().clone()
    }

    /// What was done since the process was started.
    pub fn counters(&self) -> CounterSnapshot {
        self.0.counters.read()
    }

    /// What happens from now on, or everything that is known after the note named; `None` when this
    /// process does not lead.
    pub fn subscribe_events(&self, after: Option<EventId>) -> Option<EventSubscriber<S::Event>> {
        EventSubscriber::new(&self.0.events, after)
    }

    /// Makes way for another process, or for itself when there is none: at once, with nothing lost.
    pub fn resign(&self) {
        // Who does not lead any more must not remember it for the next time.
        self.0.resign.notify_waiters();
    }
}

impl<S: SendScheduler> SchedulerHandle<S> {
    /// Asks the machine, and waits until what it decides is stored.
    ///
    /// # Errors
    /// This process does not lead, or has ceased to; or it cannot be stored.
    pub async fn execute(&self, command: S::Command) -> Result<S::Reply, CommandError> {
        let command_sender = self.0.command_sender.borrow().clone();
        let (reply_sender, receiver) = oneshot::channel();
        command_sender
            .ok_or(CommandError::LeadershipLost)?
            .send((command, reply_sender))
            .await
            .map_err(|_| CommandError::LeadershipLost)?;
        Ok(receiver.await.map_err(|_| CommandError::LeadershipLost)??)
    }

    /// Ends this process' part: a leader resigns first. The tasks run on.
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
