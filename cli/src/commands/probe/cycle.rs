//! The clear, create, run and delete cycle against a scheduler.

use super::{
    items::{STEPS, Step, UNAVAILABLE},
    workload::{self, Kind, Progress, Workload},
};
use crate::{
    Context,
    commands::{job::client::CHRONOS, service::client::MARATHON_PROFILE},
    exit_code::{self, FailureKind},
    output, response,
    scheduler_client::SchedulerClient,
};
use anyhow::{Result, anyhow};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::time::Duration;
use tepui_chronos::responses::{JobSummary, RunJson};
use tepui_marathon::responses::{AppJson, DeploymentJson, DeploymentResultJson, SingleAppJson};
use tepui_operator_api::Api;
use tepui_service::signals::TerminationSignals;
use tokio::time::{Instant, sleep, timeout};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum time to delete the app or job and to stop its task.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(30);

// The statuses of steps. As in INDIGO's probes, every successful response counts as 200.
const OK: u16 = 200;
const NOT_FOUND: u16 = 404;
const NAME_IN_USE: u16 = 409;
const TASK_FAILED: u16 = 500;
const TIMED_OUT: u16 = 504;

/// Why a step failed.
struct Failure {
    status: u16,
    error: anyhow::Error,
}

impl Failure {
    fn new(status: u16, error: anyhow::Error) -> Failure {
        Failure { status, error }
    }
}

/// Runs the steps up to the first that fails. Returns their outcomes, and the reason for a failure.
pub(super) async fn run(
    context: &Context,
    address: Option<&str>,
    workload: &Workload,
    task_timeout: Duration,
) -> (Vec<Step>, Result<()>) {
    let mut steps = Vec::new();
    let result = async {
        let mut signals = TerminationSignals::install()?.with_hangup()?;
        let profile = match workload.kind {
            Kind::App => &MARATHON_PROFILE,
            Kind::Job => &CHRONOS,
        };
        let client = SchedulerClient::connect(context, profile, address).await?;
        let probe = Probe { client, workload };
        record(&mut steps, unless_signaled(&mut signals, probe.remove())).await?;
        // A signal does not cancel the request, which could then take effect after the cleanup.
        let mut result = record(&mut steps, probe.create()).await;
        if result.is_ok() {
            let wait = unless_signaled(&mut signals, probe.wait_for_task(task_timeout));
            result = record(&mut steps, wait).await;
        }
        if result.is_ok() {
            return record(&mut steps, probe.remove()).await;
        }
        if let Err(failure) = probe.remove().await {
            let reason = exit_code::format_error(&failure.error);
            eprintln!("tepui: cannot clean up; the next probe tries again: {reason}");
        }
        result
    };
    let result = result.await;
    (steps, result)
}

/// Runs the next step and appends its outcome.
async fn record(
    steps: &mut Vec<Step>,
    step: impl Future<Output = Result<u16, Failure>>,
) -> Result<()> {
    let (name, start) = (STEPS[steps.len()], Instant::now());
    let result = step.await;
    steps.push(Step {
        succeeded: result.is_ok(),
        status: result.as_ref().map_or_else(|it| it.status, |it| *it),
        duration: start.elapsed(),
    });
    let result = result.map_err(|it| it.error.context(format!("step {name}")));
    result.map(drop)
}

async fn unless_signaled(
    signals: &mut TerminationSignals,
    step: impl Future<Output = Result<u16, Failure>>,
) -> Result<u16, Failure> {
    tokio::select! {
        biased;
        () = signals.recv() => {
            Err(Failure::new(UNAVAILABLE, FailureKind::Interrupted.error("interrupted")))
        }
        result = step => result,
    }
}

fn decode<T: DeserializeOwned>(json: &Value) -> Result<T, Failure> {
    response::decode(json).map_err(|error| Failure::new(UNAVAILABLE, error))
}

struct Probe<'a> {
    client: SchedulerClient,
    workload: &'a Workload,
}

impl Probe<'_> {
    async fn request(
        &self,
        method: &str,
        path: &str,
        query: &[(&str, &str)],
        body: &Value,
    ) -> Result<Value, Failure> {
        let send = |api: Api| async move { api.request(method, path, query, body).await };
        self.client.send(send).await.map_err(|failure| {
            let status = failure.status.map_or(UNAVAILABLE, |it| it.as_u16());
            Failure::new(status, failure.error)
        })
    }

    async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<T, Failure> {
        decode(&self.request("GET", path, query, &Value::Null).await?)
    }

    async fn get_app(&self) -> Result<AppJson<'static>, Failure> {
        let SingleAppJson { app } = self.get(&self.path(), &[]).await?;
        Ok(app)
    }

    fn path(&self) -> String {
        match self.workload.kind {
            Kind::App => format!("/v2/apps/{}", self.workload.name),
            Kind::Job => format!("/v1/scheduler/job/{}", self.workload.name),
        }
    }

    /// Returns whether a probe created the stored definition with the workload's name, or `None` if
    /// there is none.
    async fn is_from_probe(&self) -> Result<Option<bool>, Failure> {
        let name = self.workload.name.as_str();
        match self.workload.kind {
            Kind::App => match self.get_app().await {
                Err(failure) if failure.status == NOT_FOUND => Ok(None),
                app => Ok(Some(self.workload.is_probe_app(&app?.definition))),
            },
            // A job's own path responds with 400 if it does not exist.
            Kind::Job => {
                let query = [("name", name)];
                let jobs: Vec<JobSummary> = self.get("/v1/scheduler/jobs/search", &query).await?;
                let job = jobs.iter().find(|job| job.name == name);
                Ok(job.map(|job| self.workload.is_probe_job(job)))
            }
        }
    }

    /// Deletes the workload if a probe created it. Succeeds with 404 if there is none.
    async fn remove(&self) -> Result<u16, Failure> {
        let workload = self.workload;
        let removal = async {
            let Some(is_from_probe) = self.is_from_probe().await? else {
                return Ok(NOT_FOUND);
            };
            if !is_from_probe {
                let error = anyhow!("{workload} is not a probe's; choose another name with --name");
                return Err(Failure::new(NAME_IN_USE, error));
            }
            let query: &[_] = match workload.kind {
                // Cancels the deployment of a task that has not started.
                Kind::App => &[("force", "true")],
                Kind::Job => &[],
            };
            let path = self.path();
            let response = self.request("DELETE", &path, query, &Value::Null).await?;
            if workload.kind == Kind::App {
                let result: DeploymentResultJson = decode(&response)?;
                self.wait_for_deployment(&result.deployment_id).await?;
            }
            Ok(OK)
        };
        timeout(REMOVAL_TIMEOUT, removal).await.unwrap_or_else(|_| {
            let message = format!("{workload} was not deleted within {REMOVAL_TIMEOUT:?}");
            let error = FailureKind::TimedOut.error(message);
            Err(Failure::new(TIMED_OUT, error))
        })
    }

    async fn wait_for_deployment(&self, id: &str) -> Result<(), Failure> {
        loop {
            let deployments: Vec<DeploymentJson> = self.get("/v2/deployments", &[]).await?;
            if !deployments.iter().any(|deployment| deployment.id == id) {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Neither path replaces an existing definition.
    async fn create(&self) -> Result<u16, Failure> {
        let (path, query): (_, &[_]) = match self.workload.kind {
            // An earlier probe's deletion may still wait for an agent that is down.
            Kind::App => ("/v2/apps", &[("force", "true")]),
            Kind::Job => ("/tepui/v1/job", &[]),
        };
        let definition = self.workload.definition();
        self.request("POST", path, query, &definition).await?;
        Ok(OK)
    }

    /// Waits until the app's task runs, or the job's task has finished.
    async fn wait_for_task(&self, limit: Duration) -> Result<u16, Failure> {
        let (workload, path, start) = (self.workload, self.path(), Instant::now());
        loop {
            let progress = match workload.kind {
                Kind::App => workload::app_progress(&self.get_app().await?),
                Kind::Job => {
                    let runs: Vec<RunJson> = self.get(&format!("{path}/runs"), &[]).await?;
                    workload::run_progress(&runs.into_iter().next().unwrap_or_default())
                }
            };
            match progress {
                Progress::Done => return Ok(OK),
                Progress::Failed(reason) => {
                    let reason = output::sanitize(&reason);
                    let error = anyhow!("the task of {workload} failed: {reason}");
                    return Err(Failure::new(TASK_FAILED, error));
                }
                Progress::Waiting(reason) if start.elapsed() >= limit => {
                    let reason = output::sanitize(&reason);
                    let message =
                        format!("the task of {workload} did not run within {limit:?}: {reason}");
                    let error = FailureKind::TimedOut.error(message);
                    return Err(Failure::new(TIMED_OUT, error));
                }
                Progress::Waiting(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }
}
