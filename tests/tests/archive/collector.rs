//! Agents send output to a real OpenTelemetry collector.

use super::installed;
use crate::{
    returning_hosts::{apply, wait_for_text},
    teams::site::Site,
};
use anyhow::{Result, ensure};
use serde_json::json;
use std::process::Command;
use tepui_tests::{
    cluster::{free_port, wait_for},
    http::DEFAULT_TIMEOUT,
    process::Process,
};

#[test]
fn an_agent_forgets_what_it_has_forwarded_on_a_cluster_without_an_archive() -> Result<()> {
    let endpoint = format!("--otlp_endpoint=http://127.0.0.1:{}", free_port()?);
    let site = Site::start_with_agent(&["--containerizers=process", &endpoint], &[])?;
    // It has no line to send.
    site.ops.run("run -- true")?;
    wait_for("an empty ledger", DEFAULT_TIMEOUT, || {
        Ok((std::fs::read_dir(site.agent_dir().join("uploads"))?.count() == 0).then_some(()))
    })
}

#[test]
#[ignore = "run by make test-archive"]
fn a_collector_that_starts_late_gets_each_line_with_its_labels() -> Result<()> {
    let (program, port, dir) = (
        installed("otel-collector.sh")?,
        free_port()?,
        tempfile::tempdir()?,
    );
    let endpoint = format!("--otlp_endpoint=http://127.0.0.1:{port}");
    let site = Site::start_with_agent(&["--containerizers=process", &endpoint], &[])?;
    let (shop, lab) = site.enable_teams()?;
    apply(
        &shop,
        &json!({"id": "/shop/web", "cmd": "echo serving >&2; echo up; exec sleep 600", "cpus": 0.1, "mem": 32}),
    )?;
    wait_for_text(&shop, "logs /shop/web", "up")?;
    let command = "printf 'fitted %s' $TEPUI_TASK_INDEX";
    apply(
        &lab,
        &json!({"name": "lab.fit", "command": command, "schedule": "manual", "disk": 1, "array": {"count": 2}}),
    )?;
    lab.run("job run lab.fit --wait")?;

    let config = json!({
        "receivers": {"otlp": {"protocols": {"http": {"endpoint": format!("127.0.0.1:{port}")}}}},
        "exporters": {"debug": {"verbosity": "detailed"}},
        "service": {
            "pipelines": {"logs": {"receivers": ["otlp"], "exporters": ["debug"]}},
            "telemetry": {"metrics": {"level": "none"}},
        },
    });
    let mut command = Command::new(program);
    let collector = Process::spawn(
        command.arg(format!("--config=yaml:{config}")),
        dir.path().join("log"),
    )?;
    let expected = [
        [
            "Body: Str(serving)",
            "tepui.service: Str(/shop/web)",
            "tepui.team: Str(shop)",
            "log.iostream: Str(stderr)",
        ],
        [
            "Body: Str(fitted 1)",
            "tepui.job: Str(lab.fit)",
            "tepui.index: Str(1)",
            "host.name: Str(",
        ],
    ];
    wait_for("the lines", DEFAULT_TIMEOUT, || {
        let output = collector.output();
        for texts in expected {
            let resources = output.split("ResourceLog #");
            let count = resources
                .filter(|resource| texts.iter().all(|text| resource.contains(text)))
                .count();
            ensure!(count == 1, "{texts:?} {count} times in {output}");
        }
        Ok(Some(()))
    })
}
