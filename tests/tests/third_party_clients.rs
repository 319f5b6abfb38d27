//! Compatibility tests with unmodified third-party clients.

use anyhow::{Context, Result, ensure};
use std::{path::Path, process::Command};
use tepui_tests::{
    cluster::{self, Cluster, free_port},
    marathon::MarathonProcess,
};

/// Runs pymesos from PyPI: every kind of task outcome, kill, reconciliation and scheduler failover.
/// All resources must be free at the end.
#[test]
fn pymesos_runs_unmodified() -> Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .context("the workspace root")?;
    let python = cluster::pymesos_python()?;

    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(&[
        "--containerizers=process",
        "--resources=cpus:4;mem:2048;disk:1024;ports:[31000-31100]",
    ])?;
    let output = Command::new(python)
        .arg(root.join("tests/python/first_tasks.py"))
        .arg(cluster.master.address.to_string())
        .output()?;
    let text = String::from_utf8_lossy(&output.stdout);
    ensure!(
        output.status.success() && text.contains("everything is free again"),
        "{text}\n{}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}

/// Yelp's task_processing maps a port for every task, also on the host network, where the mapping has no effect.
#[test]
fn task_processing_runs_unmodified() -> Result<()> {
    const IMAGE: &str = "tepui-test:1";
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    let python = cluster::pymesos_python()?;
    let built = Command::new(tests.join("../scripts/test-image.sh"))
        .arg(IMAGE)
        .status()?;
    ensure!(built.success(), "this test needs a Docker engine");

    let mut cluster = Cluster::start(&[])?;
    // Docker publishes the port of the DOCKER task, so the port must be free.
    let port = free_port()?;
    cluster.add_agent(&[
        "--containerizers=docker,mesos",
        "--docker_remove_delay=0secs",
        &format!("--resources=cpus:4;mem:2048;disk:1024;ports:[{port}-{port}]"),
    ])?;
    let output = Command::new(python)
        .arg(tests.join("python/task_processing_client.py"))
        .args([&cluster.master.address.to_string(), IMAGE])
        .output()?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{}: {stderr}", output.status);
    let log = cluster.agents[0].output();
    let warnings = log.matches("container.network_infos.port_mappings has no effect");
    ensure!(warnings.count() == 1, "{log}");
    Ok(())
}

/// Runs Debian's Marathon client library, which rejects responses that contain unknown keys.
#[test]
fn marathon_python_client_runs_unmodified() -> Result<()> {
    // Only the system Python sees Debian's packages.
    let python = "/usr/bin/python3";
    let import_check = Command::new(python)
        .args(["-c", "import marathon"])
        .output();
    if !import_check.is_ok_and(|it| it.status.success()) {
        cluster::install_packages(&["python3-marathon"])?;
    }
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(&[
        "--containerizers=process",
        "--resources=cpus:4;mem:2048;disk:1024;ports:[31000-31100]",
    ])?;
    let marathon = MarathonProcess::start(&cluster, free_port()?)?;
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("python/marathon_client.py");
    let output = Command::new(python)
        .arg(script)
        .arg(format!("http://{}", marathon.address))
        .output()?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{stderr}");
    Ok(())
}
