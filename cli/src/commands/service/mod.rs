//! `tepui service`: what runs for long, and how many of it.
//!
//! Services are kept running by `tepui-marathon`, which has Marathon's API; these commands speak that, and
//! work with Marathon itself, too.

mod definition;
pub(crate) mod hello;
mod display;
mod client;

use crate::{
    Context,
    confirm::{self, Deed},
    commands::logs,
    spec_file,
    output::{self, tell},
    exit_code::Kind,
};
use anyhow::{Result, ensure};
use clap::Subcommand;
use serde_json::{Value, json};
use std::{path::PathBuf, process::ExitCode};
use tepui_operator_api::{list, text};
use client::Way;

/// Options of `tepui service`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Where services are asked for, if not where the masters know of `tepui-marathon`
    #[arg(long, global = true, env = "TEPUI_SERVICES", value_name = "HOST:PORT")]
    services: Option<String>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List services
    #[command(visible_alias = "ls")]
    List {
        /// Only those in this group
        group: Option<String>,
    },
    /// Print all about a service, and its instances
    #[command(visible_aliases = ["inspect", "status"])]
    Show(One),
    /// Run what a file describes: a service, or a group of them
    #[command(visible_aliases = ["apply", "run"])]
    Create(Create),
    /// Have more or fewer instances; 0 suspends a service
    Scale {
        #[command(flatten)]
        one: One,
        /// So many
        instances: u32,
        #[command(flatten)]
        change: Change,
    },
    /// Replace all instances, a few at a time
    Restart {
        #[command(flatten)]
        one: One,
        #[command(flatten)]
        change: Change,
    },
    /// Go back to what a service was before its last change
    Rollback {
        #[command(flatten)]
        one: One,
        /// Go back to this version; `service show` lists them
        version: Option<String>,
        #[command(flatten)]
        change: Change,
    },
    /// Print what an instance wrote
    Logs {
        #[command(flatten)]
        one: One,
        /// Go on until it has ended
        #[arg(short, long)]
        follow: bool,
        /// Start at the last so many lines
        #[arg(short = 'n', long, visible_alias = "tail", value_name = "LINES")]
        lines: Option<usize>,
    },
    /// Say why a service does not run as it should
    Explain(One),
    /// End a service and all its instances
    #[command(visible_aliases = ["rm", "remove", "destroy"])]
    Delete {
        #[command(flatten)]
        one: One,
        #[command(flatten)]
        change: Change,
    },
}

#[derive(Debug, clap::Args)]
struct One {
    /// Its path, such as /shop/web, or the end of it if no other has that
    service: String,
}

#[derive(Debug, clap::Args)]
struct Create {
    /// JSON or YAML, as Marathon takes it; - for standard input
    #[arg(short, long, value_name = "FILE")]
    file: PathBuf,
    /// Change services that are there already to what the file says
    #[arg(short, long)]
    update: bool,
    /// Say what would be done to a group, and do nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    change: Change,
}

/// How a change is made.
#[derive(Debug, clap::Args)]
struct Change {
    /// Cancel deployments that are in its way
    #[arg(long)]
    force: bool,
    /// Wait until it is done
    #[arg(short, long)]
    wait: bool,
}

/// Runs one of them.
pub(crate) async fn run(context: &Context, options: Options) -> Result<ExitCode> {
    let way = Way::find(context, options.services.as_deref()).await?;
    match options.command {
        Command::List { group } => display::list(context, &way, group.as_deref()).await?,
        Command::Show(it) => {
            let app = way.app(&it.service).await?;
            display::show(context, &way, app).await?;
        }
        Command::Create(it) => create(context, &way, it).await?,
        Command::Scale {
            one,
            instances,
            change,
        } => {
            let id = way.id(&one.service).await?;
            let question = format!("Have {instances} instances of {id}?");
            confirm::ask(context, Deed::Usual, &question)?;
            let said = format!("{id} gets {instances} instances");
            let body = json!({ "instances": instances });
            done(context, &way, &change, ("PUT", &app(&id)), &body, &said).await?;
        }
        Command::Restart { one, change } => {
            let id = way.id(&one.service).await?;
            confirm::ask(context, Deed::Usual, &format!("Restart {id}?"))?;
            let path = format!("{}/restart", app(&id));
            let said = format!("{id} restarts");
            done(context, &way, &change, ("POST", &path), &Value::Null, &said).await?;
        }
        Command::Rollback {
            one,
            version,
            change,
        } => rollback(context, &way, &one.service, version, &change).await?,
        Command::Logs { one, follow, lines } => {
            let task = instance(&way, &one.service).await?;
            return logs::run(context, logs::Options::of(task, follow, lines)).await;
        }
        Command::Explain(it) => {
            let app = way.app(&it.service).await?;
            display::explain(context, &way, &app).await?;
        }
        Command::Delete { one, change } => {
            let id = way.id(&one.service).await?;
            let question = format!("End {id} and all its instances?");
            confirm::ask(context, Deed::Final, &question)?;
            let said = format!("{id} ends");
            done(
                context,
                &way,
                &change,
                ("DELETE", &app(&id)),
                &Value::Null,
                &said,
            )
            .await?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn app(id: &str) -> String {
    format!("/v2/apps{id}")
}

/// Asks for a change, and says what came of it.
async fn done(
    context: &Context,
    way: &Way,
    change: &Change,
    (method, path): (&str, &str),
    body: &Value,
    said: &str,
) -> Result<()> {
    // Deleting cancels what is in its way unless told otherwise.
    let force = [("force", "true")];
    let query = if change.force { &force[..] } else { &[] };
    let answer = way.ask(method, path, query, body).await?;
    finish(context, way, change, &answer, said).await
}

/// Waits for the deployment that an answer names, if that is wanted.
async fn finish(
    context: &Context,
    way: &Way,
    change: &Change,
    answer: &Value,
    said: &str,
) -> Result<()> {
    let id = match text(answer, "deploymentId") {
        "" => text(&answer["deployments"][0], "id"),
        id => id,
    };
    if change.wait && !id.is_empty() {
        if !context.json {
            tell!("{said}");
        }
        way.wait(id).await?;
        return output::tell_answer(context, answer, "done");
    }
    output::tell_answer(context, answer, said)
}

async fn create(context: &Context, way: &Way, options: Create) -> Result<()> {
    let body = spec_file::read(&options.file)?;
    let request = definition::request(&body, options.update)?;
    let mut query = Vec::new();
    if options.dry_run {
        // Others would do it all the same.
        let is_tried = request.path.starts_with("/v2/groups") && request.method == "PUT";
        ensure!(
            is_tried,
            Kind::Usage.error("--dry_run works for groups, with --update")
        );
        query.push(("dryRun", "true"));
    }
    if options.change.force {
        query.push(("force", "true"));
    }
    if options.update && request.is_app {
        // What the file does not say is as it would be in a new one.
        query.push(("partialUpdate", "false"));
    }
    let answer = way
        .ask(request.method, &request.path, &query, &body)
        .await?;
    if options.dry_run {
        return display::plan(context, &answer);
    }
    let what = match text(&body, "id") {
        "" => "everything",
        id => id,
    };
    let said = format!("{what} is being deployed; `tepui service list` shows how far it is");
    finish(context, way, &options.change, &answer, &said).await
}

/// Goes back to a version; to the last one with something else in it when none is named.
async fn rollback(
    context: &Context,
    way: &Way,
    service: &str,
    version: Option<String>,
    change: &Change,
) -> Result<()> {
    let now = way.app(service).await?;
    let id = text(&now, "id").to_owned();
    let version = match version {
        Some(version) => version,
        None => before(way, &id, &now).await?,
    };
    confirm::ask(
        context,
        Deed::Usual,
        &format!("Take {id} back to {version}?"),
    )?;
    let said = format!("{id} goes back to what it was at {version}");
    let body = json!({ "version": version });
    done(context, way, change, ("PUT", &app(&id)), &body, &said).await
}

/// The newest version that says something else than the present one.
async fn before(way: &Way, id: &str, now: &Value) -> Result<String> {
    let versions = way.versions(id).await?;
    let present = definition::plain(now);
    for version in versions {
        let path = format!("{}/versions/{version}", app(id));
        let then = way.ask("GET", &path, &[], &Value::Null).await?;
        if definition::plain(&then) != present {
            return Ok(version);
        }
    }
    Err(Kind::NotFound.error(format!("{id} was never anything else")))
}

/// The task of the newest instance that runs, or of the last one that did.
async fn instance(way: &Way, service: &str) -> Result<String> {
    let app = way.app(service).await?;
    let id = text(&app, "id").to_owned();
    let mut tasks = list(app, "tasks")?;
    tasks.sort_by_key(|it| {
        (
            it["state"] == "TASK_RUNNING",
            text(it, "stagedAt").to_owned(),
        )
    });
    let count = tasks.len();
    let task = tasks.pop();
    ensure!(
        task.is_some(),
        Kind::NotFound.error(format!(
            "{id} has no instance; `tepui service explain {id}` says why"
        ))
    );
    let task = task.unwrap_or_default();
    let name = text(&task, "id");
    if count > 1 {
        eprintln!("tepui: this is {name}, the newest of {count}; `tepui logs TASK` prints others");
    }
    Ok(name.to_owned())
}
