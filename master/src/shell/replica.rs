//! The replica of this master: bytes in and out of the log, and the committed state.
//!
//! `Committed` lives here, moved only by committed entries and never rolled back. A machine
//! is born from a clone of it; its dirty rows are written behind the log.

use crate::{
    config::Settings,
    history::{History, Witness},
    shell::{
        divergence,
        input_queue::{Control, Intake},
        machine_thread::ReplicaEvent,
        peers::{Membership, Peers, snapshot_transfer, note, queue::Item, service},
    },
};
use anyhow::{Result, ensure};
use bytes::Bytes;
use std::{
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread::JoinHandle,
};
use tepui_master_machine::{committed_state::CommittedState, model::log::operation::Kind, outbox::Round};
use tepui_replication::{
    BoxError, Committed, Handle, Identity, Listener, Members, NodeId, Options, Origin, Outgoing,
    Prepared, Replica, RowChanges, Store,
};
use tepui_server::proto::tepui::raft::v1::Member;
use tepui_state::{ClusterState, EncodedEntry};

/// Bytes of disk without which a master does not begin: what opening a store writes, and a little.
const LEAST_ROOM: u64 = 2 << 20;

/// The committed state, shared by the raft thread, which moves it, and the machine's thread,
/// which clones it at a birth. Locked for one entry or one clone at a time.
#[derive(Debug, Clone)]
struct SharedState(Arc<Mutex<CommittedState>>);

impl SharedState {
    fn new(state: ClusterState) -> SharedState {
        SharedState(Arc::new(Mutex::new(CommittedState::new(state))))
    }

    fn lock(&self) -> MutexGuard<'_, CommittedState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A copy for a machine or a view, which write no rows.
    fn copy(&self) -> Box<ClusterState> {
        Box::new(self.lock().state.clone())
    }
}

/// A large state takes its time, which the raft thread and the machine's have not.
fn drop_elsewhere<T: Send + 'static>(old: Option<T>) {
    if let Some(old) = old {
        let thread = std::thread::Builder::new().name("drop".into());
        // Without a thread it is dropped here and now.
        let _ = thread.spawn(move || drop(old));
    }
}

/// The machine's end of the replica.
#[derive(Debug, Clone)]
pub(crate) struct ReplicaHandle {
    handle: Handle,
    committed: SharedState,
    intake: Arc<Intake<ReplicaEvent>>,
}

impl ReplicaHandle {
    /// What this master has written to its log since it started.
    pub(crate) fn written(&self) -> tepui_replication::Written {
        self.handle.written()
    }

    /// Elections that began here, and leaderships that ended here, by cause.
    pub(crate) fn elections(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let counted = self.handle.elections().into_iter();
        counted.map(|(cause, count)| (cause.name(), count))
    }

    /// Returns the committed cluster version.
    pub(crate) fn cluster_version(&self) -> u64 {
        self.committed.lock().state.cluster_version()
    }

    /// The state as this master has it, leader or not.
    pub(crate) fn committed(&self) -> Box<ClusterState> {
        self.committed.copy()
    }
    /// Appends an entry; its fate arrives as [`ReplicaEvent`].
    pub(crate) fn propose(&self, term: u64, sequence: u64, entry: Bytes) {
        match self.handle.propose(term, entry) {
            Ok(position) => assert_eq!(
                (position.term, position.sequence),
                (term, sequence),
                "the log and the machine's thread count proposals alike"
            ),
            Err(error) => {
                // What the machine decided is not in the log: the leadership is over, and
                // nothing of it has left.
                tracing::error!(%error, "a proposal was refused, this leadership ends");
                let deposed = ReplicaEvent::Deposed { term };
                self.intake.control(Control::Replica(deposed));
                self.handle.give_up(term);
            }
        }
    }

    /// Confirms that this master still leads.
    pub(crate) fn confirm(&self, term: u64, round: Round) {
        self.handle.confirm(term, round.0);
    }

    /// Asks for the committed state, with every entry up to now that is committed.
    pub(crate) fn ask_state(&self, term: u64) {
        let state = self.committed.copy();
        let event = ReplicaEvent::State { term, state };
        self.intake.control(Control::Replica(event));
    }

    /// The state of the machine after the newest entry that was proposed: the committed state is
    /// to hold the same rows once it has come to that entry.
    pub(crate) fn share(&self, term: u64, sequence: u64, state: Box<ClusterState>) {
        let old = self.committed.lock().share((term, sequence), state);
        drop_elsewhere(old);
    }
}

/// What the raft thread calls.
struct Receiver {
    committed: SharedState,
    intake: Arc<Intake<ReplicaEvent>>,
    leading: u64,
    /// This master. A lone one leads before the replica's start has returned.
    own: NodeId,
    /// Of the store. It is ahead of the state's after `tepui master recover`.
    incarnation: u64,
    peers: Arc<Peers>,
    /// Of what happens; none where that cannot be kept.
    witness: Option<Witness>,
}

impl Listener for Receiver {
    fn on_committed(&mut self, entry: Committed) -> Result<(), BoxError> {
        let mut encoded = EncodedEntry::read(&entry.data)?;
        // `tepui master recover` declares this master's state to be the valid one. The hashes that
        // leaders of the previous incarnation wrote no longer bind it.
        if encoded.head.state_hash.is_some()
            && self.committed.lock().state.cluster().incarnation.max(1) < self.incarnation
        {
            encoded.head.state_hash = None;
        }
        let at = (entry.term, entry.sequence);
        let old = match &mut self.witness {
            Some(witness) => {
                let mut notes = witness.entry(entry.index, &mut encoded.head);
                let see =
                    |state: &ClusterState, number, kind: &Kind| notes.see(state, number, kind);
                let old = self.committed.lock().apply_seen(at, &encoded, see)?;
                witness.tell(notes);
                old
            }
            None => self.committed.lock().apply(at, &encoded)?,
        };
        drop_elsewhere(old);
        if entry.term == self.leading {
            self.intake
                .control(Control::Replica(ReplicaEvent::Committed {
                    term: entry.term,
                    sequence: entry.sequence,
                }));
        }
        Ok(())
    }

    fn take_dirty_rows(&mut self) -> RowChanges {
        let dirty = self.committed.lock().state.take_dirty();
        Box::new(move || dirty.encode())
    }

    fn on_leader(&mut self, term: u64) {
        let state = self.committed.copy();
        if state.is_formed() && state.cluster_version() < tepui_state::VERSION {
            tracing::warn!(
                cluster_version = state.cluster_version(),
                supported = tepui_state::VERSION,
                "features of newer cluster versions are disabled: run `tepui master upgrade` once \
                 all masters run this release"
            );
        }
        self.leading = term;
        self.peers.leader.send_replace(Some(self.own));
        self.peers.show();
        self.peers.board.update(|it| {
            it.term = term;
            it.here = true;
        });
        self.intake
            .control(Control::Replica(ReplicaEvent::Elected { term }));
    }

    fn on_follower(&mut self, leader: Option<NodeId>) {
        let term = std::mem::take(&mut self.leading);
        self.peers.board.update(|it| it.here = false);
        self.peers.leader.send_replace(leader);
        self.peers.show();
        if term != 0 {
            let old = self.committed.lock().forget_shared();
            drop_elsewhere(old);
            let deposed = ReplicaEvent::Deposed { term };
            self.intake.control(Control::Replica(deposed));
        }
    }

    fn on_term(&mut self, term: u64) {
        self.peers.board.update(|it| it.term = term);
    }

    fn on_restored(&mut self, _origin: &Origin, prepared: Prepared) -> Result<(), BoxError> {
        let prepared = prepared.and_then(|it| it.downcast::<ClusterState>().ok());
        let state = prepared.ok_or("the state of the rows was not prepared")?;
        // What a machine of before may still share is older than these rows.
        let old = std::mem::replace(&mut *self.committed.lock(), CommittedState::new(*state));
        drop_elsewhere(Some(old));
        if let Some(witness) = &mut self.witness {
            witness.restored();
        }
        Ok(())
    }

    fn on_send(&mut self, message: Outgoing) {
        let peers = &self.peers;
        let (to, is_ticket) = (message.to, message.ticket.is_some());
        let item = Item {
            bytes: message.bytes,
            is_ticket,
        };
        let taken = peers.queue(to).push(item);
        if is_ticket {
            // One that was not taken is reported by who looks after tickets: until then the peer
            // gets nothing, so that must not be lost in a full queue.
            service::ticket_sent(peers, to);
        }
        if !taken && let Some(it) = peers.membership.get() {
            // Repeated with the end of the link.
            let _ = it.handle.report_unreachable(to);
        }
    }

    fn on_members(&mut self, members: &Members) {
        let names: Vec<String> = members
            .ids()
            .into_iter()
            .filter_map(|id| Some(format!("{id}={}", note(members, id)?.raft_address)))
            .collect();
        tracing::info!(
            voters = ?members.voters,
            learners = ?members.learners,
            members = names.join(","),
            "members"
        );
        let before = self.peers.members.send_replace(members.clone());
        if let Some(witness) = &mut self.witness {
            tell_members(witness, &before, members);
        }
        self.peers.show();
    }

    fn on_confirmed(&mut self, round: u64) {
        self.intake
            .control(Control::Replica(ReplicaEvent::Confirmed {
                term: self.leading,
                round: Round(round),
            }));
    }
}

/// Who is a member now, and who is none any more.
fn tell_members(witness: &mut Witness, before: &Members, now: &Members) {
    let (old, new) = (before.ids(), now.ids());
    let address = |members, id| note(members, id).unwrap_or_default().client_address;
    for id in new.iter().filter(|it| !old.contains(it)) {
        witness.member(address(now, *id), true);
    }
    for id in old.iter().filter(|it| !new.contains(it)) {
        witness.member(address(before, *id), false);
    }
}

/// `--peers` and `--join` mean nothing once there is state. Whoever names nobody that is in it is
/// likely to expect another cluster.
fn warn_of_other_members(settings: &Settings, identity: &Identity, members: &Members) {
    let known: Vec<String> = members
        .ids()
        .into_iter()
        .filter_map(|id| Some(note(members, id)?.raft_address))
        .collect();
    let (flag, named) = match &settings.join {
        Some(address) => ("--join", vec![address.clone()]),
        None => ("--peers", settings.peers.clone()),
    };
    let strangers: Vec<String> = named
        .into_iter()
        .filter(|it| it.contains(':') && !known.contains(it))
        .collect();
    if !strangers.is_empty() {
        tracing::warn!(
            cluster_id = identity.cluster_id,
            members = known.join(","),
            "{flag} is not used, since --work_dir holds the state of a cluster already, of which {} \
             is no member; `tepui master list` shows who is, `tepui master add` adds others",
            strangers.join(", ")
        );
    }
}

/// Refuses to begin on a full disk, where the library that writes to it ends the process without
/// a word.
pub(crate) fn check_room(work_dir: &Path) -> Result<()> {
    // A file system that does not say is one that does not fill up.
    let Ok(found) = rustix::fs::statvfs(work_dir) else {
        return Ok(());
    };
    let left = found.f_bavail.saturating_mul(found.f_frsize);
    ensure!(
        left >= LEAST_ROOM,
        "the disk of --work_dir={} has {} KiB left, and a master needs {} at least: make room",
        work_dir.display(),
        left >> 10,
        LEAST_ROOM >> 10
    );
    Ok(())
}

/// Opens the store and starts the replica. Returns it with the machine's end, and the thread that writes down
/// what happens, which ends behind it.
///
/// # Errors
/// The store is in use, damaged, or another cluster's.
pub(crate) fn start(
    settings: &Settings,
    intake: Arc<Intake<ReplicaEvent>>,
    peers: Arc<Peers>,
    history: &Arc<History>,
) -> Result<(Replica, ReplicaHandle, Option<JoinHandle<()>>)> {
    // What is stored wins; a store without it is made nowhere but in `peers::form`.
    let identity = Identity::first(uuid::Uuid::new_v4(), uuid::Uuid::new_v4());
    let mut options = Options::new(&peers.store, identity);
    options.seed = rand::random();
    (options.tick, options.election_ticks) = settings.election_ticks();
    options.keep_log_bytes = settings.flags.raft_log_keep;
    options.heartbeat_ticks = options.election_ticks / 5;
    options.on_fatal = Arc::new(divergence::on_fatal(peers.clone(), options.on_fatal));
    check_room(&settings.work_dir)?;
    let store = Store::open(&options)?;
    let state = snapshot_transfer::load(store.rows()).map_err(|it| it.of_store(&peers.store))?;
    let identity = store.identity().clone();
    tracing::info!(
        cluster_id = identity.cluster_id,
        node_id = identity.node_id,
        incarnation = identity.incarnation,
        applied = store.applied(),
        "the store is open"
    );
    if let Some(members) = store.members()? {
        warn_of_other_members(settings, &identity, &members);
        peers.members.send_replace(members);
    }
    let own = Member {
        store_id: identity.store_id.clone(),
        ..peers.own()
    };
    *peers.member.lock().unwrap_or_else(PoisonError::into_inner) = own;
    let cluster = format!("{}.{}", identity.cluster_id, identity.incarnation);
    let (keep, applied, is_known) = (settings.history(), store.applied(), state.is_formed());
    let (witness, writer) =
        match history.begin(&settings.work_dir, &cluster, keep, applied, is_known) {
            Ok((witness, writer)) => (Some(witness), Some(writer)),
            Err(error) => {
                // The cluster goes on without it.
                tracing::error!(%error, "cannot open the event history: no events are recorded");
                (None, None)
            }
        };
    let committed = SharedState::new(state);
    let receiver = Receiver {
        committed: committed.clone(),
        intake: intake.clone(),
        leading: 0,
        own: identity.node_id,
        incarnation: identity.incarnation,
        peers: peers.clone(),
        witness,
    };
    let runtime = peers.runtime.handle();
    let replica = Replica::start(store, &options, Box::new(receiver), runtime)?;
    let handle = replica.handle();
    let membership = Membership {
        identity,
        handle: handle.clone(),
    };
    // Set once: a master is opened once.
    let _ = peers.membership.set(membership);
    peers.show();
    let handle = ReplicaHandle {
        handle,
        committed,
        intake,
    };
    Ok((replica, handle, writer))
}
