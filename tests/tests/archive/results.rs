//! The results of jobs.

use super::{Archived, Storage, read, text, with_each_storage};
use crate::{
    returning_hosts::{apply, wait_for_text},
    teams::site::Client,
};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::{fs, process::Command, time::Duration};
use tepui_tests::{cluster::wait_for, http::DEFAULT_TIMEOUT};

with_each_storage!(
    a_job_gets_the_local_files_that_its_team_has_uploaded,
    a_pipeline_needs_no_shared_file_system,
    the_indexes_of_chunks_are_archived_one_by_one,
    an_outage_blocks_no_task_and_a_drain_waits_for_its_end
);

fn job(name: &str, command: &str, fields: Value) -> Value {
    let mut job =
        json!({"name": name, "command": command, "cpus": 0.1, "mem": 32, "disk": 30, "retries": 0});
    if fields["parents"].is_null() {
        job["schedule"] = "manual".into();
    }
    for (key, value) in fields.as_object().into_iter().flatten() {
        job[key] = value.clone();
    }
    job
}

fn expect_failure(client: &Client, job: &str, reason: &str) -> Result<()> {
    client.refused(&format!("job run {job} --wait"), "failed")?;
    let latest = client.json(&format!("job history {job}"))?[0].to_string();
    ensure!(latest.contains(reason), "{latest}");
    Ok(())
}

fn define_sweep(lab: &Client) -> Result<()> {
    let command = "echo log $TEPUI_TASK_INDEX; mkdir out; echo $((TEPUI_TASK_INDEX + 1)) >out/value; touch scratch";
    apply(
        lab,
        &job(
            "lab.fit",
            command,
            json!({"array": {"count": 3}, "outputs": ["out"]}),
        ),
    )
}

fn fetch_sweep(lab: &Client) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let fetch = format!("job fetch lab.fit {}", dir.path().display());
    wait_for("the results", DEFAULT_TIMEOUT, || lab.run(&fetch).map(Some))?;
    for index in 0..3 {
        let folder = dir.path().join(index.to_string());
        ensure!(read(&folder.join("out/value"))? == format!("{}\n", index + 1));
        ensure!(read(&folder.join("stdout"))? == format!("log {index}\n"));
        ensure!(!folder.join("scratch").exists());
    }
    Ok(())
}

fn a_pipeline_needs_no_shared_file_system(storage: Storage) -> Result<()> {
    let mut cluster = Archived::start(storage)?;
    let (shop, lab) = (cluster.shop.clone(), cluster.lab.clone());
    define_sweep(&lab)?;
    let sum = json!({"parents": ["lab.fit"], "inputs": ["lab.fit"]});
    apply(
        &lab,
        &job(
            "lab.sum",
            "cat inputs/lab.fit/*/out/value; touch inputs/lab.fit/0/own",
            sum,
        ),
    )?;
    lab.run("job run lab.fit --wait")?;
    wait_for_text(&lab, "job history lab.sum", "succeeded")?;
    ensure!(lab.run("job logs lab.sum")? == "1\n2\n3\n");

    let agent = text(&cluster.site.ops.json("agent list")?[0]["id"])?;
    cluster.lose_first_agent()?;
    fetch_sweep(&lab)?;
    cluster.site.add_agent()?;
    cluster.site.ops.run(&format!("agent gone {agent}"))?;
    fetch_sweep(&lab)?;
    ensure!(lab.run("job logs lab.fit --index 2")? == "log 2\n");
    let task = text(&lab.json("job tasks lab.fit")?["tasks"][0]["attempts"][0]["taskId"])?;
    let dir = tempfile::tempdir()?;
    lab.run(&format!("cp {task}:out/value {}", dir.path().display()))?;
    ensure!(read(&dir.path().join("value"))? == "1\n");
    for route in ["results", "results/tar", "output"] {
        let path = format!("/tepui/v1/agents/archive/tepui/v1/{route}?executor={task}");
        ensure!(
            (lab.get(&path)?.status, shop.get(&path)?.status) == (200, 404),
            "{route}"
        );
    }

    lab.run("job run lab.sum --wait")?;
    ensure!(lab.run("job logs lab.sum")? == "1\n2\n3\n");
    Ok(())
}

fn the_indexes_of_chunks_are_archived_one_by_one(storage: Storage) -> Result<()> {
    let mut cluster = Archived::start(storage)?;
    let lab = cluster.lab.clone();
    let command = "echo log $TEPUI_TASK_INDEX; echo $TEPUI_TASK_INDEX >value";
    let array = json!({"count": 30, "parallelism": 1, "chunk": "auto"});
    let fields = json!({"array": array, "outputs": ["value"]});
    apply(&lab, &job("lab.fit", command, fields))?;
    let fields = json!({"parents": ["lab.fit"], "inputs": ["lab.fit"]});
    let command = "cat inputs/lab.fit/*/value | sort -n";
    apply(&lab, &job("lab.sum", command, fields))?;
    lab.run("job run lab.fit --wait")?;
    wait_for_text(&lab, "job history lab.sum", "succeeded")?;
    let values: String = (0..30).map(|index| format!("{index}\n")).collect();
    ensure!(lab.run("job logs lab.sum")? == values);

    cluster.lose_first_agent()?;
    for index in [0, 11, 12, 29] {
        let logs = format!("job logs lab.fit --index {index}");
        wait_for_text(&lab, &logs, &format!("log {index}\n"))?;
    }
    Ok(())
}

fn a_job_gets_the_local_files_that_its_team_has_uploaded(storage: Storage) -> Result<()> {
    let Archived { shop, lab, .. } = &Archived::start(storage)?;
    let dir = tempfile::tempdir()?;
    let local = dir.path().display();
    fs::create_dir(dir.path().join("tables"))?;
    fs::write(dir.path().join("tables/large"), vec![7; 9_000_000])?;
    let upload = format!("archive upload lab.data {local}/tables {local}/stdout");
    lab.refused(&upload, "No such file")?;
    let fields = json!({"inputs": ["upload:lab.data"]});
    let command = "cd inputs/lab.data; cat stdout; wc -c <tables/large";
    apply(lab, &job("lab.read", command, fields.clone()))?;
    for version in ["first\n", "second\n"] {
        fs::write(dir.path().join("stdout"), version)?;
        lab.run(&upload)?;
        lab.run("job run lab.read --wait")?;
        ensure!(lab.run("job logs lab.read")? == format!("{version}9000000\n"));
    }
    ensure!(
        lab.run("archive uploads")?.contains("lab.data")
            && shop.json("archive uploads")? == json!([])
    );
    shop.refused(&upload, "deployer in team 'lab'")?;
    shop.refused("archive remove lab.data", "deployer in team 'lab'")?;
    apply(shop, &job("shop.read", command, fields))?;
    expect_failure(shop, "shop.read", "has no upload lab.data")?;
    lab.run("archive remove lab.data")?;
    expect_failure(lab, "lab.read", "has no upload lab.data")
}

fn an_outage_blocks_no_task_and_a_drain_waits_for_its_end(storage: Storage) -> Result<()> {
    let mut cluster = Archived::start(storage)?;
    let (ops, lab) = (cluster.site.ops.clone(), cluster.lab.clone());
    let agent = text(&ops.json("agent list")?[0]["id"])?;
    define_sweep(&lab)?;
    cluster.storage.outage(|| {
        lab.run("job run lab.fit --wait")?;
        ops.run(&format!("agent drain {agent} --no-wait"))?;
        wait_for("the alert", Duration::from_secs(120), || {
            let status = String::from_utf8(ops.command("status").output()?.stdout)?;
            ensure!(
                status.contains("the outputs of 3 tasks are only there"),
                "{status}"
            );
            Ok(Some(()))
        })?;
        ensure!(ops.run("agent list")?.contains("draining"));
        Ok(())
    })?;
    wait_for_text(&ops, "agent list", "drained")?;
    cluster.lose_first_agent()?;
    fetch_sweep(&lab)
}

#[test]
fn a_child_says_why_it_has_no_inputs() -> Result<()> {
    let cluster = Archived::start(Storage::directory()?)?;
    let lab = &cluster.lab;
    apply(lab, &job("lab.plain", "touch result", json!({})))?;
    let child = json!({"parents": ["lab.plain"], "inputs": ["lab.plain"]});
    apply(lab, &job("lab.child", "true", child))?;
    expect_failure(lab, "lab.child", "has no successful run")?;
    lab.run("job run lab.plain --wait")?;
    wait_for_text(lab, "--json job history lab.child", "had no outputs")?;
    cluster.site.ops.run("archive unset")?;
    expect_failure(lab, "lab.child", "has no archive")
}

#[test]
fn inputs_and_a_fetch_have_the_successes_of_every_retry() -> Result<()> {
    let cluster = Archived::start(Storage::directory()?)?;
    let lab = &cluster.lab;
    let define = |round: u32| {
        let command = format!("echo {round} >value; [ $TEPUI_TASK_INDEX -le {round} ]");
        apply(
            lab,
            &job(
                "lab.fit",
                &command,
                json!({"array": {"count": 3}, "outputs": ["value"]}),
            ),
        )
    };
    define(0)?;
    let sum = json!({"parents": ["lab.fit"], "inputs": ["lab.fit"]});
    apply(lab, &job("lab.sum", "cat inputs/lab.fit/*/value", sum))?;
    lab.refused("job run lab.fit --wait", "failed")?;
    let first = text(&lab.json("job history lab.fit")?[0]["id"])?;
    let retry = format!("job run lab.fit --again {first} --wait");
    define(1)?;
    lab.refused(&retry, "failed")?;
    define(2)?;
    lab.run(&retry)?;
    wait_for_text(lab, "job history lab.sum", "succeeded")?;
    ensure!(lab.run("job logs lab.sum")? == "0\n1\n2\n");
    let dir = tempfile::tempdir()?;
    lab.run(&format!("job fetch lab.fit {}", dir.path().display()))?;
    ensure!(read(&dir.path().join("1/value"))? == "1\n");
    Ok(())
}

#[test]
fn tar_unpacks_a_run() -> Result<()> {
    let cluster = Archived::start(Storage::directory()?)?;
    define_sweep(&cluster.lab)?;
    cluster.lab.run("job run lab.fit --wait")?;
    let (runs, dir) = (
        cluster
            .storage
            .folder()?
            .join("results/tepui-team-lab/lab.fit"),
        tempfile::tempdir()?,
    );
    wait_for("the packs", DEFAULT_TIMEOUT, || {
        let mut tar = Command::new("sh");
        tar.args(["-c", r#"cat "$0"/*/*.tar.* | tar -xi && cat */out/value"#]);
        let output = tar.arg(&runs).current_dir(dir.path()).output()?;
        ensure!(output.stdout == b"1\n2\n3\n", "{output:?}");
        Ok(Some(()))
    })
}

#[test]
#[ignore = "run by make test-archive"]
fn an_agents_memory_does_not_grow_with_a_file() -> Result<()> {
    const FILE_MB: u64 = 600;
    let mut cluster = Archived::start(Storage::bucket()?)?;
    cluster.site.ops.run("team update lab --disk 5G --yes")?;
    let (lab, mut peaks) = (cluster.lab.clone(), Vec::new());
    let agent = procfs::process::Process::new(cluster.site.cluster().agents[0].id().try_into()?)?;
    for megabytes in [100, FILE_MB] {
        let (parent, child) = (
            format!("lab.write{megabytes}"),
            format!("lab.read{megabytes}"),
        );
        let write = format!("head -c {megabytes}M /dev/urandom >big; md5sum big >sum");
        apply(
            &lab,
            &job(
                &parent,
                &write,
                json!({"outputs": ["big", "sum"], "disk": 700, "mem": 1000}),
            ),
        )?;
        let fields = json!({"parents": [parent], "inputs": [parent], "disk": 700, "mem": 1000});
        apply(
            &lab,
            &job(
                &child,
                &format!("cd inputs/{parent} && md5sum -c sum"),
                fields,
            ),
        )?;
        lab.run(&format!("job run {parent}"))?;
        wait_for("the child", Duration::from_secs(180), || {
            let history = |job: &str| lab.json(&format!("job history {job}"));
            let (written, read) = (history(&parent)?, history(&child)?);
            ensure!(read[0]["status"] == "succeeded", "{written} {read}");
            Ok(Some(()))
        })?;
        peaks.push(agent.status()?.vmhwm.unwrap_or(u64::MAX) >> 10);
    }
    ensure!(
        peaks[1] < peaks[0] + FILE_MB / 6,
        "peak memory in MB: {peaks:?}"
    );
    println!("peak memory in MB: {peaks:?}");
    Ok(())
}
