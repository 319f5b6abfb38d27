//! Test fixture: a containerizer with real processes and the real Docker engine, in a temporary
//! work directory.
//!
//! Dropping a [`TestEnv`] removes the processes, cgroups and containers that the test created.

#![allow(dead_code, unsafe_code)]

use std::{
    path::{Path, PathBuf},
    process::Command,
    sync::OnceLock,
    time::Duration,
};
use tepui_containerizer::{
    ContainerEvent, ContainerSpec, Containerizer, ContainerizerConfig, ContainerizerKind,
    DockerConfig, LogLimits, ProcessConfig, ResourceAmounts, StartedContainer, Termination,
    ownership_label, sandbox,
};
use tepui_model::wire;
use tokio::sync::mpsc;

/// Timeout for every wait in these tests.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the path of the shim.
pub fn shim_path() -> PathBuf {
    tepui_test_support::binaries::binary("tepui-shim")
}

/// Returns the cgroup v2 mount point, on both unified and hybrid hosts.
pub fn cgroup2_mount() -> PathBuf {
    let mounts = ["/sys/fs/cgroup/unified", "/sys/fs/cgroup"].map(PathBuf::from);
    let mut unified = mounts.into_iter();
    unified
        .find(|it| it.join("cgroup.controllers").exists())
        .expect("cgroup v2 is not mounted")
}

/// Returns the name of the test image, building it on first use. Panics without a Docker engine.
pub fn test_image() -> &'static str {
    static IMAGE: OnceLock<()> = OnceLock::new();
    IMAGE.get_or_init(|| {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../scripts/test-image.sh");
        let status = Command::new(script).arg("tepui-test:1").status();
        assert!(
            status.is_ok_and(|it| it.success()),
            "these tests need a Docker engine and busybox-static"
        );
    });
    "tepui-test:1"
}

pub struct TestEnv {
    pub work_dir: tempfile::TempDir,
    pub config: ContainerizerConfig,
    pub containerizer: Containerizer,
    pub events: mpsc::Receiver<ContainerEvent>,
}

impl TestEnv {
    pub async fn new() -> TestEnv {
        TestEnv::with_config(|_| {}).await
    }

    pub async fn with_config(configure: impl FnOnce(&mut ContainerizerConfig)) -> TestEnv {
        let work_dir = tempfile::tempdir().expect("create temp dir");
        // Task users must be able to traverse it to reach their sandboxes.
        let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
        std::fs::set_permissions(work_dir.path(), mode).expect("chmod");
        let runtime = work_dir.path().join("containers");
        let owner = ownership_label::for_work_dir(work_dir.path()).expect("owner");
        let mut config = ContainerizerConfig::new(runtime, owner);
        config.process = Some(ProcessConfig {
            shim: shim_path(),
            cgroups_root: "tepui-test".into(),
            ..ProcessConfig::default()
        });
        config.docker = Some(DockerConfig::default());
        config.logs = LogLimits::default();
        configure(&mut config);
        let (containerizer, events) = TestEnv::start(&config).await;
        TestEnv {
            work_dir,
            config,
            containerizer,
            events,
        }
    }

    async fn start(
        config: &ContainerizerConfig,
    ) -> (Containerizer, mpsc::Receiver<ContainerEvent>) {
        let (sender, events) = mpsc::channel(64);
        let containerizer = Containerizer::new(config.clone(), sender)
            .await
            .expect("create containerizer");
        (containerizer, events)
    }

    /// Simulates `kill -9` of the agent, followed by a restart.
    pub async fn restart(&mut self) {
        self.containerizer.detach();
        let (containerizer, events) = TestEnv::start(&self.config).await;
        self.containerizer = containerizer;
        self.events = events;
    }

    pub fn spec(&self, kind: ContainerizerKind, id: &str, command: &str) -> ContainerSpec {
        let container = (kind == ContainerizerKind::Docker).then(|| wire::ContainerInfo {
            r#type: wire::container_info::Type::Docker as i32,
            docker: Some(wire::container_info::DockerInfo {
                image: test_image().into(),
                network: Some(wire::container_info::docker_info::Network::Host as i32),
                ..Default::default()
            }),
            ..Default::default()
        });
        // Docker container names are shared by all tests on this host.
        let id = format!("{id}-{}", &self.config.owner[..8]);
        ContainerSpec {
            sandbox: sandbox::path(self.work_dir.path(), "S0", "F0", &id, &id),
            container_id: id,
            framework_id: "F0".into(),
            executor_id: "t".into(),
            task_id: "t".into(),
            kind,
            command: wire::CommandInfo {
                value: Some(command.into()),
                ..Default::default()
            },
            container,
            amounts: ResourceAmounts {
                cpus: 1.0,
                mem: 64.0,
                ..ResourceAmounts::default()
            },
            user: None,
            environment: vec![("FROM_AGENT".into(), "yes".into())],
            volumes: Vec::new(),
            kill_grace: Duration::from_secs(5),
            max_completion_time: None,
            health_check: None,
            probes: Vec::new(),
            check: None,
            labels: Vec::new(),
            last_output: 0,
            parent: None,
            has_image_members: false,
            open_stdin: false,
            volume_gids: Vec::new(),
            docker_options: None,
            first_id: None,
            host_dirs: Vec::new(),
            result: None,
        }
    }

    pub async fn next_event(&mut self) -> ContainerEvent {
        tokio::time::timeout(WAIT_TIMEOUT, self.events.recv())
            .await
            .expect("timed out waiting for an event")
            .expect("event channel closed")
    }

    pub async fn wait_started(&mut self) -> StartedContainer {
        match self.next_event().await {
            ContainerEvent::StartedContainer { started, .. } => started,
            other => panic!("expected Started, got {other:?}"),
        }
    }

    pub async fn wait_exited(&mut self) -> Termination {
        match self.next_event().await {
            ContainerEvent::Exited { termination, .. } => termination,
            other => panic!("expected Exited, got {other:?}"),
        }
    }

    /// Launches a container and waits for it to start and exit.
    pub async fn run(&mut self, spec: &ContainerSpec) -> Termination {
        self.launch(spec).await;
        self.wait_exited().await
    }

    pub async fn launch(&mut self, spec: &ContainerSpec) -> StartedContainer {
        self.containerizer
            .launch(spec.clone())
            .await
            .expect("launch");
        self.wait_started().await
    }
}

impl Drop for TestEnv {
    fn drop(&mut self) {
        self.containerizer.detach();
        let owner = self.config.owner.clone();
        let label = format!("label=tepui.owner={owner}");
        let list = Command::new("docker")
            .args(["ps", "-aq", "-f", &label])
            .output();
        if let Ok(list) = list {
            for id in String::from_utf8_lossy(&list.stdout).lines() {
                let _ = Command::new("docker").args(["rm", "-fv", id]).output();
            }
        }
        // Killing a shim also kills its task.
        for entry in std::fs::read_dir(&self.config.runtime_dir)
            .into_iter()
            .flatten()
            .flatten()
        {
            let state = std::fs::read_to_string(entry.path().join("state")).unwrap_or_default();
            let shim = state.lines().find_map(|it| it.strip_prefix("shim="));
            if let Some(pid) = shim.and_then(|it| it.split(' ').next()?.parse::<i32>().ok())
                && !entry.path().join("exit").exists()
            {
                // SAFETY: a plain system call. The shim belongs to this test and has not exited.
                unsafe { libc::kill(pid, libc::SIGKILL) };
            }
        }
        let root = Path::new("/sys/fs/cgroup");
        for controller in [
            "cpu", "cpuacct", "memory", "pids", "devices", "unified", ".",
        ] {
            let owner_dir = root.join(controller).join("tepui-test").join(&owner);
            for group in std::fs::read_dir(&owner_dir)
                .into_iter()
                .flatten()
                .flatten()
            {
                let deadline = std::time::Instant::now() + Duration::from_secs(5);
                while group.path().is_dir()
                    && std::fs::remove_dir(group.path()).is_err()
                    && std::time::Instant::now() < deadline
                {
                    std::thread::yield_now();
                }
            }
            let _ = std::fs::remove_dir(owner_dir);
        }
    }
}

/// Returns a container's total CPU time in seconds.
pub fn cpu_seconds(usage: &wire::ResourceStatistics) -> f64 {
    usage.cpus_user_time_secs.unwrap_or(0.0) + usage.cpus_system_time_secs.unwrap_or(0.0)
}

/// Waits until a condition holds.
pub async fn eventually(description: &str, condition: impl Fn() -> bool) {
    let wait = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    if tokio::time::timeout(WAIT_TIMEOUT, wait).await.is_err() {
        panic!("timed out waiting until {description}");
    }
}

pub fn read(path: impl AsRef<Path>) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

/// Returns whether a process that is not a zombie has `marker` as one of its arguments.
///
/// This searches all processes of the host, so each test needs a marker that no other test binary
/// uses.
pub fn is_running(marker: &str) -> bool {
    std::fs::read_dir("/proc")
        .into_iter()
        .flatten()
        .flatten()
        .filter(|it| it.file_name().to_string_lossy().parse::<u32>().is_ok())
        .any(|it| {
            let cmdline = std::fs::read(it.path().join("cmdline")).unwrap_or_default();
            String::from_utf8_lossy(&cmdline)
                .split('\0')
                .any(|arg| arg == marker)
        })
}
