//! Server side of the `tepui.raft.v1.Peer` gRPC service.

use super::{
    BootstrapCommand, LocalMember, PeerContext, RAFT_QUEUE_RETRY_DELAY,
    channel::PeerConnection,
    links::{MAX_FRAME_BYTES, NO_STORE_METADATA_KEY, REMOVED_METADATA_KEY},
    member_metadata, membership, sender_key_id, snapshot_transfer,
};
use crate::shell::AbortOnDrop;
use futures_util::{Stream, StreamExt, stream};
use std::{pin::Pin, sync::Arc, time::Instant};
use tepui_protocol::peer::{
    Admission, Candidate, Ends, Founded, Founding, Frame, Greeting, Invitation, Invited, LinkReply,
    Messages, RowsFrame, RowsRequest,
    frame::Kind,
    peer_server::{Peer, PeerServer},
};
use tepui_replication::{DeliveryPermit, NodeId, RaftMembership, RaftStore};
use tokio::{
    net::TcpListener,
    sync::{Semaphore, mpsc, oneshot},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming, transport::Server};

/// Maximum number of frames per link that wait for the Raft thread, each about 512 KiB or one large
/// entry. Beyond it, the peer's stream gets backpressure.
const MAX_PENDING_FRAMES: usize = 8;

/// Serves the Raft port until shutdown. Forwarding connections are sent to `clients`.
pub(crate) async fn serve(
    peers: Arc<PeerContext>,
    listener: TcpListener,
    clients: mpsc::Sender<PeerConnection>,
) {
    let stop = peers.stop.clone();
    let connections = peers.security.accept(listener, clients, stop.clone());
    let service = PeerServer::new(PeerService(peers))
        .max_decoding_message_size(MAX_FRAME_BYTES)
        .max_encoding_message_size(MAX_FRAME_BYTES);
    let server = Server::builder()
        .initial_stream_window_size(4 << 20)
        .initial_connection_window_size(8 << 20)
        .http2_keepalive_interval(Some(std::time::Duration::from_secs(2)))
        .http2_keepalive_timeout(Some(std::time::Duration::from_secs(5)))
        .add_service(service)
        .serve_with_incoming(ReceiverStream::new(connections));
    tokio::select! {
        // Links never end on their own, so a graceful shutdown would hang. Drop them instead.
        () = stop.stopped() => {}
        server = server => {
            if let Err(error) = server {
                tracing::error!(%error, "the server on the Raft port has failed");
            }
        }
    }
}

/// Handles RPCs from other masters.
#[derive(Debug)]
struct PeerService(Arc<PeerContext>);

type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Checks the cluster, incarnation, node IDs and store ID in a peer's header. Returns the peer's
/// node ID, or the reason for rejecting it.
pub(crate) fn validate_peer(peers: &PeerContext, header: &Ends) -> Result<NodeId, Status> {
    let Some(LocalMember { identity, .. }) = peers.local_member.get() else {
        let mut status = Status::failed_precondition("this master is not a cluster member yet");
        if let Ok(store_id) = peers.local_info().store_id.parse() {
            status
                .metadata_mut()
                .insert(NO_STORE_METADATA_KEY, store_id);
        }
        return Err(status);
    };
    let local_info = peers.local_info();
    let remote_info = header.member.clone().unwrap_or_default();
    if header.cluster_id != identity.cluster_id {
        return Err(Status::failed_precondition(format!(
            "master {} belongs to cluster {}, but master {} to cluster {}: masters of different \
             clusters cannot communicate; one of them has a wrong --peers or --join, or the \
             --work_dir of another cluster",
            remote_info.raft_address,
            header.cluster_id,
            local_info.raft_address,
            identity.cluster_id
        )));
    }
    if header.incarnation != identity.incarnation {
        return Err(Status::failed_precondition(format!(
            "master {} has cluster incarnation {}, but master {} has incarnation {}: the cluster \
             has been restored or recovered; move the older master's --work_dir away and start it \
             with its --peers, or else with --join",
            remote_info.raft_address,
            header.incarnation,
            local_info.raft_address,
            identity.incarnation
        )));
    }
    if header.to != identity.node_id {
        return Err(Status::failed_precondition(format!(
            "expected member {} at {}, but found member {}",
            header.to, local_info.raft_address, identity.node_id
        )));
    }
    let members = peers.members.borrow();
    let stored = member_metadata(&members, header.from);
    // An unknown member is accepted: it may have been admitted by an entry that is not applied here
    // yet.
    if is_removed(&members, header.from) {
        let mut status = Status::permission_denied(format!(
            "master {} (member {}) was removed from the cluster; to rejoin, move its --work_dir \
             away and start it with its --peers, or else with --join={}",
            remote_info.raft_address, header.from, local_info.raft_address
        ));
        status.metadata_mut().insert(
            REMOVED_METADATA_KEY,
            tonic::metadata::MetadataValue::from_static("1"),
        );
        return Err(status);
    }
    if let Some(stored) = stored
        && stored.store_id != remote_info.store_id
    {
        return Err(Status::failed_precondition(format!(
            "member {} was admitted with store {}, but connected with store {}: the store of a \
             member cannot be replaced",
            header.from, stored.store_id, remote_info.store_id
        )));
    }
    Ok(header.from)
}

/// Returns whether `id` is a former member. An ID above the highest assigned one is not: it may
/// have been admitted by an entry that is not applied here yet.
fn is_removed(members: &RaftMembership, id: NodeId) -> bool {
    id <= members.max_assigned_id && !members.ids().contains(&id)
}

/// An open link from a peer. Dropping the peer's last link reports the disconnect to Raft.
struct InboundLink {
    peers: Arc<PeerContext>,
    from: NodeId,
    frame_permits: Arc<Semaphore>,
}

impl InboundLink {
    fn new(peers: Arc<PeerContext>, from: NodeId) -> InboundLink {
        *peers.inbound_links.lock().entry(from).or_default() += 1;
        InboundLink {
            peers,
            from,
            frame_permits: Arc::new(Semaphore::new(MAX_PENDING_FRAMES)),
        }
    }
}

impl Drop for InboundLink {
    fn drop(&mut self) {
        let mut inbound_links = self.peers.inbound_links.lock();
        let was_last_link = inbound_links.get_mut(&self.from).is_none_or(|count| {
            *count -= 1;
            *count == 0
        });
        if was_last_link {
            inbound_links.remove(&self.from);
            drop(inbound_links);
            if let Some(local_member) = self.peers.local_member.get() {
                // If the Raft queue is full, the report is lost and an election waits for the
                // normal timeout.
                let _ = local_member.handle.report_disconnected(self.from);
            }
        }
    }
}

#[tonic::async_trait]
impl Peer for PeerService {
    type LinkStream = ResponseStream<LinkReply>;
    type RowsStream = ResponseStream<RowsFrame>;

    async fn greet(&self, _: Request<Greeting>) -> Result<Response<Greeting>, Status> {
        // While it opens an existing store, this master must not appear to have none, or the others
        // would bootstrap a new cluster.
        if self.0.local_member.get().is_none() && RaftStore::exists(&self.0.store_dir) {
            return Err(Status::unavailable(
                "this master is still opening its store",
            ));
        }
        Ok(Response::new(self.0.greeting()))
    }

    async fn found(&self, request: Request<Founding>) -> Result<Response<Founded>, Status> {
        let founding = request.into_inner();
        if let Some(local_member) = self.0.local_member.get()
            && local_member.identity.cluster_id == founding.cluster_id
        {
            return Ok(Response::new(Founded {}));
        }
        self.submit_bootstrap_command(BootstrapCommand::Bootstrap(founding))
            .await?;
        Ok(Response::new(Founded {}))
    }

    async fn invite(&self, request: Request<Invitation>) -> Result<Response<Invited>, Status> {
        let address = request.into_inner().raft_address;
        self.submit_bootstrap_command(BootstrapCommand::JoinVia(address))
            .await?;
        Ok(Response::new(Invited {}))
    }

    async fn join(&self, request: Request<Candidate>) -> Result<Response<Admission>, Status> {
        if self.0.keys.current.is_some() && sender_key_id(&request).is_none() {
            return Err(Status::failed_precondition(
                "the cluster's state is encrypted; start the new master with --encryption_key_file",
            ));
        }
        let candidate = request.into_inner().member;
        let candidate =
            candidate.ok_or_else(|| Status::invalid_argument("member: missing required field"))?;
        let admission = membership::admit_learner(&self.0, candidate).await;
        Ok(Response::new(admission.map_err(Status::unavailable)?))
    }

    async fn link(
        &self,
        request: Request<Streaming<Frame>>,
    ) -> Result<Response<Self::LinkStream>, Status> {
        let peers = &self.0;
        let key_id = sender_key_id(&request);
        let mut frames = request.into_inner();
        let first = tokio::time::timeout(super::PEER_REQUEST_TIMEOUT, frames.message()).await;
        let Ok(Ok(Some(Frame {
            kind: Some(Kind::Ends(ends)),
        }))) = first
        else {
            return Err(Status::invalid_argument(
                "the first frame of a link must be `ends`",
            ));
        };
        let from = validate_peer(peers, &ends)?;
        if let Some(member) = ends.member {
            let is_linked = peers.inbound_links.lock().contains_key(&from);
            let mut advertised = peers.advertised_members.lock();
            let known_address = advertised.get(&from).map(|it| it.raft_address.clone());
            // A member whose address changed is accepted on a retry, once its old link is seen to
            // have closed.
            if let Some(known_address) =
                known_address.filter(|it| is_linked && *it != member.raft_address)
            {
                return Err(Status::already_exists(format!(
                    "member {from} is already connected from {known_address} and now also \
                     connects from {}: two masters use the same store; stop one of them, move its \
                     --work_dir away and start it with its --peers, or else with --join={}",
                    member.raft_address,
                    peers.local_info().raft_address
                )));
            }
            advertised.insert(from, member);
        }
        if key_id.is_some() && peers.keys.current.is_none() {
            tracing::warn!(
                "master {from} encrypts its state, but this one stores secrets in plain text: set \
                 --encryption_key_file on all masters"
            );
        }
        peers.advertised_key_ids.lock().insert(from, key_id);
        peers.queue(from).notify_peer_connected();
        let link = InboundLink::new(peers.clone(), from);
        let reader = tokio::spawn(async move {
            while let Some(Ok(frame)) = frames.next().await {
                if let Some(Kind::Messages(messages)) = frame.kind {
                    link.peers
                        .slow_disks
                        .lock()
                        .insert(from, messages.is_disk_slow);
                    deliver_to_raft(&link, messages).await;
                }
            }
        });
        let opened = stream::once(async { Ok(LinkReply {}) });
        let mut members = peers.members.subscribe();
        let closed = stream::once(async move {
            let mut reader = AbortOnDrop(reader);
            tokio::select! {
                // A panic in the reader has already been logged.
                _ = &mut reader.0 => {}
                // Close the link of a removed member. It reconnects, and the rejection tells it
                // why.
                Ok(_) = members.wait_for(|it| is_removed(it, from)) => {}
            }
            Err(Status::unavailable("the link was closed"))
        });
        Ok(Response::new(Box::pin(opened.chain(closed))))
    }

    async fn rows(
        &self,
        request: Request<RowsRequest>,
    ) -> Result<Response<Self::RowsStream>, Status> {
        let RowsRequest {
            ends,
            min_index,
            ends_stream,
            declined,
        } = request.into_inner();
        let ends = ends.ok_or_else(|| Status::invalid_argument("ends: missing required field"))?;
        let from = validate_peer(&self.0, &ends)?;
        let Some(local_member) = self.0.local_member.get() else {
            return Err(Status::failed_precondition(
                "this master is not a cluster member yet",
            ));
        };
        self.0.pending_snapshots.lock().remove(&from);
        if declined {
            self.0.report_snapshot_status(from, false).await;
            return Ok(Response::new(Box::pin(stream::empty())));
        }
        let chunks = snapshot_transfer::read_snapshot_chunks(&local_member.handle, min_index)
            .map_err(Status::unavailable)?;
        let outcome_guard = snapshot_transfer::report_outcome_to_raft(self.0.clone(), from);
        let frames = snapshot_transfer::encode_frames(chunks, Some(outcome_guard), ends_stream);
        Ok(Response::new(Box::pin(frames)))
    }
}

impl PeerService {
    async fn submit_bootstrap_command(&self, command: BootstrapCommand) -> Result<(), Status> {
        let local_info = self.0.local_info();
        let has_store = || {
            Status::failed_precondition(format!(
                "master {} already has a store{}",
                local_info.raft_address,
                match self.0.local_member.get() {
                    Some(it) => format!(", which belongs to cluster {}", it.identity.cluster_id),
                    None => String::new(),
                }
            ))
        };
        if self.0.local_member.get().is_some() {
            return Err(has_store());
        }
        let (reply, response) = oneshot::channel();
        self.0
            .bootstrap_requests
            .send((command, reply))
            .await
            .map_err(|_| has_store())?;
        match response.await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(message)) => Err(Status::failed_precondition(message)),
            Err(_) => Err(has_store()),
        }
    }
}

/// Passes the messages of a frame to the Raft thread. Waits while its queue is full, which applies
/// backpressure to the peer's stream.
async fn deliver_to_raft(link: &InboundLink, messages: Messages) {
    let peers = &link.peers;
    let Some(local_member) = peers.local_member.get() else {
        return;
    };
    if !messages.messages.is_empty() {
        // The semaphore is never closed.
        let Ok(permit) = link.frame_permits.clone().acquire_owned().await else {
            return;
        };
        let permit: DeliveryPermit = Box::new(permit);
        let mut pending = Some((messages.messages, permit));
        while let Some((messages, permit)) = pending.take() {
            if let Err(Some(undelivered)) = local_member.handle.deliver(messages, permit) {
                pending = Some(undelivered);
                tokio::time::sleep(RAFT_QUEUE_RETRY_DELAY).await;
            }
        }
    }
    for notice in messages.tickets {
        // Fetch in a separate task, so that heartbeats keep flowing during the transfer.
        tokio::spawn(snapshot_transfer::handle_snapshot_notice(
            peers.clone(),
            link.from,
            notice,
        ));
    }
}

/// Records when a snapshot notice was sent to a peer, so that it can time out.
pub(crate) fn record_snapshot_notice_sent(peers: &PeerContext, to: NodeId) {
    peers.pending_snapshots.lock().insert(to, Instant::now());
}
