//! Connects the master to its Raft replica: proposes entries and maintains the committed state.
//!
//! [`CommittedState`] lives here. Only committed entries advance it, and it is never rolled back.
//! Each leader term recovers its state machine from a clone of it. Its dirty records are written to
//! disk asynchronously, after the log.

use crate::{
    config::MasterSettings,
    encryption,
    flow_control::input_queue::{ControlMessage, InputQueue},
    shell::{
        directory_feed::DirectoryFeed,
        divergence,
        machine_thread::ReplicaEvent,
        peers::{
            LocalMember, PeerContext, member_metadata, queue::PeerMessage, service,
            snapshot_transfer,
        },
    },
};
use anyhow::{Result, ensure};
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use std::{path::Path, sync::Arc, thread::JoinHandle};
use tepui_master_machine::leader::{committed_state::CommittedState, outbox::ReadIndexRound};
use tepui_master_query::history::{EventCollector, EventHistory};
use tepui_protocol::log::operation::Kind;
use tepui_protocol::peer::Member;
use tepui_replication::{
    BoxError, CommittedEntry, DirtyRecords, NodeId, OutgoingMessage, PreparedState, RaftHandle,
    RaftMembership, RaftStore, Replica, ReplicaListener, ReplicaOptions, SnapshotOrigin,
    StoreIdentity, StoreReserve,
};
use tepui_state::{ClusterState, EncodedEntry, decompress_entry};

/// Minimum free disk space for starting: what opening a store writes, plus a margin.
const MIN_FREE_DISK_BYTES: u64 = 2 << 20;

/// The committed state. The Raft thread applies entries to it, and the state machine thread clones
/// it to recover a state machine. The lock is held for one entry or one clone at a time.
#[derive(Debug, Clone)]
struct SharedCommittedState(Arc<Mutex<CommittedState>>);

impl SharedCommittedState {
    fn new(state: ClusterState) -> SharedCommittedState {
        SharedCommittedState(Arc::new(Mutex::new(CommittedState::new(state))))
    }

    fn lock(&self) -> MutexGuard<'_, CommittedState> {
        self.0.lock()
    }

    /// Returns a clone for a state machine or a view, neither of which persists records.
    fn clone_state(&self) -> Box<ClusterState> {
        Box::new(self.lock().state.clone())
    }
}

/// Drops a value on a new thread. Freeing a large state would stall the Raft or state machine
/// thread.
fn drop_in_background<T: Send + 'static>(old: Option<T>) {
    if let Some(old) = old {
        let thread = std::thread::Builder::new().name("drop".into());
        // If the thread cannot be spawned, the value is dropped here.
        let _ = thread.spawn(move || drop(old));
    }
}

/// The state machine thread's handle to the replica.
#[derive(Debug, Clone)]
pub(crate) struct ReplicaHandle {
    handle: RaftHandle,
    committed: SharedCommittedState,
    input_queue: Arc<InputQueue<ReplicaEvent>>,
}

impl ReplicaHandle {
    /// Returns statistics on this master's log writes since it started.
    pub(crate) fn log_write_stats(&self) -> tepui_replication::LogWriteStats {
        self.handle.log_write_stats()
    }

    /// Returns how many elections this master started and how many of its leader terms ended, by
    /// cause.
    pub(crate) fn election_counts(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let counts = self.handle.leader_election_counts().into_iter();
        counts.map(|(cause, count)| (cause.name(), count))
    }

    /// Returns the committed cluster version.
    pub(crate) fn cluster_version(&self) -> u64 {
        self.committed.lock().state.cluster_version()
    }

    /// Returns a clone of this master's committed state, on leaders and followers alike.
    pub(crate) fn committed_state(&self) -> Box<ClusterState> {
        self.committed.clone_state()
    }

    /// Returns the cluster's ID, and the committed value of one of the masters' own variables.
    pub(crate) fn master_variable(&self, name: &str) -> Option<(String, bytes::Bytes)> {
        let committed = self.committed.lock();
        let variable = committed
            .state
            .variable(tepui_state::master_variables::OWNER, name)?;
        Some((
            committed.state.cluster().cluster_id.clone(),
            variable.value.clone(),
        ))
    }

    /// Returns the committed limit of a role's disk, in megabytes.
    pub(crate) fn disk_limit(&self, role: &str) -> Option<f64> {
        let committed = self.committed.lock();
        Some(committed.state.quota(role)?.limits.get("disk")?.value)
    }

    /// Proposes a log entry. The outcome arrives as a [`ReplicaEvent`].
    pub(crate) fn propose(&self, term: u64, sequence: u64, entry: Bytes) {
        match self.handle.propose(term, entry) {
            Ok(position) => assert_eq!(
                (position.term, position.sequence),
                (term, sequence),
                "proposal position differs between the log and the state machine thread"
            ),
            Err(error) => {
                // The state machine is now ahead of the log, so the term must end. No effect of
                // this entry has been sent.
                tracing::error!(%error, "a log proposal was rejected; giving up leadership");
                let deposed = ReplicaEvent::Deposed { term };
                self.input_queue
                    .send_control(ControlMessage::Replica(deposed));
                self.handle.end_leader_term(term);
            }
        }
    }

    /// Starts a read-index round to confirm that this master is still the leader.
    pub(crate) fn confirm_leadership(&self, term: u64, round: ReadIndexRound) {
        self.handle.confirm_leadership(term, round.0);
    }

    /// Sends the state machine thread a clone of the committed state, including all entries
    /// committed so far.
    pub(crate) fn request_committed_state(&self, term: u64) {
        let state = self.committed.clone_state();
        let event = ReplicaEvent::CommittedState { term, state };
        self.input_queue
            .send_control(ControlMessage::Replica(event));
    }

    /// Passes on the state machine's state as of the last proposed entry. Once that entry is
    /// applied, the committed state adopts these records, so that both share their memory.
    pub(crate) fn share_records(&self, term: u64, sequence: u64, state: Box<ClusterState>) {
        let old = self.committed.lock().share_records((term, sequence), state);
        drop_in_background(old);
    }
}

/// Callbacks that the Raft thread invokes.
struct MasterReplicaListener {
    committed: SharedCommittedState,
    input_queue: Arc<InputQueue<ReplicaEvent>>,
    leader_term: u64,
    /// This master's node ID. Stored here because a single master becomes the leader before
    /// [`Replica::start`] returns.
    node_id: NodeId,
    /// The store's incarnation. It is ahead of the state's after `tepui master recover`.
    incarnation: u64,
    peers: Arc<PeerContext>,
    /// Derives the event history from committed entries. `None` if the history could not be opened.
    event_collector: Option<EventCollector>,
    directory: DirectoryFeed,
}

impl ReplicaListener for MasterReplicaListener {
    fn on_committed(&mut self, entry: CommittedEntry) -> Result<(), BoxError> {
        let data = decompress_entry(&entry.data)?;
        let mut encoded = EncodedEntry::parse(&data)?;
        // `tepui master recover` declares this master's state to be the valid one. The hashes that
        // leaders of the previous incarnation wrote no longer bind it.
        if encoded.header.state_hash.is_some()
            && self.committed.lock().state.cluster().incarnation.max(1) < self.incarnation
        {
            encoded.header.state_hash = None;
        }
        let position = (entry.term, entry.sequence);
        let old = match &mut self.event_collector {
            Some(event_collector) => {
                let mut entry_events =
                    event_collector.begin_entry(entry.index, &mut encoded.header);
                let observe = |state: &ClusterState, number, kind: &Kind| {
                    entry_events.observe(state, number, kind)
                };
                let old = self
                    .committed
                    .lock()
                    .apply_with_observer(position, &encoded, observe)?;
                event_collector.submit(entry_events);
                old
            }
            None => self.committed.lock().apply(position, &encoded)?,
        };
        drop_in_background(old);
        // Before the change is confirmed, so that its author's next request meets it.
        self.directory.follow(&self.committed.lock().state);
        if entry.term == self.leader_term {
            self.input_queue
                .send_control(ControlMessage::Replica(ReplicaEvent::Committed {
                    term: entry.term,
                    sequence: entry.sequence,
                }));
        }
        Ok(())
    }

    fn take_dirty_records(&mut self) -> DirtyRecords {
        let dirty = self.committed.lock().state.take_dirty();
        Box::new(move || dirty.encode())
    }

    fn on_leader(&mut self, term: u64) {
        let state = self.committed.clone_state();
        if state.is_formed() && state.cluster_version() < tepui_state::VERSION {
            tracing::warn!(
                cluster_version = state.cluster_version(),
                supported = tepui_state::VERSION,
                "features of newer cluster versions are disabled: run `tepui master upgrade` once \
                 all masters run this release"
            );
        }
        self.leader_term = term;
        self.peers.leader.send_replace(Some(self.node_id));
        self.peers.publish_leadership();
        self.peers.leadership.update(|it| {
            it.term = term;
            it.is_leader = true;
        });
        self.input_queue
            .send_control(ControlMessage::Replica(ReplicaEvent::Elected { term }));
    }

    fn on_follower(&mut self, leader: Option<NodeId>) {
        let term = std::mem::take(&mut self.leader_term);
        self.peers.leadership.update(|it| it.is_leader = false);
        self.peers.leader.send_replace(leader);
        self.peers.publish_leadership();
        if term != 0 {
            let old = self.committed.lock().discard_leader_snapshot();
            drop_in_background(old);
            let deposed = ReplicaEvent::Deposed { term };
            self.input_queue
                .send_control(ControlMessage::Replica(deposed));
        }
    }

    fn on_term_changed(&mut self, term: u64) {
        self.peers.leadership.update(|it| it.term = term);
    }

    fn on_snapshot_installed(
        &mut self,
        _origin: &SnapshotOrigin,
        prepared: PreparedState,
    ) -> Result<(), BoxError> {
        let prepared = prepared.and_then(|it| it.downcast::<ClusterState>().ok());
        let state = prepared.ok_or("the snapshot was installed without a loaded state")?;
        // This also discards any records shared by an earlier state machine, which predate the
        // snapshot.
        let old = std::mem::replace(&mut *self.committed.lock(), CommittedState::new(*state));
        drop_in_background(Some(old));
        self.directory.follow(&self.committed.lock().state);
        if let Some(event_collector) = &mut self.event_collector {
            event_collector.record_missing_history();
        }
        Ok(())
    }

    fn on_send(&mut self, message: OutgoingMessage) {
        let peers = &self.peers;
        let (to, is_snapshot_notice) = (message.to, message.snapshot_meta.is_some());
        let item = PeerMessage {
            bytes: message.bytes,
            is_snapshot_notice,
        };
        let queued = peers.queue(to).push(item);
        if is_snapshot_notice {
            // Record the notice even if it was dropped, so that the membership loop reports the
            // failure on timeout. Raft sends the peer nothing until then, so that report must not
            // get lost in a full queue.
            service::record_snapshot_notice_sent(peers, to);
        }
        if !queued && let Some(local_member) = peers.local_member.get() {
            // If this report is lost, it is repeated when the link ends.
            let _ = local_member.handle.report_unreachable(to);
        }
    }

    fn on_membership_changed(&mut self, members: &RaftMembership) {
        let names: Vec<String> = members
            .ids()
            .into_iter()
            .filter_map(|id| {
                Some(format!(
                    "{id}={}",
                    member_metadata(members, id)?.raft_address
                ))
            })
            .collect();
        tracing::info!(
            voters = ?members.voters,
            learners = ?members.learners,
            members = names.join(","),
            "cluster membership"
        );
        let before = self.peers.members.send_replace(members.clone());
        if let Some(event_collector) = &mut self.event_collector {
            record_membership_events(event_collector, &before, members);
        }
        self.peers.publish_leadership();
    }

    fn on_leadership_confirmed(&mut self, round: u64) {
        self.input_queue
            .send_control(ControlMessage::Replica(ReplicaEvent::LeadershipConfirmed {
                term: self.leader_term,
                round: ReadIndexRound(round),
            }));
    }
}

/// Records history events for the masters that were added or removed.
fn record_membership_events(
    event_collector: &mut EventCollector,
    before: &RaftMembership,
    after: &RaftMembership,
) {
    let (old, new) = (before.ids(), after.ids());
    let address = |members, id| {
        member_metadata(members, id)
            .unwrap_or_default()
            .client_address
    };
    for id in new.iter().filter(|it| !old.contains(it)) {
        event_collector.record_membership_change(address(after, *id), true);
    }
    for id in old.iter().filter(|it| !new.contains(it)) {
        event_collector.record_membership_change(address(before, *id), false);
    }
}

/// Warns if `--peers` or `--join` names a master that is not a member. Both flags are ignored once
/// a store exists, so the operator probably expects a different cluster.
fn warn_about_unknown_peers(
    settings: &MasterSettings,
    identity: &StoreIdentity,
    members: &RaftMembership,
) {
    let member_addresses: Vec<String> = members
        .ids()
        .into_iter()
        .filter_map(|id| Some(member_metadata(members, id)?.raft_address))
        .collect();
    let (flag, configured) = match &settings.join {
        Some(address) => ("--join", vec![address.clone()]),
        None => ("--peers", settings.peers.clone()),
    };
    let unknown_peers: Vec<String> = configured
        .into_iter()
        .filter(|it| it.contains(':') && !member_addresses.contains(it))
        .collect();
    if !unknown_peers.is_empty() {
        tracing::warn!(
            cluster_id = identity.cluster_id,
            members = member_addresses.join(","),
            "{flag} is ignored because --work_dir already holds the state of a cluster, whose \
             members do not include {}; list the members with `tepui master list`, add one with \
             `tepui master add`",
            unknown_peers.join(", ")
        );
    }
}

/// Returns the disk space that the master keeps for its store.
pub(crate) fn store_reserve(work_dir: &Path) -> StoreReserve {
    StoreReserve::new(work_dir.join("master-reserve"))
}

/// Fails if the disk is nearly full, because RocksDB would then abort the process without an error
/// message.
pub(crate) fn check_free_disk_space(work_dir: &Path) -> Result<()> {
    // Assume that a file system without statistics does not fill up.
    let free_bytes = tepui_safe_fs::writable_bytes(work_dir).unwrap_or(u64::MAX);
    ensure!(
        free_bytes >= MIN_FREE_DISK_BYTES,
        "the disk of --work_dir={} has {} KiB free, but a master needs at least {} KiB: free \
         some disk space",
        work_dir.display(),
        free_bytes >> 10,
        MIN_FREE_DISK_BYTES >> 10
    );
    Ok(())
}

/// Opens the store and starts the replica. Returns the replica, the state machine thread's handle
/// to it, and the event history writer thread, which exits after the replica has stopped.
///
/// # Errors
/// Fails if the store is locked, corrupted or belongs to another cluster.
pub(crate) fn start(
    settings: &MasterSettings,
    input_queue: Arc<InputQueue<ReplicaEvent>>,
    peers: Arc<PeerContext>,
    history: &Arc<EventHistory>,
) -> Result<(Replica, ReplicaHandle, Option<JoinHandle<()>>)> {
    // A placeholder: the stored identity takes precedence, and only `peers::bootstrap` creates
    // stores.
    let identity = StoreIdentity::for_first_member(uuid::Uuid::new_v4(), uuid::Uuid::new_v4());
    let mut options = ReplicaOptions::new(&peers.store_dir, identity);
    options.keys = settings.keys.clone();
    options.seed = rand::random();
    (options.tick, options.election_ticks) = settings.election_ticks();
    options.log_retention_bytes = settings.flags.raft_log_keep;
    options.heartbeat_ticks = options.election_ticks / 5;
    options.on_fatal = Arc::new(divergence::on_fatal(peers.clone(), options.on_fatal));
    options
        .reserve
        .insert(store_reserve(&settings.work_dir))
        .make_room();
    check_free_disk_space(&settings.work_dir)?;
    let store = RaftStore::open(&options)?;
    let state = snapshot_transfer::load_state(store.records())
        .map_err(|it| it.into_store_error(&peers.store_dir))?;
    if !store.is_encrypted() && state.is_formed() {
        encryption::check_cluster_version(&settings.keys, state.cluster_version())?;
    }
    let identity = store.identity().clone();
    tracing::info!(
        cluster_id = identity.cluster_id,
        node_id = identity.node_id,
        incarnation = identity.incarnation,
        applied = store.applied(),
        "opened the Raft store"
    );
    if let Some(members) = store.members()? {
        warn_about_unknown_peers(settings, &identity, &members);
        peers.members.send_replace(members);
    }
    let local_info = Member {
        store_id: identity.store_id.clone(),
        ..peers.local_info()
    };
    *peers.self_info.lock() = local_info;
    let cluster = format!("{}.{}", identity.cluster_id, identity.incarnation);
    let (retention, applied, is_formed) = (
        settings.history_limits(),
        store.applied(),
        state.is_formed(),
    );
    let (work_dir, acls) = (&settings.work_dir, settings.authorizer.clone());
    let (event_collector, writer) =
        match history.open(work_dir, &cluster, retention, applied, is_formed, acls) {
            Ok((event_collector, writer)) => (Some(event_collector), Some(writer)),
            Err(error) => {
                // The cluster can run without the event history.
                tracing::error!(%error, "cannot open the event history: no events are recorded");
                (None, None)
            }
        };
    let mut directory = DirectoryFeed::new(settings);
    directory.follow(&state);
    let committed = SharedCommittedState::new(state);
    let listener = MasterReplicaListener {
        committed: committed.clone(),
        input_queue: input_queue.clone(),
        leader_term: 0,
        node_id: identity.node_id,
        incarnation: identity.incarnation,
        peers: peers.clone(),
        event_collector,
        directory,
    };
    let runtime = peers.runtime.handle();
    let replica = Replica::start(store, &options, Box::new(listener), runtime)?;
    let handle = replica.handle();
    let local_member = LocalMember {
        identity,
        handle: handle.clone(),
    };
    // Cannot fail: the replica is started only once.
    let _ = peers.local_member.set(local_member);
    peers.publish_leadership();
    let handle = ReplicaHandle {
        handle,
        committed,
        input_queue,
    };
    Ok((replica, handle, writer))
}
