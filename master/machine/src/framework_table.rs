//! Subscriptions: which framework is connected how, and what is due for it. What is
//! known of a framework across terms is a row of the cluster state.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tepui_model::event::Event;
use tepui_model::id::FrameworkId;
use tepui_model::offer::FrameworkFormat;
use tepui_model::time::{ClusterTime, Instant};

use crate::input::{ConnectionId, StreamRef, Transport};
use crate::ack_latency::Lag;
use crate::output::{Destination, Message, Needs, Outgoing};
use crate::reconcile::Reconciling;
use crate::framework_metrics::Tally;
use crate::timers::Timers;

/// Between two looks at all tasks of a framework.
const ADDED_UP: Duration = Duration::from_secs(1);

/// One open subscription.
#[derive(Clone, Debug)]
pub(crate) struct Session {
    pub(crate) connection: ConnectionId,
    pub(crate) stream_id: Arc<str>,
    pub(crate) transport: Transport,
    pub(crate) format: FrameworkFormat,
    /// The framework's; set when the session opens.
    pub(crate) tally: Arc<Tally>,
    /// Between what it is told and what it says.
    pub(crate) lag: Lag,
}

impl Session {
    /// An event on its way to the subscription, counted.
    pub(crate) fn event(&self, event: Arc<Event>, needs: Needs) -> Outgoing {
        self.tally.event(&event);
        Outgoing {
            to: Destination::Scheduler(self.connection),
            message: Message::Event {
                event,
                format: self.format,
            },
            needs,
        }
    }
}

/// All open subscriptions and the clocks of frameworks.
#[derive(Debug)]
pub(crate) struct Frameworks {
    sessions: BTreeMap<FrameworkId, Session>,
    by_connection: BTreeMap<ConnectionId, FrameworkId>,
    // Of those that were connected in this term.
    tallies: BTreeMap<FrameworkId, Arc<Tally>>,
    // Of connected frameworks that asked.
    reconciling: BTreeMap<FrameworkId, Reconciling>,
    // Bytes of descriptions of tasks that have ended and are not acknowledged, and when they were added up.
    unacknowledged: BTreeMap<FrameworkId, (Instant, usize)>,
    heartbeats: Timers<FrameworkId>,
    // Of disconnected frameworks: when `failover_timeout` is over.
    failovers: Timers<FrameworkId>,
    // Those that are being removed, bit by bit.
    leaving: Timers<FrameworkId>,
    // Of those that have no task: since when they are away.
    idle: Timers<FrameworkId, ClusterTime>,
}

impl Frameworks {
    pub(crate) fn new() -> Frameworks {
        Frameworks {
            sessions: BTreeMap::new(),
            by_connection: BTreeMap::new(),
            tallies: BTreeMap::new(),
            reconciling: BTreeMap::new(),
            unacknowledged: BTreeMap::new(),
            heartbeats: Timers::new(),
            failovers: Timers::new(),
            leaving: Timers::new(),
            idle: Timers::new(),
        }
    }

    pub(crate) fn session(&self, framework_id: &FrameworkId) -> Option<&Session> {
        self.sessions.get(framework_id)
    }

    pub(crate) fn is_connected(&self, framework_id: &FrameworkId) -> bool {
        self.sessions.contains_key(framework_id)
    }

    pub(crate) fn of_connection(&self, connection: ConnectionId) -> Option<&FrameworkId> {
        self.by_connection.get(&connection)
    }

    /// The lag of its subscription.
    pub(crate) fn lag(&mut self, framework_id: &FrameworkId) -> Option<&mut Lag> {
        self.sessions.get_mut(framework_id).map(|it| &mut it.lag)
    }

    /// Whether it has other things to do than to wait for the next word.
    pub(crate) fn is_behind(&self, framework_id: &str, now: Instant) -> bool {
        let session = self.sessions.get(framework_id);
        session.is_some_and(|it| it.lag.is_behind(now))
    }

    /// Every connected framework, in order of its id.
    pub(crate) fn connected(&self) -> impl Iterator<Item = &FrameworkId> {
        self.sessions.keys()
    }

    /// Opens a subscription and stops the failover clock; the one before, if any, is
    /// returned: its connection is to be closed.
    pub(crate) fn open(
        &mut self,
        framework_id: &FrameworkId,
        mut session: Session,
        now: Instant,
        heartbeat_interval: Duration,
    ) -> Option<Session> {
        let tally = self.tallies.entry(framework_id.clone()).or_default();
        session.tally = tally.clone();
        self.failovers.clear(framework_id);
        self.idle.clear(framework_id);
        self.heartbeats
            .set(framework_id.clone(), now + heartbeat_interval);
        self.by_connection
            .insert(session.connection, framework_id.clone());
        self.reconciling.remove(framework_id);
        let before = self.sessions.insert(framework_id.clone(), session);
        if let Some(before) = &before {
            self.by_connection.remove(&before.connection);
        }
        before
    }

    /// Changes what the framework understands (UPDATE_FRAMEWORK).
    pub(crate) fn set_format(&mut self, framework_id: &FrameworkId, format: FrameworkFormat) {
        if let Some(session) = self.sessions.get_mut(framework_id) {
            session.format = format;
        }
    }

    /// Closes the subscription.
    pub(crate) fn close(&mut self, framework_id: &FrameworkId) -> Option<Session> {
        let session = self.sessions.remove(framework_id)?;
        self.by_connection.remove(&session.connection);
        self.heartbeats.clear(framework_id);
        self.reconciling.remove(framework_id);
        Some(session)
    }

    /// The same of all that have asked.
    pub(crate) fn all_reconciling(&self) -> impl Iterator<Item = &Reconciling> {
        self.reconciling.values()
    }

    /// What the subscription is still to be told because it asked; `None` when there is none.
    pub(crate) fn reconciling(&mut self, framework_id: &FrameworkId) -> Option<&mut Reconciling> {
        let connected = self.sessions.contains_key(framework_id);
        connected.then(|| self.reconciling.entry(framework_id.clone()).or_default())
    }

    /// What is counted of the framework, once it was connected in this term.
    pub(crate) fn tally(&self, framework_id: &FrameworkId) -> Option<&Arc<Tally>> {
        self.tallies.get(framework_id)
    }

    /// Goes on counting where a machine before this one stopped.
    pub(crate) fn set_tally(&mut self, framework_id: FrameworkId, tally: Arc<Tally>) {
        self.tallies.insert(framework_id, tally);
    }

    /// Forgets the framework's clocks and counts too.
    pub(crate) fn forget(&mut self, framework_id: &FrameworkId) {
        self.tallies.remove(framework_id);
        self.unacknowledged.remove(framework_id);
        self.failovers.clear(framework_id);
        self.idle.clear(framework_id);
        self.heartbeats.clear(framework_id);
        self.leaving.clear(framework_id);
    }

    pub(crate) fn set_failover(&mut self, framework_id: &FrameworkId, at: Instant) {
        self.failovers.set(framework_id.clone(), at);
    }

    /// Frameworks that may still come back.
    pub(crate) fn away(&self) -> impl Iterator<Item = &FrameworkId> {
        self.failovers.keys()
    }

    /// A framework whose failover time-out is over.
    pub(crate) fn pop_failover(&mut self, now: Instant) -> Option<FrameworkId> {
        self.failovers.pop_due(now)
    }

    /// What was found last; see [`Frameworks::set_unacknowledged`].
    pub(crate) fn unacknowledged(&self, framework_id: &FrameworkId) -> usize {
        self.unacknowledged.get(framework_id).map_or(0, |it| it.1)
    }

    /// A task with a description of so many bytes is no more.
    pub(crate) fn is_acknowledged(&mut self, framework_id: &FrameworkId, bytes: usize) {
        if let Some((_, sum)) = self.unacknowledged.get_mut(framework_id) {
            *sum = sum.saturating_sub(bytes);
        }
    }

    /// Whether it is time to add them up again.
    pub(crate) fn is_unacknowledged_due(&self, framework_id: &FrameworkId, now: Instant) -> bool {
        let last = self.unacknowledged.get(framework_id);
        last.is_none_or(|(at, _)| *at + ADDED_UP <= now)
    }

    pub(crate) fn set_unacknowledged(
        &mut self,
        framework_id: &FrameworkId,
        now: Instant,
        bytes: usize,
    ) {
        self.unacknowledged
            .insert(framework_id.clone(), (now, bytes));
    }

    /// The framework goes, and comes back no more; its tasks follow step by step, the next ones then.
    pub(crate) fn leave(&mut self, framework_id: &FrameworkId, next: Instant) {
        self.forget(framework_id);
        self.leaving.set(framework_id.clone(), next);
    }

    pub(crate) fn is_leaving(&self, framework_id: &FrameworkId) -> bool {
        self.leaving.get(framework_id).is_some()
    }

    /// One of those whose next tasks are due.
    pub(crate) fn due_leaving(&self, now: Instant) -> Option<&FrameworkId> {
        self.leaving
            .first()
            .filter(|(at, _)| *at <= now)
            .map(|(_, id)| id)
    }

    /// The framework is away and has no task.
    pub(crate) fn set_idle(&mut self, framework_id: &FrameworkId, since: ClusterTime) {
        self.idle.set(framework_id.clone(), since);
    }

    /// The one that has been away for longest, of more than `kept` without tasks.
    pub(crate) fn pop_idle_beyond(&mut self, kept: usize) -> Option<FrameworkId> {
        match self.idle.len() > kept {
            true => self.idle.pop(),
            false => None,
        }
    }

    /// A framework whose HEARTBEAT is due; the next one is set.
    pub(crate) fn pop_heartbeat(
        &mut self,
        now: Instant,
        interval: Duration,
    ) -> Option<FrameworkId> {
        let framework_id = self.heartbeats.pop_due(now)?;
        // Counted from now: after a stall one heartbeat is enough.
        self.heartbeats.set(framework_id.clone(), now + interval);
        Some(framework_id)
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        let all = [&self.heartbeats, &self.failovers, &self.leaving];
        all.into_iter().filter_map(Timers::next).min()
    }

    /// Section 2.1 item 9, the last three checks: does the call ride on the current
    /// subscription?
    pub(crate) fn check_stream(&self, session: &Session, stream: &StreamRef) -> Result<(), String> {
        match stream {
            StreamRef::Header(None) => Err(
                "'Mesos-Stream-Id' header is missing: send the one that came with the answer to SUBSCRIBE"
                    .to_owned(),
            ),
            StreamRef::Header(Some(id)) if *id != session.stream_id => Err(format!(
                "'Mesos-Stream-Id' '{id}' is not that of the framework's current subscription"
            )),
            StreamRef::Connection(connection) if *connection != session.connection => {
                Err("the framework subscribed again on another stream".to_owned())
            }
            StreamRef::Header(Some(_)) | StreamRef::Connection(_) => Ok(()),
        }
    }

    pub(crate) fn check_invariants(&self) {
        self.heartbeats.check_invariants();
        self.failovers.check_invariants();
        self.idle.check_invariants();
        self.leaving.check_invariants();
        for framework_id in self.leaving.keys() {
            assert!(
                !self.is_connected(framework_id),
                "{framework_id} is connected and being removed"
            );
        }
        for framework_id in self.idle.keys() {
            assert!(
                !self.is_connected(framework_id),
                "{framework_id} is connected and counts as away"
            );
        }
        assert_eq!(
            self.sessions.len(),
            self.by_connection.len(),
            "frameworks: indexes differ"
        );
        for framework_id in self.reconciling.keys() {
            assert!(
                self.is_connected(framework_id),
                "{framework_id} asked and is gone"
            );
        }
        for (framework_id, session) in &self.sessions {
            assert_eq!(
                self.by_connection.get(&session.connection),
                Some(framework_id)
            );
            assert!(
                self.heartbeats.get(framework_id).is_some(),
                "{framework_id} has no heartbeat"
            );
            assert!(
                self.failovers.get(framework_id).is_none(),
                "{framework_id} is connected and about to be removed"
            );
        }
        let timed: BTreeSet<_> = self.sessions.keys().collect();
        assert_eq!(timed.len(), self.sessions.len());
    }
}
