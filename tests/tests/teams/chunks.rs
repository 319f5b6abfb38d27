//! Arrays with `chunk: auto`, as a team uses them.

use super::{
    images::{IMAGE, NEW_CLUSTER, start_beside_engine},
    results::{define, ensure_content, files_in, run},
    site::{Client, Site},
    wait_for_logs,
};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::{collections::BTreeSet, fs};
use tepui_tests::{cluster::wait_for, http::DEFAULT_TIMEOUT};

const COUNT: usize = 60;

fn chunked(command: &str, parallelism: u32) -> Value {
    let array = json!({"count": COUNT, "parallelism": parallelism, "chunk": "auto"});
    json!({"command": command, "retries": 0, "array": array})
}

/// Expects each index's own log and `out/index`, and returns the number of tasks that ran them.
fn fetch_and_count_tasks(client: &Client, job: &str) -> Result<usize> {
    let dir = tempfile::tempdir()?;
    client.run(&format!("job fetch {job} {}", dir.path().display()))?;
    let mut tasks = BTreeSet::new();
    for index in 0..COUNT {
        let folder = dir.path().join(index.to_string());
        let expected = ["stdout", "stderr", "out/index"].map(str::to_owned);
        let found = files_in(&folder)?;
        ensure!(found == expected.into(), "{job} {index}: {found:?}");
        ensure_content(&folder.join("stdout"), &format!("log {index}\n"))?;
        ensure_content(&folder.join("out/index"), &format!("{index}\n"))?;
        tasks.insert(fs::read_to_string(folder.join("stderr"))?);
    }
    Ok(tasks.len())
}

/// `mkdir` fails if an index finds the files of an earlier one.
const WRITE_RESULTS: &str = "echo log $TEPUI_TASK_INDEX; echo $MESOS_TASK_ID >&2; \
                             mkdir out && echo $TEPUI_TASK_INDEX > out/index";

#[test]
fn each_index_has_its_own_logs_and_files() -> Result<()> {
    let site = Site::start()?;
    let (shop, lab) = site.enable_teams()?;
    define(&lab, "lab.sweep", chunked(WRITE_RESULTS, 1))?;
    run(&lab, "lab.sweep")?;
    let tasks = fetch_and_count_tasks(&lab, "lab.sweep")?;
    ensure!(tasks < COUNT / 2, "{tasks} tasks");
    for index in [0, 4, 5, COUNT - 1] {
        let logs = lab.run(&format!("job logs lab.sweep --index {index}"))?;
        ensure!(logs.contains(&format!("log {index}\n")), "{index}: {logs}");
        ensure!(logs.matches("log ").count() == 1, "{index}: {logs}");
    }
    let refused = shop.command("job logs lab.sweep --index 4").output()?;
    ensure!(!refused.status.success(), "{refused:?}");
    Ok(())
}

#[test]
fn outputs_in_an_image_stay_by_index() -> Result<()> {
    let site = start_beside_engine(&NEW_CLUSTER)?;
    let (shop, lab) = site.enable_teams()?;
    site.ops.run("team update lab --allow_root true --yes")?;
    // The images of `shop` run natively. The engine runs those of `lab`, one index in each task.
    for (client, name, has_chunks) in [(&shop, "shop.sweep", true), (&lab, "lab.sweep", false)] {
        let mut job = chunked(WRITE_RESULTS, 2);
        let parameters = json!([{"key": "workdir", "value": "/work"}]);
        job["container"] = json!({"type": "DOCKER", "image": IMAGE, "parameters": parameters});
        job["outputs"] = json!(["out"]);
        define(client, name, job)?;
        run(client, name)?;
        let tasks = fetch_and_count_tasks(client, name)?;
        ensure!((tasks < COUNT) == has_chunks, "{name}: {tasks} tasks");
    }
    Ok(())
}

#[test]
fn a_failure_and_a_time_limit_concern_one_index() -> Result<()> {
    let site = Site::start()?;
    let (_, lab) = site.enable_teams()?;
    let command =
        "echo log $TEPUI_TASK_INDEX; case $TEPUI_TASK_INDEX in 20) exit 3;; 40) sleep 600;; esac";
    let mut job = chunked(command, 1);
    job["maxCompletionTime"] = json!(5);
    define(&lab, "lab.sweep", job)?;
    lab.refused("job run lab.sweep --wait", "failed indexes: 20, 40\n")?;
    let failed = lab.run("job tasks lab.sweep --state failed")?;
    ensure!(failed.contains("exited with status 3"), "{failed}");
    for index in [19, 20, 21, 39, 40, 41] {
        let logs = lab.run(&format!("job logs lab.sweep --index {index}"))?;
        ensure!(logs == format!("log {index}\n"), "{index}: {logs}");
    }
    Ok(())
}

#[test]
fn a_long_index_holds_up_no_other() -> Result<()> {
    let site = Site::start()?;
    let (_, lab) = site.enable_teams()?;
    let command = "echo log $TEPUI_TASK_INDEX; [ $TEPUI_TASK_INDEX != 20 ] || sleep 600";
    define(&lab, "lab.sweep", chunked(command, 2))?;
    lab.run("job run lab.sweep")?;
    wait_for_logs(&lab, "lab.sweep --index 20", "log 20\n")?;
    wait_for("all other indexes", DEFAULT_TIMEOUT, || {
        let history = lab.run("job history lab.sweep")?;
        ensure!(history.contains("59 of 60 succeeded"), "{history}");
        Ok(Some(()))
    })?;
    let index = lab.run("exec lab.sweep --index 20 -- cat stdout")?;
    ensure!(index == "log 20\n", "{index}");
    Ok(())
}

#[test]
fn the_processes_that_an_index_leaves_are_killed() -> Result<()> {
    let site = Site::start()?;
    let (_, lab) = site.enable_teams()?;
    // The brackets keep the pattern from matching this command.
    let command = "! grep -qs 'slee[p].98765' /proc/[0-9]*/cmdline || exit 1; \
                   seconds=98765; setsid sleep $seconds & sleep 0.01";
    define(&lab, "lab.sweep", chunked(command, 1))?;
    run(&lab, "lab.sweep").map(drop)
}

#[test]
fn an_index_that_exceeds_its_memory_fails_alone_and_keeps_its_log() -> Result<()> {
    let site = Site::start()?;
    let (_, lab) = site.enable_teams()?;
    // Like any task, an index that exits with 0 before the agent has ended it would succeed.
    let command = "echo log $TEPUI_TASK_INDEX; case $TEPUI_TASK_INDEX in 20) head -c 200M /dev/zero | tail; sleep 999;; esac";
    let mut job = chunked(command, 1);
    job["mem"] = json!(32);
    define(&lab, "lab.sweep", job)?;
    lab.refused("job run lab.sweep --wait", "failed indexes: 20\n")?;
    let logs = lab.run("job logs lab.sweep --index 20")?;
    ensure!(logs.contains("log 20\n"), "{logs}");
    Ok(())
}
