//! Paths below the prefix, what may be done there, and who answers.

use super::{
    calendars,
    request::{Call, Outcome},
    create_update, graph, jobs, ui_handlers, runs, stats, versions,
};

/// Answers a request.
pub(super) type Handler = fn(&Call<'_>) -> Outcome;

/// A path and what may be done there.
pub(super) struct Route {
    /// Segments in braces stand for any one.
    path: &'static str,
    /// Who reads has HEAD, too.
    methods: &'static [Way],
    kind: Kind,
}

/// Who answers to a method, and whether only 2.4 had it.
struct Way(&'static str, Handler, bool);

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    /// JSON in, JSON out.
    Plain,
    /// The same, and other names for JSON are taken as well.
    Lenient,
    /// Text out.
    Text,
    /// A body may be left out, and its type with it.
    Free,
    /// Nobody looks at a body, whatever its type.
    Deaf,
}

const fn way(method: &'static str, handler: Handler) -> Way {
    Way(method, handler, false)
}

const fn old(method: &'static str, handler: Handler) -> Way {
    Way(method, handler, true)
}

const fn route(path: &'static str, methods: &'static [Way]) -> Route {
    Route {
        path,
        methods,
        kind: Kind::Plain,
    }
}

const fn deaf(path: &'static str, methods: &'static [Way]) -> Route {
    Route {
        kind: Kind::Deaf,
        ..route(path, methods)
    }
}

/// Below `/tepui/v1`.
pub(super) const PAGES: &[Route] = &[
    route("coming/{name}", &[way("GET", ui_handlers::coming)]),
    route("timeline", &[way("GET", ui_handlers::timeline)]),
    route("preview", &[way("POST", ui_handlers::preview)]),
    route("job", &[way("POST", ui_handlers::create)]),
    route("job/{name}", &[way("PUT", ui_handlers::replace)]),
    route(
        "disabled/{name}",
        &[way("PUT", ui_handlers::disable), way("DELETE", ui_handlers::enable)],
    ),
];

/// Chronos' own. The first that fits counts.
pub(super) const CHRONOS: &[Route] = &[
    route("", &[]),
    route(
        "iso8601",
        &[
            way("POST", create_update::scheduled),
            old("PUT", create_update::scheduled),
        ],
    ),
    Route {
        kind: Kind::Lenient,
        ..route(
            "dependency",
            &[way("POST", create_update::dependent), old("PUT", create_update::replaced)],
        )
    },
    route("preview", &[way("POST", create_update::preview)]),
    route("calendars", &[way("GET", calendars::list)]),
    route(
        "calendars/{name}",
        &[
            way("GET", calendars::show),
            way("PUT", calendars::close),
            way("DELETE", calendars::open),
        ],
    ),
    route("jobs", &[way("GET", jobs::list)]),
    route("jobs/search", &[way("GET", jobs::search)]),
    route("jobs/summary", &[way("GET", jobs::summary)]),
    route(
        "job/{name}",
        &[
            way("GET", jobs::show),
            way("DELETE", jobs::delete),
            way("PUT", jobs::start),
        ],
    ),
    route("job/success/{name}", &[way("PUT", jobs::succeed)]),
    route("job/stat/{name}", &[way("GET", stats::of_job)]),
    Route {
        kind: Kind::Free,
        ..route(
            "job/{name}/runs",
            &[way("GET", runs::list), way("POST", runs::create)],
        )
    },
    route(
        "job/{name}/runs/{run}",
        &[way("PUT", runs::repeat), way("DELETE", runs::stop)],
    ),
    route("job/{name}/versions", &[way("GET", versions::list)]),
    route(
        "job/{name}/versions/{version}",
        &[way("GET", versions::show), way("PUT", versions::restore)],
    ),
    route(
        "job/{name}/task/{task}/progress",
        &[way("POST", runs::progress)],
    ),
    deaf("task/all", &[old("DELETE", runs::cancel)]),
    deaf("task/kill/{name}", &[way("DELETE", runs::kill)]),
    route("task/{task}", &[old("PUT", runs::report)]),
    Route {
        kind: Kind::Text,
        ..route("graph/dot", &[way("GET", graph::dot)])
    },
    Route {
        kind: Kind::Text,
        ..route("graph/csv", &[way("GET", graph::csv)])
    },
    deaf("stats/{percentile}", &[way("GET", stats::of_all)]),
    deaf("leader", &[way("GET", jobs::leader)]),
];

/// In the order in which the original names them.
const METHODS: [&str; 6] = ["HEAD", "DELETE", "POST", "GET", "OPTIONS", "PUT"];

impl Route {
    /// What answers to a method.
    pub(super) fn handler(&self, method: &str, is_old: bool) -> Option<Handler> {
        let method = if method == "HEAD" { "GET" } else { method };
        let mut ways = self.methods.iter();
        let found = ways.find(|Way(name, _, only_old)| *name == method && (is_old || !only_old));
        found.map(|Way(_, handler, _)| *handler)
    }

    /// What may be done there, as in the header `Allow`.
    pub(super) fn allowed(&self, is_old: bool) -> String {
        let is_allowed = |it: &&&str| **it == "OPTIONS" || self.handler(it, is_old).is_some();
        let allowed: Vec<&str> = METHODS.iter().filter(is_allowed).copied().collect();
        allowed.join(",")
    }

    /// Whether bodies may be of this type.
    pub(super) fn takes(&self, content_type: &str) -> bool {
        let name = content_type.split(';').next().unwrap_or_default().trim();
        let name = name.to_ascii_lowercase();
        let is_json = name == "application/json";
        let is_nearly = name.ends_with("/json") || name.ends_with("+json");
        match self.kind {
            Kind::Deaf => true,
            Kind::Lenient => is_json || is_nearly || name == "text/javascript",
            _ => is_json,
        }
    }

    /// Whether who sends nothing need not say of what type that is.
    pub(super) fn takes_nothing(&self) -> bool {
        self.kind == Kind::Free
    }

    /// The type of its answers.
    pub(super) fn makes(&self) -> &'static str {
        match self.kind {
            Kind::Text => "text/plain",
            _ => "application/json",
        }
    }

    /// What the path has for each name in braces, if it is one of this route.
    fn find(&self, path: &[&str]) -> Option<Vec<String>> {
        let parts = self.path.split('/').filter(|it| !it.is_empty());
        let parts: Vec<&str> = parts.collect();
        if parts.len() != path.len() {
            return None;
        }
        let mut names = Vec::new();
        for (wanted, given) in parts.iter().zip(path) {
            match wanted.starts_with('{') {
                true => names.push((*given).to_owned()),
                false if wanted != given => return None,
                false => {}
            }
        }
        Some(names)
    }
}

/// The route of a path, split into decoded segments without empty ones, and what the path says.
pub(super) fn find(
    routes: &'static [Route],
    path: &[&str],
    is_old: bool,
) -> Option<(&'static Route, Vec<String>)> {
    routes.iter().find_map(|route| {
        let names = route.find(path)?;
        // What only 2.4 had is not there at all in 3.0.
        let mut ways = route.methods.iter();
        let is_there = is_old || route.methods.is_empty() || ways.any(|it| !it.2);
        is_there.then_some((route, names))
    })
}
