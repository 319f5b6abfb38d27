//! HTTP routing with libprocess-compatible paths.
//!
//! Every route belongs to an actor and is reachable as `/<actor>/<route>` and, for the main actor,
//! as `/<route>`. Empty segments are ignored, percent-encoding is not decoded (except in the actor
//! name), and a path with `..` matches no route.

use crate::{
    http::{api_error::ApiError, body::HttpRejection, firewall::FirewallRules, respond},
    security::{
        access::{self, Authenticator, ClientIdentity, RouteAccess},
        teams::Revocation,
    },
};
use axum::{body::Body, extract, response::Response};
use http::{StatusCode, request::Parts};
use std::{collections::BTreeSet, pin::Pin, sync::Arc};

/// A request that has been matched to a route.
#[derive(Debug)]
pub struct RoutedRequest {
    /// Method, path and headers.
    pub parts: Parts,
    /// The unread request body.
    pub body: Body,
    /// The part of the path after the route.
    pub subpath: String,
    /// The client, which has passed the route's access check.
    pub client: ClientIdentity,
}

type HandlerFuture = Pin<Box<dyn Future<Output = Result<Response, HttpRejection>> + Send>>;

/// A path with its access requirement and handler.
pub struct Route<A> {
    path: &'static str,
    access: RouteAccess,
    has_json_alias: bool,
    handler: Box<dyn Fn(Arc<A>, RoutedRequest) -> HandlerFuture + Send + Sync>,
}

impl<A> Route<A> {
    /// Creates a read-only route. It also matches with a `.json` suffix, which many endpoints
    /// accepted until Mesos 1.8 and older tools still send.
    pub fn read<F>(
        path: &'static str,
        access: RouteAccess,
        handler: impl Fn(Arc<A>, RoutedRequest) -> F + Send + Sync + 'static,
    ) -> Route<A>
    where
        F: Future<Output = Result<Response, HttpRejection>> + Send + 'static,
    {
        Route {
            path,
            access,
            has_json_alias: true,
            handler: Box::new(move |app, request| Box::pin(handler(app, request))),
        }
    }

    /// Creates a route without the `.json` alias.
    pub fn call<F>(
        path: &'static str,
        access: RouteAccess,
        handler: impl Fn(Arc<A>, RoutedRequest) -> F + Send + Sync + 'static,
    ) -> Route<A>
    where
        F: Future<Output = Result<Response, HttpRejection>> + Send + 'static,
    {
        Route {
            has_json_alias: false,
            ..Route::read(path, access, handler)
        }
    }
}

/// A request that has passed the access check and is ready for its handler.
pub struct AdmittedRequest<'a, A> {
    route: &'a Route<A>,
    /// `None` for a public route.
    revocation: Option<Revocation>,
    /// The request to be passed to the handler.
    pub request: RoutedRequest,
}

impl<A> AdmittedRequest<'_, A> {
    /// Returns the path of the matched route, as it is registered.
    pub fn path(&self) -> &'static str {
        self.route.path
    }

    /// Returns a copy with an empty body, for callers that may have to retry the request.
    #[must_use]
    pub fn clone_without_body(&self) -> Self {
        AdmittedRequest {
            route: self.route,
            revocation: self.revocation.clone(),
            request: RoutedRequest {
                parts: self.request.parts.clone(),
                body: Body::empty(),
                subpath: self.request.subpath.clone(),
                client: self.request.client.clone(),
            },
        }
    }

    /// Runs the route's handler and returns its response.
    pub async fn run_handler(self, app: Arc<A>) -> Response {
        let result = (self.route.handler)(app, self.request).await;
        match (result, self.revocation) {
            (Ok(response), Some(revocation)) => revocation.guard(response),
            (result, _) => result.unwrap_or_else(|rejection| *rejection),
        }
    }
}

/// All routes of a process.
pub struct RouteTable<A> {
    /// Names of the actor that owns the routes, both plain and percent-encoded.
    actors: &'static [&'static str],
    routes: Vec<Route<A>>,
    /// Disabled routes, and disabled paths that name no route, normalized.
    disabled: BTreeSet<String>,
}

impl<A> RouteTable<A> {
    /// Creates the route table of an actor. `actors` lists its names, both plain and
    /// percent-encoded.
    pub fn new(actors: &'static [&'static str], routes: Vec<Route<A>>) -> RouteTable<A> {
        RouteTable {
            actors,
            routes,
            disabled: BTreeSet::new(),
        }
    }

    /// Disables the endpoints in `rules`. Each pair in `synonyms` names two routes to one endpoint.
    #[must_use]
    pub fn with_firewall(mut self, rules: &FirewallRules, synonyms: &[[&str; 2]]) -> RouteTable<A> {
        for path in &rules.disabled_paths {
            let path = percent_decode(path);
            let name = match self.find(&path) {
                Some((route, subpath)) if subpath.is_empty() => Some(route.path.to_owned()),
                _ => normalize_path(&path, self.actors),
            };
            self.disabled.extend(name);
        }
        for pair in synonyms {
            if pair.iter().any(|it| self.disabled.contains(*it)) {
                self.disabled.extend(pair.map(str::to_owned));
            }
        }
        self
    }

    /// Logs a warning for each disabled path that names no route, since it may be a typo.
    pub fn warn_about_unknown_disabled_paths(&self) {
        for path in &self.disabled {
            if !self.routes.iter().any(|it| it.path == path) {
                tracing::warn!(
                    "--firewall_rules: /{path} is not an endpoint; only that exact path is disabled"
                );
            }
        }
    }

    /// Checks a path against `--firewall_rules`.
    ///
    /// # Errors
    /// 403 if the path is disabled or leads to a disabled route, as it is or percent-decoded.
    pub fn check_enabled(&self, path: &str) -> Result<(), ApiError> {
        let disabled_name = |path: &str| {
            let by_route = self
                .find(path)
                .and_then(|(it, _)| self.disabled.get(it.path));
            by_route.or_else(|| self.disabled.get(&normalize_path(path, self.actors)?))
        };
        if self.disabled.is_empty() {
            return Ok(());
        }
        match disabled_name(path).or_else(|| disabled_name(&percent_decode(path))) {
            None => Ok(()),
            Some(name) => Err(ApiError::new(
                StatusCode::FORBIDDEN,
                format!("Endpoint '/{name}' is disabled by --firewall_rules\n"),
            )),
        }
    }

    /// Routes a request, checks the client's access and runs the handler.
    pub async fn dispatch(&self, app: Arc<A>, request: extract::Request) -> Response
    where
        A: Authenticator,
    {
        match self.admit(&*app, request) {
            Ok(admitted) => admitted.run_handler(app).await,
            Err(rejection) => *rejection,
        }
    }

    /// Routes a request and checks the client's access, without running the handler.
    ///
    /// # Errors
    /// 403 if the endpoint is disabled, 404 if no route matches, or the rejection from the access
    /// check.
    pub fn admit(
        &self,
        app: &A,
        request: extract::Request,
    ) -> Result<AdmittedRequest<'_, A>, HttpRejection>
    where
        A: Authenticator,
    {
        self.check_enabled(request.uri().path())?;
        let found = self.find(request.uri().path());
        let (route, subpath) = found.ok_or_else(|| Box::new(respond::not_found()))?;
        let (parts, body) = request.into_parts();
        let client = access::authorize_request(app, route.access, route.path, &parts)?;
        let revocation = match route.access {
            RouteAccess::Restricted(realm, _) => Some(Revocation::new(
                app.accounts(),
                client.principal.clone(),
                realm,
            )),
            RouteAccess::Public => None,
        };
        let request = RoutedRequest {
            parts,
            body,
            subpath,
            client,
        };
        Ok(AdmittedRequest {
            route,
            revocation,
            request,
        })
    }

    /// Returns the longest route that equals `path` or is an ancestor of it, and the remaining
    /// subpath. Returns `None` if no route matches.
    fn find(&self, path: &str) -> Option<(&Route<A>, String)> {
        let path = normalize_path(path, self.actors)?;
        let matches = self.routes.iter().filter_map(|route| {
            let rest = path.strip_prefix(route.path)?;
            let rest = match rest.strip_prefix(".json") {
                Some(rest) if route.has_json_alias => rest,
                _ => rest,
            };
            match rest.strip_prefix('/') {
                Some(rest) => Some((route, rest.to_owned())),
                None => rest.is_empty().then(|| (route, String::new())),
            }
        });
        matches.max_by_key(|(route, _)| route.path.len())
    }
}

/// Strips the actor prefix and empty segments from `path`, leaving no slash at either end. Returns
/// `None` if the path contains `/..`.
fn normalize_path(path: &str, actors: &[&str]) -> Option<String> {
    if path.contains("/..") {
        return None;
    }
    let segments: Vec<&str> = path.split('/').filter(|it| !it.is_empty()).collect();
    let rest = match segments.split_first() {
        Some((first, rest)) if actors.contains(first) => rest,
        _ => &segments,
    };
    Some(rest.join("/"))
}

/// Returns the first value of the query parameter `name`, decoded.
pub fn query_param(query: Option<&str>, name: &str) -> Option<String> {
    parse_urlencoded(query?)
        .find(|(key, _)| key == name)
        .map(|(_, value)| value)
}

/// Decodes the `%XX` escapes in a path. Unlike in a form, `+`, `=` and `&` are ordinary characters.
pub fn percent_decode(encoded: &str) -> String {
    percent_encoding::percent_decode_str(encoded)
        .decode_utf8_lossy()
        .into_owned()
}

/// Parses a URL-encoded query string or form into decoded key-value pairs.
pub fn parse_urlencoded(encoded: &str) -> impl Iterator<Item = (String, String)> {
    let decode = |part: &str| percent_decode(&part.replace('+', " "));
    encoded
        .split('&')
        .filter(|pair| !pair.is_empty())
        .map(move |pair| match pair.split_once('=') {
            Some((key, value)) => (decode(key), decode(value)),
            None => (decode(pair), String::new()),
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_route(path: &str, expected: Option<(&str, &str)>) {
        let handler = |_, _| async { Ok(respond::not_found()) };
        let reads = ["files/read", "state", "state-summary", "system/stats.json"];
        let calls = ["api/v1", "api/v1/executor", "quota"];
        let reads = reads.map(|it| Route::<()>::read(it, RouteAccess::Public, handler));
        let calls = calls.map(|it| Route::call(it, RouteAccess::Public, handler));
        let routes = reads.into_iter().chain(calls).collect();
        let routes = RouteTable::new(&["slave(1)", "slave%281%29"], routes);
        let found = routes.find(path);
        let found = found.as_ref().map(|(it, rest)| (it.path, rest.as_str()));
        assert_eq!(found, expected, "{path}");
    }

    #[test]
    fn actor_prefix_and_empty_segments_are_ignored() {
        for path in [
            "/state",
            "//state/",
            "/slave(1)/state",
            "/slave%281%29/state",
        ] {
            assert_route(path, Some(("state", "")));
        }
        assert_route("/api/v1/", Some(("api/v1", "")));
        for path in ["/", "", "/st%61te", "/state/../flags", "/slave(2)/state"] {
            assert_route(path, None);
        }
    }

    #[test]
    fn root_route_matches_only_root_path() {
        let handler = |_, _| async { Ok(respond::not_found()) };
        let root = Route::<()>::call("", RouteAccess::Public, handler);
        let routes = RouteTable::new(&["master"], vec![root]);
        for (path, found) in [("/", true), ("/master/", true), ("/x", false)] {
            assert_eq!(routes.find(path).is_some(), found, "{path}");
        }
    }

    #[test]
    fn longest_prefix_wins() {
        assert_route("/api/v1/operator", Some(("api/v1", "operator")));
        assert_route("/slave(1)/api/v1/x/y", Some(("api/v1", "x/y")));
        assert_route("/api/v1/executor", Some(("api/v1/executor", "")));
        assert_route("/api/v1/executor/x", Some(("api/v1/executor", "x")));
        assert_route("/quota/a/b", Some(("quota", "a/b")));
        assert_route("/state/x", Some(("state", "x")));
        for path in ["/quotas", "/api", "/api/v2", "/files"] {
            assert_route(path, None);
        }
    }

    #[test]
    fn read_routes_accept_json_suffix() {
        assert_route("/state.json", Some(("state", "")));
        assert_route("/slave(1)/state.json/", Some(("state", "")));
        assert_route("/state-summary.json", Some(("state-summary", "")));
        assert_route("/files/read.json", Some(("files/read", "")));
        assert_route("/system/stats.json", Some(("system/stats.json", "")));
        for path in ["/quota.json", "/api/v1.json", "/state.jsonp", "/state.xml"] {
            assert_route(path, None);
        }
    }

    #[test]
    fn query_parameters_are_decoded() {
        let query = Some("a=x%20y+z&b&a=2");
        assert_eq!(query_param(query, "a").as_deref(), Some("x y z"));
        assert_eq!(query_param(query, "b").as_deref(), Some(""));
        assert_eq!(query_param(query, "c"), None);
    }

    #[test]
    fn path_decoding_keeps_form_separators() {
        for role in ["a=b", "a&b", "&a", "a+b", "a/b"] {
            assert_eq!(percent_decode(role), role);
        }
        assert_eq!(percent_decode("a%3Db%2Fc"), "a=b/c");
    }
}
