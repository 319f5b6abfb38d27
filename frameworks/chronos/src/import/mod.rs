//! `tepui-chronos import`: imports jobs from a running Chronos.
//!
//! ```text
//!  GET source jobs ──┬─ validate each on the target (preview) ──▶ plan ──▶ print, confirm ──▶ POST to the target
//!  GET target jobs ──┘                                            (--hand-over: disable on the source first)
//! ```
//!
//! # Invariants
//! - The source is only read, unless `--hand-over` is given.
//! - Existing jobs on the target are replaced only with `--replace`, so the import is safe to
//!   repeat.
//! - A job that cannot be imported does not block the others.

mod plan;
mod source;

use anyhow::{Result, bail, ensure};
use clap::Parser;
use plan::{JobImportAction, JobImportPlan, JobImportPolicy};
use serde_json::Value;
use source::{JobBody, JobInventory};
use std::{
    collections::BTreeMap,
    process::ExitCode,
    time::{Duration, Instant},
};
use tepui_framework_runtime::{
    import::{ImportAuthArgs, ImportClient, RequestRejected, confirm, print_stdout},
    machine::Timestamp,
};
use tepui_operator_api::text;
use tepui_service::observability::system;

/// A job that is due within this margin may be about to start, so it is handed over after that run
/// has started.
const HANDOVER_MARGIN: Duration = Duration::from_secs(3);
/// Maximum time to wait for a job to leave the margin.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between polls of the source while waiting.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Imports jobs from a running Chronos.
///
/// Prints the plan first, and is safe to repeat. Jobs are imported disabled, so that none runs
/// twice; --hand-over then disables each job on the source and enables it on the target.
#[derive(Debug, Parser)]
#[command(name = "tepui-chronos import", bin_name = "tepui-chronos import")]
struct JobImportArgs {
    /// The Chronos to import from (the source): http://[USER:PASSWORD@]HOST:PORT
    #[arg(value_name = "URL")]
    from: String,
    /// The tepui-chronos to import into (the target)
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:4400")]
    to: String,
    /// Import only this job; can be repeated
    #[arg(long, value_name = "JOB")]
    only: Vec<String>,
    /// Disable each job on the source, then enable it on the target
    #[arg(long, alias = "hand_over")]
    hand_over: bool,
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
    let source_jobs = JobInventory::new(&session.list_jobs(&session.source).await?, &args.only);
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
    let target_jobs = JobInventory::new(&session.list_jobs(&session.target).await?, &[]);
    let policy = JobImportPolicy {
        enable_on_target: args.enabled || args.hand_over,
        replace: args.replace,
    };
    let mut actions = BTreeMap::new();
    for (name, body) in &source_jobs.jobs {
        let rejection = session.validate_on_target(body).await;
        let action = policy.choose_action(body, target_jobs.jobs.get(name), rejection);
        actions.insert(name.clone(), action);
    }
    let plan = JobImportPlan(actions);
    print_stdout(&plan.to_string());
    let mut is_complete = plan.is_complete();
    if plan.is_up_to_date() {
        print_stdout("\nnothing to do\n");
    } else if confirm(args.yes)? {
        // Import parents first, because the Chronos 2 API requires them to exist.
        let order = source_jobs.dependency_order();
        let changed = order.iter().filter(|it| plan.0[**it].is_change());
        let mut count = 0;
        for name in changed {
            match import_job(&session, &args, &source_jobs.jobs[*name], &plan.0[*name]).await {
                Ok(()) => count += 1,
                Err(error) => {
                    print_stdout(&format!("  cannot  {name}  {error:#}\n"));
                    is_complete = false;
                    // Abort if the target has stopped responding, so that no more jobs are disabled
                    // on the source.
                    session.list_jobs(&session.target).await?;
                }
            }
        }
        print_stdout(&format!(
            "\n{count} imported; run `tepui job list` to see them\n"
        ));
    }
    Ok(is_complete)
}

/// Imports one job, and hands it over if requested.
async fn import_job(
    session: &ImportSession,
    args: &JobImportArgs,
    body: &JobBody,
    action: &JobImportAction,
) -> Result<()> {
    let should_enable = matches!(
        action,
        JobImportAction::Start | JobImportAction::Replace { enabled: true }
    );
    if !(should_enable && args.hand_over && !body.is_disabled()) {
        return session
            .put_job(&session.target, &body.with_disabled(!should_enable))
            .await;
    }
    let body = session.wait_for_safe_handover(body).await?;
    session
        .put_job(&session.source, &body.with_disabled(true))
        .await?;
    let Err(error) = session
        .put_job(&session.target, &body.with_disabled(false))
        .await
    else {
        return Ok(());
    };
    if error.downcast_ref::<RequestRejected>().is_none() {
        // The request may have succeeded with only the response lost, and the job must not run on
        // both sides.
        let disable_result = session
            .put_job(&session.target, &body.with_disabled(true))
            .await;
        if let Err(error) = disable_result
            && error.downcast_ref::<RequestRejected>().is_none()
        {
            let message = "cannot determine whether the job is enabled on the target, so it stays disabled \
                 on the source";
            return Err(error.context(message));
        }
    }
    // Roll back: enable the job on the source again.
    session
        .put_job(&session.source, &body.with_disabled(false))
        .await?;
    Err(error)
}

/// Clients for the source and the target, and the API version that both support.
struct ImportSession {
    source: ImportClient,
    target: ImportClient,
    /// `/v1/scheduler`, or `/scheduler` for versions before Chronos 3.
    prefix: &'static str,
}

impl ImportSession {
    /// Checks that the target is a `tepui-chronos` and differs from the source, and detects the
    /// source's API version.
    async fn connect(source: ImportClient, target: ImportClient) -> Result<ImportSession> {
        let probe = target.get("/tepui/v1/timeline?from=0&to=1").await;
        if let Err(error) = probe {
            bail!(
                "--to: {} is not a tepui-chronos server: {error:#}",
                target.url
            );
        }
        let mut prefix = "/v1/scheduler";
        if source.get("/v1/scheduler/jobs/summary").await.is_err() {
            prefix = "/scheduler";
        }
        let session = ImportSession {
            source,
            target,
            prefix,
        };
        let leader = async |client: &ImportClient| {
            let response = client.get("/v1/scheduler/leader").await.unwrap_or_default();
            text(&response, "leader").to_owned()
        };
        let (source_leader, target_leader) =
            (leader(&session.source).await, leader(&session.target).await);
        ensure!(
            source_leader.is_empty() || source_leader != target_leader,
            "source {} and target {} are the same scheduler",
            session.source.url,
            session.target.url
        );
        Ok(session)
    }

    fn source_version(&self) -> &'static str {
        match self.prefix {
            "/scheduler" => "2",
            _ => "3",
        }
    }

    async fn list_jobs(&self, client: &ImportClient) -> Result<Value> {
        client.get(&format!("{}/jobs", self.prefix)).await
    }

    /// Validates a job with the target's preview endpoint. Returns the error message if that fails.
    async fn validate_on_target(&self, body: &JobBody) -> Option<String> {
        let path = format!("{}/preview?count=1", self.prefix);
        let response = self
            .target
            .request("POST", &path, &body.with_disabled(true))
            .await;
        response.err().map(|it| format!("{it:#}"))
    }

    async fn put_job(&self, client: &ImportClient, body: &Value) -> Result<()> {
        let endpoint = match body.get("parents") {
            Some(_) => "dependency",
            None => "iso8601",
        };
        let path = format!("{}/{endpoint}", self.prefix);
        client.request("POST", &path, body).await.map(drop)
    }

    /// Waits until the job's next run is at least [`HANDOVER_MARGIN`] away, or for
    /// [`HANDOVER_TIMEOUT`], and returns its current definition from the source.
    ///
    /// Chronos advances a schedule when it starts a run. Writing back a definition that was read
    /// just before would repeat that run.
    async fn wait_for_safe_handover(&self, body: &JobBody) -> Result<JobBody> {
        let started = Instant::now();
        loop {
            let jobs = self.list_jobs(&self.source).await?;
            let mut jobs = jobs.as_array().into_iter().flatten();
            let current = jobs.find(|it| text(it, "name") == body.name());
            let Some(current) = current.map(JobBody::new) else {
                bail!("the job no longer exists on the source");
            };
            let now = Timestamp((system::now() * 1000.0) as i64);
            let is_due_soon = current
                .next_start()
                .is_some_and(|it| it < now.after(HANDOVER_MARGIN));
            if !is_due_soon || started.elapsed() > HANDOVER_TIMEOUT {
                return Ok(current);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
