//! Media types of requests and responses, with Mesos-compatible content negotiation.

/// The media type of a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum ContentType {
    /// `application/json`
    Json,
    /// `application/x-protobuf`
    Protobuf,
    /// `application/recordio`
    RecordIo,
}

/// The `Accept` header allows no supported response type (406).
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "expecting 'Accept' to allow application/json or application/x-protobuf, but it allows neither"
)]
pub struct NotAcceptable;

impl ContentType {
    /// Returns the header value.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Json => "application/json",
            Self::Protobuf => "application/x-protobuf",
            Self::RecordIo => "application/recordio",
        }
    }

    /// Parses a `Content-Type` header. As in Mesos, the string must match exactly: a different case
    /// or any parameter, even a charset, is not recognized (415).
    #[must_use]
    pub fn from_header(value: &str) -> Option<Self> {
        [Self::Json, Self::Protobuf, Self::RecordIo]
            .into_iter()
            .find(|it| it.as_str() == value)
    }
}

impl std::fmt::Display for ContentType {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Chooses the response type: JSON if the `Accept` header allows it, otherwise protobuf. Order and
/// q values are ignored, except that `q=0` excludes a type. A missing header allows every type. The
/// caller joins multiple headers with commas.
///
/// # Errors
/// Fails if the header allows neither type.
pub fn negotiate(accept: Option<&str>) -> Result<ContentType, NotAcceptable> {
    [ContentType::Json, ContentType::Protobuf]
        .into_iter()
        .find(|it| accepts(accept, *it))
        .ok_or(NotAcceptable)
}

/// Returns whether an `Accept` (or `Message-Accept`) header allows `content`. The most specific
/// matching range decides: `application/json;q=0, */*` does not allow JSON.
#[must_use]
pub fn accepts(accept: Option<&str>, content: ContentType) -> bool {
    let Some(accept) = accept else { return true };
    let mut best: Option<(u8, bool)> = None;
    for range in accept.split(',') {
        let mut parts = range.split(';').map(str::trim);
        let name = parts.next().unwrap_or_default();
        let specificity = match name {
            "*/*" => 0,
            _ if name.eq_ignore_ascii_case("application/*") => 1,
            _ if name.eq_ignore_ascii_case(content.as_str()) => 2,
            _ => continue,
        };
        if best.is_none_or(|(best_specificity, _)| best_specificity < specificity) {
            best = Some((specificity, !parts.any(is_zero_quality)));
        }
    }
    best.is_some_and(|(_, allowed)| allowed)
}

/// Returns whether a parameter is `q=0`, in any spelling. A malformed q value does not exclude the
/// type.
fn is_zero_quality(parameter: &str) -> bool {
    let Some((name, value)) = parameter.split_once('=') else {
        return false;
    };
    name.trim().eq_ignore_ascii_case("q") && value.trim().parse() == Ok(0.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_type_is_compared_exactly() {
        for content_type in [
            ContentType::Json,
            ContentType::Protobuf,
            ContentType::RecordIo,
        ] {
            assert_eq!(
                ContentType::from_header(content_type.as_str()),
                Some(content_type)
            );
        }
        for other in [
            "application/json; charset=utf-8",
            "Application/JSON",
            " application/json",
            "text/plain",
            "",
        ] {
            assert_eq!(ContentType::from_header(other), None, "{other}");
        }
    }

    #[test]
    fn json_is_preferred_regardless_of_quality() {
        for header in [
            None,
            Some("*/*"),
            Some("application/*"),
            Some("application/json"),
            Some("APPLICATION/JSON"),
            Some("application/x-protobuf;q=0.9, application/json;q=0.1"),
            Some("text/html, application/json;q=x"),
        ] {
            assert_eq!(negotiate(header), Ok(ContentType::Json), "{header:?}");
        }
    }

    #[test]
    fn protobuf_is_chosen_if_json_is_not_accepted() {
        for header in [
            "application/x-protobuf",
            "application/x-protobuf;q=0.2, application/json;q=0",
            "*/*, application/json;q=0.000",
            "application/json; charset=utf-8 ; q = 0,application/*",
        ] {
            let negotiated = negotiate(Some(header));
            assert_eq!(negotiated, Ok(ContentType::Protobuf), "{header}");
        }
    }

    #[test]
    fn unsupported_accept_header_is_rejected() {
        for header in ["text/html", "", "application/recordio", "*/*;q=0", "text/*"] {
            assert_eq!(negotiate(Some(header)), Err(NotAcceptable), "{header}");
        }
        assert!(accepts(Some("application/recordio"), ContentType::RecordIo));
    }
}
