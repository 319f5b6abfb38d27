//! `tepui job`: manages batch jobs, which run to completion on a schedule or after other jobs.
//!
//! `tepui-chronos` runs the jobs. These commands call its Chronos-compatible API.

pub(crate) mod apply;
mod calendar;
pub(crate) mod client;
pub(crate) mod create;
pub(crate) mod demo;
mod display;
mod fetch;
mod graph;
pub(crate) mod locate;
mod queue;
pub(crate) mod scripts;
mod tasks;
pub(crate) mod wait;

use crate::{
    Context,
    commands::logs,
    confirm::{self, Impact},
    env_vars,
    exit_code::FailureKind,
    ids, output,
    response::decode,
};
use anyhow::{Result, ensure};
use clap::{Subcommand, ValueEnum};
use client::ChronosClient;
use serde_json::{Value, json};
use std::process::ExitCode;
use tepui_chronos::responses::{RunCause, StartedRunJson};

/// Options of `tepui job`.
#[derive(Debug, clap::Args)]
pub(crate) struct JobOptions {
    /// Address of the job scheduler, `tepui-chronos` (default: reached through the masters)
    #[arg(long, global = true, env = "TEPUI_JOBS", value_name = "HOST:PORT")]
    jobs: Option<String>,
    #[command(subcommand)]
    command: JobCommand,
}

#[derive(Debug, Subcommand)]
enum JobCommand {
    /// List jobs with their last and next runs
    #[command(visible_alias = "ls")]
    List,
    /// Show the details of a job and its recent runs
    #[command(visible_alias = "inspect")]
    Show(JobArg),
    /// Create a job, or all jobs defined in a file
    Create(Box<create::JobCreateOptions>),
    /// Create or update jobs, and leave unchanged ones alone
    Apply(Box<create::JobCreateOptions>),
    /// Run a job now, regardless of its schedule
    #[command(visible_alias = "start")]
    Run(JobRunOptions),
    /// List the recent runs of a job
    #[command(visible_alias = "runs")]
    History {
        #[command(flatten)]
        one: JobArg,
        /// Maximum number of runs to list
        #[arg(short = 'n', long, value_name = "RUNS")]
        lines: Option<usize>,
    },
    /// List the indexes of an array or gang run
    Tasks(tasks::TasksOptions),
    /// List the runs that wait for resources, in the order in which each role starts them
    Queue(queue::QueueOptions),
    /// Print the logs of a job run
    Logs {
        #[command(flatten)]
        one: JobArg,
        /// Run to print, as listed by `job history` (default: the latest)
        #[arg(long, value_name = "RUN")]
        run: Option<String>,
        /// Index of an array or gang to print (default: the first that failed, or else the first)
        #[arg(long)]
        index: Option<u32>,
        /// Stream the logs until the run ends
        #[arg(short, long)]
        follow: bool,
        /// Start with this many lines from the end of the logs
        #[arg(short = 'n', long, visible_alias = "tail", value_name = "LINES")]
        lines: Option<usize>,
    },
    /// Copy the logs and outputs of a job run
    Fetch(fetch::FetchOptions),
    /// Show the job dependency graph
    Graph {
        /// Print in Graphviz DOT format: `tepui job graph --dot | dot -Tsvg`
        #[arg(long)]
        dot: bool,
    },
    /// Manage calendars of days on which jobs do not run, such as holidays
    #[command(subcommand, visible_alias = "calendars")]
    Calendar(calendar::CalendarCommand),
    /// Disable a job so that it no longer runs automatically
    Disable(JobArg),
    /// Enable a disabled job
    Enable(JobArg),
    /// Kill the running and queued runs of a job
    #[command(visible_aliases = ["stop", "cancel"])]
    Kill(JobArgs),
    /// Print the state of a job's latest run: queued, running, succeeded, failed or cancelled
    State {
        #[command(flatten)]
        one: JobArg,
        /// Print only running, success or failed, as Snakemake expects
        #[arg(long)]
        short: bool,
    },
    /// Wait for the latest runs of jobs to end, and exit with the status of the first that failed
    Wait(JobArgs),
    /// Delete a job and kill its tasks
    #[command(visible_aliases = ["rm", "remove"])]
    Delete {
        #[command(flatten)]
        one: JobArg,
        /// How to handle jobs that depend on this job
        #[arg(long, value_enum, default_value_t = ChildPolicy::Refuse)]
        children: ChildPolicy,
    },
    /// List jobs or show one job, like `nomad job status`
    #[command(hide = true)]
    Status {
        /// Job to show (default: list all jobs)
        job: Option<String>,
    },
}

/// How the dependent jobs of a deleted job are handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum ChildPolicy {
    /// Do not delete the job if it has dependent jobs
    Refuse,
    /// Dependent jobs inherit its schedule or its parents
    Inherit,
    /// Dependent jobs keep their other parents; those left with none run only when started manually
    Detach,
}

#[derive(Debug, clap::Args)]
struct JobArg {
    /// Job name, a unique prefix or suffix of it, or the ID of a submitted script
    job: String,
}

#[derive(Debug, clap::Args)]
struct JobArgs {
    /// Job names, unique prefixes or suffixes of them, or IDs of submitted scripts
    #[arg(required = true, value_name = "JOB")]
    names: Vec<String>,
}

#[derive(Debug, clap::Args)]
struct JobRunOptions {
    #[command(flatten)]
    one: JobArg,
    /// Arguments that replace the job's arguments for this run
    #[arg(last = true)]
    arguments: Vec<String>,
    /// Set an environment variable for this run; NAME alone copies the value from the current
    /// environment
    #[arg(short, long = "env", value_name = "NAME=VALUE")]
    environment: Vec<String>,
    /// Wait for the run to end, and exit with a non-zero status unless it succeeded
    #[arg(short, long)]
    wait: bool,
    /// Retry this unsuccessful run within its workflow run; of an array, only the indexes that have
    /// not succeeded
    #[arg(long, value_name = "RUN", conflicts_with_all = ["arguments", "environment"])]
    again: Option<String>,
    /// Like --again, for the latest run
    #[arg(long, conflicts_with_all = ["again", "arguments", "environment"])]
    failed: bool,
}

/// Runs a `tepui job` subcommand.
pub(crate) async fn run(context: &Context, options: JobOptions) -> Result<ExitCode> {
    let client = ChronosClient::discover(context, options.jobs.as_deref()).await?;
    match options.command {
        JobCommand::List | JobCommand::Status { job: None } => {
            display::list(context, &client).await?
        }
        JobCommand::Show(JobArg { job }) | JobCommand::Status { job: Some(job) } => {
            let name = client.resolve_name(&job).await?;
            display::show(context, &client, &name).await?;
        }
        JobCommand::Create(args) => create::run(context, &client, &args, false).await?,
        JobCommand::Apply(args) => create::run(context, &client, &args, true).await?,
        JobCommand::Run(args) => return start_run(context, &client, &args).await,
        JobCommand::History { one: target, lines } => {
            let name = client.resolve_name(&target.job).await?;
            let mut runs = client.runs(&name).await?;
            runs.truncate(lines.unwrap_or(usize::MAX));
            display::name_hosts(context, &mut runs).await;
            display::print_history(context, &name, &runs)?;
        }
        JobCommand::Tasks(args) => tasks::list(context, &client, &args).await?,
        JobCommand::Queue(args) => queue::list(context, &client, &args).await?,
        JobCommand::Logs {
            one: target,
            run,
            index,
            follow,
            lines,
        } => {
            let name = client.resolve_name(&target.job).await?;
            let task = locate::choose_task(context, &client, &name, run.as_deref(), index).await?;
            let selection = logs::LogSelection::both_streams(follow, lines);
            return logs::print_job_task(context, task, &selection).await;
        }
        JobCommand::Fetch(args) => return fetch::run(context, &client, args).await,
        JobCommand::Graph { dot: true } => {
            let graph = client.get_text("/graph/dot").await?;
            output::print_line(format_args!("{}", graph.trim_end()))?;
        }
        JobCommand::Graph { dot: false } => graph::show(context, &client).await?,
        JobCommand::Calendar(args) => calendar::run(context, &client, args).await?,
        JobCommand::Disable(args) => set_disabled(context, &client, &args.job, true).await?,
        JobCommand::Enable(args) => set_disabled(context, &client, &args.job, false).await?,
        JobCommand::Kill(args) => {
            for job in &args.names {
                kill_runs(context, &client, job).await?;
            }
        }
        JobCommand::State { one, short } => {
            scripts::print_state(context, &client, &one.job, short).await?
        }
        JobCommand::Wait(args) => return scripts::wait_for(&client, &args.names).await,
        JobCommand::Delete {
            one: target,
            children,
        } => {
            let name = client.resolve_name(&target.job).await?;
            if children == ChildPolicy::Refuse {
                ensure_no_children(&client, &name).await?;
            }
            confirm::prompt(
                context,
                Impact::Irreversible,
                &format!("Delete job {name}?"),
            )?;
            let children = match children {
                ChildPolicy::Refuse => "refuse",
                ChildPolicy::Inherit => "inherit",
                ChildPolicy::Detach => "detach",
            };
            let query = [("children", children)];
            client
                .request("DELETE", &client::job_path(&name), &query, &Value::Null)
                .await?;
            print_result(context, &name, "deleted")?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints the outcome of an operation on a job or calendar.
fn print_result(context: &Context, name: &str, outcome: &str) -> Result<()> {
    let result = json!({ "name": name });
    output::print_result(context, &result, &format!("{name}: {outcome}"))
}

/// Kills all running and queued runs of a job.
async fn kill_runs(context: &Context, client: &ChronosClient, job_name: &str) -> Result<()> {
    let name = client.resolve_name(job_name).await?;
    confirm::prompt(
        context,
        Impact::Normal,
        &format!("Kill all running and queued runs of {name}?"),
    )?;
    let runs = client.runs(&name).await?;
    let active = runs.iter().filter(|it| client::is_active(it));
    let mut killed = Vec::new();
    for run in active.map(|run| run.id.as_str()) {
        let path = format!(
            "{}/runs/{}",
            client::job_path(&name),
            client::run_timestamp(run)
        );
        client.request("DELETE", &path, &[], &Value::Null).await?;
        killed.push(run);
    }
    let message = match killed.len() {
        0 => format!("{name}: no running or queued runs"),
        1 => format!("{name}: killing 1 run"),
        count => format!("{name}: killing {count} runs"),
    };
    let result = json!({ "name": name, "runs": killed });
    output::print_result(context, &result, &message)
}

/// Fails if other jobs depend on the job, with an error that explains the `--children` options.
async fn ensure_no_children(client: &ChronosClient, name: &str) -> Result<()> {
    let jobs = client.jobs().await?;
    let children = jobs
        .iter()
        .filter(|job| job.parents.iter().any(|parent| parent == name));
    let children: Vec<&str> = children.map(|job| &*job.name).collect();
    ensure!(
        children.is_empty(),
        "cannot delete a job that has dependent jobs ({}); pass --children=inherit to give them \
         its schedule or parents, or --children=detach to leave them only their other parents",
        children.join(", ")
    );
    Ok(())
}

/// Returns the overrides for a single run: replacement arguments and additional environment
/// variables.
fn run_overrides(options: &JobRunOptions) -> Result<Value> {
    let mut overrides = json!({ "environmentVariables": parse_environment(&options.environment)? });
    if !options.arguments.is_empty() {
        overrides["arguments"] = options.arguments.as_slice().into();
    }
    Ok(overrides)
}

/// Converts `--env` arguments to Chronos `environmentVariables` entries.
fn parse_environment(env_args: &[String]) -> Result<Vec<Value>> {
    let variables = env_args.iter().map(|it| env_vars::parse_env_var(it));
    let variables =
        variables.map(|it| it.map(|(name, value)| json!({ "name": name, "value": value })));
    variables.collect()
}

/// Starts or retries a run and, with `--wait`, waits for it to end.
async fn start_run(
    context: &Context,
    client: &ChronosClient,
    options: &JobRunOptions,
) -> Result<ExitCode> {
    let name = client.resolve_name(&options.one.job).await?;
    confirm::prompt(context, Impact::Normal, &format!("Run {name} now?"))?;
    let runs = format!("{}/runs", client::job_path(&name));
    let again = if options.failed {
        Some(started_run(client, &name, None).await?.decoded.id)
    } else {
        options.again.clone()
    };
    let id = match &again {
        None => {
            let response = client
                .request("POST", &runs, &[], &run_overrides(options)?)
                .await?;
            decode::<Option<StartedRunJson>>(&response)?
                .unwrap_or_default()
                .run
        }
        Some(run) => {
            let path = format!("{runs}/{}", client::run_timestamp(run));
            client.request("PUT", &path, &[], &Value::Null).await?;
            // The response has no run ID, so use the newest run that is a retry.
            let runs = client.runs(&name).await?;
            let retry = runs
                .iter()
                .find(|run| matches!(run.known_cause(), Some(RunCause::Repeat(_))));
            retry.map_or("", |run| run.id.as_str()).to_owned()
        }
    };
    if !options.wait {
        let message = format!("{id}: submitted; follow it with `tepui job logs -f {name}`");
        output::print_result(context, &json!({ "name": name, "run": id }), &message)?;
        return Ok(ExitCode::SUCCESS);
    }
    let run = wait::wait_for_run(client, &name, &id).await?;
    let status = &*run.status;
    output::print_result(context, &run.json, &format!("{id}: {status}"))?;
    tasks::report_failures(client, &name, &run).await;
    Ok(match status {
        "succeeded" => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    })
}

/// Disables or enables automatic runs of a job.
async fn set_disabled(
    context: &Context,
    client: &ChronosClient,
    job_name: &str,
    is_disabled: bool,
) -> Result<()> {
    let name = client.resolve_name(job_name).await?;
    let question = if is_disabled {
        format!("Disable {name}?")
    } else {
        format!("Enable {name}?")
    };
    confirm::prompt(context, Impact::Normal, &question)?;
    client.set_disabled(&name, is_disabled).await?;
    let outcome = if is_disabled { "disabled" } else { "enabled" };
    print_result(context, &name, outcome)
}

/// Returns `run` or, if that is `None`, the latest run that has an attempt.
async fn started_run(
    client: &ChronosClient,
    name: &str,
    run: Option<&str>,
) -> Result<client::ListedRun> {
    let runs = client.runs(name).await?;
    let list_command = format!("tepui job history {name}");
    let run_stamp = match run {
        Some(run) => {
            let stamps = runs.iter().map(|run| client::run_timestamp(&run.id));
            Some(ids::resolve_partial(
                "run",
                &list_command,
                client::run_timestamp(run),
                stamps,
            )?)
        }
        None => None,
    };
    let is_selected = |run: &client::ListedRun| {
        let stamp = client::run_timestamp(&run.id);
        run_stamp.as_ref().is_none_or(|run| run == stamp)
    };
    let mut runs = runs.into_iter().filter(is_selected);
    runs.find(|run| !run.attempts.is_empty()).ok_or_else(|| {
        let missing = match &run_stamp {
            Some(run) => format!("run {run} of job {name} has no task"),
            None => format!("no task found in the run history of job {name}"),
        };
        let message = format!("{missing}; see `{list_command}` for the reason");
        FailureKind::NotFound.error(message)
    })
}
