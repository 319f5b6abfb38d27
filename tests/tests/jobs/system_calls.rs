//! The number of system calls that a process task takes.

use super::{AGENT, stdout_of};
use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;
use std::{fs, path::Path, process::Command};
use tepui_test_support::process::Process;
use tepui_tests::{
    chronos::ChronosProcess,
    cluster::{Cluster, free_port, require_program, wait_for},
    http::DEFAULT_TIMEOUT,
};

const TASKS: u64 = 50;
/// The calls of a shim and its `true` on cgroup v1, which takes more than v2, with a small margin.
const MAX_CALLS: u64 = 210;

fn fork_server_of(agent: u32) -> Result<String> {
    let mut pgrep = Command::new("pgrep");
    pgrep.args(["--parent", &agent.to_string(), "--full", "tepui-shim ready"]);
    let pid = String::from_utf8(pgrep.output()?.stdout)?;
    Ok(pid.lines().next().context("no fork server")?.to_owned())
}

/// Returns strace's table of the calls of a process and its new children during `work`.
fn count_calls(pid: &str, dir: &Path, work: impl FnOnce() -> Result<()>) -> Result<String> {
    let mut strace = Command::new("strace");
    // A debug build checks each descriptor that it closes with `fcntl`.
    strace.args(["-f", "-c", "-U", "calls,name", "-e", "!fcntl", "-p", pid]);
    let mut strace = Process::spawn(&mut strace, dir.join("strace.log"))?;
    wait_for("strace to attach", DEFAULT_TIMEOUT, || {
        let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
        Ok((!status.contains("TracerPid:\t0\n")).then_some(()))
    })?;
    work()?;
    strace.signal(Signal::INT)?;
    strace.wait_for_exit(DEFAULT_TIMEOUT)?;
    let log = strace.output();
    let table = log.lines().filter(|line| !line.starts_with("strace:"));
    Ok(Vec::from_iter(table).join("\n"))
}

#[test]
fn a_shim_and_its_task_take_few_system_calls() -> Result<()> {
    require_program("strace", "strace")?;
    require_program("pgrep", "procps")?;
    let mut cluster = Cluster::start(&[])?;
    let agent = cluster.add_agent(AGENT)?;
    let jobs = ChronosProcess::start(&cluster, free_port()?, &[])?;
    let run = |line: &str| stdout_of(&jobs, &cluster, &Vec::from_iter(line.split(' '))).map(drop);
    run(&format!("job create sweep --array {TASKS} -- true"))?;
    run("job run sweep --wait")?;

    let fork_server = fork_server_of(cluster.agents[agent].id())?;
    let table = count_calls(&fork_server, cluster.dir(), || run("job run sweep --wait"))?;
    println!("{table}");
    let total = table.lines().find_map(|line| line.strip_suffix(" total"));
    let calls = total.context("no total")?.trim().parse::<u64>()? / TASKS;
    ensure!((50..=MAX_CALLS).contains(&calls), "{calls} for each task");
    Ok(())
}
