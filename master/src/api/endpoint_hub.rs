//! The I/O shell of the endpoint table: feeds the tracker with the view's changes and with the hosts
//! that do not serve.
//!
//! The table is maintained only on the leader, and only while it has clients, balancers or virtual
//! networks, so a cluster without service discovery pays nothing for it.

use crate::{api::context::AppContext, flow_control::input_queue::ConnectionClass};
use parking_lot::{Mutex, MutexGuard};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tepui_endpoints::{Address, DrainState, EndpointTracker, Masters, Table, traffic::History};
use tepui_master_machine::input::MasterInput;
use tepui_master_query::view::View;
use tepui_service::observability::system;
use tokio::{
    sync::watch,
    time::{MissedTickBehavior, sleep, timeout},
};

/// The table is kept for this long after its last use. It exceeds the usual polling intervals of
/// Prometheus, so that the table is not rebuilt for each poll.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// The interval at which idleness and the list of masters are checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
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
    /// What the balancers have counted while the table has been maintained. Locked only on blocking
    /// threads.
    pub(super) traffic: Arc<Mutex<History>>,
    /// The principals that have followed the whole table. There is one for each account at most.
    pub(super) followers: Mutex<std::collections::BTreeSet<String>>,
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
        uses_tls: app.settings.tls.is_some(),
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
    let mut not_serving = app.agent_monitor.subscribe_not_serving();
    let mut settled = app.service_addresses.settled.subscribe();
    let source = app.dispatcher.new_connection_id();
    let producer = app.input_queue.connect(source, ConnectionClass::Client);
    let mut checks = tokio::time::interval(CHECK_INTERVAL);
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // Float-to-integer casts saturate.
    let mut new_history = Some(History::new(system::now() as u64));
    loop {
        let started = Instant::now();
        let (state, down, masters) = (
            view.clone(),
            not_serving.borrow_and_update().clone(),
            masters(&app, &view),
        );
        let (traffic, new_history) = (app.endpoints.traffic.clone(), new_history.take());
        tracker.set_settled(*settled.borrow_and_update());
        let update = tokio::task::spawn_blocking(move || {
            tracker.update(state.state(), &down, &masters);
            let mut traffic = traffic.lock();
            if let Some(history) = new_history {
                *traffic = history;
            }
            traffic.update(state.state(), tracker.table(), system::now() as u64);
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
        let released = tracker.released_victims();
        if !released.is_empty() {
            let ids = released.iter();
            let ids = ids.map(|(framework, task)| ((&**framework).into(), (&**task).into()));
            let input = MasterInput::VictimsReleased(ids.collect());
            producer.send(input).await;
        }
        sleep(MAX_PAUSE.min(started.elapsed() * PAUSE_FACTOR)).await;
        tokio::select! {
            next = app.view.next_snapshot(view.clone()) => view = next?,
            changed = not_serving.changed() => changed.ok()?,
            changed = settled.changed() => changed.ok()?,
            _ = checks.tick() => {
                let is_idle = app.endpoints.last_used().is_none_or(|it| it.elapsed() > IDLE_TIMEOUT);
                if is_idle && !tracker.has_balancers() {
                    return None;
                }
            }
            () = app.stop.stopped() => return None,
        }
    }
}
