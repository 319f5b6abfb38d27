//! CSRF and DNS-rebinding protection.
//!
//! Any web page can make the browser send requests to local services. Cross-site requests are
//! detected by `Sec-Fetch-Site`, which a page cannot forge, or by `Origin` in browsers that
//! lack it. The only cross-site request allowed is navigation by a link.
//!
//! With DNS rebinding, an attacker's host name resolves first to their server and then to
//! 127.0.0.1. The browser treats the request as same-origin, and only `Host` reveals it. On
//! loopback the service therefore accepts only host names that a third party cannot point there.
//! Other clients send only `Host`, set to the address they were configured with.

use crate::{
    http::{api_error::ApiError, respond},
    observability::system,
    web_ui::is_ui_request,
};
use axum::response::Response;
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode, header, uri::Authority,
};
use std::net::IpAddr;

/// Response headers that restrict the browser to same-origin resources and forbid framing and MIME
/// sniffing.
const SECURITY_HEADERS: [(HeaderName, &str); 4] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; \
         connect-src 'self'; base-uri 'self'; form-action 'self'; frame-ancestors 'none'",
    ),
    (header::REFERRER_POLICY, "same-origin"),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    // For browsers that do not support `frame-ancestors`.
    (header::X_FRAME_OPTIONS, "DENY"),
];

/// Adds the security headers to a response that has a content type. Headers that are already set
/// are kept.
pub(crate) fn add_security_headers(response: &mut Response) {
    let headers = response.headers_mut();
    if headers.contains_key(header::CONTENT_TYPE) {
        for (name, value) in SECURITY_HEADERS {
            let value = HeaderValue::from_static(value);
            headers.entry(name).or_insert(value);
        }
    }
}

/// The policy of the terminal's document: xterm.js writes its styles into the page.
pub(crate) const TERMINAL_CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; \
     img-src 'self' data:; connect-src 'self'; base-uri 'self'; form-action 'self'; \
     frame-ancestors 'none'";

/// Returns a rejection if the request is cross-site (403) or may be a DNS-rebinding attack (421),
/// and `None` if it is allowed.
///
/// `own_hostname` is the host name that this service advertises. It is given only for loopback
/// connections, the only ones on which `Host` is checked.
pub(crate) fn check_request<B>(
    request: &Request<B>,
    own_hostname: Option<&str>,
) -> Option<Response> {
    let authority = authority(request);
    if let (Some(own_hostname), Some(requested)) = (own_hostname, &authority)
        && !is_trusted_host(requested.host(), own_hostname)
    {
        let reason = format!(
            "{} is not a known name of this host; set --hostname to it, or connect to 127.0.0.1\n",
            requested.host()
        );
        return Some(respond::text(StatusCode::MISDIRECTED_REQUEST, reason));
    }
    is_forbidden_cross_site(request, authority.as_ref())
        .then(|| respond::text(StatusCode::FORBIDDEN, CROSS_SITE_MESSAGE))
}

const CROSS_SITE_MESSAGE: &str = "cross-site requests are not allowed\n";

/// Returns the authority that the client addressed: `:authority` in HTTP/2, otherwise the `Host`
/// header.
fn authority<B>(request: &Request<B>) -> Option<Authority> {
    let host_header = request.headers().get(header::HOST);
    let host_header = host_header.and_then(|it| Authority::try_from(it.as_bytes()).ok());
    request.uri().authority().cloned().or(host_header)
}

/// Returns whether `host` is safe from DNS rebinding: an IP address, a name without a dot, a
/// `.localhost` name, or a name that is configured on this host.
fn is_trusted_host(host: &str, own_hostname: &str) -> bool {
    let host = host.trim_end_matches('.');
    let unbracketed = host.trim_start_matches('[').trim_end_matches(']');
    !host.contains('.')
        || unbracketed.parse::<IpAddr>().is_ok()
        || host.to_ascii_lowercase().ends_with(".localhost")
        || host.eq_ignore_ascii_case(own_hostname)
        || system::is_local_hostname(host)
}

/// Rejects cross-site requests, including navigation by a link. For endpoints where GET has side
/// effects.
///
/// # Errors
/// 403 if `Sec-Fetch-Site` shows that the request came from another origin.
pub fn reject_cross_site_navigation(headers: &HeaderMap) -> Result<(), ApiError> {
    let fetch_site = headers.get("sec-fetch-site").map(HeaderValue::as_bytes);
    match fetch_site {
        None | Some(b"same-origin" | b"none") => Ok(()),
        Some(_) => Err(ApiError::new(StatusCode::FORBIDDEN, CROSS_SITE_MESSAGE)),
    }
}

fn is_forbidden_cross_site<B>(request: &Request<B>, authority: Option<&Authority>) -> bool {
    let header_value = |name: &str| request.headers().get(name).map(|it| it.as_bytes());
    match (header_value("sec-fetch-site"), header_value("origin")) {
        (Some(b"same-origin" | b"none"), _) | (None, None) => false,
        (Some(_), _) => {
            let is_navigation = header_value("sec-fetch-mode") == Some(b"navigate");
            !(is_navigation && matches!(*request.method(), Method::GET | Method::HEAD))
        }
        (None, Some(origin)) => {
            // Behind a proxy, `Origin` and `Host` may differ. A cross-site page cannot send
            // the web UI's header without a CORS preflight, which is denied.
            if is_ui_request(request.headers()) {
                return false;
            }
            let origin = std::str::from_utf8(origin).unwrap_or_default();
            let origin_authority = origin.split_once("://").map(|(_, it)| it);
            !authority.is_some_and(|it| {
                origin_authority.is_some_and(|origin_authority| {
                    it.as_str().eq_ignore_ascii_case(origin_authority)
                })
            })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(request: &str, name: Option<&str>) -> u16 {
        let mut lines = request.lines().map(str::trim);
        let (method, uri) = lines.next().unwrap().split_once(' ').unwrap();
        let mut builder = Request::builder().method(method).uri(uri);
        for line in lines {
            let (name, value) = line.split_once(": ").unwrap();
            builder = builder.header(name, value);
        }
        let rejection = check_request(&builder.body(()).unwrap(), name);
        rejection.map_or(200, |it| it.status().as_u16())
    }

    #[test]
    fn cross_site_requests_are_rejected_except_navigation() {
        for (request, expected) in [
            // Non-browser clients.
            ("POST /teardown\nHost: 127.0.0.1:5050", 200),
            ("POST /teardown", 200),
            // Same-origin pages, including behind a proxy that rewrites `Host`.
            (
                "POST /teardown\nHost: 127.0.0.1:5050\nOrigin: https://a.example\nSec-Fetch-Site: same-origin",
                200,
            ),
            ("GET /state?jsonp=x\nSec-Fetch-Site: none", 200),
            (
                "POST /teardown\nHost: a.example:5050\nOrigin: http://A.example:5050",
                200,
            ),
            // Cross-site forms, scripts, API calls and streams, and a page on another port of the
            // same host.
            (
                "POST /teardown\nSec-Fetch-Site: cross-site\nSec-Fetch-Mode: navigate",
                403,
            ),
            (
                "GET /state?jsonp=x\nSec-Fetch-Site: cross-site\nSec-Fetch-Mode: no-cors",
                403,
            ),
            (
                "GET /state?jsonp=x\nSec-Fetch-Site: same-site\nSec-Fetch-Mode: no-cors",
                403,
            ),
            (
                "POST /api/v1\nHost: 127.0.0.1:5050\nOrigin: http://127.0.0.1:3000",
                403,
            ),
            ("POST /api/v1\nHost: 127.0.0.1:5050\nOrigin: null", 403),
            ("GET /state\nOrigin: http://a.example", 403),
            // Navigation by a link.
            (
                "GET /state\nSec-Fetch-Site: cross-site\nSec-Fetch-Mode: navigate",
                200,
            ),
        ] {
            assert_eq!(status(request, None), expected, "{request}");
        }
    }

    #[test]
    fn unknown_host_names_are_rejected_on_loopback() {
        for (host, expected) in [
            ("127.0.0.1:5050", 200),
            ("[::1]:5050", 200),
            ("localhost", 200),
            ("tepui.localhost:5050", 200),
            ("master1:5050", 200),
            ("M1.Example:5050", 200),
            ("stranger.example:5050", 421),
            ("127.0.0.1.stranger.example", 421),
            ("m1.example.stranger.example", 421),
        ] {
            let request = format!("GET /state\nHost: {host}");
            assert_eq!(status(&request, Some("m1.example")), expected, "{host}");
            assert_eq!(status(&request, None), 200, "{host} not on loopback");
            let request = format!("GET http://{host}/state");
            assert_eq!(
                status(&request, Some("m1.example")),
                expected,
                "{host}, HTTP/2"
            );
        }
    }
}
