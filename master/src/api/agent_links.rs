//! `tepui.agent.v1.AgentLink`: one bidirectional stream per agent and master, which carries agent
//! messages in and commands out.
//!
//! A link outlives leader terms. On a follower, links are idle and carry only the leader's address.
//! When the master becomes leader, each link gets a session with the state machine and an
//! invitation to attach. The number of unanswered invitations is limited, so that a whole cluster
//! reattaches at the rate the leader can sustain and no agent has to wait for a timeout.
//!
//! Frameworks reconnect at the same time, and a few agents are enough to make them offers. The
//! limit therefore starts low, and followers announce the new leader only after a delay, for the
//! few agents that its invitation did not reach. Idle links are woken in batches, because waking
//! all of them on a leader change would starve other work.

use super::archive;
use crate::{
    api::{
        agent_directories::AgentDirectories,
        agent_frames::MessageReassembler,
        agent_monitor::LinkActivity,
        context::AppContext,
        grpc::{EventStream, MAX_MESSAGE_BYTES, authenticate},
        legacy_link,
        service_addresses::ServiceAddresses,
        team_disks,
    },
    flow_control::input_queue::{ConnectionClass, InputSender},
    shell::{
        AbortOnDrop,
        dispatcher::{Dispatcher, StreamReceiver},
        leadership::LeadershipStatus,
        machine_thread::ReplicaEvent,
        relay::{AgentRelay, RelayedResponse},
    },
};
use axum::body::Body;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::{
    convert::Infallible,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};
use tepui_master_machine::{
    input::{ConnectionId, MasterInput},
    model::{AgentId, Principal},
    output::MessageBody,
};
use tepui_master_query::agent_reports::{AgentMetadata, AgentReports};
use tepui_protocol::link::{self, master_message::Kind};
use tepui_protocol::link::{AnswerPart, Answered, Leader, MasterMessage, Usage, agent_message};
use tepui_protocol::{LINK_VERSION, LINK_VERSION_METADATA, volumes::VolumeReport};
use tepui_service::{
    auth::Realm,
    links::{self, grpc_framing},
    observability::log_throttle::LogThrottle,
    proto::codec::SmallBuffers,
    security::teams::Revocation,
};
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore, watch},
    time::{Instant, sleep, sleep_until, timeout},
};
use tonic::{
    Request, Response, Status, Streaming,
    server::{Grpc, NamedService},
};

/// Maximum number of unanswered invitations. With a 10 ms round trip this allows 100,000 agents per
/// second, which is more than the state machine can process. A lower limit would leave it waiting
/// for the network.
const MAX_PENDING_INVITATIONS: usize = 1024;

/// Maximum number of unanswered invitations while frameworks reconnect.
const INITIAL_PENDING_INVITATIONS: usize = 64;

/// How long [`INITIAL_PENDING_INVITATIONS`] applies after a leader term starts.
const FRAMEWORK_HEAD_START: Duration = Duration::from_millis(250);

/// Delay before a follower announces a new leader to its agents.
const LEADER_ANNOUNCE_DELAY: Duration = Duration::from_millis(500);

/// Number of links woken per announcement batch, or 1% of the idle links if that is more.
const MIN_ANNOUNCE_BATCH: usize = 64;

/// Delay between announcement batches. All links are woken within about 500 ms.
const ANNOUNCE_BATCH_INTERVAL: Duration = Duration::from_millis(5);

/// Time after which an unanswered invitation releases its permit. The agent can still attach later.
const INVITATION_TIMEOUT: Duration = Duration::from_secs(5);

/// The gRPC agent link service. It is implemented without generated code so that it can use
/// [`grpc_framing`].
#[derive(Debug, Clone)]
pub(crate) struct AgentLinkService {
    app: Arc<AppContext>,
    pacer: Arc<LinkPacer>,
}

impl AgentLinkService {
    pub(crate) fn new(app: Arc<AppContext>) -> AgentLinkService {
        let pacer = Arc::new(LinkPacer {
            invitation_permits: Arc::new(Semaphore::new(0)),
            leader_changed: Notify::new(),
            idle_links: AtomicUsize::new(0),
            reassembler: MessageReassembler::default(),
            rejection_log: LogThrottle::default(),
        });
        tokio::spawn(manage_invitation_permits(
            pacer.clone(),
            app.shared.subscribe_fence(),
        ));
        tokio::spawn(announce_leader_changes(
            pacer.clone(),
            app.leadership.clone(),
        ));
        AgentLinkService { app, pacer }
    }
}

/// Paces invitations and leader announcements across idle links, in FIFO order.
#[derive(Debug)]
struct LinkPacer {
    /// One permit per unanswered invitation. A follower has none, except for a permit returned late
    /// from the previous term, which the link that acquires it discards.
    invitation_permits: Arc<Semaphore>,
    /// Notified once per idle link after a leader change.
    leader_changed: Notify,
    /// Number of links waiting on `leader_changed`.
    idle_links: AtomicUsize,
    reassembler: MessageReassembler,
    /// Throttles the logging of rejected agents, by reason.
    rejection_log: LogThrottle,
}

impl LinkPacer {
    /// Logs an agent rejection. The log is throttled because rejected agents retry, and many are
    /// rejected for the same reason.
    fn log_rejection(&self, reason: &str) {
        if let Some(times) = self.rejection_log.record(reason) {
            tracing::warn!(reason, times, "rejected an agent");
        }
    }

    /// Waits until it is this link's turn to check for a new leader.
    async fn wait_for_announcement(&self) {
        struct IdleLinkGuard<'a>(&'a AtomicUsize);
        impl Drop for IdleLinkGuard<'_> {
            fn drop(&mut self) {
                self.0.fetch_sub(1, Ordering::Relaxed);
            }
        }
        self.idle_links.fetch_add(1, Ordering::Relaxed);
        let _idle_guard = IdleLinkGuard(&self.idle_links);
        self.leader_changed.notified().await;
    }
}

/// Issues a few invitation permits at the start of each leader term and the rest after
/// [`FRAMEWORK_HEAD_START`]. Withdraws them when the term ends.
async fn manage_invitation_permits(
    pacer: Arc<LinkPacer>,
    mut term_fence: watch::Receiver<Option<link::Fence>>,
) {
    loop {
        let fence = match term_fence.wait_for(Option::is_some).await {
            Ok(fence) => fence.clone(),
            Err(_) => return,
        };
        pacer
            .invitation_permits
            .add_permits(INITIAL_PENDING_INVITATIONS);
        let is_same_term = timeout(FRAMEWORK_HEAD_START, term_fence.wait_for(|it| *it != fence))
            .await
            .is_err();
        if is_same_term {
            let additional = MAX_PENDING_INVITATIONS - INITIAL_PENDING_INVITATIONS;
            pacer.invitation_permits.add_permits(additional);
        }
        let is_shutting_down = term_fence.wait_for(|it| *it != fence).await.is_err();
        pacer.invitation_permits.forget_permits(usize::MAX);
        if is_shutting_down {
            return;
        }
    }
}

/// Wakes all idle links in batches, [`LEADER_ANNOUNCE_DELAY`] after each leader change.
async fn announce_leader_changes(
    pacer: Arc<LinkPacer>,
    mut leadership: watch::Receiver<LeadershipStatus>,
) {
    while leadership.changed().await.is_ok() {
        sleep(LEADER_ANNOUNCE_DELAY).await;
        // Changes during the delay are covered by the same announcement. Skip it if no leader is
        // known, which is of no use to agents, or if this master is the leader and sends
        // invitations instead.
        if leadership.borrow_and_update().remote_leader().is_none() {
            continue;
        }
        let mut remaining = pacer.idle_links.load(Ordering::Relaxed);
        let batch_size = (remaining / 100).max(MIN_ANNOUNCE_BATCH);
        while remaining > 0 {
            for _ in 0..remaining.min(batch_size) {
                pacer.leader_changed.notify_one();
            }
            remaining = remaining.saturating_sub(batch_size);
            sleep(ANNOUNCE_BATCH_INTERVAL).await;
        }
    }
}

/// Metadata key in which an agent reports its Tepui release.
const RELEASE_METADATA: &str = "tepui-release";
/// Longer release names are ignored.
const MAX_RELEASE_BYTES: usize = 64;
/// Metadata key that an agent sets if its API is unauthenticated beyond loopback.
const OPEN_METADATA: &str = "tepui-open";

/// A link's connection to the state machine of one leader term. Dropping it reports the disconnect
/// to the state machine.
#[derive(Debug)]
struct AgentSession {
    app: Arc<AppContext>,
    connection: ConnectionId,
    producer: InputSender<ReplicaEvent>,
    destinations: Arc<Dispatcher>,
    relay: Arc<AgentRelay>,
    usages: Arc<AgentReports>,
    metadata: AgentMetadata,
    directories: Arc<AgentDirectories>,
    addresses: Arc<ServiceAddresses>,
    /// The hash of the agent's copy of the directory when the session began.
    directory_hash: AtomicU64,
    /// Set once the agent has registered.
    agent_id: OnceLock<AgentId>,
    activity: Arc<LinkActivity>,
    /// Whether the state machine waits for a pong. It is spared those for the monitor's pings.
    is_pong_awaited: AtomicBool,
}

impl AgentSession {
    /// Records the agent's ID, so that client requests can be relayed to the agent.
    fn on_registered(&self, app: &AppContext, id: &str, is_older: bool) {
        let id = self.agent_id.get_or_init(|| id.into());
        (app.agent_monitor).on_agent_connected(id, self.connection, self.activity.clone());
        self.relay.on_agent_connected(id, self.connection);
        self.usages
            .on_agent_connected(id, self.connection, self.metadata.clone());
        let held_hash = self.directory_hash.load(Ordering::Relaxed);
        self.directories
            .add(app, self.connection, is_older, held_hash);
        self.addresses.add(app, self.connection, id, is_older);
        if !is_older {
            archive::agents::add(app, self.connection, id);
        }
    }

    /// Stores a resource usage report for API clients. The state machine does not receive it.
    fn record_usage(&self, usage: Usage) {
        if let Some(id) = self.agent_id.get() {
            self.usages.record_usage(id, self.connection, usage);
        }
    }

    /// Does the same for a report on volumes.
    fn record_volumes(&self, report: VolumeReport) {
        if let Some(id) = self.agent_id.get() {
            self.usages.record_volumes(id, self.connection, report);
        }
    }
}

impl Drop for AgentSession {
    fn drop(&mut self) {
        if let Some(id) = self.agent_id.get() {
            self.relay.on_agent_disconnected(id, self.connection);
            self.usages.on_agent_disconnected(id, self.connection);
            self.directories.remove(self.connection);
            self.addresses.remove(self.connection);
            archive::agents::remove(&self.app, self.connection);
            self.app
                .team_disks
                .replace(self.connection, Default::default());
        }
        self.destinations.remove_stream(self.connection);
        self.producer.send_last(MasterInput::AgentDisconnected {
            connection: self.connection,
        });
    }
}

impl NamedService for AgentLinkService {
    const NAME: &'static str = "tepui.agent.v1.AgentLink";
}

impl tower::Service<http::Request<tonic::body::Body>> for AgentLinkService {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<tonic::body::Body>) -> Self::Future {
        let attached = match request.uri().path() {
            links::ATTACH_PATH => self.handle_attach(Request::from_http(request)),
            "/tepui.agent.v1.AgentLink/Answer" => {
                let links = self.clone();
                return Box::pin(async move {
                    let codec = SmallBuffers::default();
                    let mut grpc = Grpc::new(codec).max_decoding_message_size(MAX_MESSAGE_BYTES);
                    let answer = tower::service_fn(|it| links.handle_answer(it));
                    Ok(grpc.client_streaming(answer, request).await.map(Body::new))
                });
            }
            _ => Err(Status::unimplemented("unknown method")),
        };
        let response = attached.unwrap_or_else(Status::into_http);
        Box::pin(std::future::ready(Ok(response)))
    }
}

impl AgentLinkService {
    fn handle_attach(
        &self,
        request: Request<tonic::body::Body>,
    ) -> Result<http::Response<Body>, Status> {
        let app = &self.app;
        let client = authenticate(app, Realm::Agents, &request);
        let client = client.inspect_err(|it| self.pacer.log_rejection(it.message()))?;
        let principal = client.principal;
        let release = request.metadata().get(RELEASE_METADATA);
        let release = release.and_then(|it| it.to_str().ok());
        let release = release.filter(|it| it.len() <= MAX_RELEASE_BYTES);
        let metadata = AgentMetadata {
            release: release.map(Arc::from),
            is_open: request.metadata().contains_key(OPEN_METADATA),
        };
        let is_older = !request.metadata().contains_key(LINK_VERSION_METADATA);
        let legacy_hash = is_older.then(|| legacy_link::directory_hash(request.metadata()));
        let accounts = &app.settings.authenticator;
        let revocation = Revocation::new(accounts, principal.clone(), Realm::Agents);
        let shared = Arc::<SharedLinkState>::default();
        let reader_guard = ReaderClosedGuard(shared.clone());
        let frames =
            grpc_framing::MessageReader::new(Body::new(request.into_inner()), MAX_MESSAGE_BYTES);
        let pacer = self.pacer.clone();
        let reader = tokio::spawn(async move {
            read_agent_messages(frames, principal, is_older, &pacer, &reader_guard).await
        });
        let writer = LinkWriter {
            app: app.clone(),
            pacer: self.pacer.clone(),
            metadata,
            is_older,
            initial_directory_hash: legacy_hash.unwrap_or(0),
            had_session: false,
            leadership: app.leadership.clone(),
            term_fence: app.shared.subscribe_fence(),
            shared,
            active_stream: None,
            invitation: None,
            announced_leader: None,
            is_closed: false,
            _reader: AbortOnDrop(reader),
        };
        // Boxed, because the state is moved on every batch.
        let batches = futures_util::stream::unfold(Box::new(writer), |mut writer| async move {
            Some((writer.next_batch().await?, writer))
        });
        Ok(revocation.guard(grpc_framing::streaming_response(batches)))
    }

    async fn handle_answer(
        &self,
        request: Request<Streaming<AnswerPart>>,
    ) -> Result<Response<Answered>, Status> {
        authenticate(&self.app, Realm::Agents, &request)?;
        let (response, consumed) = RelayedResponse::read_head(request.into_inner()).await?;
        self.app.agent_relay.deliver_response(response)?;
        // Keep the call open until the client has read the response, because the agent is still
        // sending.
        match consumed.await {
            Ok(()) => Ok(Response::new(Answered {})),
            Err(_) => Err(Status::cancelled("the client stopped reading the response")),
        }
    }
}

/// The gRPC service that carries forwarded POST requests.
#[derive(Debug, Clone)]
pub(crate) struct AgentExchangeService(pub(crate) Arc<AppContext>);

impl NamedService for AgentExchangeService {
    const NAME: &'static str = "tepui.agent.v1.AgentExchange";
}

impl tower::Service<http::Request<tonic::body::Body>> for AgentExchangeService {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<tonic::body::Body>) -> Self::Future {
        let app = self.0.clone();
        let exchange = tower::service_fn(move |it| std::future::ready(handle_exchange(&app, it)));
        Box::pin(async move {
            if !request.uri().path().ends_with("/Exchange") {
                return Ok(Status::unimplemented("unknown method").into_http());
            }
            let codec = SmallBuffers::default();
            let mut grpc = Grpc::new(codec).max_decoding_message_size(MAX_MESSAGE_BYTES);
            Ok(grpc.streaming(exchange, request).await.map(Body::new))
        })
    }
}

fn handle_exchange(
    app: &AppContext,
    request: Request<Streaming<AnswerPart>>,
) -> Result<Response<EventStream<link::RequestPart>>, Status> {
    authenticate(app, Realm::Agents, &request)?;
    let (metadata, _, response) = request.into_parts();
    let token = metadata
        .get(links::TOKEN_METADATA)
        .and_then(|it| it.to_str().ok());
    let body = app
        .agent_relay
        .open_exchange(token.unwrap_or_default(), response)?;
    Ok(Response::new(body))
}

/// State shared by the read and write halves of a link.
#[derive(Debug, Default)]
struct SharedLinkState {
    session: Mutex<Option<Arc<AgentSession>>>,
    /// Notified once, when the read half ends.
    reader_closed: Notify,
    /// The error that ended the read half, if the agent sent an invalid message.
    read_error: OnceLock<String>,
}

impl SharedLinkState {
    /// Returns the current session.
    fn session(&self) -> Option<Arc<AgentSession>> {
        self.session.lock().clone()
    }

    fn set_session(&self, session: Option<Arc<AgentSession>>) {
        let mut slot = self.session.lock();
        let old = std::mem::replace(&mut *slot, session);
        // Dropping a session notifies the state machine, so release the lock first.
        drop(slot);
        drop(old);
    }
}

/// Held by the read half. Notifies the write half when dropped.
struct ReaderClosedGuard(Arc<SharedLinkState>);

impl Drop for ReaderClosedGuard {
    fn drop(&mut self) {
        self.0.reader_closed.notify_one();
    }
}

/// Forwards the agent's messages to the state machine while the link has a session. Returns when
/// the agent closes its half of the stream or sends an invalid message. The error is reported to
/// the agent, which would otherwise resend the message.
async fn read_agent_messages(
    mut frames: grpc_framing::MessageReader,
    principal: Option<Principal>,
    is_older: bool,
    pacer: &LinkPacer,
    ReaderClosedGuard(shared): &ReaderClosedGuard,
) {
    loop {
        let mut message = match pacer.reassembler.next_message(&mut frames).await {
            Ok(Some(message)) => message,
            Ok(None) => return,
            Err(error) => {
                let _ = shared.read_error.set(error);
                return;
            }
        };
        if is_older {
            legacy_link::upgrade(&mut message);
        }
        // Without a session the message is dropped: it belongs to an earlier term or was sent too
        // early. An agent identifies itself once it is invited, and a follower keeps no agent
        // messages.
        if let Some(session) = shared.session() {
            match &mut message.kind {
                Some(agent_message::Kind::Usage(usage)) => {
                    session.record_usage(std::mem::take(usage));
                    continue;
                }
                Some(agent_message::Kind::VolumeReport(report)) => {
                    session.record_volumes(std::mem::take(report));
                    continue;
                }
                Some(agent_message::Kind::TeamDiskReport(report)) => {
                    if session.agent_id.get().is_some() {
                        team_disks::answer(
                            &session.app,
                            session.connection,
                            std::mem::take(report),
                        );
                    }
                    continue;
                }
                Some(agent_message::Kind::AddressReport(report)) => {
                    if let Some(id) = session.agent_id.get() {
                        session
                            .addresses
                            .record(session.connection, id, std::mem::take(report));
                    }
                    continue;
                }
                Some(agent_message::Kind::ArchiveRequest(request)) => {
                    archive::agents::answer(
                        &session.app,
                        session.connection,
                        std::mem::take(request),
                    );
                    continue;
                }
                Some(agent_message::Kind::UploadReport(report)) => {
                    archive::agents::record(&session.app, session.connection, report);
                }
                Some(agent_message::Kind::HeldCopies(held)) => {
                    session
                        .directory_hash
                        .store(held.directory_hash, Ordering::Relaxed);
                }
                _ => {}
            }
            // Like usage, these are reported even if the agent's state machine hangs.
            let is_report = matches!(
                message.kind,
                Some(
                    agent_message::Kind::Conditions(_)
                        | agent_message::Kind::HeldCopies(_)
                        | agent_message::Kind::UploadReport(_)
                )
            );
            if !is_report {
                session.activity.record_heard();
            }
            if matches!(message.kind, Some(agent_message::Kind::Pong(_)))
                && !session.is_pong_awaited.swap(false, Ordering::Relaxed)
            {
                continue;
            }
            let input = || MasterInput::AgentMessage {
                connection: session.connection,
                principal: principal.clone(),
                message,
            };
            session.activity.set_blocked(!is_report);
            session.producer.send_with(input).await;
            session.activity.set_blocked(false);
        }
    }
}

/// The write half of a link.
struct LinkWriter {
    app: Arc<AppContext>,
    pacer: Arc<LinkPacer>,
    metadata: AgentMetadata,
    /// Whether the agent has link version 0.
    is_older: bool,
    /// What a session assumes of the agent's directory until `HeldCopies` arrives.
    initial_directory_hash: u64,
    /// Whether the agent may believe that it still has a session. If so, it is told immediately
    /// that this master is not the leader.
    had_session: bool,
    leadership: watch::Receiver<LeadershipStatus>,
    term_fence: watch::Receiver<Option<link::Fence>>,
    /// State shared with the read half.
    shared: Arc<SharedLinkState>,
    /// The session's messages from the state machine, and the leader term that they belong to.
    active_stream: Option<(StreamReceiver, u64)>,
    /// The permit and deadline of a pending invitation. It is released when the agent is registered
    /// or rejected, or at the deadline.
    invitation: Option<(OwnedSemaphorePermit, Instant)>,
    /// The leader information last sent.
    announced_leader: Option<Leader>,
    /// Whether the final message has been produced.
    is_closed: bool,
    _reader: AbortOnDrop,
}

/// An event on a link that has a session.
enum LinkEvent {
    Message(Option<MessageBody>),
    InvitationTimedOut,
    ReaderClosed,
}

impl LinkWriter {
    /// Waits for messages to the agent and returns those that are ready as one encoded batch.
    /// Returns `None` when the link ends.
    async fn next_batch(&mut self) -> Option<Vec<u8>> {
        let mut batch = Vec::new();
        if let Some(message) = self.announce_changed_masters() {
            grpc_framing::append_message(&message, &mut batch);
        }
        while !self.is_closed
            && (batch.is_empty() || batch.len() < links::BATCH_BYTES && self.has_queued_message())
        {
            let message = if self.active_stream.is_some() {
                self.next_session_message().await
            } else {
                self.next_idle_message().await
            };
            match message {
                Some(Some(mut message)) => {
                    if self.is_older {
                        legacy_link::downgrade(&mut message);
                    }
                    grpc_framing::append_message(&*message, &mut batch);
                }
                Some(None) => {}
                None => self.is_closed = true,
            }
        }
        (!batch.is_empty()).then_some(batch)
    }

    /// Repeats a session's invitation if the masters have changed, so that the agent links to those
    /// that may lead next. It follows the next message or ping, which spreads the new connections.
    fn announce_changed_masters(&mut self) -> Option<MasterMessage> {
        let (_, term) = self.active_stream.as_ref().filter(|_| !self.is_closed)?;
        let leader = self.announced_leader.as_mut()?;
        let leadership = self.leadership.borrow();
        if leader.masters == leadership.masters {
            return None;
        }
        leader.masters.clone_from(&leadership.masters);
        drop(leadership);
        let fence = self.term_fence.borrow().clone();
        Some(MasterMessage {
            fence: Some(fence.filter(|fence| fence.term == *term)?),
            kind: Some(Kind::Leader(leader.clone())),
        })
    }

    /// Returns whether another message from the state machine is already queued.
    fn has_queued_message(&self) -> bool {
        self.active_stream
            .as_ref()
            .is_some_and(|(it, _)| it.has_more())
    }

    /// Waits for the state machine's next message on a link with a session. Returns `None` to end
    /// the link, or `Some(None)` if there is nothing to send.
    async fn next_session_message(&mut self) -> Option<Option<Box<MasterMessage>>> {
        let (messages, term) = self.active_stream.as_mut()?;
        let deadline = self.invitation.as_ref().map(|(_, at)| *at);
        let invitation_timeout = async {
            match deadline {
                // Box the timer and create it only when needed: this future exists for every agent
                // while its link is quiet.
                Some(at) => Box::pin(sleep_until(at)).await,
                None => std::future::pending().await,
            }
        };
        let event = tokio::select! {
            biased;
            message = messages.recv() => LinkEvent::Message(message),
            () = self.shared.reader_closed.notified() => LinkEvent::ReaderClosed,
            () = invitation_timeout => LinkEvent::InvitationTimedOut,
        };
        match event {
            LinkEvent::Message(Some(MessageBody::ToAgent(message))) => {
                if let Some(Kind::Refused(it)) = &message.kind {
                    self.pacer.log_rejection(&it.message);
                }
                if let (Some(Kind::Registered(it)), Some(session)) =
                    (&message.kind, self.shared.session())
                {
                    session.on_registered(&self.app, &it.agent_id, self.is_older);
                }
                // The monitor's pings have no fence.
                if message.fence.is_some()
                    && matches!(message.kind, Some(Kind::Ping(_)))
                    && let Some(session) = self.shared.session()
                {
                    session.is_pong_awaited.store(true, Ordering::Relaxed);
                }
                if matches!(message.kind, Some(Kind::Registered(_) | Kind::Refused(_))) {
                    self.invitation = None;
                }
                Some(Some(message))
            }
            LinkEvent::ReaderClosed => self.close_with_read_error().map(Some),
            // The state machine closed the link. The agent may open a new one.
            LinkEvent::Message(Some(_)) => None,
            LinkEvent::Message(None) => {
                let term_ended = self.term_fence.borrow().as_ref().map(|it| it.term) != Some(*term);
                self.active_stream = None;
                match self.invitation.take() {
                    // Do not return the permit into the next term.
                    Some((permit, _)) if term_ended => permit.forget(),
                    _ => {}
                }
                self.shared.set_session(None);
                // The I/O shell closed the stream. The link goes idle if the term ended; otherwise
                // the agent was reading too slowly and the link ends.
                term_ended.then_some(None)
            }
            LinkEvent::InvitationTimedOut => {
                self.invitation = None;
                Some(None)
            }
        }
    }

    /// Closes the link after its read half has ended. Returns a final rejection message if the
    /// cause was a read error that the agent can act on.
    fn close_with_read_error(&mut self) -> Option<Box<MasterMessage>> {
        self.is_closed = true;
        let message = self.shared.read_error.get()?.clone();
        self.pacer.log_rejection(&message);
        Some(Box::new(MasterMessage {
            fence: None,
            kind: Some(Kind::Refused(link::Refused {
                message,
                ..link::Refused::default()
            })),
        }))
    }

    /// Waits on a link without a session. Announces the leader, or starts a session if this master
    /// is the leader.
    async fn next_idle_message(&mut self) -> Option<Option<Box<MasterMessage>>> {
        // Send the first message immediately, so that the agent does not wait as it must with
        // masters of older releases.
        if self.announced_leader.is_none() || self.had_session {
            let leader = self.leader_info();
            return Some(Some(self.announce_leader(leader)));
        }
        tokio::select! {
            permit = self.pacer.invitation_permits.clone().acquire_owned() => {
                let (permit, fence) = (permit.ok()?, self.term_fence.borrow().clone());
                if let Some(fence) = fence {
                    return Some(self.invite(fence, permit));
                }
                // The permit is left over from the previous term. Another master may be the leader
                // by now.
                permit.forget();
            }
            () = self.pacer.wait_for_announcement() => {}
            () = self.shared.reader_closed.notified() => return self.close_with_read_error().map(Some),
        }
        let leader = self.leader_info();
        // An announcement without a leader is of no use to the agent.
        let has_changed =
            self.announced_leader.as_ref() != Some(&leader) && !leader.address.is_empty();
        Some(has_changed.then(|| self.announce_leader(leader)))
    }

    /// Builds a leader announcement. Its address is empty unless another master is the leader.
    fn leader_info(&self) -> Leader {
        let leadership = self.leadership.borrow();
        Leader {
            address: leadership.remote_leader().unwrap_or_default().to_owned(),
            here: false,
            masters: leadership.masters.clone(),
            own: self.app.settings.client_address(),
            link_version: LINK_VERSION,
        }
    }

    fn announce_leader(&mut self, leader: Leader) -> Box<MasterMessage> {
        self.had_session = false;
        self.announced_leader = Some(leader.clone());
        Box::new(MasterMessage {
            fence: None,
            kind: Some(Kind::Leader(leader)),
        })
    }

    /// Starts a session and returns the invitation, or `None` if the leader term has ended
    /// meanwhile.
    fn invite(
        &mut self,
        fence: link::Fence,
        permit: OwnedSemaphorePermit,
    ) -> Option<Box<MasterMessage>> {
        let (connection, messages) = self.app.dispatcher.open_stream();
        let session = AgentSession {
            app: self.app.clone(),
            connection,
            producer: self
                .app
                .input_queue
                .connect(connection, ConnectionClass::Agent),
            destinations: self.app.dispatcher.clone(),
            relay: self.app.agent_relay.clone(),
            usages: self.app.tables_cache.usages.clone(),
            metadata: self.metadata.clone(),
            directories: self.app.agent_directories.clone(),
            addresses: self.app.service_addresses.clone(),
            directory_hash: self.initial_directory_hash.into(),
            agent_id: OnceLock::new(),
            activity: Arc::default(),
            is_pong_awaited: AtomicBool::new(false),
        };
        // The end of a term closes only the streams that exist at that moment, and this one may
        // have been opened just afterward.
        if self.term_fence.borrow().as_ref() != Some(&fence) {
            return None;
        }
        self.had_session = true;
        self.active_stream = Some((messages, fence.term));
        self.invitation = Some((permit, Instant::now() + INVITATION_TIMEOUT));
        self.shared.set_session(Some(Arc::new(session)));
        let own_address = self.app.settings.client_address();
        let leader = Leader {
            address: own_address.clone(),
            here: true,
            masters: self.leadership.borrow().masters.clone(),
            own: own_address,
            link_version: LINK_VERSION,
        };
        self.announced_leader = Some(leader.clone());
        Some(Box::new(MasterMessage {
            fence: Some(fence),
            kind: Some(Kind::Leader(leader)),
        }))
    }
}
