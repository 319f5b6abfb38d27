//! `tepui probe`: checks the masters or a scheduler, and prints the result for `zabbix_sender`.
//!
//! The item keys are those of INDIGO's Mesos, Marathon and Chronos probes.

mod cycle;
mod items;
mod workload;

use crate::{
    Context,
    confirm::{self, Impact},
    output, time_format,
};
use anyhow::Result;
use serde_json::json;
use std::{process::ExitCode, time::Duration};
use workload::{Kind, Workload};

/// Options of `tepui probe`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example: tepui probe marathon --host Marathon | zabbix_sender -z SERVER -i -\n\n\
     A scheduler's probe prints its values whether it succeeds or not. Exit status: 0 if every \
     step succeeded, 124 if the task did not run in time, and nonzero after any other failure."
)]
pub(crate) struct ProbeOptions {
    /// Name of the Zabbix host that gets the values; with `-`, zabbix_sender chooses it
    #[arg(long, global = true, default_value = "-", value_name = "NAME", value_parser = items::parse_host)]
    host: String,
    #[command(subcommand)]
    target: Target,
}

#[derive(Debug, clap::Subcommand)]
enum Target {
    /// Read the leading master's metrics
    #[command(visible_alias = "master")]
    Mesos,
    /// Create a service, wait until its task runs, and delete it
    #[command(visible_alias = "service")]
    Marathon {
        /// Address of the service scheduler, `tepui-marathon` (default: reached through the
        /// masters)
        #[arg(long, env = "TEPUI_SERVICES", value_name = "HOST:PORT")]
        services: Option<String>,
        #[command(flatten)]
        task: TaskOptions,
    },
    /// Create a job, wait until it has run successfully, and delete it
    #[command(visible_alias = "job")]
    Chronos {
        /// Address of the job scheduler, `tepui-chronos` (default: reached through the masters)
        #[arg(long, env = "TEPUI_JOBS", value_name = "HOST:PORT")]
        jobs: Option<String>,
        #[command(flatten)]
        task: TaskOptions,
    },
}

#[derive(Debug, clap::Args)]
struct TaskOptions {
    /// Name of the service or job. Probes that run at the same time need different names (default:
    /// zabbix-test-app or zabbix-test-job)
    #[arg(long, value_parser = workload::parse_name)]
    name: Option<String>,
    /// Docker image with `sh` and `sleep`, such as busybox (default: run a process on the host)
    #[arg(long)]
    image: Option<String>,
    /// CPUs of the task
    #[arg(long, default_value_t = 0.01, value_parser = workload::parse_cpus)]
    cpus: f64,
    /// Maximum time to wait for the task, such as 90s or 5m
    #[arg(long, default_value = "60s", value_name = "TIME", value_parser = time_format::parse_duration)]
    timeout: Duration,
}

/// Runs `tepui probe`.
pub(crate) async fn run(context: &Context, options: ProbeOptions) -> Result<ExitCode> {
    let print = |items: &[items::Item]| {
        let lines = items::sender_lines(&options.host, items);
        output::print_result(context, &items::to_json(items), &lines)
    };
    let (kind, address, task) = match options.target {
        Target::Mesos => {
            // Unlike `/metrics/snapshot`, this call is redirected to the leader.
            let response = context.api()?.call("GET_METRICS", json!({})).await?;
            print(&items::of_metrics(&response)?)?;
            return Ok(ExitCode::SUCCESS);
        }
        Target::Marathon { services, task } => (Kind::App, services, task),
        Target::Chronos { jobs, task } => (Kind::Job, jobs, task),
    };
    let workload = Workload {
        kind,
        name: task.name.unwrap_or_else(|| kind.default_name().to_owned()),
        image: task.image,
        cpus: task.cpus,
    };
    let question = format!("Create and delete {workload}?");
    confirm::prompt(context, Impact::Normal, &question)?;
    let (steps, result) = cycle::run(context, address.as_deref(), &workload, task.timeout).await;
    print(&items::of_steps(&steps))?;
    result.map(|()| ExitCode::SUCCESS)
}
