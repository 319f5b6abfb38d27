//! Measures the conditions of the host that keep it from running new tasks, and publishes them.

use crate::resources::disk_space;
use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tepui_containerizer::{AgentRuntimes, Containerizer};
use tokio::{sync::watch, time::sleep};

/// Interval between measurements of free space. Each is one system call for each file system.
pub(crate) const DISK_INTERVAL: Duration = Duration::from_millis(500);
/// Interval between pings of the Docker engine.
const ENGINE_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between looks at the latest samples of the GPUs.
const GPU_INTERVAL: Duration = Duration::from_millis(500);
/// Consecutive failed pings after which the engine is down. A busy one can miss a single ping.
const ENGINE_FAILURES: u32 = 2;

/// What is wrong with the host, and what it can run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct HostConditions {
    /// The file system of the work directory or of Docker's data root is nearly full, or
    /// checkpoints cannot be written.
    pub(crate) disk_pressure: bool,
    /// The agent uses a Docker engine, which does not answer.
    pub(crate) engine_down: bool,
    /// The number of GPUs that have disappeared or report a fault.
    pub(crate) faulty_gpus: u32,
    /// What runs images. It does not change while the agent runs.
    pub(crate) runtimes: AgentRuntimes,
}

/// Keeps [`HostConditions`] up to date.
pub(crate) struct ConditionMonitor {
    pub(crate) conditions: watch::Sender<HostConditions>,
    pub(crate) containerizer: Containerizer,
    pub(crate) work_dir: PathBuf,
    /// Set by the state machine thread while it rejects tasks for lack of disk space.
    pub(crate) checkpoints_failing: Arc<AtomicBool>,
}

impl ConditionMonitor {
    /// Measures until aborted. A hung disk and a hung engine do not delay each other.
    pub(crate) async fn run(self) {
        tokio::join!(self.watch_disks(), self.watch_engine(), self.watch_gpus());
    }

    async fn watch_gpus(&self) {
        while let Some(faulty) = self.containerizer.faulty_gpus() {
            self.conditions.send_if_modified(|conditions| {
                std::mem::replace(&mut conditions.faulty_gpus, faulty) != faulty
            });
            sleep(GPU_INTERVAL).await;
        }
    }

    async fn watch_disks(&self) {
        let mut pressure = [false; 3];
        loop {
            let dirs = [
                Some(self.work_dir.clone()),
                self.containerizer.engine_data_root(),
                self.containerizer.image_store_dir(),
            ];
            let measure = move || dirs.map(|it| disk_space(&it?));
            let spaces = tokio::task::spawn_blocking(measure).await;
            for (pressure, space) in pressure.iter_mut().zip(spaces.unwrap_or_default()) {
                *pressure = space.is_some_and(|it| it.is_under_pressure(*pressure));
            }
            let [work_dir, docker_root, image_store] = pressure;
            let checkpoints = self.checkpoints_failing.load(Ordering::Relaxed);
            let is_set = work_dir || docker_root || image_store || checkpoints;
            match (self.set(|it| &mut it.disk_pressure, is_set), is_set) {
                (true, true) => tracing::warn!(
                    work_dir,
                    docker_root,
                    image_store,
                    checkpoints,
                    "disk pressure: a file system is nearly full; free space on it"
                ),
                (true, false) => tracing::info!("disk pressure has ended"),
                (false, _) => {}
            }
            sleep(DISK_INTERVAL).await;
        }
    }

    async fn watch_engine(&self) {
        let mut is_used = self.containerizer.expects_engine();
        let mut failures = 0_u32;
        while let Some(answers) = self.containerizer.ping_engine().await {
            is_used |= answers;
            failures = if answers {
                0
            } else {
                failures.saturating_add(1)
            };
            let is_down = is_used && failures >= ENGINE_FAILURES;
            match (self.set(|it| &mut it.engine_down, is_down), is_down) {
                (true, true) => tracing::warn!("the Docker engine does not answer"),
                (true, false) => tracing::info!("the Docker engine answers again"),
                (false, _) => {}
            }
            sleep(ENGINE_INTERVAL).await;
        }
    }

    /// Publishes a condition, and returns whether it has changed.
    fn set(&self, field: fn(&mut HostConditions) -> &mut bool, value: bool) -> bool {
        self.conditions
            .send_if_modified(|it| std::mem::replace(field(it), value) != value)
    }
}
