//! Formats the URLs at which clients reach a route, for display.

use crate::{Options, client_address, labels::Route, sections::Listener, values};
use std::sync::Arc;
use tepui_endpoints::balancer::Urls;

/// Limits on the reported URLs. They are written together with the acknowledgement, which must not
/// fail because of their size.
const MAX_URLS_PER_SERVICE: usize = 16;
const MAX_REPORT_BYTES: usize = 256 << 10;

fn format_url(scheme: &str, host: &str, port: u16, path: &str) -> String {
    match (scheme, port) {
        _ if host.contains(':') => format!("{scheme}://[{host}]:{port}{path}"),
        ("http", 80) | ("https", 443) => format!("{scheme}://{host}{path}"),
        _ => format!("{scheme}://{host}:{port}{path}"),
    }
}

/// Returns the URLs of a host name and path on the shared ports that serve it. A wildcard has none.
pub(crate) fn host_urls(options: &Options, route: &Route, host: &str, path: &str) -> Vec<String> {
    if options.dont_bind_http_https || values::wildcard_suffix(host).is_some() {
        return Vec::new();
    }
    let mut urls = Vec::new();
    if options.http_port != 0 && !route.redirects_to_https && !route.https_hosts.contains(host) {
        urls.push(format_url("http", host, options.http_port, path));
    }
    if options.https_port != 0 {
        urls.push(format_url("https", host, options.https_port, path));
    }
    urls
}

/// Returns the URL of a service port.
pub(crate) fn port_url(options: &Options, route: &Route, listener: &Listener) -> String {
    let scheme = match (route.is_http, listener.certificates.is_empty()) {
        (false, _) => "tcp",
        (true, true) => "http",
        (true, false) => "https",
    };
    let host = match listener.address.ip() {
        ip if ip.is_unspecified() || ip == options.bind => client_address(options),
        ip => ip.to_string(),
    };
    format_url(scheme, &host, listener.address.port(), "")
}

/// Drops the URLs that exceed the limits.
pub(crate) fn limit(mut urls: Urls) -> Arc<Urls> {
    let mut bytes = 0;
    urls.retain(|key, urls| {
        urls.truncate(MAX_URLS_PER_SERVICE);
        bytes += key.len() + urls.iter().map(String::len).sum::<usize>();
        bytes <= MAX_REPORT_BYTES
    });
    Arc::new(urls)
}
