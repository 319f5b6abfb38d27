//! Inputs of the state machine. The list is closed, so everything that can change the cluster is
//! listed in one place.
//!
//! The I/O shell decodes, authenticates and checks syntax before it builds an input; only
//! state-dependent validation is left to the state machine. A rejection is a
//! [`MasterOutput`](crate::output::MasterOutput), never an error from
//! [`step`](crate::Machine::step).

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use tepui_auth::acls::Authorizer;
use tepui_model::call::{Call, Subscribe};
use tepui_model::id::{AgentId, FrameworkId, Principal, TaskId};
use tepui_model::role::Role;
use tepui_model::wire;
use tepui_protocol::link;

use crate::config::PreemptionOverrides;

/// Identifies a connection of the I/O shell (a scheduler's event stream or an agent link). Unique
/// within the process and never replicated.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ConnectionId(pub u64);

/// Identifies a request that awaits a response. Unique within the process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct RequestId(pub u64);

/// The transport of a scheduler's events.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SchedulerTransport {
    /// `/api/v1/scheduler` with RecordIO-framed JSON.
    V1Json,
    /// `/api/v1/scheduler` with RecordIO-framed protobuf.
    V1Protobuf,
    /// The gRPC service `tepui.scheduler.v1.Scheduler`.
    Grpc,
    /// The v0 (libprocess) protocol.
    V0 {
        /// The scheduler's PID, if readers of the state may see it.
        pid: Option<Arc<str>>,
    },
}

/// An input to the state machine.
#[derive(Clone, Debug)]
pub enum MasterInput {
    /// Time has passed. The I/O shell sends this when
    /// [`next_deadline`](crate::Machine::next_deadline) is due.
    Tick,
    /// A scheduler's SUBSCRIBE call.
    Subscribe(SubscribeInput),
    /// Any other scheduler call.
    SchedulerCall(SchedulerCall),
    /// A subscription's stream failed or was closed by the client. Unknown and superseded
    /// connections are ignored.
    SchedulerDisconnected {
        /// The subscription's connection.
        connection: ConnectionId,
    },
    /// Backpressure: a subscriber fell behind on its events, or caught up. A framework gets no
    /// offers while it is behind, so its backlog is limited by the tasks it has already launched.
    /// Unknown connections are ignored.
    SchedulerBackpressure {
        /// The subscription's connection.
        connection: ConnectionId,
        /// Whether the subscriber is behind.
        is_behind: bool,
    },
    /// A subscriber reached a
    /// [`MessageBody::CatchUpMarker`](crate::output::MessageBody::CatchUpMarker), so it has read
    /// everything sent before that. Unknown connections are ignored.
    SchedulerCaughtUp {
        /// The subscription's connection.
        connection: ConnectionId,
    },
    /// A message on an agent link. The first one on a connection must be `Register` or `Attach`.
    AgentMessage {
        /// The link on which the message arrived.
        connection: ConnectionId,
        /// The principal that authenticated the link, if any.
        principal: Option<Principal>,
        /// The message. `Register.address` must be the `ip:port` of the agent's HTTP endpoint.
        message: Box<link::AgentMessage>,
    },
    /// An agent link was closed or failed.
    AgentDisconnected {
        /// The link's connection.
        connection: ConnectionId,
    },
    /// All agents that do not answer the I/O shell's pings, each with whether its host is down too.
    /// Sent every second while there are any, and once more afterwards.
    SilentAgents(Arc<BTreeMap<AgentId, bool>>),
    /// The victims of preemption that the balancers have released. Any other is killed after a
    /// timeout.
    VictimsReleased(Vec<(FrameworkId, TaskId)>),
    /// An operator write, received through `/api/v1`, gRPC or an HTTP endpoint.
    Operator(OperatorInput),
    /// A request to the state service.
    State(StateInput),
    /// A client starts watching the variables whose names begin with `prefix`. It receives a
    /// snapshot and then every change.
    StateWatch {
        /// The connection that receives the events.
        connection: ConnectionId,
        /// The authenticated principal, if any, whose variables are watched.
        principal: Option<Principal>,
        /// Name prefix; empty matches all variables.
        prefix: Arc<str>,
    },
    /// A watch was closed. Unknown connections are ignored.
    StateWatchClosed {
        /// The watch's connection.
        connection: ConnectionId,
    },
    /// The `--whitelist` file changed. Holds the host names whose agents may be offered; `None`
    /// allows all.
    UpdateWhitelist(Option<Vec<String>>),
    /// Replaces the ACLs. Existing connections stay open.
    UpdateAcls(Arc<Authorizer>),
    /// Makes the step panic, to test the I/O shell's panic recovery. Sent only if the master was
    /// started with `--inject_panics`.
    InjectPanic {
        /// The connection to which the panic is attributed.
        connection: Option<ConnectionId>,
    },
}

/// A SUBSCRIBE call and the connection on which it arrived.
#[derive(Clone, Debug)]
pub struct SubscribeInput {
    /// The connection that receives the events. The I/O shell responds 200 with `Mesos-Stream-Id`
    /// as soon as the first message for it leaves the outbox.
    pub connection: ConnectionId,
    /// The `Mesos-Stream-Id` that the I/O shell generated for this subscription.
    pub stream_id: Arc<str>,
    /// The transport of the events.
    pub transport: SchedulerTransport,
    /// The authenticated principal, if any.
    pub principal: Option<Principal>,
    /// The call, which has passed stateless validation.
    pub subscribe: Box<Subscribe>,
}

/// Identifies the subscription to which a call belongs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StreamRef {
    /// An HTTP request or a unary gRPC call, with its `Mesos-Stream-Id` header if present.
    Header(Option<Arc<str>>),
    /// A call on a gRPC subscription stream.
    Connection(ConnectionId),
}

/// A scheduler call other than SUBSCRIBE.
#[derive(Clone, Debug)]
pub struct SchedulerCall {
    /// The request that receives the response (202, 200, 400 or 403). `None` on a gRPC stream,
    /// where an accepted call has no response and a rejected one closes the stream with the status.
    pub reply: Option<RequestId>,
    /// `Call.framework_id`, required by call validation.
    pub framework_id: FrameworkId,
    /// The subscription to which the call belongs.
    pub stream: StreamRef,
    /// The authenticated principal, if any.
    pub principal: Option<Principal>,
    /// The call. `Call::Subscribe` is rejected here with 400.
    pub call: Call,
    /// The position within a large ACCEPT that was split (see
    /// [`accept_batches`](crate::flow_control::accept_batches)); the default for any other call.
    pub batch: AcceptBatch,
}

/// The position of a batch within a split ACCEPT. The default stands for a whole call.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct AcceptBatch {
    /// Whether an earlier batch precedes this one.
    pub has_previous: bool,
    /// Whether another batch follows this one.
    pub has_next: bool,
}

/// A request to the state service. The I/O shell has already validated sizes and names.
#[derive(Clone, Debug)]
pub struct StateInput {
    /// The request that receives the response.
    pub reply: RequestId,
    /// The authenticated principal, if any, whose variables are accessed.
    pub principal: Option<Principal>,
    /// The requested operation.
    pub request: StateRequest,
}

/// A compare-and-swap precondition of a commit.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VersionCondition {
    /// The variable's name.
    pub name: Arc<str>,
    /// The expected version; 0 means that the variable must not exist.
    pub version: u64,
}

/// A commit's change to one variable.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum VariableWrite {
    /// Sets the variable.
    Set {
        /// The variable's name.
        name: Arc<str>,
        /// The new value.
        value: Bytes,
        /// The lease to which the variable is attached; 0 for none.
        lease_id: u64,
    },
    /// Deletes the variable if it exists.
    Expunge {
        /// The variable's name.
        name: Arc<str>,
    },
}

impl VariableWrite {
    /// Returns the variable's name.
    pub fn name(&self) -> &Arc<str> {
        match self {
            VariableWrite::Set { name, .. } | VariableWrite::Expunge { name } => name,
        }
    }
}

/// A client-chosen identity of a write, which makes retries idempotent.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct IdempotencyKey {
    /// Generated for each write; empty if the write is never retried.
    pub id: Bytes,
    /// Whether the write was sent before and may have taken effect.
    pub is_retry: bool,
    /// A revision of the principal's store that the client saw before its first attempt.
    pub seen_revision: u64,
}

/// An operation of the state service.
#[derive(Clone, Debug)]
pub enum StateRequest {
    /// Reads one variable.
    Get {
        /// The variable's name.
        name: Arc<str>,
    },
    /// Lists one page of variables by prefix.
    List {
        /// Name prefix; empty matches all variables.
        prefix: Arc<str>,
        /// Returns only names that sort after this one.
        after: Option<Arc<str>>,
        /// Maximum page size; clamped to the server's limits.
        limit: usize,
    },
    /// Sets and deletes variables atomically, in one revision.
    Commit {
        /// Preconditions, all of which must hold.
        conditions: Vec<VersionCondition>,
        /// The changes; at most one per name.
        writes: Vec<VariableWrite>,
        /// Identifies the write across retries.
        idempotency_key: IdempotencyKey,
    },
    /// Creates a lease. Its ID is the revision in the response.
    GrantLease {
        /// How long the lease lasts without renewal.
        ttl: Duration,
        /// Identifies the write across retries.
        idempotency_key: IdempotencyKey,
    },
    /// Extends a lease to its full TTL.
    RenewLease {
        /// The lease to renew.
        lease_id: u64,
    },
    /// Revokes a lease and deletes the variables attached to it.
    RevokeLease {
        /// The lease to revoke.
        lease_id: u64,
        /// Identifies the write across retries.
        idempotency_key: IdempotencyKey,
    },
}

/// An operator write. Reads are served by the I/O shell's read view.
#[derive(Clone, Debug)]
pub struct OperatorInput {
    /// The request that receives the response.
    pub reply: RequestId,
    /// The authenticated principal, if any.
    pub principal: Option<Principal>,
    /// Whether the master itself made the request, which then skips authorization.
    pub is_internal: bool,
    /// The requested operation.
    pub request: OperatorRequest,
}

/// The operator writes that the state machine handles. `permissions` defines the authorization that
/// each needs.
#[derive(Clone, Debug)]
pub enum OperatorRequest {
    /// Raises the cluster version, after which the log may use features unknown to older releases.
    /// The I/O shell has already checked every voter. Returns 200 even if the cluster is already at
    /// this version, and 400 if this master does not support it.
    RaiseClusterVersion {
        /// The new version.
        version: u64,
    },
    /// TEARDOWN or `/teardown`. Returns 200, or 400 for an unknown framework.
    Teardown {
        /// The framework to remove.
        framework_id: FrameworkId,
    },
    /// MARK_AGENT_GONE. Returns 200 (even if the agent is already gone), or 404 for an unknown
    /// agent.
    MarkAgentGone {
        /// The agent to mark gone.
        agent_id: AgentId,
    },
    /// DEACTIVATE_AGENT: stops offering the agent's resources.
    DeactivateAgent {
        /// The agent to deactivate.
        agent_id: AgentId,
    },
    /// REACTIVATE_AGENT: resumes offers of a deactivated or DRAINED agent, or cancels a graceful
    /// drain. Returns 400 while the agent is killing its tasks.
    ReactivateAgent {
        /// The agent to reactivate.
        agent_id: AgentId,
    },
    /// DRAIN_AGENT: kills the agent's tasks and stops offering its resources.
    DrainAgent {
        /// The agent to drain.
        agent_id: AgentId,
        /// Upper limit for a task's kill grace period, in nanoseconds. With `None`, each task's own
        /// applies.
        max_grace_period_ns: Option<u64>,
        /// Whether to mark the agent gone once it is drained.
        mark_gone: bool,
    },
    /// `/tepui/v1/drain`: stops offering the agent's resources and asks frameworks to leave it. At
    /// the deadline, continues as [`OperatorRequest::DrainAgent`].
    DrainAgentGracefully {
        /// The agent to drain.
        agent_id: AgentId,
        /// How long tasks have to move or finish.
        deadline: core::time::Duration,
        /// Upper limit for the grace period of the tasks killed at the deadline, in nanoseconds.
        max_grace_period_ns: Option<u64>,
        /// Whether to mark the agent gone once it is drained.
        mark_gone: bool,
    },
    /// UPDATE_WEIGHTS or PUT `/weights`. Weights are in millionths and at least 1.
    UpdateWeights {
        /// Pairs of role and weight. Other roles keep their weights.
        weights: Vec<(String, u64)>,
    },
    /// UPDATE_QUOTA. Each configuration replaces its role's quota; an empty one removes it.
    UpdateQuota {
        /// Whether to skip the checks against consumption and cluster capacity.
        force: bool,
        /// One configuration per role; any role except `*`.
        configs: Vec<wire::quota::QuotaConfig>,
    },
    /// `/tepui/v1/preemption/update`. Roles that are not listed keep their settings.
    UpdatePreemption(PreemptionOverrides),
    /// GET `/tepui/v1/preemption`. The response's message is the JSON. Read-only.
    GetPreemption,
    /// GET `/tepui/v1/claims`. The response's message is the JSON. Read-only.
    GetClaims,
    /// GET `/tepui/v1/demand`. The response's message is the JSON. Read-only.
    GetDemand,
    /// `/tepui/v1/networks/update`.
    ChangeNetworks(tepui_network::Change),
    /// `/tepui/v1/certificates/update` and `acme`, and the leader's own orders.
    ChangeCertificates(Box<tepui_https::Change>),
    /// `/tepui/v1/archive/update`.
    SetArchive {
        /// Where it is, for the audit log.
        location: String,
        /// Its settings in JSON, or `None` to stop using it.
        settings: Option<tepui_https::Private>,
    },
    /// GET `/tepui/v1/networks`. The response's message is the JSON. Read-only.
    GetNetworks {
        /// Selects one network, with its agents.
        name: Option<String>,
    },
    /// `/tepui/v1/teams/update`. Returns 200, or 409 if running work would be affected.
    ChangeTeams(Box<crate::teams::SealedChange>),
    /// GET `/tepui/v1/teams/plan`. The response's message is the JSON. Read-only.
    PlanTeams(crate::teams::KnownAccounts),
    /// RESERVE_RESOURCES, UNRESERVE_RESOURCES, CREATE_VOLUMES, DESTROY_VOLUMES, GROW_VOLUME,
    /// SHRINK_VOLUME and their HTTP endpoints. Applies one offer operation. Returns 202, or 409 if
    /// the resources are not available.
    AgentOperation {
        /// The agent that has the resources.
        agent_id: AgentId,
        /// RESERVE, UNRESERVE, CREATE, DESTROY, GROW_VOLUME or SHRINK_VOLUME.
        operation: Box<wire::offer::Operation>,
    },
    /// EXPLAIN (Tepui-specific): reports why a framework, a role, or a framework in a role is or is
    /// not offered resources. The response is an
    /// [`Explanation`](crate::output::MessageBody::Explanation) or a rejection. Read-only.
    Explain {
        /// The framework to explain.
        framework_id: Option<FrameworkId>,
        /// The role to explain, including its sub-roles.
        role: Option<Role>,
    },
    /// Kills a task on behalf of its framework, as KILL does (Tepui-specific). Returns 202, or 404
    /// if the task is not active.
    KillTask {
        /// The task's framework.
        framework_id: FrameworkId,
        /// The task to kill.
        task_id: TaskId,
    },
    /// UPDATE_MAINTENANCE_SCHEDULE or POST `/maintenance/schedule`.
    UpdateMaintenanceSchedule {
        /// Replaces the whole schedule.
        schedule: wire::maintenance::Schedule,
    },
    /// START_MAINTENANCE or POST `/machine/down`.
    StartMaintenance {
        /// The machines to take down, which must be in DRAINING mode.
        machines: Vec<wire::MachineId>,
    },
    /// STOP_MAINTENANCE or POST `/machine/up`.
    StopMaintenance {
        /// The machines to bring up, which must be in DOWN mode.
        machines: Vec<wire::MachineId>,
    },
}
