//! Tests the `tepui` CLI against a real cluster.

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use std::{
    io::{BufRead, BufReader, Lines, Write as _},
    path::{Path, PathBuf},
    process::{Child, ChildStderr, Command, Output, Stdio},
};
use tepui_tests::{
    cluster::{Cluster, binary, free_port, wait_for},
    http::{self, DEFAULT_TIMEOUT},
};

const AGENT_FLAGS: &[&str] = &[
    "--containerizers=process",
    "--resources=cpus:4;mem:2048;disk:4096;ports:[31000-31099]",
];

fn run_cli(cluster: &Cluster, args: &[&str]) -> Result<Output> {
    Command::new(binary("tepui"))
        .arg(format!("--master={}", cluster.master.address))
        .args(args)
        .output()
        .context("tepui")
}

fn stdout_text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn run_streams_output_and_returns_exit_status() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT_FLAGS)?;
    let script = "echo out; echo err >&2; exit 3";
    let output = run_cli(&cluster, &["run", "--name=first", "--", "sh", "-c", script])?;
    ensure!(output.status.code() == Some(3), "{output:?}");
    ensure!(stdout_text(&output) == "out\n", "{output:?}");
    ensure!(
        String::from_utf8_lossy(&output.stderr).contains("err\n"),
        "{output:?}"
    );

    let logs = run_cli(&cluster, &["logs", "first"])?;
    ensure!(stdout_text(&logs) == "out\n", "{logs:?}");
    ensure!(logs.stderr == b"err\n", "{logs:?}");
    let error = run_cli(&cluster, &["logs", "--stderr", "--tail=1", "first"])?;
    ensure!(stdout_text(&error) == "err\n", "{error:?}");
    let last = run_cli(&cluster, &["logs", "--tail=1", "first"])?;
    ensure!(
        last.stdout.is_empty() && last.stderr == b"err\n",
        "{last:?}"
    );
    let listed = run_cli(&cluster, &["ps", "--all", "--json"])?;
    let tasks: serde_json::Value = serde_json::from_slice(&listed.stdout)?;
    ensure!(tasks[0]["state"] == "TASK_FAILED", "{tasks}");
    let message = "Command exited with status 3";
    let last = tasks[0]["statuses"].as_array().and_then(|it| it.last());
    ensure!(tasks[0]["message"] == message, "{tasks}");
    // The message also appears in the last status, as in `/tasks`.
    ensure!(last.is_some_and(|it| it["message"] == message), "{tasks}");
    let agents = run_cli(&cluster, &["agents"])?;
    ensure!(stdout_text(&agents).contains("active"), "{agents:?}");
    // A closed stdout pipe ends the command silently with status 141 (`SIGPIPE`).
    let mut closed_pipe = Command::new(binary("tepui"))
        .arg(format!("--master={}", cluster.master.address))
        .args(["agents", "--json"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    drop(closed_pipe.stdout.take());
    let closed_pipe = closed_pipe.wait_with_output()?;
    ensure!(closed_pipe.status.code() == Some(141), "{closed_pipe:?}");
    ensure!(closed_pipe.stderr.is_empty(), "{closed_pipe:?}");
    let frameworks = run_cli(&cluster, &["frameworks", "--all"])?;
    ensure!(
        stdout_text(&frameworks).contains("tepui run first"),
        "{frameworks:?}"
    );
    Ok(())
}

#[test]
fn run_uses_resources_reserved_for_its_role() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(&[AGENT_FLAGS, &["--default_role=web"]].concat())?;
    let output = run_cli(&cluster, &["run", "--role=web", "--", "echo", "out"])?;
    ensure!(output.status.success(), "{output:?}");
    ensure!(stdout_text(&output) == "out\n", "{output:?}");
    Ok(())
}

#[test]
fn kill_terminates_task_of_another_framework() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT_FLAGS)?;
    let mut running = Command::new(binary("tepui"))
        .arg(format!("--master={}", cluster.master.address))
        .args(["run", "--name=long", "--", "sleep", "1000"])
        .spawn()?;
    wait_for("the task", DEFAULT_TIMEOUT, || {
        Ok(stdout_text(&run_cli(&cluster, &["ps"])?)
            .contains("RUNNING")
            .then_some(()))
    })?;
    let killed = run_cli(&cluster, &["kill", "long"])?;
    ensure!(killed.status.success(), "{killed:?}");
    let status = running.wait()?;
    ensure!(
        !status.success(),
        "run must fail when its task is killed: {status}"
    );
    Ok(())
}

#[test]
fn errors_suggest_a_remedy() -> Result<()> {
    let port = tepui_tests::cluster::free_port()?;
    let output = Command::new(binary("tepui"))
        .arg(format!("--master=127.0.0.1:{port}"))
        .arg("ps")
        .output()?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.code() == Some(4), "{output:?}");
    ensure!(error.contains("tepui local"), "{error}");
    for (args, expected_flag) in [
        (&["--prot=1"][..], "--port"),
        (&["--work_dir=/tmp/x", "--zk=zk://somewhere"], "--zk"),
        (&["--work_dir=/tmp/x", "--port=abc"], "--port"),
    ] {
        let output = Command::new(binary("tepui-master")).args(args).output()?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.code() == Some(1), "{output:?}");
        ensure!(error.contains(expected_flag), "{error}");
    }
    Ok(())
}

/// Returns master and agent flags that require authentication, and the path of a valid credential
/// file.
fn auth_flags(dir: &Path) -> Result<(Vec<String>, Vec<String>, PathBuf)> {
    let account = json!({ "principal": "ops", "secret": "hidden words" });
    let (credentials_file, secret_file) = (dir.join("credentials"), dir.join("credential"));
    std::fs::write(
        &credentials_file,
        json!({ "credentials": [account] }).to_string(),
    )?;
    std::fs::write(&secret_file, account.to_string())?;
    let credentials_file = credentials_file.display();
    let master = [
        format!("--credentials={credentials_file}"),
        "--authenticate_http_readonly".into(),
        "--authenticate_http_readwrite".into(),
        "--authenticate_http_frameworks".into(),
    ];
    let mut agent: Vec<String> = AGENT_FLAGS.iter().map(|it| (*it).to_owned()).collect();
    agent.extend([
        format!("--http_credentials={credentials_file}"),
        "--authenticate_http_readonly".into(),
        "--authenticate_http_readwrite".into(),
    ]);
    Ok((master.into(), agent, secret_file))
}

#[test]
fn every_command_supports_authentication() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (master, agent, file) = auth_flags(dir.path())?;
    let to_strs = |flags: &[String]| {
        flags
            .iter()
            .map(|it| it.clone().leak() as &str)
            .collect::<Vec<_>>()
    };
    let mut cluster = Cluster::start(&to_strs(&master))?;
    cluster.start_agent(&to_strs(&agent))?;
    let file = file.display().to_string();
    let secret = format!("--secret_file={file}");
    let run = ["run", "--name=mine", "--", "sh", "-c", "echo out; exit 3"];
    let output = wait_for("an agent", DEFAULT_TIMEOUT, || {
        let output = run_cli(
            &cluster,
            &[&["--principal=ops", &secret][..], &run].concat(),
        )?;
        Ok((output.status.code() == Some(3)).then_some(output))
    })?;
    ensure!(stdout_text(&output) == "out\n", "{output:?}");
    for (args, status) in [
        (&["ps", "--all"][..], 0),
        (&["agents"], 0),
        (&["frameworks", "--all"], 0),
        (&["logs", "mine"], 0),
        (&["explain", "--role=*"], 0),
        (&["master", "list"], 0),
        (&["state", "set", "a", "1"], 0),
        (&["kill", "nobody"], 3),
    ] {
        let authenticated = run_cli(&cluster, &[args, &[&secret]].concat())?;
        ensure!(
            authenticated.status.code() == Some(status),
            "{args:?}: {authenticated:?}"
        );
        let unauthenticated = run_cli(&cluster, args)?;
        let stderr = String::from_utf8_lossy(&unauthenticated.stderr).into_owned();
        ensure!(
            unauthenticated.status.code() == Some(1),
            "{args:?}: {unauthenticated:?}"
        );
        ensure!(stderr.contains("--secret_file"), "{args:?}: {stderr}");
    }
    let unauthenticated = run_cli(&cluster, &run)?;
    let stderr = String::from_utf8_lossy(&unauthenticated.stderr).into_owned();
    ensure!(
        !unauthenticated.status.success() && stderr.contains("--secret_file"),
        "{stderr}"
    );
    Ok(())
}

#[test]
fn master_flag_accepts_common_address_formats() -> Result<()> {
    let cluster = Cluster::start(&[])?;
    let address = cluster.master.address;
    let mut file = tempfile::NamedTempFile::new()?;
    writeln!(file, "{address}")?;
    for master in [
        format!("http://{address}"),
        format!("http://{address}/"),
        format!(" {address} ,"),
        format!("http://{address}/state"),
        format!("master@{address}"),
        format!("file://{}", file.path().display()),
    ] {
        let output = Command::new(binary("tepui"))
            .args(["--master", &master, "agents"])
            .output()?;
        ensure!(output.status.success(), "{master}: {output:?}");
    }
    let output = Command::new(binary("tepui"))
        .args(["--master=ftp:/x", "agents"])
        .output()?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.code() == Some(2) && stderr.contains("HOST:PORT"),
        "{stderr}"
    );
    Ok(())
}

/// Spawns the CLI and returns it with an iterator over its stderr lines.
fn spawn_with_stderr_lines(
    cluster: &Cluster,
    args: &[&str],
) -> Result<(Child, Lines<BufReader<ChildStderr>>)> {
    let mut run = Command::new(binary("tepui"))
        .arg(format!("--master={}", cluster.master.address))
        .args(args)
        .stderr(Stdio::piped())
        .spawn()?;
    let stderr = run.stderr.take().context("stderr")?;
    Ok((run, BufReader::new(stderr).lines()))
}

#[test]
fn run_reports_its_pending_tasks_to_the_autoscaler() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    let master = cluster.master.address;
    let wait_for_pending = |count: u32| {
        wait_for("the demand label", DEFAULT_TIMEOUT, || {
            let frameworks = http::get(master, "/frameworks")?;
            let labels = frameworks["frameworks"][0]["labels"].as_array();
            let mut labels = labels.into_iter().flatten();
            let label = labels.find(|it| it["key"] == "tepui.demand");
            let text = label.and_then(|it| it["value"].as_str());
            let demand: serde_json::Value = serde_json::from_str(text.context("no label")?)?;
            Ok((demand["pending"] == count).then_some(demand))
        })
    };
    let line = "run --detach --name=batch --patience=0 --instances=7 --cpus=1 -- sleep 60";
    let args: Vec<_> = line.split(' ').collect();
    let (mut run, _stderr) = spawn_with_stderr_lines(&cluster, &args)?;
    let demand = wait_for_pending(7)?;
    ensure!(demand["name"] == "batch" && demand["cpus"] == 1.0);
    cluster.add_agent(AGENT_FLAGS)?;
    wait_for("four tasks", DEFAULT_TIMEOUT, || {
        let tasks = http::get(master, "/tepui/v1/list/tasks")?;
        Ok((tasks["matched"] == 4).then_some(()))
    })?;
    wait_for_pending(3)?;
    cluster.add_agent(AGENT_FLAGS)?;
    ensure!(run.wait()?.success());
    wait_for_pending(0)?;
    let framework = wait_for("the detached state", DEFAULT_TIMEOUT, || {
        let list = http::get(master, "/tepui/v1/list/frameworks?where=state=detached")?;
        Ok(list["rows"][0]["id"].as_str().map(str::to_owned))
    })?;
    // Updates of the label are not events.
    let path = format!("/tepui/v1/history?where=framework={framework}");
    wait_for("only framework_subscribed", DEFAULT_TIMEOUT, || {
        Ok((http::get(master, &path)?["matched"] == 1).then_some(()))
    })?;
    let body = format!("frameworkId={framework}");
    let form = [("Content-Type", "application/x-www-form-urlencoded")];
    http::send(master, "POST", "/teardown", &form, body.as_bytes())?;
    wait_for("the end of the tasks", DEFAULT_TIMEOUT, || {
        let tasks = http::get(master, "/tepui/v1/list/tasks?where=over=false")?;
        Ok((tasks["matched"] == 0).then_some(()))
    })
}

#[test]
fn run_mentions_a_running_autoscaler_when_it_gives_up() -> Result<()> {
    let cluster = Cluster::start(&[])?;
    let set = ["state", "set", "tepui/autoscaler/leader", "127.0.0.1:4500"];
    ensure!(run_cli(&cluster, &set)?.status.success());
    let output = run_cli(&cluster, &["run", "--patience=1", "--", "true"])?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.code() == Some(124), "{output:?}");
    ensure!(stderr.contains("1 s; the autoscaler adds"), "{stderr}");
    ensure!(stderr.contains("use --patience=0"), "{stderr}");
    Ok(())
}

#[test]
fn run_explains_why_task_cannot_be_placed() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    let args = ["run", "--patience=4", "--cpus=999", "--", "true"];
    let (mut run, mut stderr) = spawn_with_stderr_lines(&cluster, &args)?;
    let line = stderr.next().context("stderr ended early")??;
    ensure!(line.contains("no agents are registered"), "{line}");
    ensure!(run.wait()?.code() == Some(124));

    cluster.add_agent(AGENT_FLAGS)?;
    let (mut run, mut stderr) = spawn_with_stderr_lines(&cluster, &args)?;
    let line = stderr.next().context("stderr ended early")??;
    ensure!(
        line.contains("the closest match (of 1 active) has 4 cpus and 2048 MB"),
        "{line}"
    );
    ensure!(run.wait()?.code() == Some(124));
    Ok(())
}

/// Covers each stage: waiting for an offer and running the task, with the master up and down.
#[test]
fn sigint_terminates_run() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT_FLAGS)?;
    let interrupt = |run: &Child| kill_process(Pid::from_child(run), Signal::INT);
    let unplaceable_args = ["run", "--cpus=999", "--", "true"];
    let long_running_args = [
        "run",
        "--name=long",
        "--",
        "sh",
        "-c",
        "echo up >&2; exec sleep 1000",
    ];

    let (mut run, mut stderr) = spawn_with_stderr_lines(&cluster, &unplaceable_args)?;
    stderr.next().context("stderr ended early")??;
    interrupt(&run)?;
    ensure!(run.wait()?.code() == Some(130));

    let (mut run, mut stderr) = spawn_with_stderr_lines(&cluster, &long_running_args)?;
    ensure!(stderr.any(|it| it.is_ok_and(|it| it == "up")));
    interrupt(&run)?;
    ensure!(
        run.wait()?.code() == Some(128 + 15),
        "expected the task's own exit status"
    );

    let (mut run, mut stderr) = spawn_with_stderr_lines(&cluster, &long_running_args)?;
    ensure!(stderr.any(|it| it.is_ok_and(|it| it == "up")));
    let (mut waiting_run, mut waiting_stderr) =
        spawn_with_stderr_lines(&cluster, &unplaceable_args)?;
    waiting_stderr.next().context("stderr ended early")??;
    cluster.master.kill()?;
    for run in [&mut run, &mut waiting_run] {
        interrupt(run)?;
        ensure!(run.wait()?.code() == Some(130));
    }
    Ok(())
}

#[test]
fn empty_environment_variables_are_ignored() -> Result<()> {
    let output = Command::new(binary("tepui"))
        .args(["state", "list"])
        .envs(
            ["MASTER", "PRINCIPAL", "SECRET", "SECRET_FILE"].map(|it| (format!("TEPUI_{it}"), "")),
        )
        .output()?;
    // Anything but a usage error (2) shows that the default master was contacted, whether or not it
    // responded.
    ensure!(output.status.code() != Some(2), "{output:?}");
    Ok(())
}

#[test]
fn local_cluster_exits_on_signal_and_cleans_up() -> Result<()> {
    for (signal, ready_marker) in [
        (Signal::INT, ""),
        (Signal::TERM, "starting"),
        (Signal::TERM, "is up"),
    ] {
        let dir = tempfile::tempdir()?;
        let mut local = Command::new(binary("tepui"))
            .args(["local", "--containerizers=process", "--agents=1"])
            .env("TMPDIR", dir.path())
            .stdout(Stdio::piped())
            .spawn()?;
        let entry_count = || std::fs::read_dir(dir.path()).map(|it| it.count());
        wait_for("the cluster's temporary directory", DEFAULT_TIMEOUT, || {
            Ok((entry_count()? > 0).then_some(()))
        })?;
        let lines = BufReader::new(local.stdout.take().context("stdout")?).lines();
        // Keeps reading the remaining output, so that the process does not exit on a closed pipe.
        let mut lines = lines.map_while(Result::ok);
        lines
            .find(|it| it.contains(ready_marker))
            .context("stdout ended early")?;
        kill_process(Pid::from_child(&local), signal)?;
        lines.for_each(drop);
        ensure!(local.wait()?.success(), "{signal:?} {ready_marker}");
        ensure!(
            entry_count()? == 0,
            "{signal:?} {ready_marker}: temporary files were left behind"
        );
    }
    Ok(())
}

#[test]
fn local_cluster_reports_process_holding_its_port() -> Result<()> {
    let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
    let port = listener.local_addr()?.port();
    let output = Command::new(binary("tepui"))
        .args([
            "local",
            &format!("--port={port}"),
            "--containerizers=process",
        ])
        .output()?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(!output.status.success(), "{error}");
    for part in [
        format!("--port={port}"),
        format!("(pid {})", std::process::id()),
    ] {
        ensure!(error.contains(&part), "no {part:?} in {error}");
    }
    Ok(())
}

#[test]
fn second_local_cluster_uses_next_free_ports() -> Result<()> {
    // Uses a private network namespace, where port 5050 is free.
    let script = r#"
        ip link set lo up
        "$1" local --containerizers=process --agents=1 >"$2/first" 2>&1 &
        until grep -q 'cluster is up' "$2/first"; do
            kill -0 $! || { cat "$2/first"; exit 1; }
            sleep 0.1
        done
        "$1" local --containerizers=process --agents=1 --demo 2>&1 </dev/null
        status=$?
        kill -INT $!
        wait $!
        exit $status"#;
    let dir = tempfile::tempdir()?;
    let output = Command::new("unshare")
        .args(["--net", "sh", "-c", script, "sh"])
        .args([binary("tepui").as_os_str(), dir.path().as_os_str()])
        // Simulates a minimal host without CA certificates.
        .env("SSL_CERT_FILE", "/dev/null")
        .env("SSL_CERT_DIR", "/dev/null")
        .output()?;
    let stdout = stdout_text(&output);
    ensure!(output.status.success(), "{stdout}");
    for port in [5050, 5051, 5052] {
        let expected = format!("port {port} is in use by tepui (pid ");
        ensure!(stdout.contains(&expected), "no {expected:?} in {stdout}");
    }
    ensure!(stdout.contains("http://127.0.0.1:5053"), "{stdout}");
    for part in [
        "dns      127.0.0.1:8054",
        "answered at http://127.0.0.1:8001/",
    ] {
        ensure!(stdout.contains(part), "no {part:?} in {stdout}");
    }
    Ok(())
}

#[test]
fn gpus_of_a_local_cluster_belong_to_one_agent() -> Result<()> {
    // Uses private namespaces, with port 5050 free and the directories of two GPUs.
    let script = r#"
        ip link set lo up
        mount -t tmpfs gpus /proc/driver
        mkdir -p /proc/driver/nvidia/gpus/0 /proc/driver/nvidia/gpus/1
        : >"$2/log"
        "$1" local --containerizers=process --work-dir="$2/cluster" >>"$2/log" 2>&1 &
        until grep -q 'cluster is up' "$2/log"; do
            kill -0 $! || { cat "$2/log" >&2; exit 1; }
            sleep 0.1
        done
        "$1" --master=127.0.0.1:5050 run --gpus=2 -- true >&2 &&
            curl -sf http://127.0.0.1:5050/slaves
        status=$?
        kill -INT $!
        wait $!
        exit $status"#;
    let dir = tempfile::tempdir()?;
    let gpus_of_agents = || -> Result<Vec<f64>> {
        let output = Command::new("unshare")
            .args(["--net", "--mount", "sh", "-c", script, "sh"])
            .args([binary("tepui").as_os_str(), dir.path().as_os_str()])
            .output()?;
        ensure!(output.status.success(), "{output:?}");
        let response: serde_json::Value = serde_json::from_slice(&output.stdout)?;
        let agents = response["slaves"].as_array().context("no agents")?;
        let gpus = agents.iter().map(|it| it["resources"]["gpus"].as_f64());
        Ok(gpus.flatten().filter(|it| *it > 0.0).collect())
    };
    assert_eq!(gpus_of_agents()?, [2.0]);
    assert_eq!(gpus_of_agents()?, [2.0], "after a restart");

    // An agent's directory without the mark is one of an older release.
    let cluster = dir.path().join("cluster");
    std::fs::remove_dir_all(&cluster)?;
    std::fs::create_dir_all(cluster.join("agent-1"))?;
    assert_eq!(gpus_of_agents()?, [2.0, 2.0]);
    Ok(())
}

#[test]
fn concurrently_started_local_clusters_get_distinct_ports() -> Result<()> {
    // Uses a private network namespace, where port 5050 is free.
    let script = r#"
        ip link set lo up
        for each in 1 2 3; do
            "$1" local --containerizers=process --agents=1 --demo >"$2/$each" 2>&1 </dev/null &
            all="$all $!"
        done
        for each in $all; do wait "$each" || status=1; done
        cat "$2"/*
        exit ${status:-0}"#;
    let dir = tempfile::tempdir()?;
    let output = Command::new("unshare")
        .args(["--net", "sh", "-c", script, "sh"])
        .args([binary("tepui").as_os_str(), dir.path().as_os_str()])
        .output()?;
    let stdout = stdout_text(&output);
    ensure!(output.status.success(), "{stdout}");
    let routed = stdout.matches("the web service answered at").count();
    ensure!(routed == 3, "{stdout}");
    Ok(())
}

#[test]
fn tasks_of_a_local_cluster_resolve_its_names() -> Result<()> {
    ["", "--task-dns"]
        .into_iter()
        .try_for_each(resolve_in_local_cluster)
}

fn resolve_in_local_cluster(flag: &str) -> Result<()> {
    // Uses a private network namespace, where port 53 is free.
    let script = r#"
        ip link set lo up
        "$1" local --containerizers=process --agents=1 $3 --no-lb >"$2/log" 2>&1 &
        until grep -q 'cluster is up' "$2/log"; do
            kill -0 $! || { cat "$2/log"; exit 1; }
            sleep 0.1
        done
        "$1" run -- sh -c 'until getent hosts leader.mesos; do sleep 0.1; done' 2>&1
        kill -INT $!
        wait $!
        cat "$2/log""#;
    let dir = tempfile::tempdir()?;
    let output = Command::new("timeout")
        .args(["60", "unshare", "--net", "sh", "-c", script, "sh"])
        .args([binary("tepui").as_os_str(), dir.path().as_os_str()])
        .arg(flag)
        .output()?;
    let stdout = stdout_text(&output);
    let is_resolved = |it: &str| it.starts_with("127.0.0.1 ") && it.ends_with(" leader.mesos");
    ensure!(stdout.lines().any(is_resolved), "{stdout}");
    ensure!(!stdout.contains("balancer"), "{stdout}");
    Ok(())
}

#[test]
fn daemons_wait_for_a_master_and_stop_on_signals() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let dns = format!(
        "dns --listen=127.0.0.1 --port={} --http_port={} --resolvers=none",
        free_port()?,
        free_port()?
    );
    let consul = format!("consul --consul=http://127.0.0.1:{}", free_port()?);
    let lb = format!(
        "lb --work_dir=. --bind=127.0.0.1 --dont_bind_http_https --stats_port={}",
        free_port()?
    );
    for (line, signal) in [
        (dns, Signal::TERM),
        (consul, Signal::INT),
        (lb, Signal::TERM),
    ] {
        let mut daemon = Command::new(binary("tepui"))
            .args(line.split(' '))
            .arg(format!("--master=127.0.0.1:{}", free_port()?))
            .arg("--log_format=json")
            .current_dir(dir.path())
            .stderr(Stdio::piped())
            .spawn()?;
        let log = BufReader::new(daemon.stderr.take().context("stderr")?).lines();
        let mut log = log.map_while(Result::ok);
        let retry = log.find(|it| it.contains("cannot watch the endpoint table; retrying"));
        kill_process(Pid::from_child(&daemon), signal)?;
        let rest: Vec<String> = log.collect();
        ensure!(daemon.wait()?.success(), "{line}: {rest:?}");
        let retry: serde_json::Value = serde_json::from_str(&retry.context(line)?)?;
        ensure!(retry["level"] == "WARN", "{retry}");
    }
    Ok(())
}
