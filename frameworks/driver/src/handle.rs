//! What doors see of a scheduler: who leads, what there is, and the way to ask for more.

use crate::{
    Service,
    leader_record::Leader,
    event_buffer::{Board, Follower, Id},
    counters::{Counts, Tally},
};
use http::StatusCode;
use std::{fmt, sync::Arc, time::Duration};
use tepui_driver_machine::{Scheduler, Unfit, wire};
use tokio::sync::{Notify, mpsc, oneshot, watch};

/// Asks that may wait for the machine; more wait at their doors.
const ASKS: usize = 256;

/// An ask and where its reply goes.
pub(crate) type Question<S> = (
    <S as Scheduler>::Ask,
    oneshot::Sender<Result<<S as Scheduler>::Reply, Unfit>>,
);

/// Who leads, as this process sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Place {
    /// This process, and its machine answers.
    Here,
    /// Another one.
    There(Leader),
    /// Nobody who would answer, at the moment.
    Nowhere,
}

/// What this process knows of the leadership.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Standing {
    /// Another process that leads, or has led: its token and its row.
    pub other: Option<(u64, Leader)>,
    /// The last token that this process was elected with.
    pub own: Option<u64>,
    /// Its machine answers.
    pub serves: bool,
}

impl Standing {
    pub fn place(&self) -> Place {
        match &self.other {
            // What is seen of the others comes later than one's own election.
            Some((token, leader)) if self.own.is_none_or(|own| own < *token) => {
                Place::There(leader.clone())
            }
            _ if self.serves => Place::Here,
            _ => Place::Nowhere,
        }
    }
}

/// What the leadership's thread shares with the doors.
#[derive(Debug)]
pub(crate) struct Shared<S: Scheduler> {
    /// What this process writes into the leader's row.
    pub own: Leader,
    pub standing: watch::Sender<Standing>,
    pub view: watch::Sender<Option<S::View>>,
    /// The master that has taken the framework in.
    pub master: watch::Sender<Option<wire::MasterInfo>>,
    pub tally: Tally,
    /// The way to the machine, while there is one.
    pub inbox: watch::Sender<Option<mpsc::Sender<Question<S>>>>,
    pub notes: Arc<Board<S::Note>>,
    /// This process is to make way for another one.
    pub resign: Notify,
    /// This process ends.
    pub stop: watch::Sender<bool>,
    /// The leadership's thread has ended.
    pub stopped: watch::Sender<bool>,
}

impl<S: Scheduler> Shared<S> {
    pub fn new(url: &str) -> Shared<S> {
        Shared {
            own: Leader::new(url),
            standing: watch::Sender::default(),
            view: watch::Sender::new(None),
            master: watch::Sender::new(None),
            tally: Tally::default(),
            inbox: watch::Sender::new(None),
            notes: Arc::new(Board::new()),
            resign: Notify::new(),
            stop: watch::Sender::new(false),
            stopped: watch::Sender::new(false),
        }
    }

    /// The machine of this leadership answers from now on.
    pub fn begin(&self, token: u64) -> mpsc::Receiver<Question<S>> {
        let (sender, inbox) = mpsc::channel(ASKS);
        self.notes.turn(Some(token));
        self.inbox.send_replace(Some(sender));
        self.standing.send_modify(|it| it.serves = true);
        inbox
    }

    /// It does not any more. What readers saw last stays.
    pub fn end(&self) {
        self.standing.send_modify(|it| it.serves = false);
        self.inbox.send_replace(None);
        self.notes.turn(None);
    }

    pub async fn told_to_stop(&self) {
        // The sender lives as long as this.
        let _ = self.stop.subscribe().wait_for(|it| *it).await;
    }
}

/// Why an ask has no reply.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unanswered {
    /// The leadership ended, or there was none, before the reply was known. What was asked for was done, or
    /// will never be.
    #[error("the leadership changed before the answer was known")]
    Lost,
    /// It cannot be stored, and nothing of it was done.
    #[error(transparent)]
    Unfit(#[from] Unfit),
}

impl Unanswered {
    /// What clients are told in one number.
    pub fn status(&self) -> StatusCode {
        match self {
            Unanswered::Lost => StatusCode::SERVICE_UNAVAILABLE,
            Unanswered::Unfit(Unfit::Full { .. }) => StatusCode::INSUFFICIENT_STORAGE,
            Unanswered::Unfit(_) => StatusCode::BAD_REQUEST,
        }
    }
}

/// A scheduler that runs in this process, or takes part in its elections. Cheap to clone.
pub struct Handle<S: Scheduler>(Arc<Shared<S>>);

impl<S: Scheduler> Clone for Handle<S> {
    fn clone(&self) -> Handle<S> {
        Handle(self.0.clone())
    }
}

impl<S: Scheduler> fmt::Debug for Handle<S> {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.debug_tuple("Handle").field(&self.place()).finish()
    }
}

impl<S: Scheduler> Handle<S> {
    pub(crate) fn new(shared: Arc<Shared<S>>) -> Handle<S> {
        Handle(shared)
    }

    /// Who leads.
    pub fn place(&self) -> Place {
        self.0.standing.borrow().place()
    }

    /// Who leads, when somebody does; [`Place::Nowhere`] when nobody does for so long.
    pub async fn find(&self, patience: Duration) -> Place {
        let mut standing = self.0.standing.subscribe();
        let known = standing.wait_for(|it| it.place() != Place::Nowhere);
        match tokio::time::timeout(patience, known).await {
            Ok(Ok(standing)) => standing.place(),
            _ => Place::Nowhere,
        }
    }

    /// Waits until somebody else leads than `place` says, or nobody.
    pub async fn changed(&self, place: &Place) {
        let mut standing = self.0.standing.subscribe();
        // The sender lives as long as this.
        let _ = standing.wait_for(|it| it.place() != *place).await;
    }

    /// This process, as the others know it when it leads.
    pub(crate) fn own(&self) -> &Leader {
        &self.0.own
    }

    /// The URL of the leader, be it this process or another one.
    pub fn leader(&self) -> Option<String> {
        match self.place() {
            Place::Here => Some(self.0.own.url.clone()),
            Place::There(leader) => Some(leader.url),
            Place::Nowhere => None,
        }
    }

    /// What is stored, and what the machine knows beside it; `None` before the first leadership of this
    /// process. After a leadership it shows how things were. Waits for nobody.
    pub fn view(&self) -> Option<S::View> {
        self.0.view.borrow().clone()
    }

    /// The same, for who wants to know when it changes.
    pub fn views(&self) -> watch::Receiver<Option<S::View>> {
        self.0.view.subscribe()
    }

    /// The master that the framework is subscribed at, or was last.
    pub fn master(&self) -> Option<wire::MasterInfo> {
        self.0.master.borrow().clone()
    }

    /// What was done since the process was started.
    pub fn counts(&self) -> Counts {
        self.0.tally.read()
    }

    /// What happens from now on, or everything that is known after the note named; `None` when this
    /// process does not lead.
    pub fn notes(&self, after: Option<Id>) -> Option<Follower<S::Note>> {
        Follower::new(&self.0.notes, after)
    }

    /// Makes way for another process, or for itself when there is none: at once, with nothing lost.
    pub fn resign(&self) {
        // Who does not lead any more must not remember it for the next time.
        self.0.resign.notify_waiters();
    }
}

impl<S: Service> Handle<S> {
    /// Asks the machine, and waits until what it decides is stored.
    ///
    /// # Errors
    /// This process does not lead, or has ceased to; or it cannot be stored.
    pub async fn ask(&self, ask: S::Ask) -> Result<S::Reply, Unanswered> {
        let inbox = self.0.inbox.borrow().clone();
        let (reply, answer) = oneshot::channel();
        inbox
            .ok_or(Unanswered::Lost)?
            .send((ask, reply))
            .await
            .map_err(|_| Unanswered::Lost)?;
        Ok(answer.await.map_err(|_| Unanswered::Lost)??)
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
    fn the_newest_leader_counts() {
        let leader = Leader::new("there");
        let there = Place::There(leader.clone());
        for (other, own, serves, place) in [
            (None, None, false, Place::Nowhere),
            (Some(3), None, false, there.clone()),
            (Some(3), Some(5), true, Place::Here),
            (Some(3), Some(5), false, Place::Nowhere),
            (Some(7), Some(5), true, there.clone()),
            (Some(7), Some(5), false, there),
            (None, Some(5), true, Place::Here),
        ] {
            let standing = Standing {
                other: other.map(|it| (it, leader.clone())),
                own,
                serves,
            };
            assert_eq!(standing.place(), place, "{standing:?}");
        }
    }
}
