//! Links to the masters: one task and one stream for each.
//!
//! There is a link to every master that the flags, a leader or another master named. Those to
//! followers are idle: they only tell who leads. A master that leads invites the agent on the
//! link that is there already; the machine knows of links with an invitation alone.

use crate::{
    api::metrics::AgentCounters,
    shell::{machine_thread::MachineInbox, reverse_proxy::ReverseProxy},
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
    input::{AgentInput, LinkId},
    model::link::{AgentMessage, Leader, MasterMessage, agent_message, master_message},
};
use tepui_server::{
    body::MAX_BODY,
    chunking,
    links::{LinkOpenError, UpgradedLink},
    log_throttle::LogThrottle,
    proto::tepui::agent::v1::agent_link_client::AgentLinkClient,
    reload::Reloadable,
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
const MAX_QUEUED_FRAMES: usize = 16_384;
/// A master has this long to take a connection, and again to take the link.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// First bound of the wait between two tries; it doubles up to the last.
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// The last for a master that does not admit this agent: somebody has to change something first.
const MAX_REJECTED_BACKOFF: Duration = Duration::from_secs(60);
/// Before a second way to a master that is linked is looked at again.
const DUPLICATE_RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// Silence after which a registered link is dropped, until a master says another
/// (`15 s * 5`). Idle links are watched by what carries them.
const DEFAULT_PING_TIMEOUT: Duration = Duration::from_secs(75);
/// The longest frame of a master: a task as long as a framework's request may be, and what the
/// master says with it.
const MAX_FRAME_BYTES: usize = 2 * MAX_BODY;
/// A master of an older release says nothing before it is asked: it leads, or it would have
/// refused the link.
const INVITATION_TIMEOUT: Duration = Duration::from_secs(1);
/// Leaders followed that nobody else named; the oldest is forgotten for a newer one.
const MAX_LEADER_HINTS: usize = 8;

/// Bytes of messages of executors that wait for a link: what is beyond is lost, as it may be with Mesos.
const MAX_QUEUED_MESSAGE_BYTES: usize = 16 << 20;

/// What a master says on a link, or why that broke.
type MasterMessageStream = BoxStream<'static, Result<MasterMessage, String>>;

/// A link on which the agent is invited.
struct ActiveLink {
    /// Bytes of messages of executors among the frames.
    queued_message_bytes: Arc<AtomicUsize>,
    frames: mpsc::Sender<AgentMessage>,
    control: Arc<LinkControl>,
}

/// Orders for the task of a link.
#[derive(Default)]
struct LinkControl {
    /// Close, and wait this long before the next try.
    close_request: Mutex<Option<Duration>>,
    notify: Notify,
}

/// What keeps a link to one address.
struct LinkTask {
    /// To be woken when there is news.
    wake: Arc<Notify>,
    abort: tokio::task::AbortHandle,
    /// Of the link that is up.
    control: Option<Arc<LinkControl>>,
}

#[derive(Default)]
struct LinkTable {
    active: BTreeMap<LinkId, ActiveLink>,
    last_link_id: u64,
    /// By address.
    tasks: BTreeMap<String, LinkTask>,
    /// What the flags stand for.
    detected: BTreeSet<String>,
    /// What the leader named last.
    learned: BTreeSet<String>,
    /// Addresses that came as hints, oldest first.
    hinted: VecDeque<String>,
    /// Masters by the address that they give themselves, and the address of their link.
    linked: BTreeMap<String, String>,
    stopped: bool,
}

impl LinkTable {
    fn is_wanted(&self, address: &str) -> bool {
        !self.stopped
            && (self.detected.contains(address)
                || self.learned.contains(address)
                || self.hinted.iter().any(|it| it == address))
    }
}

/// All links. They need the runtime that they were made in.
pub(crate) struct MasterLinks {
    state: Mutex<LinkTable>,
    inbox: MachineInbox,
    authorization: Reloadable<Option<String>>,
    /// How to know masters; in clear text without.
    tls: Option<Tls>,
    runtime: tokio::runtime::Handle,
    /// The master (`host:port`) on which the agent registered last.
    registered_master: watch::Sender<Option<String>>,
    /// Why masters refused.
    rejection_log: LogThrottle,
    counters: Arc<AgentCounters>,
    /// Who reads through masters.
    pub(crate) reverse_proxy: ReverseProxy,
}

impl MasterLinks {
    /// No link yet. `authorization` is the header of that name.
    pub(crate) fn new(
        inbox: MachineInbox,
        authorization: Reloadable<Option<String>>,
        counters: Arc<AgentCounters>,
        tls: Option<Tls>,
    ) -> Arc<MasterLinks> {
        Arc::new(MasterLinks {
            state: Mutex::default(),
            inbox,
            authorization,
            tls,
            runtime: tokio::runtime::Handle::current(),
            registered_master: watch::Sender::new(None),
            rejection_log: LogThrottle::default(),
            counters,
            reverse_proxy: ReverseProxy::default(),
        })
    }

    /// A registration came to nothing. What is tried again in vain is told, and how often.
    fn record_registration_failure(&self, master: &str, reason: &str) {
        self.counters.failed_registrations.fetch_add(1, Relaxed);
        if let Some(count) = self.rejection_log.record(reason) {
            tracing::warn!(
                master,
                reason,
                count,
                "registration failed; retrying with backoff"
            );
        }
    }

    /// Opens a link for what the agent says: on a connection that carries nothing else, where the master knows of that.
    async fn attach(
        &self,
        address: &str,
        outgoing: impl Stream<Item = AgentMessage> + Send + 'static,
    ) -> Result<MasterMessageStream, Status> {
        let timed_out = |_| Status::unavailable("timed out waiting for the master");
        let headers = self.authorized_request(()).into_parts().0.into_headers();
        let opened = UpgradedLink::open(address, self.tls.as_ref(), headers);
        match timeout(2 * CONNECT_TIMEOUT, opened)
            .await
            .map_err(timed_out)?
        {
            Ok(link) => return Ok(link.exchange_messages(outgoing, MAX_FRAME_BYTES)),
            Err(LinkOpenError::Unreachable(error)) => {
                return Err(Status::unavailable(tepui_errors::chain(&error)));
            }
            Err(LinkOpenError::Rejected(head)) => {
                let status = Status::from_header_map(&head);
                return Err(
                    status.unwrap_or_else(|| Status::unknown("the master rejected the link"))
                );
            }
            Err(LinkOpenError::UpgradeUnsupported(reason)) => {
                tracing::info!(
                    master = address,
                    reason,
                    "connection upgrade is unsupported; opening the link over HTTP/2"
                )
            }
        }
        let mut client = self.connect(address).await.map_err(Status::unavailable)?;
        let attached = timeout(
            CONNECT_TIMEOUT,
            client.attach(self.authorized_request(outgoing)),
        )
        .await;
        let incoming = attached.map_err(timed_out)??.into_inner();
        Ok(incoming.map_err(|it| it.message().to_owned()).boxed())
    }

    /// A connection of gRPC to a master.
    ///
    /// # Errors
    /// Why there is none.
    pub(super) async fn connect(&self, address: &str) -> Result<AgentLinkClient<Channel>, String> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|error| format!("invalid address {address:?}: {error}"))?
            .connect_timeout(CONNECT_TIMEOUT)
            .tcp_nodelay(true)
            .http2_keep_alive_interval(Duration::from_secs(20))
            .keep_alive_timeout(Duration::from_secs(20))
            .keep_alive_while_idle(true);
        let connecting = tepui_tls::grpc::connect(endpoint, self.tls.as_ref());
        match timeout(CONNECT_TIMEOUT, connecting).await {
            Ok(Ok(channel)) => {
                Ok(AgentLinkClient::new(channel).max_decoding_message_size(MAX_FRAME_BYTES))
            }
            Ok(Err(error)) => Err(tepui_errors::chain(&error)),
            Err(_) => Err("connection timed out".to_owned()),
        }
    }

    /// A request in the agent's name, which says of which release it is.
    pub(super) fn authorized_request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        let release = AsciiMetadataValue::from_static(version::TEPUI);
        request.metadata_mut().insert("tepui-release", release);
        let authorization = self.authorization.current();
        // Base64 behind a word: always valid.
        let authorization = authorization.as_ref().as_ref();
        if let Some(value) = authorization.and_then(|it| it.parse::<AsciiMetadataValue>().ok()) {
            request.metadata_mut().insert("authorization", value);
        }
        request
    }

    /// On which master (`host:port`) the agent registered last.
    pub(crate) fn watch_registered_master(&self) -> watch::Receiver<Option<String>> {
        self.registered_master.subscribe()
    }

    fn lock(&self) -> MutexGuard<'_, LinkTable> {
        // Nothing can panic half-way through a change.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// All that a detector knows of now: `host:port` each.
    pub(crate) fn set_detected(self: &Arc<Self>, masters: BTreeSet<String>) {
        let mut state = self.lock();
        state.detected = masters;
        self.reconcile_link_tasks(&mut state);
    }

    /// All masters that the leader knows of. A leader names itself at least.
    pub(crate) fn set_learned(self: &Arc<Self>, masters: &[String]) {
        let mut state = self.lock();
        if !masters.is_empty() && !masters.iter().eq(&state.learned) {
            state.learned = masters.iter().cloned().collect();
            self.reconcile_link_tasks(&mut state);
        }
    }

    /// Starts what is missing and ends what nobody names any more.
    fn reconcile_link_tasks(self: &Arc<Self>, state: &mut LinkTable) {
        let LinkTable {
            detected,
            learned,
            hinted,
            ..
        } = &*state;
        let wanted: BTreeSet<String> = detected
            .iter()
            .chain(learned)
            .chain(hinted)
            .cloned()
            .collect();
        for (address, task) in &state.tasks {
            if !wanted.contains(address) {
                task.wake.notify_one();
                if let Some(control) = &task.control {
                    control.close(Duration::ZERO);
                }
            }
        }
        for address in wanted {
            self.ensure_link_task(state, &address);
        }
    }

    fn ensure_link_task(self: &Arc<Self>, state: &mut LinkTable, address: &str) {
        if state.stopped || state.tasks.contains_key(address) {
            return;
        }
        let wake = Arc::new(Notify::new());
        let task = maintain_link(self.clone(), address.to_owned(), wake.clone());
        let task = LinkTask {
            wake,
            abort: self.runtime.spawn(task).abort_handle(),
            control: None,
        };
        state.tasks.insert(address.to_owned(), task);
    }

    /// Tries the leader now, unless there is a link to it.
    pub(crate) fn follow_leader(self: &Arc<Self>, leader: &str) {
        let mut state = self.lock();
        if leader.is_empty() || state.stopped || state.linked.contains_key(leader) {
            return;
        }
        if let Some(task) = state.tasks.get(leader) {
            task.wake.notify_one();
            return;
        }
        if state.hinted.len() >= MAX_LEADER_HINTS {
            state.hinted.pop_front();
        }
        tracing::info!(leader, "following the leader");
        state.hinted.push_back(leader.to_owned());
        self.reconcile_link_tasks(&mut state);
    }

    /// Queues a message, in as many frames as it takes. A link that is closed loses it: the machine hears of that anyway.
    pub(crate) fn send(&self, link: LinkId, frame: AgentMessage) {
        let state = self.lock();
        let Some(active) = state.active.get(&link) else {
            return;
        };
        let length = executor_message_len(&frame);
        if active.queued_message_bytes.fetch_add(length, Relaxed) > MAX_QUEUED_MESSAGE_BYTES
            && length > 0
        {
            active.queued_message_bytes.fetch_sub(length, Relaxed);
            return;
        }
        for frame in chunking::split(frame) {
            if active.frames.try_send(frame).is_err() {
                active.control.close(Duration::ZERO);
                return;
            }
        }
    }

    /// Tells every master that leads, if it has the time for it: nobody misses this.
    pub(crate) fn try_broadcast(&self, message: &AgentMessage) {
        for active in self.lock().active.values() {
            let frames = chunking::split(message.clone());
            // Whole or not at all: what follows on pieces would not be understood.
            if let Ok(permits) = active.frames.try_reserve_many(frames.len()) {
                permits
                    .zip(frames)
                    .for_each(|(permit, frame)| permit.send(frame));
            }
        }
    }

    /// Closes a link; its master is tried again after a while.
    pub(crate) fn close(&self, link: LinkId, retry_delay: Duration) {
        if let Some(active) = self.lock().active.get(&link) {
            active.control.close(retry_delay);
        }
    }

    /// Opens no more links; those that are open stay until they end.
    pub(crate) fn stop_connecting(&self) {
        self.lock().stopped = true;
    }

    /// Closes everything for good.
    pub(crate) fn stop(&self) {
        let mut state = self.lock();
        state.stopped = true;
        for task in state.tasks.values() {
            task.abort.abort();
        }
        state.active.clear();
    }

    /// Whether everything queued for masters has been taken.
    pub(crate) fn is_flushed(&self) -> bool {
        let state = self.lock();
        state
            .active
            .values()
            .all(|it| it.frames.capacity() == it.frames.max_capacity())
    }

    fn wake_other_tasks(&self, except: &str) {
        for (address, task) in &self.lock().tasks {
            if address != except {
                task.wake.notify_one();
            }
        }
    }

    /// Another address leads to the same master.
    fn is_duplicate(&self, advertised: &str, address: &str) -> bool {
        if advertised.is_empty() {
            return false;
        }
        let mut state = self.lock();
        let linked = state.linked.entry(advertised.to_owned());
        *linked.or_insert_with(|| address.to_owned()) != address
    }
}

impl LinkControl {
    fn close(&self, retry_delay: Duration) {
        *self
            .close_request
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = Some(retry_delay);
        self.notify.notify_one();
    }

    async fn closed(&self) -> Duration {
        loop {
            let requested = self
                .close_request
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .take();
            if let Some(retry_delay) = requested {
                return retry_delay;
            }
            self.notify.notified().await;
        }
    }
}

/// The time of a link during which its master leads. Its end is told to the machine, however
/// it comes.
struct LeaderSession {
    links: Arc<MasterLinks>,
    link: LinkId,
    term: u64,
}

impl LeaderSession {
    async fn begin(
        links: &Arc<MasterLinks>,
        connection: &LinkConnection,
        term: u64,
    ) -> LeaderSession {
        let link = {
            let mut state = links.lock();
            state.last_link_id += 1;
            let link = LinkId(state.last_link_id);
            let active = ActiveLink {
                queued_message_bytes: connection.queued_message_bytes.clone(),
                frames: connection.frames.clone(),
                control: connection.control.clone(),
            };
            state.active.insert(link, active);
            link
        };
        let session = LeaderSession {
            links: links.clone(),
            link,
            term,
        };
        links.inbox.send(AgentInput::LinkUp { link, term }).await;
        session
    }
}

impl Drop for LeaderSession {
    fn drop(&mut self) {
        self.links.lock().active.remove(&self.link);
        let (inbox, link) = (self.links.inbox.clone(), self.link);
        self.links
            .runtime
            .spawn(async move { inbox.send(AgentInput::LinkDown { link }).await });
    }
}

/// A link that is up, and its place in the tables.
struct LinkConnection {
    links: Arc<MasterLinks>,
    address: String,
    queued_message_bytes: Arc<AtomicUsize>,
    frames: mpsc::Sender<AgentMessage>,
    control: Arc<LinkControl>,
}

impl Drop for LinkConnection {
    fn drop(&mut self) {
        let mut state = self.links.lock();
        if let Some(task) = state.tasks.get_mut(&self.address) {
            task.control = None;
        }
        state.linked.retain(|_, linked| *linked != self.address);
    }
}

/// How a try ended.
enum LinkAttemptOutcome {
    /// The wait before the next one is for the back-off to say.
    Failed,
    /// So it is, and no news makes it shorter.
    Rejected,
    /// The link was up, and ended while the agent waited for the answer to its registration: it
    /// may do so every time.
    ClosedWhileRegistering,
    /// There is another way to the same master.
    Duplicate,
    /// A link was up. Told to wait, it waits.
    Closed(Option<Duration>),
}

/// Keeps a link to one master as long as somebody names it.
async fn maintain_link(links: Arc<MasterLinks>, address: String, wake: Arc<Notify>) {
    let mut backoff = INITIAL_BACKOFF;
    let mut reported = false;
    loop {
        {
            let mut state = links.lock();
            if !state.is_wanted(&address) {
                state.tasks.remove(&address);
                return;
            }
        }
        let (delay, ignore_wakeups) = match run_link_attempt(&links, &address, &mut reported).await
        {
            LinkAttemptOutcome::Failed => {
                backoff = (backoff * 2).min(MAX_BACKOFF);
                (backoff, false)
            }
            LinkAttemptOutcome::Rejected => {
                backoff = (backoff * 2).min(MAX_REJECTED_BACKOFF);
                (backoff, true)
            }
            LinkAttemptOutcome::ClosedWhileRegistering => {
                links.record_registration_failure(
                    &address,
                    "the master closed the link without responding",
                );
                backoff = (backoff * 2).min(MAX_REJECTED_BACKOFF);
                (backoff, false)
            }
            LinkAttemptOutcome::Duplicate => (DUPLICATE_RETRY_INTERVAL, false),
            LinkAttemptOutcome::Closed(retry_delay) => {
                reported = false;
                backoff = INITIAL_BACKOFF;
                // Another way to the same master may be open, another master may lead now.
                links.wake_other_tasks(&address);
                let delay = retry_delay.unwrap_or(INITIAL_BACKOFF).max(INITIAL_BACKOFF);
                (delay, delay > INITIAL_BACKOFF)
            }
        };
        // Half of it is left to chance: the agents of a cluster shall not come at once.
        let delay = delay.mul_f64(rand::rng().random_range(0.5..1.0));
        tokio::select! {
            () = tokio::time::sleep(delay) => {}
            // News about leaders comes in bursts.
            () = wake.notified(), if !ignore_wakeups => {
                tokio::time::sleep(INITIAL_BACKOFF / 4).await;
            }
        }
    }
}

/// Bytes of a message of an executor; none of others.
fn executor_message_len(frame: &AgentMessage) -> usize {
    match &frame.kind {
        Some(agent_message::Kind::ExecutorMessage(it)) => it.data.len(),
        _ => 0,
    }
}

async fn run_link_attempt(
    links: &Arc<MasterLinks>,
    address: &str,
    reported: &mut bool,
) -> LinkAttemptOutcome {
    let mut report = |error: String| {
        // Once in a row is enough for the log.
        if !std::mem::replace(reported, true) {
            tracing::info!(
                master = address,
                error,
                "cannot connect to the master; retrying"
            );
        }
        LinkAttemptOutcome::Failed
    };
    let (frames, queue) = mpsc::channel(MAX_QUEUED_FRAMES);
    let queued_message_bytes = Arc::new(AtomicUsize::new(0));
    let queued_bytes = queued_message_bytes.clone();
    let queue = ReceiverStream::new(queue).inspect(move |frame| {
        queued_bytes.fetch_sub(executor_message_len(frame), Relaxed);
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
                links.follow_leader(leader);
            }
            let is_rejected = matches!(
                status.code(),
                Code::Unauthenticated | Code::PermissionDenied
            );
            return match report(status.message().to_owned()) {
                LinkAttemptOutcome::Failed if is_rejected => LinkAttemptOutcome::Rejected,
                outcome => outcome,
            };
        }
    };
    let connection = LinkConnection {
        links: links.clone(),
        address: address.to_owned(),
        queued_message_bytes,
        frames,
        control: Arc::default(),
    };
    match links.lock().tasks.get_mut(address) {
        Some(task) => task.control = Some(connection.control.clone()),
        None => return LinkAttemptOutcome::Failed,
    }
    tracing::debug!(master = address, "link established");
    tokio::select! {
        outcome = receive_messages(links, &connection, stream) => outcome,
        retry_delay = connection.control.closed() => LinkAttemptOutcome::Closed(Some(retry_delay)),
    }
}

/// Hands the frames of a leader to the machine, until the link ends or is silent.
async fn receive_messages(
    links: &Arc<MasterLinks>,
    connection: &LinkConnection,
    mut stream: MasterMessageStream,
) -> LinkAttemptOutcome {
    let master = connection.address.as_str();
    let mut session: Option<LeaderSession> = None;
    let mut ping_timeout = DEFAULT_PING_TIMEOUT;
    let mut received_any = false;
    // An invited agent registers at once.
    let mut is_registering = false;
    let close_outcome = |is_registering| match is_registering {
        true => LinkAttemptOutcome::ClosedWhileRegistering,
        false => LinkAttemptOutcome::Closed(None),
    };
    loop {
        let message = match (&session, received_any) {
            (Some(_), _) => timeout(ping_timeout, stream.try_next()).await,
            (None, true) => Ok(stream.try_next().await),
            (None, false) => timeout(INVITATION_TIMEOUT, stream.try_next()).await,
        };
        let message = match message {
            Ok(Ok(Some(message))) => message,
            Ok(Ok(None)) => {
                tracing::info!(master, "the master closed the link");
                return close_outcome(is_registering);
            }
            Ok(Err(error)) => {
                tracing::info!(master, error, "the link to the master failed");
                return close_outcome(is_registering);
            }
            Err(_) if session.is_none() => {
                received_any = true;
                session = Some(LeaderSession::begin(links, connection, 0).await);
                continue;
            }
            Err(_) => {
                tracing::warn!(
                    master,
                    ?ping_timeout,
                    "no message from the master within the ping timeout; closing the link"
                );
                return LinkAttemptOutcome::Closed(None);
            }
        };
        received_any = true;
        let message = match (message.kind, &session) {
            (Some(master_message::Kind::Fetch(fetch)), Some(_)) => {
                links.reverse_proxy.handle_fetch(links, master, fetch);
                continue;
            }
            (kind, _) => MasterMessage { kind, ..message },
        };
        match &message.kind {
            Some(master_message::Kind::Leader(leader)) => {
                if links.is_duplicate(&leader.own, master) {
                    return LinkAttemptOutcome::Duplicate;
                }
                let term = message.fence.as_ref().map_or(0, |it| it.term);
                let previous_link = session.as_ref().map(|it| it.link);
                session = handle_leader_message(links, connection, session, leader, term).await;
                let current_link = session.as_ref().map(|it| it.link);
                is_registering =
                    current_link.is_some() && (is_registering || current_link != previous_link);
            }
            Some(master_message::Kind::Registered(it)) => {
                tracing::info!(master, agent_id = it.agent_id, "registered");
                is_registering = false;
                links
                    .registered_master
                    .send_replace(Some(master.to_owned()));
                if it.total_ping_timeout_ns > 0 {
                    ping_timeout = Duration::from_nanos(it.total_ping_timeout_ns);
                }
            }
            Some(master_message::Kind::Refused(it)) => {
                links.record_registration_failure(master, &it.message);
            }
            _ => {}
        }
        let is_rejected = matches!(message.kind, Some(master_message::Kind::Refused(_)));
        if let Some(session) = &session {
            let (link, message) = (session.link, Box::new(message));
            links.inbox.send(AgentInput::Master { link, message }).await;
        }
        if is_rejected {
            // The master hangs up now, and the machine says how long to stay away: its order must
            // find the link.
            tokio::time::sleep(CONNECT_TIMEOUT).await;
            return LinkAttemptOutcome::Closed(None);
        }
    }
}

/// A master says who leads: the session that is to be from now on.
async fn handle_leader_message(
    links: &Arc<MasterLinks>,
    connection: &LinkConnection,
    session: Option<LeaderSession>,
    leader: &Leader,
    term: u64,
) -> Option<LeaderSession> {
    if !leader.here {
        // What it had of this link is void.
        drop(session);
        links.follow_leader(&leader.address);
        return None;
    }
    links.set_learned(&leader.masters);
    match session {
        Some(session) if session.term == term => Some(session),
        older => {
            drop(older);
            Some(LeaderSession::begin(links, connection, term).await)
        }
    }
}
