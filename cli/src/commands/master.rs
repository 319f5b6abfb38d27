//! `tepui master`: manages the masters' Raft membership, leadership and backups.
//!
//! `list`, `add`, `remove`, `transfer`, `upgrade` and `backup` send requests to the leader.
//! `restore` and `recover` operate on the work directory of a stopped master.

use crate::{
    Context,
    confirm::{self, Impact},
    output::{self, TableColumn},
};
use anyhow::{Context as _, Result, bail, ensure};
use clap::Subcommand;
use serde_json::{Value, json};
use std::{
    path::{Path, PathBuf},
    process::ExitCode,
    time::{Duration, Instant},
};
use tepui_operator_api::{self as api, text};
use tokio::io::AsyncWriteExt;

/// Options of `tepui master`.
#[derive(Debug, clap::Args)]
pub(crate) struct MasterCommandOptions {
    #[command(subcommand)]
    command: MasterCommand,
}

impl MasterCommandOptions {
    /// Returns whether the command operates on the work directory of a stopped master and contacts
    /// no cluster.
    pub(crate) fn is_offline(&self) -> bool {
        matches!(
            self.command,
            MasterCommand::Restore { .. } | MasterCommand::Recover { .. }
        )
    }
}

#[derive(Debug, Subcommand)]
enum MasterCommand {
    /// List masters with their Raft role and replication lag
    List,
    /// Add a master that was started with an empty work directory and --join=wait (or any --join).
    /// It joins as a learner and becomes a voter once it has caught up
    Add {
        /// Raft address of the new master
        #[arg(value_name = "HOST:RAFT_PORT")]
        address: String,
        /// Return immediately instead of waiting for it to become a voter
        #[arg(long)]
        no_wait: bool,
    },
    /// Permanently remove a master, whether or not it is running
    Remove {
        /// Master ID or address, as shown by `tepui master list`
        #[arg(value_name = "ID|ADDRESS")]
        member: String,
        /// Remove it even if the remaining masters currently have no quorum
        #[arg(long)]
        force: bool,
    },
    /// Transfer leadership to another master
    Transfer {
        /// ID or address of the new leader (default: the master with the least lag)
        #[arg(long, value_name = "ID|ADDRESS")]
        to: Option<String>,
    },
    /// Raise the cluster version to enable the features of a new release. All voters must run that
    /// release; masters of older releases can no longer follow the leader
    Upgrade {
        /// Cluster version, which sets the format of the log and its records (default: the newest
        /// that the leader supports)
        #[arg(long, value_name = "VERSION")]
        to: Option<u64>,
    },
    /// Save a backup of the cluster state to a file; it includes task secrets
    Backup {
        /// Output file; must not exist
        #[arg(long, value_name = "FILE")]
        output: PathBuf,
    },
    /// Restore a backup as the first master of a new cluster incarnation. No master may be running
    /// in the work directory
    Restore {
        /// Backup file written by `tepui master backup`
        #[arg(long, value_name = "FILE")]
        input: PathBuf,
        /// Work directory (--work_dir) that the master will be started with; must contain no state
        #[arg(long, alias = "work_dir", value_name = "DIR")]
        work_dir: PathBuf,
        /// Key file that the master will be started with; must have the key of an encrypted backup
        #[arg(long, alias = "encryption_key_file", value_name = "FILE")]
        encryption_key_file: Option<PathBuf>,
    },
    /// Recover from permanent loss of quorum by making one surviving master the only member. No
    /// master may be running in the work directory
    Recover {
        /// Work directory (--work_dir) of the surviving master
        #[arg(long, alias = "work_dir", value_name = "DIR")]
        work_dir: PathBuf,
        /// Confirm that the other masters will never run again with their current work directories
        #[arg(long)]
        others_are_gone: bool,
        /// Key file of the surviving master, if its state is encrypted
        #[arg(long, alias = "encryption_key_file", value_name = "FILE")]
        encryption_key_file: Option<PathBuf>,
    },
}

/// Timeout for a new master to catch up and become a voter.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(300);
/// How many times `remove` retries if the master being removed regains leadership.
const MAX_TRANSFER_RETRIES: u32 = 3;

const COLUMNS: &[TableColumn] = &[
    ("ID", |it| it["id"].to_string()),
    ("ROLE", |it| text(it, "role").to_owned()),
    ("STATE", |it| {
        let connected = it["connected"].as_bool().unwrap_or_default();
        let fetches = it["fetches_rows"].as_bool().unwrap_or_default();
        match (connected, fetches) {
            (false, _) => "unreachable",
            (true, true) => "fetching",
            (true, false) => "connected",
        }
        .to_owned()
    }),
    ("BEHIND", |it| {
        it["entries_behind"]
            .as_u64()
            .map_or_else(|| "?".to_owned(), |it| it.to_string())
    }),
    ("ADDRESS", |it| text(it, "address").to_owned()),
    ("RAFT ADDRESS", |it| text(it, "raft_address").to_owned()),
    ("VERSION", |it| text(it, "version").to_owned()),
];

/// Shown if any master encrypts.
const KEY_COLUMN: TableColumn = ("ENCRYPTION KEY", |it| {
    let absent = if it["connected"] == true { "none" } else { "?" };
    it["encryption_key"].as_str().unwrap_or(absent).to_owned()
});

/// Runs a `tepui master` subcommand.
pub(crate) async fn run(context: &Context, options: MasterCommandOptions) -> Result<ExitCode> {
    match options.command {
        MasterCommand::List => list(context).await?,
        MasterCommand::Add { address, no_wait } => {
            confirm::prompt(context, Impact::Normal, &format!("Add master {address}?"))?;
            add(context, &address, no_wait).await?;
        }
        MasterCommand::Remove { member, force } => {
            confirm::prompt(
                context,
                Impact::Irreversible,
                &format!("Remove master {member}?"),
            )?;
            let response = remove_member(context, &member, force).await?;
            let message = format!("master {} removed", response["removed"]);
            output::print_result(context, &response, &message)?;
        }
        MasterCommand::Transfer { to } => {
            confirm::prompt(
                context,
                Impact::Normal,
                "Transfer leadership to another master?",
            )?;
            let response =
                post_membership_request(context, "transfer", &json!({ "to": to })).await?;
            output::print_result(
                context,
                &response,
                &format!("master {} is now the leader", response["leader"]),
            )?;
        }
        MasterCommand::Upgrade { to } => {
            let question = "Raise the cluster's version? Masters of older releases will no longer be able \
                 to follow the leader.";
            confirm::prompt(context, Impact::Irreversible, question)?;
            let response =
                post_membership_request(context, "upgrade", &json!({ "version": to })).await?;
            let version = &response["cluster_version"];
            output::print_result(
                context,
                &response,
                &format!("the cluster is at version {version}"),
            )?;
        }
        MasterCommand::Backup { output } => backup(context, &output).await?,
        MasterCommand::Restore {
            input,
            work_dir,
            encryption_key_file,
        } => {
            let outcome = run_offline(move || {
                tepui_master::offline::restore(&input, &work_dir, encryption_key_file.as_deref())
            })
            .await?;
            let next_steps = "start the master with this --work_dir, then start the others with an empty \
                 --work_dir, and with --join unless they have --peers";
            print_offline_result(context, &outcome, next_steps)?;
        }
        MasterCommand::Recover {
            work_dir,
            others_are_gone,
            encryption_key_file,
        } => {
            if !others_are_gone {
                bail!(
                    "recovery discards any changes that only the other masters have, and they \
                     must never run again with their current work directories; pass \
                     --others-are-gone to confirm"
                );
            }
            let outcome = run_offline(move || {
                tepui_master::offline::recover(&work_dir, encryption_key_file.as_deref())
            })
            .await?;
            let next_steps = "start the master as before, then start the others with an empty \
                 --work_dir, and with --join unless they have --peers";
            print_offline_result(context, &outcome, next_steps)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn run_offline(
    work: impl FnOnce() -> Result<tepui_master::offline::RecoveredCluster> + Send + 'static,
) -> Result<tepui_master::offline::RecoveredCluster> {
    tokio::task::spawn_blocking(work).await?
}

fn print_offline_result(
    context: &Context,
    outcome: &tepui_master::offline::RecoveredCluster,
    next_steps: &str,
) -> Result<()> {
    let result = json!({
        "cluster_id": outcome.cluster_id,
        "incarnation": outcome.incarnation,
        "id": outcome.node_id,
        "rows": outcome.record_count,
    });
    let message = format!(
        "master {} is now the only member of cluster {} (incarnation {}, {}); {next_steps}",
        outcome.node_id,
        outcome.cluster_id,
        outcome.incarnation,
        output::format_count(outcome.record_count, "record")
    );
    output::print_result(context, &result, &message)
}

async fn post_membership_request(
    context: &Context,
    operation: &str,
    body: &Value,
) -> Result<Value> {
    let path = format!("/tepui/v1/masters/{operation}");
    let response = context.api()?.post(&path, body).await?;
    serde_json::from_str(&response).context("the master's response is not valid JSON")
}

async fn get_members(context: &Context) -> Result<Value> {
    Ok(context.api()?.members().await?)
}

async fn list(context: &Context) -> Result<()> {
    let response = get_members(context).await?;
    if context.json {
        return Ok(output::print_line(format_args!("{response:#}"))?);
    }
    let leaderless = response["leader"].is_null();
    let (masters, mut columns) = (api::list(response, "masters")?, COLUMNS.to_vec());
    if masters.iter().any(|it| it["encryption_key"].is_string()) {
        columns.push(KEY_COLUMN);
    }
    output::print_table(context, &masters, &columns)?;
    if leaderless {
        bail!("the cluster has no leader: a majority of the voters must be connected");
    }
    Ok(())
}

async fn add(context: &Context, address: &str, no_wait: bool) -> Result<()> {
    let mut response =
        post_membership_request(context, "add", &json!({ "address": address })).await?;
    let id = response["id"].clone();
    let started = Instant::now();
    while !no_wait && response["role"] == "learner" {
        if started.elapsed() > CATCH_UP_TIMEOUT {
            bail!(
                "timed out waiting for master {id} to catch up; it is still a learner (see \
                 `tepui master list`)"
            );
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
        // Ignore errors: leadership may change while waiting.
        let Ok(members) = get_members(context).await else {
            continue;
        };
        let member = api::list(members, "masters")?
            .into_iter()
            .find(|it| it["id"] == id);
        let member =
            member.with_context(|| format!("master {id} is no longer a member of the cluster"))?;
        if member["votes"] == true {
            response["role"] = json!("voter");
        }
    }
    let message = format!("master {id} at {address} is a {}", text(&response, "role"));
    output::print_result(context, &response, &message)
}

/// Returns the identifiers that refer to a member: its ID, client address and Raft address.
fn member_identifiers(member: &Value) -> [String; 3] {
    [
        member["id"].to_string(),
        text(member, "address").to_owned(),
        text(member, "raft_address").to_owned(),
    ]
}

/// Removes a master, after transferring leadership if it leads. Returns the response.
pub(super) async fn remove_member(context: &Context, member: &str, force: bool) -> Result<Value> {
    let members = api::list(get_members(context).await?, "masters")?;
    if members.iter().filter(|it| it["votes"] == true).count() == 1 && !force {
        let only_voter = members.iter().find(|it| it["votes"] == true);
        let only_voter = only_voter.map(member_identifiers).unwrap_or_default();
        ensure!(
            only_voter.iter().all(|it| it != member),
            "cannot remove the only voter; add another master first"
        );
    }
    let listed = members
        .iter()
        .find(|it| member_identifiers(it).iter().any(|it| it == member));
    let body = json!({ "master": member, "force": force });
    let mut retries = 0;
    let response = loop {
        if is_leader(context, member).await? {
            post_membership_request(context, "transfer", &json!({})).await?;
        }
        match post_membership_request(context, "remove", &body).await {
            // A leader made the change but lost an election before it answered, and the request was
            // repeated.
            Err(error) if is_not_found(&error) => {
                break json!({ "removed": listed.ok_or(error)?["id"] });
            }
            // The master became the leader in the meantime.
            Err(_) if retries < MAX_TRANSFER_RETRIES && is_leader(context, member).await? => {
                retries += 1
            }
            response => break response?,
        }
    };
    Ok(response)
}

fn is_not_found(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(api::Error::Refused { status, .. }) if *status == 404)
}

/// Returns whether the master with this ID or address is the leader.
async fn is_leader(context: &Context, member: &str) -> Result<bool> {
    let members = api::list(get_members(context).await?, "masters")?;
    let mut leader = members.iter().filter(|it| it["role"] == "leader");
    Ok(leader.any(|it| member_identifiers(it).iter().any(|it| it == member)))
}

async fn backup(context: &Context, path: &Path) -> Result<()> {
    let mut response = context.api()?.stream("/tepui/v1/backup").await?;
    let key_id = response.headers().get(tepui_master::KEY_ID_HEADER);
    let key_id = key_id.and_then(|it| Some(it.to_str().ok()?.to_owned()));
    let mut file = tokio::fs::File::options()
        .write(true)
        .create_new(true)
        // The backup contains task secrets.
        .mode(0o600)
        .open(path)
        .await
        .with_context(|| format!("cannot create {}", path.display()))?;
    let written = async {
        let mut bytes = 0;
        while let Some(chunk) = response.chunk().await? {
            bytes += chunk.len();
            file.write_all(&chunk).await?;
        }
        file.sync_all().await?;
        anyhow::Ok(bytes)
    };
    match written.await {
        Ok(bytes) => {
            let mut response = json!({ "file": path.display().to_string(), "bytes": bytes });
            let mut message = format!(
                "saved {bytes} bytes to {}; the backup contains all framework and task data, \
                 including secrets",
                path.display()
            );
            if let Some(id) = key_id {
                message += &format!(", and is encrypted with key {id}");
                response["encryption_key"] = json!(id);
            }
            output::print_result(context, &response, &message)
        }
        Err(error) => {
            // A partial backup is unusable.
            let _ = tokio::fs::remove_file(path).await;
            Err(error.context("the backup did not complete"))
        }
    }
}
