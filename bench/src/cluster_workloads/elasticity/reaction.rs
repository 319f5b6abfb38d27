//! The part `reaction`: with real processes, the delay from submitting work to the provider's
//! create call. No agent ever joins, and each task fills a node, so each needs a new one.

use crate::{
    cluster::{self, LocalMasters},
    cluster_workloads::{cluster::local_context, wait::wait_for},
    harness::measurement::Measurement,
    http_client::send_request,
};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use std::{
    fs,
    net::SocketAddr,
    path::Path,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

pub(super) const SLOWEST: &str = "to the create call, slowest";
const SERVICE: &str = "service to the create call";
const JOB: &str = "job run to the create call";
const BASELINE: &str = "the provider's command alone";

/// Appends the time in nanoseconds and the node's name to the file `$0`.
const CREATE: &str = r#"echo $(date +%s%N) $(grep -o 'workers-[a-z0-9]*' | head -n 1) >>"$0""#;
const LIST: &str = r#"echo "{\"nodes\":[$(sed 's/.* \(.*\)/{"name":"\1"}/' "$0" | paste -sd,)]}""#;

pub(super) async fn run(measure: &mut Measurement) -> Result<()> {
    let rounds = measure.number("rounds");
    let temp_dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir()?;
    let dir = temp_dir.path();
    let (calls, config) = (dir.join("calls"), dir.join("autoscaler.toml"));
    fs::write(&calls, "")?;
    fs::write(&config, config_text(&calls, rounds))?;

    let masters = LocalMasters::start(dir, 1).await?;
    let (master, context) = (masters.addresses()[0], local_context(masters.addresses()));
    let marathon = cluster::start_marathon(dir, &context, &[]).await?;
    let chronos = cluster::start_chronos(dir, &context).await?;
    let address = cluster::free_address()?;
    let flags = [
        "autoscaler".to_owned(),
        format!("--master={master}"),
        format!("--config={}", config.display()),
        format!("--ip={}", address.ip()),
        format!("--port={}", address.port()),
    ];
    for scheduler in [&marathon, &chronos] {
        let demand = async || request(scheduler.address, "GET", "/tepui/v1/demand", "").await;
        wait_for("a scheduler", async || demand().await.map(|_| true)).await?;
    }
    let program = cluster::binary_path("tepui")?;
    let _autoscaler = cluster::start_program(&program, dir, address, &flags).await?;
    wait_for("the autoscaler's status", async || {
        let response = request(master, "GET", "/tepui/v1/autoscaler", "").await?;
        Ok(serde_json::from_str::<Value>(&response)?["status"].is_object())
    })
    .await?;

    let mut random = measure.random(3);
    let mut slowest = Duration::ZERO;
    measure.begin_phase("submitting work", rounds);
    for round in 0..rounds {
        let (name, is_service) = (format!("work-{round}"), round % 2 == 0);
        if !is_service {
            let job = json!({"name": name, "command": "true", "cpus": 3, "mem": 64, "disk": 1,
                "schedule": "R/2100-01-01T00:00:00Z/P1D"});
            let path = "/v1/scheduler/iso8601";
            request(chronos.address, "POST", path, &job.to_string()).await?;
        }
        // Submit at a random phase of the autoscaler's polling.
        tokio::time::sleep(Duration::from_millis(500 + random.below(1_000))).await;
        let submitted = SystemTime::now();
        if is_service {
            let app = json!({"id": name, "cmd": "sleep 60", "cpus": 3, "mem": 64, "instances": 1});
            request(marathon.address, "POST", "/v2/apps", &app.to_string()).await?;
        } else {
            let path = format!("/v1/scheduler/job/{name}");
            request(chronos.address, "PUT", &path, "").await?;
        }
        let delay = delay_of_call(&calls, round, submitted).await?;
        measure.record_duration(if is_service { SERVICE } else { JOB }, delay);
        slowest = slowest.max(delay);
        ensure!(measure.finish_step(), "interrupted");
    }
    measure.record_duration(SLOWEST, slowest);

    let direct_calls = dir.join("direct-calls");
    for round in 0..rounds {
        let started = SystemTime::now();
        let mut command = tokio::process::Command::new("sh");
        command.args(["-c", CREATE]).arg(&direct_calls);
        command.stdin(std::process::Stdio::null()).status().await?;
        let delay = delay_of_call(&direct_calls, round, started).await?;
        measure.record_duration(BASELINE, delay);
    }
    measure.mark_as_baseline(BASELINE);
    Ok(())
}

fn config_text(calls: &Path, max: u64) -> String {
    // A JSON array of strings is valid TOML.
    let [create, list] = [CREATE, LIST].map(|it| json!(["sh", "-c", it, calls.to_string_lossy()]));
    format!(
        r#"[[pools]]
name = "workers"
resources = "cpus:4;mem:8192;disk:20000"
max = {max}
join_timeout = "24h"
[pools.provider]
type = "command"
create = {create}
list = {list}
delete = ["true"]
"#
    )
}

async fn request(address: SocketAddr, method: &str, path: &str, body: &str) -> Result<String> {
    let (status, body) = send_request(address, method, path, body).await?;
    ensure!(status / 100 == 2, "{method} {path}: {status}: {body}");
    Ok(body)
}

/// Waits for the call with this index, and returns how long after `since` it was recorded.
async fn delay_of_call(calls: &Path, index: u64, since: SystemTime) -> Result<Duration> {
    let mut nanos = None;
    wait_for("the provider's create call", async || {
        let text = fs::read_to_string(calls)?;
        let line = text.lines().nth(index as usize);
        let time = line.and_then(|it| it.split(' ').next());
        nanos = time.map(str::parse).transpose()?;
        Ok(nanos.is_some())
    })
    .await?;
    let called = UNIX_EPOCH + Duration::from_nanos(nanos.unwrap_or_default());
    let delay = called.duration_since(since).ok();
    delay.context("the provider was called before the work was submitted")
}
