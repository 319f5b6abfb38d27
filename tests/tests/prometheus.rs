//! Tests `/metrics` with a real Prometheus, and the alerts and dashboard in `docs/monitoring`.

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    io::Write as _,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
};
use tepui_tests::{
    cluster::{self, Cluster, binary, free_address, free_port, wait_for},
    http::{self, DEFAULT_TIMEOUT},
    marathon::MarathonProcess,
    process::Process,
    scheduler::{TestScheduler, command_task, scalar_amount},
};

fn monitoring_directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/monitoring")
}

/// Installs Debian's Prometheus package if it is missing.
fn ensure_prometheus_installed() -> Result<()> {
    let is_installed = |name| Command::new(name).arg("--version").output().is_ok();
    if is_installed("prometheus") && is_installed("promtool") {
        return Ok(());
    }
    cluster::install_packages(&["prometheus"])
}

fn assert_success(output: &Output) -> Result<()> {
    let printed = [&output.stdout[..], &output.stderr].concat();
    let printed = String::from_utf8_lossy(&printed);
    ensure!(output.status.success(), "{printed}");
    Ok(())
}

/// Runs `promtool check metrics`, which also fails on lint warnings.
fn check_metrics(text: &[u8]) -> Result<()> {
    let mut promtool = Command::new("promtool")
        .args(["check", "metrics"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let mut input = promtool.stdin.take().context("stdin")?;
    input.write_all(text)?;
    drop(input);
    assert_success(&promtool.wait_with_output()?)
}

#[test]
fn each_alert_fires_when_it_should() -> Result<()> {
    ensure_prometheus_installed()?;
    let tested = Command::new("promtool")
        .args(["test", "rules"])
        .arg(monitoring_directory().join("alerts-test.yml"))
        .output()?;
    assert_success(&tested)?;
    let read = |name: &str| std::fs::read_to_string(monitoring_directory().join(name));
    let (rules, cases) = (read("alerts.yml")?, read("alerts-test.yml")?);
    let alerts = rules
        .lines()
        .filter_map(|it| it.trim().strip_prefix("- alert: "));
    for alert in alerts {
        let fires = format!("alertname: {alert}\n        exp_alerts:\n");
        ensure!(
            cases.contains(&fires),
            "{alert} has no case in which it fires"
        );
    }
    Ok(())
}

/// A Prometheus process, killed on drop.
struct Prometheus {
    _process: Process,
    address: SocketAddr,
}

impl Prometheus {
    fn start(cluster: &Cluster, dns: SocketAddr) -> Result<Prometheus> {
        let job = |name: &str, address: SocketAddr, path: &str| {
            json!({
                "job_name": name,
                "metrics_path": path,
                "scrape_interval": "1s",
                "static_configs": [{ "targets": [address.to_string()] }],
            })
        };
        let jobs = json!([
            job("tepui-master", cluster.master.address, "/metrics"),
            job("tepui-agent", cluster.agents[0].address, "/metrics"),
            job("tepui-discovery", dns, "/tepui/metrics"),
        ]);
        Prometheus::start_with_jobs(cluster, &jobs)
    }

    fn start_with_jobs(cluster: &Cluster, jobs: &Value) -> Result<Prometheus> {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()?));
        // JSON is valid YAML.
        let config = json!({
            "global": { "evaluation_interval": "1s" },
            "rule_files": [monitoring_directory().join("alerts.yml")],
            "scrape_configs": jobs,
        });
        let file = cluster.dir().join("prometheus.yml");
        std::fs::write(&file, config.to_string())?;
        let mut command = Command::new("prometheus");
        command
            .arg(format!("--config.file={}", file.display()))
            .arg(format!("--web.listen-address={address}"))
            .arg(format!(
                "--storage.tsdb.path={}/data",
                cluster.dir().display()
            ));
        let process = Process::spawn(&mut command, cluster.dir().join("prometheus.log"))?;
        Ok(Prometheus {
            _process: process,
            address,
        })
    }

    fn get(&self, path: &str) -> Result<Value> {
        Ok(http::get(self.address, path)?["data"].clone())
    }
}

/// Returns the `tepui_` metric names that occur in `text`.
fn tepui_metric_names(text: &str) -> BTreeSet<String> {
    let is_part = |it: char| it.is_ascii_alphanumeric() || it == '_';
    let words = text.split(|it| !is_part(it));
    let metrics = words.filter(|it| it.starts_with("tepui_"));
    metrics.map(str::to_owned).collect()
}

#[test]
fn metrics_used_by_dashboard_and_alerts_exist() -> Result<()> {
    ensure_prometheus_installed()?;
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(&["--containerizers=process", "--resources=cpus:2;mem:512"])?;
    let mut framework = TestScheduler::subscribe_default(cluster.master.address, "a \"name\"\\1")?;
    let offer = framework.wait_for_offer(|it| scalar_amount(it, "cpus") >= 1.0)?;
    let fails = command_task("fails", &offer, 0.1, 32.0, "false");
    // This task terminates with a `reason`.
    let large = command_task("large", &offer, 1000.0, 32.0, "true");
    framework.launch(&offer, vec![fails, large])?;
    framework.wait_for_state("fails", "TASK_FAILED")?;
    framework.wait_for_state("large", "TASK_ERROR")?;
    for address in [cluster.master.address, cluster.agents[0].address] {
        let response = http::send(address, "GET", "/metrics", &[], b"")?;
        ensure!(response.status == 200, "{response:?}");
        check_metrics(&response.body)?;
        // Every new metric needs a name in `lib/server/src/observability/prometheus/names.rs`.
        ensure!(
            response.text().contains("\ntepui_metrics_unnamed 0\n"),
            "{}",
            response.text()
        );
    }
    let (mut dns, status) = (Command::new(binary("tepui")), free_address()?);
    dns.args(["dns", "--resolvers=none", "--listen=127.0.0.1", "--port=0"]);
    dns.arg(format!("--master={}", cluster.master.address));
    dns.arg(format!("--http_port={}", status.port()));
    dns.arg("--work_dir").arg(cluster.dir().join("dns"));
    let _dns = Process::spawn(&mut dns, cluster.dir().join("dns.log"))?;
    let prometheus = Prometheus::start(&cluster, status)?;
    wait_for("all to be scraped", DEFAULT_TIMEOUT, || {
        let up = prometheus.get("/api/v1/query?query=sum(up)")?;
        Ok((up["result"][0]["value"][1] == "3").then_some(()))
    })?;
    let scraped = prometheus.get("/api/v1/label/__name__/values")?;
    let scraped: BTreeSet<String> = serde_json::from_value(scraped)?;
    for file in ["alerts.yml", "dashboard.json"] {
        let text = std::fs::read_to_string(monitoring_directory().join(file))?;
        let missing: Vec<String> = tepui_metric_names(&text)
            .difference(&scraped)
            .cloned()
            .collect();
        ensure!(missing.is_empty(), "{file}: {missing:?}");
    }
    let failed = "/api/v1/query?query=tepui_framework_tasks_ended_total%7Bstate%3D%22failed%22%7D";
    let failed = prometheus.get(failed)?;
    let labels = &failed["result"][0]["metric"];
    ensure!(labels["framework"] == "a \"name\"\\1", "{failed}");
    Ok(())
}

/// Prometheus's `marathon_sd_configs` discovery works against `tepui-marathon`.
#[test]
fn marathon_service_discovery_finds_services() -> Result<()> {
    ensure_prometheus_installed()?;
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(&[
        "--containerizers=process",
        "--resources=cpus:2;mem:512;ports:[31000-31009]",
    ])?;
    let services = MarathonProcess::start(&cluster, free_port()?)?;
    let app =
        json!({"id": "/web", "cmd": "sleep 1000", "cpus": 0.1, "mem": 16, "labels": {"team": "a"}});
    let content_type = [("Content-Type", "application/json")];
    let body = app.to_string();
    let created = http::send(
        services.address,
        "POST",
        "/v2/apps",
        &content_type,
        body.as_bytes(),
    )?;
    ensure!(created.status == 201, "{created:?}");
    let server = format!("http://{}", services.address);
    let jobs = json!([{
        "job_name": "services",
        "marathon_sd_configs": [{ "servers": [server], "refresh_interval": "1s" }],
    }]);
    let prometheus = Prometheus::start_with_jobs(&cluster, &jobs)?;
    let labels = wait_for("the service", DEFAULT_TIMEOUT, || {
        let targets = prometheus.get("/api/v1/targets")?;
        let labels = &targets["activeTargets"][0]["discoveredLabels"];
        Ok(labels.is_object().then(|| labels.clone()))
    })?;
    ensure!(labels["__meta_marathon_app"] == "/web", "{labels}");
    ensure!(labels["__meta_marathon_app_label_team"] == "a", "{labels}");
    Ok(())
}
