//! The Slurm provider: a node is a batch job that runs an agent, and has the job's name.

use super::{
    AgentLauncher, PortSlots,
    agent::{PortRange, parse_range},
    process,
};
use anyhow::{Context as _, Result};
use std::time::Duration;
use tepui_autoscaler_machine::Amounts;
use tokio::sync::Mutex;

/// A job's comment records its range of task ports after this prefix.
const PORTS_COMMENT: &str = "tepui-ports:";

#[derive(Debug)]
pub(crate) struct SlurmProvider {
    pub(crate) agent: AgentLauncher,
    pub(crate) shape: Amounts,
    /// `None` if each job has a compute node to itself. It is locked from the choice of a range
    /// until the job is in the queue.
    pub(crate) ports: Option<Mutex<PortSlots>>,
    /// The time limit of a job.
    pub(crate) time: Duration,
    pub(crate) sbatch_flags: Vec<String>,
    pub(crate) timeout: Duration,
}

impl SlurmProvider {
    pub(super) async fn create(&self, node: &str, masters: &str) -> Result<()> {
        let dir = &self.agent.work_dir;
        let created = tokio::fs::create_dir_all(dir).await;
        created.with_context(|| format!("cannot create {}", dir.display()))?;
        let (mut ports, mut _lock) = (None, None);
        if let Some(slots) = &self.ports {
            let slots = slots.lock().await;
            let comments = self.queue("%k").await?;
            let taken = comments
                .iter()
                .filter_map(|it| it.strip_prefix(PORTS_COMMENT));
            ports = Some(slots.choose(&taken.filter_map(parse_range).collect::<Vec<_>>())?);
            _lock = Some(slots);
        }
        let (flags, script) = self.job(node, masters, ports);
        self.run("sbatch", &flags, &script).await.map(drop)
    }

    pub(super) async fn delete(&self, node: &str) -> Result<()> {
        let flags = self.own_jobs_flags(&[&format!("--name={node}")]);
        self.run("scancel", &flags, "").await.map(drop)
    }

    pub(super) async fn list(&self) -> Result<Vec<String>> {
        self.queue("%j").await
    }

    /// Returns one field of each of this user's jobs that has not ended.
    async fn queue(&self, field: &str) -> Result<Vec<String>> {
        let format = format!("--format={field}");
        let flags = self.own_jobs_flags(&["--noheader", "--all", &format]);
        let output = self.run("squeue", &flags, "").await?;
        let output = String::from_utf8_lossy(&output);
        // With `--clusters`, a heading precedes the jobs of each cluster.
        let jobs = output.lines().filter(|it| !it.starts_with("CLUSTER: "));
        Ok(jobs.map(|it| it.trim().to_owned()).collect())
    }

    /// Returns `more`, and the flags that select this user's jobs where `sbatch` submits them.
    fn own_jobs_flags(&self, more: &[&str]) -> Vec<String> {
        let mut flags = vec![format!("--user={}", rustix::process::getuid().as_raw())];
        // sbatch also accepts the abbreviation.
        let clusters = self.sbatch_flags.iter().filter_map(|it| {
            it.strip_prefix("--clusters=")
                .or(it.strip_prefix("--cluster="))
        });
        flags.extend(clusters.map(|it| format!("--clusters={it}")));
        flags.extend(more.iter().map(|it| (*it).to_owned()));
        flags
    }

    /// Returns the flags of `sbatch` and the job's script.
    fn job(&self, node: &str, masters: &str, ports: Option<PortRange>) -> (Vec<String>, String) {
        let [cpus, mem, _, gpus] = self.shape.to_array().map(f64::ceil);
        let minutes = self.time.as_secs().div_ceil(60);
        // Slurm refuses two kinds of request for one resource.
        let lacks = |prefix: &str| !self.sbatch_flags.iter().any(|it| it.starts_with(prefix));
        let mut flags = Vec::new();
        flags.extend(lacks("--cpus-per-gpu").then(|| format!("--cpus-per-task={cpus}")));
        flags.extend(lacks("--mem-per-").then(|| format!("--mem={mem}M")));
        flags.push(format!("--output={node}.log"));
        flags.extend((gpus > 0.0 && lacks("--gpus")).then(|| format!("--gres=gpu:{gpus}")));
        // The last occurrence of a flag wins, so the operator can override only those above.
        flags.extend_from_slice(&self.sbatch_flags);
        flags.extend([
            format!("--job-name={node}"),
            format!("--time={minutes}"),
            format!("--chdir={}", self.agent.work_dir.display()),
            "--nodes=1".to_owned(),
            "--ntasks=1".to_owned(),
            "--no-requeue".to_owned(),
        ]);
        flags.extend(ports.map(|(begin, end)| format!("--comment={PORTS_COMMENT}{begin}-{end}")));

        // The agent must have left before Slurm ends the job.
        let lifetime = 60 * minutes - (15 * minutes).min(60);
        let defaults = vec![
            format!("--master={masters}"),
            format!("--lifetime={lifetime}secs"),
            "--containerizers=mesos".to_owned(),
        ];
        let mut words = vec![self.agent.program.display().to_string()];
        words.extend(self.agent.arguments(node, ports, defaults));
        let quote = |word: &String| format!("'{}'", word.replace('\'', r"'\''"));
        let words: Vec<_> = words.iter().map(quote).collect();
        (flags, format!("#!/bin/sh\nexec {}\n", words.join(" ")))
    }

    async fn run(&self, program: &str, flags: &[String], input: &str) -> Result<Vec<u8>> {
        let mut command = process::command(program);
        // These variables are filters, which would hide jobs.
        for (name, _) in std::env::vars_os() {
            let starts_with = |it: &str| name.as_encoded_bytes().starts_with(it.as_bytes());
            if starts_with("SQUEUE_") || starts_with("SCANCEL_") {
                command.env_remove(name);
            }
        }
        process::run(command.args(flags), input, self.timeout).await
    }
}

#[cfg(test)]
mod tests {
    use crate::{Config, provider::Provider};

    #[test]
    fn a_job_requests_the_shape_and_passes_text_unchanged() {
        let config = Config::parse(
            r#"[[pools]]
            name = "hpc"
            resources = "cpus:1.5;mem(web):400;gpus:2;ports:[100-199]"
            attributes = "note:it's $(id) `id`"
            max = 2
            [pools.provider]
            type = "slurm"
            work_dir = "/scratch/a b"
            partition = "short"
            time = "1h"
            program = "echo"
            agent_flags = ["--port=5051"]"#,
        );
        let Provider::Slurm(slurm) = &config.unwrap().providers["hpc"] else {
            panic!("not a Slurm pool");
        };
        let (flags, script) = slurm.job("hpc-1", "m:5050", Some((150, 199)));
        assert_eq!(
            flags.join(" "),
            "--cpus-per-task=2 --mem=400M --output=hpc-1.log --gres=gpu:2 --partition=short \
             --job-name=hpc-1 --time=60 --chdir=/scratch/a b --nodes=1 --ntasks=1 --no-requeue \
             --comment=tepui-ports:150-199"
        );
        let output = std::process::Command::new("sh")
            .args(["-c", &script])
            .output();
        assert_eq!(
            String::from_utf8_lossy(&output.unwrap().stdout),
            "server agent --ephemeral --work_dir=/scratch/a b/hpc-1 \
             --resources=cpus:1.5;mem(web):400;gpus:2;ports:[150-199] \
             --attributes=note:it's $(id) `id`;autoscaler_pool:hpc;autoscaler_node:hpc-1 \
             --master=m:5050 --lifetime=3540secs --containerizers=mesos --port=5051\n"
        );
    }

    #[test]
    fn sbatch_flags_replace_requests_and_select_the_cluster() {
        let config = Config::parse(
            r#"[[pools]]
            name = "hpc"
            resources = "cpus:2;mem:400;gpus:2"
            max = 2
            [pools.provider]
            type = "slurm"
            work_dir = "/scratch"
            time = "1h"
            sbatch_flags = ["--mem-per-cpu=200", "--gpus-per-node=2", "--clusters=east"]"#,
        );
        let Provider::Slurm(slurm) = &config.unwrap().providers["hpc"] else {
            panic!("not a Slurm pool");
        };
        let flags = slurm.job("hpc-1", "m:5050", None).0.join(" ");
        let expected = "--cpus-per-task=2 --output=hpc-1.log --mem-per-cpu=200 --gpus-per-node=2 ";
        assert!(flags.starts_with(expected), "{flags}");
        assert_eq!(
            slurm.own_jobs_flags(&["--all"])[1..],
            ["--clusters=east", "--all"]
        );
    }
}
