//! A cluster whose endpoint table is filled with Marathon apps on no-op agents.

use super::{
    super::{cluster::BenchCluster, marathon::MarathonBenchClient},
    programs::BalancerClient,
    wait_for,
};
use crate::{
    cluster::{ServerProcess, start_marathon},
    harness::measurement::Measurement,
    noop_agent::{AgentProfile, TaskLifetime, TaskServers},
};
use anyhow::{Result, ensure};
use reqwest::Method;
use rustix::process::{Resource, getrlimit, setrlimit};
use serde_json::{Value, json};
use std::{path::Path, sync::Arc};
use tepui_discovery::{TableWatch, WatchOptions};
use tepui_endpoints::{EndpointState, Table};

/// Keeps the scheduler's own name, which is published too, from being resolved.
pub(super) const LOOPBACK_HOSTNAME: &str = "--hostname=127.0.0.1";

/// Returns the table that a watch has now.
pub(super) fn current_table(watch: &TableWatch) -> Table {
    watch.tables().borrow().clone().unwrap_or_default()
}

/// Returns an app with one port, a health check and a virtual host.
pub(super) fn web_app(name: &str, command: &str, instances: u64) -> Value {
    json!({
        "id": name, "cmd": command, "cpus": 0.01, "mem": 64, "instances": instances,
        "portDefinitions": [{"port": 0, "name": "http"}],
        "healthChecks": [{"protocol": "MESOS_HTTP", "delaySeconds": 0, "intervalSeconds": 1}],
        "labels": BalancerClient::labels(name),
    })
}

pub(super) struct ServiceCluster {
    pub(super) watch: TableWatch,
    pub(super) marathon: MarathonBenchClient,
    _scheduler: ServerProcess,
    pub(super) cluster: BenchCluster,
    pub(super) servers: Arc<TaskServers>,
    /// The names of the services that [`Self::fill`] has created.
    pub(super) names: Vec<String>,
    pub(super) instances: u64,
}

impl ServiceCluster {
    /// Starts a cluster without apps that has room for `endpoints`.
    pub(super) async fn start(
        measure: &mut Measurement,
        dir: &Path,
        endpoints: u64,
    ) -> Result<ServiceCluster> {
        // Every task has a listening socket in this process.
        let mut limit = getrlimit(Resource::Nofile);
        let needed = endpoints + 1000;
        ensure!(
            limit.maximum.is_none_or(|it| it >= needed),
            "{endpoints} endpoints need {needed} open files: raise `ulimit -Hn`"
        );
        limit.current = limit.maximum;
        setrlimit(Resource::Nofile, limit)?;
        let profile = AgentProfile {
            cpus: 100.0,
            mem_mb: 640_000.0,
            // Apart from those of real agents on this host, and from ephemeral ports.
            ports: (21_000, 26_000),
            task_lifetime: TaskLifetime::Unlimited,
        };
        let servers = Arc::<TaskServers>::default();
        let cluster = BenchCluster::start_serving(measure, profile, servers.clone()).await?;
        let scheduler = start_marathon(dir, &cluster.context, &[LOOPBACK_HOSTNAME]).await?;
        let marathon = MarathonBenchClient::for_process(&scheduler)?;
        marathon.wait_for_leader().await?;
        Ok(ServiceCluster {
            watch: TableWatch::start(cluster.context.api()?, WatchOptions::default()),
            marathon,
            _scheduler: scheduler,
            cluster,
            servers,
            names: Vec::new(),
            instances: measure.number("instances"),
        })
    }

    /// Creates an app whose instances have distinct addresses.
    pub(super) async fn create(&self, name: &str, instances: u64) -> Result<()> {
        let mut app = web_app(name, "sleep 1000000", instances);
        app["constraints"] = json!([["hostname", "UNIQUE"]]);
        self.marathon
            .request(Method::POST, "/v2/apps", &app)
            .await
            .map(drop)
    }

    /// Adds services until they have at least `endpoints` in all, and waits until those are ready.
    pub(super) async fn fill(&mut self, endpoints: u64) -> Result<()> {
        for index in self.names.len() as u64..endpoints.div_ceil(self.instances) {
            let name = format!("service-{index}");
            self.create(&name, self.instances).await?;
            self.names.push(name);
        }
        wait_for("all tasks to be ready", async || {
            let table = current_table(&self.watch);
            let tasks = table.tasks.values();
            let ready = tasks
                .filter(|it| it.state == EndpointState::Ready && it.name.starts_with("service-"));
            Ok(
                ready.count() as u64 >= endpoints.next_multiple_of(self.instances)
                    || self.servers.check().is_err(),
            )
        })
        .await?;
        self.servers.check()?;
        self.marathon.wait_for_deployments().await
    }
}
