//! `tepui autoscaler`: runs the cluster autoscaler, or shows what it does and why.

use super::daemon::{self, DaemonOptions};
use crate::{
    Context,
    context::GlobalOptions,
    exit_code::FailureKind,
    output::{self, TableStyle, format_age, format_duration, print_line, sanitize},
    time_format,
};
use anyhow::{Context as _, Result};
use serde_json::json;
use std::{net::IpAddr, path::PathBuf, process::ExitCode, time::Duration};
use tepui_autoscaler::{Cluster, Config, Status};
use tepui_operator_api::{Error, text};

/// Options of `tepui autoscaler`.
#[derive(Debug, clap::Args)]
#[command(subcommand_negates_reqs = true)]
pub(crate) struct AutoscalerOptions {
    #[command(subcommand)]
    command: Option<AutoscalerCommand>,
    /// TOML file that defines the node pools and the spare capacity
    #[arg(long, value_name = "FILE", required = true)]
    config: Option<PathBuf>,
    /// Validate the file and exit
    #[arg(long, conflicts_with = "dry_run")]
    check: bool,
    /// Print what the autoscaler would do now and exit, without changing anything
    #[arg(long, alias = "dry_run")]
    dry_run: bool,
    /// Address on which to serve /health and /metrics; 0.0.0.0 for all interfaces
    #[arg(long, default_value = "127.0.0.1")]
    ip: IpAddr,
    /// Port for /health and /metrics (default: 4500, or a free port if that is in use)
    #[arg(long)]
    port: Option<u16>,
    /// How long after the leader has crashed a standby takes over
    #[arg(long = "lease_ttl", alias = "lease-ttl", value_name = "DURATION")]
    #[arg(default_value = "10s", value_parser = parse_lease_ttl)]
    lease_ttl: Duration,
}

#[derive(Debug, clap::Subcommand)]
enum AutoscalerCommand {
    /// Show the pools, their nodes and the pending demand, with the reasons
    Status,
}

fn parse_lease_ttl(input: &str) -> Result<Duration, String> {
    let ttl = time_format::parse_duration(input)?;
    if (1..=3600).contains(&ttl.as_secs()) {
        Ok(ttl)
    } else {
        Err("expected a duration from 1s to 1h".to_owned())
    }
}

/// Returns the connections to the masters.
pub(super) fn cluster(cluster: tepui_discovery::Cluster) -> Cluster {
    Cluster {
        api: cluster.api,
        state: cluster.state,
    }
}

/// Runs `tepui autoscaler`.
pub(crate) async fn run(
    global: GlobalOptions,
    options: DaemonOptions<AutoscalerOptions>,
) -> Result<ExitCode> {
    let own = &options.own;
    let (None, Some(path)) = (&own.command, &own.config) else {
        return show_status(&global.resolve(None).await?).await;
    };
    let config =
        Config::read(path).context(FailureKind::Usage.with_message("invalid configuration"))?;
    if own.check {
        print_line(format_args!("{} is valid", path.display()))?;
        return Ok(ExitCode::SUCCESS);
    }
    if own.dry_run {
        return show_plan(&global.resolve(None).await?, &config).await;
    }
    daemon::run(global, options, async |own, masters, shutdown| {
        let listener = tepui_autoscaler::listen(own.ip, own.port).await?;
        tepui_autoscaler::run(&config, cluster(masters), listener, own.lease_ttl, shutdown).await
    })
    .await
}

async fn show_status(context: &Context) -> Result<ExitCode> {
    let response = match context.api()?.master("/tepui/v1/autoscaler", &[]).await {
        Err(Error::Unanswered { status, .. }) if status == 404 => {
            anyhow::bail!("the masters are too old to report the autoscaler's status; upgrade them")
        }
        response => response?,
    };
    let is_running = response["running"] == true;
    if context.json {
        print_line(format_args!("{response:#}"))?;
    } else if is_running {
        output::print_fields(&[
            ("leader", text(&response, "leader").to_owned()),
            ("principal", text(&response, "principal").to_owned()),
        ])?;
        // A new leader has not written its status yet.
        if !response["status"].is_null() {
            let status = serde_json::from_value(response["status"].clone());
            print_line(format_args!(""))?;
            print_status(&status.context("cannot decode the autoscaler's status")?)?;
        }
    }
    if is_running {
        Ok(ExitCode::SUCCESS)
    } else {
        Err(FailureKind::NotFound
            .error("no autoscaler is running; start one with `tepui autoscaler --config=FILE`"))
    }
}

async fn show_plan(context: &Context, config: &Config) -> Result<ExitCode> {
    let plan = tepui_autoscaler::dry_run(config, cluster(context.cluster()?)).await?;
    if context.json {
        print_line(format_args!("{:#}", json!(plan)))?;
        return Ok(ExitCode::SUCCESS);
    }
    print_status(&plan.status)?;
    print_line(format_args!(""))?;
    for action in &plan.actions {
        print_line(format_args!("would {}", sanitize(action)))?;
    }
    if plan.actions.is_empty() {
        print_line(format_args!("would change nothing now"))?;
    }
    Ok(ExitCode::SUCCESS)
}

fn print_status(status: &Status) -> Result<()> {
    let remaining = |until: f64| format_duration(until - time_format::now());
    let (mut pools, mut nodes, mut notes) = (Vec::new(), Vec::new(), Vec::new());
    for pool in &status.pools {
        let backoff = pool.backoff_until.map(remaining);
        pools.push(vec![
            pool.name.clone(),
            pool.nodes.len().to_string(),
            pool.min.to_string(),
            pool.max.to_string(),
            pool.resources.to_string(),
            backoff.map_or("ready".to_owned(), |it| format!("backing off for {it}")),
        ]);
        let error = pool.error.as_ref();
        notes.extend(error.map(|it| format!("error: pool {}: {it}", pool.name)));
        for node in &pool.nodes {
            let removal = node.remove_at.map(remaining);
            let removal = removal.map(|it| format!("; removal in {it}"));
            nodes.push(vec![
                node.name.clone(),
                json!(node.state).as_str().unwrap_or_default().to_owned(),
                format_age(Some(node.since)),
                node.agent.clone().unwrap_or_default(),
                format!("{}{}", node.reason, removal.unwrap_or_default()),
            ]);
        }
    }
    let demand = status.demand.iter().map(|it| {
        vec![
            it.name.clone(),
            it.resources.to_string(),
            it.waiting.to_string(),
            it.unmet.to_string(),
            it.reason.clone().unwrap_or_default(),
        ]
    });
    notes.extend(status.warnings.iter().map(|it| format!("warning: {it}")));
    let mut sections = Vec::new();
    for (headings, rows) in [
        ("POOL NODES MIN MAX RESOURCES STATE", pools),
        ("NODE STATE SINCE AGENT REASON", nodes),
        ("DEMAND RESOURCES WAITING UNMET REASON", demand.collect()),
    ] {
        if !rows.is_empty() {
            let headings = headings.split(' ').map(str::to_owned).collect();
            let lines = output::render_table(&TableStyle::for_stdout(), headings, rows);
            sections.push(lines.join("\n"));
        }
    }
    if !notes.is_empty() {
        sections.push(sanitize(&notes.join("\n")));
    }
    Ok(print_line(format_args!("{}", sections.join("\n\n")))?)
}
