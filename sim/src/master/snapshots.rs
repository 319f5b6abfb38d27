//! Rows: written behind the log, and copied to a peer that lags behind it.
//!
//! A ticket alone travels as a message of the log. Who gets one fetches rows first, and goes on as
//! before meanwhile; then the node hears of the ticket, and if it says so they take the place of
//! the rows that were there, before the log that begins behind them is written.

use super::{FatalError, MasterEvent, MasterHost, MasterProcess};
use crate::{
    clock::SECOND,
    core::{SimContext, SimEvent as WorldEvent},
    disk::RecordStore,
    network::SimHost,
    trace::note,
};
use bytes::Bytes;
use tepui_master_machine::committed_state::CommittedState;
use tepui_replication_node::{DriverInput, FlushRequest, NodeId, SnapshotMeta};
use tepui_state::ClusterState;

/// What the rows' thread is asked for, in order.
#[derive(Debug)]
pub(super) enum StoreWork {
    /// To write what changed.
    Flush {
        flush: FlushRequest,
        /// Rows that changed, encoded.
        changes: Vec<(Bytes, Option<Bytes>)>,
    },
    /// To send everything, as of now, to a master in this life of it.
    SendSnapshot { to: usize, epoch: u64 },
}

/// Rows on their way to a peer.
#[derive(Debug)]
pub struct SnapshotTransfer {
    from: usize,
    epoch: u64,
    store: RecordStore,
}

/// A ticket whose rows are fetched.
#[derive(Debug)]
pub(super) struct SnapshotFetch {
    meta: SnapshotMeta,
    message: Bytes,
    from: NodeId,
    attempts: usize,
    /// Who was asked last, in which life and until when its answer is waited for.
    last_request: Option<(usize, u64, u64)>,
}

/// A peer that was promised rows, as its sender knows it.
#[derive(Debug)]
pub(super) struct AnnouncedSnapshot {
    epoch: u64,
    /// It has asked for them: what was sent breaks off when it ends.
    is_requested: bool,
}

/// A ticket that nobody has asked rows for by then was lost.
const SNAPSHOT_REQUEST_TIMEOUT: u64 = 2 * SECOND;

/// Tries until the sender of a ticket is told that nothing came of it.
const MAX_FETCH_ATTEMPTS: usize = 8;

impl MasterProcess {
    /// Everything that is committed, as a backup has it.
    pub(crate) fn back_up(&self) -> RecordStore {
        let origin = self.raft.driver.applied_origin();
        RecordStore {
            records: self.committed.state.records().collect(),
            applied: origin.index,
            applied_origin: Some(origin),
            from_snapshot: true,
        }
    }

    /// Gives the rows' thread what has changed.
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

    /// The rows' thread has done the first of what it was given.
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

    // ------------------------------------------------------------ copies

    /// A ticket was sent.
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

    /// Looks whether a peer may still get what it was promised, and tells the node when not.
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

    /// A ticket has come: its rows first.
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
        // Another member at its address says so at once.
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

    /// Whether rows may still come: the connection breaks with the process at its other end, unless
    /// that went with its machine.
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

    /// A peer asks for rows: they are sent as they lie in the store, once they are new enough.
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
        // Who asked too early tries again.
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

    /// The rows that were fetched take the place of those that are there.
    pub(super) fn install_snapshot(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        meta: SnapshotMeta,
    ) -> Result<(), FatalError> {
        // The rows' thread does what it was given before; the raft thread waits for it.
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

/// What the rows' thread does; the entry as of which rows are durable now.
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
    // A hundred megabytes a second, and time enough for something to go wrong.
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
