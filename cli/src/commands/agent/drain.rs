//! `tepui agent drain`: starts an immediate or graceful drain and waits for it.

use super::{
    AgentArg, confirmation_question,
    drain_plan::{DrainNotice, DrainPlan},
    print_state,
};
use crate::{
    Context,
    commands::archive,
    commands::volume::{
        notice::{Stranding, print_stranded},
        relocate::VolumesToMove,
    },
    confirm::{self, Impact},
    exit_code::FailureKind,
    ids,
    lists::{
        columns::{AGENTS, TASKS, format_field, is_terminated},
        live::{ListSubscription, LivePage},
        pages::{ListQuery, quote_value},
    },
    output, time_format,
};
use anyhow::{Result, bail};
use serde_json::{Value, json};
use std::{collections::BTreeMap, time::Duration};
use tepui_operator_api::{Api, Error, StatusCode, text};

/// Options of `tepui agent drain`.
#[derive(Debug, clap::Args)]
pub(super) struct DrainOptions {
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
    /// Replace service instances on other agents before stopping them, and let job runs finish
    #[arg(long)]
    migrate: bool,
    /// With --migrate, stop the tasks that remain after this time (default: 10m)
    #[arg(long, value_name = "TIME", value_parser = time_format::parse_duration, requires = "migrate")]
    deadline: Option<Duration>,
    /// With --migrate, first move the instances that have volumes, with their data
    #[arg(long, requires = "migrate")]
    volumes: bool,
    /// Address of the service scheduler, which --migrate asks for placement constraints (default:
    /// reached through the masters)
    #[arg(long, env = "TEPUI_SERVICES", value_name = "HOST:PORT")]
    services: Option<String>,
}

/// Runs `tepui agent drain`.
pub(super) async fn run(context: &Context, api: &Api, options: DrainOptions) -> Result<()> {
    let agent = ids::resolve(api, &AGENTS, &options.agent.agent).await?;
    let (id, scheduler) = (text(&agent, "id"), options.services.as_deref());
    let moving = if options.volumes {
        Some(VolumesToMove::on_agent(context, scheduler, id).await?)
    } else {
        None
    };
    let notice = predict(context, api, id, &options, moving.as_ref()).await;
    for line in &notice.lines {
        eprintln!("tepui: {}", output::sanitize(line));
    }
    if let Some(moving) = &moving {
        moving.announce();
    } else if options.gone {
        print_stranded(context, &[id], Stranding::GivenUp).await;
    }
    let impact = if options.gone || notice.has_outage {
        Impact::Irreversible
    } else {
        Impact::Normal
    };
    confirm::prompt(context, impact, &confirmation_question("Drain", &agent))?;
    // Before the drain, so that an instance whose move fails can start here again.
    if let Some(moving) = &moving {
        moving.run(None, false).await?;
        if options.gone {
            print_stranded(context, &[id], Stranding::GivenUp).await;
        }
    }
    if options.migrate {
        start_graceful(api, &agent, &options).await?;
    } else {
        start_immediate(api, &agent, &options).await?;
    }
    let state = if options.no_wait {
        "draining".to_owned()
    } else {
        wait_until_drained(api, &agent, options.timeout).await?
    };
    print_state(context, &agent, &state)
}

/// Returns whether the masters cannot tell if an agent's tasks still run.
pub(crate) fn is_lost(agent: &Value) -> bool {
    let is_away = matches!(
        text(agent, "state"),
        "unreachable" | "disconnected" | "recovering"
    );
    let mut conditions = agent["conditions"].as_array().into_iter().flatten();
    is_away || conditions.any(|condition| condition == "silent")
}

/// Moves an agent's tasks if it is connected, and marks it gone. One that `has_volumes` is not marked,
/// which would give them up; the masters remove it together with its host.
pub(crate) async fn retire(
    api: &Api,
    agent: &Value,
    deadline: Option<Duration>,
    has_volumes: bool,
) -> Result<()> {
    if is_lost(agent) {
        if !has_volumes {
            super::send_agent_call(api, "MARK_AGENT_GONE", agent).await?;
        }
        return Ok(());
    }
    let seconds = deadline.map(|it| it.as_secs_f64());
    let request =
        json!({"agent_id": agent["id"], "deadline_seconds": seconds, "mark_gone": !has_volumes});
    api.post("/tepui/v1/drain", &request).await?;
    wait_until_drained(api, agent, None).await.map(drop)
}

/// Describes what the drain will do. A prediction that fails never prevents the drain.
async fn predict(
    context: &Context,
    api: &Api,
    id: &str,
    options: &DrainOptions,
    moving: Option<&VolumesToMove>,
) -> DrainNotice {
    let mut plan = DrainPlan::fetch(api, id).await.unwrap_or_else(|error| {
        eprintln!("tepui: cannot tell which services are affected: {error:#}");
        DrainPlan::default()
    });
    if !options.migrate {
        return plan.describe_immediate();
    }
    if let Some(moving) = moving {
        plan.leave_out(&moving.services());
    }
    let scheduler = options.services.as_deref();
    if let Err(error) = plan.check_constraints(context, scheduler, id).await {
        eprintln!(
            "tepui: placement constraints were not checked, and services move only while their \
             scheduler runs: {error:#}"
        );
    }
    plan.describe_graceful()
}

async fn start_immediate(api: &Api, agent: &Value, options: &DrainOptions) -> Result<()> {
    let mut request = json!({ "agent_id": { "value": agent["id"] }, "mark_gone": options.gone });
    if let Some(grace) = options.grace {
        let (seconds, nanos) = (grace.as_secs(), grace.subsec_nanos());
        request["max_grace_period"] = json!({ "seconds": seconds, "nanos": nanos });
    }
    api.call("DRAIN_AGENT", request).await?;
    Ok(())
}

async fn start_graceful(api: &Api, agent: &Value, options: &DrainOptions) -> Result<()> {
    let request = json!({
        "agent_id": agent["id"],
        "deadline_seconds": options.deadline.map(|it| it.as_secs_f64()),
        "max_grace_period_seconds": options.grace.map(|it| it.as_secs_f64()),
        "mark_gone": options.gone,
    });
    match api.post("/tepui/v1/drain", &request).await {
        Ok(_) => Ok(()),
        // A 404 that is not about the agent comes from a master without the endpoint.
        Err(Error::Refused { status, said })
            if status == StatusCode::NOT_FOUND && !said.starts_with("agent_id:") =>
        {
            bail!("the leading master's release has no --migrate: upgrade the masters")
        }
        Err(error) => Err(error.into()),
    }
}

/// Waits for the drain to finish, reporting progress on stderr. Returns the agent's resulting
/// state.
async fn wait_until_drained(api: &Api, agent: &Value, timeout: Option<Duration>) -> Result<String> {
    let id = text(agent, "id");
    let query = ListQuery {
        path: AGENTS.path,
        filter: format!("id={}", quote_value(id)),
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
            match state {
                "draining" => {}
                // The list may predate the drain request.
                "active" | "deactivated" if !has_started && !is_heartbeat => continue,
                "active" | "deactivated" => bail!("the drain of {id} was cancelled"),
                // The drain survives a leader failover and a restart of the agent.
                "recovering" | "disconnected" => continue,
                _ => return Ok::<_, anyhow::Error>(state.to_owned()),
            }
            let remaining = format_field(&current, "tasks");
            if remaining != last_count {
                let subject = if remaining == "1" { "task" } else { "tasks" };
                let deadline = match format_field(&current, "drain_deadline") {
                    none if none.is_empty() => none,
                    time => format!(" (deadline: {time})"),
                };
                eprintln!("tepui: {remaining} {subject} remaining on {id}{deadline}");
                last_count = remaining;
            } else if is_heartbeat && remaining == "0" && !reported_unacknowledged {
                let mut unacknowledged = describe_unacknowledged_tasks(api, id).await?;
                if unacknowledged.is_empty() && archive::is_set(api).await {
                    unacknowledged
                        .push("waiting up to 5 minutes for its uploads to the archive".to_owned());
                }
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
