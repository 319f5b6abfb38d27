//! `tepui submit`: queues a batch script once, as Slurm's `sbatch` does. The job scheduler runs it.

mod directives;
mod environment;
mod files;
mod options;
mod resources;
mod values;

use crate::{
    Context,
    commands::{
        gpu_hosts::{self, Host},
        job::{client::ChronosClient, scripts},
        teams,
    },
    exit_code::FailureKind,
    output,
};
use anyhow::{Context as _, Result, ensure};
use options::BatchOptions;
use resources::Layout;
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    error::Error,
    fs::File,
    io::{self, Read as _},
    path::{Path, PathBuf},
    process::ExitCode,
};
use tepui_chronos::responses::{Dependency, DependencyCondition, Submission, SubmissionRequest};
use tepui_workload::results::UPLOAD_PREFIX;

/// How much of a script's name becomes part of its job's.
const MAX_NAME_CHARS: usize = 60;

/// Options of `tepui submit`.
#[derive(Debug, clap::Args)]
#[command(
    args_override_self = true,
    after_help = "\
The script's #SBATCH lines take the same options, from --job-name on; the command line wins.

Examples:
  tepui submit fit.sh data.csv
  id=$(tepui submit --array 1-100%10 --time 30 sweep.sh)
  tepui submit --dependency afterok:$id --wrap 'python3 plot.py'
  tepui job wait $id && tepui job fetch $id results"
)]
pub(crate) struct SubmitOptions {
    /// Script and its arguments; - reads the script from standard input
    #[arg(
        value_name = "SCRIPT",
        trailing_var_arg = true,
        required_unless_present = "wrap"
    )]
    script: Vec<String>,
    /// Run this shell command instead of a script
    #[arg(long, value_name = "COMMAND", conflicts_with = "script")]
    wrap: Option<String>,
    /// Team that runs it (default: the only one that you deploy in)
    #[arg(long)]
    team: Option<String>,
    /// Run it in this directory, which the agents have too (default: on a network file system)
    #[arg(long, conflicts_with_all = ["send", "files"])]
    shared: bool,
    /// Run it in a sandbox, with a copy of this directory's files (default: on any other)
    #[arg(long)]
    send: bool,
    /// Like --send, but only with this file or directory; may be repeated
    #[arg(long = "file", value_name = "PATH")]
    files: Vec<PathBuf>,
    /// Put this `tepui archive upload` into $MESOS_SANDBOX/inputs; may be repeated
    #[arg(long = "upload", value_name = "NAME")]
    uploads: Vec<String>,
    /// Print the job's definition, and submit nothing
    #[arg(long)]
    dry_run: bool,
    /// Address of the job scheduler, `tepui-chronos` (default: reached through the masters)
    #[arg(long, env = "TEPUI_JOBS", value_name = "HOST:PORT")]
    jobs: Option<String>,
    #[command(flatten)]
    batch: BatchOptions,
}

fn warn(message: &str) {
    eprintln!("tepui: warning: {}", output::sanitize(message));
}

/// Submits the script, and prints its ID.
pub(crate) async fn run(context: &Context, options: SubmitOptions) -> Result<ExitCode> {
    let (file_name, script) = read_script(&options)?;
    let usage = |problem: &dyn Error| FailureKind::Usage.error(format!("{file_name}: {problem}"));
    let directives = directives::read(&script).map_err(|error| usage(&error))?;
    for warning in &directives.warnings {
        warn(&format!("{file_name}: {warning}"));
    }
    let batch = options.batch.clone().over(directives.options);
    for name in &batch.ignored.0 {
        warn(&format!("--{name} is ignored"));
    }
    // Someone who may use only the scheduler gets the defaults.
    let hosts = gpu_hosts::fetch(context).await.unwrap_or_default();
    let largest = hosts.iter().map(|host| host.cpus_total).reduce(f64::max);
    let layout = Layout::new(&batch, largest.unwrap_or(f64::MAX)).map_err(|error| usage(&error))?;
    let (mut job, hardware) =
        resources::job_fields(&batch, layout).map_err(|error| usage(&error))?;
    let submitter = teams::Submitter::find(context, options.team.as_deref()).await?;

    let current = std::env::current_dir().context("cannot find the current directory")?;
    let work_dir = shared_dir(&options, &batch, &current, &submitter, &hosts)?;
    let name = batch.job_name.clone().unwrap_or(file_name);
    let job_name = job_name(submitter.team.as_deref(), &name);
    job["name"] = job_name.as_str().into();
    job["command"] = name.as_str().into();
    add_command_fields(&mut job, &options, &batch, work_dir.as_deref(), &submitter);
    let default_output = match batch.array {
        Some(_) => "slurm-%A_%a.out",
        None => "slurm-%j.out",
    };
    let mut submission = Submission {
        name,
        submit_dir: current.to_string_lossy().into_owned(),
        submit_host: rustix::system::uname()
            .nodename()
            .to_string_lossy()
            .into_owned(),
        output: batch.output.clone().unwrap_or(default_output.to_owned()),
        error: batch.error.clone(),
        appends: batch.open_mode.as_deref() == Some("append"),
        indexes: batch
            .array
            .iter()
            .flat_map(|array| array.ranges.clone())
            .collect(),
        tasks_per_node: layout.tasks_per_node,
        cpus_per_task: batch.cpus_per_task,
        requeues: batch.requeue,
        work_dir,
        script,
        ..Submission::default()
    };
    if options.dry_run {
        output::print_line(format_args!(
            "{:#}",
            json!(SubmissionRequest { job, submission })
        ))?;
        return Ok(ExitCode::SUCCESS);
    }
    let client = ChronosClient::discover(context, options.jobs.as_deref()).await?;
    submission.after = dependencies(&client, &batch, &job_name).await?;
    let is_sent = submission.work_dir.is_none();
    if is_sent {
        submission.files = files::Parcel::read(&options.files, submission.script.len())?.files;
    }
    let file_count = submission.files.len();
    let submitted = client
        .submit(&SubmissionRequest { job, submission })
        .await?;
    output::print_result(context, &json!(submitted), &submitted.id.to_string())?;
    if is_sent {
        let (id, files) = (submitted.id, output::format_count(file_count, "file"));
        eprintln!("tepui: sent {files} along; get the results with `tepui job fetch {id}`");
    }
    if batch.time.is_none() && submitted.default_time_limit.is_none() {
        warn("without --time, the script cannot start early in a gap before a larger one");
    }
    let is_unlimited = batch.time.is_some_and(|limit| limit.0.is_none());
    if let Some(seconds) = submitted.default_time_limit.filter(|_| is_unlimited) {
        warn(&format!(
            "the cluster's default limit of {seconds} s applies; for more, give a longer --time"
        ));
    }
    if !hosts.is_empty() && !hosts.iter().any(|host| host.suits(&hardware)) {
        warn("no host has such a GPU now; `tepui explain --gpus` lists the hosts' GPUs");
    }
    if batch.wait {
        return scripts::wait_for(&client, &[submitted.name]).await;
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the script's name and text.
fn read_script(options: &SubmitOptions) -> Result<(String, String)> {
    let Some(path) = options.script.first() else {
        let command = options.wrap.as_deref().unwrap_or_default();
        return Ok(("wrap".to_owned(), format!("#!/bin/sh\n{command}\n")));
    };
    let (name, source): (_, Box<dyn io::Read>) = match path.as_str() {
        "-" => ("stdin", Box::new(io::stdin())),
        _ => (
            path.rsplit('/').next().unwrap_or(path),
            Box::new(File::open(path).with_context(|| format!("cannot read {path}"))?),
        ),
    };
    let (mut data, most) = (Vec::new(), Submission::MAX_BYTES);
    let read = source.take(most as u64 + 1).read_to_end(&mut data);
    read.with_context(|| format!("cannot read {path}"))?;
    let refuse = |problem: &str| FailureKind::Usage.error(format!("{name}: {problem}"));
    ensure!(
        data.len() <= most,
        refuse(&format!("is larger than {} KiB", most >> 10))
    );
    let text = String::from_utf8(data)
        .ok()
        .filter(|text| !text.contains('\0'));
    let text = text
        .ok_or_else(|| refuse("is not text in UTF-8; convert it, or run a program with --wrap"))?;
    Ok((name.to_owned(), text))
}

/// Returns the directory that the script runs in, if the agents have it.
fn shared_dir(
    options: &SubmitOptions,
    batch: &BatchOptions,
    current: &Path,
    submitter: &teams::Submitter,
    hosts: &[Host],
) -> Result<Option<String>> {
    if options.send || !options.files.is_empty() {
        let conflict = "--chdir names a shared directory; remove it, or --send and --file";
        ensure!(batch.chdir.is_none(), FailureKind::Usage.error(conflict));
        return Ok(None);
    }
    // A team's user could not write to a person's directory.
    let is_own_user = submitter.team.is_none() || submitter.unix_account.is_some();
    let is_shared = options.shared
        || batch.chdir.is_some()
        || files::is_on_network(current)
        || submitter
            .directories
            .iter()
            .any(|dir| current.starts_with(dir))
        || is_own_user && !hosts.is_empty() && hosts.iter().all(Host::is_this_computer);
    let dir = batch
        .chdir
        .as_ref()
        .map_or(current.to_owned(), |dir| current.join(dir));
    let text = || {
        dir.to_str()
            .map(str::to_owned)
            .context("the directory's name is not UTF-8")
    };
    is_shared.then(text).transpose()
}

/// Returns a job's name before its ID is appended.
fn job_name(team: Option<&str>, script_name: &str) -> String {
    let stem = script_name.strip_suffix(".sh").unwrap_or(script_name);
    let plain = |letter: char| match letter {
        'a'..='z' | 'A'..='Z' | '0'..='9' | '_' => letter,
        _ => '-',
    };
    let stem: String = stem.chars().take(MAX_NAME_CHARS).map(plain).collect();
    let stem = Some(stem.trim_matches('-')).filter(|stem| !stem.is_empty());
    let prefix = team.map(|team| format!("{team}.")).unwrap_or_default();
    prefix + stem.unwrap_or("script")
}

/// Adds the arguments, the variables, the user and the image.
fn add_command_fields(
    job: &mut Value,
    options: &SubmitOptions,
    batch: &BatchOptions,
    work_dir: Option<&str>,
    submitter: &teams::Submitter,
) {
    let as_text = |(name, value): (std::ffi::OsString, std::ffi::OsString)| {
        Some((name.into_string().ok()?, value.into_string().ok()?))
    };
    let own: BTreeMap<String, String> = std::env::vars_os().filter_map(as_text).collect();
    let has_image = batch.container_image.is_some();
    let variables = environment::exported(batch.export.as_deref(), &own, has_image).into_iter();
    job["environmentVariables"] = variables
        .map(|(name, value)| json!({"name": name, "value": value}))
        .collect();
    job["arguments"] = options.script.iter().skip(1).cloned().collect();
    job["inputs"] = options
        .uploads
        .iter()
        .map(|name| format!("{UPLOAD_PREFIX}{name}"))
        .collect();
    if let Some(user) = own.get("USER").filter(|_| !submitter.has_teams) {
        job["owner"] = user.as_str().into();
        if work_dir.is_some() {
            job["runAsUser"] = user.as_str().into();
        }
    }
    if let Some(image) = &batch.container_image {
        let mount = |dir| json!({"containerPath": dir, "hostPath": dir, "mode": "RW"});
        let volumes: Vec<Value> = work_dir.map(mount).into_iter().collect();
        job["container"] = json!({"type": "MESOS", "image": image, "volumes": volumes});
    }
}

async fn dependencies(
    client: &ChronosClient,
    batch: &BatchOptions,
    job_name: &str,
) -> Result<Vec<Dependency>> {
    let Some(wanted) = &batch.dependency else {
        return Ok(Vec::new());
    };
    let jobs = client.jobs().await?;
    let mut after = Vec::new();
    for (condition, id) in &wanted.scripts {
        let found = jobs
            .iter()
            .find(|job| scripts::split_name(&job.name).is_some_and(|(_, own)| own == *id));
        let found = found.ok_or_else(|| {
            FailureKind::NotFound.error(format!(
                "--dependency: there is no script {id}; see `tepui job list`"
            ))
        })?;
        after.push(Dependency {
            job: found.name.to_string(),
            condition: *condition,
        });
    }
    let namesakes = jobs.iter().filter(|job| {
        let is_unfinished = job.running + job.queued > 0;
        let has_name = scripts::split_name(&job.name).is_some_and(|(name, _)| name == job_name);
        wanted.is_singleton && is_unfinished && has_name
    });
    after.extend(namesakes.map(|job| Dependency {
        job: job.name.to_string(),
        condition: DependencyCondition::Ended,
    }));
    Ok(after)
}
