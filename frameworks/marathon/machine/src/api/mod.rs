//! Marathon's REST API: a request becomes an answer, or an [`Ask`] whose [`Reply`] becomes one.
//!
//! Everything here is pure. What leads a request here, and does what only the process can do
//! ([`Process`]), is in `tepui-marathon`.
//!
//! [`handle`] finds the route of a path (`routes`) and hands the request to the file of that noun:
//! `apps`, `tasks`, `groups`, `deployments`, `queue` ... `shown` writes apps and tasks the same way
//! in all of them.

mod response;
mod apps;
pub mod ui_stream;
mod request;
mod deployments;
mod embed;
mod error;
pub mod events;
mod groups;
mod offers;
mod pods;
mod queue;
mod routes;
mod secrets;
mod selector;
mod server;
mod serialize;
mod tasks;
mod versions;

pub use response::Answer;

use crate::{Ask, Reply, state::View};
use bytes::Bytes;
use request::{Call, takes};
use error::Error;
use http::{Method, StatusCode, header};
use serde_json::Value;
use std::{collections::BTreeMap, time::Duration};
use tepui_driver_machine::Timestamp;

/// As which version of Marathon clients may take us.
pub const VERSION: &str = "1.11.26";

/// What answers say of the process that the machine does not know: how it was started.
#[derive(Clone, Debug, Default)]
pub struct Server {
    /// Which version of ours it is.
    pub build: String,
    /// Every flag that has a value, without secrets.
    pub flags: BTreeMap<String, String>,
    /// `marathon_config`, `zookeeper_config` and `http_config` of `/v2/info`.
    pub config: Value,
    /// `--deprecated_features=text_plain_tasks`
    pub has_text_tasks: bool,
    /// `--deprecated_features=api_heavy_events`: plans are heavy unless a client says otherwise.
    pub has_heavy_events: bool,
}

/// What there is, at one moment.
#[derive(Clone, Debug, Default)]
pub struct Present {
    /// What is stored, and what waits.
    pub view: View,
    /// `host:port` of the leader; `None` while there is none.
    pub leader: Option<String>,
    /// The time.
    pub now: Timestamp,
}

/// Who sends a request, and over what.
#[derive(Clone, Debug, Default)]
pub struct Client {
    /// Its address, without a port.
    pub address: String,
    /// Who it is, where accounts are needed.
    pub principal: Option<String>,
    /// `http` or `https`
    pub scheme: &'static str,
}

/// What is to be done with a request.
pub enum Handled {
    /// This is its answer.
    Answer(Answer),
    /// The machine decides.
    Ask(Box<Ask>, Then),
    /// What happens is told until the client goes away.
    Events(events::Filter),
    /// Only the process can do it.
    Process(Process),
}

/// Makes the answer of a reply.
pub type Then = Box<dyn FnOnce(Reply) -> Answer + Send>;

/// What only the process can do.
#[derive(Debug)]
pub enum Process {
    /// Says what is logged.
    Loggers,
    /// Logs from this level on.
    Log {
        /// `trace`, `debug`, `info`, `warn` or `error`.
        level: String,
        /// Then it is again as it was.
        period: Option<Duration>,
        /// When that is done.
        answer: Answer,
    },
    /// Shows metrics as JSON.
    Metrics,
    /// Shows them for Prometheus.
    Prometheus,
    /// Has somebody else lead, once the answer has left.
    Abdicate {
        /// For who asked for that.
        answer: Answer,
    },
}

impl From<Answer> for Handled {
    fn from(answer: Answer) -> Handled {
        Handled::Answer(answer)
    }
}

/// Decides what is to be done with a request. A body for HEAD is left to whoever sends the answer.
pub fn handle(
    server: &Server,
    present: &Present,
    client: &Client,
    request: &http::Request<Bytes>,
) -> Handled {
    let path = request.uri().path();
    let decoded: Vec<_> = path
        .split('/')
        .filter(|it| !it.is_empty())
        .map(|it| percent_encoding::percent_decode_str(it).decode_utf8_lossy())
        .collect();
    let segments: Vec<&str> = decoded.iter().map(|it| &**it).collect();
    let Some((route, id, last)) = routes::find(&segments) else {
        let error = Error::new(StatusCode::NOT_FOUND, format!("URI not found: {path}"));
        return Handled::Answer(error.into());
    };
    if request.method() == Method::OPTIONS {
        let answer = response::with(
            response::empty(StatusCode::OK),
            header::ALLOW,
            &route.allowed(),
        );
        return response::with(answer, header::CONTENT_TYPE, "application/json").into();
    }
    let query = request.uri().query().unwrap_or_default();
    let call = Call {
        view: &present.view,
        server,
        leader: present.leader.as_deref(),
        now: present.now,
        client,
        request,
        id,
        last,
        query: form_urlencoded::parse(query.as_bytes())
            .into_owned()
            .collect(),
    };
    let handled = fit(route, request).and_then(|handler| handler(&call));
    handled.unwrap_or_else(|error| Handled::Answer(error.into()))
}

/// Who answers.
///
/// # Errors
/// 405, 415 and 406: nobody does so, of this, or in a way that the client understands.
fn fit(route: &routes::Route, request: &http::Request<Bytes>) -> Result<routes::Handler, Error> {
    let (method, headers) = (request.method().as_str(), request.headers());
    let Some(handler) = route.handler(method) else {
        let message = format!("expected one of {}, and not {method}", route.allowed());
        return Err(Error::new(StatusCode::METHOD_NOT_ALLOWED, message));
    };
    let json = "application/json";
    // Also of a GET, which has no body.
    if route.only_json && !takes(headers, header::CONTENT_TYPE, json) {
        let message = "expected a body of Content-Type application/json";
        return Err(Error::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, message));
    }
    if route.makes_json && !takes(headers, header::ACCEPT, json) {
        let message = "the answer is application/json";
        return Err(Error::new(StatusCode::NOT_ACCEPTABLE, message));
    }
    Ok(handler)
}
