//! Virtual networks between hosts that are network namespaces.

mod addresses;
mod bridge;
mod closed_hosts;
mod names;
mod probes;
mod repairs;
mod restores;
mod shutdown;
mod teams;

use crate::teams::site::Site;
use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use std::process::Command;
use tepui_test_support::{
    namespace_cluster::{MASTER, NamespaceCluster},
    namespaces::{HUB, run_command},
};
use tepui_tests::{
    cluster::{require_program, wait_for},
    cni,
    discovery::ProcessTree,
    http::{self, DEFAULT_TIMEOUT},
    marathon::MarathonProcess,
};

/// Serves the address of its client at `/cgi-bin/peer`, and a file of many packets.
const SERVER: &str = "mkdir cgi-bin; printf '#!/bin/sh\\necho; echo $REMOTE_ADDR' >cgi-bin/peer; \
                      chmod +x cgi-bin/peer; head -c 1000000 /dev/zero >large; \
                      exec busybox httpd -f -p 0.0.0.0:80";

/// Runs `test` on two hosts with the network `front`. They forward nothing by default, as with Docker.
fn with_cluster(test: impl FnOnce(&mut NamespaceCluster) -> Result<()> + Send) -> Result<()> {
    require_program("haproxy", "haproxy")?;
    cni::run_isolated(|_| {
        let mut cluster = NamespaceCluster::start(2)?;
        for host in 0..2 {
            on_host(
                &cluster,
                host,
                "iptables -P FORWARD DROP; ip link set eth0 mtu 1400",
            )?;
        }
        cluster.tepui("network create front --subnet 10.64.0.0/16", &[])?;
        let outcome = test(&mut cluster);
        outcome.with_context(|| String::from_iter(cluster.agents.iter().map(|it| it.log_tail())))
    })
}

fn on_host(cluster: &NamespaceCluster, host: usize, script: &str) -> Result<String> {
    let output = cluster.hosts[host]
        .command(Command::new("sh").args(["-ec", script]))
        .output()?;
    ensure!(output.status.success(), "{script}: {output:?}");
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

fn in_task(cluster: &NamespaceCluster, task: &str, script: &str) -> Result<String> {
    cluster.tepui(&format!("exec {task} -- sh -ec"), &[script])
}

/// Starts a [`SERVER`], and returns its address once its host reaches it.
fn serve(cluster: &NamespaceCluster, name: &str, network: &str, host: usize) -> Result<String> {
    let run = format!("run -d --name {name} --network {network} --attribute host={host} -- sh -c");
    cluster.tepui(&run, &[SERVER])?;
    let address = in_task(cluster, name, "hostname -i")?;
    eventually(|| on_host(cluster, host, &ask(&address)))?;
    Ok(address)
}

fn ask(server: &str) -> String {
    format!("timeout 3 busybox wget -Y off -qO- http://{server}/cgi-bin/peer")
}

fn eventually<T>(attempt: impl Fn() -> Result<T>) -> Result<T> {
    wait_for("success", DEFAULT_TIMEOUT, || attempt().map(Some))
}

/// Runs `--recover=cleanup` on a host, and checks that no link, route or rule of Tepui remains.
fn clean_up_host(cluster: &mut NamespaceCluster, host: usize) -> Result<()> {
    cluster.agents[host].kill()?;
    let mut cleanup = cluster.spawn_agent(host, &["--recover=cleanup"])?;
    cleanup.wait_for_exit(DEFAULT_TIMEOUT)?;
    let list = "ip link; ip route show table all; iptables-save";
    let is_clean = format!("! ({list}) | grep -E 'tpnet|tpbridge|TEPUI|169.254.53'");
    on_host(cluster, host, &is_clean).map(drop)
}

fn refused(result: Result<String>, reason: &str) -> Result<()> {
    ensure!(
        result
            .as_ref()
            .is_err_and(|it| it.to_string().contains(reason)),
        "expected {reason:?}, got {result:?}"
    );
    Ok(())
}

#[test]
fn tasks_reach_their_own_network_on_other_hosts_and_no_other() -> Result<()> {
    with_cluster(|cluster| {
        refused(
            cluster.tepui("network create back --subnet 10.64.128.0/17", &[]),
            "overlaps 10.64.0.0/16",
        )?;
        refused(
            cluster.tepui("network create back --subnet 10.77.0.0/16", &[]),
            "contains the host",
        )?;
        cluster.tepui(
            "network create back --subnet 10.65.0.0/24 --host_prefix 28 --mtu 1300",
            &[],
        )?;
        let near = serve(cluster, "near", "front", 0)?;
        let far = serve(cluster, "far", "front", 1)?;
        let other = serve(cluster, "other", "back", 1)?;
        assert_eq!(
            [&near, &far, &other],
            ["10.64.0.2", "10.64.1.2", "10.65.0.18"]
        );

        assert_eq!(eventually(|| in_task(cluster, "near", &ask(&far)))?, near);
        assert_eq!(
            eventually(|| on_host(cluster, 0, &ask(&other)))?,
            "10.65.0.1"
        );
        let download = format!("busybox wget -qO- http://{far}/large | wc -c");
        assert_eq!(in_task(cluster, "near", &download)?, "1000000");
        for (task, mtu) in [("near", 1350), ("other", 1300)] {
            in_task(
                cluster,
                task,
                &format!("ip link show eth0 | grep 'mtu {mtu} '"),
            )?;
        }
        // The master has no route to the network.
        in_task(
            cluster,
            "near",
            &format!("busybox wget -qO- http://{MASTER}/health"),
        )?;
        for (task, server) in [("near", &other), ("far", &other), ("other", &near)] {
            in_task(cluster, task, &format!("! {}", ask(server)))?;
        }

        // Nor can a task wrap packets for another network.
        in_task(
            cluster,
            "near",
            &format!("bash -c 'echo >/dev/udp/{HUB}/4789'"),
        )?;
        eventually(|| {
            on_host(
                cluster,
                0,
                r"iptables-save -c | grep '^\[1:.*tpnet.*4789 -j DROP'",
            )
        })?;

        // Nor can a machine that is not one of the hosts.
        std::net::UdpSocket::bind((HUB, 0))?.send_to(b"x", (cluster.hosts[0].address(), 4789))?;
        eventually(|| {
            on_host(
                cluster,
                0,
                r"iptables-save -c | grep '^\[1:.*TEPUI-PEERS -j DROP'",
            )
        })?;

        refused(
            cluster.tepui("network remove back", &[]),
            "task other is still on",
        )?;
        for task in ["near", "far", "other"] {
            cluster.tepui("kill", &[task])?;
        }
        for network in ["front", "back"] {
            eventually(|| cluster.tepui("network remove", &[network]))?;
        }
        let is_clean = "! (ip link; iptables-save; find /run/tepui-networks -type f -name '10.*') | grep -i 'tpnet\\|tepui'";
        (0..2).try_for_each(|host| eventually(|| on_host(cluster, host, is_clean).map(drop)))
    })
}

#[test]
fn a_network_with_its_own_port_needs_and_guards_only_that() -> Result<()> {
    with_cluster(|cluster| {
        let create = "network create back --subnet 10.65.0.0/16 --port";
        refused(cluster.tepui(create, &["53"]), "port: expected 1024")?;
        cluster.tepui(create, &["8472"])?;
        assert_eq!(cluster.json("network show back")?["port"], 8472);
        let close = "iptables -w -I INPUT -p udp --dport 4789 -j DROP";
        (0..2).try_for_each(|host| on_host(cluster, host, close).map(drop))?;
        let near = serve(cluster, "near", "back", 0)?;
        let far = serve(cluster, "far", "back", 1)?;
        assert_eq!(eventually(|| in_task(cluster, "near", &ask(&far)))?, near);

        in_task(
            cluster,
            "near",
            &format!("bash -c 'echo >/dev/udp/{HUB}/8472'"),
        )?;
        std::net::UdpSocket::bind((HUB, 0))?.send_to(b"x", (cluster.hosts[0].address(), 8472))?;
        for rule in ["tpnet.*8472", "TEPUI-PEERS"] {
            let has_dropped = format!(r"iptables-save -c | grep '^\[1:.*{rule} -j DROP'");
            eventually(|| on_host(cluster, 0, &has_dropped))?;
        }
        Ok(())
    })
}

#[test]
fn traffic_outlives_the_servers_and_a_subnet_moves_only_when_its_host_is_gone() -> Result<()> {
    with_cluster(|cluster| {
        let near = serve(cluster, "near", "front", 0)?;
        let far = serve(cluster, "far", "front", 1)?;
        let lost = cluster.agent_id(1)?;
        let from_near = format!(
            "nsenter --net=$(echo {}/networks/*/ns) {}",
            cluster.work_dir(0).display(),
            ask(&far)
        );
        cluster.master.kill()?;
        cluster.agents.iter_mut().try_for_each(|it| it.kill())?;
        assert_eq!(eventually(|| on_host(cluster, 0, &from_near))?, near);

        // An agent repairs its host without a master: when it starts, and while it runs.
        on_host(cluster, 0, "ip link delete tpnet1-vx")?;
        cluster.agents[0] = cluster.spawn_agent(0, &[])?;
        eventually(|| on_host(cluster, 0, &from_near))?;
        on_host(
            cluster,
            0,
            "iptables -w -F; sysctl net.ipv4.ip_forward=0; ip link set tpnet1-vx down",
        )?;
        eventually(|| on_host(cluster, 0, &from_near))?;

        on_host(cluster, 0, "ip neighbor flush nud all")?;
        eventually(|| on_host(cluster, 0, &from_near))?;

        cluster.restart_master()?;
        cluster.add_host()?;
        let third = serve(cluster, "third", "front", 2)?;
        assert_eq!(third, "10.64.2.2");
        assert_eq!(eventually(|| in_task(cluster, "near", &ask(&third)))?, near);

        cluster.tepui("agent gone", &[&lost])?;
        cluster.add_host()?;
        let heir = serve(cluster, "heir", "front", 3)?;
        ensure!(heir.starts_with("10.64.1."), "{heir}");
        assert_eq!(eventually(|| in_task(cluster, "near", &ask(&heir)))?, near);
        on_host(
            cluster,
            0,
            &format!("! bridge fdb | grep {}", cluster.hosts[1].address()),
        )
        .map(drop)
    })
}

#[test]
fn dns_and_a_balancer_lead_to_a_pod_that_avoids_a_host_without_its_network() -> Result<()> {
    with_cluster(|cluster| {
        cluster.add_host()?;
        on_host(cluster, 2, "ip route add 10.65.9.0/24 dev eth0")?;
        cluster.tepui("network create back --subnet 10.65.0.0/16", &[])?;
        eventually(|| {
            let shown = cluster.tepui("network show back", &[])?;
            ensure!(
                shown.contains("2 of 3 agents") && shown.contains("route to 10.65.9.0/24"),
                "{shown}"
            );
            Ok(())
        })?;
        let report = String::from_utf8(cluster.command("doctor")?.output()?.stdout)?;
        ensure!(
            report.contains("the network back is ready on 2 of 3"),
            "{report}"
        );
        let metrics = http::get(
            (cluster.hosts[2].address(), 5051).into(),
            "/metrics/snapshot",
        )?;
        assert_eq!(metrics["tepui/networks_down"], 1.0);

        let dir = cluster.dir.path();
        let marathon = MarathonProcess::spawn(dir, &MASTER.to_string(), 8080, &[])?;
        marathon.wait_for_leader()?;
        let mut dns = cluster.command(&format!("dns --listen {HUB} --resolvers none"))?;
        let _dns = ProcessTree::spawn(&mut dns, dir.join("dns.log"))?;
        let balancer = cluster.command(&format!(
            "lb --group external --work_dir {}/lb",
            dir.display()
        ))?;
        let _balancer =
            ProcessTree::spawn(&mut cluster.hosts[0].command(&balancer), dir.join("lb.log"))?;
        let pod = json!({
            "id": "/web",
            "labels": {"HAPROXY_GROUP": "external", "HAPROXY_0_VHOST": "10.77.0.10"},
            "scaling": {"kind": "fixed", "instances": 2},
            "networks": [{"mode": "container", "name": "back"}],
            "scheduling": {"placement": {"constraints": [
                {"fieldName": "hostname", "operator": "UNIQUE"},
                {"fieldName": "host", "operator": "UNLIKE", "value": "0"},
            ]}},
            "containers": [{
                "name": "server",
                "exec": {"command": {"shell": SERVER}},
                "resources": {"cpus": 0.1, "mem": 32},
                "endpoints": [{"name": "http", "containerPort": 80}],
            }],
        });
        marathon.request("POST", "/v2/pods", &pod)?;
        assert_eq!(
            eventually(|| on_host(cluster, 2, &ask("10.77.0.10")))?,
            "10.65.0.1"
        );
        let resolves_to = |address| {
            let lookup =
                format!("busybox nslookup -type=a web.marathon.mesos {HUB} | grep {address}");
            eventually(|| on_host(cluster, 0, &lookup))
        };
        resolves_to("10.65.1.2")?;

        on_host(cluster, 2, "ip route delete 10.65.9.0/24")?;
        resolves_to("10.65.2.2")?;
        let tasks = cluster.json("task list --all")?;
        ensure!(
            tasks.as_array().map(Vec::len) == Some(2),
            "a launch has failed: {tasks}"
        );
        Ok(())
    })
}

#[test]
fn a_team_sees_and_joins_only_its_own_networks() -> Result<()> {
    cni::run_isolated(|_| {
        run_command("mount -t tmpfs -o mode=755 tmpfs /run")?;
        let site = Site::start()?;
        let (shop, lab) = site.enable_teams()?;
        let create = "network create shop.back --subnet 10.64.0.0/16";
        shop.refused(create, "operator")?;
        site.ops.run(create)?;
        assert_eq!(shop.json("network list")?[0]["team"], "shop");
        let run = "run --network shop.back -- hostname -i";
        assert_eq!(shop.run(run)?, "10.64.0.2\n");
        assert_eq!(lab.json("network list")?, json!([]));
        lab.refused("network show shop.back", "no such network")?;
        lab.refused(run, "--networks")?;
        site.ops.run("team update lab --networks shop.back")?;
        assert_eq!(lab.json("network show shop.back")?["ready"], 1);
        assert_eq!(lab.run(run)?, "10.64.0.3\n");
        Ok(())
    })
}
