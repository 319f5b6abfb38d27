//! Session tokens for DC/OS clients: the signed value of a session cookie, sent as
//! `Authorization: token=VALUE`. Browsers never add that header by themselves, so a token needs no
//! CSRF check.

use super::{WebUiService, no_store, start_session};
use crate::{
    http::{
        api_error::ApiError,
        body::{self, HttpRejection},
        respond::{self, ResponseOptions},
        routing::RoutedRequest,
    },
    observability::system,
    security::{
        accounts::{check_expiry, check_password, session_token, set_verified_principal},
        failed_logins::claimed_name,
        login_throttle::LoginThrottle,
    },
};
use axum::response::Response;
use http::{HeaderMap, StatusCode};
use serde_json::{Value, json};
use std::{sync::Arc, time::Instant};

/// The only path at which [`handle_token_login`] responds.
pub const TOKEN_LOGIN_PATH: &str = "/acs/api/v1/auth/login";
/// Maximum size of a login request, which unauthenticated clients can send.
const MAX_LOGIN_BYTES: usize = 16 << 10;

/// Records the principal of a valid session token. The header stays in place, because a leader that
/// does not trust its peers verifies the token of a forwarded request itself.
pub(super) async fn authenticate_token(app: &impl WebUiService, headers: &mut HeaderMap) {
    let Some(token) = session_token(headers) else {
        return;
    };
    let Some(scope) = app.ui_info().session_scope else {
        return;
    };
    let (authority, now) = (app.accounts().current(), system::now() as u64);
    let verified = app.cookies().verify_value(scope, &authority, token, now);
    if let Some(principal) = verified.await {
        set_verified_principal(headers, &principal);
    }
}

/// Handles a POST to [`TOKEN_LOGIN_PATH`], which exchanges `uid` and `password` for a token.
///
/// # Errors
/// 400 for a malformed body, 401 for a wrong password, and 429 after too many wrong passwords.
pub async fn handle_token_login<A: WebUiService>(
    app: Arc<A>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let parts = request.parts;
    // The listener supplies its throttle only for the exact path. No password is checked without it.
    let throttle = parts.extensions.get::<Arc<LoginThrottle>>();
    let (Some(throttle), Some(peer)) = (throttle, request.client.address) else {
        return Ok(respond::not_found());
    };
    respond::check_method(&parts.method, "POST")?;
    let limited = http_body_util::Limited::new(request.body, MAX_LOGIN_BYTES);
    // Without the request's headers the body is not decompressed, which would defeat the limit.
    let body = body::read(&HeaderMap::new(), axum::body::Body::new(limited)).await?;
    let body: Value = serde_json::from_slice(&body).unwrap_or_default();
    let (Some(uid), Some(password)) = (body["uid"].as_str(), body["password"].as_str()) else {
        let reason = "expected a JSON object with the strings uid and password; service keys and \
             OpenID tokens are not supported\n";
        return Err(ApiError::bad_request(reason).into());
    };
    let attempt = throttle.attempt_with(peer, uid, password);
    if let Some(rejection) = throttle.reject_if_throttled(attempt, Instant::now()) {
        return Ok(rejection);
    }
    let authority = app.accounts().current();
    check_password(authority.clone(), uid.to_owned(), password.to_owned()).await;
    let principal = authority.verify(uid, password);
    let Some(principal) = principal.and_then(|it| check_expiry(&authority, it).ok()) else {
        throttle.record_failure(attempt, Instant::now());
        throttle
            .log
            .record(peer, claimed_name(&authority, uid, password));
        let reason = "unknown principal or wrong secret\n";
        return Err(ApiError::new(StatusCode::UNAUTHORIZED, reason).into());
    };
    let token = start_session(&*app, &authority, &principal, &parts.extensions).await?;
    let body = json!({ "token": token }).to_string();
    Ok(no_store(ResponseOptions::from_request(&parts).json(body)))
}
