//! What masters and agents tell the pages of a scheduler, which may reach nobody but its process.
//!
//! It is asked as who this scheduler is to the masters. So that a reader learns no more than what the scheduler is about, files
//! and output are those of its own tasks, and of agents there is their list alone.

use crate::{Handle, Service};
use axum::{body::Body, response::Response};
use http::{HeaderName, StatusCode, header, request::Parts};
use std::time::Duration;
use tepui_operator_api::Api;
use tepui_server::{
    respond::{check_method, text},
    routing::pairs,
};

/// What is read of an agent.
const SHOWN: [&str; 7] = [
    "files/browse",
    "files/download",
    "files/read",
    "tepui/v1/output",
    "tepui/v1/output/at",
    "tepui/v1/output/search",
    "tepui/v1/runs",
];
/// The masters' list of them.
const AGENTS: &str = "list/agents";
/// What the reader gets to see of an answer; all that begin with `tepui-` besides.
const ANSWERED: [HeaderName; 3] = [
    header::CONTENT_TYPE,
    header::CONTENT_LENGTH,
    header::CONTENT_DISPOSITION,
];
/// A large file may take so long.
const PATIENCE: Duration = Duration::from_secs(3600);

/// Whether a path below `/tepui/v1/` is answered by others.
pub fn is_told(path: &str) -> bool {
    path == AGENTS || path.starts_with("agents/")
}

/// Their answer, to a reader who was let in. `framework` is this scheduler's id.
pub async fn answer<S: Service>(
    cluster: &Api,
    handle: &Handle<S>,
    framework: Option<&str>,
    path: &str,
    parts: &Parts,
) -> Response {
    if let Err(refusal) = check_method(&parts.method, "GET") {
        return *refusal;
    }
    let query: Vec<_> = pairs(parts.uri.query().unwrap_or_default()).collect();
    if !is_readable(path, &query, framework.unwrap_or_default()) {
        let reason = "expected /tepui/v1/agents/ID/PATH, where PATH shows files or output of a task of this \
                      scheduler";
        return text(StatusCode::NOT_FOUND, reason);
    }
    let query: Vec<_> = query.iter().map(|(it, value)| (&**it, &**value)).collect();
    let accept = parts.headers.get(header::ACCEPT);
    let accept = accept.and_then(|it| it.to_str().ok()).unwrap_or("*/*");
    let path = format!("/tepui/v1/{path}");
    // Who leads may be one that nobody knew at the start.
    let leader = handle.master();
    let leader = leader.and_then(|it| Some(format!("{}:{}", it.hostname?, it.port)));
    let cluster = leader.map_or_else(|| cluster.clone(), |it| cluster.first(it));
    match cluster.read(&path, &query, accept, PATIENCE).await {
        Ok(answer) => told(answer),
        // That this scheduler is not admitted is nothing that its reader could log in for.
        Err(error) => text(StatusCode::BAD_GATEWAY, error.to_string()),
    }
}

/// Whether it is the list of agents, or something of a task of this framework.
fn is_readable(path: &str, query: &[(String, String)], framework: &str) -> bool {
    if path == AGENTS {
        return true;
    }
    let rest = path.strip_prefix("agents/").unwrap_or_default();
    let (agent, path) = rest.split_once('/').unwrap_or_default();
    let is_id = |it: &str| {
        it.bytes()
            .all(|it| it.is_ascii_alphanumeric() || it == b'-')
    };
    if framework.is_empty() || agent.is_empty() || !is_id(agent) || !SHOWN.contains(&path) {
        return false;
    }
    // Whoever reads it may take the first or the last of several.
    let all = |name: &str, fits: &dyn Fn(&str) -> bool| {
        let mut given = query.iter().filter(|(it, _)| it == name).peekable();
        given.peek().is_some() && given.all(|(_, value)| fits(value))
    };
    if !path.starts_with("files/") {
        return all("framework", &|it| it == framework);
    }
    let folder = format!("/frameworks/{framework}/executors/");
    all("path", &|it| {
        it.starts_with(&folder) && !it.split('/').any(|part| part == "..")
    })
}

fn told(answer: tepui_operator_api::Response) -> Response {
    let (from, body) = http::Response::from(answer).into_parts();
    let mut response = Response::new(Body::new(body));
    *response.status_mut() = from.status;
    let kept = from.headers.iter();
    let kept = kept.filter(|(it, _)| ANSWERED.contains(it) || it.as_str().starts_with("tepui-"));
    for (name, value) in kept {
        response.headers_mut().insert(name.clone(), value.clone());
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tasks_of_this_scheduler_are_read() {
        let folder = "/frameworks/F/executors/t/runs/latest";
        let up = format!("{folder}/../../../../G/executors/t/runs/latest/stdout");
        let output = "agents/a1-S0/tepui/v1/output";
        let files = "agents/a1-S0/files/browse";
        for (path, query, expected) in [
            (AGENTS, &[][..], true),
            (output, &[("framework", "F"), ("executor", "t")], true),
            (output, &[("framework", "G"), ("executor", "t")], false),
            (output, &[("framework", "F"), ("framework", "G")], false),
            (output, &[("executor", "t")], false),
            (files, &[("path", folder)], true),
            (files, &[("path", &*up)], false),
            (files, &[("path", "/slave/log")], false),
            (files, &[("path", "/frameworks/FG/executors/t")], false),
            ("agents/a1-S0/flags", &[("framework", "F")], false),
            ("agents/../tepui/v1/output", &[("framework", "F")], false),
            ("agents/%2e%2e/files/read", &[("path", folder)], false),
            ("agents", &[("framework", "F")], false),
        ] {
            let query = query
                .iter()
                .map(|(it, value)| (it.to_string(), value.to_string()));
            let query: Vec<_> = query.collect();
            assert_eq!(is_readable(path, &query, "F"), expected, "{path} {query:?}");
        }
        assert!(!is_readable(output, &[("framework".into(), "".into())], ""));
    }
}
