//! The operator's command line: try a cluster, run tasks, look at what runs and steer it.
//!
//! One file a noun or a command under `commands/`. What several share: [`lists`] asks the masters for rows and
//! says what people see of them, `output` prints tables or JSON, `sandbox` copies what a task writes, `ids`
//! finds what a shortened id means, `asking` asks before something is done, `schedulers` finds those of services and
//! jobs.
//!
//! # Invariants
//!
//! - Commands speak only the public HTTP and gRPC interfaces; `local` alone starts
//!   masters and agents, and then uses them through their sockets too; `master restore` and
//!   `master recover` work on the folder of a master that does not run.
//! - Exit status: 0 success, 1 a failure with a reason on standard error; `problem` has those
//!   that programs tell apart. `run` returns its task's own status.
//! - Standard output carries results only, so that `--json` can be piped. Fields are added to it and never
//!   taken away; `tests/golden/commands.txt` has them.

mod credentials;
mod address;
mod confirm;
mod time_format;
mod commands;
mod completion;
mod context;
mod contexts;
mod spec_file;
mod aliases;
mod ids;
mod lists;
mod output;
mod exit_code;
mod sandbox;
mod scheduler_client;
mod sizes;
mod tls;
mod env_vars;
mod pending_reason;

pub use context::{Access, Context};

use clap::{Parser, Subcommand};
use context::Global;
use exit_code::Kind;
use std::{ffi::OsString, path::PathBuf, process::ExitCode};

/// What programs go by.
const EXITS: &str = "\
Exit status: 0 success, 1 failure, 2 wrong usage, 3 not found, 4 no master answers, 123 a part of a \
task's output was lost, 124 timed out, 125 a task could not be run; `run` returns its task's own.";

/// Talk to a Tepui cluster, or start one.
#[derive(Debug, Parser)]
#[command(name = "tepui", version, about, max_term_width = 100, after_help = EXITS)]
struct Arguments {
    #[command(flatten)]
    global: Global,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Start a whole cluster in this process, for trying things out
    Local(commands::local::Options),
    /// Say how the cluster is and what needs attention; with a name, what that is
    Status(commands::status::Options),
    /// Run a task now, stream its output, return its exit status
    Run(commands::run::Options),
    /// List tasks: `task list`
    Ps(commands::task::List),
    /// Print what a task wrote
    Logs(commands::logs::Options),
    /// Kill a task of any framework
    Kill(commands::kill::Options),
    /// Say why a framework or a role is offered what it is offered
    Explain(commands::explain::Options),
    /// List agents: `agent list`
    Agents(commands::agent::Listed),
    /// List frameworks: `framework list`
    Frameworks(commands::framework::Listed),
    /// Watch the cluster at work, on the whole screen
    Top(commands::top::Options),
    /// Say what happened, as far as seven days back: `event list`
    Events(commands::events::Options),
    /// Wait until a task, an agent or a framework is as it should be
    Wait(commands::wait::Options),
    /// Open the web interface, or print its address
    Ui(commands::ui::Options),
    /// Run services: so many instances of each, wherever there is room
    #[command(visible_alias = "services")]
    Service(commands::service::Options),
    /// Run jobs: at times of the calendar, or one after the other
    #[command(visible_alias = "jobs")]
    Job(commands::job::Options),
    /// See and end tasks
    #[command(visible_alias = "tasks")]
    Task(commands::task::Options),
    /// See agents, drain them, take them out and back in
    Agent(commands::agent::Options),
    /// See and tear down frameworks
    Framework(commands::framework::Options),
    /// See roles, and give them weights
    #[command(visible_alias = "roles")]
    Role(commands::role::Options),
    /// See and change what roles may have
    Quota(commands::quota::Options),
    /// Plan when machines are away, and take them down
    Maintenance(commands::maintenance::Options),
    /// See what happened
    Event(commands::events::Noun),
    /// See, add, remove, back up and restore masters
    Master(commands::master::Options),
    /// Read and write variables that frameworks keep in the masters' log
    State(commands::state::Options),
    /// Name clusters, and choose one
    Context(commands::context::Options),
    /// Run a command within a task: not yet
    #[command(hide = true)]
    Exec {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        words: Vec<OsString>,
    },
    /// Print a shell's completions, to be put where it looks for them
    Completions {
        /// The shell
        #[arg(value_enum)]
        shell: clap_complete::Shell,
    },
    /// Answer at PORT0 with a page that says which instance this is
    #[command(hide = true)]
    Hello,
    /// Print words that fit in the place of the last one, for a shell
    #[command(hide = true)]
    Complete {
        /// The line so far, from the program's name on
        #[arg(last = true)]
        words: Vec<String>,
    },
    /// Write manual pages into a folder
    #[command(hide = true)]
    Manual {
        /// The folder
        folder: PathBuf,
    },
}

/// Parses the command line, runs the command, prints its error.
pub fn main() -> ExitCode {
    let arguments = match aliases::parse(std::env::args_os().collect()) {
        Ok(arguments) => arguments,
        Err(said) => {
            eprintln!("tepui: {said}");
            return ExitCode::from(Kind::Usage.status());
        }
    };
    let runtime = match tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
    {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("tepui: cannot start: {error}");
            return ExitCode::FAILURE;
        }
    };
    let result = runtime.block_on(run(arguments));
    // A task that ignores the end of the program must not hold it up.
    runtime.shutdown_timeout(std::time::Duration::from_secs(2));
    match result {
        Ok(code) => code,
        Err(error) if is_unread(&error) => ExitCode::from(UNREAD),
        Err(error) => {
            eprintln!("tepui: {}", exit_code::text(&error));
            Kind::of(&error).map_or(ExitCode::FAILURE, |it| ExitCode::from(it.status()))
        }
    }
}

async fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let Arguments { global, command } = arguments;
    // They talk to no master, or start their own, wherever the environment points.
    match command {
        Command::Local(options) => commands::local::run(&global.alone()?, options).await,
        Command::Master(options) if options.is_offline() => {
            commands::master::run(&global.alone()?, options).await
        }
        Command::Context(options) => commands::context::run(global, options),
        Command::Completions { shell } => commands::completions::completions(shell),
        Command::Complete { words } => commands::completions::complete(&words).await,
        Command::Manual { folder } => commands::completions::manual(&folder),
        Command::Hello => commands::service::hello::serve().await,
        Command::Exec { .. } => {
            let text = "exec: commands within tasks come with a later release; `tepui logs -f` follows a task";
            Err(Kind::Usage.error(text))
        }
        command => {
            let secret = match &command {
                Command::State(options) => options.secret(),
                _ => None,
            };
            let context = global.find(secret).await?;
            dispatch(&context, command).await
        }
    }
}

async fn dispatch(context: &Context, command: Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::Status(options) => commands::status::run(context, options).await,
        Command::Run(options) => commands::run::run(context, options).await,
        Command::Ps(options) => commands::task::ps(context, options).await,
        Command::Logs(options) => commands::logs::run(context, options).await,
        Command::Kill(options) => commands::kill::run(context, options).await,
        Command::Explain(options) => commands::explain::run(context, options).await,
        Command::Agents(options) => commands::agent::agents(context, options).await,
        Command::Frameworks(options) => commands::framework::frameworks(context, options).await,
        Command::Top(options) => commands::top::run(context, options).await,
        Command::Events(options) => commands::events::run(context, options).await,
        Command::Event(it) => {
            let commands::events::Verb::List(options) = it.verb;
            commands::events::run(context, options).await
        }
        Command::Wait(options) => commands::wait::run(context, options).await,
        Command::Ui(options) => commands::ui::run(context, options).await,
        Command::Service(options) => commands::service::run(context, options).await,
        Command::Job(options) => commands::job::run(context, options).await,
        Command::Task(options) => commands::task::run(context, options).await,
        Command::Agent(options) => commands::agent::run(context, options).await,
        Command::Framework(options) => commands::framework::run(context, options).await,
        Command::Role(options) => commands::role::run(context, options).await,
        Command::Quota(options) => commands::quota::run(context, options).await,
        Command::Maintenance(options) => commands::maintenance::run(context, options).await,
        Command::Master(options) => commands::master::run(context, options).await,
        Command::State(options) => commands::state::run(context, options).await,
        Command::Local(_)
        | Command::Context(_)
        | Command::Completions { .. }
        | Command::Complete { .. }
        | Command::Manual { .. }
        | Command::Hello
        | Command::Exec { .. } => unreachable!("they need no cluster"),
    }
}

/// What a shell shows for a program that SIGPIPE ended.
const UNREAD: u8 = 128 + 13;

/// Whether nobody reads our output any more.
fn is_unread(error: &anyhow::Error) -> bool {
    let io = error.downcast_ref::<std::io::Error>();
    io.is_some_and(|it| it.kind() == std::io::ErrorKind::BrokenPipe)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory as _;

    #[test]
    fn the_definitions_make_sense() {
        Arguments::command().debug_assert();
    }
}

#[cfg(test)]
mod stored_format_tests;
