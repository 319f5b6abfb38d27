//! `network`: one TCP stream between tasks on a virtual network, beside a VXLAN that is made by hand.

use crate::harness::{measurement::Measurement, parameters::number, workload::Workload};
use anyhow::{Context as _, Result, ensure};
use std::{
    io::{Read, Write},
    net::{Ipv4Addr, TcpListener, TcpStream},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};
use tepui_test_support::{
    namespace_cluster::NamespaceCluster,
    namespaces::{NetworkNamespace, enter, run_command, run_isolated},
};

const BY_HAND: &str = "transfer, VXLAN by hand";
const TIMEOUT: Duration = Duration::from_secs(30);
const CHUNK_BYTES: usize = 1 << 20;

pub(super) static WORKLOAD: Workload = Workload {
    name: "network",
    description: "sends data between tasks on a virtual network, in turn with a VXLAN that is made \
         by hand; needs root and the CNI plugins",
    parameters: &[number("megabytes", 1000, 1, 100_000, "size of a transfer")],
    size: None,
    sizes: &[],
    repeats: 20,
    goals: &[],
    estimate_memory: |_| 300 << 20,
    run,
};

fn run(measure: &mut Measurement) -> Result<()> {
    let (megabytes, repeats) = (measure.number("megabytes"), measure.repeats);
    let samples = run_isolated(|| {
        let cluster = NamespaceCluster::start(2)?;
        cluster.tepui("network create bench --subnet 10.64.0.0/16", &[])?;
        let paths = [
            (
                "transfer, virtual network",
                [start_task(&cluster, 0)?, start_task(&cluster, 1)?],
                [10, 64, 1, 2],
            ),
            (
                BY_HAND,
                [make_by_hand(101, 102)?, make_by_hand(102, 101)?],
                [10, 65, 0, 102],
            ),
        ];
        let rounds = (0..repeats).flat_map(|_| &paths);
        rounds
            .map(|(name, [from, to], address)| {
                Ok((*name, transfer(from, to, (*address).into(), megabytes)?))
            })
            .collect::<Result<Vec<_>>>()
    })?;
    for (name, time) in samples {
        measure.record_duration(name, time);
    }
    measure.mark_as_baseline(BY_HAND);
    Ok(())
}

/// Returns the network namespace of a new task.
fn start_task(cluster: &NamespaceCluster, host: usize) -> Result<PathBuf> {
    cluster.tepui(
        &format!("run -d --network bench --attribute host={host} -- sleep 3600"),
        &[],
    )?;
    let mut networks = std::fs::read_dir(cluster.work_dir(host).join("networks"))?;
    Ok(networks
        .next()
        .context("the task has no network")??
        .path()
        .join("ns"))
}

/// Returns a namespace that a new host bridges to a VXLAN, without routing or a firewall.
fn make_by_hand(own: u8, peer: u8) -> Result<PathBuf> {
    let (host, guest) = (NetworkNamespace::new(own)?.name(), format!("guest{own}"));
    for arguments in [
        format!("netns add {guest}"),
        format!("-n {host} link add br0 up type bridge"),
        format!(
            "-n {host} link add vx0 mtu 1450 master br0 up type vxlan id 1 dstport 4789 remote 10.77.0.{peer}"
        ),
        format!(
            "-n {host} link add guest mtu 1450 master br0 up type veth peer name eth0 netns {guest}"
        ),
        format!("-n {guest} address add 10.65.0.{own}/24 dev eth0"),
        format!("-n {guest} link set eth0 mtu 1450 up"),
    ] {
        run_command(&format!("ip {arguments}"))?;
    }
    Ok(Path::new("/run/netns").join(guest))
}

fn transfer(from: &Path, to: &Path, address: Ipv4Addr, megabytes: u64) -> Result<Duration> {
    let listener = enter(to, || Ok(TcpListener::bind((address, 0))?))?;
    let mut sender = enter(from, || {
        Ok(TcpStream::connect_timeout(
            &listener.local_addr()?,
            TIMEOUT,
        )?)
    })?;
    let (mut receiver, _) = listener.accept()?;
    receiver.set_read_timeout(Some(TIMEOUT))?;
    let (sent, mut received) = (vec![1; CHUNK_BYTES], vec![0; CHUNK_BYTES]);
    let started = Instant::now();
    let sending =
        std::thread::spawn(move || (0..megabytes).try_for_each(|_| sender.write_all(&sent)));
    (0..megabytes).try_for_each(|_| receiver.read_exact(&mut received))?;
    ensure!(
        matches!(sending.join(), Ok(Ok(()))),
        "the sender has failed"
    );
    Ok(started.elapsed())
}
