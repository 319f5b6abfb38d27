//! Masters speaking to masters: `tepui.raft.v1.Peer`, on a port of its own.
//!
//! ```text
//!  raft thread ── on_send ──► Queue of a peer ──► link (one stream) ──► service of the peer
//!                                                                          │
//!  raft thread ◄── deliver ── service ◄── link of the peer                 ▼ deliver
//! ```
//!
//! `channel` makes connections and proves who may have one; `queue` is what waits for a peer;
//! `links` keeps one stream to each; `service` answers; `form` makes the first store of a
//! master, as a founder or by joining; `fetch` copies rows; `keeper` is what a leader does for
//! its members.
//!
//! # Invariants
//! - The raft thread never waits for a socket: what a peer does not take is dropped and
//!   reported, and consensus sends it again when the peer answers.
//! - Only members of the same cluster and incarnation, each with the store that it was admitted
//!   with, exchange messages.

pub(crate) mod bootstrap;
pub(crate) mod channel;
pub(crate) mod links;
pub(crate) mod membership;
pub(crate) mod queue;
pub(crate) mod service;
pub(crate) mod snapshot_transfer;

use crate::{
    config::MasterSettings,
    shell::{divergence, leadership::LeadershipPublisher},
};
use bytes::Bytes;
use prost::Message as _;
use queue::{PeerQueue, PeerQueues};
use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::{Duration, Instant},
};
use tepui_replication::{NodeId, RaftHandle, RaftMembership, StoreIdentity, raise_thread_priority};
use tepui_server::{
    listener::ShutdownSignal,
    proto::tepui::raft::v1::{Ends, Greeting, Member},
};
use tokio::sync::{mpsc, oneshot, watch};

/// How long a question to another master may take.
pub(crate) const PEER_REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// What is asked of a master without a store.
#[derive(Debug)]
pub(crate) enum BootstrapCommand {
    /// To be a founder.
    Bootstrap(tepui_server::proto::tepui::raft::v1::Founding),
    /// To join through the member at this address.
    JoinVia(String),
}

/// An offer, and where the answer goes: why it is refused.
pub(crate) type BootstrapRequest = (BootstrapCommand, oneshot::Sender<Result<(), String>>);

/// This master, as a member.
#[derive(Debug)]
pub(crate) struct LocalMember {
    pub(crate) identity: StoreIdentity,
    pub(crate) handle: RaftHandle,
}

/// What the parts of the peers' side share.
#[derive(Debug)]
pub(crate) struct PeerContext {
    /// Who this master is, and where; its store id is that of the store to be while there is none.
    pub(crate) self_info: Mutex<Member>,
    /// As `--peers` has them, sorted; empty when it was not given.
    pub(crate) initial_peers: Vec<String>,
    /// Folder of the store.
    pub(crate) store_dir: PathBuf,
    pub(crate) security: channel::PeerSecurity,
    pub(crate) queues: PeerQueues,
    pub(crate) leadership: LeadershipPublisher,
    /// Set once there is a store.
    pub(crate) local_member: OnceLock<LocalMember>,
    /// The members as of the last entry applied here.
    pub(crate) members: watch::Sender<RaftMembership>,
    /// The leader as its members know it.
    pub(crate) leader: watch::Sender<Option<NodeId>>,
    /// Tickets sent and not asked about yet.
    pub(crate) pending_snapshots: Mutex<BTreeMap<NodeId, Instant>>,
    /// What members said of themselves, when they linked.
    pub(crate) advertised_members: Mutex<BTreeMap<NodeId, Member>>,
    /// Tickets that were received.
    pub(crate) transfer_slot: Mutex<snapshot_transfer::TransferSlot>,
    /// One admission at a time: ids are drawn from the members as they are.
    pub(crate) admission_lock: tokio::sync::Mutex<()>,
    /// Entries that others have to get yet, while this master leads.
    pub(crate) replication_lag: watch::Sender<BTreeMap<NodeId, u64>>,
    /// Links that members hold to this master.
    pub(crate) inbound_links: Mutex<BTreeMap<NodeId, u32>>,
    /// Taken by whoever makes the store; nobody listens afterwards.
    pub(crate) bootstrap_requests: mpsc::Sender<BootstrapRequest>,
    /// Whether the applied state has diverged from the leader's.
    pub(crate) divergence: divergence::DivergenceMetrics,
    /// Why this master must end.
    pub(crate) fatal_error: watch::Sender<Option<String>>,
    pub(crate) stop: ShutdownSignal,
    /// Runs everything between masters.
    pub(crate) runtime: RaftRuntime,
}

/// A thread of its own for Raft and what masters say to each other: clients that keep all others
/// busy do not delay a heartbeat, and a message needs no second thread to be thought about.
#[derive(Debug)]
pub(crate) struct RaftRuntime {
    handle: tokio::runtime::Handle,
    // Until it is dropped.
    owned: Option<tokio::runtime::Runtime>,
}

/// Polls of tasks until the thread looks what has come on its sockets, or from other threads: a
/// poll of Raft takes up to a tick.
const POLLS_PER_EVENT_CHECK: u32 = 4;

impl RaftRuntime {
    fn new() -> std::io::Result<RaftRuntime> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .event_interval(POLLS_PER_EVENT_CHECK)
            .global_queue_interval(POLLS_PER_EVENT_CHECK)
            .thread_name("raft")
            .on_thread_start(raise_thread_priority)
            .enable_all()
            .build()?;
        Ok(RaftRuntime {
            handle: runtime.handle().clone(),
            owned: Some(runtime),
        })
    }

    /// To run something there.
    pub(crate) fn handle(&self) -> &tokio::runtime::Handle {
        &self.handle
    }
}

impl Drop for RaftRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.owned.take() {
            // May be dropped by a task, which must not wait.
            runtime.shutdown_background();
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl PeerContext {
    /// Of a master that has no store open yet.
    pub(crate) fn new(
        member: Member,
        settings: &MasterSettings,
        store_dir: PathBuf,
        leadership: LeadershipPublisher,
        bootstrap_requests: mpsc::Sender<BootstrapRequest>,
        stop: ShutdownSignal,
    ) -> std::io::Result<PeerContext> {
        Ok(PeerContext {
            runtime: RaftRuntime::new()?,
            self_info: Mutex::new(member),
            initial_peers: settings.peers.clone(),
            store_dir,
            security: settings.peer_security.clone(),
            queues: PeerQueues::default(),
            leadership,
            local_member: OnceLock::new(),
            members: watch::Sender::default(),
            leader: watch::Sender::default(),
            pending_snapshots: Mutex::default(),
            advertised_members: Mutex::default(),
            transfer_slot: Mutex::default(),
            admission_lock: tokio::sync::Mutex::default(),
            replication_lag: watch::Sender::default(),
            inbound_links: Mutex::default(),
            bootstrap_requests,
            divergence: divergence::DivergenceMetrics::default(),
            fatal_error: watch::Sender::default(),
            stop,
        })
    }

    /// Who this master is.
    pub(crate) fn local_info(&self) -> Member {
        lock(&self.self_info).clone()
    }

    /// What it says when it is greeted.
    pub(crate) fn greeting(&self) -> Greeting {
        let mut greeting = Greeting {
            member: Some(self.local_info()),
            ..Greeting::default()
        };
        match self.local_member.get() {
            Some(local_member) => {
                greeting.cluster_id = local_member.identity.cluster_id.clone();
                greeting.incarnation = local_member.identity.incarnation;
                greeting.node_id = local_member.identity.node_id;
                greeting.leader = self.leader_raft_address().unwrap_or_default();
            }
            None => greeting.founders = self.initial_peers.clone(),
        }
        greeting
    }

    /// What the members know of one of them.
    pub(crate) fn stored_member(&self, id: NodeId) -> Option<Member> {
        member_metadata(&self.members.borrow(), id)
    }

    /// Where a member is: as it says itself, which the log may not have yet, or as is noted.
    pub(crate) fn resolve_member(&self, id: NodeId) -> Option<Member> {
        let advertised = lock(&self.advertised_members).get(&id).cloned();
        advertised.or_else(|| self.stored_member(id))
    }

    /// Where the leader's service is, when known.
    pub(crate) fn leader_raft_address(&self) -> Option<String> {
        let leader = (*self.leader.borrow())?;
        self.resolve_member(leader).map(|it| it.raft_address)
    }

    /// The first frame of a link to a member.
    pub(crate) fn link_header(&self, local_member: &LocalMember, to: NodeId) -> Ends {
        Ends {
            cluster_id: local_member.identity.cluster_id.clone(),
            incarnation: local_member.identity.incarnation,
            from: local_member.identity.node_id,
            to,
            member: Some(self.local_info()),
        }
    }

    /// Writes down who leads and who there is, for clients.
    pub(crate) fn publish_leadership(&self) {
        let members = self.members.borrow();
        let leader = *self.leader.borrow();
        let address = |id: NodeId| match self.local_member.get() {
            Some(it) if it.identity.node_id == id => Some(self.local_info().client_address),
            _ => member_metadata(&members, id).map(|it| it.client_address),
        };
        self.leadership.update(|it| {
            it.leader = leader.and_then(address);
            it.masters = members.ids().into_iter().filter_map(address).collect();
        });
    }

    /// The queue of a peer.
    pub(crate) fn queue(&self, peer: NodeId) -> Arc<PeerQueue> {
        self.queues.get_or_create(peer)
    }

    /// Ends the process, or the master in it, with a text.
    pub(crate) fn stop_with_error(&self, message: String) {
        tracing::error!("{message}");
        self.fatal_error.send_if_modified(|it| {
            let is_first_error = it.is_none();
            it.get_or_insert(message);
            is_first_error
        });
    }

    /// Tells the raft thread what became of a ticket, however busy it is.
    pub(crate) async fn report_snapshot_status(&self, peer: NodeId, succeeded: bool) {
        let Some(local_member) = self.local_member.get() else {
            return;
        };
        while local_member
            .handle
            .report_snapshot(peer, succeeded)
            .is_err()
        {
            tokio::select! {
                () = tokio::time::sleep(RAFT_QUEUE_RETRY_DELAY) => {}
                () = self.stop.stopped() => return,
            }
        }
    }
}

/// Between two attempts to hand the raft thread something while its queue is full.
pub(crate) const RAFT_QUEUE_RETRY_DELAY: Duration = Duration::from_millis(1);

/// What is noted of a member.
pub(crate) fn member_metadata(members: &RaftMembership, id: NodeId) -> Option<Member> {
    let bytes = members.metadata.get(&id)?;
    Member::decode(bytes.clone()).ok()
}

/// What is noted of a member, as the log has it.
pub(crate) fn encode_member_metadata(member: &Member) -> Bytes {
    member.encode_to_vec().into()
}
