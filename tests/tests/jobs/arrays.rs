//! Arrays of real tasks.

use super::{AGENT, stdout_of, tepui};
use anyhow::{Result, ensure};
use serde_json::json;
use std::{fs, process::Command, time::Duration};
use tepui_tests::{
    chronos::ChronosProcess,
    cluster::{Cluster, binary, free_port, wait_for},
    http::DEFAULT_TIMEOUT,
    masters::MultiMasterCluster,
    scheduler_process::SchedulerProcess,
};

#[test]
fn failed_indexes_keep_their_logs_and_run_again() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let jobs = ChronosProcess::start(&cluster, free_port()?, &[])?;
    let dir = cluster.dir().display();
    let definition = format!(
        r#"
name: sweep
schedule: manual
retries: 0
command: echo "$RATE" | tee -a {dir}/ran; [ $TEPUI_TASK_INDEX != 1 ] || [ -e {dir}/fixed ]
array:
  parallelism: 1
  parameters:
    - RATE: 0.10
    - RATE: $(exit 3); "a"
    - RATE: 007
"#
    );
    fs::write(format!("{dir}/sweep.yaml"), definition)?;
    let run = |line: &str| stdout_of(&jobs, &cluster, &Vec::from_iter(line.split(' ')));
    let expect = |line: &str, text: &str| {
        let stdout = run(line)?;
        ensure!(stdout.contains(text), "{line}: {stdout}");
        Ok(())
    };
    expect(&format!("job apply -f {dir}/sweep.yaml"), "created")?;
    let failed = tepui(&jobs, &cluster, &["job", "run", "sweep", "--wait"])?;
    let stderr = String::from_utf8_lossy(&failed.stderr);
    ensure!(
        !failed.status.success() && stderr.contains("failed indexes: 1\n"),
        "{failed:?}"
    );
    expect(&format!("job apply -f {dir}/sweep.yaml"), "unchanged")?;
    expect("job history sweep", "2 of 3 succeeded, 1 failed")?;
    expect("job tasks sweep --state failed", "exited with status 1")?;
    expect("job logs sweep", "$(exit 3)")?;
    expect("job logs sweep --index 2", "007")?;
    expect("job show sweep", " of 128 MB, ")?;

    fs::write(format!("{dir}/fixed"), "")?;
    expect("job run sweep --failed --wait", "succeeded")?;
    let ran = fs::read_to_string(format!("{dir}/ran"))?;
    ensure!(
        ran == "0.10\n$(exit 3); \"a\"\n007\n$(exit 3); \"a\"\n",
        "{ran}"
    );
    Ok(())
}

/// `make test-arrays` sets it to 10,000.
fn array_count() -> Result<usize> {
    Ok(std::env::var("ARRAY_COUNT").map_or(Ok(200), |count| count.parse())?)
}

#[test]
fn every_index_runs_once_through_kills_of_both_leaders_and_an_agent() -> Result<()> {
    run_through_kills(array_count()?, "off")
}

#[test]
fn every_index_of_chunks_runs_once_through_kills_of_both_leaders_and_an_agent() -> Result<()> {
    run_through_kills(10 * array_count()?, "auto")
}

fn run_through_kills(count: usize, chunk: &str) -> Result<()> {
    let mut cluster = MultiMasterCluster::start(3, &[])?;
    cluster.add_agent(AGENT)?;
    cluster.add_agent(AGENT)?;
    let (dir, masters) = (cluster.dir().to_owned(), cluster.addresses());
    let start_scheduler =
        || SchedulerProcess::spawn("tepui-chronos", &dir, &masters, free_port()?, &[]);
    let mut scheduler = start_scheduler()?;
    let command = format!("echo $TEPUI_TASK_INDEX >> {}/ran", dir.display());
    let job = json!({"name": "sweep", "schedule": "manual", "retries": 0, "command": command, "array": {"count": count, "chunk": chunk}});
    let cli = |args: &[&str]| {
        let mut command = Command::new(binary("tepui"));
        command
            .args(args)
            .env("TEPUI_MASTER", &masters)
            .env("XDG_CONFIG_HOME", &dir);
        command
    };
    wait_for("the job", DEFAULT_TIMEOUT, || {
        scheduler.request("POST", "/v1/scheduler/iso8601", &job)?;
        Ok(cli(&["job", "list"])
            .output()?
            .status
            .success()
            .then_some(()))
    })?;
    let mut waiter = cli(&["job", "run", "sweep", "--wait"]).spawn()?;
    let ran = || -> Result<Vec<usize>> {
        let lines = fs::read_to_string(dir.join("ran"))?;
        Ok(lines.lines().map(str::parse).collect::<Result<_, _>>()?)
    };
    let timeout = DEFAULT_TIMEOUT + Duration::from_millis(20) * count as u32;
    let kills = if count < 10_000 { 3 } else { 9 };
    for kill in 1..=kills {
        wait_for("progress", timeout, || {
            Ok((ran()?.len() >= count * kill / (kills + 1)).then_some(()))
        })?;
        match kill % 3 {
            1 => cluster.restart(cluster.wait_for_leader()?)?,
            2 => drop(std::mem::replace(&mut scheduler, start_scheduler()?)),
            _ => {
                cluster.agents[0].kill()?;
                cluster.restart_agent(0, AGENT)?;
            }
        }
    }
    let status = wait_for("the run's end", timeout, || Ok(waiter.try_wait()?))?;
    ensure!(
        status.success(),
        "{:?}",
        cli(&["job", "history", "sweep"]).output()
    );
    let mut indexes = ran()?;
    indexes.sort_unstable();
    let first_wrong = (0..count).find(|index| indexes.get(*index) != Some(index));
    ensure!(
        indexes.len() == count && first_wrong.is_none(),
        "{} indexes ran, and the first wrong one is {first_wrong:?}",
        indexes.len()
    );
    Ok(())
}
