//! Tepui's side: three masters, an agent and `tepui-marathon`.

use super::{
    scope::RunScope,
    system::{COMMAND, SERVERS, System, TASK_MEMORY_MB, TaskKind, send},
};
use crate::{
    cluster::{LocalMasters, ServerProcess, start_agent, start_marathon},
    cluster_workloads::{
        cluster::local_context, containers::LABEL, external::http_client, images::save_image,
        wait::wait_for,
    },
    docker::{DEFAULT_IMAGE, DEFAULT_SOCKET},
    http_client::{fetch_metrics, find_leader, knows_leader},
};
use anyhow::{Context as _, Result, ensure};
use reqwest::RequestBuilder;
use serde_json::{Value, json};

pub(super) struct Tepui {
    http: reqwest::Client,
    /// The `container` of every app.
    container: Value,
    marathon: ServerProcess,
    _agent: ServerProcess,
    masters: LocalMasters,
}

impl Tepui {
    fn apps_url(&self) -> String {
        format!("http://{}/v2/apps", self.marathon.address)
    }
}

impl System for Tepui {
    const IS_BASELINE: bool = false;

    async fn start(scope: &RunScope, kind: TaskKind) -> Result<Tepui> {
        let (containerizer, container) = match kind {
            TaskKind::Process => ("process", Value::Null),
            TaskKind::NativeImage => (
                "process",
                json!({"type": "MESOS", "docker": {"image": DEFAULT_IMAGE}}),
            ),
            TaskKind::Docker => {
                let label = json!({"key": "label", "value": format!("{LABEL}={}", scope.id())});
                let docker = json!({"image": DEFAULT_IMAGE, "parameters": [label]});
                ("docker", json!({"type": "DOCKER", "docker": docker}))
            }
        };
        let masters = LocalMasters::start(scope.dir(), SERVERS).await?;
        let context = local_context(masters.addresses());
        let flags = [
            "--resources=cpus:1000;mem:1000000;disk:1000000;ports:[31000-32000]",
            &format!("--containerizers={containerizer}"),
            &format!("--docker_socket={DEFAULT_SOCKET}"),
            &format!("--cgroups_root={}", scope.id()),
        ];
        let registry = (kind == TaskKind::NativeImage)
            .then(|| save_image(scope.dir()))
            .transpose()?;
        let registry = registry.map(|it| format!("--docker_registry={it}"));
        let native = registry
            .iter()
            .flat_map(|it| ["--image_runtime=native", it]);
        let flags = Vec::from_iter(flags.into_iter().chain(native));
        let tepui = Tepui {
            http: http_client()?,
            container,
            _agent: start_agent(scope.dir(), context.masters().join(","), &flags).await?,
            marathon: start_marathon(scope.dir(), &context, &[]).await?,
            masters,
        };
        wait_for("Tepui's agent and scheduler to register", async || {
            let leader = tepui.masters.addresses()[tepui.stable_leader().await?];
            let metrics = fetch_metrics(leader).await?;
            let active = ["master/slaves_active", "master/frameworks_active"];
            Ok(active.iter().all(|it| metrics.get(*it) == Some(&1.0)))
        })
        .await?;
        Ok(tepui)
    }

    /// The request goes to `tepui-marathon`, which finds the leading master itself.
    fn create_service(&self, _server: usize, name: &str, instances: u64) -> RequestBuilder {
        self.http.post(self.apps_url()).json(&json!({
            "id": name, "args": COMMAND, "instances": instances, "container": self.container,
            "cpus": 0.1, "mem": TASK_MEMORY_MB, "networks": [{"mode": "host"}],
            "portDefinitions": [],
        }))
    }

    async fn running_instances(&self, name: &str) -> Result<u64> {
        // Unlike the app's own URL, the list has the counts without the tasks.
        let list = send(self.http.get(format!("{}?id={name}", self.apps_url()))).await?;
        let running = list["apps"][0]["tasksRunning"].as_u64();
        running.with_context(|| format!("no count of running tasks in {list}"))
    }

    async fn stable_leader(&self) -> Result<usize> {
        for address in self.masters.addresses() {
            ensure!(knows_leader(*address).await?, "{address} has no leader");
        }
        find_leader(self.masters.addresses()).await
    }

    fn kill_server(&mut self, index: usize) -> Result<()> {
        self.masters.kill(index);
        Ok(())
    }

    async fn restart_server(&mut self, index: usize) -> Result<()> {
        self.masters.restart(index).await
    }
}
