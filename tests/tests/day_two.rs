//! Looking after a running cluster: changed agents, scheduled backups, expiring certificates and
//! `tepui doctor`.

use crate::teams::site::{Client, Site, expect};
use anyhow::{Context as _, Result, ensure};
use rcgen::{CertificateParams, KeyPair, date_time_ymd};
use serde_json::{Value, json};
use std::{
    fs,
    path::Path,
    process::Command,
    time::{Duration, SystemTime, UNIX_EPOCH},
};
use tepui_test_support::process::Process;
use tepui_tests::{
    cluster::{Cluster, binary, free_port, wait_for},
    http::DEFAULT_TIMEOUT,
};

const PROCESSES: &str = "--containerizers=process";

fn client(cluster: &Cluster) -> Client {
    Client::new(cluster.master.address, "", "")
}

/// Runs a program, and returns whether it succeeded and all that it printed.
fn run(program: &str, arguments: &[&str]) -> Result<(bool, String)> {
    let output = Command::new(binary(program)).args(arguments).output()?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    Ok((output.status.success(), text))
}

fn flag(name: &str, path: &Path) -> String {
    format!("--{name}={}", path.display())
}

/// Starts an agent with 4 CPUs, and a task that uses 2.
fn busy_cluster() -> Result<(Cluster, Client)> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(&[
        PROCESSES,
        "--resources=cpus:4;mem:512",
        "--attributes=rack:r1;zone:a",
    ])?;
    let tepui = client(&cluster);
    tepui.run("run -d --cpus 2 -- sleep 600")?;
    wait_for("the task", DEFAULT_TIMEOUT, || {
        Ok((tepui.json("task list")?[0]["state"] == "running").then_some(()))
    })?;
    Ok((cluster, tepui))
}

/// Returns the agent's ID, its task's state, and its CPUs and attributes.
fn describe(tepui: &Client) -> Result<(Value, Value)> {
    let (agent, task) = (
        tepui.json("agent list")?[0].take(),
        tepui.json("task list")?[0].take(),
    );
    let kept = json!([agent["id"], agent["state"], task["id"], task["state"]]);
    Ok((
        kept,
        json!([agent["cpus_total"].as_f64(), agent["attributes"]]),
    ))
}

fn wait_for_agent(tepui: &Client, kept: &Value, expected: Value) -> Result<()> {
    wait_for("the changed agent", DEFAULT_TIMEOUT, || {
        let found = describe(tepui)?;
        ensure!(found == (kept.clone(), expected.clone()), "{found:?}");
        Ok(Some(()))
    })
}

#[test]
fn an_agent_restarts_with_other_flags_unless_they_take_what_is_in_use() -> Result<()> {
    let (mut cluster, tepui) = busy_cluster()?;
    let (kept, _) = describe(&tepui)?;
    let changed = [
        PROCESSES,
        "--resources=cpus:3;mem:512",
        "--attributes=rack:r2",
    ];
    cluster.restart_agent(0, &changed)?;
    wait_for_agent(&tepui, &kept, json!([3.0, {"rack": "r2"}]))?;

    let work_dir = flag("work_dir", &cluster.agents[0].work_dir);
    let check = |more: &[&str]| {
        let common = [
            "--check",
            "--master=127.0.0.1:1",
            "--port=0",
            &work_dir,
            PROCESSES,
        ];
        run("tepui-agent", &[&common, more].concat())
    };
    let (is_valid, text) = check(&["--resources=cpus:2;mem:256"])?;
    ensure!(is_valid, "{text}");
    for (flags, reason) in [
        (&["--resources=cpus:1.5;mem:512"][..], "cannot reduce cpus"),
        (
            &[changed[1], "--reconfiguration_policy=equal"],
            "attributes changed",
        ),
        (
            &[changed[1], "--reconfiguration_policy=additive"],
            "attributes changed",
        ),
    ] {
        let (is_valid, text) = check(flags)?;
        ensure!(!is_valid && text.contains(reason), "{flags:?}: {text}");
    }

    cluster.respawn_agent(0, &[PROCESSES, "--resources=cpus:1;mem:512"])?;
    ensure!(!cluster.agents[0].wait_for_exit(DEFAULT_TIMEOUT)?.success());
    ensure!(cluster.agents[0].output().contains("cannot reduce cpus"));
    cluster.restart_agent(0, &changed)?;
    wait_for_agent(&tepui, &kept, json!([3.0, {"rack": "r2"}]))
}

#[test]
fn agent_set_lasts_until_the_flag_changes() -> Result<()> {
    let (mut cluster, tepui) = busy_cluster()?;
    let (kept, _) = describe(&tepui)?;
    let set = |options: &str| {
        format!(
            "agent set {} {options}",
            kept[0].as_str().unwrap_or_default()
        )
    };
    tepui.run(&set(
        "--attribute rack=r2 --remove_attribute zone --resource cpus=8",
    ))?;
    wait_for_agent(&tepui, &kept, json!([8.0, {"rack": "r2"}]))?;
    tepui.run("run --cpus 6 -- true")?;
    tepui.refused(&set("--resource cpus=1"), "cannot reduce cpus")?;
    tepui.refused(&set("--resource cpus=-1"), "resources: cpus")?;
    tepui.refused(&set("--attribute a=b;c:d"), "attributes: \"a\"")?;
    wait_for_agent(&tepui, &kept, json!([8.0, {"rack": "r2"}]))?;

    cluster.restart_agent(
        0,
        &[
            PROCESSES,
            "--resources=cpus:4;mem:512",
            "--attributes=rack:r3",
        ],
    )?;
    wait_for_agent(&tepui, &kept, json!([8.0, {"rack": "r3"}]))?;
    tepui.run(&set("--reset"))?;
    wait_for_agent(&tepui, &kept, json!([4.0, {"rack": "r3"}]))
}

#[test]
fn an_agent_that_was_marked_gone_rejoins_only_if_it_may() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(&[PROCESSES])?;
    let tepui = client(&cluster);
    let id = tepui.json("agent list")?[0]["id"].take();
    tepui.run(&format!(
        "agent drain --gone {}",
        id.as_str().context("no ID")?
    ))?;
    cluster.agents[0].wait_for_exit(DEFAULT_TIMEOUT)?;
    cluster.respawn_agent(0, &[PROCESSES, "--recover=cleanup"])?;
    ensure!(cluster.agents[0].wait_for_exit(DEFAULT_TIMEOUT)?.success());
    let work_dir = flag("work_dir", &cluster.agents[0].work_dir);
    let check = [
        "--check",
        "--master=127.0.0.1:1",
        "--port=0",
        "--rejoin_after_gone=false",
        &work_dir,
        PROCESSES,
    ];
    let (is_valid, text) = run("tepui-agent", &check)?;
    ensure!(!is_valid && text.contains("was marked gone"), "{text}");
    cluster.respawn_agent(0, &[PROCESSES, "--rejoin_after_gone=false"])?;
    let status = cluster.agents[0].wait_for_exit(DEFAULT_TIMEOUT)?;
    ensure!(status.code() == Some(78), "{}", cluster.agents[0].output());
    cluster.restart_agent(0, &[PROCESSES])?;
    ensure!(tepui.json("agent list")?[0]["id"] != id);
    Ok(())
}

fn names_in(dir: &Path) -> Result<Vec<String>> {
    let names = fs::read_dir(dir)?.flatten();
    let mut names = Vec::from_iter(names.map(|it| it.file_name().to_string_lossy().into_owned()));
    names.retain(|it| it != "partial");
    names.sort();
    Ok(names)
}

#[test]
fn scheduled_backups_are_copied_pruned_and_restorable_and_a_failure_is_reported() -> Result<()> {
    let files = tempfile::tempdir()?;
    let [backups, copies, restored] =
        ["backups", "copies", "restored"].map(|it| files.path().join(it));
    fs::create_dir(&backups)?;
    fs::write(backups.join("tepui-0-20200101T000000Z.backup"), "")?;
    let copy = format!(
        "--backup_command=cp \"$TEPUI_BACKUP\" {}/",
        copies.display()
    );
    let dir = flag("backup_dir", &backups);
    let cluster = Cluster::start(&[&dir, &copy, "--backup_interval=1secs", "--backup_keep=2"])?;
    let tepui = client(&cluster);
    let has_alert = || anyhow::Ok(tepui.run("status")?.contains("the last backup of master"));
    wait_for("the alert", DEFAULT_TIMEOUT, || {
        Ok(has_alert()?.then_some(()))
    })?;
    tepui.refused("doctor", "--backup_command")?;

    fs::create_dir(&copies)?;
    wait_for(
        "four copies, of which two are kept",
        DEFAULT_TIMEOUT,
        || {
            let (kept, copied) = (names_in(&backups)?, names_in(&copies)?);
            let is_pruned = kept.len() == 3 && kept[0] == "tepui-0-20200101T000000Z.backup";
            Ok((copied.len() >= 4 && is_pruned && copied.ends_with(&kept[1..])).then_some(()))
        },
    )?;
    ensure!(!has_alert()?);
    let input = flag("input", &copies.join(&names_in(&copies)?[0]));
    let (is_restored, text) = run(
        "tepui",
        &["master", "restore", &input, &flag("work-dir", &restored)],
    )?;
    ensure!(is_restored, "{text}");
    Ok(())
}

#[test]
fn a_supplied_certificate_gives_notice_and_fails_the_check_once_it_has_expired() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let [certificate, key] = ["cert", "key"].map(|it| dir.path().join(it));
    let issue = |hours_left: i64| {
        let (pair, mut params) = (
            KeyPair::generate()?,
            CertificateParams::new(["127.0.0.1".into()])?,
        );
        let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
        let end = Duration::from_secs(now.saturating_add_signed(hours_left * 3600));
        params.not_after = date_time_ymd(1970, 1, 1) + end;
        fs::write(&key, pair.serialize_pem())?;
        anyhow::Ok(fs::write(&certificate, params.self_signed(&pair)?.pem())?)
    };
    let tls = [
        ("tls_cert_file", &certificate),
        ("tls_key_file", &key),
        ("tls_ca_file", &certificate),
    ];
    let tls = tls.map(|(name, path)| flag(name, path));
    let (work_dir, port) = (flag("work_dir", &dir.path().join("work")), free_port()?);

    issue(60)?;
    let mut master = Command::new(binary("tepui-master"));
    master
        .args(&tls)
        .args([&work_dir, "--raft_port=0"])
        .arg(format!("--port={port}"));
    let master = Process::spawn(&mut master, dir.path().join("log"))?;
    for command in ["status", "doctor"] {
        wait_for("the warning", DEFAULT_TIMEOUT, || {
            let (_, text) = run(
                "tepui",
                &[&format!("--master=127.0.0.1:{port}"), &tls[2], command],
            )?;
            ensure!(text.matches("expires within 3 days").count() == 1, "{text}");
            Ok(Some(()))
        })?;
    }
    drop(master);

    issue(-1)?;
    let to_master = "--master=127.0.0.1:1";
    for (program, own) in [
        ("tepui-master", &[&*work_dir][..]),
        ("tepui-agent", &[&work_dir, to_master]),
        ("tepui-marathon", &[to_master]),
        ("tepui-chronos", &[to_master]),
    ] {
        let (is_valid, text) = run(
            program,
            &[&["--check", &tls[0], &tls[1], &tls[2]], own].concat(),
        )?;
        let is_named =
            text.contains("--tls_cert_file: the certificate") && text.contains("has expired");
        ensure!(!is_valid && is_named, "{program}: {text}");
    }
    Ok(())
}

#[test]
fn the_doctor_gives_remedies_and_its_bundle_has_no_secrets() -> Result<()> {
    let files = tempfile::tempdir()?;
    let logs = flag("log_dir", &files.path().join("logs"));
    let mut cluster = Cluster::start(&[&logs])?;
    let variables = r#"--executor_environment_variables={"KEY":"top-secret"}"#;
    cluster.add_agent(&[PROCESSES, variables])?;
    let tepui = client(&cluster);
    tepui.run("run -d --name sleeper -e KEY=top-secret -- sleep 600")?;
    let bundle = files.path().join("bundle.tar.gz");
    let report = tepui.json(&format!("doctor {}", flag("bundle", &bundle)))?;
    let findings = report["findings"].as_array().context("no findings")?;
    let checks = Vec::from_iter(findings.iter().filter_map(|it| it["check"].as_str()));
    ensure!(checks == ["quorum", "backups"], "{report}");
    let content = Command::new("tar").arg("-xzOf").arg(&bundle).output()?;
    let content = String::from_utf8_lossy(&content.stdout);
    for part in [
        "sleeper",
        "executor_environment_variables",
        "is now the leader",
        "--backup_dir",
    ] {
        ensure!(content.contains(part), "the bundle lacks {part}");
    }
    ensure!(!content.contains("top-secret"));

    cluster.agents[0].kill()?;
    wait_for("the finding", DEFAULT_TIMEOUT, || {
        let output = tepui.command("doctor").output()?;
        let text = String::from_utf8(output.stdout)?;
        Ok(text.contains("systemctl status tepui-agent").then_some(()))
    })
}

#[test]
fn a_bundle_has_no_values_of_labels() -> Result<()> {
    let (site, files) = (Site::start()?, tempfile::tempdir()?);
    let app = json!({"id": "/web", "cmd": "sleep 600", "cpus": 0.1, "mem": 32, "labels": {"API_KEY": "top-secret"}});
    expect(
        site.ops.send("POST", "/service/marathon/v2/apps", &app)?,
        201,
        "",
    )?;
    wait_for("the task", DEFAULT_TIMEOUT, || {
        Ok((site.ops.json("task list")?[0]["state"] == "running").then_some(()))
    })?;
    let bundle = files.path().join("bundle.tar.gz");
    site.ops
        .command(&format!("doctor {}", flag("bundle", &bundle)))
        .output()?;
    let content = Command::new("tar").arg("-xzOf").arg(&bundle).output()?;
    let content = String::from_utf8_lossy(&content.stdout);
    ensure!(content.contains("API_KEY") && !content.contains("top-secret"));
    Ok(())
}
