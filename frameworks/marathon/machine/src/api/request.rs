//! The request context passed to API handlers.

use super::{
    ApiAction, ClientInfo, ServerInfo,
    error::ErrorResponse,
    response::{self, ApiResponse},
};
use crate::{
    PathId,
    command::{ChangeOptions, CommandReply, MarathonCommand, RequestOrigin, RequestedChange},
    definition::App,
    state::SchedulerView,
};
use bytes::Bytes;
use http::{StatusCode, header};
use serde::de::DeserializeOwned;
use std::{ops::Deref, sync::Arc};
use tepui_framework_machine::{
    Timestamp,
    api::request::{QueryParams, accepted_media_types, encoding_hint, matches_media_type},
};

/// A handler's input: the request, its path and query parameters, and the current state.
pub(super) struct RequestContext<'a> {
    /// What the client may see, computed on first use.
    pub(super) view: &'a dyn Deref<Target = SchedulerView>,
    pub(super) server: &'a ServerInfo,
    /// The leader's `host:port`.
    pub(super) leader: Option<&'a str>,
    pub(super) now: Timestamp,
    pub(super) client: &'a ClientInfo,
    pub(super) request: &'a http::Request<Bytes>,
    /// The `{id}` path parameter, or the root if the route has none.
    pub(super) id: PathId,
    /// The trailing path parameter (`{task}` or `{version}`), if the route has one.
    pub(super) path_param: String,
    /// The decoded query parameters.
    pub(super) query: QueryParams,
}

/// The result of a handler.
pub(super) type HandlerResult = Result<ApiAction, ErrorResponse>;

impl RequestContext<'_> {
    /// Returns all values of a query parameter.
    pub(super) fn query_values(&self, name: &str) -> impl Iterator<Item = &str> {
        self.query.values(name)
    }

    /// Returns the first value of a query parameter.
    pub(super) fn query_value(&self, name: &str) -> Option<&str> {
        self.query_values(name).next()
    }

    /// Returns whether a boolean query parameter is set. Only `true` (case-insensitive) counts.
    pub(super) fn query_flag(&self, name: &str) -> bool {
        self.query_flag_or(name, false)
    }

    /// Returns a boolean query parameter, or `default` if it is absent.
    pub(super) fn query_flag_or(&self, name: &str, default: bool) -> bool {
        self.query_value(name)
            .map_or(default, |it| it.eq_ignore_ascii_case("true"))
    }

    /// Returns whether the `Accept` header allows this media type.
    pub(super) fn accepts(&self, media_type: &str) -> bool {
        matches_media_type(self.request.headers(), header::ACCEPT, media_type)
    }

    /// Returns the media types of the `Accept` header, in the client's order.
    pub(super) fn accepted_media_types(&self) -> impl Iterator<Item = &str> {
        accepted_media_types(self.request.headers())
    }

    /// Parses the body as JSON. As in Marathon, anything after the first value is ignored.
    ///
    /// # Errors
    /// 400 if the body is not valid JSON.
    pub(super) fn parse_body<T: DeserializeOwned>(&self) -> Result<T, ErrorResponse> {
        let body = self.request.body();
        let mut deserializer = serde_json::Deserializer::from_slice(body);
        T::deserialize(&mut deserializer).map_err(|error| {
            if body.is_empty() {
                ErrorResponse::invalid_json("the request has no body")
            } else {
                ErrorResponse::invalid_json(
                    encoding_hint(body).map_or(error.to_string(), str::to_owned),
                )
            }
        })
    }

    /// Returns the app named by the path.
    ///
    /// # Errors
    /// 404 if it does not exist.
    pub(super) fn app(&self) -> Result<&Arc<App>, ErrorResponse> {
        let app = self.view.state.apps.get(&self.id).filter(|it| !it.is_pod());
        app.ok_or_else(|| ErrorResponse::not_found(format!("App '{}' does not exist", self.id)))
    }

    /// Returns the pod with this ID.
    ///
    /// # Errors
    /// 404 if it does not exist.
    pub(super) fn pod(&self, id: &PathId) -> Result<&Arc<App>, ErrorResponse> {
        let pod = self.view.state.apps.get(id).filter(|it| it.is_pod());
        pod.ok_or_else(|| ErrorResponse::not_found(format!("Pod '{id}' does not exist")))
    }

    /// Submits a change to the state machine. `render` builds the response on success; rejections
    /// and dry-run plans are rendered the same way for all endpoints.
    pub(super) fn submit(
        &self,
        change: RequestedChange,
        render: impl FnOnce(CommandReply) -> ApiResponse + Send + 'static,
    ) -> HandlerResult {
        self.submit_with_force(self.query_flag("force"), change, render)
    }

    /// Like [`Self::submit`], for endpoints where `force` has a different default.
    pub(super) fn submit_with_force(
        &self,
        force: bool,
        change: RequestedChange,
        render: impl FnOnce(CommandReply) -> ApiResponse + Send + 'static,
    ) -> HandlerResult {
        let command = self.command(force, change);
        let render = |reply| match reply {
            CommandReply::Rejected(rejection) => ErrorResponse::from(rejection).into(),
            CommandReply::Plan(steps, _) => super::deployments::render_plan(&steps),
            reply => render(reply),
        };
        Ok(ApiAction::Submit(Box::new(command), Box::new(render)))
    }

    /// Returns the command for a change, with the request's options and origin.
    pub(super) fn command(&self, force: bool, change: RequestedChange) -> MarathonCommand {
        MarathonCommand {
            change,
            force,
            dry_run: self.query_flag("dryRun"),
            queue: self.query_flag("queue"),
            options: ChangeOptions {
                relaxed: self.query_flag("relaxed"),
                rollback: self.query_flag("rollback"),
            },
            origin: RequestOrigin {
                address: self.client.address.clone(),
                uri: self.request.uri().path().to_owned(),
                principal: self.client.principal.clone(),
                access: self.request.extensions().get().cloned().unwrap_or_default(),
            },
        }
    }

    /// Returns the `Location` header value for an ID: the request's scheme and host followed by the
    /// ID, without the API prefix.
    pub(super) fn location(&self, id: &PathId) -> String {
        let host = self.request.headers().get(header::HOST);
        match host.and_then(|it| it.to_str().ok()) {
            Some(host) => format!("{}://{host}{id}", self.client.scheme),
            None => id.to_string(),
        }
    }
}

/// Renders the reply to a change that always starts a deployment.
pub(super) fn render_deployment(reply: CommandReply) -> ApiResponse {
    match reply {
        CommandReply::DeploymentStarted { id, version, .. } => {
            response::deployment_result(StatusCode::OK, id, version)
        }
        _ => response::empty(StatusCode::OK),
    }
}
