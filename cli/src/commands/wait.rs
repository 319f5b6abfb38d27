//! `tepui wait`: until something is as it should be.

use crate::{
    Context,
    exit_code::FailureKind,
    ids,
    lists::{
        columns::{AGENTS, FRAMEWORKS, ListSpec, TASKS, is_terminated},
        live::{ListSubscription, LivePage},
        pages::{ListQuery, quote_value},
    },
    output, time_format,
};
use anyhow::{Context as _, Result, bail};
use clap::Subcommand;
use serde_json::Value;
use std::{process::ExitCode, time::Duration};
use tepui_operator_api::text;

/// Options of `tepui wait`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Exit status: 0 when it came true; 1 when it cannot any more; 3 when there is no such thing; 124 after --timeout.")]
pub(crate) struct WaitOptions {
    #[command(subcommand)]
    what: WaitTarget,
}

#[derive(Debug, Subcommand)]
enum WaitTarget {
    /// For a task
    Task {
        /// Task id, or a part of it that no other has
        #[arg(id = "task")]
        id: String,
        /// What it should be
        #[arg(long = "for", value_enum, default_value_t = TaskCondition::Ended)]
        wanted: TaskCondition,
        #[command(flatten)]
        patience: WaitTimeout,
    },
    /// For an agent
    Agent {
        /// The agent's id, a part of it that no other has, or its host
        #[arg(id = "agent")]
        id: String,
        /// What it should be
        #[arg(long = "for", value_enum, default_value_t = AgentCondition::Active)]
        wanted: AgentCondition,
        #[command(flatten)]
        patience: WaitTimeout,
    },
    /// For a framework
    Framework {
        /// The framework's id, a part of it that no other has, or its name
        #[arg(id = "framework")]
        id: String,
        /// What it should be
        #[arg(long = "for", value_enum, default_value_t = FrameworkCondition::Ended)]
        wanted: FrameworkCondition,
        #[command(flatten)]
        patience: WaitTimeout,
    },
}

#[derive(Debug, clap::Args)]
struct WaitTimeout {
    /// Give up after so long: 90s, 5m; for ever when not given
    #[arg(long, value_name = "TIME", value_parser = time_format::parse_duration)]
    timeout: Option<Duration>,
}

/// What a task can be waited for to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum TaskCondition {
    /// It runs
    Running,
    /// It runs, and its health check says that it is well
    Healthy,
    /// It is over, however it ended
    Ended,
}

/// What an agent can be waited for to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum AgentCondition {
    /// It takes tasks
    Active,
    /// It has been drained: nothing runs there
    Drained,
}

/// What a framework can be waited for to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum FrameworkCondition {
    /// It is connected and takes offers
    Active,
    /// It is torn down or gone, and its tasks with it
    Ended,
}

/// What a row says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WaitStatus {
    Met,
    Pending,
    Impossible,
}

impl TaskCondition {
    fn check(self, row: &Value) -> WaitStatus {
        let is_running = text(row, "state") == "running";
        match self {
            _ if is_terminated(row) && self == TaskCondition::Ended => WaitStatus::Met,
            _ if is_terminated(row) => WaitStatus::Impossible,
            TaskCondition::Running if is_running => WaitStatus::Met,
            TaskCondition::Healthy if is_running && row["healthy"] == true => WaitStatus::Met,
            _ => WaitStatus::Pending,
        }
    }
}

/// Whether a state is the one that is waited for; `last` are those that nothing leaves.
fn check_state(row: &Value, target: &str, terminal_states: &[&str]) -> WaitStatus {
    match text(row, "state") {
        state if state == target => WaitStatus::Met,
        state if terminal_states.contains(&state) => WaitStatus::Impossible,
        _ => WaitStatus::Pending,
    }
}

/// Waits.
pub(crate) async fn run(context: &Context, options: WaitOptions) -> Result<ExitCode> {
    match options.what {
        WaitTarget::Task {
            id,
            wanted: condition,
            patience: timeout,
        } => {
            let state = match condition {
                TaskCondition::Running => "running",
                TaskCondition::Healthy => "healthy",
                TaskCondition::Ended => "over",
            };
            let check = |row: &Value| condition.check(row);
            wait(context, &TASKS, &id, state, &timeout, check).await
        }
        WaitTarget::Agent {
            id,
            wanted: condition,
            patience: timeout,
        } => {
            let state = if condition == AgentCondition::Active {
                "active"
            } else {
                "drained"
            };
            wait(context, &AGENTS, &id, state, &timeout, |row| {
                check_state(row, state, &["gone"])
            })
            .await
        }
        WaitTarget::Framework {
            id,
            wanted: condition,
            patience: timeout,
        } => {
            let state = if condition == FrameworkCondition::Active {
                "active"
            } else {
                "completed"
            };
            wait(context, &FRAMEWORKS, &id, state, &timeout, |row| {
                check_state(row, state, &["completed"])
            })
            .await
        }
    }
}

/// Waits until `look` says that `wanted` is as it should be; `state` names that.
async fn wait(
    context: &Context,
    list: &'static ListSpec,
    name_or_id: &str,
    state: &str,
    options: &WaitTimeout,
    check: impl Fn(&Value) -> WaitStatus,
) -> Result<ExitCode> {
    let api = context.api()?;
    let row = ids::resolve(&api, list, name_or_id).await?;
    let (id, key) = (
        text(&row, list.id_field).to_owned(),
        text(&row, "key").to_owned(),
    );
    let query = ListQuery {
        path: list.path,
        filter: format!("{}={}", list.id_field, quote_value(&id)),
        ..ListQuery::default()
    };
    let mut events = ListSubscription::for_list(api, &query);
    let mut rows = LivePage::default();
    let mut last = row;
    let result = async {
        loop {
            match check(&last) {
                WaitStatus::Met => return Ok(()),
                WaitStatus::Impossible => bail!(
                    "{} {id} is {} for good",
                    list.singular,
                    text(&last, "state")
                ),
                WaitStatus::Pending => {}
            }
            rows.apply(events.next().await?);
            let updated = rows.to_vec().into_iter().find(|it| text(it, "key") == key);
            last = updated
                .with_context(|| format!("{} {id} is not remembered any more", list.singular))?;
        }
    };
    match options.timeout {
        None => result.await?,
        Some(timeout) => {
            let result = tokio::time::timeout(timeout, result).await;
            result.unwrap_or_else(|_| {
                let is_agent = list.singular == AGENTS.singular;
                let name = if is_agent {
                    text(&last, "host")
                } else {
                    id.as_str()
                };
                let current_state = text(&last, "state").replace('_', " ");
                let message = format!(
                    "{} {name} is still {current_state} after {timeout:?}: it was not {state} in time",
                    list.singular
                );
                Err(FailureKind::TimedOut.error(message))
            })?;
        }
    }
    let summary = format!("{} {id} is {}", list.singular, text(&last, "state"));
    output::print_result(context, &last, &summary)?;
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn task_conditions_by_state_and_health() {
        use WaitStatus::{Impossible, Met, Pending};
        for (state, healthy, expected) in [
            ("staging", None, [Pending, Pending, Pending]),
            ("running", None, [Met, Pending, Pending]),
            ("running", Some(true), [Met, Met, Pending]),
            ("running", Some(false), [Met, Pending, Pending]),
            ("unreachable", None, [Pending, Pending, Pending]),
            ("failed", None, [Impossible, Impossible, Met]),
            (
                "gone_by_operator",
                Some(true),
                [Impossible, Impossible, Met],
            ),
        ] {
            let row = json!({ "state": state, "healthy": healthy });
            let actual = [
                TaskCondition::Running,
                TaskCondition::Healthy,
                TaskCondition::Ended,
            ]
            .map(|it| it.check(&row));
            assert_eq!(actual, expected, "{state} {healthy:?}");
        }
    }
}
