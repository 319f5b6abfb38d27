//! The server's settings: flags, then the configuration file, then defaults.

use crate::{AllowedClients, Options, config_file::ConfigFile, names};
use anyhow::{Context as _, Result, ensure};
use serde::Serialize;
use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, SocketAddr},
};

const IP_SOURCES: [&str; 5] = ["netinfo", "mesos", "host", "docker", "rkt"];

/// The settings. Their JSON form is the response of `/v1/config`.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Config {
    /// Like all names here, in lower case and without the final dot.
    pub(crate) domain: String,
    #[serde(rename = "TTL")]
    pub(crate) ttl: u32,
    #[serde(rename = "NegativeTTL")]
    pub(crate) negative_ttl: u32,
    pub(crate) listener: IpAddr,
    pub(crate) port: u16,
    #[serde(rename = "HTTPListener")]
    pub(crate) http_listener: IpAddr,
    pub(crate) http_port: u16,
    /// `None` stands for everyone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) allow_clients: Option<AllowedClients>,
    pub(crate) dns_on: bool,
    pub(crate) http_on: bool,
    pub(crate) external_on: bool,
    pub(crate) recurse_on: bool,
    pub(crate) enumeration_on: bool,
    /// Empty stands for those of `/etc/resolv.conf`, until the server has read them.
    pub(crate) resolvers: Vec<SocketAddr>,
    pub(crate) zone_resolvers: BTreeMap<String, Vec<SocketAddr>>,
    /// The seconds to wait for one resolver.
    pub(crate) timeout: u32,
    #[serde(rename = "IPSources")]
    pub(crate) ip_sources: Vec<String>,
    #[serde(rename = "EnforceRFC952")]
    pub(crate) enforce_rfc952: bool,
    pub(crate) set_truncate_bit: bool,
    #[serde(rename = "SRVRecordDefaultWeight")]
    pub(crate) srv_weight: u16,
    #[serde(rename = "SOAMname")]
    pub(crate) soa_mname: String,
    #[serde(rename = "SOARname")]
    pub(crate) soa_rname: String,
    #[serde(rename = "SOARefresh")]
    pub(crate) soa_refresh: u32,
    #[serde(rename = "SOARetry")]
    pub(crate) soa_retry: u32,
    #[serde(rename = "SOAExpire")]
    pub(crate) soa_expire: u32,
    #[serde(rename = "SOAMinttl")]
    pub(crate) soa_minttl: u32,
}

impl Config {
    pub(crate) fn new(options: &Options, file: &ConfigFile) -> Result<Config> {
        let domain = options
            .domain
            .clone()
            .map(domain_name)
            .transpose()
            .context("--domain")?;
        let domain = domain
            .or(file.get_with("domain", domain_name)?)
            .unwrap_or("mesos".into());
        let flag_ttl = options.ttl.map(ttl).transpose().context("--ttl")?;
        let ttl_seconds = flag_ttl.or(file.get_with("ttl", ttl)?).unwrap_or(60);
        let soa_minttl = file.get_with("SOAMinttl", ttl)?;
        let is_on = |key| file.get(key).map(|it| it.unwrap_or(true));
        let address = |key| {
            let address = options.listen.or(file.get(key)?);
            anyhow::Ok(address.unwrap_or(Ipv4Addr::UNSPECIFIED.into()))
        };
        let (external_on, resolvers) = match options.resolvers.as_deref().map(str::trim) {
            None => (
                is_on("externalon")?,
                file.get_with("resolvers", resolvers)?.unwrap_or_default(),
            ),
            Some("none" | "") => (false, Vec::new()),
            Some(list) => {
                let list = list.split(',').map(str::to_owned).collect();
                (true, resolvers(list).context("--resolvers")?)
            }
        };
        let timeout = file.get_with("timeout", |it| {
            ensure!(it > 0, "must be at least 1 second");
            Ok(it)
        })?;
        let mailbox = |it: String| domain_name(it.replace('@', "."));
        let config = Config {
            ttl: ttl_seconds,
            negative_ttl: soa_minttl.unwrap_or(60).min(ttl_seconds),
            listener: address("listener")?,
            port: options.port.or(file.get("port")?).unwrap_or(53),
            http_listener: address("httpListener")?,
            http_port: options.http_port.or(file.get("httpport")?).unwrap_or(8123),
            allow_clients: options.allow_clients.clone(),
            dns_on: is_on("dnson")?,
            http_on: is_on("httpon")?,
            external_on,
            recurse_on: is_on("recurseon")? && external_on,
            enumeration_on: is_on("enumerationOn")?,
            resolvers,
            zone_resolvers: file
                .get_with("zoneResolvers", |it| zone_resolvers(it, &domain))?
                .unwrap_or_default(),
            timeout: timeout.unwrap_or(5),
            ip_sources: file
                .get_with("IPSources", ip_sources)?
                .unwrap_or_else(|| IP_SOURCES[..3].iter().map(|it| it.to_string()).collect()),
            enforce_rfc952: file.get("enforceRFC952")?.unwrap_or(false),
            set_truncate_bit: is_on("setTruncateBit")?,
            srv_weight: file.get("srvRecordDefaultWeight")?.unwrap_or(1),
            soa_mname: file
                .get_with("SOAMname", domain_name)?
                .unwrap_or(format!("ns1.{domain}")),
            soa_rname: file
                .get_with("SOARname", mailbox)?
                .unwrap_or(format!("root.ns1.{domain}")),
            soa_refresh: file.get("SOARefresh")?.unwrap_or(60),
            soa_retry: file.get("SOARetry")?.unwrap_or(600),
            soa_expire: file.get("SOAExpire")?.unwrap_or(86400),
            soa_minttl: soa_minttl.unwrap_or(60),
            domain,
        };
        ensure!(
            config.dns_on || config.http_on,
            "--config: dnson and httpon are both false; turn one of them on"
        );
        Ok(config)
    }

    /// Returns whether a service's name stands for its hosts even if its tasks have addresses.
    pub(crate) fn prefers_hosts(&self) -> bool {
        self.ip_sources.first().is_some_and(|it| it == "host")
    }
}

/// Returns a domain in lower case and without the final dot.
///
/// # Errors
/// It is not a valid name.
pub fn domain_name(text: String) -> Result<String> {
    let name = text.trim_matches('.').to_ascii_lowercase();
    let is_plain = name
        .bytes()
        .all(|it| it.is_ascii_alphanumeric() || b"-_.".contains(&it));
    // The length leaves room for the names below it.
    ensure!(
        is_plain && names::is_valid(&name) && name.len() <= 128,
        "{text:?} is not a domain name: use at most 128 letters, digits and dashes, in labels of \
         at most 63 that are separated by dots"
    );
    Ok(name)
}

fn ttl(seconds: u32) -> Result<u32> {
    ensure!(
        i32::try_from(seconds).is_ok(),
        "must be at most {} seconds",
        i32::MAX
    );
    Ok(seconds)
}

fn ip_sources(sources: Vec<String>) -> Result<Vec<String>> {
    ensure!(
        !sources.is_empty() && sources.iter().all(|it| IP_SOURCES.contains(&it.as_str())),
        "expected one or more of {IP_SOURCES:?}"
    );
    Ok(sources)
}

/// Parses the addresses of DNS servers, whose default port is 53.
///
/// # Errors
/// Names the invalid one.
pub fn resolvers(list: Vec<String>) -> Result<Vec<SocketAddr>> {
    let parse = |text: &str| {
        let without_port = text.parse().map(|ip| SocketAddr::new(ip, 53));
        let address = without_port.or_else(|_| text.parse()).ok();
        address.filter(|it| it.port() != 0).with_context(|| {
            format!("{text:?} is not a server's address: use IP, IPV4:PORT or [IPV6]:PORT")
        })
    };
    list.iter().map(|it| parse(it.trim())).collect()
}

fn zone_resolvers(
    zones: BTreeMap<String, Vec<String>>,
    domain: &str,
) -> Result<BTreeMap<String, Vec<SocketAddr>>> {
    let mut checked = BTreeMap::new();
    for (zone, list) in zones {
        let zone = domain_name(zone)?;
        ensure!(
            names::relative(&zone, domain).is_none(),
            "{zone:?} is in the cluster's domain, which is never forwarded"
        );
        ensure!(!list.is_empty(), "{zone:?} needs at least one resolver");
        ensure!(!checked.contains_key(&zone), "{zone:?} is listed twice");
        checked.insert(zone, resolvers(list)?);
    }
    Ok(checked)
}

/// Returns the name servers of this host.
pub(crate) fn host_resolvers() -> Vec<SocketAddr> {
    name_servers(&tepui_text_file::read("/etc/resolv.conf".as_ref()).unwrap_or_default())
}

/// Returns the name servers in the text of a `resolv.conf`.
fn name_servers(text: &str) -> Vec<SocketAddr> {
    let server = |line: &str| {
        let mut words = line.split(['#', ';']).next()?.split_whitespace();
        words.next().filter(|it| *it == "nameserver")?;
        Some(SocketAddr::new(words.next()?.parse().ok()?, 53))
    };
    text.lines().filter_map(server).collect()
}

/// Returns whether a query to `resolver` would reach the server at `own`, on a host whose
/// interfaces have the addresses `local`.
pub(crate) fn is_own_address(resolver: SocketAddr, own: SocketAddr, local: &[IpAddr]) -> bool {
    let ip = resolver.ip().to_canonical();
    let is_local = ip.is_loopback() || local.contains(&ip);
    // A socket bound to `::` receives IPv4 too.
    let is_covered = own.ip().is_unspecified() && (own.is_ipv6() || ip.is_ipv4());
    resolver.port() == own.port()
        && (ip == own.ip() || ip.is_unspecified() || (is_local && is_covered))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(options: &Options, text: &str) -> Result<Config> {
        let file = ConfigFile::parse("dns.json", text)?;
        file.access()?;
        Config::new(options, &file)
    }

    #[test]
    fn flags_override_the_file_and_keys_ignore_case() {
        let text = r#"{"Domain": "DC.Example.", "TTL": 9, "port": 54, "zk": "", // comment
            "resolvers": ["127.0.0.9", "[::1]:55"], "SOARname": "ops@example.test"}"#;
        let options = Options {
            port: Some(55),
            ..Options::default()
        };
        let config = load(&options, text).unwrap();
        assert_eq!(
            (&*config.domain, config.ttl, config.port),
            ("dc.example", 9, 55)
        );
        assert_eq!(
            format!("{:?}", config.resolvers),
            "[127.0.0.9:53, [::1]:55]"
        );
        assert_eq!(config.soa_mname, "ns1.dc.example");
        assert_eq!(config.soa_rname, "ops.example.test");
    }

    #[test]
    fn numbers_may_be_quoted_or_have_a_zero_fraction() {
        let config = load(&Options::default(), r#"{"ttl": "5", "port": 54.0}"#).unwrap();
        assert_eq!((config.ttl, config.port), (5, 54));
    }

    #[test]
    fn errors_name_the_key() {
        for (text, expected) in [
            ("[]", "dns.json: expected a JSON object"),
            (
                "{\n\"port\": 70000}",
                "dns.json: line 2: \"port\": invalid value",
            ),
            (r#"{"ttl": 1, "TTL": 2}"#, "is set again"),
            (r#"{"ttl": 3000000000}"#, "\"ttl\": must be at most"),
            (r#"{"timeout": 0}"#, "\"timeout\": must be at least"),
            (
                r#"{"domain": "a..b"}"#,
                "\"domain\": \"a..b\" is not a domain name",
            ),
            (
                r#"{"resolvers": ["ns.test"]}"#,
                "\"ns.test\" is not a server's address",
            ),
            (
                r#"{"zoneResolvers": {"a.mesos": ["::1"]}}"#,
                "never forwarded",
            ),
            (
                r#"{"IPSources": ["hots"]}"#,
                "\"IPSources\": expected one or more",
            ),
            (r#"{"dnson": false, "httpon": false}"#, "both false"),
            (
                r#"{"mesosAuthentication": "iam"}"#,
                "\"iam\" is not supported",
            ),
            (
                r#"{"mesosAuthentication": "basic"}"#,
                "needs mesosCredentials",
            ),
            (r#"{"mesosCredentials": "me:hidden"}"#, "expected an object"),
            (r#"{"certFile": "/a"}"#, "both certFile and keyFile"),
        ] {
            let error = format!("{:#}", load(&Options::default(), text).unwrap_err());
            assert!(
                error.contains(expected) && !error.contains("hidden"),
                "{text}: {error}"
            );
        }
    }

    #[test]
    fn keys_without_effect_get_a_notice() {
        let file = ConfigFile::parse("f", r#"{"refreshSeconds": 5, "resolver": []}"#).unwrap();
        assert_eq!(
            file.notices,
            [
                "f: line 1: \"refreshSeconds\" has no effect: changes are published at once",
                "f: line 1: \"resolver\" is unknown and ignored; did you mean \"resolvers\"?",
            ]
        );
    }

    #[test]
    fn the_file_gives_access_to_the_cluster() {
        let access = |text| ConfigFile::parse("f", text).unwrap().access().unwrap();
        let full = access(
            r#"{"zk": "zk://z/m", "masters": ["a:1", "b:2"], "MesosHTTPSOn": true,
            "mesosAuthentication": "basic", "mesosCredentials": {"Principal": "p", "secret": "s"}}"#,
        );
        assert_eq!(full.masters.unwrap(), "https://a:1,https://b:2");
        assert_eq!(full.credentials, Some(("p".into(), "s".into())));
        assert_eq!(
            access(r#"{"zk": "zk://z/m", "masters": []}"#)
                .masters
                .unwrap(),
            "zk://z/m"
        );
    }

    #[test]
    fn the_server_is_not_its_own_resolver() {
        let text = "search a\n#nameserver 192.0.2.9\nnameserver 127.0.0.1\nnameserver\t192.0.2.1 # us\n\
            nameserver 192.0.2.2\nnameserver ::1\n";
        let others = |own: &str| {
            let mut servers = name_servers(text);
            servers
                .retain(|it| !is_own_address(*it, own.parse().unwrap(), &[[192, 0, 2, 1].into()]));
            format!("{servers:?}")
        };
        assert_eq!(others("0.0.0.0:53"), "[192.0.2.2:53, [::1]:53]");
        assert_eq!(others("[::]:53"), "[192.0.2.2:53]");
        assert_eq!(
            others("192.0.2.1:53"),
            "[127.0.0.1:53, 192.0.2.2:53, [::1]:53]"
        );
        assert_eq!(others("0.0.0.0:54").matches(":53").count(), 4);
    }
}
