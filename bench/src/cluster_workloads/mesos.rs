//! `mesos`: the cost of an offer on a Tepui master and on a real Mesos master, in turns.

use super::{
    client::FrameworkClient,
    cluster::{self, BenchCluster, MASTER},
    external::http_client,
    offers::decline_all_offers,
    wait::wait_for,
};
use crate::{
    cluster::{ServerProcess, free_address, start},
    cpu::CpuStopwatch,
    harness::{
        measurement::Measurement,
        parameters::number,
        result::MetricUnit,
        workload::{GoalStatistic::MedianRatio, Workload, goal},
    },
    noop_agent::{AgentProfile, TaskLifetime},
};
use anyhow::{Context as _, Result, ensure};
use prost::Message;
use std::{
    collections::BTreeMap,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tepui_cli_connection::Context;
use tepui_scheduler_api::v1::{
    self,
    agent_info::{Capability, capability::Type},
};
use tokio::{net::TcpListener, task::JoinSet};

/// The names of a system's metrics.
struct Metrics {
    cpu: &'static str,
    rate: &'static str,
}

const TEPUI: Metrics = Metrics {
    cpu: "master's CPU an offer, Tepui",
    rate: "offers, Tepui",
};
const MESOS: Metrics = Metrics {
    cpu: "master's CPU an offer, Mesos",
    rate: "offers, Mesos",
};
const AGENT: AgentProfile = AgentProfile::with_task_lifetime(TaskLifetime::Immediate);
const SAMPLE_TIME: Duration = Duration::from_secs(5);

/// Apache's scheduler library contains a whole master, which the URL `local` starts.
const LAUNCHER: &str = "
import signal
from mesos.interface import Scheduler, mesos_pb2
from mesos.scheduler import MesosSchedulerDriver
driver = MesosSchedulerDriver(Scheduler(), mesos_pb2.FrameworkInfo(user='', name='unused'), 'local')
signal.pause()
";

pub(super) static WORKLOAD: Workload = Workload {
    name: "mesos",
    description: "frameworks decline every offer of a Tepui master and of a real Mesos master, in \
         turns; needs the variable LIBMESOS",
    parameters: &[
        cluster::agents(1_000),
        number("frameworks", 10, 1, 1_000, "frameworks"),
        number("masters", 1, 1, 5, "Tepui masters"),
        MASTER,
    ],
    size: Some("agents"),
    sizes: &[],
    repeats: 5,
    goals: &[goal(TEPUI.cpu, MedianRatio(MESOS.cpu), 1.0, 1.0)],
    estimate_memory: |values| 2 * cluster::estimate_memory(values, 0),
    run: |measure| cluster::block_on(run(measure)),
};

async fn run(measure: &mut Measurement) -> Result<()> {
    ensure!(
        measure.values.text("master").is_empty(),
        "master: this workload starts its own clusters"
    );
    let dir = tempfile::tempdir()?;
    let mesos = start_mesos(dir.path()).await?;
    register_agents(mesos.address, measure.number("agents")).await?;
    let mesos_context = cluster::local_context(&[mesos.address]);
    let tepui = BenchCluster::start(measure, |_| AGENT).await?;
    let leader = tepui.leader_pid().await?.context("no leader")?;
    measure.begin_phase("offers", measure.repeats);
    for _ in 0..measure.repeats {
        sample(measure, TEPUI, &tepui.context, leader).await?;
        sample(measure, MESOS, &mesos_context, mesos.id()).await?;
        if !measure.finish_step() {
            break;
        }
    }
    measure.mark_as_baseline(MESOS.cpu);
    measure.mark_as_baseline(MESOS.rate);
    Ok(())
}

async fn start_mesos(dir: &Path) -> Result<ServerProcess> {
    let prefix = std::env::var_os("LIBMESOS").map(PathBuf::from);
    let prefix =
        prefix.context("set LIBMESOS to the directory of `tests/clients/install.sh libmesos`")?;
    let address = free_address()?;
    let mut command = Command::new(prefix.join("bin/python"));
    command
        .args(["-c", LAUNCHER])
        .env("LD_LIBRARY_PATH", prefix.join("unused"))
        .env("LIBPROCESS_IP", address.ip().to_string())
        .env("LIBPROCESS_PORT", address.port().to_string())
        .env("MESOS_WORK_DIR", dir)
        .env("MESOS_RUNTIME_DIR", dir)
        .env("MESOS_NUM_SLAVES", "0")
        .env("MESOS_REGISTRY", "in_memory")
        .env("MESOS_HOSTNAME", "localhost")
        .env("MESOS_LOGGING_LEVEL", "ERROR")
        // By default, Mesos would offer each agent only once a second.
        .env("MESOS_ALLOCATION_INTERVAL", "50ms")
        // The agents answer no pings.
        .env("MESOS_AGENT_PING_TIMEOUT", "15mins");
    let master = start(&mut command, dir, address).await?;
    wait_for("Mesos to recover", async || {
        Ok(fetch_metrics(address)
            .await?
            .contains_key("registrar/state_store_ms"))
    })
    .await?;
    Ok(master)
}

/// Mesos ignores `Connection: close`, on which the client for Tepui's metrics relies.
async fn fetch_metrics(master: SocketAddr) -> Result<BTreeMap<String, f64>> {
    let request = http_client()?.get(format!("http://{master}/metrics/snapshot"));
    Ok(request.send().await?.json().await?)
}

/// The fields of `mesos.internal.RegisterSlaveMessage` that a master needs.
#[derive(Message)]
struct RegisterAgent {
    #[prost(message, required, tag = 1)]
    info: v1::AgentInfo,
    #[prost(string, tag = 2)]
    version: String,
    #[prost(message, repeated, tag = 4)]
    capabilities: Vec<Capability>,
}

/// Registers agents that share one port, and discard all messages.
async fn register_agents(master: SocketAddr, count: u64) -> Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let (address, http) = (listener.local_addr()?, http_client()?);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move { tokio::io::copy(&mut stream, &mut tokio::io::sink()).await });
        }
    });
    for index in 0..count {
        let capabilities = [
            Type::MultiRole,
            Type::HierarchicalRole,
            Type::ReservationRefinement,
        ];
        let message = RegisterAgent {
            info: v1::AgentInfo {
                hostname: format!("agent-{index}"),
                resources: AGENT.resources(),
                ..Default::default()
            },
            version: "1.11.0".to_owned(),
            capabilities: capabilities
                .map(|it| Capability {
                    r#type: Some(it as i32),
                })
                .into(),
        };
        http.post(format!(
            "http://{master}/master/mesos.internal.RegisterSlaveMessage"
        ))
        .header("Libprocess-From", format!("slave({index})@{address}"))
        .body(message.encode_to_vec())
        .send()
        .await?
        .error_for_status()?;
    }
    wait_for("the agents to register with Mesos", async || {
        Ok(fetch_metrics(master).await?.get("master/slaves_active") == Some(&(count as f64)))
    })
    .await
}

async fn sample(
    measure: &mut Measurement,
    metrics: Metrics,
    master: &Context,
    pid: u32,
) -> Result<()> {
    let offers = Arc::new(AtomicU64::new(0));
    let mut frameworks = JoinSet::new();
    for index in 0..measure.number("frameworks") {
        let name = format!("offers-{index}");
        // One connection would select the client library, whose path this Mesos does not serve.
        let client =
            FrameworkClient::subscribe_with_connections(master, "http", 2, &name, "*").await?;
        frameworks.spawn(decline_all_offers(client, offers.clone()));
    }
    let warm_up = 3 * measure.number("agents");
    wait_for("offers", async || {
        Ok(offers.load(Ordering::Relaxed) >= warm_up)
    })
    .await?;
    let cpu = CpuStopwatch::start(pid)?;
    offers.store(0, Ordering::Relaxed);
    tokio::time::sleep(SAMPLE_TIME).await;
    let count = offers.load(Ordering::Relaxed) as f64;
    if let Some(ended) = frameworks.try_join_next() {
        ended??;
    }
    ensure!(count > 0.0, "no offer in {SAMPLE_TIME:?}; use fewer agents");
    measure.record_duration(metrics.cpu, cpu.elapsed()?.div_f64(count));
    measure.record_sample(
        metrics.rate,
        MetricUnit::PerSecond,
        count / SAMPLE_TIME.as_secs_f64(),
    );
    frameworks.shutdown().await;
    Ok(())
}
