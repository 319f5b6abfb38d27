//! What answers at the port: requests go to `tepui_marathon_machine::api`, and what that leaves to the
//! process is done here.
//!
//! Each process serves the pages itself. What they ask beside Marathon's API is below `/tepui/v1/`: all apps live
//! (`browse` of the machine), and what masters and agents tell.

mod events;
mod metrics;

use crate::config::Config;
use axum::{Router, body::HttpBody as _, extract::Request, response::Response};
use bytes::Bytes;
use events::Streams;
use http::{HeaderName, HeaderValue, StatusCode, header, request::Parts};
use include_dir::{Dir, include_dir};
use metrics::Tally;
use serde_json::{Value, json};
use std::{
    sync::{Arc, LazyLock},
    time::Duration,
};
use tepui_driver::{
    Handle,
    api::{
        Admitted, Doors, cluster_proxy,
        response::{self, pack, size},
        web_ui::Face,
        change_stream::{self, Told},
    },
    metrics::CONTENT_TYPE,
    process::{Port, Program as _},
};
use tepui_marathon_machine::{
    Services, Version,
    api::{self, Client, Handled, Present, Process, Server, ui_stream},
    state::View,
};
use tepui_operator_api::Api;
use tepui_server::{
    access, body, web_ui::Pages, listener::Stop, logging, respond::Shape, common_endpoints::disk, system,
    tls,
};
use tokio::sync::Semaphore;

static BUILT: Dir = include_dir!("$CARGO_MANIFEST_DIR/../../web/dist/services");
static PAGES: LazyLock<Pages> = LazyLock::new(|| {
    let page = include_str!("../../../../web/dist/services/index.html");
    Pages::new(&BUILT, page)
});

/// Says who leads.
const LEADER: HeaderName = HeaderName::from_static("x-marathon-leader");
/// What answers of the API say to browsers and caches in between: everything changes at any time.
const FRESH: [(HeaderName, &str); 4] = [
    (header::CACHE_CONTROL, "no-cache, no-store, must-revalidate"),
    (header::PRAGMA, "no-cache"),
    (header::EXPIRES, "0"),
    (HeaderName::from_static("x-xss-protection"), "1; mode=block"),
];
/// A leader that is asked to make way first lets its answer leave.
const ABDICATION: Duration = Duration::from_millis(200);
/// For who changes what is logged and does not say for how long: until the next start.
const FOR_GOOD: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// Parts of the process that all requests share.
struct App {
    doors: Doors<Services>,
    server: Server,
    /// How clients are spoken to.
    scheme: &'static str,
    /// The masters, for what is not a scheduler's business.
    cluster: Api,
    /// `--http_max_concurrent_requests`
    turns: Option<Semaphore>,
    /// `--metrics_name_prefix`
    prefix: String,
    /// `--metrics_prometheus`
    has_prometheus: bool,
    tally: Tally,
    streams: Streams,
    stop: Stop,
}

/// The router of the port.
pub(crate) fn router(config: &Config, port: Port<Services>) -> Router {
    let flags = &config.flags;
    let name = &flags.framework_name;
    let face = Face::new(&PAGES, &config.around, port.address, name);
    let turns = flags.http_max_concurrent_requests;
    let turns = turns.map(|it| usize::try_from(it).unwrap_or(usize::MAX));
    let app = Arc::new(App {
        server: config.server(&config.settings(&port.url), &port.node),
        doors: port.doors,
        scheme: tls::scheme(config.around.tls.as_ref()),
        cluster: port.cluster,
        turns: turns.map(|it| Semaphore::new(it.min(Semaphore::MAX_PERMITS))),
        prefix: format!("{}.", flags.metrics_name_prefix),
        has_prometheus: flags.metrics_prometheus,
        tally: Tally::default(),
        streams: Streams::new(),
        stop: port.stop,
    });
    let counting = app.clone();
    tokio::spawn(async move { counting.count().await });
    face.router(move |request| answer(app.clone(), request))
}

impl App {
    /// Counts what happens, until the end.
    async fn count(&self) {
        tokio::select! {
            () = self.tally.follow(self.handle()) => {}
            () = self.stop.stopped() => {}
        }
    }

    fn handle(&self) -> &Handle<Services> {
        self.doors.handle()
    }

    /// `host:port` of who leads.
    fn leader(&self) -> Option<String> {
        let url = self.handle().leader()?;
        Some(url.split_once("://").map_or(&*url, |it| it.1).to_owned())
    }

    fn view(&self) -> View {
        self.handle().view().unwrap_or_default()
    }
}

fn now() -> Version {
    // Floats saturate when they become integers.
    Version((system::now() * 1000.0) as i64)
}

/// What pages are told of services.
#[derive(Clone, Copy)]
struct Browsed;

impl Told<View> for Browsed {
    fn page(&self, view: &View, is_past: bool) -> Vec<u8> {
        ui_stream::page(view, now(), is_past)
    }

    fn change(&self, before: &View, view: &View) -> Option<Vec<u8>> {
        ui_stream::change(before, view, now())
    }
}

async fn answer(app: Arc<App>, request: Request) -> Response {
    let asked = app.tally.traffic.asked(size(request.body()));
    let response = match app.doors.admit(request) {
        Ok(admitted) => app.clone().take_turn(admitted).await,
        Err(refusal) => *refusal,
    };
    let mut response = response::reword(response, |_, reason| said(reason)).await;
    asked.answered(response.status(), size(response.body()));
    let headers = response.headers_mut();
    for (name, value) in FRESH {
        let value = HeaderValue::from_static(value);
        headers.entry(name).or_insert(value);
    }
    let leader = app.handle().leader();
    if let Some(leader) = leader.and_then(|it| HeaderValue::try_from(it).ok()) {
        headers.entry(LEADER).or_insert(leader);
    }
    response
}

/// A reason as clients of Marathon read it.
fn said(reason: &str) -> Value {
    json!({ "message": reason })
}

fn refusal(status: StatusCode, reason: &str) -> Response {
    response::json(status, &said(reason))
}

impl App {
    /// Has the leader answer, unless too many others wait for that.
    async fn take_turn(self: Arc<Self>, admitted: Admitted) -> Response {
        let turn = self.turns.as_ref().map(Semaphore::try_acquire);
        if let Some(Err(_)) = turn {
            let reason = "too many requests at a time: --http_max_concurrent_requests";
            return refusal(StatusCode::SERVICE_UNAVAILABLE, reason);
        }
        let own = self.clone();
        let here = |client, request| own.answer(client, request);
        self.doors.answer(admitted, here).await
    }

    /// Answers a client that was let in, in the process that leads.
    async fn answer(self: Arc<Self>, client: access::Client, request: Request) -> Response {
        let (parts, body) = request.into_parts();
        if let Some(response) = self.own(&parts).await {
            return response;
        }
        // Most have none, and nothing to be waited for.
        let bytes = match body.is_end_stream() {
            true => Bytes::new(),
            false => match body::read(&parts.headers, body).await {
                Ok(bytes) => bytes,
                Err(refusal) => return *refusal,
            },
        };
        let shape = Shape::of(&parts);
        let client = Client {
            address: client
                .address
                .map_or_else(String::new, |it| it.ip().to_string()),
            principal: client.principal.map(|it| it.to_string()),
            scheme: self.scheme,
        };
        let own = self.clone();
        let address = client.address.clone();
        // The state may be large, and an answer shows all of it.
        let handled = disk(move || {
            let request = http::Request::from_parts(parts, bytes);
            let present = Present {
                view: own.view(),
                leader: own.leader(),
                now: now(),
            };
            match api::handle(&own.server, &present, &client, &request) {
                Handled::Answer(answer) => Done::Response(pack(&shape, answer)),
                handled => Done::Not(handled, shape),
            }
        });
        match handled.await {
            Done::Response(response) => response,
            Done::Not(Handled::Answer(answer), shape) => pack(&shape, answer),
            Done::Not(Handled::Ask(ask, then), shape) => match self.handle().ask(*ask).await {
                Ok(reply) => pack(&shape, then(reply)),
                Err(error) => refusal(error.status(), &error.to_string()),
            },
            Done::Not(Handled::Events(filter), _) => events::answer(&self, address, filter),
            Done::Not(Handled::Process(process), shape) => self.process(process, &shape),
        }
    }

    /// What pages ask beside Marathon's API, if that is it.
    async fn own(self: &Arc<Self>, parts: &Parts) -> Option<Response> {
        let path = parts.uri.path().strip_prefix("/tepui/v1/")?;
        let response = match path {
            "services" => change_stream::answer(self.handle(), &self.stop, parts, Browsed).await,
            _ if cluster_proxy::is_told(path) => {
                let framework = self.view().framework_id;
                cluster_proxy::answer(
                    &self.cluster,
                    self.handle(),
                    framework.as_deref(),
                    path,
                    parts,
                )
                .await
            }
            _ => return None,
        };
        Some(response)
    }

    /// What only the process can do.
    fn process(&self, process: Process, shape: &Shape) -> Response {
        match process {
            Process::Loggers => {
                let level = match logging::level() {
                    0 => self.server.flags.get("logging_level").cloned(),
                    1 => Some("DEBUG".to_owned()),
                    _ => Some("TRACE".to_owned()),
                };
                json_of(shape, &json!({ "ROOT": level }))
            }
            Process::Log {
                level,
                period,
                answer,
            } => {
                // What is logged always is not to be had less of.
                let level = match &*level {
                    "trace" => 2,
                    "debug" => 1,
                    _ => 0,
                };
                logging::raise(level, period.unwrap_or(FOR_GOOD));
                pack(shape, answer)
            }
            Process::Metrics => {
                let view = self.view();
                let metrics = self.tally.metrics(&view, self.streams.count());
                json_of(shape, &metrics.json(&self.prefix))
            }
            Process::Prometheus if !self.has_prometheus => {
                refusal(StatusCode::NOT_FOUND, "--disable_metrics_prometheus")
            }
            Process::Prometheus => {
                let view = self.view();
                let metrics = self.tally.metrics(&view, self.streams.count());
                shape.body(CONTENT_TYPE, metrics.text(&self.prefix).into())
            }
            Process::Abdicate { answer } => {
                let handle = self.handle().clone();
                tokio::spawn(async move {
                    tokio::time::sleep(ABDICATION).await;
                    handle.resign();
                });
                pack(shape, answer)
            }
        }
    }
}

/// What became of a request.
enum Done {
    Response(Response),
    /// Something is still to be waited for.
    Not(Handled, Shape),
}

fn json_of(shape: &Shape, value: &serde_json::Value) -> Response {
    shape.body("application/json", value.to_string().into())
}
