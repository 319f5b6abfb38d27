//! `tepui job fetch`, and the commands that take a job's name, as a team uses them.

use super::{
    JOBS,
    images::{IMAGE, NEW_CLUSTER, start_beside_engine},
    job,
    site::{Client, Site, expect},
    wait_for_logs,
};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use std::{
    collections::BTreeSet, fs, os::unix::fs::MetadataExt as _, path::Path, process::Command,
};
use tepui_tests::{cluster::wait_for, http::DEFAULT_TIMEOUT};

pub(super) fn define(client: &Client, name: &str, fields: Value) -> Result<()> {
    let response = client.send("POST", &format!("{JOBS}/iso8601"), &job(name, fields))?;
    expect(response, 204, "")
}

/// Runs a job that must succeed, and returns the run's timestamp.
pub(super) fn run(client: &Client, name: &str) -> Result<String> {
    let run = client.json(&format!("job run {name} --wait"))?;
    let id = run["id"].as_str().and_then(|id| id.split_once('@'));
    Ok(id.context("no run ID")?.1.to_owned())
}

pub(super) fn files_in(dir: &Path) -> Result<BTreeSet<String>> {
    let mut find = Command::new("find");
    let listed = find
        .arg(dir)
        .args(["!", "-type", "d", "-printf", "%P\n"])
        .output()?;
    Ok(String::from_utf8(listed.stdout)?
        .lines()
        .map(str::to_owned)
        .collect())
}

pub(super) fn ensure_content(path: &Path, expected: &str) -> Result<()> {
    let content = fs::read_to_string(path).with_context(|| path.display().to_string())?;
    ensure!(content == expected, "{}: {content:?}", path.display());
    Ok(())
}

#[test]
fn a_team_fetches_indexes_that_everyone_has_forgotten() -> Result<()> {
    let site = Site::start()?;
    let (shop, lab) = site.enable_teams()?;
    let command = "echo log $TEPUI_TASK_INDEX; mkdir out; touch scratch; \
                   echo $CHRONOS_JOB_RUN_TIME $TEPUI_TASK_INDEX > out/result.csv";
    let sweep = json!({"command": command, "array": {"count": 20}, "outputs": ["out/*.csv"]});
    define(&lab, "lab.sweep", sweep)?;
    let first = run(&lab, "lab.sweep")?;
    let member = lab.json("job tasks lab.sweep --from 19")?["tasks"][0].take();
    let [task, agent] = ["taskId", "agentId"].map(|key| member["attempts"][0][key].as_str());
    let (task, agent) = task.zip(agent).context("no attempt")?;
    run(&lab, "lab.sweep")?;
    // The master and the agent each remember 1,000 tasks.
    define(
        &lab,
        "lab.filler",
        json!({"command": "true", "array": {"count": 1000}}),
    )?;
    run(&lab, "lab.filler")?;
    lab.refused(&format!("logs {task}"), "not found")?;
    let members = lab.json(&format!("job tasks lab.sweep --run {first} --from 19"))?;
    ensure!(members["tasks"] == json!([]), "{members}");

    let dir = tempfile::tempdir()?;
    let fetch = format!("job fetch lab.sweep {} --run {first}", dir.path().display());
    ensure!(lab.run(&fetch)?.contains("60 files of 20 tasks"));
    for index in 0..20 {
        let folder = dir.path().join(index.to_string());
        ensure_content(
            &folder.join("out/result.csv"),
            &format!("{first} {index}\n"),
        )?;
        ensure_content(&folder.join("stdout"), &format!("log {index}\n"))?;
    }
    ensure!(
        files_in(dir.path())?.len() == 60,
        "{:?}",
        files_in(dir.path())
    );
    ensure!(lab.run(&format!("job logs lab.sweep --run {first} --index 19"))? == "log 19\n");
    ensure!(lab.run("logs lab.sweep --index 18")? == "log 18\n");

    let (kept, removed) = (dir.path().join("3/stdout"), dir.path().join("4/stdout"));
    let inode = fs::metadata(&kept)?.ino();
    fs::remove_file(&removed)?;
    lab.run(&fetch)?;
    ensure_content(&removed, "log 4\n")?;
    ensure!(fs::metadata(&kept)?.ino() == inode);

    let queue = lab.get("/service/chronos/tepui/v1/queue")?.json()?;
    let framework = queue["framework"].as_str().context("no framework")?;
    let proxy = format!("/tepui/v1/agents/{agent}");
    let list = format!("results?job=lab.sweep&runs={first}");
    let one = format!("executor={task}");
    for (prefix, port) in [(proxy.as_str(), site.ops.address), ("", site.agent())] {
        let get = |client: &Client, path: &str| {
            client
                .at(port)
                .get(&format!("{prefix}/tepui/v1/{path}&framework={framework}"))
        };
        expect(get(&lab, &list)?, 200, task)?;
        ensure!(get(&shop, &list)?.text().is_empty());
        for (route, text) in [
            ("results", "out/result.csv"),
            ("results/tar", "log 19"),
            ("output", "log 19"),
        ] {
            expect(get(&lab, &format!("{route}?{one}"))?, 200, text)?;
            expect(get(&shop, &format!("{route}?{one}"))?, 403, "")?;
        }
    }
    Ok(())
}

#[test]
fn a_retry_completes_the_results_and_missing_indexes_are_named() -> Result<()> {
    let mut site = Site::start()?;
    let (_, lab) = site.enable_teams()?;
    let sweep = |command: &str| json!({"command": command, "retries": 0, "array": {"count": 4}});
    define(
        &lab,
        "lab.sweep",
        sweep("echo first > result; [ $TEPUI_TASK_INDEX != 2 ]"),
    )?;
    lab.refused("job run lab.sweep --wait", "failed indexes: 2")?;
    define(&lab, "lab.sweep", sweep("echo second > result"))?;
    lab.run("job run lab.sweep --failed --wait")?;
    let dir = tempfile::tempdir()?;
    let fetch = format!("job fetch lab.sweep {}", dir.path().display());
    lab.run(&fetch)?;
    for (index, content) in ["first\n", "first\n", "second\n", "first\n"]
        .iter()
        .enumerate()
    {
        ensure_content(&dir.path().join(format!("{index}/result")), content)?;
    }
    lab.refused(&format!("{fetch} --index 4"), "has 4 indexes")?;

    // The failed attempt's files are still there, and must not pass for the result.
    let retried = lab.json("job tasks lab.sweep")?["tasks"][0]["attempts"][0]["taskId"].take();
    let mut find = Command::new("find");
    find.arg(site.agent_dir().join("slaves"))
        .args(["-name", retried.as_str().context("no task")?]);
    let executor = String::from_utf8(find.output()?.stdout)?;
    fs::remove_dir_all(executor.trim())?;
    let output = lab.command(&fetch).output()?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.code() == Some(123), "{output:?}");
    ensure!(
        errors.starts_with("tepui: cannot fetch index 2: "),
        "{errors}"
    );

    site.cluster().agents[0].kill()?;
    wait_for("the agent's absence", DEFAULT_TIMEOUT, || {
        lab.refused(
            &fetch,
            "cannot fetch indexes 0-1, 3: on no agent that answers",
        )?;
        lab.refused(&fetch, "is disconnected").map(Some)
    })
}

#[test]
fn exec_and_cp_take_a_job_and_cp_an_ended_task() -> Result<()> {
    let site = Site::start()?;
    let (_, lab) = site.enable_teams()?;
    let command = "mkdir data; echo $TEPUI_TASK_INDEX | tee data/index; \
                   until [ -e go ]; do sleep 0.1; done";
    define(
        &lab,
        "lab.slow",
        json!({"command": command, "array": {"count": 2}}),
    )?;
    lab.run("job run lab.slow")?;
    let dir = tempfile::tempdir()?;
    let local = dir.path().display();
    for index in 0..2 {
        wait_for_logs(
            &lab,
            &format!("lab.slow --index {index}"),
            &format!("{index}\n"),
        )?;
    }
    ensure!(lab.run("exec lab.slow --index 1 -- cat data/index")? == "1\n");
    let task = lab.json("job tasks lab.slow --from 1")?["tasks"][0]["attempts"][0]["taskId"].take();
    let task = task.as_str().context("no task")?;
    lab.run(&format!("cp {task}:data/index {local}/running"))?;
    ensure_content(&dir.path().join("running"), "1\n")?;
    let early = lab.json(&format!("job fetch lab.slow {local}/early"))?;
    ensure!(early["unfinished"] == 2, "{early}");
    ensure_content(&dir.path().join("early/0/data/index"), "0\n")?;

    for index in 0..2 {
        // The task may end before `tar` has reported.
        lab.command(&format!("cp {local}/running lab.slow:go --index {index}"))
            .output()?;
    }
    wait_for("the run's end", DEFAULT_TIMEOUT, || {
        Ok((lab.json("job history lab.slow")?[0]["status"] == "succeeded").then_some(()))
    })?;
    lab.run(&format!("cp {task}:data {local}"))?;
    ensure_content(&dir.path().join("data/index"), "1\n")?;
    lab.run(&format!("cp lab.slow:. {local}/whole --index 0"))?;
    ensure_content(&dir.path().join("whole/stdout"), "0\n")?;
    lab.refused(&format!("cp {task}:absent {local}"), "No such file")?;
    lab.refused(&format!("cp {task}:../latest {local}"), "without '..'")?;
    lab.refused(
        &format!("cp {task}:/etc/passwd {local}"),
        "only its sandbox is left",
    )
}

#[test]
fn outputs_are_saved_from_the_working_directory_of_an_image() -> Result<()> {
    let site = start_beside_engine(&NEW_CLUSTER)?;
    let (shop, lab) = site.enable_teams()?;
    site.ops.run("team update lab --allow_root true --yes")?;
    // The images of `shop` run natively, and those of `lab` in the engine.
    for (client, name) in [(&shop, "shop.plot"), (&lab, "lab.plot")] {
        for (working_dir, tables) in [("/", 1), ("/work/deep", 20)] {
            let command = format!(
                "mkdir -p plots/a; echo plot > plots/a/b.svg; touch scratch gone.csv; rm gone.csv; \
                 for n in $(seq {tables}); do echo $n > $n.csv; done; ln -s 1.csv latest.csv; \
                 echo sandbox > $MESOS_SANDBOX/own.csv"
            );
            let parameters = json!([{"key": "workdir", "value": working_dir}]);
            let container = json!({"type": "DOCKER", "image": IMAGE, "parameters": parameters});
            let outputs = json!(["*.csv", "plots"]);
            define(
                client,
                name,
                json!({"command": command, "container": container, "outputs": outputs}),
            )?;
            run(client, name)?;
            let dir = tempfile::tempdir()?;
            client.run(&format!("job fetch {name} {}", dir.path().display()))?;
            let others = ["stdout", "stderr", "own.csv", "latest.csv", "plots/a/b.svg"];
            let mut expected: BTreeSet<String> = others.map(str::to_owned).into();
            expected.extend((1..=tables).map(|number| format!("{number}.csv")));
            let found = files_in(dir.path())?;
            ensure!(found == expected, "{name} in {working_dir}: {found:?}");
            ensure_content(&dir.path().join("latest.csv"), "1\n")?;
            ensure_content(&dir.path().join("plots/a/b.svg"), "plot\n")?;
        }
    }
    Ok(())
}

#[test]
fn a_task_whose_outputs_cannot_be_saved_fails() -> Result<()> {
    let site = start_beside_engine(&NEW_CLUSTER)?;
    let (shop, _) = site.enable_teams()?;
    let fields = json!({
        "command": "dd if=/dev/null of=sparse bs=1G seek=8000",
        "container": {"type": "DOCKER", "image": IMAGE},
        "outputs": ["sparse"],
        "retries": 0,
    });
    define(&shop, "shop.huge", fields)?;
    shop.refused("job run shop.huge --wait", "failed")?;
    let logs = shop.command("job logs shop.huge").output()?;
    let logs = String::from_utf8(logs.stderr)?;
    ensure!(
        logs.contains("its outputs could not be saved: they need more than half"),
        "{logs}"
    );
    Ok(())
}
