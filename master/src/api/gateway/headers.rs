//! The headers that cross the gateway. Both directions use allowlists.

use http::{HeaderMap, HeaderName, HeaderValue, header};

const REQUEST_HEADERS: [&str; 13] = [
    "accept",
    "accept-encoding",
    "accept-language",
    "cache-control",
    "content-type",
    "if-match",
    "if-modified-since",
    "if-none-match",
    "if-range",
    "if-unmodified-since",
    "last-event-id",
    "range",
    "user-agent",
];
const RESPONSE_HEADERS: [&str; 17] = [
    "accept-ranges",
    "allow",
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-range",
    "etag",
    "expires",
    "last-modified",
    "marathon-deployment-id",
    "pragma",
    "retry-after",
    "vary",
    "x-accel-buffering",
    "x-chronos-via",
    "x-marathon-leader",
    "x-marathon-via",
];
/// Content types that a browser neither runs as a script nor applies as a style sheet.
const PASSIVE_CONTENT_TYPES: [&str; 10] = [
    "application/json",
    "application/octet-stream",
    "application/recordio",
    "application/x-protobuf",
    "image/gif",
    "image/jpeg",
    "image/png",
    "text/csv",
    "text/event-stream",
    "text/plain",
];
/// Gives a document an opaque origin, and forbids scripts, forms and subresources.
const SANDBOX_POLICY: &str =
    "sandbox; default-src 'none'; style-src 'unsafe-inline'; img-src data:; frame-ancestors 'none'";

fn copy(from: &HeaderMap, names: &[&'static str]) -> HeaderMap {
    let mut copied = HeaderMap::new();
    for name in names.iter().map(|it| HeaderName::from_static(it)) {
        for value in from.get_all(&name) {
            copied.append(name.clone(), value.clone());
        }
    }
    copied
}

/// Returns the headers of a client's request that a framework receives.
pub(super) fn for_framework(headers: &HeaderMap) -> HeaderMap {
    copy(headers, &REQUEST_HEADERS)
}

/// Returns the headers of a framework's response that a client receives, except for `Location`.
pub(super) fn for_client(headers: &HeaderMap, allows_html: bool) -> HeaderMap {
    let mut safe = copy(headers, &RESPONSE_HEADERS);
    if let Some(content_type) = headers.get(header::CONTENT_TYPE) {
        safe.insert(header::CONTENT_TYPE, passive(content_type, allows_html));
    }
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, SANDBOX_POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ] {
        safe.insert(name, HeaderValue::from_static(value));
    }
    safe
}

/// Replaces a content type that is not known to be passive. The sandbox covers only documents: the
/// console could still load a script from its own origin.
fn passive(content_type: &HeaderValue, allows_html: bool) -> HeaderValue {
    let text = content_type.to_str().unwrap_or_default();
    let essence = text.split(';').next().unwrap_or_default();
    let essence = essence.trim().to_ascii_lowercase();
    let is_allowed =
        PASSIVE_CONTENT_TYPES.contains(&&*essence) || (allows_html && essence == "text/html");
    // Of a comma-separated list, browsers use the last type.
    if is_allowed && !text.contains(',') {
        return content_type.clone();
    }
    HeaderValue::from_static(if essence.starts_with("text/") {
        "text/plain; charset=utf-8"
    } else {
        "application/octet-stream"
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn active_content_types_are_replaced() {
        let (text, binary) = ("text/plain; charset=utf-8", "application/octet-stream");
        for (content_type, allows_html, expected) in [
            ("application/json; qs=2", false, "application/json; qs=2"),
            ("text/html", true, "text/html"),
            ("text/html", false, text),
            ("Text/JavaScript", true, text),
            ("text/css", true, text),
            ("text/plain;,text/javascript", true, text),
            ("application/x-javascript", true, binary),
            ("image/svg+xml", true, binary),
        ] {
            let actual = passive(&HeaderValue::from_static(content_type), allows_html);
            assert_eq!(actual, expected, "{content_type}");
        }
    }
}
