//! One request on its way to its answer.

use super::{
    Client, Handled, Server,
    response::{self, Answer},
    error::Error,
};
use crate::{
    PathId,
    command::{Ask, Change, Origin, Reply},
    definition::App,
    state::View,
};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, StatusCode, header};
use serde::de::DeserializeOwned;
use std::sync::Arc;
use tepui_driver_machine::Timestamp;

/// What a handler has: the request, what its path says, and what there is.
pub(super) struct Call<'a> {
    pub(super) view: &'a View,
    pub(super) server: &'a Server,
    /// `host:port`
    pub(super) leader: Option<&'a str>,
    pub(super) now: Timestamp,
    pub(super) client: &'a Client,
    pub(super) request: &'a http::Request<Bytes>,
    /// `{id}` of the path; the root without.
    pub(super) id: PathId,
    /// The last part of the path, where the route names one.
    pub(super) last: String,
    /// Decoded.
    pub(super) query: Vec<(String, String)>,
}

/// What a handler says.
pub(super) type Outcome = Result<Handled, Error>;

impl Call<'_> {
    /// Every value of a parameter.
    pub(super) fn values(&self, name: &str) -> impl Iterator<Item = &str> {
        let found = self.query.iter().filter(move |(key, _)| key == name);
        found.map(|(_, value)| value.as_str())
    }

    /// Its first value.
    pub(super) fn value(&self, name: &str) -> Option<&str> {
        self.values(name).next()
    }

    /// Whether a switch is on: `true` in any letter case, nothing else.
    pub(super) fn switch(&self, name: &str) -> bool {
        self.switch_or(name, false)
    }

    /// The same for one that may be on without being named.
    pub(super) fn switch_or(&self, name: &str, default: bool) -> bool {
        self.value(name)
            .map_or(default, |it| it.eq_ignore_ascii_case("true"))
    }

    /// Whether the client takes answers of this type.
    pub(super) fn takes(&self, media: &str) -> bool {
        takes(self.request.headers(), header::ACCEPT, media)
    }

    /// The media types that the client names, in its order.
    pub(super) fn accepted(&self) -> impl Iterator<Item = &str> {
        let headers = self.request.headers().get_all(header::ACCEPT).iter();
        let ranges = headers.filter_map(|it| it.to_str().ok());
        let ranges = ranges.flat_map(|it| it.split(','));
        ranges.map(|it| it.split(';').next().unwrap_or_default().trim())
    }

    /// The body as JSON. What follows the first value does not count, as in the original.
    ///
    /// # Errors
    /// 400: it is none.
    pub(super) fn json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        let body = self.request.body();
        let mut reader = serde_json::Deserializer::from_slice(body);
        T::deserialize(&mut reader).map_err(|error| match body.is_empty() {
            true => Error::no_json("the request has no body"),
            false => Error::no_json(error.to_string()),
        })
    }

    /// The app that the path names.
    ///
    /// # Errors
    /// 404: there is none.
    pub(super) fn app(&self) -> Result<&Arc<App>, Error> {
        let app = self.view.state.apps.get(&self.id);
        app.ok_or_else(|| Error::absent(format!("App '{}' does not exist", self.id)))
    }

    /// Has the machine decide. `then` makes the answer when it agrees; a refusal and the plan of a
    /// dry run are answered alike everywhere.
    pub(super) fn ask(
        &self,
        change: Change,
        then: impl FnOnce(Reply) -> Answer + Send + 'static,
    ) -> Outcome {
        self.ask_with(self.switch("force"), change, then)
    }

    /// The same where `force` has another default.
    pub(super) fn ask_with(
        &self,
        force: bool,
        change: Change,
        then: impl FnOnce(Reply) -> Answer + Send + 'static,
    ) -> Outcome {
        let ask = Ask {
            change,
            force,
            dry_run: self.switch("dryRun"),
            queue: self.switch("queue"),
            origin: Origin {
                address: self.client.address.clone(),
                uri: self.request.uri().path().to_owned(),
                principal: self.client.principal.clone(),
            },
        };
        let then = |reply| match reply {
            Reply::Refused(refusal) => Error::from(refusal).into(),
            Reply::Plan(steps) => super::deployments::plan(&steps),
            reply => then(reply),
        };
        Ok(Handled::Ask(Box::new(ask), Box::new(then)))
    }

    /// Where something is, as the header `Location` says it: below the address that the client
    /// has asked, without the way through the API.
    pub(super) fn location(&self, id: &PathId) -> String {
        let host = self.request.headers().get(header::HOST);
        match host.and_then(|it| it.to_str().ok()) {
            Some(host) => format!("{}://{host}{id}", self.client.scheme),
            None => id.to_string(),
        }
    }
}

/// The answer to a change that is always a deployment.
pub(super) fn deployed(reply: Reply) -> Answer {
    match reply {
        Reply::Deploys { id, version, .. } => response::deployment(StatusCode::OK, id, version),
        _ => response::empty(StatusCode::OK),
    }
}

/// Whether a list of media types has one, also by `*`. No list has all.
pub(super) fn takes(headers: &HeaderMap, name: HeaderName, media: &str) -> bool {
    let (kind, _) = media.split_once('/').unwrap_or((media, ""));
    let mut given = headers.get_all(name).iter().peekable();
    if given.peek().is_none() {
        return true;
    }
    given
        .filter_map(|it| it.to_str().ok())
        .flat_map(|it| it.split(','))
        .any(|range| {
            let mut parts = range.split(';').map(str::trim);
            let name = parts.next().unwrap_or_default();
            let is_refused = parts.any(|it| matches!(it, "q=0" | "q=0.0"));
            let fits = name.eq_ignore_ascii_case(media)
                || matches!(name, "*/*" | "*" | "")
                || name.strip_suffix("/*") == Some(kind);
            fits && !is_refused
        })
}
