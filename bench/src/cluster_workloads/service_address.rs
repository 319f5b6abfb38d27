//! `service-address`: new connections to a service's address among many, beside those to its task's own.

use crate::harness::{measurement::Measurement, parameters::number, workload::Workload};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use std::{
    fs,
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    path::PathBuf,
    process::Command,
    time::{Duration, Instant},
};
use tepui_test_support::{
    binaries::binary_path,
    namespace_cluster::{MASTER, NamespaceCluster},
    namespaces::{enter, run_isolated},
    process::Process,
};
use tepui_workload::service_address;

const DIRECT: &str = "100 connections, task's address";
const CONNECTIONS: usize = 100;
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const TASK_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 64, 1, 2);

pub(super) static WORKLOAD: Workload = Workload {
    name: "service-address",
    description: "connects to a service's address and to its task's in turn, and times a change of the \
         addresses; needs root, the CNI plugins, nftables and conntrack",
    parameters: &[number(
        "services",
        2000,
        0,
        20_000,
        "other services with an address",
    )],
    size: None,
    sizes: &[],
    repeats: 20,
    goals: &[],
    estimate_memory: |_| 500 << 20,
    run,
};

fn run(measure: &mut Measurement) -> Result<()> {
    let (services, repeats) = (measure.number("services"), measure.repeats);
    let samples = run_isolated(|| {
        let cluster = NamespaceCluster::start(2)?;
        cluster.tepui("network create bench --subnet 10.64.0.0/16", &[])?;
        let mut scheduler = Command::new(binary_path("tepui")?);
        scheduler.args(["server", "marathon", &format!("--master={MASTER}")]);
        let _scheduler = Process::spawn(&mut scheduler, cluster.dir.path().join("marathon.log"))?;
        let idle = (0..services).map(|number| service(&format!("/idle/{number}"), None));
        let all: Value = idle
            .chain([service("/client", Some(0)), service("/server", Some(1))])
            .collect();
        repeat_until_done(|| apply(&cluster, &all, "--wait"))?;
        let [client, server] = [task_namespace(&cluster, 0)?, task_namespace(&cluster, 1)?];
        let listener = enter(&server, || Ok(TcpListener::bind((TASK_ADDRESS, 0))?))?;
        let address = service_address::of("marathon", "/server");
        repeat_until_done(|| enter(&client, || connect(&listener, address)))?;

        let mut samples = Vec::new();
        for round in 0..repeats {
            for (name, address) in [
                ("100 connections, service's address", address),
                (DIRECT, TASK_ADDRESS),
            ] {
                samples.push((name, enter(&client, || connect(&listener, address))?));
            }
            samples.push((
                "a new address on all hosts",
                add_service(&cluster, &format!("/new/{round}"))?,
            ));
        }
        Ok(samples)
    })?;
    for (name, time) in samples {
        measure.record_duration(name, time);
    }
    measure.mark_as_baseline(DIRECT);
    Ok(())
}

/// Returns a service with one instance on this host, or with none.
fn service(id: &str, host: Option<usize>) -> Value {
    json!({
        "id": id, "cmd": "exec sleep 3600", "cpus": 0.1, "mem": 32, "instances": u8::from(host.is_some()),
        "constraints": [["host", "IS", host.unwrap_or_default().to_string()]],
        "networks": [{"mode": "container", "name": "bench"}],
        "container": {"type": "MESOS", "portMappings": []},
    })
}

fn apply(cluster: &NamespaceCluster, definitions: &Value, flags: &str) -> Result<()> {
    let file = cluster.dir.path().join("services.json");
    fs::write(&file, definitions.to_string())?;
    cluster
        .tepui(&format!("service apply {flags} -f {}", file.display()), &[])
        .map(drop)
}

fn repeat_until_done<T>(attempt: impl Fn() -> Result<T>) -> Result<T> {
    let started = Instant::now();
    loop {
        match attempt() {
            Err(_) if started.elapsed() < TIMEOUT => std::thread::sleep(POLL_INTERVAL),
            outcome => return outcome,
        }
    }
}

fn task_namespace(cluster: &NamespaceCluster, host: usize) -> Result<PathBuf> {
    let mut networks = fs::read_dir(cluster.work_dir(host).join("networks"))?;
    Ok(networks
        .next()
        .context("the task has no network")??
        .path()
        .join("ns"))
}

fn connect(listener: &TcpListener, address: Ipv4Addr) -> Result<Duration> {
    let target = SocketAddr::from((address, listener.local_addr()?.port()));
    let started = Instant::now();
    for _ in 0..CONNECTIONS {
        let _stream = TcpStream::connect_timeout(&target, TIMEOUT / 10)?;
        listener.accept()?;
    }
    Ok(started.elapsed())
}

/// Returns the time from the start of the command until every host's kernel has the service's address.
fn add_service(cluster: &NamespaceCluster, id: &str) -> Result<Duration> {
    let (address, started) = (service_address::of("marathon", id), Instant::now());
    apply(cluster, &service(id, None), "")?;
    let mut query = Command::new("nft");
    query.arg(format!("get element ip tepui addresses {{ {address} }}"));
    for host in &cluster.hosts {
        repeat_until_done(|| {
            ensure!(
                host.command(&query).output()?.status.success(),
                "a host lacks {address}"
            );
            Ok(())
        })?;
    }
    Ok(started.elapsed())
}
