//! Recovery of masters whose applied state differs from the leader's.

use anyhow::{Context, Result, ensure};
use prost::Message;
use tepui_protocol::log;
use tepui_replication::{
    RaftStore, RawRecord, ReplicaOptions, SnapshotChecksum, SnapshotOrigin, SnapshotWriter,
    StoreIdentity,
};
use tepui_state::RecordKey;
use tepui_tests::{
    cluster::wait_for,
    http,
    masters::{MultiMasterCluster, run_master_command},
};

/// The applied state of a stopped master.
struct AppliedState {
    origin: SnapshotOrigin,
    records: Vec<RawRecord>,
}

fn open(masters: &MultiMasterCluster, index: usize) -> Result<RaftStore> {
    let directory = masters.masters[index].work_dir.join("replica");
    let unused = StoreIdentity::for_first_member("unused", "unused");
    Ok(RaftStore::open(&ReplicaOptions::new(directory, unused))?)
}

/// Stops a master with SIGTERM, which flushes its state, and reads that state.
fn stop(masters: &mut MultiMasterCluster, index: usize) -> Result<AppliedState> {
    let process = masters.process(index)?;
    process.signal(rustix::process::Signal::TERM)?;
    masters.wait_for_exit(index)?;
    let store = open(masters, index)?;
    let records: Vec<RawRecord> = store.records().collect::<Result<_, _>>()?;
    let cluster = records
        .iter()
        .find(|it| it.0 == RecordKey::Cluster.to_bytes());
    let cluster = log::Cluster::decode(cluster.context("the cluster record")?.1.clone())?;
    let origin = SnapshotOrigin {
        index: store.applied(),
        term: cluster.term,
        members: store.members()?.context("members")?,
    };
    Ok(AppliedState { origin, records })
}

/// Gives a stopped master the snapshot, without the weight of the role `lost`. Its log is untouched.
fn install_without_weight(
    masters: &MultiMasterCluster,
    index: usize,
    snapshot: &AppliedState,
) -> Result<()> {
    let lost = RecordKey::Weight("lost".into()).to_bytes();
    let mut records = snapshot.records.clone();
    records.retain(|it| it.0 != lost);
    ensure!(
        records.len() + 1 == snapshot.records.len(),
        "no such weight"
    );
    let identity = open(masters, index)?.identity().clone();
    let directory = masters.masters[index].work_dir.join("replica");
    let mut writer =
        SnapshotWriter::begin(&directory, snapshot.origin.clone(), &Default::default())?;
    writer.put(&records)?;
    let mut checksum = SnapshotChecksum::new();
    checksum.add(&records);
    let (count, checksum) = checksum.finish();
    Ok(writer
        .finish(&identity, count, &checksum)?
        .replace_state_db()?)
}

fn metric(masters: &MultiMasterCluster, index: usize, name: &str) -> Result<f64> {
    let metrics = http::get(masters.address(index), "/metrics/snapshot")?;
    metrics[name].as_f64().context("the metric")
}

fn wait_for_metric(masters: &MultiMasterCluster, index: usize, name: &str) -> Result<()> {
    wait_for(name, http::DEFAULT_TIMEOUT, || {
        Ok((metric(masters, index, name)? == 1.0).then_some(()))
    })
}

/// Starts a cluster and returns it stopped, with a snapshot that precedes a state hash in the log.
fn cluster_with_old_snapshot(count: usize) -> Result<(MultiMasterCluster, AppliedState)> {
    let mut masters = MultiMasterCluster::start(count, &[])?;
    masters.set_weight("lost")?;
    let leader = masters.wait_for_leader()?;
    let snapshot = stop(&mut masters, leader)?;
    masters.start_master(leader)?;
    // The leader logs a state hash once a second while there are writes.
    let leader_uptime = |masters: &MultiMasterCluster| {
        let leader = masters.wait_for_leader()?;
        metric(masters, leader, "master/uptime_secs").map(|it| (leader, it))
    };
    masters.set_weight("kept")?;
    let mut start = leader_uptime(&masters)?;
    wait_for("a state hash in the log", http::DEFAULT_TIMEOUT, || {
        masters.set_weight("kept")?;
        let now = leader_uptime(&masters)?;
        if now.0 != start.0 {
            start = now;
        }
        Ok((now.1 > start.1 + 2.5).then_some(()))
    })?;
    masters.set_weight("kept")?;
    for index in 0..count {
        masters.wait_for_follower(index)?;
    }
    for index in 0..count {
        stop(&mut masters, index)?;
    }
    Ok((masters, snapshot))
}

fn recover(masters: &MultiMasterCluster, index: usize) -> Result<()> {
    let work_dir = masters.masters[index].work_dir.display().to_string();
    let arguments = ["recover", "--others-are-gone", "--work-dir", &work_dir];
    run_master_command("", &arguments).map(drop)
}

#[test]
fn a_diverged_follower_replaces_its_state_and_stays_a_voter() -> Result<()> {
    let mut masters = MultiMasterCluster::start(3, &[])?;
    masters.set_weight("lost")?;
    let leader = masters.wait_for_leader()?;
    let follower = (leader + 1) % 3;
    let id = masters.wait_for_voter(follower)?;
    wait_for(
        "the follower to apply the weight",
        http::DEFAULT_TIMEOUT,
        || {
            let roles = http::get(masters.address(follower), "/roles?stale=true")?;
            Ok(roles.to_string().contains("lost").then_some(()))
        },
    )?;
    let snapshot = stop(&mut masters, follower)?;
    install_without_weight(&masters, follower, &snapshot)?;
    masters.start_master(follower)?;
    wait_for("the state to be replaced", http::DEFAULT_TIMEOUT, || {
        masters.set_weight("kept")?;
        let count = metric(&masters, follower, "tepui/raft/state_replacements")?;
        Ok((count == 1.0).then_some(()))
    })?;
    masters.wait_for_log(follower, "state differs from the leader's")?;
    ensure!(metric(&masters, follower, "tepui/raft/diverged")? == 0.0);
    masters.wait_for_follower(follower)?;
    ensure!(
        masters.wait_for_voter(follower)? == id,
        "the follower rejoined with a new ID"
    );
    let address = masters.masters[follower].raft_address.clone();
    wait_for(
        "the follower to become leader",
        http::DEFAULT_TIMEOUT,
        || {
            if masters.wait_for_leader()? != follower {
                run_master_command(&masters.addresses(), &["transfer", "--to", &address])?;
            }
            Ok((masters.wait_for_leader()? == follower).then_some(()))
        },
    )?;
    ensure!(masters.weighted_roles()? == ["kept", "lost"]);
    Ok(())
}

#[test]
fn a_diverged_majority_recovers_from_the_one_valid_master_without_a_leader() -> Result<()> {
    let (mut masters, snapshot) = cluster_with_old_snapshot(3)?;
    for index in [1, 2] {
        install_without_weight(&masters, index, &snapshot)?;
        masters.start_master(index)?;
    }
    // One of them may lack a quorum to commit the hash, and detects the mismatch later.
    wait_for("a mismatch", http::DEFAULT_TIMEOUT, || {
        let diverged = |index| metric(&masters, index, "tepui/raft/diverged").unwrap_or(0.0);
        Ok((diverged(1) + diverged(2) >= 1.0).then_some(()))
    })?;
    masters.start_master(0)?;
    for index in [1, 2] {
        wait_for_metric(&masters, index, "tepui/raft/state_replacements")?;
        masters.wait_for_follower(index)?;
    }
    masters.kill(0)?;
    masters.set_weight("after")?;
    ensure!(masters.weighted_roles()? == ["after", "kept", "lost"]);
    Ok(())
}

#[test]
fn recover_keeps_the_state_of_one_master_when_all_have_diverged() -> Result<()> {
    let (mut masters, snapshot) = cluster_with_old_snapshot(3)?;
    for index in 0..3 {
        install_without_weight(&masters, index, &snapshot)?;
        masters.start_master(index)?;
    }
    let survivor = wait_for("a mismatch", http::DEFAULT_TIMEOUT, || {
        let diverged = |index: &usize| metric(&masters, *index, "tepui/raft/diverged").ok();
        Ok((0..3).find(|it| diverged(it) == Some(1.0)))
    })?;
    masters.wait_for_log(survivor, "tepui master recover")?;
    for index in 0..3 {
        masters.kill(index)?;
    }
    recover(&masters, survivor)?;
    masters.start_master(survivor)?;
    ensure!(masters.wait_for_leader()? == survivor);
    ensure!(masters.weighted_roles()? == ["kept"]);

    let other = (survivor + 1) % 3;
    masters.wipe(other)?;
    let join = format!("--join={}", masters.masters[survivor].raft_address);
    masters.update_flags(other, |flags| {
        flags.retain(|it| !it.starts_with("--peers"));
        flags.push(join);
    });
    masters.start_master(other)?;
    masters.wait_for_voter(other)?;
    masters.set_weight("after")?;
    ensure!(masters.weighted_roles()? == ["after", "kept"]);
    Ok(())
}

#[test]
fn a_single_diverged_master_exits_and_names_the_remedy() -> Result<()> {
    let (mut masters, snapshot) = cluster_with_old_snapshot(1)?;
    install_without_weight(&masters, 0, &snapshot)?;
    masters.start_master(0)?;
    let output = masters.wait_for_exit(0)?;
    for part in ["state differs from the leader's", "tepui master recover"] {
        ensure!(output.contains(part), "{part}: {output}");
    }
    recover(&masters, 0)?;
    masters.start_master(0)?;
    masters.set_weight("after")?;
    ensure!(masters.weighted_roles()? == ["after", "kept"]);
    Ok(())
}
