//! A framework client for the v1 HTTP API, for what the client library does not do: JSON, and
//! acknowledgements on several connections at once. It does not reconnect.

use super::client::FrameworkEvent;
use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use futures_util::{
    StreamExt,
    future::BoxFuture,
    stream::{BoxStream, FuturesOrdered},
};
use prost::Message as _;
use reqwest::{Response, StatusCode, Url, header};
use std::{
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};
use tepui_cli_connection::Context;
use tepui_proto::{json, mesos::v1::scheduler, recordio};
use tepui_scheduler_api::{Credentials, call, v1};

/// Maximum size of one event. Offers for 40,000 agents are about 80 MB in JSON.
const MAX_RECORD_BYTES: usize = 512 << 20;

/// How long to wait for the masters to elect a leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// The encoding of calls and events.
#[derive(Clone, Copy, Debug)]
pub(super) enum Encoding {
    Json,
    Protobuf,
}

impl Encoding {
    fn content_type(self) -> header::HeaderValue {
        header::HeaderValue::from_static(match self {
            Encoding::Json => "application/json",
            Encoding::Protobuf => "application/x-protobuf",
        })
    }

    fn encode(self, call: &scheduler::Call) -> Bytes {
        match self {
            Encoding::Json => json::encode(call).into(),
            Encoding::Protobuf => call.encode_to_vec().into(),
        }
    }

    fn decode(self, record: Bytes) -> Result<scheduler::Event> {
        Ok(match self {
            Encoding::Json => json::decode(&record)?,
            Encoding::Protobuf => scheduler::Event::decode(record)?,
        })
    }
}

/// Sends the calls of one subscription. Each call in flight has its own connection from a pool.
pub(super) struct HttpCalls {
    http: HttpClient,
    url: Url,
    stream_id: Option<header::HeaderValue>,
    framework_id: OnceLock<v1::FrameworkId>,
}

/// Reads the events of one subscription, and acknowledges its status updates.
pub(super) struct HttpEvents {
    body: BoxStream<'static, reqwest::Result<Bytes>>,
    decoder: recordio::Decoder,
    /// The updates that are being acknowledged, in stream order.
    acknowledging: FuturesOrdered<BoxFuture<'static, Result<Box<v1::TaskStatus>>>>,
    /// Maximum length of `acknowledging`.
    connections: usize,
    calls: Arc<HttpCalls>,
}

/// HTTP client with the scheme, credentials and encoding for the masters.
struct HttpClient {
    client: reqwest::Client,
    scheme: &'static str,
    credentials: Option<Credentials>,
    encoding: Encoding,
}

/// Subscribes to the leader. The framework acknowledges up to `connections` updates at once.
pub(super) async fn subscribe(
    masters: &Context,
    info: v1::FrameworkInfo,
    encoding: Encoding,
    connections: usize,
) -> Result<(Arc<HttpCalls>, HttpEvents)> {
    let http = HttpClient::new(masters, encoding)?;
    let subscribe = call::subscribe(info, Vec::new());
    let master = masters
        .masters()
        .into_iter()
        .next()
        .context("no master address given")?;
    // The master inside libmesos serves only the long form of the path.
    let mut url = Url::parse(&format!(
        "{}://{master}/master/api/v1/scheduler",
        http.scheme
    ))?;
    // A follower redirects to the leader. A second redirect means that the leader changed.
    for _ in 0..3 {
        let response = http.post_to_leader(&url, &subscribe).await?;
        if response.status().is_redirection() {
            url = redirect_url(&response).context("redirect has no valid Location header")?;
            continue;
        }
        let response = require_success(response).await?;
        let calls = Arc::new(HttpCalls {
            http,
            url,
            stream_id: response.headers().get("mesos-stream-id").cloned(),
            framework_id: OnceLock::new(),
        });
        let events = HttpEvents {
            body: response.bytes_stream().boxed(),
            decoder: recordio::Decoder::new(MAX_RECORD_BYTES),
            acknowledging: FuturesOrdered::new(),
            connections,
            calls: calls.clone(),
        };
        return Ok((calls, events));
    }
    bail!("too many redirects from {master}: the masters disagree on the leader")
}

/// Returns the target of a redirect. Masters send a scheme-relative URL.
fn redirect_url(response: &Response) -> Option<Url> {
    let location = response.headers().get(header::LOCATION)?.to_str().ok()?;
    response.url().join(location).ok()
}

async fn require_success(response: Response) -> Result<Response> {
    if response.status().is_success() {
        return Ok(response);
    }
    let (url, status) = (response.url().clone(), response.status());
    bail!("{url} returned {status}: {}", response.text().await?)
}

impl HttpClient {
    fn new(masters: &Context, encoding: Encoding) -> Result<HttpClient> {
        tepui_tls::install_crypto();
        let builder = reqwest::Client::builder()
            .tcp_nodelay(true)
            .redirect(reqwest::redirect::Policy::none());
        let (scheme, builder) = match &masters.tls {
            Some(tls) => {
                let settings = tls.settings(&["http/1.1"])?;
                ("https", builder.tls_backend_preconfigured(settings))
            }
            None => ("http", builder.tls_certs_only([])),
        };
        Ok(HttpClient {
            client: builder.build()?,
            scheme,
            credentials: masters.credentials.clone(),
            encoding,
        })
    }

    /// Posts a call and retries while there is no leader, since the masters may have just started.
    async fn post_to_leader(&self, url: &Url, call: &scheduler::Call) -> reqwest::Result<Response> {
        let started_at = Instant::now();
        loop {
            let response = self.request(url, call).send().await?;
            if response.status() != StatusCode::SERVICE_UNAVAILABLE
                || started_at.elapsed() > ELECTION_TIMEOUT
            {
                return Ok(response);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    fn request(&self, url: &Url, call: &scheduler::Call) -> reqwest::RequestBuilder {
        let request = self
            .client
            .post(url.clone())
            .header(header::CONTENT_TYPE, self.encoding.content_type())
            .header(header::ACCEPT, self.encoding.content_type())
            .body(self.encoding.encode(call));
        match &self.credentials {
            Some(it) => request.basic_auth(&it.principal, Some(&it.secret)),
            None => request,
        }
    }
}

impl HttpCalls {
    /// Sends a call and waits for its response.
    pub(super) async fn call(&self, mut call: scheduler::Call) -> Result<()> {
        call.framework_id = self.framework_id.get().cloned();
        let mut request = self.http.request(&self.url, &call);
        if let Some(id) = &self.stream_id {
            request = request.header("mesos-stream-id", id);
        }
        require_success(request.send().await?).await.map(drop)
    }

    /// Acknowledges an update, if it needs that, and returns it.
    async fn acknowledge(
        self: Arc<Self>,
        status: Box<v1::TaskStatus>,
    ) -> Result<Box<v1::TaskStatus>> {
        if let Some(acknowledgement) = call::acknowledgement(&status) {
            self.call(acknowledgement).await?;
        }
        Ok(status)
    }
}

impl HttpEvents {
    /// Returns the next event. An update is returned once the master has responded to its
    /// acknowledgement, so other events may overtake it if there are several connections.
    /// Cancel-safe.
    pub(super) async fn next(&mut self) -> Result<FrameworkEvent> {
        loop {
            let has_free_connection = self.acknowledging.len() < self.connections;
            if has_free_connection && let Some(record) = self.decoder.next_record()? {
                match self.handle_record(record)? {
                    Some(event) => return Ok(event),
                    None => continue,
                }
            }
            tokio::select! {
                Some(status) = self.acknowledging.next() => {
                    return Ok(FrameworkEvent::Update(status?));
                }
                chunk = self.body.next(), if has_free_connection => {
                    self.decoder.push(&chunk.context("the master closed the stream")??);
                }
            }
        }
    }

    /// Decodes an event. Returns `None` for an update, whose acknowledgement is queued instead.
    fn handle_record(&mut self, record: Bytes) -> Result<Option<FrameworkEvent>> {
        let event = self.calls.http.encoding.decode(record)?;
        if let Some(it) = event.subscribed {
            let _ = self.calls.framework_id.set(it.framework_id);
        } else if let Some(it) = event.offers {
            return Ok(Some(FrameworkEvent::Offers(it.offers)));
        } else if let Some(it) = event.rescind {
            return Ok(Some(FrameworkEvent::Rescind(it.offer_id)));
        } else if let Some(it) = event.error {
            bail!("the master sent an error: {}", it.message);
        } else if let Some(it) = event.update {
            let acknowledge = self.calls.clone().acknowledge(Box::new(it.status));
            self.acknowledging.push_back(Box::pin(acknowledge));
            return Ok(None);
        }
        Ok(Some(FrameworkEvent::Other))
    }
}
