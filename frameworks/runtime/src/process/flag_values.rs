//! Flag value types in the notation that Marathon and Chronos share, where durations are plain
//! numbers.

use std::{path::PathBuf, time::Duration};
use tepui_service::{
    flags::value::{FlagValue, FlagValueError, split_list},
    zookeeper::ZkUrl,
};
use tepui_workload::placement::Placement;

/// A duration given in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Millis(pub Duration);

impl FlagValue for Millis {
    fn parse(text: &str) -> Result<Self, FlagValueError> {
        u64::parse(text).map(|it| Millis(Duration::from_millis(it)))
    }
}

/// A duration given in seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Seconds(pub Duration);

impl FlagValue for Seconds {
    fn parse(text: &str) -> Result<Self, FlagValueError> {
        u64::parse(text).map(|it| Seconds(Duration::from_secs(it)))
    }
}

/// The value of `--placement`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PlacementFlag(pub Placement);

impl FlagValue for PlacementFlag {
    fn parse(text: &str) -> Result<Self, FlagValueError> {
        match text {
            "pack" => Ok(PlacementFlag(Placement::Pack)),
            "spread" => Ok(PlacementFlag(Placement::Spread)),
            _ => Err("expected pack or spread".into()),
        }
    }
}

/// The value of `--master`: how to find the masters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MasterSource {
    /// A list of `host:port` addresses. Masters that are not listed are discovered through these.
    Addresses(Vec<String>),
    /// The ZooKeeper URL under which the leading master publishes itself.
    ZooKeeper(ZkUrl),
}

impl FlagValue for MasterSource {
    const KIND: tepui_service::flags::ValueKind = tepui_service::flags::ValueKind::List;

    fn parse(text: &str) -> Result<Self, FlagValueError> {
        if text.starts_with("zk://") {
            return Ok(MasterSource::ZooKeeper(ZkUrl::parse(text)?));
        }
        let strip_url = |it: &str| {
            let it = it.strip_prefix("http://").unwrap_or(it);
            it.trim_end_matches('/').to_owned()
        };
        let masters: Vec<String> = split_list(text).map(strip_url).collect();
        match masters.iter().find(|it| !it.contains(':')) {
            _ if masters.is_empty() => Err("expected HOST:PORT of a master".into()),
            Some(other) => Err(format!("{other:?} has no port: expected HOST:PORT").into()),
            None => Ok(MasterSource::Addresses(masters)),
        }
    }
}

/// A secret that is redacted in debug output and flag listings.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(pub String);

impl std::fmt::Debug for Password {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("***")
    }
}

impl FlagValue for Password {
    const KIND: tepui_service::flags::ValueKind = tepui_service::flags::ValueKind::Secret;

    fn parse(text: &str) -> Result<Self, FlagValueError> {
        Ok(Password(text.to_owned()))
    }

    fn display(_: &str) -> String {
        "***".to_owned()
    }
}

/// Credentials given as `user:password`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BasicCredentials {
    /// The user name.
    pub principal: String,
    /// The password.
    pub secret: Password,
}

impl FlagValue for BasicCredentials {
    const KIND: tepui_service::flags::ValueKind = tepui_service::flags::ValueKind::Secret;

    fn parse(text: &str) -> Result<Self, FlagValueError> {
        match text.split_once(':') {
            Some((principal, secret)) if !principal.is_empty() => Ok(BasicCredentials {
                principal: principal.to_owned(),
                secret: Password(secret.to_owned()),
            }),
            _ => Err("expected USER:PASSWORD".into()),
        }
    }

    fn display(text: &str) -> String {
        let user = text.split(':').next().unwrap_or_default();
        format!("{user}:***")
    }
}

/// Returns the secret for authenticating to the masters, given either inline or in a file.
pub(super) fn read_secret(
    inline_secret: Option<&Password>,
    file: Option<&PathBuf>,
) -> Result<Option<String>, FlagValueError> {
    match (inline_secret, file) {
        (Some(Password(secret)), _) => Ok(Some(secret.clone())),
        (None, Some(path)) => {
            let display_path = path.display();
            let text = tepui_text_file::read(path);
            let text = text.map_err(|error| {
                format!("--mesos_authentication_secret_file: cannot read {display_path}: {error}")
            })?;
            // The whole file is the secret, so `#` and spaces are part of it.
            match text.trim_matches(['\r', '\n']) {
                "" => Err(format!(
                    "--mesos_authentication_secret_file: {display_path} is empty; expected the \
                     secret"
                )
                .into()),
                secret => Ok(Some(secret.to_owned())),
            }
        }
        (None, None) => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn master_flag_is_parsed_like_marathon() {
        let parse = |text| match MasterSource::parse(text) {
            Ok(MasterSource::Addresses(masters)) => masters.join(" "),
            Ok(MasterSource::ZooKeeper(url)) => url.to_string(),
            Err(error) => error.to_string(),
        };
        for (text, expected) in [
            ("a:5050", "a:5050"),
            ("http://a:5050/, b:5050", "a:5050 b:5050"),
            ("zk://a:2181,b:2181/mesos", "zk://a:2181,b:2181/mesos"),
            ("", "expected HOST:PORT of a master"),
            ("a", "\"a\" has no port: expected HOST:PORT"),
        ] {
            assert_eq!(parse(text), expected, "{text}");
        }
    }

    #[test]
    fn secret_file_is_read_as_editors_save_it() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("secret");
        let read = |bytes: &[u8]| {
            std::fs::write(&file, bytes).unwrap();
            read_secret(None, Some(&file)).map_err(|it| it.to_string())
        };
        for bytes in [
            &b"#a b"[..],
            b"\xef\xbb\xbf#a b\r\n",
            b"\xff\xfe#\0a\0 \0b\0\r\0\n\0",
            b"\n#a b\n\n",
        ] {
            assert_eq!(read(bytes), Ok(Some("#a b".to_owned())), "{bytes:?}");
        }
        assert!(read(b"\r\n").unwrap_err().contains("is empty"));
    }

    #[test]
    fn passwords_are_redacted() {
        assert_eq!(BasicCredentials::display("ann:secret"), "ann:***");
        let account = BasicCredentials::parse("ann:hu:sh").unwrap();
        assert_eq!(account.secret.0, "hu:sh");
        assert!(!format!("{account:?}").contains("sh\""));
    }
}
