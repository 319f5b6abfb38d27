//! Subscriptions: which framework is connected how, and what is due for it. What is
//! known of a framework across terms is a row of the cluster state.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tepui_model::event::Event;
use tepui_model::id::FrameworkId;
use tepui_model::offer::FrameworkFormat;
use tepui_model::time::{ClusterTime, Instant};

use crate::ack_latency::AckLatency;
use crate::framework_metrics::FrameworkMetrics;
use crate::input::{ConnectionId, SchedulerTransport, StreamRef};
use crate::output::{Destination, MessageBody, OutboxMessage, SendCondition};
use crate::reconcile::PendingReconciliation;
use crate::timers::Timers;

/// Between two looks at all tasks of a framework.
const UNACKNOWLEDGED_RECOUNT_INTERVAL: Duration = Duration::from_secs(1);

/// One open subscription.
#[derive(Clone, Debug)]
pub(crate) struct FrameworkSession {
    pub(crate) connection: ConnectionId,
    pub(crate) stream_id: Arc<str>,
    pub(crate) transport: SchedulerTransport,
    pub(crate) format: FrameworkFormat,
    /// The framework's; set when the session opens.
    pub(crate) metrics: Arc<FrameworkMetrics>,
    /// Between what it is told and what it says.
    pub(crate) ack_latency: AckLatency,
}

impl FrameworkSession {
    /// An event on its way to the subscription, counted.
    pub(crate) fn outgoing_event(
        &self,
        event: Arc<Event>,
        condition: SendCondition,
    ) -> OutboxMessage {
        self.metrics.record_event(&event);
        OutboxMessage {
            to: Destination::Scheduler(self.connection),
            message: MessageBody::Event {
                event,
                format: self.format,
            },
            condition,
        }
    }
}

/// All open subscriptions and the clocks of frameworks.
#[derive(Debug)]
pub(crate) struct FrameworkTable {
    sessions: BTreeMap<FrameworkId, FrameworkSession>,
    by_connection: BTreeMap<ConnectionId, FrameworkId>,
    // Of those that were connected in this term.
    metrics_by_framework: BTreeMap<FrameworkId, Arc<FrameworkMetrics>>,
    // Of connected frameworks that asked.
    reconciliations: BTreeMap<FrameworkId, PendingReconciliation>,
    // Bytes of descriptions of tasks that have ended and are not acknowledged, and when they were added up.
    unacknowledged_bytes: BTreeMap<FrameworkId, (Instant, usize)>,
    heartbeat_timers: Timers<FrameworkId>,
    // Of disconnected frameworks: when `failover_timeout` is over.
    failover_timers: Timers<FrameworkId>,
    // Those that are being removed, bit by bit.
    removal_timers: Timers<FrameworkId>,
    // Of those that have no task: since when they are away.
    idle_since: Timers<FrameworkId, ClusterTime>,
}

impl FrameworkTable {
    pub(crate) fn new() -> FrameworkTable {
        FrameworkTable {
            sessions: BTreeMap::new(),
            by_connection: BTreeMap::new(),
            metrics_by_framework: BTreeMap::new(),
            reconciliations: BTreeMap::new(),
            unacknowledged_bytes: BTreeMap::new(),
            heartbeat_timers: Timers::new(),
            failover_timers: Timers::new(),
            removal_timers: Timers::new(),
            idle_since: Timers::new(),
        }
    }

    pub(crate) fn session(&self, framework_id: &FrameworkId) -> Option<&FrameworkSession> {
        self.sessions.get(framework_id)
    }

    pub(crate) fn is_connected(&self, framework_id: &FrameworkId) -> bool {
        self.sessions.contains_key(framework_id)
    }

    pub(crate) fn find_by_connection(&self, connection: ConnectionId) -> Option<&FrameworkId> {
        self.by_connection.get(&connection)
    }

    /// The lag of its subscription.
    pub(crate) fn ack_latency_mut(
        &mut self,
        framework_id: &FrameworkId,
    ) -> Option<&mut AckLatency> {
        self.sessions
            .get_mut(framework_id)
            .map(|it| &mut it.ack_latency)
    }

    /// Whether it has other things to do than to wait for the next word.
    pub(crate) fn is_lagging(&self, framework_id: &str, now: Instant) -> bool {
        let session = self.sessions.get(framework_id);
        session.is_some_and(|it| it.ack_latency.is_lagging(now))
    }

    /// Every connected framework, in order of its id.
    pub(crate) fn connected(&self) -> impl Iterator<Item = &FrameworkId> {
        self.sessions.keys()
    }

    /// Opens a subscription and stops the failover clock; the one before, if any, is
    /// returned: its connection is to be closed.
    pub(crate) fn open_session(
        &mut self,
        framework_id: &FrameworkId,
        mut session: FrameworkSession,
        now: Instant,
        heartbeat_interval: Duration,
    ) -> Option<FrameworkSession> {
        let metrics = self
            .metrics_by_framework
            .entry(framework_id.clone())
            .or_default();
        session.metrics = metrics.clone();
        self.failover_timers.clear(framework_id);
        self.idle_since.clear(framework_id);
        self.heartbeat_timers
            .set(framework_id.clone(), now + heartbeat_interval);
        self.by_connection
            .insert(session.connection, framework_id.clone());
        self.reconciliations.remove(framework_id);
        let previous = self.sessions.insert(framework_id.clone(), session);
        if let Some(previous) = &previous {
            self.by_connection.remove(&previous.connection);
        }
        previous
    }

    /// Changes what the framework understands (UPDATE_FRAMEWORK).
    pub(crate) fn set_format(&mut self, framework_id: &FrameworkId, format: FrameworkFormat) {
        if let Some(session) = self.sessions.get_mut(framework_id) {
            session.format = format;
        }
    }

    /// Closes the subscription.
    pub(crate) fn close_session(&mut self, framework_id: &FrameworkId) -> Option<FrameworkSession> {
        let session = self.sessions.remove(framework_id)?;
        self.by_connection.remove(&session.connection);
        self.heartbeat_timers.clear(framework_id);
        self.reconciliations.remove(framework_id);
        Some(session)
    }

    /// The same of all that have asked.
    pub(crate) fn reconciliations(&self) -> impl Iterator<Item = &PendingReconciliation> {
        self.reconciliations.values()
    }

    /// What the subscription is still to be told because it asked; `None` when there is none.
    pub(crate) fn reconciliation_mut(
        &mut self,
        framework_id: &FrameworkId,
    ) -> Option<&mut PendingReconciliation> {
        let connected = self.sessions.contains_key(framework_id);
        connected.then(|| {
            self.reconciliations
                .entry(framework_id.clone())
                .or_default()
        })
    }

    /// What is counted of the framework, once it was connected in this term.
    pub(crate) fn metrics(&self, framework_id: &FrameworkId) -> Option<&Arc<FrameworkMetrics>> {
        self.metrics_by_framework.get(framework_id)
    }

    /// Goes on counting where a machine before this one stopped.
    pub(crate) fn set_metrics(
        &mut self,
        framework_id: FrameworkId,
        metrics: Arc<FrameworkMetrics>,
    ) {
        self.metrics_by_framework.insert(framework_id, metrics);
    }

    /// Forgets the framework's clocks and counts too.
    pub(crate) fn remove(&mut self, framework_id: &FrameworkId) {
        self.metrics_by_framework.remove(framework_id);
        self.unacknowledged_bytes.remove(framework_id);
        self.failover_timers.clear(framework_id);
        self.idle_since.clear(framework_id);
        self.heartbeat_timers.clear(framework_id);
        self.removal_timers.clear(framework_id);
    }

    pub(crate) fn set_failover_deadline(&mut self, framework_id: &FrameworkId, at: Instant) {
        self.failover_timers.set(framework_id.clone(), at);
    }

    /// Frameworks that may still come back.
    pub(crate) fn disconnected(&self) -> impl Iterator<Item = &FrameworkId> {
        self.failover_timers.keys()
    }

    /// A framework whose failover time-out is over.
    pub(crate) fn pop_failover_timeout(&mut self, now: Instant) -> Option<FrameworkId> {
        self.failover_timers.pop_due(now)
    }

    /// What was found last; see [`Frameworks::set_unacknowledged`].
    pub(crate) fn unacknowledged_bytes(&self, framework_id: &FrameworkId) -> usize {
        self.unacknowledged_bytes
            .get(framework_id)
            .map_or(0, |it| it.1)
    }

    /// A task with a description of so many bytes is no more.
    pub(crate) fn subtract_unacknowledged_bytes(
        &mut self,
        framework_id: &FrameworkId,
        bytes: usize,
    ) {
        if let Some((_, sum)) = self.unacknowledged_bytes.get_mut(framework_id) {
            *sum = sum.saturating_sub(bytes);
        }
    }

    /// Whether it is time to add them up again.
    pub(crate) fn is_unacknowledged_recount_due(
        &self,
        framework_id: &FrameworkId,
        now: Instant,
    ) -> bool {
        let last = self.unacknowledged_bytes.get(framework_id);
        last.is_none_or(|(at, _)| *at + UNACKNOWLEDGED_RECOUNT_INTERVAL <= now)
    }

    pub(crate) fn set_unacknowledged_bytes(
        &mut self,
        framework_id: &FrameworkId,
        now: Instant,
        bytes: usize,
    ) {
        self.unacknowledged_bytes
            .insert(framework_id.clone(), (now, bytes));
    }

    /// The framework goes, and comes back no more; its tasks follow step by step, the next ones then.
    pub(crate) fn schedule_removal_step(&mut self, framework_id: &FrameworkId, next: Instant) {
        self.remove(framework_id);
        self.removal_timers.set(framework_id.clone(), next);
    }

    pub(crate) fn is_being_removed(&self, framework_id: &FrameworkId) -> bool {
        self.removal_timers.get(framework_id).is_some()
    }

    /// One of those whose next tasks are due.
    pub(crate) fn next_due_removal(&self, now: Instant) -> Option<&FrameworkId> {
        self.removal_timers
            .first()
            .filter(|(at, _)| *at <= now)
            .map(|(_, id)| id)
    }

    /// The framework is away and has no task.
    pub(crate) fn set_idle(&mut self, framework_id: &FrameworkId, since: ClusterTime) {
        self.idle_since.set(framework_id.clone(), since);
    }

    /// The one that has been away for longest, of more than `kept` without tasks.
    pub(crate) fn pop_idle_over_limit(&mut self, limit: usize) -> Option<FrameworkId> {
        match self.idle_since.len() > limit {
            true => self.idle_since.pop(),
            false => None,
        }
    }

    /// A framework whose HEARTBEAT is due; the next one is set.
    pub(crate) fn pop_due_heartbeat(
        &mut self,
        now: Instant,
        interval: Duration,
    ) -> Option<FrameworkId> {
        let framework_id = self.heartbeat_timers.pop_due(now)?;
        // Counted from now: after a stall one heartbeat is enough.
        self.heartbeat_timers
            .set(framework_id.clone(), now + interval);
        Some(framework_id)
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        let all = [
            &self.heartbeat_timers,
            &self.failover_timers,
            &self.removal_timers,
        ];
        all.into_iter().filter_map(Timers::next_deadline).min()
    }

    /// Section 2.1 item 9, the last three checks: does the call ride on the current
    /// subscription?
    pub(crate) fn validate_stream(
        &self,
        session: &FrameworkSession,
        stream: &StreamRef,
    ) -> Result<(), String> {
        match stream {
            StreamRef::Header(None) => Err(
                "'Mesos-Stream-Id' header is missing: send the value from the SUBSCRIBE response"
                    .to_owned(),
            ),
            StreamRef::Header(Some(id)) if *id != session.stream_id => Err(format!(
                "'Mesos-Stream-Id' '{id}' does not match the framework's current subscription"
            )),
            StreamRef::Connection(connection) if *connection != session.connection => {
                Err("the framework resubscribed on another stream".to_owned())
            }
            StreamRef::Header(Some(_)) | StreamRef::Connection(_) => Ok(()),
        }
    }

    pub(crate) fn check_invariants(&self) {
        self.heartbeat_timers.check_invariants();
        self.failover_timers.check_invariants();
        self.idle_since.check_invariants();
        self.removal_timers.check_invariants();
        for framework_id in self.removal_timers.keys() {
            assert!(
                !self.is_connected(framework_id),
                "{framework_id} is connected and being removed"
            );
        }
        for framework_id in self.idle_since.keys() {
            assert!(
                !self.is_connected(framework_id),
                "{framework_id} is connected but marked idle"
            );
        }
        assert_eq!(
            self.sessions.len(),
            self.by_connection.len(),
            "framework table: connection index is inconsistent"
        );
        for framework_id in self.reconciliations.keys() {
            assert!(
                self.is_connected(framework_id),
                "{framework_id} has a reconciliation in progress but is not connected"
            );
        }
        for (framework_id, session) in &self.sessions {
            assert_eq!(
                self.by_connection.get(&session.connection),
                Some(framework_id)
            );
            assert!(
                self.heartbeat_timers.get(framework_id).is_some(),
                "{framework_id} has no heartbeat timer"
            );
            assert!(
                self.failover_timers.get(framework_id).is_none(),
                "{framework_id} is connected but has a failover timer"
            );
        }
        let timed: BTreeSet<_> = self.sessions.keys().collect();
        assert_eq!(timed.len(), self.sessions.len());
    }
}
