//! What an operator decides about the archive. The masters store it as JSON.

use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt};
use tepui_https::Private;

const DAY_SECONDS: u64 = 86_400;
const MAX_SIZE_MB: u64 = 1 << 40;
const MIN_RETENTION_SECONDS: u64 = 3600;
const MAX_TEXT_BYTES: usize = 512;
const MAX_CA_BYTES: usize = 16 << 10;

/// A kind of object, with a folder and a retention of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// The output of tasks.
    Logs,
    /// What jobs' tasks have left when they ended.
    Results,
    /// Backups of the masters' state.
    Masters,
    /// Backups of persistent volumes.
    Volumes,
}

impl Kind {
    /// Every kind.
    pub const ALL: [Kind; 4] = [Kind::Logs, Kind::Results, Kind::Masters, Kind::Volumes];

    /// Returns the name of its folder.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Logs => "logs",
            Kind::Results => "results",
            Kind::Masters => "masters",
            Kind::Volumes => "volumes",
        }
    }

    fn default_retention_days(self) -> u64 {
        match self {
            Kind::Logs => 30,
            Kind::Results => 90,
            Kind::Masters => 14,
            Kind::Volumes => 365,
        }
    }
}

/// Where an archive is. It displays as its URL.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Location {
    /// The absolute path at which every host has mounted it.
    Directory(String),
    /// An S3-compatible bucket.
    Bucket(Bucket),
}

/// A folder in an S3-compatible bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bucket {
    /// The bucket's name.
    pub name: String,
    /// The folder, without a slash at either end.
    #[serde(default)]
    pub prefix: String,
    /// The server's URL, unless it is Amazon's.
    pub endpoint: Option<String>,
    /// The region, unless it is `us-east-1`.
    pub region: Option<String>,
    /// The CAs of the server's certificate in PEM, unless the hosts trust them.
    pub ca: Option<String>,
    /// What the masters sign requests with.
    pub credentials: Credentials,
}

/// The credentials for a bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Credentials {
    /// An access key.
    Key {
        /// Its ID.
        id: String,
        /// Its secret.
        secret: Private,
    },
    /// Those that a cloud's metadata service gives to a master's host.
    Instance,
}

/// The archive of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// Where it is.
    pub location: Location,
    /// How much it may hold.
    pub size_mb: u64,
    /// The retentions that an operator has chosen.
    pub retention_seconds: BTreeMap<Kind, u64>,
}

/// A setting cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {expected}")]
pub struct InvalidSetting {
    field: &'static str,
    expected: &'static str,
}

fn require(holds: bool, field: &'static str, expected: &'static str) -> Result<(), InvalidSetting> {
    holds
        .then_some(())
        .ok_or(InvalidSetting { field, expected })
}

fn is_short_line(text: &str) -> bool {
    (1..=MAX_TEXT_BYTES).contains(&text.len()) && !text.contains(char::is_control)
}

fn is_word(text: &str) -> bool {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    is_short_line(text) && text.chars().all(is_allowed)
}

fn is_relative_path(text: &str) -> bool {
    is_short_line(text) && text.split('/').all(|name| !matches!(name, "" | "." | ".."))
}

impl Location {
    /// Checks its form.
    ///
    /// # Errors
    /// Names the first field that is wrong.
    pub fn validate(&self) -> Result<(), InvalidSetting> {
        match self {
            Location::Directory(path) => require(
                path.strip_prefix('/').is_some_and(is_relative_path),
                "URL",
                "expected an absolute path of up to 512 bytes without '..', such as /mnt/archive",
            ),
            Location::Bucket(bucket) => bucket.validate(),
        }
    }
}

impl Bucket {
    fn validate(&self) -> Result<(), InvalidSetting> {
        require(
            is_word(&self.name) && (self.prefix.is_empty() || is_relative_path(&self.prefix)),
            "URL",
            "expected s3://BUCKET or s3://BUCKET/FOLDER, of up to 512 bytes",
        )?;
        let is_server = |url: &str| {
            let rest = url.strip_prefix("https://").or(url.strip_prefix("http://"));
            let is_allowed =
                |letter: char| letter.is_ascii_alphanumeric() || ".-_:/[]".contains(letter);
            rest.is_some_and(|rest| is_short_line(rest) && rest.chars().all(is_allowed))
        };
        require(
            self.endpoint.as_deref().is_none_or(is_server),
            "endpoint",
            "expected a URL without a password, such as https://s3.example.org:9000",
        )?;
        require(
            self.region.as_deref().is_none_or(is_word),
            "region",
            "expected a name such as eu-central-1",
        )?;
        let is_pem = |text: &str| text.len() <= MAX_CA_BYTES && text.contains("BEGIN CERTIFICATE");
        require(
            self.ca.as_deref().is_none_or(is_pem),
            "ca",
            "expected up to 16 KiB of certificates in PEM",
        )?;
        match &self.credentials {
            Credentials::Key { id, secret } => require(
                is_short_line(id) && id.is_ascii() && is_short_line(&secret.0),
                "credentials",
                "expected one line of up to 512 bytes for the key's ID, and one for its secret",
            ),
            Credentials::Instance => Ok(()),
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Location::Directory(path) => f.write_str(path),
            Location::Bucket(bucket) => {
                let url = format!("s3://{}/{}", bucket.name, bucket.prefix);
                f.write_str(url.trim_end_matches('/'))?;
                let mut endpoints = bucket.endpoint.iter();
                endpoints.try_for_each(|endpoint| write!(f, " at {endpoint}"))
            }
        }
    }
}

impl Settings {
    /// The size of an archive for which none was given.
    pub const DEFAULT_SIZE_MB: u64 = 1 << 20;

    /// Returns the defaults for a location.
    pub fn new(location: Location) -> Settings {
        Settings {
            location,
            size_mb: Settings::DEFAULT_SIZE_MB,
            retention_seconds: BTreeMap::new(),
        }
    }

    /// Returns how many seconds objects of a kind are kept.
    pub fn retention(&self, kind: Kind) -> u64 {
        let chosen = self.retention_seconds.get(&kind).copied();
        chosen.unwrap_or(kind.default_retention_days() * DAY_SECONDS)
    }

    /// Returns how much the archive may hold.
    pub fn size_bytes(&self) -> u64 {
        self.size_mb.saturating_mul(1 << 20)
    }

    /// Checks their form.
    ///
    /// # Errors
    /// Names the first field that is wrong.
    pub fn validate(&self) -> Result<(), InvalidSetting> {
        self.location.validate()?;
        require(
            (1..=MAX_SIZE_MB).contains(&self.size_mb),
            "size",
            "expected 1 MB to 1 EB",
        )?;
        let mut retentions = self.retention_seconds.values();
        require(
            retentions.all(|seconds| *seconds >= MIN_RETENTION_SECONDS),
            "retention",
            "expected at least one hour, as in 12h or 30d",
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORED: &str = r#"{"location":{"bucket":{"name":"b","prefix":"a/b","endpoint":"http://h:1","region":null,"ca":null,"credentials":{"key":{"id":"i","secret":"hidden"}}}},"size_mb":5,"retention_seconds":{"logs":7200}}"#;

    #[test]
    fn stored_settings_stay_readable_and_are_never_shown_with_their_secret() {
        let settings: Settings = serde_json::from_str(STORED).unwrap();
        assert_eq!(serde_json::to_string(&settings).unwrap(), STORED);
        assert_eq!(settings.validate(), Ok(()));
        assert_eq!(settings.retention(Kind::Logs), 7200);
        assert_eq!(settings.location.to_string(), "s3://b/a/b at http://h:1");
        assert!(!format!("{settings:?}").contains("hidden"));
    }

    #[test]
    fn wrong_settings_name_their_field() {
        for (right, wrong, field) in [
            ("a/b", "a/../b", "URL"),
            (r#""name":"b""#, r#""name":"b?x""#, "URL"),
            ("http://h:1", "h:1", "endpoint"),
            ("http://h:1", "http://user:password@h", "endpoint"),
            ("hidden", r"two\nlines", "credentials"),
            (":5,", ":0,", "size"),
            ("7200", "30", "retention"),
        ] {
            let settings: Settings = serde_json::from_str(&STORED.replace(right, wrong)).unwrap();
            assert_eq!(settings.validate().unwrap_err().field, field, "{wrong}");
        }
        for path in ["mnt", "/", "/mnt/../etc"] {
            assert!(
                Location::Directory(path.into()).validate().is_err(),
                "{path}"
            );
        }
    }
}
