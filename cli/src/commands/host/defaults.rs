//! What a new cluster gets beyond the servers' own defaults: settings, and a virtual network.
//!
//! The servers' defaults never change, so an upgrade leaves an existing cluster as it is.

use super::files;
use crate::commands::{network, rows};
use anyhow::{Result, bail, ensure};
use ipnet::Ipv4Net;
use serde_json::json;
use std::net::{IpAddr, Ipv4Addr};
use tepui_operator_api::{Api, Error, StatusCode, text};
use tepui_service::auth::hosts::{Role, settings::Settings};

/// A setting of every new cluster.
pub(super) struct DefaultSetting {
    server: Role,
    flag: &'static str,
    pub(super) value: &'static str,
    pub(super) purpose: &'static str,
}

pub(super) const SETTINGS: &[DefaultSetting] = &[
    DefaultSetting {
        server: Role::Agent,
        flag: "cluster_dns",
        value: "true",
        purpose: "every task resolves the cluster's names",
    },
    DefaultSetting {
        server: Role::Agent,
        flag: "image_runtime",
        value: "auto",
        purpose: "agents run images themselves where they can, also beside Docker",
    },
    DefaultSetting {
        server: Role::Agent,
        flag: "confine_team_images",
        value: "true",
        purpose: "a team's images get the host's root only with --allow_root",
    },
    DefaultSetting {
        server: Role::Agent,
        flag: "team_firewall",
        value: "true",
        purpose: "a team's task on the host's network reaches only the team's virtual networks",
    },
    DefaultSetting {
        server: Role::Agent,
        flag: "manage_gpus",
        value: "true",
        purpose: "a task can open only its own GPUs, and those of any vendor are counted",
    },
    DefaultSetting {
        server: Role::Agent,
        flag: "pin_cores",
        value: "true",
        purpose: "a task can reserve whole cores",
    },
    DefaultSetting {
        server: Role::Master,
        flag: "strict_shares",
        value: "true",
        purpose: "a team cannot request all of an agent's disk, or all of its ports for one task",
    },
    DefaultSetting {
        server: Role::Lb,
        flag: "private_status",
        value: "true",
        purpose: "the balancers' statistics need credentials, and no task can reload HAProxy",
    },
    DefaultSetting {
        server: Role::Dns,
        flag: "private_status",
        value: "true",
        purpose: "the list of all DNS names needs credentials",
    },
    DefaultSetting {
        server: Role::Dns,
        flag: "allow_clients",
        value: "cluster",
        purpose: "DNS refuses clients from the Internet",
    },
    DefaultSetting {
        server: Role::Marathon,
        flag: "enable_features",
        value: "external_volumes,gpu_resources,secrets",
        purpose: "services can use secrets, GPUs and external volumes",
    },
];

pub(super) const NETWORK: &str = "default";

/// The subnets for [`NETWORK`], in order. They avoid the manual's examples, the agents' bridge, and
/// the defaults of Docker (172.17.0.0 and above), Podman, Kubernetes and the large clouds.
const SUBNETS: [Ipv4Net; 5] = [
    subnet(10, 52, 16),
    subnet(10, 53, 16),
    subnet(10, 54, 16),
    subnet(10, 55, 16),
    subnet(172, 16, 17),
];

const fn subnet(first: u8, second: u8, prefix: u8) -> Ipv4Net {
    Ipv4Net::new_assert(Ipv4Addr::new(first, second, 0, 0), prefix)
}

impl DefaultSetting {
    pub(super) fn name(&self) -> String {
        format!("{}.{}", self.server.name(), self.flag)
    }
}

pub(super) fn settings() -> Settings {
    let all = SETTINGS.iter();
    all.map(|setting| (setting.name(), setting.value.to_owned()))
        .collect()
}

/// Returns a server's settings as its arguments.
pub(crate) fn arguments_of(server: Role) -> impl Iterator<Item = String> {
    let own = SETTINGS
        .iter()
        .filter(move |setting| setting.server == server);
    own.map(|setting| format!("--{}={}", setting.flag, setting.value))
}

/// Returns the subnet of [`NETWORK`], if the cluster has it.
pub(super) async fn find_network(api: &Api) -> Result<Option<String>> {
    let list = api.master(network::PATH, &[]).await?;
    let found = rows(&list, "networks")
        .iter()
        .find(|row| row["name"] == NETWORK);
    Ok(found.map(|row| text(row, "subnet").to_owned()))
}

/// Creates [`NETWORK`], unless it exists. `hosts` are the addresses of the cluster's hosts.
pub(super) async fn create_network(api: &Api, hosts: &[IpAddr]) -> Result<()> {
    if find_network(api).await?.is_some() {
        return Ok(());
    }
    ensure!(
        hosts.iter().any(IpAddr::is_ipv4),
        "virtual networks need hosts with IPv4 addresses"
    );
    let read = |path| anyhow::Ok(files::read(path)?.unwrap_or_default());
    let mut taken = parse_routes(&read("/proc/net/route")?);
    let resolver = read("/etc/resolv.conf")?;
    let nameservers = resolver
        .split_whitespace()
        .filter_map(|word| word.parse().ok());
    for address in nameservers.chain(hosts.iter().copied()) {
        if let IpAddr::V4(address) = address {
            taken.push(address.into());
        }
    }
    let mut reason = "this host has routes to all of Tepui's usual subnets".to_owned();
    for subnet in free_subnets(&taken) {
        let create = json!({"create": {"name": NETWORK, "subnet": subnet.to_string()}});
        match api.post(network::UPDATE_PATH, &create).await {
            // Another network has it.
            Err(Error::Refused { status, said }) if status == StatusCode::BAD_REQUEST => {
                reason = said;
            }
            response => return Ok(response.map(drop)?),
        }
    }
    bail!("{reason}; choose a subnet with `tepui network create {NETWORK} --subnet CIDR`")
}

/// Reads the destinations in `/proc/net/route`, without the routes that stand for "everything else".
fn parse_routes(table: &str) -> Vec<Ipv4Net> {
    // A VPN may split the default route into halves.
    const MIN_PREFIX: u8 = 8;
    let routes = table.lines().filter_map(|line| {
        let address = |column: usize| {
            let digits = line.split_whitespace().nth(column)?;
            Some(Ipv4Addr::from(
                u32::from_str_radix(digits, 16).ok()?.to_ne_bytes(),
            ))
        };
        Ipv4Net::with_netmask(address(1)?, address(7)?).ok()
    });
    routes
        .filter(|route| route.prefix_len() >= MIN_PREFIX)
        .collect()
}

fn free_subnets(taken: &[Ipv4Net]) -> Vec<Ipv4Net> {
    let is_free = |subnet: &Ipv4Net| {
        let overlaps = |other: &Ipv4Net| subnet.contains(other) || other.contains(subnet);
        !taken.iter().any(overlaps)
    };
    SUBNETS.into_iter().filter(is_free).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_service::auth::hosts::settings::FlagName;

    #[test]
    fn a_subnet_avoids_the_hosts_routes() {
        let first_free = |routes: &[([u8; 4], [u8; 4])]| {
            let mut table = "Iface Destination Gateway Flags RefCnt Use Metric Mask\n".to_owned();
            for (destination, mask) in routes {
                let [destination, mask] = [*destination, *mask].map(u32::from_ne_bytes);
                table += &format!("eth0 {destination:08X} 00000000 0001 0 0 0 {mask:08X}\n");
            }
            free_subnets(&parse_routes(&table))
                .first()
                .map(Ipv4Net::to_string)
        };
        let all_of_ten = ([10, 0, 0, 0], [255, 0, 0, 0]);
        assert_eq!(first_free(&[([0; 4], [0; 4])]).unwrap(), "10.52.0.0/16");
        let inside = ([10, 52, 7, 0], [255, 255, 255, 0]);
        assert_eq!(first_free(&[inside]).unwrap(), "10.53.0.0/16");
        assert_eq!(first_free(&[all_of_ten]).unwrap(), "172.16.0.0/17");
        assert_eq!(
            first_free(&[all_of_ten, ([172, 16, 0, 0], [255, 240, 0, 0])]),
            None
        );
    }

    #[test]
    fn the_masters_accept_every_default() {
        for setting in SETTINGS {
            let name: FlagName = setting.name().parse().unwrap();
            assert!(!name.belongs_to_host() && name.check_value(setting.value).is_ok());
        }
    }
}
