//! The gateway's paths: DC/OS' prefixes, and redirects that stay below a service's prefix.

use http::{Method, Uri};
use tepui_service::http::routing::percent_decode;

/// The name of the agent's actor, which its paths may start with.
const AGENT_ACTORS: [&str; 2] = ["slave(1)", "slave%281%29"];

/// Splits a path into its first non-empty segment and the rest, which is empty or starts with a
/// slash.
fn split_first(path: &str) -> (&str, &str) {
    let path = path.trim_start_matches('/');
    path.split_at(path.find('/').unwrap_or(path.len()))
}

/// Like [`split_first`], after the master's actor name, which routing ignores.
fn split_route(path: &str) -> (&str, &str) {
    match split_first(path) {
        ("master", rest) => split_first(rest),
        split => split,
    }
}

fn with_query(path: &str, uri: &Uri) -> String {
    let path = path.trim_start_matches('/');
    match uri.query() {
        Some(query) => format!("/{path}?{query}"),
        None => format!("/{path}"),
    }
}

/// Returns the master's own URI for `/mesos/PATH`, `/slave/ID/PATH` or `/agent/ID/PATH`.
pub(in crate::api) fn resolve_alias(method: &Method, uri: &Uri) -> Option<Uri> {
    let path = match split_first(uri.path()) {
        ("mesos", rest) => agent_route(method, rest).unwrap_or_else(|| rest.to_owned()),
        _ => agent_route(method, uri.path())?,
    };
    // The authority of an HTTP/2 request is kept.
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = with_query(&path, uri).parse().ok();
    Uri::from_parts(parts).ok()
}

/// Maps a path of an agent, in any of its spellings, to the route that proxies it.
fn agent_route(method: &Method, path: &str) -> Option<String> {
    let ("slave" | "agent", rest) = split_route(path) else {
        return None;
    };
    let (id, rest) = Some(split_first(rest)).filter(|(id, _)| !id.is_empty())?;
    let segments = rest.split('/').filter(|it| !it.is_empty());
    let segments: Vec<_> = segments
        .skip_while(|it| AGENT_ACTORS.contains(it))
        .collect();
    let endpoint = segments.join("/");
    let endpoint = endpoint.strip_suffix(".json").unwrap_or(&endpoint);
    let is_read = matches!(*method, Method::GET | Method::HEAD);
    Some(if is_read && endpoint != "api/v1" {
        format!("/tepui/v1/agents/{id}/{endpoint}")
    } else {
        format!("/agent/{id}/{endpoint}")
    })
}

/// Returns whether a path is below `/service`.
pub(in crate::api) fn is_service_path(path: &str) -> bool {
    split_route(path).0 == "service"
}

/// Splits `/service/NAME/PATH?QUERY` into the decoded name and `/PATH?QUERY`.
pub(super) fn split_service(uri: &Uri) -> Option<(String, String)> {
    let (name, path) = split_first(split_route(uri.path()).1);
    (!name.is_empty()).then(|| (percent_decode(name), with_query(path, uri)))
}

/// Returns whether the path of a URL has a segment that a server or a browser may read as `.` or
/// `..`.
pub(super) fn has_dot_segment(url: &str) -> bool {
    let path = percent_decode(url.split(['?', '#']).next().unwrap_or_default());
    let mut segments = path.split(['/', '\\']);
    segments.any(|it| matches!(it.split(';').next(), Some("." | "..")))
}

/// Returns the console's page for a page of a scheduler's own web UI, relative to `uri`.
pub(super) fn console_page(uri: &Uri, section: &str, target: &str) -> Option<String> {
    let path = target.split('?').next().unwrap_or_default();
    let ("" | "ui", page) = split_first(path) else {
        return None;
    };
    let root = "../".repeat(uri.path().matches('/').count().saturating_sub(1));
    Some(format!("{root}ui/{section}{}", with_query(page, uri)))
}

/// Returns a `Location` from the server at `base` as the client must see it, or `None` if it leads
/// elsewhere. `prefix` is the gateway's path for `base`, and `target` what was requested
/// below it.
pub(super) fn rewrite_location(
    location: &str,
    base: &Uri,
    prefix: &str,
    target: &str,
) -> Option<String> {
    // Browsers ignore whitespace in a URL, and read a backslash as a slash.
    let is_plain = location
        .bytes()
        .all(|it| it.is_ascii_graphic() && it != b'\\');
    if !is_plain || has_dot_segment(location) {
        return None;
    }
    let first_segment = location.split(['/', '?', '#']).next().unwrap_or_default();
    let path = if first_segment.contains(':') || location.starts_with("//") {
        let url = location.strip_prefix("http:").unwrap_or(location);
        let url = url.strip_prefix("//")?;
        url.strip_prefix(base.authority()?.as_str())?
    } else if location.starts_with('/') {
        location
    } else {
        let requested = target.split('?').next().unwrap_or_default();
        let end = if first_segment.is_empty() {
            requested.len()
        } else {
            requested.rfind('/')? + 1
        };
        return Some(format!("{prefix}{}{location}", &requested[..end]));
    };
    let below = path.strip_prefix(base.path().trim_end_matches('/'))?;
    (below.is_empty() || below.starts_with(['/', '?', '#'])).then(|| format!("{prefix}{below}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aliases_resolve_to_routes() {
        for (method, uri, expected) in [
            ("GET", "/mesos", Some("/")),
            ("GET", "/mesos//state.json?a=b", Some("/state.json?a=b")),
            ("GET", "/mesos_dns/v1", None),
            ("GET", "/slaves", None),
            (
                "GET",
                "/slave/A/slave(1)/files/read.json?path=x",
                Some("/tepui/v1/agents/A/files/read?path=x"),
            ),
            ("GET", "/agent/A/api/v1", Some("/agent/A/api/v1")),
            ("POST", "/slave/A/slave(1)/api/v1", Some("/agent/A/api/v1")),
        ] {
            let actual = resolve_alias(&method.parse().unwrap(), &Uri::from_static(uri));
            assert_eq!(actual, expected.map(Uri::from_static), "{uri}");
        }
    }

    #[test]
    fn service_paths_keep_their_spelling() {
        let uri = Uri::from_static("//service/a%2Fb//v2//x/?q=/..");
        let (name, target) = split_service(&uri).unwrap();
        assert_eq!((&*name, &*target), ("a/b", "/v2//x/?q=/.."));
        assert!(!has_dot_segment(&target));
        for path in ["/%2e%2E/x", "/a/.", "/a%2f..%2fb", "/a\\..", "/..;/x"] {
            assert!(has_dot_segment(path), "{path}");
        }
    }

    #[test]
    fn locations_stay_below_the_prefix() {
        let base = Uri::from_static("http://host:80/app/");
        for (location, expected) in [
            ("/app/x?y", Some("/service/s/x?y")),
            ("http://host:80/app", Some("/service/s")),
            ("next/", Some("/service/s/a/next/")),
            ("?page=2", Some("/service/s/a/b?page=2")),
            ("/apple", None),
            ("/app/%2e%2e/%2e%2e/teardown", None),
            ("http://host:80.example/app", None),
            ("//example/app", None),
            ("\\\\example", None),
            (".\t./x", None),
            ("javascript:x", None),
        ] {
            let actual = rewrite_location(location, &base, "/service/s", "/a/b?c=/");
            assert_eq!(actual.as_deref(), expected, "{location}");
        }
    }
}
