//! `/api/v1/scheduler`: calls of frameworks over HTTP, and their streams of events.

use crate::{
    api::context::{App, MASTERS, lost},
    shell::{
        dispatcher::{Destinations, Messages},
        input_queue::{Class, Producer},
        machine_thread::ReplicaEvent,
        sessions::{self, Session, Sessions},
    },
};
use axum::{body::Body, response::Response};
use bytes::Bytes;
use http::{HeaderValue, header};
use prost::Message as _;
use std::sync::Arc;
use tepui_master_machine::{
    input::{ConnectionId, Input, SchedulerCall, Slice, StreamRef, SubscribeInput, Transport},
    model::{
        call::{Call, Subscribe},
        event::Event,
        wire,
    },
    output::Message,
};
use tepui_server::{
    access::Client,
    audit::record,
    body::{self, Decoded},
    api_error::Failure,
    proto::{json, media::ContentType, recordio},
    respond,
    routing::Request,
};

/// The header that names a subscription.
pub(crate) const STREAM_ID: &str = "Mesos-Stream-Id";

/// Answers one call. The order of the checks is that of Mesos.
pub(crate) async fn call(app: Arc<App>, request: Request) -> Result<Response, body::Refusal> {
    let Request {
        parts,
        body,
        client,
        ..
    } = request;
    app.elsewhere(&parts).await?;
    let principal = client.principal.clone();
    let refuse = |failure: Failure| Box::new(failure.response());
    let read = move |decoded: Decoded<_>| read(decoded.message, decoded.raw).map_err(refuse);
    let call = body::call_as(&parts.method, &parts.headers, body, read).await?;
    let (framework_id, call) = call;
    let stream_id = parts.headers.get(STREAM_ID);
    let stream_id = stream_id.map(|it| String::from_utf8_lossy(it.as_bytes()).into_owned());
    match call {
        Call::Subscribe(subscribe) => {
            subscribe
                .check_principal(principal.as_ref())
                .map_err(|invalid| refuse(Failure::bad_request(invalid.message)))?;
            let accept = body::negotiate(&parts.headers)?;
            if stream_id.is_some() {
                let reason = "Subscribe calls should not include the 'Mesos-Stream-Id' header";
                return Err(refuse(Failure::bad_request(reason)));
            }
            subscribed(&app, subscribe, &client, accept)
                .await
                .map_err(refuse)
        }
        call => {
            if matches!(call, Call::ReconcileOperations { .. }) {
                body::negotiate(&parts.headers)?;
            }
            if let Call::UpdateFramework(update) = &call {
                update
                    .check_principal(principal.as_ref())
                    .map_err(|invalid| refuse(Failure::bad_request(invalid.message)))?;
            }
            let Some(framework_id) = framework_id else {
                let reason = "Expecting 'framework_id' to be present";
                return Err(refuse(Failure::bad_request(reason)));
            };
            let stream = StreamRef::Header(stream_id.map(Arc::from));
            let call = SchedulerCall {
                reply: None,
                framework_id,
                stream,
                principal,
                call,
                slice: Slice::default(),
            };
            let status = app.call(&client, call).await;
            status.map(respond::empty).map_err(refuse)
        }
    }
}

/// Reads a call as far as no state is needed.
pub(crate) fn read(
    call: wire::scheduler::Call,
    raw: Option<Bytes>,
) -> Result<(Option<tepui_master_machine::model::FrameworkId>, Call), Failure> {
    Call::from_wire(call, raw).map_err(|invalid| Failure::bad_request(invalid.message))
}

/// One open subscription; its end tells the machine.
#[derive(Debug)]
pub(crate) struct Subscription {
    pub(crate) connection: ConnectionId,
    pub(crate) stream_id: Arc<str>,
    pub(crate) producer: Arc<Producer<ReplicaEvent>>,
    pub(crate) session: Arc<Session>,
    destinations: Arc<Destinations>,
    sessions: Arc<Sessions>,
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.sessions.close(&self.stream_id);
        self.destinations.forget_stream(self.connection);
        self.producer.send_last(Input::SchedulerDisconnected {
            connection: self.connection,
        });
    }
}

/// Opens a stream and hands the subscription to the machine.
///
/// # Errors
/// 503: its roles are too many just now.
pub(crate) async fn open(
    app: &App,
    subscribe: Box<Subscribe>,
    client: &Client,
    transport: Transport,
) -> Result<(Subscription, Messages), Failure> {
    app.turns.wait(client, sessions::load(&subscribe)).await?;
    let bytes = sessions::bytes(&subscribe);
    let (connection, messages) = app.destinations.stream();
    let stream_id: Arc<str> = uuid::Uuid::new_v4().to_string().into();
    let producer = Arc::new(app.intake.connect(connection, Class::Client));
    let principal = client.principal.clone();
    let sessions = app.sessions.clone();
    let subscription = Subscription {
        connection,
        stream_id: stream_id.clone(),
        session: sessions.open(stream_id.clone(), producer.clone(), principal, bytes),
        producer,
        destinations: app.destinations.clone(),
        sessions,
    };
    let input = Input::Subscribe(SubscribeInput {
        connection,
        stream_id,
        transport,
        principal: client.principal.clone(),
        subscribe,
    });
    subscription.producer.send(input).await;
    Ok((subscription, messages))
}

/// Notes whose a subscription is, and writes into the audit log what became of it: its first message says both.
pub(crate) fn note(client: &Client, session: &Session, first: &Message) {
    let Message::Event { event, .. } = first else {
        return;
    };
    match event.as_ref() {
        Event::Subscribed { framework_id, .. } => {
            session.belongs_to(framework_id);
            let what = format_args!("SUBSCRIBE of framework {framework_id}");
            record(client, what, Ok(()));
        }
        Event::Error(why) => record(client, "SUBSCRIBE", Err(why)),
        _ => {}
    }
}

async fn subscribed(
    app: &App,
    subscribe: Box<Subscribe>,
    client: &Client,
    accept: ContentType,
) -> Result<Response, Failure> {
    let transport = match accept {
        ContentType::Json => Transport::V1Json,
        _ => Transport::V1Protobuf,
    };
    let (subscription, mut messages) = open(app, subscribe, client, transport).await?;
    // The answer leaves with the first event: until then the subscription may be lost with
    // the leadership, and a client has to be told so.
    let first = messages.recv().await.ok_or_else(lost)?;
    note(client, &subscription.session, &first);
    let stream_id = subscription.stream_id.clone();
    let stream = futures_util::stream::unfold(
        (Some(first), messages, subscription),
        move |(first, mut messages, subscription)| async move {
            let message = match first {
                Some(first) => Some(first),
                None => messages.recv().await,
            };
            match message {
                Some(Message::Event { event, format }) => {
                    let event = event.to_wire(format);
                    let payload = match accept {
                        ContentType::Json => Bytes::from(json::encode(&event)),
                        _ => event.encode_to_vec().into(),
                    };
                    let record = Ok::<_, std::convert::Infallible>(recordio::encode(&payload));
                    Some((record, (None, messages, subscription)))
                }
                _ => None,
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
        headers.insert(STREAM_ID, stream_id);
    }
    if let Some(masters) = app.masters() {
        headers.insert(MASTERS, masters);
    }
    Ok(response)
}
