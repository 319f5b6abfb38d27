//! The HTTP client of the fetcher and of image pulls.
//!
//! It follows redirects itself. Reqwest compares each hop only with the one before it, so a server
//! that is redirected to, and then redirects to itself, would get the first server's password.

use crate::uri_redaction::redact_uri;
use reqwest::{Client, Method, RequestBuilder, Response, header};
use std::{fs, path::Path, sync::LazyLock, time::Duration};
use tepui_tls::Trust;
use url::{Host, Position, Url};

/// Where Docker looks for the certificates of a registry, in a directory named `HOST[:PORT]`.
pub(crate) const DOCKER_CERTS_DIR: &str = "/etc/docker/certs.d";
/// Maximum number of redirects to follow; in line with how Mesos users configure curl.
const MAX_REDIRECTS: usize = 10;

/// Shared by all downloads from servers without certificates of their own, to reuse connections.
static SHARED: LazyLock<Result<HttpClient, String>> =
    LazyLock::new(|| HttpClient::new(Trust::host_and(Vec::new())));

/// Stores no cookies, and sends no `Referer`, which could have a token.
#[derive(Clone)]
pub(crate) struct HttpClient {
    /// Obeys `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`.
    remote: Client,
    /// Uses no proxy, for which a loopback address would mean its own host.
    loopback: Client,
}

/// Why a request has no final response.
pub(crate) enum RequestError {
    Transport(reqwest::Error),
    /// Describes the redirect that cannot be followed.
    Redirect(String),
}

impl RequestError {
    pub fn into_message(self) -> String {
        match self {
            RequestError::Transport(error) => error_message(error),
            RequestError::Redirect(message) => message,
        }
    }
}

impl HttpClient {
    /// Returns a client that trusts the host's certificates, and the files `*.crt` that `certs_dir`
    /// has for `server` at this moment. As in Docker, those also vouch for the servers that it refers
    /// to.
    pub fn for_server(certs_dir: &Path, server: &str) -> Result<HttpClient, String> {
        let mut listed = Vec::new();
        // Most servers have no directory, and an agent that is not root may be unable to look.
        let entries = fs::read_dir(certs_dir.join(server)).into_iter().flatten();
        for file in entries.flatten().map(|entry| entry.path()) {
            if file.extension().is_some_and(|extension| extension == "crt") {
                match tepui_tls::certificates(&file) {
                    Ok(certificates) => listed.extend(certificates),
                    Err(error) => tracing::warn!(%error, "ignoring a file of certificates"),
                }
            }
        }
        if listed.is_empty() {
            SHARED.clone()
        } else {
            HttpClient::new(Trust::host_and(listed))
        }
    }

    fn new(trust: Trust) -> Result<HttpClient, String> {
        let tls = trust.settings().map_err(|error| error.to_string())?;
        let builder = || {
            Client::builder()
                .tls_backend_preconfigured(tls.clone())
                .redirect(reqwest::redirect::Policy::none())
                .connect_timeout(Duration::from_secs(20))
                .user_agent(concat!("tepui-agent/", env!("CARGO_PKG_VERSION")))
        };
        Ok(HttpClient {
            remote: builder().build().map_err(error_message)?,
            loopback: builder().no_proxy().build().map_err(error_message)?,
        })
    }

    /// Sends a request and follows its redirects. `complete` adds the headers and the body of each
    /// hop, so it decides by the hop's URL who gets a secret. A password in `first` goes only to that
    /// URL's origin.
    pub async fn send(
        &self,
        method: Method,
        first: &Url,
        complete: impl Fn(RequestBuilder, &Url) -> RequestBuilder,
    ) -> Result<Response, RequestError> {
        let mut url = first.clone();
        let refuse = |problem: &str, url: &Url| {
            RequestError::Redirect(format!("{problem} (at {})", redact_uri(url.as_str())))
        };
        for _ in 0..=MAX_REDIRECTS {
            let client = if is_loopback(&url) {
                &self.loopback
            } else {
                &self.remote
            };
            let request = complete(client.request(method.clone(), url.clone()), &url);
            let response = request.send().await.map_err(RequestError::Transport)?;
            let Some(location) = redirect_location(&response) else {
                return Ok(response);
            };
            // Unlike `url`, the response's has no password.
            let target = response.url().join(&location).ok();
            let target = target.filter(|target| ["http", "https"].contains(&target.scheme()));
            url = target.ok_or_else(|| refuse("a redirect leads to no HTTP URL", &url))?;
            if url.origin() == first.origin() && url.username().is_empty() {
                // Only URLs without a host refuse these.
                let _ = url.set_username(first.username());
                let _ = url.set_password(first.password());
            }
        }
        Err(refuse("too many redirects", &url))
    }
}

fn redirect_location(response: &Response) -> Option<String> {
    let location = response.headers().get(header::LOCATION)?;
    let is_redirect = matches!(response.status().as_u16(), 301..=303 | 307 | 308);
    is_redirect.then(|| String::from_utf8_lossy(location.as_bytes()).into_owned())
}

/// Returns `HOST[:PORT]`.
pub(crate) fn server_of(url: &Url) -> &str {
    &url[Position::BeforeHost..Position::AfterPort]
}

pub(crate) fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(Host::Domain(name)) => name == "localhost",
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        None => false,
    }
}

/// Formats a request error, with the remedy if the certificate's issuer is unknown. After a redirect
/// the URL is the target's, which often has a token of its own.
pub(crate) fn error_message(error: reqwest::Error) -> String {
    let url = error.url().cloned();
    let is_untrusted = tepui_tls::is_unknown_issuer(&error);
    let mut message = tepui_errors::chain(&error.without_url());
    if let Some(url) = url {
        message += &format!(" (at {})", redact_uri(url.as_str()));
        if is_untrusted {
            message += &format!(
                "; install the server's CA or self-signed certificate on this host \
                 (ca-certificates), or as {DOCKER_CERTS_DIR}/{}/ca.crt",
                server_of(&url)
            );
        }
    }
    message
}
