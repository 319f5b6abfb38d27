//! `tepui job`: what runs to its end, at times of the calendar or after other jobs.
//!
//! Jobs are run by `tepui-chronos`, which has Chronos' API; these commands speak that.

mod calendar;
mod create;
pub(crate) mod demo;
mod graph;
mod display;
mod client;

use crate::{
    Context,
    confirm::{self, Deed},
    commands::logs,
    ids, output,
    exit_code::Kind,
    env_vars,
};
use anyhow::{Result, ensure};
use clap::{Subcommand, ValueEnum};
use serde_json::{Value, json};
use std::process::ExitCode;
use tepui_operator_api::text;
use client::Way;

/// Options of `tepui job`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Where jobs are asked for, if not where the masters know of `tepui-chronos`
    #[arg(long, global = true, env = "TEPUI_JOBS", value_name = "HOST:PORT")]
    jobs: Option<String>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List jobs, with their last and next runs
    #[command(visible_alias = "ls")]
    List,
    /// Print all about a job, and its last runs
    #[command(visible_alias = "inspect")]
    Show(One),
    /// Make a job, or all that a file describes
    #[command(visible_alias = "apply")]
    Create(Box<create::Options>),
    /// Run a job now, whatever its schedule says
    #[command(visible_alias = "start")]
    Run(Run),
    /// List the runs of a job that are remembered
    #[command(visible_alias = "runs")]
    History {
        #[command(flatten)]
        one: One,
        /// At most so many
        #[arg(short = 'n', long, value_name = "RUNS")]
        lines: Option<usize>,
    },
    /// Print what a run of a job wrote
    Logs {
        #[command(flatten)]
        one: One,
        /// This run, as `job history` lists them, and not the last one
        #[arg(long, value_name = "RUN")]
        run: Option<String>,
        /// Go on until it has ended
        #[arg(short, long)]
        follow: bool,
        /// Start at the last so many lines
        #[arg(short = 'n', long, visible_alias = "tail", value_name = "LINES")]
        lines: Option<usize>,
    },
    /// Show which jobs run after which
    Graph {
        /// As Graphviz takes it: `tepui job graph --dot | dot -Tsvg`
        #[arg(long)]
        dot: bool,
    },
    /// Days on which several jobs do not run, such as holidays
    #[command(subcommand, visible_alias = "calendars")]
    Calendar(calendar::Command),
    /// Have a job not run any more, until it is enabled
    Disable(One),
    /// Have a job run again that was disabled
    Enable(One),
    /// End the runs of a job that are under way, or wait
    #[command(visible_alias = "stop")]
    Kill(One),
    /// Delete a job, and end its tasks
    #[command(visible_aliases = ["rm", "remove"])]
    Delete {
        #[command(flatten)]
        one: One,
        /// What becomes of those that run after it
        #[arg(long, value_enum, default_value_t = Children::Refuse)]
        children: Children,
    },
    /// As Nomad has it
    #[command(hide = true)]
    Status {
        /// All of them without
        job: Option<String>,
    },
}

/// What becomes of jobs that run after one that goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Children {
    /// Nothing: the job is not deleted while there are some
    Refuse,
    /// They take over its schedule, or its parents
    Inherit,
    /// They run after their other parents; without any they wait to be started
    Detach,
}

#[derive(Debug, clap::Args)]
struct One {
    /// Its name, or a beginning or end of it that no other has
    job: String,
}

#[derive(Debug, clap::Args)]
struct Run {
    #[command(flatten)]
    one: One,
    /// In the place of its own arguments
    #[arg(last = true)]
    arguments: Vec<String>,
    /// Set a variable of its environment, for this run; a name alone takes the value from here
    #[arg(short, long = "env", value_name = "NAME=VALUE")]
    environment: Vec<String>,
    /// Wait until it has ended; the exit status says whether it has succeeded
    #[arg(short, long)]
    wait: bool,
    /// Try this run again, which did not end well, in its workflow run
    #[arg(long, value_name = "RUN", conflicts_with_all = ["arguments", "environment"])]
    again: Option<String>,
}

/// Runs one of them.
pub(crate) async fn run(context: &Context, options: Options) -> Result<ExitCode> {
    let way = Way::find(context, options.jobs.as_deref()).await?;
    match options.command {
        Command::List | Command::Status { job: None } => display::list(context, &way).await?,
        Command::Show(One { job }) | Command::Status { job: Some(job) } => {
            let name = way.name(&job).await?;
            display::show(context, &way, &name).await?;
        }
        Command::Create(it) => create::run(context, &way, &it).await?,
        Command::Run(it) => return start(context, &way, &it).await,
        Command::History { one, lines } => {
            let name = way.name(&one.job).await?;
            let mut runs = way.runs(&name).await?;
            runs.truncate(lines.unwrap_or(usize::MAX));
            display::history(context, &name, &runs)?;
        }
        Command::Logs {
            one,
            run,
            follow,
            lines,
        } => {
            let name = way.name(&one.job).await?;
            let attempt = attempt(&way, &name, run.as_deref()).await?;
            let task = text(&attempt, "taskId").to_owned();
            let printed = logs::run(context, logs::Options::of(task, follow, lines)).await;
            let kept = text(&attempt, "lastLines");
            return match printed {
                // Its agent may be gone, or its sandbox.
                Err(error) if !kept.is_empty() && !context.json => {
                    output::line(format_args!("{kept}"))?;
                    let text = format!("these are only its last lines: {error:#}");
                    Err(Kind::OutputLost.error(text))
                }
                printed => printed,
            };
        }
        Command::Graph { dot: true } => {
            let graph = way.read("/graph/dot").await?;
            output::line(format_args!("{}", graph.trim_end()))?;
        }
        Command::Graph { dot: false } => graph::show(context, &way).await?,
        Command::Calendar(it) => calendar::run(context, &way, it).await?,
        Command::Disable(it) => switch(context, &way, &it.job, true).await?,
        Command::Enable(it) => switch(context, &way, &it.job, false).await?,
        Command::Kill(it) => kill(context, &way, &it.job).await?,
        Command::Delete { one, children } => {
            let name = way.name(&one.job).await?;
            if children == Children::Refuse {
                refuse_heirs(&way, &name).await?;
            }
            confirm::ask(context, Deed::Final, &format!("Delete {name}?"))?;
            let children = match children {
                Children::Refuse => "refuse",
                Children::Inherit => "inherit",
                Children::Detach => "detach",
            };
            let query = [("children", children)];
            way.ask("DELETE", &client::job(&name), &query, &Value::Null)
                .await?;
            done(context, &name, "is deleted")?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Says what was done to a job.
fn done(context: &Context, name: &str, what: &str) -> Result<()> {
    let answer = json!({ "name": name });
    output::tell_answer(context, &answer, &format!("{name}: {what}"))
}

/// Ends what a job has under way, and what waits to be.
async fn kill(context: &Context, way: &Way, named: &str) -> Result<()> {
    let name = way.name(named).await?;
    confirm::ask(context, Deed::Usual, &format!("End the runs of {name}?"))?;
    let runs = way.runs(&name).await?;
    let open = runs.iter().filter(|it| client::is_open(it));
    let mut ended = Vec::new();
    for run in open.map(|it| text(it, "id")) {
        let path = format!("{}/runs/{}", client::job(&name), client::stamp(run));
        way.ask("DELETE", &path, &[], &Value::Null).await?;
        ended.push(run);
    }
    let said = match ended.len() {
        0 => format!("{name}: nothing of it runs or waits"),
        1 => format!("{name}: its run is told to end"),
        count => format!("{name}: {count} runs are told to end"),
    };
    let answer = json!({ "name": name, "runs": ended });
    output::tell_answer(context, &answer, &said)
}

/// Says what can be done when other jobs run after one that is to go.
async fn refuse_heirs(way: &Way, name: &str) -> Result<()> {
    let jobs = way.jobs().await?;
    let is_heir = |it: &&Value| {
        let parents = it["parents"].as_array();
        parents.is_some_and(|it| it.iter().any(|it| it == name))
    };
    let heirs: Vec<&str> = jobs
        .iter()
        .filter(is_heir)
        .map(|it| text(it, "name"))
        .collect();
    ensure!(
        heirs.is_empty(),
        "nothing was done: {} runs after it. --children=inherit has that take its place, --children=detach has it \
         wait for its other parents alone",
        heirs.join(" and ")
    );
    Ok(())
}

/// What a run has of its own: other arguments, and variables beside those of its job.
fn given(options: &Run) -> Result<Value> {
    let mut given = json!({ "environmentVariables": environment(&options.environment)? });
    if !options.arguments.is_empty() {
        given["arguments"] = options.arguments.as_slice().into();
    }
    Ok(given)
}

/// Variables as a job has them.
fn environment(said: &[String]) -> Result<Vec<Value>> {
    let variables = said.iter().map(|it| env_vars::read(it));
    let variables =
        variables.map(|it| it.map(|(name, value)| json!({ "name": name, "value": value })));
    variables.collect()
}

/// Starts a job, and waits for its end where that is wanted.
async fn start(context: &Context, way: &Way, options: &Run) -> Result<ExitCode> {
    let name = way.name(&options.one.job).await?;
    confirm::ask(context, Deed::Usual, &format!("Run {name} now?"))?;
    let runs = format!("{}/runs", client::job(&name));
    let id = match &options.again {
        None => {
            let answer = way.ask("POST", &runs, &[], &given(options)?).await?;
            text(&answer, "run").to_owned()
        }
        Some(run) => {
            let path = format!("{runs}/{}", client::stamp(run));
            way.ask("PUT", &path, &[], &Value::Null).await?;
            // The newest that repeats one.
            let runs = way.runs(&name).await?;
            let again = runs.iter().find(|it| !it["cause"]["repeat"].is_null());
            again.map_or("", |it| text(it, "id")).to_owned()
        }
    };
    if !options.wait {
        let said = format!("{id}: `tepui job logs -f {name}` follows it");
        output::tell_answer(context, &json!({ "name": name, "run": id }), &said)?;
        return Ok(ExitCode::SUCCESS);
    }
    let run = way.wait(&name, &id).await?;
    let status = text(&run, "status");
    output::tell_answer(context, &run, &format!("{id}: {status}"))?;
    Ok(match status {
        "succeeded" => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    })
}

/// Lets a job run by itself, or not any more.
async fn switch(context: &Context, way: &Way, named: &str, is_disabled: bool) -> Result<()> {
    let name = way.name(named).await?;
    let question = match is_disabled {
        true => format!("Disable {name}?"),
        false => format!("Enable {name}?"),
    };
    confirm::ask(context, Deed::Usual, &question)?;
    way.disable(&name, is_disabled).await?;
    let what = if is_disabled {
        "is disabled"
    } else {
        "is enabled"
    };
    done(context, &name, what)
}

/// The last attempt of a run; of the last run that had one when none is named.
async fn attempt(way: &Way, name: &str, run: Option<&str>) -> Result<Value> {
    let runs = way.runs(name).await?;
    let list = format!("tepui job history {name}");
    let wanted = match run {
        Some(run) => {
            let stamps = runs.iter().map(|it| client::stamp(text(it, "id")));
            Some(ids::choose("run", &list, client::stamp(run), stamps)?)
        }
        None => None,
    };
    let is_meant = |it: &&Value| {
        let stamp = client::stamp(text(it, "id"));
        wanted.as_ref().is_none_or(|run| run == stamp)
    };
    let mut attempts = runs
        .iter()
        .filter(is_meant)
        .filter_map(|it| it["attempts"].as_array()?.last());
    attempts.next().cloned().ok_or_else(|| {
        let text = format!("it has no task yet that is remembered; `{list}` says why");
        Kind::NotFound.error(text)
    })
}
