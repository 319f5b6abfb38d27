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
    /// What fills the new volumes in place of the old ones' data.
    pub(crate) backup: Option<FromBackup<'a>>,
}

/// A backup in the archive.
#[derive(Clone, Copy)]
pub(crate) struct FromBackup<'a> {
    pub(crate) id: &'a str,
    /// For each of its volumes, the ID of the instance's volume that it replaces.
    pub(crate) replaced: &'a [String],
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
    renewed_at: Instant,
    copied_bytes: u64,
}

impl<'a> Relocation<'a> {
    /// Moves the instance, shows the progress on standard error, and waits until the service is up.
    pub(crate) async fn run(self, client: &'a MarathonClient) -> Result<Moved> {
        let (service, ready_before) = (self.service, self.count_ready(client).await?);
        let (instance, agent) = (self.instance.to_owned(), self.agent.map(str::to_owned));
        let (start, wanted_ready) = match self.backup {
            None => (MoveStep::Start { instance, agent }, ready_before),
            Some(_) => (
                MoveStep::Restore { instance, agent },
                self.count_ready_with_instance(client).await?,
            ),
        };
        let mut running = RunningMove {
            status: self.send(client, &start).await?,
            client,
            plan: self,
            renewed_at: Instant::now(),
            copied_bytes: 0,
        };
        let host = match running.lead().await {
            Ok(host) => host,
            Err(error) => running.cancel(error).await?,
        };
        let started = Instant::now();
        while self.count_ready(client).await? < wanted_ready {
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

    /// Returns how many instances are up once this one is, if it is to run.
    async fn count_ready_with_instance(&self, client: &MarathonClient) -> Result<usize> {
        let app = client.fetch_app_by_id(self.service).await?;
        let others = app
            .tasks()
            .iter()
            .filter(|task| !task.id.starts_with(self.instance));
        let ready = others.filter(|task| instance::is_ready(&app, task)).count();
        Ok((ready + 1).min(app.definition.instances as usize))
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
        (self.status, self.renewed_at) = (status, Instant::now());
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
            let passes = match self.plan.backup {
                None => Some(self.copy_while_running(&target).await?),
                Some(backup) => self.copy_backup(&target, backup).await.map(|()| None)?,
            };
            self.report("stopping the instance");
            let stop = |id| MoveStep::Stop { id };
            if !(self.repeat(stop, &[Reserved, Stopping], PROGRESS_TIMEOUT)).await? {
                return Err(FailureKind::TimedOut.error("the instance has not stopped"));
            }
            if let Some(passes) = passes {
                self.copy(&target, passes + 1, true).await?;
            }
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

    async fn copy_backup(&mut self, target: &MoveTarget, backup: FromBackup<'_>) -> Result<()> {
        self.report(&format!("copying the backup to {}", target.host));
        let new_ids = backup.replaced.iter().map(|old| {
            let volume = target.volumes.iter().find(|volume| volume.from == *old);
            volume
                .map(|volume| volume.to.as_str())
                .with_context(|| format!("the instance has no volume {old}"))
        });
        let new_ids = new_ids.collect::<Result<Vec<_>>>()?.join("\n");
        let query = [
            ("backup", backup.id),
            ("to_agent", &target.agent),
            ("to", &new_ids),
        ];
        self.await_copy(&query, "backup").await
    }

    async fn copy(&mut self, target: &MoveTarget, pass: u32, is_last: bool) -> Result<()> {
        for volume in &target.volumes {
            let query = [
                ("from_agent", volume.from_agent.as_str()),
                ("from", &volume.from),
                ("to_agent", &target.agent),
                ("to", &volume.to),
                ("pass", &pass.to_string()),
                ("last", &is_last.to_string()),
            ];
            self.await_copy(&query, &format!("pass {pass}")).await?;
        }
        Ok(())
    }

    /// Has the masters copy something, and keeps the move alive meanwhile.
    async fn await_copy(&mut self, query: &[(&str, &str)], name: &str) -> Result<()> {
        let (api, before) = (self.client.context().api()?, self.copied_bytes);
        loop {
            let response = api.request("POST", "/tepui/v1/volumes/copy", query, &Value::Null);
            let progress = PassProgress::deserialize(response.await?)?;
            if let Some(error) = progress.error {
                bail!("{}", output::sanitize(&error));
            }
            self.copied_bytes = before + progress.bytes;
            if self.renewed_at.elapsed() >= RENEWAL_INTERVAL {
                let copied_bytes = Some(self.copied_bytes);
                self.step(|id| MoveStep::Renew { id, copied_bytes }).await?;
                self.report(&format!("{name}, {} MB so far", self.copied_bytes >> 20));
            }
            if progress.ended {
                return Ok(());
            }
        }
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
