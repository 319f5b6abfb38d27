//! The addresses of services, on networks that the masters create for them.

use super::{names::start_dns, *};
use serde_json::Value;
use std::fs;
use tepui_test_support::namespaces::NetworkNamespace;

/// Answers over TCP and UDP, on ports that its service does not declare. The answer has a random part,
/// because its address may be an earlier instance's, or a prefix of one.
const ECHO: &str = "import os, socket, socketserver, threading
own = f'{socket.gethostbyname(socket.gethostname())} {os.urandom(8).hex()}'.encode()
class Stream(socketserver.StreamRequestHandler):
    def handle(self): self.wfile.write(own)
class Datagram(socketserver.DatagramRequestHandler):
    def handle(self): self.wfile.write(own)
threading.Thread(target=socketserver.UDPServer(('', 7), Datagram).serve_forever).start()
socketserver.TCPServer(('', 7), Stream).serve_forever()";

/// Asks `backend` over new TCP connections and one UDP flow, and notes each answer or failure.
const CLIENT: &str = "import socket, time
address = (socket.gethostbyname('backend'), 7)
flow = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
flow.settimeout(1)
while True:
    try:
        flow.sendto(b'?', address)
        open('udp', 'a').write(flow.recv(99).decode() + '\\n')
    except OSError: pass
    try:
        with socket.create_connection(address, 30) as stream: answer = stream.recv(99).decode() or 'failed: empty'
    except OSError as error: answer = f'failed: {error}'
    open('tcp', 'a').write(answer + '\\n')
    time.sleep(0.02)";

fn service(id: &str, network: &str, program: &str) -> Value {
    json!({
        "id": id, "cpus": 0.1, "mem": 64, "args": ["/usr/bin/python3", "-c", program],
        "networks": [{"mode": "container", "name": network, "labels": {"tepui.automatic": "true"}}],
        "container": {"type": "MESOS", "portMappings": []},
    })
}

fn apply(cluster: &NamespaceCluster, definition: &Value) -> Result<()> {
    let file = cluster.dir.path().join("service.json");
    fs::write(&file, definition.to_string())?;
    eventually(|| cluster.tepui(&format!("apply --wait -f {}", file.display()), &[])).map(drop)
}

fn connect(address: &str) -> String {
    format!("timeout 3 busybox nc {address} 7 | grep .")
}

#[test]
fn an_address_leads_to_the_ready_instances_through_a_restart_and_without_the_servers() -> Result<()>
{
    require_program("nft", "nftables")?;
    require_program("conntrack", "conntrack")?;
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
        let mut backend = service("/shop/backend", "shop", ECHO);
        backend["instances"] = 2.into();
        backend["labels"] = json!({"TEPUI_DNS_ALIASES": "old_name"});
        backend["healthChecks"] =
            json!([{"protocol": "MESOS_TCP", "port": 7, "delaySeconds": 0, "intervalSeconds": 1}]);
        apply(cluster, &backend)?;
        apply(cluster, &service("/shop/client", "shop", CLIENT))?;
        // A port that is mapped to the host changes nothing about the service's address.
        let mut other = service("/lab/other", "lab", ECHO);
        other["container"]["portMappings"] = json!([{"containerPort": 7, "hostPort": 0}]);
        apply(cluster, &other)?;
        let network = cluster.json("network show shop")?;
        assert_eq!(network["automatic"], true);
        // Its /16 depends on this machine's name servers.
        let subnet = network["subnet"].as_str().context("no subnet")?;
        ensure!(subnet.ends_with(".224.0/19"), "{subnet}");

        let shown = cluster.json("service show /shop/backend")?;
        let address = shown["address"].as_str().context("no address")?;
        let last = |file: &str| {
            in_task(
                cluster,
                "/shop/client",
                &format!("tail -n 30 {file} | sort -u"),
            )
        };
        let two_instances = || {
            eventually(|| {
                last("tcp").and_then(|seen| {
                    (seen.lines().count() == 2)
                        .then_some(seen)
                        .context("not two")
                })
            })
        };
        let first = two_instances()?;
        in_task(cluster, "/shop/client", &connect("old_name"))?;
        // From its only instance, and from no other network.
        eventually(|| in_task(cluster, "/lab/other", &connect("other")))?;
        ensure!(in_task(cluster, "/lab/other", &connect(address)).is_err());

        cluster.tepui("service restart /shop/backend --wait", &[])?;
        for file in ["tcp", "udp"] {
            let is_new = |seen: String| seen.lines().all(|instance| !first.contains(instance));
            eventually(|| {
                is_new(last(file)?)
                    .then_some(())
                    .with_context(|| format!("an old instance answers over {file}"))
            })?;
        }
        assert_eq!(
            in_task(cluster, "/shop/client", "grep failed tcp || true")?,
            ""
        );

        on_host(cluster, 0, "nft delete table ip tepui")?;
        eventually(|| {
            on_host(
                cluster,
                0,
                &format!("nft list table ip tepui | grep {address}"),
            )
        })?;
        eventually(|| in_task(cluster, "/shop/client", &connect("backend")))?;
        let log = in_task(cluster, "/shop/client", "echo $MESOS_SANDBOX/tcp")?;
        let answers = || {
            anyhow::Ok(
                fs::read_to_string(&log)?
                    .lines()
                    .filter(|line| line.starts_with("10."))
                    .count(),
            )
        };
        cluster.master.kill()?;
        cluster
            .agents
            .iter_mut()
            .try_for_each(|agent| agent.kill())?;
        let before = answers()?;
        eventually(|| {
            (answers()? > before + 20)
                .then_some(())
                .context("no answers")
        })
    })
}
