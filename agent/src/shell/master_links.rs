//! Agent links to the masters, each with one tokio task and one stream.
//!
//! The agent keeps a link to every master named by the flags, the leader or another master. Links
//! to followers are idle and only report who the leader is. A master that becomes leader invites
//! the agent to register on the existing link. The state machine sees only links with an
//! invitation.

use crate::shell::{
    condition_reports::build_report, conditions::HostConditions, counters::AgentCounters,
    machine_thread::MachineInbox, reverse_proxy::ReverseProxy,
};
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream::BoxStream};
use parking_lot::{Mutex, MutexGuard};
use rand::Rng;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tepui_agent_machine::{
    input::{AgentInput, LinkId},
    model::link::{AgentMessage, Leader, MasterMessage, agent_message, master_message},
};
use tepui_service::{
    http::body::MAX_BODY,
    links::{LinkOpenError, UpgradedLink, chunking},
    observability::{log_throttle::LogThrottle, version},
    proto::tepui::agent::v1::agent_link_client::AgentLinkClient,
    reload::Reloadable,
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

/// Capacity of a link's send queue: enough for a registration and the status updates of all tasks
/// on a large host. A link that overflows it is too slow and is closed.
const MAX_QUEUED_FRAMES: usize = 16_384;
/// Timeout for connecting to a master, and again for opening the link.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Initial limit of the reconnect delay. It doubles up to [`MAX_BACKOFF`].
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// Maximum backoff when a master rejects the agent, which takes operator action to fix.
const MAX_REJECTED_BACKOFF: Duration = Duration::from_secs(60);
/// Delay before retrying an address that leads to an already linked master.
const DUPLICATE_RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// Time without messages after which a link to the leader is dropped (`15 s * 5`), unless the
/// master sets another value at registration. Idle links rely on the transport's keepalive.
const DEFAULT_PING_TIMEOUT: Duration = Duration::from_secs(75);
/// Maximum size of a frame from a master: a task as large as a framework request may be, plus the
/// fields that the master adds.
const MAX_FRAME_BYTES: usize = 2 * MAX_BODY;
/// How long to wait for a master's first message. A master of an older release sends no invitation;
/// it must be the leader, or it would have rejected the link.
const INVITATION_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of leader hints kept that no other source has named. The oldest is evicted first.
const MAX_LEADER_HINTS: usize = 8;

/// Maximum bytes of executor messages queued on a link. Further messages are dropped; delivery is
/// best-effort, as in Mesos.
const MAX_QUEUED_MESSAGE_BYTES: usize = 16 << 20;

/// The messages that a master sends on a link, or the error that broke it.
type MasterMessageStream = BoxStream<'static, Result<MasterMessage, String>>;

/// A link on which the leader has invited the agent.
struct ActiveLink {
    /// Bytes of executor messages in `frames`.
    queued_message_bytes: Arc<AtomicUsize>,
    frames: mpsc::Sender<AgentMessage>,
    control: Arc<LinkControl>,
}

impl ActiveLink {
    /// Queues a report, or closes the link, so that the next one carries it.
    fn send_report(&self, report: AgentMessage) {
        if self.frames.try_send(report).is_err() {
            self.control.close(Duration::ZERO);
        }
    }
}

/// Signals a link's task to close the link.
#[derive(Default)]
struct LinkControl {
    /// If set, close the link and wait this long before reconnecting.
    close_request: Mutex<Option<Duration>>,
    notify: Notify,
}

/// The tokio task that maintains the link to one address.
struct LinkTask {
    /// Cuts the reconnect delay short when the leader or the set of masters changes.
    wake: Arc<Notify>,
    abort: tokio::task::AbortHandle,
    /// Set while the link is connected.
    control: Option<Arc<LinkControl>>,
}

#[derive(Default)]
struct LinkTable {
    active: BTreeMap<LinkId, ActiveLink>,
    last_link_id: u64,
    /// Link tasks by master address.
    tasks: BTreeMap<String, LinkTask>,
    /// Addresses from `--master`, as resolved by the detector.
    detected: BTreeSet<String>,
    /// The latest list of masters from the leader.
    learned: BTreeSet<String>,
    /// Addresses received as leader hints, oldest first.
    hinted: VecDeque<String>,
    /// Maps each connected master's advertised address to the address that its link dialed.
    linked: BTreeMap<String, String>,
    /// The conditions that were reported last, which every new leader is told.
    conditions: HostConditions,
    /// The ID under which the agent last registered.
    agent_id: String,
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

/// The links to all masters. They run on the tokio runtime in which this was created.
pub(crate) struct MasterLinks {
    state: Mutex<LinkTable>,
    inbox: MachineInbox,
    authorization: Reloadable<Option<String>>,
    /// Whether the agent API is unauthenticated beyond loopback, for which masters raise an alert.
    is_open: bool,
    /// TLS configuration for connections to masters; plaintext if `None`.
    tls: Option<Tls>,
    runtime: tokio::runtime::Handle,
    /// The master (`host:port`) that the agent last registered with.
    registered_master: watch::Sender<Option<String>>,
    /// Rate-limits the logging of registration failures, by reason.
    rejection_log: LogThrottle,
    counters: Arc<AgentCounters>,
    /// Serves the HTTP requests that masters forward.
    pub(crate) reverse_proxy: ReverseProxy,
}

impl MasterLinks {
    /// Creates an empty set of links. `authorization` is the value of the `Authorization` header.
    pub(crate) fn new(
        inbox: MachineInbox,
        authorization: Reloadable<Option<String>>,
        is_open: bool,
        counters: Arc<AgentCounters>,
        tls: Option<Tls>,
    ) -> Arc<MasterLinks> {
        Arc::new(MasterLinks {
            state: Mutex::default(),
            inbox,
            authorization,
            is_open,
            tls,
            runtime: tokio::runtime::Handle::current(),
            registered_master: watch::Sender::new(None),
            rejection_log: LogThrottle::default(),
            counters,
            reverse_proxy: ReverseProxy::default(),
        })
    }

    /// Counts a failed registration and logs it. Repeats are throttled and logged with their count.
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

    /// Opens a link that sends `outgoing`. Uses a dedicated upgraded connection if the master
    /// supports that, and gRPC over HTTP/2 otherwise.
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
        let channel = self.connect(address).await.map_err(Status::unavailable)?;
        let mut client = AgentLinkClient::new(channel).max_decoding_message_size(MAX_FRAME_BYTES);
        let attached = timeout(
            CONNECT_TIMEOUT,
            client.attach(self.authorized_request(outgoing)),
        )
        .await;
        let incoming = attached.map_err(timed_out)??.into_inner();
        Ok(incoming.map_err(|it| it.message().to_owned()).boxed())
    }

    /// Opens a gRPC connection to a master.
    ///
    /// # Errors
    /// Returns the reason why the connection failed.
    pub(super) async fn connect(&self, address: &str) -> Result<Channel, String> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|error| format!("invalid address {address:?}: {error}"))?
            .connect_timeout(CONNECT_TIMEOUT)
            .tcp_nodelay(true)
            .http2_keep_alive_interval(Duration::from_secs(20))
            .keep_alive_timeout(Duration::from_secs(20))
            .keep_alive_while_idle(true);
        let connecting = tepui_tls::grpc::connect(endpoint, self.tls.as_ref());
        match timeout(CONNECT_TIMEOUT, connecting).await {
            Ok(Ok(channel)) => Ok(channel),
            Ok(Err(error)) => Err(tepui_errors::chain(&error)),
            Err(_) => Err("connection timed out".to_owned()),
        }
    }

    /// Wraps `message` in a request with the agent's credentials and metadata.
    pub(super) fn authorized_request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        let release = AsciiMetadataValue::from_static(version::TEPUI);
        request.metadata_mut().insert("tepui-release", release);
        if self.is_open {
            request
                .metadata_mut()
                .insert("tepui-open", AsciiMetadataValue::from_static("true"));
        }
        let authorization = self.authorization.current();
        // `Basic` followed by Base64 is always a valid header value.
        let authorization = authorization.as_ref().as_ref();
        if let Some(value) = authorization.and_then(|it| it.parse::<AsciiMetadataValue>().ok()) {
            request.metadata_mut().insert("authorization", value);
        }
        request
    }

    /// Returns a watch on the master (`host:port`) that the agent last registered with.
    pub(crate) fn watch_registered_master(&self) -> watch::Receiver<Option<String>> {
        self.registered_master.subscribe()
    }

    fn lock(&self) -> MutexGuard<'_, LinkTable> {
        self.state.lock()
    }

    /// Replaces the master addresses (`host:port`) that come from the detector.
    pub(crate) fn set_detected(self: &Arc<Self>, masters: BTreeSet<String>) {
        let mut state = self.lock();
        state.detected = masters;
        self.reconcile_link_tasks(&mut state);
    }

    /// Replaces the master addresses learned from the leader. An empty list is ignored, since a
    /// leader lists at least itself.
    pub(crate) fn set_learned(self: &Arc<Self>, masters: &[String]) {
        let mut state = self.lock();
        if !masters.is_empty() && !masters.iter().eq(&state.learned) {
            state.learned = masters.iter().cloned().collect();
            self.reconcile_link_tasks(&mut state);
        }
    }

    /// Starts link tasks for new addresses and stops those whose address no source lists.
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

    /// Connects to the given leader immediately, unless it is already linked.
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

    /// Queues a message, split into frames as needed. It is dropped if the link is closed, of which
    /// the state machine is notified separately.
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

    /// Sends a best-effort message to every leader whose link has queue space for it.
    pub(crate) fn try_broadcast(&self, message: &AgentMessage) {
        for active in self.lock().active.values() {
            let frames = chunking::split(message.clone());
            // Queue all frames or none: a partial message would corrupt the stream.
            if let Ok(permits) = active.frames.try_reserve_many(frames.len()) {
                permits
                    .zip(frames)
                    .for_each(|(permit, frame)| permit.send(frame));
            }
        }
    }

    /// Reports the host's conditions to the current leader and to all later ones.
    pub(crate) fn report_conditions(&self, conditions: HostConditions) {
        let mut state = self.lock();
        state.conditions = conditions;
        for active in state.active.values() {
            active.send_report(build_report(conditions, &state.agent_id));
        }
    }

    /// Closes a link, and reconnects to its master after `retry_delay`.
    pub(crate) fn close(&self, link: LinkId, retry_delay: Duration) {
        if let Some(active) = self.lock().active.get(&link) {
            active.control.close(retry_delay);
        }
    }

    /// Stops opening links. Open ones remain until they close.
    pub(crate) fn stop_connecting(&self) {
        self.lock().stopped = true;
    }

    /// Closes all links permanently.
    pub(crate) fn stop(&self) {
        let mut state = self.lock();
        state.stopped = true;
        for task in state.tasks.values() {
            task.abort.abort();
        }
        state.active.clear();
    }

    /// Returns whether all send queues are empty.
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

    /// Returns whether the master that advertises `advertised` is already linked through another
    /// address. If not, records `address` as its link.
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
        *self.close_request.lock() = Some(retry_delay);
        self.notify.notify_one();
    }

    async fn closed(&self) -> Duration {
        loop {
            let requested = self.close_request.lock().take();
            if let Some(retry_delay) = requested {
                return retry_delay;
            }
            self.notify.notified().await;
        }
    }
}

/// The period during which a link's master is the leader. Dropping it reports `LinkDown` to the
/// state machine, however the session ends.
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
            // Before the registration, so that the leader never offers a faulty host.
            if state.conditions != HostConditions::default() {
                active.send_report(build_report(state.conditions, &state.agent_id));
            }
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

/// A connected link. Dropping it removes its entries from the [`LinkTable`].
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

/// How a connection attempt ended.
enum LinkAttemptOutcome {
    /// The connection failed; retry with backoff.
    Failed,
    /// The master rejected the agent; retry with backoff, which wakeups do not shorten.
    Rejected,
    /// The link closed while the agent was waiting for the response to its registration. This may
    /// recur on every attempt.
    ClosedWhileRegistering,
    /// The same master is already linked through another address.
    Duplicate,
    /// An established link closed, optionally with a requested reconnect delay.
    Closed(Option<Duration>),
}

/// Maintains the link to one master for as long as any source lists its address.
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
                // Another address of this master may work, or another master may now be the leader.
                links.wake_other_tasks(&address);
                let delay = retry_delay.unwrap_or(INITIAL_BACKOFF).max(INITIAL_BACKOFF);
                (delay, delay > INITIAL_BACKOFF)
            }
        };
        // Add jitter (50 to 100 % of the delay), so that a cluster's agents do not all reconnect at
        // once.
        let delay = delay.mul_f64(rand::rng().random_range(0.5..1.0));
        tokio::select! {
            () = tokio::time::sleep(delay) => {}
            // Leader changes come in bursts, so debounce the wakeup.
            () = wake.notified(), if !ignore_wakeups => {
                tokio::time::sleep(INITIAL_BACKOFF / 4).await;
            }
        }
    }
}

/// Returns the payload size of an executor's message, or 0 for other frames and condition reports.
fn executor_message_len(frame: &AgentMessage) -> usize {
    match &frame.kind {
        Some(agent_message::Kind::ExecutorMessage(it)) if !it.framework_id.is_empty() => {
            it.data.len()
        }
        _ => 0,
    }
}

async fn run_link_attempt(
    links: &Arc<MasterLinks>,
    address: &str,
    reported: &mut bool,
) -> LinkAttemptOutcome {
    let mut report = |error: String| {
        // Log only the first of consecutive failures.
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
            // Followers of older releases reject the link and name the leader in a header.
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

/// Forwards a leader's messages to the state machine until the link closes or times out.
async fn receive_messages(
    links: &Arc<MasterLinks>,
    connection: &LinkConnection,
    mut stream: MasterMessageStream,
) -> LinkAttemptOutcome {
    let master = connection.address.as_str();
    let mut session: Option<LeaderSession> = None;
    let mut ping_timeout = DEFAULT_PING_TIMEOUT;
    let mut received_any = false;
    // The agent registers as soon as it is invited.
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
                links.lock().agent_id.clone_from(&it.agent_id);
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
            // The master closes the link now, but the state machine chooses the retry delay. Keep
            // the link in the table so that its `Reconnect` command finds it.
            tokio::time::sleep(CONNECT_TIMEOUT).await;
            return LinkAttemptOutcome::Closed(None);
        }
    }
}

/// Handles a master's announcement of the current leader, and returns the link's new session, if
/// any.
async fn handle_leader_message(
    links: &Arc<MasterLinks>,
    connection: &LinkConnection,
    session: Option<LeaderSession>,
    leader: &Leader,
    term: u64,
) -> Option<LeaderSession> {
    if !leader.here {
        // This master is not the leader, so any session on this link is over.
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
