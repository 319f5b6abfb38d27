//! `tepui framework` and its short form `tepui frameworks`: who runs tasks.

use crate::{
    Context,
    confirm::{self, Deed},
    commands::{explain, mesos_json},
    ids,
    lists::{
        self, Listing,
        columns::{FRAMEWORKS, TASKS, plain},
        pages::quoted,
    },
    output,
};
use anyhow::Result;
use clap::Subcommand;
use serde_json::{Value, json};
use std::process::ExitCode;
use tepui_operator_api::{Api, list, text};

/// Options of `tepui framework`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List frameworks
    #[command(visible_alias = "ls")]
    List(Listed),
    /// Print all about a framework, and its tasks
    #[command(visible_aliases = ["inspect", "status"])]
    Show(One),
    /// Say why a framework is offered what it is offered
    Explain(explain::Options),
    /// End a framework and all its tasks
    Teardown(One),
}

/// Options of `tepui frameworks` and `tepui framework list`.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct Listed {
    /// Also list frameworks that have ended
    #[arg(short, long)]
    all: bool,
    #[command(flatten)]
    listing: Listing,
}

#[derive(Debug, clap::Args)]
struct One {
    /// The framework's id, a part of it that no other has, or its name
    framework: String,
}

/// Runs one of them.
pub(crate) async fn run(context: &Context, options: Options) -> Result<ExitCode> {
    let api = context.api()?;
    match options.command {
        Command::List(it) => lists::show(context, &FRAMEWORKS, &it.listing, it.all).await?,
        Command::Show(it) => {
            let framework = ids::find(&api, &FRAMEWORKS, &it.framework).await?;
            show(context, &api, framework).await?;
        }
        Command::Explain(it) => return explain::run(context, it).await,
        Command::Teardown(it) => {
            let framework = ids::find(&api, &FRAMEWORKS, &it.framework).await?;
            let (id, name) = (text(&framework, "id"), text(&framework, "name"));
            let tasks = running(&framework);
            let question = format!("Tear down {name} ({id})? {tasks} of its tasks end.");
            confirm::ask(context, Deed::Final, &question)?;
            let order = json!({ "framework_id": { "value": id } });
            api.call("TEARDOWN", order).await?;
            let answer = json!({ "id": id, "name": name, "state": "completed" });
            output::tell_answer(context, &answer, &format!("{name} ({id}) is torn down"))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn running(framework: &Value) -> f64 {
    let counts = ["running", "starting", "unreachable"];
    counts.iter().filter_map(|it| framework[*it].as_f64()).sum()
}

/// `tepui frameworks`: as `framework list`, but JSON has the objects of Mesos.
pub(crate) async fn frameworks(context: &Context, options: Listed) -> Result<ExitCode> {
    if !mesos_json::are_wanted(context, &options.listing) {
        lists::show(context, &FRAMEWORKS, &options.listing, options.all).await?;
        return Ok(ExitCode::SUCCESS);
    }
    let mut answer = context.api()?.master("/frameworks", &[]).await?;
    let completed = answer["completed_frameworks"].take();
    let mut all = list(answer, "frameworks")?;
    if let (true, Value::Array(completed)) = (options.all, completed) {
        all.extend(completed);
    }
    let id = |it: &Value| text(it, "id").to_owned();
    mesos_json::print(context, &FRAMEWORKS, &options.listing, options.all, all, id).await?;
    Ok(ExitCode::SUCCESS)
}

/// Prints a framework's row, and those of its tasks.
pub(crate) async fn show(context: &Context, api: &Api, mut framework: Value) -> Result<()> {
    let id = text(&framework, "id").to_owned();
    let condition = format!("framework={}", quoted(&id));
    let tasks = lists::of(context, api, &TASKS, condition).await?;
    if context.json {
        framework["tasks"] = tasks.into();
        return Ok(output::line(format_args!("{framework:#}"))?);
    }
    let field = |name: &str| plain(&framework, name);
    let counts = [
        "starting",
        "running",
        "unreachable",
        "finished",
        "failed",
        "killed",
    ];
    let counts = counts.map(|it| match field(it).as_str() {
        "" | "0" => String::new(),
        some => format!("{some} {it}"),
    });
    let counts: Vec<_> = counts.into_iter().filter(|it| !it.is_empty()).collect();
    output::print_facts(&[
        ("framework", id.clone()),
        ("name", field("name")),
        (
            "state",
            format!("{}, for {}", field("state"), field("since")),
        ),
        ("tasks end at", field("ends_at")),
        ("tasks", counts.join(", ")),
        (
            "uses",
            format!("{} cpus, {} MB", field("cpus_used"), field("mem_used")),
        ),
        (
            "offered",
            format!(
                "{} cpus, {} MB in {} offers",
                field("cpus_offered"),
                field("mem_offered"),
                field("offers")
            ),
        ),
        ("roles", field("roles")),
        ("user", field("user")),
        ("principal", field("principal")),
        ("runs on", field("host")),
        ("its own page", field("url")),
    ])?;
    lists::print_below(&TASKS, &tasks)?;
    if tasks.is_empty() && field("state") == "active" {
        eprintln!("tepui: `tepui explain {id}` says what stands in the way of its tasks");
    }
    Ok(())
}
