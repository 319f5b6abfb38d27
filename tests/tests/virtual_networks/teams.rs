//! What a team learns and reaches of another team's network from outside of it.

use super::{SERVER, ask, eventually, on_host, serve, with_cluster};
use crate::teams::site::{Client, Site};
use anyhow::{Result, ensure};
use serde_json::json;
use tepui_network::teams::{ConfinedTeam, script};
use tepui_test_support::namespaces::run_command;
use tepui_tests::{cni, scheduler::TestScheduler};

/// Runs a script as a task on the host's network, and returns its output.
fn run_as(client: &Client, options: &str, script: &str) -> Result<String> {
    let mut command = client.command(&format!("run --cpus 0.1 {options} -- bash -ec"));
    let output = command.arg(script).output()?;
    ensure!(output.status.success(), "{script}: {output:?}");
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

#[test]
fn a_task_on_the_hosts_network_reaches_only_its_teams_networks() -> Result<()> {
    cni::run_isolated(|_| {
        run_command("mount -t tmpfs -o mode=755 tmpfs /run")?;
        let flags = ["--containerizers=process", "--team_firewall=true"];
        let site = Site::start_with_agent(&flags, &[])?;
        let (shop, lab) = site.enable_teams()?;
        site.ops.run("team update lab --users nobody")?;
        site.ops
            .run("network create shop.back --subnet 10.64.0.0/16")?;
        run_as(&shop, "--detach --network shop.back", SERVER)?;
        let reach = ask("10.64.0.2");
        assert_eq!(eventually(|| run_as(&shop, "", &reach))?, "10.64.0.1");
        run_as(&site.ops, "--user root", &reach)?;

        let datagram = |port: u16| format!("echo >/dev/udp/127.0.0.1/{port}");
        let is_confined = format!("{}; ! ({reach} || {})", datagram(4790), datagram(4789));
        run_as(&lab, "", &is_confined)?;
        run_as(&lab, "--user nobody", &is_confined)?;

        site.ops.run("team update lab --networks shop.back")?;
        eventually(|| run_as(&lab, "", &reach))?;

        // The host has a route into this subnet, so it stays off the network.
        run_command("ip route add 10.66.0.0/24 dev lo")?;
        let create = "network create shop.hidden --subnet 10.66.0.0/16";
        site.ops.command(create).output()?;
        for (client, role) in [(&shop, "shop"), (&lab, "lab")] {
            let info = json!({"user": "x", "name": "own", "role": role});
            let authorization = client.authorization();
            let mut framework =
                TestScheduler::subscribe_as(client.address, info, authorization.as_deref())?;
            let attributes = framework.wait_for_offer(|_| true)?["attributes"].to_string();
            assert_eq!(attributes.contains("shop.hidden"), role == "shop");
            framework.call_expecting_accepted(json!({"type": "TEARDOWN"}))?;
        }
        Ok(())
    })
}

#[test]
fn the_firewall_lets_a_teams_packets_through_the_tunnel_but_not_its_datagrams() -> Result<()> {
    with_cluster(|cluster| {
        let far = serve(cluster, "far", "front", 1)?;
        let teams = [(7000, vec![1]), (8000, vec![])].map(|(first, networks)| ConfinedTeam {
            user_ids: vec![first..=first + 99, 100..=100],
            networks: networks.into_iter().collect(),
        });
        let front = json!({"id": 1, "subnet": "10.64.0.0/16", "host_prefix": 24, "mtu": null});
        let table = serde_json::from_value(json!({"networks": {"front": front}}))?;
        let rules = script(&teams, &table).unwrap_or_default();
        on_host(cluster, 0, &format!("nft -f - <<'END'\n{rules}END"))?;

        let as_user = |id: u32, script: &str| {
            let line = format!("setpriv --reuid {id} bash -c '{script}'");
            on_host(cluster, 0, &line)
        };
        let datagram = format!("echo >/dev/udp/{}/4789", cluster.hosts[1].address());
        eventually(|| as_user(7050, &ask(&far)))?;
        as_user(100, &ask(&far))?;
        as_user(8050, &format!("! {}", ask(&far)))?;
        as_user(7050, &format!("! {datagram}"))?;
        as_user(9000, &format!("{} && {datagram}", ask(&far))).map(drop)
    })
}
