//! Client of the masters' state service: small, durable, versioned variables, with leases and
//! watches.
//!
//! The service replaces Mesos' State library and ZooKeeper. A framework stores its id and plans
//! here, and elects a leader among its instances. Each principal has its own namespace;
//! unauthenticated clients share one.
//!
//! ```no_run
//! use tepui_scheduler_api::state::{Commit, Committed, Expect, State, Written};
//!
//! # async fn run() -> tepui_scheduler_api::Result<()> {
//! let state = State::new(["127.0.0.1:5050"])?;
//! // An unconditional write.
//! state.set("framework/id", "f-0001", Expect::Any).await?;
//! // Compare-and-swap: succeeds only if the variable is unchanged since the read.
//! let plan = state.get("plan").await?;
//! match state.set("plan", "two of each", Expect::from_read(&plan)).await? {
//!     Written::Done(version) => println!("version {version}"),
//!     Written::Conflict(current) => println!("conflicting write: {current:?}"),
//! }
//! // A transaction: all writes are applied, or none.
//! let transaction = Commit::new()
//!     .expect("leader", Expect::Version(7))
//!     .set("instances/1", "running")
//!     .expunge("launching/1");
//! if let Committed::Unmet(found) = state.commit(transaction).await? {
//!     println!("another instance is the leader: {found:?}");
//! }
//! # Ok(())
//! # }
//! ```
//!
//! - **Reads** are linearizable: they see every write that completed before they began.
//! - **Writes** complete once they are durable on a majority of the masters. Each is retried until
//!   a leader responds and is applied at most once, even across a master failover: it carries an
//!   idempotency key that the next leader recognizes.
//! - **Watches** ([`State::watch`]) yield the current variables and then every change. After a
//!   leader change they resume automatically, starting with whatever changed in the meantime.
//! - **Leases** ([`State::lease`]) tie variables to the lifetime of a process. A new leader resets
//!   every lease to its full TTL, so a master failover expires none.
//! - **[`elect`]** implements leader election on top of these primitives.

mod clock_skew;
mod commit;
mod election;
mod lease;
mod watch;

pub use commit::{Commit, Committed};
pub use election::{Elected, elect, take_over};
pub use lease::Lease;
pub use watch::{Change, Watch};

use crate::{
    clock::Clock,
    transport::{
        self, Credentials, DEAD_LEADER_HEADER, LEADER_HEADER, MASTERS_HEADER, WAIT_HEADER,
    },
};
use bytes::Bytes;
use parking_lot::MutexGuard;
use std::{collections::HashSet, future::Future, sync::Arc, time::Duration};
use tepui_proto::tepui::state::v1::{
    self as wire, state_client::StateClient, write_response::Outcome,
};
use tepui_scheduler_machine::{
    self as machine, Error, Instant, Result, leader,
    state::{AttemptFailure, RequestAction, RequestAttempt, RequestInput, RequestRouter},
};
use tepui_tls::Client as Tls;
use tokio::time::{timeout, timeout_at};
use tonic::{
    Code, Request, Response, Status,
    metadata::AsciiMetadataValue,
    transport::{Channel, Endpoint},
};

#[doc(hidden)]
pub use crate::deprecated::in_state::*;

/// Timeout of a connection attempt.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum response size. A list page is about 1 MiB, and one variable can add as much again.
const MAX_MESSAGE_BYTES: usize = 16 << 20;

/// A variable of the state service.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Variable {
    /// The name, unique within the principal's namespace.
    pub name: String,
    /// The opaque value.
    pub value: Bytes,
    /// The version. It increases with every write of the principal and is never reused, so it can
    /// serve as a fencing token.
    pub version: u64,
    /// The id of the lease that the variable is attached to, if any.
    pub lease: Option<u64>,
}

impl From<wire::Variable> for Variable {
    fn from(variable: wire::Variable) -> Variable {
        Variable {
            name: variable.name,
            value: variable.value,
            version: variable.version,
            lease: (variable.lease_id != 0).then_some(variable.lease_id),
        }
    }
}

/// The precondition of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expect {
    /// No precondition.
    Any,
    /// The variable must not exist.
    Absent,
    /// The variable must have this version.
    Version(u64),
}

impl Expect {
    /// Returns the precondition that the variable is unchanged since this result of [`State::get`].
    pub fn from_read(variable: &Option<Variable>) -> Expect {
        match variable {
            Some(variable) => Expect::Version(variable.version),
            None => Expect::Absent,
        }
    }

    fn to_wire(self) -> Option<u64> {
        match self {
            Expect::Any => None,
            Expect::Absent => Some(0),
            Expect::Version(version) => Some(version),
        }
    }
}

/// The outcome of a write.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub enum Written {
    /// The write is applied and durable. Holds the variable's new version.
    Done(u64),
    /// The precondition failed and nothing was written. Holds the current variable, if it exists.
    Conflict(Option<Variable>),
}

/// Options for [`State::with`].
#[derive(Debug, Clone)]
pub struct Options {
    /// `host:port` of some or all masters. Any of them is enough to find the leader.
    pub masters: Vec<String>,
    /// Credentials for masters that authenticate frameworks.
    pub credentials: Option<Credentials>,
    /// TLS settings. Without them, connections are in clear text.
    pub tls: Option<Tls>,
    /// Request timeout: how long a request is retried before it fails with [`Error::Disconnected`].
    pub patience: Duration,
}

impl Options {
    /// Creates options with the defaults: no credentials and a request timeout of 30 s.
    pub fn new<S: Into<String>>(masters: impl IntoIterator<Item = S>) -> Options {
        Options {
            masters: masters.into_iter().map(Into::into).collect(),
            credentials: None,
            tls: None,
            patience: Duration::from_secs(30),
        }
    }

    /// Sets the credentials.
    #[must_use]
    pub fn credentials(mut self, principal: impl Into<String>, secret: impl Into<String>) -> Self {
        self.credentials = Some(Credentials {
            principal: principal.into(),
            secret: secret.into(),
        });
        self
    }

    /// Enables TLS.
    #[must_use]
    pub fn tls(mut self, tls: Tls) -> Self {
        self.tls = Some(tls);
        self
    }

    /// Sets the request timeout, which includes all retries.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.patience = timeout;
        self
    }
}

/// A client of a cluster's state service. It is cheap to clone, and clones share one connection.
#[derive(Debug, Clone)]
pub struct State(Arc<StateInner>);

#[derive(Debug)]
struct StateInner {
    authorization: Option<AsciiMetadataValue>,
    label: Option<AsciiMetadataValue>,
    tls: Option<Tls>,
    request_timeout: Duration,
    clock: Clock,
    clock_skew_monitor: clock_skew::ClockSkewMonitor,
    configured_masters: Vec<String>,
    /// The master that responded last, and then those that it named.
    reported_masters: parking_lot::Mutex<Vec<String>>,
    /// Never held across an `await`.
    router: parking_lot::Mutex<RequestRouter>,
    /// The current generation and the result of connecting in it. Concurrent requests wait on the
    /// lock and reuse the result instead of connecting again.
    connection: tokio::sync::Mutex<Option<(u64, Result<Channel, String>)>>,
}

/// A request message of the state service, with its gRPC method and response type.
trait StateRpc: Clone + Send + 'static {
    type Reply: Send;

    /// Returns the field for the write mark, or `None` if the request is not a write.
    fn mark(&mut self) -> Option<&mut Option<wire::WriteMark>> {
        None
    }

    fn send(
        client: StateClient<Channel>,
        request: Request<Self>,
    ) -> impl Future<Output = Result<Response<Self::Reply>, Status>> + Send;
}

macro_rules! calls {
    ($($request:ident => $method:ident -> $reply:ty $(, $mark:ident)?;)*) => { $(
        impl StateRpc for wire::$request {
            type Reply = $reply;

            $(fn mark(&mut self) -> Option<&mut Option<wire::WriteMark>> {
                Some(&mut self.$mark)
            })?

            async fn send(
                mut client: StateClient<Channel>,
                request: Request<Self>,
            ) -> Result<Response<Self::Reply>, Status> {
                client.$method(request).await
            }
        }
    )* };
}

calls! {
    GetRequest => get -> wire::GetResponse;
    ListRequest => list -> wire::ListResponse;
    SetRequest => set -> wire::WriteResponse, mark;
    ExpungeRequest => expunge -> wire::WriteResponse, mark;
    CommitRequest => commit -> wire::CommitResponse, mark;
    WatchRequest => watch -> tonic::Streaming<wire::WatchEvent>;
    GrantLeaseRequest => grant_lease -> wire::GrantLeaseResponse, mark;
    RenewLeaseRequest => renew_lease -> wire::RenewLeaseResponse;
    RevokeLeaseRequest => revoke_lease -> wire::RevokeLeaseResponse, mark;
}

impl State {
    /// Creates a client for `masters` (`host:port`), without credentials.
    ///
    /// # Errors
    /// [`Error::InvalidMaster`] if the list is empty or malformed. The client connects on the first
    /// request, so unreachable masters are not an error here.
    pub fn new<S: Into<String>>(masters: impl IntoIterator<Item = S>) -> Result<State> {
        State::with(Options::new(masters))
    }

    /// Creates a client with the given options.
    ///
    /// # Errors
    /// See [`State::new`].
    pub fn with(options: Options) -> Result<State> {
        State::with_label(options, "")
    }

    /// Creates a client that the masters show with `label` in their list of watchers. Characters
    /// other than printable ASCII are escaped.
    ///
    /// # Errors
    /// See [`State::new`].
    pub fn with_label(options: Options, label: &str) -> Result<State> {
        let label = AsciiMetadataValue::try_from(label.escape_default().to_string());
        // `Basic` followed by Base64 is always a valid header value.
        let authorization = options
            .credentials
            .map(|it| it.authorization_header().parse());
        let authorization = authorization.and_then(Result::ok);
        Ok(State(Arc::new(StateInner {
            authorization,
            label: label.ok().filter(|label| !label.is_empty()),
            tls: options.tls,
            request_timeout: options.patience,
            clock: Clock::start(),
            clock_skew_monitor: clock_skew::ClockSkewMonitor::default(),
            router: parking_lot::Mutex::new(RequestRouter::new(&options.masters, rand::random())?),
            connection: tokio::sync::Mutex::default(),
            configured_masters: options.masters,
            reported_masters: parking_lot::Mutex::default(),
        })))
    }

    /// Returns the masters that this client knows: the last leader, the others that it named, and
    /// the configured ones. Give them to a client that starts later, such as the session of a
    /// standby that was elected, because the configured masters may be gone by then.
    pub fn masters(&self) -> Vec<String> {
        let mut masters = self.0.reported_masters.lock().clone();
        masters.extend_from_slice(&self.0.configured_masters);
        let mut seen = HashSet::new();
        masters.retain(|master| seen.insert(master.clone()));
        masters
    }

    /// Returns the current value of a variable, or `None` if it does not exist.
    ///
    /// # Errors
    /// [`Error::Rejected`] if the master rejects the request, and [`Error::Disconnected`] if no
    /// leader responds in time. The same applies to all other requests.
    pub async fn get(&self, name: impl Into<String>) -> Result<Option<Variable>> {
        let name = name.into();
        let response = self.call(wire::GetRequest { name }).await?;
        self.observe_revision(response.revision);
        Ok(response.variable.map(Variable::from))
    }

    /// Returns the variables whose names start with `prefix` (all if empty), sorted by name. They
    /// are fetched in pages of about 1 MiB, and different pages may reflect different revisions.
    ///
    /// # Errors
    /// See [`State::get`].
    pub async fn list(&self, prefix: impl Into<String>) -> Result<Vec<Variable>> {
        let mut request = wire::ListRequest {
            prefix: prefix.into(),
            ..wire::ListRequest::default()
        };
        let mut variables: Vec<Variable> = Vec::new();
        loop {
            let page = self.call(request.clone()).await?;
            self.observe_revision(page.revision);
            variables.extend(page.variables.into_iter().map(Variable::from));
            match variables.last() {
                Some(last) if page.more => request.after.clone_from(&last.name),
                _ => return Ok(variables),
            }
        }
    }

    /// Sets a variable if the precondition holds.
    ///
    /// # Errors
    /// See [`State::get`]. After [`Error::Disconnected`] or [`Error::Unknown`], the write may or
    /// may not have been applied.
    pub async fn set(
        &self,
        name: impl Into<String>,
        value: impl Into<Bytes>,
        expect: Expect,
    ) -> Result<Written> {
        self.write(name.into(), value.into(), expect, 0).await
    }

    /// Like [`State::set`], but attaches the variable to `lease`, so that it is deleted when the
    /// lease ends.
    ///
    /// # Errors
    /// See [`State::set`]. The status is 404 if the lease has ended.
    pub async fn set_leased(
        &self,
        name: impl Into<String>,
        value: impl Into<Bytes>,
        expect: Expect,
        lease: &Lease,
    ) -> Result<Written> {
        let id = lease.id();
        self.write(name.into(), value.into(), expect, id).await
    }

    async fn write(
        &self,
        name: String,
        value: Bytes,
        expect: Expect,
        lease_id: u64,
    ) -> Result<Written> {
        let request = wire::SetRequest {
            name,
            value,
            expected_version: expect.to_wire(),
            lease_id,
            mark: None,
        };
        self.handle_write_response(self.call(request).await?)
    }

    /// Deletes a variable if the precondition holds. With [`Expect::Any`], it also succeeds if the
    /// variable does not exist.
    ///
    /// # Errors
    /// See [`State::set`].
    pub async fn expunge(&self, name: impl Into<String>, expect: Expect) -> Result<Written> {
        let request = wire::ExpungeRequest {
            name: name.into(),
            expected_version: expect.to_wire(),
            mark: None,
        };
        self.handle_write_response(self.call(request).await?)
    }

    /// Acquires a lease, which is renewed in the background until it is dropped.
    ///
    /// # Errors
    /// See [`State::set`]. `ttl` must be between one second and one day.
    pub async fn lease(&self, ttl: Duration) -> Result<Lease> {
        let requested_at = self.now();
        let request = wire::GrantLeaseRequest {
            ttl_seconds: ttl.as_secs_f64(),
            mark: None,
        };
        let response = self.call(request).await?;
        self.observe_revision(response.revision);
        let lease = machine::state::Lease::granted(response.lease_id, ttl, requested_at);
        Ok(Lease::start_renewing(self.clone(), lease))
    }

    /// Watches the variables whose names start with `prefix` (all if empty). Yields their current
    /// values and then every change.
    pub fn watch(&self, prefix: impl Into<String>) -> Watch {
        Watch::start(self.clone(), prefix.into())
    }

    fn handle_write_response(&self, response: wire::WriteResponse) -> Result<Written> {
        self.observe_revision(response.revision);
        match response.outcome {
            Some(Outcome::Version(version)) => Ok(Written::Done(version)),
            Some(Outcome::Conflict(conflict)) => {
                Ok(Written::Conflict(conflict.current.map(Variable::from)))
            }
            None => Err(Error::unknown_response()),
        }
    }

    fn router(&self) -> MutexGuard<'_, RequestRouter> {
        self.0.router.lock()
    }

    fn now(&self) -> Instant {
        self.0.clock.now()
    }

    fn observe_revision(&self, revision: u64) {
        self.router().observe_revision(revision);
    }

    /// Sends a request, retrying until a leader responds or the request timeout expires.
    async fn call<C: StateRpc>(&self, call: C) -> Result<C::Reply> {
        let deadline = self.now() + self.0.request_timeout;
        self.call_until(call, deadline).await
    }

    async fn call_until<C: StateRpc>(&self, mut call: C, deadline: Instant) -> Result<C::Reply> {
        let mut request = match call.mark() {
            Some(_) => self.router().new_write(deadline),
            None => self.router().new_read(deadline),
        };
        let mut input = RequestInput::Due;
        loop {
            let output = self.router().step(self.now(), &mut request, input);
            input = match output {
                RequestAction::Send(attempt) => {
                    match self.send_attempt(call.clone(), attempt).await {
                        Ok(response) => return Ok(response),
                        Err(input) => input,
                    }
                }
                RequestAction::Wait(due) => {
                    self.0.clock.sleep_until(Some(due)).await;
                    RequestInput::Due
                }
                RequestAction::Over(error) => return Err(error),
            };
        }
    }

    async fn send_attempt<C: StateRpc>(
        &self,
        mut call: C,
        attempt: RequestAttempt,
    ) -> Result<C::Reply, RequestInput> {
        let (generation, deadline) = (attempt.way, self.0.clock.tokio_instant(attempt.until));
        let failed = |cause: String, was_sent, dead| {
            let failed = AttemptFailure {
                problem: cause,
                asked: was_sent,
                dead,
            };
            RequestInput::Lost(generation, failed)
        };
        let channel = match timeout_at(deadline, self.channel(generation, &attempt.master)).await {
            Ok(Some(Ok(channel))) => channel,
            Ok(Some(Err(cause))) => return Err(failed(cause, false, true)),
            Ok(None) => return Err(RequestInput::Due),
            Err(_) => {
                return Err(failed(
                    "timed out while connecting to the master".into(),
                    false,
                    true,
                ));
            }
        };
        if let Some(mark) = call.mark() {
            *mark = attempt.mark;
        }
        let mut request = Request::new(call);
        let metadata = request.metadata_mut();
        metadata.insert(WAIT_HEADER, leader::LEADER_WAIT.as_secs().into());
        if let Some(dead) = attempt.dead.and_then(|it| it.parse().ok()) {
            metadata.insert(DEAD_LEADER_HEADER, dead);
        }
        if let Some(value) = &self.0.authorization {
            metadata.insert("authorization", value.clone());
        }
        if let Some(label) = &self.0.label {
            metadata.insert("tepui-label", label.clone());
        }
        let client = StateClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
        let status = match timeout_at(deadline, C::send(client, request)).await {
            Ok(Ok(response)) => {
                self.0.clock_skew_monitor.check(response.metadata());
                let masters = response.metadata().get(MASTERS_HEADER);
                if let Some(masters) = masters.and_then(|it| it.to_str().ok()) {
                    let mut masters = transport::parse_master_list(masters);
                    self.router().update_masters(generation, &masters);
                    masters.insert(0, attempt.master);
                    *self.0.reported_masters.lock() = masters;
                }
                return Ok(response.into_inner());
            }
            Ok(Err(status)) => status,
            Err(_) => {
                return Err(failed(
                    "the master did not respond in time".into(),
                    true,
                    true,
                ));
            }
        };
        if let Some(leader) = status.metadata().get(LEADER_HEADER) {
            let leader = leader.to_str().unwrap_or_default().to_owned();
            return Err(RequestInput::NotLeader(generation, leader));
        }
        let message = status.message().to_owned();
        Err(match permanent_error_status(status.code()) {
            Some(_) if status.code() == Code::Aborted => {
                RequestInput::Refused(Error::Unknown(message))
            }
            Some(status) => RequestInput::Refused(Error::Rejected { status, message }),
            None => {
                // A running master responds with a plain UNAVAILABLE. Any other code, or a
                // transport error, marks the master as dead.
                let dead = status.code() != Code::Unavailable
                    || std::error::Error::source(&status).is_some();
                failed(message, true, dead)
            }
        })
    }

    /// Returns the connection of `generation`, opening it if necessary. Returns `None` if the
    /// client has since switched to another master.
    async fn channel(&self, generation: u64, master: &str) -> Option<Result<Channel, String>> {
        let mut connection = self.0.connection.lock().await;
        if let Some((_, opened)) = connection.as_ref().filter(|it| it.0 == generation) {
            return Some(opened.clone());
        }
        if !self.router().is_current(generation) {
            return None;
        }
        let opened = match Endpoint::from_shared(format!("http://{master}")) {
            Ok(endpoint) => {
                let endpoint = transport::grpc::configure_endpoint(endpoint);
                let opening = tepui_tls::grpc::connect(endpoint, self.0.tls.as_ref());
                match timeout(CONNECT_TIMEOUT, opening).await {
                    Ok(opened) => opened.map_err(|error| tepui_errors::chain(&error)),
                    Err(_) => Err("connection timed out".to_owned()),
                }
            }
            Err(error) => Err(error.to_string()),
        };
        let opened = opened.map_err(|cause| format!("{master}: {cause}"));
        *connection = Some((generation, opened.clone()));
        Some(opened)
    }
}

/// Maps a non-retryable gRPC code to its HTTP status. Returns `None` for retryable codes.
fn permanent_error_status(code: Code) -> Option<u16> {
    Some(match code {
        Code::InvalidArgument => 400,
        Code::Unauthenticated => 401,
        Code::PermissionDenied => 403,
        Code::NotFound => 404,
        Code::Aborted => 409,
        Code::ResourceExhausted => 429,
        Code::Unimplemented => 501,
        _ => return None,
    })
}
