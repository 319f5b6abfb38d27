//! Master detection: parses `--master` and tracks the addresses that it refers to.

use crate::shell::master_links::MasterLinks;
use anyhow::{Context, Result, bail, ensure};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};
use tepui_service::zookeeper::{self, ZkUrl};

/// Port used when a master is given without one.
const DEFAULT_MASTER_PORT: u16 = 5050;
/// Interval between DNS lookups of master host names.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(30);
/// Initial delay after a failed lookup. It doubles up to [`RESOLVE_INTERVAL`].
const INITIAL_RESOLVE_BACKOFF: Duration = Duration::from_secs(1);

/// One `--master` entry: a single master, or all masters behind a host name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MasterHostPort {
    /// An IP address, or a host name that expands to all its addresses.
    host: String,
    port: u16,
}

impl MasterHostPort {
    fn parse(text: &str) -> Result<MasterHostPort> {
        let (host, port) = match text.strip_prefix('[').and_then(|it| it.split_once(']')) {
            Some((host, "")) => (host, None),
            // A suffix without a colon is not a port; the empty string makes parsing fail.
            Some((host, rest)) => (host, rest.strip_prefix(':').or(Some(""))),
            None => match text.rsplit_once(':') {
                // Several colons without brackets: an IPv6 address without a port.
                Some((host, _)) if host.contains(':') => (text, None),
                Some((host, port)) => (host, Some(port)),
                None => (text, None),
            },
        };
        let port = match port {
            Some(port) => port.parse::<u16>().ok().filter(|it| *it > 0),
            None => Some(DEFAULT_MASTER_PORT),
        };
        let is_valid_host = !host.is_empty()
            && (host.parse::<IpAddr>().is_ok()
                || host
                    .bytes()
                    .all(|it| it.is_ascii_alphanumeric() || b"-._".contains(&it)));
        match port {
            Some(port) if is_valid_host => Ok(MasterHostPort {
                host: host.to_owned(),
                port,
            }),
            _ => bail!("--master: {text:?} is not host:port"),
        }
    }

    /// Formats the entry as `host:port`.
    pub(crate) fn address(&self) -> String {
        if self.host.contains(':') {
            format!("[{}]:{}", self.host, self.port)
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }

    fn is_hostname(&self) -> bool {
        self.host.parse::<IpAddr>().is_err()
    }
}

/// The source of master addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum MasterDetector {
    /// A list given by the operator.
    Static(Vec<MasterHostPort>),
    /// The leader published in ZooKeeper, with the session timeout.
    ZooKeeper(ZkUrl, Duration),
}

impl MasterDetector {
    /// Parses `--master`: a `zk://` URL, or entries separated by commas or whitespace (so a file
    /// may have one per line). The flag parser has already expanded `file://`.
    ///
    /// # Errors
    /// Fails with a message that gives the expected format.
    pub(crate) fn parse(text: &str, session_timeout: Duration) -> Result<MasterDetector> {
        if text.trim().starts_with("zk://") {
            ensure!(
                (1..=60).contains(&session_timeout.as_secs()),
                "--zk_session_timeout: expected 1secs to 1mins"
            );
            let url = ZkUrl::parse(text).context("--master")?;
            return Ok(MasterDetector::ZooKeeper(url, session_timeout));
        }
        let mut masters = Vec::new();
        let parts = text.split(|it: char| it == ',' || it.is_whitespace());
        for part in parts.filter(|it| !it.is_empty()) {
            ensure!(
                !part.contains("zk://"),
                "--master: a zk:// URL cannot be combined with other entries; use commas only \
                 between its servers"
            );
            masters.push(MasterHostPort::parse(part)?);
        }
        ensure!(
            !masters.is_empty(),
            "--master: expected host:port of at least one master"
        );
        Ok(MasterDetector::Static(masters))
    }

    /// Returns addresses (`host:port`) whose route shows which local IP address reaches the
    /// masters.
    pub(crate) fn route_probe_addresses(&self) -> Vec<String> {
        match self {
            MasterDetector::Static(masters) => {
                masters.iter().map(MasterHostPort::address).collect()
            }
            // ZooKeeper is usually on the same network as the masters.
            MasterDetector::ZooKeeper(url, _) => url.servers().to_vec(),
        }
    }

    /// Passes the master addresses to `links` whenever they change. Returns if they cannot change.
    pub(crate) async fn run(self, links: Arc<MasterLinks>) {
        match self {
            MasterDetector::Static(masters) => watch_dns(&masters, &links).await,
            MasterDetector::ZooKeeper(url, timeout) => watch_zookeeper(url, timeout, &links).await,
        }
    }
}

/// Follows the leader published in ZooKeeper. A leader whose entry disappears may still be leading,
/// and its link reports the other masters, so it is dropped only when a new leader is published.
async fn watch_zookeeper(url: ZkUrl, session_timeout: Duration, links: &Arc<MasterLinks>) {
    let mut detector = zookeeper::LeaderDetector::start(url, session_timeout);
    loop {
        if let Some(leader) = detector.leader() {
            links.set_detected(BTreeSet::from([leader]));
        }
        detector.changed().await;
    }
}

async fn watch_dns(masters: &[MasterHostPort], links: &Arc<MasterLinks>) {
    let mut resolved: BTreeMap<usize, BTreeSet<String>> = BTreeMap::new();
    let mut backoff = INITIAL_RESOLVE_BACKOFF;
    loop {
        let mut failed = false;
        for (index, master) in masters.iter().enumerate() {
            match resolve(master).await {
                Ok(addresses) => {
                    resolved.insert(index, addresses);
                }
                Err(error) => {
                    // Keep the last resolved addresses, which may still be valid.
                    failed = true;
                    let host = &master.host;
                    tracing::warn!(host, %error, "--master: cannot resolve the host name");
                }
            }
        }
        links.set_detected(resolved.values().flatten().cloned().collect());
        if !masters.iter().any(MasterHostPort::is_hostname) {
            return;
        }
        let delay = if failed { backoff } else { RESOLVE_INTERVAL };
        backoff = if failed {
            (backoff * 2).min(RESOLVE_INTERVAL)
        } else {
            INITIAL_RESOLVE_BACKOFF
        };
        tokio::time::sleep(delay).await;
    }
}

/// Resolves an entry to all its addresses.
async fn resolve(master: &MasterHostPort) -> std::io::Result<BTreeSet<String>> {
    if !master.is_hostname() {
        return Ok(BTreeSet::from([master.address()]));
    }
    let resolved = tokio::net::lookup_host((master.host.as_str(), master.port)).await?;
    let mut addresses: Vec<_> = resolved.collect();
    // Prefer IPv4: a local name may have both families, one is enough, and older masters bind only
    // to IPv4.
    if addresses.iter().any(|it| it.is_ipv4()) {
        addresses.retain(|it| it.is_ipv4());
    }
    let addresses: BTreeSet<_> = addresses.iter().map(ToString::to_string).collect();
    if addresses.is_empty() {
        Err(std::io::Error::other("no addresses"))
    } else {
        Ok(addresses)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SESSION_TIMEOUT: Duration = Duration::from_secs(10);

    fn parse_addresses(text: &str) -> Vec<String> {
        MasterDetector::parse(text, SESSION_TIMEOUT)
            .unwrap()
            .route_probe_addresses()
    }

    #[test]
    fn parses_all_master_flag_formats() {
        assert_eq!(parse_addresses("a:1,b:2"), ["a:1", "b:2"]);
        assert_eq!(
            parse_addresses(" masters.example \n10.0.0.1:7\n"),
            ["masters.example:5050", "10.0.0.1:7"]
        );
        assert_eq!(
            parse_addresses("[::1]:5,::1,[::2]"),
            ["[::1]:5", "[::1]:5050", "[::2]:5050"]
        );
        assert_eq!(parse_addresses("zk://a:1,b/x"), ["a:1", "b:2181"]);
        for bad in [
            "",
            " , ",
            "a:0",
            "a:70000",
            "http://a:5050",
            "a/b:1",
            ":5050",
            "[::1",
            "[::1]5",
            "zk://a:1",
            "a:1,zk://b:2/x",
        ] {
            assert!(
                MasterDetector::parse(bad, SESSION_TIMEOUT).is_err(),
                "{bad:?}"
            );
        }
    }

    #[tokio::test]
    async fn hostname_resolves_to_its_addresses() {
        let master = MasterHostPort::parse("localhost:99").unwrap();
        assert!(resolve(&master).await.unwrap().contains("127.0.0.1:99"));
        let master = MasterHostPort::parse("127.0.0.1:99").unwrap();
        assert_eq!(
            resolve(&master).await.unwrap(),
            BTreeSet::from(["127.0.0.1:99".to_owned()])
        );
    }
}
