//! The v1 HTTP transport: a streaming POST for the subscription, and one POST for each call.

use super::{
    ConnectionSecurity, DEAD_LEADER_HEADER, MASTERS_HEADER, Subscription, TransportChannels,
    WAIT_HEADER,
};
use futures_util::StreamExt;
use prost::Message;
use reqwest::{Client, Response, StatusCode, header};
use std::time::Duration;
use tepui_proto::{mesos::v1::scheduler, recordio};
use tepui_scheduler_machine::{
    Error, OutgoingCall, Result, SubscribeError, SubscribeRequest, leader,
};
use tokio::sync::mpsc;

const PROTOBUF: &str = "application/x-protobuf";
const STREAM_ID_HEADER: &str = "mesos-stream-id";
/// Timeout of a connection attempt. It is short because another master may be the leader.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum size of an event. The offers of 40,000 agents take about 40 MB.
const MAX_RECORD_BYTES: usize = 256 << 20;

/// Builds the HTTP client for one master. Returns it with the URL scheme to use.
fn build_client(
    security: ConnectionSecurity,
) -> Result<(Client, &'static str), Box<dyn std::error::Error>> {
    tepui_tls::install_crypto();
    let mut headers = header::HeaderMap::new();
    if let Some(mut value) = security
        .authorization
        .and_then(|it| header::HeaderValue::try_from(it).ok())
    {
        value.set_sensitive(true);
        headers.insert(header::AUTHORIZATION, value);
    }
    let builder = Client::builder()
        .default_headers(headers)
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        // Ignore proxy settings: masters are on the local network, and a proxy must not see the
        // credentials.
        .no_proxy()
        // The session follows redirects itself, because it must know which master it is subscribed
        // to.
        .redirect(reqwest::redirect::Policy::none());
    Ok(match &security.tls {
        // Skip the system's root certificates: a minimal host may have none.
        None => (builder.tls_certs_only([]).build()?, "http"),
        Some(tls) => {
            let settings = tls.settings(&["http/1.1"])?;
            (
                builder.tls_backend_preconfigured(settings).build()?,
                "https",
            )
        }
    })
}

fn build_post(
    (client, scheme): &(Client, &str),
    master: &str,
    call: &scheduler::Call,
) -> reqwest::RequestBuilder {
    client
        .post(format!("{scheme}://{master}/api/v1/scheduler"))
        .header(header::CONTENT_TYPE, PROTOBUF)
        .header(header::ACCEPT, PROTOBUF)
        .body(call.encode_to_vec())
}

/// Returns the `host:port` of a `Location` header such as `//10.0.0.1:5050/api/v1/scheduler`.
fn redirect_target(response: &Response) -> Option<String> {
    let value = response.headers().get(header::LOCATION)?.to_str().ok()?;
    let (_, rest) = value.split_once("//")?;
    let authority = rest.split('/').next()?;
    (!authority.is_empty()).then(|| authority.to_owned())
}

pub(crate) async fn open(
    subscribe_request: SubscribeRequest,
    security: ConnectionSecurity,
) -> Result<Subscription, SubscribeError> {
    let SubscribeRequest {
        master,
        dead: dead_leader,
        subscribe,
    } = subscribe_request;
    let unavailable =
        |cause: &dyn std::error::Error| SubscribeError::Unavailable(tepui_errors::chain(cause));
    let client = build_client(security).map_err(|error| unavailable(&*error))?;
    let mut request =
        build_post(&client, &master, &subscribe).header(WAIT_HEADER, leader::LEADER_WAIT.as_secs());
    if let Some(dead_leader) = dead_leader {
        request = request.header(DEAD_LEADER_HEADER, dead_leader);
    }
    let response = request.send().await.map_err(|error| unavailable(&error))?;
    match response.status() {
        StatusCode::OK => {}
        status if status.is_redirection() => {
            return Err(SubscribeError::NotLeader(redirect_target(&response)));
        }
        // The master is running and may know a leader soon.
        StatusCode::SERVICE_UNAVAILABLE => return Err(SubscribeError::NotLeader(None)),
        status if status.is_server_error() => {
            return Err(SubscribeError::Unavailable(format!(
                "{master} returned {status}"
            )));
        }
        status => {
            let message = response.text().await.unwrap_or_default();
            return Err(SubscribeError::Refused(Error::Rejected {
                status: status.as_u16(),
                message,
            }));
        }
    }
    let stream_id = response.headers().get(STREAM_ID_HEADER).cloned();
    let masters = response.headers().get(MASTERS_HEADER);
    let (subscription, channels) = Subscription::new(masters.and_then(|it| it.to_str().ok()));
    let TransportChannels {
        events,
        calls,
        responses,
    } = channels;
    tokio::spawn(read_events(response, events));
    let call_sender = CallSender {
        client,
        master,
        stream_id,
    };
    tokio::spawn(call_sender.write_calls(calls, responses));
    Ok(subscription)
}

/// Decodes the subscription's response body into events, until it ends or the receiver is dropped.
async fn read_events(
    response: Response,
    events: mpsc::Sender<Result<scheduler::Event, Result<()>>>,
) {
    let result = tokio::select! {
        result = forward_events(response, &events) => result,
        () = events.closed() => return,
    };
    let _ = events.send(Err(result)).await;
}

async fn forward_events(
    response: Response,
    events: &mpsc::Sender<Result<scheduler::Event, Result<()>>>,
) -> Result<()> {
    let mut body = response.bytes_stream();
    let mut decoder = recordio::Decoder::new(MAX_RECORD_BYTES);
    let disconnected = |cause: String| Error::Disconnected(cause);
    while let Some(chunk) = body.next().await {
        decoder.push(&chunk.map_err(|error| disconnected(error.to_string()))?);
        while let Some(record) = decoder
            .next_record()
            .map_err(|error| disconnected(error.to_string()))?
        {
            let event = scheduler::Event::decode(record)
                .map_err(|error| disconnected(format!("cannot decode an event: {error}")))?;
            if events.send(Ok(event)).await.is_err() {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Sends the calls of one subscription to its master.
struct CallSender {
    client: (Client, &'static str),
    master: String,
    stream_id: Option<header::HeaderValue>,
}

impl CallSender {
    /// Posts calls one at a time until the subscription is dropped.
    async fn write_calls(
        self,
        mut calls: mpsc::Receiver<OutgoingCall>,
        responses: mpsc::Sender<(u64, Result<()>)>,
    ) {
        while let Some(OutgoingCall {
            number: call_id,
            call,
        }) = calls.recv().await
        {
            let result = tokio::select! {
                result = self.post_call(&call) => result,
                () = responses.closed() => return,
            };
            let _ = responses.send((call_id, result)).await;
        }
    }

    async fn post_call(&self, call: &scheduler::Call) -> Result<()> {
        let mut request = build_post(&self.client, &self.master, call);
        if let Some(id) = &self.stream_id {
            request = request.header(STREAM_ID_HEADER, id);
        }
        let disconnected = |cause: String| Err(Error::Disconnected(cause));
        match request.send().await {
            Err(error) => disconnected(error.to_string()),
            Ok(response) if response.status().is_success() => Ok(()),
            Ok(response) if response.status().is_redirection() => {
                disconnected(format!("{} is no longer the leader", self.master))
            }
            Ok(response) => {
                let status = response.status().as_u16();
                let message = response.text().await.unwrap_or_default();
                Err(Error::Rejected { status, message })
            }
        }
    }
}
