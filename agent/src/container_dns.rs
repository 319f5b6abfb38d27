//! Parses `--default_container_dns`, the JSON form of Mesos' `ContainerDNSInfo`, and the values of
//! the flags that go with `--cluster_dns`.

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value as Json;
use std::{collections::BTreeMap, net::SocketAddr};
use tepui_containerizer::{DefaultDns, DnsNetwork, DnsSettings};
use tepui_service::{
    flags::{FlagValue, FlagValueError, ValueKind, value::split_list},
    text_file::JsonFile,
};

/// A query may have a socket for each.
const MAX_DNS_SERVERS: usize = 16;

/// The value of `--default_container_dns`.
#[derive(Debug, Clone, Default)]
pub(crate) struct ContainerDns(pub(crate) DefaultDns);

impl FlagValue for ContainerDns {
    const KIND: ValueKind = ValueKind::Json;

    fn parse(text: &str) -> Result<ContainerDns, FlagValueError> {
        Ok(ContainerDns(parse(text)?))
    }
}

/// The value of `--cluster_dns_domain`.
#[derive(Debug, Clone)]
pub(crate) struct DnsDomain(pub(crate) String);

impl FlagValue for DnsDomain {
    const KIND: ValueKind = <String as FlagValue>::KIND;

    fn parse(text: &str) -> Result<DnsDomain, FlagValueError> {
        Ok(DnsDomain(tepui_dns::domain_name(text.to_owned())?))
    }
}

/// The value of `--cluster_dns_servers`.
#[derive(Debug, Clone)]
pub(crate) struct DnsServers(pub(crate) Vec<SocketAddr>);

impl FlagValue for DnsServers {
    const KIND: ValueKind = ValueKind::List;

    fn parse(text: &str) -> Result<DnsServers, FlagValueError> {
        let servers = tepui_dns::resolvers(split_list(text).map(str::to_owned).collect())?;
        if !(1..=MAX_DNS_SERVERS).contains(&servers.len()) {
            return Err(format!("expected 1 to {MAX_DNS_SERVERS} servers").into());
        }
        Ok(DnsServers(servers))
    }
}

fn parse(text: &str) -> Result<DefaultDns> {
    let value = JsonFile::parse(text)?.value;
    check_keys(&value, "the value", &["mesos", "docker"])?;
    Ok(DefaultDns {
        mesos: parse_entries(&value, "mesos")?,
        docker: parse_entries(&value, "docker")?,
    })
}

fn parse_entries(root: &Json, kind: &str) -> Result<BTreeMap<DnsNetwork, DnsSettings>> {
    let mut entries = BTreeMap::new();
    for (index, entry) in list(&root[kind], kind)?.iter().enumerate() {
        let path = format!("{kind}[{index}]");
        check_keys(entry, &path, &["network_mode", "network_name", "dns"])?;
        let network = parse_network(entry, &path, kind == "mesos")?;
        let settings = parse_settings(&entry["dns"], &format!("{path}.dns"), kind == "mesos")?;
        // Docker falls back to the host's name servers, but a process task would have none.
        ensure!(
            kind != "mesos" || network != DnsNetwork::Host || !settings.nameservers.is_empty(),
            "{path}.dns.nameservers: the HOST network needs at least one"
        );
        ensure!(
            entries.insert(network, settings).is_none(),
            "{path}: an earlier entry has the same network_mode and network_name; merge them"
        );
    }
    Ok(entries)
}

fn parse_network(entry: &Json, path: &str, is_mesos: bool) -> Result<DnsNetwork> {
    let name = optional_word(&entry["network_name"], &format!("{path}.network_name"))?;
    let (network, own_name) = match (entry["network_mode"].as_str(), is_mesos) {
        (Some("CNI"), true) | (Some("USER"), false) => {
            return Ok(name.map_or(DnsNetwork::OtherNamed, DnsNetwork::Named));
        }
        (Some("HOST"), _) => (DnsNetwork::Host, "host"),
        (Some("BRIDGE"), false) => (DnsNetwork::Bridge, "bridge"),
        (_, true) => bail!("{path}.network_mode: expected HOST or CNI"),
        (_, false) => bail!("{path}.network_mode: expected HOST, BRIDGE or USER"),
    };
    ensure!(
        name.is_none_or(|it| it == own_name),
        "{path}.network_name: only CNI and USER networks have names; remove it"
    );
    Ok(network)
}

fn parse_settings(dns: &Json, path: &str, is_mesos: bool) -> Result<DnsSettings> {
    let keys = ["nameservers", "search", "options", "domain"];
    check_keys(dns, path, if is_mesos { &keys } else { &keys[..3] })?;
    let words = |key: &str| -> Result<Vec<String>> {
        let path = format!("{path}.{key}");
        list(&dns[key], &path)?
            .iter()
            .map(|it| word(it, &path))
            .collect()
    };
    let nameservers = words("nameservers")?.into_iter().map(|it| {
        let problem = || format!("{path}.nameservers: {it:?} is not an IP address without a port");
        it.parse().ok().with_context(problem)
    });
    let mut search = words("search")?;
    let domain = optional_word(&dns["domain"], &format!("{path}.domain"))?;
    // As in resolv.conf, the domain is the default of the search list.
    if search.is_empty() {
        search.extend(domain);
    }
    Ok(DnsSettings {
        nameservers: nameservers.collect::<Result<_>>()?,
        search,
        options: words("options")?,
    })
}

fn check_keys(value: &Json, path: &str, keys: &[&str]) -> Result<()> {
    let expected = || {
        format!(
            "{path}: expected an object with the keys {}",
            keys.join(", ")
        )
    };
    let object = value.as_object().with_context(expected)?;
    match object.keys().find(|it| !keys.contains(&it.as_str())) {
        Some(key) => bail!("{}, not {key:?}", expected()),
        None => Ok(()),
    }
}

fn list<'a>(value: &'a Json, path: &str) -> Result<&'a [Json]> {
    match value {
        Json::Null => Ok(&[]),
        Json::Array(items) => Ok(items),
        _ => bail!("{path}: expected an array"),
    }
}

fn word(value: &Json, path: &str) -> Result<String> {
    let is_word = |it: &&str| !it.is_empty() && it.chars().all(|it| it.is_ascii_graphic());
    let word = value.as_str().filter(is_word).map(str::to_owned);
    word.with_context(|| format!("{path}: expected one word of ASCII characters, not {value}"))
}

fn optional_word(value: &Json, path: &str) -> Result<Option<String>> {
    (!value.is_null()).then(|| word(value, path)).transpose()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn entries_of_both_container_types_are_read() {
        let dns = json!({"nameservers": ["10.0.0.2"], "search": ["mesos"], "options": ["ndots:2"]});
        let flag = json!({
            "mesos": [{"network_mode": "CNI", "network_name": "a", "dns": {"domain": "example"}}],
            "docker": [
                {"network_mode": "HOST", "dns": dns},
                {"network_mode": "BRIDGE", "dns": dns},
                {"network_mode": "USER", "dns": dns},
            ],
        });
        let parsed = parse(&flag.to_string()).unwrap();
        assert_eq!(
            parsed.mesos[&DnsNetwork::Named("a".into())].search,
            ["example"]
        );
        let expected = DnsSettings {
            nameservers: vec![[10, 0, 0, 2].into()],
            search: vec!["mesos".into()],
            options: vec!["ndots:2".into()],
        };
        for network in [DnsNetwork::Host, DnsNetwork::Bridge, DnsNetwork::OtherNamed] {
            assert_eq!(parsed.docker[&network], expected);
        }
    }

    #[test]
    fn errors_name_the_field() {
        let user = |dns: Json| json!({"network_mode": "USER", "dns": dns});
        for (flag, expected) in [
            (json!([]), "the value: expected an object"),
            (json!({"docker": {}}), "docker: expected an array"),
            (json!({"docker": [{"dns": {}}]}), "docker[0].network_mode"),
            (
                json!({"mesos": [user(json!({}))]}),
                "mesos[0].network_mode: expected HOST or CNI",
            ),
            (
                json!({"docker": [{"network_mode": "USER"}]}),
                "docker[0].dns: expected an object",
            ),
            (
                json!({"docker": [user(json!({})), user(json!({}))]}),
                "docker[1]: an earlier entry",
            ),
            (
                json!({"docker": [user(json!({"nameserver": []}))]}),
                "not \"nameserver\"",
            ),
            (
                json!({"docker": [user(json!({"nameservers": ["10.0.0.2:53"]}))]}),
                "without a port",
            ),
            (
                json!({"docker": [user(json!({"search": ["a\nb"]}))]}),
                "docker[0].dns.search",
            ),
            (
                json!({"docker": [{"network_mode": "BRIDGE", "network_name": "a"}]}),
                "network_name",
            ),
            (
                json!({"mesos": [{"network_mode": "HOST", "dns": {}}]}),
                "at least one",
            ),
        ] {
            let error = parse(&flag.to_string()).unwrap_err().to_string();
            assert!(error.contains(expected), "{flag}: {error}");
        }
    }
}
