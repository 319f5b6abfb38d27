//! Hands jobs over from the source to the target, one dependency graph at a time.
//!
//! ```text
//!  wait until idle ──▶ disable the roots ──▶ check ──▶ disable the rest ──▶ check ──▶ enable on the target
//!        ▲                                     │                              │
//!        └──────── enable on the source ◀──────┴──── a run has started ───────┘
//! ```
//!
//! Chronos cannot disable a job on the condition that it is idle. A run that slips in must end
//! there, with its retries and children, and if it fails, Chronos enables the job again.

use super::{
    readiness::{SourceSnapshot, SourceWatch},
    session::ImportSession,
    source::{JobBody, TargetState},
};
use anyhow::{Context as _, Result, bail, ensure};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};
use tepui_framework_runtime::import::{RequestRejected, print_stdout};

/// Interval between polls of the source while waiting.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A dependency graph to hand over.
#[derive(Debug)]
pub(super) struct GraphHandOver {
    /// The jobs as the plan saw them, parents first.
    pub jobs: Vec<JobBody>,
    /// The jobs that are defined on the target and wait there to be enabled.
    pub to_enable: BTreeSet<String>,
}

/// Hands over each graph as soon as it is idle, and waits at most `timeout` for the busy ones.
/// Returns the jobs that were not handed over, with the reason.
///
/// # Errors
/// One of the schedulers has stopped responding.
pub(super) async fn run(
    session: &ImportSession,
    mut graphs: Vec<GraphHandOver>,
    retry_delay: Duration,
    timeout: Duration,
) -> Result<BTreeMap<String, String>> {
    let started = Instant::now();
    let snapshot = session.snapshot_source().await?;
    let mut watch = SourceWatch::new(retry_delay, session.source_horizon(), snapshot.at);
    watch.observe(&snapshot);
    let mut source = WatchedSource {
        session,
        snapshot,
        watch,
    };
    let (mut failures, mut reported) = (BTreeMap::new(), BTreeSet::new());
    loop {
        let is_last_round = started.elapsed() >= timeout;
        let mut waiting = Vec::new();
        for graph in graphs {
            let reason = match source.try_hand_over(&graph).await {
                Ok(None) => continue,
                Ok(Some(obstacle)) if !is_last_round => {
                    if reported.insert(obstacle.clone()) {
                        print_stdout(&format!("  waiting: {obstacle}\n"));
                    }
                    waiting.push(graph);
                    continue;
                }
                Ok(Some(obstacle)) => {
                    format!("not handed over: {obstacle}; repeat the import, or raise --timeout")
                }
                Err(error) => {
                    // Disable no more jobs on the source if the target has stopped responding.
                    let reason = format!("{error:#}");
                    let alive = session.list_jobs(&session.target).await;
                    alive.with_context(|| reason.clone())?;
                    reason
                }
            };
            let names = graph.jobs.iter().filter(|it| !it.is_disabled());
            failures.extend(names.map(|it| (it.name().to_owned(), reason.clone())));
        }
        if waiting.is_empty() {
            return Ok(failures);
        }
        graphs = waiting;
        tokio::time::sleep(POLL_INTERVAL).await;
        source.refresh().await?;
    }
}

/// The source with its latest known state.
struct WatchedSource<'a> {
    session: &'a ImportSession,
    snapshot: SourceSnapshot,
    watch: SourceWatch,
}

impl WatchedSource<'_> {
    async fn refresh(&mut self) -> Result<()> {
        self.snapshot = self.session.snapshot_source().await?;
        self.watch.observe(&self.snapshot);
        Ok(())
    }

    /// Hands a graph over if it is idle. Otherwise returns what it has to wait for.
    async fn try_hand_over(&mut self, graph: &GraphHandOver) -> Result<Option<String>> {
        let mut jobs = Vec::new();
        for planned in &graph.jobs {
            let name = planned.name();
            let job = self.snapshot.inventory.jobs.get(name);
            let Some(job) = job.filter(|it| it.has_same_definition(planned)) else {
                bail!("{name} has changed on the source; repeat the import with --replace");
            };
            if let Some(obstacle) = self.watch.obstacle(&self.snapshot, job) {
                return Ok(Some(format!("{name} {obstacle} on the source")));
            }
            jobs.push(job.clone());
        }
        let is_member = |name: &str| jobs.iter().any(|it| it.name() == name);
        for (name, job) in &self.snapshot.inventory.jobs {
            ensure!(
                !job.parents().any(is_member) || is_member(name),
                "{name} was added to the graph on the source; repeat the import"
            );
        }
        let to_enable = jobs.iter().filter(|it| graph.to_enable.contains(it.name()));
        let to_enable: Vec<&JobBody> = to_enable.collect();
        let outcome = self.disable(&jobs).await;
        if !matches!(outcome, Ok(None)) {
            self.enable_on_source(&to_enable).await?;
            return outcome;
        }
        // Children come first, so that they are ready when a parent runs.
        for (index, job) in to_enable.iter().enumerate().rev() {
            if let Err(error) = self.enable_on_target(job).await {
                // Unless it was rejected, the request may have succeeded with its response lost.
                let is_rejected = error.downcast_ref::<RequestRejected>().is_some();
                for job in &to_enable[index + usize::from(is_rejected)..] {
                    let body = job.for_target(TargetState::AwaitingHandOver);
                    let result = self.session.put_job(&self.session.target, &body).await;
                    result.with_context(|| {
                        format!(
                            "{} may be enabled on the target, so its dependency graph stays \
                             disabled on the source; use `tepui job enable` for each of its jobs",
                            job.name()
                        )
                    })?;
                }
                self.enable_on_source(&to_enable).await?;
                return Err(error);
            }
        }
        Ok(None)
    }

    /// Disables the jobs on the source. Stops and returns the reason if one of them has started.
    async fn disable(&mut self, jobs: &[JobBody]) -> Result<Option<String>> {
        let enabled = jobs.iter().filter(|it| !it.is_disabled());
        let (roots, children): (Vec<_>, Vec<_>) = enabled.partition(|it| it.is_root());
        for stage in [roots, children].iter().filter(|it| !it.is_empty()) {
            for job in stage {
                let body = job.with_disabled(true);
                self.session.put_job(&self.session.source, &body).await?;
            }
            self.refresh().await?;
            let listed = &self.snapshot.inventory.jobs;
            let is_enabled =
                |it: &&JobBody| listed.get(it.name()).is_some_and(|it| !it.is_disabled());
            let started = jobs.iter().find(|it| self.snapshot.has_run_since(it));
            if let Some(job) = started.or_else(|| stage.iter().copied().find(is_enabled)) {
                return Ok(Some(format!(
                    "{} has just started on the source",
                    job.name()
                )));
            }
        }
        Ok(None)
    }

    /// Undoes [`WatchedSource::disable`] for `jobs`, which are as they were listed before it.
    async fn enable_on_source(&mut self, jobs: &[&JobBody]) -> Result<()> {
        // If the source cannot be read, the last snapshot is the best that is known.
        let is_current = self.refresh().await.is_ok();
        let mut result = Ok(());
        for job in jobs.iter().rev().filter(|it| !it.is_disabled()) {
            let listed = self.snapshot.inventory.jobs.get(job.name());
            let Some(listed) = listed.filter(|it| it.is_disabled() || !is_current) else {
                continue;
            };
            // Disabling the job wrote back its schedule from before the run.
            let body = if self.snapshot.is_running(job.name()) {
                listed.with_schedule_advanced(self.snapshot.at)
            } else {
                listed.clone()
            };
            let body = body.with_disabled(false);
            result = result.and(self.session.put_job(&self.session.source, &body).await);
        }
        result
            .context("cannot enable the dependency graph on the source again; enable it there")?;
        self.refresh().await
    }

    /// Gives the target the job's current schedule, counters and progress through its parents.
    async fn enable_on_target(&self, job: &JobBody) -> Result<()> {
        let leads = self.snapshot.inventory.parent_leads(job);
        if leads.len() > 1 {
            self.session
                .set_parent_successes(job.name(), &leads)
                .await?;
        }
        // The job may have been disabled on the source during the wait.
        let body = job.for_target(if job.is_disabled() {
            TargetState::Disabled
        } else {
            TargetState::Enabled
        });
        self.session.put_job(&self.session.target, &body).await
    }
}
