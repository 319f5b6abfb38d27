//! The web interface of a service: its pages at `/ui/`, who looks at them, and how browsers log in.
//!
//! A service says what is its own as an [`Interface`], adds [`routes`] to its table, and has [`answer`] look at every
//! request before the table does. `web/README.md` says how pages are made, and what they ask for.

mod cookies;
mod embedded;

pub use cookies::{Cookies, is_page};
pub use embedded::Pages;

use crate::{
    access::{Access::Open, Client, Doorkeeper},
    accounts::{certify, identify},
    audit::record,
    body::Refusal,
    api_error::Failure,
    respond::{self, Shape},
    routing::{Request, Route},
    system,
};
use axum::{extract, response::Response};
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use serde_json::{Map, Value, json};
use std::sync::Arc;
use tepui_auth::{Authority, Realm};

/// What a service tells of itself to its pages.
#[derive(Debug, Clone, Copy)]
pub struct About<'a> {
    /// How people call the cluster, if they do (`--cluster`).
    pub cluster: Option<&'a str>,
    /// What cookies are good for; nothing while that is not known. Services with the same id and the same accounts take
    /// each other's cookies, and any other service on the same host needs another id.
    pub id: Option<&'a str>,
    /// Its pages change nothing.
    pub is_readonly: bool,
    /// Whoever reaches it can run commands, without an account.
    pub is_open: bool,
    /// It speaks TLS itself.
    pub is_tls: bool,
}

/// A service that has pages.
pub trait Interface: Doorkeeper + Send + Sync + 'static {
    /// They themselves.
    fn pages(&self) -> &'static Pages;

    /// What they show on every page.
    fn about(&self) -> About<'_>;

    /// Who has an account, and where one is asked for.
    fn authority(&self) -> Arc<Authority>;

    /// What signs the cookies that stand for accounts.
    fn cookies(&self) -> &Cookies;

    /// Whether there may be something that who sends these headers may do it to, by the names that pages have for
    /// actions. What is not there is left to be refused.
    fn permitted(&self, headers: &HeaderMap) -> Map<String, Value>;
}

/// Where pages are, and what they ask for who looks at them.
pub fn routes<A: Interface>() -> Vec<Route<A>> {
    vec![
        Route::call("", Open, front),
        Route::call("tepui/v1/session", Open, session),
        Route::call("tepui/v1/whoami", Open, whoami),
        Route::call("ui", Open, |app: Arc<A>, request| {
            let pages = app.pages();
            async move { pages.show(request).await }
        }),
    ]
}

/// Has `then` answer a request, in which a cookie's account is written down as that of a certificate is. A page asks for
/// a password itself, so browsers get no challenge.
pub async fn answer<A: Interface, F>(
    app: &A,
    mut request: extract::Request,
    then: impl FnOnce(extract::Request) -> F + Send,
) -> Response
where
    F: Future<Output = Response> + Send,
{
    let is_browser = cookies::is_browser(request.headers());
    let mut response = match recognize(app, &mut request).await {
        Ok(()) => then(request).await,
        Err(refusal) => *refusal,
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
async fn recognize(app: &impl Interface, request: &mut extract::Request) -> Result<(), Refusal> {
    let headers = request.headers();
    if headers.contains_key(header::AUTHORIZATION) || !headers.contains_key(header::COOKIE) {
        return Ok(());
    }
    let Some(id) = app.about().id else {
        return Ok(());
    };
    let (authority, now) = (app.authority(), system::now() as u64);
    let taken = app
        .cookies()
        .recognize(id, authority.credentials(), headers, now);
    let Some(principal) = taken.await else {
        return Ok(());
    };
    if changes(request.method()) && !is_page(request.headers()) {
        let reason = "a cookie is not enough to change something: the header 'Tepui-UI: 1' has to come with \
                      it, or a password in its place\n";
        return Err(Failure::new(StatusCode::FORBIDDEN, reason).into());
    }
    certify(request.headers_mut(), &principal);
    Ok(())
}

/// Whether a request with this method may change something.
pub fn changes(method: &Method) -> bool {
    !matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS)
}

/// Whether who sends these headers may change something: pages may be there to look at alone.
///
/// # Errors
/// 403.
pub fn check_change(app: &impl Interface, headers: &HeaderMap) -> Result<(), Failure> {
    if !app.about().is_readonly || !is_page(headers) {
        return Ok(());
    }
    let reason =
        "the web interface only shows things here (--webui_readonly); `tepui` changes them\n";
    Err(Failure::new(StatusCode::FORBIDDEN, reason))
}

/// Who sends requests with these headers, and what he may do.
fn who(app: &impl Interface, headers: &HeaderMap) -> Value {
    let (authority, about) = (app.authority(), app.about());
    let known = identify(&authority, headers);
    json!({
        "login": authority.requires(Realm::ReadOnly) && known.is_none(),
        "principal": known.map(|it| it.to_string()),
        "accounts": !authority.credentials().is_empty(),
        "readonly": about.is_readonly,
        "open": about.is_open,
        "cluster": about.cluster,
        "permitted": app.permitted(headers),
    })
}

/// What programs find at `/`.
const FRONT: &str =
    "<!DOCTYPE html>\n<title>Tepui</title>\n<a href=\"ui/\">All about this cluster</a>\n";

/// `/`: for people, the pages; programs look whether somebody answers.
async fn front<A: Interface>(_: Arc<A>, request: Request) -> Result<Response, Refusal> {
    let accept = request.parts.headers.get(header::ACCEPT);
    let accept = accept.and_then(|it| it.to_str().ok()).unwrap_or_default();
    let is_browser = request.parts.method == Method::GET && accept.contains("text/html");
    Ok(match is_browser {
        true => respond::redirect("ui/"),
        false => Shape::of(&request.parts).body("text/html", FRONT.into()),
    })
}

/// `/tepui/v1/whoami`.
async fn whoami<A: Interface>(app: Arc<A>, request: Request) -> Result<Response, Refusal> {
    let parts = request.parts;
    respond::check_method(&parts.method, "GET")?;
    let answer = who(&*app, &parts.headers).to_string();
    Ok(private(Shape::of(&parts).json(answer)))
}

/// `/tepui/v1/session`: POST changes a password for a cookie, DELETE has the browser forget it.
async fn session<A: Interface>(app: Arc<A>, request: Request) -> Result<Response, Refusal> {
    let mut parts = request.parts;
    respond::check_method(&parts.method, "POST, DELETE")?;
    let about = app.about();
    let id = about.id.ok_or_else(|| {
        let reason = "this belongs to no cluster yet\n";
        Failure::new(StatusCode::SERVICE_UNAVAILABLE, reason)
    })?;
    if parts.method == Method::DELETE {
        let cookie = cookies::ended(id, &parts.headers, about.is_tls);
        return Ok(private(with(
            respond::empty(StatusCode::NO_CONTENT),
            cookie,
        )));
    }
    let authority = app.authority();
    let password = parts.headers.get(header::AUTHORIZATION);
    let principal = authority.identify(password.and_then(|it| it.to_str().ok()));
    let principal = principal
        .map_err(|refused| Box::new(respond::text(StatusCode::UNAUTHORIZED, refused.reason)))?;
    let (accounts, now) = (authority.credentials(), system::now() as u64);
    let given = app.cookies().begin(id, accounts, &principal, now);
    let value = given.await.ok_or_else(|| {
        // Between the two looks.
        Failure::new(StatusCode::UNAUTHORIZED, "the account is no more\n")
    })?;
    let client = Client::new(Some(principal.clone()), &parts.extensions);
    record(&client, "SESSION", Ok(()));
    parts.headers.remove(header::AUTHORIZATION);
    certify(&mut parts.headers, &principal);
    let answer = who(&*app, &parts.headers).to_string();
    let cookie = cookies::begun(id, &value, &parts.headers, about.is_tls);
    Ok(private(with(Shape::of(&parts).json(answer), cookie)))
}

/// An answer that has the browser keep a cookie.
fn with(mut response: Response, cookie: Option<HeaderValue>) -> Response {
    if let Some(cookie) = cookie {
        response.headers_mut().insert(header::SET_COOKIE, cookie);
    }
    response
}

/// An answer that is for this client alone.
fn private(mut response: Response) -> Response {
    let headers = response.headers_mut();
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
