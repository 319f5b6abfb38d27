//! `tepui wait`: until something is as it should be.

use crate::{
    Context, time_format, ids,
    lists::{
        columns::{AGENTS, FRAMEWORKS, List, TASKS, is_over},
        live::{Live, Rows},
        pages::{Question, quoted},
    },
    output,
    exit_code::Kind,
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
pub(crate) struct Options {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, Subcommand)]
enum What {
    /// For a task
    Task {
        /// Task id, or a part of it that no other has
        #[arg(id = "task")]
        id: String,
        /// What it should be
        #[arg(long = "for", value_enum, default_value_t = Task::Ended)]
        wanted: Task,
        #[command(flatten)]
        patience: Patience,
    },
    /// For an agent
    Agent {
        /// The agent's id, a part of it that no other has, or its host
        #[arg(id = "agent")]
        id: String,
        /// What it should be
        #[arg(long = "for", value_enum, default_value_t = Agent::Active)]
        wanted: Agent,
        #[command(flatten)]
        patience: Patience,
    },
    /// For a framework
    Framework {
        /// The framework's id, a part of it that no other has, or its name
        #[arg(id = "framework")]
        id: String,
        /// What it should be
        #[arg(long = "for", value_enum, default_value_t = Framework::Ended)]
        wanted: Framework,
        #[command(flatten)]
        patience: Patience,
    },
}

#[derive(Debug, clap::Args)]
struct Patience {
    /// Give up after so long: 90s, 5m; for ever when not given
    #[arg(long, value_name = "TIME", value_parser = time_format::duration)]
    timeout: Option<Duration>,
}

/// What a task can be waited for to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Task {
    /// It runs
    Running,
    /// It runs, and its health check says that it is well
    Healthy,
    /// It is over, however it ended
    Ended,
}

/// What an agent can be waited for to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Agent {
    /// It takes tasks
    Active,
    /// It has been drained: nothing runs there
    Drained,
}

/// What a framework can be waited for to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Framework {
    /// It is connected and takes offers
    Active,
    /// It is torn down or gone, and its tasks with it
    Ended,
}

/// What a row says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Answer {
    Yes,
    NotYet,
    Never,
}

impl Task {
    fn look(self, row: &Value) -> Answer {
        let runs = text(row, "state") == "running";
        match self {
            _ if is_over(row) && self == Task::Ended => Answer::Yes,
            _ if is_over(row) => Answer::Never,
            Task::Running if runs => Answer::Yes,
            Task::Healthy if runs && row["healthy"] == true => Answer::Yes,
            _ => Answer::NotYet,
        }
    }
}

/// Whether a state is the one that is waited for; `last` are those that nothing leaves.
fn is(row: &Value, wanted: &str, last: &[&str]) -> Answer {
    match text(row, "state") {
        state if state == wanted => Answer::Yes,
        state if last.contains(&state) => Answer::Never,
        _ => Answer::NotYet,
    }
}

/// Waits.
pub(crate) async fn run(context: &Context, options: Options) -> Result<ExitCode> {
    match options.what {
        What::Task {
            id,
            wanted,
            patience,
        } => {
            let state = match wanted {
                Task::Running => "running",
                Task::Healthy => "healthy",
                Task::Ended => "over",
            };
            let look = |it: &Value| wanted.look(it);
            wait(context, &TASKS, &id, state, &patience, look).await
        }
        What::Agent {
            id,
            wanted,
            patience,
        } => {
            let state = if wanted == Agent::Active {
                "active"
            } else {
                "drained"
            };
            wait(context, &AGENTS, &id, state, &patience, |it| {
                is(it, state, &["gone"])
            })
            .await
        }
        What::Framework {
            id,
            wanted,
            patience,
        } => {
            let state = if wanted == Framework::Active {
                "active"
            } else {
                "completed"
            };
            wait(context, &FRAMEWORKS, &id, state, &patience, |it| {
                is(it, state, &["completed"])
            })
            .await
        }
    }
}

/// Waits until `look` says that `wanted` is as it should be; `state` names that.
async fn wait(
    context: &Context,
    list: &'static List,
    wanted: &str,
    state: &str,
    patience: &Patience,
    look: impl Fn(&Value) -> Answer,
) -> Result<ExitCode> {
    let api = context.api()?;
    let row = ids::find(&api, list, wanted).await?;
    let (id, key) = (text(&row, list.id).to_owned(), text(&row, "key").to_owned());
    let question = Question {
        path: list.path,
        filter: format!("{}={}", list.id, quoted(&id)),
        ..Question::default()
    };
    let mut live = Live::of(api, &question);
    let mut rows = Rows::default();
    let mut last = row;
    let came = async {
        loop {
            match look(&last) {
                Answer::Yes => return Ok(()),
                Answer::Never => bail!("{} {id} is {} for good", list.one, text(&last, "state")),
                Answer::NotYet => {}
            }
            rows.take(live.next().await?);
            let found = rows.all().into_iter().find(|it| text(it, "key") == key);
            last =
                found.with_context(|| format!("{} {id} is not remembered any more", list.one))?;
        }
    };
    match patience.timeout {
        None => came.await?,
        Some(longest) => {
            let came = tokio::time::timeout(longest, came).await;
            came.unwrap_or_else(|_| {
                let is_agent = list.one == AGENTS.one;
                let name = if is_agent {
                    text(&last, "host")
                } else {
                    id.as_str()
                };
                let is = text(&last, "state").replace('_', " ");
                let text = format!(
                    "{} {name} is still {is} after {longest:?}: it was not {state} in time",
                    list.one
                );
                Err(Kind::TimedOut.error(text))
            })?;
        }
    }
    let sentence = format!("{} {id} is {}", list.one, text(&last, "state"));
    output::tell_answer(context, &last, &sentence)?;
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn rows_say_whether_to_go_on_waiting() {
        use Answer::{Never, NotYet, Yes};
        for (state, healthy, expected) in [
            ("staging", None, [NotYet, NotYet, NotYet]),
            ("running", None, [Yes, NotYet, NotYet]),
            ("running", Some(true), [Yes, Yes, NotYet]),
            ("running", Some(false), [Yes, NotYet, NotYet]),
            ("unreachable", None, [NotYet, NotYet, NotYet]),
            ("failed", None, [Never, Never, Yes]),
            ("gone_by_operator", Some(true), [Never, Never, Yes]),
        ] {
            let row = json!({ "state": state, "healthy": healthy });
            let seen = [Task::Running, Task::Healthy, Task::Ended].map(|it| it.look(&row));
            assert_eq!(seen, expected, "{state} {healthy:?}");
        }
    }
}
