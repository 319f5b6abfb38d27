//! Master-to-master transport: the `tepui.raft.v1.Peer` gRPC service, on the Raft port.
//!
//! ```text
//!  Raft thread ── on_send ──► PeerQueue ──► link (one stream) ──► service of the peer
//!                                                                    │
//!  Raft thread ◄── deliver ── service ◄── link of the peer           ▼ deliver
//! ```
//!
//! - `channel` opens and authenticates connections.
//! - `queue` buffers the outgoing messages for a peer.
//! - `links` maintains one stream to each peer.
//! - `service` handles incoming requests.
//! - `bootstrap` creates a master's first store, by bootstrapping or joining a cluster.
//! - `snapshot_transfer` sends and fetches snapshots.
//! - `membership` makes membership changes on the leader.
//!
//! # Invariants
//! - The Raft thread never blocks on a socket. A message that cannot be queued is dropped and
//!   reported, and Raft resends it once the peer responds.
//! - Only members of the same cluster and incarnation exchange messages, and each must use the
//!   store that it was admitted with.

pub(crate) mod bootstrap;
pub(crate) mod channel;
pub(crate) mod links;
pub(crate) mod membership;
pub(crate) mod queue;
pub(crate) mod service;
pub(crate) mod snapshot_transfer;

use crate::{
    KEY_ID_HEADER,
    config::MasterSettings,
    shell::{divergence, leadership::LeadershipPublisher},
};
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message as _;
use queue::{PeerQueue, PeerQueues};
use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};
use tepui_protocol::peer::{Ends, Greeting, Member};
use tepui_replication::{
    Keyring, NodeId, RaftHandle, RaftMembership, StoreIdentity, raise_thread_priority,
};
use tepui_service::http::listener::ShutdownSignal;
use tokio::sync::{mpsc, oneshot, watch};

/// Timeout of a request to another master.
pub(crate) const PEER_REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// A command from a peer to a master that has no store yet.
#[derive(Debug)]
pub(crate) enum BootstrapCommand {
    /// Create a store as one of the initial members of a new cluster.
    Bootstrap(tepui_protocol::peer::Founding),
    /// Join the cluster through the member at this address.
    JoinVia(String),
}

/// A bootstrap command and its reply channel. An error carries the reason for the rejection.
pub(crate) type BootstrapRequest = (BootstrapCommand, oneshot::Sender<Result<(), String>>);

/// This master's identity and Raft handle as a cluster member.
#[derive(Debug)]
pub(crate) struct LocalMember {
    pub(crate) identity: StoreIdentity,
    pub(crate) handle: RaftHandle,
}

/// State shared by the components of the peer transport.
#[derive(Debug)]
pub(crate) struct PeerContext {
    /// This master's store ID and addresses. Until the store exists, the ID is the one reserved for
    /// it.
    pub(crate) self_info: Mutex<Member>,
    /// The sorted addresses from `--peers`; empty if the flag is not set.
    pub(crate) initial_peers: Vec<String>,
    pub(crate) store_dir: PathBuf,
    pub(crate) keys: Keyring,
    pub(crate) security: channel::PeerSecurity,
    pub(crate) queues: PeerQueues,
    pub(crate) leadership: LeadershipPublisher,
    /// Set once the store is open.
    pub(crate) local_member: OnceLock<LocalMember>,
    /// The membership as of the last entry applied on this master.
    pub(crate) members: watch::Sender<RaftMembership>,
    /// The node ID of the leader, if known.
    pub(crate) leader: watch::Sender<Option<NodeId>>,
    /// When each peer was sent a snapshot notice, until it requests the snapshot.
    pub(crate) pending_snapshots: Mutex<BTreeMap<NodeId, Instant>>,
    /// The metadata that each member advertised when it opened its link.
    pub(crate) advertised_members: Mutex<BTreeMap<NodeId, Member>>,
    /// The ID of the encryption key, if any, that each member named when it opened its link.
    pub(crate) advertised_key_ids: Mutex<BTreeMap<NodeId, Option<String>>>,
    /// Serializes the handling of received snapshot notices.
    pub(crate) transfer_slot: Mutex<snapshot_transfer::TransferSlot>,
    /// Serializes admissions, because a new node ID is derived from the current membership.
    pub(crate) admission_lock: tokio::sync::Mutex<()>,
    /// Number of log entries that each peer is behind. Updated only on the leader.
    pub(crate) replication_lag: watch::Sender<BTreeMap<NodeId, u64>>,
    /// Whether each member has last said that its disk is slow.
    pub(crate) slow_disks: Mutex<BTreeMap<NodeId, bool>>,
    /// Number of open links from each member to this master.
    pub(crate) inbound_links: Mutex<BTreeMap<NodeId, u32>>,
    /// Commands for the bootstrap task. The receiver is dropped once the store exists.
    pub(crate) bootstrap_requests: mpsc::Sender<BootstrapRequest>,
    /// Whether the applied state has diverged from the leader's.
    pub(crate) divergence: divergence::DivergenceMetrics,
    /// The fatal error that stops this master, if any.
    pub(crate) fatal_error: watch::Sender<Option<String>>,
    pub(crate) stop: ShutdownSignal,
    /// Runs Raft and all master-to-master traffic.
    pub(crate) runtime: RaftRuntime,
}

/// A dedicated single-threaded runtime for Raft and peer traffic. Client load on the other threads
/// cannot delay a heartbeat, and a message is received and processed without a thread handoff.
#[derive(Debug)]
pub(crate) struct RaftRuntime {
    handle: tokio::runtime::Handle,
    // `None` only during drop.
    owned: Option<tokio::runtime::Runtime>,
}

/// Number of task polls between checks for socket events and for tasks from other threads. It is
/// low because one poll of Raft can take up to a tick.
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

    /// Returns a handle for spawning tasks on this runtime.
    pub(crate) fn handle(&self) -> &tokio::runtime::Handle {
        &self.handle
    }
}

impl Drop for RaftRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.owned.take() {
            // The runtime may be dropped from an async task, which must not block.
            runtime.shutdown_background();
        }
    }
}

impl PeerContext {
    /// Creates the context of a master whose store is not open yet.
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
            keys: settings.keys.clone(),
            security: settings.peer_security.clone(),
            queues: PeerQueues::default(),
            leadership,
            local_member: OnceLock::new(),
            members: watch::Sender::default(),
            leader: watch::Sender::default(),
            pending_snapshots: Mutex::default(),
            advertised_members: Mutex::default(),
            advertised_key_ids: Mutex::default(),
            transfer_slot: Mutex::default(),
            admission_lock: tokio::sync::Mutex::default(),
            replication_lag: watch::Sender::default(),
            slow_disks: Mutex::default(),
            inbound_links: Mutex::default(),
            bootstrap_requests,
            divergence: divergence::DivergenceMetrics::default(),
            fatal_error: watch::Sender::default(),
            stop,
        })
    }

    /// Returns this master's store ID and addresses.
    pub(crate) fn local_info(&self) -> Member {
        self.self_info.lock().clone()
    }

    /// Returns a request that names this master's encryption key, for [`sender_key_id`].
    pub(crate) fn request_with_key_id<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        if let Some(Ok(id)) = self.keys.current_id().map(|it| it.to_string().parse()) {
            request.metadata_mut().insert(KEY_ID_HEADER, id);
        }
        request
    }

    /// Returns this master's greeting, used as both the request and the response of `Greet`.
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

    /// Returns a member's metadata as recorded in the Raft membership.
    pub(crate) fn stored_member(&self, id: NodeId) -> Option<Member> {
        member_metadata(&self.members.borrow(), id)
    }

    /// Returns a member's metadata. Prefers what the member advertised, which may be newer than the
    /// log, to the Raft membership.
    pub(crate) fn resolve_member(&self, id: NodeId) -> Option<Member> {
        let advertised = self.advertised_members.lock().get(&id).cloned();
        advertised.or_else(|| self.stored_member(id))
    }

    /// Returns the leader's Raft address, if known.
    pub(crate) fn leader_raft_address(&self) -> Option<String> {
        let leader = (*self.leader.borrow())?;
        self.resolve_member(leader).map(|it| it.raft_address)
    }

    /// Returns the members' Raft addresses, the leader's first.
    pub(crate) fn raft_addresses(&self) -> Vec<String> {
        let (leader, members) = (*self.leader.borrow(), self.members.borrow());
        let mut ids = Vec::from_iter(members.ids());
        ids.sort_by_key(|it| Some(*it) != leader);
        let members = ids
            .into_iter()
            .filter_map(|it| member_metadata(&members, it));
        members.map(|it| it.raft_address).collect()
    }

    /// Returns the header that identifies both ends of a link or snapshot request to member `to`.
    pub(crate) fn link_header(&self, local_member: &LocalMember, to: NodeId) -> Ends {
        Ends {
            cluster_id: local_member.identity.cluster_id.clone(),
            incarnation: local_member.identity.incarnation,
            from: local_member.identity.node_id,
            to,
            member: Some(self.local_info()),
        }
    }

    /// Publishes the client addresses of the leader and of all members.
    pub(crate) fn publish_leadership(&self) {
        let members = self.members.borrow();
        let address = |id: NodeId| match self.local_member.get() {
            Some(it) if it.identity.node_id == id => Some(self.local_info().client_address),
            _ => member_metadata(&members, id).map(|it| it.client_address),
        };
        self.leadership.update(|it| {
            // Read under the lock: at the start, the Raft thread may be publishing its election.
            let leader = *self.leader.borrow();
            it.leader = leader.and_then(address);
            it.masters = members.ids().into_iter().filter_map(address).collect();
        });
    }

    /// Returns the outgoing queue of a peer.
    pub(crate) fn queue(&self, peer: NodeId) -> Arc<PeerQueue> {
        self.queues.get_or_create(peer)
    }

    /// Logs a fatal error and stops the master. Only the first error is kept.
    pub(crate) fn stop_with_error(&self, message: String) {
        tracing::error!("{message}");
        self.fatal_error.send_if_modified(|it| {
            let is_first_error = it.is_none();
            it.get_or_insert(message);
            is_first_error
        });
    }

    /// Reports the outcome of a snapshot transfer to the Raft thread, retrying while its queue is
    /// full.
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

/// Delay before retrying while the Raft thread's queue is full.
pub(crate) const RAFT_QUEUE_RETRY_DELAY: Duration = Duration::from_millis(1);

/// Returns the ID of the key with which a request's sender encrypts its store.
fn sender_key_id<T>(request: &tonic::Request<T>) -> Option<String> {
    let id = request.metadata().get(KEY_ID_HEADER)?;
    Some(id.to_str().ok()?.to_owned())
}

/// Decodes a member's metadata from the Raft membership.
pub(crate) fn member_metadata(members: &RaftMembership, id: NodeId) -> Option<Member> {
    let bytes = members.metadata.get(&id)?;
    Member::decode(bytes.clone()).ok()
}

/// Encodes a member's metadata for the Raft log.
pub(crate) fn encode_member_metadata(member: &Member) -> Bytes {
    member.encode_to_vec().into()
}
