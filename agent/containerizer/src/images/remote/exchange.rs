//! One exchange with a registry or its token server: its limits, and the ways in which it fails.

use crate::{
    http_client::{RequestError, error_message},
    images::pull::MAX_JSON_BYTES,
};
use bytes::Bytes;
use reqwest::{Response, StatusCode, header};
use serde::Deserialize;
use std::time::{Duration, SystemTime};

/// How long a registry or a credential helper may be silent.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Why an exchange failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum RemoteError {
    /// There was no connection, or no response on it.
    #[error("{0}")]
    Unreachable(String),
    /// The connection ended early.
    #[error("{0}")]
    Interrupted(String),
    /// The server responded with an error.
    #[error("{message}")]
    Refused {
        status: StatusCode,
        retry_after: Option<Duration>,
        message: String,
    },
    /// A certificate or a response cannot be accepted, however often it is asked for.
    #[error("{0}")]
    Invalid(String),
}

impl RemoteError {
    pub fn invalid(reason: impl ToString) -> RemoteError {
        RemoteError::Invalid(reason.to_string())
    }

    pub fn too_large(limit: u64) -> RemoteError {
        RemoteError::Invalid(format!("the response exceeds {limit} bytes"))
    }

    pub fn wrong_digest() -> RemoteError {
        RemoteError::invalid("the response does not match its digest")
    }
}

impl From<RequestError> for RemoteError {
    fn from(error: RequestError) -> RemoteError {
        let kind = match &error {
            RequestError::Redirect(_) => RemoteError::Invalid,
            RequestError::Transport(cause) if cause.is_builder() => RemoteError::Invalid,
            RequestError::Transport(cause) if !cause.is_connect() => RemoteError::Interrupted,
            RequestError::Transport(cause) if tepui_tls::is_tls_failure(cause) => {
                RemoteError::Invalid
            }
            RequestError::Transport(_) => RemoteError::Unreachable,
        };
        kind(error.into_message())
    }
}

#[derive(Deserialize)]
struct ErrorResponse {
    errors: Vec<RegistryError>,
}

#[derive(Deserialize)]
struct RegistryError {
    message: String,
}

fn silence() -> String {
    format!("no progress for {IDLE_TIMEOUT:?}")
}

/// Waits for the head of a response.
pub(super) async fn response_to(
    request: impl Future<Output = Result<Response, RequestError>>,
) -> Result<Response, RemoteError> {
    let outcome = tokio::time::timeout(IDLE_TIMEOUT, request).await;
    Ok(outcome.map_err(|_| RemoteError::Unreachable(silence()))??)
}

/// Returns the next part of a body, or `None` at its end.
pub(super) async fn next_chunk(response: &mut Response) -> Result<Option<Bytes>, RemoteError> {
    match tokio::time::timeout(IDLE_TIMEOUT, response.chunk()).await {
        Ok(chunk) => chunk.map_err(|error| RemoteError::Interrupted(error_message(error))),
        Err(_) => Err(RemoteError::Interrupted(silence())),
    }
}

/// Reads a body that is held in memory.
pub(super) async fn read_document(mut response: Response) -> Result<Vec<u8>, RemoteError> {
    let mut content = Vec::new();
    while let Some(chunk) = next_chunk(&mut response).await? {
        content.extend_from_slice(&chunk);
        if content.len() as u64 > MAX_JSON_BYTES {
            return Err(RemoteError::too_large(MAX_JSON_BYTES));
        }
    }
    Ok(content)
}

pub(super) fn header_text(response: &Response, name: impl header::AsHeaderName) -> Option<&str> {
    response.headers().get(name)?.to_str().ok()
}

pub(super) async fn require_success(response: Response) -> Result<Response, RemoteError> {
    let (status, server) = (response.status(), response.url().origin());
    if status.is_success() {
        return Ok(response);
    }
    let retry_after = header_text(&response, header::RETRY_AFTER).and_then(parse_retry_after);
    let mut message = format!("{} responded with {status}", server.ascii_serialization());
    let json = read_document(response).await.unwrap_or_default();
    let parsed = serde_json::from_slice::<ErrorResponse>(&json);
    if let Some(error) = parsed.iter().flat_map(|parsed| &parsed.errors).next() {
        message += &format!(": {:.300}", error.message);
    }
    if [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&status) {
        message += "; check the image's name and the credentials";
    }
    if let Some(wait) = retry_after {
        message += &format!("; it asks to wait for {} s", wait.as_secs());
    }
    Err(RemoteError::Refused {
        status,
        retry_after,
        message,
    })
}

/// The header has a number of seconds or a date.
fn parse_retry_after(text: &str) -> Option<Duration> {
    match text.parse() {
        Ok(seconds) => Some(Duration::from_secs(seconds)),
        Err(_) => {
            let date = httpdate::parse_http_date(text).ok()?;
            date.duration_since(SystemTime::now()).ok()
        }
    }
}
