//! The state shared by all handlers, and the checks that precede them: authentication and
//! leadership.
//!
//! A follower redirects clients to the leader: with a 307 and a `Location` header as in Mesos, or
//! with UNAVAILABLE and `tepui-leader` over gRPC. It returns 503 if it knows no leader. A client
//! can send `tepui-wait` to wait for the next leader instead of polling, and `tepui-not` to name a
//! leader that it found unreachable.

use crate::{
    api::{
        audit_names,
        forward::LeaderForwarder,
        gateway::Gateway,
        metrics,
        stale::{StaleReadCache, StaleSnapshot},
        state_service::PrincipalQueues,
    },
    config::MasterSettings,
    flow_control::{
        framework_rate_limit::FrameworkRateLimiter,
        input_queue::{ConnectionClass, InputQueue, InputSender},
        role_rate_limit::RoleRateLimiter,
        sessions::{SchedulerSession, SchedulerSessions},
    },
    render::state::MasterIdentity,
    shell::{
        dispatcher::{Dispatcher, MachineResponse},
        leadership::LeadershipStatus,
        machine_thread::{MachineThreadShared, ReplicaEvent},
        peers::PeerContext,
        relay::AgentRelay,
        replica::ReplicaHandle,
        view_thread::ViewHandle,
    },
};
use axum::response::Response;
use http::{HeaderMap, HeaderValue, StatusCode, Uri, request::Parts};
use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock, atomic::AtomicUsize},
    time::Duration,
};
use tepui_master_machine::{
    input::{MasterInput, OperatorInput, OperatorRequest, RequestId, SchedulerCall, StreamRef},
    model::{FrameworkId, Principal, Role, call::Call, operator::Explanation, wire},
    output::ResponseStatus,
};
use tepui_master_query::{
    history::EventHistory,
    listing::{ClusterTimeSeries, TablesCache},
    view::{
        View,
        authorization::{Approver, AuthorizedView},
    },
};
use tepui_service::{
    auth::{
        BasicAuthenticator, Realm,
        acls::{Action, Authorizer, Forbidden},
    },
    http::{
        api_error::ApiError, body::HttpRejection, common_endpoints::CommonEndpoints,
        files::AttachedFiles, listener::ShutdownSignal, respond, routing,
    },
    observability::version,
    reload::Reloadable,
    security::{
        access::{Authenticator, ClientIdentity, authorize},
        accounts,
        audit::PendingAuditRecord,
    },
    web_ui::SessionCookies,
};
use tokio::sync::watch;

/// Request header: the number of seconds that the client will wait for a leader.
pub(crate) const WAIT_HEADER: &str = "tepui-wait";
/// Request header: the `host:port` of a leader that the client could not reach.
pub(crate) const DEAD_LEADER_HEADER: &str = "tepui-not";
/// Header of the response to a subscription, or to a request with [`WAIT_HEADER`]: the `host:port`
/// of every master, separated by commas.
pub(crate) const MASTERS_HEADER: &str = "tepui-masters";
/// Upper limit for `tepui-wait`, so that waiting clients do not pile up on a partitioned master.
const MAX_LEADER_WAIT: Duration = Duration::from_secs(30);
/// In a request, allows a follower to respond from its local state. In a response, marks such a
/// stale read.
pub(crate) const STALE_HEADER: &str = "tepui-stale";

/// The components of the master that all handlers share.
#[derive(Debug)]
pub(crate) struct AppContext {
    pub(crate) settings: MasterSettings,
    pub(crate) input_queue: Arc<InputQueue<ReplicaEvent>>,
    pub(crate) dispatcher: Arc<Dispatcher>,
    pub(crate) view: ViewHandle,
    pub(crate) shared: Arc<MachineThreadShared>,
    /// The current leader.
    pub(crate) leadership: watch::Receiver<LeadershipStatus>,
    /// The Raft log and the locally committed state. Set once the store is open.
    pub(crate) replica: OnceLock<ReplicaHandle>,
    /// The other masters.
    pub(crate) peers: Arc<PeerContext>,
    /// The cached views that serve stale reads.
    pub(crate) stale_views: StaleReadCache<View>,
    /// The cached tables that serve list requests.
    pub(crate) tables_cache: Arc<TablesCache>,
    /// The cluster metrics of the last 24 hours.
    pub(crate) series: Arc<ClusterTimeSeries>,
    /// Relays proxied reads over the agent links.
    pub(crate) agent_relay: Arc<AgentRelay>,
    pub(crate) volume_copies: Arc<super::volume_copies::VolumeCopies>,
    /// The agents' copies of the teams, users and tokens.
    pub(crate) agent_directories: Arc<super::agent_directories::AgentDirectories>,
    /// The agents' copies of the services' addresses.
    pub(crate) service_addresses: Arc<super::service_addresses::ServiceAddresses>,
    /// What the teams have written on the agents.
    pub(crate) team_disks: super::team_disks::TeamDisks,
    /// Divides the operator event streams among the teams.
    pub(crate) event_streams: tepui_service::auth::shares::Slots,
    pub(crate) share_metrics: super::shares::ShareMetrics,
    /// Finds silent agents and dead hosts.
    pub(crate) agent_monitor: crate::api::agent_monitor::AgentMonitor,
    /// The endpoint table.
    pub(crate) endpoints: crate::api::endpoint_hub::EndpointHub,
    /// The event history.
    pub(crate) history: Arc<EventHistory>,
    pub(crate) sessions: Arc<SchedulerSessions>,
    /// The session cookies of logged-in browsers.
    pub(crate) cookies: SessionCookies,
    pub(crate) archive: super::archive::ArchiveState,
    pub(crate) certificates: super::certificates::Certificates,
    pub(crate) sso: super::sso::SsoStatus,
    pub(crate) host_reports: super::host_reports::HostReports,
    pub(crate) backups: crate::scheduled_backups::BackupStatus,
    /// The connection on which requests are forwarded to the leader.
    pub(crate) forwarder: LeaderForwarder,
    /// The connections to frameworks, for `/service/NAME/`.
    pub(crate) gateway: Gateway,
    /// The per-principal state of the state service's clients.
    pub(crate) state_service_accounts: PrincipalQueues,
    /// The clients of the state service's open watches.
    pub(crate) state_watchers: super::state_watchers::StateWatchers,
    /// `--rate_limits`.
    pub(crate) framework_rate_limiter: FrameworkRateLimiter,
    /// Rate limit for frameworks with very many roles.
    pub(crate) role_rate_limiter: RoleRateLimiter,
    pub(crate) files: AttachedFiles,
    pub(crate) stop: ShutdownSignal,
    /// When the master started, in seconds since the epoch.
    pub(crate) start_time: f64,
    /// Number of open operator event streams.
    pub(crate) subscribers: AtomicUsize,
    pub(crate) v0_counters: super::v0_counters::V0Counters,
}

/// The message of [`leadership_lost`].
const LEADERSHIP_LOST_MESSAGE: &str =
    "this master lost leadership before the request completed; its outcome is unknown";

/// Returns the error for a request that was pending when leadership was lost. The request may or
/// may not have taken effect.
pub(crate) fn leadership_lost() -> ApiError {
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, LEADERSHIP_LOST_MESSAGE)
}

pub(crate) fn is_leadership_lost(error: &ApiError) -> bool {
    error.status == StatusCode::SERVICE_UNAVAILABLE && error.message == LEADERSHIP_LOST_MESSAGE
}

impl MachineResponse {
    fn status_code(&self) -> StatusCode {
        StatusCode::from_u16(self.status.http_code()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }

    fn into_api_error(self) -> ApiError {
        ApiError::new(self.status_code(), self.message)
    }
}

impl From<MachineResponse> for Result<StatusCode, ApiError> {
    fn from(reply: MachineResponse) -> Self {
        match reply.status {
            ResponseStatus::Ok | ResponseStatus::Accepted => Ok(reply.status_code()),
            _ => Err(reply.into_api_error()),
        }
    }
}

fn realm_name(realm: Realm) -> &'static str {
    match realm {
        Realm::ReadOnly => "mesos-master-readonly",
        Realm::ReadWrite => "mesos-master-readwrite",
        Realm::Frameworks => "mesos-master-scheduler",
        Realm::Agents => "tepui-master-agents",
    }
}

impl AppContext {
    /// Authenticates a gRPC request. The error is the reason, rather than an HTTP response.
    pub(crate) fn authenticate(
        &self,
        realm: Realm,
        headers: &HeaderMap,
    ) -> Result<Option<Principal>, &'static str> {
        accounts::authenticate(&self.settings.authenticator.current(), realm, headers)
            .map_err(|error| error.reason)
    }

    pub(crate) fn is_quarantined(&self, principal: Option<&Principal>) -> bool {
        self.shared
            .is_principal_blocked(principal.map(Principal::as_str))
    }

    /// Returns the leader's `host:port`, if one is known.
    pub(crate) fn leader(&self) -> Option<String> {
        let leadership = self.leadership.borrow();
        // A newly elected leader serves no requests until its state machine has recovered.
        let is_recovering = leadership.is_leader && !self.shared.is_leading();
        leadership.leader.clone().filter(|_| !is_recovering)
    }

    /// Succeeds if this master is the leader. Otherwise returns a redirect to the leader, or 503 if
    /// none is known. Honors `tepui-wait`.
    pub(crate) async fn redirect_if_follower(&self, parts: &Parts) -> Result<(), HttpRejection> {
        match self.locate_leader(&parts.headers).await {
            LeaderLocation::Local => Ok(()),
            LeaderLocation::Remote(leader) => {
                let path = parts.uri.path_and_query().map_or("/", |it| it.as_str());
                Err(Box::new(respond::redirect(&format!("//{leader}{path}"))))
            }
            LeaderLocation::Unknown => Err(Box::new(no_leader_response())),
        }
    }

    /// Returns where the leader is. If none is known, waits for one as long as `tepui-wait` allows.
    pub(crate) async fn locate_leader(&self, headers: &HeaderMap) -> LeaderLocation {
        let location = self.current_leader_location(headers);
        let wait = headers
            .get(WAIT_HEADER)
            .and_then(|it| it.to_str().ok()?.parse().ok())
            .and_then(|it| Duration::try_from_secs_f64(it).ok());
        let (LeaderLocation::Unknown, Some(wait)) = (&location, wait) else {
            return location;
        };
        let (mut leadership, mut term_started) =
            (self.leadership.clone(), self.shared.subscribe_fence());
        let leader_found = async {
            loop {
                let location = self.current_leader_location(headers);
                if !matches!(location, LeaderLocation::Unknown) {
                    return location;
                }
                let is_running = tokio::select! {
                    changed = leadership.changed() => changed.is_ok(),
                    changed = term_started.changed() => changed.is_ok(),
                    () = self.stop.stopped() => false,
                };
                if !is_running {
                    return LeaderLocation::Unknown;
                }
            }
        };
        let leader_found = tokio::time::timeout(wait.min(MAX_LEADER_WAIT), leader_found).await;
        leader_found.unwrap_or(LeaderLocation::Unknown)
    }

    /// Returns whether both Raft and the state machine lead. Raft is the first to learn of a change.
    pub(crate) fn is_serving_as_leader(&self) -> bool {
        self.shared.is_leading() && self.leadership.borrow().is_leader
    }

    fn current_leader_location(&self, headers: &HeaderMap) -> LeaderLocation {
        if self.is_serving_as_leader() {
            return LeaderLocation::Local;
        }
        let leadership = self.leadership.borrow();
        let dead_leader = headers.get(DEAD_LEADER_HEADER).map(|it| it.as_bytes());
        match leadership.remote_leader() {
            Some(leader) if dead_leader != Some(leader.as_bytes()) => {
                LeaderLocation::Remote(leader.to_owned())
            }
            _ => LeaderLocation::Unknown,
        }
    }

    /// Returns the value of the `tepui-masters` header, which lists all known masters.
    pub(crate) fn masters_header(&self) -> Option<HeaderValue> {
        let masters = self.leadership.borrow().masters.join(",");
        HeaderValue::from_str(&masters).ok()
    }

    /// Returns a view of the locally committed state if this master is not the leader and the
    /// client asked for a stale read, with `stale=true` in the query or a `tepui-stale: true`
    /// header. The view may lag and has no volatile state (offers, connections).
    pub(crate) async fn stale_view(
        &self,
        uri: &Uri,
        headers: &HeaderMap,
    ) -> Option<(Arc<StaleSnapshot<View>>, Arc<View>)> {
        let is_requested = headers.get(STALE_HEADER).is_some_and(|it| it == "true")
            || routing::query_param(uri.query(), "stale").is_some_and(|it| it == "true");
        if !is_requested || self.shared.is_leading() {
            return None;
        }
        let replica = self.replica.get()?.clone();
        let cached = self.stale_views.current_snapshot();
        let view = cached
            .view(move || View::for_follower(*replica.committed_state()))
            .await;
        Some((cached, view))
    }

    /// Returns the current view, filtered to what the client may see.
    pub(crate) async fn authorized_view(
        &self,
        client: &ClientIdentity,
    ) -> Result<AuthorizedView, ApiError> {
        let view = self.snapshot().await?;
        Ok(AuthorizedView::new(view, self.approver(client)))
    }

    /// Returns the ACL filter for a client.
    pub(crate) fn approver(&self, client: &ClientIdentity) -> Approver {
        Approver::new(self.rules(), client.principal.clone())
    }

    /// Returns the unfiltered current view, for the master's own use.
    pub(crate) async fn snapshot(&self) -> Result<Arc<View>, ApiError> {
        self.view.snapshot().await.ok_or_else(|| {
            ApiError::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "no leader is currently elected",
            )
        })
    }

    /// Submits a scheduler call to the state machine, after applying the rate limits, and waits
    /// for the reply.
    pub(crate) async fn submit_call(
        &self,
        client: &ClientIdentity,
        call: SchedulerCall,
    ) -> Result<StatusCode, ApiError> {
        let stream_id = match &call.stream {
            StreamRef::Header(stream_id) => stream_id.as_deref(),
            StreamRef::Connection(_) => None,
        };
        let session = self.sessions.get_or_fallback(stream_id);
        self.throttle_call(client, &session, &call.call).await?;
        self.submit_call_in_session(client, &session, call).await
    }

    /// Waits until the rate limits admit a scheduler call. Every call except SUBSCRIBE passes
    /// through here, whatever its protocol.
    pub(crate) async fn throttle_call(
        &self,
        client: &ClientIdentity,
        session: &SchedulerSession,
        call: &Call,
    ) -> Result<(), ApiError> {
        session.throttle.acquire().await?;
        self.role_rate_limiter
            .acquire(client, session.call_cost(call))
            .await
    }

    /// Submits a scheduler call that has passed the rate limit, on a known session. Calls that
    /// change the framework itself are written to the audit log.
    pub(crate) async fn submit_call_in_session(
        &self,
        client: &ClientIdentity,
        session: &SchedulerSession,
        call: SchedulerCall,
    ) -> Result<StatusCode, ApiError> {
        let audit_record = audit_names::describe_scheduler_call(&call)
            .map(|it| PendingAuditRecord::new(client, it));
        let result = self.send_scheduler_call(session, call).await;
        if let Some(audit_record) = audit_record {
            let outcome = result.as_ref().map(drop);
            audit_record.finish(outcome.map_err(|it| it.message.as_str()));
        }
        result
    }

    async fn send_scheduler_call(
        &self,
        session: &SchedulerSession,
        call: SchedulerCall,
    ) -> Result<StatusCode, ApiError> {
        if matches!(call.call, Call::Acknowledge { .. }) && session.is_own_call(&call) {
            // Fast path: the reply is already known and nothing depends on it. Frameworks send one
            // acknowledgement per task state.
            session
                .input_sender
                .send(MasterInput::SchedulerCall(call))
                .await;
            return Ok(StatusCode::ACCEPTED);
        }
        let is_retried = matches!(
            call.call,
            Call::Acknowledge { .. }
                | Call::AcknowledgeOperationStatus { .. }
                | Call::Reconcile { .. }
        );
        let response = self.send_and_wait(&session.input_sender, |reply| {
            MasterInput::SchedulerCall(SchedulerCall {
                reply: Some(reply),
                ..call
            })
        });
        match response.await {
            // Accepting the call is safe: the agent retries an unacknowledged update, and a
            // framework reconciles again when it resubscribes. Mesos returns 202 before it
            // processes these calls, so its clients treat any other status as fatal.
            Err(error) if is_retried && is_leadership_lost(&error) => Ok(StatusCode::ACCEPTED),
            response => response,
        }
    }

    /// Sends an input to the state machine and waits for the reply.
    async fn send_and_wait(
        &self,
        producer: &InputSender<ReplicaEvent>,
        input: impl FnOnce(RequestId) -> MasterInput,
    ) -> Result<StatusCode, ApiError> {
        self.send_for_response(producer, input).await?.into()
    }

    async fn send_for_response(
        &self,
        producer: &InputSender<ReplicaEvent>,
        input: impl FnOnce(RequestId) -> MasterInput,
    ) -> Result<MachineResponse, ApiError> {
        self.send_request(producer, input).await.await
    }

    /// Queues an input for the state machine, and returns the future of its response.
    pub(crate) async fn send_request<F: FnOnce(RequestId) -> MasterInput>(
        &self,
        producer: &InputSender<ReplicaEvent>,
        input: F,
    ) -> impl Future<Output = Result<MachineResponse, ApiError>> + use<'_, F> {
        let (request, reply) = self.dispatcher.register_request();
        // Unregisters the request if the client disconnects and the future is dropped.
        let guard = PendingRequestGuard(&self.dispatcher, request);
        producer.send(input(request)).await;
        async move {
            let _guard = guard;
            reply.await.map_err(|_| leadership_lost())
        }
    }

    /// Submits a read-only request, and returns the message of its response.
    pub(crate) async fn query_machine(
        &self,
        client: &ClientIdentity,
        request: OperatorRequest,
    ) -> Result<String, ApiError> {
        let response = self.send_operator_request(client.principal.clone(), false, request);
        match response.await? {
            it if it.status == ResponseStatus::Ok => Ok(it.message),
            rejection => Err(rejection.into_api_error()),
        }
    }

    /// Submits an operator's write request and records it in the audit log.
    pub(crate) async fn submit_operator_request(
        &self,
        client: &ClientIdentity,
        request: OperatorRequest,
    ) -> Result<StatusCode, ApiError> {
        let audit_record =
            PendingAuditRecord::new(client, audit_names::describe_operator_request(&request));
        let result = self.send_operator_request(client.principal.clone(), false, request);
        let result: Result<StatusCode, ApiError> = result.await.and_then(Into::into);
        let outcome = result.as_ref().map(drop);
        audit_record.finish(outcome.map_err(|error| error.message.as_str()));
        result
    }

    /// Submits a write request that originates from this master itself.
    pub(crate) async fn submit_internal_request(
        &self,
        request: OperatorRequest,
    ) -> Result<StatusCode, ApiError> {
        self.send_operator_request(None, true, request)
            .await?
            .into()
    }

    async fn send_operator_request(
        &self,
        principal: Option<Principal>,
        is_internal: bool,
        request: OperatorRequest,
    ) -> Result<MachineResponse, ApiError> {
        let connection = self.dispatcher.new_connection_id();
        let producer = self
            .input_queue
            .connect(connection, ConnectionClass::Client);
        self.send_for_response(&producer, |reply| {
            MasterInput::Operator(OperatorInput {
                reply,
                principal,
                is_internal,
                request,
            })
        })
        .await
    }

    /// Asks the state machine to explain the offers that a framework or role receives.
    pub(crate) async fn explain(
        &self,
        client: &ClientIdentity,
        framework_id: Option<FrameworkId>,
        role: Option<Role>,
    ) -> Result<Explanation, ApiError> {
        let producer = self
            .input_queue
            .connect(self.dispatcher.new_connection_id(), ConnectionClass::Client);
        let (request, reply_receiver) = self.dispatcher.register_explain_request();
        let _guard = PendingRequestGuard(&self.dispatcher, request);
        let input = MasterInput::Operator(OperatorInput {
            reply: request,
            principal: client.principal.clone(),
            is_internal: false,
            request: OperatorRequest::Explain { framework_id, role },
        });
        producer.send(input).await;
        match reply_receiver.await.map_err(|_| leadership_lost())? {
            Ok(explanation) => Ok(*explanation),
            Err(rejection) => Err(rejection.into_api_error()),
        }
    }

    /// Returns this master's identity, flags and version, as reported by `/state`.
    pub(crate) fn identity(&self) -> MasterIdentity {
        let log_dir = &self.settings.startup.common.log_dir;
        MasterIdentity {
            info: self.master_info(),
            start_time: self.start_time,
            elected_time: self.shared.status().elected_time,
            cluster: self.settings.flags.cluster.clone(),
            log_dir: log_dir.as_ref().map(|it| it.display().to_string()),
            flags: self.settings.startup.display_values.clone(),
            version: version::fields()
                .into_iter()
                .map(|(name, value)| (name.to_owned(), value))
                .collect(),
        }
    }

    /// Returns the `MasterInfo` that SUBSCRIBED events carry.
    pub(crate) fn master_info(&self) -> wire::MasterInfo {
        self.shared
            .master_info_or(&self.settings.machine.master_info)
    }
}

impl Authenticator for AppContext {
    /// # Errors
    /// 401 with a challenge if authentication fails; 503 if the principal is quarantined after
    /// causing a panic.
    fn admit(&self, realm: Realm, headers: &HeaderMap) -> Result<Option<Principal>, HttpRejection> {
        let principal = self
            .authenticate(realm, headers)
            .map_err(|reason| Box::new(respond::unauthorized(reason, realm_name(realm))))?;
        if self.is_quarantined(principal.as_ref()) {
            Err(Box::new(respond::text(
                StatusCode::SERVICE_UNAVAILABLE,
                "this principal is temporarily blocked because one of its requests caused an \
                 internal error; retry later",
            )))
        } else {
            Ok(principal)
        }
    }

    fn rules(&self) -> Arc<Authorizer> {
        self.settings.authorizer.current()
    }

    fn accounts(&self) -> &Reloadable<BasicAuthenticator> {
        &self.settings.authenticator
    }
}

impl CommonEndpoints for AppContext {
    fn flags(&self) -> &BTreeMap<String, String> {
        &self.settings.startup.display_values
    }

    fn files(&self) -> &AttachedFiles {
        &self.files
    }

    /// The only file that a master serves is its log.
    async fn authorize_file(&self, client: &ClientIdentity, _: &str) -> Result<(), Forbidden> {
        authorize(self, client, Action::AccessMesosLogs, None)
    }

    async fn metrics(&self) -> Result<BTreeMap<String, f64>, ApiError> {
        Ok(metrics::collect(self).await)
    }

    async fn add_scraped_metrics(
        &self,
        client: &ClientIdentity,
        metrics: &mut BTreeMap<String, f64>,
    ) {
        super::alerts::export_counts(self, client, metrics).await;
    }
}

/// Where the leader is, from this master's point of view.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum LeaderLocation {
    /// This master is the leader.
    Local,
    /// The master at this `host:port` is the leader.
    Remote(String),
    /// No leader is currently known.
    Unknown,
}

/// Marks a response as possibly stale.
pub(crate) fn mark_stale(mut response: Response) -> Response {
    let value = HeaderValue::from_static("true");
    response.headers_mut().insert(STALE_HEADER, value);
    response
}

/// Returns the 503 response for when there is no leader.
pub(crate) fn no_leader_response() -> Response {
    respond::text(
        StatusCode::SERVICE_UNAVAILABLE,
        "no leader is currently elected\n",
    )
}

/// Unregisters a pending request from the dispatcher when dropped.
pub(crate) struct PendingRequestGuard<'a>(pub(crate) &'a Dispatcher, pub(crate) RequestId);

impl Drop for PendingRequestGuard<'_> {
    fn drop(&mut self) {
        self.0.cancel_request(self.1);
    }
}
