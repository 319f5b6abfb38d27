//! One request on its way to its answer.

use super::{Handled, Present, response::Answer, error::Error};
use crate::{
    Job,
    command::{Ask, Reply},
    graph::JobName,
    job::Dialect,
    runs::RunId,
    state::View,
};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, StatusCode};
use serde::de::DeserializeOwned;
use std::sync::Arc;
use tepui_driver_machine::Timestamp;

/// What a handler has: the request, what its path says, and what there is.
pub(super) struct Call<'a> {
    pub(super) present: &'a Present,
    /// Below `/scheduler`, as 2.4 had it.
    pub(super) is_old: bool,
    pub(super) request: &'a http::Request<Bytes>,
    /// What the path has for each name in braces.
    pub(super) names: Vec<String>,
    /// Decoded.
    pub(super) query: Vec<(String, String)>,
}

/// What a handler says.
pub(super) type Outcome = Result<Handled, Error>;

impl Call<'_> {
    /// Whose words it is in.
    pub(super) fn dialect(&self) -> Dialect {
        if self.is_old {
            Dialect::V2
        } else {
            Dialect::V3
        }
    }

    pub(super) fn view(&self) -> &View {
        &self.present.view
    }

    /// The first value of a parameter.
    pub(super) fn value(&self, name: &str) -> Option<&str> {
        let mut found = self.query.iter().filter(|(key, _)| key == name);
        found.next().map(|(_, value)| value.as_str())
    }

    /// A parameter that is a number. An empty one is none.
    ///
    /// # Errors
    /// 404 without a body, as in the original, whose numbers have 32 bits.
    pub(super) fn number(&self, name: &str, default: i32) -> Result<i32, Error> {
        match self.value(name).filter(|it| !it.is_empty()) {
            None => Ok(default),
            Some(text) => text.parse().map_err(|_| Error::Bare(StatusCode::NOT_FOUND)),
        }
    }

    /// What the path has for its first name in braces.
    pub(super) fn name(&self) -> JobName {
        self.names.first().map_or("", |it| it).into()
    }

    /// The run or the version of that job whose time, or whole id, is the second name: `what` says which.
    ///
    /// # Errors
    /// 400: it is no such time.
    pub(super) fn stamped(&self, what: &str) -> Result<RunId, Error> {
        let text = self.names.get(1).map_or("", |it| it);
        // Lists call a run `backup@1797000000123`.
        let of_job = text.strip_prefix(&*self.name());
        let time = of_job.and_then(|it| it.strip_prefix('@')).unwrap_or(text);
        let at = time.parse().map_err(|_| {
            let text = format!("'{text}' is no {what}: expected a number like 1797000000123");
            Error::invalid(text)
        })?;
        Ok(RunId {
            job: self.name(),
            at: Timestamp(at),
        })
    }

    /// The job of that name.
    ///
    /// # Errors
    /// 400: there is none.
    pub(super) fn job(&self) -> Result<&Arc<Job>, Error> {
        let name = self.name();
        let job = self.view().state.jobs.get(&name);
        job.ok_or_else(|| Error::invalid(format!("Job '{name}' not found")))
    }

    /// The body as JSON.
    ///
    /// # Errors
    /// 400: it is none.
    pub(super) fn json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        let body = self.request.body();
        serde_json::from_slice(body).map_err(|error| match body.is_empty() {
            true => Error::invalid("the request has no body"),
            false => Error::invalid(format!("the body cannot be read: {error}")),
        })
    }

    /// Has the machine decide. `then` makes the answer when it agrees.
    pub(super) fn ask(
        &self,
        ask: Ask,
        then: impl FnOnce(Reply) -> Answer + Send + 'static,
    ) -> Outcome {
        let is_old = self.is_old;
        let then = move |reply| match reply {
            Reply::Refused(refusal) => Error::from(refusal).answer(is_old),
            reply => then(reply),
        };
        Ok(Handled::Ask(ask, Box::new(then)))
    }

    /// The same where there is nothing to say about what was done.
    pub(super) fn order(&self, ask: Ask) -> Outcome {
        self.ask(ask, |_| super::response::done())
    }
}

/// Whether a list of media types has one, also by `*`. No list has all.
pub(super) fn takes(headers: &HeaderMap, name: HeaderName, media: &str) -> bool {
    let (kind, _) = media.split_once('/').unwrap_or((media, ""));
    let mut given = headers.get_all(name).iter().peekable();
    if given.peek().is_none() {
        return true;
    }
    let ranges = given.filter_map(|it| it.to_str().ok());
    ranges.flat_map(|it| it.split(',')).any(|range| {
        let mut parts = range.split(';').map(str::trim);
        let name = parts.next().unwrap_or_default();
        let is_refused = parts.any(|it| matches!(it, "q=0" | "q=0.0"));
        let fits = name.eq_ignore_ascii_case(media)
            || matches!(name, "*/*" | "*" | "")
            || name.strip_suffix("/*") == Some(kind);
        fits && !is_refused
    })
}
