//! Parses ZooKeeper URLs: `zk://[user:password@]host:port[,host:port...]/path`.

use std::fmt;

/// Port used for servers that are listed without one.
const DEFAULT_PORT: u16 = 2181;

/// A ZooKeeper ensemble and the path under which masters are published.
#[derive(Clone, PartialEq, Eq)]
pub struct ZkUrl {
    /// Servers as `host:port`.
    pub(super) servers: Vec<String>,
    /// Digest credentials as `user:password`.
    pub(super) credentials: Option<String>,
    /// Starts with a slash and has no trailing slash.
    pub(super) path: String,
}

impl fmt::Debug for ZkUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for ZkUrl {
    /// Formats the URL with the password redacted.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let user = self.credentials.as_ref().and_then(|it| it.split_once(':'));
        let user = user.map_or(String::new(), |(user, _)| format!("{user}:***@"));
        write!(f, "zk://{user}{}{}", self.servers.join(","), self.path)
    }
}

/// Error in parsing a ZooKeeper URL.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{problem}; expected zk://[user:password@]host:port[,host:port...]/path")]
pub struct InvalidZkUrl {
    problem: String,
}

impl ZkUrl {
    /// Parses a `zk://` URL.
    ///
    /// # Errors
    /// The URL is malformed. The message does not include the password.
    pub fn parse(text: &str) -> Result<ZkUrl, InvalidZkUrl> {
        let invalid = |problem: String| InvalidZkUrl { problem };
        let rest = text
            .trim()
            .strip_prefix("zk://")
            .ok_or_else(|| invalid("missing zk:// prefix".to_owned()))?;
        // A password may contain `/` and `@`, but host names cannot.
        let (credentials, rest) = match rest.rsplit_once('@') {
            Some((credentials, rest)) => (Some(credentials), rest),
            None => (None, rest),
        };
        if credentials.is_some_and(|it| !it.contains(':')) {
            return Err(invalid("missing password after the user name".to_owned()));
        }
        let (hosts, path) = rest
            .split_once('/')
            .ok_or_else(|| invalid("missing path".to_owned()))?;
        let path = path.trim_end_matches('/');
        if path.is_empty() {
            return Err(invalid("the root path / is not allowed".to_owned()));
        }
        let is_valid_segment = |it: &str| !it.is_empty() && it != "." && it != "..";
        if !path.split('/').all(is_valid_segment) || path.chars().any(char::is_control) {
            return Err(invalid(format!(
                "the path /{path} has an empty or invalid segment"
            )));
        }
        let servers = hosts.split(',').map(|host| {
            let (name, port) = match host.rsplit_once(':') {
                // An IPv6 address without a port.
                Some((_, port)) if port.ends_with(']') => (host, Some(DEFAULT_PORT)),
                Some((name, port)) => (name, port.parse::<u16>().ok()),
                None => (host, Some(DEFAULT_PORT)),
            };
            match port {
                Some(port) if !name.is_empty() && port > 0 => Ok(format!("{name}:{port}")),
                _ => Err(invalid(format!("{host:?} is not host:port"))),
            }
        });
        Ok(ZkUrl {
            servers: servers.collect::<Result<_, _>>()?,
            credentials: credentials.map(str::to_owned),
            path: format!("/{path}"),
        })
    }

    /// Returns the servers as `host:port`.
    pub fn servers(&self) -> &[String] {
        &self.servers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_valid_urls() {
        let url = ZkUrl::parse("zk://a:1,b,[::1]:3,[::2]/mesos/one/").unwrap();
        assert_eq!(url.servers, ["a:1", "b:2181", "[::1]:3", "[::2]:2181"]);
        assert_eq!((url.path.as_str(), url.credentials), ("/mesos/one", None));
        let url = ZkUrl::parse("zk://me:p@ss/word@h:1/mesos").unwrap();
        assert_eq!(url.credentials.as_deref(), Some("me:p@ss/word"));
        assert_eq!(url.to_string(), "zk://me:***@h:1/mesos");
        assert_eq!(format!("{url:?}"), "zk://me:***@h:1/mesos");
    }

    #[test]
    fn rejects_invalid_urls() {
        for bad in [
            "",
            "a:1/mesos",
            "zk://a:1",
            "zk://a:1/",
            "zk:///mesos",
            "zk://a:x/mesos",
            "zk://a:0/mesos",
            "zk://a,,b/mesos",
            "zk://me@a:1/mesos",
            "zk://a:1/x//y",
            "zk://a:1/../y",
        ] {
            let error = ZkUrl::parse(bad).map(|it| it.to_string());
            assert!(error.is_err(), "{bad:?}: {error:?}");
        }
        let error = ZkUrl::parse("zk://me:secret@a:0/x").unwrap_err();
        assert!(!error.to_string().contains("secret"), "{error}");
    }
}
