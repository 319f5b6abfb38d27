//! Offline operations on a master's work directory: restoring a backup, and recovering a
//! single-master cluster after the other masters are permanently lost.
//!
//! Both start a new incarnation of the cluster. Agents accept commands only from the newer
//! incarnation, and masters of different incarnations do not communicate.

use crate::{backup::BackupReader, encryption, shell::peers::snapshot_transfer};
use anyhow::{Context as _, Result, bail, ensure};
use std::{
    path::Path,
    time::{SystemTime, UNIX_EPOCH},
};
use tepui_master_machine::teams::DirectoryReader;
use tepui_protocol::peer::rows_frame::Kind;
use tepui_replication::{
    FetchedSnapshot, Keyring, RaftMembership, RaftStore, ReplicaOptions, SnapshotOrigin,
    SnapshotWriter, StoreIdentity,
};
use tepui_service::auth::hosts::Hosts;
use tepui_state::ClusterState;

/// The cluster that results from [`restore`] or [`recover`].
#[derive(Debug, Clone)]
pub struct RecoveredCluster {
    /// The cluster ID.
    pub cluster_id: String,
    /// The new incarnation number.
    pub incarnation: u64,
    /// The Raft node ID of the only member.
    pub node_id: u64,
    /// The number of records in the initial state.
    pub record_count: u64,
}

/// Returns an incarnation number above `last`. It is based on the clock, so that it also exceeds
/// incarnations unknown here, such as an earlier restore of the same backup.
fn next_incarnation(last: u64) -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.map_or(0, |it| it.as_secs()).max(last + 1)
}

fn store_dir(work_dir: &Path) -> std::path::PathBuf {
    work_dir.join("replica")
}

/// Restores a backup into a work directory that has no store. The result is a single-master cluster
/// with a new incarnation, which other masters can join. Any key of `key_file` decrypts the backup,
/// and the first encrypts the store.
///
/// # Errors
/// The directory already has a store, or the backup is invalid. No store is created or changed in
/// that case.
pub fn restore(
    backup: &Path,
    work_dir: &Path,
    key_file: Option<&Path>,
) -> Result<RecoveredCluster> {
    let keys = encryption::read_keys(key_file)?;
    let store = store_dir(work_dir);
    ensure!(
        !RaftStore::exists(&store),
        "{} already contains master state; restore into an empty --work-dir",
        work_dir.display()
    );
    // This pass finds the cluster record, which is needed for the new store's identity.
    let mut backup_reader = BackupReader::open(backup, &keys)?;
    let mut origin = backup_reader.read_origin()?;
    let mut state = ClusterState::new();
    let mut record_count = 0;
    let is_cluster_key = |key: &[u8]| key == tepui_state::RecordKey::Cluster.to_bytes();
    loop {
        match backup_reader.next_frame()? {
            Kind::Rows(group) => {
                record_count += group.rows.len() as u64;
                let cluster = group.rows.into_iter().find(|it| is_cluster_key(&it.key));
                if let Some(record) = cluster {
                    state = ClusterState::load([(record.key, record.value)])
                        .context("the backup was created by a newer release or is corrupted")?;
                }
            }
            Kind::End(_) => break,
            Kind::Origin(_) => bail!("the backup is corrupted: duplicate header"),
        }
    }
    let cluster = state.cluster();
    ensure!(
        !cluster.cluster_id.is_empty(),
        "the backup has no cluster ID: it was taken before the cluster was bootstrapped"
    );
    let identity = StoreIdentity {
        store_id: uuid::Uuid::new_v4().to_string(),
        cluster_id: cluster.cluster_id.clone(),
        // Node IDs are never reused.
        node_id: origin.members.max_assigned_id + 1,
        incarnation: next_incarnation(cluster.incarnation),
    };
    origin.members = RaftMembership::from_voters([identity.node_id]);
    let staging_dir = RaftStore::staging_dir(&store);
    if staging_dir.exists() {
        std::fs::remove_dir_all(&staging_dir)?;
    }
    let fetched = stage_snapshot(backup, &staging_dir, &origin, &identity, &keys)?;
    // Verify now that a master will be able to load these records.
    snapshot_transfer::load_state(fetched.records())
        .context("cannot load the state in the backup")?;
    RaftStore::create(&store, &identity, &origin.members, Some(fetched))?;
    Ok(RecoveredCluster {
        cluster_id: identity.cluster_id,
        incarnation: identity.incarnation,
        node_id: identity.node_id,
        record_count,
    })
}

/// Verifies a backup, and returns its cluster's ID and hosts.
///
/// # Errors
/// The backup is invalid, or `key_file` lacks its key.
pub fn read_hosts(backup: &Path, key_file: Option<&Path>) -> Result<(String, Hosts)> {
    let state = BackupReader::open(backup, &encryption::read_keys(key_file)?)?.load_state()?;
    let hosts = DirectoryReader::read(&state).hosts;
    Ok((state.cluster().cluster_id.clone(), Hosts::clone(&hosts)))
}

fn stage_snapshot(
    backup: &Path,
    staging_dir: &Path,
    origin: &SnapshotOrigin,
    identity: &StoreIdentity,
    keys: &Keyring,
) -> Result<FetchedSnapshot> {
    let mut backup_reader = BackupReader::open(backup, keys)?;
    backup_reader.read_origin()?;
    let mut writer = SnapshotWriter::begin(staging_dir, origin.clone(), keys)?;
    loop {
        match backup_reader.next_frame()? {
            Kind::Rows(group) => {
                let records: Vec<_> = group
                    .rows
                    .into_iter()
                    .map(|it| (it.key, it.value))
                    .collect();
                writer.put(&records)?;
            }
            Kind::End(end) => return Ok(writer.finish(identity, end.count, &end.checksum)?),
            Kind::Origin(_) => bail!("the backup is corrupted: duplicate header"),
        }
    }
}

/// Makes the master in `work_dir` the only voter of a new cluster incarnation, after the other
/// voters are permanently lost. All entries in its log are kept, committed or not. Entries that
/// only the other masters had are lost.
///
/// # Errors
/// The directory has no state, is in use by a running master, or is corrupted.
pub fn recover(work_dir: &Path, key_file: Option<&Path>) -> Result<RecoveredCluster> {
    let keys = encryption::read_keys(key_file)?;
    let directory = store_dir(work_dir);
    ensure!(
        RaftStore::exists(&directory),
        "{} contains no master state",
        work_dir.display()
    );
    let unused = StoreIdentity::for_first_member("unused", "unused");
    let mut store = RaftStore::open(&ReplicaOptions {
        keys,
        ..ReplicaOptions::new(&directory, unused)
    })?;
    let identity = store.identity().clone();
    let members = store.members()?.unwrap_or_default();
    ensure!(
        members.is_voter(identity.node_id),
        "this master was not a voter: recover from a master that was, or restore a backup"
    );
    let member_metadata = members
        .metadata
        .get(&identity.node_id)
        .cloned()
        .unwrap_or_default();
    // Fail before changing anything if a master could not load this state.
    snapshot_transfer::load_state(store.records()).map_err(|it| it.into_store_error(&directory))?;
    store.force_single_voter(member_metadata, next_incarnation(identity.incarnation))?;
    let record_count = store.records().count() as u64;
    let identity = store.identity();
    Ok(RecoveredCluster {
        cluster_id: identity.cluster_id.clone(),
        incarnation: identity.incarnation,
        node_id: identity.node_id,
        record_count,
    })
}
