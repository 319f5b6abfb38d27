//! Paths, what may be done there, and who answers.

use super::{
    apps, request::Call, request::Outcome, deployments, groups, pods, queue, secrets, server, tasks,
    versions,
};
use crate::PathId;

/// Answers a request.
pub(super) type Handler = fn(&Call<'_>) -> Outcome;

/// A path and what may be done there.
pub(super) struct Route {
    /// `{id}` is the path of an app or a group: one segment or several. Any other name in braces
    /// is one segment.
    pub(super) path: &'static str,
    /// Who reads has HEAD, too.
    pub(super) methods: &'static [(&'static str, Handler)],
    /// Whether requests must say that they are JSON, if they say anything, whatever they want.
    pub(super) only_json: bool,
    /// Whether answers are JSON; otherwise the handler looks at what the client takes.
    pub(super) makes_json: bool,
}

const fn route(path: &'static str, methods: &'static [(&'static str, Handler)]) -> Route {
    Route {
        path,
        methods,
        only_json: true,
        makes_json: true,
    }
}

/// For requests of any type: people send groups with `curl --data`.
const fn lenient(path: &'static str, methods: &'static [(&'static str, Handler)]) -> Route {
    Route {
        only_json: false,
        ..route(path, methods)
    }
}

/// The same, with answers of several types.
const fn many(path: &'static str, methods: &'static [(&'static str, Handler)]) -> Route {
    Route {
        makes_json: false,
        ..lenient(path, methods)
    }
}

/// The first that fits counts.
pub(super) const ROUTES: &[Route] = &[
    many("/", &[("GET", server::front)]),
    many("/ping", &[("GET", server::ping)]),
    lenient("/config", &[("GET", server::config)]),
    lenient(
        "/logging",
        &[("GET", server::loggers), ("POST", server::set_logger)],
    ),
    lenient("/metrics", &[("GET", server::metrics)]),
    many("/metrics/prometheus", &[("GET", server::prometheus)]),
    route(
        "/v2/apps",
        &[
            ("GET", apps::list),
            ("POST", apps::create),
            ("PUT", apps::update_all),
            ("PATCH", apps::patch_all),
        ],
    ),
    route(
        "/v2/apps/{id}/restart",
        &[("POST", apps::restart), ("DELETE", apps::delete_restart)],
    ),
    Route {
        only_json: true,
        ..many(
            "/v2/apps/{id}/tasks",
            &[("GET", tasks::of_app), ("DELETE", tasks::kill_all)],
        )
    },
    route("/v2/apps/{id}/tasks/{task}", &[("DELETE", tasks::kill_one)]),
    route("/v2/apps/{id}/versions", &[("GET", versions::of_app)]),
    route(
        "/v2/apps/{id}/versions/{version}",
        &[("GET", versions::app)],
    ),
    route(
        "/v2/apps/{id}",
        &[
            ("GET", apps::show),
            ("PUT", apps::update),
            ("PATCH", apps::patch),
            ("DELETE", apps::delete),
        ],
    ),
    lenient("/v2/artifacts", &[("POST", server::artifacts)]),
    lenient(
        "/v2/artifacts/{id}",
        &[
            ("GET", server::artifacts),
            ("POST", server::artifacts),
            ("PUT", server::artifacts),
            ("DELETE", server::artifacts),
        ],
    ),
    route("/v2/deployments", &[("GET", deployments::list)]),
    route("/v2/deployments/{id}", &[("DELETE", deployments::cancel)]),
    many("/v2/events", &[("GET", server::events)]),
    lenient(
        "/v2/eventSubscriptions",
        &[
            ("GET", server::subscriptions),
            ("POST", server::subscriptions),
            ("DELETE", server::subscriptions),
        ],
    ),
    lenient(
        "/v2/groups",
        &[
            ("GET", groups::show),
            ("POST", groups::create),
            ("PUT", groups::update),
            ("DELETE", groups::delete),
        ],
    ),
    lenient(
        "/v2/groups/{id}",
        &[
            ("GET", groups::show),
            ("POST", groups::create),
            ("PUT", groups::update),
            ("PATCH", groups::patch),
            ("DELETE", groups::delete),
        ],
    ),
    route("/v2/info", &[("GET", server::info)]),
    lenient(
        "/v2/leader",
        &[("GET", server::leader), ("DELETE", server::abdicate)],
    ),
    lenient("/v2/plugins", &[("GET", server::plugins)]),
    route("/v2/pods", &[("GET", pods::list), ("POST", pods::refuse)]),
    route(
        "/v2/pods/{id}",
        &[
            ("GET", pods::show),
            ("PUT", pods::refuse),
            ("DELETE", pods::show),
        ],
    ),
    route("/v2/queue", &[("GET", queue::list)]),
    route("/v2/queue/{id}/delay", &[("DELETE", queue::end_delay)]),
    lenient("/v2/secrets", &[("GET", secrets::list)]),
    lenient(
        "/v2/secrets/{id}",
        &[("PUT", secrets::put), ("DELETE", secrets::delete)],
    ),
    route("/v2/schemas/app", &[("GET", server::schema)]),
    many("/v2/tasks", &[("GET", tasks::list)]),
    route("/v2/tasks/delete", &[("POST", tasks::kill_these)]),
    route("/tepui/v1/queue/{id}", &[("GET", queue::show)]),
];

/// In the order in which the original names them.
const METHODS: [&str; 7] = ["HEAD", "DELETE", "POST", "GET", "OPTIONS", "PUT", "PATCH"];

impl Route {
    /// What answers to a method.
    pub(super) fn handler(&self, method: &str) -> Option<Handler> {
        let method = if method == "HEAD" { "GET" } else { method };
        let found = self.methods.iter().find(|(name, _)| *name == method);
        found.map(|(_, handler)| *handler)
    }

    /// What may be done there, as in the header `Allow`.
    pub(super) fn allowed(&self) -> String {
        let allowed = METHODS
            .iter()
            .filter(|it| **it == "OPTIONS" || self.handler(it).is_some());
        allowed.copied().collect::<Vec<_>>().join(",")
    }

    /// `{id}` and the last name in braces, if the path is one of this route.
    fn find(&self, path: &[&str]) -> Option<(PathId, String)> {
        let parts: Vec<&str> = self.path.split('/').filter(|it| !it.is_empty()).collect();
        let wide = parts.iter().position(|it| *it == "{id}");
        let (before, after) = match wide {
            Some(at) => (&parts[..at], &parts[at + 1..]),
            None => (&parts[..], &[][..]),
        };
        let rest = path.len().checked_sub(before.len() + after.len())?;
        if (rest > 0) != wide.is_some() {
            return None;
        }
        let (given_before, given) = path.split_at(before.len());
        let (id, given_after) = given.split_at(rest);
        let mut last = String::new();
        let pairs = before.iter().zip(given_before);
        for (wanted, given) in pairs.chain(after.iter().zip(given_after)) {
            if wanted.starts_with('{') {
                last = (*given).to_owned();
            } else if wanted != given {
                return None;
            }
        }
        Some((PathId::resolve(&id.join("/"), &PathId::root()), last))
    }
}

/// The route of a path, split into decoded segments without empty ones, and what the path says.
pub(super) fn find(path: &[&str]) -> Option<(&'static Route, PathId, String)> {
    ROUTES.iter().find_map(|route| {
        let (id, last) = route.find(path)?;
        Some((route, id, last))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(path: &str, expected: Option<(&str, &str, &str)>) {
        let segments: Vec<&str> = path.split('/').filter(|it| !it.is_empty()).collect();
        let found = find(&segments);
        let found = found.as_ref();
        let found = found.map(|(route, id, last)| (route.path, id.as_str(), last.as_str()));
        assert_eq!(found, expected, "{path}");
    }

    #[test]
    fn paths_of_apps_are_long() {
        check("/v2/apps/", Some(("/v2/apps", "/", "")));
        check("/v2/apps//a/b", Some(("/v2/apps/{id}", "/a/b", "")));
        check("/v2/apps/a/../b", Some(("/v2/apps/{id}", "/b", "")));
        check(
            "/v2/apps/a/b/tasks",
            Some(("/v2/apps/{id}/tasks", "/a/b", "")),
        );
        let task = "/v2/apps/{id}/tasks/{task}";
        check("/v2/apps/a/b/tasks/t.1", Some((task, "/a/b", "t.1")));
        check(
            "/v2/queue//a/b/delay",
            Some(("/v2/queue/{id}/delay", "/a/b", "")),
        );
        check("/", Some(("/", "/", "")));
        for nothing in ["/v2", "/v2/queue/a", "/v3/apps", "/v2/info/x"] {
            check(nothing, None);
        }
    }

    #[test]
    fn what_may_be_done_is_named_as_the_original_names_it() {
        let (apps, ..) = find(&["v2", "apps"]).unwrap();
        assert_eq!(apps.allowed(), "HEAD,POST,GET,OPTIONS,PUT,PATCH");
    }
}
