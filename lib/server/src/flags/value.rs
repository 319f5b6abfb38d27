//! Flag value types and their parsers, in Mesos syntax.

use crate::{
    proto::{json, mesos::v1},
    zookeeper::ZkUrl,
};
use prost::{Message, Name};
use serde_json::Value;
use std::{error::Error, net::IpAddr, path::PathBuf, time::Duration};
use tepui_text_file::JsonFile;

/// Why a flag value is invalid, and what was expected.
pub type FlagValueError = Box<dyn Error + Send + Sync>;

/// The kind of value that a flag accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ValueKind {
    /// A literal string, or `file://` and the path of a file that contains it.
    String,
    /// `true` or `false`; a flag without a value means `true`.
    Boolean,
    /// A file path, which is never replaced by the file's content.
    Path,
    /// JSON, or the absolute path of a file that contains it.
    Json,
    /// Comma-separated items. A file may also have one on each line.
    List,
    /// Entries on several lines, or JSON. The parser gets a file's lines at their positions.
    Entries,
    /// A string in which `#` and spaces have no special meaning.
    Secret,
}

/// A type that can be parsed from a flag value.
pub trait FlagValue: Sized {
    /// The kind of value accepted.
    const KIND: ValueKind = ValueKind::String;

    /// Parses a flag value.
    ///
    /// # Errors
    /// The string is not a valid value of this type.
    fn parse(text: &str) -> Result<Self, FlagValueError>;

    /// Formats a raw value for `/flags` and `/state`, with secrets redacted.
    fn display(text: &str) -> String {
        if text.starts_with("zk://") {
            ZkUrl::parse(text).map_or("zk://***".to_owned(), |it| it.to_string())
        } else {
            text.to_owned()
        }
    }

    /// Returns the value to use after a parse error, so that validation can continue. `None` means
    /// the flag's default.
    fn error_fallback() -> Option<Self> {
        None
    }
}

impl<T: FlagValue> FlagValue for Option<T> {
    const KIND: ValueKind = T::KIND;

    fn parse(text: &str) -> Result<Self, FlagValueError> {
        T::parse(text).map(Some)
    }

    fn display(text: &str) -> String {
        T::display(text)
    }

    fn error_fallback() -> Option<Self> {
        T::error_fallback().map(Some)
    }
}

/// Splits a comma-separated list, trimming items and skipping empty ones.
pub fn split_list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|it| !it.is_empty())
}

impl FlagValue for Vec<String> {
    const KIND: ValueKind = ValueKind::List;

    fn parse(text: &str) -> Result<Self, FlagValueError> {
        Ok(split_list(text).map(str::to_owned).collect())
    }
}

impl FlagValue for String {
    fn parse(text: &str) -> Result<Self, FlagValueError> {
        Ok(text.to_owned())
    }
}

/// JSON that contains secrets, or the path of a file with such JSON.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretJson(pub String);

impl std::fmt::Debug for SecretJson {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&SecretJson::display(&self.0))
    }
}

impl FlagValue for SecretJson {
    // The path is kept, so that the file can be read again.
    const KIND: ValueKind = ValueKind::Path;

    fn parse(text: &str) -> Result<Self, FlagValueError> {
        Ok(SecretJson(text.to_owned()))
    }

    fn display(text: &str) -> String {
        if text.contains(['{', '[']) {
            "***".to_owned()
        } else {
            text.to_owned()
        }
    }
}

impl FlagValue for PathBuf {
    const KIND: ValueKind = ValueKind::Path;

    fn parse(text: &str) -> Result<Self, FlagValueError> {
        Ok(text.into())
    }
}

impl FlagValue for bool {
    const KIND: ValueKind = ValueKind::Boolean;

    fn parse(text: &str) -> Result<Self, FlagValueError> {
        match text {
            "true" | "1" => Ok(true),
            "false" | "0" => Ok(false),
            _ => Err(format!("{text:?} is not a boolean: expected true or false").into()),
        }
    }
}

impl FlagValue for u64 {
    fn parse(text: &str) -> Result<Self, FlagValueError> {
        let number = text.parse();
        number.map_err(|_| format!("{text:?} is not a non-negative integer").into())
    }
}

impl FlagValue for f64 {
    fn parse(text: &str) -> Result<Self, FlagValueError> {
        let number = text.parse();
        number.map_err(|_| format!("{text:?} is not a number").into())
    }
}

/// A port number.
impl FlagValue for u16 {
    fn parse(text: &str) -> Result<Self, FlagValueError> {
        let port = u64::parse(text)?;
        u16::try_from(port)
            .map_err(|_| format!("{port} is not a valid port: expected 0 to 65535").into())
    }

    /// Falls back to any free port: the default port was not requested, and may be in use.
    fn error_fallback() -> Option<Self> {
        Some(0)
    }
}

impl FlagValue for IpAddr {
    fn parse(text: &str) -> Result<Self, FlagValueError> {
        let address = text.parse();
        address.map_err(|_| format!("{text:?} is not a valid IP address").into())
    }
}

impl FlagValue for Duration {
    fn parse(text: &str) -> Result<Self, FlagValueError> {
        Ok(parse_duration(text)?)
    }
}

/// A number of bytes, such as `2GB`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ByteSize(pub u64);

impl FlagValue for ByteSize {
    fn parse(text: &str) -> Result<Self, FlagValueError> {
        Ok(ByteSize(parse_size(text)?))
    }
}

impl FlagValue for ZkUrl {
    fn parse(text: &str) -> Result<Self, FlagValueError> {
        Ok(ZkUrl::parse(text)?)
    }
}

impl FlagValue for v1::DomainInfo {
    const KIND: ValueKind = ValueKind::Json;

    fn parse(text: &str) -> Result<Self, FlagValueError> {
        parse_json_message("DomainInfo", text)
    }
}

impl FlagValue for v1::DeviceWhitelist {
    const KIND: ValueKind = ValueKind::Json;

    fn parse(text: &str) -> Result<Self, FlagValueError> {
        parse_json_message("DeviceWhitelist", text)
    }
}

/// Parses a protobuf message from JSON. `name` is its name in error messages.
///
/// # Errors
/// The JSON is invalid, or has an unknown key or enum value.
pub fn parse_json_message<M: Message + Name + Default>(
    name: &str,
    text: &str,
) -> Result<M, FlagValueError> {
    let expected = |error: &dyn std::fmt::Display| format!("expected {name} as JSON: {error}");
    let file = JsonFile::parse(text).map_err(|error| expected(&error))?;
    let message = json::from_value(&file.value).map_err(|error| {
        let line = match &error {
            json::Error::Invalid { path, .. } => file.line(path),
            _ => 1,
        };
        expected(&format!("line {line}: {}", tepui_errors::chain(&error)))
    })?;
    reject_dropped_fields(&file, &json::to_value(&message))?;
    Ok(message)
}

/// Rejects the keys and enum values that the protobuf JSON decoder ignored. `understood` is the
/// decoded message, encoded again.
///
/// # Errors
/// Returns a message with the line and path of the first such field.
pub fn reject_dropped_fields(file: &JsonFile, understood: &Value) -> Result<(), String> {
    match file.find_dropped(understood) {
        None => Ok(()),
        Some(path) => Err(format!(
            "line {}: {path}: unknown key or value; correct or remove it",
            file.line(&path)
        )),
    }
}

/// Duration units in nanoseconds, largest first, with the names that Mesos uses.
const DURATION_UNITS: [(&str, u64); 8] = [
    ("weeks", 604_800_000_000_000),
    ("days", 86_400_000_000_000),
    ("hrs", 3_600_000_000_000),
    ("mins", 60_000_000_000),
    ("secs", 1_000_000_000),
    ("ms", 1_000_000),
    ("us", 1_000),
    ("ns", 1),
];

/// Size units, in powers of 1024.
const SIZE_UNITS: [(&str, u64); 5] = [
    ("TB", 1 << 40),
    ("GB", 1 << 30),
    ("MB", 1 << 20),
    ("KB", 1 << 10),
    ("B", 1),
];

/// Parses a duration such as `15secs`, `1.5mins` or `10ms`.
///
/// # Errors
/// Returns a message that describes the expected format.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let invalid = || {
        format!(
            "{text:?} is not a duration such as 15secs (ns, us, ms, secs, mins, hrs, days, weeks)"
        )
    };
    let split = text
        .find(|c: char| !c.is_ascii_digit() && c != '.')
        .ok_or_else(invalid)?;
    let (number, unit) = text.split_at(split);
    let number: f64 = number.parse().map_err(|_| invalid())?;
    let (_, nanoseconds) = DURATION_UNITS
        .iter()
        .find(|(name, _)| *name == unit)
        .ok_or_else(invalid)?;
    Duration::try_from_secs_f64(number * *nanoseconds as f64 / 1e9).map_err(|_| invalid())
}

/// Formats a duration in the largest unit that divides it evenly: 60 s is `1mins`.
pub fn format_duration(duration: Duration) -> String {
    let nanoseconds = duration.as_nanos();
    let (name, unit) = DURATION_UNITS
        .iter()
        .find(|(_, unit)| {
            nanoseconds >= u128::from(*unit) && nanoseconds.is_multiple_of(u128::from(*unit))
        })
        .copied()
        .unwrap_or(("ns", 1));
    format!("{}{name}", nanoseconds / u128::from(unit))
}

fn parse_size(text: &str) -> Result<u64, String> {
    let invalid = || format!("{text:?} is not a size such as 2GB (B, KB, MB, GB, TB)");
    let split = text
        .find(|c: char| !c.is_ascii_digit())
        .ok_or_else(invalid)?;
    let (number, unit) = text.split_at(split);
    let number: u64 = number.parse().map_err(|_| invalid())?;
    let (_, bytes) = SIZE_UNITS
        .iter()
        .find(|(name, _)| *name == unit)
        .ok_or_else(invalid)?;
    number.checked_mul(*bytes).ok_or_else(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_parse_and_format_as_in_mesos() {
        for (text, formatted) in [
            ("15secs", "15secs"),
            ("60secs", "1mins"),
            ("1.5mins", "90secs"),
            ("7days", "1weeks"),
            ("0ns", "0ns"),
            ("250ms", "250ms"),
        ] {
            assert_eq!(format_duration(parse_duration(text).unwrap()), formatted);
        }
        for invalid in ["", "15", "secs", "-1secs", "15 secs", "1e9weeks"] {
            assert!(parse_duration(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn sizes_are_powers_of_1024() {
        assert_eq!(parse_size("2GB"), Ok(2 << 30));
        assert!(parse_size("99999999999TB").is_err());
        assert!(parse_size("2G").is_err());
    }
}
