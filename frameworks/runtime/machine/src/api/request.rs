//! Reads the path, query, method, media types and encoding of an HTTP request.

use http::{HeaderMap, HeaderName, Uri, header};
use std::borrow::Cow;

/// HTTP methods in the order in which Marathon and Chronos list them in `Allow`.
const METHODS: [&str; 7] = ["HEAD", "DELETE", "POST", "GET", "OPTIONS", "PUT", "PATCH"];

/// Returns the non-empty segments of a path, percent-decoded.
pub fn path_segments(path: &str) -> Vec<Cow<'_, str>> {
    path.split('/')
        .filter(|segment| !segment.is_empty())
        .map(|segment| percent_encoding::percent_decode_str(segment).decode_utf8_lossy())
        .collect()
}

/// The decoded query parameters of a request.
#[derive(Debug)]
pub struct QueryParams(Vec<(String, String)>);

impl QueryParams {
    /// Decodes the query of `uri`.
    pub fn of(uri: &Uri) -> QueryParams {
        let pairs = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
        QueryParams(pairs.into_owned().collect())
    }

    /// Returns all values of a parameter, in order.
    pub fn values(&self, name: &str) -> impl Iterator<Item = &str> {
        let matching = self.0.iter().filter(move |(key, _)| key == name);
        matching.map(|(_, value)| value.as_str())
    }
}

/// Returns the `Allow` header of a route. OPTIONS needs no handler.
pub fn allow_header(has_handler: impl Fn(&str) -> bool) -> String {
    let mut methods = METHODS.to_vec();
    methods.retain(|method| *method == "OPTIONS" || has_handler(method));
    methods.join(",")
}

/// Returns a media type or range without its parameters.
pub fn media_type_name(value: &str) -> &str {
    value.split(';').next().unwrap_or_default().trim()
}

/// Returns the media types of the `Accept` header, in the client's order.
pub fn accepted_media_types(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    media_ranges(headers, header::ACCEPT).map(media_type_name)
}

/// Returns whether the media ranges in the header `name` match `media_type`, exactly or by
/// wildcard. A missing header matches every type.
pub fn matches_media_type(headers: &HeaderMap, name: HeaderName, media_type: &str) -> bool {
    if !headers.contains_key(&name) {
        return true;
    }
    let (main_type, _) = media_type.split_once('/').unwrap_or((media_type, ""));
    media_ranges(headers, name).any(|range| {
        let mut parts = range.split(';').map(str::trim);
        let name = parts.next().unwrap_or_default();
        let is_excluded = parts.any(|parameter| matches!(parameter, "q=0" | "q=0.0"));
        let is_match = name.eq_ignore_ascii_case(media_type)
            || matches!(name, "*/*" | "*" | "")
            || name.strip_suffix("/*") == Some(main_type);
        is_match && !is_excluded
    })
}

/// Returns what to tell a client whose JSON body could not be parsed, if it is in UTF-16 or UTF-32.
/// Without a byte order mark, the zero bytes of the first character, which is ASCII, show this.
pub fn encoding_hint(body: &[u8]) -> Option<&'static str> {
    match body {
        [0, 0, 0xfe, 0xff, ..]
        | [0xff, 0xfe, 0, 0, ..]
        | [0, 0, 0, 1..=0x7f, ..]
        | [1..=0x7f, 0, 0, 0, ..] => Some("The request body is in UTF-32: send it in UTF-8"),
        [0xfe, 0xff, ..] | [0xff, 0xfe, ..] | [0, 1..=0x7f, ..] | [1..=0x7f, 0, ..] => {
            Some("The request body is in UTF-16: send it in UTF-8")
        }
        _ => None,
    }
}

fn media_ranges(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let values = headers.get_all(name).into_iter();
    values
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
}

/// Returns the clause for the denial of a name outside the caller's teams, which says how their
/// names start.
pub fn prefix_hint(
    access: &tepui_auth::teams::Access,
    prefix_of: impl Fn(&str) -> String,
) -> String {
    let prefixes = match access.deployed_teams() {
        Some(teams) if teams.is_empty() => return String::new(),
        Some(teams) => Vec::from_iter(teams.into_iter().map(prefix_of)),
        None => vec![prefix_of("TEAM")],
    };
    let prefixes = prefixes.join("' or '");
    format!(", whose name does not start with '{prefixes}',")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn media_ranges_match_by_name_or_wildcard_unless_excluded() {
        for (values, expected) in [
            (&[][..], true),
            (&["Application/JSON; charset=utf-8"], true),
            (&["text/html", "text/plain, application/*"], true),
            (&["*/*;q=0.1"], true),
            (&["application/json; q=0"], false),
            (&["text/*"], false),
        ] {
            let mut headers = HeaderMap::new();
            for value in values {
                headers.append(header::ACCEPT, http::HeaderValue::from_static(value));
            }
            let is_match = matches_media_type(&headers, header::ACCEPT, "application/json");
            assert_eq!(is_match, expected, "{values:?}");
        }
    }
}
