//! The scheduler API over HTTP (`/api/v1/scheduler`): framework calls and event streams.

use crate::{
    api::context::{AppContext, MASTERS_HEADER, leadership_lost},
    flow_control::{
        input_queue::{ConnectionClass, InputSender},
        sessions::{self, SchedulerSession, SchedulerSessions},
    },
    shell::{
        dispatcher::{Dispatcher, StreamReceiver},
        machine_thread::ReplicaEvent,
    },
};
use axum::{body::Body, response::Response};
use bytes::Bytes;
use http::{HeaderValue, header};
use prost::Message as _;
use std::sync::Arc;
use tepui_master_machine::{
    input::{
        AcceptBatch, ConnectionId, MasterInput, SchedulerCall, SchedulerTransport, StreamRef,
        SubscribeInput,
    },
    model::{
        call::{Call, Subscribe},
        event::Event,
        wire,
    },
    output::MessageBody,
};
use tepui_service::{
    http::{
        api_error::ApiError,
        body::{self, DecodedCall},
        respond,
        routing::RoutedRequest,
    },
    proto::{json, media::ContentType, recordio},
    security::{access::ClientIdentity, audit::record},
};

/// Header that carries the subscription's stream ID.
pub(crate) const STREAM_ID_HEADER: &str = "Mesos-Stream-Id";

/// Handles one scheduler call. The checks run in the same order as in Mesos.
pub(crate) async fn handle_call(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, body::HttpRejection> {
    let RoutedRequest {
        parts,
        body,
        client,
        ..
    } = request;
    app.redirect_if_follower(&parts).await?;
    let principal = client.principal.clone();
    let reject = |error: ApiError| Box::new(error.into_response());
    let validate =
        move |decoded: DecodedCall<_>| validate_call(decoded.message, decoded.raw).map_err(reject);
    let call = body::read_call_with(&parts.method, &parts.headers, body, validate).await?;
    let (framework_id, call) = call;
    let stream_id = parts.headers.get(STREAM_ID_HEADER);
    let stream_id = stream_id.map(|it| String::from_utf8_lossy(it.as_bytes()).into_owned());
    match call {
        Call::Subscribe(subscribe) => {
            subscribe
                .check_principal(principal.as_ref())
                .map_err(|invalid| reject(ApiError::bad_request(invalid.message)))?;
            let accept = body::negotiate(&parts.headers)?;
            if stream_id.is_some() {
                let reason = "Subscribe calls should not include the 'Mesos-Stream-Id' header";
                return Err(reject(ApiError::bad_request(reason)));
            }
            handle_subscribe(&app, subscribe, &client, accept)
                .await
                .map_err(reject)
        }
        call => {
            if matches!(call, Call::ReconcileOperations { .. }) {
                body::negotiate(&parts.headers)?;
            }
            if let Call::UpdateFramework(update) = &call {
                update
                    .check_principal(principal.as_ref())
                    .map_err(|invalid| reject(ApiError::bad_request(invalid.message)))?;
            }
            let Some(framework_id) = framework_id else {
                let reason = "Expecting 'framework_id' to be present";
                return Err(reject(ApiError::bad_request(reason)));
            };
            let stream = StreamRef::Header(stream_id.map(Arc::from));
            let call = SchedulerCall {
                reply: None,
                framework_id,
                stream,
                principal,
                call,
                batch: AcceptBatch::default(),
            };
            let status = app.submit_call(&client, call).await;
            status.map(respond::empty).map_err(reject)
        }
    }
}

/// Converts a wire call to the internal form and runs the stateless validation.
pub(crate) fn validate_call(
    call: wire::scheduler::Call,
    raw: Option<Bytes>,
) -> Result<(Option<tepui_master_machine::model::FrameworkId>, Call), ApiError> {
    Call::from_wire(call, raw).map_err(|invalid| ApiError::bad_request(invalid.message))
}

/// An open scheduler subscription. Dropping it reports the disconnect to the state machine.
#[derive(Debug)]
pub(crate) struct SchedulerSubscription {
    pub(crate) connection: ConnectionId,
    pub(crate) stream_id: Arc<str>,
    pub(crate) producer: Arc<InputSender<ReplicaEvent>>,
    pub(crate) session: Arc<SchedulerSession>,
    destinations: Arc<Dispatcher>,
    sessions: Arc<SchedulerSessions>,
}

impl Drop for SchedulerSubscription {
    fn drop(&mut self) {
        self.sessions.close(&self.stream_id);
        self.destinations.remove_stream(self.connection);
        self.producer.send_last(MasterInput::SchedulerDisconnected {
            connection: self.connection,
        });
    }
}

/// Opens an event stream and sends the SUBSCRIBE call to the state machine.
///
/// # Errors
/// 503 if the client exceeds the role rate limit.
pub(crate) async fn open_subscription(
    app: &AppContext,
    subscribe: Box<Subscribe>,
    client: &ClientIdentity,
    transport: SchedulerTransport,
) -> Result<(SchedulerSubscription, StreamReceiver), ApiError> {
    app.role_rate_limiter
        .acquire(client, sessions::subscribe_cost(&subscribe))
        .await?;
    let framework_bytes = sessions::framework_size(&subscribe);
    let (connection, messages) = app.dispatcher.open_stream();
    let stream_id: Arc<str> = uuid::Uuid::new_v4().to_string().into();
    let producer = Arc::new(app.input_queue.connect(connection, ConnectionClass::Client));
    let principal = client.principal.clone();
    let claimed_principal = subscribe.framework_info.principal.as_ref();
    let throttle = app
        .framework_rate_limiter
        .throttle_for(principal.as_ref().or(claimed_principal));
    let sessions = app.sessions.clone();
    let subscription = SchedulerSubscription {
        connection,
        stream_id: stream_id.clone(),
        session: sessions.open(
            stream_id.clone(),
            producer.clone(),
            principal,
            framework_bytes,
            throttle,
        ),
        producer,
        destinations: app.dispatcher.clone(),
        sessions,
    };
    let input = MasterInput::Subscribe(SubscribeInput {
        connection,
        stream_id,
        transport,
        principal: client.principal.clone(),
        subscribe,
    });
    subscription.producer.send(input).await;
    Ok((subscription, messages))
}

/// Binds the session to its framework and writes the outcome of SUBSCRIBE to the audit log. Both
/// follow from the first message on the stream.
pub(crate) fn record_subscribe_outcome(
    client: &ClientIdentity,
    session: &SchedulerSession,
    first: &MessageBody,
) {
    let MessageBody::Event { event, .. } = first else {
        return;
    };
    match event.as_ref() {
        Event::Subscribed { framework_id, .. } => {
            session.set_framework_id(framework_id);
            let description = format_args!("SUBSCRIBE of framework {framework_id}");
            record(client, description, Ok(()));
        }
        Event::Error(reason) => record(client, "SUBSCRIBE", Err(reason)),
        _ => {}
    }
}

async fn handle_subscribe(
    app: &AppContext,
    subscribe: Box<Subscribe>,
    client: &ClientIdentity,
    accept: ContentType,
) -> Result<Response, ApiError> {
    let transport = match accept {
        ContentType::Json => SchedulerTransport::V1Json,
        _ => SchedulerTransport::V1Protobuf,
    };
    let (subscription, mut messages) = open_subscription(app, subscribe, client, transport).await?;
    // Hold the response until the first event. Until then a loss of leadership can drop the
    // subscription, and the client must get an error status.
    let first = messages.recv().await.ok_or_else(leadership_lost)?;
    record_subscribe_outcome(client, &subscription.session, &first);
    let stream_id = subscription.stream_id.clone();
    let stream = futures_util::stream::unfold(
        (Some(first), messages, subscription),
        move |(first, mut messages, subscription)| async move {
            let message = match first {
                Some(first) => Some(first),
                None => messages.recv().await,
            };
            match message {
                Some(MessageBody::Event { event, format }) => {
                    let event = event.to_wire(format);
                    let payload = match accept {
                        ContentType::Json => Bytes::from(json::encode(&event)),
                        _ => event.encode_to_vec().into(),
                    };
                    let record = Ok(recordio::encode(&payload));
                    Some((record, (None, messages, subscription)))
                }
                Some(_) => None,
                // This master lost leadership, or the client reads too slowly.
                None => {
                    let error = Err(respond::break_connection().await);
                    Some((error, (None, messages, subscription)))
                }
            }
        },
    );
    let mut response = Response::new(Body::from_stream(stream));
    let headers = response.headers_mut();
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static(accept.as_str()),
    );
    if let Ok(stream_id) = HeaderValue::from_str(&stream_id) {
        headers.insert(STREAM_ID_HEADER, stream_id);
    }
    if let Some(masters) = app.masters_header() {
        headers.insert(MASTERS_HEADER, masters);
    }
    Ok(response)
}
