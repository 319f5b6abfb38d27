//! Handlers for the process itself (leader, configuration, logging, metrics) and for endpoints that
//! Marathon has removed.

use super::{
    ApiAction, ShellAction,
    error::ErrorResponse,
    events::EventFilter,
    request::{HandlerResult, RequestContext},
    response,
};
use crate::{
    OrderedJson,
    definition::json::{ObjectParser, group_by_field, non_negative_int, one_of, string_matching},
};
use http::{StatusCode, header};
use serde::Serialize;
use serde_json::{Value, json};
use std::time::Duration;

/// Redirects browsers to the web UI.
pub(super) fn root(ctx: &RequestContext<'_>) -> HandlerResult {
    Ok(if ctx.accepts("text/html") {
        response::with_header(response::empty(StatusCode::FOUND), header::LOCATION, "/ui/").into()
    } else {
        response::empty(StatusCode::NO_CONTENT).into()
    })
}

/// Responds in the first supported media type of `Accept`, or in plain text if there is no such
/// header.
pub(super) fn ping(ctx: &RequestContext<'_>) -> HandlerResult {
    let media_type = ctx.accepted_media_types().find_map(|it| match it {
        "application/json" | "application/*" => Some("application/json"),
        "text/html" => Some("text/html"),
        "text/plain" | "text/*" | "*/*" | "*" => Some("text/plain"),
        _ => None,
    });
    let has_no_accept = ctx.accepted_media_types().next().is_none();
    Ok(match media_type.or(has_no_accept.then_some("text/plain")) {
        Some("application/json") => response::ok("pong").into(),
        Some(content_type) => {
            let response = response::plain_text(StatusCode::OK, "pong");
            response::with_header(response, header::CONTENT_TYPE, content_type).into()
        }
        None => response::empty(StatusCode::NO_CONTENT).into(),
    })
}

pub(super) fn config(ctx: &RequestContext<'_>) -> HandlerResult {
    Ok(response::ok(&ctx.server.flags).into())
}

pub(super) fn loggers(_: &RequestContext<'_>) -> HandlerResult {
    Ok(ApiAction::RunInShell(ShellAction::ListLoggers))
}

const LEVELS: &[(&str, &str)] = &[
    ("trace", "trace"),
    ("debug", "debug"),
    ("info", "info"),
    ("warn", "warn"),
    ("error", "error"),
];

/// Sets the log level, permanently or for `durationSeconds`.
pub(super) fn set_logger(ctx: &RequestContext<'_>) -> HandlerResult {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct LoggerChangeJson {
        logger: String,
        level: &'static str,
        #[serde(skip_serializing_if = "Option::is_none")]
        duration_seconds: Option<u32>,
    }
    let body: OrderedJson = ctx.parse_body()?;
    let mut it = ObjectParser::new(&body);
    let change = LoggerChangeJson {
        logger: it.required(
            "logger",
            string_matching(|it| !it.is_empty(), "a logger name (ROOT for all loggers)"),
        ),
        level: it.required("level", one_of(LEVELS)),
        duration_seconds: it.optional("durationSeconds", non_negative_int),
    };
    let change = it
        .finish(change)
        .map_err(|it| ErrorResponse::unparsable_fields(&group_by_field(it)))?;
    let duration = change.duration_seconds;
    Ok(ApiAction::RunInShell(ShellAction::SetLogLevel {
        level: change.level.to_owned(),
        duration: duration.map(|it| Duration::from_secs(it.into())),
        response: response::ok(&change),
    }))
}

pub(super) fn metrics(_: &RequestContext<'_>) -> HandlerResult {
    Ok(ApiAction::RunInShell(ShellAction::Metrics))
}

pub(super) fn prometheus(_: &RequestContext<'_>) -> HandlerResult {
    Ok(ApiAction::RunInShell(ShellAction::Prometheus))
}

pub(super) fn events(ctx: &RequestContext<'_>) -> HandlerResult {
    // A wildcard is not enough: a client that accepts anything does not expect an endless response.
    if ctx
        .accepted_media_types()
        .any(|it| it == "text/event-stream")
    {
        Ok(ApiAction::StreamEvents(EventFilter::from_request(ctx)))
    } else {
        Err(ErrorResponse::new(
            StatusCode::METHOD_NOT_ALLOWED,
            "the event stream requires the header Accept: text/event-stream",
        ))
    }
}

/// Handles `/v2/info`.
pub(super) fn info(ctx: &RequestContext<'_>) -> HandlerResult {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct InfoJson<'a> {
        name: &'static str,
        version: &'static str,
        buildref: &'a str,
        elected: bool,
        #[serde(skip_serializing_if = "Option::is_none")]
        leader: Option<&'a str>,
        #[serde(skip_serializing_if = "Option::is_none")]
        framework_id: Option<&'a str>,
        #[serde(flatten)]
        config: &'a Value,
    }
    let server = ctx.server;
    Ok(response::ok(&InfoJson {
        name: "marathon",
        version: super::VERSION,
        buildref: &server.build,
        elected: ctx.leader.is_some(),
        leader: ctx.leader,
        framework_id: ctx.view.framework_id.as_deref(),
        config: &server.config,
    })
    .into())
}

pub(super) fn leader(ctx: &RequestContext<'_>) -> HandlerResult {
    match ctx.leader {
        Some(leader) => Ok(response::ok(&json!({ "leader": leader })).into()),
        None => Err(ErrorResponse::not_found("There is no leader")),
    }
}

/// Gives up leadership after the response has been sent.
pub(super) fn abdicate(ctx: &RequestContext<'_>) -> HandlerResult {
    if ["backup", "restore"]
        .iter()
        .any(|it| ctx.query_value(it).is_some())
    {
        return Err(ErrorResponse::unprocessable(
            "backup and restore are not supported here: the scheduler's state is stored on the \
             masters, so use `tepui master backup`",
        ));
    }
    let response = response::ok(&json!({ "message": "Leadership abdicated" }));
    Ok(ApiAction::RunInShell(ShellAction::Abdicate { response }))
}

/// Returns an empty list: plugins are not supported.
pub(super) fn plugins(_: &RequestContext<'_>) -> HandlerResult {
    Ok(response::ok(&json!({ "plugins": [] })).into())
}

pub(super) fn artifacts(_: &RequestContext<'_>) -> HandlerResult {
    Err(ErrorResponse::gone(
        "the artifact store was removed in Marathon 1.5: host the files on a web server and list \
         them in `fetch`",
    ))
}

pub(super) fn subscriptions(_: &RequestContext<'_>) -> HandlerResult {
    Err(ErrorResponse::gone(
        "event callbacks were removed in Marathon 1.5: subscribe to /v2/events instead",
    ))
}

pub(super) fn schema(_: &RequestContext<'_>) -> HandlerResult {
    Err(ErrorResponse::gone(
        "the JSON schema was removed in Marathon 1.7: validate a definition with POST \
         /v2/apps?dryRun=true",
    ))
}
