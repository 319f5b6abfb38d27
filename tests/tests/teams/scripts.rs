//! `tepui submit` in a team. `tests/scripts` compares whole scripts with a real Slurm.

use super::site::{Client, Site, expect};
use anyhow::{Result, ensure};
use serde_json::Value;
use std::{
    fs,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink},
    path::Path,
    process::Output,
};
use tepui_tests::{cluster::wait_for, http::DEFAULT_TIMEOUT};

/// The ID of the account `daemon`, which every Debian has.
const DAEMON: u32 = 1;

fn run_in(dir: &Path, client: &Client, line: &str) -> Result<Output> {
    let mut command = client.command(line);
    Ok(command.current_dir(dir).env("GREETING", "hello").output()?)
}

/// Submits a script with these lines, and returns its ID.
fn submit(dir: &Path, client: &Client, options: &str, lines: &str) -> Result<String> {
    let script = format!("#!/bin/sh\n#SBATCH --mem=32 --tmp=1\n{lines}\n");
    fs::write(dir.join("fit.sh"), script)?;
    let output = run_in(dir, client, &format!("submit {options} fit.sh first"))?;
    ensure!(output.status.success(), "{output:?}");
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

fn state(client: &Client, id: &str) -> Result<String> {
    Ok(client.run(&format!("job state {id}"))?.trim().to_owned())
}

fn wait_for_state(client: &Client, id: &str, wanted: &str) -> Result<()> {
    wait_for(wanted, DEFAULT_TIMEOUT, || {
        let state = state(client, id)?;
        ensure!(state == wanted, "{state}");
        Ok(Some(()))
    })
}

#[test]
fn files_are_sent_along_and_results_fetched() -> Result<()> {
    let site = Site::start()?;
    let (_, lab) = site.enable_teams()?;
    let dir = tempfile::tempdir()?;
    let dir = dir.path();
    fs::write(dir.join("data.txt"), "data")?;
    let lines = "#SBATCH --array=10-20:10%1 -o logs/%x-%a.out\n\
                 srun echo $GREETING $1 $SLURM_ARRAY_TASK_ID $(cat data.txt) \"[$TEPUI_SECRET]\"";
    let id = submit(dir, &lab, "", lines)?;
    lab.run(&format!("job wait {id}"))?;
    let fetched = run_in(dir, &lab, &format!("job fetch {id} results"))?;
    ensure!(fetched.status.success(), "{fetched:?}");
    let output = fs::read_to_string(dir.join("results/1/logs/fit.sh-20.out"))?;
    assert_eq!(output, "hello first 20 data []\n");

    let id = submit(
        dir,
        &lab,
        "-n 3",
        "srun sh -c 'echo $SLURM_PROCID' | sort | xargs; exit 7",
    )?;
    let waited = run_in(dir, &lab, &format!("job wait {id}"))?;
    assert_eq!(waited.status.code(), Some(7), "{waited:?}");
    run_in(dir, &lab, &format!("job fetch {id} tasks"))?;
    let output = fs::read_to_string(dir.join(format!("tasks/0/slurm-{id}.out")))?;
    assert_eq!(output, "0 1 2\n");
    let runs = lab.json(&format!("job runs {id}"))?;
    assert_eq!(runs.as_array().map(Vec::len), Some(1), "{runs}");
    Ok(())
}

#[test]
fn a_script_waits_for_its_dependencies_across_a_failover_and_is_then_collected() -> Result<()> {
    let mut site = Site::start()?;
    let (_, lab) = site.enable_teams()?;
    let dir = tempfile::tempdir()?;
    let after = |condition: &str, id: &str| {
        submit(dir.path(), &lab, &format!("-d {condition}:{id}"), "true")
    };
    let first = submit(dir.path(), &lab, "", "sleep 600")?;
    let (on_success, on_failure) = (after("afterok", &first)?, after("afternotok", &first)?);
    let last = after("afterok", &on_failure)?;
    wait_for_state(&lab, &after("after", &first)?, "succeeded")?;
    site.replace_chronos(&[])?;
    wait_for_state(&lab, &last, "queued")?;
    lab.run(&format!("job cancel {first} --yes"))?;
    lab.run(&format!("job wait {on_failure} {last}"))?;
    assert_eq!(state(&lab, &first)?, "cancelled");
    lab.refused(
        &format!("job wait {on_success}"),
        "dependency can no longer be met",
    )?;
    lab.refused("submit -d afterok:5 --wrap true", "there is no script 5")?;

    site.replace_chronos(&["--submission_retention=1secs"])?;
    wait_for("the collection", DEFAULT_TIMEOUT, || {
        Ok((lab.json("job list")?.as_array().map(Vec::len) == Some(0)).then_some(()))
    })
}

#[test]
fn a_script_runs_as_its_submitters_account_and_is_private() -> Result<()> {
    let site = Site::start()?;
    let (_, colleague) = site.enable_teams()?;
    let (ops, bob) = (&site.ops, site.account("bob"));
    ops.run("auth grant bob deployer --team lab")?;
    ops.refused("user account bob root", "neither root")?;
    bob.refused("user account bob daemon", "operator")?;
    ops.run("user account bob daemon")?;
    ops.refused("team update lab --users daemon --yes", "a person's account")?;
    let home = tempfile::tempdir()?;
    let home = home.path();
    fs::set_permissions(home, fs::Permissions::from_mode(0o700))?;
    chown(home, Some(DAEMON), None)?;

    let id = submit(home, &bob, "-o out", "id -un; sleep 600")?;
    wait_for("the output", DEFAULT_TIMEOUT, || {
        Ok((fs::read_to_string(home.join("out"))? == "daemon\n").then_some(()))
    })?;
    assert_eq!(fs::metadata(home.join("out"))?.uid(), DAEMON);
    let name = format!("lab.fit-{id}");
    let task = bob.json("ps")?[0]["id"]
        .as_str()
        .unwrap_or_default()
        .to_owned();
    for owner in [&bob, ops] {
        assert_eq!(owner.run(&format!("exec {task} -- id -un"))?, "daemon\n");
        owner.run(&format!("logs {task}"))?;
    }
    for line in [
        format!("exec {task} -- true"),
        format!("logs {task}"),
        format!("job show {name}"),
        format!("job run {name}"),
        format!("job cancel {name} --yes"),
        "run --user daemon -- true".to_owned(),
    ] {
        colleague.refused(&line, "")?;
    }
    let path = format!("{}/job/{name}", super::JOBS);
    for method in ["PUT", "DELETE"] {
        expect(
            colleague.send(method, &path, &Value::Null)?,
            403,
            "another person",
        )?;
    }
    let next = format!("{}/job/lab.fit-999999999999", super::JOBS);
    expect(
        colleague.send("PUT", &next, &Value::Null)?,
        404,
        "not found",
    )?;
    let child = serde_json::json!({"name": "lab.child", "command": "true", "parents": [name]});
    let define = format!("{}/dependency", super::JOBS);
    expect(
        colleague.send("POST", &define, &child)?,
        400,
        "another person",
    )?;
    ops.run("team update lab --allow_root true --yes")?;
    colleague.refused(&format!("logs {task}"), "")?;
    assert_eq!(state(&bob, &id)?, "running");

    let archive = tempfile::tempdir()?;
    ops.run(&format!("archive set {} --yes", archive.path().display()))?;
    fs::write(home.join("table"), "")?;
    let uploaded = run_in(home, &bob, "archive upload lab.data table")?;
    ensure!(uploaded.status.success(), "{uploaded:?}");
    let check = "find $MESOS_SANDBOX/inputs -name table | grep table";
    submit(home, &bob, "--wait -J ftp --upload lab.data", check)?;

    // The output is opened as the account, so a link leads to nothing that it could not write anyway.
    let of_root = tempfile::NamedTempFile::new()?;
    symlink(of_root.path(), home.join("link"))?;
    let id = submit(home, &bob, "-o link", "echo overwritten")?;
    wait_for_state(&bob, &id, "failed")?;
    assert_eq!(fs::read_to_string(of_root.path())?, "");
    Ok(())
}
