//! `tepui apply`: deploys Compose projects, TOSCA templates, services, pods and jobs from files.
//!
//! All files are read and translated, and both schedulers validate their definitions, before
//! anything changes. The changes themselves are those of `tepui service apply` and `tepui job apply`.

mod compose;
mod deploy;
mod files;
mod outputs;
mod owned;

use crate::{Context, commands::service::client::MarathonAddress, output, time_format};
use anyhow::Result;
use files::Files;
use serde_json::json;
use std::{path::PathBuf, process::ExitCode, time::Duration};

/// Options of `tepui apply`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  tepui apply -f compose.yaml --wait
  tepui apply -f app.yaml --name shop --input image=nginx --wait
  tepui apply -f services.yaml -f jobs.yaml
  tepui apply --delete shop")]
pub(crate) struct ApplyOptions {
    /// Compose file, TOSCA template, or JSON or YAML file with services, pods and jobs; - for standard input; may
    /// be repeated
    #[arg(short, long, value_name = "FILE", required_unless_present = "delete")]
    file: Vec<PathBuf>,
    /// Name of the Compose project (default: its directory's), or of the template's deployment
    /// (default: the file's name without its extension)
    #[arg(long, value_parser = parse_name)]
    name: Option<String>,
    /// Team of the Compose project (default: the only one in which you deploy)
    #[arg(long, value_parser = parse_name)]
    team: Option<String>,
    /// Enable the services of this Compose profile; may be repeated
    #[arg(long, value_name = "NAME")]
    profile: Vec<String>,
    /// Read the Compose project's variables from this file instead of .env; may be repeated
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    /// Give the Compose project persistent volumes in place of writable host directories
    #[arg(long)]
    host_paths_as_volumes: bool,
    /// Print the Compose project as a file of services, without contacting a cluster
    #[arg(long, conflicts_with_all = ["dry_run", "plan", "delete", "wait"])]
    print: bool,
    /// Set an input of the template; NAME alone copies the value from the environment; may be
    /// repeated
    #[arg(short, long, value_name = "NAME=VALUE")]
    input: Vec<String>,
    /// JSON or YAML file with a map of inputs, which --input overrides; may be repeated
    #[arg(long, value_name = "FILE")]
    inputs: Vec<PathBuf>,
    /// Address of the load balancer in outputs (default: what the balancers report)
    #[arg(
        long,
        env = "TEPUI_LOAD_BALANCER",
        value_name = "HOST,...",
        value_delimiter = ','
    )]
    load_balancer: Vec<String>,
    /// Directory on the agents for the local volumes of templates
    #[arg(long, env = "TEPUI_VOLUME_DIR", value_name = "DIR", value_parser = parse_volume_dir,
        default_value = "/var/lib/tepui/volumes")]
    volume_dir: String,
    /// Print the definitions as JSON, without contacting a cluster
    #[arg(long)]
    dry_run: bool,
    /// Change nothing: have the schedulers validate the files, and print the changes and the
    /// volumes that they release
    #[arg(long, conflicts_with = "dry_run")]
    plan: bool,
    /// Delete this Compose project except for its volumes, or this TOSCA deployment
    #[arg(long, value_name = "NAME", value_parser = parse_name,
        conflicts_with_all = ["file", "name", "input", "inputs", "dry_run", "plan"])]
    delete: Option<String>,
    /// Cancel conflicting deployments of services
    #[arg(long)]
    force: bool,
    /// Wait until the services run and the jobs without a schedule have succeeded, and exit with
    /// status 1 if one fails
    #[arg(short, long)]
    wait: bool,
    /// Stop waiting after this time, such as 90s or 5m, with status 124 (default: for services,
    /// after 10 minutes without progress)
    #[arg(long, value_name = "TIME", requires = "wait", value_parser = time_format::parse_duration)]
    timeout: Option<Duration>,
    #[command(flatten)]
    marathon: MarathonAddress,
    /// Address of the job scheduler, `tepui-chronos` (default: reached through the masters)
    #[arg(long, env = "TEPUI_JOBS", value_name = "HOST:PORT")]
    jobs: Option<String>,
}

impl ApplyOptions {
    /// Returns whether the command needs no cluster.
    pub(crate) fn is_offline(&self) -> bool {
        self.dry_run || self.print
    }
}

/// Runs `tepui apply`.
pub(crate) async fn run(context: &Context, options: ApplyOptions) -> Result<ExitCode> {
    if let Some(name) = &options.delete {
        if !compose::delete(context, &options, name).await? {
            owned::delete(context, &options, name).await?;
        }
        return Ok(ExitCode::SUCCESS);
    }
    let files = Files::read(context, &options).await?;
    if options.is_offline() {
        let project = files.project.as_ref();
        let group = project.map(|project| compose::group(&project.id, &project.apps));
        if let Some(group) = group.as_ref().filter(|_| options.print) {
            output::print_line(format_args!("{group:#}"))?;
            for source in files.secrets.keys() {
                eprintln!("tepui: it needs `tepui secret set {source}`");
            }
            return Ok(ExitCode::SUCCESS);
        }
        let result = json!({
            "services": files.services.iter().chain(&group).collect::<Vec<_>>(),
            "jobs": files.jobs,
            "secrets": Vec::from_iter(files.secrets.keys()),
            "outputs": outputs::to_json(&outputs::preview(&files, &options)?),
        });
        output::print_line(format_args!("{result:#}"))?;
        eprintln!(
            "tepui: no scheduler has checked this; --plan shows their errors, the \
             changes and the volumes that would be released"
        );
    } else {
        deploy::run(context, &options, &files).await?;
    }
    Ok(ExitCode::SUCCESS)
}

fn parse_name(text: &str) -> Result<String, &'static str> {
    let name = tepui_tosca::is_valid_name(text).then(|| text.to_owned());
    name.ok_or("expected at most 63 lowercase letters, digits and inner hyphens, such as my-shop")
}

fn parse_volume_dir(text: &str) -> Result<String, &'static str> {
    let path = text.starts_with('/').then(|| text.to_owned());
    path.ok_or("expected an absolute path")
}
