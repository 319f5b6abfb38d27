//! `tepui.agent.v1.AgentLink`: one stream per agent and master, frames in, commands out.
//!
//! A link outlives leaderships. While this master follows, its links are idle: all they carry
//! is who leads. When it comes to lead, every link gets a session with the machine and an
//! invitation to attach - so many at a time as come back with an answer, so that the return of a
//! whole cluster is taken at the pace that the leader bears, and nobody has to wait for a time-out.
//!
//! Frameworks come back at the same time, and few agents are enough to offer them something: so
//! the first invitations are few at a time, and followers name the leader a while later, to the
//! few agents that its own invitation did not reach. Idle links sleep until it is their turn:
//! were all of them woken by a change of leader, there would be nothing else for a while.

use crate::{
    api::{
        context::AppContext,
        grpc::{MAX_MESSAGE_BYTES, authenticate},
    },
    shell::{
        agent_frames::MessageReassembler,
        agent_reports::AgentReports,
        dispatcher::{Dispatcher, StreamReceiver},
        input_queue::{ConnectionClass, InputSender},
        leadership::LeadershipStatus,
        machine_thread::ReplicaEvent,
        relay::{AgentRelay, RelayedResponse},
    },
};
use axum::body::Body;
use futures_util::future::BoxFuture;
use std::{
    convert::Infallible,
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};
use tepui_master_machine::{
    input::{ConnectionId, MasterInput},
    model::{AgentId, Principal, link, link::master_message::Kind},
    output::MessageBody,
};
use tepui_server::{
    auth::Realm,
    grpc_framing, links,
    log_throttle::LogThrottle,
    proto::{
        codec::SmallBuffers,
        tepui::agent::v1::{AnswerPart, Answered, Leader, MasterMessage, Usage, agent_message},
    },
};
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore, watch},
    time::{Instant, sleep, sleep_until, timeout},
};
use tonic::{
    Request, Response, Status, Streaming,
    server::{Grpc, NamedService},
};

/// Invitations that wait for their answers. With a round trip of 10 ms that is room for
/// 100,000 agents a second, more than a machine steps through; with fewer the machine would
/// wait for the network.
const MAX_PENDING_INVITATIONS: usize = 1024;

/// The same while frameworks come back.
const INITIAL_PENDING_INVITATIONS: usize = 64;

/// For so long after the birth of a machine.
const FRAMEWORK_HEAD_START: Duration = Duration::from_millis(250);

/// A follower waits so long before it names another leader.
const LEADER_ANNOUNCE_DELAY: Duration = Duration::from_millis(500);

/// Links that are told at once; a hundredth of all if that is more.
const MIN_ANNOUNCE_BATCH: usize = 64;

/// Until the next ones are told: half a second for all of them, at most.
const ANNOUNCE_BATCH_INTERVAL: Duration = Duration::from_millis(5);

/// An invited agent that has not answered for so long gives its place to the next one. It may
/// still come.
const INVITATION_TIMEOUT: Duration = Duration::from_secs(5);

/// The service. It is written out instead of generated, for the sake of its [`frames`].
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

/// What idle links wait for: first come, first served.
#[derive(Debug)]
struct LinkPacer {
    /// Places for invitations that wait for their answers; none while this master follows, but for
    /// one that comes back late from the leadership before, which its finder throws away.
    invitation_permits: Arc<Semaphore>,
    /// Told once for each link.
    leader_changed: Notify,
    /// Links that wait.
    idle_links: AtomicUsize,
    /// Messages that come in pieces.
    reassembler: MessageReassembler,
    /// Why agents were refused.
    rejection_log: LogThrottle,
}

impl LinkPacer {
    /// An agent that is refused comes again, and others are refused for the same reason.
    fn log_rejection(&self, reason: &str) {
        if let Some(times) = self.rejection_log.record(reason) {
            tracing::warn!(reason, times, "rejected an agent");
        }
    }

    /// Waits until the link is to look who leads.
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

/// Few places at each birth, and the others when frameworks had their time.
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

/// Lets every idle link look who leads, a while after that has changed.
async fn announce_leader_changes(
    pacer: Arc<LinkPacer>,
    mut leadership: watch::Receiver<LeadershipStatus>,
) {
    while leadership.changed().await.is_ok() {
        sleep(LEADER_ANNOUNCE_DELAY).await;
        // What else has changed meanwhile is told with it. That nobody is known to lead helps no
        // agent, and a leader's own links are invited.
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

/// Metadata with which an agent says which release of Tepui it is.
const RELEASE_METADATA: &str = "tepui-release";
/// Nobody calls a release by more bytes.
const MAX_RELEASE_BYTES: usize = 64;

/// What a link is to the machine of one leadership; its end tells the machine.
#[derive(Debug)]
struct AgentSession {
    connection: ConnectionId,
    producer: InputSender<ReplicaEvent>,
    destinations: Arc<Dispatcher>,
    relay: Arc<AgentRelay>,
    usages: Arc<AgentReports>,
    release: Option<Arc<str>>,
    /// Once it is registered.
    agent_id: OnceLock<AgentId>,
}

impl AgentSession {
    /// From now on readers can be led to the agent.
    fn on_registered(&self, id: &str) {
        let id = self.agent_id.get_or_init(|| id.into());
        self.relay.on_agent_connected(id, self.connection);
        self.usages
            .on_agent_connected(id, self.connection, self.release.clone());
    }

    /// What the agent has measured is for readers, and goes no further.
    fn record_usage(&self, usage: Usage) {
        if let Some(id) = self.agent_id.get() {
            self.usages.record_usage(id, self.connection, usage);
        }
    }
}

impl Drop for AgentSession {
    fn drop(&mut self) {
        if let Some(id) = self.agent_id.get() {
            self.relay.on_agent_disconnected(id, self.connection);
            self.usages.on_agent_disconnected(id, self.connection);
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
        let release = release.map(Arc::from);
        let shared = Arc::<SharedLinkState>::default();
        let reader_guard = ReaderClosedGuard(shared.clone());
        let frames =
            grpc_framing::MessageReader::new(Body::new(request.into_inner()), MAX_MESSAGE_BYTES);
        let pacer = self.pacer.clone();
        let reader = tokio::spawn(async move {
            read_agent_messages(frames, principal, &pacer, &reader_guard).await
        });
        let writer = LinkWriter {
            app: app.clone(),
            pacer: self.pacer.clone(),
            release,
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
        // Boxed, for it is handed on with each batch.
        let batches = futures_util::stream::unfold(Box::new(writer), |mut writer| async move {
            Some((writer.next_batch().await?, writer))
        });
        Ok(grpc_framing::streaming_response(batches))
    }

    async fn handle_answer(
        &self,
        request: Request<Streaming<AnswerPart>>,
    ) -> Result<Response<Answered>, Status> {
        authenticate(&self.app, Realm::Agents, &request)?;
        let (response, consumed) = RelayedResponse::read_head(request.into_inner()).await?;
        self.app.agent_relay.deliver_response(response)?;
        // Until then the agent goes on sending.
        match consumed.await {
            Ok(()) => Ok(Response::new(Answered {})),
            Err(_) => Err(Status::cancelled("the client stopped reading the response")),
        }
    }
}

/// What the two halves of a link share.
#[derive(Debug, Default)]
struct SharedLinkState {
    session: Mutex<Option<Arc<AgentSession>>>,
    /// Told once, when the reading half has ended.
    reader_closed: Notify,
    /// What of the agent's could not be read, if that is why it has.
    read_error: OnceLock<String>,
}

impl SharedLinkState {
    /// The session is replaced as a whole, so a panic elsewhere leaves it intact.
    fn session(&self) -> Option<Arc<AgentSession>> {
        let session = self.session.lock();
        session.unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set_session(&self, session: Option<Arc<AgentSession>>) {
        let mut slot = self.session.lock().unwrap_or_else(PoisonError::into_inner);
        let old = std::mem::replace(&mut *slot, session);
        // Its end tells the machine: not with the lock.
        drop(slot);
        drop(old);
    }
}

/// Held by the reading half.
struct ReaderClosedGuard(Arc<SharedLinkState>);

impl Drop for ReaderClosedGuard {
    fn drop(&mut self) {
        self.0.reader_closed.notify_one();
    }
}

/// Hands the agent's frames to the machine, while there is one. Ends with the agent's half of
/// the stream, or with one that cannot be read: the agent is told, or it would send it again.
async fn read_agent_messages(
    mut frames: grpc_framing::MessageReader,
    principal: Option<Principal>,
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
        if let Some(agent_message::Kind::Usage(usage)) = &mut message.kind {
            if let Some(session) = shared.session() {
                session.record_usage(std::mem::take(usage));
            }
            continue;
        }
        // Without a session it belongs to a leadership that is over, or comes before its time: an agent says who
        // it is when it is invited, and a follower keeps nothing of what agents say.
        if let Some(session) = shared.session() {
            let input = || MasterInput::AgentMessage {
                connection: session.connection,
                principal: principal.clone(),
                message,
            };
            session.producer.send_with(input).await;
        }
    }
}

/// The writing half of a link.
struct LinkWriter {
    app: Arc<AppContext>,
    pacer: Arc<LinkPacer>,
    /// Of the agent.
    release: Option<Arc<str>>,
    /// The agent may still think that it has one: it is told at once that this master does not
    /// lead.
    had_session: bool,
    leadership: watch::Receiver<LeadershipStatus>,
    term_fence: watch::Receiver<Option<link::Fence>>,
    /// For the reading half.
    shared: Arc<SharedLinkState>,
    /// Messages of the machine and the term that it leads.
    active_stream: Option<(StreamReceiver, u64)>,
    /// Held from the invitation to its answer, and not beyond the moment named.
    invitation: Option<(OwnedSemaphorePermit, Instant)>,
    /// What an idle link was told last.
    announced_leader: Option<Leader>,
    /// The last word was said.
    is_closed: bool,
    _reader: AbortOnDrop,
}

/// What happened to a link that has a session.
enum LinkEvent {
    Message(Option<MessageBody>),
    /// The invitation was not answered in time.
    InvitationTimedOut,
    ReaderClosed,
}

impl LinkWriter {
    /// The next messages for the agent, as many as wait; `None` at the end of the link.
    async fn next_batch(&mut self) -> Option<Vec<u8>> {
        let mut batch = Vec::new();
        while !self.is_closed
            && (batch.is_empty() || batch.len() < links::BATCH_BYTES && self.has_queued_message())
        {
            let message = match self.active_stream.is_some() {
                true => self.next_session_message().await,
                false => self.next_idle_message().await,
            };
            match message {
                Some(Some(message)) => grpc_framing::append_message(&*message, &mut batch),
                Some(None) => {}
                None => self.is_closed = true,
            }
        }
        (!batch.is_empty()).then_some(batch)
    }

    /// Whether the machine has said more already.
    fn has_queued_message(&self) -> bool {
        self.active_stream
            .as_ref()
            .is_some_and(|(it, _)| it.has_more())
    }

    /// With a session: what the machine says. The outer `None` ends the link, the inner one
    /// stands for nothing to send.
    async fn next_session_message(&mut self) -> Option<Option<Box<MasterMessage>>> {
        let (messages, term) = self.active_stream.as_mut()?;
        let deadline = self.invitation.as_ref().map(|(_, at)| *at);
        let invitation_timeout = async {
            match deadline {
                // Apart, and made only then: each agent has this future for as long as it is silent.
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
                    session.on_registered(&it.agent_id);
                }
                if matches!(message.kind, Some(Kind::Registered(_) | Kind::Refused(_))) {
                    self.invitation = None;
                }
                Some(Some(message))
            }
            LinkEvent::ReaderClosed => self.close_with_read_error().map(Some),
            // The machine has done with this link, the agent may open another one.
            LinkEvent::Message(Some(_)) => None,
            LinkEvent::Message(None) => {
                let term_ended = self.term_fence.borrow().as_ref().map(|it| it.term) != Some(*term);
                self.active_stream = None;
                match self.invitation.take() {
                    // No place of the leadership that comes next.
                    Some((permit, _)) if term_ended => permit.forget(),
                    _ => {}
                }
                self.shared.set_session(None);
                // Closed by the shell: the leadership is over, or the reader is too slow.
                term_ended.then_some(None)
            }
            LinkEvent::InvitationTimedOut => {
                self.invitation = None;
                Some(None)
            }
        }
    }

    /// The last word on a link whose reading half has ended: why, if the agent can do something
    /// about it.
    fn close_with_read_error(&mut self) -> Option<Box<MasterMessage>> {
        self.is_closed = true;
        let message = self.shared.read_error.get()?.clone();
        self.pacer.log_rejection(&message);
        Some(Box::new(MasterMessage {
            fence: None,
            kind: Some(Kind::Refused(link::Refused {
                message,
                shutdown: false,
            })),
        }))
    }

    /// Without a session: tells who leads, or begins a session when this master does.
    async fn next_idle_message(&mut self) -> Option<Option<Box<MasterMessage>>> {
        // The first word comes at once: an agent does not wait for one as it does with masters
        // of older releases.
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
                // Of the leadership before. Another may lead by now.
                permit.forget();
            }
            () = self.pacer.wait_for_announcement() => {}
            () = self.shared.reader_closed.notified() => return self.close_with_read_error().map(Some),
        }
        let leader = self.leader_info();
        // That nobody is known to lead helps no agent.
        let has_changed =
            self.announced_leader.as_ref() != Some(&leader) && !leader.address.is_empty();
        Some(has_changed.then(|| self.announce_leader(leader)))
    }

    /// Who leads, if it is another master.
    fn leader_info(&self) -> Leader {
        let leadership = self.leadership.borrow();
        Leader {
            address: leadership.remote_leader().unwrap_or_default().to_owned(),
            here: false,
            masters: leadership.masters.clone(),
            own: self.app.settings.client_address(),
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

    /// Begins a session; nothing when the leadership has ended meanwhile.
    fn invite(
        &mut self,
        fence: link::Fence,
        permit: OwnedSemaphorePermit,
    ) -> Option<Box<MasterMessage>> {
        let (connection, messages) = self.app.dispatcher.open_stream();
        let session = AgentSession {
            connection,
            producer: self
                .app
                .input_queue
                .connect(connection, ConnectionClass::Agent),
            destinations: self.app.dispatcher.clone(),
            relay: self.app.agent_relay.clone(),
            usages: self.app.tables_cache.usages.clone(),
            release: self.release.clone(),
            agent_id: OnceLock::new(),
        };
        // The end of a leadership closes the streams that there are: this one may have come
        // too late for it.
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
        };
        Some(Box::new(MasterMessage {
            fence: Some(fence),
            kind: Some(Kind::Leader(leader)),
        }))
    }
}

/// Ends the reading half with the writing half.
pub(crate) struct AbortOnDrop(pub(crate) tokio::task::JoinHandle<()>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}
