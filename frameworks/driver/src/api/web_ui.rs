//! The web interface of a scheduler: its pages, and who looks at them. Every process serves them, also while another one
//! leads.

use crate::process::Surroundings;
use axum::{Router, extract::Request, response::Response};
use http::HeaderMap;
use serde_json::{Map, Value};
use std::{net::SocketAddr, sync::Arc};
use tepui_server::{
    access::Doorkeeper,
    accounts,
    auth::{Authority, Principal, Realm, acls::Rules},
    body::Refusal,
    web_ui::{self, About, Cookies, Interface, Pages},
    reload::Live,
    respond,
    routing::Routes,
};

/// How a process looks to people.
#[derive(Debug)]
pub struct Face {
    pages: &'static Pages,
    authority: Live<Authority>,
    /// What a browser calls the place, when it asks for a password.
    realm: String,
    cookies: Cookies,
    /// What cookies are good for: this scheduler, whichever process gave them.
    id: String,
    is_loopback: bool,
    is_tls: bool,
}

impl Face {
    /// Of a process that listens at `address`, and whose scheduler has this name among frameworks.
    pub fn new(
        pages: &'static Pages,
        around: &Surroundings,
        address: SocketAddr,
        name: &str,
    ) -> Face {
        Face {
            pages,
            authority: around.authority.clone(),
            realm: around.realm.clone(),
            cookies: Cookies::default(),
            id: id(name),
            is_loopback: address.ip().is_loopback(),
            is_tls: around.tls.is_some(),
        }
    }

    /// The router of its port. What is not of its pages is answered by `then`, where a cookie counts as much as a
    /// password.
    pub fn router<F>(self, then: impl Fn(Request) -> F + Clone + Send + Sync + 'static) -> Router
    where
        F: Future<Output = Response> + Send + 'static,
    {
        let (face, pages) = (Arc::new(self), Arc::new(routes()));
        Router::new().fallback(move |request: Request| {
            let (face, pages, then) = (face.clone(), pages.clone(), then.clone());
            async move {
                let known = async |request: Request| match is_of_pages(request.uri().path()) {
                    true => pages.answer(face.clone(), request).await,
                    false => then(request).await,
                };
                web_ui::answer(&*face, request, known).await
            }
        })
    }
}

/// Cookies are called by the first letters of this, and browsers keep them by host: schedulers with other names need
/// other letters. This is FNV-1a, the same in every release.
fn id(name: &str) -> String {
    let hash = name.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    });
    format!("{hash:016x}")
}

/// What answers to paths [of pages](is_of_pages).
fn routes() -> Routes<Face> {
    Routes::new(&[], web_ui::routes())
}

/// Whether something is answered here, whoever leads. `/` belongs to the scheduler's API.
fn is_of_pages(path: &str) -> bool {
    matches!(path, "/ui" | "/tepui/v1/whoami" | "/tepui/v1/session") || path.starts_with("/ui/")
}

impl Doorkeeper for Face {
    fn admit(&self, realm: Realm, headers: &HeaderMap) -> Result<Option<Principal>, Refusal> {
        let admitted = accounts::admit(&self.authority.now(), realm, headers);
        let unauthorized = |reason| respond::unauthorized(reason, &self.realm);
        admitted.map_err(|refused| Box::new(unauthorized(refused.reason)))
    }

    /// Who has an account may do everything, as in Marathon and Chronos.
    fn rules(&self) -> Arc<Rules> {
        Arc::default()
    }
}

impl Interface for Face {
    fn pages(&self) -> &'static Pages {
        self.pages
    }

    fn about(&self) -> About<'_> {
        About {
            cluster: None,
            id: Some(&self.id),
            is_readonly: false,
            is_open: !self.is_loopback && !self.authority.now().has_accounts(),
            is_tls: self.is_tls,
        }
    }

    fn authority(&self) -> Arc<Authority> {
        self.authority.now()
    }

    fn cookies(&self) -> &Cookies {
        &self.cookies
    }

    fn permitted(&self, _: &HeaderMap) -> Map<String, Value> {
        Map::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_are_served_by_every_process() {
        for (path, expected) in [
            ("/ui", true),
            ("/ui/apps/shop/web", true),
            ("/tepui/v1/whoami", true),
            ("/", false),
            ("/uix", false),
            ("/v2/apps/ui", false),
            ("/tepui/v1/services", false),
        ] {
            assert_eq!(is_of_pages(path), expected, "{path}");
        }
        // Cookies of both are kept by browsers side by side.
        assert_ne!(id("marathon")[..8], id("marathon-user")[..8]);
    }
}
