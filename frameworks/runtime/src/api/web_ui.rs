//! Serves a scheduler's web UI and its login sessions. Every process serves them, whether or not it
//! is the leader.

use crate::process::ProcessConfig;
use axum::{Router, extract::Request, response::Response};
use http::HeaderMap;
use serde_json::{Map, Value};
use std::{net::SocketAddr, sync::Arc};
use tepui_service::{
    auth::{BasicAuthenticator, Principal, Realm, acls::Authorizer},
    http::{body::HttpRejection, respond, routing::RouteTable},
    reload::Reloadable,
    security::{access::Authenticator, accounts},
    web_ui::{self, EmbeddedAssets, SessionCookies, WebUiInfo, WebUiService},
};

/// The web UI of one scheduler process.
#[derive(Debug)]
pub struct WebUi {
    pages: &'static EmbeddedAssets,
    authority: Reloadable<BasicAuthenticator>,
    /// The HTTP Basic realm, which browsers show in their password prompt.
    realm: String,
    cookies: SessionCookies,
    /// The scope of session cookies: they are valid for this scheduler, whichever of its processes
    /// issued them.
    cookie_scope: String,
    is_loopback: bool,
    is_tls: bool,
}

impl WebUi {
    /// Creates the UI for a process that listens on `address`. `name` is the scheduler's framework
    /// name.
    pub fn new(
        pages: &'static EmbeddedAssets,
        config: &ProcessConfig,
        address: SocketAddr,
        name: &str,
    ) -> WebUi {
        WebUi {
            pages,
            authority: config.authority.clone(),
            realm: config.realm.clone(),
            cookies: SessionCookies::default(),
            cookie_scope: cookie_scope_id(name),
            is_loopback: address.ip().is_loopback(),
            is_tls: config.tls.is_some(),
        }
    }

    /// Returns the router for the process's port. Requests outside the UI go to `fallback`, where a
    /// session cookie is as valid as a password.
    pub fn router<F>(
        self,
        fallback: impl Fn(Request) -> F + Clone + Send + Sync + 'static,
    ) -> Router
    where
        F: Future<Output = Response> + Send + 'static,
    {
        let (ui, ui_routes) = (Arc::new(self), Arc::new(routes()));
        Router::new().fallback(move |request: Request| {
            let (ui, ui_routes, fallback) = (ui.clone(), ui_routes.clone(), fallback.clone());
            async move {
                let handler = async |request: Request| {
                    if is_ui_path(request.uri().path()) {
                        ui_routes.dispatch(ui.clone(), request).await
                    } else {
                        fallback(request).await
                    }
                };
                web_ui::handle_with_session(&*ui, request, handler).await
            }
        })
    }
}

/// Derives the cookie scope from a framework name by FNV-1a, which is stable across releases.
/// Cookie names use its first characters, and browsers store cookies per host, so schedulers with
/// different names need different prefixes.
fn cookie_scope_id(name: &str) -> String {
    let hash = name.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    });
    format!("{hash:016x}")
}

/// Returns the routes for [UI paths](is_ui_path).
fn routes() -> RouteTable<WebUi> {
    RouteTable::new(&[], web_ui::routes())
}

/// Returns whether a path belongs to the UI, which is never forwarded to the leader. `/` belongs to
/// the scheduler's API.
fn is_ui_path(path: &str) -> bool {
    matches!(path, "/ui" | "/tepui/v1/whoami" | "/tepui/v1/session") || path.starts_with("/ui/")
}

impl Authenticator for WebUi {
    fn admit(&self, realm: Realm, headers: &HeaderMap) -> Result<Option<Principal>, HttpRejection> {
        let result = accounts::authenticate(&self.authority.current(), realm, headers);
        let unauthorized = |reason| respond::unauthorized(reason, &self.realm);
        result.map_err(|rejection| Box::new(unauthorized(rejection.reason)))
    }

    /// Returns no ACLs: all of these routes are public.
    fn rules(&self) -> Arc<Authorizer> {
        Arc::default()
    }

    fn accounts(&self) -> &Reloadable<BasicAuthenticator> {
        &self.authority
    }
}

impl WebUiService for WebUi {
    fn assets(&self) -> &'static EmbeddedAssets {
        self.pages
    }

    fn ui_info(&self) -> WebUiInfo<'_> {
        WebUiInfo {
            cluster: None,
            session_scope: Some(&self.cookie_scope),
            is_readonly: false,
            is_unauthenticated: !self.is_loopback && !self.authority.current().is_enabled(),
            is_tls: self.is_tls,
        }
    }

    fn cookies(&self) -> &SessionCookies {
        &self.cookies
    }

    fn permitted_actions(&self, _: &HeaderMap) -> Map<String, Value> {
        Map::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ui_paths_are_served_by_every_process() {
        for (path, expected) in [
            ("/ui", true),
            ("/ui/apps/shop/web", true),
            ("/tepui/v1/whoami", true),
            ("/", false),
            ("/uix", false),
            ("/v2/apps/ui", false),
            ("/tepui/v1/services", false),
        ] {
            assert_eq!(is_ui_path(path), expected, "{path}");
        }
        // Two schedulers on one host get different cookie names.
        assert_ne!(
            cookie_scope_id("marathon")[..8],
            cookie_scope_id("marathon-user")[..8]
        );
    }
}
