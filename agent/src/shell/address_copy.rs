//! The agent's copy of the services' addresses. It is not saved: the kernel keeps its rules while the
//! agent or the masters are down.

use super::{counters::AgentCounters, master_links::MasterLinks};
use std::{collections::VecDeque, sync::atomic::Ordering::Relaxed, time::Duration};
use tepui_containerizer::{AddressTable, VirtualNetworks};
use tepui_network::addresses::Addresses;
use tepui_protocol::link::{AddressReport, AddressUpdate, AddressVersion};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

/// Interval between repairs, as after a reload of the host's firewall.
const REPAIR_INTERVAL: Duration = Duration::from_secs(5);
/// The longest that open connections delay the stop of an instance.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Holds the updates that the leading master sends.
#[derive(Default)]
pub(crate) struct AddressCopy(watch::Sender<Addresses>);

impl AddressCopy {
    /// Takes an update. Returns `false` if it is for another copy.
    pub(crate) fn update(&self, update: AddressUpdate) -> bool {
        self.0
            .send_if_modified(|addresses| addresses.update(update))
    }

    /// Applies the copy again, as after a change of the networks.
    pub(crate) fn refresh(&self) {
        self.0.send_modify(|_| {});
    }

    /// Keeps the kernel in step with the copy and reports that, until it is aborted.
    pub(crate) async fn run(
        &self,
        networks: &VirtualNetworks,
        links: &MasterLinks,
        counters: &AgentCounters,
    ) {
        let (mut copy, mut kernel) = (self.0.subscribe(), AddressTable::default());
        // The versions that are in effect but not reported, each with its deadline.
        let mut waiting: VecDeque<(AddressVersion, Instant)> = VecDeque::new();
        let (mut report, mut next_repair) = (AddressReport::default(), Instant::now());
        let mut must_move_flows = false;
        loop {
            let addresses = copy.borrow_and_update().clone();
            if let Some(version) = addresses.version {
                if Instant::now() >= next_repair {
                    next_repair = Instant::now() + REPAIR_INTERVAL;
                    kernel.check().await;
                }
                let rules = addresses.rules(&networks.table());
                counters
                    .service_addresses
                    .store(rules.len() as u64, Relaxed);
                must_move_flows &= !rules.is_empty();
                let outcome = async {
                    must_move_flows |= kernel.write(rules).await?;
                    let is_draining = must_move_flows && kernel.move_flows(&addresses).await?;
                    must_move_flows = is_draining;
                    Ok::<bool, String>(is_draining)
                };
                let outcome = outcome.await;
                if waiting.back().map(|(last, _)| *last).or(report.version) != Some(version) {
                    waiting.push_back((version, Instant::now() + DRAIN_TIMEOUT));
                }
                let mut next = AddressReport {
                    problem: outcome.clone().err(),
                    ..report.clone()
                };
                let is_done = |(_, deadline): &mut (_, Instant)| {
                    outcome != Ok(true) || *deadline <= Instant::now()
                };
                while let Some((version, _)) = waiting.pop_front_if(is_done) {
                    next.version = Some(version);
                }
                if let Some(problem) = next
                    .problem
                    .as_ref()
                    .filter(|_| next.problem != report.problem)
                {
                    tracing::warn!(problem, "services' addresses do not work on this host");
                }
                // A problem is repeated, because the leader forgets it with the link.
                if next.version.is_some() && (next != report || next.problem.is_some()) {
                    links.report_addresses(next.clone());
                }
                report = next;
            }
            let interval = if waiting.is_empty() {
                REPAIR_INTERVAL
            } else {
                DRAIN_POLL_INTERVAL
            };
            tokio::select! {
                _ = copy.changed() => {}
                () = sleep(interval) => {}
            }
        }
    }
}
