//! Links to the masters: one task and one stream for each.
//!
//! There is a link to every master that the flags, a leader or another master named. Those to
//! followers are idle: they only tell who leads. A master that leads invites the agent on the
//! link that is there already; the machine knows of links with an invitation alone.

use crate::{
    api::metrics::Counters,
    shell::{machine_thread::Inbox, reverse_proxy::Readers},
};
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream::BoxStream};
use rand::Rng;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tepui_agent_machine::{
    input::{Input, LinkId},
    model::link::{AgentMessage, Leader, MasterMessage, agent_message, master_message},
};
use tepui_server::{
    body::MAX_BODY,
    links::{Declined, Link},
    chunking,
    proto::tepui::agent::v1::agent_link_client::AgentLinkClient,
    reload::Live,
    log_throttle::Repeats,
    version,
};
use tepui_tls::Client as Tls;
use tokio::{
    sync::{Notify, mpsc, watch},
    time::timeout,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{
    Code, Request, Status,
    metadata::AsciiMetadataValue,
    transport::{Channel, Endpoint},
};

/// Frames that wait for a link: a registration and the updates of all tasks of a large
/// machine. A link that has more is too slow, and is closed.
const FRAMES: usize = 16_384;
/// A master has this long to take a connection, and again to take the link.
const CONNECT: Duration = Duration::from_secs(5);
/// First bound of the wait between two tries; it doubles up to the last.
const FIRST_BACKOFF: Duration = Duration::from_millis(100);
const LAST_BACKOFF: Duration = Duration::from_secs(5);
/// The last for a master that does not admit this agent: somebody has to change something first.
const LAST_REFUSED: Duration = Duration::from_secs(60);
/// Before a second way to a master that is linked is looked at again.
const DUPLICATE: Duration = Duration::from_secs(60);
/// Silence after which a registered link is dropped, until a master says another
/// (`15 s * 5`). Idle links are watched by what carries them.
const SILENCE: Duration = Duration::from_secs(75);
/// The longest frame of a master: a task as long as a framework's request may be, and what the
/// master says with it.
const MAX_FRAME: usize = 2 * MAX_BODY;
/// A master of an older release says nothing before it is asked: it leads, or it would have
/// refused the link.
const UNINVITED: Duration = Duration::from_secs(1);
/// Leaders followed that nobody else named; the oldest is forgotten for a newer one.
const HINTED: usize = 8;

/// Bytes of messages of executors that wait for a link: what is beyond is lost, as it may be with Mesos.
const MESSAGES: usize = 16 << 20;

/// What a master says on a link, or why that broke.
type Heard = BoxStream<'static, Result<MasterMessage, String>>;

/// A link on which the agent is invited.
struct Open {
    /// Bytes of messages of executors among the frames.
    messages: Arc<AtomicUsize>,
    frames: mpsc::Sender<AgentMessage>,
    control: Arc<Control>,
}

/// Orders for the task of a link.
#[derive(Default)]
struct Control {
    /// Close, and wait this long before the next try.
    close: Mutex<Option<Duration>>,
    notify: Notify,
}

/// What keeps a link to one address.
struct Task {
    /// To be woken when there is news.
    wake: Arc<Notify>,
    abort: tokio::task::AbortHandle,
    /// Of the link that is up.
    control: Option<Arc<Control>>,
}

#[derive(Default)]
struct State {
    open: BTreeMap<LinkId, Open>,
    next: u64,
    /// By address.
    tasks: BTreeMap<String, Task>,
    /// What the flags stand for.
    found: BTreeSet<String>,
    /// What the leader named last.
    learnt: BTreeSet<String>,
    /// Addresses that came as hints, oldest first.
    hinted: VecDeque<String>,
    /// Masters by the address that they give themselves, and the address of their link.
    linked: BTreeMap<String, String>,
    stopped: bool,
}

impl State {
    fn is_wanted(&self, address: &str) -> bool {
        !self.stopped
            && (self.found.contains(address)
                || self.learnt.contains(address)
                || self.hinted.iter().any(|it| it == address))
    }
}

/// All links. They need the runtime that they were made in.
pub(crate) struct Links {
    state: Mutex<State>,
    inbox: Inbox,
    authorization: Live<Option<String>>,
    /// How to know masters; in clear text without.
    tls: Option<Tls>,
    runtime: tokio::runtime::Handle,
    /// The master (`host:port`) on which the agent registered last.
    registered_on: watch::Sender<Option<String>>,
    /// Why masters refused.
    refusals: Repeats,
    counters: Arc<Counters>,
    /// Who reads through masters.
    pub(crate) readers: Readers,
}

impl Links {
    /// No link yet. `authorization` is the header of that name.
    pub(crate) fn new(
        inbox: Inbox,
        authorization: Live<Option<String>>,
        counters: Arc<Counters>,
        tls: Option<Tls>,
    ) -> Arc<Links> {
        Arc::new(Links {
            state: Mutex::default(),
            inbox,
            authorization,
            tls,
            runtime: tokio::runtime::Handle::current(),
            registered_on: watch::Sender::new(None),
            refusals: Repeats::default(),
            counters,
            readers: Readers::default(),
        })
    }

    /// A registration came to nothing. What is tried again in vain is told, and how often.
    fn failed(&self, master: &str, reason: &str) {
        self.counters.failed_registrations.fetch_add(1, Relaxed);
        if let Some(times) = self.refusals.count(reason) {
            tracing::warn!(
                master,
                reason,
                times,
                "not registered: trying on, less often"
            );
        }
    }

    /// Opens a link for what the agent says: on a connection that carries nothing else, where the master knows of that.
    async fn attach(
        &self,
        address: &str,
        said: impl Stream<Item = AgentMessage> + Send + 'static,
    ) -> Result<Heard, Status> {
        let silent = |_| Status::unavailable("it does not answer");
        let headers = self.request(()).into_parts().0.into_headers();
        let opened = Link::open(address, self.tls.as_ref(), headers);
        match timeout(2 * CONNECT, opened).await.map_err(silent)? {
            Ok(link) => return Ok(link.converse(said, MAX_FRAME)),
            Err(Declined::Unreachable(error)) => {
                return Err(Status::unavailable(tepui_errors::chain(&error)));
            }
            Err(Declined::Refused(head)) => {
                let status = Status::from_header_map(&head);
                return Err(status.unwrap_or_else(|| Status::unknown("it refuses the link")));
            }
            Err(Declined::Unknown(why)) => {
                tracing::info!(master = address, why, "the link is tried by HTTP/2")
            }
        }
        let mut client = self.connect(address).await.map_err(Status::unavailable)?;
        let attached = timeout(CONNECT, client.attach(self.request(said))).await;
        let heard = attached.map_err(silent)??.into_inner();
        Ok(heard.map_err(|it| it.message().to_owned()).boxed())
    }

    /// A connection of gRPC to a master.
    ///
    /// # Errors
    /// Why there is none.
    pub(super) async fn connect(&self, address: &str) -> Result<AgentLinkClient<Channel>, String> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|error| format!("{address:?} is no address: {error}"))?
            .connect_timeout(CONNECT)
            .tcp_nodelay(true)
            .http2_keep_alive_interval(Duration::from_secs(20))
            .keep_alive_timeout(Duration::from_secs(20))
            .keep_alive_while_idle(true);
        let connecting = tepui_tls::grpc::connect(endpoint, self.tls.as_ref());
        match timeout(CONNECT, connecting).await {
            Ok(Ok(channel)) => {
                Ok(AgentLinkClient::new(channel).max_decoding_message_size(MAX_FRAME))
            }
            Ok(Err(error)) => Err(tepui_errors::chain(&error)),
            Err(_) => Err("it does not take connections".to_owned()),
        }
    }

    /// A request in the agent's name, which says of which release it is.
    pub(super) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        let release = AsciiMetadataValue::from_static(version::OWN);
        request.metadata_mut().insert("tepui-release", release);
        let authorization = self.authorization.now();
        // Base64 behind a word: always valid.
        let authorization = authorization.as_ref().as_ref();
        if let Some(value) = authorization.and_then(|it| it.parse::<AsciiMetadataValue>().ok()) {
            request.metadata_mut().insert("authorization", value);
        }
        request
    }

    /// On which master (`host:port`) the agent registered last.
    pub(crate) fn registered_on(&self) -> watch::Receiver<Option<String>> {
        self.registered_on.subscribe()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // Nothing can panic half-way through a change.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// All that a detector knows of now: `host:port` each.
    pub(crate) fn found(self: &Arc<Self>, masters: BTreeSet<String>) {
        let mut state = self.lock();
        state.found = masters;
        self.keep_wanted(&mut state);
    }

    /// All masters that the leader knows of. A leader names itself at least.
    pub(crate) fn learn(self: &Arc<Self>, masters: &[String]) {
        let mut state = self.lock();
        if !masters.is_empty() && !masters.iter().eq(&state.learnt) {
            state.learnt = masters.iter().cloned().collect();
            self.keep_wanted(&mut state);
        }
    }

    /// Starts what is missing and ends what nobody names any more.
    fn keep_wanted(self: &Arc<Self>, state: &mut State) {
        let State {
            found,
            learnt,
            hinted,
            ..
        } = &*state;
        let wanted: BTreeSet<String> = found.iter().chain(learnt).chain(hinted).cloned().collect();
        for (address, task) in &state.tasks {
            if !wanted.contains(address) {
                task.wake.notify_one();
                if let Some(control) = &task.control {
                    control.close(Duration::ZERO);
                }
            }
        }
        for address in wanted {
            self.keep(state, &address);
        }
    }

    fn keep(self: &Arc<Self>, state: &mut State, address: &str) {
        if state.stopped || state.tasks.contains_key(address) {
            return;
        }
        let wake = Arc::new(Notify::new());
        let task = keep(self.clone(), address.to_owned(), wake.clone());
        let task = Task {
            wake,
            abort: self.runtime.spawn(task).abort_handle(),
            control: None,
        };
        state.tasks.insert(address.to_owned(), task);
    }

    /// Tries the leader now, unless there is a link to it.
    pub(crate) fn follow(self: &Arc<Self>, leader: &str) {
        let mut state = self.lock();
        if leader.is_empty() || state.stopped || state.linked.contains_key(leader) {
            return;
        }
        if let Some(task) = state.tasks.get(leader) {
            task.wake.notify_one();
            return;
        }
        if state.hinted.len() >= HINTED {
            state.hinted.pop_front();
        }
        tracing::info!(leader, "following the leader");
        state.hinted.push_back(leader.to_owned());
        self.keep_wanted(&mut state);
    }

    /// Queues a message, in as many frames as it takes. A link that is closed loses it: the machine hears of that anyway.
    pub(crate) fn send(&self, link: LinkId, frame: AgentMessage) {
        let state = self.lock();
        let Some(open) = state.open.get(&link) else {
            return;
        };
        let length = length(&frame);
        if open.messages.fetch_add(length, Relaxed) > MESSAGES && length > 0 {
            open.messages.fetch_sub(length, Relaxed);
            return;
        }
        for frame in chunking::cut(frame) {
            if open.frames.try_send(frame).is_err() {
                open.control.close(Duration::ZERO);
                return;
            }
        }
    }

    /// Tells every master that leads, if it has the time for it: nobody misses this.
    pub(crate) fn tell(&self, message: &AgentMessage) {
        for open in self.lock().open.values() {
            let frames = chunking::cut(message.clone());
            // Whole or not at all: what follows on pieces would not be understood.
            if let Ok(places) = open.frames.try_reserve_many(frames.len()) {
                places
                    .zip(frames)
                    .for_each(|(place, frame)| place.send(frame));
            }
        }
    }

    /// Closes a link; its master is tried again after a while.
    pub(crate) fn close(&self, link: LinkId, after: Duration) {
        if let Some(open) = self.lock().open.get(&link) {
            open.control.close(after);
        }
    }

    /// Opens no more links; those that are open stay until they end.
    pub(crate) fn open_no_more(&self) {
        self.lock().stopped = true;
    }

    /// Closes everything for good.
    pub(crate) fn stop(&self) {
        let mut state = self.lock();
        state.stopped = true;
        for task in state.tasks.values() {
            task.abort.abort();
        }
        state.open.clear();
    }

    /// Whether everything queued for masters has been taken.
    pub(crate) fn is_flushed(&self) -> bool {
        let state = self.lock();
        state
            .open
            .values()
            .all(|it| it.frames.capacity() == it.frames.max_capacity())
    }

    fn wake_others(&self, own: &str) {
        for (address, task) in &self.lock().tasks {
            if address != own {
                task.wake.notify_one();
            }
        }
    }

    /// Another address leads to the same master.
    fn is_duplicate(&self, own: &str, address: &str) -> bool {
        if own.is_empty() {
            return false;
        }
        let mut state = self.lock();
        let linked = state.linked.entry(own.to_owned());
        *linked.or_insert_with(|| address.to_owned()) != address
    }
}

impl Control {
    fn close(&self, after: Duration) {
        *self.close.lock().unwrap_or_else(PoisonError::into_inner) = Some(after);
        self.notify.notify_one();
    }

    async fn closed(&self) -> Duration {
        loop {
            let ordered = self
                .close
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .take();
            if let Some(after) = ordered {
                return after;
            }
            self.notify.notified().await;
        }
    }
}

/// The time of a link during which its master leads. Its end is told to the machine, however
/// it comes.
struct Session {
    links: Arc<Links>,
    link: LinkId,
    term: u64,
}

impl Session {
    async fn begin(links: &Arc<Links>, up: &Up, term: u64) -> Session {
        let link = {
            let mut state = links.lock();
            state.next += 1;
            let link = LinkId(state.next);
            let open = Open {
                messages: up.messages.clone(),
                frames: up.frames.clone(),
                control: up.control.clone(),
            };
            state.open.insert(link, open);
            link
        };
        let session = Session {
            links: links.clone(),
            link,
            term,
        };
        links.inbox.input(Input::LinkUp { link, term }).await;
        session
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.links.lock().open.remove(&self.link);
        let (inbox, link) = (self.links.inbox.clone(), self.link);
        self.links
            .runtime
            .spawn(async move { inbox.input(Input::LinkDown { link }).await });
    }
}

/// A link that is up, and its place in the tables.
struct Up {
    links: Arc<Links>,
    address: String,
    messages: Arc<AtomicUsize>,
    frames: mpsc::Sender<AgentMessage>,
    control: Arc<Control>,
}

impl Drop for Up {
    fn drop(&mut self) {
        let mut state = self.links.lock();
        if let Some(task) = state.tasks.get_mut(&self.address) {
            task.control = None;
        }
        state.linked.retain(|_, linked| *linked != self.address);
    }
}

/// How a try ended.
enum Ended {
    /// The wait before the next one is for the back-off to say.
    Failed,
    /// So it is, and no news makes it shorter.
    Refused,
    /// The link was up, and ended while the agent waited for the answer to its registration: it
    /// may do so every time.
    InVain,
    /// There is another way to the same master.
    Duplicate,
    /// A link was up. Told to wait, it waits.
    Closed(Option<Duration>),
}

/// Keeps a link to one master as long as somebody names it.
async fn keep(links: Arc<Links>, address: String, wake: Arc<Notify>) {
    let mut backoff = FIRST_BACKOFF;
    let mut reported = false;
    loop {
        {
            let mut state = links.lock();
            if !state.is_wanted(&address) {
                state.tasks.remove(&address);
                return;
            }
        }
        let (wait, is_refused) = match attempt(&links, &address, &mut reported).await {
            Ended::Failed => {
                backoff = (backoff * 2).min(LAST_BACKOFF);
                (backoff, false)
            }
            Ended::Refused => {
                backoff = (backoff * 2).min(LAST_REFUSED);
                (backoff, true)
            }
            Ended::InVain => {
                links.failed(&address, "the master ended the link without an answer");
                backoff = (backoff * 2).min(LAST_REFUSED);
                (backoff, false)
            }
            Ended::Duplicate => (DUPLICATE, false),
            Ended::Closed(after) => {
                reported = false;
                backoff = FIRST_BACKOFF;
                // Another way to the same master may be open, another master may lead now.
                links.wake_others(&address);
                let wait = after.unwrap_or(FIRST_BACKOFF).max(FIRST_BACKOFF);
                (wait, wait > FIRST_BACKOFF)
            }
        };
        // Half of it is left to chance: the agents of a cluster shall not come at once.
        let wait = wait.mul_f64(rand::rng().random_range(0.5..1.0));
        tokio::select! {
            () = tokio::time::sleep(wait) => {}
            // News about leaders comes in bursts.
            () = wake.notified(), if !is_refused => {
                tokio::time::sleep(FIRST_BACKOFF / 4).await;
            }
        }
    }
}

/// Bytes of a message of an executor; none of others.
fn length(frame: &AgentMessage) -> usize {
    match &frame.kind {
        Some(agent_message::Kind::ExecutorMessage(it)) => it.data.len(),
        _ => 0,
    }
}

async fn attempt(links: &Arc<Links>, address: &str, reported: &mut bool) -> Ended {
    let mut report = |problem: String| {
        // Once in a row is enough for the log.
        if !std::mem::replace(reported, true) {
            tracing::info!(master = address, problem, "no link to this master yet");
        }
        Ended::Failed
    };
    let (frames, queue) = mpsc::channel(FRAMES);
    let messages = Arc::new(AtomicUsize::new(0));
    let waiting = messages.clone();
    let queue = ReceiverStream::new(queue).inspect(move |frame| {
        waiting.fetch_sub(length(frame), Relaxed);
    });
    let stream = match links.attach(address, queue).await {
        Ok(stream) => stream,
        Err(status) => {
            // As older releases refuse it where they do not lead.
            let leader = status
                .metadata()
                .get("tepui-leader")
                .and_then(|it| it.to_str().ok());
            if let Some(leader) = leader
                && leader != address
            {
                links.follow(leader);
            }
            let is_refused = matches!(
                status.code(),
                Code::Unauthenticated | Code::PermissionDenied
            );
            return match report(status.message().to_owned()) {
                Ended::Failed if is_refused => Ended::Refused,
                ended => ended,
            };
        }
    };
    let up = Up {
        links: links.clone(),
        address: address.to_owned(),
        messages,
        frames,
        control: Arc::default(),
    };
    match links.lock().tasks.get_mut(address) {
        Some(task) => task.control = Some(up.control.clone()),
        None => return Ended::Failed,
    }
    tracing::debug!(master = address, "linked");
    tokio::select! {
        ended = serve(links, &up, stream) => ended,
        after = up.control.closed() => Ended::Closed(Some(after)),
    }
}

/// Hands the frames of a leader to the machine, until the link ends or is silent.
async fn serve(links: &Arc<Links>, up: &Up, mut stream: Heard) -> Ended {
    let master = up.address.as_str();
    let mut session: Option<Session> = None;
    let mut silence = SILENCE;
    let mut said = false;
    // An invited agent registers at once.
    let mut registers = false;
    let ended = |registers| match registers {
        true => Ended::InVain,
        false => Ended::Closed(None),
    };
    loop {
        let message = match (&session, said) {
            (Some(_), _) => timeout(silence, stream.try_next()).await,
            (None, true) => Ok(stream.try_next().await),
            (None, false) => timeout(UNINVITED, stream.try_next()).await,
        };
        let message = match message {
            Ok(Ok(Some(message))) => message,
            Ok(Ok(None)) => {
                tracing::info!(master, "the master ended the link");
                return ended(registers);
            }
            Ok(Err(problem)) => {
                tracing::info!(master, problem, "the link broke");
                return ended(registers);
            }
            Err(_) if session.is_none() => {
                said = true;
                session = Some(Session::begin(links, up, 0).await);
                continue;
            }
            Err(_) => {
                tracing::warn!(master, ?silence, "no word from the master: link dropped");
                return Ended::Closed(None);
            }
        };
        said = true;
        let message = match (message.kind, &session) {
            (Some(master_message::Kind::Fetch(fetch)), Some(_)) => {
                links.readers.answer(links, master, fetch);
                continue;
            }
            (kind, _) => MasterMessage { kind, ..message },
        };
        match &message.kind {
            Some(master_message::Kind::Leader(leader)) => {
                if links.is_duplicate(&leader.own, master) {
                    return Ended::Duplicate;
                }
                let term = message.fence.as_ref().map_or(0, |it| it.term);
                let before = session.as_ref().map(|it| it.link);
                session = hear(links, up, session, leader, term).await;
                let now = session.as_ref().map(|it| it.link);
                registers = now.is_some() && (registers || now != before);
            }
            Some(master_message::Kind::Registered(it)) => {
                tracing::info!(master, agent_id = it.agent_id, "registered");
                registers = false;
                links.registered_on.send_replace(Some(master.to_owned()));
                if it.total_ping_timeout_ns > 0 {
                    silence = Duration::from_nanos(it.total_ping_timeout_ns);
                }
            }
            Some(master_message::Kind::Refused(it)) => {
                links.failed(master, &it.message);
            }
            _ => {}
        }
        let refused = matches!(message.kind, Some(master_message::Kind::Refused(_)));
        if let Some(session) = &session {
            let (link, message) = (session.link, Box::new(message));
            links.inbox.input(Input::Master { link, message }).await;
        }
        if refused {
            // The master hangs up now, and the machine says how long to stay away: its order must
            // find the link.
            tokio::time::sleep(CONNECT).await;
            return Ended::Closed(None);
        }
    }
}

/// A master says who leads: the session that is to be from now on.
async fn hear(
    links: &Arc<Links>,
    up: &Up,
    session: Option<Session>,
    leader: &Leader,
    term: u64,
) -> Option<Session> {
    if !leader.here {
        // What it had of this link is void.
        drop(session);
        links.follow(&leader.address);
        return None;
    }
    links.learn(&leader.masters);
    match session {
        Some(session) if session.term == term => Some(session),
        older => {
            drop(older);
            Some(Session::begin(links, up, term).await)
        }
    }
}
