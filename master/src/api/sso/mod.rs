//! Single sign-on: the handlers of the code flow, and the task that keeps the provider's keys current.
//!
//! The client holds the state of a sign-in, so any master can serve either step, and only masters
//! connect to the provider.

mod provider;

pub(super) use provider::Connection;

use crate::api::{context::AppContext, post_handlers, teams};
use axum::{body::Body, response::Response};
use http::{HeaderMap, StatusCode, request::Parts};
use openidconnect::RedirectUrl;
use parking_lot::Mutex;
use provider::SignInError;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Map, Value, json};
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tepui_service::{
    auth::teams::{Change, Directory, Provider, SESSION_SECONDS},
    http::{
        api_error::ApiError,
        body::{self, HttpRejection},
        respond::{self, ResponseOptions},
        routing::RoutedRequest,
    },
    observability::system,
    security::{access::ClientIdentity, audit},
    web_ui,
};
use tokio::sync::{Semaphore, SemaphorePermit};

/// How long it can take until a key that the provider has added or withdrawn takes effect.
const KEY_INTERVAL: Duration = Duration::from_secs(15);
/// Anonymous clients can cause requests to the provider. Further ones wait for this long.
const MAX_SIGN_INS: usize = 8;
const SIGN_IN_WAIT: Duration = Duration::from_secs(10);
const MAX_BODY_BYTES: usize = 16 << 10;

/// What a master knows about single sign-on beyond the directory.
#[derive(Debug)]
pub(crate) struct SsoStatus {
    permits: Semaphore,
    pub(super) sign_ins: AtomicU64,
    pub(super) failed_sign_ins: AtomicU64,
    /// Why the leader's last attempt to refresh the keys failed.
    pub(super) problem: Mutex<Option<String>>,
}

impl Default for SsoStatus {
    fn default() -> SsoStatus {
        SsoStatus {
            permits: Semaphore::new(MAX_SIGN_INS),
            sign_ins: AtomicU64::new(0),
            failed_sign_ins: AtomicU64::new(0),
            problem: Mutex::default(),
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Start {
    redirect_uri: RedirectUrl,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Finish {
    redirect_uri: RedirectUrl,
    code: String,
    verifier: String,
}

async fn read_body<T: DeserializeOwned>(parts: &Parts, body: Body) -> Result<T, HttpRejection> {
    respond::check_method(&parts.method, "POST")?;
    let limited = Body::new(http_body_util::Limited::new(body, MAX_BODY_BYTES));
    // Without the request's headers the body is not decompressed, which would defeat the limit.
    let body = body::read(&HeaderMap::new(), limited).await?;
    Ok(post_handlers::parse_typed(&body)?)
}

fn provider_error(error: &anyhow::Error) -> ApiError {
    let message = format!("the sign-in provider has failed: {error:#}\n");
    ApiError::new(StatusCode::BAD_GATEWAY, message)
}

fn require_provider(directory: &Directory) -> Result<&Provider, ApiError> {
    directory.sso().ok_or_else(|| {
        let message = "single sign-on is off: it needs `tepui auth enable` and `tepui sso set`\n";
        ApiError::new(StatusCode::CONFLICT, message)
    })
}

async fn connect<'a>(
    app: &'a AppContext,
    directory: &Directory,
) -> Result<(Connection, SemaphorePermit<'a>), ApiError> {
    let provider = require_provider(directory)?;
    let Ok(Ok(permit)) = tokio::time::timeout(SIGN_IN_WAIT, app.sso.permits.acquire()).await else {
        let message = "too many sign-ins are waiting for the provider: try again\n";
        return Err(ApiError::new(StatusCode::TOO_MANY_REQUESTS, message));
    };
    let connection = Connection::open(provider.clone()).await;
    Ok((connection.map_err(|it| provider_error(&it))?, permit))
}

/// Handles `POST /tepui/v1/sso/start`.
pub(super) async fn handle_start(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let start: Start = read_body(&request.parts, request.body).await?;
    let directory = app.settings.authenticator.current().directory().clone();
    let (connection, _permit) = connect(&app, &directory).await?;
    let json = (connection.start(start.redirect_uri)).map_err(|it| provider_error(&it))?;
    let response = ResponseOptions::from_request(&request.parts).json(json.to_string());
    Ok(web_ui::no_store(response))
}

/// Handles `POST /tepui/v1/sso/finish`. The console gets its session as a cookie.
pub(super) async fn handle_finish(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let RoutedRequest {
        parts,
        body,
        mut client,
        ..
    } = request;
    let finish = read_body(&parts, body).await?;
    let directory = app.settings.authenticator.current().directory().clone();
    require_provider(&directory)?;
    let (principal, subject) = sign_in(&app, &directory, finish).await.inspect_err(|it| {
        app.sso.failed_sign_ins.fetch_add(1, Relaxed);
        audit::record(&client, "SIGN_IN", Err(it.message.trim_end()));
    })?;
    let expires = system::now() as u64 + SESSION_SECONDS;
    let token = directory.start_session(&principal, expires);
    let token = token.ok_or_else(|| ApiError::bad_request("cannot sign a session\n"))?;
    let grants = directory.grants(Some(&principal));
    let mut json = json!({"principal": principal, "grants": grants, "expires": expires});
    app.sso.sign_ins.fetch_add(1, Relaxed);
    client.principal = Some(principal.into());
    audit::record(
        &client,
        format_args!("SIGN_IN as subject {subject}"),
        Ok(()),
    );
    let respond = |json: &Value| {
        web_ui::no_store(ResponseOptions::from_request(&parts).json(json.to_string()))
    };
    if web_ui::is_ui_request(&parts.headers) {
        let response = web_ui::with_session(&*app, &parts.headers, &token, respond(&json));
        return Ok(response?);
    }
    json["token"] = token.into();
    Ok(respond(&json))
}

/// Returns the person's principal, and the ID that the provider has for the person.
async fn sign_in(
    app: &AppContext,
    directory: &Directory,
    finish: Finish,
) -> Result<(String, String), ApiError> {
    let refuse = |reason: &str| ApiError::new(StatusCode::FORBIDDEN, format!("{reason}\n"));
    let (connection, _permit) = connect(app, directory).await?;
    let claims = connection.finish(finish.redirect_uri, finish.code, finish.verifier);
    let claims = claims.await.map_err(|error| match error {
        SignInError::Refused(reason) => refuse(&reason),
        SignInError::Provider(error) => provider_error(&error),
    })?;
    let principal = directory.principal_of(&claims).map_err(refuse)?;
    if directory.grants(Some(&principal)).is_empty() {
        let provider = &connection.provider;
        return Err(refuse(&match provider.groups(&claims) {
            Some(groups) => format!(
                "none of the groups of '{principal}' has a level: {groups:?}; an operator can give \
                 one with `tepui auth grant group:NAME`"
            ),
            // As Entra ID does for more than 200 groups.
            None if is_referred_to(&claims, &provider.groups_claim) => format!(
                "the provider only refers to the groups of '{principal}', as it does if there are \
                 too many; an operator can have it send only those that are assigned to this client"
            ),
            None => format!(
                "the provider sent no claim '{}' for '{principal}'; an operator can ask for it with \
                 --scopes or --groups_claim of `tepui sso set`",
                provider.groups_claim
            ),
        }));
    }
    let subject = claims.get("sub").map(ToString::to_string);
    Ok((principal, subject.unwrap_or_default()))
}

/// Returns whether a token has the address of a claim in the place of its value.
fn is_referred_to(claims: &Map<String, Value>, claim: &str) -> bool {
    let names = claims.get("_claim_names");
    names.is_some_and(|names| names.get(claim).is_some())
}

/// While this master leads, stores the provider's keys whenever they change. Runs until shutdown.
pub(crate) async fn refresh_keys(app: Arc<AppContext>) {
    let refresh = async {
        loop {
            tokio::time::sleep(KEY_INTERVAL).await;
            let problem = store_current_keys(&app).await.err();
            let problem = problem.map(|it| format!("{it:#}"));
            let previous = std::mem::replace(&mut *app.sso.problem.lock(), problem.clone());
            if let Some(error) = problem.filter(|_| previous.is_none()) {
                tracing::warn!(error, "cannot refresh the keys of the sign-in provider");
            }
        }
    };
    tokio::select! {
        () = refresh => {}
        () = app.stop.stopped() => {}
    }
}

async fn store_current_keys(app: &AppContext) -> anyhow::Result<()> {
    let directory = app.settings.authenticator.current().directory().clone();
    let Some(stored) = directory.sso().filter(|_| app.shared.is_leading()) else {
        return Ok(());
    };
    let keys = Connection::open(stored.clone()).await?.provider.keys;
    if keys != stored.keys {
        let since = stored.since;
        let change = Change::SetProviderKeys { since, keys };
        let submitted = teams::submit(app, &ClientIdentity::default(), change).await;
        submitted.map_err(|it| anyhow::anyhow!(it.message))?;
    }
    Ok(())
}
