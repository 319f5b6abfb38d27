//! Offline operations on a master's work directory: restoring a backup, and recovering a
//! single-master cluster after the other masters are permanently lost.
//!
//! Both start a new incarnation of the cluster. Agents accept commands only from the newer
//! incarnation, and masters of different incarnations do not communicate.

use crate::{api::members::BACKUP_MAGIC, shell::peers::snapshot_transfer};
use anyhow::{Context as _, Result, bail, ensure};
use bytes::{Buf, Bytes};
use prost::Message as _;
use ring::digest::{Context, SHA256};
use std::{
    fs::File,
    io::{BufReader, Read},
    path::Path,
    time::{SystemTime, UNIX_EPOCH},
};
use tepui_replication::{
    FetchedSnapshot, RaftMembership, RaftStore, ReplicaOptions, SnapshotOrigin, SnapshotWriter,
    StoreIdentity,
};
use tepui_service::proto::tepui::raft::v1::{RowsFrame, rows_frame::Kind};
use tepui_state::ClusterState;

/// Maximum frame size in a backup. A larger length is treated as corruption.
const MAX_FRAME_BYTES: u64 = 1 << 30;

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

/// Reads the frames of a backup file.
struct BackupReader(BufReader<File>);

impl BackupReader {
    fn open(path: &Path) -> Result<BackupReader> {
        let file = File::open(path).with_context(|| format!("cannot read {}", path.display()))?;
        let mut reader = BufReader::with_capacity(1 << 20, file);
        let mut magic = [0; BACKUP_MAGIC.len()];
        let read = reader.read_exact(&mut magic);
        ensure!(
            read.is_ok() && &magic == BACKUP_MAGIC,
            "{} is not a backup created by `tepui master backup`",
            path.display()
        );
        Ok(BackupReader(reader))
    }

    /// Verifies the SHA-256 checksum at the end of a backup against the preceding bytes.
    fn verify_checksum(path: &Path) -> Result<()> {
        let BackupReader(mut reader) = BackupReader::open(path)?;
        let mut digest = Context::new(&SHA256);
        digest.update(BACKUP_MAGIC);
        let length = reader.get_ref().metadata()?.len();
        let overhead = (BACKUP_MAGIC.len() + SHA256.output_len()) as u64;
        let checksum_error = "the backup is truncated or corrupted: checksum mismatch";
        let mut remaining = length.checked_sub(overhead).context(checksum_error)?;
        let mut buffer = vec![0; 1 << 20];
        while remaining > 0 {
            let count = remaining.min(buffer.len() as u64) as usize;
            reader.read_exact(&mut buffer[..count])?;
            digest.update(&buffer[..count]);
            remaining -= count as u64;
        }
        let mut expected = vec![0; SHA256.output_len()];
        reader.read_exact(&mut expected)?;
        ensure!(digest.finish().as_ref() == expected, checksum_error);
        Ok(())
    }

    fn next_frame(&mut self) -> Result<Kind> {
        let truncated = "the backup is truncated: unexpected end of file";
        let mut length = 0_u64;
        for shift in (0..).step_by(7) {
            ensure!(shift < 64, "the backup is corrupted: invalid frame length");
            let mut byte = [0];
            self.0.read_exact(&mut byte).context(truncated)?;
            length |= u64::from(byte[0] & 0x7f) << shift;
            if byte[0] & 0x80 == 0 {
                break;
            }
        }
        ensure!(
            length <= MAX_FRAME_BYTES,
            "the backup is corrupted: frame too large"
        );
        let mut bytes = vec![0; usize::try_from(length)?];
        self.0.read_exact(&mut bytes).context(truncated)?;
        let frame = RowsFrame::decode(Bytes::from(bytes).chunk())
            .context("the backup is corrupted: cannot decode a frame")?;
        frame
            .kind
            .context("the backup is corrupted: empty or unknown frame")
    }

    fn read_origin(&mut self) -> Result<SnapshotOrigin> {
        match self.next_frame()? {
            Kind::Origin(origin) => Ok(SnapshotOrigin::decode(&origin)?),
            _ => bail!("the backup is corrupted: the header is missing"),
        }
    }
}

/// Restores a backup into a work directory that has no store. The result is a single-master cluster
/// with a new incarnation, which other masters can join.
///
/// # Errors
/// The directory already has a store, or the backup is invalid. No store is created or changed in
/// that case.
pub fn restore(backup: &Path, work_dir: &Path) -> Result<RecoveredCluster> {
    let store = store_dir(work_dir);
    ensure!(
        !RaftStore::exists(&store),
        "{} already contains master state; restore into an empty --work-dir",
        work_dir.display()
    );
    BackupReader::verify_checksum(backup)?;
    // This pass finds the cluster record, which is needed for the new store's identity.
    let mut backup_reader = BackupReader::open(backup)?;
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
    let fetched = stage_snapshot(backup, &staging_dir, &origin, &identity)?;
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

fn stage_snapshot(
    backup: &Path,
    staging_dir: &Path,
    origin: &SnapshotOrigin,
    identity: &StoreIdentity,
) -> Result<FetchedSnapshot> {
    let mut backup_reader = BackupReader::open(backup)?;
    backup_reader.read_origin()?;
    let mut writer = SnapshotWriter::begin(staging_dir, origin.clone())?;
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
pub fn recover(work_dir: &Path) -> Result<RecoveredCluster> {
    let directory = store_dir(work_dir);
    ensure!(
        RaftStore::exists(&directory),
        "{} contains no master state",
        work_dir.display()
    );
    let unused = StoreIdentity::for_first_member("unused", "unused");
    let mut store = RaftStore::open(&ReplicaOptions::new(&directory, unused))?;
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
