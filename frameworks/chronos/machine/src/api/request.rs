//! The request context passed to handlers.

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
use http::StatusCode;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use tepui_framework_machine::{
    Timestamp,
    api::request::{QueryParams, encoding_hint},
};

/// An HTTP request with its parsed parameters and the state to serve it from.
pub(super) struct ApiRequest<'a> {
    pub(super) snapshot: &'a ChronosSnapshot,
    pub(super) access: &'a tepui_auth::teams::Access,
    /// The request uses the Chronos 2.4 prefix, `/scheduler`.
    pub(super) is_v2: bool,
    pub(super) http: &'a http::Request<Bytes>,
    /// The values of the route's `{...}` segments, in order.
    pub(super) path_params: Vec<String>,
    /// Percent-decoded query parameters.
    pub(super) query: QueryParams,
}

/// The return type of a handler.
pub(super) type HandlerResult = Result<ChronosApiAction, ChronosApiError>;

impl ApiRequest<'_> {
    /// Returns the API version that the path prefix selects.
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

    /// Returns the first value of a query parameter.
    pub(super) fn query_value(&self, name: &str) -> Option<&str> {
        self.query.values(name).next()
    }

    /// Parses an integer query parameter. Returns `default` if it is missing or empty.
    ///
    /// # Errors
    /// 404 without a body, as in Chronos, if the value is not a 32-bit integer.
    pub(super) fn query_int(&self, name: &str, default: i32) -> Result<i32, ChronosApiError> {
        match self.query_value(name).filter(|it| !it.is_empty()) {
            None => Ok(default),
            Some(text) => text
                .parse()
                .map_err(|_| ChronosApiError::StatusOnly(StatusCode::NOT_FOUND)),
        }
    }

    /// Parses a query parameter from 0 to `max`.
    ///
    /// # Errors
    /// 400 for any other value.
    pub(super) fn query_number(
        &self,
        name: &str,
        max: usize,
    ) -> Result<Option<usize>, ChronosApiError> {
        let parse = |text: &str| {
            text.parse().ok().filter(|it| *it <= max).ok_or_else(|| {
                let message = format!("{name}: expected a number from 0 to {max}, got '{text}'");
                ChronosApiError::bad_request(message)
            })
        };
        self.query_value(name).map(parse).transpose()
    }

    /// Returns the first path parameter, which is usually a job name.
    pub(super) fn path_name(&self) -> JobName {
        self.path_params.first().map_or("", |it| it).into()
    }

    /// Parses the second path parameter, a timestamp or a full ID, as a run or version of the job
    /// in the first. `kind` is "run" or "version", for the error message.
    ///
    /// # Errors
    /// 400 if the parameter is neither.
    pub(super) fn path_id(&self, kind: &str) -> Result<RunId, ChronosApiError> {
        let text = self.path_params.get(1).map_or("", |it| it);
        // Listings show the full ID, such as `backup@1797000000123`.
        let after_job_name = text.strip_prefix(&*self.path_name());
        let time = after_job_name
            .and_then(|it| it.strip_prefix('@'))
            .unwrap_or(text);
        let at = time.parse().map_err(|_| {
            let text = format!("invalid {kind} '{text}': expected a number like 1797000000123");
            ChronosApiError::bad_request(text)
        })?;
        Ok(RunId::new(self.path_name(), Timestamp(at)))
    }

    /// Returns the job named in the path.
    ///
    /// # Errors
    /// 400 if the job does not exist.
    pub(super) fn job(&self) -> Result<&Arc<Job>, ChronosApiError> {
        let name = self.path_name();
        let job = self.view().state.jobs.get(&name);
        job.ok_or_else(|| ChronosApiError::bad_request(format!("Job '{name}' not found")))
    }

    /// Deserializes the JSON body.
    ///
    /// # Errors
    /// 400 if the body is empty or invalid.
    pub(super) fn parse_body<T: DeserializeOwned>(&self) -> Result<T, ChronosApiError> {
        let body = self.http.body();
        if let Some(hint) = encoding_hint(body) {
            return Err(ChronosApiError::bad_request(hint));
        }
        serde_json::from_slice(body).map_err(|error| {
            if body.is_empty() {
                ChronosApiError::bad_request("the request has no body")
            } else {
                ChronosApiError::bad_request(format!("invalid request body: {error}"))
            }
        })
    }

    /// Submits a command to the state machine. `to_response` builds the response unless the command
    /// is rejected.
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

    /// Submits a command and responds with 204 unless it is rejected.
    pub(super) fn submit_no_content(&self, command: ChronosCommand) -> HandlerResult {
        self.submit(command, |_| super::response::no_content())
    }
}
