//! `--cluster_dns`, with a DNS server on each of two hosts, and tasks on a third.

use super::*;
use std::fs;
use tepui_test_support::namespaces::NetworkNamespace;

const HOST_SETTINGS: &str = "search test\noptions ndots:1 rotate timeout:30\n";

pub(super) fn start_dns(
    cluster: &NamespaceCluster,
    host: NetworkNamespace,
    flags: &str,
) -> Result<ProcessTree> {
    let words = format!("dns --listen {} --resolvers none {flags}", host.address());
    let log = cluster.dir.path().join(format!("dns-{}.log", host.name()));
    ProcessTree::spawn(&mut host.command(&cluster.command(&words)?), log)
}

#[test]
fn tasks_on_every_network_resolve_all_names_and_do_not_wait_for_a_dead_server() -> Result<()> {
    with_cluster(|cluster| {
        let [first, second, outside] = [20, 21, 22].map(NetworkNamespace::new);
        let (servers, outside) = ([first?, second?], outside?);
        let _running = [
            start_dns(cluster, servers[0], "--allow_clients cluster")?,
            start_dns(cluster, servers[1], "--allow_clients cluster")?,
            start_dns(cluster, outside, "--domain test")?,
        ];
        let resolv_conf = cluster.dir.path().join("resolv.conf");
        fs::write(
            &resolv_conf,
            format!("nameserver {}\n{HOST_SETTINGS}", outside.address()),
        )?;
        run_command(&format!(
            "mount --bind {} /etc/resolv.conf",
            resolv_conf.display()
        ))?;
        // As under ufw.
        let close = "iptables -w -P INPUT DROP; iptables -w -A INPUT -i lo -j ACCEPT
                     iptables -w -A INPUT -i eth0 -j ACCEPT
                     iptables -w -A INPUT -m conntrack --ctstate ESTABLISHED -j ACCEPT";
        on_host(cluster, 0, close)?;
        let list = format!(
            "--cluster_dns_servers={},{}",
            servers[0].address(),
            servers[1].address()
        );
        let flags = ["--cluster_dns=true", &list];
        cluster.agents[0].kill()?;
        cluster.agents[0] = cluster.spawn_agent(0, &flags)?;

        serve(cluster, "virtual", "front", 0)?;
        serve(cluster, "bridged", "mesos-bridge", 0)?;
        cluster.tepui("run -d --name plain --attribute host=0 -- sleep 600", &[])?;
        let tasks = ["virtual", "bridged", "plain"];
        // The resolver would wait longer than this for a server that is silent.
        let resolves = |cluster: &NamespaceCluster, task, name| {
            let lookup = format!("timeout 4 getent ahosts {name} | grep {HUB}");
            in_task(cluster, task, &lookup).map(drop)
        };
        for task in tasks {
            assert_eq!(
                in_task(cluster, task, "cat /etc/resolv.conf")?,
                "nameserver 169.254.53.1\nnameserver 10.77.0.20\nnameserver 10.77.0.21\n\
                 search test\noptions ndots:1 timeout:30"
            );
            eventually(|| resolves(cluster, task, "leader.mesos"))?;
            // Only the host's resolver knows `leader.test`.
            eventually(|| resolves(cluster, task, "leader"))?;
        }
        let unchanged = cluster.tepui("run --attribute host=1 -- cat /etc/resolv.conf", &[])?;
        assert_eq!(unchanged, fs::read_to_string(&resolv_conf)?.trim());

        for server in servers {
            let ask = format!("dig +short @{} leader.mesos | grep {HUB}", server.address());
            eventually(|| on_host(cluster, 0, &ask))?;
        }
        for dead in servers {
            dead.isolate()?;
            for task in tasks {
                resolves(cluster, task, "leader.mesos")?;
                resolves(cluster, task, "leader")?;
            }
            dead.heal()?;
        }

        // Without their agent, tasks ask the servers themselves. They then return to the relay.
        cluster.agents[0].kill()?;
        let from_network = format!(
            "set -- {}/networks/*; nsenter --net=$1/ns unshare --mount sh -c \
             \"mount --bind $1/resolv.conf /etc/resolv.conf; timeout 4 getent ahosts leader.mesos\"",
            cluster.work_dir(0).display()
        );
        on_host(cluster, 0, &from_network)?;
        cluster.agents[0] = cluster.spawn_agent(0, &flags)?;
        for task in tasks {
            eventually(|| resolves(cluster, task, "leader"))?;
        }

        clean_up_host(cluster, 0)
    })
}

#[test]
fn members_keep_their_host_names_and_resolve_each_other_by_them() -> Result<()> {
    with_cluster(|cluster| {
        let server = NetworkNamespace::new(20)?;
        let _dns = start_dns(cluster, server, "")?;
        let list = format!("--cluster_dns_servers={}", server.address());
        for host in 0..2 {
            cluster.agents[host].kill()?;
            cluster.agents[host] = cluster.spawn_agent(host, &["--cluster_dns=true", &list])?;
        }
        let marathon = MarathonProcess::spawn(cluster.dir.path(), &MASTER.to_string(), 8080, &[])?;
        marathon.wait_for_leader()?;
        let members = json!({
            "id": "/shop/etcd", "stateful": true, "instances": 2, "cpus": 0.1, "mem": 32,
            "cmd": "exec sleep 600",
            "networks": [{"mode": "container", "name": "front"}],
            "constraints": [["hostname", "UNIQUE"]],
        });
        let file = cluster.dir.path().join("etcd.json");
        fs::write(&file, members.to_string())?;
        eventually(|| cluster.tepui(&format!("apply --wait -f {}", file.display()), &[]))?;
        let member =
            |index, script| in_task(cluster, &format!("/shop/etcd --index {index}"), script);
        let check_names = || -> Result<()> {
            assert_eq!(member(0, "hostname")?, "etcd-0");
            assert_eq!(member(1, "hostname")?, "etcd-1");
            let lookup = format!(
                "getent ahosts etcd-1 | grep -w {}",
                member(1, "hostname -i")?
            );
            eventually(|| in_task(cluster, "/shop/etcd --index 0", &lookup)).map(drop)
        };
        check_names()?;
        cluster.tepui("service restart /shop/etcd --wait", &[])?;
        check_names()
    })
}
