//! The part `dns`: queries a second of `tepui dns` and of dnsmasq with the same A records.

use super::{
    programs::{DnsServer, start_dnsmasq},
    services::ServiceCluster,
    wait_for,
};
use crate::{
    cluster_workloads::external::{find_program, http_client},
    cpu::CpuStopwatch,
    harness::{measurement::Measurement, result::MetricUnit},
};
use anyhow::{Context as _, Result, ensure};
use hickory_proto::{
    op::{Message, Query},
    rr::{Name, RecordType},
};
use rand::seq::SliceRandom as _;
use serde_json::Value;
use std::{
    collections::BTreeMap,
    io::ErrorKind,
    net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket},
    time::{Duration, Instant},
};

const ROUND: Duration = Duration::from_millis(500);
/// The most queries in flight. They fit in a socket's default buffer, and so do their answers.
const WINDOW: usize = 32;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

fn encode_query(name: &str) -> Result<Vec<u8>> {
    let mut message = Message::query();
    message.add_query(Query::query(Name::from_ascii(name)?, RecordType::A));
    Ok(message.to_vec()?)
}

fn app_name(app: &str) -> String {
    format!("{app}.marathon.mesos.")
}

/// Returns the addresses of an app.
pub(crate) async fn resolve(server: SocketAddr, app: &str) -> Result<Vec<IpAddr>> {
    let socket = tokio::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    socket
        .send_to(&encode_query(&app_name(app))?, server)
        .await?;
    let mut buffer = [0; 512];
    let length = tokio::time::timeout(ANSWER_TIMEOUT, socket.recv(&mut buffer)).await??;
    let answers = Message::from_vec(&buffer[..length])?.answers;
    Ok(answers.iter().filter_map(|it| it.data.ip_addr()).collect())
}

pub(super) async fn run(measure: &mut Measurement) -> Result<()> {
    find_program("dnsmasq")?;
    let temp_dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir()?;
    let dir = temp_dir.path();
    let endpoints = measure.number("endpoints");
    let mut services = ServiceCluster::start(measure, dir, endpoints).await?;
    services.fill(endpoints).await?;
    let instances = services.instances as usize;
    let wait_for_names = async |server| {
        let has_names = async || Ok(resolve(server, &services.names[0]).await?.len() == instances);
        wait_for("a DNS server to load its names", has_names).await
    };
    let tepui = DnsServer::start(dir, &services.cluster.context).await?;
    wait_for_names(tepui.process.address).await?;

    let request = http_client()?.get(format!("http://{}/v1/axfr", tepui.http_address));
    let response = request.timeout(super::WAIT_TIMEOUT).send().await?;
    let mut zone: Value = response.error_for_status()?.json().await?;
    let records: BTreeMap<String, Vec<IpAddr>> =
        serde_json::from_value(zone["Records"]["As"].take()).context("cannot read /v1/axfr")?;
    let lines = records.iter().flat_map(|(name, addresses)| {
        addresses
            .iter()
            .map(|it| format!("{it} {}\n", name.trim_end_matches('.')))
    });
    let hosts = dir.join("hosts");
    std::fs::write(&hosts, lines.collect::<String>())?;
    let dnsmasq = start_dnsmasq(dir, &hosts).await?;
    wait_for_names(dnsmasq.address).await?;

    let service_names = services.names.iter().map(|it| app_name(it)).collect();
    let single = records
        .into_iter()
        .filter(|it| it.1.len() == 1 && it.0.starts_with("service-"));
    let task_names: Vec<String> = single.map(|it| it.0).collect();
    ensure!(!task_names.is_empty(), "/v1/axfr lists no task");
    for (kind, names, answers) in [
        ("service", service_names, instances),
        ("task", task_names, 1),
    ] {
        let mut queries = names
            .iter()
            .map(|it| encode_query(it))
            .collect::<Result<Vec<_>>>()?;
        queries.shuffle(&mut rand::rng());
        let mut servers = [("tepui dns", &tepui.process), ("dnsmasq", &dnsmasq)];
        measure.begin_phase("querying DNS", measure.number("dns_rounds"));
        for _ in 0..measure.number("dns_rounds") {
            for (name, server) in servers {
                let (cpu, start) = (CpuStopwatch::start(server.id())?, Instant::now());
                let load = || send_queries(server.address, &queries, answers as u16);
                let count = tokio::task::block_in_place(load).context(name)?;
                let rate = f64::from(count) / start.elapsed().as_secs_f64();
                measure.record_sample(
                    &format!("{kind} names, {name}"),
                    MetricUnit::PerSecond,
                    rate,
                );
                measure.record_duration(
                    &format!("CPU a query, {kind} names, {name}"),
                    cpu.elapsed()? / count,
                );
            }
            servers.reverse();
            ensure!(measure.finish_step(), "interrupted");
        }
        measure.mark_as_baseline(&format!("{kind} names, dnsmasq"));
        measure.mark_as_baseline(&format!("CPU a query, {kind} names, dnsmasq"));
    }
    Ok(())
}

/// Keeps [`WINDOW`] queries in flight for one round, and returns how many were answered. Every
/// response must hold `answers` records.
fn send_queries(server: SocketAddr, queries: &[Vec<u8>], answers: u16) -> Result<u32> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    socket.connect(server)?;
    socket.set_read_timeout(Some(ANSWER_TIMEOUT))?;
    let mut queries = queries.iter().cycle();
    let (start, mut buffer) = (Instant::now(), [0; 512]);
    let (mut in_flight, mut count) = (0, 0);
    loop {
        if count == 0 || start.elapsed() < ROUND {
            for query in queries.by_ref().take(WINDOW - in_flight) {
                socket.send(query)?;
                in_flight += 1;
            }
        } else if in_flight == 0 {
            return Ok(count);
        }
        let length = match socket.recv(&mut buffer) {
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            result => result.with_context(|| format!("{in_flight} queries got no response"))?,
        };
        // Only the header's response code and answer count are read, to keep the client cheap.
        ensure!(
            length > 12 && buffer[3] & 0xf == 0 && buffer[6..8] == answers.to_be_bytes(),
            "expected {answers} records, got {:?}",
            Message::from_vec(&buffer[..length])
        );
        in_flight -= 1;
        count += 1;
    }
}
