//! Web UI support: serves the assets at `/ui/`, and handles browser login and sessions.
//!
//! A service implements [`WebUiService`], adds [`routes`] to its route table, and passes every
//! request through [`handle_with_session`] before routing it. `web/README.md` describes how the UI
//! is built and which endpoints it uses.

mod cookies;
mod embedded;
mod tokens;

pub use cookies::{SessionCookies, is_ui_request};
pub use embedded::EmbeddedAssets;
pub use tokens::{TOKEN_LOGIN_PATH, handle_token_login};

use crate::{
    http::{
        api_error::ApiError,
        body::HttpRejection,
        respond::{self, ResponseOptions},
        routing::{Route, RoutedRequest},
    },
    observability::system,
    security::{
        access::{Authenticator, ClientIdentity, RouteAccess::Public},
        accounts::{check_expiry, identify, set_verified_principal},
        audit::record,
    },
};
use axum::{extract, response::Response};
use http::{Extensions, HeaderMap, HeaderValue, Method, StatusCode, header};
use serde_json::{Map, Value, json};
use std::sync::Arc;
use tepui_auth::{BasicAuthenticator, Principal, Realm};

/// Information about a service for its web UI.
#[derive(Debug, Clone, Copy)]
pub struct WebUiInfo<'a> {
    /// The cluster's display name (`--cluster`), if set.
    pub cluster: Option<&'a str>,
    /// The ID to which session cookies are bound; `None` until it is known. Services with the same
    /// ID and accounts accept each other's cookies. Any other service on the same host needs a
    /// different ID.
    pub session_scope: Option<&'a str>,
    /// Whether the UI is read-only.
    pub is_readonly: bool,
    /// Whether unauthenticated clients can run commands through the service.
    pub is_unauthenticated: bool,
    /// Whether the service terminates TLS itself.
    pub is_tls: bool,
}

/// A service that has a web UI.
pub trait WebUiService: Authenticator + Send + Sync + 'static {
    /// Returns the UI's static assets.
    fn assets(&self) -> &'static EmbeddedAssets;

    /// Returns the service information shown on every page.
    fn ui_info(&self) -> WebUiInfo<'_>;

    /// Returns the signer of session cookies.
    fn cookies(&self) -> &SessionCookies;

    /// Returns whether the client may perform each action on at least one object, keyed by the UI's
    /// action names. The UI offers actions that are not listed, and the server rejects them if
    /// necessary.
    fn permitted_actions(&self, headers: &HeaderMap) -> Map<String, Value>;
}

/// Returns the routes for the UI's assets and session endpoints.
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

/// Middleware that authenticates a session cookie or token and then calls `next`.
///
/// The session's principal is recorded in the same way as that of a client certificate. The UI has
/// its own login form, so `WWW-Authenticate` is removed from responses to browsers.
pub async fn handle_with_session<A: WebUiService, F>(
    app: &A,
    mut request: extract::Request,
    next: impl FnOnce(extract::Request) -> F + Send,
) -> Response
where
    F: Future<Output = Response> + Send,
{
    let is_browser = cookies::is_browser(request.headers());
    tokens::authenticate_token(app, request.headers_mut()).await;
    let mut response = match authenticate_cookie(app, &mut request).await {
        Ok(()) => next(request).await,
        Err(rejection) => *rejection,
    };
    if is_browser {
        response.headers_mut().remove(header::WWW_AUTHENTICATE);
    }
    response
}

/// Records the principal of the request's session cookie, for
/// [`accounts::authenticate`](crate::security::accounts::authenticate). A password takes precedence over a
/// cookie.
///
/// # Errors
/// 403 for a mutating request that may be cross-site (CSRF).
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
    let (authority, now) = (app.accounts().current(), system::now() as u64);
    let verified = app.cookies().verify(scope, &authority, headers, now);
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

/// Returns whether a request with this method may change state.
pub fn is_mutating(method: &Method) -> bool {
    !matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS)
}

/// Rejects write requests from the web UI if the UI is read-only.
///
/// # Errors
/// 403 if the request comes from a read-only UI.
pub fn check_writable(app: &impl WebUiService, headers: &HeaderMap) -> Result<(), ApiError> {
    if !app.ui_info().is_readonly || !is_ui_request(headers) {
        return Ok(());
    }
    let reason =
        "the web UI is read-only (--webui_readonly); use the `tepui` CLI to make changes\n";
    Err(ApiError::new(StatusCode::FORBIDDEN, reason))
}

/// Returns the client's principal and permissions, and the service information, as JSON for the UI.
fn session_info(app: &impl WebUiService, headers: &HeaderMap) -> Value {
    let (authority, info) = (app.accounts().current(), app.ui_info());
    let principal = identify(&authority, headers);
    let name = principal.as_ref().map(Principal::as_str);
    let grants = authority.teams().map(|it| json!(it.grants(name)));
    let mut info = json!({
        "login": authority.requires(Realm::ReadOnly) && principal.is_none(),
        "principal": principal.map(|it| it.to_string()),
        "accounts": !authority.credentials().is_empty() || grants.is_some(),
        "readonly": info.is_readonly,
        "open": info.is_unauthenticated,
        "cluster": info.cluster,
        "permitted": app.permitted_actions(headers),
    });
    if let Some(grants) = grants {
        info["grants"] = grants;
        info["sso"] = authority.directory().sso().is_some().into();
    }
    info
}

/// The page served at `/` to clients other than browsers.
const ROOT_PAGE: &str = "<!DOCTYPE html>\n<title>Tepui</title>\n<a href=\"ui/\">Tepui web UI</a>\n";

/// Handles `/`: redirects browsers to the UI, and returns a short page to other clients, which use
/// it as a liveness check.
async fn handle_root<A: WebUiService>(
    _: Arc<A>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let accept = request.parts.headers.get(header::ACCEPT);
    let accept = accept.and_then(|it| it.to_str().ok()).unwrap_or_default();
    let is_browser = request.parts.method == Method::GET && accept.contains("text/html");
    Ok(if is_browser {
        respond::redirect("ui/")
    } else {
        ResponseOptions::from_request(&request.parts).body("text/html", ROOT_PAGE.into())
    })
}

/// Handles `/tepui/v1/whoami`.
async fn handle_whoami<A: WebUiService>(
    app: Arc<A>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let parts = request.parts;
    respond::check_method(&parts.method, "GET")?;
    let body = session_info(&*app, &parts.headers).to_string();
    Ok(no_store(ResponseOptions::from_request(&parts).json(body)))
}

/// Handles `/tepui/v1/session`: POST exchanges a password for a session cookie, and DELETE clears
/// the cookie.
async fn handle_session<A: WebUiService>(
    app: Arc<A>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let mut parts = request.parts;
    respond::check_method(&parts.method, "POST, DELETE")?;
    let info = app.ui_info();
    let scope = session_scope(&*app)?;
    if parts.method == Method::DELETE {
        let cookie = cookies::logout_cookie(scope, &parts.headers, info.is_tls);
        return Ok(no_store(with_cookie(
            respond::empty(StatusCode::NO_CONTENT),
            cookie,
        )));
    }
    let authority = app.accounts().current();
    let password = parts.headers.get(header::AUTHORIZATION);
    let principal = authority.authenticate(password.and_then(|it| it.to_str().ok()));
    let principal = principal
        .and_then(|it| check_expiry(&authority, it))
        .map_err(|error| Box::new(respond::text(StatusCode::UNAUTHORIZED, error.reason)))?;
    let value = start_session(&*app, &authority, &principal, &parts.extensions).await?;
    parts.headers.remove(header::AUTHORIZATION);
    set_verified_principal(&mut parts.headers, &principal);
    let body = session_info(&*app, &parts.headers).to_string();
    let response = no_store(ResponseOptions::from_request(&parts).json(body));
    Ok(with_session(&*app, &parts.headers, &value, response)?)
}

/// Adds the cookie that holds `session` to the response to a request with these headers.
///
/// # Errors
/// 503 while the ID to which sessions are bound is not known.
pub fn with_session(
    app: &impl WebUiService,
    headers: &HeaderMap,
    session: &str,
    response: Response,
) -> Result<Response, ApiError> {
    let cookie = cookies::login_cookie(session_scope(app)?, session, headers, app.ui_info().is_tls);
    Ok(with_cookie(response, cookie))
}

/// Returns the ID to which sessions are bound, or 503 while it is not known.
fn session_scope(app: &impl WebUiService) -> Result<&str, ApiError> {
    app.ui_info().session_scope.ok_or_else(|| {
        let reason = "cannot log in yet: the cluster ID is not known\n";
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, reason)
    })
}

/// Returns the signed session value for a principal whose password was checked, and records the
/// login in the audit log.
async fn start_session(
    app: &impl WebUiService,
    authority: &BasicAuthenticator,
    principal: &Principal,
    extensions: &Extensions,
) -> Result<String, ApiError> {
    let now = system::now() as u64;
    let issued = app
        .cookies()
        .issue(session_scope(app)?, authority, principal, now);
    let value = issued.await.ok_or_else(|| {
        // The account was removed after the password was checked.
        ApiError::new(StatusCode::UNAUTHORIZED, "the account no longer exists\n")
    })?;
    let client = ClientIdentity::new(Some(principal.clone()), extensions);
    record(&client, "SESSION", Ok(()));
    Ok(value)
}

/// Adds a `Set-Cookie` header to the response.
fn with_cookie(mut response: Response, cookie: Option<HeaderValue>) -> Response {
    if let Some(cookie) = cookie {
        response.headers_mut().insert(header::SET_COOKIE, cookie);
    }
    response
}

/// Marks the response as not cacheable, because it is specific to this client.
pub fn no_store(mut response: Response) -> Response {
    let headers = response.headers_mut();
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
