//! The DNS settings of containers, and their defaults (`--default_container_dns`).

use std::{collections::BTreeMap, net::IpAddr};

/// The content of a container's `/etc/resolv.conf`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DnsSettings {
    /// Name servers.
    pub nameservers: Vec<IpAddr>,
    /// Search domains, without white space.
    pub search: Vec<String>,
    /// Resolver options, without white space.
    pub options: Vec<String>,
}

impl DnsSettings {
    /// Reads the host's `/etc/resolv.conf`, if it has one.
    pub(crate) fn of_host() -> DnsSettings {
        let content = std::fs::read_to_string("/etc/resolv.conf");
        DnsSettings::from_host_resolv_conf(&content.unwrap_or_default())
    }

    /// Reads the host's file, without the loopback servers that another network cannot reach.
    pub(crate) fn from_host_resolv_conf(content: &str) -> DnsSettings {
        let mut settings = DnsSettings::default();
        for line in content.lines() {
            let line = line.split(['#', ';']).next().unwrap_or_default();
            let mut words = line.split_whitespace().map(str::to_owned);
            match words.next().as_deref() {
                Some("nameserver") => {
                    let server = words.next().and_then(|it| it.parse::<IpAddr>().ok());
                    settings
                        .nameservers
                        .extend(server.filter(|it| !it.is_loopback()));
                }
                Some("search" | "domain") => settings.search = words.collect(),
                Some("options") => settings.options.extend(words),
                _ => {}
            }
        }
        settings
    }

    /// Returns the first settings that are not empty, with the first name servers that there are.
    pub(crate) fn first_of(candidates: &[DnsSettings]) -> DnsSettings {
        let first = candidates.iter().find(|it| **it != DnsSettings::default());
        let mut servers = candidates.iter().map(|it| &it.nameservers);
        DnsSettings {
            nameservers: servers
                .find(|it| !it.is_empty())
                .cloned()
                .unwrap_or_default(),
            ..first.cloned().unwrap_or_default()
        }
    }

    pub(crate) fn to_resolv_conf(&self) -> String {
        let servers = self
            .nameservers
            .iter()
            .map(|it| format!("nameserver {it}\n"));
        let lists = [("search", &self.search), ("options", &self.options)];
        let lists = lists.into_iter().filter(|(_, words)| !words.is_empty());
        let lists = lists.map(|(key, words)| format!("{key} {}\n", words.join(" ")));
        servers.chain(lists).collect()
    }
}

/// The network that an entry applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DnsNetwork {
    /// The host's network.
    Host,
    /// Docker's default bridge.
    Bridge,
    /// A user-defined or CNI network.
    Named(String),
    /// Every user-defined or CNI network without an entry of its own.
    OtherNamed,
}

/// Default DNS settings, by container type and network.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DefaultDns {
    /// For containers of type `MESOS`, and tasks without a container.
    pub mesos: BTreeMap<DnsNetwork, DnsSettings>,
    /// For containers of type `DOCKER`.
    pub docker: BTreeMap<DnsNetwork, DnsSettings>,
}

impl DefaultDns {
    /// Returns the settings of a container on the CNI network `name`.
    pub(crate) fn for_cni(&self, name: &str) -> Option<&DnsSettings> {
        let own = self.mesos.get(&DnsNetwork::Named(name.to_owned()));
        own.or_else(|| self.mesos.get(&DnsNetwork::OtherNamed))
    }

    /// Returns the settings of a container that the Docker engine runs in `network_mode`.
    pub(crate) fn find(&self, is_mesos: bool, network_mode: &str) -> Option<&DnsSettings> {
        let entries = if is_mesos { &self.mesos } else { &self.docker };
        let name = match network_mode {
            "none" => return None,
            // `container:NAME` shares the other container's settings.
            _ if network_mode.contains(':') => return None,
            "host" => return entries.get(&DnsNetwork::Host),
            "bridge" if is_mesos => crate::docker::MESOS_BRIDGE_NETWORK,
            "bridge" | "default" => return entries.get(&DnsNetwork::Bridge),
            name => name,
        };
        let own = entries.get(&DnsNetwork::Named(name.to_owned()));
        own.or_else(|| entries.get(&DnsNetwork::OtherNamed))
    }
}

#[cfg(test)]
mod tests {
    use super::{DnsNetwork::*, *};

    #[test]
    fn the_hosts_servers_complete_settings_that_have_none() {
        let host = "nameserver 127.0.0.53\nnameserver 10.0.0.2 # a\nsearch a b\noptions edns0\n";
        let host = DnsSettings::from_host_resolv_conf(host);
        let chosen = |first: DnsSettings| DnsSettings::first_of(&[first, host.clone()]);
        assert_eq!(
            chosen(DnsSettings::default()).to_resolv_conf(),
            "nameserver 10.0.0.2\nsearch a b\noptions edns0\n"
        );
        let only_search = DnsSettings::from_host_resolv_conf("domain c");
        assert_eq!(
            chosen(only_search).to_resolv_conf(),
            "nameserver 10.0.0.2\nsearch c\n"
        );
    }

    #[test]
    fn entries_are_chosen_by_container_type_and_network() {
        let entry = |(network, tag): (DnsNetwork, &str)| {
            let search = vec![tag.to_owned()];
            (
                network,
                DnsSettings {
                    search,
                    ..Default::default()
                },
            )
        };
        let mesos = [
            (Named("mesos-bridge".into()), "m-bridge"),
            (OtherNamed, "m-other"),
        ];
        let docker = [
            (Host, "host"),
            (Bridge, "bridge"),
            (Named("a".into()), "a"),
            (OtherNamed, "other"),
        ];
        let dns = DefaultDns {
            mesos: mesos.map(entry).into(),
            docker: docker.map(entry).into(),
        };
        for (is_mesos, mode, expected) in [
            (false, "host", Some("host")),
            (false, "bridge", Some("bridge")),
            (false, "a", Some("a")),
            (false, "b", Some("other")),
            (false, "none", None),
            (false, "container:a", None),
            (true, "host", None),
            (true, "bridge", Some("m-bridge")),
            (true, "a", Some("m-other")),
        ] {
            let found = dns.find(is_mesos, mode).map(|it| it.search[0].as_str());
            assert_eq!(found, expected, "{is_mesos} {mode}");
        }
    }
}
