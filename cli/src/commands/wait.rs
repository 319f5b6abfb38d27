//! `tepui wait`: blocks until a task, agent or framework reaches a state.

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
#[command(
    after_help = "Exit status: 0 if the condition is met, 1 if it can no longer be met, 3 if the object is not \
 found, 124 if --timeout expires."
)]
pub(crate) struct WaitOptions {
    #[command(subcommand)]
    what: WaitTarget,
}

#[derive(Debug, Subcommand)]
enum WaitTarget {
    /// Wait for a task
    Task {
        /// Task ID or unique partial ID
        #[arg(id = "task")]
        id: String,
        /// Condition to wait for
        #[arg(long = "for", value_enum, default_value_t = TaskCondition::Ended)]
        wanted: TaskCondition,
        #[command(flatten)]
        patience: WaitTimeout,
    },
    /// Wait for an agent
    Agent {
        /// Name of its host, hostname, agent ID or unique partial ID
        #[arg(id = "agent")]
        id: String,
        /// Condition to wait for
        #[arg(long = "for", value_enum, default_value_t = AgentCondition::Active)]
        wanted: AgentCondition,
        #[command(flatten)]
        patience: WaitTimeout,
    },
    /// Wait for a framework
    Framework {
        /// Framework ID, unique partial ID, or name
        #[arg(id = "framework")]
        id: String,
        /// Condition to wait for
        #[arg(long = "for", value_enum, default_value_t = FrameworkCondition::Ended)]
        wanted: FrameworkCondition,
        #[command(flatten)]
        patience: WaitTimeout,
    },
}

#[derive(Debug, clap::Args)]
struct WaitTimeout {
    /// Maximum time to wait, such as 90s or 5m (default: no limit)
    #[arg(long, value_name = "TIME", value_parser = time_format::parse_duration)]
    timeout: Option<Duration>,
}

/// Conditions of `tepui wait task --for`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum TaskCondition {
    /// The task is running
    Running,
    /// The task is running and passes its health check
    Healthy,
    /// The task is in a terminal state, successful or not
    Ended,
}

/// Conditions of `tepui wait agent --for`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum AgentCondition {
    /// The agent accepts tasks
    Active,
    /// The agent is drained and runs no tasks
    Drained,
}

/// Conditions of `tepui wait framework --for`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum FrameworkCondition {
    /// The framework is connected and accepts offers
    Active,
    /// The framework was torn down or removed, along with its tasks
    Ended,
}

/// The result of checking a condition against a row.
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

/// Checks whether the row is in the `target` state. No other state can be reached from
/// `terminal_states`.
fn check_state(row: &Value, target: &str, terminal_states: &[&str]) -> WaitStatus {
    match text(row, "state") {
        state if state == target => WaitStatus::Met,
        state if terminal_states.contains(&state) => WaitStatus::Impossible,
        _ => WaitStatus::Pending,
    }
}

/// Runs `tepui wait`.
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
                TaskCondition::Ended => "terminated",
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

/// Waits until `check` reports that the condition holds for the object `name_or_id`. `state` names
/// the condition in the timeout error.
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
                    "{} {id} is in terminal state {} and can no longer meet the condition",
                    list.singular,
                    text(&last, "state")
                ),
                WaitStatus::Pending => {}
            }
            rows.apply(events.next().await?);
            let updated = rows.to_vec().into_iter().find(|it| text(it, "key") == key);
            last = updated.with_context(|| {
                format!("{} {id} is no longer known to the master", list.singular)
            })?;
        }
    };
    match options.timeout {
        None => result.await?,
        Some(timeout) => {
            let result = tokio::time::timeout(timeout, result).await;
            result.unwrap_or_else(|_| {
                let is_agent = list.singular == AGENTS.singular;
                let name = if is_agent {
                    crate::host_names::of_row(&last)
                } else {
                    id.as_str()
                };
                let current_state = text(&last, "state").replace('_', " ");
                let message = format!(
                    "timed out after {timeout:?} waiting for {} {name} to be {state}; it is \
                     still {current_state}",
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
