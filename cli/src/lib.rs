//! The `tepui` command-line client: starts a local cluster, runs tasks, and inspects and manages a
//! cluster.
//!
//! Each command or command group has a module under `commands/`. Shared modules:
//!
//! - [`lists`] queries the masters' list endpoints and defines the table columns.
//! - `output` prints tables or JSON.
//! - `sandbox` streams task output.
//! - `session` runs commands in tasks.
//! - `ids` resolves abbreviated IDs, and `host_names` finds the names of the agents' hosts.
//! - `confirm` shows confirmation prompts.
//! - `scheduler_client` locates and calls the service and job schedulers.
//! - `response` decodes their responses, and `field_errors` words their refusals.
//!
//! # Invariants
//!
//! - Commands use only the public HTTP and gRPC APIs. Only `server`, `local` and `autoscaler` start
//!   masters or agents, and `local` also talks to them over their sockets. `master restore` and
//!   `master recover` operate on the work directory of a stopped master. `init`, `join`, `host
//!   renew` and `host reset` write this host's configuration and control its systemd units.
//! - The exit status is 0 on success and 1 on failure, with the reason on stderr. `exit_code`
//!   defines the more specific statuses. `run` exits with the status of its task.
//! - Stdout carries only results, so that `--json` output can be piped. JSON fields may be added
//!   but are never removed; `tests/golden/commands.txt` lists them.

mod aliases;
mod commands;
mod completion;
mod confirm;
mod containerizer;
mod env_vars;
mod field_errors;
mod host_names;
mod ids;
mod lists;
mod output;
mod pending_reason;
mod response;
mod sandbox;
mod scheduler_client;
mod session;
mod sizes;
mod spec_file;
mod time_format;

pub use tepui_cli_connection::{ConnectionOptions, Context};

use clap::{Parser, Subcommand};
use commands::daemon::{self, DaemonOptions};
use context::GlobalOptions;
use exit_code::FailureKind;
use std::{path::PathBuf, process::ExitCode};
use tepui_cli_connection::{context, contexts, credentials, exit_code, tls};

/// The exit statuses, as shown at the end of `--help`.
const EXIT_STATUS_HELP: &str = "Exit status: 0 success, 1 failure, 2 usage error, 3 not found, 4 no master reachable, 123 \
     task output partly lost, 124 timed out, 125 task could not be run. `run` and `exec` exit \
     with the status of their command.";

/// Manage a Tepui cluster, or start a local one.
#[derive(Debug, Parser)]
#[command(version = tepui_service::observability::version::with_commit())]
#[command(name = "tepui", about, max_term_width = 100, after_help = EXIT_STATUS_HELP)]
struct Cli {
    #[command(flatten)]
    global: GlobalOptions,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Start a local cluster in this process, for development and evaluation
    Local(commands::local::LocalOptions),
    /// Start a secure cluster on this host, with its systemd units
    Init(commands::host::InitOptions),
    /// Add this host to a cluster that `tepui init` has started
    Join(commands::host::JoinOptions),
    /// Check the cluster, and print the remedy for each problem
    Doctor(commands::doctor::DoctorOptions),
    /// Show cluster status and alerts, or the status of a named object
    Status(commands::status::StatusOptions),
    /// Run a task, stream its output and exit with its status
    Run(commands::run::RunOptions),
    /// Queue a batch script once, with the options of Slurm's sbatch, and print its ID
    Submit(Box<commands::submit::SubmitOptions>),
    /// List tasks (short for `task list`)
    Ps(commands::task::TaskListOptions),
    /// Print the logs of a task or service
    Logs(commands::logs::LogsOptions),
    /// Run a command in a running task
    Exec(commands::exec::ExecOptions),
    /// Copy files to or from a running task
    Cp(commands::cp::CpOptions),
    /// Kill tasks of any framework
    Kill(commands::kill::KillOptions),
    /// Explain why a framework or role does or does not receive offers
    Explain(commands::explain::ExplainOptions),
    /// List agents (short for `agent list`)
    Agents(commands::agent::AgentListOptions),
    /// List frameworks (short for `framework list`)
    Frameworks(commands::framework::FrameworkListOptions),
    /// Show a live, full-screen view of the cluster
    Top(commands::top::TopOptions),
    /// List cluster events of the last seven days (short for `event list`)
    Events(commands::events::EventListOptions),
    /// Wait for a task, agent or framework to reach a state
    Wait(commands::wait::WaitOptions),
    /// Check the masters or a scheduler, and print the result for zabbix_sender
    Probe(commands::probe::ProbeOptions),
    /// Open the console, or print its URL
    Ui(commands::ui::UiOptions),
    /// Deploy TOSCA templates, services, pods and jobs from files
    Apply(commands::apply::ApplyOptions),
    /// Manage long-running services and pods
    #[command(visible_aliases = ["services", "pod", "pods"])]
    Service(commands::service::ServiceOptions),
    /// Manage the secrets of services
    #[command(visible_alias = "secrets")]
    Secret(commands::secret::SecretOptions),
    /// List persistent volumes, and restore or purge released ones
    #[command(visible_alias = "volumes")]
    Volume(commands::volume::VolumeOptions),
    /// Manage scheduled and dependent jobs
    #[command(visible_alias = "jobs")]
    Job(commands::job::JobOptions),
    /// Inspect and kill tasks
    #[command(visible_alias = "tasks")]
    Task(commands::task::TaskOptions),
    /// Manage the hosts that have joined: their settings, upgrades, tokens and CA
    #[command(visible_alias = "hosts")]
    Host(commands::host::HostOptions),
    /// Inspect, change, drain, deactivate and reactivate agents
    Agent(commands::agent::AgentCommandOptions),
    /// Inspect and tear down frameworks
    Framework(commands::framework::FrameworkOptions),
    /// Inspect roles and set their weights
    #[command(visible_alias = "roles")]
    Role(commands::role::RoleOptions),
    /// Manage teams, which share the cluster
    #[command(visible_alias = "teams")]
    Team(commands::teams::TeamOptions),
    /// Manage the users of teams
    #[command(visible_alias = "users")]
    User(commands::teams::UserOptions),
    /// Manage tokens, with which programs authenticate
    #[command(visible_alias = "tokens")]
    Token(commands::teams::TokenOptions),
    /// Turn teams on, grant access, and show your own
    Auth(commands::teams::AuthOptions),
    /// Set up single sign-on with an OpenID Connect provider
    Sso(commands::teams::SsoOptions),
    /// Sign in with a password or through the cluster's provider, and get a context for a new cluster
    Login(commands::teams::LoginOptions),
    /// End the session of `tepui login`
    Logout,
    /// Manage role quotas
    Quota(commands::quota::QuotaOptions),
    /// Report allocated CPU, memory and GPU hours
    Usage(commands::usage::UsageOptions),
    /// Decide whose tasks may be killed for more important work
    Preemption(commands::preemption::PreemptionOptions),
    /// Keep logs, results and backups in a bucket or a shared directory
    Archive(commands::archive::ArchiveOptions),
    /// Manage the certificates of the load balancers
    Certificate(commands::certificate::CertificateOptions),
    /// Manage virtual networks that span hosts
    Network(commands::network::NetworkOptions),
    /// Manage host maintenance windows
    Maintenance(commands::maintenance::MaintenanceOptions),
    /// Inspect cluster events
    Event(commands::events::EventOptions),
    /// Manage masters: membership, leadership, backup and restore
    Master(commands::master::MasterCommandOptions),
    /// Read and write variables in the frameworks' replicated state store
    State(commands::state::StateOptions),
    /// Run a master, an agent, or the scheduler of services or of jobs
    Server(commands::server::ServerOptions),
    /// Run a DNS server for the cluster's services (replaces mesos-dns)
    Dns(Box<DaemonOptions<tepui_dns::Options>>),
    /// Keep Consul in step with the cluster's services (replaces mesos-consul and marathon-consul)
    Consul(Box<DaemonOptions<tepui_consul::Options>>),
    /// Run HAProxy as a load balancer for the cluster's services (replaces marathon-lb)
    Lb(Box<DaemonOptions<tepui_lb::Options>>),
    /// Decide which endpoint table balancers, DNS servers and Consul bridges serve
    Discovery(commands::discovery::DiscoveryOptions),
    /// Run the autoscaler, which adds and removes nodes with demand, or show its status
    Autoscaler(Box<DaemonOptions<commands::autoscaler::AutoscalerOptions>>),
    /// Manage contexts (saved cluster connections)
    Context(commands::context::ContextOptions),
    /// Print the JSON Schema of service, pod or job files, for editors
    Schema {
        /// Kind of definitions in the files
        #[arg(value_enum)]
        kind: commands::schema::DefinitionKind,
    },
    /// Generate a shell completion script
    Completions {
        /// Shell to generate the script for
        #[arg(value_enum)]
        shell: clap_complete::Shell,
    },
    /// Serve a page on PORT0 that identifies this instance
    #[command(hide = true)]
    Hello,
    /// Print completions for the last word of a command line
    #[command(hide = true)]
    Complete {
        /// Command line so far, starting with the program name
        #[arg(last = true)]
        words: Vec<String>,
    },
    /// Write man pages to a directory
    #[command(hide = true)]
    Manual {
        /// Output directory
        dir: PathBuf,
    },
}

/// Parses the command line, runs the command and prints any error.
pub fn main() -> ExitCode {
    let words: Vec<_> = std::env::args_os().collect();
    if let Some(status) = commands::server::run_if_named(&words) {
        return status;
    }
    let cli = match aliases::parse(words) {
        Ok(cli) => cli,
        Err(message) => {
            eprintln!("tepui: {message}");
            return ExitCode::from(FailureKind::Usage.exit_status());
        }
    };
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    if let Command::Dns(_)
    | Command::Consul(_)
    | Command::Lb(_)
    | Command::Autoscaler(_)
    | Command::Host(_) = cli.command
    {
        tepui_service::observability::system::disable_transparent_huge_pages();
        builder.worker_threads(daemon::WORKER_THREADS);
    }
    let runtime = match builder.enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("tepui: cannot start the async runtime: {error}");
            return ExitCode::FAILURE;
        }
    };
    let result = runtime.block_on(run(cli));
    // Do not let a Tokio task that ignores shutdown block the exit.
    runtime.shutdown_timeout(std::time::Duration::from_secs(2));
    match result {
        Ok(code) => code,
        Err(error) if is_broken_pipe(&error) => ExitCode::from(SIGPIPE_EXIT_STATUS),
        Err(error) => {
            eprintln!("tepui: {}", exit_code::format_error(&error));
            FailureKind::from_error(&error)
                .map_or(ExitCode::FAILURE, |it| ExitCode::from(it.exit_status()))
        }
    }
}

async fn run(cli: Cli) -> anyhow::Result<ExitCode> {
    let Cli { global, command } = cli;
    // Handle the commands that need no existing cluster first, so that they work whatever master
    // the environment names.
    match command {
        Command::Local(options) => commands::local::run(&global.without_cluster()?, options).await,
        Command::Init(options) => commands::host::init(&global.without_cluster()?, options).await,
        Command::Join(options) => commands::host::join(&global.without_cluster()?, options).await,
        Command::Host(options) if options.is_daemon() => commands::host::renew().await,
        Command::Host(options) if options.is_offline() => {
            commands::host::run(&global.without_cluster()?, options).await
        }
        Command::Apply(options) if options.is_offline() => {
            commands::apply::run(&global.without_cluster()?, options).await
        }
        Command::Master(options) if options.is_offline() => {
            commands::master::run(&global.without_cluster()?, options).await
        }
        Command::Server(options) => commands::server::run(options).await,
        Command::Dns(options) => daemon::run_dns(global, *options).await,
        Command::Consul(options) => {
            daemon::run_discovery(global, *options, tepui_consul::run).await
        }
        Command::Lb(options) => daemon::run_discovery(global, *options, tepui_lb::run).await,
        Command::Autoscaler(options) => commands::autoscaler::run(global, *options).await,
        Command::Context(options) => commands::context::run(global, options).await,
        Command::Login(options) => commands::teams::login(global, options).await,
        Command::Schema { kind } => commands::schema::run(kind),
        Command::Completions { shell } => commands::completions::print_script(shell),
        Command::Complete { words } => commands::completions::print_candidates(&words).await,
        Command::Manual { dir } => commands::completions::write_man_pages(&dir),
        Command::Hello => commands::service::hello::serve().await,
        command => {
            let secret = match &command {
                Command::State(options) => options.secret(),
                _ => None,
            };
            let context = global.resolve(secret).await?;
            dispatch(&context, command).await
        }
    }
}

async fn dispatch(context: &Context, command: Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::Status(options) => commands::status::run(context, options).await,
        Command::Doctor(options) => commands::doctor::run(context, options).await,
        Command::Host(options) => commands::host::run(context, options).await,
        Command::Run(options) => commands::run::run(context, options).await,
        Command::Submit(options) => commands::submit::run(context, *options).await,
        Command::Ps(options) => commands::task::ps(context, options).await,
        Command::Logs(options) => commands::logs::run(context, options).await,
        Command::Exec(options) => commands::exec::run(context, options).await,
        Command::Cp(options) => commands::cp::run(context, options).await,
        Command::Kill(options) => commands::kill::run(context, options).await,
        Command::Explain(options) => commands::explain::run(context, options).await,
        Command::Agents(options) => commands::agent::run_agents(context, options).await,
        Command::Frameworks(options) => commands::framework::run_frameworks(context, options).await,
        Command::Top(options) => commands::top::run(context, options).await,
        Command::Events(options) => commands::events::run(context, options).await,
        Command::Event(it) => {
            let commands::events::EventCommand::List(options) = it.verb;
            commands::events::run(context, options).await
        }
        Command::Wait(options) => commands::wait::run(context, options).await,
        Command::Probe(options) => commands::probe::run(context, options).await,
        Command::Ui(options) => commands::ui::run(context, options).await,
        Command::Service(options) => commands::service::run(context, options).await,
        Command::Apply(options) => commands::apply::run(context, options).await,
        Command::Secret(options) => commands::secret::run(context, options).await,
        Command::Volume(options) => commands::volume::run(context, options).await,
        Command::Job(options) => commands::job::run(context, options).await,
        Command::Task(options) => commands::task::run(context, options).await,
        Command::Agent(options) => commands::agent::run(context, options).await,
        Command::Framework(options) => commands::framework::run(context, options).await,
        Command::Role(options) => commands::role::run(context, options).await,
        Command::Team(options) => commands::teams::run_team(context, options).await,
        Command::User(options) => commands::teams::run_user(context, options).await,
        Command::Token(options) => commands::teams::run_token(context, options).await,
        Command::Auth(options) => commands::teams::run_auth(context, options).await,
        Command::Sso(options) => commands::teams::run_sso(context, options).await,
        Command::Logout => commands::teams::logout(context).await,
        Command::Quota(options) => commands::quota::run(context, options).await,
        Command::Usage(options) => commands::usage::run(context, options).await,
        Command::Archive(options) => commands::archive::run(context, options).await,
        Command::Certificate(options) => commands::certificate::run(context, options).await,
        Command::Network(options) => commands::network::run(context, options).await,
        Command::Preemption(options) => commands::preemption::run(context, options).await,
        Command::Maintenance(options) => commands::maintenance::run(context, options).await,
        Command::Master(options) => commands::master::run(context, options).await,
        Command::State(options) => commands::state::run(context, options).await,
        Command::Discovery(options) => commands::discovery::run(context, options).await,
        Command::Local(_)
        | Command::Init(_)
        | Command::Join(_)
        | Command::Server(_)
        | Command::Dns(_)
        | Command::Consul(_)
        | Command::Lb(_)
        | Command::Autoscaler(_)
        | Command::Context(_)
        | Command::Login(_)
        | Command::Schema { .. }
        | Command::Completions { .. }
        | Command::Complete { .. }
        | Command::Manual { .. }
        | Command::Hello => {
            unreachable!("commands that need no cluster are handled in `run`")
        }
    }
}

/// Exit status that a shell reports for a process killed by SIGPIPE.
const SIGPIPE_EXIT_STATUS: u8 = 128 + 13;

/// Returns whether the error is a broken pipe, that is, the reader of the output has exited.
fn is_broken_pipe(error: &anyhow::Error) -> bool {
    let io = error.downcast_ref::<std::io::Error>();
    io.is_some_and(|it| it.kind() == std::io::ErrorKind::BrokenPipe)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory as _;

    #[test]
    fn clap_definitions_are_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn command_reference_is_current() {
        let reference = tepui_format_test::command_reference(Cli::command());
        tepui_format_test::assert_generated("docs/reference/commands.md", "tepui", &reference);
    }
}

#[cfg(test)]
mod stored_format_tests;
