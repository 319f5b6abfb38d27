//! `tepui master`: the masters themselves.
//!
//! `list`, `add`, `remove`, `transfer` and `backup` ask the leader; `restore` and `recover` work
//! on the folder of a master that does not run.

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
    /// Works on the folder of a master that does not run, and talks to none.
    pub(crate) fn is_offline(&self) -> bool {
        matches!(
            self.command,
            MasterCommand::Restore { .. } | MasterCommand::Recover { .. }
        )
    }
}

#[derive(Debug, Subcommand)]
enum MasterCommand {
    /// List the masters: who leads, who votes, who lags behind
    List,
    /// Add a master that was started with an empty work folder and --join=wait (or any --join):
    /// it learns first, then votes
    Add {
        /// Where masters reach the new one
        #[arg(value_name = "HOST:RAFT_PORT")]
        address: String,
        /// Do not wait until it votes
        #[arg(long)]
        no_wait: bool,
    },
    /// Remove a master for good, dead or alive
    Remove {
        /// Its id or one of its addresses, as `tepui master list` shows them
        #[arg(value_name = "ID|ADDRESS")]
        member: String,
        /// Even if the rest has no quorum at the moment
        #[arg(long)]
        force: bool,
    },
    /// Hand leadership to another master
    Transfer {
        /// Id or address of the next leader; the one that lags least when not given
        #[arg(long, value_name = "ID|ADDRESS")]
        to: Option<String>,
    },
    /// Let the cluster use what the newest release brings, once every voter is of it; masters of
    /// older releases cannot follow any more
    Upgrade {
        /// The version of log and rows; the newest that the leader knows when not given
        #[arg(long, value_name = "VERSION")]
        to: Option<u64>,
    },
    /// Write everything that the masters know into a file, secrets of tasks among it
    Backup {
        /// The file, which must not exist
        #[arg(long, value_name = "FILE")]
        output: PathBuf,
    },
    /// Make the first master of a new incarnation of the cluster from a backup; no master may
    /// run on the folder
    Restore {
        /// What `tepui master backup` wrote
        #[arg(long, value_name = "FILE")]
        input: PathBuf,
        /// The --work_dir that the master will be started with; without state
        #[arg(long, alias = "work_dir", value_name = "DIR")]
        work_dir: PathBuf,
    },
    /// Make one surviving master the whole cluster when most voters are gone for good; no
    /// master may run on the folder
    Recover {
        /// The --work_dir of the surviving master
        #[arg(long, alias = "work_dir", value_name = "DIR")]
        work_dir: PathBuf,
        /// That the other masters' processes will never run again with their present folders
        #[arg(long)]
        others_are_gone: bool,
    },
}

/// How long a new master may take to get a vote.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(300);
/// So often a master that is to go hands leadership over again, when it has got it back.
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

/// Runs one of them.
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
            remove(context, &member, force).await?;
        }
        MasterCommand::Transfer { to } => {
            confirm::prompt(context, Impact::Normal, "Have another master lead?")?;
            let response =
                post_membership_request(context, "transfer", &json!({ "to": to })).await?;
            output::print_result(
                context,
                &response,
                &format!("master {} leads", response["leader"]),
            )?;
        }
        MasterCommand::Upgrade { to } => {
            let question = "Raise the cluster's version? Older releases cannot follow any more.";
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
        MasterCommand::Restore { input, work_dir } => {
            let outcome =
                run_offline(move || tepui_master::offline::restore(&input, &work_dir)).await?;
            let next_steps = "start it with --work_dir as given; others join it with an empty --work_dir \
                        and --join";
            print_offline_result(context, &outcome, next_steps)?;
        }
        MasterCommand::Recover {
            work_dir,
            others_are_gone,
        } => {
            if !others_are_gone {
                bail!(
                    "what only the other masters have is lost by this, and they may never run \
                     again with their present folders: say --others-are-gone if that is so"
                );
            }
            let outcome = run_offline(move || tepui_master::offline::recover(&work_dir)).await?;
            let next_steps =
                "start it as before; others join it with an empty --work_dir and --join";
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
        "master {} is the whole of cluster {} now, incarnation {}, with {} rows on its disk; {next_steps}",
        outcome.node_id, outcome.cluster_id, outcome.incarnation, outcome.record_count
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
    serde_json::from_str(&response).context("the master did not answer JSON")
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
    output::print_table(context, &api::list(response, "masters")?, COLUMNS)?;
    if leaderless {
        bail!("no master leads: a majority of those that vote must be connected");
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
                "master {id} is a learner and has not caught up yet; `tepui master list` shows it"
            );
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
        // Leadership may change meanwhile.
        let Ok(members) = get_members(context).await else {
            continue;
        };
        let member = api::list(members, "masters")?
            .into_iter()
            .find(|it| it["id"] == id);
        let member =
            member.with_context(|| format!("master {id} is none of the masters any more"))?;
        if member["votes"] == true {
            response["role"] = json!("voter");
        }
    }
    let message = format!("master {id} at {address} is a {}", text(&response, "role"));
    output::print_result(context, &response, &message)
}

/// Whatever a member may be called.
fn member_identifiers(member: &Value) -> [String; 3] {
    [
        member["id"].to_string(),
        text(member, "address").to_owned(),
        text(member, "raft_address").to_owned(),
    ]
}

async fn remove(context: &Context, member: &str, force: bool) -> Result<()> {
    let members = api::list(get_members(context).await?, "masters")?;
    if members.iter().filter(|it| it["votes"] == true).count() == 1 && !force {
        let only_voter = members.iter().find(|it| it["votes"] == true);
        let only_voter = only_voter.map(member_identifiers).unwrap_or_default();
        ensure!(
            only_voter.iter().all(|it| it != member),
            "it is the only master that votes: without it there is no cluster; add others first"
        );
    }
    let body = json!({ "master": member, "force": force });
    let mut retries = 0;
    let response = loop {
        if is_leader(context, member).await? {
            post_membership_request(context, "transfer", &json!({})).await?;
        }
        match post_membership_request(context, "remove", &body).await {
            // It has come to lead meanwhile.
            Err(_) if retries < MAX_TRANSFER_RETRIES && is_leader(context, member).await? => {
                retries += 1
            }
            response => break response?,
        }
    };
    let message = format!("master {} is removed", response["removed"]);
    output::print_result(context, &response, &message)
}

/// Whether the master that is called so leads.
async fn is_leader(context: &Context, member: &str) -> Result<bool> {
    let members = api::list(get_members(context).await?, "masters")?;
    let mut leader = members.iter().filter(|it| it["role"] == "leader");
    Ok(leader.any(|it| member_identifiers(it).iter().any(|it| it == member)))
}

async fn backup(context: &Context, path: &Path) -> Result<()> {
    let mut response = context.api()?.stream("/tepui/v1/backup").await?;
    let mut file = tokio::fs::File::options()
        .write(true)
        .create_new(true)
        // All that tasks were told is in it.
        .mode(0o600)
        .open(path)
        .await
        .with_context(|| format!("{} cannot be made", path.display()))?;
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
            let response = json!({ "file": path.display().to_string(), "bytes": bytes });
            let message = format!(
                "{bytes} bytes are in {}: all that frameworks and tasks were told, secrets among it",
                path.display()
            );
            output::print_result(context, &response, &message)
        }
        Err(error) => {
            // Half of a backup is none.
            let _ = tokio::fs::remove_file(path).await;
            Err(error.context("the backup was cut off"))
        }
    }
}
