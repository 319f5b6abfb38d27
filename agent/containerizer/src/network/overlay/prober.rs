//! Sends the packets of [`tepui_network::probe`], and reads the counters that they raise.

use super::commands::run;
use std::{collections::BTreeMap, net::Ipv4Addr, time::Duration};
use tepui_network::{
    Findings,
    probe::{History, Plan},
};
use tokio::{
    net::UdpSocket,
    time::{Instant, sleep},
};

/// A later answer counts in the next round.
const ANSWER_WAIT: Duration = Duration::from_millis(50);

/// By the name of the network.
pub(super) type Plans = BTreeMap<String, Plan>;

/// The probes of a host's networks.
pub(super) struct Prober {
    started: Instant,
    histories: BTreeMap<String, History>,
}

/// The outcome of one round of probes.
#[derive(Debug, Default)]
pub struct ProbeRound {
    /// Lacks the networks that were not probed, such as those without another host.
    pub findings: Findings,
    /// Whether the next round should follow soon.
    pub is_starting: bool,
}

async fn read_counters() -> Result<String, String> {
    run("iptables-save", &["-c", "-t", "mangle"], "").await
}

async fn send(plan: &Plan) -> std::io::Result<()> {
    super::forwarding::turn_on_for(&plan.tunnel())?;
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await?;
    for (receiver, payload) in plan.datagrams() {
        // A firewall's refusal shows in the counters.
        let _ = socket.send_to(&payload, receiver).await;
    }
    Ok(())
}

impl Prober {
    pub fn new() -> Prober {
        Prober {
            started: Instant::now(),
            histories: BTreeMap::new(),
        }
    }

    pub async fn run_round(&mut self, plans: &Plans) -> Result<ProbeRound, String> {
        self.histories.retain(|name, _| plans.contains_key(name));
        let mut round = ProbeRound::default();
        if plans.is_empty() {
            return Ok(round);
        }
        let before = read_counters().await?;
        for plan in plans.values() {
            send(plan).await.map_err(|error| error.to_string())?;
        }
        sleep(ANSWER_WAIT).await;
        let after = read_counters().await?;
        for (name, plan) in plans {
            if let Some(counts) = plan.read_counts(&before).zip(plan.read_counts(&after)) {
                let history = self.histories.entry(name.clone()).or_default();
                let finding = history.record(plan, counts.into(), self.started.elapsed());
                round.findings.insert(name.clone(), finding);
                round.is_starting |= history.is_starting();
            }
        }
        Ok(round)
    }
}
