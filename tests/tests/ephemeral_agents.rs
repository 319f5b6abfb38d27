//! Agents in a batch job: cgroup limits, `--lifetime`, `--idle_timeout` and `--ephemeral`.

use anyhow::{Context as _, Result};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Command},
    time::{SystemTime, UNIX_EPOCH},
};
use tepui_tests::{
    cluster::{Cluster, binary, free_port, wait_for},
    http::{self, DEFAULT_TIMEOUT},
    marathon::MarathonProcess,
    scheduler::{TestScheduler, command_task, scalar_amount},
};

/// An agent that is restarted in place and need not become active. Killed on drop.
struct TestAgent {
    child: Child,
    work_dir: PathBuf,
    port: u16,
}

impl TestAgent {
    /// Starts the agent as a member of the cgroups in `cgroups`.
    fn start(cluster: &Cluster, cgroups: &[PathBuf], flags: &[&str]) -> Result<TestAgent> {
        let (work_dir, port) = (cluster.dir().join("agent"), free_port()?);
        Ok(TestAgent {
            child: spawn_agent(cluster, &work_dir, port, cgroups, flags)?,
            work_dir,
            port,
        })
    }

    fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    fn restart(&mut self, cluster: &Cluster, flags: &[&str]) -> Result<()> {
        self.kill();
        self.child = spawn_agent(cluster, &self.work_dir, self.port, &[], flags)?;
        Ok(())
    }

    /// Restarts an agent with a lifetime of one hour as if it had this many seconds left.
    fn restart_with_seconds_left(&mut self, cluster: &Cluster, seconds: u64) -> Result<()> {
        self.kill();
        let start_ms = (unix_seconds()? + seconds - 3600) * 1000;
        let saved = json!({ "start_ms": start_ms, "length_ms": 3_600_000 });
        fs::write(self.work_dir.join("meta/lifetime.json"), saved.to_string())?;
        self.restart(cluster, &["--lifetime=1hrs"])
    }

    fn wait_for_exit(&mut self) -> Result<Option<i32>> {
        let exited = || Ok(self.child.try_wait()?);
        Ok(wait_for("the agent to exit", 2 * DEFAULT_TIMEOUT, exited)?.code())
    }
}

impl Drop for TestAgent {
    fn drop(&mut self) {
        self.kill();
        let log = fs::read_to_string(self.work_dir.with_extension("log"));
        println!("{}", log.unwrap_or_default());
    }
}

fn spawn_agent(
    cluster: &Cluster,
    work_dir: &Path,
    port: u16,
    cgroups: &[PathBuf],
    flags: &[&str],
) -> Result<Child> {
    let script = r#"for it in $CGROUPS; do echo $$ >"$it/cgroup.procs" || exit 9; done; exec "$@""#;
    let cgroups = Vec::from_iter(cgroups.iter().map(|it| it.display().to_string()));
    let log = work_dir.with_extension("log");
    let log = File::options().create(true).append(true).open(log)?;
    let child = Command::new("sh")
        .args(["-c", script, "sh"])
        .env("CGROUPS", cgroups.join(" "))
        .arg(binary("tepui-agent"))
        .arg(format!("--master={}", cluster.master.address))
        .arg(format!("--work_dir={}", work_dir.display()))
        .arg(format!("--port={port}"))
        .arg("--containerizers=process")
        .args(flags)
        .stdout(log.try_clone()?)
        .stderr(log)
        .spawn()?;
    Ok(child)
}

fn unix_seconds() -> Result<u64> {
    Ok(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs())
}

/// Launches a task that runs until it is killed, and returns its main process.
fn run_task(
    scheduler: &mut TestScheduler,
    offer: &Value,
    id: &str,
) -> Result<procfs::process::Process> {
    scheduler.launch(offer, vec![command_task(id, offer, 0.1, 32.0, "sleep 600")])?;
    let status = scheduler.wait_for_state(id, "TASK_RUNNING")?;
    let pid = status["container_status"]["executor_pid"].as_i64();
    Ok(procfs::process::Process::new(
        pid.context("executor_pid")? as i32
    )?)
}

fn terminate(pid: i32) -> Result<()> {
    Ok(kill_process(
        Pid::from_raw(pid).context("pid")?,
        Signal::TERM,
    )?)
}

/// Waits until the agent list shows the agent in this state, or lacks it.
fn wait_for_listing(cluster: &Cluster, id: &Value, state: Option<&str>) -> Result<()> {
    wait_for(&format!("the state {state:?}"), DEFAULT_TIMEOUT, || {
        let list = http::get(cluster.master.address, "/tepui/v1/list/agents")?;
        let mut rows = list["rows"].as_array().context("rows")?.iter();
        let row = rows.find(|it| it["id"] == id["value"]);
        Ok((row.and_then(|it| it["state"].as_str()) == state).then_some(()))
    })
}

/// The cgroups of a batch job with half a CPU and 400 MB. As in Slurm, the limits are on the job,
/// and the processes in its step.
struct JobCgroups {
    steps: Vec<PathBuf>,
}

impl JobCgroups {
    fn create() -> Result<JobCgroups> {
        let (mount, own) = (
            Path::new("/sys/fs/cgroup"),
            fs::read_to_string("/proc/self/cgroup")?,
        );
        let own_memory = own
            .lines()
            .find_map(|it| Some(it.split_once(":memory:/")?.1));
        let limits = match own_memory {
            Some(own) => [
                (
                    mount.join("memory").join(own),
                    "memory.limit_in_bytes",
                    "400M",
                ),
                (mount.join("cpu"), "cpu.cfs_quota_us", "50000"),
            ],
            None => [
                (mount.to_owned(), "memory.max", "400M"),
                (mount.to_owned(), "cpu.max", "50000 100000"),
            ],
        };
        let mut cgroups = JobCgroups { steps: Vec::new() };
        for (parent, file, value) in limits {
            let job = parent.join(format!("slurm-tepui-test-{}", std::process::id()));
            cgroups.steps.push(job.join("step_batch"));
            fs::create_dir_all(job.join("step_batch"))?;
            fs::write(job.join(file), value)?;
        }
        Ok(cgroups)
    }
}

impl Drop for JobCgroups {
    fn drop(&mut self) {
        for dir in self.steps.iter().flat_map(|it| it.ancestors().take(2)) {
            let _ = wait_for("an empty cgroup", DEFAULT_TIMEOUT, || {
                Ok((fs::remove_dir(dir).is_ok() || !dir.exists()).then_some(()))
            });
        }
    }
}

#[test]
fn agent_offers_the_limits_of_its_job_and_keeps_its_tasks_in_it() -> Result<()> {
    let job = JobCgroups::create()?;
    let cluster = Cluster::start(&[])?;
    let mut agent = TestAgent::start(&cluster, &job.steps, &[])?;
    let mut scheduler = TestScheduler::subscribe_default(cluster.master.address, "test")?;
    let offer = scheduler.wait_for_offer(|_| true)?;
    assert_eq!(scalar_amount(&offer, "cpus"), 0.5);
    assert_eq!(scalar_amount(&offer, "mem"), 336.0);
    let task = run_task(&mut scheduler, &offer, "t")?;
    let cgroups = |pid: i32| fs::read_to_string(format!("/proc/{pid}/cgroup"));
    assert_eq!(cgroups(task.pid)?, cgroups(agent.child.id() as i32)?);

    // Outside the job, it is the same agent with the same resources.
    agent.kill();
    wait_for_listing(&cluster, &offer["agent_id"], Some("disconnected"))?;
    agent.restart(&cluster, &[])?;
    wait_for_listing(&cluster, &offer["agent_id"], Some("active"))?;
    let agents = http::get(cluster.master.address, "/slaves")?;
    assert_eq!(agents["slaves"][0]["resources"]["mem"], 336.0);
    assert!(task.is_alive());
    Ok(())
}

#[test]
fn lifetime_is_announced_and_ends_with_a_drain() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    let before = unix_seconds()?;
    let mut agent = TestAgent::start(&cluster, &[], &["--lifetime=1hrs"])?;
    let info = json!({ "user": "root", "name": "test", "failover_timeout": 600 });
    let mut scheduler = TestScheduler::subscribe(cluster.master.address, info.clone())?;
    let offer = scheduler.wait_for_offer(|_| true)?;
    let (id, start) = (&offer["agent_id"], &offer["unavailability"]["start"]);
    let seconds = start["nanoseconds"].as_u64().context("start")? / 1_000_000_000;
    assert!((before..=unix_seconds()?).contains(&(seconds - 3570)));
    run_task(&mut scheduler, &offer, "t")?;

    // The test framework holds the rest of the agent until it disconnects.
    let mut info = info;
    info["id"] = json!({ "value": scheduler.framework_id });
    drop(scheduler);
    let marathon = MarathonProcess::start(&cluster, free_port()?)?;
    let app = json!({ "id": "/web", "cmd": "sleep 600", "cpus": 0.1, "mem": 32, "instances": 1 });
    assert_eq!(
        http::post(marathon.address, "/v2/apps", &[], &app)?.status,
        201
    );
    marathon.wait_for_app("/web", 1)?;

    // The service moves to another agent on the same host.
    cluster.add_agent(&["--containerizers=process"])?;
    agent.restart_with_seconds_left(&cluster, 590)?;
    wait_for_listing(&cluster, id, Some("draining"))?;
    wait_for("the service to move", DEFAULT_TIMEOUT, || {
        let tasks = http::get(marathon.address, "/v2/apps/web/tasks")?["tasks"].take();
        let has_moved = tasks[1].is_null() && tasks[0]["state"] == "TASK_RUNNING";
        Ok((has_moved && tasks[0]["slaveId"] != id["value"]).then_some(()))
    })?;

    cluster.restart_master()?;
    wait_for_listing(&cluster, id, Some("draining"))?;
    let mut scheduler = TestScheduler::subscribe(cluster.master.address, info)?;
    scheduler.wait_for_event("an inverse offer", DEFAULT_TIMEOUT, |it| {
        it["inverse_offers"]["inverse_offers"][0]["agent_id"] == *id
    })?;

    agent.restart_with_seconds_left(&cluster, 30)?;
    let status = scheduler.wait_for_state("t", "TASK_KILLED")?;
    assert_eq!(status["reason"], "REASON_AGENT_DRAINING");
    assert_eq!(agent.wait_for_exit()?, Some(0));
    assert!(!agent.work_dir.join("meta/lifetime.json").exists());
    wait_for_listing(&cluster, id, None)
}

#[test]
fn idle_agent_leaves_after_its_last_task() -> Result<()> {
    let cluster = Cluster::start(&[])?;
    let mut agent = TestAgent::start(&cluster, &[], &["--idle_timeout=1hrs"])?;
    let mut scheduler = TestScheduler::subscribe_default(cluster.master.address, "test")?;
    let offer = scheduler.wait_for_offer(|_| true)?;
    let command = "until [ -e \"$0\" ]; do sleep 0.1; done; sleep 1.5";
    let trigger = cluster.dir().join("finish");
    let command = format!("sh -c '{command}' {}", trigger.display());
    scheduler.launch(&offer, vec![command_task("t", &offer, 0.1, 32.0, &command)])?;
    scheduler.wait_for_state("t", "TASK_RUNNING")?;

    // The task outlasts the timeout, and is not killed.
    agent.kill();
    wait_for_listing(&cluster, &offer["agent_id"], Some("disconnected"))?;
    agent.restart(&cluster, &["--idle_timeout=1secs"])?;
    wait_for_listing(&cluster, &offer["agent_id"], Some("active"))?;
    fs::write(trigger, "")?;
    scheduler.wait_for_state("t", "TASK_FINISHED")?;
    assert_eq!(agent.wait_for_exit()?, Some(0));
    wait_for_listing(&cluster, &offer["agent_id"], None)
}

#[test]
fn ephemeral_agent_leaves_on_sigterm_and_when_marked_gone() -> Result<()> {
    let cluster = Cluster::start(&[])?;
    let mut agent = TestAgent::start(&cluster, &[], &["--ephemeral"])?;
    let mut scheduler = TestScheduler::subscribe_default(cluster.master.address, "test")?;
    let first = scheduler.wait_for_offer(|_| true)?;
    let task = run_task(&mut scheduler, &first, "t")?;
    terminate(agent.child.id() as i32)?;
    scheduler.wait_for_state("t", "TASK_LOST")?;
    assert_eq!(agent.wait_for_exit()?, Some(0));
    assert!(!task.is_alive());
    wait_for_listing(&cluster, &first["agent_id"], None)?;

    agent.restart(&cluster, &["--ephemeral"])?;
    let second = scheduler.wait_for_offer(|it| it["agent_id"] != first["agent_id"])?;
    let task = run_task(&mut scheduler, &second, "u")?;
    let agent_id = json!({ "agent_id": second["agent_id"] });
    let call = json!({ "type": "MARK_AGENT_GONE", "mark_agent_gone": agent_id });
    assert_eq!(
        http::post(cluster.master.address, "/api/v1", &[], &call)?.status,
        200
    );
    assert_eq!(agent.wait_for_exit()?, Some(0));
    assert!(!task.is_alive());
    Ok(())
}

#[test]
fn ephemeral_agent_exits_without_a_master() -> Result<()> {
    let cluster = Cluster::start(&[])?;
    let mut agent = TestAgent::start(&cluster, &[], &["--ephemeral"])?;
    let mut scheduler = TestScheduler::subscribe_default(cluster.master.address, "test")?;
    let offer = scheduler.wait_for_offer(|_| true)?;
    let task = run_task(&mut scheduler, &offer, "t")?;
    cluster.master.signal(Signal::STOP)?;
    terminate(agent.child.id() as i32)?;
    assert_eq!(agent.wait_for_exit()?, Some(0));
    assert!(!task.is_alive());
    Ok(())
}
