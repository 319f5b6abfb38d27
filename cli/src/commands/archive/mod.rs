//! `tepui archive`: the bucket or directory in which logs, results and backups outlive their hosts.

pub(crate) mod backups;
mod location;
mod uploads;

pub(crate) use location::BucketOptions;

use crate::{
    Context,
    confirm::{self, Impact},
    output::{self, TableColumn},
    time_format::parse_duration,
};
use anyhow::{Result, bail, ensure};
use indicatif::HumanBytes;
use serde::Deserialize as _;
use serde_json::json;
use std::{path::PathBuf, process::ExitCode, time::Duration};
use tepui_archive::{
    Kind, Location,
    api::{
        AgentRow, ArchivedLog, CHECK_PATH, Check, LOGS_PATH, STATUS_PATH, Status, UPDATE_PATH,
        Update, UsageRow,
    },
};
use tepui_operator_api::{Api, Error, StatusCode, list, text};

/// Longer than a master takes for a check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(90);
const MAX_SHOWN_PROBLEMS: usize = 20;

/// Options of `tepui archive`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  tepui archive set s3://cluster --endpoint https://s3.example.org --access-key-id ID --secret-key-file FILE
  tepui archive set /mnt/archive --size 500G --keep-logs 14d
  tepui archive status")]
pub(crate) struct ArchiveOptions {
    #[command(subcommand)]
    command: ArchiveCommand,
}

#[derive(Debug, clap::Subcommand)]
enum ArchiveCommand {
    /// Check an archive from every host and use it, or change its size and retentions
    Set(Box<SetOptions>),
    /// Show the settings, who holds how much, and the hosts whose uploads are behind
    #[command(visible_alias = "show")]
    Status,
    /// Have every master and agent write a test object
    Check,
    /// List the tasks of a service whose logs are in the archive; `tepui logs TASK` prints them
    Logs {
        /// Full ID of the service, which may have been deleted
        service: String,
    },
    /// Store local files under a name, for jobs to get with `inputs: ["upload:NAME"]`
    Upload {
        /// A name like a job's, such as lab.genome in the team lab. It replaces an earlier upload
        name: String,
        /// Files or directories
        #[arg(required = true, value_name = "PATH")]
        paths: Vec<PathBuf>,
    },
    /// List the uploads
    Uploads,
    /// Delete an upload
    Remove {
        /// Its name
        name: String,
    },
    /// List the masters' backups in an archive, without a cluster
    Backups {
        /// s3://BUCKET/FOLDER, or a directory
        url: String,
        #[command(flatten)]
        bucket: BucketOptions,
    },
    /// Stop using the archive, and leave what it holds
    Unset,
}

#[derive(Debug, clap::Args)]
struct SetOptions {
    /// s3://BUCKET/FOLDER, or a directory that every host has mounted. A directory trusts the root user of
    /// every host
    url: Option<String>,
    /// How much the archive may hold, such as 500G [default: 1T]
    #[arg(long, value_parser = tepui_spec_file::parse_megabytes)]
    size: Option<f64>,
    /// How long logs are kept [default: 30d]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    keep_logs: Option<Duration>,
    /// How long the results of jobs are kept [default: 90d]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    keep_results: Option<Duration>,
    /// How long the masters' backups are kept [default: 14d]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    keep_masters: Option<Duration>,
    /// How long the backups of volumes are kept at most [default: 365d]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    keep_volumes: Option<Duration>,
    /// Use the archive although some hosts cannot
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    bucket: BucketOptions,
}

const USAGE_COLUMNS: &[TableColumn<UsageRow>] = &[
    ("OWNER", |row| {
        if row.owner.is_empty() {
            "-".to_owned()
        } else {
            row.owner.clone()
        }
    }),
    ("KIND", |row| row.kind.name().to_owned()),
    ("SIZE", |row| HumanBytes(row.bytes).to_string()),
];
const AGENT_COLUMNS: &[TableColumn<AgentRow>] = &[
    ("HOST", |row| row.host.clone()),
    ("BEHIND", |row| {
        output::format_duration(row.behind_seconds.into())
    }),
    ("UNSENT OUTPUTS", |row| row.unsent_outputs.to_string()),
    ("DROPPED LOGS", |row| {
        HumanBytes(row.dropped_bytes).to_string()
    }),
    ("DROPPED TASKS", |row| row.dropped_tasks.to_string()),
    ("PROBLEM", |row| row.problem.clone().unwrap_or_default()),
];
const LOG_COLUMNS: &[TableColumn<ArchivedLog>] = &[
    ("TASK", |row| row.task.clone()),
    ("AGE", |row| {
        output::format_age(Some(row.uploaded_at as f64))
    }),
    ("SIZE", |row| HumanBytes(row.bytes).to_string()),
];

/// Returns the state of the archive. A master of an earlier release has none.
pub(crate) async fn status(api: &Api) -> Result<Status> {
    match api.master(STATUS_PATH, &[]).await {
        Err(Error::Refused {
            status: StatusCode::NOT_FOUND,
            ..
        }) => Ok(Status::default()),
        response => Ok(Status::deserialize(response?)?),
    }
}

/// Returns whether the cluster is known to have an archive.
pub(crate) async fn is_set(api: &Api) -> bool {
    status(api).await.is_ok_and(|status| status.is_set)
}

/// Runs a `tepui archive` subcommand.
pub(crate) async fn run(context: &Context, options: ArchiveOptions) -> Result<ExitCode> {
    match options.command {
        ArchiveCommand::Set(options) => set(context, *options).await?,
        ArchiveCommand::Status => print_status(context, &status(&context.api()?).await?)?,
        ArchiveCommand::Check => {
            let check = check_hosts(&context.api()?, None).await?;
            ensure!(
                check.problems.is_empty(),
                "not every host can use the archive"
            );
            let message = format!("{} masters and agents can use the archive", check.passed);
            output::print_result(context, &json!(check), &message)?;
        }
        ArchiveCommand::Logs { service } => {
            let response = context
                .api()?
                .master(LOGS_PATH, &[("service", &service)])
                .await?;
            let logs = Vec::<ArchivedLog>::deserialize(&response["tasks"])?;
            output::print_table_or(context, &logs, LOG_COLUMNS, "no logs found")?;
        }
        ArchiveCommand::Upload { name, paths } => uploads::store(context, &name, &paths).await?,
        ArchiveCommand::Uploads => uploads::list(context).await?,
        ArchiveCommand::Remove { name } => uploads::remove(context, &name).await?,
        ArchiveCommand::Backups { url, bucket } => {
            backups::list(context, &bucket.locate(&url)?).await?
        }
        ArchiveCommand::Unset => {
            confirm::prompt(
                context,
                Impact::Normal,
                "Stop archiving logs, results and backups?",
            )?;
            context
                .api()?
                .post(UPDATE_PATH, &json!(Update::Unset {}))
                .await?;
            output::print_result(
                context,
                &json!({}),
                "the cluster has no archive; its objects stay. If you set it again, give its size and retentions again too",
            )?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn set(context: &Context, options: SetOptions) -> Result<()> {
    let api = context.api()?;
    let location = match &options.url {
        Some(url) => Some(options.bucket.locate(url)?),
        None => options.bucket.require_unused().map(|()| None)?,
    };
    if let Some(location) = &location {
        let check = check_hosts(&api, Some(location)).await?;
        if !check.problems.is_empty() && !options.force {
            bail!(
                "not every host can use {location}, so nothing was changed; fix that, or add --force"
            );
        }
        if let Location::Directory(_) = location {
            eprintln!(
                "tepui: note: the root user of every host can read and change all that the directory holds"
            );
        }
    }
    let retentions = [
        options.keep_logs,
        options.keep_results,
        options.keep_masters,
        options.keep_volumes,
    ];
    let retentions = Kind::ALL.into_iter().zip(retentions);
    let update = Update::Set {
        location: location.map(Box::new),
        size_mb: options.size.map(|megabytes| megabytes as u64),
        retention_seconds: retentions
            .filter_map(|(kind, time)| Some((kind, time?.as_secs())))
            .collect(),
    };
    api.post(UPDATE_PATH, &json!(update)).await?;
    let status = status(&api).await?;
    let message = format!(
        "logs, results and backups go to {}",
        status.url.as_deref().unwrap_or_default()
    );
    output::print_result(context, &json!(status), &message)
}

/// Asks every master, and prints the problems.
async fn check_hosts(api: &Api, location: Option<&Location>) -> Result<Check> {
    let (mut all, api) = (Check::default(), api.clone().read_timeout(CHECK_TIMEOUT)?);
    let mut masters = list(api.members().await?, "masters")?;
    masters.retain(|master| master["role"] == "leader" || master["connected"] == true);
    for master in masters {
        let response = api
            .first(text(&master, "address").to_owned())
            .post(CHECK_PATH, &json!(location))
            .await?;
        let check: Check = serde_json::from_str(&response)?;
        all.passed += check.passed;
        all.problems.extend(check.problems);
    }
    all.problems.sort();
    all.problems.dedup();
    for problem in all.problems.iter().take(MAX_SHOWN_PROBLEMS) {
        eprintln!("tepui: {}", output::sanitize(problem));
    }
    Ok(all)
}

fn print_status(context: &Context, status: &Status) -> Result<()> {
    if context.json || !status.is_set {
        return output::print_result(
            context,
            &json!(status),
            "the cluster has no archive; see `tepui archive set`",
        );
    }
    let ago = |time: Option<u64>| {
        time.map_or_default(|time| format!("{} ago", output::format_age(Some(time as f64))))
    };
    let retentions = status.retention_seconds.iter();
    let retentions = retentions.map(|(kind, seconds)| {
        format!(
            "{} {}",
            kind.name(),
            output::format_duration(*seconds as f64)
        )
    });
    output::print_fields(&[
        ("archive", status.url.clone().unwrap_or_default()),
        (
            "size",
            HumanBytes(status.size_mb.saturating_mul(1 << 20)).to_string(),
        ),
        ("keeps", Vec::from_iter(retentions).join(", ")),
        ("masters' backup", ago(status.masters_backup_at)),
        ("counted", ago(status.counted_at)),
    ])?;
    if !status.usage.is_empty() {
        output::print_line(format_args!(""))?;
        output::print_text_table(&status.usage, USAGE_COLUMNS)?;
    }
    if !status.agents.is_empty() {
        output::print_line(format_args!(""))?;
        output::print_text_table(&status.agents, AGENT_COLUMNS)?;
    }
    Ok(())
}
