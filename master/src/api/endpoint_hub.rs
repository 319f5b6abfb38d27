//! The I/O shell of the endpoint table: feeds the tracker with the view's changes, pings agents and
//! probes the hosts of silent ones.
//!
//! The table is maintained only on the leader, and only while it has clients or balancers, so a
//! cluster without service discovery pays nothing for it.

use crate::api::context::AppContext;
use futures_util::future::join_all;
use parking_lot::{Mutex, MutexGuard};
use std::{
    io,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};
use tepui_endpoints::{
    Address, DrainState, EndpointTracker, Masters, Table,
    host_monitor::{self, CONNECT_TIMEOUT, Connection, HostMonitor, PING_INTERVAL},
};
use tepui_master_machine::model::{AgentId, log, time};
use tepui_master_query::view::View;
use tepui_service::observability::system;
use tokio::{
    net::TcpStream,
    sync::{Semaphore, watch},
    task::JoinSet,
    time::{MissedTickBehavior, sleep, timeout},
};

/// The table is kept for this long after its last use. It exceeds the usual polling intervals of
/// Prometheus, so that dead hosts stay known.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// Limits on the tasks of a host and on the hosts that are probed at once, which bound the number of
/// open sockets when many agents fall silent together.
const PROBES_PER_HOST: usize = 4;
const MAX_PROBED_HOSTS: usize = 128;
/// After an update, the next one waits this many times as long as it took, so that a busy cluster
/// spends a bounded share of one core on the table.
const PAUSE_FACTOR: u32 = 3;
const MAX_PAUSE: Duration = Duration::from_millis(500);

/// One version of what the hub publishes.
#[derive(Debug, Clone)]
pub(crate) struct Published {
    pub(crate) table: Table,
    pub(crate) drain: DrainState,
}

/// Shares the endpoint table among its clients.
#[derive(Debug, Default)]
pub(crate) struct EndpointHub {
    /// `None` while the table is not maintained.
    published: watch::Sender<Option<Published>>,
    /// When the table was last used, or `None` if no task maintains it.
    last_used: Mutex<Option<Instant>>,
}

impl EndpointHub {
    fn last_used(&self) -> MutexGuard<'_, Option<Instant>> {
        self.last_used.lock()
    }

    /// Follows the table without causing it to be maintained.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<Published>> {
        self.published.subscribe()
    }
}

/// Marks the table as used, and starts to maintain it if necessary.
pub(crate) fn keep_alive(app: &Arc<AppContext>) {
    if app.endpoints.last_used().replace(Instant::now()).is_some() {
        return;
    }
    let app = app.clone();
    tokio::spawn(async move {
        // A task of its own, so that the next client starts a new one even after a panic.
        let maintained = tokio::spawn(maintain(app.clone())).await;
        if let Err(error) = maintained {
            tracing::error!(%error, "failed to maintain the endpoint table");
        }
        app.endpoints.published.send_replace(None);
        *app.endpoints.last_used() = None;
    });
}

/// Returns the current table, or `None` if this master is not the leader.
pub(crate) async fn current(app: &Arc<AppContext>) -> Option<Published> {
    let mut published = app.endpoints.subscribe();
    while app.shared.is_leading() {
        keep_alive(app);
        if let Some(current) = &*published.borrow_and_update() {
            return Some(current.clone());
        }
        // The previous task may be about to end, in which case the next round starts another.
        let _ = timeout(Duration::from_millis(100), published.changed()).await;
    }
    None
}

fn masters(app: &AppContext, view: &View) -> Masters {
    let leadership = app.leadership.borrow();
    let leader = leadership.leader.as_deref().and_then(Address::parse);
    Masters {
        cluster_id: view.state().cluster().cluster_id.clone(),
        incarnation: (app.peers.local_member.get()).map(|it| it.identity.incarnation),
        replaces: tepui_endpoints::consumers::replaced_tables(view.state()),
        leader: leader.unwrap_or_default(),
        members: leadership
            .masters
            .iter()
            .filter_map(|it| Address::parse(it))
            .collect(),
    }
}

/// Maintains the table until the leader term ends or the table is idle.
async fn maintain(app: Arc<AppContext>) -> Option<()> {
    let mut view = app.view.snapshot().await?;
    // Float-to-integer casts saturate.
    let mut tracker = EndpointTracker::new((system::now() * 1e6) as u64);
    let mut hosts = HostProber::new();
    let mut pings = tokio::time::interval(PING_INTERVAL);
    pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let started = Instant::now();
        let (state, down, masters) = (
            view.clone(),
            hosts.monitor.down().clone(),
            masters(&app, &view),
        );
        let update = tokio::task::spawn_blocking(move || {
            tracker.update(state.state(), &down, &masters);
            tracker
        });
        tracker = update.await.ok()?;
        app.endpoints.published.send_if_modified(|published| {
            let (table, drain) = (tracker.table(), tracker.drain_state());
            let is_same = published
                .as_ref()
                .is_some_and(|it| it.table.version == table.version && it.drain == *drain);
            *published = Some(Published {
                table: table.clone(),
                drain: drain.clone(),
            });
            !is_same
        });
        sleep(MAX_PAUSE.min(started.elapsed() * PAUSE_FACTOR)).await;
        tokio::select! {
            next = app.view.next_snapshot(view.clone()) => view = next?,
            Some(probed) = hosts.probes.join_next() => hosts.record(probed),
            _ = pings.tick() => {
                let is_idle = app.endpoints.last_used().is_none_or(|it| it.elapsed() > IDLE_TIMEOUT);
                if is_idle && !tracker.has_balancers() {
                    return None;
                }
                hosts.start_due_probes(&app, &view, &tracker);
                app.agent_relay.ping_all(&app.dispatcher);
            }
            () = app.stop.stopped() => return None,
        }
    }
}

/// Runs the probes that the [`HostMonitor`] asks for.
struct HostProber {
    monitor: HostMonitor,
    probes: JoinSet<(AgentId, bool)>,
    permits: Arc<Semaphore>,
    origin: Instant,
}

impl HostProber {
    fn new() -> HostProber {
        HostProber {
            monitor: HostMonitor::default(),
            probes: JoinSet::new(),
            permits: Arc::new(Semaphore::new(MAX_PROBED_HOSTS)),
            origin: Instant::now(),
        }
    }

    /// Records a finished probe, and all others that have finished too.
    fn record(&mut self, first: Result<(AgentId, bool), tokio::task::JoinError>) {
        let rest = std::iter::from_fn(|| self.probes.try_join_next());
        for (agent, is_serving) in [first].into_iter().chain(rest).flatten() {
            self.monitor.record_probe(&agent, is_serving);
        }
    }

    fn start_due_probes(&mut self, app: &AppContext, view: &View, tracker: &EndpointTracker) {
        let origin = self.origin;
        let convert = |it: Instant| time::Instant::ZERO + it.saturating_duration_since(origin);
        let pongs = app.agent_relay.last_pongs();
        let agents = view
            .state()
            .agents()
            .filter(|(_, it)| it.state() == log::AgentState::Admitted);
        let agents = agents.map(|(id, _)| (id, pongs.get(id).copied().map(convert)));
        for agent in self.monitor.due_probes(convert(Instant::now()), agents) {
            let tasks: Vec<_> = tracker.endpoints_to_probe(&agent).collect();
            let address = view
                .state()
                .agent(&agent)
                .and_then(|it| it.address.parse().ok());
            let permits = self.permits.clone();
            self.probes.spawn(async move {
                let _permit = permits.acquire().await;
                let (tasks, of_agent) = tokio::join!(connect_to_tasks(&tasks), connect(address));
                (agent, host_monitor::is_serving(&tasks, of_agent))
            });
        }
    }
}

/// Goes on for as long as connections are refused, because a task need not listen on its port.
async fn connect_to_tasks(tasks: &[SocketAddr]) -> Vec<Connection> {
    let mut results = Vec::new();
    for batch in tasks.chunks(PROBES_PER_HOST) {
        results.extend(join_all(batch.iter().map(|it| connect(Some(*it)))).await);
        if results.iter().any(|it| *it != Connection::Refused) {
            break;
        }
    }
    results
}

async fn connect(address: Option<SocketAddr>) -> Connection {
    let Some(address) = address else {
        return Connection::Silent;
    };
    match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
        Ok(Ok(_)) => Connection::Accepted,
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => Connection::Refused,
        _ => Connection::Silent,
    }
}
