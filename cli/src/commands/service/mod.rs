//! `tepui service`: manages long-running services, which are apps or pods.
//!
//! `tepui-marathon` keeps the services running. These commands call its Marathon-compatible API,
//! and also work against Marathon itself.

pub(crate) mod apply;
mod changes;
pub(crate) mod client;
pub(crate) mod definition;
mod deployments;
pub(crate) mod diff;
mod display;
mod endpoints;
mod file_diff;
pub(crate) mod hello;
mod history;
pub(crate) mod instance;
pub(crate) mod logs;
mod orphans;
mod progress;
mod rebalance;
pub(crate) mod relocation;
mod rollback;
pub(crate) mod routing;
mod vip_labels;
pub(crate) mod wait;
pub(crate) mod withheld;

use crate::{Context, commands::logs::LogSelection, time_format};
use anyhow::Result;
use clap::Subcommand;
use client::MarathonClient;
use std::{process::ExitCode, time::Duration};

/// Options of `tepui service`.
#[derive(Debug, clap::Args)]
pub(crate) struct ServiceOptions {
    /// Address of the service scheduler, `tepui-marathon` (default: reached through the masters)
    #[arg(long, global = true, env = "TEPUI_SERVICES", value_name = "HOST:PORT")]
    services: Option<String>,
    #[command(subcommand)]
    command: ServiceCommand,
}

#[derive(Debug, Subcommand)]
enum ServiceCommand {
    #[command(flatten)]
    Scheduler(SchedulerCommand),
    /// List the addresses, ports and states of the tasks of every framework
    #[command(visible_alias = "endpoint")]
    Endpoints(endpoints::EndpointsOptions),
}

// The commands that call the scheduler. A doc comment would replace the help of `tepui service`.
#[derive(Debug, Subcommand)]
enum SchedulerCommand {
    /// List services, both apps and pods
    #[command(visible_alias = "ls")]
    List {
        /// List only the services in this group
        group: Option<String>,
    },
    /// Show the details of a service and its instances
    #[command(visible_aliases = ["inspect", "status"])]
    Show(ServiceArg),
    /// Create or update the services in a file; does nothing if they are unchanged
    Apply(apply::FileOptions),
    /// Create the services in a file; fails if one exists
    #[command(visible_alias = "run")]
    Create(apply::FileOptions),
    /// Set the number of instances; 0 suspends the service
    Scale {
        #[command(flatten)]
        one: ServiceArg,
        /// Desired number of instances
        instances: u32,
        #[command(flatten)]
        change: DeploymentOptions,
    },
    /// Perform a rolling restart of all instances
    Restart {
        #[command(flatten)]
        one: ServiceArg,
        #[command(flatten)]
        change: DeploymentOptions,
    },
    /// Accept the canaries of a service, and replace its other instances
    #[command(mut_arg("force", |it| it.help("Promote even if some canaries are not up")))]
    Promote {
        #[command(flatten)]
        one: ServiceArg,
        #[command(flatten)]
        change: DeploymentOptions,
    },
    /// Roll a service back to a previous version, canceling its deployment if one is in progress
    Rollback {
        #[command(flatten)]
        one: ServiceArg,
        /// Version to roll back to, as listed by `service show` (default: the last one that worked)
        version: Option<String>,
        #[command(flatten)]
        change: DeploymentOptions,
    },
    /// Spread instances again after a host has joined or returned; each is replaced before it stops
    Rebalance(rebalance::RebalanceOptions),
    /// List or cancel the deployments in progress
    #[command(visible_alias = "deployment")]
    Deployments {
        #[command(subcommand)]
        command: Option<deployments::DeploymentsCommand>,
    },
    /// List or discard the tasks and volumes that the scheduler has no record of, as after a restore
    Orphans {
        #[command(subcommand)]
        command: Option<orphans::OrphansCommand>,
    },
    /// Print the logs of a failing instance, or else of the newest
    Logs {
        #[command(flatten)]
        one: ServiceArg,
        #[command(flatten)]
        instances: logs::InstanceSelection,
        #[command(flatten)]
        selection: LogSelection,
    },
    /// Explain why a service is not running as desired
    Explain(ServiceArg),
    /// Delete a service, stop all its instances and release its volumes; or delete an empty group
    #[command(visible_aliases = ["rm", "remove", "destroy"])]
    Delete {
        #[command(flatten)]
        one: ServiceArg,
        #[command(flatten)]
        change: DeploymentOptions,
    },
}

#[derive(Debug, clap::Args)]
struct ServiceArg {
    /// Service ID such as /shop/web, or a unique suffix of it
    service: String,
}

/// Options of the commands that start a deployment.
#[derive(Debug, clap::Args)]
struct DeploymentOptions {
    /// Cancel conflicting deployments
    #[arg(long)]
    force: bool,
    /// Show the progress of the deployment, and exit with status 1 if it fails
    #[arg(short, long)]
    wait: bool,
    /// Stop waiting after this time, such as 90s or 5m, with status 124 (default: after 10 minutes
    /// without progress)
    #[arg(long, value_name = "TIME", requires = "wait", value_parser = time_format::parse_duration)]
    timeout: Option<Duration>,
}

impl DeploymentOptions {
    /// Returns the query parameters. `force=false` is not sent, because a delete cancels
    /// conflicting deployments by default.
    fn query(&self) -> Vec<(&'static str, &'static str)> {
        Vec::from_iter(self.force.then_some(("force", "true")))
    }
}

/// Runs a `tepui service` subcommand.
pub(crate) async fn run(context: &Context, options: ServiceOptions) -> Result<ExitCode> {
    let command = match options.command {
        ServiceCommand::Scheduler(command) => command,
        ServiceCommand::Endpoints(args) => {
            endpoints::run(context, args).await?;
            return Ok(ExitCode::SUCCESS);
        }
    };
    let client = &MarathonClient::connect(context, options.services.as_deref()).await?;
    match command {
        SchedulerCommand::List { group } => {
            display::list(context, client, group.as_deref()).await?
        }
        SchedulerCommand::Show(args) => {
            let app = client.fetch_app(&args.service).await?;
            display::show(context, client, app).await?;
        }
        SchedulerCommand::Rebalance(options) => rebalance::run(context, client, options).await?,
        SchedulerCommand::Apply(args) => apply::run(context, client, &args, true).await?,
        SchedulerCommand::Create(args) => apply::run(context, client, &args, args.update).await?,
        SchedulerCommand::Scale {
            one,
            instances,
            change,
        } => {
            changes::scale(context, client, &one.service, instances, &change).await?;
        }
        SchedulerCommand::Restart { one, change } => {
            changes::restart(context, client, &one.service, &change).await?;
        }
        SchedulerCommand::Promote { one, change } => {
            changes::promote(context, client, &one.service, &change).await?;
        }
        SchedulerCommand::Rollback {
            one,
            version,
            change,
        } => {
            rollback::run(context, client, &one.service, version, &change).await?;
        }
        SchedulerCommand::Deployments { command } => {
            deployments::run(context, client, command).await?
        }
        SchedulerCommand::Orphans { command } => orphans::run(context, client, command).await?,
        SchedulerCommand::Logs {
            one,
            instances,
            selection,
        } => {
            let app = client.fetch_app(&one.service).await?;
            return logs::print(context, app, &instances, &selection).await;
        }
        SchedulerCommand::Explain(args) => {
            let app = client.fetch_app(&args.service).await?;
            display::explain(context, client, &app).await?;
        }
        SchedulerCommand::Delete { one, change } => {
            changes::delete(context, client, &one.service, &change).await?
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Shows the service `name`. Returns whether there is such a service.
pub(crate) async fn show_if_service(context: &Context, name: &str) -> Result<bool> {
    let Some((client, app)) = MarathonClient::find_service(context, name).await? else {
        return Ok(false);
    };
    display::show(context, &client, app).await?;
    Ok(true)
}

fn app_path(id: &str) -> String {
    format!("/v2/apps{id}")
}
