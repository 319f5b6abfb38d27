//! Starts the programs under test on loopback, and asks them what they know.

use super::wait_for;
use crate::{
    cluster::{ServerProcess, binary_path, free_address, start_program, write_secret},
    cluster_workloads::external::{find_program, http_client},
};
use anyhow::Result;
use serde_json::{Value, json};
use std::{
    net::{Ipv4Addr, SocketAddr},
    path::Path,
};
use tepui_cli_connection::Context;

/// Returns the command line of `tepui COMMAND` for this cluster.
fn tepui_flags(command: &str, masters: &Context, flags: &[String]) -> Vec<String> {
    let master = format!("--master={}", masters.masters().join(","));
    [&[command.to_owned(), master], flags].concat()
}

/// `tepui dns`, without forwarding.
pub(crate) struct DnsServer {
    pub(crate) process: ServerProcess,
    pub(super) http_address: SocketAddr,
}

impl DnsServer {
    pub(crate) async fn start(dir: &Path, masters: &Context) -> Result<DnsServer> {
        let (address, http_address) = (free_address()?, free_address()?);
        let mut flags = vec![
            format!("--listen={}", address.ip()),
            format!("--port={}", address.port()),
            format!("--http_port={}", http_address.port()),
            "--resolvers=none".to_owned(),
            format!("--work_dir={}", dir.join("dns").display()),
        ];
        if let Some(credentials) = &masters.credentials {
            let secret_file = write_secret(dir, credentials)?;
            flags.push(format!("--principal={}", credentials.principal));
            flags.push(format!("--secret_file={}", secret_file.display()));
        }
        let flags = tepui_flags("dns", masters, &flags);
        let process = start_program(&binary_path("tepui")?, dir, address, &flags).await?;
        Ok(DnsServer {
            process,
            http_address,
        })
    }
}

/// Starts dnsmasq with no other names than those in the file `hosts`, and without forwarding.
pub(super) async fn start_dnsmasq(dir: &Path, hosts: &Path) -> Result<ServerProcess> {
    let address = free_address()?;
    let fixed = "--no-daemon --conf-file=/dev/null --no-resolv --no-hosts --bind-interfaces";
    let mut flags: Vec<String> = fixed.split(' ').map(str::to_owned).collect();
    flags.extend([
        format!("--listen-address={}", address.ip()),
        format!("--port={}", address.port()),
        format!("--addn-hosts={}", hosts.display()),
    ]);
    start_program(&find_program("dnsmasq")?, dir, address, &flags).await
}

/// `tepui lb` with its HAProxy.
pub(super) struct Balancer {
    pub(super) process: ServerProcess,
    pub(super) client: BalancerClient,
}

/// Sends requests to the balancer's virtual hosts.
#[derive(Clone)]
pub(super) struct BalancerClient {
    http: reqwest::Client,
    address: SocketAddr,
}

impl Balancer {
    /// Starts the balancer and waits until it routes by the current table.
    pub(super) async fn start(dir: &Path, masters: &Context) -> Result<Balancer> {
        // Service ports are the same in every cluster, so the balancer gets an address of its own.
        let ip = Ipv4Addr::new(127, 200, rand::random(), rand::random_range(1..255));
        let address = SocketAddr::from((ip, free_address()?.port()));
        let stats = SocketAddr::from((ip, free_address()?.port()));
        let flags = [
            format!("--work_dir={}", dir.join("lb").display()),
            format!("--haproxy={}", find_program("haproxy")?.display()),
            format!("--bind={ip}"),
            format!("--http_port={}", address.port()),
            format!("--stats_port={}", stats.port()),
            "--https_port=0".to_owned(),
            "--appid_port=0".to_owned(),
            "--name=bench".to_owned(),
        ];
        let flags = tepui_flags("lb", masters, &flags);
        let process = start_program(&binary_path("tepui")?, dir, stats, &flags).await?;
        let http = http_client()?;
        wait_for("the balancer's health check", async || {
            let request = http.get(format!("http://{stats}/_haproxy_health_check"));
            Ok(request.send().await?.status().is_success())
        })
        .await?;
        let client = BalancerClient { http, address };
        Ok(Balancer { process, client })
    }
}

impl BalancerClient {
    /// Returns the labels that route the virtual host `name` to an app.
    pub(super) fn labels(name: &str) -> Value {
        json!({"HAPROXY_GROUP": "external", "HAPROXY_0_VHOST": format!("{name}.test")})
    }

    /// Returns the body of a successful response from the virtual host `name`.
    pub(super) async fn request(&self, method: reqwest::Method, name: &str) -> Result<String> {
        let request = self
            .http
            .request(method, format!("http://{}/", self.address));
        let response = request
            .header("host", format!("{name}.test"))
            .send()
            .await?;
        Ok(response.error_for_status()?.text().await?)
    }
}

/// A Consul server that keeps its data in memory.
pub(super) struct Consul {
    pub(super) process: ServerProcess,
    http: reqwest::Client,
}

impl Consul {
    /// Starts Consul and waits until it has a leader.
    pub(super) async fn start(dir: &Path) -> Result<Consul> {
        let address = free_address()?;
        let config = json!({
            "bind_addr": "127.0.0.1", "client_addr": "127.0.0.1", "node_name": "bench",
            "disable_update_check": true, "log_level": "warn", "connect": {"enabled": false},
            "ports": {"http": address.port(), "server": free_address()?.port(),
                "serf_lan": free_address()?.port(), "serf_wan": -1, "dns": -1, "grpc": -1},
        });
        let file = dir.join("consul.json");
        std::fs::write(&file, config.to_string())?;
        let config = format!("-config-file={}", file.display());
        let flags = ["agent".to_owned(), "-dev".to_owned(), config];
        let process = start_program(&find_program("consul")?, dir, address, &flags).await?;
        let consul = Consul {
            process,
            http: http_client()?,
        };
        let has_leader = async || Ok(!consul.passing("consul").await?.is_empty());
        wait_for("Consul to elect a leader", has_leader).await?;
        Ok(consul)
    }

    /// Starts `tepui consul` for this Consul.
    pub(super) async fn start_bridge(
        &self,
        dir: &Path,
        masters: &Context,
    ) -> Result<ServerProcess> {
        let address = self.process.address;
        let flags = [
            format!("--consul=http://{address}"),
            format!("--work_dir={}", dir.join("bridge").display()),
        ];
        let flags = tepui_flags("consul", masters, &flags);
        // The bridge has no port of its own to wait for.
        start_program(&binary_path("tepui")?, dir, address, &flags).await
    }

    /// Returns the addresses of a service's healthy instances.
    pub(super) async fn passing(&self, name: &str) -> Result<Vec<String>> {
        let url = format!(
            "http://{}/v1/health/service/{name}?passing",
            self.process.address
        );
        let response = self.http.get(url).send().await?.error_for_status()?;
        let entries: Vec<Value> = response.json().await?;
        let address = |it: &Value| {
            format!(
                "{}:{}",
                it["Address"].as_str().unwrap_or_default(),
                it["Port"]
            )
        };
        Ok(entries.iter().map(|it| address(&it["Service"])).collect())
    }
}
