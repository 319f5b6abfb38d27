//! `tepui agent` and its short form `tepui agents`: the machines.

use crate::{
    Context,
    confirm::{self, Deed},
    time_format,
    commands::mesos_json,
    ids,
    lists::{
        self, Listing,
        columns::{AGENTS, TASKS, is_over, plain},
        live::{Live, Rows},
        pages::{Question, quoted},
    },
    output,
    exit_code::Kind,
};
use anyhow::Result;
use clap::Subcommand;
use serde_json::{Value, json};
use std::{collections::BTreeMap, process::ExitCode, time::Duration};
use tepui_operator_api::{Api, list, text};

/// Options of `tepui agent`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List agents
    #[command(visible_alias = "ls")]
    List(Listed),
    /// Print all about an agent, and what runs there
    #[command(visible_aliases = ["inspect", "status"])]
    Show(One),
    /// End the tasks of an agent, so that its machine can be switched off; it gets no others
    Drain {
        #[command(flatten)]
        agent: One,
        /// Time that tasks have to end at most, whatever they asked for
        #[arg(long, value_name = "TIME", value_parser = time_format::duration)]
        grace: Option<Duration>,
        /// Mark it gone afterwards: it does not come back
        #[arg(long)]
        gone: bool,
        /// Do not wait until all tasks have ended
        #[arg(long)]
        no_wait: bool,
        /// Wait no longer than this
        #[arg(long, value_name = "TIME", value_parser = time_format::duration, conflicts_with = "no_wait")]
        timeout: Option<Duration>,
    },
    /// Give an agent no more tasks; what runs there goes on
    Deactivate(One),
    /// Give an agent tasks again that was drained or deactivated
    Reactivate(One),
    /// Mark an agent gone for good: its tasks are over, and it is not let in again
    Gone(One),
}

/// Options of `tepui agents` and `tepui agent list`.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct Listed {
    /// Also list agents that are gone
    #[arg(short, long)]
    all: bool,
    #[command(flatten)]
    listing: Listing,
}

#[derive(Debug, clap::Args)]
struct One {
    /// The agent's id, a part of it that no other has, or its host
    agent: String,
}

/// Runs one of them.
pub(crate) async fn run(context: &Context, options: Options) -> Result<ExitCode> {
    let api = context.api()?;
    match options.command {
        Command::List(it) => lists::show(context, &AGENTS, &it.listing, it.all).await?,
        Command::Show(it) => {
            let agent = ids::find(&api, &AGENTS, &it.agent).await?;
            show(context, &api, agent).await?;
        }
        Command::Drain {
            agent,
            grace,
            gone,
            no_wait,
            timeout,
        } => {
            let agent = ids::find(&api, &AGENTS, &agent.agent).await?;
            let deed = if gone { Deed::Final } else { Deed::Usual };
            confirm::ask(context, deed, &question("Drain", &agent))?;
            let mut order = json!({ "agent_id": { "value": agent["id"] }, "mark_gone": gone });
            if let Some(grace) = grace {
                let (seconds, nanos) = (grace.as_secs(), grace.subsec_nanos());
                order["max_grace_period"] = json!({ "seconds": seconds, "nanos": nanos });
            }
            api.call("DRAIN_AGENT", order).await?;
            let state = match no_wait {
                true => "draining".to_owned(),
                false => drained(&api, &agent, timeout).await?,
            };
            tell(context, &agent, &state)?;
        }
        Command::Deactivate(it) => {
            let agent = ids::find(&api, &AGENTS, &it.agent).await?;
            confirm::ask(context, Deed::Usual, &question("Deactivate", &agent))?;
            order(&api, "DEACTIVATE_AGENT", &agent).await?;
            tell(context, &agent, "deactivated")?;
        }
        Command::Reactivate(it) => {
            let agent = ids::find(&api, &AGENTS, &it.agent).await?;
            confirm::ask(context, Deed::Usual, &question("Reactivate", &agent))?;
            order(&api, "REACTIVATE_AGENT", &agent).await?;
            tell(context, &agent, "active")?;
        }
        Command::Gone(it) => {
            let agent = ids::find(&api, &AGENTS, &it.agent).await?;
            confirm::ask(
                context,
                Deed::Final,
                &question("Mark gone for good:", &agent),
            )?;
            order(&api, "MARK_AGENT_GONE", &agent).await?;
            tell(context, &agent, "gone")?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// `tepui agents`: as `agent list`, but JSON has the objects of Mesos.
pub(crate) async fn agents(context: &Context, options: Listed) -> Result<ExitCode> {
    match mesos_json::are_wanted(context, &options.listing) {
        false => lists::show(context, &AGENTS, &options.listing, options.all).await?,
        true => {
            let agents = list(context.api()?.master("/slaves", &[]).await?, "slaves")?;
            let id = |it: &Value| text(it, "id").to_owned();
            mesos_json::print(context, &AGENTS, &options.listing, options.all, agents, id).await?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Names the agent and what ends with it.
fn question(deed: &str, agent: &Value) -> String {
    let (host, id) = (text(agent, "host"), text(agent, "id"));
    let tasks = match plain(agent, "tasks").as_str() {
        "" | "0" => "nothing runs there".to_owned(),
        "1" => "one task runs there".to_owned(),
        some => format!("{some} tasks run there"),
    };
    format!("{deed} {host} ({id})? {tasks}.")
}

async fn order(api: &Api, call: &str, agent: &Value) -> Result<()> {
    let order = json!({ "agent_id": { "value": agent["id"] } });
    api.call(call, order).await?;
    Ok(())
}

fn tell(context: &Context, agent: &Value, state: &str) -> Result<()> {
    let answer = json!({ "id": agent["id"], "host": agent["host"], "state": state });
    let sentence = format!("{} is {state}", text(agent, "id"));
    output::tell_answer(context, &answer, &sentence)
}

/// Waits until nothing runs on an agent, and says how far that is. The answer is its state.
async fn drained(api: &Api, agent: &Value, timeout: Option<Duration>) -> Result<String> {
    let id = text(agent, "id");
    let question = Question {
        path: AGENTS.path,
        filter: format!("id={}", quoted(id)),
        columns: "id,state,tasks".into(),
        ..Question::default()
    };
    let mut live = Live::of(api.clone(), &question);
    let mut rows = Rows::default();
    let mut said = String::new();
    let (mut told, mut has_begun) = (false, false);
    let wait = async {
        loop {
            let event = live.next().await?;
            // Nothing changes any more, and yet it is not drained.
            let is_still = event.name == "beat";
            rows.take(event);
            let Some(now) = rows.all().into_iter().find(|it| text(it, "id") == id) else {
                return Ok("gone".to_owned());
            };
            let state = text(&now, "state");
            has_begun |= state == "draining";
            if state == "active" && !has_begun && !is_still {
                // What is listed may be from a moment before the order.
                continue;
            }
            if state != "draining" {
                return Ok::<_, anyhow::Error>(state.to_owned());
            }
            let left = plain(&now, "tasks");
            if left != said {
                let of = if left == "1" { "task is" } else { "tasks are" };
                eprintln!("tepui: {left} {of} left on {id}");
                said = left;
            } else if is_still && left == "0" && !told {
                let ended = unheard(api, id).await?;
                told = !ended.is_empty();
                for line in ended {
                    eprintln!("tepui: {line}");
                }
            }
        }
    };
    match timeout {
        None => wait.await,
        Some(longest) => match tokio::time::timeout(longest, wait).await {
            Ok(state) => state,
            Err(_) => {
                let text = format!("{id} is still draining; it goes on with that");
                Err(Kind::TimedOut.error(text))
            }
        },
    }
}

/// Says of which tasks of an agent the end was not acknowledged: it is drained when their frameworks have, or
/// are gone.
async fn unheard(api: &Api, id: &str) -> Result<Vec<String>> {
    let question = Question {
        path: TASKS.path,
        filter: format!("agent={} over=false", quoted(id)),
        columns: "state,framework,framework_name".into(),
        ..Question::default()
    };
    let mut frameworks: BTreeMap<String, usize> = BTreeMap::new();
    for task in question.rows(api).await?.iter().filter(|it| is_over(it)) {
        let (id, name) = (text(task, "framework"), text(task, "framework_name"));
        let name = format!("{name} ({})", ids::short(id));
        *frameworks.entry(name).or_default() += 1;
    }
    let lines = frameworks.into_iter().map(|(name, count)| {
        let tasks = if count == 1 { "task has" } else { "tasks have" };
        format!("{count} {tasks} ended, but the framework {name} has not acknowledged it")
    });
    let mut lines: Vec<String> = lines.collect();
    if !lines.is_empty() {
        lines.push("nothing runs there any more: the machine can be switched off".to_owned());
    }
    Ok(lines)
}

/// Prints an agent's row, and those of its tasks.
pub(crate) async fn show(context: &Context, api: &Api, mut agent: Value) -> Result<()> {
    let condition = format!("agent={}", quoted(text(&agent, "id")));
    let tasks = lists::of(context, api, &TASKS, condition).await?;
    if context.json {
        agent["running"] = tasks.into();
        return Ok(output::line(format_args!("{agent:#}"))?);
    }
    let field = |name: &str| plain(&agent, name);
    let amounts = |kind: &str, unit: &str| {
        let amount = |what: &str| field(&format!("{kind}_{what}"));
        let more = ["reserved", "offered"].map(|what| match amount(what).as_str() {
            "" | "0" => String::new(),
            some => format!(", {some} {what}"),
        });
        format!(
            "{} of {}{unit} used{}",
            amount("used"),
            amount("total"),
            more.concat()
        )
    };
    output::print_facts(&[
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
    lists::print_below(&TASKS, &tasks)
}
