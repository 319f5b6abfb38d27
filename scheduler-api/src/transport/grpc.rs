//! gRPC: calls and events share one bidirectional stream.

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

/// How long a master's machine may take to accept a connection; another master may lead.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Names the subscription that a call beside its stream belongs to.
const STREAM_ID_HEADER: &str = "mesos-stream-id";
/// The largest event taken, as over HTTP.
const MAX_MESSAGE_BYTES: usize = 256 << 20;

/// A master that is frozen takes bytes and answers nothing: pings find out, long before
/// heartbeats are missed, so that the framework is there when the next one leads.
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
    // The channel is new and has room.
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

/// Settings of every connection to a master.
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
        // It answers, and may know of a leader soon.
        Code::Unavailable => SubscribeError::NotLeader(None),
        _ => SubscribeError::Unavailable(status.message().to_owned()),
    }
}

/// The HTTP status that the same refusal has on the v1 API.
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

/// Sends calls beside the stream: each has an answer of its own.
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

/// A call on the stream has no answer of its own: it is taken when it is written, and a
/// refusal ends the stream. Changes of the framework go beside it, since masters may well refuse one.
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
        let result = match call.update_framework.is_some() {
            true => unary_client.call(*call).await,
            false => wire.send(*call).await.map_err(ended),
        };
        if responses.send((call_id, result)).await.is_err() {
            return;
        }
    }
}
