//! Hosts whose own firewalls are in the way of a network.

use super::*;
use serde_json::Value;

fn agent_on(network: &Value, cluster: &NamespaceCluster, host: usize) -> Result<Value> {
    let address = cluster.hosts[host].address().to_string();
    let mut agents = network["agents"].as_array().into_iter().flatten();
    agents
        .find(|agent| agent["address"] == address)
        .cloned()
        .context("no such agent")
}

/// Waits until `host` alone is not ready on the network `back`, for this reason.
fn wait_for_blame(cluster: &NamespaceCluster, host: usize, reason: &str) -> Result<()> {
    eventually(|| {
        let network = cluster.json("network show back")?;
        let agent = agent_on(&network, cluster, host)?;
        let is_blamed = agent["state"] == "failed" && agent["problem"].to_string().contains(reason);
        ensure!(
            is_blamed && network["ready"] == cluster.hosts.len() - 1,
            "{network}"
        );
        Ok(())
    })
}

fn wait_for_ready(cluster: &NamespaceCluster, count: usize) -> Result<()> {
    eventually(|| {
        let network = cluster.json("network show back")?;
        ensure!(
            network["ready"] == count && network["problem"].is_null(),
            "{network}"
        );
        Ok(())
    })
}

#[test]
fn only_the_host_with_a_closed_port_is_not_ready_and_it_still_runs_tasks() -> Result<()> {
    with_cluster(|cluster| {
        on_host(cluster, 1, "iptables -w -A INPUT -p udp -j DROP")?;
        let created = cluster.tepui("network create back --subnet 10.65.0.0/16", &[])?;
        ensure!(!created.contains("2 of 2"), "{created}");
        wait_for_blame(cluster, 1, "open UDP port 4789")?;
        let report = String::from_utf8(cluster.command("doctor")?.output()?.stdout)?;
        ensure!(
            report.contains("back is ready on 1 of 2 agents: no packet"),
            "{report}"
        );
        serve(cluster, "closed", "back", 1)?;

        on_host(
            cluster,
            1,
            "iptables -w -I INPUT -p udp --dport 4789 -j ACCEPT",
        )?;
        wait_for_ready(cluster, 2)
    })
}

#[test]
fn a_host_whose_only_peer_is_dead_is_ready() -> Result<()> {
    with_cluster(|cluster| {
        cluster.agents[1].kill()?;
        on_host(cluster, 1, "ip link set eth0 down")?;
        cluster.tepui("network create back --subnet 10.65.0.0/16", &[])?;
        wait_for_ready(cluster, 1)
    })
}

#[test]
fn a_host_that_rejects_forwarded_packets_is_not_ready() -> Result<()> {
    with_cluster(|cluster| {
        on_host(cluster, 0, "iptables -w -I FORWARD -j REJECT")?;
        let created = cluster.tepui("network create back --subnet 10.65.0.0/16", &[])?;
        ensure!(!created.contains("2 of 2"), "{created}");
        wait_for_blame(cluster, 0, "drops forwarded packets")?;
        on_host(cluster, 0, "iptables -w -I FORWARD -i tpnet+ -j ACCEPT")?;
        wait_for_ready(cluster, 2)
    })
}
