//! The format version of a scheduler's stored records.
//!
//! The version is a decimal number in the state variable `NAME/format`. It is outside `NAME/rows/`
//! because release 343276d refuses to lead if it finds an unknown record there. The
//! [feature gate](crate::feature_gate) decides when it is raised.

/// The version of records that have no format marker.
pub(crate) const DEFAULT_VERSION: u32 = 1;

/// Why a binary must not use the stored records.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    /// A newer release wrote them.
    #[error(
        "the stored records have format version {found}, but this binary supports up to version \
         {supported}: run a release that supports version {found}, or restore a backup from \
         before the upgrade"
    )]
    Newer {
        /// The version in the marker.
        found: u32,
        /// The newest version that this binary reads.
        supported: u32,
    },
    /// The marker is not a version number.
    #[error(
        "the format marker of the stored records is {found:?}, expected a version from 1 to \
         {supported}: run the release that wrote the records, or correct the marker with \
         `tepui state set`"
    )]
    Invalid {
        /// The start of the marker.
        found: String,
        /// The newest version that this binary reads.
        supported: u32,
    },
}

/// Checks that a binary that reads versions up to `supported` may use records with this marker.
/// Returns their version.
///
/// # Errors
/// The marker names a newer version, or is not a version number.
pub fn check(marker: Option<&[u8]>, supported: u32) -> Result<u32, FormatError> {
    let found = match marker.map(String::from_utf8_lossy) {
        None => DEFAULT_VERSION,
        Some(text) => match text.trim().parse() {
            Ok(version @ 1..) => version,
            _ => {
                let found = text.chars().take(40).collect();
                return Err(FormatError::Invalid { found, supported });
            }
        },
    };
    if found > supported {
        return Err(FormatError::Newer { found, supported });
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_unmarked_older_and_current_records() {
        assert_eq!(check(None, 1), Ok(1));
        assert_eq!(check(Some(b"1"), 1), Ok(1));
        assert_eq!(check(Some(b"1\n"), 2), Ok(1));
    }

    #[test]
    fn rejects_newer_and_invalid_markers() {
        let (found, supported) = (10, 2);
        let newer = FormatError::Newer { found, supported };
        assert_eq!(check(Some(b"10"), supported), Err(newer));
        for marker in ["", "0", "-1", "2.1", "99999999999"] {
            let found = marker.to_owned();
            let invalid = FormatError::Invalid { found, supported };
            assert_eq!(check(Some(marker.as_bytes()), supported), Err(invalid));
        }
    }
}
