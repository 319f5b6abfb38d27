//! Tests Raft membership changes: join, removal, disk loss, backup and restore, and quorum loss.
//! The commands are those of the high availability guide.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::{
    collections::VecDeque,
    io::{ErrorKind, Read, Write},
    net::{Shutdown, TcpListener, TcpStream},
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};
use tepui_tests::{
    cluster::{free_port, wait_for},
    http,
    masters::{MultiMasterCluster, run_master_command},
    storage_files::{corrupt_file, newest_file},
};

/// Grows from one master to three without downtime, then kills the first.
#[test]
fn a_cluster_grows_by_joining() -> Result<()> {
    let mut masters = MultiMasterCluster::start(1, &[])?;
    masters.set_weight("first")?;
    let first = masters.masters[0].raft_address.clone();
    for count in 1..3 {
        let joined = masters.join(&first)?;
        let id = masters.wait_for_voter(joined)?;
        ensure!(id == count + 1, "{id}");
    }
    masters.kill(0)?;
    ensure!(masters.wait_for_leader()? != 0);
    ensure!(masters.weighted_roles()? == ["first"]);
    masters.set_weight("second")?;
    masters.start_master(0)?;
    masters.wait_for_voter(0)?;
    Ok(())
}

/// Holds more idle connections to a port than its connection limit allows, and replaces those that
/// the server closes.
fn flood_with_idle_connections(address: &str, stop: &AtomicBool) {
    let mut idle: VecDeque<TcpStream> = VecDeque::new();
    while !stop.load(Ordering::Relaxed) {
        while idle.len() < 200
            && let Ok(new) = TcpStream::connect(address)
        {
            idle.push_back(new);
        }
        // The server closes the oldest connection first.
        let Some(mut oldest) = idle.pop_front() else {
            continue;
        };
        let _ = oldest.set_read_timeout(Some(Duration::from_millis(100)));
        if let Err(error) = oldest.read(&mut [0])
            && error.kind() == ErrorKind::WouldBlock
        {
            idle.push_back(oldest);
        }
    }
}

/// Idle connections on the Raft ports prevent neither a restart nor an election.
#[test]
fn idle_connections_do_not_block_cluster_restart() -> Result<()> {
    let mut masters = MultiMasterCluster::start(3, &[])?;
    masters.set_weight("first")?;
    let addresses: Vec<String> = masters
        .masters
        .iter()
        .map(|it| it.raft_address.clone())
        .collect();
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for address in &addresses {
            scope.spawn(|| flood_with_idle_connections(address, &stop));
        }
        let mut restart = || {
            (0..3).try_for_each(|it| masters.kill(it))?;
            (0..3).try_for_each(|it| masters.start_master(it))?;
            masters.wait_for_leader()?;
            masters.set_weight("second")
        };
        let restarted = restart();
        stop.store(true, Ordering::Relaxed);
        restarted
    })?;
    ensure!(masters.weighted_roles()? == ["first", "second"]);
    Ok(())
}

/// Adds masters with the CLI, transfers leadership and removes the first master, checking the
/// output at each step.
#[test]
fn masters_are_added_and_removed_by_command() -> Result<()> {
    let mut masters = MultiMasterCluster::start(1, &[])?;
    for expected in ["2", "3"] {
        let new = masters.join("wait")?;
        let address = masters.masters[new].raft_address.clone();
        wait_for(
            "the new master to log the add command",
            http::DEFAULT_TIMEOUT,
            || {
                let output = masters.process(new)?.output();
                let printed = output.contains(&format!("tepui master add {address}"));
                Ok(printed.then_some(()))
            },
        )?;
        let printed = run_master_command(&masters.addresses(), &["add", &address])?;
        ensure!(
            printed.contains(&format!("master {expected} at {address} is a voter")),
            "{printed}"
        );
        // Adding a master is idempotent.
        let printed = run_master_command(&masters.addresses(), &["add", &address])?;
        ensure!(printed.contains("is a voter"), "{printed}");
    }
    let printed = run_master_command(&masters.addresses(), &["transfer", "--to", "2"])?;
    ensure!(printed.contains("master 2 is now the leader"), "{printed}");
    ensure!(masters.wait_for_leader()? == 1);

    masters.kill(0)?;
    let printed = run_master_command(&masters.addresses(), &["remove", "1"])?;
    ensure!(printed.contains("master 1 removed"), "{printed}");
    let list = run_master_command(&masters.addresses(), &["list", "--json"])?;
    let list: Value = serde_json::from_str(&list)?;
    ensure!(
        list["masters"].as_array().map(Vec::len) == Some(2),
        "{list}"
    );
    // A master that was removed while down learns of its removal on restart.
    masters.start_master(0)?;
    wait_for_removed_master_exit(&mut masters, 0)?;
    // Removing the leader first transfers leadership. Since it is running, it learns of its removal
    // immediately.
    let leader = masters.wait_for_leader()?;
    let id = (leader + 1).to_string();
    run_master_command(&masters.addresses(), &["remove", &id])?;
    ensure!(masters.wait_for_leader_other_than(leader)? != leader);
    wait_for_removed_master_exit(&mut masters, leader)?;
    Ok(())
}

/// Waits until a removed master exits, and checks that it logged the reason.
fn wait_for_removed_master_exit(masters: &mut MultiMasterCluster, index: usize) -> Result<()> {
    wait_for("the removed master to exit", http::DEFAULT_TIMEOUT, || {
        let process = masters.masters[index].process.as_mut();
        Ok(process.context("process")?.exit_status()?.map(drop))
    })?;
    let process = masters.masters[index].process.as_ref();
    let output = process.context("process")?.output();
    ensure!(output.contains("was removed from the cluster"), "{output}");
    Ok(())
}

/// A running follower also exits when removed, and does not appear in the member list afterwards.
#[test]
fn running_follower_exits_when_removed() -> Result<()> {
    let mut masters = MultiMasterCluster::start(3, &[])?;
    let leader = masters.wait_for_leader()?;
    let follower = (leader + 1) % 3;
    (0..3).try_for_each(|it| masters.wait_for_follower(it))?;
    let id = masters.member_entry(follower)?.context("entry")?["id"].to_string();
    let stdout = run_master_command(&masters.addresses(), &["remove", &id])?;
    ensure!(stdout.contains("removed"), "{stdout}");
    wait_for_removed_master_exit(&mut masters, follower)?;
    let list = run_master_command(&masters.addresses(), &["list", "--json"])?;
    let list: Value = serde_json::from_str(&list)?;
    let count = list["masters"].as_array().map(Vec::len);
    ensure!(count == Some(2), "{list}");
    Ok(())
}

/// Commands that would lose the quorum, or that name an unknown or unreachable master, are rejected
/// with the reason.
#[test]
fn invalid_membership_commands_are_rejected() -> Result<()> {
    let mut masters = MultiMasterCluster::start(3, &[])?;
    let leader = masters.wait_for_leader()?;
    let others: Vec<usize> = (0..3).filter(|it| *it != leader).collect();
    masters.kill(others[0])?;
    let list = masters.list_members()?;
    let id = |index: usize| {
        let address = &masters.masters[index].raft_address;
        let members = list["masters"].as_array().into_iter().flatten();
        let mut members = members.filter(|it| it["raft_address"] == **address);
        members
            .next()
            .map(|it| it["id"].to_string())
            .unwrap_or_default()
    };
    wait_for(
        "the killed master to be listed as disconnected",
        http::DEFAULT_TIMEOUT,
        || {
            let entry = masters.member_entry(others[0])?.context("entry")?;
            Ok((entry["connected"] == false).then_some(()))
        },
    )?;
    let assert_rejected = |arguments: &[&str], reason: &str| -> Result<()> {
        let error = run_master_command(&masters.addresses(), arguments);
        let error = error
            .err()
            .context("the command should have failed")?
            .to_string();
        ensure!(error.contains(reason), "{error}");
        Ok(())
    };
    assert_rejected(&["remove", &id(others[1])], "would lose the quorum")?;
    assert_rejected(&["remove", "17"], "is not a member of the cluster")?;
    assert_rejected(&["transfer", "--to", &id(others[0])], "is disconnected")?;
    assert_rejected(
        &["add", &format!("127.0.0.1:{}", free_port()?)],
        "cannot connect to master",
    )?;
    Ok(())
}

/// A wiped master rejoins under a new ID, catches up and becomes a voter. Its old ID is removed.
#[test]
fn a_lost_disk_is_replaced() -> Result<()> {
    let mut masters = MultiMasterCluster::start(3, &[])?;
    masters.set_weight("kept")?;
    let leader = masters.wait_for_leader()?;
    let wiped = (0..3).find(|it| *it != leader).context("a follower")?;
    masters.wait_for_follower(wiped)?;
    masters.wipe(wiped)?;
    wait_for("the master to disconnect", http::DEFAULT_TIMEOUT, || {
        Ok(masters
            .member_entry(wiped)?
            .filter(|it| it["connected"] == false))
    })?;
    masters.start_master(wiped)?;
    let id = masters.wait_for_voter(wiped)?;
    ensure!(id == 4, "{id}: a member ID was reused");
    let list = masters.list_members()?;
    ensure!(
        list["masters"].as_array().map(Vec::len) == Some(3),
        "{list}"
    );
    // The new member counts toward the quorum and has all the state.
    let third = (0..3)
        .find(|it| *it != leader && *it != wiped)
        .context("third")?;
    masters.kill(third)?;
    masters.set_weight("with-the-new-one")?;
    masters.kill(leader)?;
    masters.start_master(third)?;
    ensure!(masters.weighted_roles()? == ["kept", "with-the-new-one"]);
    Ok(())
}

/// Replaces the masters one at a time until none of the original ones is left.
#[test]
fn all_masters_are_replaced_one_by_one() -> Result<()> {
    let mut masters = MultiMasterCluster::start(3, &[])?;
    for old in 0..3 {
        masters.set_weight(&format!("before-{old}"))?;
        let leader = masters.wait_for_leader()?;
        let join_address = masters.masters[leader].raft_address.clone();
        let new = masters.join(&join_address)?;
        masters.wait_for_voter(new)?;
        let address = masters.masters[old].raft_address.clone();
        let alive: Vec<String> = masters
            .masters
            .iter()
            .filter(|it| it.process.is_some())
            .map(|it| it.address.to_string())
            .collect();
        run_master_command(&alive.join(","), &["remove", &address])?;
        masters.kill(old)?;
    }
    ensure!(masters.weighted_roles()? == ["before-0", "before-1", "before-2"]);
    let list = masters.list_members()?;
    let ids: Vec<u64> = list["masters"]
        .as_array()
        .context("masters")?
        .iter()
        .filter_map(|it| it["id"].as_u64())
        .collect();
    ensure!(ids == [4, 5, 6], "{list}");
    Ok(())
}

/// A mock master lists member 2, but no longer knows it when the removal arrives, as after an
/// election during the request.
#[test]
fn repeated_removal_of_a_listed_master_succeeds() -> Result<()> {
    fn answer(mut client: &TcpStream) -> Result<()> {
        let mut method = [0; 3];
        client.read_exact(&mut method)?;
        let (status, body) = match &method {
            b"GET" => (200, r#"{"leader":1,"masters":[{"id":1},{"id":2}]}"#),
            _ => (404, "not a member"),
        };
        write!(client, "HTTP/1.0 {status} \r\n\r\n{body}")?;
        client.shutdown(Shutdown::Write)?;
        client.read_to_end(&mut Vec::new())?;
        Ok(())
    }
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?.to_string();
    std::thread::spawn(move || listener.incoming().try_for_each(|it| answer(&it?)));

    let printed = run_master_command(&address, &["remove", "2"])?;
    ensure!(printed.contains("master 2 removed"), "{printed}");
    let error = run_master_command(&address, &["remove", "3"]).err();
    let error = error.context("an unknown master was removed")?.to_string();
    ensure!(error.contains("not a member"), "{error}");
    Ok(())
}

/// Restoring a backup of a running cluster creates a cluster with the same ID and a higher
/// incarnation. Truncated or corrupt backups are rejected.
#[test]
fn restore_from_backup_starts_new_incarnation() -> Result<()> {
    let mut masters = MultiMasterCluster::start(3, &[])?;
    masters.set_weight("saved")?;
    let file = masters.dir().join("backup").display().to_string();
    let stdout = run_master_command(&masters.addresses(), &["backup", "--output", &file])?;
    ensure!(stdout.contains("bytes to"), "{stdout}");
    masters.set_weight("after")?;
    let old = masters.list_members()?;
    for index in 0..3 {
        masters.kill(index)?;
    }

    let truncated = masters.dir().join("cut");
    let bytes = std::fs::read(&file)?;
    std::fs::write(&truncated, &bytes[..bytes.len() - 5])?;
    let mut restored = MultiMasterCluster::configure(1, &[])?;
    let work_dir = restored.masters[0].work_dir.display().to_string();
    // Flip a bit in the metadata that says when the backup was taken.
    let mut changed = bytes.clone();
    changed[40] ^= 1;
    let damaged = masters.dir().join("damaged");
    std::fs::write(&damaged, &changed)?;
    for bad in [truncated, damaged] {
        let bad = bad.display().to_string();
        let error = run_master_command("", &["restore", "--input", &bad, "--work-dir", &work_dir]);
        let error = error
            .err()
            .context("a corrupt backup was accepted")?
            .to_string();
        ensure!(error.contains("truncated or corrupted"), "{error}");
    }

    let stdout = run_master_command("", &["restore", "--input", &file, "--work-dir", &work_dir])?;
    ensure!(
        stdout.contains("is now the only member of cluster"),
        "{stdout}"
    );
    let second_restore =
        run_master_command("", &["restore", "--input", &file, "--work-dir", &work_dir]);
    let second_restore = second_restore.err().context("restored twice")?.to_string();
    ensure!(
        second_restore.contains("already contains master state"),
        "{second_restore}"
    );
    restored.start_master(0)?;
    ensure!(restored.weighted_roles()? == ["saved"]);
    let first = restored.masters[0].raft_address.clone();
    let new = restored.join(&first)?;
    restored.wait_for_voter(new)?;
    let list = restored.list_members()?;
    ensure!(list["cluster_id"] == old["cluster_id"], "{list}");
    ensure!(
        list["incarnation"].as_u64() > old["incarnation"].as_u64(),
        "{list}"
    );
    Ok(())
}

/// Two of three masters are permanently lost. `recover` turns the third into a one-member cluster
/// with all its state, and the lost masters are rejected if they return.
#[test]
fn a_lost_quorum_is_recovered() -> Result<()> {
    let mut masters = MultiMasterCluster::start(3, &[])?;
    masters.set_weight("kept")?;
    let leader = masters.wait_for_leader()?;
    let survivor = (0..3).find(|it| *it != leader).context("a follower")?;
    let last = (0..3)
        .find(|it| *it != leader && *it != survivor)
        .context("third")?;
    masters.wait_for_follower(survivor)?;
    masters.kill(leader)?;
    masters.kill(last)?;
    let work_dir = masters.masters[survivor].work_dir.display().to_string();
    let error = run_master_command("", &["recover", "--work-dir", &work_dir]);
    let error = error
        .err()
        .context("recovered without confirmation")?
        .to_string();
    ensure!(error.contains("--others-are-gone"), "{error}");
    let error = run_master_command(
        "",
        &["recover", "--others-are-gone", "--work-dir", &work_dir],
    );
    let error = error
        .err()
        .context("recovered while the master was running")?
        .to_string();
    ensure!(error.contains("in use"), "{error}");
    masters.kill(survivor)?;
    run_master_command(
        "",
        &["recover", "--others-are-gone", "--work-dir", &work_dir],
    )?;
    masters.start_master(survivor)?;
    ensure!(masters.wait_for_leader()? == survivor);
    ensure!(masters.weighted_roles()? == ["kept"]);
    // The former leader does not know that the cluster was recovered without it.
    masters.start_master(leader)?;
    wait_for(
        "the old incarnation to be rejected",
        http::DEFAULT_TIMEOUT,
        || {
            let output = masters.process(leader)?.output();
            Ok(output.contains("incarnation").then_some(()))
        },
    )?;
    masters.set_weight("after")?;
    masters.wipe(last)?;
    let join_address = masters.masters[survivor].raft_address.clone();
    masters.update_flags(last, |flags| {
        flags.retain(|it| !it.starts_with("--peers"));
        flags.push(format!("--join={join_address}"));
    });
    masters.start_master(last)?;
    masters.wait_for_voter(last)?;
    Ok(())
}

/// Masters of different clusters reject each other's connections and log the reason.
#[test]
fn masters_of_different_clusters_reject_each_other() -> Result<()> {
    let one = MultiMasterCluster::start(1, &[])?;
    let mut other = MultiMasterCluster::start(3, &[])?;
    let foreign_master = &one.masters[0];
    let error = run_master_command(&other.addresses(), &["add", &foreign_master.raft_address]);
    let error = error
        .err()
        .context("a master of another cluster was added")?
        .to_string();
    ensure!(error.contains("belongs to cluster"), "{error}");
    // Start a master of a different cluster on the Raft address of a member.
    let leader = other.wait_for_leader()?;
    let replaced = (0..3).find(|it| *it != leader).context("a follower")?;
    other.kill(replaced)?;
    let mut impostor = MultiMasterCluster::configure(1, &[])?;
    let port = other.masters[replaced]
        .raft_address
        .rsplit_once(':')
        .context("port")?
        .1;
    impostor.update_flags(0, |flags| *flags = vec![format!("--raft_port={port}")]);
    impostor.start_master(0)?;
    impostor.wait_for_leader()?;
    wait_for(
        "the leader to log the cluster mismatch",
        http::DEFAULT_TIMEOUT,
        || {
            let output = other.process(leader)?.output();
            Ok(output
                .contains("masters of different clusters cannot communicate")
                .then_some(()))
        },
    )?;
    ensure!(other.wait_for_leader()? == leader || other.current_leader().is_some());
    Ok(())
}

/// With a cluster key, a master that has a different key or none cannot join. The key can be
/// rotated without a restart.
#[test]
fn cluster_key_is_required_to_join() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let key = |name: &str, text: &str| -> Result<String> {
        let path = directory.path().join(name);
        std::fs::write(&path, text)?;
        Ok(format!("--cluster_key_file={}", path.display()))
    };
    let right = key("right", "0123456789abcdef0123456789abcdef\n")?;
    let wrong = key("wrong", "fedcba9876543210fedcba9876543210\n")?;
    let mut masters = MultiMasterCluster::start(3, &[&right])?;
    let join_address = masters.masters[masters.wait_for_leader()?]
        .raft_address
        .clone();
    for (flag, reason) in [
        (vec![wrong], "cluster key mismatch"),
        (vec![], "closed the connection"),
    ] {
        let mut outsider = MultiMasterCluster::configure(0, &[])?;
        let index = outsider.join(&join_address)?;
        outsider.kill(index)?;
        outsider.update_flags(index, |flags| flags.extend(flag.clone()));
        outsider.start_master(index)?;
        wait_for(
            "the joining master to log its rejection",
            http::DEFAULT_TIMEOUT,
            || {
                let output = outsider.process(index)?.output();
                Ok(output.contains(reason).then_some(()))
            },
        )?;
    }
    let list = masters.list_members()?;
    ensure!(
        list["masters"].as_array().map(Vec::len) == Some(3),
        "{list}"
    );
    // Rotate the key in place: existing connections stay open, and reconnecting masters must prove
    // the new key.
    key("right", "00112233445566778899aabbccddeeff\n")?;
    for index in 0..3 {
        wait_for("the key to be reloaded", http::DEFAULT_TIMEOUT, || {
            let output = masters.process(index)?.output();
            Ok(output.contains("reloaded from disk").then_some(()))
        })?;
    }
    for _ in 0..2 {
        let leader = masters.wait_for_leader()?;
        masters.kill(leader)?;
        masters.wait_for_leader()?;
        masters.start_master(leader)?;
    }
    Ok(())
}

/// A master that was down for longer than the log is retained receives a snapshot while the leader
/// keeps serving.
#[test]
fn lagging_follower_receives_snapshot() -> Result<()> {
    let mut masters = MultiMasterCluster::start(3, &["--raft_log_keep=0"])?;
    let leader = masters.wait_for_leader()?;
    let lagging = (0..3).find(|it| *it != leader).context("a follower")?;
    masters.kill(lagging)?;
    // The log is compacted in units of 64 KiB.
    let long = "x".repeat(900);
    for round in 0..120 {
        masters.set_weight(&format!("{long}-{round}"))?;
    }
    wait_for("the log to be compacted", http::DEFAULT_TIMEOUT, || {
        let compacted_index = masters.list_members()?["cut"].as_u64();
        Ok(compacted_index.is_some_and(|it| it > 50).then_some(()))
    })?;
    masters.start_master(lagging)?;
    wait_for(
        "the snapshot to be installed",
        http::DEFAULT_TIMEOUT,
        || {
            let output = masters.process(lagging)?.output();
            Ok(output
                .contains("installed a snapshot from another master")
                .then_some(()))
        },
    )?;
    // It has all the state: it forms a quorum with the leader alone, also after a restart.
    let third = (0..3)
        .find(|it| *it != leader && *it != lagging)
        .context("third")?;
    masters.kill(third)?;
    masters.set_weight("with-rows")?;
    masters.restart(lagging)?;
    masters.set_weight("again")?;
    masters.kill(leader)?;
    masters.start_master(third)?;
    ensure!(masters.weighted_roles()?.len() == 122);
    Ok(())
}

/// A corrupt record store is refetched from a peer, which is safe because the Raft log is intact. A
/// corrupt log is reported and the master exits without serving from it.
#[test]
fn corrupt_store_is_refetched_and_corrupt_log_is_fatal() -> Result<()> {
    let mut masters = MultiMasterCluster::start(3, &[])?;
    let leader = masters.wait_for_leader()?;
    let victim = (0..3).find(|it| *it != leader).context("a follower")?;
    let third = (0..3)
        .find(|it| *it != leader && *it != victim)
        .context("third")?;
    let store = masters.masters[victim].work_dir.join("replica");
    let mut round = 0;
    // Wait for several flushes, which happen once per second.
    wait_for("records to be written", http::DEFAULT_TIMEOUT, || {
        masters.set_weight(&format!("role-{}", round % 20))?;
        round += 1;
        let size = std::fs::metadata(newest_file(&store.join("rows"), "log")?)?.len();
        Ok((size > 1500 && round > 20).then_some(()))
    })?;
    masters.kill(victim)?;
    corrupt_file(&newest_file(&store.join("rows"), "log")?)?;
    masters.start_master(victim)?;
    wait_for(
        "a snapshot from another master",
        http::DEFAULT_TIMEOUT,
        || {
            let output = masters.process(victim)?.output();
            Ok(output
                .contains("replacing the local state with a snapshot")
                .then_some(()))
        },
    )?;
    masters.kill(third)?;
    masters.set_weight("with-the-repaired")?;
    masters.kill(leader)?;
    masters.start_master(third)?;
    ensure!(masters.weighted_roles()?.len() == 21);
    masters.start_master(leader)?;
    masters.wait_for_leader()?;

    masters.kill(victim)?;
    corrupt_file(&newest_file(&store.join("log"), "log")?)?;
    masters.start_master(victim)?;
    wait_for(
        "the master with the corrupt log to exit",
        http::DEFAULT_TIMEOUT,
        || {
            let process = masters.masters[victim]
                .process
                .as_mut()
                .context("process")?;
            Ok(process.exit_status()?.map(drop))
        },
    )?;
    let process = masters.masters[victim].process.take().context("process")?;
    ensure!(
        process.output().contains("is corrupted"),
        "{}",
        process.output()
    );
    drop(process);
    // Follow the error's advice: with the store directory moved away, the same flags make it join
    // as a new member.
    std::fs::rename(&store, store.with_extension("damaged"))?;
    masters.start_master(victim)?;
    masters.wait_for_voter(victim)?;
    Ok(())
}

/// A small tmpfs mount, unmounted on drop.
pub(crate) struct SmallDisk(std::path::PathBuf);

impl SmallDisk {
    /// Mounts an 8 MiB tmpfs at `path`.
    pub(crate) fn mount(path: &std::path::Path) -> Result<SmallDisk> {
        ensure!(
            rustix::process::geteuid().is_root(),
            "this test mounts a tmpfs: run it as root"
        );
        std::fs::create_dir_all(path)?;
        let disk = SmallDisk(path.to_owned());
        disk.run("mount", &["-t", "tmpfs", "-o", "size=8M", "tmpfs"])?;
        Ok(disk)
    }

    fn run(&self, program: &str, arguments: &[&str]) -> Result<()> {
        let status = std::process::Command::new(program)
            .args(arguments)
            .arg(&self.0)
            .status()?;
        ensure!(status.success(), "{program} {arguments:?}: {status}");
        Ok(())
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = self.run("umount", &["-l"]);
    }
}

/// A master whose disk is full exits with the reason, and the others continue. It rejoins once
/// space is available.
#[test]
fn full_disk_stops_only_its_own_master() -> Result<()> {
    let mut masters = MultiMasterCluster::configure(3, &[])?;
    let disk = SmallDisk::mount(&masters.masters[2].work_dir)?;
    for index in 0..3 {
        masters.start_master(index)?;
    }
    masters.wait_for_leader()?;
    let long = "x".repeat(1000);
    let roles: Vec<String> = (0..100).map(|it| format!("{it}-{long}")).collect();
    wait_for("the disk to be full", http::DEFAULT_TIMEOUT, || {
        masters.set_weights(&roles)?;
        let process = masters.masters[2].process.as_mut().context("process")?;
        Ok(process.exit_status()?.map(drop))
    })?;
    let process = masters.masters[2].process.take().context("process")?;
    let output = process.output();
    // Either ENOSPC or the free-space check (`DiskSpaceMonitor` in `replication`) may come first.
    // Debian builds RocksDB with assertions, so it may also abort when another thread writes after
    // the failure.
    let aborted = "rocksdb::WritableFileWriter";
    let expected_errors = [
        "No space left on device",
        "the disk is nearly full",
        aborted,
    ];
    ensure!(
        expected_errors.iter().any(|it| output.contains(it)),
        "{output}"
    );
    masters.set_weight("without-it")?;
    disk.run("mount", &["-o", "remount,size=256M"])?;
    masters.start_master(2)?;
    wait_for(
        "the restarted master to catch up",
        http::DEFAULT_TIMEOUT,
        || {
            let entry = masters.member_entry(2)?.context("entry")?;
            Ok((entry["connected"] == true && entry["entries_behind"] == 0).then_some(()))
        },
    )?;
    masters.kill(2)?;
    Ok(())
}

#[test]
fn master_writes_and_starts_again_on_a_full_disk() -> Result<()> {
    let mut masters = MultiMasterCluster::configure(1, &[])?;
    let work_dir = masters.masters[0].work_dir.clone();
    let disk = SmallDisk::mount(&work_dir)?;
    disk.run("mount", &["-o", "remount,size=2G"])?;
    masters.start_master(0)?;
    masters.wait_for_leader()?;
    wait_for("the reserve", http::DEFAULT_TIMEOUT, || {
        Ok(work_dir.join("master-reserve/31").exists().then_some(()))
    })?;
    disk.run("mount", &["-o", "remount,size=200M"])?;
    let fill = |name: &str| std::fs::write(work_dir.join(name), vec![0; 200 << 20]).is_err();
    ensure!(fill("first"));
    masters.set_weight("before")?;
    masters.kill(0)?;
    ensure!(fill("second"));
    masters.start_master(0)?;
    masters.wait_for_leader()?;
    ensure!(fill("third"));
    masters.set_weight("after")?;
    ensure!(masters.weighted_roles()?.len() == 2);
    masters.kill(0)
}

/// Transfers leadership repeatedly during writes. No acknowledged write may be lost.
#[test]
fn leadership_transfer_under_load_loses_no_writes() -> Result<()> {
    let masters = MultiMasterCluster::start(3, &[])?;
    masters.wait_for_leader()?;
    let stop = std::sync::atomic::AtomicBool::new(false);
    let written = std::thread::scope(|scope| -> Result<Vec<String>> {
        let writer = scope.spawn(|| {
            let mut written = Vec::new();
            while !stop.load(std::sync::atomic::Ordering::Relaxed) {
                let role = format!("role-{}", written.len());
                if masters.set_weight(&role).is_err() {
                    break;
                }
                written.push(role);
            }
            written
        });
        let transfers = (0..6).try_for_each(|_| {
            run_master_command(&masters.addresses(), &["transfer"])?;
            masters.wait_for_leader().map(drop)
        });
        stop.store(true, std::sync::atomic::Ordering::Relaxed);
        let written = writer
            .join()
            .map_err(|_| anyhow::anyhow!("the writer panicked"))?;
        transfers.map(|()| written)
    })?;
    ensure!(!written.is_empty(), "nothing was written");
    let stored_roles = masters.weighted_roles()?;
    for role in &written {
        ensure!(
            stored_roles.contains(role),
            "{role} was acknowledged but is missing"
        );
    }
    Ok(())
}
