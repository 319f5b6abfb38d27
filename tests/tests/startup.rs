//! Tests startup errors, and `--check`, which validates flags, environment variables and files
//! without starting.

mod servers;

use anyhow::{Context, Result, ensure};
use std::{
    net::{Ipv4Addr, TcpListener},
    path::Path,
    process::{Command, Output},
    time::Duration,
};
use tepui_tests::{
    cluster::{Cluster, binary, free_port, wait_for},
    http,
    masters::MultiMasterCluster,
};

/// Runs a binary with only the given environment variables.
fn run(name: &str, arguments: &[&str], environment: &[(&str, &str)]) -> Result<Output> {
    let mut command = Command::new(binary(name));
    command.args(arguments).env_clear();
    command.envs(environment.iter().copied());
    command.output().with_context(|| name.to_owned())
}

fn combined_output(output: &Output) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    text(&output.stdout) + &text(&output.stderr)
}

fn assert_output(output: &Output, status: i32, parts: &[&str]) -> Result<()> {
    let printed = combined_output(output);
    ensure!(
        output.status.code() == Some(status),
        "{:?}: {printed}",
        output.status
    );
    for part in parts {
        ensure!(printed.contains(part), "{part}: {printed}");
    }
    Ok(())
}

#[test]
fn check_reports_all_errors_without_side_effects() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let work_dir = directory.path().join("work");
    let work_dir = format!("--work_dir={}", work_dir.display());
    let occupied = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let port = format!("--port={}", occupied.local_addr()?.port());
    let credentials = directory.path().join("credentials");
    std::fs::write(&credentials, "{\"credentials\": 5}")?;
    let credentials = format!("--credentials={}", credentials.display());

    let good = run("tepui-master", &["--check", "--port=0", &work_dir], &[])?;
    assert_output(&good, 0, &["tepui-master: configuration is valid"])?;
    ensure!(
        !directory.path().join("work").exists(),
        "--check created the work directory"
    );
    let bad = [
        "--check",
        &work_dir,
        &port,
        &credentials,
        "--peers=203.0.113.1:5052,203.0.113.2:5052",
        "--whitelist=/nowhere",
        "--log_dir=/proc/log",
        "--domain={",
        "--prot=1",
    ];
    let environment = [
        ("MESOS_HOOKS", "x"),
        ("MESOS_QUORUM", "7"),
        ("MESOS_REGISTRY", "in_memory"),
    ];
    let output = run("tepui-master", &bad, &environment)?;
    let parts = [
        "--port: cannot listen on 127.0.0.1:",
        "--credentials",
        "no entry matches this master",
        "--whitelist",
        "--log_dir",
        "--domain",
        "--prot",
        "MESOS_HOOKS is not supported",
        "--quorum=7",
        "MESOS_REGISTRY: ",
    ];
    assert_output(&output, 1, &parts)?;

    let agent = ["--check", "--port=0", "--master=127.0.0.1:1", &work_dir];
    assert_output(
        &run("tepui-agent", &agent, &[])?,
        0,
        &["configuration is valid"],
    )?;
    ensure!(
        !directory.path().join("work").exists(),
        "--check created the work directory"
    );
    let bad = [
        "--check",
        &port,
        "--work_dir=/dev/null/x",
        "--credential=/nowhere",
        "--docker_config=/nowhere",
    ];
    let environment = [("MESOS_ISOLATION", "cgroups/cpu,disk/xfs")];
    let output = run("tepui-agent", &bad, &environment)?;
    let parts = [
        "--master is required",
        "--port",
        "--work_dir",
        "--credential",
        "--docker_config",
        "MESOS_ISOLATION is not supported: disk/xfs",
    ];
    assert_output(&output, 1, &parts)
}

#[test]
fn leave_out_still_ignores_flags_that_became_supported() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let work_dir = format!("--work_dir={}", directory.path().display());
    let environment = [("MESOS_FIREWALL_RULES", "{")];
    let mut flags = vec!["--check", "--port=0", &work_dir];
    let output = run("tepui-master", &flags, &environment)?;
    assert_output(&output, 1, &["MESOS_FIREWALL_RULES"])?;
    flags.push("--leave_out=hooks,firewall_rules");
    let output = run("tepui-master", &flags, &environment)?;
    assert_output(&output, 0, &["listed in --leave_out"])
}

/// All errors are also reported without `--check`. An environment variable fails the start just as
/// its flag does.
#[test]
fn failed_start_reports_all_errors() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let work_dir = format!("--work_dir={}", directory.path().display());
    for (environment, expected_error) in [
        (("MESOS_HOOKS", "x"), "MESOS_HOOKS"),
        (("MESOS_QUORUM", "2"), "--peers=HOST1:5052,HOST2:5052"),
        (("MESOS_MODULES", "{\"libraries\": []}"), "MESOS_MODULES"),
        (("TEPUI_FIREWALL_RULES", "[]"), "TEPUI_FIREWALL_RULES"),
    ] {
        let output = run("tepui-master", &[&work_dir, "--zk=x"], &[environment])?;
        assert_output(&output, 1, &[expected_error, "--zk: "])?;
    }
    Ok(())
}

#[test]
fn log_files_use_mesos_paths() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let log_dir = format!("--log_dir={}", directory.path().display());
    let mut cluster = Cluster::start(&[&log_dir])?;
    let agent = cluster.add_agent(&["--containerizers=process", &log_dir, "--quiet"])?;
    let master = cluster.master.address;
    let agent = cluster.agents[agent].address;
    for (address, path, link) in [
        (master, "/master/log", "mesos-master.INFO"),
        (agent, "/slave/log", "mesos-slave.INFO"),
    ] {
        wait_for("a line in the log", Duration::from_secs(10), || {
            let read = http::get(address, &format!("/files/read?path={path}&offset=0"))?;
            let text = std::fs::read_to_string(Path::new(directory.path()).join(link))?;
            let data = read["data"].as_str().unwrap_or_default();
            Ok((!data.is_empty() && text.starts_with(data)).then_some(()))
        })?;
    }
    ensure!(
        !cluster.agents[0].output().contains("INFO"),
        "the agent printed INFO lines despite --quiet"
    );
    Ok(())
}

/// Several masters on one host can use the same Raft port on different addresses.
#[test]
fn masters_on_several_loopback_addresses() -> Result<()> {
    let mut masters = MultiMasterCluster::configure(3, &[])?;
    let port = free_port()?;
    let hosts = ["127.0.0.1", "127.0.0.2", "127.0.0.3"];
    let peers = hosts.map(|it| format!("{it}:{port}")).join(",");
    for (index, host) in hosts.iter().enumerate() {
        masters.update_flags(index, |it| {
            *it = vec![
                format!("--raft_ip={host}"),
                format!("--raft_port={port}"),
                format!("--peers={peers}"),
            ];
        });
        masters.start_master(index)?;
    }
    masters.wait_for_leader().map(drop)
}

#[test]
fn check_reads_files_as_they_were_typed() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let work_dir = format!("--work_dir={}", directory.path().join("work").display());
    let flag = |name: &str, text: &str| -> Result<String> {
        let path = directory.path().join(name);
        let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let bytes: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        std::fs::write(&path, bytes)?;
        Ok(format!("--{name}=file://{}", path.display()))
    };
    let check = |name: &str, flags: &[&str]| {
        run(
            name,
            &[&["--check", "--port=0", &work_dir], flags].concat(),
            &[],
        )
    };

    let credentials = flag("credentials", "# the operators\nann secret\n")?;
    let acls = flag("acls", "// from Mesos\n{\"set_quotas\": []}")?;
    let weights = flag("weights", "web = 2\nbatch=1\n")?;
    let output = check("tepui-master", &[&credentials, &acls, &weights])?;
    assert_output(&output, 0, &["warning: --acls: line 2: set_quotas"])?;

    let credentials = flag("credentials", "# staff\n")?;
    let acls = flag("acls", "{\n\"view_task\": []}")?;
    let output = check("tepui-master", &[&credentials, &acls])?;
    assert_output(
        &output,
        1,
        &[
            "no entries",
            "line 2: view_task",
            "did you mean view_tasks?",
        ],
    )?;

    let resources = flag("resources", "# limits\ncpus:1\nmemory:512\n")?;
    let attributes = flag("attributes", "rack:a\nzone\n")?;
    let output = check(
        "tepui-agent",
        &["--master=127.0.0.1:1", &resources, &attributes],
    )?;
    assert_output(
        &output,
        1,
        &["warning: --resources: \"memory\"", "--attributes: line 2"],
    )
}
