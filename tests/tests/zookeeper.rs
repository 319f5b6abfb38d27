//! Tests that legacy clients discover the leader through ZooKeeper, using Debian's server and the
//! unmodified kazoo from PyPI.

use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::time::Duration;
use tepui_tests::{
    cluster::wait_for,
    http,
    masters::{MultiMasterCluster, run_master_command},
    zookeeper::ZooKeeperServer,
};

const TIMEOUT: Duration = Duration::from_secs(30);
/// ZooKeeper session timeout. Changes that must not wait for session expiry have to take less time.
const SESSION_TIMEOUT: Duration = Duration::from_secs(15);

fn zk_flags(zookeeper: &ZooKeeperServer) -> [String; 2] {
    [
        format!("--zk={}", zookeeper.url("", "/some/mesos")),
        format!("--zk_session_timeout={}secs", SESSION_TIMEOUT.as_secs()),
    ]
}

fn start_masters(count: usize, zookeeper: &ZooKeeperServer) -> Result<MultiMasterCluster> {
    let flags = zk_flags(zookeeper);
    MultiMasterCluster::start(count, &flags.each_ref().map(String::as_str))
}

/// Leaders are killed, paused and stopped gracefully. Every master is published, and the new leader
/// is listed first long before the old leader's session expires.
#[test]
fn all_masters_are_published_with_leader_first() -> Result<()> {
    let zookeeper = ZooKeeperServer::start()?;
    let mut masters = start_masters(3, &zookeeper)?;
    let client = zookeeper.spawn_watcher("/some/mesos")?;
    let first = masters.wait_for_leader()?;
    let ports = |masters: &MultiMasterCluster, leader: usize| -> Vec<u16> {
        let others = (0..3).filter(|it| *it != leader);
        let order = std::iter::once(leader).chain(others);
        order.map(|it| masters.address(it).port()).collect()
    };
    let port = masters.address(first).port();
    let (node, info, _) = client.wait_for_leader(port, TIMEOUT)?;
    client.wait_for_masters(&ports(&masters, first), TIMEOUT)?;
    ensure!(node.len() == "json.info_".len() + 10, "{node}");
    let state = http::get(masters.address(first), "/state")?;
    let address = json!({ "hostname": "127.0.0.1", "ip": "127.0.0.1", "port": port });
    ensure!(info["address"] == address, "{info}");
    ensure!(info["id"] == state["id"], "{info}");
    ensure!(info["pid"] == format!("master@127.0.0.1:{port}"), "{info}");
    ensure!(info["ip"] == 16_777_343, "{info}");
    ensure!(info["hostname"] == "127.0.0.1", "{info}");
    ensure!(info["version"] == state["version"], "{info}");
    ensure!(info["capabilities"][0]["type"].is_string(), "{info}");

    // Kill: the next leader is listed first, and the dead one's node disappears when its session
    // expires at the latest.
    masters.kill(first)?;
    let second = masters.wait_for_leader()?;
    let (_, _, elapsed) = client.wait_for_leader(masters.address(second).port(), TIMEOUT)?;
    ensure!(elapsed < SESSION_TIMEOUT / 2, "{elapsed:?}");
    masters.start_master(first)?;
    client.wait_for_masters(&ports(&masters, second), TIMEOUT)?;

    // Pause: the old leader resumes before its session expires and is listed after the new one.
    masters.pause(second)?;
    let third = masters.wait_for_leader_other_than(second)?;
    let (_, _, elapsed) = client.wait_for_leader(masters.address(third).port(), TIMEOUT)?;
    ensure!(elapsed < SESSION_TIMEOUT / 2, "{elapsed:?}");
    masters.resume(second)?;
    client.wait_for_masters(&ports(&masters, third), TIMEOUT)?;

    // Graceful shutdown: the masters delete their nodes.
    for index in 0..3 {
        let process = masters.process(index)?;
        process.signal(rustix::process::Signal::TERM)?;
    }
    let elapsed = client.wait_for_no_leader(TIMEOUT)?;
    ensure!(elapsed < SESSION_TIMEOUT / 2, "{elapsed:?}");
    Ok(())
}

/// Three masters start simultaneously as they would with Mesos, sharing only the ZooKeeper path.
/// One bootstraps a cluster; the others exit and name the flags to add. With those flags they join
/// it.
#[test]
fn masters_without_peers_never_form_separate_clusters() -> Result<()> {
    let zookeeper = ZooKeeperServer::start()?;
    let flags = zk_flags(&zookeeper);
    let mut masters = MultiMasterCluster::configure(3, &flags.each_ref().map(String::as_str))?;
    let mut peers = String::new();
    for index in 0..3 {
        masters.update_flags(index, |it| peers = it.pop().unwrap_or_default());
    }
    for index in 0..3 {
        masters.start_master(index)?;
    }
    let exited = wait_for("two of three masters to exit", TIMEOUT, || {
        let mut exited = Vec::new();
        for index in 0..3 {
            if !masters.is_running(index)? {
                exited.push(index);
            }
        }
        Ok((exited.len() == 2).then_some(exited))
    })?;
    let leader = 3 - exited[0] - exited[1];
    let client = zookeeper.spawn_watcher("/some/mesos")?;
    client.wait_for_masters(&[masters.address(leader).port()], TIMEOUT)?;
    for index in &exited {
        let output = masters.process(*index)?.output();
        let raft_address = &masters.masters[leader].raft_address;
        for part in [
            "belongs to another Tepui cluster",
            "--peers=",
            &format!("--join={raft_address}"),
        ] {
            ensure!(output.contains(part), "{part}: {output}");
        }
    }
    // The path stays assigned to that cluster even after its only master's session has expired.
    masters.kill(leader)?;
    client.wait_for_no_leader(TIMEOUT)?;
    masters.restart(exited[0])?;
    wait_for("the restarted master to exit again", TIMEOUT, || {
        Ok((!masters.is_running(exited[0])?).then_some(()))
    })?;
    for index in 0..3 {
        masters.update_flags(index, |it| it.push(peers.clone()));
        masters.restart(index)?;
    }
    let leader = masters.wait_for_leader()?;
    let mut ports: Vec<u16> = (0..3).map(|it| masters.address(it).port()).collect();
    ports.swap(0, leader);
    client.wait_for_masters(&ports, TIMEOUT)
}

/// While Mesos masters use the path, the cluster elects a leader but publishes nothing until they
/// are permanently gone.
#[test]
fn nothing_is_published_while_mesos_masters_use_the_path() -> Result<()> {
    let zookeeper = ZooKeeperServer::start()?;
    let mesos = zookeeper.spawn_fake_mesos_master("/some/mesos")?;
    let url = zookeeper.url("", "/some/mesos");
    let flags = [
        format!("--zk={url}"),
        "--zk_session_timeout=2secs".to_owned(),
    ];
    let masters = MultiMasterCluster::start(3, &flags.each_ref().map(String::as_str))?;
    let leader = masters.wait_for_leader()?;
    let logged = wait_for("the leader to log the conflict", TIMEOUT, || {
        let output = masters.process(leader)?.output();
        Ok(output
            .contains("does not publish its masters")
            .then_some(()))
    });
    logged.with_context(|| {
        masters
            .process(leader)
            .map(|it| it.output())
            .unwrap_or_default()
    })?;
    let client = zookeeper.spawn_watcher("/some/mesos")?;
    client.wait_for_masters(&[1], TIMEOUT)?;
    drop(mesos);
    client.wait_for_no_leader(TIMEOUT)?;
    client.wait_for_leader(masters.address(leader).port(), TIMEOUT)?;
    for seen in client.observations() {
        let mixed = seen["masters"]
            .as_array()
            .is_some_and(|it| it.len() > 1 && it.contains(&json!(1)));
        ensure!(!mixed, "{seen}");
    }
    Ok(())
}

/// ZooKeeper starts late, stops, and restarts with and without its data. The master serves
/// throughout and is published whenever ZooKeeper is available.
#[test]
fn master_tolerates_zookeeper_outages() -> Result<()> {
    let mut zookeeper = ZooKeeperServer::configure()?;
    let masters = start_masters(1, &zookeeper)?;
    let (address, port) = (masters.address(0), masters.address(0).port());
    zookeeper.start_process()?;
    let client = zookeeper.spawn_watcher("/some/mesos")?;
    let (node, info, _) = client.wait_for_leader(port, TIMEOUT)?;

    zookeeper.kill()?;
    ensure!(http::get(address, "/state")?["id"] == info["id"]);
    zookeeper.start_process()?;
    // The session and its node survive the restart.
    wait_for("the master to be connected again", TIMEOUT, || {
        let output = masters.process(0)?.output();
        Ok((output.matches("connected to ZooKeeper").count() == 2).then_some(()))
    })?;
    let (republished, _, _) = client.wait_for_leader(port, TIMEOUT)?;
    ensure!(republished == node, "{republished} instead of {node}");

    zookeeper.kill()?;
    zookeeper.wipe()?;
    ensure!(http::get(address, "/state")?["id"] == info["id"]);
    zookeeper.start_process()?;
    wait_for("the old session to expire", TIMEOUT, || {
        let output = masters.process(0)?.output();
        Ok(output.contains("session has expired").then_some(()))
    })?;
    // Use a new client: one that has seen a later transaction than the server knows cannot connect
    // to it.
    let client = zookeeper.spawn_watcher("/some/mesos")?;
    let (_, republished, _) = client.wait_for_leader(port, TIMEOUT)?;
    ensure!(republished["id"] == info["id"], "{republished}");
    Ok(())
}

/// With credentials, the node's ACL lets other clients only read it. An agent discovers the leader
/// through ZooKeeper and follows failovers.
#[test]
fn agent_discovers_leader_with_zookeeper_credentials() -> Result<()> {
    let zookeeper = ZooKeeperServer::start()?;
    let url = zookeeper.url("who:pass@word@", "/mesos");
    let zk = format!("--zk={url}");
    let mut masters = MultiMasterCluster::start(3, &[&zk])?;
    let leader = masters.wait_for_leader()?;
    let client = zookeeper.spawn_watcher("/mesos")?;
    client.wait_for_leader(masters.address(leader).port(), TIMEOUT)?;
    let acl = zookeeper.run_legacy_client("acl", "/mesos")?;
    ensure!(acl["deleted"] == false, "{acl}");
    ensure!(acl["acls"][0][0] == "digest", "{acl}");
    ensure!(acl["acls"][0][2] == 31, "{acl}");
    ensure!(acl["acls"][1] == json!(["world", "anyone", 1]), "{acl}");
    let flags = http::get(masters.address(leader), "/flags")?;
    ensure!(!flags.to_string().contains("pass"), "{flags}");

    let agent_flags = ["--containerizers=process", "--resources=cpus:1;mem:64"];
    masters.add_agent_with_master(&url, &agent_flags)?;

    // The agent must discover the new leader, because it is linked only to the master that is
    // killed.
    masters.kill(leader)?;
    let next = masters.wait_for_leader()?;
    client.wait_for_leader(masters.address(next).port(), TIMEOUT)?;
    masters.wait_for_agent(0)
}

/// pymesos follows the leader through ZooKeeper, and its tasks are unaffected.
#[test]
fn pymesos_framework_follows_the_leader() -> Result<()> {
    let zookeeper = ZooKeeperServer::start()?;
    let mut masters = start_masters(3, &zookeeper)?;
    masters.add_agent(&[
        "--containerizers=process",
        "--resources=cpus:4;mem:1024;disk:1024;ports:[31000-31100]",
    ])?;
    let mut leader = masters.wait_for_leader()?;
    // pymesos silently stops watching if the path does not exist yet.
    let port = masters.address(leader).port();
    zookeeper
        .spawn_watcher("/some/mesos")?
        .wait_for_leader(port, TIMEOUT)?;
    let framework = zookeeper.spawn_framework("/some/mesos")?;
    for round in 0..3 {
        let port = masters.address(leader).port();
        let finished_update = json!({ "task": format!("ends-{round}"), "state": "TASK_FINISHED" });
        // pymesos backs off between attempts to reach a dead master.
        wait_for("a task at this leader", TIMEOUT * 3, || {
            let seen = framework.observations();
            let subscribed = seen.iter().any(|it| it["master"] == port);
            Ok((subscribed && seen.contains(&finished_update)).then_some(()))
        })
        .with_context(|| format!("round {round}, master {port}: {}", framework.output()))?;
        // Kill the first leader and stop the second gracefully. A paused leader would block pymesos
        // for as long as a call to it is pending, as it does with Mesos.
        match round {
            0 => masters.kill(leader)?,
            1 => {
                let process = masters.process(leader)?;
                process.signal(rustix::process::Signal::TERM)?;
            }
            _ => break,
        }
        let old_leader = leader;
        leader = masters.wait_for_leader_other_than(old_leader)?;
        masters.restart(old_leader)?;
    }
    wait_for("only the long-running task to remain", TIMEOUT, || {
        let state = http::get(masters.address(leader), "/state")?;
        let tasks = &state["frameworks"][0]["tasks"];
        let has_one_task = tasks.as_array().is_some_and(|it| it.len() == 1);
        Ok((has_one_task && tasks[0]["state"] == "TASK_RUNNING").then_some(()))
    })?;
    for seen in framework.observations() {
        let bad = seen["error"].is_string() || seen["state"] == "TASK_LOST";
        ensure!(!bad, "{seen}");
    }
    Ok(())
}

/// The CLI discovers the leader through ZooKeeper, as agents do.
#[test]
fn cli_discovers_leader_through_zookeeper() -> Result<()> {
    let zookeeper = ZooKeeperServer::start()?;
    let url = zookeeper.url("", "/some/mesos");
    let mut masters = start_masters(3, &zookeeper)?;
    for _ in 0..2 {
        let leader = masters.wait_for_leader()?;
        let address = masters.address(leader).to_string();
        wait_for("the leader to be published", TIMEOUT, || {
            let list = run_master_command(&url, &["list"])?;
            let is_leader = |it: &str| it.contains(" leader ") && it.contains(&address);
            Ok(list.lines().any(is_leader).then_some(()))
        })?;
        masters.kill(leader)?;
    }
    let error = run_master_command(&zookeeper.url("", "/nobody"), &["list"]);
    let error = error.err().context("found")?.to_string();
    ensure!(error.contains("no leading master is published"), "{error}");
    Ok(())
}
