//! The state store: flushes records after the log, and sends snapshots to lagging peers.
//!
//! The Raft snapshot message carries only metadata. The receiver first fetches the records, and
//! keeps operating meanwhile. It then passes the message to the node. If the node accepts it, the
//! snapshot replaces the stored records before any later log entry is written.

use super::{FatalError, MasterEvent, MasterHost, MasterProcess};
use crate::{
    clock::SECOND,
    core::{SimContext, SimEvent as WorldEvent},
    disk::RecordStore,
    network::SimHost,
    trace::note,
};
use bytes::Bytes;
use tepui_master_machine::leader::committed_state::CommittedState;
use tepui_replication_node::{DriverInput, FlushRequest, NodeId, SnapshotMeta};
use tepui_state::ClusterState;

/// A work item for the state store thread. Items run in order.
#[derive(Debug)]
pub(super) enum StoreWork {
    /// Write the changed records.
    Flush {
        flush: FlushRequest,
        /// The changed records, encoded.
        changes: Vec<(Bytes, Option<Bytes>)>,
    },
    /// Send a snapshot of the store to the given master and process epoch.
    SendSnapshot { to: usize, epoch: u64 },
}

/// A snapshot in transit to a peer.
#[derive(Debug)]
pub struct SnapshotTransfer {
    from: usize,
    epoch: u64,
    store: RecordStore,
}

/// An announced snapshot that is being fetched.
#[derive(Debug)]
pub(super) struct SnapshotFetch {
    meta: SnapshotMeta,
    message: Bytes,
    from: NodeId,
    attempts: usize,
    /// The latest request: the source master, its process epoch and the deadline.
    last_request: Option<(usize, u64, u64)>,
}

/// The sender's view of a snapshot announced to a peer.
#[derive(Debug)]
pub(super) struct AnnouncedSnapshot {
    epoch: u64,
    /// Whether the peer has requested the snapshot. The transfer then fails only if the peer exits.
    is_requested: bool,
}

/// An announcement is considered lost if the peer has not requested the snapshot within this time.
const SNAPSHOT_REQUEST_TIMEOUT: u64 = 2 * SECOND;

/// Number of attempts before the failure is reported to the sender.
const MAX_FETCH_ATTEMPTS: usize = 8;

impl MasterProcess {
    /// Returns a backup of the committed state.
    pub(crate) fn back_up(&self) -> RecordStore {
        let origin = self.raft.driver.applied_origin();
        RecordStore {
            records: self.committed.state.records().collect(),
            applied: origin.index,
            applied_origin: Some(origin),
            from_snapshot: true,
        }
    }

    /// Queues the changed records for the state store thread.
    pub(super) fn flush_state(
        &mut self,
        master: &MasterHost,
        core: &mut SimContext,
        flush: FlushRequest,
    ) {
        let changes = self.committed.state.take_dirty().encode();
        self.enqueue_store_work(master, core, StoreWork::Flush { flush, changes });
    }

    fn enqueue_store_work(&mut self, master: &MasterHost, core: &mut SimContext, work: StoreWork) {
        self.raft.store_queue.push_back(work);
        if self.raft.store_queue.len() == 1 {
            self.start_store_work(master, core);
        }
    }

    fn start_store_work(&mut self, master: &MasterHost, core: &mut SimContext) {
        let delay = match self.raft.store_queue.front() {
            Some(StoreWork::Flush { .. }) => master.sync_latency(core) * 2,
            Some(StoreWork::SendSnapshot { .. }) => 0,
            None => return,
        };
        self.raft.store_busy_until = core.now + delay;
        master.schedule(core, delay, MasterEvent::StoreWorkDone);
    }

    /// Completes the first queued work item and starts the next.
    pub(super) fn handle_store_work_done(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
    ) -> Result<(), FatalError> {
        let Some(work) = self.raft.store_queue.pop_front() else {
            return Ok(());
        };
        let flushed = execute_store_work(master, core, work)?;
        self.start_store_work(master, core);
        match flushed {
            Some(index) => self.send_driver_input(master, core, DriverInput::StateFlushed(index)),
            None => Ok(()),
        }
    }

    // ------------------------------------------------------------ snapshots

    /// Records that a snapshot was announced to a peer.
    pub(super) fn track_announced_snapshot(
        &mut self,
        master: &MasterHost,
        core: &mut SimContext,
        to: NodeId,
    ) {
        let host = core.nodes.get(&to).copied();
        let epoch = host.map_or(0, |it| core.master_epoch(it));
        let requested = false;
        self.outgoing_snapshots.insert(
            to,
            AnnouncedSnapshot {
                epoch,
                is_requested: requested,
            },
        );
        master.schedule(
            core,
            SNAPSHOT_REQUEST_TIMEOUT,
            MasterEvent::CheckSnapshotPeer(to),
        );
    }

    /// Checks whether a peer can still receive its snapshot, and reports failure to the node if
    /// not.
    pub(super) fn check_snapshot_peer(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        peer: NodeId,
    ) -> Result<(), FatalError> {
        let Some(announced) = self.outgoing_snapshots.get(&peer) else {
            return Ok(());
        };
        let host = core.nodes.get(&peer).copied();
        let is_alive = host.is_some_and(|it| core.master_epoch(it) == announced.epoch);
        if announced.is_requested && is_alive {
            master.schedule(
                core,
                SNAPSHOT_REQUEST_TIMEOUT,
                MasterEvent::CheckSnapshotPeer(peer),
            );
            return Ok(());
        }
        self.outgoing_snapshots.remove(&peer);
        let delivered = false;
        self.send_driver_input(master, core, DriverInput::SnapshotSent { peer, delivered })
    }

    /// Starts fetching an announced snapshot, before the node sees the announcement.
    pub(super) fn start_snapshot_fetch(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        from: NodeId,
        message: Bytes,
        meta: SnapshotMeta,
    ) {
        note!(
            core,
            master.host_id(),
            "needs a snapshot at index {} (applied: {})",
            meta.index,
            self.raft.node().applied()
        );
        self.incoming_snapshot = Some(SnapshotFetch {
            meta,
            message,
            from,
            attempts: 0,
            last_request: None,
        });
        self.request_snapshot(master, core);
    }

    fn request_snapshot(&mut self, master: &mut MasterHost, core: &mut SimContext) {
        let Some(fetch) = &mut self.incoming_snapshot else {
            return;
        };
        fetch.attempts += 1;
        let (from, meta) = (fetch.from, fetch.meta);
        let source = core.nodes.get(&from).copied();
        // If another node now has the sender's address, the request fails immediately.
        let is_current_node = |it: &usize| {
            let ids = core.nodes.iter().filter(|(_, host)| *host == it);
            ids.map(|(id, _)| *id).max() == Some(from)
        };
        let source = source.filter(is_current_node);
        let source =
            source.filter(|it| *it != master.number && fetch.attempts <= MAX_FETCH_ATTEMPTS);
        let Some(source) = source else {
            self.incoming_snapshot = None;
            self.report_snapshot_status(master, core, from, false);
            return;
        };
        let host = SimHost::Master(source);
        if core.net.is_partitioned(master.host_id(), host) || core.is_powered_off(host) {
            master.schedule(core, SECOND / 4, MasterEvent::SnapshotReceived(None));
            return;
        }
        let event = MasterEvent::SnapshotRequested {
            requester: master.number,
            epoch: master.epoch,
            meta,
        };
        let (delay, epoch) = (core.net.delay(), core.master_epoch(source));
        core.schedule_after(delay, WorldEvent::Master(source, epoch, event));
        fetch.last_request = Some((source, epoch, core.now + 2 * SECOND));
        master.schedule(core, SECOND / 4, MasterEvent::SnapshotReceived(None));
    }

    /// Returns whether the requested snapshot may still arrive. The connection breaks when the
    /// source process exits, but not when its host loses power.
    fn may_snapshot_arrive(&self, core: &SimContext) -> bool {
        let requested = self
            .incoming_snapshot
            .as_ref()
            .and_then(|it| it.last_request);
        requested.is_some_and(|(source, epoch, until)| {
            let is_alive =
                core.master_epoch(source) == epoch || core.is_powered_off(SimHost::Master(source));
            is_alive && core.now < until
        })
    }

    /// Handles a peer's snapshot request: flushes the store so that it is recent enough, then sends
    /// it.
    pub(super) fn handle_snapshot_request(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        requester: usize,
        epoch: u64,
        meta: SnapshotMeta,
    ) {
        let node = core.nodes.iter().find(|(_, it)| **it == requester);
        if let Some(announced) = node.and_then(|(id, _)| self.outgoing_snapshots.get_mut(id)) {
            announced.is_requested = true;
        }
        // A peer that asked too early retries.
        if let Ok(flush) = self.raft.driver.flush_for_snapshot(meta.index) {
            self.flush_state(master, core, flush);
            self.enqueue_store_work(
                master,
                core,
                StoreWork::SendSnapshot {
                    to: requester,
                    epoch,
                },
            );
        }
    }

    pub(super) fn handle_snapshot_received(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        snapshot: Option<Box<SnapshotTransfer>>,
    ) -> Result<(), FatalError> {
        if snapshot.is_none() && self.may_snapshot_arrive(core) {
            master.schedule(core, SECOND / 4, MasterEvent::SnapshotReceived(None));
            return Ok(());
        }
        let Some(fetch) = &self.incoming_snapshot else {
            return Ok(());
        };
        let valid = snapshot.filter(|it| {
            let from = SimHost::Master(it.from);
            core.master_epoch(it.from) == it.epoch
                && !core.net.is_partitioned(from, master.host_id())
                && it.store.applied >= fetch.meta.index
        });
        let (Some(transfer), false) = (valid, master.is_disk_full) else {
            self.request_snapshot(master, core);
            return Ok(());
        };
        let Some(fetch) = self.incoming_snapshot.take() else {
            return Ok(());
        };
        let Some(origin) = transfer.store.applied_origin.clone() else {
            return Ok(());
        };
        self.raft.fetched_snapshot = Some((fetch.from, transfer.store));
        let meta = fetch.message;
        self.send_driver_input(
            master,
            core,
            DriverInput::Snapshot {
                message: meta,
                origin,
            },
        )
    }

    /// Replaces the stored records with the fetched snapshot.
    pub(super) fn install_snapshot(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        meta: SnapshotMeta,
    ) -> Result<(), FatalError> {
        // The Raft thread waits for the state store thread to finish its queued work.
        for work in std::mem::take(&mut self.raft.store_queue) {
            execute_store_work(master, core, work)?;
        }
        let fetched = self.raft.fetched_snapshot.take();
        let Some((from, snapshot)) = fetched.filter(|(_, it)| it.applied == meta.index) else {
            core.report_violation(
                "raft",
                "the log was reset without a matching snapshot".to_owned(),
            );
            return Ok(());
        };
        note!(
            core,
            master.host_id(),
            "installs a snapshot at index {}",
            snapshot.applied
        );
        master.store = snapshot;
        core.checkers
            .durability
            .on_records_flushed(master.id, master.store.applied);
        match ClusterState::load_supporting(master.supported_version, master.store.records.iter()) {
            Ok(state) => self.committed = CommittedState::new(state),
            Err(error) => {
                core.report_violation("rows", format!("cannot load a peer's snapshot: {error}"))
            }
        }
        core.checkers
            .history
            .on_master_started(master.number, master.store.applied);
        self.report_snapshot_status(master, core, from, true);
        Ok(())
    }
}

/// Executes a work item. After a flush, returns the log index up to which the store is durable.
fn execute_store_work(
    master: &mut MasterHost,
    core: &mut SimContext,
    work: StoreWork,
) -> Result<Option<u64>, FatalError> {
    let (to, epoch) = match work {
        StoreWork::Flush { flush, changes } => {
            if master.is_disk_full {
                return Err(FatalError(
                    "no space left on the state store disk".to_owned(),
                ));
            }
            master.store.write(changes, flush);
            core.checkers
                .durability
                .on_records_flushed(master.id, master.store.applied);
            return Ok(Some(master.store.applied));
        }
        StoreWork::SendSnapshot { to, epoch } => (to, epoch),
    };
    let snapshot = RecordStore {
        from_snapshot: true,
        ..master.store.clone()
    };
    // 100 MB/s, plus enough time for a fault to occur.
    let bytes: usize = snapshot.records.values().map(Bytes::len).sum();
    let delay = core.net.delay() * 4 + bytes as u64 * 10 + core.random.below(SECOND / 5);
    let transfer = SnapshotTransfer {
        from: master.number,
        epoch: master.epoch,
        store: snapshot,
    };
    let event = MasterEvent::SnapshotReceived(Some(Box::new(transfer)));
    core.schedule_after(delay, WorldEvent::Master(to, epoch, event));
    Ok(None)
}
