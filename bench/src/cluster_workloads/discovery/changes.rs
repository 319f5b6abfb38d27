//! The parts `latency` and `scale`: what one change costs with a small table and with a large one.
//!
//! A change adds a second instance to one service, or removes it. Latency starts when the agent
//! sends the status that makes the task ready, so it includes the commit to the replicated log.

use super::{
    super::cluster::ROUND_TRIP_METRIC,
    dns,
    programs::{Balancer, Consul, DnsServer},
    services::{ServiceCluster, current_table},
    wait_for, wait_until,
};
use crate::{
    baseline,
    cluster::ServerProcess,
    cluster_workloads::external::find_program,
    cpu::{self, CpuStopwatch},
    harness::{measurement::Measurement, result::MetricUnit},
};
use anyhow::{Context as _, Result, ensure};
use reqwest::Method;
use serde_json::json;
use std::{
    net::SocketAddr,
    path::Path,
    time::{Duration, Instant},
};
use tepui_cli_connection::Context;
use tepui_endpoints::EndpointState;

/// The service that changes.
const PROBE: &str = "probe";
const LARGE: &str = ", large";
const SYNCED_APPEND: &str = "synced append";
/// The pause between two queries for a new task, and so the resolution of the latencies.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The pause after a change whose CPU time is measured, in which all processes apply it.
const CHANGE_INTERVAL: Duration = Duration::from_millis(50);

/// Where a task becomes visible.
#[derive(Clone, Copy)]
enum View {
    /// The master's stream, which all others follow.
    Watch,
    Dns,
    Haproxy,
    Consul,
}

impl View {
    const ALL: [View; 4] = [View::Watch, View::Dns, View::Haproxy, View::Consul];

    fn name(self) -> &'static str {
        match self {
            View::Watch => "the master's watch",
            View::Dns => "DNS",
            View::Haproxy => "HAProxy",
            View::Consul => "Consul",
        }
    }
}

/// The three processes that follow the table.
struct Followers {
    dns: DnsServer,
    balancer: Balancer,
    bridge: ServerProcess,
}

impl Followers {
    async fn start(dir: &Path, masters: &Context, consul: &Consul) -> Result<Followers> {
        Ok(Followers {
            dns: DnsServer::start(dir, masters).await?,
            bridge: consul.start_bridge(dir, masters).await?,
            balancer: Balancer::start(dir, masters).await?,
        })
    }

    fn pids(&self) -> [(&'static str, u32); 3] {
        [
            ("tepui dns", self.dns.process.id()),
            ("tepui lb", self.balancer.process.id()),
            ("tepui consul", self.bridge.id()),
        ]
    }
}

struct Setup<'a> {
    services: &'a ServiceCluster,
    consul: &'a Consul,
    followers: &'a Followers,
}

pub(super) async fn run(measure: &mut Measurement, with_large_table: bool) -> Result<()> {
    find_program("consul")?;
    find_program("haproxy")?;
    let temp_dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir()?;
    let dir = temp_dir.path();
    measure.record_duration(ROUND_TRIP_METRIC, baseline::round_trip(2000)?);
    measure.mark_as_baseline(ROUND_TRIP_METRIC);
    measure.record_duration(SYNCED_APPEND, baseline::synced_append(dir, 1000, 50)?);
    measure.mark_as_baseline(SYNCED_APPEND);

    let mut sizes = vec![("", measure.number("small"))];
    if with_large_table {
        let large = measure.number("endpoints");
        ensure!(large >= sizes[0].1, "endpoints must not be less than small");
        sizes.push((LARGE, large));
    }
    let mut services = ServiceCluster::start(measure, dir, sizes[sizes.len() - 1].1).await?;
    let masters = services.cluster.context.clone();
    let consul = Consul::start(dir).await?;
    let followers = Followers::start(dir, &masters, &consul).await?;
    services.create(PROBE, 1).await?;
    for (suffix, endpoints) in sizes {
        services.fill(endpoints).await?;
        let setup = Setup {
            services: &services,
            consul: &consul,
            followers: &followers,
        };
        setup.wait_for_all_services().await?;
        setup.measure_latency(measure, suffix).await?;
        if with_large_table {
            setup.measure_cpu(measure, suffix).await?;
            setup.measure_memory(measure, suffix)?;
        }
    }
    if !with_large_table {
        return Ok(());
    }

    // A process that starts now gets the table in one piece, which can need more memory.
    let mut peaks = Vec::new();
    for (_, pid) in followers.pids() {
        peaks.push(cpu::resident_memory(pid)?.1);
    }
    drop(followers);
    let followers = Followers::start(dir, &masters, &consul).await?;
    let setup = Setup {
        services: &services,
        consul: &consul,
        followers: &followers,
    };
    setup.wait_for_all_services().await?;
    setup.add_and_remove_task().await?;
    for ((name, pid), before) in followers.pids().into_iter().zip(peaks) {
        let peak = cpu::resident_memory(pid)?.1.max(before);
        measure.record_sample(
            &format!("peak memory, {name}{LARGE}"),
            MetricUnit::Bytes,
            peak as f64,
        );
    }
    Ok(())
}

impl Setup<'_> {
    /// Waits until DNS and Consul have every instance, and HAProxy reaches every service.
    async fn wait_for_all_services(&self) -> Result<()> {
        let services = self.services.names.iter();
        let services = services.map(|it| (it.as_str(), self.services.instances as usize));
        for (name, instances) in services.chain([(PROBE, 1)]) {
            wait_for(&format!("{name} in DNS, Consul and HAProxy"), async || {
                let in_dns = dns::resolve(self.followers.dns.process.address, name)
                    .await?
                    .len();
                ensure!(
                    in_dns == instances,
                    "DNS has {in_dns} of {instances} instances"
                );
                let in_consul = self.consul.passing(name).await?.len();
                ensure!(
                    in_consul == instances,
                    "Consul has {in_consul} of {instances} instances"
                );
                self.followers
                    .balancer
                    .client
                    .request(Method::GET, name)
                    .await?;
                Ok(true)
            })
            .await?;
        }
        self.services.marathon.wait_for_deployments().await
    }

    /// Returns the addresses and states of the probe's tasks in the master's table.
    fn probe_tasks(&self) -> Vec<(SocketAddr, EndpointState)> {
        let table = current_table(&self.services.watch);
        let services = table.services.values();
        let probe = services.filter(|it| it.name.strip_prefix('/') == Some(PROBE));
        let tasks = probe.flat_map(|it| table.tasks_of(&it.key));
        tasks
            .filter_map(|it| Some((it.endpoints.first()?.socket_address(), it.state)))
            .collect()
    }

    /// Returns whether a client finds the probe's task at `address`.
    async fn shows(&self, view: View, address: SocketAddr) -> Result<bool> {
        Ok(match view {
            View::Watch => self
                .probe_tasks()
                .contains(&(address, EndpointState::Ready)),
            View::Dns => {
                let addresses = dns::resolve(self.followers.dns.process.address, PROBE).await?;
                addresses.contains(&address.ip())
            }
            // The two instances take turns.
            View::Haproxy => {
                let request = || self.followers.balancer.client.request(Method::GET, PROBE);
                request().await? == address.to_string() || request().await? == address.to_string()
            }
            View::Consul => self
                .consul
                .passing(PROBE)
                .await?
                .contains(&address.to_string()),
        })
    }

    /// Scales the probe. A scale-down stops the youngest instance.
    async fn scale(&self, instances: usize) -> Result<()> {
        let (path, body) = (
            format!("/v2/apps/{PROBE}?force=true"),
            json!({"instances": instances}),
        );
        self.services
            .marathon
            .request(Method::PUT, &path, &body)
            .await
            .map(drop)
    }

    async fn wait_for_instances(&self, instances: usize) -> Result<()> {
        wait_for("the probe to be scaled", async || {
            let tasks = self.probe_tasks();
            Ok(tasks.len() == instances && tasks.iter().all(|it| it.1 == EndpointState::Ready))
        })
        .await
    }

    /// Returns how long a new task took to appear in each of [`View::ALL`].
    async fn add_and_remove_task(&self) -> Result<Vec<Duration>> {
        let mut launches = self.services.servers.latest.subscribe();
        let observe = async {
            wait_until("a launch", POLL_INTERVAL, async || {
                Ok(launches.has_changed()?)
            })
            .await?;
            let task = launches
                .borrow_and_update()
                .context("no task was launched")?;
            let waits = View::ALL.map(async |view| {
                let what = format!("a new task in {}", view.name());
                let shows = async || self.shows(view, task.address).await;
                anyhow::Ok(wait_until(&what, POLL_INTERVAL, shows).await? - task.at)
            });
            anyhow::Ok((
                task.address,
                futures_util::future::try_join_all(waits).await?,
            ))
        };
        let ((), (address, latencies)) = tokio::try_join!(self.scale(2), observe)?;
        self.scale(1).await?;
        self.wait_for_instances(1).await?;
        // The next task may get the same address.
        for view in View::ALL {
            let is_gone = async || Ok(!self.shows(view, address).await?);
            wait_for(&format!("a stopped task to leave {}", view.name()), is_gone).await?;
        }
        Ok(latencies)
    }

    async fn measure_latency(&self, measure: &mut Measurement, suffix: &str) -> Result<()> {
        let metric = |view: View| format!("ready to {}{suffix}", view.name());
        measure.begin_phase("adding and removing a task", measure.repeats);
        for _ in 0..measure.repeats {
            for (view, latency) in View::ALL.into_iter().zip(self.add_and_remove_task().await?) {
                measure.record_duration(&metric(view), latency);
            }
            ensure!(measure.finish_step(), "interrupted");
        }
        measure.mark_as_baseline(&metric(View::Watch));
        Ok(())
    }

    /// Measures CPU time in a series of changes during which no client polls. It includes periodic
    /// work, which an equally long idle period shows.
    async fn measure_cpu(&self, measure: &mut Measurement, suffix: &str) -> Result<()> {
        let master = self
            .services
            .cluster
            .leader_pid()
            .await?
            .context("the leading master is gone")?;
        let mut processes = vec![("master", master)];
        processes.extend(self.followers.pids());
        let changes = measure.repeats.next_multiple_of(2);
        let mut duration = Duration::ZERO;
        for is_idle in [false, true] {
            let stopwatches = processes.iter().map(|it| CpuStopwatch::start(it.1));
            let stopwatches = stopwatches.collect::<Result<Vec<_>>>()?;
            let start = Instant::now();
            if is_idle {
                tokio::time::sleep(duration).await;
            } else {
                for instances in [2, 1].into_iter().cycle().take(changes as usize) {
                    self.scale(instances).await?;
                    tokio::time::sleep(CHANGE_INTERVAL).await;
                    self.wait_for_instances(instances).await?;
                }
            }
            duration = start.elapsed();
            for ((name, _), stopwatch) in processes.iter().zip(stopwatches) {
                let kind = if is_idle { "idle as long" } else { "a change" };
                let metric = format!("CPU {kind}, {name}{suffix}");
                measure.record_duration(&metric, stopwatch.elapsed()? / changes as u32);
                if is_idle {
                    measure.mark_as_baseline(&metric);
                }
            }
        }
        Ok(())
    }

    fn measure_memory(&self, measure: &mut Measurement, suffix: &str) -> Result<()> {
        let resident = |pid| cpu::resident_memory(pid).map(|it| it.0 as f64);
        for (name, pid) in self.followers.pids() {
            measure.record_sample(
                &format!("resident memory, {name}{suffix}"),
                MetricUnit::Bytes,
                resident(pid)?,
            );
        }
        let haproxy = cpu::descendants(self.followers.balancer.process.id())?;
        for (name, pids) in [
            ("HAProxy", haproxy),
            ("Consul", vec![self.consul.process.id()]),
        ] {
            // An old HAProxy worker may end at any time.
            let bytes = pids.into_iter().filter_map(|it| resident(it).ok()).sum();
            let metric = format!("resident memory, {name}{suffix}");
            measure.record_sample(&metric, MetricUnit::Bytes, bytes);
            measure.mark_as_baseline(&metric);
        }
        Ok(())
    }
}
