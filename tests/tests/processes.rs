//! Tests tasks that run as host processes: resource limits, kills, output, fetching and health
//! checks.

use anyhow::{Result, ensure};
use serde_json::json;
use std::{
    fs::Permissions,
    os::unix::{fs::PermissionsExt, process::CommandExt},
    process::Command,
    time::Duration,
};
use tepui_tests::{
    cluster::{Cluster, wait_for},
    http,
    scheduler::{self, TestScheduler},
};

const AGENT: &[&str] = &[
    "--containerizers=process",
    "--cgroups_enable_cfs",
    "--resources=cpus:4;mem:4096;disk:4096;ports:[31000-31099]",
];

fn start_cluster(name: &str) -> Result<(Cluster, TestScheduler, serde_json::Value)> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let mut scheduler = TestScheduler::subscribe_default(cluster.master.address, name)?;
    let offer = scheduler.wait_for_offer(|offer| scheduler::scalar_amount(offer, "cpus") >= 2.0)?;
    Ok((cluster, scheduler, offer))
}

#[test]
fn oom_kill_is_reported_as_memory_limitation() -> Result<()> {
    let (_cluster, mut scheduler, offer) = start_cluster("greedy")?;
    let task = scheduler::command_task("greedy", &offer, 0.5, 32.0, "tail /dev/zero");
    scheduler.launch(&offer, vec![task])?;
    let status = scheduler.wait_for_state("greedy", "TASK_FAILED")?;
    ensure!(
        status["reason"] == "REASON_CONTAINER_LIMITATION_MEMORY",
        "{status}"
    );
    Ok(())
}

/// A kill also terminates a grandchild that has left the task's session.
#[test]
fn kill_terminates_all_descendants() -> Result<()> {
    let (cluster, mut scheduler, offer) = start_cluster("family")?;
    let marker = format!("{}.25", 100_000 + std::process::id());
    let line = format!("setsid sh -c 'sleep {marker} & exec sleep {marker}' & exec sleep {marker}");
    let task = scheduler::command_task("family", &offer, 0.5, 64.0, &line);
    scheduler.launch(&offer, vec![task])?;
    scheduler.wait_for_state("family", "TASK_RUNNING")?;
    wait_for(
        "the task's processes to start",
        http::DEFAULT_TIMEOUT,
        || Ok((count_sleep_processes(&marker)? >= 3).then_some(())),
    )?;
    scheduler.call_expecting_accepted(
        json!({ "type": "KILL", "kill": { "task_id": { "value": "family" } } }),
    )?;
    scheduler.wait_for_state("family", "TASK_KILLED")?;
    wait_for(
        "the task's processes to exit",
        Duration::from_secs(10),
        || Ok((count_sleep_processes(&marker)? == 0).then_some(())),
    )?;
    drop(cluster);
    Ok(())
}

/// Counts the `sleep` processes whose argument is `marker`.
fn count_sleep_processes(marker: &str) -> Result<usize> {
    let mut count = 0;
    for process in procfs::process::all_processes()? {
        // A process may exit while it is being inspected.
        let argv = process.and_then(|it| it.cmdline()).unwrap_or_default();
        if argv.len() == 2 && argv[0] == "sleep" && argv[1] == marker {
            count += 1;
        }
    }
    Ok(count)
}

/// Other users on the host can read neither a task's environment nor its output.
#[test]
fn other_host_users_cannot_read_task_secrets() -> Result<()> {
    let (cluster, mut scheduler, offer) = start_cluster("secretive")?;
    let secret = format!("hunter{}", std::process::id());
    let mut task =
        scheduler::command_task("secretive", &offer, 0.5, 32.0, "echo $SECRET; sleep 600");
    let environment = json!({ "variables": [{ "name": "SECRET", "value": secret }] });
    task["command"]["environment"] = environment;
    scheduler.launch(&offer, vec![task])?;
    scheduler.wait_for_state("secretive", "TASK_RUNNING")?;
    let directory = cluster.dir();
    std::fs::set_permissions(directory, Permissions::from_mode(0o755))?;
    let files_readable_by = |user: u32| -> Result<String> {
        let mut grep = Command::new("grep");
        grep.args(["-rlas", &secret])
            .arg(directory)
            .current_dir("/");
        let matches = grep.uid(user).gid(user).output()?;
        Ok(String::from_utf8(matches.stdout)?)
    };
    // Root finds the secret in the master's log, the agent's checkpoints and the task's output.
    wait_for(
        "the secret to reach all three files",
        http::DEFAULT_TIMEOUT,
        || Ok((files_readable_by(0)?.lines().count() >= 3).then_some(())),
    )?;
    let matches = files_readable_by(65_534)?;
    ensure!(matches.is_empty(), "{matches}");
    // Files that were needed only for the launch have been deleted.
    let matches = files_readable_by(0)?;
    ensure!(!matches.contains("/containers/"), "{matches}");
    // A volume bypasses the permissions of parent directories, so the file itself must be
    // protected.
    let checkpoints = cluster.agents[0].work_dir.join("meta/checkpoint.log");
    ensure!(
        matches.contains(&checkpoints.display().to_string()),
        "{matches}"
    );
    let offer = scheduler.wait_for_offer(|_| true)?;
    let mut task = scheduler::command_task("curious", &offer, 0.1, 32.0, "cat loot");
    task["command"]["user"] = json!("nobody");
    task["container"] = json!({
        "type": "MESOS",
        "volumes": [{ "host_path": checkpoints, "container_path": "loot", "mode": "RO" }]
    });
    scheduler.launch(&offer, vec![task])?;
    scheduler.wait_for_state("curious", "TASK_FAILED")?;
    let stderr = read_task_output(&cluster, &scheduler, "curious", "stderr")?;
    ensure!(stderr.contains("Permission denied"), "{stderr}");
    Ok(())
}

#[test]
fn kill_escalates_after_grace_period() -> Result<()> {
    let (_cluster, mut scheduler, offer) = start_cluster("stubborn")?;
    let polite = "trap 'echo bye; exit 0' TERM; echo up; while :; do sleep 0.05; done";
    let stubborn = "trap '' TERM; echo up; while :; do sleep 0.05; done";
    let mut tasks = vec![
        scheduler::command_task("polite", &offer, 0.2, 32.0, polite),
        scheduler::command_task("stubborn", &offer, 0.2, 32.0, stubborn),
    ];
    tasks[1]["kill_policy"] = json!({ "grace_period": { "nanoseconds": 200_000_000 } });
    scheduler.launch(&offer, tasks)?;
    for id in ["polite", "stubborn"] {
        scheduler.wait_for_state(id, "TASK_RUNNING")?;
        scheduler.call_expecting_accepted(
            json!({ "type": "KILL", "kill": { "task_id": { "value": id } } }),
        )?;
        scheduler.wait_for_state(id, "TASK_KILLED")?;
    }
    Ok(())
}

/// On SIGTERM the shell exits immediately, while the server that it started needs time to shut
/// down.
#[test]
fn child_of_shell_gets_full_grace_period() -> Result<()> {
    let (cluster, mut scheduler, offer) = start_cluster("server")?;
    let line = "sh -c 'trap \"echo closing; sleep 1; echo closed; exit 0\" TERM; \
                echo up; while :; do sleep 0.1; done'; true";
    let mut task = scheduler::command_task("server", &offer, 0.2, 32.0, line);
    // Longer than any timeout in this test.
    task["kill_policy"] = json!({ "grace_period": { "nanoseconds": 3_600_000_000_000_u64 } });
    scheduler.launch(&offer, vec![task])?;
    scheduler.wait_for_state("server", "TASK_RUNNING")?;
    let stdout = |expected: &'static str| {
        wait_for(expected, http::DEFAULT_TIMEOUT, || {
            let actual = read_task_output(&cluster, &scheduler, "server", "stdout")?;
            Ok((actual == expected).then_some(()))
        })
    };
    stdout("up\n")?;
    scheduler.call_expecting_accepted(
        json!({ "type": "KILL", "kill": { "task_id": { "value": "server" } } }),
    )?;
    stdout("up\nclosing\nclosed\n")?;
    scheduler.wait_for_state("server", "TASK_KILLED")?;
    Ok(())
}

/// Returns the full contents of one of a task's output files.
fn read_task_output(
    cluster: &Cluster,
    scheduler: &TestScheduler,
    task: &str,
    file: &str,
) -> Result<String> {
    let framework = &scheduler.framework_id;
    let path = format!("/frameworks/{framework}/executors/{task}/runs/latest/{file}");
    let path = format!("/files/read?path={path}&offset=0");
    let read = http::get(cluster.agents[0].address, &path)?;
    Ok(read["data"].as_str().unwrap_or_default().to_owned())
}

/// The work directory is removed while the agent is down, as an agent error message advises. The
/// master reports the task as lost, so its processes must be killed.
#[test]
fn lost_task_is_killed_after_work_dir_removal() -> Result<()> {
    let (mut cluster, mut scheduler, offer) = start_cluster("lost")?;
    let marker = format!("{}.5", 100_000 + std::process::id());
    let line = format!("setsid sleep {marker} & sleep {marker}");
    let task = scheduler::command_task("lost", &offer, 0.2, 32.0, &line);
    scheduler.launch(&offer, vec![task])?;
    scheduler.wait_for_state("lost", "TASK_RUNNING")?;
    wait_for("both processes", http::DEFAULT_TIMEOUT, || {
        Ok((count_sleep_processes(&marker)? == 2).then_some(()))
    })?;
    cluster.agents[0].kill()?;
    std::fs::remove_dir_all(&cluster.agents[0].work_dir)?;
    cluster.restart_agent(0, AGENT)?;
    scheduler.wait_for_state("lost", "TASK_LOST")?;
    wait_for(
        "the task's processes to exit",
        http::DEFAULT_TIMEOUT,
        || Ok((count_sleep_processes(&marker)? == 0).then_some(())),
    )
}

/// In a packed Python environment, the interpreter is a symlink to the host's.
#[test]
fn archive_with_absolute_symlink_is_extracted() -> Result<()> {
    let (cluster, mut scheduler, offer) = start_cluster("packed")?;
    let directory = cluster.dir().join("pack");
    std::fs::create_dir_all(directory.join("env/bin"))?;
    std::os::unix::fs::symlink("/bin/sh", directory.join("env/bin/python3"))?;
    std::os::unix::fs::symlink("python3", directory.join("env/bin/python"))?;
    let archive = cluster.dir().join("env.tar.gz");
    let tar_status = std::process::Command::new("tar")
        .arg("-czf")
        .args([&archive, std::path::Path::new("-C"), &directory])
        .arg("env")
        .status()?;
    ensure!(tar_status.success(), "tar: {tar_status}");
    let mut task =
        scheduler::command_task("packed", &offer, 0.2, 32.0, "env/bin/python -c 'echo 1'");
    task["command"]["uris"] = json!([{ "value": archive }]);
    scheduler.launch(&offer, vec![task])?;
    scheduler.wait_for_state("packed", "TASK_FINISHED")?;
    ensure!(read_task_output(&cluster, &scheduler, "packed", "stdout")? == "1\n");
    Ok(())
}

/// A launch error appears in the status update and in the sandbox's stderr. Unsupported fields are
/// not silently ignored.
#[test]
fn launch_errors_are_written_to_sandbox_stderr() -> Result<()> {
    let (cluster, mut scheduler, offer) = start_cluster("failing")?;
    let task = |id: &str| scheduler::command_task(id, &offer, 0.1, 32.0, "true");
    let mut program = task("program");
    program["command"] = json!({ "shell": false, "value": "/no/such/program" });
    let mut user = task("user");
    user["command"]["user"] = json!("no-such-user");
    let mut network = task("network");
    network["container"] = json!({ "type": "MESOS", "network_infos": [{ "name": "front" }] });
    let all = [
        (program, "program", "TASK_FAILED", "/no/such/program"),
        (user, "user", "TASK_LOST", "no-such-user"),
        (
            network,
            "network",
            "TASK_FAILED",
            "--network_cni_config_dir",
        ),
    ];
    scheduler.launch(&offer, all.iter().map(|it| it.0.clone()).collect())?;
    for (_, id, state, expected_text) in all {
        let status = scheduler.wait_for_state(id, state)?;
        let message = status["message"].as_str().unwrap_or_default();
        ensure!(message.contains(expected_text), "{status}");
        let stderr = read_task_output(&cluster, &scheduler, id, "stderr")?;
        ensure!(stderr.contains(expected_text), "{id}: {stderr}");
    }
    Ok(())
}

/// A task's CPU usage matches its allocation. A busy host may give it less than its quota in any
/// CFS period, so only the periods in which it was throttled count toward the lower bound.
#[test]
fn cfs_quota_enforces_fractional_cpu() -> Result<()> {
    // Small enough that even a busy host can provide it.
    const CPUS: f64 = 0.1;
    const QUOTA_SECONDS: f64 = CPUS * 0.1;
    let (cluster, mut scheduler, offer) = start_cluster("spinner")?;
    let task = scheduler::command_task("spinner", &offer, CPUS, 32.0, "while :; do :; done");
    scheduler.launch(&offer, vec![task])?;
    scheduler.wait_for_state("spinner", "TASK_RUNNING")?;
    let sample_when_throttled = |times: f64| {
        wait_for("the task to be throttled", http::DEFAULT_TIMEOUT, || {
            let all = http::get(cluster.agents[0].address, "/monitor/statistics")?;
            let number = |name: &str| all[0]["statistics"][name].as_f64().unwrap_or(0.0);
            let cpu = number("cpus_user_time_secs") + number("cpus_system_time_secs");
            let throttled = number("cpus_nr_throttled");
            Ok((throttled >= times).then_some([cpu, number("cpus_nr_periods"), throttled]))
        })
    };
    let first = sample_when_throttled(1.0)?;
    let last = sample_when_throttled(first[2] + 30.0)?;
    let [cpu, periods, throttled] = [0, 1, 2].map(|it| last[it] - first[it]);
    // The margins cover the kernel's accounting in clock ticks.
    ensure!(
        (throttled * QUOTA_SECONDS * 0.6..periods * QUOTA_SECONDS * 1.4).contains(&cpu),
        "{cpu} s of CPU in {periods} periods, {throttled} of them throttled"
    );
    Ok(())
}

#[test]
fn health_checks_are_reported_and_kill_unhealthy_tasks() -> Result<()> {
    let (_cluster, mut scheduler, offer) = start_cluster("patient")?;
    let mut task = scheduler::command_task("patient", &offer, 0.2, 32.0, "touch well; sleep 1000");
    task["health_check"] = json!({
        "type": "COMMAND", "command": { "value": "test -e well" },
        "delay_seconds": 0, "interval_seconds": 0.2, "timeout_seconds": 5,
        "grace_period_seconds": 60, "consecutive_failures": 2
    });
    let mut unhealthy = scheduler::command_task("sick", &offer, 0.2, 32.0, "sleep 1000");
    unhealthy["health_check"] = json!({
        "type": "COMMAND", "command": { "value": "false" },
        "delay_seconds": 0, "interval_seconds": 0.2, "timeout_seconds": 5,
        "grace_period_seconds": 0, "consecutive_failures": 2
    });
    scheduler.launch(&offer, vec![task, unhealthy])?;
    loop {
        let status = scheduler.wait_for_update("patient", http::DEFAULT_TIMEOUT)?;
        if status["healthy"] == true {
            ensure!(
                status["reason"] == "REASON_TASK_HEALTH_CHECK_STATUS_UPDATED",
                "{status}"
            );
            break;
        }
    }
    let killed = scheduler.wait_for_state("sick", "TASK_KILLED")?;
    ensure!(killed["healthy"] == false, "{killed}");
    scheduler.call_expecting_accepted(json!({ "type": "TEARDOWN" }))
}

/// Checks the behavior described in `docs/run/probes.md`, including probe statuses in reconciliation
/// updates.
#[test]
fn probe_statuses_are_reported_individually() -> Result<()> {
    let (_cluster, mut scheduler, offer) = start_cluster("probed")?;
    let mut task = scheduler::command_task("probed", &offer, 0.2, 32.0, "touch up; sleep 1000");
    let closed_addr = tepui_tests::cluster::free_address()?;
    task["probes"] = json!([
        { "name": "up", "command": { "value": "test -e up" }, "health": true, "delay_seconds": 0,
          "interval_seconds": 0.2, "grace_period_seconds": 0 },
        { "name": "web", "http": { "port": closed_addr.port() }, "delay_seconds": 0,
          "interval_seconds": 0.2, "grace_period_seconds": 0 }
    ]);
    let mut invalid = scheduler::command_task("odd", &offer, 0.2, 32.0, "true");
    invalid["probes"] = json!([{ "name": "odd" }]);
    scheduler.launch(&offer, vec![task, invalid])?;
    let error = scheduler.wait_for_state("odd", "TASK_ERROR")?;
    let message = error["message"].as_str().unwrap_or_default();
    ensure!(message.contains("probes[0]"), "{error}");
    let expected_probe_status = |status: &serde_json::Value| {
        let find_probe = |name: &str| {
            let all = status["probe_statuses"].as_array()?;
            all.iter().find(|it| it["name"] == name).cloned()
        };
        let (up, web) = (find_probe("up")?, find_probe("web")?);
        (up["success"] == true && web["success"] == false).then_some(web)
    };
    let web = loop {
        let status = scheduler.wait_for_update("probed", http::DEFAULT_TIMEOUT)?;
        if let Some(web) = expected_probe_status(&status) {
            ensure!(status["healthy"] == true, "{status}");
            break web;
        }
    };
    let cause = web["message"].as_str().unwrap_or_default();
    ensure!(cause.contains("refused"), "{web}");
    scheduler
        .call_expecting_accepted(json!({ "type": "RECONCILE", "reconcile": { "tasks": [] } }))?;
    loop {
        let status = scheduler.wait_for_update("probed", http::DEFAULT_TIMEOUT)?;
        if status["reason"] == "REASON_RECONCILIATION" {
            ensure!(
                expected_probe_status(&status).is_some() && status["healthy"] == true,
                "{status}"
            );
            return Ok(());
        }
    }
}

#[test]
fn uris_are_fetched_and_failures_name_them() -> Result<()> {
    let (cluster, mut scheduler, offer) = start_cluster("fetcher")?;
    let file = cluster.dir().join("input.txt");
    std::fs::write(&file, "content\n")?;
    let mut good = scheduler::command_task("good", &offer, 0.2, 32.0, "cat input.txt");
    good["command"]["uris"] = json!([{ "value": format!("file://{}", file.display()) }]);
    let mut bad = scheduler::command_task("bad", &offer, 0.2, 32.0, "true");
    bad["command"]["uris"] = json!([{ "value": "file:///not/there.tar.gz" }]);
    scheduler.launch(&offer, vec![good, bad])?;
    scheduler.wait_for_state("good", "TASK_FINISHED")?;
    let failed = scheduler.wait_for_state("bad", "TASK_FAILED")?;
    ensure!(
        failed["reason"] == "REASON_CONTAINER_LAUNCH_FAILED",
        "{failed}"
    );
    let message = failed["message"].as_str().unwrap_or_default();
    ensure!(message.contains("/not/there.tar.gz"), "{message}");
    ensure!(read_task_output(&cluster, &scheduler, "good", "stdout")? == "content\n");
    Ok(())
}

mod networks;
