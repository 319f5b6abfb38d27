//! Leads the move of one instance to another agent. The scheduler finds the room, stops the instance
//! and starts it there, and the masters carry the data of its volumes. If this command ends early, the
//! scheduler leaves the instance where it was.

use super::{
    client::MarathonClient,
    instance,
    wait::{POLL_INTERVAL, PROGRESS_TIMEOUT},
};
use crate::{exit_code::FailureKind, output};
use anyhow::{Context as _, Result, bail};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tepui_marathon::responses::{MovePhase, MoveStatus, MoveStep, MoveTarget};

/// How long the scheduler may look for room.
const ROOM_TIMEOUT: Duration = Duration::from_secs(30);
const STEP_INTERVAL: Duration = Duration::from_millis(200);
/// The interval at which a copy renews the move and shows its progress.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(3);
/// The instance is stopped after a pass this short, or after this many.
const SHORT_PASS: Duration = Duration::from_secs(2);
const MAX_LIVE_PASSES: u32 = 4;

/// An instance and where it is to go.
#[derive(Clone, Copy)]
pub(crate) struct Relocation<'a> {
    pub(crate) service: &'a str,
    pub(crate) instance: &'a str,
    /// The ID of the agent. By default, the scheduler chooses.
    pub(crate) agent: Option<&'a str>,
    /// Whether to stop an instance with volumes although others are down.
    pub(crate) force: bool,
}

/// A finished move.
#[derive(Serialize)]
pub(crate) struct Moved {
    service: String,
    instance: String,
    pub(crate) host: String,
    copied_bytes: u64,
}

/// The masters' response about a pass.
#[derive(Deserialize)]
struct PassProgress {
    bytes: u64,
    ended: bool,
    error: Option<String>,
}

struct RunningMove<'a> {
    client: &'a MarathonClient,
    plan: Relocation<'a>,
    status: MoveStatus,
    copied_bytes: u64,
}

impl<'a> Relocation<'a> {
    /// Moves the instance, shows the progress on standard error, and waits until the service is up.
    pub(crate) async fn run(self, client: &'a MarathonClient) -> Result<Moved> {
        let (service, ready_before) = (self.service, self.count_ready(client).await?);
        let start = MoveStep::Start {
            instance: self.instance.to_owned(),
            agent: self.agent.map(str::to_owned),
        };
        let mut running = RunningMove {
            status: self.send(client, &start).await?,
            client,
            plan: self,
            copied_bytes: 0,
        };
        let host = match running.lead().await {
            Ok(host) => host,
            Err(error) => running.cancel(error).await?,
        };
        let started = Instant::now();
        while self.count_ready(client).await? < ready_before {
            if started.elapsed() > PROGRESS_TIMEOUT {
                return Err(FailureKind::TimedOut.error(format!(
                    "{service} has moved to {host}, but is not up; see `tepui explain {service}`"
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(Moved {
            service: service.to_owned(),
            instance: self.instance.to_owned(),
            host,
            copied_bytes: running.copied_bytes,
        })
    }

    async fn count_ready(&self, client: &MarathonClient) -> Result<usize> {
        let app = client.fetch_app_by_id(self.service).await?;
        let tasks = app.tasks().iter();
        let ready = tasks.filter(|task| instance::is_ready(&app, task)).count();
        Ok(ready.min(app.definition.instances as usize))
    }

    async fn send(&self, client: &MarathonClient, step: &MoveStep) -> Result<MoveStatus> {
        let path = format!("/tepui/v1/moves{}", self.service);
        let query = Vec::from_iter(self.force.then_some(("force", "true")));
        let status = client.request("POST", &path, &query, &json!(step)).await?;
        serde_json::from_value(status).context("cannot parse the scheduler's response")
    }
}

impl RunningMove<'_> {
    fn report(&self, text: &str) {
        eprintln!("{}: {}", self.plan.service, output::sanitize(text));
    }

    async fn step(&mut self, step: impl FnOnce(String) -> MoveStep) -> Result<()> {
        let step = step(self.status.id.clone());
        let status = self.plan.send(self.client, &step).await?;
        if status.obstacle != self.status.obstacle
            && let Some(obstacle) = &status.obstacle
        {
            self.report(&format!("waiting: {obstacle}"));
        }
        self.status = status;
        Ok(())
    }

    /// Repeats a step while the move is in one of `phases`. Returns false after `timeout`.
    async fn repeat(
        &mut self,
        step: fn(String) -> MoveStep,
        phases: &[MovePhase],
        timeout: Duration,
    ) -> Result<bool> {
        let started = Instant::now();
        while started.elapsed() < timeout {
            self.step(step).await?;
            if !phases.contains(&self.status.phase) {
                return Ok(true);
            }
            tokio::time::sleep(STEP_INTERVAL).await;
        }
        Ok(false)
    }

    /// Returns the new host.
    async fn lead(&mut self) -> Result<String> {
        use MovePhase::{Preparing, Replacing, Reserved, Stopping};
        let renew = MoveStep::renew;
        let has_room = self.repeat(renew, &[Preparing], ROOM_TIMEOUT).await?;
        let Some(target) = self.status.target.clone().filter(|_| has_room) else {
            let unknown = "no offer came: the host is full or inactive, or the quota is used up";
            bail!("{}", self.status.obstacle.as_deref().unwrap_or(unknown));
        };
        if self.status.phase == Reserved {
            let passes = self.copy_while_running(&target).await?;
            self.report("stopping the instance");
            let stop = |id| MoveStep::Stop { id };
            if !(self.repeat(stop, &[Reserved, Stopping], PROGRESS_TIMEOUT)).await? {
                return Err(FailureKind::TimedOut.error("the instance has not stopped"));
            }
            self.copy(&target, passes + 1, true).await?;
            self.step(|id| MoveStep::Finish { id }).await?;
            self.report(&format!(
                "the copy is verified; starting on {}",
                target.host
            ));
        } else if self.status.phase == Replacing {
            self.report(&format!("replacing an instance on {}", target.host));
            if !self.repeat(renew, &[Replacing], PROGRESS_TIMEOUT).await? {
                return Err(FailureKind::TimedOut.error("the replacement has not come up"));
            }
        }
        Ok(target.host)
    }

    /// Returns the number of passes.
    async fn copy_while_running(&mut self, target: &MoveTarget) -> Result<u32> {
        self.report(&format!("copying to {}", target.host));
        for pass in 1..=MAX_LIVE_PASSES {
            let started = Instant::now();
            self.copy(target, pass, false).await?;
            if started.elapsed() < SHORT_PASS {
                return Ok(pass);
            }
        }
        Ok(MAX_LIVE_PASSES)
    }

    async fn copy(&mut self, target: &MoveTarget, pass: u32, is_last: bool) -> Result<()> {
        let (api, mut renewed_at) = (self.client.context().api()?, Instant::now());
        for volume in &target.volumes {
            let query = [
                ("from_agent", volume.from_agent.as_str()),
                ("from", &volume.from),
                ("to_agent", &target.agent),
                ("to", &volume.to),
                ("pass", &pass.to_string()),
                ("last", &is_last.to_string()),
            ];
            let before = self.copied_bytes;
            loop {
                let response = api.request("POST", "/tepui/v1/volumes/copy", &query, &Value::Null);
                let progress = PassProgress::deserialize(response.await?)?;
                if let Some(error) = progress.error {
                    bail!("{}", output::sanitize(&error));
                }
                self.copied_bytes = before + progress.bytes;
                if renewed_at.elapsed() >= RENEWAL_INTERVAL {
                    renewed_at = Instant::now();
                    let copied_bytes = Some(self.copied_bytes);
                    self.step(|id| MoveStep::Renew { id, copied_bytes }).await?;
                    self.report(&format!(
                        "pass {pass}, {} MB so far",
                        self.copied_bytes >> 20
                    ));
                }
                if progress.ended {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Ends the move after an `error`. Returns the new host if only the reply to the finish was lost.
    async fn cancel(&mut self, error: anyhow::Error) -> Result<String> {
        let (service, last) = (self.plan.service, self.status.clone());
        let outcome = match self.step(|id| MoveStep::Cancel { id }).await {
            Ok(()) if self.status.phase == MovePhase::Done => {
                return Ok(last.target.ok_or(error)?.host);
            }
            Err(unanswered)
                if last.phase == MovePhase::Stopped
                    && FailureKind::from_error(&unanswered) != Some(FailureKind::NotFound) =>
            {
                format!(
                    "cannot tell whether {service} has moved; see `tepui volume list {service}`"
                )
            }
            _ => format!("{service} stays where it was"),
        };
        Err(error.context(outcome))
    }
}
