//! Builds the container images from the local binaries and checks that the Docker Compose cluster
//! survives the loss of a master. `tests/deploy/images` has the slower tests of the images.

use anyhow::{Context, Result, ensure};
use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Command, Output},
};
use tepui_scheduler_api::{Event, Options, Session, task, v1};
use tepui_tests::{cluster, http};

#[test]
fn images_build_without_a_registry_and_start() -> Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .context("the workspace root")?;
    let target = cluster::binary_dir()
        .parent()
        .context("the target directory")?
        .to_owned();
    let build_output = Command::new(root.join("scripts/images.sh"))
        .env("PROFILE", "dev")
        .env("SKIP_BUILD", "1")
        .env("CARGO_TARGET_DIR", &target)
        .output()?;
    ensure!(
        build_output.status.success(),
        "{}{}",
        String::from_utf8_lossy(&build_output.stdout),
        String::from_utf8_lossy(&build_output.stderr)
    );

    check_compose_survives_master_failure(root)
}

/// Starts the Compose cluster and kills its leading master while a task runs.
fn check_compose_survives_master_failure(root: &Path) -> Result<()> {
    let install = root.join("scripts/compose.sh");
    let installed = Command::new(install).status()?;
    ensure!(installed.success(), "cannot install docker-compose");
    let mut compose = Compose::new(root)?;
    compose.run(&["up", "-d"])?;
    let masters = compose.masters.clone();
    let leader = |masters: &[SocketAddr]| -> Result<Option<usize>> {
        for (index, master) in masters.iter().enumerate() {
            let metrics = http::get(*master, "/metrics/snapshot")?;
            if metrics["master/elected"] == 1.0 && metrics["master/slaves_active"] == 3.0 {
                return Ok(Some(index));
            }
        }
        Ok(None)
    };
    cluster::wait_for("three agents in containers", http::DEFAULT_TIMEOUT, || {
        leader(&masters)
    })
    .with_context(|| compose.logs())?;

    let agent_list = compose.run(&["run", "--rm", "-T", "cli"])?;
    ensure!(agent_list.matches("active").count() == 3, "{agent_list}");

    for component in ["master", "agent", "marathon", "chronos", "dns", "lb"] {
        cluster::wait_for(component, http::DEFAULT_TIMEOUT, || {
            compose.check_health(component).map(Some)
        })
        .with_context(|| compose.logs())?;
    }

    // Keep a task running across the failover. Its framework is configured with every master.
    let runtime = tokio::runtime::Runtime::new()?;
    let mut task = runtime.block_on(LongTask::start(&masters))?;
    // On a busy host, the leader can change at any time.
    let first = cluster::wait_for("the leader", http::DEFAULT_TIMEOUT, || leader(&masters))?;
    compose.run(&["kill", &format!("master-{}", first + 1)])?;
    let others: Vec<SocketAddr> = masters
        .iter()
        .enumerate()
        .filter_map(|(index, it)| (index != first).then_some(*it))
        .collect();
    cluster::wait_for("a new leader", http::DEFAULT_TIMEOUT, || leader(&others))?;
    runtime
        .block_on(task.finish())
        .with_context(|| compose.logs())
}

/// A framework with one container task, which runs until a file appears in a mounted directory.
struct LongTask {
    session: Session,
    stop_dir: tempfile::TempDir,
}

impl LongTask {
    async fn start(masters: &[SocketAddr]) -> Result<LongTask> {
        let stop_dir = tempfile::tempdir()?;
        let mut info = task::framework("root", "images");
        info.failover_timeout = Some(600.0);
        let addresses = masters.iter().map(SocketAddr::to_string);
        let mut session = Session::start(Options::new(addresses, info))?;
        let mut launched = false;
        loop {
            let event = tokio::time::timeout(http::DEFAULT_TIMEOUT, session.events.next()).await?;
            match event.context("the session ended")?? {
                Event::Offers(offers) if !launched => {
                    let offer = offers.first().context("an offer")?;
                    let line = "until [ -e /stop/now ]; do sleep 0.1; done";
                    let mut long = task::task("long", offer, 0.1, 32.0, task::shell(line));
                    let mut container = task::docker("tepui/cli:latest");
                    container.volumes.push(v1::Volume {
                        mode: v1::volume::Mode::Rw as i32,
                        container_path: "/stop".into(),
                        host_path: Some(stop_dir.path().display().to_string()),
                        ..Default::default()
                    });
                    long.container = Some(container);
                    session.driver.launch(offer, vec![long], None).await?;
                    launched = true;
                }
                Event::Update(status) => {
                    let state = status.state();
                    ensure!(!task::is_terminal(state), "{status:?}");
                    if state == v1::TaskState::TaskRunning {
                        return Ok(LongTask { session, stop_dir });
                    }
                }
                _ => {}
            }
        }
    }

    /// Tells the task to exit, and waits until the framework hears that it has finished.
    async fn finish(&mut self) -> Result<()> {
        std::fs::write(self.stop_dir.path().join("now"), "")?;
        loop {
            let event =
                tokio::time::timeout(http::DEFAULT_TIMEOUT, self.session.events.next()).await?;
            match event.context("the session ended")?? {
                Event::Update(status) if task::is_terminal(status.state()) => {
                    let finished = status.state() == v1::TaskState::TaskFinished;
                    ensure!(finished, "{status:?}");
                    return Ok(());
                }
                _ => {}
            }
        }
    }
}

/// A Docker Compose project with its own ports and directories.
struct Compose {
    file: PathBuf,
    project: String,
    environment: Vec<(String, String)>,
    masters: Vec<SocketAddr>,
    _directory: tempfile::TempDir,
}

impl Compose {
    fn new(root: &Path) -> Result<Compose> {
        let directory = tempfile::tempdir()?;
        let mut environment = vec![(
            "TEPUI_AGENTS".to_owned(),
            directory.path().display().to_string(),
        )];
        let mut masters = Vec::new();
        for number in 1..=3 {
            let port = cluster::free_port()?;
            masters.push(SocketAddr::from(([127, 0, 0, 1], port)));
            environment.push((format!("TEPUI_MASTER_{number}"), port.to_string()));
            for name in ["RAFT", "AGENT"] {
                let port = cluster::free_port()?;
                environment.push((format!("TEPUI_{name}_{number}"), port.to_string()));
            }
        }
        let servers = ["MARATHON", "CHRONOS", "DNS", "DNS_API"];
        let balancer = ["LB_HTTP", "LB_HTTPS", "LB_STATS", "LB_APPID"];
        for name in servers.into_iter().chain(balancer) {
            let port = cluster::free_port()?;
            environment.push((format!("TEPUI_{name}_PORT"), port.to_string()));
        }
        Ok(Compose {
            file: root.join("docker/compose.yaml"),
            project: format!("tepui-test-{}", std::process::id()),
            environment,
            masters,
            _directory: directory,
        })
    }

    fn run(&mut self, arguments: &[&str]) -> Result<String> {
        let output = self.output(arguments)?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        ensure!(
            output.status.success(),
            "docker-compose {}: {text}{}",
            arguments.join(" "),
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(text)
    }

    fn output(&self, arguments: &[&str]) -> Result<Output> {
        Command::new("docker-compose")
            .arg("-f")
            .arg(&self.file)
            .args(["-p", &self.project])
            .args(arguments)
            .envs(self.environment.iter().cloned())
            .output()
            .context("docker-compose")
    }

    /// Runs the health check in a container of an image, without waiting for Docker's interval.
    fn check_health(&self, component: &str) -> Result<()> {
        let project = format!("--filter=label=com.docker.compose.project={}", self.project);
        let title = format!("--filter=label=org.opencontainers.image.title=tepui-{component}");
        let mut list = Command::new("docker");
        let ids = list.args(["ps", "--quiet", &project, &title]).output()?;
        let ids = String::from_utf8(ids.stdout)?;
        let id = ids.lines().next().context("no container is running")?;
        let check = ["exec", id, "/usr/libexec/tepui/healthcheck", component];
        let output = Command::new("docker").args(check).output()?;
        ensure!(output.stdout.ends_with(b": 200\n"), "{output:?}");
        Ok(())
    }

    fn logs(&self) -> String {
        let output = self.output(&["logs", "--no-color", "--tail=30"]);
        output.map_or_else(
            |error| error.to_string(),
            |it| String::from_utf8_lossy(&it.stdout).into_owned(),
        )
    }
}

impl Drop for Compose {
    fn drop(&mut self) {
        let _ = self.output(&["down", "-v", "-t", "1"]);
    }
}
