//! `tepui exec`: runs a command in a running task.

use crate::{
    Context, env_vars,
    exit_code::FailureKind,
    session::{Outcome, Session, SignalMode, Streams, target, terminal},
};
use anyhow::{Context as _, Result, anyhow};
use serde_json::json;
use std::process::ExitCode;
use tepui_operator_api::text;

/// How a master refuses a command whose user it does not know.
const UNKNOWN_USER_DENIAL: &str = "'launch_nested_container_sessions_as_user' is not permitted";

/// Options of `tepui exec`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Exit status: the command's exit status, or 128 + N if it was killed by signal N. Otherwise:
  2    usage error
  125  the task, the agent or the master is unavailable, or access was denied
  126  the command cannot be executed
  127  the command was not found"
)]
pub(crate) struct ExecOptions {
    /// Task ID or unique partial ID, the ID of a service, or the name of a job
    task: String,
    /// Command and arguments, after `--`
    #[arg(last = true, required = true)]
    command: Vec<String>,
    /// Pass standard input to the command
    #[arg(short, long, visible_alias = "stdin")]
    interactive: bool,
    /// Give the command a terminal
    #[arg(short, long)]
    tty: bool,
    /// User to run as (default: the task's user)
    #[arg(short, long)]
    user: Option<String>,
    /// Set an environment variable; NAME alone copies the value from the current environment; may
    /// be repeated
    #[arg(short, long = "env", value_name = "NAME=VALUE")]
    environment: Vec<String>,
    /// Container of a pod (default: its first)
    #[arg(short, long, value_name = "NAME")]
    container: Option<String>,
    /// Instance of a stateful service (default: the newest), or index of the job's latest run
    #[arg(long, value_name = "INDEX")]
    index: Option<u32>,
}

/// Runs the command and returns its exit status.
pub(crate) async fn run(context: &Context, options: ExecOptions) -> Result<ExitCode> {
    let mut start = json!({
        "command": options.command,
        "stdin": options.interactive,
        "user": options.user,
        "env": {},
    });
    if options.tty {
        start["tty"] = terminal::size();
        start["env"]["TERM"] = json!(terminal::TERM);
    }
    for argument in &options.environment {
        let (name, value) = env_vars::parse_env_var(argument)?;
        start["env"][name] = json!(value);
    }
    let exec = async {
        terminal::check_stdin(options.interactive, options.tty)?;
        let api = context.api()?;
        let container = options.container.as_deref();
        let task = target::resolve(context, &api, &options.task, container, options.index).await?;
        let session = Session::open(&api, text(&task, "framework"), text(&task, "id"), start);
        let session = session.await.map_err(|error| match options.user {
            None if error.to_string().contains(UNKNOWN_USER_DENIAL) => anyhow!(
                "{}; the master does not know the user of a Docker container, so name one that \
                 the ACLs permit, as in -u root",
                error.to_string().trim_end()
            ),
            _ => error,
        })?;
        let outcome = if options.tty {
            terminal::run(session, options.interactive).await?
        } else {
            session
                .run(Streams::inherit(options.interactive), SignalMode::Forward)
                .await?
        };
        match outcome {
            Outcome::Exited(code) => code.context("the command ended with an unknown status"),
            Outcome::Interrupted(code) => Ok(code),
        }
    };
    // One status for all failures of Tepui's own, because any other may be the command's.
    let code = exec
        .await
        .context(FailureKind::CannotRun.with_message("exec"))?;
    Ok(ExitCode::from(code))
}
