//! Who is connected, and who has to go when room runs out.
//!
//! A process may open so many files, and has so much memory. Strangers can take both, by connecting
//! and saying nothing, or by asking for much and taking none of it; so what they hold is accounted to
//! their connection, and to its account or network. Whoever has more than a share goes first; among others
//! the order is that of [`Standing`], the oldest first. For a place, who has proved who it is never goes for
//! a stranger.

use crate::{
    access::{Client, Origin},
    accounts,
    response_limits::Load,
    auth::{Authority, Principal},
    reload::Live,
    log_throttle::Repeats,
    respond,
};
use http::HeaderMap;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
    net::SocketAddr,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit},
    task::AbortHandle,
    time::timeout,
};

/// Bytes of answers that may wait for all connections together.
const ALL: usize = 512 << 20;
/// How long a client may pause before its answers go for those of others.
const PAUSE: Duration = Duration::from_secs(2);
/// Between two times that somebody has to go for that: all connections are looked at.
const RELIEF: Duration = Duration::from_millis(200);
/// Requests of one connection that are worked on at a time, but for gRPC, whose clients share one.
const AT_WORK: usize = 4;
/// Part of the strangers that goes when there is no place: who floods a port does not have all
/// connections looked at for each of its own.
const PART: usize = 16;
/// How long a connection may take to close that had to go.
const CLOSING: Duration = Duration::from_secs(1);

/// How much it matters that a connection stays.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Standing {
    /// It has asked for nothing yet.
    Silent,
    /// It has been answered, or waits for that.
    Asking,
    /// An answer is on its way: a subscription, a link, a download.
    Answered,
    /// It has proved who it is.
    Known,
}

/// All connections of a port.
#[derive(Debug)]
pub(crate) struct Guests {
    places: Arc<Semaphore>,
    authority: Live<Authority>,
    table: Mutex<Table>,
    /// Bytes that wait for all of them.
    waiting: AtomicUsize,
    /// When somebody had to go for them last, in milliseconds.
    relieved: AtomicU64,
    start: Instant,
    told: Repeats,
}

#[derive(Debug, Default)]
struct Table {
    next: u64,
    /// By age.
    guests: BTreeMap<u64, Entry>,
}

#[derive(Debug)]
struct Entry {
    state: Arc<State>,
    /// Once its task runs.
    abort: Option<AbortHandle>,
}

/// What is known of a connection.
#[derive(Debug)]
struct State {
    peer: SocketAddr,
    /// Who it has proved to be.
    principal: OnceLock<Principal>,
    has_asked: AtomicBool,
    /// Requests that have no answer yet.
    at_work: AtomicUsize,
    /// Milliseconds at which the head of a request has begun that is not whole yet; 0: none has.
    head: AtomicU64,
    load: Load,
}

impl State {
    fn standing(&self) -> Standing {
        match self.principal.get() {
            Some(_) => Standing::Known,
            None if self.load.is_answered() => Standing::Answered,
            None if self.has_asked.load(Relaxed) => Standing::Asking,
            None => Standing::Silent,
        }
    }

    /// Whose what waits for it is.
    fn origin(&self) -> Origin {
        let client = Client {
            principal: self.principal.get().cloned(),
            address: Some(self.peer),
        };
        client.origin()
    }
}

impl Guests {
    /// Places for so many connections. The authority tells who has proved who it is.
    pub(crate) fn new(places: usize, authority: Live<Authority>) -> Arc<Guests> {
        Arc::new(Guests {
            places: Arc::new(Semaphore::new(places)),
            authority,
            table: Mutex::default(),
            waiting: AtomicUsize::new(0),
            relieved: AtomicU64::new(0),
            start: Instant::now(),
            told: Repeats::default(),
        })
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Milliseconds since the start.
    pub(crate) fn now(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    fn since(&self, then: u64) -> Duration {
        Duration::from_millis(self.now().saturating_sub(then))
    }

    /// A place for a new connection. When there is none, strangers go; `None` when there are none
    /// that may.
    pub(crate) async fn admit(self: &Arc<Self>, peer: SocketAddr) -> Option<Arc<Guest>> {
        let place = match self.places.clone().try_acquire_owned() {
            Ok(place) => place,
            Err(_) if !self.make_room() => return None,
            // Its descriptor is free when it has closed, not before.
            Err(_) => {
                let closed = timeout(CLOSING, self.places.clone().acquire_owned()).await;
                closed.ok()?.ok()?
            }
        };
        let state = Arc::new(State {
            peer,
            principal: OnceLock::new(),
            has_asked: AtomicBool::new(false),
            at_work: AtomicUsize::new(0),
            head: AtomicU64::new(0),
            load: Load::default(),
        });
        let mut table = self.lock();
        let id = table.next;
        table.next += 1;
        let entry = Entry {
            state: state.clone(),
            abort: None,
        };
        table.guests.insert(id, entry);
        Some(Arc::new(Guest {
            guests: self.clone(),
            id,
            state,
            turns: Semaphore::new(AT_WORK),
            _place: place,
        }))
    }

    /// Ends the connections that matter least; whether there were any.
    pub(crate) fn make_room(&self) -> bool {
        // Without accounts an open subscription is all that somebody can show.
        let stays = match self.authority.now().has_accounts() {
            true => Standing::Known,
            false => Standing::Answered,
        };
        let mut table = self.lock();
        let strangers = table.guests.iter();
        let strangers = strangers.map(|(id, it)| (it.state.standing(), *id));
        let mut strangers: Vec<_> = strangers.filter(|(it, _)| *it < stays).collect();
        strangers.sort_unstable();
        strangers.truncate(strangers.len().div_ceil(PART));
        for (_, id) in &strangers {
            table.end(*id);
        }
        let closed = strangers.len();
        if closed > 0
            && let Some(times) = self.told.count("places")
        {
            tracing::warn!(
                closed,
                times,
                "no place for a connection: strangers are closed"
            );
        }
        closed > 0
    }

    /// Ends those that take nothing of what waits for them for so long, and those that have not said what they want for
    /// `heads` since they began.
    pub(crate) fn sweep(&self, patience: Duration, heads: Duration) {
        let mut table = self.lock();
        let late = table.guests.iter().filter(|(_, it)| {
            let (load, head) = (&it.state.load, it.state.head.load(Relaxed));
            // A request that comes behind an answer under way is read when that has ended.
            let is_slow = head > 0 && !load.is_answered() && self.since(head) > heads;
            is_slow || load.waits_for_end() && self.since(load.taken()) > patience
        });
        for id in late.map(|(id, _)| *id).collect::<Vec<_>>() {
            if let Some(gone) = table.end(id) {
                let (peer, bytes) = (gone.peer, gone.load.bytes());
                tracing::info!(%peer, bytes, "cut off: it takes nothing of its answers, or comes to no end with a request");
            }
        }
    }

    /// Notes that more waits. When it is too much, those that pause are ended.
    pub(crate) fn add(&self, bytes: usize) {
        let all = self.waiting.fetch_add(bytes, Relaxed).saturating_add(bytes);
        if all <= ALL || self.since(self.relieved.load(Relaxed)) < RELIEF {
            return;
        }
        self.relieved.store(self.now(), Relaxed);
        self.relieve(ALL, all - ALL, PAUSE);
    }

    /// Ends connections for which so many bytes wait, and which have paused for so long: first those of
    /// accounts and networks that have more than their share of `all`, then strangers, the largest first.
    fn relieve(&self, all: usize, mut too_much: usize, pause: Duration) {
        let mut table = self.lock();
        let mut held: HashMap<Origin, usize> = HashMap::new();
        let loads = table.guests.iter().filter_map(|(id, it)| {
            let bytes = it.state.load.bytes();
            (bytes > 0).then(|| (*id, it.state.clone(), it.state.origin(), bytes))
        });
        let loads: Vec<_> = loads.collect();
        for (_, _, origin, bytes) in &loads {
            *held.entry(origin.clone()).or_default() += bytes;
        }
        let share = all / held.len().max(1);
        let pausing = loads.into_iter().filter_map(|(id, state, origin, bytes)| {
            let exceeds = held.get(&origin).is_some_and(|it| *it > share);
            let pauses = self.since(state.load.taken()) > pause;
            pauses.then(|| (!exceeds, state.standing(), Reverse(bytes), id))
        });
        let mut pausing: Vec<_> = pausing.collect();
        pausing.sort_unstable();
        for (_, _, Reverse(bytes), id) in pausing {
            if too_much == 0 {
                break;
            }
            table.end(id);
            too_much = too_much.saturating_sub(bytes);
        }
    }

    /// Notes that so much waits no more.
    pub(crate) fn remove(&self, bytes: usize) {
        self.waiting.fetch_sub(bytes, Relaxed);
    }
}

impl Table {
    fn end(&mut self, id: u64) -> Option<Arc<State>> {
        let Entry { state, abort } = self.guests.remove(&id)?;
        if let Some(abort) = abort {
            abort.abort();
        }
        Some(state)
    }
}

/// A connection's place, until it is dropped.
#[derive(Debug)]
pub(crate) struct Guest {
    guests: Arc<Guests>,
    id: u64,
    state: Arc<State>,
    turns: Semaphore,
    _place: OwnedSemaphorePermit,
}

impl Drop for Guest {
    fn drop(&mut self) {
        self.guests.lock().guests.remove(&self.id);
    }
}

impl Guest {
    /// Names the task that ends with the connection's place.
    pub(crate) fn runs_in(&self, task: AbortHandle) {
        match self.guests.lock().guests.get_mut(&self.id) {
            Some(entry) => entry.abort = Some(task),
            // It had to go before it began.
            None => task.abort(),
        }
    }

    /// Notes a request, and who it says to be.
    pub(crate) fn asks(&self, headers: &HeaderMap) {
        self.state.has_asked.store(true, Relaxed);
        self.state.at_work.fetch_add(1, Relaxed);
        self.state.head.store(0, Relaxed);
        if self.state.principal.get().is_none()
            && let Some(principal) = accounts::identify(&self.guests.authority.now(), headers)
        {
            // Two requests at a time say the same, or one of them is enough.
            let _ = self.state.principal.set(principal);
        }
    }

    /// Whether a request says to be somebody, and is not, where there are accounts.
    pub(crate) fn lies(&self, headers: &HeaderMap) -> bool {
        let authority = self.guests.authority.now();
        authority.has_accounts() && accounts::identify(&authority, headers).is_none()
    }

    /// A request has its answer: what comes from here on is another one.
    pub(crate) fn is_answered(&self) {
        self.state.at_work.fetch_sub(1, Relaxed);
    }

    /// Something came. Between two requests it is the head of the next one.
    pub(crate) fn hears(&self) {
        if self.state.at_work.load(Relaxed) == 0 && self.state.head.load(Relaxed) == 0 {
            self.state.head.store(self.guests.now().max(1), Relaxed);
        }
    }

    /// Waits until this connection may have one more request worked on.
    pub(crate) async fn turn(&self, headers: &HeaderMap) -> Option<SemaphorePermit<'_>> {
        match respond::is_grpc(headers) {
            true => None,
            // Never closed.
            false => self.turns.acquire().await.ok(),
        }
    }

    /// What waits for it.
    pub(crate) fn load(&self) -> &Load {
        &self.state.load
    }

    /// All connections of its port.
    pub(crate) fn all(&self) -> &Guests {
        &self.guests
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        response_limits::account,
        auth::{Credentials, Realm},
    };
    use axum::{body::Body, response::Response};
    use http::header;
    use std::sync::Weak;
    use tokio::task::JoinHandle;

    const PASSWORD: &str = "Basic b25lOnNlY3JldA==";

    /// A port where `one` has an account, with its `secret`.
    struct Port(Arc<Guests>);

    impl Port {
        fn new(places: usize) -> Port {
            let credentials = Credentials::parse("one secret").unwrap();
            let authority = Authority::with(credentials).require(Realm::ReadOnly, true);
            Port(Guests::new(places, Live::fixed(authority)))
        }

        async fn admit(&self) -> Option<Arc<Guest>> {
            self.0.admit(([127, 0, 0, 1], 1).into()).await
        }

        /// A connection that never ends by itself.
        async fn connect(&self) -> (Weak<Guest>, JoinHandle<()>) {
            let guest = self.admit().await.unwrap();
            let (weak, place) = (Arc::downgrade(&guest), guest.clone());
            let task = tokio::spawn(async move {
                let _guest = guest;
                std::future::pending().await
            });
            place.runs_in(task.abort_handle());
            (weak, task)
        }
    }

    fn asks(guest: &Weak<Guest>, password: Option<&'static str>) {
        let mut headers = HeaderMap::new();
        if let Some(it) = password {
            headers.insert(header::AUTHORIZATION, it.parse().unwrap());
        }
        guest.upgrade().unwrap().asks(&headers);
    }

    async fn answer(guest: &Arc<Guest>, megabytes: usize) -> Response {
        let response = Response::new(Body::from(vec![0; megabytes << 20]));
        account(guest, response).await
    }

    #[tokio::test]
    async fn strangers_go_before_those_who_have_proved_who_they_are() {
        let port = Port::new(4);
        let (known, stays) = port.connect().await;
        asks(&known, Some(PASSWORD));
        let (liar, asked) = port.connect().await;
        asks(&liar, Some("Basic b25lOndyb25n"));
        let silent = [port.connect().await, port.connect().await];
        // The oldest of those who matter least goes for each that comes.
        for (_, task) in silent {
            asks(&port.connect().await.0, None);
            assert!(task.await.unwrap_err().is_cancelled());
        }
        assert!(!asked.is_finished());
        port.connect().await;
        assert!(asked.await.unwrap_err().is_cancelled());
        assert!(!stays.is_finished());
    }

    #[tokio::test]
    async fn who_is_known_is_not_closed_for_a_stranger() {
        let port = Port::new(2);
        for _ in 0..2 {
            asks(&port.connect().await.0, Some(PASSWORD));
        }
        assert!(port.admit().await.is_none());
    }

    #[tokio::test]
    async fn an_answer_waits_until_others_were_taken_and_a_large_one_stands_alone() {
        let port = Port::new(4);
        let guest = port.admit().await.unwrap();
        let large = answer(&guest, 20).await;
        let small = [
            answer(&guest, 5).await,
            answer(&guest, 5).await,
            answer(&guest, 5).await,
        ];
        for (megabytes, taken) in [(20, vec![large]), (5, small.into())] {
            let waits = answer(&guest, megabytes);
            let mut waits = std::pin::pin!(waits);
            assert!(timeout(Duration::ZERO, &mut waits).await.is_err());
            drop(taken);
            waits.await;
        }
        assert_eq!(port.0.waiting.load(Relaxed), 0);
    }

    #[tokio::test]
    async fn who_has_more_than_a_share_goes_first_also_with_an_account() {
        let port = Port::new(8);
        let (stranger, stays) = port.connect().await;
        let (one, first) = port.connect().await;
        let (other, second) = port.connect().await;
        let mut answers = vec![answer(&stranger.upgrade().unwrap(), 2).await];
        for guest in [&one, &other] {
            asks(guest, Some(PASSWORD));
            answers.push(answer(&guest.upgrade().unwrap(), 3).await);
        }
        let newest = other.upgrade().unwrap().load().taken();
        while port.0.now() <= newest {
            tokio::task::yield_now().await;
        }
        port.0.relieve(10 << 20, 4 << 20, Duration::ZERO);
        assert!(first.await.unwrap_err().is_cancelled());
        assert!(second.await.unwrap_err().is_cancelled());
        assert!(!stays.is_finished());
        port.0.relieve(10 << 20, 1, Duration::ZERO);
        assert!(stays.await.unwrap_err().is_cancelled());
    }

    #[tokio::test]
    async fn who_takes_nothing_is_cut_off() {
        let port = Port::new(4);
        let (slow, slow_task) = port.connect().await;
        let (idle, idle_task) = port.connect().await;
        asks(&idle, None);
        let answer = answer(&slow.upgrade().unwrap(), 1).await;
        port.0
            .sweep(Duration::from_secs(60), Duration::from_secs(60));
        assert!(!slow_task.is_finished());
        while port.0.now() <= slow.upgrade().unwrap().load().taken() {
            tokio::task::yield_now().await;
        }
        port.0.sweep(Duration::ZERO, Duration::ZERO);
        assert!(slow_task.await.unwrap_err().is_cancelled());
        assert!(!idle_task.is_finished(), "nothing waits for it");
        drop(answer);
    }
}
