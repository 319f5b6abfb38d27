//! The state of a node and of a pool.

use crate::{
    Amounts, Event, EventKind, NodePhase, Output, POOL_ATTRIBUTE, Pool,
    records::{self, NodeRecord},
};
use std::time::Duration;
use tepui_framework_machine::{Instant, Now};
use tepui_workload::constraint::AgentFields;

/// The backoff doubles at most this many times.
const MAX_BACKOFF_DOUBLINGS: u32 = 5;

/// A node that the autoscaler has requested.
#[derive(Debug)]
pub(crate) struct Node {
    pub name: String,
    pub record: NodeRecord,
    /// The start of the phase's timeout.
    pub entered_at: Instant,
    pub creation: Creation,
    pub deletion: Deletion,
    /// The provider's latest lists, if they omit the node.
    pub unlisted: Option<Unlisted>,
    pub idle_since: Option<Instant>,
    /// Since when it has had no reachable agent.
    pub lost_since: Option<Instant>,
    /// When an unanswered call to the masters is repeated.
    pub next_master_call: Instant,
    /// It is not consolidated before this time.
    pub consolidate_after: Instant,
    /// The cluster's demand when its drain timed out. It is not drained again at that demand.
    pub stuck_at_demand: Option<Amounts>,
    /// Why the last attempt to consolidate it failed.
    pub consolidation_obstacle: Option<String>,
    /// Why it is kept or removed.
    pub reason: String,
}

/// The progress of a node's creation by its provider.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Creation {
    InFlight,
    Succeeded,
    /// It failed, or an earlier leader started it.
    Unknown,
}

/// When the first and the latest of successive lists without a node ended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Unlisted {
    pub first: Instant,
    pub latest: Instant,
}

/// The progress of a node's deletion by its provider.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Deletion {
    NotStarted,
    InFlight,
    Ended {
        /// The number of lists that the pool had started. Only a later one can confirm the deletion.
        lists_started: u64,
        retry_at: Instant,
    },
    /// The provider no longer lists the node. Only its agents are left to remove.
    Confirmed,
}

impl Node {
    pub fn new(name: String, record: NodeRecord, now: Now) -> Node {
        Node {
            name,
            record,
            entered_at: now.monotonic,
            creation: Creation::Unknown,
            deletion: Deletion::NotStarted,
            unlisted: None,
            idle_since: None,
            lost_since: None,
            next_master_call: Instant::ZERO,
            consolidate_after: Instant::ZERO,
            stuck_at_demand: None,
            consolidation_obstacle: None,
            reason: String::new(),
        }
    }

    /// Creates and stores a node that is starting.
    pub fn starting(name: String, pool: &str, now: Now, why: &str, out: &mut Output) -> Node {
        let record = NodeRecord {
            pool: pool.to_owned(),
            phase: NodePhase::Starting,
            since: now.wall,
            agents: Vec::new(),
            has_reservations: false,
            is_drained: false,
            is_doomed: false,
        };
        let mut node = Node::new(name, record, now);
        node.enter(NodePhase::Starting, now, why, out);
        node.report(EventKind::NodeRequested, "was requested", out);
        node
    }

    pub fn phase(&self) -> NodePhase {
        self.record.phase
    }

    pub fn time_in_phase(&self, now: Now) -> Duration {
        now.monotonic - self.entered_at
    }

    /// Changes and stores the phase.
    pub fn enter(&mut self, phase: NodePhase, now: Now, reason: &str, out: &mut Output) {
        (self.record.phase, self.record.since) = (phase, now.wall);
        self.entered_at = now.monotonic;
        self.next_master_call = Instant::ZERO;
        self.idle_since = None;
        reason.clone_into(&mut self.reason);
        self.store(out);
    }

    pub fn store(&self, out: &mut Output) {
        out.writes.push(records::put_node(&self.name, &self.record));
    }

    /// Emits an event that says what happened to the node, followed by its reason.
    pub fn report(&self, kind: EventKind, what: &str, out: &mut Output) {
        let separator = if self.reason.is_empty() { "" } else { ": " };
        out.events.push(Event {
            kind,
            pool: self.record.pool.clone(),
            text: format!("node {} {what}{separator}{}", self.name, self.reason),
        });
    }

    /// Gives up on the node and starts its removal.
    pub fn release(&mut self, now: Now, reason: &str, out: &mut Output) {
        self.enter(NodePhase::Removing, now, reason, out);
        self.report(EventKind::NodeFailed, "is released", out);
    }

    /// Starts to cancel the node's drain.
    pub fn resume(&mut self, now: Now, reason: &str, out: &mut Output) {
        self.record.is_drained = false;
        self.enter(NodePhase::Resuming, now, reason, out);
        self.report(EventKind::NodeResumed, "is kept", out);
    }
}

/// A kind of provider call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProviderCall {
    Create,
    Delete,
    List,
}

/// What a pool's provider really delivers.
#[derive(Debug)]
pub(crate) struct ActualShape {
    pub total: Amounts,
    pub fields: AgentFields,
    /// When the configured shape is trusted again, since the provider may have been corrected.
    pub until: Instant,
}

/// A pool, with what the current leader has learned about it.
#[derive(Debug)]
pub(crate) struct PoolState {
    pub config: Pool,
    /// The latest new agent, if it fell short of the configured shape.
    pub actual_shape: Option<ActualShape>,
    failures: u32,
    pub backoff_until: Instant,
    /// The last failure, until a call of that kind succeeds.
    pub error: Option<(ProviderCall, String)>,
    pub is_listing: bool,
    pub lists_started: u64,
    pub next_list: Instant,
    /// When the pool last got a node or kept a draining one.
    pub grew_at: Instant,
    /// The number of new nodes that the previous observation needed.
    pub previously_needed: usize,
}

impl PoolState {
    pub fn new(config: Pool, now: Now) -> PoolState {
        PoolState {
            config,
            actual_shape: None,
            failures: 0,
            backoff_until: Instant::ZERO,
            error: None,
            is_listing: false,
            lists_started: 0,
            next_list: Instant::ZERO,
            grew_at: now.monotonic,
            previously_needed: 0,
        }
    }

    /// Returns the attributes and fault domain that a new agent should have.
    pub fn promised_fields(&self) -> AgentFields {
        let (mut fields, name) = (self.config.fields.clone(), self.config.name.clone());
        fields.attributes.insert(POOL_ATTRIBUTE.to_owned(), name);
        fields
    }

    pub fn longest_backoff(&self) -> Duration {
        self.config
            .backoff
            .saturating_mul(1 << MAX_BACKOFF_DOUBLINGS)
    }

    /// Pauses creations. Nodes that were requested together and fail together count once.
    pub fn back_off(&mut self, now: Now, error: &str) {
        self.error = Some((ProviderCall::Create, error.to_owned()));
        if now.monotonic >= self.backoff_until {
            let factor = 1 << self.failures.min(MAX_BACKOFF_DOUBLINGS);
            self.backoff_until = now.monotonic + self.config.backoff.saturating_mul(factor);
            self.failures += 1;
        }
    }

    pub fn record_success(&mut self, call: ProviderCall) {
        self.error.take_if(|it| it.0 == call);
        if call == ProviderCall::Create {
            self.failures = 0;
        }
    }
}

/// Formats a duration in its largest whole unit, as in `10m`.
pub(crate) fn format_duration(duration: Duration) -> String {
    match duration.as_secs() {
        0 => format!("{}ms", duration.as_millis()),
        seconds if seconds % 3600 == 0 => format!("{}h", seconds / 3600),
        seconds if seconds % 60 == 0 => format!("{}m", seconds / 60),
        seconds => format!("{seconds}s"),
    }
}
