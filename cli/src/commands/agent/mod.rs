//! `tepui agent` and its short form `tepui agents`.

mod drain;
pub(crate) mod drain_plan;
mod set;

pub(crate) use drain::{is_lost, retire};

use crate::{
    Context,
    commands::mesos_json,
    commands::volume::notice::{Stranding, print_stranded},
    confirm::{self, Impact},
    host_names, ids,
    lists::{
        self, ListOptions,
        columns::{AGENTS, ListSpec, NAMED_AGENTS, TASKS, format_field},
        pages::quote_value,
    },
    output,
};
use anyhow::Result;
use clap::Subcommand;
use serde_json::{Value, json};
use std::process::ExitCode;
use tepui_operator_api::{Api, list, text};

/// Options of `tepui agent`.
#[derive(Debug, clap::Args)]
pub(crate) struct AgentCommandOptions {
    #[command(subcommand)]
    command: AgentCommand,
}

#[derive(Debug, Subcommand)]
enum AgentCommand {
    /// List agents
    #[command(visible_alias = "ls")]
    List(AgentListOptions),
    /// Show the details of an agent and its tasks
    #[command(visible_aliases = ["inspect", "status"])]
    Show(AgentArg),
    /// Change the attributes or resources of an agent; its tasks keep running
    Set(set::SetOptions),
    /// Stop all tasks on an agent and schedule no new ones, so that its host can be shut down
    Drain(drain::DrainOptions),
    /// Stop scheduling new tasks on an agent; running tasks continue
    Deactivate(AgentArg),
    /// Resume scheduling on a drained or deactivated agent, or cancel `drain --migrate`
    Reactivate(AgentArg),
    /// Mark an agent permanently gone: its tasks become terminal and it cannot rejoin
    Gone(AgentArg),
    /// Remove the Docker images that an agent has pulled and that no container uses
    PruneImages(PruneOptions),
}

/// Options of `tepui agents` and `tepui agent list`.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct AgentListOptions {
    /// Include agents that are gone
    #[arg(short, long)]
    all: bool,
    #[command(flatten)]
    listing: ListOptions,
}

#[derive(Debug, clap::Args)]
struct AgentArg {
    /// Name of its host, hostname, agent ID or unique partial ID
    agent: String,
}

#[derive(Debug, clap::Args)]
struct PruneOptions {
    #[command(flatten)]
    target: AgentArg,
    /// Keep this image; may be repeated
    #[arg(long, value_name = "IMAGE")]
    keep: Vec<String>,
}

/// Runs a `tepui agent` subcommand.
pub(crate) async fn run(context: &Context, options: AgentCommandOptions) -> Result<ExitCode> {
    let api = context.api()?;
    match options.command {
        AgentCommand::List(args) => {
            lists::print_list(context, list_spec(), &args.listing, args.all).await?
        }
        AgentCommand::Show(args) => {
            let agent = ids::resolve(&api, &AGENTS, &args.agent).await?;
            show(context, &api, agent).await?;
        }
        AgentCommand::Set(options) => set::run(context, &api, options).await?,
        AgentCommand::Drain(options) => drain::run(context, &api, options).await?,
        AgentCommand::Deactivate(args) => {
            let agent = ids::resolve(&api, &AGENTS, &args.agent).await?;
            confirm::prompt(
                context,
                Impact::Normal,
                &confirmation_question("Deactivate", &agent),
            )?;
            send_agent_call(&api, "DEACTIVATE_AGENT", &agent).await?;
            print_state(context, &agent, "deactivated")?;
        }
        AgentCommand::Reactivate(args) => {
            let agent = ids::resolve(&api, &AGENTS, &args.agent).await?;
            confirm::prompt(
                context,
                Impact::Normal,
                &confirmation_question("Reactivate", &agent),
            )?;
            send_agent_call(&api, "REACTIVATE_AGENT", &agent).await?;
            print_state(context, &agent, "active")?;
        }
        AgentCommand::Gone(args) => {
            let agent = ids::resolve(&api, &AGENTS, &args.agent).await?;
            print_stranded(context, &[text(&agent, "id")], Stranding::GivenUp).await;
            confirm::prompt(
                context,
                Impact::Irreversible,
                &confirmation_question("Permanently remove", &agent),
            )?;
            send_agent_call(&api, "MARK_AGENT_GONE", &agent).await?;
            print_state(context, &agent, "gone")?;
        }
        AgentCommand::PruneImages(options) => prune_images(context, &api, options).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn prune_images(context: &Context, api: &Api, options: PruneOptions) -> Result<()> {
    let agent = ids::resolve(api, &AGENTS, &options.target.agent).await?;
    let question = confirmation_question("Remove the unused images of", &agent);
    confirm::prompt(context, Impact::Normal, &question)?;
    let image = |name: &String| json!({ "type": "DOCKER", "docker": { "name": name } });
    let kept: Vec<Value> = options.keep.iter().map(image).collect();
    let call = json!({ "type": "PRUNE_IMAGES", "prune_images": { "excluded_images": kept } });
    let id = text(&agent, "id");
    api.post(&format!("/agent/{id}/api/v1"), &call).await?;
    let result = json!({ "id": id, "host": agent["host"] });
    output::print_result(context, &result, &format!("pruned the images of {id}"))
}

/// Runs `tepui agents`: like `agent list`, except that `--json` prints Mesos objects.
pub(crate) async fn run_agents(context: &Context, options: AgentListOptions) -> Result<ExitCode> {
    if mesos_json::is_requested(context, &options.listing) {
        let agents = list(context.api()?.master("/slaves", &[]).await?, "slaves")?;
        let id = |it: &Value| text(it, "id").to_owned();
        mesos_json::print(context, &AGENTS, &options.listing, options.all, agents, id).await?;
    } else {
        lists::print_list(context, list_spec(), &options.listing, options.all).await?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the columns for a terminal, or those for a pipe.
fn list_spec() -> &'static ListSpec {
    match output::TableStyle::for_stdout().width {
        Some(_) => &NAMED_AGENTS,
        None => &AGENTS,
    }
}

/// Builds a confirmation question that names the agent and its number of tasks.
fn confirmation_question(action: &str, agent: &Value) -> String {
    let (host, id) = (host_names::of_row(agent), text(agent, "id"));
    let tasks = match format_field(agent, "tasks").as_str() {
        "" | "0" => "It has no running tasks".to_owned(),
        "1" => "It has 1 running task".to_owned(),
        count => format!("It has {count} running tasks"),
    };
    format!("{action} {host} ({id})? {tasks}.")
}

async fn send_agent_call(api: &Api, call: &str, agent: &Value) -> Result<()> {
    let request = json!({ "agent_id": { "value": agent["id"] } });
    api.call(call, request).await?;
    Ok(())
}

fn print_state(context: &Context, agent: &Value, state: &str) -> Result<()> {
    let result = json!({ "id": agent["id"], "host": agent["host"], "state": state });
    let name = agent["host_name"].as_str().unwrap_or(text(agent, "id"));
    let message = format!("{name} is {state}");
    output::print_result(context, &result, &message)
}

/// Prints the details of an agent, followed by its tasks.
pub(crate) async fn show(context: &Context, api: &Api, mut agent: Value) -> Result<()> {
    let filter = format!("agent={}", quote_value(text(&agent, "id")));
    let tasks = lists::fetch_related(context, api, &TASKS, filter).await?;
    if context.json {
        agent["running"] = tasks.into();
        return Ok(output::print_line(format_args!("{agent:#}"))?);
    }
    let field = |name: &str| format_field(&agent, name);
    let amounts = |kind: &str, unit: &str| {
        let amount = |metric: &str| field(&format!("{kind}_{metric}"));
        let extras = ["reserved", "offered"].map(|metric| match amount(metric).as_str() {
            "" | "0" => String::new(),
            value => format!(", {value} {metric}"),
        });
        format!(
            "{} of {}{unit} used{}",
            amount("used"),
            amount("total"),
            extras.concat()
        )
    };
    let state = if agent["since"].is_null() {
        field("state")
    } else {
        format!("{}, for {}", field("state"), field("since"))
    };
    output::print_fields(&[
        ("agent", field("id")),
        ("name", field("host_name")),
        ("host", field("host")),
        ("address", field("address")),
        ("state", state),
        ("conditions", field("conditions")),
        ("deadline", field("drain_deadline")),
        ("cpus", amounts("cpus", "")),
        ("memory", amounts("mem", " MB")),
        ("disk", amounts("disk", " MB")),
        ("attributes", field("attributes")),
        ("region", field("region")),
        ("zone", field("zone")),
        ("version", field("version")),
    ])?;
    lists::print_related(&TASKS, &tasks)
}
