//! `tepui-chronos import`: imports jobs from a running Chronos.
//!
//! ```text
//!  GET source jobs ──┬─ validate each on the target ──▶ plan ──▶ print, confirm ──▶ POST to the target ──▶ hand over
//!  GET target jobs ──┘
//! ```
//!
//! # Invariants
//! - The source is only read, unless `--hand-over` is given.
//! - Existing jobs on the target are replaced only with `--replace`, so the import is safe to
//!   repeat.
//! - A job that cannot be imported blocks only the hand-over of its own dependency graph.

mod hand_over;
mod plan;
mod readiness;
mod session;
mod source;

use anyhow::{Result, bail, ensure};
use clap::Parser;
use hand_over::GraphHandOver;
use plan::{JobImportAction, JobImportPlan, JobImportPolicy};
use session::ImportSession;
use source::{JobInventory, TargetState};
use std::{
    collections::{BTreeMap, BTreeSet},
    process::ExitCode,
    time::Duration,
};
use tepui_framework_runtime::import::{ImportAuthArgs, confirm, print_stdout};

/// Imports jobs from a running Chronos.
///
/// Prints the plan first, and is safe to repeat. Jobs are imported disabled, so that none runs
/// twice; --hand-over then moves each dependency graph as soon as it is idle.
#[derive(Debug, Parser)]
#[command(name = "tepui-chronos import", bin_name = "tepui-chronos import")]
struct JobImportArgs {
    /// The Chronos to import from (the source): http://[USER:PASSWORD@]HOST:PORT
    #[arg(value_name = "URL")]
    from: String,
    /// The tepui-chronos to import into (the target)
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:4400")]
    to: String,
    /// Import only this job, and with --hand-over the rest of its dependency graph; can be repeated
    #[arg(long, value_name = "JOB")]
    only: Vec<String>,
    /// Wait until a dependency graph is idle, disable it on the source, then enable it on the target
    #[arg(long, alias = "hand_over")]
    hand_over: bool,
    /// How long --hand-over waits for busy jobs
    #[arg(
        long,
        value_name = "SECONDS",
        default_value_t = 120,
        requires = "hand_over"
    )]
    timeout: u64,
    /// The source's --failure_retry: how long --hand-over waits for a possible retry
    #[arg(
        long = "failure_retry",
        alias = "failure-retry",
        value_name = "MILLISECONDS",
        default_value_t = 60_000,
        requires = "hand_over"
    )]
    failure_retry: u64,
    /// Enable jobs on the target without disabling them on the source; use this when the source is
    /// about to be shut down
    #[arg(long, conflicts_with = "hand_over")]
    enabled: bool,
    /// Also replace jobs whose definition differs on the target
    #[arg(long)]
    replace: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    accounts: ImportAuthArgs,
}

/// Runs the command with the arguments that follow `import`. Exits with a failure if any job could
/// not be imported.
pub(crate) async fn run(arguments: impl Iterator<Item = String>) -> ExitCode {
    tepui_framework_runtime::import::run("tepui-chronos import", arguments, import).await
}

/// Plans and applies the import. Returns whether all jobs could be imported.
async fn import(args: JobImportArgs) -> Result<bool> {
    let (source, target) = args.accounts.create_clients(&args.from, &args.to)?;
    let session = ImportSession::connect(source, target).await?;
    let (source, target) = (&session.source.url, &session.target.url);
    let mut source_jobs = JobInventory::new(&session.list_jobs(&session.source).await?);
    source_jobs.select(&args.only, args.hand_over);
    print_stdout(&format!(
        "{source} (Chronos {}) -> {target}\n\n",
        session.source_version()
    ));
    if source_jobs.jobs.is_empty() {
        ensure!(
            args.only.is_empty(),
            "there is nothing to import: no job on the source matches --only={}",
            args.only.join(" --only=")
        );
        bail!("there is nothing to import: the source has no jobs");
    }
    let target_jobs = JobInventory::new(&session.list_jobs(&session.target).await?);
    let policy = JobImportPolicy {
        enable_on_target: args.enabled || args.hand_over,
        disable_on_source: args.hand_over,
        replace: args.replace,
    };
    let mut actions = BTreeMap::new();
    for (name, body) in &source_jobs.jobs {
        let rejection = session.validate_on_target(body).await;
        let action = policy.choose_action(body, target_jobs.jobs.get(name), rejection);
        actions.insert(name.clone(), action);
    }
    let mut plan = JobImportPlan(actions);
    if args.hand_over {
        plan.reject_incomplete_graphs(&source_jobs);
    }
    print_stdout(&plan.to_string());
    if plan.is_up_to_date() {
        if plan.is_complete() {
            print_stdout("\nnothing to do\n");
        }
    } else if confirm(args.yes)? {
        let changed = plan.0.iter().filter(|(_, it)| it.is_change());
        let changed: Vec<String> = changed.map(|(name, _)| name.clone()).collect();
        define_jobs(&session, &args, &source_jobs, &target_jobs, &mut plan).await?;
        if args.hand_over {
            hand_over_jobs(&session, &args, &source_jobs, &target_jobs, &mut plan).await?;
        }
        let mut count = 0;
        for name in &changed {
            match &plan.0[name] {
                JobImportAction::Reject(reason) => {
                    print_stdout(&format!("  cannot  {name}  {reason}\n"));
                }
                _ => count += 1,
            }
        }
        print_stdout(&format!(
            "\n{count} imported; run `tepui job list` to see them\n"
        ));
    }
    Ok(plan.is_complete())
}

/// Writes the definitions to the target, and records failures in `plan`. Jobs that are about to be
/// handed over are not enabled yet.
async fn define_jobs(
    session: &ImportSession,
    args: &JobImportArgs,
    source_jobs: &JobInventory,
    target_jobs: &JobInventory,
    plan: &mut JobImportPlan,
) -> Result<()> {
    // Import parents first, because the Chronos 2 API requires them to exist.
    for name in source_jobs.dependency_order() {
        let state = match plan.0[name].target_state() {
            None => continue,
            Some(TargetState::Enabled) if args.hand_over && !target_jobs.is_enabled(name) => {
                TargetState::AwaitingHandOver
            }
            Some(state) => state,
        };
        let body = source_jobs.jobs[name].for_target(state);
        if let Err(error) = session.put_job(&session.target, &body).await {
            // Abort if the target has stopped responding.
            session.list_jobs(&session.target).await?;
            plan.reject(name, format!("{error:#}"));
        }
    }
    Ok(())
}

/// Hands over the graphs that are complete on the target, and records failures in `plan`.
async fn hand_over_jobs(
    session: &ImportSession,
    args: &JobImportArgs,
    source_jobs: &JobInventory,
    target_jobs: &JobInventory,
    plan: &mut JobImportPlan,
) -> Result<()> {
    plan.reject_incomplete_graphs(source_jobs);
    let mut graphs = Vec::new();
    for names in source_jobs.graphs() {
        let enabled = names.iter().filter(|it| source_jobs.is_enabled(it));
        let moving: Vec<&str> = enabled
            .copied()
            .filter(|it| plan.0[*it].is_change())
            .collect();
        if moving.is_empty() {
            continue;
        }
        let to_enable = moving.into_iter().filter(|it| !target_jobs.is_enabled(it));
        graphs.push(GraphHandOver {
            jobs: names
                .iter()
                .map(|it| source_jobs.jobs[*it].clone())
                .collect(),
            to_enable: to_enable.map(str::to_owned).collect::<BTreeSet<_>>(),
        });
    }
    let retry_delay = Duration::from_millis(args.failure_retry);
    let timeout = Duration::from_secs(args.timeout);
    for (name, reason) in hand_over::run(session, graphs, retry_delay, timeout).await? {
        plan.reject(&name, reason);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_reference_is_current() {
        let reference = tepui_format_test::command_reference(
            <JobImportArgs as clap::CommandFactory>::command(),
        );
        tepui_format_test::assert_generated("docs/reference/commands.md", "chronos", &reference);
    }
}
