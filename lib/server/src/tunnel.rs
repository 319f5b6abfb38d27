//! The reverse tunnel through which the leading master reaches a built-in scheduler.
//!
//! The scheduler requests an HTTP/1.1 upgrade from the master. On the upgraded connection the roles
//! are swapped: the master is an HTTP/2 client, and the scheduler serves its handlers. Each request
//! names its [`Caller`] and carries no credentials.

use crate::{http::routing::percent_decode, security::access::ClientIdentity};
use axum::{body::Body, extract::Request, response::Response};
use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderName, HeaderValue};
use hyper::{body::Incoming, client::conn::http2::SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use std::{convert::Infallible, error::Error as _, pin::pin, time::Duration};
use tepui_tls::stream::Io;
use tokio::time::timeout;

/// The master's route that accepts a tunnel. The query parameter `framework` is the framework ID.
pub const ROUTE: &str = "tepui/v1/tunnel";
/// The protocol name in the `Upgrade` header.
pub const PROTOCOL: &str = "tepui-tunnel";
/// Maximum number of concurrent requests in a tunnel, including streams.
pub const MAX_REQUESTS: u32 = 1024;
/// The HTTP/2 window of one request. The connection's window is the sum of all, so that a slow
/// reader blocks no other request.
const STREAM_WINDOW: u32 = 64 << 10;
const PING_INTERVAL: Duration = Duration::from_secs(5);
const PING_TIMEOUT: Duration = Duration::from_secs(10);
/// How long requests in flight may take to finish when a tunnel closes in an orderly way.
const CLOSE_GRACE_PERIOD: Duration = Duration::from_millis(500);

/// Request header with the [`Caller`], as percent-encoded JSON.
const CALLER_HEADER: HeaderName = HeaderName::from_static("tepui-caller");
/// Response header with which a scheduler refuses a caller: [`NO_ACCOUNT`] or [`NOT_PERMITTED`].
/// The master writes the message.
pub const REFUSAL_HEADER: HeaderName = HeaderName::from_static("tepui-refusal");
/// The scheduler has accounts, and the caller is neither one of them nor an operator.
pub const NO_ACCOUNT: &str = "no-account";
/// The scheduler has no accounts, and the caller could not have registered it.
pub const NOT_PERMITTED: &str = "not-permitted";

/// Percent-encodes text for use as a path segment, a query value or a header value.
pub fn percent_encode(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
    utf8_percent_encode(text, RESERVED).to_string()
}

/// The sender of a request, and what the master decided about it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Caller {
    /// The principal that the master authenticated, and the client's address.
    pub identity: ClientIdentity,
    /// Whether the principal is one of the master's operators.
    pub is_operator: bool,
    /// Whether the caller could have registered the scheduler's framework itself.
    pub may_register: bool,
    /// The version of the master's directory while teams are on. Its grants then decide.
    pub directory_version: Option<u64>,
}

impl Caller {
    /// Adds the header that describes this caller.
    pub fn write(&self, headers: &mut HeaderMap) {
        let caller = json!({
            "principal": self.identity.principal.as_ref().map(|it| it.as_str()),
            "address": self.identity.address.map(|it| it.to_string()),
            "operator": self.is_operator,
            "may_register": self.may_register,
            "directory": self.directory_version,
        });
        // Cannot fail: percent-encoded text is a valid header value.
        if let Ok(value) = HeaderValue::try_from(percent_encode(&caller.to_string())) {
            headers.insert(CALLER_HEADER, value);
        }
    }

    /// Removes the header from a request that arrived through a tunnel, and returns the caller.
    /// Without a valid header, the caller is anonymous and has no permission.
    pub fn take(headers: &mut HeaderMap) -> Caller {
        let value = headers.remove(CALLER_HEADER);
        let text = value.and_then(|it| it.to_str().ok().map(percent_decode));
        let caller: Value = serde_json::from_str(&text.unwrap_or_default()).unwrap_or_default();
        Caller {
            identity: ClientIdentity {
                principal: caller["principal"].as_str().map(Into::into),
                address: caller["address"].as_str().and_then(|it| it.parse().ok()),
            },
            is_operator: caller["operator"] == true,
            may_register: caller["may_register"] == true,
            directory_version: caller["directory"].as_u64(),
        }
    }
}

/// Starts the master's end. The returned future runs the tunnel until it closes. Dropping the
/// future closes it, and fails the requests in flight.
///
/// # Errors
/// The HTTP/2 handshake cannot be sent.
pub async fn connect(
    mut io: Box<dyn Io>,
) -> hyper::Result<(SendRequest<Body>, BoxFuture<'static, ()>)> {
    // hyper gives its connection to a task that runs until the last stream ends. It gets one end of
    // a pipe instead, so that the socket can be closed at any time.
    let (near, mut far) = tokio::io::duplex(STREAM_WINDOW as usize);
    let mut http = hyper::client::conn::http2::Builder::new(TokioExecutor::new());
    http.timer(TokioTimer::new())
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(STREAM_WINDOW * MAX_REQUESTS)
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .keep_alive_while_idle(true);
    let (sender, connection) = http.handshake(TokioIo::new(near)).await?;
    let run = async move {
        let closed = async {
            // Errors are reported through the requests.
            let _ = connection.await;
            tokio::time::sleep(CLOSE_GRACE_PERIOD).await;
        };
        tokio::select! {
            _ = tokio::io::copy_bidirectional(&mut io, &mut far) => {}
            () = closed => {}
        }
    };
    Ok((sender, Box::pin(run)))
}

/// Returns whether a request failed because the scheduler was closing the tunnel, and no handler saw it.
pub fn was_turned_away(error: &hyper::Error) -> bool {
    let cause = error.source().and_then(|it| it.downcast_ref::<h2::Error>());
    // Only the streams that a GOAWAY excludes get it as their error.
    cause.is_some_and(|it| it.is_go_away() && it.is_remote())
}

/// Runs the scheduler's end, until the master closes the tunnel or `close` completes.
pub async fn serve(
    io: Box<dyn Io>,
    handler: Box<dyn Fn(Request) -> BoxFuture<'static, Response> + Send + Sync>,
    close: BoxFuture<'_, ()>,
) {
    let service = hyper::service::service_fn(move |request: http::Request<Incoming>| {
        let response = handler(request.map(Body::new));
        async move { Ok::<_, Infallible>(response.await) }
    });
    let mut http = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
    http.timer(TokioTimer::new())
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(STREAM_WINDOW * MAX_REQUESTS)
        .max_concurrent_streams(MAX_REQUESTS)
        // The master cancels a request whenever its client leaves, which is no attack.
        .max_pending_accept_reset_streams(MAX_REQUESTS as usize)
        // Above the master's own limit, so that no request that it accepts is too large here.
        .max_header_list_size(256 << 10)
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT);
    let mut connection = pin!(http.serve_connection(TokioIo::new(io), service));
    tokio::select! {
        // The caller reconnects, whatever the reason.
        _ = connection.as_mut() => return,
        () = close => {}
    }
    connection.as_mut().graceful_shutdown();
    // Streams never finish.
    let _ = timeout(CLOSE_GRACE_PERIOD, connection).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    #[tokio::test]
    async fn a_request_is_turned_away_only_if_the_last_stream_precedes_it() {
        for (last_stream, expected) in [(0, true), (1, false)] {
            let (near, mut far) = tokio::io::duplex(4096);
            let (mut sender, connection) = connect(Box::new(near)).await.unwrap();
            tokio::spawn(connection);
            let request = http::Request::post("http://scheduler/").body(Body::from("end"));
            let response = sender.send_request(request.unwrap());
            let mut received = Vec::new();
            while !received.windows(3).any(|it| it == b"end") {
                far.read_buf(&mut received).await.unwrap();
            }
            let settings = [0, 0, 0, 4, 0, 0, 0, 0, 0];
            let go_away = [0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, last_stream, 0, 0, 0, 0];
            far.write_all(&settings).await.unwrap();
            far.write_all(&go_away).await.unwrap();
            far.shutdown().await.unwrap();
            assert_eq!(was_turned_away(&response.await.unwrap_err()), expected);
        }
    }

    #[test]
    fn caller_round_trips_and_defaults_to_no_permission() {
        for principal in [None, Some(""), Some("Zoë \n%20\",\"operator\":true")] {
            let caller = Caller {
                identity: ClientIdentity {
                    principal: principal.map(Into::into),
                    address: "[::1]:5".parse().ok(),
                },
                is_operator: false,
                may_register: true,
                directory_version: Some(7),
            };
            let mut headers = HeaderMap::new();
            caller.write(&mut headers);
            assert_eq!(Caller::take(&mut headers), caller);
            assert_eq!(Caller::take(&mut headers), Caller::default());
        }
    }
}
