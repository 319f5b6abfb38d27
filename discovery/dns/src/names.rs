//! The naming rules of mesos-dns. Names are in lower case and relative to the domain.

use crate::config::Config;
use std::{net::IpAddr, slice, sync::Arc};
use tepui_endpoints::{EndpointState, Protocol, Service, Table, Task, short_names, zones};

const MAX_LABEL: usize = 63;
const MAX_NAME: usize = 253;

/// The part of a task's own names that is derived from its ID.
pub(crate) type TaskHash = [u8; 5];

/// Returns whether `name` can be written in a DNS message.
pub(crate) fn is_valid(name: &str) -> bool {
    name.len() <= MAX_NAME
        && name.bytes().all(|it| it.is_ascii_graphic())
        && name
            .split('.')
            .all(|it| (1..=MAX_LABEL).contains(&it.len()))
}

/// Returns the labels that `name` has in addition to `zone`, or `None` if it is not in the zone.
pub(crate) fn relative<'a>(name: &'a str, zone: &str) -> Option<&'a str> {
    match name.strip_suffix(zone)? {
        "" => Some(""),
        rest => rest.strip_suffix('.'),
    }
}

/// Returns whether `name` has the form of a name with an instance's index, whether or not it exists.
pub(crate) fn has_index(name: &str) -> bool {
    let is_number = |it: &str| !it.is_empty() && it.bytes().all(|it| it.is_ascii_digit());
    let mut labels = name.split('.');
    let (Some(first), Some(second), Some(_)) = (labels.next(), labels.next(), labels.next()) else {
        return false;
    };
    let is_srv = |it: &str| it.strip_prefix('_').is_some_and(is_number);
    is_number(first) || is_srv(first) || is_srv(second)
}

/// Turns any text into one label, which may be empty.
fn label(text: &str, config: &Config) -> String {
    zones::label(text, config.enforce_rfc952)
}

/// Returns the labels of a framework, whose dots are kept.
pub(crate) fn framework_name(name: &str, config: &Config) -> String {
    zones::of_framework(name, config.enforce_rfc952)
}

/// Returns a service's names in the zone of its group, each with its address.
pub(crate) fn address_records(service: &Service, config: &Config) -> Vec<(String, IpAddr)> {
    let (Some(address), Some(zone)) = (
        service.address,
        short_names::zone(&service.framework, &service.name),
    ) else {
        return Vec::new();
    };
    let aliases = service
        .labels
        .get(short_names::ALIASES_LABEL)
        .into_iter()
        .flat_map(|aliases| aliases.split(','));
    let aliases = aliases
        .map(str::trim)
        .filter(|alias| short_names::is_alias(alias))
        .take(short_names::MAX_ALIASES);
    let own = short_names::service(&service.name);
    let names = aliases
        .chain([own.as_str()])
        .map(|name| format!("{name}.{zone}"));
    let names = names.filter(|name| is_valid(&format!("{name}.{}", config.domain)));
    names.map(|name| (name, address.into())).collect()
}

/// Returns the first five z-base-32 digits of the SHA-1 hash of a task's ID.
fn task_hash(id: &str) -> TaskHash {
    let digest = ring::digest::digest(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY, id.as_bytes());
    let bits = digest.as_ref()[..4]
        .iter()
        .fold(0, |bits, it| bits << 8 | u32::from(*it));
    [27, 22, 17, 12, 7]
        .map(|shift| b"ybndrfg8ejkmcpqxot1uwisza345h769"[(bits >> shift) as usize % 32])
}

/// Prefixes a name with the underscore of SRV names, which may displace the last character of a
/// full label.
fn underscored(name: &str) -> String {
    let first = name.find('.').unwrap_or(name.len());
    format!("_{}{}", &name[..first.min(MAX_LABEL - 1)], &name[first..])
}

/// The subdomain that a name is in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct View {
    /// Under `slave`, names stand for the tasks' hosts.
    is_host: bool,
    /// Under `all`, names cover tasks that are not ready too.
    is_all: bool,
}

impl View {
    const READY: View = View {
        is_host: false,
        is_all: false,
    };
    const HOST: View = View {
        is_host: true,
        is_all: false,
    };
    const ALL: View = View {
        is_host: false,
        is_all: true,
    };
    const ALL_HOSTS: View = View {
        is_host: true,
        is_all: true,
    };

    fn suffix(self) -> &'static str {
        match (self.is_host, self.is_all) {
            (false, false) => "",
            (true, false) => ".slave",
            (false, true) => ".all",
            (true, true) => ".slave.all",
        }
    }
}

/// The data of a record.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Data {
    /// An A or AAAA record.
    Address(IpAddr),
    /// An SRV record of a task. The target's name is derived on demand, to save memory.
    TaskPort {
        instance: Arc<Instance>,
        spelling: u8,
        view: View,
        port: u16,
    },
    /// An SRV record whose target is `leader` or `slave`.
    ClusterPort { target: &'static str, port: u16 },
}

impl Data {
    /// Writes the target of an SRV record to `name`, and returns the port.
    pub(crate) fn target(&self, name: &mut String) -> Option<u16> {
        name.clear();
        match self {
            Data::Address(_) => None,
            Data::TaskPort {
                instance,
                spelling,
                view,
                port,
            } => {
                instance.write_own_name(*spelling, *view, name);
                Some(*port)
            }
            Data::ClusterPort { target, port } => {
                name.push_str(target);
                Some(*port)
            }
        }
    }
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Port {
    name: Box<str>,
    protocol: Protocol,
    number: u16,
    /// Whether it is a host port of a task that has its own address.
    is_mapped: bool,
}

/// All that a task's records depend on.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Instance {
    /// First, so that the tasks of a table arrive in the order in which they are stored.
    id: Arc<str>,
    pub(crate) hash: TaskHash,
    /// `-HASH-AGENT`, which makes the service's name the task's own.
    suffix: Box<str>,
    /// The service's name as one label, and with its dots if that differs.
    spellings: Box<[Box<str>]>,
    framework: Box<str>,
    is_ready: bool,
    index: Option<u16>,
    /// The host name of a stateful service's member, with the zone of its group.
    member_name: Option<Box<str>>,
    addresses: Box<[IpAddr]>,
    host_address: IpAddr,
    host_ports: Box<[u16]>,
    /// `None` for a task without `DiscoveryInfo`.
    ports: Option<Box<[Port]>>,
}

impl Instance {
    /// Returns `None` if the names of the task or its framework have no usable character.
    pub(crate) fn new(task: &Task, table: &Table, config: &Config) -> Option<Instance> {
        let service = table.services.get(&task.service)?;
        let framework = framework_name(&service.framework, config);
        let member_name = task.index.filter(|_| service.is_app).and_then(|index| {
            let zone = short_names::zone(&service.framework, &service.name)?;
            Some(format!("{}.{zone}", short_names::member(&service.name, index)).into())
        });
        let discovery_name = task.discovery_name.as_ref().filter(|it| !it.is_empty());
        let mut spellings = vec![label(discovery_name.unwrap_or(&task.name), config)];
        spellings.extend(discovery_name.map(|it| it.to_ascii_lowercase()));
        spellings.retain(|it| is_valid(it));
        spellings.dedup();
        if spellings.is_empty() || framework.is_empty() {
            return None;
        }
        let hash = task_hash(&task.id);
        let agent = task.agent_id.rsplit('-').next().unwrap_or_default().chars();
        let agent = agent
            .filter(char::is_ascii_alphanumeric)
            .take(32)
            .collect::<String>();
        let suffix = format!(
            "-{}-{}",
            String::from_utf8_lossy(&hash),
            agent.to_ascii_lowercase()
        );
        let ports = task.endpoints.iter().map(|it| Port {
            name: label(it.name.as_deref().unwrap_or_default(), config).into(),
            protocol: it.protocol,
            number: it.port,
            is_mapped: !task.addresses.contains(&it.address),
        });
        Some(Instance {
            id: task.id.clone(),
            hash,
            suffix: suffix.into(),
            spellings: spellings.into_iter().map(Into::into).collect(),
            framework: framework.into(),
            is_ready: task.state == EndpointState::Ready,
            index: task.index,
            member_name,
            addresses: task.addresses.as_slice().into(),
            host_address: task.host_address,
            host_ports: task.host_ports.as_slice().into(),
            ports: discovery_name.map(|_| ports.collect()),
        })
    }

    /// Returns the addresses of the task's own name.
    pub(crate) fn addresses(&self, view: View) -> &[IpAddr] {
        if view.is_host {
            slice::from_ref(&self.host_address)
        } else {
            &self.addresses
        }
    }

    fn write_own_name(&self, spelling: u8, view: View, name: &mut String) {
        let service = &self.spellings[usize::from(spelling)];
        let last_label = service.rfind('.').map_or(0, |it| it + 1);
        let end = service
            .len()
            .min(last_label + MAX_LABEL - self.suffix.len());
        name.clear();
        name.extend([
            &service[..end],
            &self.suffix,
            ".",
            &self.framework,
            view.suffix(),
        ]);
    }

    fn is_in(&self, view: View, with_all: bool) -> bool {
        if view.is_all { with_all } else { self.is_ready }
    }

    /// Visits the names that stand for this task alone, and their addresses.
    pub(crate) fn own_names<'a>(
        &'a self,
        with_all: bool,
        mut visit: impl FnMut(&str, &'a [IpAddr]),
    ) {
        let mut name = String::new();
        for view in [View::READY, View::HOST, View::ALL, View::ALL_HOSTS] {
            for spelling in (0..self.spellings.len() as u8).filter(|_| self.is_in(view, with_all)) {
                self.write_own_name(spelling, view, &mut name);
                visit(&name, self.addresses(view));
            }
        }
    }

    /// Visits the records that the task adds to the names of its service.
    pub(crate) fn service_records(
        self: &Arc<Self>,
        config: &Config,
        with_all: bool,
        mut visit: impl FnMut(&str, Data),
    ) {
        let fits = |name: &str| name.len() + 1 + config.domain.len() <= MAX_NAME;
        let mut target = String::new();
        let mut add = |name: &str, data: Data| {
            data.target(&mut target);
            if fits(name) && fits(&target) {
                visit(name, data);
            }
        };
        if let Some(name) = &self.member_name {
            for address in &self.addresses {
                add(name, Data::Address(*address));
            }
        }
        let views = [View::READY, View::HOST, View::ALL];
        let views = views.into_iter().filter(|it| self.is_in(*it, with_all));
        let views = views.map(|it| (it, String::new(), it.suffix()));
        // The names with an index hold in every state, like those under `all`.
        let indexed = self.index.map(|it| (View::ALL, format!("{it}."), ""));
        for (view, prefix, suffix) in views.chain(indexed) {
            let parent = format!("{}{suffix}", self.framework);
            let with_host = |is_host| View { is_host, ..view };
            for (spelling, service) in (0..).zip(&self.spellings) {
                let service = &format!("{prefix}{service}");
                let name = format!("{service}.{parent}");
                for address in self.addresses(with_host(view.is_host || config.prefers_hosts())) {
                    add(&name, Data::Address(*address));
                }
                let srv = |port, is_host| Data::TaskPort {
                    instance: self.clone(),
                    spelling,
                    view: with_host(is_host),
                    port,
                };
                for (protocol, label) in [(Protocol::Tcp, "_tcp"), (Protocol::Udp, "_udp")] {
                    let name = format!("{}.{label}.{parent}", underscored(service));
                    let Some(ports) = self.ports.as_ref().filter(|_| !view.is_host) else {
                        // The protocol of a host port is unknown.
                        self.host_ports
                            .iter()
                            .for_each(|it| add(&name, srv(*it, true)));
                        continue;
                    };
                    for port in ports.iter().filter(|it| it.protocol == protocol) {
                        let data = srv(port.number, port.is_mapped);
                        if !port.name.is_empty() {
                            add(&format!("{}.{name}", underscored(&port.name)), data.clone());
                        }
                        add(&name, data);
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_cleaned_and_cut() {
        let mut config = Config::new(&Default::default(), &Default::default()).unwrap();
        assert_eq!(label("_Job: Größe_2.v1--", &config), "jobgre-2-v1");
        assert_eq!(label(&"x".repeat(70), &config).len(), 63);
        assert_eq!(framework_name("My_Fw..0.7 ", &config), "my-fw.0.7");
        config.enforce_rfc952 = true;
        assert_eq!(
            label("9-abcdefghijklmnopqrstuv---wxyz", &config),
            "abcdefghijklmnopqrstuvwx"
        );
    }

    #[test]
    fn the_hash_is_sha1_in_z_base_32() {
        // SHA-1 of "abc" starts with a9993e36: the digits 21, 6, 12, 19 and 28.
        assert_eq!(&task_hash("abc"), b"igcuh");
    }
}
