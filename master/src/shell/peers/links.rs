//! Outgoing Raft links: one gRPC stream per peer, reconnected whenever it ends.

use super::{
    LocalMember, PeerContext, bootstrap::greet, encode_member_metadata, member_metadata,
    queue::PeerMessage,
};
use anyhow::{Result, bail};
use futures_util::stream;
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};
use tepui_protocol::peer::{Founding, Frame, Messages, frame::Kind, peer_client::PeerClient};
use tepui_replication::NodeId;
use tokio::task::JoinHandle;
use tonic::{Code, Status};

/// Initial and maximum backoff between attempts to connect to a peer.
const MIN_RECONNECT_BACKOFF: Duration = Duration::from_millis(20);
const MAX_RECONNECT_BACKOFF: Duration = Duration::from_secs(1);
/// Maximum frame size. It is large because a log entry is never split across frames.
pub(crate) const MAX_FRAME_BYTES: usize = 1 << 30;
/// gRPC metadata key on a rejection: the caller has been removed from the cluster.
pub(crate) const REMOVED_METADATA_KEY: &str = "tepui-removed";
/// gRPC metadata key on a rejection: the receiver has no store yet. The value is its reserved store
/// ID.
pub(crate) const NO_STORE_METADATA_KEY: &str = "tepui-no-store";

/// Runs one link task for each other member until shutdown, following membership changes.
pub(crate) async fn run(peers: Arc<PeerContext>) {
    let Some(local_member) = peers.local_member.get() else {
        return;
    };
    let own_id = local_member.identity.node_id;
    let mut members = peers.members.subscribe();
    let mut tasks: BTreeMap<NodeId, JoinHandle<()>> = BTreeMap::new();
    loop {
        let ids = members.borrow_and_update().ids();
        tasks.retain(|id, task| {
            let is_member = ids.contains(id);
            if !is_member {
                task.abort();
                peers.queue(*id).close();
                peers.queues.remove(*id);
            }
            is_member
        });
        for id in ids.into_iter().filter(|id| *id != own_id) {
            let spawn_link = || tokio::spawn(maintain_link(peers.clone(), id));
            tasks.entry(id).or_insert_with(spawn_link);
        }
        let changed = tokio::select! {
            changed = members.changed() => changed.is_ok(),
            () = peers.stop.stopped() => false,
        };
        if !changed {
            break;
        }
    }
    for (_, task) in tasks {
        task.abort();
    }
}

/// Keeps a link to one peer open, reconnecting with exponential backoff.
async fn maintain_link(peers: Arc<PeerContext>, peer: NodeId) {
    let Some(local_member) = peers.local_member.get() else {
        return;
    };
    let mut backoff = MIN_RECONNECT_BACKOFF;
    let mut last_error = String::new();
    loop {
        let started_at = Instant::now();
        if let Err(error) = run_link(&peers, local_member, peer).await {
            let error = format!("{error:#}");
            // Log each distinct error once, not on every attempt.
            if error != last_error {
                tracing::warn!(peer, error, "Raft link to a peer is down");
                last_error = error;
            }
        }
        if peers.queue(peer).close() {
            peers.report_snapshot_status(peer, false).await;
        }
        // If the Raft queue is full, the report is lost and repeated when the link next fails.
        let _ = local_member.handle.report_unreachable(peer);
        if started_at.elapsed() > MAX_RECONNECT_BACKOFF {
            (backoff, last_error) = (MIN_RECONNECT_BACKOFF, String::new());
        }
        let queue = peers.queue(peer);
        let wait = async {
            if backoff == MAX_RECONNECT_BACKOFF {
                discover_moved_peer(&peers, local_member, peer).await;
            }
            tokio::time::sleep(backoff).await;
        };
        tokio::select! {
            () = wait => {}
            // The peer has connected to this master, so retry now: the quorum may depend on it. The
            // backoff is not reset, in case the link fails again immediately.
            () = queue.wait_for_peer_connected() => {}
        }
        backoff = MAX_RECONNECT_BACKOFF.min(backoff * 2);
    }
}

/// Looks for a member whose address has changed, among the `--peers` addresses that no member is
/// known to use.
async fn discover_moved_peer(peers: &PeerContext, local_member: &LocalMember, peer: NodeId) {
    let members = peers.members.borrow().ids();
    let known_addresses = members
        .into_iter()
        .filter_map(|it| peers.resolve_member(it));
    let mut known_addresses: Vec<String> = known_addresses.map(|it| it.raft_address).collect();
    known_addresses.push(peers.local_info().raft_address);
    for address in peers
        .initial_peers
        .iter()
        .filter(|it| !known_addresses.contains(it))
    {
        let Ok(greeting) = greet(peers, address).await else {
            continue;
        };
        let identity = &local_member.identity;
        let is_peer = greeting.node_id == peer
            && greeting.cluster_id == identity.cluster_id
            && greeting.incarnation == identity.incarnation;
        let stored = peers.stored_member(peer);
        let member = greeting.member.filter(|it| {
            is_peer
                && stored
                    .as_ref()
                    .is_none_or(|stored| stored.store_id == it.store_id)
        });
        if let Some(member) = member {
            tracing::info!(
                peer,
                address = member.raft_address,
                "found a peer at a new address"
            );
            peers.advertised_members.lock().insert(peer, member);
            return;
        }
    }
}

/// Opens a link and sends the peer's queued messages until the link fails.
async fn run_link(
    peers: &Arc<PeerContext>,
    local_member: &LocalMember,
    peer: NodeId,
) -> Result<()> {
    let Some(member) = peers.resolve_member(peer) else {
        bail!("the peer's address is unknown");
    };
    let channel = peers.security.connect(&member.raft_address).await?;
    let mut client = PeerClient::new(channel)
        .max_decoding_message_size(MAX_FRAME_BYTES)
        .max_encoding_message_size(MAX_FRAME_BYTES);
    let first = Frame {
        kind: Some(Kind::Ends(peers.link_header(local_member, peer))),
    };
    let queue = peers.queue(peer);
    let state = (Some(first), queue.clone(), local_member.handle.clone());
    let frames = stream::unfold(state, |(first, queue, raft)| async move {
        let frame = match first {
            Some(first) => first,
            None => build_frame(queue.take().await, raft.is_disk_slow()),
        };
        Some((frame, (None, queue, raft)))
    });
    let mut replies = match client.link(peers.request_with_key_id(frames)).await {
        Ok(replies) => replies.into_inner(),
        Err(status) => {
            return handle_link_rejection(peers, local_member, peer, &mut client, status).await;
        }
    };
    if replies.message().await?.is_none() {
        bail!("the peer closed the link immediately");
    }
    tracing::info!(
        peer,
        address = member.raft_address,
        "Raft link to a peer established"
    );
    queue.open();
    // The peer sends no further replies, so this waits for the stream to end.
    while let Ok(Some(_)) = replies.message().await {}
    bail!("the link to {} was closed", member.raft_address)
}

fn build_frame(items: Vec<PeerMessage>, is_disk_slow: bool) -> Frame {
    let mut messages = Messages {
        is_disk_slow,
        ..Messages::default()
    };
    for item in items {
        if item.is_snapshot_notice {
            messages.tickets.push(item.bytes)
        } else {
            messages.messages.push(item.bytes)
        }
    }
    Frame {
        kind: Some(Kind::Messages(messages)),
    }
}

async fn handle_link_rejection(
    peers: &Arc<PeerContext>,
    local_member: &LocalMember,
    peer: NodeId,
    client: &mut PeerClient<tonic::transport::Channel>,
    status: Status,
) -> Result<()> {
    let metadata_value = |key: &str| status.metadata().get(key).and_then(|it| it.to_str().ok());
    if status.code() == Code::PermissionDenied && metadata_value(REMOVED_METADATA_KEY).is_some() {
        peers.stop_with_error(status.message().to_owned());
    }
    // The peer may be an initial member that has not received the bootstrap command yet, possibly
    // because it was down.
    if let Some(store_id) = metadata_value(NO_STORE_METADATA_KEY) {
        let founding = bootstrap_config(peers, local_member);
        let initial_member = founding.as_ref().and_then(|it| it.founders.get(&peer));
        if let Some(founding) = &founding
            && initial_member.is_some_and(|it| it.store_id == store_id)
        {
            match client.found(founding.clone()).await {
                Ok(_) => bail!(
                    "the peer has just received the bootstrap command and is creating its store"
                ),
                Err(status) => bail!("{}", status.message()),
            }
        }
    }
    bail!("{}", status.message())
}

/// Returns the bootstrap command for initial members, or `None` once the membership has changed.
/// From then on, a master without a store has to join.
fn bootstrap_config(peers: &PeerContext, local_member: &LocalMember) -> Option<Founding> {
    let members = peers.members.borrow();
    let voter_count = members.voters.len() as u64;
    if members.max_assigned_id != voter_count || local_member.identity.incarnation != 1 {
        return None;
    }
    let founders = members.voters.iter();
    let founders = founders.map(|id| Some((*id, member_metadata(&members, *id)?)));
    Some(Founding {
        cluster_id: local_member.identity.cluster_id.clone(),
        founders: founders.collect::<Option<_>>()?,
    })
}

/// Returns the Raft membership that a bootstrap command describes.
pub(crate) fn initial_membership(founding: &Founding) -> tepui_replication::RaftMembership {
    let mut members =
        tepui_replication::RaftMembership::from_voters(founding.founders.keys().copied());
    for (id, member) in &founding.founders {
        members.metadata.insert(*id, encode_member_metadata(member));
    }
    members
}
