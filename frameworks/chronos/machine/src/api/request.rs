//! One request on its way to its answer.

use super::{ChronosApiAction, ChronosSnapshot, error::ChronosApiError, response::ChronosResponse};
use crate::{
    Job,
    command::{ChronosCommand, ChronosReply},
    graph::JobName,
    job::ChronosApiVersion,
    runs::RunId,
    state::ChronosView,
};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, StatusCode};
use serde::de::DeserializeOwned;
use std::sync::Arc;
use tepui_driver_machine::Timestamp;

/// What a handler has: the request, what its path says, and what there is.
pub(super) struct ApiRequest<'a> {
    pub(super) snapshot: &'a ChronosSnapshot,
    /// Below `/scheduler`, as 2.4 had it.
    pub(super) is_v2: bool,
    pub(super) http: &'a http::Request<Bytes>,
    /// What the path has for each name in braces.
    pub(super) path_params: Vec<String>,
    /// Decoded.
    pub(super) query: Vec<(String, String)>,
}

/// What a handler says.
pub(super) type HandlerResult = Result<ChronosApiAction, ChronosApiError>;

impl ApiRequest<'_> {
    /// Whose words it is in.
    pub(super) fn api_version(&self) -> ChronosApiVersion {
        if self.is_v2 {
            ChronosApiVersion::V2
        } else {
            ChronosApiVersion::V3
        }
    }

    pub(super) fn view(&self) -> &ChronosView {
        &self.snapshot.view
    }

    /// The first value of a parameter.
    pub(super) fn query_value(&self, name: &str) -> Option<&str> {
        let mut matching = self.query.iter().filter(|(key, _)| key == name);
        matching.next().map(|(_, value)| value.as_str())
    }

    /// A parameter that is a number. An empty one is none.
    ///
    /// # Errors
    /// 404 without a body, as in the original, whose numbers have 32 bits.
    pub(super) fn query_int(&self, name: &str, default: i32) -> Result<i32, ChronosApiError> {
        match self.query_value(name).filter(|it| !it.is_empty()) {
            None => Ok(default),
            Some(text) => text
                .parse()
                .map_err(|_| ChronosApiError::StatusOnly(StatusCode::NOT_FOUND)),
        }
    }

    /// What the path has for its first name in braces.
    pub(super) fn path_name(&self) -> JobName {
        self.path_params.first().map_or("", |it| it).into()
    }

    /// The run or the version of that job whose time, or whole id, is the second name: `what` says which.
    ///
    /// # Errors
    /// 400: it is no such time.
    pub(super) fn path_id(&self, kind: &str) -> Result<RunId, ChronosApiError> {
        let text = self.path_params.get(1).map_or("", |it| it);
        // Lists call a run `backup@1797000000123`.
        let after_job_name = text.strip_prefix(&*self.path_name());
        let time = after_job_name
            .and_then(|it| it.strip_prefix('@'))
            .unwrap_or(text);
        let at = time.parse().map_err(|_| {
            let text = format!("invalid {kind} '{text}': expected a number like 1797000000123");
            ChronosApiError::bad_request(text)
        })?;
        Ok(RunId {
            job: self.path_name(),
            at: Timestamp(at),
        })
    }

    /// The job of that name.
    ///
    /// # Errors
    /// 400: there is none.
    pub(super) fn job(&self) -> Result<&Arc<Job>, ChronosApiError> {
        let name = self.path_name();
        let job = self.view().state.jobs.get(&name);
        job.ok_or_else(|| ChronosApiError::bad_request(format!("Job '{name}' not found")))
    }

    /// The body as JSON.
    ///
    /// # Errors
    /// 400: it is none.
    pub(super) fn parse_body<T: DeserializeOwned>(&self) -> Result<T, ChronosApiError> {
        let body = self.http.body();
        serde_json::from_slice(body).map_err(|error| match body.is_empty() {
            true => ChronosApiError::bad_request("the request has no body"),
            false => ChronosApiError::bad_request(format!("invalid request body: {error}")),
        })
    }

    /// Has the machine decide. `then` makes the answer when it agrees.
    pub(super) fn submit(
        &self,
        command: ChronosCommand,
        to_response: impl FnOnce(ChronosReply) -> ChronosResponse + Send + 'static,
    ) -> HandlerResult {
        let is_v2 = self.is_v2;
        let to_response = move |reply| match reply {
            ChronosReply::Rejected(rejection) => {
                ChronosApiError::from(rejection).into_response(is_v2)
            }
            reply => to_response(reply),
        };
        Ok(ChronosApiAction::Submit(command, Box::new(to_response)))
    }

    /// The same where there is nothing to say about what was done.
    pub(super) fn submit_no_content(&self, command: ChronosCommand) -> HandlerResult {
        self.submit(command, |_| super::response::no_content())
    }
}

/// Whether a list of media types has one, also by `*`. No list has all.
pub(super) fn matches_media_type(headers: &HeaderMap, name: HeaderName, media_type: &str) -> bool {
    let (main_type, _) = media_type.split_once('/').unwrap_or((media_type, ""));
    let mut values = headers.get_all(name).iter().peekable();
    if values.peek().is_none() {
        return true;
    }
    let ranges = values.filter_map(|it| it.to_str().ok());
    ranges.flat_map(|it| it.split(',')).any(|range| {
        let mut parts = range.split(';').map(str::trim);
        let name = parts.next().unwrap_or_default();
        let is_excluded = parts.any(|it| matches!(it, "q=0" | "q=0.0"));
        let is_match = name.eq_ignore_ascii_case(media_type)
            || matches!(name, "*/*" | "*" | "")
            || name.strip_suffix("/*") == Some(main_type);
        is_match && !is_excluded
    })
}
