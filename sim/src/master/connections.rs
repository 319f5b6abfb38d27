//! Client connections of a master: converts frames to inputs and outgoing messages to frames.
//!
//! Replaces the master's listeners: a follower rejects requests with a leader hint, a slow reader's
//! stream is closed, and all connections are closed when leadership ends.

use super::{MasterHost, MasterProcess};
use crate::{
    core::SimContext,
    network::{ConnEnd, ConnId, OpenRequest, SimFrame},
    state_workload::PRINCIPAL,
    trace::note,
};
use bytes::Bytes;
use prost::Message as _;
use std::collections::{BTreeMap, BTreeSet};
use tepui_master_machine::{
    flow_control::fair_queue::ConnectionClass,
    input::{
        AcceptBatch, ConnectionId, MasterInput, OperatorInput, RequestId, SchedulerCall,
        SchedulerTransport, StateInput, StreamRef, SubscribeInput,
    },
    model::{call::Call, id::Principal, wire},
    output::{Destination, MessageBody, OutboxMessage},
};
use tepui_protocol::link;
use tepui_replication_node::RaftRole;

/// A scheduler's subscription.
#[derive(Debug)]
struct SchedulerStream {
    /// The `Mesos-Stream-Id`, held until the first event confirms the subscription.
    unsent_stream_id: Option<String>,
    /// Whether the state machine was told that the reader is behind.
    is_behind: bool,
    /// Whether the state machine is waiting for the reader to drain the stream.
    awaits_catch_up: bool,
}

/// The open client connections.
#[derive(Debug, Default)]
pub(super) struct ClientConnections {
    streams: BTreeMap<ConnectionId, SchedulerStream>,
    requests: BTreeMap<RequestId, ConnId>,
    watches: BTreeSet<ConnectionId>,
}

impl ClientConnections {
    /// Returns the open subscription with this `Mesos-Stream-Id`.
    fn find_stream(&self, stream_id: &str) -> Option<ConnectionId> {
        let id = stream_id.strip_prefix(STREAM_ID_PREFIX)?.parse().ok()?;
        let id = ConnectionId(id);
        self.streams.contains_key(&id).then_some(id)
    }
}

/// Precedes the connection number in a `Mesos-Stream-Id`.
const STREAM_ID_PREFIX: &str = "stream-";

/// A reader is behind once its backlog reaches the queue limit divided by this.
const BACKPRESSURE_DIVISOR: usize = 8;

/// The principal that the operator authenticates as.
pub(crate) const OPERATOR_PRINCIPAL: &str = "operator";

impl MasterProcess {
    pub(super) fn leader_hint(&self, core: &SimContext) -> Option<usize> {
        match self.raft.node().role() {
            RaftRole::Follower { leader, .. } => core.nodes.get(&leader?).copied(),
            RaftRole::Candidate { .. } | RaftRole::Leader { .. } => None,
        }
    }

    pub(super) fn handle_frame(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        conn: ConnId,
        frame: SimFrame,
    ) {
        core.net.mark_read(conn, ConnEnd::Server);
        let connection = ConnectionId(conn.0);
        match frame {
            SimFrame::Open(OpenRequest::AgentLink) => self.handle_link_opened(master, core, conn),
            SimFrame::Open(request_head) => {
                if self.thread.leader_term.is_none() {
                    let leader = self.leader_hint(core);
                    core.send(conn, ConnEnd::Client, SimFrame::NotLeader(leader));
                    core.send(conn, ConnEnd::Client, SimFrame::Closed);
                    return;
                }
                self.handle_open(master, core, conn, request_head);
            }
            SimFrame::FromAgent(bytes) => {
                if self.ensure_open(core, conn) {
                    self.handle_agent_frame(master, core, conn, bytes);
                }
            }
            SimFrame::Call(bytes) => {
                if !self.ensure_open(core, conn) {
                    return;
                }
                let stream = StreamRef::Connection(connection);
                if let Some(input) = scheduler_call(core, bytes, stream, None) {
                    self.enqueue_input(master, core, connection, input);
                }
            }
            SimFrame::Closed => {
                if self.links.is_open(conn) {
                    self.handle_link_closed(master, core, conn);
                } else if self.connections.streams.remove(&connection).is_some() {
                    let input = MasterInput::SchedulerDisconnected { connection };
                    self.enqueue_final_input(master, core, connection, input);
                } else if self.connections.watches.remove(&connection) {
                    let input = MasterInput::StateWatchClosed { connection };
                    self.enqueue_final_input(master, core, connection, input);
                }
                // A request takes effect even if its client has disconnected.
            }
            SimFrame::Ping => {
                if self.ensure_open(core, conn) {
                    core.send(conn, ConnEnd::Client, SimFrame::Pong);
                }
            }
            SimFrame::Accepted(_)
            | SimFrame::Pong
            | SimFrame::NotLeader(_)
            | SimFrame::ToAgent(_)
            | SimFrame::Event(_)
            | SimFrame::StateResponse(_)
            | SimFrame::WatchEvent(_)
            | SimFrame::Response(..) => {}
        }
    }

    /// Returns whether this process knows the connection, and closes it if not.
    fn ensure_open(&self, core: &mut SimContext, conn: ConnId) -> bool {
        let id = ConnectionId(conn.0);
        let known = self.links.is_open(conn)
            || self.connections.streams.contains_key(&id)
            || self.connections.watches.contains(&id);
        if !known {
            core.send(conn, ConnEnd::Client, SimFrame::Closed);
        }
        known
    }

    fn handle_open(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        conn: ConnId,
        request_head: OpenRequest,
    ) {
        let connection = ConnectionId(conn.0);
        match request_head {
            OpenRequest::AgentLink => {}
            OpenRequest::Subscribe {
                call,
                streams_calls,
            } => {
                let Some((_, Call::Subscribe(subscribe))) = decode_call(core, call) else {
                    core.report_violation("wire", "cannot decode a SUBSCRIBE call".to_owned());
                    return;
                };
                let stream_id = format!("{STREAM_ID_PREFIX}{}", conn.0);
                let unsent_stream_id = Some(stream_id.clone());
                let stream = SchedulerStream {
                    unsent_stream_id,
                    is_behind: false,
                    awaits_catch_up: false,
                };
                self.connections.streams.insert(connection, stream);
                self.thread
                    .queue
                    .connect(connection, ConnectionClass::Client, ());
                let input = MasterInput::Subscribe(SubscribeInput {
                    connection,
                    stream_id: stream_id.into(),
                    transport: if streams_calls {
                        SchedulerTransport::Grpc
                    } else {
                        SchedulerTransport::V1Protobuf
                    },
                    principal: subscribe.framework_info.principal.clone(),
                    subscribe,
                });
                self.enqueue_input(master, core, connection, input);
            }
            OpenRequest::Call { call, stream_id } => {
                let request = RequestId(conn.0);
                self.connections.requests.insert(request, conn);
                let stream = StreamRef::Header(Some(stream_id.as_str().into()));
                if let Some(input) = scheduler_call(core, call, stream, Some(request)) {
                    match self.connections.find_stream(&stream_id) {
                        // Queue the call behind the subscription's earlier inputs.
                        Some(stream) => self.enqueue_input(master, core, stream, input),
                        None => self.enqueue_request(master, core, connection, input),
                    }
                }
            }
            OpenRequest::State { principal, request } => {
                let reply = RequestId(conn.0);
                self.connections.requests.insert(reply, conn);
                let input = MasterInput::State(StateInput {
                    reply,
                    principal: Some(Principal::from(principal)),
                    request: *request,
                });
                self.enqueue_request(master, core, connection, input);
            }
            OpenRequest::Watch => {
                self.connections.watches.insert(connection);
                self.thread
                    .queue
                    .connect(connection, ConnectionClass::Client, ());
                let input = MasterInput::StateWatch {
                    connection,
                    principal: Some(Principal::from(PRINCIPAL)),
                    prefix: "".into(),
                };
                self.enqueue_input(master, core, connection, input);
            }
            OpenRequest::OperatorRequest(number) => {
                let reply = RequestId(conn.0);
                if let Some(request) = core.checkers.operator_requests.request(number) {
                    self.connections.requests.insert(reply, conn);
                    let input = MasterInput::Operator(OperatorInput {
                        reply,
                        principal: Some(Principal::from(OPERATOR_PRINCIPAL)),
                        is_internal: false,
                        request,
                    });
                    self.enqueue_request(master, core, connection, input);
                }
            }
        }
    }

    pub(super) fn deliver(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        messages: Vec<OutboxMessage>,
    ) {
        for OutboxMessage { to, message, .. } in messages {
            match to {
                Destination::Reply(request) => {
                    let Some(conn) = self.connections.requests.remove(&request) else {
                        continue;
                    };
                    let frame = match message {
                        MessageBody::Response { status, message } => {
                            SimFrame::Response(status.http_code(), message)
                        }
                        MessageBody::State(response) => SimFrame::StateResponse(response),
                        MessageBody::Explanation(_) => SimFrame::Response(200, String::new()),
                        _ => continue,
                    };
                    core.send(conn, ConnEnd::Client, frame);
                    core.send(conn, ConnEnd::Client, SimFrame::Closed);
                }
                Destination::Watch(id) => {
                    let conn = ConnId(id.0);
                    match message {
                        MessageBody::StateEvent(event)
                            if self.connections.watches.contains(&id) =>
                        {
                            core.send(conn, ConnEnd::Client, SimFrame::WatchEvent(Box::new(event)));
                        }
                        MessageBody::StateEvent(_) => {}
                        _ => {
                            self.connections.watches.remove(&id);
                            self.thread.queue.close(id);
                            core.send(conn, ConnEnd::Client, SimFrame::Closed);
                        }
                    }
                }
                Destination::Scheduler(id) => self.send_to_scheduler(master, core, id, message),
                Destination::Agent(id) => self.send_to_agent(master, core, id, message),
            }
        }
    }

    pub(super) fn send_to_agent(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        id: ConnectionId,
        message: MessageBody,
    ) {
        let Some(conn) = self.links.conn_of(id) else {
            return;
        };
        let MessageBody::ToAgent(message) = message else {
            self.close_link(master, core, conn);
            return;
        };
        if core.net.unread(conn, ConnEnd::Client) >= core.shape.limits.stream_queue {
            note!(
                core,
                master.host_id(),
                "disconnects the agent on {conn:?}: slow reader"
            );
            let input = MasterInput::AgentDisconnected { connection: id };
            self.disconnect_slow_reader(master, core, id, input);
            self.close_link(master, core, conn);
            return;
        }
        self.monitor.on_sent(id, &message);
        let is_registration_reply = matches!(
            message.kind,
            Some(
                link::master_message::Kind::Registered(_) | link::master_message::Kind::Refused(_)
            )
        );
        core.send(
            conn,
            ConnEnd::Client,
            SimFrame::ToAgent(message.encode_to_vec().into()),
        );
        if is_registration_reply {
            self.release_invitation_slot(master, core, conn);
        }
    }

    fn send_to_scheduler(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        id: ConnectionId,
        message: MessageBody,
    ) {
        let Some(stream) = self.connections.streams.get_mut(&id) else {
            return;
        };
        let conn = ConnId(id.0);
        if let Some(stream_id) = stream.unsent_stream_id.take() {
            core.send(conn, ConnEnd::Client, SimFrame::Accepted(stream_id));
        }
        if matches!(message, MessageBody::CatchUpMarker) {
            stream.awaits_catch_up = true;
            return;
        }
        let MessageBody::Event { event, format } = message else {
            self.connections.streams.remove(&id);
            self.thread.queue.close(id);
            core.send(conn, ConnEnd::Client, SimFrame::Closed);
            return;
        };
        let unread = core.net.unread(conn, ConnEnd::Client);
        if unread >= core.shape.limits.stream_queue {
            note!(core, master.host_id(), "closes {id:?}: slow reader");
            self.connections.streams.remove(&id);
            core.send(conn, ConnEnd::Client, SimFrame::Closed);
            let input = MasterInput::SchedulerDisconnected { connection: id };
            self.disconnect_slow_reader(master, core, id, input);
            return;
        }
        let behind =
            !stream.is_behind && unread >= core.shape.limits.stream_queue / BACKPRESSURE_DIVISOR;
        stream.is_behind |= behind;
        let frame = SimFrame::Event(event.to_wire(format).encode_to_vec().into());
        core.send(conn, ConnEnd::Client, frame);
        if behind {
            note!(
                core,
                master.host_id(),
                "{id:?} is behind on its event stream"
            );
            let input = MasterInput::SchedulerBackpressure {
                connection: id,
                is_behind: true,
            };
            self.enqueue_input(master, core, id, input);
        }
    }

    /// Notifies the state machine of readers that have caught up.
    pub(super) fn notify_caught_up_readers(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
    ) {
        let low_watermark = core.shape.limits.stream_queue / BACKPRESSURE_DIVISOR / 4;
        let mut caught_up = Vec::new();
        let mut drained = Vec::new();
        for (id, stream) in &mut self.connections.streams {
            let unread = core.net.unread(ConnId(id.0), ConnEnd::Client);
            if stream.is_behind && unread <= low_watermark {
                stream.is_behind = false;
                caught_up.push(*id);
            }
            if stream.awaits_catch_up && unread == 0 {
                stream.awaits_catch_up = false;
                drained.push(*id);
            }
        }
        for connection in drained {
            let input = MasterInput::SchedulerCaughtUp { connection };
            self.enqueue_input(master, core, connection, input);
        }
        for connection in caught_up {
            let input = MasterInput::SchedulerBackpressure {
                connection,
                is_behind: false,
            };
            self.enqueue_input(master, core, connection, input);
        }
    }

    /// Closes every stream and fails every request when leadership ends.
    pub(super) fn close_all(&mut self, core: &mut SimContext) {
        for (id, _) in std::mem::take(&mut self.connections.streams) {
            core.send(ConnId(id.0), ConnEnd::Client, SimFrame::Closed);
        }
        for (_, conn) in std::mem::take(&mut self.connections.requests) {
            core.send(conn, ConnEnd::Client, SimFrame::Closed);
        }
        self.close_watches(core);
    }

    /// Closes all watches, so that their clients reopen them.
    pub(super) fn close_watches(&mut self, core: &mut SimContext) {
        for id in std::mem::take(&mut self.connections.watches) {
            core.send(ConnId(id.0), ConnEnd::Client, SimFrame::Closed);
        }
    }

    /// Disconnects a slow reader and notifies the state machine without waiting for the connection
    /// to close.
    fn disconnect_slow_reader(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        id: ConnectionId,
        input: MasterInput,
    ) {
        if let Some(leader_term) = &mut self.thread.leader_term {
            leader_term.forget_connection(id);
        }
        self.enqueue_final_input(master, core, id, input);
    }

    /// Fails the request of an input that will not be processed, and closes its connection.
    pub(super) fn reject_input(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        source: ConnectionId,
        input: &MasterInput,
    ) {
        if let Some(conn) = self.links.conn_of(source) {
            return self.close_link(master, core, conn);
        }
        self.thread.queue.close(source);
        let is_open = self.connections.streams.remove(&source).is_some()
            | self.connections.watches.remove(&source);
        if is_open {
            core.send(ConnId(source.0), ConnEnd::Client, SimFrame::Closed);
        }
        let request = match input {
            MasterInput::SchedulerCall(it) => it.reply,
            MasterInput::Operator(it) => Some(it.reply),
            MasterInput::State(it) => Some(it.reply),
            _ => None,
        };
        if let Some(conn) = request.and_then(|it| self.connections.requests.remove(&it)) {
            core.send(conn, ConnEnd::Client, SimFrame::Closed);
        }
    }
}

/// Decodes and validates a call as the production listeners do.
fn decode_call(
    core: &mut SimContext,
    bytes: Bytes,
) -> Option<(Option<tepui_model::FrameworkId>, Call)> {
    let decoded = wire::scheduler::Call::decode(bytes.clone());
    let parsed = decoded
        .map_err(|it| it.to_string())
        .and_then(|it| Call::from_wire(it, Some(bytes)).map_err(|it| it.to_string()));
    match parsed {
        Ok(it) => Some(it),
        Err(error) => {
            core.report_violation("wire", format!("invalid call: {error}"));
            None
        }
    }
}

fn scheduler_call(
    core: &mut SimContext,
    bytes: Bytes,
    stream: StreamRef,
    reply: Option<RequestId>,
) -> Option<MasterInput> {
    let (framework_id, call) = decode_call(core, bytes)?;
    Some(MasterInput::SchedulerCall(SchedulerCall {
        reply,
        framework_id: framework_id?,
        stream,
        principal: None,
        call,
        batch: AcceptBatch::default(),
    }))
}
