//! What answers at the port: requests go to `tepui_chronos_machine::api`, and what that leaves to the process is done
//! here.

use crate::{config::Config, metrics};
use axum::{Router, body::HttpBody as _, extract::Request, response::Response};
use bytes::Bytes;
use http::{StatusCode, request::Parts};
use include_dir::{Dir, include_dir};
use serde_json::{Value, json};
use std::sync::{Arc, LazyLock};
use tepui_chronos_machine::{
    Jobs, Settings,
    api::{
        self, Handled, Present, Then,
        ui_stream::{self, Scene},
    },
    command::Ask,
    state::View,
};
use tepui_driver::{
    Handle,
    api::{
        Doors, cluster_proxy,
        response::{pack, reword, size},
        web_ui::Face,
        change_stream::{self, Told},
    },
    machine::Timestamp,
    metrics::{CONTENT_TYPE, Traffic},
    process::{Port, Program as _},
};
use tepui_operator_api::Api;
use tepui_server::{
    body,
    web_ui::Pages,
    listener::Stop,
    respond::{self, Shape},
    common_endpoints::disk,
    system,
};

static BUILT: Dir = include_dir!("$CARGO_MANIFEST_DIR/../../web/dist/jobs");
static PAGES: LazyLock<Pages> = LazyLock::new(|| {
    let page = include_str!("../../../web/dist/jobs/index.html");
    Pages::new(&BUILT, page)
});

/// Parts of the process that all requests share.
struct App {
    doors: Doors<Jobs>,
    settings: Settings,
    /// The masters, for what is not a scheduler's business.
    cluster: Api,
    has_mail: bool,
    traffic: Traffic,
    stop: Stop,
}

/// The router of the port; owners are told what happens from now on.
pub(crate) fn router(config: Config, port: Port<Jobs>) -> Router {
    let settings = config.settings(&port.url);
    let face = Face::new(&PAGES, config.surroundings(), port.address, config.name());
    let people = settings.webui_url.clone();
    let app = Arc::new(App {
        doors: port.doors,
        settings,
        cluster: port.cluster,
        has_mail: config.notices.has_mail(),
        traffic: Traffic::default(),
        stop: port.stop,
    });
    let (own, jobs) = (app.clone(), app.handle().clone());
    tokio::spawn(async move {
        tokio::select! {
            () = own.traffic.follow() => {}
            () = config.notices.follow(jobs, people) => {}
            () = own.stop.stopped() => {}
        }
    });
    face.router(move |request| answer(app.clone(), request))
}

fn now() -> Timestamp {
    // Floats saturate when they become integers.
    Timestamp((system::now() * 1000.0) as i64)
}

/// What pages are told of jobs.
#[derive(Clone, Copy)]
struct Browsed {
    has_mail: bool,
}

impl Told<View> for Browsed {
    fn page(&self, view: &View, is_past: bool) -> Vec<u8> {
        let scene = Scene {
            now: now(),
            is_past,
            has_mail: self.has_mail,
        };
        ui_stream::page(view, scene)
    }

    fn change(&self, before: &View, view: &View) -> Option<Vec<u8>> {
        ui_stream::change(before, view, now())
    }
}

async fn answer(app: Arc<App>, request: Request) -> Response {
    // 2.4 says in plain text what is wrong.
    let is_old = request.uri().path().starts_with("/scheduler");
    let asked = app.traffic.asked(size(request.body()));
    let own = app.clone();
    let here = |_, request| own.answer(request);
    let mut response = match app.doors.admit(request) {
        Ok(admitted) => app.doors.answer(admitted, here).await,
        Err(refusal) => *refusal,
    };
    if !is_old {
        response = reword(response, said).await;
    }
    asked.answered(response.status(), size(response.body()));
    response
}

/// A reason as clients of Chronos 3 read it.
fn said(status: StatusCode, reason: &str) -> Value {
    json!({ "message": reason, "status": status.canonical_reason() })
}

/// What became of a request.
enum Done {
    Response(Response),
    /// The machine is still to decide.
    Ask(Ask, Then, Shape),
}

impl App {
    fn handle(&self) -> &Handle<Jobs> {
        self.doors.handle()
    }

    fn view(&self) -> View {
        self.handle().view().unwrap_or_default()
    }

    fn present(&self) -> Present {
        let leader = self.handle().leader();
        Present {
            view: self.view(),
            settings: self.settings.clone(),
            leader: leader.map(|url| url.split_once("://").map_or(&*url, |it| it.1).to_owned()),
            now: now(),
        }
    }

    /// Answers a client that was let in, in the process that leads.
    async fn answer(self: Arc<Self>, request: Request) -> Response {
        let (parts, body) = request.into_parts();
        if let Some(response) = self.clone().own(&parts).await {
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
        let (own, shape) = (self.clone(), Shape::of(&parts));
        // There may be many jobs, and an answer shows all of them.
        let done = disk(move || {
            let request = http::Request::from_parts(parts, bytes);
            match api::handle(&own.present(), &request) {
                Handled::Answer(answer) => Done::Response(pack(&shape, answer)),
                Handled::Ask(ask, then) => Done::Ask(ask, then, shape),
            }
        });
        match done.await {
            Done::Response(response) => response,
            Done::Ask(ask, then, shape) => match self.handle().ask(ask).await {
                Ok(reply) => pack(&shape, then(reply)),
                Err(error) => respond::text(error.status(), error.to_string()),
            },
        }
    }

    /// What only the process knows, if that is asked for.
    async fn own(self: Arc<Self>, parts: &Parts) -> Option<Response> {
        let path = parts.uri.path();
        let told = path.strip_prefix("/tepui/v1/").unwrap_or_default();
        if cluster_proxy::is_told(told) {
            let framework = self.view().framework_id;
            let framework = framework.as_deref();
            return Some(cluster_proxy::answer(&self.cluster, self.handle(), framework, told, parts).await);
        }
        if !matches!(path, "/metrics" | "/metrics/prometheus" | "/tepui/v1/jobs") {
            return None;
        }
        if let Err(refusal) = respond::check_method(&parts.method, "GET") {
            return Some(*refusal);
        }
        if told == "jobs" {
            let has_mail = self.has_mail;
            let told = Browsed { has_mail };
            return Some(change_stream::answer(self.handle(), &self.stop, parts, told).await);
        }
        let (is_json, shape) = (path == "/metrics", Shape::of(parts));
        let measured = disk(move || {
            let (traffic, view) = (&self.traffic, self.view());
            match is_json {
                true => shape.json(metrics::json(traffic, &view).to_string()),
                false => shape.body(CONTENT_TYPE, metrics::text(traffic, &view).into()),
            }
        });
        Some(measured.await)
    }
}
