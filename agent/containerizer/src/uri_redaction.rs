//! Removes credentials from URIs before they appear in status messages, logs and sandboxes.
//!
//! Any part of a query or fragment may be a token, so both are hidden entirely.

const HIDDEN: &str = "***";
/// Shorter parts of a query are not replaced in messages, where they could be ordinary words.
const MIN_TOKEN_BYTES: usize = 8;

/// Returns the URI with `***` in place of its user information, query and fragment. The URI need
/// not be valid.
pub(crate) fn redact_uri(uri: &str) -> String {
    if is_local_path(uri) {
        return uri.to_owned();
    }
    let is_scheme = |it: &str| !it.contains([':', '@', '/', '?', '#']);
    let scheme = uri.split_once("://").filter(|it| is_scheme(it.0));
    let (scheme, rest) = uri.split_at(scheme.map_or(0, |it| it.0.len() + "://".len()));
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let is_valid = url::Url::parse(uri).is_ok_and(|it| it.has_host());
    let userinfo_end = match rest.rfind('@') {
        // A password with an unescaped `/`, `?` or `#` extends past the authority.
        Some(at) if !is_valid && rest[..at].contains(':') => Some(at),
        _ => authority.rfind('@'),
    };
    let (userinfo, location) = rest.split_at(userinfo_end.unwrap_or(0));
    if userinfo.contains(['?', '#']) {
        // The `@` may belong to the query, and a token may follow it.
        return format!("{scheme}{HIDDEN}");
    }
    let userinfo = userinfo_end.map_or("", |_| HIDDEN);
    match location.find(['?', '#']) {
        Some(at) => format!("{scheme}{userinfo}{}{HIDDEN}", &location[..=at]),
        None => format!("{scheme}{userinfo}{location}"),
    }
}

/// Hides the parts of the URI's query and fragment in `message`. They get there through the name of
/// the fetched file, which includes the query.
pub(crate) fn redact_query_in(message: &str, uri: &str) -> String {
    let query = uri.split_once(['?', '#']).filter(|_| !is_local_path(uri));
    let parts = query.into_iter().flat_map(|it| it.1.split(['&', '/', '#']));
    let mut parts: Vec<&str> = parts
        .filter(|it| it.contains('=') || it.len() >= MIN_TOKEN_BYTES)
        .collect();
    // One part may contain another.
    parts.sort_by_key(|it| std::cmp::Reverse(it.len()));
    let hide = |message: String, part| message.replace(part, HIDDEN);
    parts.into_iter().fold(message.to_owned(), hide)
}

fn is_local_path(uri: &str) -> bool {
    let uri = uri.trim_start();
    uri.starts_with("file:///") || uri.starts_with('/') && !uri.starts_with("//")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_hidden_in_valid_and_invalid_uris() {
        for (uri, expected) in [
            ("https://ann:secret@h/a.tgz", "https://***@h/a.tgz"),
            ("https://secret@h:8443/a", "https://***@h:8443/a"),
            (" HTTP://ann:se@cret@h/a", " HTTP://***@h/a"),
            ("http://h/a?token=secret&b=c@d", "http://h/a?***"),
            ("http://ann:secret@h/a#secret", "http://***@h/a#***"),
            ("ftp://ann:secret@h/a", "ftp://***@h/a"),
            ("s3a://key:se/cret@bucket/a", "s3a://***@bucket/a"),
            ("http://ann:se#cret@h/a", "http://***"),
            ("http://h:port/a?to=b@c&token=secret", "http://***"),
            ("ann:secret@h/a?next=http://b", "***@h/a?***"),
        ] {
            assert_eq!(redact_uri(uri), expected);
        }
    }

    #[test]
    fn uris_without_credentials_are_unchanged() {
        for uri in [
            "https://h:8443/@scope/a@1.tgz",
            "http://[::1]/a",
            "/srv/a:b@c?d",
            "file:///srv/a#b",
            "dir/a@1.tgz",
            "",
        ] {
            assert_eq!(redact_uri(uri), uri);
        }
    }

    #[test]
    fn query_is_hidden_in_file_names() {
        let uri = "http://h/a.tgz?s=1&s=123&a&key=x/longsecret";
        let redact = |message| redact_query_in(message, uri);
        assert_eq!(redact("bad a.tgz?s=1&s=123"), "bad a.tgz?***&***");
        assert_eq!(redact("bad longsecret"), "bad ***");
    }
}
