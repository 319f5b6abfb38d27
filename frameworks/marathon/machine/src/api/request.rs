//! One request on its way to its answer.

use super::{
    ApiAction, ClientInfo, ServerInfo,
    error::ErrorResponse,
    response::{self, ApiResponse},
};
use crate::{
    PathId,
    command::{CommandReply, MarathonCommand, RequestOrigin, RequestedChange},
    definition::App,
    state::SchedulerView,
};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, StatusCode, header};
use serde::de::DeserializeOwned;
use std::sync::Arc;
use tepui_driver_machine::Timestamp;

/// What a handler has: the request, what its path says, and what there is.
pub(super) struct RequestContext<'a> {
    pub(super) view: &'a SchedulerView,
    pub(super) server: &'a ServerInfo,
    /// `host:port`
    pub(super) leader: Option<&'a str>,
    pub(super) now: Timestamp,
    pub(super) client: &'a ClientInfo,
    pub(super) request: &'a http::Request<Bytes>,
    /// `{id}` of the path; the root without.
    pub(super) id: PathId,
    /// The last part of the path, where the route names one.
    pub(super) path_param: String,
    /// Decoded.
    pub(super) query: Vec<(String, String)>,
}

/// What a handler says.
pub(super) type HandlerResult = Result<ApiAction, ErrorResponse>;

impl RequestContext<'_> {
    /// Every value of a parameter.
    pub(super) fn query_values(&self, name: &str) -> impl Iterator<Item = &str> {
        let matching = self.query.iter().filter(move |(key, _)| key == name);
        matching.map(|(_, value)| value.as_str())
    }

    /// Its first value.
    pub(super) fn query_value(&self, name: &str) -> Option<&str> {
        self.query_values(name).next()
    }

    /// Whether a switch is on: `true` in any letter case, nothing else.
    pub(super) fn query_flag(&self, name: &str) -> bool {
        self.query_flag_or(name, false)
    }

    /// The same for one that may be on without being named.
    pub(super) fn query_flag_or(&self, name: &str, default: bool) -> bool {
        self.query_value(name)
            .map_or(default, |it| it.eq_ignore_ascii_case("true"))
    }

    /// Whether the client takes answers of this type.
    pub(super) fn accepts(&self, media_type: &str) -> bool {
        matches_media_type(self.request.headers(), header::ACCEPT, media_type)
    }

    /// The media types that the client names, in its order.
    pub(super) fn accepted_media_types(&self) -> impl Iterator<Item = &str> {
        let headers = self.request.headers().get_all(header::ACCEPT).iter();
        let ranges = headers.filter_map(|it| it.to_str().ok());
        let ranges = ranges.flat_map(|it| it.split(','));
        ranges.map(|it| it.split(';').next().unwrap_or_default().trim())
    }

    /// The body as JSON. What follows the first value does not count, as in the original.
    ///
    /// # Errors
    /// 400: it is none.
    pub(super) fn parse_body<T: DeserializeOwned>(&self) -> Result<T, ErrorResponse> {
        let body = self.request.body();
        let mut deserializer = serde_json::Deserializer::from_slice(body);
        T::deserialize(&mut deserializer).map_err(|error| match body.is_empty() {
            true => ErrorResponse::invalid_json("the request has no body"),
            false => ErrorResponse::invalid_json(error.to_string()),
        })
    }

    /// The app that the path names.
    ///
    /// # Errors
    /// 404: there is none.
    pub(super) fn app(&self) -> Result<&Arc<App>, ErrorResponse> {
        let app = self.view.state.apps.get(&self.id);
        app.ok_or_else(|| ErrorResponse::not_found(format!("App '{}' does not exist", self.id)))
    }

    /// Has the machine decide. `then` makes the answer when it agrees; a refusal and the plan of a
    /// dry run are answered alike everywhere.
    pub(super) fn submit(
        &self,
        change: RequestedChange,
        render: impl FnOnce(CommandReply) -> ApiResponse + Send + 'static,
    ) -> HandlerResult {
        self.submit_with_force(self.query_flag("force"), change, render)
    }

    /// The same where `force` has another default.
    pub(super) fn submit_with_force(
        &self,
        force: bool,
        change: RequestedChange,
        render: impl FnOnce(CommandReply) -> ApiResponse + Send + 'static,
    ) -> HandlerResult {
        let command = MarathonCommand {
            change,
            force,
            dry_run: self.query_flag("dryRun"),
            queue: self.query_flag("queue"),
            origin: RequestOrigin {
                address: self.client.address.clone(),
                uri: self.request.uri().path().to_owned(),
                principal: self.client.principal.clone(),
            },
        };
        let render = |reply| match reply {
            CommandReply::Rejected(rejection) => ErrorResponse::from(rejection).into(),
            CommandReply::Plan(steps) => super::deployments::render_plan(&steps),
            reply => render(reply),
        };
        Ok(ApiAction::Submit(Box::new(command), Box::new(render)))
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
pub(super) fn render_deployment(reply: CommandReply) -> ApiResponse {
    match reply {
        CommandReply::DeploymentStarted { id, version, .. } => {
            response::deployment_result(StatusCode::OK, id, version)
        }
        _ => response::empty(StatusCode::OK),
    }
}

/// Whether a list of media types has one, also by `*`. No list has all.
pub(super) fn matches_media_type(headers: &HeaderMap, name: HeaderName, media_type: &str) -> bool {
    let (main_type, _) = media_type.split_once('/').unwrap_or((media_type, ""));
    let mut values = headers.get_all(name).iter().peekable();
    if values.peek().is_none() {
        return true;
    }
    values
        .filter_map(|it| it.to_str().ok())
        .flat_map(|it| it.split(','))
        .any(|range| {
            let mut parts = range.split(';').map(str::trim);
            let name = parts.next().unwrap_or_default();
            let is_excluded = parts.any(|it| matches!(it, "q=0" | "q=0.0"));
            let is_match = name.eq_ignore_ascii_case(media_type)
                || matches!(name, "*/*" | "*" | "")
                || name.strip_suffix("/*") == Some(main_type);
            is_match && !is_excluded
        })
}
