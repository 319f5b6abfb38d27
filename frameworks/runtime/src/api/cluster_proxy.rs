//! Proxies the web UI's reads to masters and agents, which the browser may be unable to reach
//! directly.
//!
//! Requests use the scheduler's own credentials. To keep a client from seeing more than the
//! scheduler's own data, the proxy allows only the agent list, the scheduler's endpoints, traffic
//! and volumes, and the files and output of its tasks.

use crate::{SchedulerHandle, SendScheduler};
use axum::{body::Body, response::Response};
use http::{HeaderName, StatusCode, header, request::Parts};
use std::time::Duration;
use tepui_operator_api::Api;
use tepui_service::{
    auth::teams::{Access, Level, Need},
    http::{
        respond::{check_method, text},
        routing::parse_urlencoded,
    },
};

/// The agent endpoints that may be read through the proxy.
const ALLOWED_AGENT_PATHS: [&str; 8] = [
    "files/browse",
    "files/download",
    "files/read",
    "tepui/v1/output",
    "tepui/v1/output/at",
    "tepui/v1/output/search",
    "tepui/v1/results/tar",
    "tepui/v1/runs",
];
/// The master endpoint that lists agents.
const AGENT_LIST_PATH: &str = "list/agents";
/// The master endpoint that lists endpoints.
pub(super) const ENDPOINTS_PATH: &str = "endpoints";
/// The master endpoints whose responses are limited to this scheduler's framework.
const FRAMEWORK_PATHS: [&str; 3] = [ENDPOINTS_PATH, "traffic", "volumes"];
/// The query parameters that a client may pass to those endpoints.
const FRAMEWORK_PARAMETERS: [&str; 3] = ["service", "since", "watch"];
/// Response headers that are relayed to the client, in addition to those that start with `tepui-`.
const RELAYED_HEADERS: [HeaderName; 3] = [
    header::CONTENT_TYPE,
    header::CONTENT_LENGTH,
    header::CONTENT_DISPOSITION,
];
/// Timeout of a proxied request, long enough to download a large file.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3600);

/// Returns whether a path under `/tepui/v1/` is served by this proxy.
pub fn is_proxied_path(path: &str) -> bool {
    path == AGENT_LIST_PATH || FRAMEWORK_PATHS.contains(&path) || path.starts_with("agents/")
}

/// Proxies an authenticated client's request. `framework_id` is this scheduler's framework ID.
pub async fn proxy_request<S: SendScheduler>(
    cluster: &Api,
    handle: &SchedulerHandle<S>,
    framework_id: Option<&str>,
    path: &str,
    parts: &Parts,
) -> Response {
    if let Err(rejection) = check_method(&parts.method, "GET") {
        return *rejection;
    }
    let mut query: Vec<_> = parse_urlencoded(parts.uri.query().unwrap_or_default()).collect();
    let access: Access = parts.extensions.get().cloned().unwrap_or_default();
    let what = "reading the cluster with the scheduler's account, instead of at the masters,";
    if let Err(denial) = access.require(need(&access, path, &query), what) {
        return text(StatusCode::FORBIDDEN, denial.to_string());
    }
    if let Some(framework_id) = framework_id.filter(|_| FRAMEWORK_PATHS.contains(&path)) {
        query.retain(|(name, _)| FRAMEWORK_PARAMETERS.contains(&name.as_str()));
        query.push(("framework".to_owned(), framework_id.to_owned()));
    } else if !is_allowed(path, &query, framework_id.unwrap_or_default()) {
        let reason = "expected /tepui/v1/agents/ID/PATH, where PATH refers to the files or output of one \
             of this scheduler's tasks";
        return text(StatusCode::NOT_FOUND, reason);
    }
    let query: Vec<_> = query.iter().map(|(it, value)| (&**it, &**value)).collect();
    let accept = parts.headers.get(header::ACCEPT);
    let accept = accept.and_then(|it| it.to_str().ok()).unwrap_or("*/*");
    let path = format!("/tepui/v1/{path}");
    let cluster = super::gateway::leading_master_first(cluster, handle);
    match cluster.read(&path, &query, accept, REQUEST_TIMEOUT).await {
        Ok(upstream) => relay_response(upstream),
        // Always 502, even if the scheduler's credentials were rejected: the client cannot fix that
        // by logging in.
        Err(error) => text(StatusCode::BAD_GATEWAY, error.to_string()),
    }
}

/// Returns what a request needs while teams are on. The response is not filtered for the client.
fn need<'a>(access: &'a Access, path: &str, query: &'a [(String, String)]) -> Need<'a> {
    let services = Vec::from_iter(query.iter().filter(|it| it.0 == "service"));
    let team = match (path, &services[..]) {
        (ENDPOINTS_PATH | "traffic", [(_, id)]) => access.team(|it| it.team_of_path(id)),
        (AGENT_LIST_PATH, _) => return Need::Anywhere(Level::Viewer),
        _ => None,
    };
    Need::on(team.map(|it| it.0), Level::Viewer)
}

/// Returns whether a request is for the agent list or for a task of this framework.
fn is_allowed(path: &str, query: &[(String, String)], framework_id: &str) -> bool {
    if path == AGENT_LIST_PATH {
        return true;
    }
    let rest = path.strip_prefix("agents/").unwrap_or_default();
    let (agent, path) = rest.split_once('/').unwrap_or_default();
    let is_id = |it: &str| {
        it.bytes()
            .all(|it| it.is_ascii_alphanumeric() || it == b'-')
    };
    if framework_id.is_empty()
        || agent.is_empty()
        || !is_id(agent)
        || !ALLOWED_AGENT_PATHS.contains(&path)
    {
        return false;
    }
    // Check every value of a repeated parameter, since the agent may use the first or the last.
    let all_values_match = |name: &str, is_valid: &dyn Fn(&str) -> bool| {
        let mut values = query.iter().filter(|(it, _)| it == name).peekable();
        values.peek().is_some() && values.all(|(_, value)| is_valid(value))
    };
    if !path.starts_with("files/") {
        return all_values_match("framework", &|it| it == framework_id);
    }
    let directory = format!("/frameworks/{framework_id}/executors/");
    all_values_match("path", &|it| {
        it.starts_with(&directory) && !it.split('/').any(|part| part == "..")
    })
}

fn relay_response(upstream: tepui_operator_api::Response) -> Response {
    let (parts, body) = http::Response::from(upstream).into_parts();
    let mut response = Response::new(Body::new(body));
    *response.status_mut() = parts.status;
    let relayed = parts.headers.iter();
    let relayed =
        relayed.filter(|(it, _)| RELAYED_HEADERS.contains(it) || it.as_str().starts_with("tepui-"));
    for (name, value) in relayed {
        response.headers_mut().insert(name.clone(), value.clone());
    }
    // This port's clients would take the masters for other processes of this scheduler.
    response.headers_mut().remove("tepui-masters");
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_own_tasks_are_accessible() {
        let directory = "/frameworks/F/executors/t/runs/latest";
        let traversal = format!("{directory}/../../../../G/executors/t/runs/latest/stdout");
        let output = "agents/a1-S0/tepui/v1/output";
        let files = "agents/a1-S0/files/browse";
        for (path, query, expected) in [
            (AGENT_LIST_PATH, &[][..], true),
            (output, &[("framework", "F"), ("executor", "t")], true),
            (output, &[("framework", "G"), ("executor", "t")], false),
            (output, &[("framework", "F"), ("framework", "G")], false),
            (output, &[("executor", "t")], false),
            (files, &[("path", directory)], true),
            (files, &[("path", &*traversal)], false),
            (files, &[("path", "/slave/log")], false),
            (files, &[("path", "/frameworks/FG/executors/t")], false),
            ("agents/a1-S0/flags", &[("framework", "F")], false),
            ("agents/../tepui/v1/output", &[("framework", "F")], false),
            ("agents/%2e%2e/files/read", &[("path", directory)], false),
            ("agents", &[("framework", "F")], false),
        ] {
            let query = query
                .iter()
                .map(|(it, value)| (it.to_string(), value.to_string()));
            let query: Vec<_> = query.collect();
            assert_eq!(is_allowed(path, &query, "F"), expected, "{path} {query:?}");
        }
        assert!(!is_allowed(output, &[("framework".into(), "".into())], ""));
    }
}
