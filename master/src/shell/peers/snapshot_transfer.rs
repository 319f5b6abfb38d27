//! Snapshot transfer between masters, also used for backups.
//!
//! Raft's snapshot message carries no data. It is only a *notice* (`tickets` on the wire), after
//! which the receiver fetches the records from the sender.
//!
//! The sender reads a snapshot of its store on a separate thread, with backpressure from the
//! receiver. The receiver writes the records to a new directory and loads the state from it before
//! involving its Raft thread. Neither side buffers more than a few chunks.

use super::{
    LocalMember, PEER_REQUEST_TIMEOUT, PeerContext, RAFT_QUEUE_RETRY_DELAY, links::MAX_FRAME_BYTES,
};
use crate::config::supported_cluster_version;
use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use futures_util::{Stream, stream};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tepui_protocol::peer::{
    Ends, Row, Rows, RowsEnd, RowsFrame, RowsRequest, peer_client::PeerClient, rows_frame::Kind,
};
use tepui_replication::{
    FetchedSnapshot, NodeId, RaftHandle, RocksDbError, SnapshotChunk, SnapshotOrigin,
    SnapshotWriter, StoreIdentity, StoreOpenError,
};
use tepui_state::{ClusterState, LoadError};
use tokio::sync::{mpsc, oneshot};
use tonic::{Status, Streaming};

/// Number of chunks, of 256 KiB each, buffered between the disk thread and the stream.
const CHUNK_QUEUE_CAPACITY: usize = 4;

/// Timeout for the next frame. A sender that is silent for this long probably has a hung disk, and
/// another master may do better.
const FRAME_TIMEOUT: Duration = Duration::from_secs(15);

/// Starts reading a snapshot on a separate thread and returns a receiver of its chunks.
///
/// # Errors
/// Fails if the replica's queue is full. The caller may retry.
pub(crate) fn read_snapshot_chunks(
    handle: &RaftHandle,
    min_index: u64,
) -> Result<mpsc::Receiver<SnapshotChunk>, String> {
    let (sender, chunks) = mpsc::channel(CHUNK_QUEUE_CAPACITY);
    // The first call may run on the Raft thread, which must not block. The channel is still empty
    // then, so `try_send` succeeds.
    let sink = Box::new(move |chunk| match sender.try_send(chunk) {
        Ok(()) => true,
        Err(mpsc::error::TrySendError::Full(chunk)) => sender.blocking_send(chunk).is_ok(),
        Err(mpsc::error::TrySendError::Closed(_)) => false,
    });
    handle
        .send_snapshot(min_index, sink)
        .map_err(|_| "this master is too busy; try again".to_owned())?;
    Ok(chunks)
}

/// Reports the outcome of a transfer on drop, so that every exit path is covered.
pub(crate) struct TransferOutcomeGuard<F: FnOnce(bool)> {
    completed: bool,
    callback: Option<F>,
}

impl<F: FnOnce(bool)> TransferOutcomeGuard<F> {
    /// Creates a guard that calls `callback` once, with whether the whole snapshot was sent.
    pub(crate) fn new(callback: F) -> TransferOutcomeGuard<F> {
        TransferOutcomeGuard {
            completed: false,
            callback: Some(callback),
        }
    }
}

impl<F: FnOnce(bool)> Drop for TransferOutcomeGuard<F> {
    fn drop(&mut self) {
        if let Some(callback) = self.callback.take() {
            callback(self.completed);
        }
    }
}

/// Returns a guard that reports the outcome of the transfer to peer `to` to the Raft thread.
pub(crate) fn report_outcome_to_raft(
    peers: Arc<PeerContext>,
    to: NodeId,
) -> TransferOutcomeGuard<impl FnOnce(bool) + Send> {
    TransferOutcomeGuard::new(move |completed| {
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move { peers.report_snapshot_status(to, completed).await });
        }
    })
}

/// Converts snapshot chunks to wire frames. With `keep_open`, the stream stays open and idle after
/// the last frame, until the receiver closes it.
pub(crate) fn encode_frames<F: FnOnce(bool) + Send>(
    chunks: mpsc::Receiver<SnapshotChunk>,
    outcome_guard: Option<TransferOutcomeGuard<F>>,
    keep_open: bool,
) -> impl Stream<Item = Result<RowsFrame, Status>> + Send {
    let ended = false;
    stream::unfold((chunks, outcome_guard, ended), move |state| async move {
        let (mut chunks, mut outcome_guard, mut ended) = state;
        if ended && keep_open {
            // The stream is dropped while pending here, which also drops the outcome guard.
            std::future::pending::<()>().await;
        }
        let chunk = chunks.recv().await?;
        let kind = match chunk {
            SnapshotChunk::Begin(origin) => Kind::Origin(origin.encode()),
            SnapshotChunk::Records(records) => Kind::Rows(Rows {
                rows: records
                    .into_iter()
                    .map(|(key, value)| Row { key, value })
                    .collect(),
            }),
            SnapshotChunk::End { count, checksum } => {
                ended = true;
                if let Some(outcome_guard) = &mut outcome_guard {
                    outcome_guard.completed = true;
                }
                Kind::End(RowsEnd {
                    count,
                    checksum: checksum.into(),
                })
            }
            SnapshotChunk::Failed(message) => {
                chunks.close();
                return Some((
                    Err(Status::unavailable(message)),
                    (chunks, outcome_guard, ended),
                ));
            }
        };
        Some((
            Ok(RowsFrame { kind: Some(kind) }),
            (chunks, outcome_guard, ended),
        ))
    })
}

/// A fully downloaded snapshot. The sender considers the transfer in progress until this is
/// dropped.
pub(crate) struct SnapshotDownload {
    pub(crate) snapshot: FetchedSnapshot,
    stream: Streaming<RowsFrame>,
}

async fn next_frame(frames: &mut Streaming<RowsFrame>) -> Result<Option<RowsFrame>, Status> {
    let frame = tokio::time::timeout(FRAME_TIMEOUT, frames.message()).await;
    frame.unwrap_or_else(|_| {
        Err(Status::deadline_exceeded(
            "timed out waiting for snapshot data",
        ))
    })
}

/// Downloads a snapshot from the master at `address` into a new subdirectory of `store_dir`.
///
/// # Errors
/// Fails if the master is unreachable or has no snapshot that includes `min_index`, or if the data
/// fails verification.
pub(crate) async fn download_snapshot(
    peers: &PeerContext,
    address: &str,
    header: Ends,
    min_index: u64,
    store_dir: PathBuf,
    identity: StoreIdentity,
) -> Result<SnapshotDownload> {
    let channel = peers.security.connect(address).await?;
    let mut client = PeerClient::new(channel).max_decoding_message_size(MAX_FRAME_BYTES);
    let request = RowsRequest {
        ends: Some(header),
        min_index,
        ends_stream: true,
        declined: false,
    };
    let mut frames = client.rows(request).await?.into_inner();
    let Some(RowsFrame {
        kind: Some(Kind::Origin(origin)),
    }) = next_frame(&mut frames).await?
    else {
        bail!("master {address} sent a snapshot without a header");
    };
    let origin = SnapshotOrigin::decode(&origin)?;
    let (sender, mut pending_frames) = mpsc::channel::<Kind>(CHUNK_QUEUE_CAPACITY);
    let keys = peers.keys.clone();
    let writer = tokio::task::spawn_blocking(move || -> Result<FetchedSnapshot> {
        let mut writer = SnapshotWriter::begin(&store_dir, origin, &keys)?;
        while let Some(kind) = pending_frames.blocking_recv() {
            match kind {
                Kind::Rows(snapshot) => {
                    let snapshot: Vec<_> = snapshot
                        .rows
                        .into_iter()
                        .map(|it| (it.key, it.value))
                        .collect();
                    writer.put(&snapshot)?;
                }
                Kind::End(end) => return Ok(writer.finish(&identity, end.count, &end.checksum)?),
                Kind::Origin(_) => bail!("duplicate snapshot header"),
            }
        }
        bail!("the snapshot is truncated")
    });
    let receive = async {
        while let Some(frame) = next_frame(&mut frames).await? {
            let Some(kind) = frame.kind else { continue };
            let is_last = matches!(kind, Kind::End(_));
            // The channel closes if the writer fails; its error is returned below.
            if sender.send(kind).await.is_err() || is_last {
                break;
            }
        }
        drop(sender);
        Ok::<_, Status>(())
    };
    let (received, written) = tokio::join!(receive, writer);
    received.with_context(|| format!("cannot receive the snapshot from master {address}"))?;
    let snapshot =
        written?.with_context(|| format!("cannot store the snapshot from master {address}"))?;
    Ok(SnapshotDownload {
        snapshot,
        stream: frames,
    })
}

/// The sender of a Raft snapshot message, and the encoded message.
type SnapshotNotice = (NodeId, Bytes);

/// Allows one snapshot download at a time. A notice that arrives meanwhile, from a new leader or
/// from one whose link broke, is queued until it is clear whether it is still needed. Only the
/// latest is kept, because that is the one whose sender is waiting.
#[derive(Debug, Default)]
pub(crate) struct TransferSlot {
    is_busy: bool,
    queued: Option<SnapshotNotice>,
}

impl TransferSlot {
    /// Returns the notice if its download can start now; otherwise queues it.
    fn begin_or_queue(&mut self, notice: SnapshotNotice) -> Option<SnapshotNotice> {
        if self.is_busy {
            self.queued = Some(notice);
            return None;
        }
        self.is_busy = true;
        Some(notice)
    }

    /// Returns the notice with which to install a downloaded snapshot. A queued notice wins: it
    /// comes from a later leader, and Raft would ignore the earlier leader's. The snapshot is
    /// committed state, so it is valid whichever master sent it.
    fn take_newest(&mut self, fetched_for: SnapshotNotice) -> SnapshotNotice {
        self.queued.take().unwrap_or(fetched_for)
    }

    /// Ends the current transfer. Returns the queued notice, which then occupies the slot, or frees
    /// the slot if there is none.
    fn finish_transfer(&mut self) -> Option<SnapshotNotice> {
        self.is_busy = self.queued.is_some();
        self.queued.take()
    }
}

/// Downloads the snapshot that a notice announces and passes both to the Raft thread. Then handles
/// any notice that arrived meanwhile.
pub(crate) async fn handle_snapshot_notice(peers: Arc<PeerContext>, from: NodeId, notice: Bytes) {
    let Some(local_member) = peers.local_member.get() else {
        return;
    };
    let mut next = peers.transfer_slot.lock().begin_or_queue((from, notice));
    while let Some((from, notice)) = next {
        tracing::info!(from, "this master is too far behind; fetching a snapshot");
        let result = fetch_and_install(&peers, local_member, from, notice).await;
        next = peers.transfer_slot.lock().finish_transfer();
        match result {
            Ok(false) => {}
            // Decline the other notices, so that their senders resume replication after the
            // installed snapshot. A sender whose log starts later sends a new notice.
            Ok(true) => {
                while let Some((from, _)) = next {
                    decline_snapshot(&peers, local_member, from).await;
                    next = peers.transfer_slot.lock().finish_transfer();
                }
            }
            // The sender sees the stream end and sends a new notice.
            Err(error) => {
                if let Some(StateLoadError::NewerVersion(newer)) = error.downcast_ref() {
                    // Retrying is pointless: this release cannot read any snapshot of the cluster.
                    peers.stop_with_error(newer.to_string());
                }
                tracing::warn!(
                    from,
                    error = format!("{error:#}"),
                    "cannot fetch the snapshot"
                );
            }
        }
    }
}

/// Downloads and installs a snapshot. Returns whether Raft installed it.
async fn fetch_and_install(
    peers: &Arc<PeerContext>,
    local_member: &LocalMember,
    from: NodeId,
    notice: Bytes,
) -> Result<bool> {
    let member = peers
        .resolve_member(from)
        .context("the sender's address is unknown")?;
    let SnapshotDownload { snapshot, stream } = download_snapshot(
        peers,
        &member.raft_address,
        peers.link_header(local_member, from),
        0,
        peers.store_dir.clone(),
        local_member.identity.clone(),
    )
    .await?;
    // Load the state on a blocking thread, so that the Raft thread only has to swap it in.
    let (snapshot, state) = tokio::task::spawn_blocking(move || -> Result<_> {
        let state = load_state(snapshot.records())?;
        Ok((snapshot, state))
    })
    .await??;
    let mut snapshot = snapshot;
    snapshot.prepared = Some(Box::new(state));
    let (notice_sender, notice) = peers.transfer_slot.lock().take_newest((from, notice));
    let mut install_args = (notice, snapshot);
    let installed = loop {
        let (sender, installed) = oneshot::channel();
        let reply = move |it| {
            // The receiver may have been dropped.
            let _ = sender.send(it);
        };
        match local_member
            .handle
            .install_snapshot(install_args.0, install_args.1, reply)
        {
            Ok(()) => break installed.await.context("the replica has stopped")?,
            Err(Some(returned_args)) => install_args = *returned_args,
            Err(None) => bail!("the replica has stopped"),
        }
        tokio::time::sleep(RAFT_QUEUE_RETRY_DELAY).await;
    };
    // Closing the stream allows the sender to send another notice.
    drop(stream);
    if notice_sender != from {
        decline_snapshot(peers, local_member, notice_sender).await;
    }
    Ok(installed)
}

/// Tells the sender of a notice that its snapshot is not needed, so that it resumes replication
/// from the last acknowledged entry. If this request fails, the sender times out and sends another
/// notice.
async fn decline_snapshot(peers: &Arc<PeerContext>, local_member: &LocalMember, from: NodeId) {
    let send_decline = async {
        let member = peers
            .resolve_member(from)
            .context("the sender's address is unknown")?;
        let channel = peers.security.connect(&member.raft_address).await?;
        let request = RowsRequest {
            ends: Some(peers.link_header(local_member, from)),
            declined: true,
            ..RowsRequest::default()
        };
        PeerClient::new(channel).rows(request).await?;
        Ok::<_, anyhow::Error>(())
    };
    let send_decline = tokio::time::timeout(PEER_REQUEST_TIMEOUT, send_decline).await;
    match send_decline.context("request timed out").and_then(|it| it) {
        Ok(()) => tracing::info!(from, "declined a redundant snapshot"),
        Err(error) => {
            tracing::info!(
                from,
                error = format!("{error:#}"),
                "cannot decline a redundant snapshot"
            );
        }
    }
}

/// An error loading the cluster state from stored records.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StateLoadError {
    /// Reading from disk failed.
    #[error("cannot read the state records")]
    Unreadable(#[source] RocksDbError),
    /// The records are not what a master wrote.
    #[error("the state records are invalid")]
    Corrupted(#[source] LoadError),
    /// The records are intact, but this release is too old to read them.
    #[error(transparent)]
    NewerVersion(LoadError),
}

impl StateLoadError {
    /// Converts this to an error opening the store in `dir`. Unless the records are from a newer
    /// release, it is reported as corruption, which a snapshot from another master can repair.
    pub(crate) fn into_store_error(self, dir: &Path) -> anyhow::Error {
        match self {
            StateLoadError::NewerVersion(error) => error.into(),
            corruption => {
                let dir = dir.to_owned();
                let reason = format!("{:#}", anyhow::Error::from(corruption));
                StoreOpenError::StateDbCorrupted { dir, reason }.into()
            }
        }
    }
}

/// Builds the cluster state by streaming its records.
///
/// # Errors
/// Fails if a record cannot be read, or the records are invalid or from a newer release.
pub(crate) fn load_state(
    records: impl Iterator<Item = Result<tepui_replication::RawRecord, RocksDbError>>,
) -> Result<ClusterState, StateLoadError> {
    let mut read_error = None;
    let readable = records.map_while(|record| match record {
        Ok(record) => Some(record),
        Err(failure) => {
            read_error = Some(failure);
            None
        }
    });
    let loaded = ClusterState::load_supporting(supported_cluster_version(), readable);
    match (loaded, read_error) {
        (Err(error @ LoadError::NewerVersion { .. }), _) => {
            Err(StateLoadError::NewerVersion(error))
        }
        (_, Some(failure)) => Err(StateLoadError::Unreadable(failure)),
        (Err(error), None) => Err(StateLoadError::Corrupted(error)),
        (Ok(state), None) => Ok(state),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::{FutureExt, StreamExt};
    use parking_lot::Mutex;
    use tepui_replication::RaftMembership;

    fn notice(from: NodeId) -> SnapshotNotice {
        (from, Bytes::from(vec![7; 3]))
    }

    #[test]
    fn notice_received_during_a_transfer_is_queued() {
        let mut slot = TransferSlot::default();
        assert_eq!(slot.begin_or_queue(notice(1)), Some(notice(1)));
        assert_eq!(slot.begin_or_queue(notice(2)), None);
        assert_eq!(slot.begin_or_queue(notice(3)), None);
        // The transfer failed: the latest notice is handled next, and the slot stays busy.
        assert_eq!(slot.finish_transfer(), Some(notice(3)));
        assert_eq!(slot.begin_or_queue(notice(1)), None);
        assert_eq!(slot.finish_transfer(), Some(notice(1)));
        assert_eq!(slot.finish_transfer(), None);
        assert_eq!(slot.begin_or_queue(notice(2)), Some(notice(2)));
    }

    #[test]
    fn snapshot_is_installed_with_the_newest_notice() {
        let mut slot = TransferSlot::default();
        slot.begin_or_queue(notice(1));
        assert_eq!(slot.take_newest(notice(1)), notice(1));
        slot.begin_or_queue(notice(2));
        assert_eq!(slot.take_newest(notice(1)), notice(2));
        assert_eq!(slot.finish_transfer(), None);
    }

    type ReportedOutcomes = Arc<Mutex<Vec<bool>>>;

    /// Returns the frame stream of an empty snapshot, and the outcomes that its guard reports.
    async fn empty_snapshot_stream(
        keep_open: bool,
    ) -> (
        impl Stream<Item = Result<RowsFrame, Status>>,
        ReportedOutcomes,
    ) {
        let (sender, chunks) = mpsc::channel(CHUNK_QUEUE_CAPACITY);
        let origin = SnapshotOrigin {
            index: 7,
            term: 2,
            members: RaftMembership::from_voters([1]),
        };
        let end = SnapshotChunk::End {
            count: 0,
            checksum: Vec::new(),
        };
        for chunk in [SnapshotChunk::Begin(origin), end] {
            sender.send(chunk).await.unwrap();
        }
        let outcomes = ReportedOutcomes::default();
        let recorder = outcomes.clone();
        let outcome_guard =
            TransferOutcomeGuard::new(move |completed| recorder.lock().push(completed));
        (
            encode_frames(chunks, Some(outcome_guard), keep_open),
            outcomes,
        )
    }

    #[tokio::test]
    async fn success_is_reported_only_when_receiver_closes_the_stream() {
        let (stream, outcomes) = empty_snapshot_stream(true).await;
        let mut stream = Box::pin(stream);
        for _ in 0..2 {
            assert!(stream.next().await.unwrap().is_ok());
        }
        // All frames are sent, and the receiver is still loading the state.
        assert!(stream.next().now_or_never().is_none());
        assert!(
            outcomes.lock().is_empty(),
            "outcome reported before the snapshot was installed"
        );
        drop(stream);
        assert_eq!(*outcomes.lock(), [true]);
    }

    #[tokio::test]
    async fn interrupted_transfer_is_reported_as_failed() {
        let (stream, outcomes) = empty_snapshot_stream(true).await;
        let mut stream = Box::pin(stream);
        assert!(stream.next().await.unwrap().is_ok());
        drop(stream);
        assert_eq!(*outcomes.lock(), [false]);
    }

    #[tokio::test]
    async fn stream_ends_after_last_frame_unless_kept_open() {
        let (stream, outcomes) = empty_snapshot_stream(false).await;
        assert_eq!(stream.count().await, 2);
        assert_eq!(*outcomes.lock(), [true]);
    }

    #[test]
    fn corruption_is_distinguished_from_a_newer_version() {
        let record = |key: Vec<u8>, value: Vec<u8>| Ok((Bytes::from(key), Bytes::from(value)));
        let cluster = |version| {
            let record = tepui_protocol::log::Cluster {
                cluster_version: version,
                ..Default::default()
            };
            prost::Message::encode_to_vec(&record)
        };
        let key = tepui_state::RecordKey::Cluster.to_bytes();
        let store_dir = Path::new("/store");
        let load_error = |records: Vec<_>| {
            load_state(records.into_iter())
                .unwrap_err()
                .into_store_error(store_dir)
        };
        let is_recoverable = |error: &anyhow::Error| {
            let error = error.downcast_ref::<StoreOpenError>();
            matches!(error, Some(StoreOpenError::StateDbCorrupted { .. }))
        };
        // An undecodable record, and an unknown table under a supported cluster version.
        for records in [
            vec![record(key.clone(), vec![0xff; 9])],
            vec![
                record(key.clone(), cluster(1)),
                record(vec![0xee; 5], vec![]),
            ],
        ] {
            let error = load_error(records);
            assert!(is_recoverable(&error), "{error:#}");
            assert!(error.to_string().contains("/store is corrupted"), "{error}");
        }
        let newer = supported_cluster_version() + 1;
        let records = vec![
            record(key.clone(), cluster(newer)),
            record(vec![0xee; 5], vec![]),
        ];
        let error = load_error(records);
        assert!(!is_recoverable(&error), "{error:#}");
        assert!(error.to_string().contains("newer release"), "{error}");
    }
}
