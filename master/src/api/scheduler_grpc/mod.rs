//! `tepui.scheduler.v1.Scheduler`: the scheduler API (`/api/v1/scheduler`) over gRPC.
//!
//! The service is implemented without generated code because it needs a custom codec. A call is
//! checked for required fields like any protobuf body, and its raw bytes are kept, so that fields
//! unknown to this version still reach the agent.

mod calls;
mod events;

use crate::{
    api::{
        context::{AppContext, MASTERS_HEADER},
        grpc::{EventStream, authenticate, require_leader, to_grpc_status},
        scheduler_http,
    },
    shell::AbortOnDrop,
};
use bytes::{Buf, Bytes};
use calls::{CallReader, RejectionPolicy};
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
    input::{AcceptBatch, SchedulerCall, SchedulerTransport, StreamRef},
    model::{FrameworkId, Principal, call::Call, wire},
};
use tepui_service::{auth::Realm, http::body, proto, proto::tepui::scheduler::v1::CallResponse};
use tokio::sync::mpsc;
use tonic::{
    Request, Response, Status, Streaming,
    codec::{Codec, CompressionEncoding, DecodeBuf, Decoder, EncodeBuf, Encoder},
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
pub(crate) struct SchedulerService {
    app: Arc<AppContext>,
    max_message_bytes: usize,
}

impl SchedulerService {
    pub(crate) fn new(app: Arc<AppContext>, max_message_bytes: usize) -> SchedulerService {
        SchedulerService {
            app,
            max_message_bytes,
        }
    }

    fn method_handler<M: prost::Message + 'static>(&self) -> Grpc<CallCodec<M>> {
        Grpc::new(CallCodec(PhantomData))
            .accept_compressed(CompressionEncoding::Gzip)
            .max_decoding_message_size(self.max_message_bytes)
    }

    async fn handle_connect(
        self,
        request: Request<Streaming<RawCall>>,
    ) -> Result<Response<SchedulerEventStream>, Status> {
        let app = self.app;
        let client = authenticate(&app, Realm::Frameworks, &request)?;
        let principal = client.principal.clone();
        require_leader(&app, &request).await?;
        let policy = RejectionPolicy::from_metadata(request.metadata())?;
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
        let (sender, rejections) = mpsc::channel(1);
        let reader = CallReader {
            app: app.clone(),
            client: client.clone(),
            subscription,
            policy,
        };
        let reader = AbortOnDrop(tokio::spawn(reader.run(calls, sender)));
        let events = events::stream(messages, rejections, reader, client, session);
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
        let app = self.app;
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
                    service.method_handler().streaming(service, request).await
                }
                "/tepui.scheduler.v1.Scheduler/Call" => {
                    service.method_handler().unary(service, request).await
                }
                _ => Status::unimplemented("unknown method").into_http(),
            })
        })
    }
}
