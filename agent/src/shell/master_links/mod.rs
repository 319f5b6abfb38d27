//! Agent links to the masters, each with one tokio task and one stream.
//!
//! The agent keeps a link to every master named by the flags, the leader or another master. Links
//! to followers are idle and only report who the leader is. A master that becomes leader invites
//! the agent to register on the existing link. The state machine sees only links with an
//! invitation.

mod legacy_link;
mod link_task;

use crate::shell::{
    condition_reports::build_report, conditions::HostConditions, counters::AgentCounters,
    directory_copy::DirectoryCopy, machine_thread::MachineInbox, network_copy::NetworkCopy,
    reverse_proxy::ReverseProxy, uploads::ArchiveClient,
};
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream::BoxStream};
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tepui_agent_machine::input::LinkId;
use tepui_protocol::link::agent_link_client::AgentLinkClient;
use tepui_protocol::link::{AgentMessage, MasterMessage, TeamDiskLimits, agent_message};
use tepui_protocol::{LINK_VERSION, LINK_VERSION_METADATA};
use tepui_service::{
    http::body::MAX_BODY,
    links::{LinkOpenError, UpgradedLink, chunking},
    observability::{log_throttle::LogThrottle, version},
    reload::Reloadable,
};
use tepui_tls::Client as Tls;
use tokio::{
    sync::{Notify, mpsc, watch},
    time::timeout,
};
use tonic::{
    Request, Status,
    metadata::AsciiMetadataValue,
    transport::{Channel, Endpoint},
};

/// Timeout for connecting to a master, and again for opening the link.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of a frame from a master: a task as large as a framework request may be, plus the
/// fields that the master adds.
const MAX_FRAME_BYTES: usize = 2 * MAX_BODY;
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
    /// Whether the master has link version 0.
    is_older: bool,
}

impl ActiveLink {
    /// Returns the frames of a report, in the form that the master understands.
    fn frames_of(&self, report: AgentMessage) -> Vec<AgentMessage> {
        if self.is_older {
            chunking::split(legacy_link::downgrade(report))
        } else {
            chunking::split(report)
        }
    }

    /// Queues a report, or closes the link, so that the next one carries it.
    fn send_report(&self, report: AgentMessage) {
        let mut frames = self.frames_of(report).into_iter();
        if frames.any(|frame| self.frames.try_send(frame).is_err()) {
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
    /// The latest report on the virtual networks, which each new leader gets.
    network_report: Option<AgentMessage>,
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
    /// A leader's latest answer to a report of the teams' disk usage.
    pub(crate) team_disk_limits: watch::Sender<TeamDiskLimits>,
    pub(crate) archive: ArchiveClient,
    pub(crate) directory: Arc<DirectoryCopy>,
    networks: Arc<NetworkCopy>,
}

impl MasterLinks {
    /// Creates an empty set of links. `authorization` is the value of the `Authorization` header.
    pub(crate) fn new(
        inbox: MachineInbox,
        authorization: Reloadable<Option<String>>,
        is_open: bool,
        counters: Arc<AgentCounters>,
        tls: Option<Tls>,
        directory: Arc<DirectoryCopy>,
        networks: Arc<NetworkCopy>,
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
            team_disk_limits: watch::Sender::default(),
            reverse_proxy: ReverseProxy::default(),
            archive: ArchiveClient::default(),
            directory,
            networks,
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
        request
            .metadata_mut()
            .insert(LINK_VERSION_METADATA, LINK_VERSION.into());
        legacy_link::add_directory_version(request.metadata_mut(), self.directory.version());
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
        let task = link_task::maintain_link(self.clone(), address.to_owned(), wake.clone());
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

    /// Sends a best-effort message to every leader whose link has queue space for it, and returns
    /// whether there was one.
    pub(crate) fn try_broadcast(&self, message: &AgentMessage) -> bool {
        let mut is_queued = false;
        for active in self.lock().active.values() {
            let frames = active.frames_of(message.clone());
            // Queue all frames or none: a partial message would corrupt the stream.
            if let Ok(permits) = active.frames.try_reserve_many(frames.len()) {
                permits
                    .zip(frames)
                    .for_each(|(permit, frame)| permit.send(frame));
                is_queued = true;
            }
        }
        is_queued
    }

    /// Reports the host's conditions to the current leader and to all later ones.
    pub(crate) fn report_conditions(&self, conditions: HostConditions) {
        let mut state = self.lock();
        state.conditions = conditions;
        for active in state.active.values() {
            active.send_report(build_report(conditions, &state.agent_id));
        }
    }

    /// Sends a report on the virtual networks to the current leader and to all later ones.
    pub(crate) fn report_networks(&self, report: AgentMessage) {
        let mut state = self.lock();
        for active in state.active.values() {
            active.send_report(report.clone());
        }
        state.network_report = Some(report);
    }

    /// Sends a report on the services' addresses to the current leader.
    pub(crate) fn report_addresses(&self, report: tepui_protocol::link::AddressReport) {
        for active in self.lock().active.values() {
            let kind = Some(tepui_protocol::link::agent_message::Kind::AddressReport(
                report.clone(),
            ));
            active.send_report(AgentMessage { kind });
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

/// Returns the payload size of an executor's message, or 0 for other frames and for the agent's own
/// reports, which name no executor or no framework.
fn executor_message_len(frame: &AgentMessage) -> usize {
    match &frame.kind {
        Some(agent_message::Kind::ExecutorMessage(it))
            if !it.framework_id.is_empty() && !it.executor_id.is_empty() =>
        {
            it.data.len()
        }
        _ => 0,
    }
}
