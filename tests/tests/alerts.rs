//! The commands that alerts name work, and an alert ends with its cause.

use crate::{
    returning_hosts::{apply, wait_for_text},
    teams::site::{Client, Site},
};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use tepui_tests::{cluster::wait_for, http::DEFAULT_TIMEOUT};

fn workload_alerts(tepui: &Client, key: &str) -> Result<Vec<Value>> {
    let mut alerts: Vec<Value> = serde_json::from_value(tepui.json("status")?[key].take())?;
    alerts.retain(|alert| alert["kind"] == "workloads");
    Ok(alerts)
}

#[test]
fn remedies_run_and_alerts_end_when_the_work_is_deleted() -> Result<()> {
    let site = Site::start()?;
    let (team, _) = site.enable_teams()?;
    let tepui = &site.ops;
    let files = tempfile::tempdir()?;
    let service =
        json!({"id": "/shop/typo", "cmd": "exit 1", "cpus": 0.1, "mem": 32, "backoffSeconds": 0});
    let job = json!({"name": "shop.typo", "schedule": "manual", "command": "exit 1", "retries": 0, "mem": 32, "disk": 0});
    for definition in [service, job] {
        let path = files.path().join("definition.json");
        std::fs::write(&path, definition.to_string())?;
        team.run(&format!("apply -f {}", path.display()))?;
    }
    for _ in 0..3 {
        team.refused("job run shop.typo --wait", "fail")?;
    }
    wait_for("the master's alerts", DEFAULT_TIMEOUT, || {
        Ok((workload_alerts(tepui, "attention")?.len() == 2).then_some(()))
    })?;

    for alert in workload_alerts(tepui, "alerts")? {
        let remedy = alert["remedy"].as_str().context("no remedy")?;
        let command = remedy
            .split('`')
            .nth(1)
            .and_then(|words| words.strip_prefix("tepui "));
        let printed = tepui.run(&command.context("no command")?.replace('\'', ""))?;
        ensure!(!printed.is_empty(), "{remedy}");
    }

    let counted = r#"tepui_master_alerts{kind="workloads",level="error"} 2"#;
    ensure!(tepui.get("/metrics")?.text().contains(counted));

    team.run("service delete /shop/typo")?;
    team.run("job delete shop.typo")?;
    wait_for("the end of the alerts", DEFAULT_TIMEOUT, || {
        Ok(workload_alerts(tepui, "alerts")?.is_empty().then_some(()))
    })
}

#[test]
fn explain_names_a_health_check_that_has_never_passed() -> Result<()> {
    let site = Site::start()?;
    let check = json!({"protocol": "HTTP", "path": "/", "intervalSeconds": 1});
    let deaf = json!({"id": "/deaf", "cmd": "exec sleep 999", "cpus": 0.1, "mem": 32, "healthChecks": [check]});
    apply(&site.ops, &deaf)?;
    wait_for_text(&site.ops, "service explain /deaf", "its health check").map(drop)
}
