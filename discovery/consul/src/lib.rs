//! `tepui consul`: keeps Consul in step with the endpoint table.
//!
//! `formats` derives the desired entries from the table, `nodes` assigns them to Consul's nodes,
//! and the `reconciler` compares them with what Consul holds. `api` carries out its jobs, and this
//! file connects them.

mod api;
mod entry;
#[cfg(test)]
#[path = "../tests/support/tables.rs"]
mod fixtures;
mod formats;
mod http;
mod master_addresses;
mod nodes;
mod options;
mod reconciler;
mod store;

pub use options::{Format, Options, Secret, TaskTag};

use anyhow::{Context as _, Result};
use api::{Api, Predecessor};
use http::Http;
use master_addresses::MasterAddresses;
use nodes::Nodes;
use reconciler::Reconciler;
use std::{sync::Arc, time::Duration};
use tepui_discovery::{Cluster, Feed, KeeperOptions, StateDir, Status, TableKeeper, WatchOptions};
use tepui_endpoints::Table;
use tokio::{
    net::TcpListener,
    sync::{mpsc, watch},
    task::JoinSet,
    time::sleep,
};

/// The time between reads of Consul's nodes, which reveal its restarts and failed agents.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

enum Event {
    /// Consul's nodes, or `None` if it does not respond.
    Nodes(Option<Nodes>),
    Refresh,
}

/// Keeps Consul in step with the cluster until `shutdown` completes. The entries then stay.
///
/// # Errors
/// An option is invalid. Failures of Consul and of the masters are logged and retried.
pub async fn run(
    options: Options,
    cluster: Cluster,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> Result<()> {
    let definitions = options.formats.contains(&Format::Kv);
    // The URL is checked first, since it becomes part of a name and might hold a password.
    let url = Http::new(&options)?.url;
    let instance = format!("{url} {}", options.kv_prefix);
    let dir = StateDir::open(options.work_dir.as_deref(), "consul", &instance, &cluster)?;
    let keeper = KeeperOptions {
        name: format!(
            "consul@{}/{}",
            tepui_discovery::host_name(),
            url.authority()
        ),
        dir: dir.as_ref().map(|it| it.path.clone()),
        // Consul still has the entries, and an old table would undo the writes of another bridge.
        serves_saved: false,
        watch: WatchOptions { definitions },
    };
    let keeper = TableKeeper::start(cluster, keeper);
    let result = serve(options, keeper.feed(), shutdown).await;
    keeper.stop().await;
    result
}

/// Keeps Consul in step with `feed` until `shutdown` completes.
///
/// # Errors
/// An option is invalid, or the sender of the tables is dropped.
pub async fn serve(
    options: Options,
    feed: impl Into<Feed>,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> Result<()> {
    tokio::select! {
        biased;
        () = shutdown => Ok(()),
        result = bridge(options, feed.into()) => result,
    }
}

async fn bridge(options: Options, feed: Feed) -> Result<()> {
    const ENDED: &str = "the watch of the endpoint table has ended";
    let http = Http::new(&options)?;
    let mut server = JoinSet::new();
    if let Some(address) = options.status_address {
        let context = || format!("cannot listen on {address}; choose another --status_address");
        let listener = TcpListener::bind(address).await.with_context(context)?;
        server.spawn(axum::serve(listener, feed.routes()).into_future());
    }
    let Feed { mut tables, status } = feed;
    tracing::info!(consul = %http.url, formats = ?options.formats, "starting the Consul bridge");
    tepui_systemd::notify_ready();
    // One slot for each of the two timers, which wait until their event is taken.
    let (sender, mut events) = mpsc::channel(2);
    let mut timers = JoinSet::new();
    timers.spawn(poll_nodes(http.clone(), sender.clone()));
    timers.spawn(pace_refreshes(options.refresh, status.clone(), sender));

    let (mut reconciler, mut jobs) = (Reconciler::default(), JoinSet::new());
    // There is none before the first table, so nothing is sent.
    let mut api: Option<Arc<Api>> = None;
    let mut unwarned = options.formats.contains(&Format::Kv).then(Table::default);
    let (mut addresses, mut lookups) = (MasterAddresses::default(), JoinSet::new());
    let needs_addresses = options.formats.contains(&Format::Mesos);
    tables.mark_changed();
    loop {
        tokio::select! {
            changed = tables.changed() => {
                changed.context(ENDED)?;
                let Some(table) = tables.borrow_and_update().clone() else { continue };
                let cluster_id = &table.masters.cluster_id;
                if api.as_ref().is_none_or(|it| it.cluster_id != *cluster_id) {
                    if api.is_some() {
                        // Entries have another owner now.
                        (reconciler, jobs) = Default::default();
                    }
                    let (http, options) = (http.clone(), options.clone());
                    let predecessor = status.borrow().replaced_cluster_id.clone().map(Predecessor::new);
                    api = Some(Arc::new(Api { http, options, cluster_id: cluster_id.clone(), predecessor }));
                }
                unwarned.take_if(|before| warn_without_definitions(before, &table));
                if needs_addresses && !addresses.has_tried(&table.masters) {
                    addresses.update(master_addresses::look_up(table.masters.clone()).await);
                }
                reconciler.set_table(&options, addresses.fill_in(table));
            }
            Some(found) = lookups.join_next() => {
                addresses.update(found?);
                tables.mark_changed();
            }
            Some(event) = events.recv() => match event {
                Event::Nodes(nodes) => reconciler.set_nodes(nodes),
                Event::Refresh => {
                    reconciler.refresh();
                    if let Some(table) = &*tables.borrow() && needs_addresses && lookups.is_empty() {
                        lookups.spawn(master_addresses::look_up(table.masters.clone()));
                    }
                }
            },
            Some(outcome) = jobs.join_next() => {
                reconciler.finish(outcome?);
                while let Some(outcome) = jobs.try_join_next() {
                    reconciler.finish(outcome?);
                }
            }
        }
        if let Some(api) = &api {
            for job in reconciler.jobs(&options) {
                jobs.spawn(api.clone().run(job));
            }
        }
    }
}

/// Warns and returns `true` if an app that changed since `seen` lacks its definition.
fn warn_without_definitions(seen: &mut Table, table: &Table) -> bool {
    let before = std::mem::replace(seen, table.clone());
    let mut apps = table.changed_services(&before).filter_map(|it| it.after);
    let is_lacking = apps.any(|it| it.is_app && it.version.is_some() && it.definition.is_none());
    if is_lacking {
        tracing::warn!(
            "the master withholds app definitions, so apps in the KV store have only their ID, \
             labels, ports, health checks and version; use the scheduler's --principal for the rest"
        );
    }
    is_lacking
}

async fn poll_nodes(http: Http, events: mpsc::Sender<Event>) {
    let (mut local, mut last_error) = (None, Some(String::new()));
    loop {
        let result = api::nodes(&http, &mut local).await;
        let error = result.as_ref().err().map(ToString::to_string);
        match &error {
            _ if error == last_error => {}
            Some(error) => tracing::warn!(error, "cannot read Consul's nodes; retrying"),
            None => tracing::info!("connected to Consul"),
        }
        let delay = POLL_INTERVAL / if error.is_some() { 4 } else { 1 };
        last_error = error;
        if events.send(Event::Nodes(result.ok())).await.is_err() {
            return;
        }
        sleep(delay).await;
    }
}

/// Asks for a refresh at each interval while a master leads. A bridge that is cut off from the
/// masters has an old table, with which it would undo the writes of another bridge.
async fn pace_refreshes(
    seconds: u32,
    status: watch::Receiver<Status>,
    events: mpsc::Sender<Event>,
) {
    loop {
        sleep(Duration::from_secs(seconds.into())).await;
        if status.borrow().disconnected_seconds.is_some() {
            continue;
        }
        if events.send(Event::Refresh).await.is_err() {
            return;
        }
    }
}
