//! `tepui.scheduler.v1.Scheduler`: the scheduler API (`/api/v1/scheduler`) over gRPC.
//!
//! The service is implemented without generated code because it needs a custom codec. A call is
//! checked for required fields like any protobuf body, and its raw bytes are kept, so that fields
//! unknown to this version still reach the agent.

use crate::{
    api::{
        audit_names,
        context::{AppContext, MASTERS_HEADER},
        grpc::{
            EventStream, MAX_MESSAGE_BYTES, authenticate, require_leader, stream_close_status,
            to_grpc_status,
        },
        scheduler_http::{self, SchedulerSubscription},
    },
    shell::AbortOnDrop,
};
use bytes::{Buf, Bytes};
use futures_util::StreamExt;
use std::{
    convert::Infallible,
    future::Future,
    marker::PhantomData,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};
use tepui_master_machine::{
    input::{AcceptBatch, MasterInput, SchedulerCall, SchedulerTransport, StreamRef},
    model::{FrameworkId, Principal, call::Call, wire},
    output::MessageBody,
};
use tepui_service::{
    auth::Realm,
    http::body,
    proto,
    proto::tepui::scheduler::v1::CallResponse,
    security::{access::ClientIdentity, audit::record},
};
use tokio::sync::oneshot;
use tonic::{
    Request, Response, Status, Streaming,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    server::{Grpc, NamedService, StreamingService, UnaryService},
};

/// Metadata key that carries the subscription's stream ID.
const STREAM_ID_METADATA: &str = "mesos-stream-id";

/// An undecoded call. Decoding is deferred so that large calls can be decoded on a blocking thread.
#[derive(Debug)]
pub(crate) struct RawCall(Bytes);

impl RawCall {
    /// Decodes the call and runs the same stateless validation as the HTTP handler.
    async fn parse(self) -> Result<(Option<FrameworkId>, Call), Status> {
        let decode = |raw: Bytes| {
            let message = proto::wire::decode(raw.clone())
                .map_err(|error| Status::invalid_argument(error.to_string()))?;
            scheduler_http::validate_call(message, Some(raw)).map_err(to_grpc_status)
        };
        let decode_error = || Status::invalid_argument("failed to decode the call");
        body::run_decoder(self.0, decode)
            .await
            .ok_or_else(decode_error)?
    }
}

/// A codec that passes incoming calls through undecoded and encodes responses of type `M`.
#[derive(Debug)]
struct CallCodec<M>(PhantomData<fn() -> M>);

impl<M: prost::Message + 'static> Codec for CallCodec<M> {
    type Encode = M;
    type Decode = RawCall;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self(PhantomData)
    }

    fn decoder(&mut self) -> Self {
        Self(PhantomData)
    }
}

impl<M: prost::Message + 'static> Encoder for CallCodec<M> {
    type Item = M;
    type Error = Status;

    fn encode(&mut self, item: M, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        item.encode(buffer)
            .map_err(|error| Status::internal(error.to_string()))
    }
}

impl<M: prost::Message + 'static> Decoder for CallCodec<M> {
    type Item = RawCall;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<RawCall>, Status> {
        Ok(Some(RawCall(buffer.copy_to_bytes(buffer.remaining()))))
    }
}

/// The gRPC scheduler service.
#[derive(Debug, Clone)]
pub(crate) struct SchedulerService(Arc<AppContext>);

impl SchedulerService {
    pub(crate) fn new(app: Arc<AppContext>) -> SchedulerService {
        SchedulerService(app)
    }

    async fn handle_connect(
        self,
        request: Request<Streaming<RawCall>>,
    ) -> Result<Response<SchedulerEventStream>, Status> {
        let SchedulerService(app) = self;
        let client = authenticate(&app, Realm::Frameworks, &request)?;
        let principal = client.principal.clone();
        require_leader(&app, &request).await?;
        let mut calls = request.into_inner();
        let missing_subscribe =
            || Status::invalid_argument("expecting SUBSCRIBE as the first call");
        let first = calls.next().await.ok_or_else(missing_subscribe)??;
        let (_, Call::Subscribe(subscribe)) = first.parse().await? else {
            return Err(missing_subscribe());
        };
        subscribe
            .check_principal(principal.as_ref())
            .map_err(|invalid| Status::invalid_argument(invalid.message))?;
        let (subscription, messages) =
            scheduler_http::open_subscription(&app, subscribe, &client, SchedulerTransport::Grpc)
                .await
                .map_err(to_grpc_status)?;
        let stream_id = subscription.stream_id.clone();
        let session = subscription.session.clone();
        // If the handler rejects a later call, the error is sent on the event stream and ends it.
        let (rejection_sender, rejection) = oneshot::channel::<Status>();
        let reader_client = client.clone();
        let reader_app = app.clone();
        let reader = tokio::spawn(async move {
            match forward_calls(&reader_app, calls, &subscription, &reader_client).await {
                // The send fails only if the event stream has already ended.
                Some(status) => drop(rejection_sender.send(status)),
                // The client has half-closed the stream, but still receives events.
                None => std::future::pending().await,
            }
            drop(subscription);
        });
        let events = futures_util::stream::unfold(
            Some((
                messages,
                rejection,
                AbortOnDrop(reader),
                Some((client, session)),
            )),
            |state| async move {
                let (mut messages, mut rejection, reader, unaudited) = state?;
                let message = tokio::select! {
                    biased;
                    message = messages.recv() => message,
                    status = &mut rejection => {
                        let call_stream_ended = || Status::cancelled("the call stream ended");
                        return Some((Err(status.unwrap_or_else(|_| call_stream_ended())), None));
                    }
                };
                if let (Some((client, session)), Some(first)) = (unaudited, &message) {
                    scheduler_http::record_subscribe_outcome(&client, &session, first);
                }
                match message {
                    Some(MessageBody::Event { event, format }) => {
                        let next = (messages, rejection, reader, None);
                        Some((Ok(event.to_wire(format)), Some(next)))
                    }
                    Some(MessageBody::Close { status, reason }) => {
                        stream_close_status(status, &reason).map(|status| (Err(status), None))
                    }
                    // The I/O shell closed the stream: a call was rejected, the client reads too
                    // slowly, or this master lost leadership.
                    _ => {
                        let resubscribe = || {
                            Status::unavailable(
                                "the master closed the subscription: subscribe again",
                            )
                        };
                        let status = rejection.try_recv().unwrap_or_else(|_| resubscribe());
                        Some((Err(status), None))
                    }
                }
            },
        );
        let mut response: Response<SchedulerEventStream> = Response::new(Box::pin(events));
        if let Ok(stream_id) = stream_id.parse() {
            response
                .metadata_mut()
                .insert(STREAM_ID_METADATA, stream_id);
        }
        if let Some(masters) = app
            .masters_header()
            .and_then(|it| it.to_str().ok()?.parse().ok())
        {
            response.metadata_mut().insert(MASTERS_HEADER, masters);
        }
        Ok(response)
    }

    async fn handle_call(
        self,
        request: Request<RawCall>,
    ) -> Result<Response<CallResponse>, Status> {
        let SchedulerService(app) = self;
        let client = authenticate(&app, Realm::Frameworks, &request)?;
        require_leader(&app, &request).await?;
        let stream_id = request.metadata().get(STREAM_ID_METADATA);
        let stream_id = stream_id.and_then(|it| it.to_str().ok()).map(Arc::from);
        let stream = StreamRef::Header(stream_id);
        let call = parse_call(request.into_inner(), stream, client.principal.clone()).await?;
        app.submit_call(&client, call)
            .await
            .map_err(to_grpc_status)?;
        Ok(Response::new(CallResponse {}))
    }
}

/// Decodes a call other than the initial SUBSCRIBE and runs the stateless validation.
async fn parse_call(
    call: RawCall,
    stream: StreamRef,
    principal: Option<Principal>,
) -> Result<SchedulerCall, Status> {
    let (framework_id, call) = call.parse().await?;
    match &call {
        Call::Subscribe(_) => {
            return Err(Status::invalid_argument(
                "SUBSCRIBE must be the first call on a new stream: use Connect",
            ));
        }
        Call::UpdateFramework(update) => update
            .check_principal(principal.as_ref())
            .map_err(|invalid| Status::invalid_argument(invalid.message))?,
        _ => {}
    }
    let framework_id = framework_id
        .ok_or_else(|| Status::invalid_argument("Expecting 'framework_id' to be present"))?;
    Ok(SchedulerCall {
        reply: None,
        framework_id,
        stream,
        principal,
        call,
        batch: AcceptBatch::default(),
    })
}

/// Forwards a subscription's calls to the state machine. Returns the error for the first rejected
/// call, or `None` when the client closes its side of the stream.
async fn forward_calls(
    app: &AppContext,
    mut calls: Streaming<RawCall>,
    subscription: &SchedulerSubscription,
    client: &ClientIdentity,
) -> Option<Status> {
    while let Some(call) = calls.next().await {
        let stream = StreamRef::Connection(subscription.connection);
        let call = match call {
            Ok(call) => parse_call(call, stream, client.principal.clone()).await,
            Err(status) => Err(status),
        };
        if let Ok(SchedulerCall { call, .. }) = &call
            && let Err(error) = app.throttle_call(client, &subscription.session, call).await
        {
            return Some(to_grpc_status(error));
        }
        match call {
            // Wait for the outcome, which the audit log records.
            Ok(call) if matches!(call.call, Call::UpdateFramework(_)) => {
                let result = app
                    .submit_call_in_session(client, &subscription.session, call)
                    .await;
                if let Err(error) = result {
                    return Some(to_grpc_status(error));
                }
            }
            Ok(call) => {
                // Audited up front: both a rejection and a TEARDOWN end the stream.
                if let Some(description) = audit_names::describe_scheduler_call(&call) {
                    let is_other_framework = subscription.session.is_for_other_framework(&call);
                    let outcome = match is_other_framework {
                        true => Err("the stream belongs to another framework"),
                        false => Ok(()),
                    };
                    record(client, description, outcome);
                }
                subscription
                    .producer
                    .send(MasterInput::SchedulerCall(call))
                    .await;
            }
            Err(status) => return Some(status),
        }
    }
    None
}

type SchedulerEventStream = EventStream<wire::scheduler::Event>;
type ResponseFuture<T> = Pin<Box<dyn Future<Output = Result<Response<T>, Status>> + Send>>;

impl StreamingService<RawCall> for SchedulerService {
    type Response = wire::scheduler::Event;
    type ResponseStream = SchedulerEventStream;
    type Future = ResponseFuture<SchedulerEventStream>;

    fn call(&mut self, request: Request<Streaming<RawCall>>) -> Self::Future {
        Box::pin(self.clone().handle_connect(request))
    }
}

impl UnaryService<RawCall> for SchedulerService {
    type Response = CallResponse;
    type Future = ResponseFuture<CallResponse>;

    fn call(&mut self, request: Request<RawCall>) -> Self::Future {
        Box::pin(SchedulerService::handle_call(self.clone(), request))
    }
}

impl NamedService for SchedulerService {
    const NAME: &'static str = "tepui.scheduler.v1.Scheduler";
}

/// Returns the handler for one method, with the same size limit as for HTTP bodies.
fn method_handler<M: prost::Message + 'static>() -> Grpc<CallCodec<M>> {
    Grpc::new(CallCodec(PhantomData)).apply_max_message_size_config(Some(MAX_MESSAGE_BYTES), None)
}

impl tower::Service<http::Request<tonic::body::Body>> for SchedulerService {
    type Response = http::Response<tonic::body::Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<tonic::body::Body>) -> Self::Future {
        let service = self.clone();
        Box::pin(async move {
            Ok(match request.uri().path() {
                "/tepui.scheduler.v1.Scheduler/Connect" => {
                    method_handler().streaming(service, request).await
                }
                "/tepui.scheduler.v1.Scheduler/Call" => {
                    method_handler().unary(service, request).await
                }
                _ => Status::unimplemented("unknown method").into_http(),
            })
        })
    }
}
