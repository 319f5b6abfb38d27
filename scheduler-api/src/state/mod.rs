//! The masters' state service: small, durable, versioned variables, leases and watches.
//!
//! What Mesos' State library and a ZooKeeper were for: a framework keeps its id and its plans
//! here, and elects the one of its instances that leads. Every principal has a space of names
//! of its own (those who need no credentials share one).
//!
//! ```no_run
//! use tepui_scheduler_api::state::{Commit, Committed, Expect, State, Written};
//!
//! # async fn run() -> tepui_scheduler_api::Result<()> {
//! let state = State::new(["127.0.0.1:5050"])?;
//! // Whatever was there before.
//! state.set("framework/id", "f-0001", Expect::Any).await?;
//! // Only if nobody changed it since it was read.
//! let plan = state.get("plan").await?;
//! match state.set("plan", "two of each", Expect::what_was(&plan)).await? {
//!     Written::Done(version) => println!("version {version}"),
//!     Written::Conflict(current) => println!("somebody was faster: {current:?}"),
//! }
//! // Several variables, all of them or none.
//! let step = Commit::new()
//!     .expect("leader", Expect::Version(7))
//!     .set("instances/1", "running")
//!     .expunge("launching/1");
//! if let Committed::Unmet(found) = state.commit(step).await? {
//!     println!("somebody else leads: {found:?}");
//! }
//! # Ok(())
//! # }
//! ```
//!
//! - **Reads** are linearizable: they see every write that was answered before they began.
//! - **Writes** are answered when they are durable on most masters. Each is sent until a leader
//!   has answered it and done at most once, also over a failover of the masters: it carries an
//!   id by which the next leader knows it again.
//! - **Watches** ([`State::watch`]) show what is there and then every change. Over a change of
//!   leader they begin anew by themselves, with what changed meanwhile.
//! - **Leases** ([`State::lease`]) bind variables to the life of a process. A new leader gives
//!   every lease its whole time again, so that a failover of the masters ends none.
//! - **[`elect`]** is an election made of these.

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
use std::{
    future::Future,
    sync::{Arc, MutexGuard, PoisonError},
    time::Duration,
};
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

/// Over this a connection attempt is given up.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// A page of a list is about 1 MiB, but one variable may be as large in addition.
const MAX_MESSAGE_BYTES: usize = 16 << 20;

/// A variable.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Variable {
    /// Its name.
    pub name: String,
    /// What it is.
    pub value: Bytes,
    /// Rises with every write of the principal; never used twice, so it also serves as a
    /// fencing token.
    pub version: u64,
    /// The lease with which it ends, if any.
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

/// What must be there for a write to happen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expect {
    /// Whatever there is.
    Any,
    /// No variable of that name.
    Absent,
    /// The variable in this version.
    Version(u64),
}

impl Expect {
    /// What a read has shown.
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

/// What became of a write.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub enum Written {
    /// It is done and durable; the variable's new version.
    Done(u64),
    /// It is not done: this is there instead of what was expected.
    Conflict(Option<Variable>),
}

/// How a [`State`] is made.
#[derive(Debug, Clone)]
pub struct Options {
    /// `host:port` of some or all masters; the leader is found from any of them.
    pub masters: Vec<String>,
    /// For masters that ask frameworks for them.
    pub credentials: Option<Credentials>,
    /// How to know masters that speak TLS; in clear text without.
    pub tls: Option<Tls>,
    /// How long a request is tried before it ends with [`Error::Disconnected`].
    pub patience: Duration,
}

impl Options {
    /// Defaults: no credentials, 30 s of patience.
    pub fn new<S: Into<String>>(masters: impl IntoIterator<Item = S>) -> Options {
        Options {
            masters: masters.into_iter().map(Into::into).collect(),
            credentials: None,
            tls: None,
            patience: Duration::from_secs(30),
        }
    }

    /// Says who asks.
    #[must_use]
    pub fn credentials(mut self, principal: impl Into<String>, secret: impl Into<String>) -> Self {
        self.credentials = Some(Credentials {
            principal: principal.into(),
            secret: secret.into(),
        });
        self
    }

    /// Speaks TLS.
    #[must_use]
    pub fn tls(mut self, tls: Tls) -> Self {
        self.tls = Some(tls);
        self
    }

    /// Chooses how long a request is tried.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.patience = timeout;
        self
    }
}

/// The state service of a cluster. Cheap to clone; the clones share one connection.
#[derive(Debug, Clone)]
pub struct State(Arc<StateInner>);

#[derive(Debug)]
struct StateInner {
    authorization: Option<AsciiMetadataValue>,
    tls: Option<Tls>,
    request_timeout: Duration,
    clock: Clock,
    clock_skew_monitor: clock_skew::ClockSkewMonitor,
    /// Never held while something is waited for.
    router: std::sync::Mutex<RequestRouter>,
    /// The connection that is used now, and what came of opening it: those who wait for it open
    /// no other one.
    connection: tokio::sync::Mutex<Option<(u64, Result<Channel, String>)>>,
}

/// A request of the service.
trait StateRpc: Clone + Send + 'static {
    type Reply: Send;

    /// Where the mark of a write goes.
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
    /// The service of these masters (`host:port`), without credentials.
    ///
    /// # Errors
    /// [`Error::InvalidMaster`] when the list is empty or malformed. That no master answers is
    /// no error before something is asked.
    pub fn new<S: Into<String>>(masters: impl IntoIterator<Item = S>) -> Result<State> {
        State::with(Options::new(masters))
    }

    /// As [`State::new`], with everything that can be chosen.
    ///
    /// # Errors
    /// As there.
    pub fn with(options: Options) -> Result<State> {
        // Base64 behind a word: always valid.
        let authorization = options
            .credentials
            .map(|it| it.authorization_header().parse());
        let authorization = authorization.and_then(Result::ok);
        Ok(State(Arc::new(StateInner {
            authorization,
            tls: options.tls,
            request_timeout: options.patience,
            clock: Clock::start(),
            clock_skew_monitor: clock_skew::ClockSkewMonitor::default(),
            router: std::sync::Mutex::new(RequestRouter::new(&options.masters, rand::random())?),
            connection: tokio::sync::Mutex::default(),
        })))
    }

    /// A variable, as it is now.
    ///
    /// # Errors
    /// [`Error::Rejected`] names what is wrong with the request, [`Error::Disconnected`] says
    /// that no leader answered in time. So it is with all methods.
    pub async fn get(&self, name: impl Into<String>) -> Result<Option<Variable>> {
        let name = name.into();
        let response = self.call(wire::GetRequest { name }).await?;
        self.observe_revision(response.revision);
        Ok(response.variable.map(Variable::from))
    }

    /// The variables whose names begin with `prefix` (all when empty), by name. They come in
    /// pages of about 1 MiB, each as of its own moment.
    ///
    /// # Errors
    /// As for [`State::get`].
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

    /// Sets a variable, if what is there is what is expected.
    ///
    /// # Errors
    /// As for [`State::get`]; with [`Error::Disconnected`] and [`Error::Unknown`] it may or may
    /// not have been done.
    pub async fn set(
        &self,
        name: impl Into<String>,
        value: impl Into<Bytes>,
        expect: Expect,
    ) -> Result<Written> {
        self.write(name.into(), value.into(), expect, 0).await
    }

    /// As [`State::set`]; the variable ends with the lease.
    ///
    /// # Errors
    /// As there; 404 when the lease has ended.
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

    /// Removes a variable, if what is there is what is expected. [`Expect::Any`] also succeeds
    /// when there is none.
    ///
    /// # Errors
    /// As for [`State::set`].
    pub async fn expunge(&self, name: impl Into<String>, expect: Expect) -> Result<Written> {
        let request = wire::ExpungeRequest {
            name: name.into(),
            expected_version: expect.to_wire(),
            mark: None,
        };
        self.handle_write_response(self.call(request).await?)
    }

    /// A lease that is renewed in the background for as long as it is kept.
    ///
    /// # Errors
    /// As for [`State::set`]; `ttl` must be between a second and a day.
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

    /// Everything whose name begins with `prefix` (all when empty), and every change from then
    /// on.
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
        let router = self.0.router.lock();
        router.unwrap_or_else(PoisonError::into_inner)
    }

    fn now(&self) -> Instant {
        self.0.clock.now()
    }

    fn observe_revision(&self, revision: u64) {
        self.router().observe_revision(revision);
    }

    /// Asks until a leader answers.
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
        let (generation, deadline) = (attempt.way, self.0.clock.to_tokio_instant(attempt.until));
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
        let client = StateClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
        let status = match timeout_at(deadline, C::send(client, request)).await {
            Ok(Ok(response)) => {
                self.0.clock_skew_monitor.check(response.metadata());
                let masters = response.metadata().get(MASTERS_HEADER);
                if let Some(masters) = masters.and_then(|it| it.to_str().ok()) {
                    self.router()
                        .update_masters(generation, &transport::parse_master_list(masters));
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
                // A master that refuses says so at once; one that breaks is better not asked.
                let dead = status.code() != Code::Unavailable
                    || std::error::Error::source(&status).is_some();
                failed(message, true, dead)
            }
        })
    }

    /// The connection to this master, opened if need be; nothing when another one is asked by now.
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

/// The HTTP status of a refusal that another try would get again.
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
