//! `--wait`: follows a deployment, prints its progress, and reports why it failed.

use super::{
    DeploymentOptions,
    client::{MarathonClient, Service},
    definition, display, history,
    logs::FailureReport,
    progress::{Release, ServiceProgress, Verdict},
    routing,
};
use crate::{
    Context,
    exit_code::FailureKind,
    output::{self, try_println},
    response::decode,
};
use anyhow::{Result, anyhow};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};
use tepui_marathon::responses::{AppJson, DeploymentResultJson};
use tepui_workload::services::id::{INSTANCE_SEPARATOR, PRE_DEPLOY_SUFFIX, task_id_prefix};

pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// Interval at which an unchanged state is printed again, with its reason.
const REMINDER_INTERVAL: Duration = Duration::from_secs(10);
/// Without `--timeout`, how long a deployment may go without one more instance becoming ready.
pub(crate) const PROGRESS_TIMEOUT: Duration = Duration::from_secs(600);
/// How long the scheduler may be unavailable, as it is during a failover.
const UNAVAILABLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The `outcome` of a wait that ends with canaries which only a person can promote.
const AWAITING_PROMOTION: &str = "awaiting_promotion";

/// The services that a command changes.
#[derive(Debug, Default)]
pub(crate) struct Targets {
    /// Services that should be running afterward.
    pub(crate) running: Vec<String>,
    /// Services that should be gone afterward.
    pub(crate) deleted: Vec<String>,
    /// See [`Release::is_rollback`].
    pub(crate) is_rollback: bool,
}

impl Targets {
    pub(super) fn one(id: &str) -> Targets {
        Targets {
            running: vec![id.to_owned()],
            ..Targets::default()
        }
    }
}

/// Prints the result of a change. With `--wait`, first waits for the deployment in `response`.
pub(super) async fn finish(
    context: &Context,
    client: &MarathonClient,
    options: &DeploymentOptions,
    targets: Targets,
    mut response: Value,
    message: &str,
) -> Result<()> {
    if !options.wait {
        return output::print_result(context, &response, message);
    }
    if !context.json {
        try_println!("{message}");
    }
    let outcome = follow(context, client, options.timeout, targets, &mut response).await;
    if outcome.is_ok() || context.json && response.get("outcome").is_some() {
        output::print_result(context, &response, closing_line(&response))?;
    }
    outcome
}

/// Returns the last line of a successful wait.
pub(crate) fn closing_line(response: &Value) -> &'static str {
    if response["outcome"] == AWAITING_PROMOTION {
        "the canaries are up"
    } else {
        "done"
    }
}

/// Waits for the deployment in `response`, and adds its outcome there.
pub(crate) async fn follow(
    context: &Context,
    client: &MarathonClient,
    timeout: Option<Duration>,
    targets: Targets,
    response: &mut Value,
) -> Result<()> {
    let result = decode::<Option<DeploymentResultJson>>(response)?.unwrap_or_default();
    // The response to creating an app is that app.
    let created = decode::<Option<AppJson>>(response)?.unwrap_or_default();
    let id = created
        .deployments()
        .first()
        .map_or(result.deployment_id, |deployment| deployment.id.clone());
    let running = targets.running.into_iter().map(|it| (it, false));
    let deleted = targets.deleted.into_iter().map(|it| (it, true));
    let services = running.chain(deleted);
    let mut watch = Watch {
        client,
        release: Release {
            id,
            version: result.version,
            is_rollback: targets.is_rollback,
        },
        services: services
            .map(|(id, is_deleted)| (id, ServiceProgress::new(is_deleted)))
            .collect(),
        started: Instant::now(),
    };
    let unfinished = watch.run(timeout).await?;
    watch.report_routing(response).await?;
    let Some((id, verdict)) = unfinished else {
        response["outcome"] = "done".into();
        return Ok(());
    };
    let (outcome, message) = watch.describe(&id, verdict).await;
    response["outcome"] = outcome.into();
    if verdict == Verdict::AwaitsPromotion {
        eprintln!("{message}");
        return Ok(());
    }
    let mut lines = vec![output::sanitize(&message)];
    let progress = &watch.services[&id];
    let mut failure = progress.last_failure.clone().or(progress.unready.clone());
    if outcome == "rolled_back" || verdict == Verdict::Replaced && progress.pre_deploy.is_some() {
        let reason = watch.event_text("deployment_failed", &id).await;
        let task = match &reason {
            Some(reason) => pre_deploy_task(reason).map(str::to_owned),
            None => progress.pre_deploy.clone().flatten(),
        };
        failure = task.map(|it| (it, String::new())).or(failure);
        let traffic = progress.canary.as_ref().map(display::format_traffic);
        if let Some(reason) = reason.or(traffic) {
            lines.push(output::sanitize(&reason));
            response["reason"] = reason.into();
        }
    }
    if let Some((task, reason)) = failure {
        let report = FailureReport::fetch(context, &task, &reason).await;
        lines.extend(report.lines());
        lines
            .extend(pre_deploy_task(&task).map(|it| format!("`tepui logs {it}` shows all output")));
        response["failure"] = report.to_json();
    }
    Err(match verdict {
        Verdict::Pending => FailureKind::TimedOut.error(lines.join("\n")),
        _ => anyhow!(lines.join("\n")),
    })
}

/// Finds the ID of a `preDeploy` command's task in a text. A service that has failed its first
/// command no longer exists, so only the deployment's event names the task.
fn pre_deploy_task(text: &str) -> Option<&str> {
    let marker = format!("_{}{INSTANCE_SEPARATOR}", task_id_prefix(PRE_DEPLOY_SUFFIX));
    text.split([' ', ':']).find(|it| it.contains(&marker))
}

struct Watch<'a> {
    client: &'a MarathonClient,
    release: Release,
    services: BTreeMap<String, ServiceProgress>,
    started: Instant,
}

impl Watch<'_> {
    /// Waits for the outcome. Returns the service that failed or awaits a promotion, if any; its
    /// verdict is `Pending` after a timeout.
    async fn run(&mut self, timeout: Option<Duration>) -> Result<Option<(String, Verdict)>> {
        let (mut printed, mut promoted) = (BTreeMap::new(), BTreeSet::new());
        let (mut most_ready, mut progressed_at) = (0, self.started);
        let (mut reached_at, mut reminded_at) = (self.started, self.started);
        loop {
            let is_expired = timeout.is_some_and(|it| self.started.elapsed() >= it);
            let mut unfinished = match self.poll().await {
                Ok(unfinished) => unfinished,
                Err(error) => {
                    let kind = FailureKind::from_error(&error);
                    let is_transient = kind == Some(FailureKind::NoMaster);
                    if !is_transient || is_expired || reached_at.elapsed() > UNAVAILABLE_TIMEOUT {
                        return Err(error);
                    }
                    tokio::time::sleep(POLL_INTERVAL).await;
                    continue;
                }
            };
            for (id, progress) in self.services.iter().filter(|it| it.1.is_promoted) {
                if let Some(canary) = progress.canary.filter(|_| promoted.insert(id.clone())) {
                    let text = self.event_text("canary_promoted", id).await;
                    let text = text.unwrap_or_else(|| display::format_traffic(&canary));
                    eprintln!("{id}: {}", output::sanitize(&text));
                }
            }
            reached_at = Instant::now();
            for (id, progress) in self.services.iter().filter(|it| !it.1.summary.is_empty()) {
                if printed
                    .insert(id.clone(), progress.summary.clone())
                    .as_ref()
                    != Some(&progress.summary)
                {
                    eprintln!("{id}: {}", output::sanitize(&progress.summary));
                    reminded_at = reached_at;
                }
            }
            let is_held = |it: &(String, Verdict)| it.1 == Verdict::AwaitsPromotion;
            if let Some(held) = unfinished.iter().find(|it| is_held(it)).cloned() {
                unfinished.retain(|it| {
                    !(is_held(it) || it.1 == Verdict::Pending && self.services[&it.0].is_settled)
                });
                if unfinished.is_empty() {
                    return Ok(Some(held));
                }
            }
            // The service with a failing instance explains the fate of the others.
            unfinished.sort_by_key(|(id, verdict)| {
                let it = &self.services[id];
                let is_fine = it.last_failure.is_none() && it.unready.is_none();
                (*verdict == Verdict::Pending, is_fine, it.is_settled)
            });
            let Some((id, verdict)) = unfinished.into_iter().next() else {
                return Ok(None);
            };
            let ready: usize = self.services.values().map(|it| it.ready).sum();
            if ready > most_ready || self.services.values().any(|it| it.is_advancing) {
                (most_ready, progressed_at) = (ready, reached_at);
            }
            let is_stalled = timeout.is_none() && progressed_at.elapsed() > PROGRESS_TIMEOUT;
            if verdict != Verdict::Pending || is_expired || is_stalled {
                return Ok(Some((id, verdict)));
            }
            if reminded_at.elapsed() > REMINDER_INTERVAL {
                reminded_at = reached_at;
                let state = output::sanitize(&self.describe_state(&id).await);
                eprintln!("{id}: still waiting after {}: {state}", self.elapsed());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Takes one snapshot and returns the services that are not done.
    async fn poll(&mut self) -> Result<Vec<(String, Verdict)>> {
        let deployments = self.client.fetch_deployments().await?;
        let deployment = deployments
            .iter()
            .map(|deployment| &deployment.decoded)
            .find(|deployment| deployment.id == self.release.id);
        let ids: Vec<&str> = self.services.keys().map(String::as_str).collect();
        let apps = self.client.fetch_apps_with_tasks(&ids).await?;
        let now = self.started.elapsed();
        let verdicts = self.services.iter_mut().map(|(id, progress)| {
            let verdict = progress.observe(&self.release, deployment, apps.get(id), now);
            (id.clone(), verdict)
        });
        Ok(verdicts.filter(|it| it.1 != Verdict::Done).collect())
    }

    /// Prints the balancers and route errors of the services, and adds them to `response`.
    async fn report_routing(&self, response: &mut Value) -> Result<()> {
        let ids = Vec::from_iter(self.services.keys().map(String::as_str));
        let all = routing::fetch(self.client, &ids).await;
        for (id, routing) in all.iter().filter(|it| self.services.contains_key(it.0)) {
            routing.print();
            response["routing"][id] = serde_json::to_value(routing)?;
        }
        Ok(())
    }

    /// Returns the text of the release's event of this kind.
    async fn event_text(&self, event: &str, id: &str) -> Option<String> {
        history::await_text(self.client.context(), event, id, self.release.version?).await
    }

    fn elapsed(&self) -> String {
        output::format_duration(self.started.elapsed().as_secs_f64())
    }

    /// Returns a service's summary and the reasons why its instances are not launched.
    async fn describe_state(&self, id: &str) -> String {
        let mut parts = vec![match &*self.services[id].summary {
            "" => "instances are stopping".to_owned(),
            summary => summary.to_owned(),
        }];
        let is_in_pre_deploy = self.services[id].pre_deploy.is_some();
        if let Ok(Some(entry)) = &self.client.fetch_queue_entry(id, is_in_pre_deploy).await {
            parts.extend(display::launch_obstacles(id, entry));
            parts.extend(self.client.fetch_withheld(entry).await);
        }
        parts.join("; ")
    }

    /// Returns the name of an outcome for `--json`, and its message.
    async fn describe(&self, id: &str, verdict: Verdict) -> (&'static str, String) {
        let app = self.client.fetch_app_by_id(id).await.ok();
        let is_deploying = app.iter().any(|app| !app.deployments().is_empty());
        let remedy = if is_deploying {
            format!(
                "the deployment continues: undo it with `tepui service rollback {id}`, or apply a \
                 fix with --force"
            )
        } else {
            "the scheduler keeps trying".to_owned()
        };
        match verdict {
            Verdict::Pending | Verdict::Done => {
                let (elapsed, state) = (self.elapsed(), self.describe_state(id).await);
                let message =
                    format!("timed out after {elapsed} waiting for {id}: {state}\n{remedy}");
                ("timed_out", message)
            }
            Verdict::AwaitsPromotion => {
                let waiting = self.services.iter();
                let waiting = waiting.filter(|it| it.1.canary.is_some() && !it.1.is_promoted);
                let lines = waiting.map(|(id, _)| {
                    format!(
                        "{id}: finish the release with `tepui service promote {id}`, or undo it \
                         with `tepui service rollback {id}`"
                    )
                });
                (AWAITING_PROMOTION, Vec::from_iter(lines).join("\n"))
            }
            Verdict::Failing => ("failed", format!("instances of {id} are failing; {remedy}")),
            Verdict::Canceled => {
                let summary = &self.services[id].summary;
                let message =
                    format!("the deployment of {id} was canceled or ended early: {summary}");
                ("canceled", message)
            }
            Verdict::Replaced => match app {
                None => {
                    let message = format!("the deployment was rolled back, or {id} was deleted");
                    ("rolled_back", message)
                }
                Some(app) if self.is_rolled_back(&app).await.unwrap_or(false) => {
                    let message = format!("the deployment of {id} was rolled back");
                    ("rolled_back", message)
                }
                Some(app) => {
                    let version = display::format_version(app.definition.version);
                    let message =
                        format!("the deployment of {id} was superseded by version {version}");
                    ("superseded", message)
                }
            },
        }
    }

    /// Returns whether a service has the definition that it had before the release.
    async fn is_rolled_back(&self, app: &Service) -> Result<bool> {
        let versions = self.client.fetch_versions(app).await?;
        let mut earlier = versions
            .iter()
            .filter(|it| Some(**it) < self.release.version);
        let canary = self.services.get(app.id()).and_then(|it| it.canary);
        let stable = canary.map(|it| it.stable_version);
        let Some(before) = stable.or_else(|| earlier.next().copied()) else {
            return Ok(false);
        };
        let before = self.client.fetch_version(app, before).await?;
        Ok(definition::without_status_fields(&before)
            == definition::without_status_fields(&app.json))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_failed_command_is_found_in_the_reason() {
        let task = "shop_web_preDeploy.instance-1._app.1";
        let reason = format!("the preDeploy command of /shop/web failed in task {task}: status 3");
        assert_eq!(pre_deploy_task(&reason), Some(task));
        assert_eq!(pre_deploy_task("shop_web.instance-1._app.1 failed"), None);
    }
}
