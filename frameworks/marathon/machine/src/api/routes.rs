//! The route table: paths, methods and handlers.

use super::{
    apply, apps, autoscale, deployments, groups, moves, orphans, pods, pods_as_apps, queue,
    releases, request::HandlerResult, request::RequestContext, secrets, server, tasks, versions,
};
use crate::PathId;
use tepui_framework_machine::api::request::allow_header;

/// A request handler.
pub(super) type Handler = fn(&RequestContext<'_>) -> HandlerResult;

/// A path pattern with its handlers.
pub(super) struct Route {
    /// The path pattern. `{id}` matches an app or group ID of one or more segments; any other
    /// `{name}` matches one segment.
    pub(super) path: &'static str,
    /// The handler for each method. GET also serves HEAD.
    pub(super) methods: &'static [(&'static str, Handler)],
    /// Whether `Content-Type`, if present, must be JSON. This applies to every method.
    pub(super) consumes_json: bool,
    /// Whether responses are always JSON. If not, the handler inspects `Accept` itself.
    pub(super) produces_json: bool,
}

const fn json_route(path: &'static str, methods: &'static [(&'static str, Handler)]) -> Route {
    Route {
        path,
        methods,
        consumes_json: true,
        produces_json: true,
    }
}

/// Returns a route that accepts any `Content-Type`, because users send groups with `curl --data`.
const fn lenient_route(path: &'static str, methods: &'static [(&'static str, Handler)]) -> Route {
    Route {
        consumes_json: false,
        ..json_route(path, methods)
    }
}

/// Returns a lenient route whose handler negotiates the response type.
const fn negotiated_route(
    path: &'static str,
    methods: &'static [(&'static str, Handler)],
) -> Route {
    Route {
        produces_json: false,
        ..lenient_route(path, methods)
    }
}

/// All routes. The first match wins.
pub(super) const ROUTES: &[Route] = &[
    negotiated_route("/", &[("GET", server::root)]),
    negotiated_route("/ping", &[("GET", server::ping)]),
    lenient_route("/config", &[("GET", server::config)]),
    lenient_route(
        "/logging",
        &[("GET", server::loggers), ("POST", server::set_logger)],
    ),
    lenient_route("/metrics", &[("GET", server::metrics)]),
    negotiated_route("/metrics/prometheus", &[("GET", server::prometheus)]),
    json_route(
        "/v2/apps",
        &[
            ("GET", apps::list),
            ("POST", apps::create),
            ("PUT", apps::update_all),
            ("PATCH", apps::patch_all),
        ],
    ),
    json_route(
        "/v2/apps/{id}/restart",
        &[("POST", apps::restart), ("DELETE", apps::delete_restart)],
    ),
    Route {
        consumes_json: true,
        ..negotiated_route(
            "/v2/apps/{id}/tasks",
            &[("GET", tasks::list_for_app), ("DELETE", tasks::kill_all)],
        )
    },
    json_route("/v2/apps/{id}/tasks/{task}", &[("DELETE", tasks::kill_one)]),
    json_route("/v2/apps/{id}/versions", &[("GET", versions::list)]),
    json_route(
        "/v2/apps/{id}/versions/{version}",
        &[("GET", versions::get)],
    ),
    json_route(
        "/v2/apps/{id}",
        &[
            ("GET", apps::get),
            ("PUT", apps::update),
            ("PATCH", apps::patch),
            ("DELETE", apps::delete),
        ],
    ),
    lenient_route("/v2/artifacts", &[("POST", server::artifacts)]),
    lenient_route(
        "/v2/artifacts/{id}",
        &[
            ("GET", server::artifacts),
            ("POST", server::artifacts),
            ("PUT", server::artifacts),
            ("DELETE", server::artifacts),
        ],
    ),
    json_route("/v2/deployments", &[("GET", deployments::list)]),
    json_route("/v2/deployments/{id}", &[("DELETE", deployments::cancel)]),
    negotiated_route("/v2/events", &[("GET", server::events)]),
    lenient_route(
        "/v2/eventSubscriptions",
        &[
            ("GET", server::subscriptions),
            ("POST", server::subscriptions),
            ("DELETE", server::subscriptions),
        ],
    ),
    lenient_route(
        "/v2/groups",
        &[
            ("GET", groups::get),
            ("POST", groups::create),
            ("PUT", groups::update),
            ("DELETE", groups::delete),
        ],
    ),
    lenient_route(
        "/v2/groups/{id}",
        &[
            ("GET", groups::get),
            ("POST", groups::create),
            ("PUT", groups::update),
            ("PATCH", groups::patch),
            ("DELETE", groups::delete),
        ],
    ),
    json_route("/v2/info", &[("GET", server::info)]),
    lenient_route(
        "/v2/leader",
        &[("GET", server::leader), ("DELETE", server::abdicate)],
    ),
    lenient_route("/v2/plugins", &[("GET", server::plugins)]),
    json_route("/v2/pods", &[("GET", pods::list), ("POST", pods::create)]),
    json_route(
        "/v2/pods/{id}",
        &[
            ("GET", pods::get),
            ("POST", pods::post),
            ("PUT", pods::update),
            ("DELETE", pods::delete),
        ],
    ),
    json_route("/v2/queue", &[("GET", queue::list)]),
    json_route("/v2/queue/{id}/delay", &[("DELETE", queue::reset_delay)]),
    lenient_route("/v2/secrets", &[("GET", secrets::list)]),
    lenient_route(
        "/v2/secrets/{id}",
        &[("PUT", secrets::put), ("DELETE", secrets::delete)],
    ),
    json_route("/v2/schemas/app", &[("GET", server::schema)]),
    negotiated_route("/v2/tasks", &[("GET", tasks::list)]),
    json_route("/v2/tasks/delete", &[("POST", tasks::kill_by_ids)]),
    json_route(
        "/tepui/v1/definitions",
        &[("POST", apply::create), ("PUT", apply::replace)],
    ),
    json_route("/tepui/v1/autoscale/{id}", &[("GET", autoscale::get)]),
    json_route("/tepui/v1/demand", &[("GET", queue::demand)]),
    json_route("/tepui/v1/moves/{id}", &[("POST", moves::step)]),
    json_route("/tepui/v1/orphans", &[("GET", orphans::list)]),
    json_route("/tepui/v1/orphans/{id}", &[("DELETE", orphans::discard)]),
    json_route("/tepui/v1/pods", &[("GET", pods_as_apps::list)]),
    json_route("/tepui/v1/pods/{id}", &[("GET", pods_as_apps::get)]),
    json_route("/tepui/v1/promote/{id}", &[("POST", releases::promote)]),
    json_route("/tepui/v1/queue/{id}", &[("GET", queue::get)]),
    json_route(
        "/tepui/v1/restore/{id}",
        &[
            ("GET", releases::restore_capacity),
            ("POST", releases::restore),
        ],
    ),
];

impl Route {
    /// Returns the handler for a method.
    pub(super) fn handler(&self, method: &str) -> Option<Handler> {
        let method = if method == "HEAD" { "GET" } else { method };
        let found = self.methods.iter().find(|(name, _)| *name == method);
        found.map(|(_, handler)| *handler)
    }

    /// Returns the value of the `Allow` header.
    pub(super) fn allow_header(&self) -> String {
        allow_header(|method| self.handler(method).is_some())
    }

    /// Matches a path against this route. Returns `{id}` and the last other path parameter.
    fn match_path(&self, path: &[&str]) -> Option<(PathId, String)> {
        let pattern: Vec<&str> = self.path.split('/').filter(|it| !it.is_empty()).collect();
        let id_position = pattern.iter().position(|it| *it == "{id}");
        let (before, after) = match id_position {
            Some(at) => (&pattern[..at], &pattern[at + 1..]),
            None => (&pattern[..], &[][..]),
        };
        let id_len = path.len().checked_sub(before.len() + after.len())?;
        if (id_len > 0) != id_position.is_some() {
            return None;
        }
        let (actual_before, actual) = path.split_at(before.len());
        let (id, actual_after) = actual.split_at(id_len);
        let mut path_param = String::new();
        let pairs = before.iter().zip(actual_before);
        for (expected, actual) in pairs.chain(after.iter().zip(actual_after)) {
            if expected.starts_with('{') {
                path_param = (*actual).to_owned();
            } else if expected != actual {
                return None;
            }
        }
        Some((PathId::resolve(&id.join("/"), &PathId::root()), path_param))
    }
}

/// Returns the route for a path, and its path parameters. `path` consists of the decoded, non-empty
/// segments.
pub(super) fn find(path: &[&str]) -> Option<(&'static Route, PathId, String)> {
    ROUTES.iter().find_map(|route| {
        let (id, path_param) = route.match_path(path)?;
        Some((route, id, path_param))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_route(path: &str, expected: Option<(&str, &str, &str)>) {
        let segments: Vec<&str> = path.split('/').filter(|it| !it.is_empty()).collect();
        let found = find(&segments);
        let found = found.as_ref();
        let found =
            found.map(|(route, id, path_param)| (route.path, id.as_str(), path_param.as_str()));
        assert_eq!(found, expected, "{path}");
    }

    #[test]
    fn app_ids_span_multiple_segments() {
        assert_route("/v2/apps/", Some(("/v2/apps", "/", "")));
        assert_route("/v2/apps//a/b", Some(("/v2/apps/{id}", "/a/b", "")));
        assert_route("/v2/apps/a/../b", Some(("/v2/apps/{id}", "/b", "")));
        assert_route(
            "/v2/apps/a/b/tasks",
            Some(("/v2/apps/{id}/tasks", "/a/b", "")),
        );
        let task = "/v2/apps/{id}/tasks/{task}";
        assert_route("/v2/apps/a/b/tasks/t.1", Some((task, "/a/b", "t.1")));
        assert_route(
            "/v2/queue//a/b/delay",
            Some(("/v2/queue/{id}/delay", "/a/b", "")),
        );
        assert_route("/", Some(("/", "/", "")));
        for unknown_path in ["/v2", "/v2/queue/a", "/v3/apps", "/v2/info/x"] {
            assert_route(unknown_path, None);
        }
    }

    #[test]
    fn allow_header_uses_marathon_method_order() {
        let (apps, ..) = find(&["v2", "apps"]).unwrap();
        assert_eq!(apps.allow_header(), "HEAD,POST,GET,OPTIONS,PUT,PATCH");
    }
}
