//! Service autoscaling on real measurements: a URL, the agents' usage and a balancer's request rate.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::{
    io::{BufRead as _, BufReader, Write as _},
    net::TcpListener,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};
use tepui_tests::{
    cluster::{free_port, wait_for},
    discovery::{BalancerProcess, echo_server_command, host_address, tepui},
    http,
    load::{request, under_load},
    marathon::MarathonProcess,
    masters::MultiMasterCluster,
};

const TIMEOUT: Duration = Duration::from_secs(90);

/// Starts a master, an agent at its own loopback address, and the scheduler.
fn start(host: u8) -> Result<(MultiMasterCluster, MarathonProcess)> {
    let mut cluster = MultiMasterCluster::start(1, &[])?;
    let flags = [
        "--containerizers=process",
        "--resources=cpus:4;mem:2048;ports:[32300-32399]",
        "--usage_interval=500ms",
    ];
    cluster.add_host((host_address(host), free_port()?).into(), &flags)?;
    let flags = ["--autoscale_interval=1", "--lb_drain_timeout=3600"];
    let marathon =
        MarathonProcess::spawn(cluster.dir(), &cluster.addresses(), free_port()?, &flags)?;
    marathon.wait_for_leader()?;
    Ok((cluster, marathon))
}

/// Waits until autoscaling has set this count, and that many instances run.
fn wait_for_count(marathon: &MarathonProcess, id: &str, count: u64) -> Result<Value> {
    let status = wait_for(id, TIMEOUT, || {
        let status = http::get(marathon.address, &format!("/tepui/v1/autoscale{id}"))?;
        ensure!(status["instances"] == count, "{status}");
        Ok(Some(status))
    })?;
    marathon.wait_for_app(id, count).map(|_| status)
}

/// Serves the length of a queue as JSON for the rest of the process, and returns the URL.
fn serve_queue(length: Arc<AtomicU32>) -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let url = format!("http://{}/stats", listener.local_addr()?);
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let head = BufReader::new(&stream).lines().map_while(Result::ok);
            head.take_while(|it| !it.is_empty()).for_each(drop);
            let body = json!({"queue": {"length": length.load(Relaxed)}});
            _ = write!(stream, "HTTP/1.0 200 OK\r\n\r\n{body}");
        }
    });
    Ok(url)
}

#[test]
fn services_follow_a_url_and_their_usage() -> Result<()> {
    let (cluster, marathon) = start(1)?;
    let length = Arc::new(AtomicU32::new(0));
    let file = cluster.dir().join("services.yaml");
    let definitions = format!(
        "- id: /worker
  cmd: sleep 1000
  cpus: 0.1
  mem: 16
  autoscale:
    min: 0
    max: 5
    metric: {{url: '{}', jsonPointer: /queue/length, target: 10}}
    stabilizationSeconds: 1
- id: /hungry
  cmd: sleep 1000
  cpus: 0.1
  mem: 16
  autoscale: {{max: 2, cpuPercent: 1000, memPercent: 0.01, stabilizationSeconds: 0}}
",
        serve_queue(length.clone())?
    );
    std::fs::write(&file, definitions)?;
    let service = |args: &[&str]| -> Result<String> {
        let mut command = tepui(&cluster, &["service"]);
        command.args(args).env("XDG_CONFIG_HOME", cluster.dir());
        let output = command
            .env("TEPUI_SERVICES", marathon.address.to_string())
            .output()?;
        ensure!(output.status.success(), "{args:?}: {output:?}");
        Ok(String::from_utf8(output.stdout)?)
    };
    let apply = ["apply", &format!("--file={}", file.display())];
    service(&apply)?;
    wait_for_count(&marathon, "/worker", 0)?;
    length.store(25, Relaxed);
    wait_for_count(&marathon, "/worker", 3)?;
    wait_for_count(&marathon, "/hungry", 2)?;

    let output = service(&apply)?;
    ensure!(output.contains("no changes"), "{output}");
    let output = service(&["show", "worker"])?;
    let summary = "0 to 5 instances; the metric is 25 (target 10 per instance)";
    ensure!(output.contains(summary), "{output}");
    std::fs::write(&file, service(&["show", "worker", "--json"])?)?;
    let output = service(&apply)?;
    ensure!(output.contains("no changes"), "{output}");
    length.store(10, Relaxed);
    wait_for_count(&marathon, "/worker", 1)?;
    wait_for("the events", TIMEOUT, || {
        let path = "/tepui/v1/history?where=event=service_autoscaled+service=/worker";
        let history = http::get(cluster.address(cluster.wait_for_leader()?), path)?.to_string();
        ensure!(history.contains("from 3 to 1 instance"), "{history}");
        Ok(Some(()))
    })
}

#[test]
fn service_follows_its_request_rate_without_a_failed_request() -> Result<()> {
    const VHOST: &str = "web.example.test";
    let (cluster, marathon) = start(2)?;
    let balancer = BalancerProcess::spawn(&cluster, host_address(3), &[])?;
    let autoscale =
        |target| json!({"max": 3, "requestsPerSecond": target, "stabilizationSeconds": 0});
    let app = json!({
        "cmd": echo_server_command(), "cpus": 0.1, "mem": 32, "autoscale": autoscale(0.01),
        "portDefinitions": [{"port": free_port()?}],
        "labels": {"HAPROXY_GROUP": "external", "HAPROXY_0_VHOST": VHOST},
    });
    marathon.request("PUT", "/v2/apps/web", &app)?;
    wait_for("the first response", TIMEOUT, || {
        let response = http::exchange(balancer.http, &request("GET", VHOST, "/"))?;
        Ok(response.filter(|it| it.status == 200))
    })?;
    under_load(balancer.http, VHOST, || {
        wait_for_count(&marathon, "/web", 3)?;
        // With a higher target, the scale-in happens under load too.
        marathon.request("PUT", "/v2/apps/web", &json!({"autoscale": autoscale(1e6)}))?;
        wait_for_count(&marathon, "/web", 1).map(drop)
    })
}
