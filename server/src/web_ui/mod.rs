//! The web interface of a service: its pages at `/ui/`, who looks at them, and how browsers log in.
//!
//! A service says what is its own as an [`Interface`], adds [`routes`] to its table, and has [`answer`] look at every
//! request before the table does. `web/README.md` says how pages are made, and what they ask for.

mod cookies;
mod embedded;

pub use cookies::{SessionCookies, is_ui_request};
pub use embedded::EmbeddedAssets;

use crate::{
    access::{Authenticator, ClientIdentity, RouteAccess::Public},
    accounts::{identify, set_verified_principal},
    api_error::ApiError,
    audit::record,
    body::HttpRejection,
    respond::{self, ResponseOptions},
    routing::{Route, RoutedRequest},
    system,
};
use axum::{extract, response::Response};
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use serde_json::{Map, Value, json};
use std::sync::Arc;
use tepui_auth::{BasicAuthenticator, Realm};

/// What a service tells of itself to its pages.
#[derive(Debug, Clone, Copy)]
pub struct WebUiInfo<'a> {
    /// How people call the cluster, if they do (`--cluster`).
    pub cluster: Option<&'a str>,
    /// What cookies are good for; nothing while that is not known. Services with the same id and the same accounts take
    /// each other's cookies, and any other service on the same host needs another id.
    pub session_scope: Option<&'a str>,
    /// Its pages change nothing.
    pub is_readonly: bool,
    /// Whoever reaches it can run commands, without an account.
    pub is_unauthenticated: bool,
    /// It speaks TLS itself.
    pub is_tls: bool,
}

/// A service that has pages.
pub trait WebUiService: Authenticator + Send + Sync + 'static {
    /// They themselves.
    fn assets(&self) -> &'static EmbeddedAssets;

    /// What they show on every page.
    fn ui_info(&self) -> WebUiInfo<'_>;

    /// Who has an account, and where one is asked for.
    fn authority(&self) -> Arc<BasicAuthenticator>;

    /// What signs the cookies that stand for accounts.
    fn cookies(&self) -> &SessionCookies;

    /// Whether there may be something that who sends these headers may do it to, by the names that pages have for
    /// actions. What is not there is left to be refused.
    fn permitted_actions(&self, headers: &HeaderMap) -> Map<String, Value>;
}

/// Where pages are, and what they ask for who looks at them.
pub fn routes<A: WebUiService>() -> Vec<Route<A>> {
    vec![
        Route::call("", Public, handle_root),
        Route::call("tepui/v1/session", Public, handle_session),
        Route::call("tepui/v1/whoami", Public, handle_whoami),
        Route::call("ui", Public, |app: Arc<A>, request| {
            let assets = app.assets();
            async move { assets.handle(request).await }
        }),
    ]
}

/// Has `then` answer a request, in which a cookie's account is written down as that of a certificate is. A page asks for
/// a password itself, so browsers get no challenge.
pub async fn handle_with_session<A: WebUiService, F>(
    app: &A,
    mut request: extract::Request,
    next: impl FnOnce(extract::Request) -> F + Send,
) -> Response
where
    F: Future<Output = Response> + Send,
{
    let is_browser = cookies::is_browser(request.headers());
    let mut response = match authenticate_cookie(app, &mut request).await {
        Ok(()) => next(request).await,
        Err(rejection) => *rejection,
    };
    if is_browser {
        response.headers_mut().remove(header::WWW_AUTHENTICATE);
    }
    response
}

/// Writes down whose cookie a request brings, for [`accounts::admit`](crate::accounts::admit). Passwords come first.
///
/// # Errors
/// 403 for a write that a page of others may have sent.
async fn authenticate_cookie(
    app: &impl WebUiService,
    request: &mut extract::Request,
) -> Result<(), HttpRejection> {
    let headers = request.headers();
    if headers.contains_key(header::AUTHORIZATION) || !headers.contains_key(header::COOKIE) {
        return Ok(());
    }
    let Some(scope) = app.ui_info().session_scope else {
        return Ok(());
    };
    let (authority, now) = (app.authority(), system::now() as u64);
    let verified = app
        .cookies()
        .verify(scope, authority.credentials(), headers, now);
    let Some(principal) = verified.await else {
        return Ok(());
    };
    if is_mutating(request.method()) && !is_ui_request(request.headers()) {
        let reason = "write requests authenticated by cookie require the header 'Tepui-UI: 1'; add it or \
             authenticate with a password\n";
        return Err(ApiError::new(StatusCode::FORBIDDEN, reason).into());
    }
    set_verified_principal(request.headers_mut(), &principal);
    Ok(())
}

/// Whether a request with this method may change something.
pub fn is_mutating(method: &Method) -> bool {
    !matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS)
}

/// Whether who sends these headers may change something: pages may be there to look at alone.
///
/// # Errors
/// 403.
pub fn check_writable(app: &impl WebUiService, headers: &HeaderMap) -> Result<(), ApiError> {
    if !app.ui_info().is_readonly || !is_ui_request(headers) {
        return Ok(());
    }
    let reason =
        "the web UI is read-only (--webui_readonly); use the `tepui` CLI to make changes\n";
    Err(ApiError::new(StatusCode::FORBIDDEN, reason))
}

/// Who sends requests with these headers, and what he may do.
fn session_info(app: &impl WebUiService, headers: &HeaderMap) -> Value {
    let (authority, info) = (app.authority(), app.ui_info());
    let principal = identify(&authority, headers);
    json!({
        "login": authority.requires(Realm::ReadOnly) && principal.is_none(),
        "principal": principal.map(|it| it.to_string()),
        "accounts": !authority.credentials().is_empty(),
        "readonly": info.is_readonly,
        "open": info.is_unauthenticated,
        "cluster": info.cluster,
        "permitted": app.permitted_actions(headers),
    })
}

/// What programs find at `/`.
const ROOT_PAGE: &str = "<!DOCTYPE html>\n<title>Tepui</title>\n<a href=\"ui/\">Tepui web UI</a>\n";

/// `/`: for people, the pages; programs look whether somebody answers.
async fn handle_root<A: WebUiService>(
    _: Arc<A>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let accept = request.parts.headers.get(header::ACCEPT);
    let accept = accept.and_then(|it| it.to_str().ok()).unwrap_or_default();
    let is_browser = request.parts.method == Method::GET && accept.contains("text/html");
    Ok(match is_browser {
        true => respond::redirect("ui/"),
        false => ResponseOptions::from_request(&request.parts).body("text/html", ROOT_PAGE.into()),
    })
}

/// `/tepui/v1/whoami`.
async fn handle_whoami<A: WebUiService>(
    app: Arc<A>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let parts = request.parts;
    respond::check_method(&parts.method, "GET")?;
    let body = session_info(&*app, &parts.headers).to_string();
    Ok(no_store(ResponseOptions::from_request(&parts).json(body)))
}

/// `/tepui/v1/session`: POST changes a password for a cookie, DELETE has the browser forget it.
async fn handle_session<A: WebUiService>(
    app: Arc<A>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let mut parts = request.parts;
    respond::check_method(&parts.method, "POST, DELETE")?;
    let info = app.ui_info();
    let scope = info.session_scope.ok_or_else(|| {
        let reason = "cannot log in yet: the cluster ID is not known\n";
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, reason)
    })?;
    if parts.method == Method::DELETE {
        let cookie = cookies::logout_cookie(scope, &parts.headers, info.is_tls);
        return Ok(no_store(with_cookie(
            respond::empty(StatusCode::NO_CONTENT),
            cookie,
        )));
    }
    let authority = app.authority();
    let password = parts.headers.get(header::AUTHORIZATION);
    let principal = authority.authenticate(password.and_then(|it| it.to_str().ok()));
    let principal = principal
        .map_err(|error| Box::new(respond::text(StatusCode::UNAUTHORIZED, error.reason)))?;
    let (accounts, now) = (authority.credentials(), system::now() as u64);
    let issued = app.cookies().issue(scope, accounts, &principal, now);
    let value = issued.await.ok_or_else(|| {
        // Between the two looks.
        ApiError::new(StatusCode::UNAUTHORIZED, "the account no longer exists\n")
    })?;
    let client = ClientIdentity::new(Some(principal.clone()), &parts.extensions);
    record(&client, "SESSION", Ok(()));
    parts.headers.remove(header::AUTHORIZATION);
    set_verified_principal(&mut parts.headers, &principal);
    let body = session_info(&*app, &parts.headers).to_string();
    let cookie = cookies::login_cookie(scope, &value, &parts.headers, info.is_tls);
    Ok(no_store(with_cookie(
        ResponseOptions::from_request(&parts).json(body),
        cookie,
    )))
}

/// An answer that has the browser keep a cookie.
fn with_cookie(mut response: Response, cookie: Option<HeaderValue>) -> Response {
    if let Some(cookie) = cookie {
        response.headers_mut().insert(header::SET_COOKIE, cookie);
    }
    response
}

/// An answer that is for this client alone.
fn no_store(mut response: Response) -> Response {
    let headers = response.headers_mut();
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
