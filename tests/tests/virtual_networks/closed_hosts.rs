//! What machines outside the cluster cannot do with its hosts.

use super::*;
use std::{io::Write as _, net::Ipv4Addr, process::Stdio};
use tepui_network::{
    Table,
    firewall::Rules,
    host::{Host, Membership},
};

fn ping(address: &str) -> String {
    format!("busybox ping -c 1 -W 2 {address}")
}

#[test]
fn a_host_forwards_only_for_container_networks() -> Result<()> {
    with_cluster(|cluster| {
        // The first host has a private network behind it, to which the second has a route.
        let (router, private) = (cluster.hosts[0], "192.168.7.2");
        let attach = |link: &str, name: &str, subnet: &str| {
            format!(
                "ip link add {link} type veth peer name eth0 netns {name}; ip link set {link} up
                 ip -n {name} address add {subnet}.2/24 dev eth0; ip -n {name} link set eth0 up
                 ip -n {name} route add default via {subnet}.1"
            )
        };
        run_command("ip netns add private")?;
        run_command("ip netns add guest")?;
        on_host(cluster, 0, &attach("eth1", "private", "192.168.7"))?;
        on_host(
            cluster,
            0,
            "ip address add 192.168.7.1/24 dev eth1; iptables -w -P FORWARD ACCEPT",
        )?;
        on_host(
            cluster,
            1,
            &format!("ip route add default via {}", router.address()),
        )?;

        // An operator's router stays one.
        on_host(cluster, 0, "sysctl net.ipv4.ip_forward=1")?;
        serve(cluster, "first", "front", 0)?;
        on_host(cluster, 1, &ping(private))?;
        cluster.tepui("kill first", &[])?;
        eventually(|| on_host(cluster, 0, "! ip link | grep 'master tpnet'"))?;

        on_host(cluster, 0, "sysctl net.ipv4.ip_forward=0")?;
        let is_closed = format!("! {}", ping(private));
        for network in ["mesos-bridge", "front"] {
            serve(cluster, network, network, 0)?;
            in_task(cluster, network, &ping(private))?;
            on_host(cluster, 1, &is_closed)?;
        }
        cluster.agents[0].kill()?;
        on_host(cluster, 0, "iptables -w -F")?;
        on_host(cluster, 1, &ping(private))?;
        cluster.agents[0] = cluster.spawn_agent(0, &[])?;
        eventually(|| on_host(cluster, 1, &is_closed))?;

        // Another program's containers, such as those of a Docker that is installed later.
        for bridge in ["docker0", "other0"] {
            let create = format!(
                "ip link add {bridge} up type bridge; ip address add 192.168.8.1/24 dev {bridge}
                 {}; ip link set veth0 master {bridge}",
                attach("veth0", "guest", "192.168.8")
            );
            on_host(cluster, 0, &create)?;
            eventually(|| {
                run_command(&format!("nsenter --net=/run/netns/guest {}", ping(private)))
            })?;
            on_host(
                cluster,
                0,
                &format!("ip link delete veth0; ip link delete {bridge}"),
            )?;
        }

        clean_up_host(cluster, 0)?;
        assert_eq!(on_host(cluster, 0, "sysctl -n net.ipv4.ip_forward")?, "0");
        Ok(())
    })
}

/// Applies the rules of a host with these peers, in the current namespace.
fn apply_rules(own: Ipv4Addr, peers: impl Iterator<Item = Ipv4Addr>) -> Result<()> {
    let network = json!({"id": 1, "subnet": "10.64.0.0/12", "host_prefix": 24});
    let mut table: Table = serde_json::from_value(json!({"networks": {"wide": network}}))?;
    table.set_hosts(&peers.chain([own]).collect());
    let host = Host::parse(&format!("1: lo inet {own}/8"));
    let membership = Membership::new(&table, table.networks["wide"], &host, own);
    let rules = Rules::of_networks(&[membership.map_err(anyhow::Error::msg)?], &table, &host);
    let script = rules.script(&rules.installed(&saved_rules()?));
    let mut restore = Command::new("iptables-restore");
    let mut restore = restore.arg("--noflush").stdin(Stdio::piped()).spawn()?;
    restore
        .stdin
        .take()
        .context("no input")?
        .write_all(script.as_bytes())?;
    ensure!(restore.wait()?.success(), "iptables-restore failed");
    Ok(())
}

fn saved_rules() -> Result<String> {
    Ok(String::from_utf8(
        Command::new("iptables-save").output()?.stdout,
    )?)
}

#[test]
fn the_tunnel_port_accepts_only_the_hosts_even_of_the_largest_cluster() -> Result<()> {
    use std::net::UdpSocket;
    cni::run_isolated(|_| {
        let own = Ipv4Addr::LOCALHOST;
        let port = UdpSocket::bind((own, tepui_network::PORT))?;
        port.set_read_timeout(Some(DEFAULT_TIMEOUT))?;
        // The host's own packet follows, so a dropped one costs no wait.
        let is_accepted = |sender: Ipv4Addr| -> Result<bool> {
            for address in [sender, own] {
                UdpSocket::bind((address, 0))?.send_to(b"x", port.local_addr()?)?;
            }
            let first = port.recv_from(&mut [0])?.1.ip();
            if first == sender {
                port.recv(&mut [0])?;
            }
            Ok(first == sender)
        };
        // No two hosts are adjacent, so each needs a rule.
        let address = |number| Ipv4Addr::from_bits(Ipv4Addr::new(127, 1, 0, 2).to_bits() + number);
        apply_rules(own, (0..4095).map(|index| address(2 * index)))?;
        for index in [0, 62, 63, 64, 2000, 4094] {
            ensure!(is_accepted(address(2 * index))?, "host {index} is refused");
            ensure!(
                !is_accepted(address(2 * index + 1))?,
                "a stranger after {index} is accepted"
            );
        }
        apply_rules(own, [address(1)].into_iter())?;
        ensure!(is_accepted(address(1))? && !is_accepted(address(0))?);
        ensure!(
            !saved_rules()?.contains("TEPUI-PEERS-"),
            "a subchain remains"
        );
        Ok(())
    })
}
