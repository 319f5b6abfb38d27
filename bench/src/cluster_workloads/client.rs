//! Framework client for each scheduler API transport that the master supports.

use anyhow::{Context as _, Result, anyhow, bail};
use futures_util::StreamExt;
use reqwest::{Response, StatusCode, header};
use std::{
    pin::Pin,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};
use tepui_cli::Context;
use tepui_proto::{json, mesos::v1::scheduler, recordio};
use tepui_scheduler_api::{Credentials, Driver, Event, Events, Session, Transport, call, task, v1};

/// Values of the `transport` parameter.
pub(super) const TRANSPORTS: &[&str] = &["grpc", "http", "json"];

/// Maximum size of one event. Offers for 40,000 agents are about 80 MB in JSON.
const MAX_RECORD_BYTES: usize = 512 << 20;

/// How long to wait for the masters to elect a leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// A scheduler event that a framework received.
pub(super) enum FrameworkEvent {
    Offers(Vec<v1::Offer>),
    Rescind(v1::OfferId),
    /// A status update, already acknowledged.
    Update(Box<v1::TaskStatus>),
    /// The session is reconnecting. Its offers are void, and calls in flight may be lost.
    Disconnected,
    Other,
}

/// One framework's subscription: its event stream and its call sender.
pub(super) struct FrameworkClient {
    pub(super) calls: FrameworkCalls,
    events: EventSource,
    /// Whether to let the session reconnect instead of failing. Ignored by the JSON transport.
    pub(super) allow_reconnect: bool,
}

/// Sends scheduler calls. Cheap to clone.
#[derive(Clone)]
pub(super) enum FrameworkCalls {
    Session(Driver),
    Json(Arc<JsonFrameworkCalls>),
}

enum EventSource {
    Session(Events),
    Json(JsonEventStream),
}

/// Sends scheduler calls as JSON over HTTP.
pub(super) struct JsonFrameworkCalls {
    http: JsonHttpClient,
    url: String,
    stream_id: Option<header::HeaderValue>,
    framework_id: OnceLock<v1::FrameworkId>,
}

/// HTTP client with the scheme and credentials for the masters.
struct JsonHttpClient {
    client: reqwest::Client,
    scheme: &'static str,
    credentials: Option<Credentials>,
}

type BodyStream = Pin<Box<dyn futures_util::Stream<Item = reqwest::Result<bytes::Bytes>> + Send>>;

struct JsonEventStream {
    body: BodyStream,
    decoder: recordio::Decoder,
    /// The update that is being acknowledged. Stored here so that it survives if the caller drops
    /// the future in the meantime.
    pending_update: Option<Box<v1::TaskStatus>>,
    calls: Arc<JsonFrameworkCalls>,
}

impl FrameworkClient {
    /// Subscribes a framework named `name` with the single role `role`.
    pub(super) async fn subscribe(
        masters: &Context,
        transport: &str,
        name: &str,
        role: &str,
    ) -> Result<FrameworkClient> {
        let mut info = task::framework("root", name);
        info.roles = vec![role.to_owned()];
        info.capabilities = vec![v1::framework_info::Capability {
            r#type: Some(v1::framework_info::capability::Type::MultiRole as i32),
        }];
        let kind = match transport {
            "json" => return subscribe_json(masters, info).await,
            "http" => Transport::Http,
            _ => Transport::Grpc,
        };
        let Session { driver, events } =
            Session::start(masters.scheduler_options(info).transport(kind))?;
        Ok(FrameworkClient {
            calls: FrameworkCalls::Session(driver),
            events: EventSource::Session(events),
            allow_reconnect: false,
        })
    }

    /// Returns the next event, or an error once the subscription has ended. Cancel-safe.
    pub(super) async fn next(&mut self) -> Result<FrameworkEvent> {
        let event = match &mut self.events {
            EventSource::Session(events) => events.next().await.context("the session ended")??,
            EventSource::Json(events) => return events.next().await,
        };
        match event {
            Event::Offers(offers) => Ok(FrameworkEvent::Offers(offers)),
            Event::Rescind(id) => Ok(FrameworkEvent::Rescind(id)),
            Event::Update(status) => Ok(FrameworkEvent::Update(status)),
            Event::Disconnected { cause } if !self.allow_reconnect => {
                Err(anyhow!("disconnected: {cause}"))
            }
            Event::Disconnected { .. } => Ok(FrameworkEvent::Disconnected),
            _ => Ok(FrameworkEvent::Other),
        }
    }
}

impl FrameworkCalls {
    pub(super) async fn call(&self, call: scheduler::Call) -> Result<()> {
        match self {
            FrameworkCalls::Session(driver) => Ok(driver.call(call).await?),
            FrameworkCalls::Json(calls) => calls.call(call).await,
        }
    }

    /// Launches tasks on an offer. The remainder may be re-offered immediately.
    pub(super) async fn launch(&self, offer: &v1::Offer, tasks: Vec<v1::TaskInfo>) -> Result<()> {
        let offers = vec![offer.id.clone()];
        let accept = call::accept(offers, vec![call::launch(tasks)], Some(refuse_filter(0.0)));
        self.call(accept).await.context("launching")
    }

    /// Declines offers with a filter of `seconds`.
    pub(super) async fn decline(&self, offers: Vec<v1::OfferId>, seconds: f64) -> Result<()> {
        let decline = call::decline(offers, Some(refuse_filter(seconds)));
        self.call(decline).await.context("declining")
    }
}

fn refuse_filter(seconds: f64) -> v1::Filters {
    v1::Filters {
        refuse_seconds: Some(seconds),
    }
}

async fn subscribe_json(masters: &Context, info: v1::FrameworkInfo) -> Result<FrameworkClient> {
    tepui_tls::install_crypto();
    let http = reqwest::Client::builder()
        .tcp_nodelay(true)
        .redirect(reqwest::redirect::Policy::none());
    let (scheme, http) = match &masters.tls {
        Some(tls) => {
            let settings = tls.settings(&["http/1.1"])?;
            ("https", http.tls_backend_preconfigured(settings))
        }
        None => ("http", http.tls_certs_only([])),
    };
    let http = JsonHttpClient {
        client: http.build()?,
        scheme,
        credentials: masters.credentials.clone(),
    };
    let subscribe = call::subscribe(info, Vec::new());
    let master = masters
        .masters()
        .into_iter()
        .next()
        .context("no master address given")?;
    let mut url = format!("{scheme}://{master}/api/v1/scheduler");
    // A follower redirects to the leader. A second redirect means that the leader changed.
    for _ in 0..3 {
        let response = http.post_to_leader(&url, &subscribe).await?;
        if response.status().is_redirection() {
            url = http
                .redirect_url(&response)
                .context("redirect has no valid Location header")?;
            continue;
        }
        if !response.status().is_success() {
            bail!(
                "{url} returned {}: {}",
                response.status(),
                response.text().await?
            );
        }
        let calls = Arc::new(JsonFrameworkCalls {
            http,
            url,
            stream_id: response.headers().get("mesos-stream-id").cloned(),
            framework_id: OnceLock::new(),
        });
        let events = JsonEventStream {
            body: Box::pin(response.bytes_stream()),
            decoder: recordio::Decoder::new(MAX_RECORD_BYTES),
            pending_update: None,
            calls: calls.clone(),
        };
        return Ok(FrameworkClient {
            calls: FrameworkCalls::Json(calls),
            events: EventSource::Json(events),
            allow_reconnect: false,
        });
    }
    bail!("too many redirects from {master}: the masters disagree on the leader")
}

impl JsonHttpClient {
    /// Returns the target of a redirect, adding this client's scheme to a scheme-relative URL.
    fn redirect_url(&self, response: &Response) -> Option<String> {
        let location = response.headers().get(header::LOCATION)?.to_str().ok()?;
        match location.strip_prefix("//") {
            Some(rest) => Some(format!("{}://{rest}", self.scheme)),
            None => Some(location.to_owned()),
        }
    }

    /// Posts a call and retries while there is no leader, since the masters may have just started.
    async fn post_to_leader(&self, url: &str, call: &scheduler::Call) -> reqwest::Result<Response> {
        let started_at = Instant::now();
        loop {
            let response = self.post(url, None, call).await?;
            if response.status() != StatusCode::SERVICE_UNAVAILABLE
                || started_at.elapsed() > ELECTION_TIMEOUT
            {
                return Ok(response);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn post(
        &self,
        url: &str,
        stream_id: Option<&header::HeaderValue>,
        call: &scheduler::Call,
    ) -> reqwest::Result<Response> {
        let mut request = self
            .client
            .post(url)
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::ACCEPT, "application/json")
            .body(json::encode(call));
        if let Some(id) = stream_id {
            request = request.header("mesos-stream-id", id);
        }
        if let Some(credentials) = &self.credentials {
            request = request.basic_auth(&credentials.principal, Some(&credentials.secret));
        }
        request.send().await
    }
}

impl JsonFrameworkCalls {
    async fn call(&self, mut call: scheduler::Call) -> Result<()> {
        call.framework_id = self.framework_id.get().cloned();
        let stream_id = self.stream_id.as_ref();
        let response = self.http.post(&self.url, stream_id, &call).await?;
        if !response.status().is_success() {
            bail!(
                "{} returned {}: {}",
                self.url,
                response.status(),
                response.text().await?
            );
        }
        Ok(())
    }
}

impl JsonEventStream {
    async fn next(&mut self) -> Result<FrameworkEvent> {
        if self.pending_update.is_some() {
            return self.acknowledge().await;
        }
        let event: scheduler::Event = loop {
            if let Some(record) = self.decoder.next_record()? {
                break json::decode(&record)?;
            }
            let chunk = self
                .body
                .next()
                .await
                .context("the master closed the stream")??;
            self.decoder.push(&chunk);
        };
        if let Some(it) = event.subscribed {
            let _ = self.calls.framework_id.set(it.framework_id);
        } else if let Some(it) = event.offers {
            return Ok(FrameworkEvent::Offers(it.offers));
        } else if let Some(it) = event.rescind {
            return Ok(FrameworkEvent::Rescind(it.offer_id));
        } else if let Some(it) = event.error {
            bail!("the master sent an error: {}", it.message);
        } else if let Some(it) = event.update {
            self.pending_update = Some(Box::new(it.status));
            return self.acknowledge().await;
        }
        Ok(FrameworkEvent::Other)
    }

    async fn acknowledge(&mut self) -> Result<FrameworkEvent> {
        if let Some(status) = &self.pending_update
            && let (Some(agent), Some(uuid)) = (status.agent_id.clone(), status.uuid.clone())
        {
            let acknowledge = call::acknowledge(agent, status.task_id.clone(), uuid);
            self.calls.call(acknowledge).await?;
        }
        Ok(self
            .pending_update
            .take()
            .map_or(FrameworkEvent::Other, FrameworkEvent::Update))
    }
}
