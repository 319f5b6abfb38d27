//! `tepui job create` and `tepui job apply`: reads jobs from a file, or one job from command-line
//! options.

use super::{apply::JobPlan, client::ChronosClient};
use crate::{Context, containerizer::Containerizer, exit_code::FailureKind, output, spec_file};
use anyhow::{Result, ensure};
use serde_json::{Map, Value, json};
use std::path::PathBuf;
use tepui_operator_api::text;

/// Options of `tepui job create` and `tepui job apply`.
#[derive(Debug, Default, clap::Args)]
#[command(after_help = "\
Examples:
  tepui job create report --schedule '30 7 * * MON-FRI' --zone Europe/Rome --mail me@example.org -- ./report.sh
  tepui job create cleanup --after report -- 'rm -f /tmp/report-*'
  tepui job apply -f jobs.yaml --dry-run")]
pub(super) struct JobCreateOptions {
    /// Job name (not used with --file)
    #[arg(required_unless_present = "file", conflicts_with = "file")]
    name: Option<String>,
    /// Command and arguments, after `--`; a single argument is run by the shell
    #[arg(last = true, required_unless_present_any = ["file", "image"], conflicts_with = "file")]
    command: Vec<String>,
    /// Cron expression such as '30 7 * * MON-FRI', or ISO 8601 repeating interval such as
    /// R/2027-01-31T07:30:00Z/P1M, or `manual` (default: run once, immediately)
    #[arg(short, long, value_name = "TEXT", conflicts_with = "file")]
    schedule: Option<String>,
    /// Time zone of the cron expression, such as Europe/Rome (default: the local time zone)
    #[arg(long, requires = "schedule")]
    zone: Option<String>,
    /// Run whenever this parent job has succeeded; may be repeated
    #[arg(long, value_name = "JOB", conflicts_with_all = ["file", "schedule"])]
    after: Vec<String>,
    /// Email address to notify when the job fails; may be repeated
    #[arg(long, value_name = "ADDRESS", conflicts_with = "file")]
    mail: Vec<String>,
    /// Skip the days in this calendar (see `tepui job calendar`); may be repeated
    #[arg(long, value_name = "CALENDAR", requires = "schedule")]
    except: Vec<String>,
    /// Set an environment variable; NAME alone copies the value from the current environment
    #[arg(
        short,
        long = "env",
        value_name = "NAME=VALUE",
        conflicts_with = "file"
    )]
    environment: Vec<String>,
    /// Docker image to run the job in
    #[arg(long, conflicts_with = "file")]
    image: Option<String>,
    /// What runs the image
    #[arg(
        long,
        value_enum,
        default_value_t,
        requires = "image",
        conflicts_with = "file"
    )]
    containerizer: Containerizer,
    /// Make each run an array of this many tasks, with TEPUI_TASK_INDEX from 0
    #[arg(long, value_name = "COUNT", conflicts_with = "file")]
    array: Option<u32>,
    /// Run at most this many tasks of the array at a time
    #[arg(long, value_name = "COUNT", requires = "array")]
    parallelism: Option<u32>,
    /// Make each run a gang of this many tasks, which start and fail together
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["file", "array"])]
    gang: Option<u32>,
    /// Pattern of the files that `tepui job fetch` copies, such as 'results/*.csv'; may be repeated
    #[arg(long, value_name = "PATTERN", conflicts_with = "file")]
    outputs: Vec<String>,
    /// JSON or YAML file with a Chronos job definition or a list of them; - for standard input
    #[arg(short, long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Update jobs that already exist, as `apply` always does
    #[arg(short, long)]
    update: bool,
    /// Validate the jobs and print the changes and the next run times, without changing anything
    #[arg(long)]
    dry_run: bool,
}

/// Creates the jobs. Existing ones are updated if `is_apply` or `--update` is set.
pub(super) async fn run(
    context: &Context,
    client: &ChronosClient,
    options: &JobCreateOptions,
    is_apply: bool,
) -> Result<()> {
    let jobs = match &options.file {
        Some(file) => parse_job_list(spec_file::read_jobs(file)?)?,
        None => vec![job_from_options(options, system_time_zone())?],
    };
    let plan = JobPlan::new(client, jobs).await?;
    let may_update = is_apply || options.update;
    if options.dry_run {
        return plan.print(context, may_update);
    }
    plan.confirm(context, may_update)?;
    let result = plan.submit(context, client).await?;
    if context.json {
        output::print_line(format_args!("{result:#}"))?;
    }
    Ok(())
}

/// Returns the jobs in a file, which holds either one job or a list of them.
pub(crate) fn parse_job_list(body: Value) -> Result<Vec<Value>> {
    let jobs = match body {
        Value::Array(jobs) => jobs,
        job => vec![job],
    };
    let is_job = |it: &Value| !text(it, "name").is_empty();
    ensure!(
        !jobs.is_empty() && jobs.iter().all(is_job),
        FailureKind::Usage.error(
            "the file must contain a job or a list of jobs, each with a name such as \
                 \"name\": \"backup\""
        )
    );
    for job in jobs.iter().filter(|it| runs_nothing(it)) {
        let name = output::sanitize(text(job, "name"));
        eprintln!("tepui: warning: job {name} has no command and no image, so it runs nothing");
    }
    Ok(jobs)
}

fn runs_nothing(job: &Value) -> bool {
    let arguments = job["arguments"].as_array();
    ["command", "cmd", "executor"]
        .iter()
        .all(|it| text(job, it).trim().is_empty())
        && text(&job["container"], "image").is_empty()
        && text(&job["container"]["docker"], "image").is_empty()
        && arguments.is_none_or(Vec::is_empty)
}

/// Returns the IANA name of the system time zone, if it has one.
fn system_time_zone() -> Option<String> {
    let zone = jiff::tz::TimeZone::system();
    zone.iana_name().map(str::to_owned)
}

/// Builds a job definition from the options. `default_zone` applies to a cron expression without
/// `--zone`.
fn job_from_options(options: &JobCreateOptions, default_zone: Option<String>) -> Result<Value> {
    let mut job = Map::new();
    let mut put = |key: &str, value: Value| job.insert(key.to_owned(), value);
    put("name", options.name.as_deref().into());
    match options.command.as_slice() {
        [] => {}
        [line] => drop(put("command", line.as_str().into())),
        // Without a command, the arguments follow the image's entry point, as in Docker.
        words if options.containerizer == Containerizer::Mesos => {
            drop(put("arguments", words.into()))
        }
        [program, arguments @ ..] => {
            put("shell", false.into());
            put("command", program.as_str().into());
            put("arguments", arguments.into());
        }
    }
    if let Some(schedule) = &options.schedule {
        put("schedule", schedule.as_str().into());
        // The start time of an ISO 8601 interval carries its own UTC offset.
        let is_cron = !schedule.starts_with('R') && schedule != "manual";
        let zone = options
            .zone
            .as_deref()
            .map(spec_file::resolve_zone)
            .transpose()?;
        let zone = zone.or(default_zone.filter(|_| is_cron));
        zone.map(|it| put("scheduleTimeZone", it.into()));
    }
    if !options.except.is_empty() {
        put("excludedCalendars", options.except.as_slice().into());
    }
    if !options.environment.is_empty() {
        let variables = super::parse_environment(&options.environment)?;
        put("environmentVariables", variables.into());
    }
    if !options.outputs.is_empty() {
        put("outputs", options.outputs.as_slice().into());
    }
    if !options.after.is_empty() {
        put("parents", options.after.as_slice().into());
    }
    if !options.mail.is_empty() {
        put("owner", options.mail.join(", ").into());
    }
    if let Some(image) = &options.image {
        put(
            "container",
            json!({ "type": options.containerizer, "image": image }),
        );
    }
    if let Some(count) = options.array {
        put(
            "array",
            json!({ "count": count, "parallelism": options.parallelism }),
        );
    }
    if let Some(count) = options.gang {
        put("gang", json!({ "count": count }));
    }
    Ok(Value::Object(job))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_contains_one_job_or_a_list() {
        for (body, expected) in [
            (json!({ "name": "a" }), Some(1)),
            (json!([{ "name": "a" }, { "name": "b" }]), Some(2)),
            (json!([]), None),
            (json!([{ "name": "a" }, { "command": "b" }]), None),
            (json!("a"), None),
        ] {
            let count = parse_job_list(body.clone()).ok().map(|it| it.len());
            assert_eq!(count, expected, "{body}");
        }
    }

    #[test]
    fn a_job_needs_a_command_or_an_image_to_run_something() {
        assert!(runs_nothing(&json!({ "name": "a", "command": " " })));
        assert!(!runs_nothing(&json!({ "command": "true" })));
        assert!(!runs_nothing(&json!({ "container": { "image": "a" } })));
    }

    #[test]
    fn builds_job_from_command_line_options() {
        let strings = |it: &[&str]| it.iter().map(|it| (*it).to_owned()).collect::<Vec<_>>();
        let name = Some("a".to_owned());
        let schedule = |it: &str| JobCreateOptions {
            name: name.clone(),
            command: strings(&["echo a; echo b"]),
            schedule: Some(it.to_owned()),
            ..JobCreateOptions::default()
        };
        let with_parents = JobCreateOptions {
            name: name.clone(),
            command: strings(&["echo", "a b"]),
            after: strings(&["x", "y"]),
            mail: strings(&["m@a", "n@a"]),
            image: Some("busybox".to_owned()),
            environment: strings(&["A=b"]),
            ..JobCreateOptions::default()
        };
        let line = "echo a; echo b";
        let with_calendar = JobCreateOptions {
            except: strings(&["holidays"]),
            ..schedule("R//P1D")
        };
        for (options, expected) in [
            (
                with_calendar,
                json!({ "name": "a", "command": line, "schedule": "R//P1D", "excludedCalendars": ["holidays"] }),
            ),
            (
                schedule("0 7 * * *"),
                json!({ "name": "a", "command": line, "schedule": "0 7 * * *", "scheduleTimeZone": "CET" }),
            ),
            (
                schedule("R//P1D"),
                json!({ "name": "a", "command": line, "schedule": "R//P1D" }),
            ),
            (
                with_parents,
                json!({ "name": "a", "shell": false, "command": "echo", "arguments": ["a b"], "parents": ["x", "y"],
                    "owner": "m@a, n@a", "environmentVariables": [{ "name": "A", "value": "b" }], "container": { "type": "DOCKER", "image": "busybox" } }),
            ),
        ] {
            let job = job_from_options(&options, Some("CET".to_owned()));
            assert_eq!(job.expect("a job"), expected);
        }
    }
}
