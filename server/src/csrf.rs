//! Pages of strangers: what a browser was made to send is not the word of who sits before it.
//!
//! Any web page can have the browser that shows it send requests to services of that machine. Two
//! headers tell: `Sec-Fetch-Site`, which no page can forge, and, in browsers without it, `Origin`.
//! Following a link is all that is left to pages of others.
//!
//! A page can also come from a name that first leads to its owner and then to 127.0.0.1 (DNS
//! rebinding). To the browser it is then a page of ours, and only `Host` gives it away: so
//! over loopback this service answers to names alone that nobody else can point there. Programs that
//! are no browsers send none of the three but `Host`, which is where they have been told to connect.

use crate::{api_error::ApiError, respond, system, web_ui::is_ui_request};
use axum::response::Response;
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode, header, uri::Authority,
};
use std::net::IpAddr;

/// What a browser may do with anything that comes from here: show our own pages, and nothing else.
const SECURITY_HEADERS: [(HeaderName, &str); 4] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; \
         connect-src 'self'; base-uri 'self'; form-action 'self'; frame-ancestors 'none'",
    ),
    (header::REFERRER_POLICY, "same-origin"),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    // For browsers that do not know `frame-ancestors`.
    (header::X_FRAME_OPTIONS, "DENY"),
];

/// Says so in an answer that has something to show, unless it says otherwise itself.
pub(crate) fn add_security_headers(response: &mut Response) {
    let headers = response.headers_mut();
    if headers.contains_key(header::CONTENT_TYPE) {
        for (name, value) in SECURITY_HEADERS {
            let value = HeaderValue::from_static(value);
            headers.entry(name).or_insert(value);
        }
    }
}

/// The answer to what a page of others has sent; none to anybody else. `name` is how this service calls itself to its clients, on a
/// connection over loopback; connections from outside cannot be rebound.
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

/// Where the client wanted to go: HTTP/2 says it in the place of `Host`.
fn authority<B>(request: &Request<B>) -> Option<Authority> {
    let host_header = request.headers().get(header::HOST);
    let host_header = host_header.and_then(|it| Authority::try_from(it.as_bytes()).ok());
    request.uri().authority().cloned().or(host_header)
}

/// Whether nobody can have a name of the internet lead here: an address, a name without a dot, or one
/// that this machine itself knows.
fn is_trusted_host(host: &str, own_hostname: &str) -> bool {
    let host = host.trim_end_matches('.');
    let unbracketed = host.trim_start_matches('[').trim_end_matches(']');
    !host.contains('.')
        || unbracketed.parse::<IpAddr>().is_ok()
        || host.to_ascii_lowercase().ends_with(".localhost")
        || host.eq_ignore_ascii_case(own_hostname)
        || system::is_local_hostname(host)
}

/// Refuses what a page of others has linked to: GET does something at this path.
///
/// # Errors
/// A browser has followed such a link.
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
            // Proxies have other names for us. No page of others sends this word without being asked first, and we say no.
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
            // Programs.
            ("POST /teardown\nHost: 127.0.0.1:5050", 200),
            ("POST /teardown", 200),
            // Our own pages, also behind a proxy that says another host.
            (
                "POST /teardown\nHost: 127.0.0.1:5050\nOrigin: https://a.example\nSec-Fetch-Site: same-origin",
                200,
            ),
            ("GET /state?jsonp=x\nSec-Fetch-Site: none", 200),
            (
                "POST /teardown\nHost: a.example:5050\nOrigin: http://A.example:5050",
                200,
            ),
            // A form, a script, a call, a stream; a page of another port of the same machine.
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
            // A link.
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
