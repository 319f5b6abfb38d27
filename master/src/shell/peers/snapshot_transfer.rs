//! Rows of the whole state from one master to another, and into a backup.
//!
//! The sender's thread reads a snapshot of its store and waits when the receiver is slow; the
//! receiver writes into a new folder and makes a state of it there, before its raft thread
//! hears of it. Neither holds more of the bytes than a few groups.

use super::{
    LocalMember, PEER_REQUEST_TIMEOUT, PeerContext, RAFT_QUEUE_RETRY_DELAY, channel::PeerSecurity,
    links::MAX_FRAME_BYTES, lock,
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
use tepui_replication::{
    FetchedSnapshot, NodeId, RaftHandle, RocksDbError, SnapshotChunk, SnapshotOrigin,
    SnapshotWriter, StoreIdentity, StoreOpenError,
};
use tepui_server::proto::tepui::raft::v1::{
    Ends, Row, Rows, RowsEnd, RowsFrame, RowsRequest, peer_client::PeerClient, rows_frame::Kind,
};
use tepui_state::{ClusterState, LoadError};
use tokio::sync::{mpsc, oneshot};
use tonic::{Status, Streaming};

/// Groups of rows between the thread that reads them and the stream: of 256 KiB each.
const CHUNK_QUEUE_CAPACITY: usize = 4;

/// A sender that says nothing for so long has a disk that hangs: another one may have none.
const FRAME_TIMEOUT: Duration = Duration::from_secs(15);

/// The parts of all rows, read on a thread of their own.
///
/// # Errors
/// The replica is too busy; ask again.
pub(crate) fn read_snapshot_chunks(
    handle: &RaftHandle,
    min_index: u64,
) -> Result<mpsc::Receiver<SnapshotChunk>, String> {
    let (sender, chunks) = mpsc::channel(CHUNK_QUEUE_CAPACITY);
    // Its first call may be on the raft thread, which must not wait; there is room then.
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

/// Says how a transfer ended, however it does.
pub(crate) struct TransferOutcomeGuard<F: FnOnce(bool)> {
    completed: bool,
    callback: Option<F>,
}

impl<F: FnOnce(bool)> TransferOutcomeGuard<F> {
    /// `tell` is called once, with whether all rows were sent.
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

/// Tells the raft thread what became of the rows for a peer.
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

/// The parts as the wire has them. With `stays` the stream goes on without a word behind the last
/// one, until its reader ends it.
pub(crate) fn encode_frames<F: FnOnce(bool) + Send>(
    chunks: mpsc::Receiver<SnapshotChunk>,
    outcome_guard: Option<TransferOutcomeGuard<F>>,
    keep_open: bool,
) -> impl Stream<Item = Result<RowsFrame, Status>> + Send {
    let ended = false;
    stream::unfold((chunks, outcome_guard, ended), move |state| async move {
        let (mut chunks, mut outcome_guard, mut ended) = state;
        if ended && keep_open {
            // Dropped here, with the report, by who drops the stream.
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

/// A transfer that has brought all rows. As long as it lives, its sender takes it for under way.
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

/// Copies the rows of the master at `address` into a new folder of `store`.
///
/// # Errors
/// It cannot be reached, has no such rows, or what came is not what it sent.
pub(crate) async fn download_snapshot(
    security: &PeerSecurity,
    address: &str,
    header: Ends,
    min_index: u64,
    store_dir: PathBuf,
    identity: StoreIdentity,
) -> Result<SnapshotDownload> {
    let channel = security.connect(address).await?;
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
    let writer = tokio::task::spawn_blocking(move || -> Result<FetchedSnapshot> {
        let mut writer = SnapshotWriter::begin(&store_dir, origin)?;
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
            // Closed when the writer has failed, which says why.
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

/// A ticket, and whose it is.
type SnapshotNotice = (NodeId, Bytes);

/// One transfer at a time. A ticket that arrives meanwhile, from a new leader or from one whose
/// link broke, is held until it is clear whether it is needed any more; of several the last, which
/// is the one that its sender waits for.
#[derive(Debug, Default)]
pub(crate) struct TransferSlot {
    is_busy: bool,
    queued: Option<SnapshotNotice>,
}

impl TransferSlot {
    /// The ticket, when its rows are to be fetched now; otherwise it is held.
    fn begin_or_queue(&mut self, notice: SnapshotNotice) -> Option<SnapshotNotice> {
        if self.is_busy {
            self.queued = Some(notice);
            return None;
        }
        self.is_busy = true;
        Some(notice)
    }

    /// The rows are here: the ticket that they go with. A held one is of a later leader than the
    /// one that they were fetched for, which consensus would not listen to any more; rows of
    /// committed state are anybody's.
    fn take_newest(&mut self, fetched_for: SnapshotNotice) -> SnapshotNotice {
        self.queued.take().unwrap_or(fetched_for)
    }

    /// A transfer is over: the ticket that came meanwhile is next, or nobody is busy any more.
    fn finish_transfer(&mut self) -> Option<SnapshotNotice> {
        self.is_busy = self.queued.is_some();
        self.queued.take()
    }
}

/// Fetches what a ticket promises and hands both to the raft thread, and goes on with what came
/// meanwhile.
pub(crate) async fn handle_snapshot_notice(peers: Arc<PeerContext>, from: NodeId, notice: Bytes) {
    let Some(local_member) = peers.local_member.get() else {
        return;
    };
    let mut next = lock(&peers.transfer_slot).begin_or_queue((from, notice));
    while let Some((from, notice)) = next {
        tracing::info!(from, "this master is too far behind; fetching a snapshot");
        let result = fetch_and_install(&peers, local_member, from, notice).await;
        next = lock(&peers.transfer_slot).finish_transfer();
        match result {
            Ok(false) => {}
            // Whoever else sent a ticket is told to go on behind the rows that are here now. Should
            // its log begin later, it sends another.
            Ok(true) => {
                while let Some((from, _)) = next {
                    decline_snapshot(&peers, local_member, from).await;
                    next = lock(&peers.transfer_slot).finish_transfer();
                }
            }
            // The sender sees its stream's end and sends another ticket.
            Err(error) => {
                if let Some(StateLoadError::NewerVersion(newer)) = error.downcast_ref() {
                    // No other rows will do.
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

/// True when the rows are in place.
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
        &peers.security,
        &member.raft_address,
        peers.link_header(local_member, from),
        0,
        peers.store_dir.clone(),
        local_member.identity.clone(),
    )
    .await?;
    // On a thread that may take its time: the raft thread only takes it over.
    let (snapshot, state) = tokio::task::spawn_blocking(move || -> Result<_> {
        let state = load_state(snapshot.records())?;
        Ok((snapshot, state))
    })
    .await??;
    let mut snapshot = snapshot;
    snapshot.prepared = Some(Box::new(state));
    let (notice_sender, notice) = lock(&peers.transfer_slot).take_newest((from, notice));
    let mut install_args = (notice, snapshot);
    let installed = loop {
        let (sender, installed) = oneshot::channel();
        let reply = move |it| {
            // Nobody waits for it any more.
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
    // Now its sender may send another ticket.
    drop(stream);
    if notice_sender != from {
        decline_snapshot(peers, local_member, notice_sender).await;
    }
    Ok(installed)
}

/// Tells the sender of a ticket that nobody will ask for its rows: it goes on behind what was
/// acknowledged. Should it not be reached, it sends another when it has waited for long enough.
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

/// Why rows are not a state.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StateLoadError {
    /// The disk does not give them back.
    #[error("cannot read the state records")]
    Unreadable(#[source] RocksDbError),
    /// They are not what a master wrote.
    #[error("the state records are invalid")]
    Corrupted(#[source] LoadError),
    /// They are whole, and this release is too old for them.
    #[error(transparent)]
    NewerVersion(LoadError),
}

impl StateLoadError {
    /// As a failure to open the store in `dir`, which rows of other masters can mend, unless the
    /// rows are newer than this release.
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

/// The state that rows make, read one after the other.
///
/// # Errors
/// A row cannot be read, or they make no state.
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
    use std::sync::Mutex;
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
        // The transfer failed: the last one's rows are fetched next, and it is still busy.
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

    /// A stream of no rows, and what is said when it ends.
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
            TransferOutcomeGuard::new(move |completed| lock(&recorder).push(completed));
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
        // All is sent; the receiver makes a state of it.
        assert!(stream.next().now_or_never().is_none());
        assert!(
            lock(&outcomes).is_empty(),
            "outcome reported before the snapshot was installed"
        );
        drop(stream);
        assert_eq!(*lock(&outcomes), [true]);
    }

    #[tokio::test]
    async fn interrupted_transfer_is_reported_as_failed() {
        let (stream, outcomes) = empty_snapshot_stream(true).await;
        let mut stream = Box::pin(stream);
        assert!(stream.next().await.unwrap().is_ok());
        drop(stream);
        assert_eq!(*lock(&outcomes), [false]);
    }

    #[tokio::test]
    async fn stream_ends_after_last_frame_unless_kept_open() {
        let (stream, outcomes) = empty_snapshot_stream(false).await;
        assert_eq!(stream.count().await, 2);
        assert_eq!(*lock(&outcomes), [true]);
    }

    #[test]
    fn corruption_is_distinguished_from_a_newer_version() {
        let record = |key: Vec<u8>, value: Vec<u8>| Ok((Bytes::from(key), Bytes::from(value)));
        let cluster = |version| {
            let record = tepui_master_machine::model::log::Cluster {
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
        // Bytes that are no row, and a table that no release has had, under a version that we know.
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
