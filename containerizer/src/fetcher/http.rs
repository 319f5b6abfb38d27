//! `http` and `https` URIs.

use crate::uri_redaction::redact_uri;
use bytes::Bytes;
use futures_util::{Stream, TryStreamExt};
use std::{sync::LazyLock, time::Duration};

/// Maximum number of redirects to follow; in line with how Mesos users configure curl.
const MAX_REDIRECTS: usize = 10;

/// HTTP client shared by all downloads, to reuse connections. It stores no cookies.
static CLIENT: LazyLock<Result<reqwest::Client, String>> = LazyLock::new(|| {
    tepui_tls::install_crypto();
    let builder = || {
        reqwest::Client::builder()
            .redirect(reqwest::redirect::Policy::limited(MAX_REDIRECTS))
            // The target of a redirect must not learn the token in the original URI.
            .referer(false)
            .connect_timeout(Duration::from_secs(20))
            .user_agent(concat!("tepui-agent/", env!("CARGO_PKG_VERSION")))
    };
    // Building fails on a host without CA certificates; fall back to a client that can still do
    // plain HTTP.
    let client = builder().build();
    let client = client.or_else(|_| builder().tls_certs_only([]).build());
    client.map_err(|error| tepui_errors::chain(&error))
});

pub(crate) fn client() -> Result<&'static reqwest::Client, String> {
    CLIENT.as_ref().map_err(String::clone)
}

/// Formats a request error, with a hint if the certificate's issuer is unknown. After a redirect
/// the URL is the target's, which often has a token of its own.
pub(crate) fn error_message(error: reqwest::Error) -> String {
    let url = error.url().map(|it| redact_uri(it.as_str()));
    let message = tepui_errors::chain(&error.without_url());
    let message = match url {
        Some(url) => format!("{message} (at {url})"),
        None => message,
    };
    if message.contains("UnknownIssuer") {
        return format!(
            "{message}; check that CA certificates are installed on this host (ca-certificates)"
        );
    }
    message
}

/// Sends the request, and returns a successful response with its body unread.
pub(super) async fn get(url: url::Url) -> Result<reqwest::Response, String> {
    let client = client()?;
    let response = client.get(url).send().await.map_err(error_message)?;
    match response.status() {
        status if status.is_success() => Ok(response),
        status => Err(format!("the server responded with {status}")),
    }
}

pub(super) fn body(response: reqwest::Response) -> impl Stream<Item = Result<Bytes, String>> {
    response.bytes_stream().map_err(error_message)
}
