//! The part `upgrade`: failed requests in rolling upgrades of real tasks behind HAProxy.

use super::{
    super::{cluster::local_context, marathon::MarathonBenchClient},
    programs::{Balancer, BalancerClient},
    services::{LOOPBACK_HOSTNAME, current_table, web_app},
    wait_for, wait_until,
};
use crate::{
    cluster::{LocalMasters, ServerProcess, start_agent, start_marathon},
    cluster_workloads::external::find_program,
    harness::{measurement::Measurement, result::MetricUnit},
    http_client::find_leader,
};
use anyhow::{Context as _, Result, ensure};
use axum::routing::get;
use reqwest::Method;
use serde_json::Value;
use std::{
    net::Ipv4Addr,
    path::{Path, PathBuf},
    pin::pin,
    time::{Duration, Instant},
};
use tepui_discovery::{TableWatch, WatchOptions};
use tepui_endpoints::EndpointState;
use tokio::task::JoinSet;

pub(super) const UNDISTURBED: &str = "failed requests, upgrade";
pub(super) const MASTER_KILLED: &str = "failed requests, master killed";
pub(super) const MARATHON_KILLED: &str = "failed requests, tepui-marathon killed";
const WITHOUT_DRAINING: &str = "failed requests, no draining";

const APP: &str = "web";
/// How long the app takes for a POST.
const SLOW_REQUEST: Duration = Duration::from_millis(200);
/// How long the load runs before an upgrade, so that requests are in flight, and after it.
const MARGIN: Duration = Duration::from_millis(500);
const AGENT_FLAGS: &[&str] = &[
    LOOPBACK_HOSTNAME,
    "--containerizers=mesos",
    "--resources=cpus:64;mem:65536;disk:65536;ports:[27000-28000]",
];

/// Options of `tepui-bench web-app`.
#[derive(Debug, clap::Args)]
pub(crate) struct WebAppOptions {
    port: u16,
    /// The body of every response
    version: String,
    /// Exit once this directory is gone, so that an interrupted run leaves no task
    run_dir: PathBuf,
}

/// Serves HTTP without a signal handler, so SIGTERM ends it at once.
pub(crate) fn run_web_app(options: WebAppOptions) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    std::thread::spawn(move || {
        while options.run_dir.exists() {
            std::thread::sleep(Duration::from_secs(1));
        }
        std::process::exit(0)
    });
    runtime.block_on(async {
        let listener = tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, options.port)).await?;
        let routes = get(options.version.clone()).post(move || async move {
            tokio::time::sleep(SLOW_REQUEST).await;
            options.version
        });
        Ok(axum::serve(listener, axum::Router::new().route("/", routes)).await?)
    })
}

/// A cluster with one real agent, one balancer and two schedulers.
struct Setup<'a> {
    watch: TableWatch,
    balancer: Balancer,
    schedulers: Vec<ServerProcess>,
    _agent: ServerProcess,
    masters: LocalMasters,
    dir: &'a Path,
    instances: u64,
    version: u64,
}

pub(super) async fn run(measure: &mut Measurement) -> Result<()> {
    find_program("haproxy")?;
    let count = measure.number("masters") as usize;
    ensure!(
        count >= 3,
        "masters must be at least 3, because one is killed"
    );
    let temp_dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir()?;
    let dir = temp_dir.path();
    let masters = LocalMasters::start(dir, count).await?;
    let context = local_context(masters.addresses());
    let mut setup = Setup {
        watch: TableWatch::start(context.api()?, WatchOptions::default()),
        _agent: start_agent(dir, context.masters().join(","), AGENT_FLAGS).await?,
        balancer: Balancer::start(dir, &context).await?,
        schedulers: Vec::new(),
        masters,
        dir,
        instances: measure.number("instances"),
        version: 0,
    };
    let outcome = setup.measure(measure).await;
    // The agent removes what a task has on the host only when the task ends.
    let removal = setup.remove_app().await;
    outcome.and(removal)
}

impl Setup<'_> {
    async fn measure(&mut self, measure: &mut Measurement) -> Result<()> {
        self.start_schedulers(&[]).await?;
        self.deploy().await?;
        self.wait_for_deployment().await?;
        for metric in [
            UNDISTURBED,
            MASTER_KILLED,
            MARATHON_KILLED,
            WITHOUT_DRAINING,
        ] {
            if metric == WITHOUT_DRAINING {
                self.schedulers.clear();
                self.start_schedulers(&["--lb_drain_timeout=0"]).await?;
            }
            let (mut outcomes, mut old_tasks) = (Vec::new(), 0);
            let (start, upgrades) = (Instant::now(), measure.number("upgrades"));
            measure.begin_phase("upgrading", upgrades);
            for _ in 0..upgrades {
                let (client, rate) = (self.balancer.client.clone(), measure.number("rate"));
                let (upgrade, responses) = under_load(client, rate, self.upgrade(metric)).await;
                old_tasks += upgrade.context(metric)?;
                outcomes.extend(responses);
                measure.finish_step();
            }
            let failures: Vec<_> = outcomes.iter().filter_map(|it| it.as_ref().err()).collect();
            measure.record_sample(metric, MetricUnit::Count, failures.len() as f64);
            measure.record_count(metric, "requests sent", outcomes.len() as f64);
            measure.record_count(metric, "seconds", start.elapsed().as_secs_f64());
            if old_tasks > 0 {
                measure.record_count(metric, "old tasks at the kill", old_tasks as f64);
            }
            if let Some(error) = failures.first().filter(|_| metric != WITHOUT_DRAINING) {
                measure.add_note(format!("{metric}: the first was: {error:#}"));
            }
        }
        measure.mark_as_baseline(WITHOUT_DRAINING);
        Ok(())
    }

    async fn start_schedulers(&mut self, flags: &[&str]) -> Result<()> {
        let context = local_context(self.masters.addresses());
        let flags = [flags, &[LOOPBACK_HOSTNAME]].concat();
        while self.schedulers.len() < 2 {
            self.schedulers
                .push(start_marathon(self.dir, &context, &flags).await?);
        }
        Ok(())
    }

    async fn call(&self, method: Method, path: &str, body: &Value) -> Result<Value> {
        let scheduler = self.schedulers.first().context("no scheduler runs")?;
        let client = MarathonBenchClient::for_process(scheduler)?;
        Ok(serde_json::from_slice(
            &client.request(method, path, body).await?,
        )?)
    }

    /// Starts to deploy the next version, with Marathon's default upgrade strategy.
    async fn deploy(&mut self) -> Result<()> {
        self.version += 1;
        let program = std::env::current_exe()?;
        let command = format!(
            "exec \"$PROGRAM\" web-app $PORT0 {} \"$RUN_DIR\"",
            self.version
        );
        let mut app = web_app(APP, &command, self.instances);
        app["env"] = serde_json::json!({"PROGRAM": program, "RUN_DIR": self.dir});
        wait_for("tepui-marathon to accept the app", async || {
            self.call(Method::PUT, &format!("/v2/apps/{APP}"), &app)
                .await?;
            Ok(true)
        })
        .await
    }

    async fn wait_for_deployment(&self) -> Result<()> {
        wait_for("the deployment to end", async || {
            let deployments = self
                .call(Method::GET, "/v2/deployments", &Value::Null)
                .await?;
            let tasks = current_table(&self.watch).tasks;
            Ok(deployments == Value::Array(Vec::new())
                && tasks.len() as u64 == self.instances
                && tasks.values().all(|it| it.state == EndpointState::Ready)
                && self.balancer.client.request(Method::GET, APP).await?
                    == self.version.to_string())
        })
        .await
    }

    /// Replaces all instances. If `metric` names a process to kill, that happens as soon as the first
    /// old task drains, and the result is the number of old tasks that still ran.
    async fn upgrade(&mut self, metric: &str) -> Result<usize> {
        tokio::time::sleep(MARGIN).await;
        let mut leader = Value::Null;
        wait_for("tepui-marathon to elect a leader", async || {
            leader = self.call(Method::GET, "/v2/leader", &Value::Null).await?["leader"].take();
            Ok(self
                .schedulers
                .iter()
                .any(|it| leader == it.address.to_string()))
        })
        .await?;
        let master = find_leader(self.masters.addresses()).await?;
        let old_tasks = current_table(&self.watch).tasks;
        self.deploy().await?;
        let mut running = 0;
        if matches!(metric, MASTER_KILLED | MARATHON_KILLED) {
            wait_until("a task to drain", Duration::from_millis(1), async || {
                let tasks = current_table(&self.watch).tasks;
                let states = || old_tasks.keys().filter_map(|it| Some(tasks.get(it)?.state));
                running = states().count();
                Ok(running < old_tasks.len() || states().any(|it| it == EndpointState::Draining))
            })
            .await?;
            ensure!(
                running > 0,
                "the upgrade ended before a process could be killed"
            );
            match metric {
                MASTER_KILLED => self.masters.kill(master),
                _ => self
                    .schedulers
                    .retain(|it| leader != it.address.to_string()),
            }
        }
        self.wait_for_deployment().await?;
        match metric {
            MASTER_KILLED => self.masters.restart(master).await?,
            MARATHON_KILLED => self.start_schedulers(&[]).await?,
            _ => {}
        }
        tokio::time::sleep(MARGIN).await;
        Ok(running)
    }

    async fn remove_app(&self) -> Result<()> {
        let path = format!("/v2/apps/{APP}?force=true");
        self.call(Method::DELETE, &path, &Value::Null).await?;
        let is_empty = async || Ok(current_table(&self.watch).tasks.is_empty());
        wait_for("the tasks to stop", is_empty).await
    }
}

/// Sends `rate` requests a second while `work` runs, whether or not earlier ones have been answered.
/// Three in ten are slow POSTs, which a proxy must not repeat.
async fn under_load<T>(
    client: BalancerClient,
    rate: u64,
    work: impl Future<Output = T>,
) -> (T, Vec<Result<String>>) {
    let mut ticks = tokio::time::interval(Duration::from_secs(1) / rate as u32);
    let (mut work, mut requests) = (pin!(work), JoinSet::new());
    loop {
        tokio::select! {
            result = &mut work => return (result, requests.join_all().await),
            _ = ticks.tick() => {
                let method = if rand::random_ratio(3, 10) { Method::POST } else { Method::GET };
                let client = client.clone();
                requests.spawn(async move { client.request(method, APP).await });
            }
        }
    }
}
