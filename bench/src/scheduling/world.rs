//! The job scheduler on a model of the master, which offers all free resources at once.

use anyhow::{Result, bail, ensure};
use serde_json::Value;
use std::time::Duration;
use tepui_chronos_machine::{
    ChronosScheduler, ChronosSettings,
    api::{self, ChronosApiAction, ChronosSnapshot},
    command::{ChronosCommand, ChronosReply},
};
use tepui_framework_machine::{
    Instant, Now, RequestId, Scheduler as _, SchedulerInput, Timestamp, wire::TaskState,
};
use tepui_framework_testing::cluster::{FakeCluster, framework_id};
use tepui_workload::room::Room;

const START: Timestamp = Timestamp(1_767_225_600_000);

/// A task that the scheduler has launched. Jobs and agents are named by their indices.
pub(super) struct Launch {
    pub job: usize,
    pub agent: usize,
    pub task_id: String,
}

pub(super) struct World {
    scheduler: ChronosScheduler,
    cluster: FakeCluster,
    /// The time since the start.
    pub seconds: u64,
}

fn at(seconds: u64) -> Now {
    let elapsed = Duration::from_secs(seconds);
    Now {
        monotonic: Instant::ZERO + elapsed,
        wall: START.after(elapsed),
    }
}

impl World {
    pub fn new(agents: &[Room]) -> Result<World> {
        let scheduler =
            ChronosScheduler::recover(ChronosSettings::default(), Vec::new(), at(0), 1)?;
        let mut world = World {
            scheduler,
            cluster: FakeCluster::default(),
            seconds: 0,
        };
        for (index, [cpus, mem, _, gpus]) in agents.iter().map(|it| it.amounts()).enumerate() {
            let resources = format!("cpus:{cpus};mem:{mem};gpus:{gpus};disk:100000000");
            world.cluster.add_agent(&index.to_string(), &resources, "");
        }
        world.step(SchedulerInput::Subscribed {
            framework_id: framework_id(),
            region: None,
        });
        Ok(world)
    }

    fn step(&mut self, input: SchedulerInput<ChronosCommand>) -> Option<ChronosReply> {
        let mut output = self.scheduler.step(at(self.seconds), input);
        output
            .calls
            .iter()
            .for_each(|it| self.cluster.handle_call(it));
        output.replies.pop().map(|it| it.1)
    }

    /// Creates a job that runs once, now.
    pub fn submit(&mut self, index: usize, mut job: Value) -> Result<()> {
        job["name"] = index.to_string().into();
        (job["command"], job["schedule"], job["disk"]) =
            ("true".into(), "R1//P1D".into(), 1.into());
        self.request("POST", "iso8601", job.to_string())
    }

    pub fn delete(&mut self, index: usize) -> Result<()> {
        self.request("DELETE", &format!("job/{index}"), String::new())
    }

    fn request(&mut self, method: &str, path: &str, body: String) -> Result<()> {
        let request = axum::http::Request::builder()
            .method(method)
            .uri(format!("/v1/scheduler/{path}"));
        let request = request
            .header("Content-Type", "application/json")
            .body(body.into())?;
        let snapshot = ChronosSnapshot {
            view: self.scheduler.view(),
            settings: ChronosSettings::default(),
            leader: None,
            now: at(self.seconds).wall,
        };
        let response = match api::handle(&snapshot, &request) {
            ChronosApiAction::Respond(response) => response,
            ChronosApiAction::Submit(command, respond) => {
                match self.step(SchedulerInput::Command(RequestId(0), command)) {
                    Some(reply) => respond(reply),
                    None => bail!("the scheduler did not answer"),
                }
            }
        };
        ensure!(
            response.status().is_success(),
            "{}",
            response.body().escape_ascii()
        );
        Ok(())
    }

    pub fn set_state(&mut self, task_id: &str, state: TaskState) {
        self.cluster.set_task_state(task_id, state, "");
        // The others answer the periodic reconciliation, and change nothing.
        if let Some(status) = std::mem::take(&mut self.cluster.pending_updates).pop() {
            self.step(SchedulerInput::StatusUpdate(Box::new(status)));
        }
    }

    /// Makes offers, and starts the tasks that are launched on them.
    pub fn offer(&mut self) -> Result<Vec<Launch>> {
        let offers = self.cluster.make_offers();
        self.step(SchedulerInput::Offers(offers));
        let mut launches = Vec::new();
        for (id, task) in self
            .cluster
            .tasks
            .iter()
            .filter(|it| it.1.state == TaskState::TaskStaging)
        {
            launches.push(Launch {
                job: task.info.name.trim_start_matches("ChronosTask:").parse()?,
                agent: task.info.agent_id.value.parse()?,
                task_id: id.clone(),
            });
        }
        launches
            .iter()
            .for_each(|it| self.set_state(&it.task_id, TaskState::TaskRunning));
        Ok(launches)
    }
}
