//! The framework table: subscriptions and timers for the current leader term. Framework data that
//! outlives a term is a record in the cluster state.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tepui_model::event::Event;
use tepui_model::id::FrameworkId;
use tepui_model::offer::FrameworkFormat;
use tepui_model::time::{ClusterTime, Instant};

use crate::frameworks::ack_latency::AckLatency;
use crate::frameworks::framework_metrics::FrameworkMetrics;
use crate::input::{ConnectionId, SchedulerTransport, StreamRef};
use crate::output::{Destination, MessageBody, OutboxMessage, SendCondition};
use crate::tasks::reconcile::PendingReconciliation;
use crate::timers::Timers;

/// Minimum interval between scans of a framework's tasks to recount its unacknowledged bytes.
const UNACKNOWLEDGED_RECOUNT_INTERVAL: Duration = Duration::from_secs(1);

/// An open subscription.
#[derive(Clone, Debug)]
pub(crate) struct FrameworkSession {
    pub(crate) connection: ConnectionId,
    pub(crate) stream_id: Arc<str>,
    pub(crate) transport: SchedulerTransport,
    pub(crate) format: FrameworkFormat,
    /// The framework's metrics; set when the session opens.
    pub(crate) metrics: Arc<FrameworkMetrics>,
    /// How long the framework takes to acknowledge status updates.
    pub(crate) ack_latency: AckLatency,
}

impl FrameworkSession {
    /// Counts an event and wraps it in a message to this subscription.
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

/// All open subscriptions and framework timers.
#[derive(Debug)]
pub(crate) struct FrameworkTable {
    sessions: BTreeMap<FrameworkId, FrameworkSession>,
    by_connection: BTreeMap<ConnectionId, FrameworkId>,
    // Metrics of the frameworks that have connected in this term.
    metrics_by_framework: BTreeMap<FrameworkId, Arc<FrameworkMetrics>>,
    // Reconciliations in progress, for connected frameworks that requested one.
    reconciliations: BTreeMap<FrameworkId, PendingReconciliation>,
    // Total `TaskInfo` size of terminal, unacknowledged tasks, and when it was computed.
    unacknowledged_bytes: BTreeMap<FrameworkId, (Instant, usize)>,
    heartbeat_timers: Timers<FrameworkId>,
    // When the `failover_timeout` of each disconnected framework expires.
    failover_timers: Timers<FrameworkId>,
    // Next removal step of each framework that is being removed incrementally.
    removal_timers: Timers<FrameworkId>,
    // Disconnection time of each disconnected framework that has no tasks.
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

    /// Returns the acknowledgement latency tracker of the framework's subscription.
    pub(crate) fn ack_latency_mut(
        &mut self,
        framework_id: &FrameworkId,
    ) -> Option<&mut AckLatency> {
        self.sessions
            .get_mut(framework_id)
            .map(|it| &mut it.ack_latency)
    }

    /// Returns whether the framework has a backlog of status updates, and so is not waiting for the
    /// next one.
    pub(crate) fn is_lagging(&self, framework_id: &str, now: Instant) -> bool {
        let session = self.sessions.get(framework_id);
        session.is_some_and(|it| it.ack_latency.is_lagging(now))
    }

    /// Returns all connected frameworks in ID order.
    pub(crate) fn connected(&self) -> impl Iterator<Item = &FrameworkId> {
        self.sessions.keys()
    }

    /// Opens a subscription and stops the failover timer. Returns the previous session, if any; the
    /// caller must close its connection.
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

    /// Changes the resource and offer format that the framework receives (UPDATE_FRAMEWORK).
    pub(crate) fn set_format(&mut self, framework_id: &FrameworkId, format: FrameworkFormat) {
        if let Some(session) = self.sessions.get_mut(framework_id) {
            session.format = format;
        }
    }

    /// Closes the framework's subscription and returns it.
    pub(crate) fn close_session(&mut self, framework_id: &FrameworkId) -> Option<FrameworkSession> {
        let session = self.sessions.remove(framework_id)?;
        self.by_connection.remove(&session.connection);
        self.heartbeat_timers.clear(framework_id);
        self.reconciliations.remove(framework_id);
        Some(session)
    }

    /// Returns whether an implicit reconciliation has completed since the framework subscribed.
    pub(crate) fn has_listed_tasks(&self, framework_id: &FrameworkId) -> bool {
        let reconciliation = self.reconciliations.get(framework_id);
        reconciliation.is_some_and(|pending| pending.has_listed_tasks)
    }

    /// Returns the reconciliation state of all frameworks that requested one.
    pub(crate) fn reconciliations(&self) -> impl Iterator<Item = &PendingReconciliation> {
        self.reconciliations.values()
    }

    /// Returns the reconciliation results still to be sent to the framework, or `None` if it is not
    /// connected.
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

    /// Returns the framework's metrics, if it has connected in this term.
    pub(crate) fn metrics(&self, framework_id: &FrameworkId) -> Option<&Arc<FrameworkMetrics>> {
        self.metrics_by_framework.get(framework_id)
    }

    /// Restores a framework's metrics from the previous state machine after a panic.
    pub(crate) fn set_metrics(
        &mut self,
        framework_id: FrameworkId,
        metrics: Arc<FrameworkMetrics>,
    ) {
        self.metrics_by_framework.insert(framework_id, metrics);
    }

    /// Removes the framework's timers and metrics.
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

    /// Returns the disconnected frameworks whose failover timer is still running.
    pub(crate) fn disconnected(&self) -> impl Iterator<Item = &FrameworkId> {
        self.failover_timers.keys()
    }

    /// Removes and returns a framework whose failover timeout has expired.
    pub(crate) fn pop_failover_timeout(&mut self, now: Instant) -> Option<FrameworkId> {
        self.failover_timers.pop_due(now)
    }

    /// Returns the last computed total; see [`FrameworkTable::set_unacknowledged_bytes`].
    pub(crate) fn unacknowledged_bytes(&self, framework_id: &FrameworkId) -> usize {
        self.unacknowledged_bytes
            .get(framework_id)
            .map_or(0, |it| it.1)
    }

    /// Subtracts the `TaskInfo` size of a removed task from the framework's total.
    pub(crate) fn subtract_unacknowledged_bytes(
        &mut self,
        framework_id: &FrameworkId,
        bytes: usize,
    ) {
        if let Some((_, sum)) = self.unacknowledged_bytes.get_mut(framework_id) {
            *sum = sum.saturating_sub(bytes);
        }
    }

    /// Returns whether the framework's unacknowledged bytes should be recounted.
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

    /// Marks the framework as being removed for good, and schedules the removal of its next batch
    /// of tasks for `next`.
    pub(crate) fn schedule_removal_step(&mut self, framework_id: &FrameworkId, next: Instant) {
        self.remove(framework_id);
        self.removal_timers.set(framework_id.clone(), next);
    }

    pub(crate) fn is_being_removed(&self, framework_id: &FrameworkId) -> bool {
        self.removal_timers.get(framework_id).is_some()
    }

    /// Returns a framework whose next removal step is due.
    pub(crate) fn next_due_removal(&self, now: Instant) -> Option<&FrameworkId> {
        self.removal_timers
            .first()
            .filter(|(at, _)| *at <= now)
            .map(|(_, id)| id)
    }

    /// Records that the framework is disconnected and has no tasks.
    pub(crate) fn set_idle(&mut self, framework_id: &FrameworkId, since: ClusterTime) {
        self.idle_since.set(framework_id.clone(), since);
    }

    /// Removes and returns the longest-disconnected idle framework, if there are more than `limit`.
    pub(crate) fn pop_idle_over_limit(&mut self, limit: usize) -> Option<FrameworkId> {
        if self.idle_since.len() > limit {
            self.idle_since.pop()
        } else {
            None
        }
    }

    /// Returns a framework whose HEARTBEAT is due, and schedules its next one.
    pub(crate) fn pop_due_heartbeat(
        &mut self,
        now: Instant,
        interval: Duration,
    ) -> Option<FrameworkId> {
        let framework_id = self.heartbeat_timers.pop_due(now)?;
        // Schedule from now, so that a stall is followed by only one heartbeat.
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

    /// Checks that a call belongs to the framework's current subscription.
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
