//! Connection limits and eviction.
//!
//! Unauthenticated clients can exhaust file descriptors with idle connections, and memory by
//! requesting large responses that they never read. Usage is therefore charged to the connection
//! and to its principal or network. At the limit, connections over their share are closed first,
//! then the others in [`EvictionClass`] order, oldest first. An authenticated connection is never
//! closed to free a slot for an unauthenticated one.

use crate::{
    auth::{BasicAuthenticator, Principal},
    http::{respond, response_limits::ResponseUsage},
    observability::log_throttle::LogThrottle,
    reload::Reloadable,
    security::{
        access::{AccountingKey, ClientIdentity},
        accounts,
    },
};
use http::HeaderMap;
use parking_lot::{Mutex, MutexGuard};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
    net::SocketAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit},
    task::AbortHandle,
    time::timeout,
};

/// Limit on buffered response bytes across all connections.
const MAX_BUFFERED_BYTES: usize = 512 << 20;
/// How long a client may stop reading before it can be evicted to free memory.
const STALL_THRESHOLD: Duration = Duration::from_secs(2);
/// Minimum interval between evictions for memory, each of which scans all connections.
const EVICTION_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum number of concurrent requests per connection. gRPC is exempt, because its clients share
/// one connection.
const MAX_CONCURRENT_REQUESTS: usize = 4;
/// When no slot is free, one in this many evictable connections is closed at once, so that a
/// connection flood does not cause a full scan for each new connection.
const EVICTION_DIVISOR: usize = 16;
/// How long to wait for an evicted connection to close.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Eviction order of connections; lower classes are closed first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum EvictionClass {
    /// Has sent no request yet.
    NoRequest,
    /// Has sent a request, and has received the response or is waiting for it.
    Requested,
    /// A response is in progress: a subscription, an agent link or a download.
    Responding,
    /// Has authenticated.
    Authenticated,
}

/// Tracks all connections of a listener and enforces their limits.
#[derive(Debug)]
pub(crate) struct ConnectionTracker {
    slots: Arc<Semaphore>,
    authority: Reloadable<BasicAuthenticator>,
    table: Mutex<ConnectionTable>,
    /// Response bytes buffered across all connections.
    buffered_bytes: AtomicUsize,
    /// Time of the last eviction for memory, in milliseconds since `start`.
    last_eviction_ms: AtomicU64,
    start: Instant,
    log_throttle: LogThrottle,
}

#[derive(Debug, Default)]
struct ConnectionTable {
    next_id: u64,
    /// Keyed by ID, so the oldest connection is first.
    connections: BTreeMap<u64, ConnectionEntry>,
}

#[derive(Debug)]
struct ConnectionEntry {
    state: Arc<ConnectionState>,
    /// Set once the connection's task has been spawned.
    abort: Option<AbortHandle>,
}

/// Per-connection state used for timeouts and eviction.
#[derive(Debug)]
struct ConnectionState {
    peer: SocketAddr,
    /// The authenticated principal, if any.
    principal: OnceLock<Principal>,
    has_sent_request: AtomicBool,
    /// Number of requests that have no response yet.
    in_flight: AtomicUsize,
    /// When the still incomplete headers of a request started to arrive, in milliseconds; 0 if
    /// there are none.
    headers_started_ms: AtomicU64,
    /// Whether the client can do without the latest response.
    is_response_optional: AtomicBool,
    usage: ResponseUsage,
}

impl ConnectionState {
    fn eviction_class(&self) -> EvictionClass {
        match self.principal.get() {
            Some(_) => EvictionClass::Authenticated,
            None if self.usage.has_active_response() => EvictionClass::Responding,
            None if self.has_sent_request.load(Relaxed) => EvictionClass::Requested,
            None => EvictionClass::NoRequest,
        }
    }

    /// Returns the key to which this connection's buffered bytes are charged.
    fn accounting_key(&self) -> AccountingKey {
        let client = ClientIdentity {
            principal: self.principal.get().cloned(),
            address: Some(self.peer),
        };
        client.accounting_key()
    }
}

impl ConnectionTracker {
    /// Creates a tracker with `max_connections` slots. `authority` is used to identify
    /// authenticated clients.
    pub(crate) fn new(
        max_connections: usize,
        authority: Reloadable<BasicAuthenticator>,
    ) -> Arc<ConnectionTracker> {
        Arc::new(ConnectionTracker {
            slots: Arc::new(Semaphore::new(max_connections)),
            authority,
            table: Mutex::default(),
            buffered_bytes: AtomicUsize::new(0),
            last_eviction_ms: AtomicU64::new(0),
            start: Instant::now(),
            log_throttle: LogThrottle::default(),
        })
    }

    fn lock(&self) -> MutexGuard<'_, ConnectionTable> {
        self.table.lock()
    }

    /// Returns the milliseconds since the tracker was created.
    pub(crate) fn now_ms(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    fn elapsed_since(&self, since_ms: u64) -> Duration {
        Duration::from_millis(self.now_ms().saturating_sub(since_ms))
    }

    /// Allocates a slot for a new connection, evicting unauthenticated connections if none is free.
    /// Returns `None` if no slot can be freed.
    pub(crate) async fn admit(self: &Arc<Self>, peer: SocketAddr) -> Option<Arc<ConnectionSlot>> {
        let permit = match self.slots.clone().try_acquire_owned() {
            Ok(permit) => permit,
            Err(_) if !self.evict_unauthenticated() => return None,
            // Wait for an evicted connection to close: only then is its file descriptor free.
            Err(_) => {
                let freed = timeout(CLOSE_TIMEOUT, self.slots.clone().acquire_owned()).await;
                freed.ok()?.ok()?
            }
        };
        let state = Arc::new(ConnectionState {
            peer,
            principal: OnceLock::new(),
            has_sent_request: AtomicBool::new(false),
            in_flight: AtomicUsize::new(0),
            headers_started_ms: AtomicU64::new(0),
            is_response_optional: AtomicBool::new(false),
            usage: ResponseUsage::default(),
        });
        let mut table = self.lock();
        let id = table.next_id;
        table.next_id += 1;
        let entry = ConnectionEntry {
            state: state.clone(),
            abort: None,
        };
        table.connections.insert(id, entry);
        Some(Arc::new(ConnectionSlot {
            tracker: self.clone(),
            id,
            state,
            request_permits: Semaphore::new(MAX_CONCURRENT_REQUESTS),
            _permit: permit,
        }))
    }

    /// Closes a batch of connections from the lowest eviction classes. Returns whether any were
    /// closed.
    pub(crate) fn evict_unauthenticated(&self) -> bool {
        // With authentication off, no client can authenticate, so open subscriptions are protected
        // instead.
        let protected_class = if self.authority.current().is_enabled() {
            EvictionClass::Authenticated
        } else {
            EvictionClass::Responding
        };
        let mut table = self.lock();
        let candidates = table.connections.iter();
        let candidates = candidates.map(|(id, it)| (it.state.eviction_class(), *id));
        let mut candidates: Vec<_> = candidates.filter(|(it, _)| *it < protected_class).collect();
        candidates.sort_unstable();
        candidates.truncate(candidates.len().div_ceil(EVICTION_DIVISOR));
        for (_, id) in &candidates {
            table.close(*id);
        }
        let closed = candidates.len();
        if closed > 0
            && let Some(times) = self.log_throttle.record("places")
        {
            tracing::warn!(
                closed,
                times,
                "connection limit reached: closing unauthenticated connections"
            );
        }
        closed > 0
    }

    /// Closes connections that have not read a pending response for `stall_timeout`, or have not
    /// completed their request headers within `header_timeout`.
    pub(crate) fn close_timed_out(&self, stall_timeout: Duration, header_timeout: Duration) {
        let mut table = self.lock();
        let timed_out = table.connections.iter().filter_map(|(id, it)| {
            let (usage, headers_started_ms) =
                (&it.state.usage, it.state.headers_started_ms.load(Relaxed));
            // A pipelined request is not read until the response in progress has ended, so it
            // cannot time out before then.
            let is_slow = headers_started_ms > 0
                && !usage.has_active_response()
                && self.elapsed_since(headers_started_ms) > header_timeout;
            if is_slow {
                return Some((*id, "the request headers timed out"));
            }
            let is_stalled = usage.has_sized_response()
                && self.elapsed_since(usage.last_progress_ms()) > stall_timeout;
            is_stalled.then_some((*id, "the client is not reading responses"))
        });
        for (id, cause) in timed_out.collect::<Vec<_>>() {
            if let Some(state) = table.close(id) {
                let (peer, bytes) = (state.peer, state.usage.buffered_bytes());
                tracing::info!(%peer, bytes, "closing connection: {cause}");
            }
        }
    }

    /// Adds to the buffered byte count, and evicts stalled connections if it exceeds the limit.
    pub(crate) fn add_buffered(&self, bytes: usize) {
        let total = self
            .buffered_bytes
            .fetch_add(bytes, Relaxed)
            .saturating_add(bytes);
        if total <= MAX_BUFFERED_BYTES
            || self.elapsed_since(self.last_eviction_ms.load(Relaxed)) < EVICTION_INTERVAL
        {
            return;
        }
        self.last_eviction_ms.store(self.now_ms(), Relaxed);
        self.evict_stalled(
            MAX_BUFFERED_BYTES,
            total - MAX_BUFFERED_BYTES,
            STALL_THRESHOLD,
        );
    }

    /// Frees `excess` bytes by closing connections that have been stalled for `stall_threshold`.
    ///
    /// Connections of principals and networks that hold more than their share of `limit` are closed
    /// first. Within each group the order is by eviction class, then largest first.
    fn evict_stalled(&self, limit: usize, mut excess: usize, stall_threshold: Duration) {
        let mut table = self.lock();
        let mut bytes_by_key: HashMap<AccountingKey, usize> = HashMap::new();
        let usages = table.connections.iter().filter_map(|(id, it)| {
            let bytes = it.state.usage.buffered_bytes();
            (bytes > 0).then(|| (*id, it.state.clone(), it.state.accounting_key(), bytes))
        });
        let usages: Vec<_> = usages.collect();
        for (_, _, key, bytes) in &usages {
            *bytes_by_key.entry(key.clone()).or_default() += bytes;
        }
        let share = limit / bytes_by_key.len().max(1);
        let stalled = usages.into_iter().filter_map(|(id, state, key, bytes)| {
            let is_over_share = bytes_by_key.get(&key).is_some_and(|it| *it > share);
            let is_stalled = self.elapsed_since(state.usage.last_progress_ms()) > stall_threshold;
            is_stalled.then(|| (!is_over_share, state.eviction_class(), Reverse(bytes), id))
        });
        let mut stalled: Vec<_> = stalled.collect();
        stalled.sort_unstable();
        for (_, _, Reverse(bytes), id) in stalled {
            if excess == 0 {
                break;
            }
            table.close(id);
            excess = excess.saturating_sub(bytes);
        }
    }

    /// Subtracts from the buffered byte count.
    pub(crate) fn remove_buffered(&self, bytes: usize) {
        self.buffered_bytes.fetch_sub(bytes, Relaxed);
    }
}

impl ConnectionTable {
    fn close(&mut self, id: u64) -> Option<Arc<ConnectionState>> {
        let ConnectionEntry { state, abort } = self.connections.remove(&id)?;
        if let Some(abort) = abort {
            abort.abort();
        }
        Some(state)
    }
}

/// A connection's slot in the tracker, released on drop.
#[derive(Debug)]
pub(crate) struct ConnectionSlot {
    tracker: Arc<ConnectionTracker>,
    id: u64,
    state: Arc<ConnectionState>,
    request_permits: Semaphore,
    _permit: OwnedSemaphorePermit,
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.tracker.lock().connections.remove(&self.id);
    }
}

impl ConnectionSlot {
    /// Registers the connection's task, which is aborted on eviction.
    pub(crate) fn set_task(&self, task: AbortHandle) {
        match self.tracker.lock().connections.get_mut(&self.id) {
            Some(entry) => entry.abort = Some(task),
            // The connection was evicted before its task was registered.
            None => task.abort(),
        }
    }

    /// Records the start of a request, and the principal if the request authenticates one.
    pub(crate) fn start_request(&self, headers: &HeaderMap) {
        self.state.has_sent_request.store(true, Relaxed);
        self.state.in_flight.fetch_add(1, Relaxed);
        self.state.headers_started_ms.store(0, Relaxed);
        self.identify(headers);
    }

    /// Records the connection's principal, if the headers prove one.
    pub(crate) fn identify(&self, headers: &HeaderMap) {
        if self.state.principal.get().is_none()
            && let Some(principal) = accounts::identify(&self.tracker.authority.current(), headers)
        {
            // If two concurrent requests race, either principal will do.
            let _ = self.state.principal.set(principal);
        }
    }

    /// Returns the listener's accounts.
    pub(crate) fn authority(&self) -> Arc<BasicAuthenticator> {
        self.tracker.authority.current()
    }

    /// Returns whether accounts are configured and the request's credentials match none of them.
    pub(crate) fn has_invalid_credentials(&self, headers: &HeaderMap) -> bool {
        let authority = self.tracker.authority.current();
        authority.is_enabled() && accounts::identify(&authority, headers).is_none()
    }

    /// Records that a request has its response, so that further input belongs to the next request.
    pub(crate) fn finish_request(&self) {
        self.state.in_flight.fetch_sub(1, Relaxed);
    }

    /// Records whether the client can do without the response that is sent next.
    pub(crate) fn set_response_optional(&self, is_optional: bool) {
        self.state.is_response_optional.store(is_optional, Relaxed);
    }

    pub(crate) fn is_response_optional(&self) -> bool {
        self.state.is_response_optional.load(Relaxed)
    }

    /// Records incoming data. Between requests, this starts the header timeout.
    pub(crate) fn note_data_received(&self) {
        if self.state.in_flight.load(Relaxed) == 0
            && self.state.headers_started_ms.load(Relaxed) == 0
        {
            self.state
                .headers_started_ms
                .store(self.tracker.now_ms().max(1), Relaxed);
        }
    }

    /// Waits until the connection is below its concurrent request limit. gRPC requests need no
    /// permit.
    pub(crate) async fn acquire_request_permit(
        &self,
        headers: &HeaderMap,
    ) -> Option<SemaphorePermit<'_>> {
        if respond::is_grpc(headers) {
            None
        } else {
            // The semaphore is never closed.
            self.request_permits.acquire().await.ok()
        }
    }

    /// Returns the connection's response buffer usage.
    pub(crate) fn usage(&self) -> &ResponseUsage {
        &self.state.usage
    }

    /// Returns the tracker that owns this slot.
    pub(crate) fn tracker(&self) -> &ConnectionTracker {
        &self.tracker
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        auth::{Credentials, Realm},
        http::response_limits::track_response,
    };
    use axum::{body::Body, response::Response};
    use http::header;
    use std::sync::Weak;
    use tokio::task::JoinHandle;

    const VALID_AUTHORIZATION: &str = "Basic b25lOnNlY3JldA==";

    /// A tracker with a single account: `one`, with the password `secret`.
    struct Fixture(Arc<ConnectionTracker>);

    impl Fixture {
        fn new(max_connections: usize) -> Fixture {
            let credentials = Credentials::parse("one secret").unwrap();
            let authority = BasicAuthenticator::new(credentials).require(Realm::ReadOnly, true);
            Fixture(ConnectionTracker::new(
                max_connections,
                Reloadable::fixed(authority),
            ))
        }

        async fn admit(&self) -> Option<Arc<ConnectionSlot>> {
            self.0.admit(([127, 0, 0, 1], 1).into()).await
        }

        /// Opens a connection that stays open until it is evicted.
        async fn connect(&self) -> (Weak<ConnectionSlot>, JoinHandle<()>) {
            let slot = self.admit().await.unwrap();
            let (weak, handle) = (Arc::downgrade(&slot), slot.clone());
            let task = tokio::spawn(async move {
                let _guest = slot;
                std::future::pending().await
            });
            handle.set_task(task.abort_handle());
            (weak, task)
        }
    }

    fn send_request(slot: &Weak<ConnectionSlot>, password: Option<&'static str>) {
        let mut headers = HeaderMap::new();
        if let Some(value) = password {
            headers.insert(header::AUTHORIZATION, value.parse().unwrap());
        }
        slot.upgrade().unwrap().start_request(&headers);
    }

    async fn buffer_response(slot: &Arc<ConnectionSlot>, megabytes: usize) -> Response {
        let response = Response::new(Body::from(vec![0; megabytes << 20]));
        track_response(slot, response).await
    }

    #[tokio::test]
    async fn unauthenticated_connections_are_evicted_first() {
        let fixture = Fixture::new(4);
        let (authenticated, authenticated_task) = fixture.connect().await;
        send_request(&authenticated, Some(VALID_AUTHORIZATION));
        let (wrong_password, wrong_password_task) = fixture.connect().await;
        send_request(&wrong_password, Some("Basic b25lOndyb25n"));
        let silent = [fixture.connect().await, fixture.connect().await];
        // Each new connection evicts the oldest one of the lowest class.
        for (_, task) in silent {
            send_request(&fixture.connect().await.0, None);
            assert!(task.await.unwrap_err().is_cancelled());
        }
        assert!(!wrong_password_task.is_finished());
        fixture.connect().await;
        assert!(wrong_password_task.await.unwrap_err().is_cancelled());
        assert!(!authenticated_task.is_finished());
    }

    #[tokio::test]
    async fn authenticated_connections_are_not_evicted_for_new_ones() {
        let fixture = Fixture::new(2);
        for _ in 0..2 {
            send_request(&fixture.connect().await.0, Some(VALID_AUTHORIZATION));
        }
        assert!(fixture.admit().await.is_none());
    }

    #[tokio::test]
    async fn responses_wait_for_quota_and_only_one_may_be_oversized() {
        let fixture = Fixture::new(4);
        let slot = fixture.admit().await.unwrap();
        let large = buffer_response(&slot, 20).await;
        let small = [
            buffer_response(&slot, 5).await,
            buffer_response(&slot, 5).await,
            buffer_response(&slot, 5).await,
        ];
        for (megabytes, earlier) in [(20, vec![large]), (5, small.into())] {
            let pending = buffer_response(&slot, megabytes);
            let mut pending = std::pin::pin!(pending);
            assert!(timeout(Duration::ZERO, &mut pending).await.is_err());
            drop(earlier);
            pending.await;
        }
        assert_eq!(fixture.0.buffered_bytes.load(Relaxed), 0);
    }

    #[tokio::test]
    async fn clients_over_their_share_are_evicted_first_even_if_authenticated() {
        let fixture = Fixture::new(8);
        let (anonymous, anonymous_task) = fixture.connect().await;
        let (one, first) = fixture.connect().await;
        let (other, second) = fixture.connect().await;
        let mut responses = vec![buffer_response(&anonymous.upgrade().unwrap(), 2).await];
        for slot in [&one, &other] {
            send_request(slot, Some(VALID_AUTHORIZATION));
            responses.push(buffer_response(&slot.upgrade().unwrap(), 3).await);
        }
        let newest = other.upgrade().unwrap().usage().last_progress_ms();
        while fixture.0.now_ms() <= newest {
            tokio::task::yield_now().await;
        }
        fixture.0.evict_stalled(10 << 20, 4 << 20, Duration::ZERO);
        assert!(first.await.unwrap_err().is_cancelled());
        assert!(second.await.unwrap_err().is_cancelled());
        assert!(!anonymous_task.is_finished());
        fixture.0.evict_stalled(10 << 20, 1, Duration::ZERO);
        assert!(anonymous_task.await.unwrap_err().is_cancelled());
    }

    #[tokio::test]
    async fn client_that_stops_reading_is_closed() {
        let fixture = Fixture::new(4);
        let (slow, slow_task) = fixture.connect().await;
        let (idle, idle_task) = fixture.connect().await;
        send_request(&idle, None);
        let response = buffer_response(&slow.upgrade().unwrap(), 1).await;
        fixture
            .0
            .close_timed_out(Duration::from_secs(60), Duration::from_secs(60));
        assert!(!slow_task.is_finished());
        while fixture.0.now_ms() <= slow.upgrade().unwrap().usage().last_progress_ms() {
            tokio::task::yield_now().await;
        }
        fixture.0.close_timed_out(Duration::ZERO, Duration::ZERO);
        assert!(slow_task.await.unwrap_err().is_cancelled());
        assert!(
            !idle_task.is_finished(),
            "an idle connection must stay open"
        );
        drop(response);
    }
}
