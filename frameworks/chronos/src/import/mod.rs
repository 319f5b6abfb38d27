//! `tepui-chronos import`: takes jobs over from a Chronos that runs.
//!
//! ```text
//!  GET jobs of the old one ──┬─ each asked about here (preview) ──▶ plan ──▶ shown, agreed ──▶ POST here
//!  GET jobs of this one ─────┘                                                   --hand-over: disabled there before
//! ```
//!
//! # Invariants
//! - The old one is only read, unless somebody says `--hand-over`.
//! - What is here already is not replaced unasked: to repeat it does no harm.
//! - A job that cannot be taken keeps no other back.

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
use tepui_driver::{
    import::{ImportAuthArgs, ImportClient, RequestRejected, confirm, print_stdout},
    machine::Timestamp,
};
use tepui_operator_api::text;
use tepui_server::system;

/// A job that is due so soon may be under way to its run: it is handed over after that.
const HANDOVER_MARGIN: Duration = Duration::from_secs(3);
/// How long that may take.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(60);
/// Between two looks.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Takes jobs over from a Chronos that runs.
///
/// Shows first what it will do, and may be repeated at any time. Jobs come disabled, so that none runs twice; --hand-over
/// then disables each there and enables it here.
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

/// Runs it with what follows `import` on the command line. It fails when something could not be taken.
pub(crate) async fn run(arguments: impl Iterator<Item = String>) -> ExitCode {
    tepui_driver::import::run("tepui-chronos import", arguments, import).await
}

/// Whether everything could be taken.
async fn import(args: JobImportArgs) -> Result<bool> {
    let (source, target) = args.accounts.create_clients(&args.from, &args.to)?;
    let session = ImportSession::connect(source, target).await?;
    let (source, target) = (&session.source.url, &session.target.url);
    let source_jobs = JobInventory::new(&session.list_jobs(&session.source).await?, &args.only);
    print_stdout(&format!(
        "{source} (Chronos {}) -> {target}\n\n",
        session.source_version()
    ));
    ensure!(!source_jobs.jobs.is_empty(), "there is nothing to import");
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
        // Parents first: older ones want them to be there.
        let order = source_jobs.dependency_order();
        let changed = order.iter().filter(|it| plan.0[**it].is_change());
        let mut count = 0;
        for name in changed {
            match import_job(&session, &args, &source_jobs.jobs[*name], &plan.0[*name]).await {
                Ok(()) => count += 1,
                Err(error) => {
                    print_stdout(&format!("  cannot  {name}  {error:#}\n"));
                    is_complete = false;
                    // Without an answer from there nothing more is taken away here.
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

/// Takes one.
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
        // The answer may be all that was lost, and it must not run on both sides.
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
    // It goes on where it was.
    session
        .put_job(&session.source, &body.with_disabled(false))
        .await?;
    Err(error)
}

/// Both sides, and the words that both understand.
struct ImportSession {
    source: ImportClient,
    target: ImportClient,
    /// `/v1/scheduler`, or `/scheduler` as before Chronos 3.
    prefix: &'static str,
}

impl ImportSession {
    /// Looks whether these two are what they should be.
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

    /// Why a job cannot be here; `None`: it can.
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

    /// A job as it is there now, with its next run some time ahead.
    ///
    /// Chronos moves a schedule when it starts a run: whoever writes it back just before would have that run once more.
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
