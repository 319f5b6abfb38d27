//! Where the agent looks for masters: the forms of `--master`.

use crate::shell::master_links::MasterLinks;
use anyhow::{Context, Result, bail, ensure};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};
use tepui_server::zookeeper::{self, ZkUrl};

/// The port of masters that are named without one.
const DEFAULT_MASTER_PORT: u16 = 5050;
/// Between two looks at the addresses of names.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(30);
/// The same after a name that has none yet; it doubles up to the interval.
const INITIAL_RESOLVE_BACKOFF: Duration = Duration::from_secs(1);

/// A master, or all masters behind one name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MasterHostPort {
    /// An address, or a name that stands for all of its addresses.
    host: String,
    port: u16,
}

impl MasterHostPort {
    fn parse(text: &str) -> Result<MasterHostPort> {
        let (host, port) = match text.strip_prefix('[').and_then(|it| it.split_once(']')) {
            Some((host, "")) => (host, None),
            // Without the colon it is no port.
            Some((host, rest)) => (host, rest.strip_prefix(':').or(Some(""))),
            None => match text.rsplit_once(':') {
                // More than one colon without brackets: an address without a port.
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

    /// `host:port`.
    pub(crate) fn address(&self) -> String {
        match self.host.contains(':') {
            true => format!("[{}]:{}", self.host, self.port),
            false => format!("{}:{}", self.host, self.port),
        }
    }

    fn is_hostname(&self) -> bool {
        self.host.parse::<IpAddr>().is_err()
    }
}

/// How masters are found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum MasterDetector {
    /// Named by the operator.
    Static(Vec<MasterHostPort>),
    /// Published by the leader.
    ZooKeeper(ZkUrl, Duration),
}

impl MasterDetector {
    /// Reads `--master`: places separated by commas or white space (as in a file with one a
    /// line); the flags have read a `file://` already.
    ///
    /// # Errors
    /// What is wrong, and what would be right.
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

    /// Addresses (`host:port`) by which it can be told over which route masters are reached.
    pub(crate) fn route_probe_addresses(&self) -> Vec<String> {
        match self {
            MasterDetector::Static(masters) => {
                masters.iter().map(MasterHostPort::address).collect()
            }
            // Usually in the same network.
            MasterDetector::ZooKeeper(url, _) => url.servers().to_vec(),
        }
    }

    /// Tells the links where masters are, whenever that changes; ends when it cannot.
    pub(crate) async fn run(self, links: Arc<MasterLinks>) {
        match self {
            MasterDetector::Static(masters) => watch_dns(&masters, &links).await,
            MasterDetector::ZooKeeper(url, timeout) => watch_zookeeper(url, timeout, &links).await,
        }
    }
}

/// Follows the leader as it is published. One that is not published any more may lead all the
/// same, and its links tell who the others are: it is forgotten only for another one.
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
                    // What it stood for last may still be right.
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
        let delay = match failed {
            true => backoff,
            false => RESOLVE_INTERVAL,
        };
        backoff = match failed {
            true => (backoff * 2).min(RESOLVE_INTERVAL),
            false => INITIAL_RESOLVE_BACKOFF,
        };
        tokio::time::sleep(delay).await;
    }
}

/// All addresses that a place stands for.
async fn resolve(master: &MasterHostPort) -> std::io::Result<BTreeSet<String>> {
    if !master.is_hostname() {
        return Ok(BTreeSet::from([master.address()]));
    }
    let resolved = tokio::net::lookup_host((master.host.as_str(), master.port)).await?;
    let mut addresses: Vec<_> = resolved.collect();
    // A name of this machine may have both; one is enough, and older masters bind only to it.
    if addresses.iter().any(|it| it.is_ipv4()) {
        addresses.retain(|it| it.is_ipv4());
    }
    let addresses: BTreeSet<_> = addresses.iter().map(ToString::to_string).collect();
    match addresses.is_empty() {
        true => Err(std::io::Error::other("no addresses")),
        false => Ok(addresses),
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
