//! The agent's copy of the table of virtual networks. It is kept on disk, so that the host returns to
//! its networks after a reboot while no master is reachable. The table also names the DNS servers
//! of the agent's relay.

mod team_firewall;

use super::{
    address_copy::AddressCopy, counters::AgentCounters, dns_relay::DnsRelay,
    master_links::MasterLinks,
};
use crate::first_start;
use parking_lot::Mutex;
use serde_json::json;
use std::{
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use tepui_containerizer::VirtualNetworks;
use tepui_network::{Findings, Report, Table, Update};
use tepui_protocol::link::{AgentMessage, Fence, NetworkUpdate, agent_message::Kind};
use tokio::{sync::Notify, time::sleep};

const FILE: &str = "meta/networks.json";
/// Interval between repairs, as after a reload of the host's firewall.
const REPAIR_INTERVAL: Duration = Duration::from_secs(10);
/// The same during the first probes of a network.
const FIRST_PROBES_INTERVAL: Duration = Duration::from_secs(1);

/// Applies and saves the updates that the leading master sends.
pub(crate) struct NetworkCopy {
    networks: Arc<VirtualNetworks>,
    relay: Option<DnsRelay>,
    file: PathBuf,
    /// The newest leader that has sent an update. Updates from older ones are ignored.
    leader: Mutex<Fence>,
    changed: Notify,
    /// The same for the teams' firewall, which must not wait for probes.
    firewall_changed: Notify,
    /// The addresses of the services on the networks.
    pub(super) addresses: AddressCopy,
}

impl NetworkCopy {
    /// Installs the saved copy, if there is one.
    pub(crate) fn load(
        work_dir: &Path,
        networks: Arc<VirtualNetworks>,
        relay: Option<DnsRelay>,
    ) -> Arc<NetworkCopy> {
        let file = work_dir.join(FILE);
        let read = || {
            anyhow::Ok(
                first_start::load(&file)?
                    .map(serde_json::from_value)
                    .transpose()?,
            )
        };
        match read() {
            Ok(table) => networks.set_table(table.unwrap_or_default()),
            Err(error) => {
                tracing::warn!(%error, "cannot read {FILE}; waiting for the masters' copy")
            }
        }
        Arc::new(NetworkCopy {
            networks,
            relay,
            file,
            leader: Mutex::default(),
            changed: Notify::new(),
            firewall_changed: Notify::new(),
            addresses: AddressCopy::default(),
        })
    }

    /// Returns the hash by which a leader recognizes the copy.
    pub(crate) fn hash(&self) -> u64 {
        self.networks.table().hash()
    }

    /// Takes an update. A launch that follows it on the link sees the new table.
    pub(crate) fn update(&self, fence: &Fence, update: &NetworkUpdate) {
        let mut leader = self.leader.lock();
        let is_older = (fence.incarnation, fence.term) < (leader.incarnation, leader.term);
        if is_older && fence.cluster_id == leader.cluster_id {
            return;
        }
        leader.clone_from(fence);
        let table = self.networks.table().updated(Update::from_message(update));
        self.networks.set_table(table);
        self.addresses.refresh();
        if let Some(relay) = &self.relay {
            relay.update();
        }
        self.firewall_changed.notify_one();
        self.changed.notify_one();
    }

    /// Starts the DNS relay of `--cluster_dns`.
    pub(crate) async fn start_relay(&self) {
        if let Some(relay) = &self.relay {
            relay.repair().await;
        }
    }

    /// Stops the DNS relay for good.
    pub(crate) async fn stop_relay(&self) {
        if let Some(relay) = &self.relay {
            relay.stop().await;
        }
    }

    /// Removes what the agent has set up on the host for the networks of its tasks.
    pub(crate) async fn leave(&self) {
        self.stop_relay().await;
        self.networks.leave().await;
    }

    /// Keeps the host on its networks and reports the result, until it is aborted.
    pub(crate) async fn run(
        self: Arc<Self>,
        links: Arc<MasterLinks>,
        counters: Arc<AgentCounters>,
    ) {
        let (mut saved, mut reported) = (self.networks.table(), Report::new());
        loop {
            let table = self.networks.table();
            // Save first, or a restart could apply an older table and remove a network in use.
            if table != saved && self.save(&table).await {
                saved = table;
            }
            let report = self.networks.reconcile().await;
            let probes = self.networks.probe().await;
            log_changes(&reported, &report);
            let down = report.values().flatten().count();
            counters.networks_down.store(down as u64, Relaxed);
            // Repeat an unchanged report too, because a master that panics forgets it.
            if !(report.is_empty() && reported.is_empty()) {
                links.report_networks(build_report(&report, &probes.findings));
            }
            reported = report;
            if let Some(relay) = &self.relay {
                relay.repair().await;
                relay.count(&counters);
            }
            let interval = if probes.is_starting {
                FIRST_PROBES_INTERVAL
            } else {
                REPAIR_INTERVAL
            };
            tokio::select! {
                () = self.changed.notified() => {}
                () = sleep(interval) => {}
            }
        }
    }

    /// Keeps the services' addresses in effect, until it is aborted.
    pub(crate) async fn run_addresses(
        self: Arc<Self>,
        links: Arc<MasterLinks>,
        counters: Arc<AgentCounters>,
    ) {
        self.addresses.run(&self.networks, &links, &counters).await;
    }

    async fn save(&self, table: &Table) -> bool {
        let (file, json) = (self.file.clone(), json!(table));
        let saved = tokio::task::spawn_blocking(move || {
            first_start::save(&file, &json).map_err(|error| {
                tracing::error!(
                    error = format!("{error:#}"),
                    "cannot save the virtual networks"
                );
                // No copy is safer than an outdated one.
                let _ = std::fs::remove_file(&file);
            })
        });
        matches!(saved.await, Ok(Ok(())))
    }
}

fn log_changes(before: &Report, after: &Report) {
    for (network, problem) in after.iter().filter(|it| before.get(it.0) != Some(it.1)) {
        match problem {
            Some(problem) => {
                tracing::warn!(network, problem, "this host cannot join a virtual network")
            }
            None => tracing::info!(network, "joined a virtual network"),
        }
    }
}

fn build_report(report: &Report, findings: &Findings) -> AgentMessage {
    let message = tepui_network::report_with_findings(report.clone(), findings);
    AgentMessage {
        kind: Some(Kind::NetworkReport(message)),
    }
}
