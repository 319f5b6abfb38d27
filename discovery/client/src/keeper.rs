//! The I/O shell of the [`Guard`]: streams the table, probes kept endpoints, saves the table, and
//! tells the log and the masters what is kept.

use crate::{
    Cluster, Feed, Status, WatchOptions, any_answers, fetch_table,
    guard::{Guard, Probe},
    saved,
    watch::{Backoff, TableCopy, with_known_masters},
};
use anyhow::{Result, bail};
use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use std::{
    collections::BTreeSet,
    convert::Infallible,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tepui_endpoints::{Masters, Table, balancer::LEASE_TTL, consumers::KEPT_PREFIX};
use tepui_operator_api::Api;
use tepui_scheduler_api::state::{Expect, State};
use tokio::{
    sync::{oneshot, watch},
    task::{JoinHandle, JoinSet, spawn_blocking},
    time::{Instant, sleep, timeout},
};

/// The period of status updates and probes, and the shortest pause between two saves.
const TICK: Duration = Duration::from_secs(1);
/// The saved table may be old, so a master gets this long to send the current one first.
const FIRST_TABLE_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between searches for the table's own cluster while another one answers, and between
/// attempts to tell that one.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Limits the average rate at which a large table is saved.
const SAVED_BYTES_PER_SECOND: f64 = 1e6;
const FINAL_SAVE_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_CONCURRENT_PROBES: usize = 8;

/// The settings of a [`TableKeeper`].
#[derive(Clone, Debug)]
pub struct KeeperOptions {
    /// Names the program in the masters' alerts, such as `dns@host:53`.
    pub name: String,
    /// Where the table is saved.
    pub dir: Option<PathBuf>,
    /// Whether the saved table is served. If not, it only identifies the cluster and its endpoints.
    pub serves_saved: bool,
    /// What to ask the masters for.
    pub watch: WatchOptions,
}

/// Keeps the last good table: across restarts, while another cluster answers, and through a restore
/// from a backup. It ends when it is dropped.
#[derive(Debug)]
pub struct TableKeeper {
    feed: Feed,
    _tasks: JoinSet<()>,
    stop_saving: oneshot::Sender<()>,
    saving: JoinHandle<()>,
}

impl TableKeeper {
    /// Reads the saved table and starts to watch. Failures are logged and retried.
    pub fn start(cluster: Cluster, options: KeeperOptions) -> TableKeeper {
        let (table, known_masters) = (options.dir.as_deref())
            .and_then(|it| load(it, &cluster))
            .unzip();
        let (tables, status) = (watch::Sender::new(None), watch::Sender::default());
        let feed = Feed {
            tables: tables.subscribe(),
            status: status.subscribe(),
        };
        let keeper = Arc::new(Keeper {
            inner: Mutex::new(Inner {
                guard: Guard::new(table),
                known_masters: known_masters.flatten(),
                has_waited: false,
                save_error: None,
            }),
            started: Instant::now(),
            cluster,
            options,
            tables,
            status,
        });
        keeper.step(|_, _| {});
        let (mut tasks, (stop_saving, stopped)) = (JoinSet::new(), oneshot::channel());
        tasks.spawn(keeper.clone().follow());
        tasks.spawn(keeper.clone().tick());
        tasks.spawn(keeper.clone().probe());
        tasks.spawn(keeper.clone().announce());
        TableKeeper {
            feed,
            _tasks: tasks,
            stop_saving,
            saving: tokio::spawn(keeper.keep_saving(stopped)),
        }
    }

    /// Returns the table and its status.
    pub fn feed(&self) -> Feed {
        self.feed.clone()
    }

    /// Saves the last changes, and ends.
    pub async fn stop(self) {
        drop(self.stop_saving);
        _ = timeout(FINAL_SAVE_TIMEOUT, self.saving).await;
    }
}

/// Returns the saved table, and its masters unless `--master` has changed since.
fn load(dir: &Path, cluster: &Cluster) -> Option<(Table, Option<Arc<Masters>>)> {
    let path = dir.join(saved::FILE);
    let file = path.display();
    match saved::read(dir) {
        Ok(saved) => {
            let (header, table) = saved?;
            let (tasks, saved_at) = (table.tasks.len(), header.saved_at);
            tracing::info!(%file, tasks, saved_at, "read the saved endpoint table");
            let masters = (header.masters == cluster.fingerprint()).then(|| table.masters.clone());
            Some((table, masters))
        }
        Err(error) => {
            tracing::error!(%file, "ignoring the saved endpoint table: {error:#}");
            None
        }
    }
}

struct Keeper {
    cluster: Cluster,
    options: KeeperOptions,
    started: Instant,
    inner: Mutex<Inner>,
    tables: watch::Sender<Option<Table>>,
    status: watch::Sender<Status>,
}

struct Inner {
    guard: Guard,
    /// The masters of the served table's cluster, which are tried besides the configured ones.
    known_masters: Option<Arc<Masters>>,
    /// Whether the wait for a first table from a master is over.
    has_waited: bool,
    save_error: Option<String>,
}

impl Keeper {
    /// Changes the state, and publishes the outcome.
    fn step(&self, change: impl FnOnce(&mut Inner, Duration)) {
        let (mut inner, now) = (self.inner.lock(), self.started.elapsed());
        change(&mut inner, now);
        let status = Status {
            save_error: inner.save_error.clone(),
            ..inner.guard.status(now)
        };
        let table = inner.guard.table().cloned();
        if status.connected_seconds.is_some() {
            inner.known_masters = table.as_ref().map(|it| it.masters.clone());
        }
        let has_waited = inner.has_waited || status.other_cluster_id.is_some();
        let is_served = inner.guard.has_had_contact() || (has_waited && self.options.serves_saved);
        // Readers of a table must find its status.
        self.status.send_if_modified(|old| {
            log_change(old, &status);
            std::mem::replace(old, status) != *old
        });
        self.tables.send_if_modified(|old| {
            let is_new = is_served && !is_same(old.as_ref(), table.as_ref());
            if is_new {
                *old = table;
            }
            is_new
        });
    }

    fn masters(&self) -> Api {
        let found = self.cluster.found_masters.get().into_iter().flatten();
        let api = found.fold(self.cluster.api.clone(), |api, it| api.first(it.clone()));
        with_known_masters(&api, self.inner.lock().known_masters.as_deref())
    }

    async fn follow(self: Arc<Self>) {
        let (mut backoff, mut own_master) = (Backoff::default(), None);
        let table = self.inner.lock().guard.table().cloned();
        let mut copy = TableCopy::new(table.unwrap_or_default());
        loop {
            let api = match own_master.take() {
                Some(master) => self.masters().first(master),
                None => self.masters(),
            };
            let has_connected = watch::Sender::new(false);
            let receive = |table: &Table| {
                self.step(|it, now| it.guard.receive(now, table.clone()));
                has_connected.send_replace(true);
            };
            let ended = tokio::select! {
                Err(error) = copy.read_stream(&api, self.options.watch, receive) => Err(error),
                master = self.find_own_cluster(has_connected.subscribe()) => Ok(master),
            };
            self.step(|it, now| {
                it.guard.disconnect(now);
                it.has_waited = true;
            });
            let has_connected = *has_connected.borrow();
            match ended {
                Ok(master) => own_master = Some(master),
                Err(error) => backoff.wait(&error, has_connected).await,
            }
        }
    }

    /// Returns a master of the served table's cluster, once another cluster answers. A single master
    /// that has lost its data must not hide the others.
    async fn find_own_cluster(&self, mut has_connected: watch::Receiver<bool>) -> String {
        _ = has_connected.wait_for(|it| *it).await;
        let mut statuses = self.status.subscribe();
        loop {
            _ = statuses.wait_for(|it| it.other_cluster_id.is_some()).await;
            let mut masters = BTreeSet::from_iter(self.cluster.state.masters.clone());
            let known = self.inner.lock().known_masters.clone();
            let members = known.iter().flat_map(|it| &it.members);
            masters.extend(members.map(ToString::to_string));
            let mut lookups = JoinSet::new();
            for master in masters {
                let api = self.cluster.api.first(master);
                // No app has this ID, so the response has no tasks.
                lookups.spawn(async move { fetch_table(&api, &[("service", "/")]).await });
            }
            while let Some(lookup) = lookups.join_next().await {
                if let Ok(Ok(table)) = lookup
                    && let Some(own) = statuses.borrow().kept.as_ref()
                    && own.id == table.masters.cluster_id
                {
                    return table.masters.leader.to_string();
                }
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    async fn tick(self: Arc<Self>) {
        loop {
            sleep(TICK).await;
            self.step(|it, now| it.has_waited |= now >= FIRST_TABLE_TIMEOUT);
        }
    }

    async fn probe(self: Arc<Self>) {
        loop {
            sleep(TICK).await;
            let probes = self.inner.lock().guard.probes();
            let run = |it: Probe| async move {
                let answers = any_answers(&it.addresses).await;
                (it.service, answers)
            };
            let results = stream::iter(probes).map(run);
            let results = results.buffer_unordered(MAX_CONCURRENT_PROBES);
            let results: Vec<_> = results.collect().await;
            self.step(|it, now| it.guard.note_probes(now, &results));
        }
    }

    /// Keeps a leased variable in the answering cluster for as long as an earlier table is kept.
    async fn announce(self: Arc<Self>) {
        let mut statuses = self.status.subscribe();
        loop {
            _ = statuses.wait_for(|it| it.kept.is_some()).await;
            let mut lease = None;
            tokio::select! {
                Err(error) = self.hold_announcement(&mut lease) => {
                    tracing::debug!("cannot tell the masters about the kept table: {error:#}");
                }
                () = async { _ = statuses.wait_for(|it| it.kept.is_none()).await } => {}
            }
            if let Some(lease) = lease {
                // Otherwise it expires.
                _ = lease.revoke().await;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    async fn hold_announcement(
        &self,
        lease: &mut Option<tepui_scheduler_api::state::Lease>,
    ) -> Result<Infallible> {
        let mut options = self.cluster.state.clone();
        let found = self.cluster.found_masters.get().into_iter().flatten();
        options.masters.extend(found.cloned());
        let state = State::with(options)?;
        let lease = &*lease.insert(state.lease(LEASE_TTL).await?);
        let name = format!("{KEPT_PREFIX}{}", self.options.name);
        let value = serde_json::to_vec(&self.status.borrow().kept)?;
        _ = state.set_leased(name, value, Expect::Any, lease).await?;
        lease.lost().await;
        bail!("the lease was not renewed in time")
    }

    /// Saves the table after it has changed, and once more when `stop` completes.
    async fn keep_saving(self: Arc<Self>, mut stop: oneshot::Receiver<()>) {
        let Some(dir) = &self.options.dir else { return };
        let (mut last_saved, mut pause, mut is_last) = (None, TICK / 10, false);
        while !is_last {
            is_last = timeout(pause, &mut stop).await.is_ok();
            let table = self.tables.borrow().clone();
            let is_due = self.inner.lock().guard.has_had_contact()
                && !is_same(last_saved.as_ref(), table.as_ref());
            let Some(table) = table.filter(|_| is_due) else {
                pause = TICK / 10;
                continue;
            };
            let (dir, masters, copy) = (dir.clone(), self.cluster.fingerprint(), table.clone());
            let result = spawn_blocking(move || saved::write(&dir, &masters, &copy)).await;
            let result = result.unwrap_or_else(|it| Err(it.into()));
            pause = match result {
                Ok(bytes) => TICK + Duration::from_secs_f64(bytes as f64 / SAVED_BYTES_PER_SECOND),
                Err(_) => RETRY_INTERVAL,
            };
            last_saved = result.is_ok().then_some(table);
            self.step(|it, _| it.save_error = result.err().map(|it| format!("{it:#}")));
        }
    }
}

/// Compares tables in time proportional to their differences.
fn is_same(old: Option<&Table>, new: Option<&Table>) -> bool {
    let (Some(old), Some(new)) = (old, new) else {
        return old.is_none() && new.is_none();
    };
    (old.version, &old.masters) == (new.version, &new.masters)
        && new.changed_tasks(old).next().is_none()
        && new.changed_services(old).next().is_none()
        && new.changed_frameworks(old).next().is_none()
        && new.changed_agents(old).next().is_none()
}

fn log_change(old: &Status, new: &Status) {
    let kept_id = |it: &Status| it.kept.as_ref().map(|it| it.id.clone());
    match &new.kept {
        _ if kept_id(old) == kept_id(new) => {}
        Some(kept) if kept.is_restore => tracing::warn!(
            services = kept.services,
            "the cluster was restored; services keep their earlier endpoints until it lists ready \
             ones, or until `tepui discovery accept --replace {}`",
            kept.id
        ),
        Some(kept) => tracing::error!(
            other_cluster = new.other_cluster_id,
            "another cluster answers; keeping the last endpoint table until none of its endpoints \
             answers, or until `tepui discovery accept --replace {}`",
            kept.id
        ),
        None => tracing::info!("no earlier endpoints are kept any longer"),
    }
    if old.replaced_cluster_id != new.replaced_cluster_id {
        let (old, new) = (&new.replaced_cluster_id, &new.cluster_id);
        tracing::warn!(old, new, "serving the endpoint table of a new cluster");
    }
    // Every program starts without contact.
    if new.stale && !old.stale && old.cluster_id.is_some() {
        tracing::error!("the endpoint table is stale; keeping it until its cluster answers");
    }
    match &new.save_error {
        error if *error == old.save_error => {}
        Some(error) => tracing::warn!(error, "cannot save the endpoint table; retrying"),
        None => tracing::info!("saved the endpoint table again"),
    }
}
