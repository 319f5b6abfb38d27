//! The CLI says why work waits: its place in the queue, a hold or a quota.

use super::{AGENT, stdout_of};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::{
    fs::File,
    process::{Command, Stdio},
};
use tepui_tests::{
    chronos::ChronosProcess,
    cluster::{Cluster, binary, free_port, wait_for},
    http::DEFAULT_TIMEOUT,
    marathon::MarathonProcess,
};

struct Schedulers {
    jobs: ChronosProcess,
    services: MarathonProcess,
    cluster: Cluster,
}

impl Schedulers {
    fn start() -> Result<Schedulers> {
        let mut cluster = Cluster::start(&[])?;
        cluster.add_agent(AGENT)?;
        let master = cluster.master.address.to_string();
        let services = MarathonProcess::spawn(cluster.dir(), &master, free_port()?, &[])?;
        services.wait_for_leader()?;
        Ok(Schedulers {
            jobs: ChronosProcess::start(&cluster, free_port()?, &[])?,
            services,
            cluster,
        })
    }

    fn submit(&self, name: &str, mut job: Value) -> Result<()> {
        (job["name"], job["command"]) = (json!(name), json!("sleep 1000"));
        self.jobs
            .request("POST", "/v1/scheduler/iso8601", &job)
            .map(drop)
    }

    /// Repeats a command until its output has all of the texts.
    fn wait_for_output(&self, args: &str, texts: &[&str]) -> Result<()> {
        let args = Vec::from_iter(args.split(' '));
        wait_for_texts(texts, || stdout_of(&self.jobs, &self.cluster, &args))
    }

    /// Runs a command until its standard error has all of the texts.
    fn wait_for_progress(&self, args: &str, texts: &[&str]) -> Result<()> {
        let log = self.cluster.dir().join("progress");
        let mut child = Command::new(binary("tepui"))
            .args(args.split(' '))
            .current_dir(self.cluster.dir())
            .env("TEPUI_MASTER", self.cluster.master.address.to_string())
            .env("XDG_CONFIG_HOME", self.cluster.dir())
            .stdout(Stdio::null())
            .stderr(File::create(&log)?)
            .spawn()?;
        let result = wait_for_texts(texts, || Ok(std::fs::read_to_string(&log)?));
        child.kill()?;
        child.wait()?;
        result
    }
}

fn wait_for_texts(texts: &[&str], read: impl Fn() -> Result<String>) -> Result<()> {
    let mut last = String::new();
    let result = wait_for("the reason", DEFAULT_TIMEOUT, || {
        last = read()?;
        Ok(texts.iter().all(|it| last.contains(it)).then_some(()))
    });
    ensure!(result.is_ok(), "expected {texts:?} in {last:?}: {result:?}");
    Ok(())
}

#[test]
fn cli_names_the_place_and_the_hold() -> Result<()> {
    let it = Schedulers::start()?;
    let job = |cpus: u32, seconds: u32, schedule: &str| json!({"cpus": cpus, "maxCompletionTime": seconds, "role": "batch", "schedule": schedule});
    it.submit("first", job(2, 1000, "R1//P1D"))?;
    it.jobs.wait_for_runs("first", &["running"])?;
    it.submit("large", job(4, 1000, "R1//P1D"))?;
    it.submit("long", job(1, 5000, "R0//P1D"))?;
    let held = "the room is held for a larger task";
    it.wait_for_progress(
        "job run long --wait",
        &["2nd of 2 in the queue of role batch", held],
    )?;
    it.wait_for_output(
        "job show large",
        &["1st of 2 in the queue of role batch; room is held for it on"],
    )?;
    it.wait_for_output(
        "job queue --role batch",
        &["large@", "long@", "4 cpus", held],
    )?;
    let first = stdout_of(&it.jobs, &it.cluster, &["job", "queue", "-n1", "--json"])?;
    let first: Vec<Value> = serde_json::from_str(&first)?;
    ensure!(first.len() == 1 && first[0]["cpus"] == 4.0, "{first:?}");
    Ok(())
}

#[test]
fn cli_names_a_quota_that_allows_no_offers() -> Result<()> {
    let it = Schedulers::start()?;
    it.wait_for_output("quota set capped --limit=cpus=0,mem=0", &[])?;
    let quota = &["withheld from role capped on 1 agent: the quota limit of role capped"];
    it.submit("job", json!({"role": "capped", "schedule": "R0//P1D"}))?;
    it.wait_for_progress("job run job --wait", quota)?;
    it.wait_for_output("job show job", quota)?;
    it.wait_for_output("job queue", quota)?;
    let once = json!({"name": "once", "command": "true", "role": "capped"});
    std::fs::write(it.cluster.dir().join("once.json"), once.to_string())?;
    it.wait_for_progress("apply -f once.json --wait", quota)?;
    let web = json!({"id": "/capped/web", "cmd": "sleep 1000", "role": "capped", "instances": 0});
    it.services.request("POST", "/v2/apps", &web)?;
    it.services.wait_for_app("/capped/web", 0)?;
    it.wait_for_progress("service scale /capped/web 1 --wait", quota)?;
    it.wait_for_output("service explain /capped/web", quota)
}

#[test]
fn cli_names_room_that_is_kept_for_a_service() -> Result<()> {
    let it = Schedulers::start()?;
    let web = json!({"id": "/web", "cmd": "exit 1", "cpus": 4, "backoffSeconds": 300});
    it.services.request("POST", "/v2/apps", &web)?;
    it.wait_for_output("service explain /web", &["last failure"])?;
    it.submit("job", json!({"cpus": 1, "schedule": "R1//P1D"}))?;
    it.wait_for_output("job show job", &["1st of 1", "kept for a waiting task"])
}
