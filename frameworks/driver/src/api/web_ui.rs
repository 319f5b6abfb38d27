//! The web interface of a scheduler: its pages, and who looks at them. Every process serves them, also while another one
//! leads.

use crate::process::ProcessConfig;
use axum::{Router, extract::Request, response::Response};
use http::HeaderMap;
use serde_json::{Map, Value};
use std::{net::SocketAddr, sync::Arc};
use tepui_server::{
    access::Authenticator,
    accounts,
    auth::{BasicAuthenticator, Principal, Realm, acls::Authorizer},
    body::HttpRejection,
    reload::Reloadable,
    respond,
    routing::RouteTable,
    web_ui::{self, EmbeddedAssets, SessionCookies, WebUiInfo, WebUiService},
};

/// How a process looks to people.
#[derive(Debug)]
pub struct WebUi {
    pages: &'static EmbeddedAssets,
    authority: Reloadable<BasicAuthenticator>,
    /// What a browser calls the place, when it asks for a password.
    realm: String,
    cookies: SessionCookies,
    /// What cookies are good for: this scheduler, whichever process gave them.
    cookie_scope: String,
    is_loopback: bool,
    is_tls: bool,
}

impl WebUi {
    /// Of a process that listens at `address`, and whose scheduler has this name among frameworks.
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

    /// The router of its port. What is not of its pages is answered by `then`, where a cookie counts as much as a
    /// password.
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
                let handler = async |request: Request| match is_ui_path(request.uri().path()) {
                    true => ui_routes.dispatch(ui.clone(), request).await,
                    false => fallback(request).await,
                };
                web_ui::handle_with_session(&*ui, request, handler).await
            }
        })
    }
}

/// Cookies are called by the first letters of this, and browsers keep them by host: schedulers with other names need
/// other letters. This is FNV-1a, the same in every release.
fn cookie_scope_id(name: &str) -> String {
    let hash = name.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    });
    format!("{hash:016x}")
}

/// What answers to paths [of pages](is_of_pages).
fn routes() -> RouteTable<WebUi> {
    RouteTable::new(&[], web_ui::routes())
}

/// Whether something is answered here, whoever leads. `/` belongs to the scheduler's API.
fn is_ui_path(path: &str) -> bool {
    matches!(path, "/ui" | "/tepui/v1/whoami" | "/tepui/v1/session") || path.starts_with("/ui/")
}

impl Authenticator for WebUi {
    fn admit(&self, realm: Realm, headers: &HeaderMap) -> Result<Option<Principal>, HttpRejection> {
        let result = accounts::authenticate(&self.authority.current(), realm, headers);
        let unauthorized = |reason| respond::unauthorized(reason, &self.realm);
        result.map_err(|rejection| Box::new(unauthorized(rejection.reason)))
    }

    /// Who has an account may do everything, as in Marathon and Chronos.
    fn rules(&self) -> Arc<Authorizer> {
        Arc::default()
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

    fn authority(&self) -> Arc<BasicAuthenticator> {
        self.authority.current()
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
        // Cookies of both are kept by browsers side by side.
        assert_ne!(
            cookie_scope_id("marathon")[..8],
            cookie_scope_id("marathon-user")[..8]
        );
    }
}
