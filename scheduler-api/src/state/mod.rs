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
pub use election::{Elected, elect, succeed};
pub use lease::Lease;
pub use watch::{Change, Watch};

use crate::{
    clock::Clock,
    transport::{self, Credentials, LEADER, MASTERS, NOT, WAIT},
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
    state::{Client, Input, Lost, Output, Try},
};
use tepui_tls::Client as Tls;
use tokio::time::{timeout, timeout_at};
use tonic::{
    Code, Request, Response, Status,
    metadata::AsciiMetadataValue,
    transport::{Channel, Endpoint},
};

/// Over this a connection attempt is given up.
const CONNECT: Duration = Duration::from_secs(3);
/// A page of a list is about 1 MiB, but one variable may be as large in addition.
const MAX_MESSAGE: usize = 16 << 20;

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
    fn from(it: wire::Variable) -> Variable {
        Variable {
            name: it.name,
            value: it.value,
            version: it.version,
            lease: (it.lease_id != 0).then_some(it.lease_id),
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
    pub fn what_was(variable: &Option<Variable>) -> Expect {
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
    pub fn patience(mut self, patience: Duration) -> Self {
        self.patience = patience;
        self
    }
}

/// The state service of a cluster. Cheap to clone; the clones share one connection.
#[derive(Debug, Clone)]
pub struct State(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    authorization: Option<AsciiMetadataValue>,
    tls: Option<Tls>,
    patience: Duration,
    clock: Clock,
    clocks: clock_skew::Clocks,
    /// Never held while something is waited for.
    client: std::sync::Mutex<Client>,
    /// The connection that is used now, and what came of opening it: those who wait for it open
    /// no other one.
    connection: tokio::sync::Mutex<Option<(u64, Result<Channel, String>)>>,
}

/// A request of the service.
trait Call: Clone + Send + 'static {
    type Answer: Send;

    /// Where the mark of a write goes.
    fn mark(&mut self) -> Option<&mut Option<wire::WriteMark>> {
        None
    }

    fn send(
        client: StateClient<Channel>,
        request: Request<Self>,
    ) -> impl Future<Output = Result<Response<Self::Answer>, Status>> + Send;
}

macro_rules! calls {
    ($($request:ident => $method:ident -> $answer:ty $(, $mark:ident)?;)*) => { $(
        impl Call for wire::$request {
            type Answer = $answer;

            $(fn mark(&mut self) -> Option<&mut Option<wire::WriteMark>> {
                Some(&mut self.$mark)
            })?

            async fn send(
                mut client: StateClient<Channel>,
                request: Request<Self>,
            ) -> Result<Response<Self::Answer>, Status> {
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
        let authorization = options.credentials.map(|it| it.header().parse());
        let authorization = authorization.and_then(Result::ok);
        Ok(State(Arc::new(Inner {
            authorization,
            tls: options.tls,
            patience: options.patience,
            clock: Clock::start(),
            clocks: clock_skew::Clocks::default(),
            client: std::sync::Mutex::new(Client::new(&options.masters, rand::random())?),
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
        let answer = self.call(wire::GetRequest { name }).await?;
        self.saw(answer.revision);
        Ok(answer.variable.map(Variable::from))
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
            self.saw(page.revision);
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
        self.written(self.call(request).await?)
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
        self.written(self.call(request).await?)
    }

    /// A lease that is renewed in the background for as long as it is kept.
    ///
    /// # Errors
    /// As for [`State::set`]; `ttl` must be between a second and a day.
    pub async fn lease(&self, ttl: Duration) -> Result<Lease> {
        let asked = self.now();
        let request = wire::GrantLeaseRequest {
            ttl_seconds: ttl.as_secs_f64(),
            mark: None,
        };
        let answer = self.call(request).await?;
        self.saw(answer.revision);
        let lease = machine::state::Lease::granted(answer.lease_id, ttl, asked);
        Ok(Lease::keep(self.clone(), lease))
    }

    /// Everything whose name begins with `prefix` (all when empty), and every change from then
    /// on.
    pub fn watch(&self, prefix: impl Into<String>) -> Watch {
        Watch::start(self.clone(), prefix.into())
    }

    fn written(&self, answer: wire::WriteResponse) -> Result<Written> {
        self.saw(answer.revision);
        match answer.outcome {
            Some(Outcome::Version(version)) => Ok(Written::Done(version)),
            Some(Outcome::Conflict(conflict)) => {
                Ok(Written::Conflict(conflict.current.map(Variable::from)))
            }
            None => Err(Error::of_newer_release()),
        }
    }

    fn client(&self) -> MutexGuard<'_, Client> {
        let client = self.0.client.lock();
        client.unwrap_or_else(PoisonError::into_inner)
    }

    fn now(&self) -> Instant {
        self.0.clock.now()
    }

    fn saw(&self, revision: u64) {
        self.client().saw(revision);
    }

    /// Asks until a leader answers.
    async fn call<C: Call>(&self, call: C) -> Result<C::Answer> {
        let until = self.now() + self.0.patience;
        self.call_until(call, until).await
    }

    async fn call_until<C: Call>(&self, mut call: C, until: Instant) -> Result<C::Answer> {
        let mut request = match call.mark() {
            Some(_) => self.client().write(until),
            None => self.client().read(until),
        };
        let mut input = Input::Due;
        loop {
            let output = self.client().step(self.now(), &mut request, input);
            input = match output {
                Output::Send(send) => match self.attempt(call.clone(), send).await {
                    Ok(answer) => return Ok(answer),
                    Err(input) => input,
                },
                Output::Wait(due) => {
                    self.0.clock.sleep_until(Some(due)).await;
                    Input::Due
                }
                Output::Over(error) => return Err(error),
            };
        }
    }

    async fn attempt<C: Call>(&self, mut call: C, send: Try) -> Result<C::Answer, Input> {
        let (way, until) = (send.way, self.0.clock.at(send.until));
        let lost = |problem: String, asked, dead| {
            let lost = Lost {
                problem,
                asked,
                dead,
            };
            Input::Lost(way, lost)
        };
        let channel = match timeout_at(until, self.channel(way, &send.master)).await {
            Ok(Some(Ok(channel))) => channel,
            Ok(Some(Err(problem))) => return Err(lost(problem, false, true)),
            Ok(None) => return Err(Input::Due),
            Err(_) => return Err(lost("no connection was open in time".into(), false, true)),
        };
        if let Some(mark) = call.mark() {
            *mark = send.mark;
        }
        let mut request = Request::new(call);
        let metadata = request.metadata_mut();
        metadata.insert(WAIT, leader::WAIT.as_secs().into());
        if let Some(dead) = send.dead.and_then(|it| it.parse().ok()) {
            metadata.insert(NOT, dead);
        }
        if let Some(value) = &self.0.authorization {
            metadata.insert("authorization", value.clone());
        }
        let client = StateClient::new(channel).max_decoding_message_size(MAX_MESSAGE);
        let status = match timeout_at(until, C::send(client, request)).await {
            Ok(Ok(response)) => {
                self.0.clocks.compare(response.metadata());
                let masters = response.metadata().get(MASTERS);
                if let Some(masters) = masters.and_then(|it| it.to_str().ok()) {
                    self.client().learn(way, &transport::list(masters));
                }
                return Ok(response.into_inner());
            }
            Ok(Err(status)) => status,
            Err(_) => return Err(lost("the master did not answer".into(), true, true)),
        };
        if let Some(leader) = status.metadata().get(LEADER) {
            let leader = leader.to_str().unwrap_or_default().to_owned();
            return Err(Input::NotLeader(way, leader));
        }
        let message = status.message().to_owned();
        Err(match rejection(status.code()) {
            Some(_) if status.code() == Code::Aborted => Input::Refused(Error::Unknown(message)),
            Some(status) => Input::Refused(Error::Rejected { status, message }),
            None => {
                // A master that refuses says so at once; one that breaks is better not asked.
                let dead = status.code() != Code::Unavailable
                    || std::error::Error::source(&status).is_some();
                lost(message, true, dead)
            }
        })
    }

    /// The connection to this master, opened if need be; nothing when another one is asked by now.
    async fn channel(&self, way: u64, master: &str) -> Option<Result<Channel, String>> {
        let mut connection = self.0.connection.lock().await;
        if let Some((_, opened)) = connection.as_ref().filter(|it| it.0 == way) {
            return Some(opened.clone());
        }
        if !self.client().is_current(way) {
            return None;
        }
        let opened = match Endpoint::from_shared(format!("http://{master}")) {
            Ok(endpoint) => {
                let endpoint = transport::grpc::tuned(endpoint);
                let opening = tepui_tls::grpc::connect(endpoint, self.0.tls.as_ref());
                match timeout(CONNECT, opening).await {
                    Ok(opened) => opened.map_err(|error| tepui_errors::chain(&error)),
                    Err(_) => Err("it does not take connections".to_owned()),
                }
            }
            Err(error) => Err(error.to_string()),
        };
        let opened = opened.map_err(|problem| format!("{master}: {problem}"));
        *connection = Some((way, opened.clone()));
        Some(opened)
    }
}

/// The HTTP status of a refusal that another try would get again.
fn rejection(code: Code) -> Option<u16> {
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
