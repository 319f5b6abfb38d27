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
        context::App,
        grpc::{MAX_MESSAGE, admit},
    },
    shell::{
        agent_frames::Joins,
        dispatcher::{Destinations, Messages},
        input_queue::{Class, Producer},
        leadership::Leadership,
        machine_thread::ReplicaEvent,
        relay::{Answer, Relay},
        agent_reports::Usages,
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
    input::{ConnectionId, Input},
    model::{AgentId, Principal, link, link::master_message::Kind},
    output::Message,
};
use tepui_server::{
    auth::Realm,
    grpc_framing, links,
    proto::{
        codec::SmallBuffers,
        tepui::agent::v1::{AnswerPart, Answered, Leader, MasterMessage, Usage, agent_message},
    },
    log_throttle::Repeats,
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
const INVITATIONS: usize = 1024;

/// The same while frameworks come back.
const FIRST_INVITATIONS: usize = 64;

/// For so long after the birth of a machine.
const FRAMEWORKS_FIRST: Duration = Duration::from_millis(250);

/// A follower waits so long before it names another leader.
const NEWS: Duration = Duration::from_millis(500);

/// Links that are told at once; a hundredth of all if that is more.
const TOLD_AT_ONCE: usize = 64;

/// Until the next ones are told: half a second for all of them, at most.
const BETWEEN_TELLING: Duration = Duration::from_millis(5);

/// An invited agent that has not answered for so long gives its place to the next one. It may
/// still come.
const PATIENCE: Duration = Duration::from_secs(5);

/// The service. It is written out instead of generated, for the sake of its [`frames`].
#[derive(Debug, Clone)]
pub(crate) struct AgentLinks {
    app: Arc<App>,
    turns: Arc<Turns>,
}

impl AgentLinks {
    pub(crate) fn new(app: Arc<App>) -> AgentLinks {
        let turns = Arc::new(Turns {
            places: Arc::new(Semaphore::new(0)),
            news: Notify::new(),
            waiting: AtomicUsize::new(0),
            joins: Joins::default(),
            refusals: Repeats::default(),
        });
        tokio::spawn(open_places(turns.clone(), app.shared.born()));
        tokio::spawn(tell_news(turns.clone(), app.leadership.clone()));
        AgentLinks { app, turns }
    }
}

/// What idle links wait for: first come, first served.
#[derive(Debug)]
struct Turns {
    /// Places for invitations that wait for their answers; none while this master follows, but for
    /// one that comes back late from the leadership before, which its finder throws away.
    places: Arc<Semaphore>,
    /// Told once for each link.
    news: Notify,
    /// Links that wait.
    waiting: AtomicUsize,
    /// Messages that come in pieces.
    joins: Joins,
    /// Why agents were refused.
    refusals: Repeats,
}

impl Turns {
    /// An agent that is refused comes again, and others are refused for the same reason.
    fn refused(&self, reason: &str) {
        if let Some(times) = self.refusals.count(reason) {
            tracing::warn!(reason, times, "agents are refused");
        }
    }

    /// Waits until the link is to look who leads.
    async fn news(&self) {
        struct Waits<'a>(&'a AtomicUsize);
        impl Drop for Waits<'_> {
            fn drop(&mut self) {
                self.0.fetch_sub(1, Ordering::Relaxed);
            }
        }
        self.waiting.fetch_add(1, Ordering::Relaxed);
        let _waits = Waits(&self.waiting);
        self.news.notified().await;
    }
}

/// Few places at each birth, and the others when frameworks had their time.
async fn open_places(turns: Arc<Turns>, mut born: watch::Receiver<Option<link::Fence>>) {
    loop {
        let fence = match born.wait_for(Option::is_some).await {
            Ok(fence) => fence.clone(),
            Err(_) => return,
        };
        turns.places.add_permits(FIRST_INVITATIONS);
        let lasts = timeout(FRAMEWORKS_FIRST, born.wait_for(|it| *it != fence))
            .await
            .is_err();
        if lasts {
            let others = INVITATIONS - FIRST_INVITATIONS;
            turns.places.add_permits(others);
        }
        let over = born.wait_for(|it| *it != fence).await.is_err();
        turns.places.forget_permits(usize::MAX);
        if over {
            return;
        }
    }
}

/// Lets every idle link look who leads, a while after that has changed.
async fn tell_news(turns: Arc<Turns>, mut leadership: watch::Receiver<Leadership>) {
    while leadership.changed().await.is_ok() {
        sleep(NEWS).await;
        // What else has changed meanwhile is told with it. That nobody is known to lead helps no
        // agent, and a leader's own links are invited.
        if leadership.borrow_and_update().elsewhere().is_none() {
            continue;
        }
        let mut left = turns.waiting.load(Ordering::Relaxed);
        let at_once = (left / 100).max(TOLD_AT_ONCE);
        while left > 0 {
            for _ in 0..left.min(at_once) {
                turns.news.notify_one();
            }
            left = left.saturating_sub(at_once);
            sleep(BETWEEN_TELLING).await;
        }
    }
}

/// Metadata with which an agent says which release of Tepui it is.
const RELEASE: &str = "tepui-release";
/// Nobody calls a release by more bytes.
const LONGEST_RELEASE: usize = 64;

/// What a link is to the machine of one leadership; its end tells the machine.
#[derive(Debug)]
struct Session {
    connection: ConnectionId,
    producer: Producer<ReplicaEvent>,
    destinations: Arc<Destinations>,
    relay: Arc<Relay>,
    usages: Arc<Usages>,
    release: Option<Arc<str>>,
    /// Once it is registered.
    agent: OnceLock<AgentId>,
}

impl Session {
    /// From now on readers can be led to the agent.
    fn registered(&self, id: &str) {
        let id = self.agent.get_or_init(|| id.into());
        self.relay.linked(id, self.connection);
        self.usages
            .linked(id, self.connection, self.release.clone());
    }

    /// What the agent has measured is for readers, and goes no further.
    fn measured(&self, usage: Usage) {
        if let Some(id) = self.agent.get() {
            self.usages.put(id, self.connection, usage);
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if let Some(id) = self.agent.get() {
            self.relay.left(id, self.connection);
            self.usages.left(id, self.connection);
        }
        self.destinations.forget_stream(self.connection);
        self.producer.send_last(Input::AgentDisconnected {
            connection: self.connection,
        });
    }
}

impl NamedService for AgentLinks {
    const NAME: &'static str = "tepui.agent.v1.AgentLink";
}

impl tower::Service<http::Request<tonic::body::Body>> for AgentLinks {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<tonic::body::Body>) -> Self::Future {
        let attached = match request.uri().path() {
            links::PATH => self.attach(Request::from_http(request)),
            "/tepui.agent.v1.AgentLink/Answer" => {
                let links = self.clone();
                return Box::pin(async move {
                    let codec = SmallBuffers::default();
                    let mut grpc = Grpc::new(codec).max_decoding_message_size(MAX_MESSAGE);
                    let answer = tower::service_fn(|it| links.answer(it));
                    Ok(grpc.client_streaming(answer, request).await.map(Body::new))
                });
            }
            _ => Err(Status::unimplemented("there is no such method")),
        };
        let response = attached.unwrap_or_else(Status::into_http);
        Box::pin(std::future::ready(Ok(response)))
    }
}

impl AgentLinks {
    fn attach(&self, request: Request<tonic::body::Body>) -> Result<http::Response<Body>, Status> {
        let app = &self.app;
        let client = admit(app, Realm::Agents, &request);
        let client = client.inspect_err(|it| self.turns.refused(it.message()))?;
        let principal = client.principal;
        let release = request.metadata().get(RELEASE);
        let release = release.and_then(|it| it.to_str().ok());
        let release = release.filter(|it| it.len() <= LONGEST_RELEASE);
        let release = release.map(Arc::from);
        let ends = Arc::<Ends>::default();
        let alive = Alive(ends.clone());
        let frames = grpc_framing::Reader::new(Body::new(request.into_inner()), MAX_MESSAGE);
        let turns = self.turns.clone();
        let reader = tokio::spawn(async move { read(frames, principal, &turns, &alive).await });
        let outgoing = Outgoing {
            app: app.clone(),
            turns: self.turns.clone(),
            release,
            had_session: false,
            leadership: app.leadership.clone(),
            born: app.shared.born(),
            ends,
            current: None,
            place: None,
            told: None,
            is_over: false,
            _reader: Reader(reader),
        };
        // Boxed, for it is handed on with each batch.
        let batches = futures_util::stream::unfold(Box::new(outgoing), |mut outgoing| async move {
            Some((outgoing.batch().await?, outgoing))
        });
        Ok(grpc_framing::answer(batches))
    }

    async fn answer(
        &self,
        request: Request<Streaming<AnswerPart>>,
    ) -> Result<Response<Answered>, Status> {
        admit(&self.app, Realm::Agents, &request)?;
        let (answer, read) = Answer::begin(request.into_inner()).await?;
        self.app.relay.hand_over(answer)?;
        // Until then the agent goes on sending.
        match read.await {
            Ok(()) => Ok(Response::new(Answered {})),
            Err(_) => Err(Status::cancelled("nobody reads it any more")),
        }
    }
}

/// What the two halves of a link share.
#[derive(Debug, Default)]
struct Ends {
    session: Mutex<Option<Arc<Session>>>,
    /// Told once, when the reading half has ended.
    gone: Notify,
    /// What of the agent's could not be read, if that is why it has.
    problem: OnceLock<String>,
}

impl Ends {
    /// The session is replaced as a whole, so a panic elsewhere leaves it intact.
    fn session(&self) -> Option<Arc<Session>> {
        let session = self.session.lock();
        session.unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set_session(&self, session: Option<Arc<Session>>) {
        let mut place = self.session.lock().unwrap_or_else(PoisonError::into_inner);
        let old = std::mem::replace(&mut *place, session);
        // Its end tells the machine: not with the lock.
        drop(place);
        drop(old);
    }
}

/// Held by the reading half.
struct Alive(Arc<Ends>);

impl Drop for Alive {
    fn drop(&mut self) {
        self.0.gone.notify_one();
    }
}

/// Hands the agent's frames to the machine, while there is one. Ends with the agent's half of
/// the stream, or with one that cannot be read: the agent is told, or it would send it again.
async fn read(
    mut frames: grpc_framing::Reader,
    principal: Option<Principal>,
    turns: &Turns,
    Alive(ends): &Alive,
) {
    loop {
        let mut message = match turns.joins.next(&mut frames).await {
            Ok(Some(message)) => message,
            Ok(None) => return,
            Err(problem) => {
                let _ = ends.problem.set(problem);
                return;
            }
        };
        if let Some(agent_message::Kind::Usage(usage)) = &mut message.kind {
            if let Some(session) = ends.session() {
                session.measured(std::mem::take(usage));
            }
            continue;
        }
        // Without a session it belongs to a leadership that is over, or comes before its time: an agent says who
        // it is when it is invited, and a follower keeps nothing of what agents say.
        if let Some(session) = ends.session() {
            let input = || Input::AgentMessage {
                connection: session.connection,
                principal: principal.clone(),
                message,
            };
            session.producer.send_with(input).await;
        }
    }
}

/// The writing half of a link.
struct Outgoing {
    app: Arc<App>,
    turns: Arc<Turns>,
    /// Of the agent.
    release: Option<Arc<str>>,
    /// The agent may still think that it has one: it is told at once that this master does not
    /// lead.
    had_session: bool,
    leadership: watch::Receiver<Leadership>,
    born: watch::Receiver<Option<link::Fence>>,
    /// For the reading half.
    ends: Arc<Ends>,
    /// Messages of the machine and the term that it leads.
    current: Option<(Messages, u64)>,
    /// Held from the invitation to its answer, and not beyond the moment named.
    place: Option<(OwnedSemaphorePermit, Instant)>,
    /// What an idle link was told last.
    told: Option<Leader>,
    /// The last word was said.
    is_over: bool,
    _reader: Reader,
}

/// What happened to a link that has a session.
enum Event {
    Message(Option<Message>),
    /// The invitation was not answered in time.
    Late,
    Gone,
}

impl Outgoing {
    /// The next messages for the agent, as many as wait; `None` at the end of the link.
    async fn batch(&mut self) -> Option<Vec<u8>> {
        let mut batch = Vec::new();
        while !self.is_over && (batch.is_empty() || batch.len() < links::BATCH && self.has_more()) {
            let message = match self.current.is_some() {
                true => self.converse().await,
                false => self.idle().await,
            };
            match message {
                Some(Some(message)) => grpc_framing::put(&*message, &mut batch),
                Some(None) => {}
                None => self.is_over = true,
            }
        }
        (!batch.is_empty()).then_some(batch)
    }

    /// Whether the machine has said more already.
    fn has_more(&self) -> bool {
        self.current.as_ref().is_some_and(|(it, _)| it.has_more())
    }

    /// With a session: what the machine says. The outer `None` ends the link, the inner one
    /// stands for nothing to send.
    async fn converse(&mut self) -> Option<Option<Box<MasterMessage>>> {
        let (messages, term) = self.current.as_mut()?;
        let late = self.place.as_ref().map(|(_, at)| *at);
        let patience = async {
            match late {
                // Apart, and made only then: each agent has this future for as long as it is silent.
                Some(at) => Box::pin(sleep_until(at)).await,
                None => std::future::pending().await,
            }
        };
        let event = tokio::select! {
            biased;
            message = messages.recv() => Event::Message(message),
            () = self.ends.gone.notified() => Event::Gone,
            () = patience => Event::Late,
        };
        match event {
            Event::Message(Some(Message::ToAgent(message))) => {
                if let Some(Kind::Refused(it)) = &message.kind {
                    self.turns.refused(&it.message);
                }
                if let (Some(Kind::Registered(it)), Some(session)) =
                    (&message.kind, self.ends.session())
                {
                    session.registered(&it.agent_id);
                }
                if matches!(message.kind, Some(Kind::Registered(_) | Kind::Refused(_))) {
                    self.place = None;
                }
                Some(Some(message))
            }
            Event::Gone => self.refuse_unread().map(Some),
            // The machine has done with this link, the agent may open another one.
            Event::Message(Some(_)) => None,
            Event::Message(None) => {
                let over = self.born.borrow().as_ref().map(|it| it.term) != Some(*term);
                self.current = None;
                match self.place.take() {
                    // No place of the leadership that comes next.
                    Some((place, _)) if over => place.forget(),
                    _ => {}
                }
                self.ends.set_session(None);
                // Closed by the shell: the leadership is over, or the reader is too slow.
                over.then_some(None)
            }
            Event::Late => {
                self.place = None;
                Some(None)
            }
        }
    }

    /// The last word on a link whose reading half has ended: why, if the agent can do something
    /// about it.
    fn refuse_unread(&mut self) -> Option<Box<MasterMessage>> {
        self.is_over = true;
        let message = self.ends.problem.get()?.clone();
        self.turns.refused(&message);
        Some(Box::new(MasterMessage {
            fence: None,
            kind: Some(Kind::Refused(link::Refused {
                message,
                shutdown: false,
            })),
        }))
    }

    /// Without a session: tells who leads, or begins a session when this master does.
    async fn idle(&mut self) -> Option<Option<Box<MasterMessage>>> {
        // The first word comes at once: an agent does not wait for one as it does with masters
        // of older releases.
        if self.told.is_none() || self.had_session {
            let leader = self.leader();
            return Some(Some(self.tell(leader)));
        }
        tokio::select! {
            place = self.turns.places.clone().acquire_owned() => {
                let (place, fence) = (place.ok()?, self.born.borrow().clone());
                if let Some(fence) = fence {
                    return Some(self.invite(fence, place));
                }
                // Of the leadership before. Another may lead by now.
                place.forget();
            }
            () = self.turns.news() => {}
            () = self.ends.gone.notified() => return self.refuse_unread().map(Some),
        }
        let leader = self.leader();
        // That nobody is known to lead helps no agent.
        let is_news = self.told.as_ref() != Some(&leader) && !leader.address.is_empty();
        Some(is_news.then(|| self.tell(leader)))
    }

    /// Who leads, if it is another master.
    fn leader(&self) -> Leader {
        let leadership = self.leadership.borrow();
        Leader {
            address: leadership.elsewhere().unwrap_or_default().to_owned(),
            here: false,
            masters: leadership.masters.clone(),
            own: self.app.settings.client_address(),
        }
    }

    fn tell(&mut self, leader: Leader) -> Box<MasterMessage> {
        self.had_session = false;
        self.told = Some(leader.clone());
        Box::new(MasterMessage {
            fence: None,
            kind: Some(Kind::Leader(leader)),
        })
    }

    /// Begins a session; nothing when the leadership has ended meanwhile.
    fn invite(
        &mut self,
        fence: link::Fence,
        place: OwnedSemaphorePermit,
    ) -> Option<Box<MasterMessage>> {
        let (connection, messages) = self.app.destinations.stream();
        let session = Session {
            connection,
            producer: self.app.intake.connect(connection, Class::Agent),
            destinations: self.app.destinations.clone(),
            relay: self.app.relay.clone(),
            usages: self.app.browser.usages.clone(),
            release: self.release.clone(),
            agent: OnceLock::new(),
        };
        // The end of a leadership closes the streams that there are: this one may have come
        // too late for it.
        if self.born.borrow().as_ref() != Some(&fence) {
            return None;
        }
        self.had_session = true;
        self.current = Some((messages, fence.term));
        self.place = Some((place, Instant::now() + PATIENCE));
        self.ends.set_session(Some(Arc::new(session)));
        let own = self.app.settings.client_address();
        let leader = Leader {
            address: own.clone(),
            here: true,
            masters: self.leadership.borrow().masters.clone(),
            own,
        };
        Some(Box::new(MasterMessage {
            fence: Some(fence),
            kind: Some(Kind::Leader(leader)),
        }))
    }
}

/// Ends the reading half with the writing half.
pub(crate) struct Reader(pub(crate) tokio::task::JoinHandle<()>);

impl Drop for Reader {
    fn drop(&mut self) {
        self.0.abort();
    }
}
