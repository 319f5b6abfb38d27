//! `tepui job create`: jobs out of a file, or one in a few words.

use super::{display, client::Way};
use crate::{
    Context,
    confirm::{self, Deed},
    spec_file,
    output::{self, tell},
    exit_code::Kind,
};
use anyhow::{Result, ensure};
use serde_json::{Map, Value, json};
use std::path::PathBuf;
use tepui_operator_api::text;

/// Options of `tepui job create`.
#[derive(Debug, Default, clap::Args)]
#[command(after_help = "\
Examples:
  tepui job create report --schedule '30 7 * * MON-FRI' --zone Europe/Rome --mail me@example.org -- ./report.sh
  tepui job create cleanup --after report -- 'rm -f /tmp/report-*'
  tepui job create -f jobs.yaml --dry-run")]
pub(super) struct Options {
    /// Name of the job, unless a file says it
    #[arg(required_unless_present = "file", conflicts_with = "file")]
    name: Option<String>,
    /// Command and arguments, after `--`; a single one is a line for the shell
    #[arg(last = true, required_unless_present_any = ["file", "image"], conflicts_with = "file")]
    command: Vec<String>,
    /// When it runs: a cron text such as '30 7 * * MON-FRI', or a repetition such as R/2027-01-31T07:30:00Z/P1M; without
    /// one it runs once, now
    #[arg(short, long, value_name = "TEXT", conflicts_with = "file")]
    schedule: Option<String>,
    /// Time zone of a cron text, such as Europe/Rome; that of this machine when not given
    #[arg(long, requires = "schedule")]
    zone: Option<String>,
    /// Run it whenever this job has succeeded; may be repeated
    #[arg(long, value_name = "JOB", conflicts_with_all = ["file", "schedule"])]
    after: Vec<String>,
    /// Who gets mail when it fails; may be repeated
    #[arg(long, value_name = "ADDRESS", conflicts_with = "file")]
    mail: Vec<String>,
    /// Have it not run on the days of this calendar (`tepui job calendar`); may be repeated
    #[arg(long, value_name = "CALENDAR", requires = "schedule")]
    except: Vec<String>,
    /// Set a variable of its environment; a name alone takes the value from here
    #[arg(
        short,
        long = "env",
        value_name = "NAME=VALUE",
        conflicts_with = "file"
    )]
    environment: Vec<String>,
    /// Docker image to run it in
    #[arg(long, conflicts_with = "file")]
    image: Option<String>,
    /// JSON or YAML, as Chronos takes it: a job, or a list of them; - for standard input
    #[arg(short, long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Change jobs that are there already
    #[arg(short, long)]
    update: bool,
    /// Say when they would run, and do nothing
    #[arg(long)]
    dry_run: bool,
}

/// Makes them, or changes those that are there.
pub(super) async fn run(context: &Context, way: &Way, options: &Options) -> Result<()> {
    let jobs = match &options.file {
        Some(file) => listed(spec_file::read(file)?)?,
        None => vec![described(options, zone())?],
    };
    if options.dry_run {
        return display::preview(context, way, &jobs).await;
    }
    let known = way.names().await?;
    let is_known = |job: &Value| known.iter().any(|it| it == text(job, "name"));
    let there: Vec<&str> = jobs.iter().filter(|it| is_known(it)).map(name).collect();
    ensure!(
        options.update || there.is_empty(),
        "there is {} already; --update changes what is there",
        there.join(", ")
    );
    let names: Vec<&str> = jobs.iter().map(name).collect();
    let question = format!("Make or change {}?", names.join(", "));
    confirm::ask(context, Deed::Usual, &question)?;
    for job in &jobs {
        let (name, is_known) = (name(job), is_known(job));
        if context.json {
            way.put(job, is_known).await?;
            continue;
        }
        let preview = way.preview(job).await?;
        way.put(job, is_known).await?;
        let what = if is_known { "is changed" } else { "is made" };
        tell!("{name}: {what}{}", next(way, job).await?);
        for remark in display::remarks(&preview) {
            tell!("{remark}");
        }
    }
    if context.json {
        output::line(format_args!("{:#}", json!({ "jobs": names })))?;
    }
    Ok(())
}

fn name(job: &Value) -> &str {
    text(job, "name")
}

/// When a job runs next that was made, behind what is said of it.
async fn next(way: &Way, job: &Value) -> Result<String> {
    let after = display::after(job);
    if !after.is_empty() {
        return Ok(format!(", and runs {after}"));
    }
    if job["schedule"].is_null() {
        return Ok(", and runs now".to_owned());
    }
    let coming = way.coming(name(job), 1).await?;
    let next = coming.first().map(|it| display::moment(it));
    Ok(next.map_or_else(String::new, |it| format!(", and runs next {it}")))
}

/// The jobs of a file.
fn listed(body: Value) -> Result<Vec<Value>> {
    let jobs = match body {
        Value::Array(jobs) => jobs,
        one => vec![one],
    };
    let is_job = |it: &Value| !name(it).is_empty();
    ensure!(
        !jobs.is_empty() && jobs.iter().all(is_job),
        Kind::Usage
            .error("expected a job with a name, such as \"name\": \"backup\", or a list of them")
    );
    Ok(jobs)
}

/// The zone of this machine, where it has one with a name.
fn zone() -> Option<String> {
    let zone = jiff::tz::TimeZone::system();
    zone.iana_name().map(str::to_owned)
}

/// The job that the options describe. `here` is the zone that is meant when none is named.
fn described(options: &Options, here: Option<String>) -> Result<Value> {
    let mut job = Map::new();
    let mut put = |key: &str, value: Value| job.insert(key.to_owned(), value);
    put("name", options.name.as_deref().into());
    match options.command.as_slice() {
        [] => {}
        [line] => drop(put("command", line.as_str().into())),
        [program, arguments @ ..] => {
            put("shell", false.into());
            put("command", program.as_str().into());
            put("arguments", arguments.into());
        }
    }
    if let Some(schedule) = &options.schedule {
        put("schedule", schedule.as_str().into());
        // The start of a repetition names its own.
        let is_cron = !schedule.starts_with('R');
        let zone = options.zone.clone().or(here.filter(|_| is_cron));
        zone.map(|it| put("scheduleTimeZone", it.into()));
    }
    if !options.except.is_empty() {
        put("excludedCalendars", options.except.as_slice().into());
    }
    if !options.environment.is_empty() {
        let variables = super::environment(&options.environment)?;
        put("environmentVariables", variables.into());
    }
    if !options.after.is_empty() {
        put("parents", options.after.as_slice().into());
    }
    if !options.mail.is_empty() {
        put("owner", options.mail.join(", ").into());
    }
    if let Some(image) = &options.image {
        put("container", json!({ "type": "DOCKER", "image": image }));
    }
    Ok(Value::Object(job))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_has_one_job_or_several() {
        for (body, expected) in [
            (json!({ "name": "a" }), Some(1)),
            (json!([{ "name": "a" }, { "name": "b" }]), Some(2)),
            (json!([]), None),
            (json!([{ "name": "a" }, { "command": "b" }]), None),
            (json!("a"), None),
        ] {
            let found = listed(body.clone()).ok().map(|it| it.len());
            assert_eq!(found, expected, "{body}");
        }
    }

    #[test]
    fn a_job_is_described_in_a_few_words() {
        let words = |it: &[&str]| it.iter().map(|it| (*it).to_owned()).collect::<Vec<_>>();
        let name = Some("a".to_owned());
        let schedule = |it: &str| Options {
            name: name.clone(),
            command: words(&["echo a; echo b"]),
            schedule: Some(it.to_owned()),
            ..Options::default()
        };
        let after = Options {
            name: name.clone(),
            command: words(&["echo", "a b"]),
            after: words(&["x", "y"]),
            mail: words(&["m@a", "n@a"]),
            image: Some("busybox".to_owned()),
            environment: words(&["A=b"]),
            ..Options::default()
        };
        let line = "echo a; echo b";
        let closed = Options {
            except: words(&["holidays"]),
            ..schedule("R//P1D")
        };
        for (options, expected) in [
            (
                closed,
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
                after,
                json!({ "name": "a", "shell": false, "command": "echo", "arguments": ["a b"], "parents": ["x", "y"],
                    "owner": "m@a, n@a", "environmentVariables": [{ "name": "A", "value": "b" }], "container": { "type": "DOCKER", "image": "busybox" } }),
            ),
        ] {
            let job = described(&options, Some("CET".to_owned()));
            assert_eq!(job.expect("a job"), expected);
        }
    }
}
