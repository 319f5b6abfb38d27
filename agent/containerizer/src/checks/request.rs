//! One attempt of a network check: a TCP connection or an HTTP request to a single address.

use super::curl;
use std::{error::Error, io, net::SocketAddr, sync::LazyLock, time::Duration};

/// Maximum number of redirects followed.
pub(super) const MAX_REDIRECTS: usize = 10;
/// Maximum length of the reported `Content-Type`, in bytes. The task controls the value, and it is
/// included in every status update.
const MAX_CONTENT_TYPE_LEN: usize = 255;

/// An HTTP GET request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct HttpRequest {
    pub scheme: String,
    /// The name for the `Host` header and SNI; `None` to use the address.
    pub host_name: Option<String>,
    pub path: String,
    pub follow_redirects: bool,
    /// Maximum number of body bytes to return.
    pub max_body_len: usize,
}

/// The response to a network check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CheckResponse {
    /// The HTTP status code; 0 for a TCP check.
    pub status: u32,
    /// The `Content-Type` header, if the body was requested.
    pub content_type: Option<String>,
    /// The body, truncated to the requested length.
    pub body: Vec<u8>,
}

/// A failed attempt to reach one address.
#[derive(Debug)]
pub(super) struct AttemptError {
    /// Whether the address refused the connection or has no route.
    pub is_unreachable: bool,
    pub message: String,
}

impl AttemptError {
    fn new(message: String) -> AttemptError {
        AttemptError {
            is_unreachable: false,
            message,
        }
    }

    fn from_error(action: &str, error: &(dyn Error + 'static)) -> AttemptError {
        AttemptError {
            is_unreachable: is_unreachable(error),
            message: format!("{action}: {}", tepui_errors::chain(error)),
        }
    }
}

fn is_unreachable(error: &(dyn Error + 'static)) -> bool {
    use io::ErrorKind::{AddrNotAvailable, ConnectionRefused, HostUnreachable, NetworkUnreachable};
    let kind = error.downcast_ref::<io::Error>().map(io::Error::kind);
    matches!(
        kind,
        Some(ConnectionRefused | HostUnreachable | NetworkUnreachable | AddrNotAvailable)
    ) || error.source().is_some_and(is_unreachable)
}

/// Opens a TCP connection.
pub(super) async fn connect(address: SocketAddr) -> Result<CheckResponse, AttemptError> {
    let connected = tokio::net::TcpStream::connect(address).await;
    connected
        .map(|_| CheckResponse::default())
        .map_err(|error| AttemptError::from_error(&format!("cannot connect to {address}"), &error))
}

/// HTTP clients for addresses in the agent's network namespace, indexed by whether they follow
/// redirects.
static CLIENTS: LazyLock<[Result<reqwest::Client, String>; 2]> =
    LazyLock::new(|| [build_client(false, None), build_client(true, None)]);

/// Builds a client. `resolved` is a host name and the only address at which to reach it.
fn build_client(
    follow_redirects: bool,
    resolved: Option<(&str, SocketAddr)>,
) -> Result<reqwest::Client, String> {
    tepui_tls::install_crypto();
    let redirect_policy = if follow_redirects {
        reqwest::redirect::Policy::limited(MAX_REDIRECTS)
    } else {
        reqwest::redirect::Policy::none()
    };
    // As in Mesos, certificates are not verified: the check talks to the container itself, so its
    // certificate proves nothing.
    let mut builder = reqwest::Client::builder()
        .redirect(redirect_policy)
        .tls_danger_accept_invalid_certs(true)
        .pool_max_idle_per_host(0)
        .no_proxy();
    if let Some((name, address)) = resolved {
        builder = builder.resolve(name, address);
    }
    builder.build().map_err(|error| error.to_string())
}

/// Converts a `Content-Type` header to the text that is reported.
pub(super) fn reported_content_type(header: &[u8]) -> String {
    let mut value = String::from_utf8_lossy(header).into_owned();
    value.truncate(value.floor_char_boundary(MAX_CONTENT_TYPE_LEN));
    value
}

impl HttpRequest {
    /// Sends the request to `address`. The caller enforces `timeout`; it is needed here only to
    /// limit a `curl` that outlives the agent.
    pub async fn send(
        &self,
        address: SocketAddr,
        in_agent_network: bool,
        timeout: Duration,
    ) -> Result<CheckResponse, AttemptError> {
        let (scheme, path) = (&self.scheme, &self.path);
        let name = self.host_name.as_deref();
        let url = match name {
            Some(name) => format!("{scheme}://{name}:{}{path}", address.port()),
            None => format!("{scheme}://{address}{path}"),
        };
        // Parsing percent-encodes spaces and non-ASCII characters.
        let url = url::Url::parse(&url)
            .map_err(|error| AttemptError::from_error(&format!("GET {url}"), &error))?;
        let client = if in_agent_network && name.is_none() {
            CLIENTS[usize::from(self.follow_redirects)].clone()
        } else {
            // A client is tied to the runtime that created it, and hence to that network namespace.
            build_client(self.follow_redirects, name.map(|it| (it, address)))
        };
        let request = client.map_err(AttemptError::new)?.get(url.clone());
        let error = match request.send().await {
            Ok(response) => return Ok(self.read_response(response).await),
            Err(error) => error,
        };
        let failure = AttemptError::from_error(&format!("GET {url}"), &error);
        // A server without a common cipher suite may send any alert or just close the connection.
        let may_use_tls = scheme == "https" || self.follow_redirects;
        if !may_use_tls || !error.is_connect() || failure.is_unreachable {
            return Err(failure);
        }
        let response = curl::get(curl::PROGRAM, self, &url, address, timeout).await;
        response.map_err(|error| AttemptError::new(format!("{}; {error}", failure.message)))
    }

    async fn read_response(&self, mut response: reqwest::Response) -> CheckResponse {
        let mut result = CheckResponse {
            status: response.status().as_u16().into(),
            ..CheckResponse::default()
        };
        if self.max_body_len == 0 {
            return result;
        }
        let content_type = response.headers().get(reqwest::header::CONTENT_TYPE);
        result.content_type = content_type.map(|it| reported_content_type(it.as_bytes()));
        // Keep the start of a body that is cut short or never ends.
        while result.body.len() < self.max_body_len
            && let Ok(Some(chunk)) = response.chunk().await
        {
            result.body.extend_from_slice(&chunk);
        }
        result.body.truncate(self.max_body_len);
        result
    }
}
