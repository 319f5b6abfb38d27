//! Route tables: paths below the API prefix, with their methods and handlers.

use super::{
    calendars, create_update, graph, jobs, metronome, queue,
    request::{ApiRequest, HandlerResult},
    runs, stats, submissions, tasks, ui_handlers, versions,
};
use tepui_framework_machine::api::request::{allow_header, media_type_name};

/// A request handler.
pub(super) type Handler = fn(&ApiRequest<'_>) -> HandlerResult;

/// A path with its handlers.
pub(super) struct Route {
    /// A segment in braces matches any single segment.
    path: &'static str,
    /// A GET handler also serves HEAD.
    methods: &'static [MethodHandler],
    content_policy: ContentPolicy,
}

/// An HTTP method, its handler, and whether it exists only in Chronos 2.4.
struct MethodHandler(&'static str, Handler, bool);

#[derive(Clone, Copy, PartialEq)]
enum ContentPolicy {
    /// The request and the response are JSON.
    Json,
    /// Like `Json`, but also accepts other JSON media types, such as `text/javascript` and `+json`.
    LenientJson,
    /// The response is plain text.
    TextResponse,
    /// The body is optional; without one, so is `Content-Type`.
    OptionalBody,
    /// The body is ignored, whatever its type.
    IgnoreBody,
}

const fn on(method: &'static str, handler: Handler) -> MethodHandler {
    MethodHandler(method, handler, false)
}

const fn on_v2(method: &'static str, handler: Handler) -> MethodHandler {
    MethodHandler(method, handler, true)
}

const fn route(path: &'static str, methods: &'static [MethodHandler]) -> Route {
    Route {
        path,
        methods,
        content_policy: ContentPolicy::Json,
    }
}

const fn bodyless_route(path: &'static str, methods: &'static [MethodHandler]) -> Route {
    Route {
        content_policy: ContentPolicy::IgnoreBody,
        ..route(path, methods)
    }
}

/// Routes under `/tepui/v1`.
pub(super) const UI_ROUTES: &[Route] = &[
    route("coming/{name}", &[on("GET", ui_handlers::next_runs)]),
    route("demand", &[on("GET", runs::demand)]),
    route("queue", &[on("GET", queue::list)]),
    route("submissions", &[on("POST", submissions::create)]),
    route("timeline", &[on("GET", ui_handlers::timeline)]),
    route("preview", &[on("POST", ui_handlers::preview)]),
    route("job", &[on("POST", ui_handlers::create)]),
    route("job/{name}", &[on("PUT", ui_handlers::replace)]),
    route(
        "parent-successes/{name}",
        &[on("PUT", ui_handlers::set_parent_successes)],
    ),
    route(
        "disabled/{name}",
        &[
            on("PUT", ui_handlers::disable),
            on("DELETE", ui_handlers::enable),
        ],
    ),
];

/// Routes under `/metronome/v1`.
pub(super) const METRONOME_ROUTES: &[Route] = &[
    route(
        "jobs",
        &[
            on("GET", metronome::list_jobs),
            on("POST", metronome::create_job),
        ],
    ),
    route(
        "jobs/{name}",
        &[
            on("GET", metronome::get_job),
            on("PUT", metronome::update_job),
            on("DELETE", metronome::delete_job),
        ],
    ),
    route(
        "jobs/{name}/schedules",
        &[
            on("GET", metronome::list_schedules),
            on("POST", metronome::create_schedule),
        ],
    ),
    route(
        "jobs/{name}/schedules/{schedule}",
        &[
            on("GET", metronome::get_schedule),
            on("PUT", metronome::update_schedule),
            on("DELETE", metronome::delete_schedule),
        ],
    ),
    Route {
        content_policy: ContentPolicy::OptionalBody,
        ..route(
            "jobs/{name}/runs",
            &[
                on("GET", metronome::list_runs),
                on("POST", metronome::start_run),
            ],
        )
    },
    route("jobs/{name}/runs/{run}", &[on("GET", metronome::get_run)]),
    Route {
        content_policy: ContentPolicy::OptionalBody,
        ..route(
            "jobs/{name}/runs/{run}/actions/stop",
            &[on("POST", metronome::stop_run)],
        )
    },
];

/// Routes of the Chronos API. The first match wins.
pub(super) const CHRONOS_ROUTES: &[Route] = &[
    route("", &[]),
    route(
        "iso8601",
        &[
            on("POST", create_update::define_scheduled),
            on_v2("PUT", create_update::define_scheduled),
        ],
    ),
    Route {
        content_policy: ContentPolicy::LenientJson,
        ..route(
            "dependency",
            &[
                on("POST", create_update::define_dependent),
                on_v2("PUT", create_update::replace_dependent),
            ],
        )
    },
    route("preview", &[on("POST", create_update::preview)]),
    route("calendars", &[on("GET", calendars::list)]),
    route(
        "calendars/{name}",
        &[
            on("GET", calendars::get),
            on("PUT", calendars::put),
            on("DELETE", calendars::delete),
        ],
    ),
    route("jobs", &[on("GET", jobs::list)]),
    route("jobs/search", &[on("GET", jobs::search)]),
    route("jobs/summary", &[on("GET", jobs::summary)]),
    route(
        "job/{name}",
        &[
            on("GET", jobs::get),
            on("DELETE", jobs::delete),
            on("PUT", jobs::start),
        ],
    ),
    route("job/success/{name}", &[on("PUT", jobs::mark_successful)]),
    route("job/stat/{name}", &[on("GET", stats::job_stats)]),
    Route {
        content_policy: ContentPolicy::OptionalBody,
        ..route(
            "job/{name}/runs",
            &[on("GET", runs::list), on("POST", runs::create)],
        )
    },
    route(
        "job/{name}/runs/{run}",
        &[on("PUT", runs::retry), on("DELETE", runs::stop)],
    ),
    route("job/{name}/runs/{run}/tasks", &[on("GET", tasks::list)]),
    route("job/{name}/versions", &[on("GET", versions::list)]),
    route(
        "job/{name}/versions/{version}",
        &[on("GET", versions::get), on("PUT", versions::restore)],
    ),
    route(
        "job/{name}/task/{task}/progress",
        &[on("POST", runs::report_progress)],
    ),
    bodyless_route("task/all", &[on_v2("DELETE", runs::cancel_queued)]),
    bodyless_route("task/kill/{name}", &[on("DELETE", runs::kill_tasks)]),
    route("task/{task}", &[on_v2("PUT", runs::report_async_result)]),
    Route {
        content_policy: ContentPolicy::TextResponse,
        ..route("graph/dot", &[on("GET", graph::dot)])
    },
    Route {
        content_policy: ContentPolicy::TextResponse,
        ..route("graph/csv", &[on("GET", graph::csv)])
    },
    bodyless_route("stats/{percentile}", &[on("GET", stats::rank_jobs)]),
    bodyless_route("leader", &[on("GET", jobs::leader)]),
];

impl Route {
    /// Returns the handler for an HTTP method.
    pub(super) fn handler(&self, method: &str, is_v2: bool) -> Option<Handler> {
        let method = if method == "HEAD" { "GET" } else { method };
        let mut handlers = self.methods.iter();
        let found = handlers
            .find(|MethodHandler(name, _, is_v2_only)| *name == method && (is_v2 || !is_v2_only));
        found.map(|MethodHandler(_, handler, _)| *handler)
    }

    /// Returns the value of the `Allow` header.
    pub(super) fn allow_header(&self, is_v2: bool) -> String {
        allow_header(|method| self.handler(method, is_v2).is_some())
    }

    /// Returns whether the route accepts a request body of this type.
    pub(super) fn accepts_content_type(&self, content_type: &str) -> bool {
        let name = media_type_name(content_type).to_ascii_lowercase();
        let is_json = name == "application/json";
        let is_json_like = name.ends_with("/json") || name.ends_with("+json");
        match self.content_policy {
            ContentPolicy::IgnoreBody => true,
            ContentPolicy::LenientJson => is_json || is_json_like || name == "text/javascript",
            _ => is_json,
        }
    }

    /// Returns whether a POST with an empty body may omit `Content-Type`.
    pub(super) fn is_body_optional(&self) -> bool {
        self.content_policy == ContentPolicy::OptionalBody
    }

    /// Returns the media type of the route's responses.
    pub(super) fn response_content_type(&self) -> &'static str {
        match self.content_policy {
            ContentPolicy::TextResponse => "text/plain",
            _ => "application/json",
        }
    }

    /// Returns the path parameters if `path` matches this route.
    fn match_path(&self, path: &[&str]) -> Option<Vec<String>> {
        let parts = self.path.split('/').filter(|it| !it.is_empty());
        let parts: Vec<&str> = parts.collect();
        if parts.len() != path.len() {
            return None;
        }
        let mut path_params = Vec::new();
        for (pattern, segment) in parts.iter().zip(path) {
            match pattern.starts_with('{') {
                true => path_params.push((*segment).to_owned()),
                false if pattern != segment => return None,
                false => {}
            }
        }
        Some(path_params)
    }
}

/// Returns the matching route and its path parameters. `path` holds the decoded, non-empty
/// segments.
pub(super) fn find(
    routes: &'static [Route],
    path: &[&str],
    is_v2: bool,
) -> Option<(&'static Route, Vec<String>)> {
    routes.iter().find_map(|route| {
        let path_params = route.match_path(path)?;
        // A route with only Chronos 2.4 methods does not exist in 3.0.
        let mut handlers = route.methods.iter();
        let is_available = is_v2 || route.methods.is_empty() || handlers.any(|it| !it.2);
        is_available.then_some((route, path_params))
    })
}
