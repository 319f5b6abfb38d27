//! Tests that ACLs and agents are not left open by accident, and that open ones are reported.

use anyhow::{Result, ensure};
use serde_json::json;
use std::{
    fs,
    path::Path,
    process::{Child, Command},
};
use tepui_tests::{
    cluster::{Cluster, binary, free_port, wait_for},
    cni,
    http::{self, DEFAULT_TIMEOUT},
};

/// Runs `tepui` as a principal whose secret is its name. If it fails, the error has its output.
fn tepui(cluster: &Cluster, principal: &str, line: &str) -> Result<String> {
    let output = Command::new(binary("tepui"))
        .arg(format!("--master={}", cluster.master.address))
        .args(line.split(' '))
        .envs([("TEPUI_PRINCIPAL", principal), ("TEPUI_SECRET", principal)])
        .output()?;
    ensure!(output.status.success(), "{line}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

/// Returns the report of `--check` for a valid configuration.
fn check(program: &str, flags: &[&str]) -> Result<String> {
    let dir = tempfile::tempdir()?;
    let output = Command::new(binary(program))
        .args(["--check", "--port=0"])
        .arg(format!("--work_dir={}", dir.path().display()))
        .args(flags)
        .output()?;
    ensure!(output.status.success(), "{output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

/// Starts a cluster with the operator `ops`, in which `alice` runs the task `web`.
fn cluster_with_task(dir: &Path, common_flags: &[&str]) -> Result<Cluster> {
    let accounts = dir.join("accounts");
    fs::write(&accounts, "ops ops\nalice alice\nbob bob\n")?;
    let flags = [
        &format!("--credentials={}", accounts.display()),
        "--operators=ops",
        "--authenticate_http_readwrite",
        "--authenticate_http_frameworks",
    ];
    let mut cluster = Cluster::start(&[&flags, common_flags].concat())?;
    cluster.add_agent(&[&["--containerizers=process"], common_flags].concat())?;
    tepui(&cluster, "alice", "run -d --name web -- sleep 1000")?;
    Ok(cluster)
}

fn expect_default_permissions(cluster: &Cluster) -> Result<()> {
    let frameworks = http::get(cluster.master.address, "/frameworks")?;
    let id = frameworks["frameworks"][0]["id"]
        .as_str()
        .unwrap_or_default();
    for line in [
        "exec web -- true",
        &format!("framework teardown {id} --yes"),
    ] {
        let result = tepui(cluster, "bob", line);
        let is_denied = |error: &anyhow::Error| error.to_string().contains("--operators");
        ensure!(result.as_ref().is_err_and(is_denied), "{result:?}");
    }
    for principal in ["alice", "ops"] {
        tepui(cluster, principal, "exec web -- true")?;
    }
    ensure!(tepui(cluster, "ops", "status")?.contains("no alerts"));
    Ok(())
}

#[test]
fn without_acls_an_account_cannot_enter_or_stop_the_tasks_of_another() -> Result<()> {
    let dir = tempfile::tempdir()?;
    expect_default_permissions(&cluster_with_task(dir.path(), &[])?)
}

#[test]
fn a_use_secrets_rule_keeps_the_default_permissions_across_reloads() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("acls.json");
    let rule = json!({"principals": {"values": ["chronos"]}, "secrets": {"values": ["jobs/%"]}});
    let only_secrets = json!({"use_secrets": [rule]}).to_string();
    fs::write(&file, &only_secrets)?;
    let cluster = cluster_with_task(dir.path(), &[&format!("--acls={}", file.display())])?;
    expect_default_permissions(&cluster)?;

    let wait_for_status = |text: &str| {
        wait_for(text, DEFAULT_TIMEOUT, || {
            Ok(tepui(&cluster, "ops", "status")?
                .contains(text)
                .then_some(()))
        })
    };
    fs::write(
        &file,
        json!({"use_secrets": [rule], "run_tasks": []}).to_string(),
    )?;
    wait_for_status("teardown_frameworks")?;
    tepui(&cluster, "bob", "exec web -- true")?;
    for daemon in [&cluster.master, &cluster.agents[0]] {
        wait_for("the warning", DEFAULT_TIMEOUT, || {
            Ok(daemon.output().contains("every account").then_some(()))
        })?;
    }

    fs::write(&file, &only_secrets)?;
    wait_for_status("no alerts")?;
    expect_default_permissions(&cluster)
}

#[test]
fn startup_and_check_name_the_actions_that_mesos_acls_leave_open() -> Result<()> {
    let rule = json!({"principals": {"type": "NONE"}, "flags": {"type": "ANY"}});
    let acls = format!("--acls={}", json!({"view_flags": [rule]}));
    let cluster = Cluster::start(&[&acls])?;
    let master = format!("--master={}", cluster.master.address);
    for output in [
        cluster.master.output(),
        check("tepui-master", &[&acls, "--raft_port=0"])?,
        check("tepui-agent", &[&acls, &master, "--containerizers=process"])?,
    ] {
        ensure!(
            output.contains("launch_nested_container_sessions_as_user"),
            "{output}"
        );
    }
    // This reader may not see the configuration.
    ensure!(tepui(&cluster, "bob", "status")?.contains("no alerts"));
    Ok(())
}

struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn an_agent_that_is_open_beyond_loopback_raises_an_alert() -> Result<()> {
    // The namespace has no interface but loopback.
    cni::run_isolated(|_| {
        let cluster = Cluster::start(&[])?;
        let accounts = cluster.dir().join("accounts");
        fs::write(&accounts, "ops ops\n")?;
        let master = format!("--master={}", cluster.master.address);
        let accounts = format!("--http_credentials={}", accounts.display());
        let mut agents = Vec::new();
        for (name, own_flags) in [
            ("local", &["--ip=127.0.0.1"][..]),
            (
                "closed",
                &["--ip=0.0.0.0", &accounts, "--authenticate_http_readwrite"],
            ),
            ("exposed", &["--ip=0.0.0.0"]),
        ] {
            let common = [
                &master,
                "--containerizers=process",
                "--advertise_ip=127.0.0.1",
            ];
            let flags = [&common, own_flags].concat();
            let is_open = name == "exposed";
            ensure!(check("tepui-agent", &flags)?.contains("the agent is open") == is_open);
            let port = free_port()?;
            let agent = Command::new(binary("tepui-agent"))
                .args(flags)
                .args([format!("--hostname={name}"), format!("--port={port}")])
                .arg(format!("--work_dir={}", cluster.dir().join(name).display()))
                .spawn()?;
            agents.push(KillOnDrop(agent));
            let address = ([127, 0, 0, 1], port).into();
            cluster.wait_for_agent(address)?;
            let metrics = http::send(address, "GET", "/metrics", &[], &[])?.text();
            ensure!(metrics.contains(&format!("\ntepui_agent_open {}", u8::from(is_open))));
        }
        wait_for("the alert", DEFAULT_TIMEOUT, || {
            Ok(tepui(&cluster, "ops", "status")?
                .contains("exposed is open")
                .then_some(()))
        })?;
        let listed = tepui(&cluster, "ops", "agent list --where=open=true --json")?;
        ensure!(
            listed.contains("exposed") && !listed.contains("closed"),
            "{listed}"
        );
        Ok(())
    })
}

/// Collects the lines below `path` that set the address of an agent, with their continuations.
fn collect_agent_examples(path: &Path, examples: &mut Vec<String>) -> Result<()> {
    if path.is_dir() {
        for entry in fs::read_dir(path)? {
            collect_agent_examples(&entry?.path(), examples)?;
        }
        return Ok(());
    }
    let agent = [
        "tepui-agent --",
        "server agent --",
        "agent_flags =",
        "agent_flags:",
        " tepui/agent",
    ];
    let address = ["--ip=", "ip = ", "ip: ", "_IP="];
    let text = String::from_utf8_lossy(&fs::read(path)?).replace("\\\n", "");
    for line in text.lines() {
        let has_any = |words: &[&str]| words.iter().any(|word| line.contains(word));
        if has_any(&agent) && has_any(&address) && !line.contains("--ip=127.") {
            examples.push(format!("{}: {line}", path.display()));
        }
    }
    Ok(())
}

#[test]
fn no_example_starts_an_open_agent() -> Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut examples = Vec::new();
    for path in ["README.md", "deploy", "docker", "docs", "packaging"] {
        collect_agent_examples(&root.join(path), &mut examples)?;
    }
    ensure!(examples.len() > 5, "the search missed some: {examples:#?}");
    examples.retain(|example| !example.to_lowercase().contains("http_credentials"));
    ensure!(examples.is_empty(), "{examples:#?}");
    Ok(())
}
