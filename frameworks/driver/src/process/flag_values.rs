//! Types of flags, in the notation that Marathon and Chronos share: times are plain numbers.

use std::{path::PathBuf, time::Duration};
use tepui_server::{
    flags::value::{Problem, Value, list},
    zookeeper::Url,
};

/// Milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Millis(pub Duration);

impl Value for Millis {
    fn parse(text: &str) -> Result<Self, Problem> {
        u64::parse(text).map(|it| Millis(Duration::from_millis(it)))
    }
}

/// Seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Seconds(pub Duration);

impl Value for Seconds {
    fn parse(text: &str) -> Result<Self, Problem> {
        u64::parse(text).map(|it| Seconds(Duration::from_secs(it)))
    }
}

/// Where the masters are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Masters {
    /// `host:port` each; those that are not named are learned of.
    Named(Vec<String>),
    /// The leader publishes itself there.
    Published(Url),
}

impl Value for Masters {
    fn parse(text: &str) -> Result<Self, Problem> {
        if text.starts_with("zk://") {
            return Ok(Masters::Published(Url::parse(text)?));
        }
        let plain = |it: &str| {
            let it = it.strip_prefix("http://").unwrap_or(it);
            it.trim_end_matches('/').to_owned()
        };
        let masters: Vec<String> = list(text).map(plain).collect();
        match masters.iter().find(|it| !it.contains(':')) {
            _ if masters.is_empty() => Err("expected HOST:PORT of a master".into()),
            Some(other) => Err(format!("{other:?} has no port: expected HOST:PORT").into()),
            None => Ok(Masters::Named(masters)),
        }
    }
}

/// Something that nobody else is to see.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(pub String);

impl std::fmt::Debug for Password {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("***")
    }
}

impl Value for Password {
    fn parse(text: &str) -> Result<Self, Problem> {
        Ok(Password(text.to_owned()))
    }

    fn shown(_: &str) -> String {
        "***".to_owned()
    }
}

/// `user:password`
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Account {
    /// Who it is.
    pub principal: String,
    /// What proves it.
    pub secret: Password,
}

impl Value for Account {
    fn parse(text: &str) -> Result<Self, Problem> {
        match text.split_once(':') {
            Some((principal, secret)) if !principal.is_empty() => Ok(Account {
                principal: principal.to_owned(),
                secret: Password(secret.to_owned()),
            }),
            _ => Err("expected USER:PASSWORD".into()),
        }
    }

    fn shown(text: &str) -> String {
        let user = text.split(':').next().unwrap_or_default();
        format!("{user}:***")
    }
}

/// The secret that masters are shown, itself or in a file.
pub(super) fn secret(
    given: Option<&Password>,
    file: Option<&PathBuf>,
) -> Result<Option<String>, Problem> {
    match (given, file) {
        (Some(Password(secret)), _) => Ok(Some(secret.clone())),
        (None, Some(path)) => {
            let shown = path.display();
            let text = std::fs::read_to_string(path);
            let text = text.map_err(|error| {
                format!("--mesos_authentication_secret_file: {shown} cannot be read: {error}")
            })?;
            Ok(Some(text.trim_end_matches(['\r', '\n']).to_owned()))
        }
        (None, None) => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn masters_are_named_as_marathon_names_them() {
        let named = |text| match Masters::parse(text) {
            Ok(Masters::Named(masters)) => masters.join(" "),
            Ok(Masters::Published(url)) => url.to_string(),
            Err(problem) => problem.to_string(),
        };
        for (text, meant) in [
            ("a:5050", "a:5050"),
            ("http://a:5050/, b:5050", "a:5050 b:5050"),
            ("zk://a:2181,b:2181/mesos", "zk://a:2181,b:2181/mesos"),
            ("", "expected HOST:PORT of a master"),
            ("a", "\"a\" has no port: expected HOST:PORT"),
        ] {
            assert_eq!(named(text), meant, "{text}");
        }
    }

    #[test]
    fn passwords_are_not_shown() {
        assert_eq!(Account::shown("ann:secret"), "ann:***");
        let account = Account::parse("ann:hu:sh").unwrap();
        assert_eq!(account.secret.0, "hu:sh");
        assert!(!format!("{account:?}").contains("sh\""));
    }
}
