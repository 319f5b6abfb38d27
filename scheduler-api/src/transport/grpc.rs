//! The gRPC transport: calls and events share one bidirectional stream.

use super::{
    ConnectionSecurity, DEAD_LEADER_HEADER, LEADER_HEADER, MASTERS_HEADER, Subscription,
    TransportChannels, WAIT_HEADER,
};
use std::time::Duration;
use tepui_proto::{mesos::v1::scheduler, tepui::scheduler::v1::scheduler_client::SchedulerClient};
use tepui_scheduler_machine::{
    Error, MAX_PENDING_CALLS, OutgoingCall, Result, SubscribeError, SubscribeRequest, leader,
};
use tokio::sync::mpsc;
use tokio_stream::{StreamExt, wrappers::ReceiverStream};
use tonic::{
    Code, Extensions, Request, Status,
    metadata::MetadataMap,
    transport::{Channel, Endpoint},
};

/// Timeout of a connection attempt. It is short because another master may be the leader.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Metadata that associates a unary call with its subscription.
const STREAM_ID_HEADER: &str = "mesos-stream-id";
/// Maximum size of an event, the same as over HTTP.
const MAX_MESSAGE_BYTES: usize = 256 << 20;

/// Interval of HTTP/2 keepalive pings. A frozen master accepts data but never responds. Pings
/// detect that long before heartbeats are missed, so the framework is ready when the next leader is
/// elected.
const PING_INTERVAL: Duration = Duration::from_secs(2);
const PING_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) async fn open(
    subscribe_request: SubscribeRequest,
    security: ConnectionSecurity,
) -> Result<Subscription, SubscribeError> {
    let SubscribeRequest {
        master,
        dead: dead_leader,
        subscribe,
    } = subscribe_request;
    let endpoint = Endpoint::from_shared(format!("http://{master}"))
        .map_err(|error| SubscribeError::Refused(Error::InvalidMaster(error.to_string())))?;
    let channel = tepui_tls::grpc::connect(configure_endpoint(endpoint), security.tls.as_ref())
        .await
        .map_err(|error| SubscribeError::Unavailable(tepui_errors::chain(&error)))?;
    let mut client = SchedulerClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);

    let (wire_sender, wire_calls) = mpsc::channel(MAX_PENDING_CALLS);
    // Cannot fail: the channel is new and empty.
    let _ = wire_sender.try_send(subscribe);
    let mut request = Request::new(ReceiverStream::new(wire_calls));
    let metadata = request.metadata_mut();
    metadata.insert(WAIT_HEADER, leader::LEADER_WAIT.as_secs().into());
    if let Some(dead_leader) = dead_leader.and_then(|it| it.parse().ok()) {
        metadata.insert(DEAD_LEADER_HEADER, dead_leader);
    }
    if let Some(authorization) = security.authorization.and_then(|it| it.parse().ok()) {
        metadata.insert("authorization", authorization);
    }
    let mut metadata = metadata.clone();
    let response = client.connect(request).await.map_err(to_subscribe_error)?;
    let masters = response.metadata().get(MASTERS_HEADER);
    if let Some(id) = response.metadata().get(STREAM_ID_HEADER) {
        metadata.insert(STREAM_ID_HEADER, id.clone());
    }
    let (subscription, channels) = Subscription::new(masters.and_then(|it| it.to_str().ok()));
    let TransportChannels {
        events,
        calls,
        responses,
    } = channels;
    tokio::spawn(read_events(response.into_inner(), events));
    let unary_client = UnaryCallClient { client, metadata };
    tokio::spawn(write_calls(calls, wire_sender, unary_client, responses));
    Ok(subscription)
}

/// Applies the settings common to all connections to a master.
pub(crate) fn configure_endpoint(endpoint: Endpoint) -> Endpoint {
    endpoint
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(1 << 20)
        .initial_connection_window_size(4 << 20)
}

fn to_subscribe_error(status: Status) -> SubscribeError {
    if let Some(leader) = status.metadata().get(LEADER_HEADER) {
        return SubscribeError::NotLeader(leader.to_str().ok().map(str::to_owned));
    }
    match status.code() {
        Code::InvalidArgument | Code::PermissionDenied | Code::Unauthenticated => {
            SubscribeError::Refused(to_rejected_error(&status))
        }
        Code::Unimplemented => SubscribeError::Refused(Error::Rejected {
            status: 501,
            message: "this master has no gRPC scheduler API: use Transport::Http".into(),
        }),
        // The master is running and may know a leader soon.
        Code::Unavailable => SubscribeError::NotLeader(None),
        _ => SubscribeError::Unavailable(status.message().to_owned()),
    }
}

/// Converts a gRPC status to an error with the HTTP status that the v1 API would return.
fn to_rejected_error(status: &Status) -> Error {
    let code = match status.code() {
        Code::InvalidArgument => 400,
        Code::Unauthenticated => 401,
        Code::PermissionDenied => 403,
        Code::Unimplemented => 501,
        Code::Unavailable => 503,
        _ => 500,
    };
    Error::Rejected {
        status: code,
        message: status.message().to_owned(),
    }
}

async fn read_events(
    mut stream: tonic::Streaming<scheduler::Event>,
    events: mpsc::Sender<Result<scheduler::Event, Result<()>>>,
) {
    loop {
        let item = tokio::select! {
            item = stream.next() => item,
            () = events.closed() => return,
        };
        let result = match item {
            Some(Ok(event)) => {
                if events.send(Ok(event)).await.is_err() {
                    return;
                }
                continue;
            }
            Some(Err(status)) if status.code() == Code::InvalidArgument => {
                Err(to_rejected_error(&status))
            }
            Some(Err(status)) => Err(Error::Disconnected(status.message().to_owned())),
            None => Ok(()),
        };
        let _ = events.send(Err(result)).await;
        return;
    }
}

/// Sends calls as unary RPCs outside the stream, so that each gets its own response.
struct UnaryCallClient {
    client: SchedulerClient<Channel>,
    metadata: MetadataMap,
}

impl UnaryCallClient {
    async fn call(&mut self, call: scheduler::Call) -> Result<()> {
        let request = Request::from_parts(self.metadata.clone(), Extensions::default(), call);
        match self.client.call(request).await {
            Ok(_) => Ok(()),
            Err(status) => Err(to_rejected_error(&status)),
        }
    }
}

/// Sends calls to the master. A streamed call has no response: it counts as accepted once written,
/// and a rejection ends the stream. UPDATE_FRAMEWORK is sent as a unary RPC instead, because it may
/// well be rejected.
async fn write_calls(
    mut calls: mpsc::Receiver<OutgoingCall>,
    wire: mpsc::Sender<scheduler::Call>,
    mut unary_client: UnaryCallClient,
    responses: mpsc::Sender<(u64, Result<()>)>,
) {
    while let Some(OutgoingCall {
        number: call_id,
        call,
    }) = calls.recv().await
    {
        let ended = |_| Error::Disconnected("the stream ended".into());
        let result = if call.update_framework.is_some() {
            unary_client.call(*call).await
        } else {
            wire.send(*call).await.map_err(ended)
        };
        if responses.send((call_id, result)).await.is_err() {
            return;
        }
    }
}
