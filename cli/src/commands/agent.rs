//! `tepui agent` and its short form `tepui agents`.

use crate::{
    Context,
    commands::mesos_json,
    confirm::{self, Impact},
    exit_code::FailureKind,
    ids,
    lists::{
        self, ListOptions,
        columns::{AGENTS, TASKS, format_field, is_terminated},
        live::{ListSubscription, LivePage},
        pages::{ListQuery, quote_value},
    },
    output, time_format,
};
use anyhow::Result;
use clap::Subcommand;
use serde_json::{Value, json};
use std::{collections::BTreeMap, process::ExitCode, time::Duration};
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
    /// Stop all tasks on an agent and schedule no new ones, so that its host can be shut down
    Drain {
        #[command(flatten)]
        agent: AgentArg,
        /// Maximum kill grace period; overrides longer grace periods of tasks
        #[arg(long, value_name = "TIME", value_parser = time_format::parse_duration)]
        grace: Option<Duration>,
        /// Mark the agent gone after draining; it cannot rejoin the cluster
        #[arg(long)]
        gone: bool,
        /// Return immediately instead of waiting for the drain to finish
        #[arg(long)]
        no_wait: bool,
        /// Maximum time to wait for the drain to finish
        #[arg(long, value_name = "TIME", value_parser = time_format::parse_duration, conflicts_with = "no_wait")]
        timeout: Option<Duration>,
    },
    /// Stop scheduling new tasks on an agent; running tasks continue
    Deactivate(AgentArg),
    /// Resume scheduling on a drained or deactivated agent
    Reactivate(AgentArg),
    /// Mark an agent permanently gone: its tasks become terminal and it cannot rejoin
    Gone(AgentArg),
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
    /// Agent ID, unique partial ID, or hostname
    agent: String,
}

/// Runs a `tepui agent` subcommand.
pub(crate) async fn run(context: &Context, options: AgentCommandOptions) -> Result<ExitCode> {
    let api = context.api()?;
    match options.command {
        AgentCommand::List(args) => {
            lists::print_list(context, &AGENTS, &args.listing, args.all).await?
        }
        AgentCommand::Show(args) => {
            let agent = ids::resolve(&api, &AGENTS, &args.agent).await?;
            show(context, &api, agent).await?;
        }
        AgentCommand::Drain {
            agent,
            grace,
            gone,
            no_wait,
            timeout,
        } => {
            let agent = ids::resolve(&api, &AGENTS, &agent.agent).await?;
            let impact = if gone {
                Impact::Irreversible
            } else {
                Impact::Normal
            };
            confirm::prompt(context, impact, &confirmation_question("Drain", &agent))?;
            let mut request = json!({ "agent_id": { "value": agent["id"] }, "mark_gone": gone });
            if let Some(grace) = grace {
                let (seconds, nanos) = (grace.as_secs(), grace.subsec_nanos());
                request["max_grace_period"] = json!({ "seconds": seconds, "nanos": nanos });
            }
            api.call("DRAIN_AGENT", request).await?;
            let state = match no_wait {
                true => "draining".to_owned(),
                false => wait_until_drained(&api, &agent, timeout).await?,
            };
            print_state(context, &agent, &state)?;
        }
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
            confirm::prompt(
                context,
                Impact::Irreversible,
                &confirmation_question("Permanently remove", &agent),
            )?;
            send_agent_call(&api, "MARK_AGENT_GONE", &agent).await?;
            print_state(context, &agent, "gone")?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs `tepui agents`: like `agent list`, except that `--json` prints Mesos objects.
pub(crate) async fn run_agents(context: &Context, options: AgentListOptions) -> Result<ExitCode> {
    match mesos_json::is_requested(context, &options.listing) {
        false => lists::print_list(context, &AGENTS, &options.listing, options.all).await?,
        true => {
            let agents = list(context.api()?.master("/slaves", &[]).await?, "slaves")?;
            let id = |it: &Value| text(it, "id").to_owned();
            mesos_json::print(context, &AGENTS, &options.listing, options.all, agents, id).await?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Builds a confirmation question that names the agent and its number of tasks.
fn confirmation_question(action: &str, agent: &Value) -> String {
    let (host, id) = (text(agent, "host"), text(agent, "id"));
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
    let message = format!("{} is {state}", text(agent, "id"));
    output::print_result(context, &result, &message)
}

/// Waits for the drain to finish, reporting progress on stderr. Returns the agent's resulting
/// state.
async fn wait_until_drained(api: &Api, agent: &Value, timeout: Option<Duration>) -> Result<String> {
    let id = text(agent, "id");
    let query = ListQuery {
        path: AGENTS.path,
        filter: format!("id={}", quote_value(id)),
        columns: "id,state,tasks".into(),
        ..ListQuery::default()
    };
    let mut live = ListSubscription::for_list(api.clone(), &query);
    let mut rows = LivePage::default();
    let mut last_count = String::new();
    let (mut reported_unacknowledged, mut has_started) = (false, false);
    let wait = async {
        loop {
            let event = live.next().await?;
            // A heartbeat means that the list has stopped changing.
            let is_heartbeat = event.name == "beat";
            rows.apply(event);
            let Some(current) = rows.to_vec().into_iter().find(|it| text(it, "id") == id) else {
                return Ok("gone".to_owned());
            };
            let state = text(&current, "state");
            has_started |= state == "draining";
            if state == "active" && !has_started && !is_heartbeat {
                // The list may predate the drain request.
                continue;
            }
            if state != "draining" {
                return Ok::<_, anyhow::Error>(state.to_owned());
            }
            let remaining = format_field(&current, "tasks");
            if remaining != last_count {
                let subject = if remaining == "1" { "task" } else { "tasks" };
                eprintln!("tepui: {remaining} {subject} remaining on {id}");
                last_count = remaining;
            } else if is_heartbeat && remaining == "0" && !reported_unacknowledged {
                let unacknowledged = describe_unacknowledged_tasks(api, id).await?;
                reported_unacknowledged = !unacknowledged.is_empty();
                for line in unacknowledged {
                    eprintln!("tepui: {line}");
                }
            }
        }
    };
    match timeout {
        None => wait.await,
        Some(timeout) => match tokio::time::timeout(timeout, wait).await {
            Ok(state) => state,
            Err(_) => {
                let message = format!(
                    "timed out waiting for {id} to drain; the drain continues in the background"
                );
                Err(FailureKind::TimedOut.error(message))
            }
        },
    }
}

/// Returns one line per framework that has unacknowledged terminal tasks on the agent. The drain
/// finishes only when these frameworks acknowledge the status updates or are removed.
async fn describe_unacknowledged_tasks(api: &Api, id: &str) -> Result<Vec<String>> {
    let query = ListQuery {
        path: TASKS.path,
        filter: format!("agent={} over=false", quote_value(id)),
        columns: "state,framework,framework_name".into(),
        ..ListQuery::default()
    };
    let mut frameworks: BTreeMap<String, usize> = BTreeMap::new();
    for task in query
        .fetch_all(api)
        .await?
        .iter()
        .filter(|it| is_terminated(it))
    {
        let (id, name) = (text(task, "framework"), text(task, "framework_name"));
        let name = format!("{name} ({})", ids::abbreviate(id));
        *frameworks.entry(name).or_default() += 1;
    }
    let lines = frameworks.into_iter().map(|(name, count)| {
        let tasks = if count == 1 { "task has" } else { "tasks have" };
        format!("{count} {tasks} terminated; waiting for framework {name} to acknowledge")
    });
    let mut lines: Vec<String> = lines.collect();
    if !lines.is_empty() {
        lines.push("no tasks are running on the agent; the host can be shut down".to_owned());
    }
    Ok(lines)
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
    output::print_fields(&[
        ("agent", field("id")),
        ("host", field("host")),
        ("address", field("address")),
        (
            "state",
            format!("{}, for {}", field("state"), field("since")),
        ),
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
