//! `tepui framework` and its short form `tepui frameworks`.

use crate::{
    Context,
    commands::{explain, mesos_json},
    confirm::{self, Impact},
    ids,
    lists::{
        self, ListOptions,
        columns::{FRAMEWORKS, TASKS, format_field},
        pages::quote_value,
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
pub(crate) struct FrameworkOptions {
    #[command(subcommand)]
    command: FrameworkCommand,
}

#[derive(Debug, Subcommand)]
enum FrameworkCommand {
    /// List frameworks
    #[command(visible_alias = "ls")]
    List(FrameworkListOptions),
    /// Show the details of a framework and its tasks
    #[command(visible_aliases = ["inspect", "status"])]
    Show(FrameworkArg),
    /// Explain why a framework does or does not receive offers
    Explain(explain::ExplainOptions),
    /// Remove a framework and kill all its tasks
    Teardown(FrameworkArg),
}

/// Options of `tepui frameworks` and `tepui framework list`.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct FrameworkListOptions {
    /// Include completed frameworks
    #[arg(short, long)]
    all: bool,
    #[command(flatten)]
    listing: ListOptions,
}

#[derive(Debug, clap::Args)]
struct FrameworkArg {
    /// Framework ID, unique partial ID, or name
    framework: String,
}

/// Runs a `tepui framework` subcommand.
pub(crate) async fn run(context: &Context, options: FrameworkOptions) -> Result<ExitCode> {
    let api = context.api()?;
    match options.command {
        FrameworkCommand::List(args) => {
            lists::print_list(context, &FRAMEWORKS, &args.listing, args.all).await?
        }
        FrameworkCommand::Show(args) => {
            let framework = ids::resolve(&api, &FRAMEWORKS, &args.framework).await?;
            show(context, &api, framework).await?;
        }
        FrameworkCommand::Explain(args) => return explain::run(context, args).await,
        FrameworkCommand::Teardown(args) => {
            let framework = ids::resolve(&api, &FRAMEWORKS, &args.framework).await?;
            let (id, name) = (text(&framework, "id"), text(&framework, "name"));
            let tasks = active_task_count(&framework);
            let question = format!("Tear down {name} ({id})? This kills {tasks} of its tasks.");
            confirm::prompt(context, Impact::Irreversible, &question)?;
            let request = json!({ "framework_id": { "value": id } });
            api.call("TEARDOWN", request).await?;
            let result = json!({ "id": id, "name": name, "state": "completed" });
            output::print_result(
                context,
                &result,
                &format!("framework {name} ({id}) torn down"),
            )?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn active_task_count(framework: &Value) -> f64 {
    let counts = ["running", "starting", "unreachable"];
    counts.iter().filter_map(|it| framework[*it].as_f64()).sum()
}

/// Runs `tepui frameworks`: like `framework list`, except that `--json` prints Mesos objects.
pub(crate) async fn run_frameworks(
    context: &Context,
    options: FrameworkListOptions,
) -> Result<ExitCode> {
    if !mesos_json::is_requested(context, &options.listing) {
        lists::print_list(context, &FRAMEWORKS, &options.listing, options.all).await?;
        return Ok(ExitCode::SUCCESS);
    }
    let mut response = context.api()?.master("/frameworks", &[]).await?;
    let completed = response["completed_frameworks"].take();
    let mut objects = list(response, "frameworks")?;
    if let (true, Value::Array(completed)) = (options.all, completed) {
        objects.extend(completed);
    }
    let id = |it: &Value| text(it, "id").to_owned();
    mesos_json::print(
        context,
        &FRAMEWORKS,
        &options.listing,
        options.all,
        objects,
        id,
    )
    .await?;
    Ok(ExitCode::SUCCESS)
}

/// Prints the details of a framework, followed by its tasks.
pub(crate) async fn show(context: &Context, api: &Api, mut framework: Value) -> Result<()> {
    let id = text(&framework, "id").to_owned();
    let filter = format!("framework={}", quote_value(&id));
    let tasks = lists::fetch_related(context, api, &TASKS, filter).await?;
    if context.json {
        framework["tasks"] = tasks.into();
        return Ok(output::print_line(format_args!("{framework:#}"))?);
    }
    let field = |name: &str| format_field(&framework, name);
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
        count => format!("{count} {it}"),
    });
    let counts: Vec<_> = counts.into_iter().filter(|it| !it.is_empty()).collect();
    output::print_fields(&[
        ("framework", id.clone()),
        ("name", field("name")),
        (
            "state",
            format!("{}, for {}", field("state"), field("since")),
        ),
        ("failover deadline", field("ends_at")),
        ("tasks", counts.join(", ")),
        (
            "allocated",
            format!("{} cpus, {} MB", field("cpus_used"), field("mem_used")),
        ),
        (
            "offered",
            format!(
                "{} cpus, {} MB in {}",
                field("cpus_offered"),
                field("mem_offered"),
                output::format_count(field("offers"), "offer")
            ),
        ),
        ("roles", field("roles")),
        ("user", field("user")),
        ("principal", field("principal")),
        ("host", field("host")),
        ("web UI", field("url")),
    ])?;
    lists::print_related(&TASKS, &tasks)?;
    if tasks.is_empty() && field("state") == "active" {
        eprintln!(
            "tepui: the framework has no tasks; run `tepui explain {id}` to see what blocks its offers"
        );
    }
    Ok(())
}
