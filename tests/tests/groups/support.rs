//! Builders for task groups, and a real Docker volume plugin.

use anyhow::{Context, Result};
use serde_json::{Value, json};
use std::{
    fs,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};
use tempfile::TempDir;
use tepui_tests::{
    cluster::{require_program, wait_for},
    http::DEFAULT_TIMEOUT,
    scheduler::{self, TestScheduler},
    torture::net::run_command,
};

/// Returns a task that mounts the group's shared directory at `shared`.
pub(crate) fn member(id: &str, offer: &Value, command: &str) -> Value {
    let mut task = scheduler::command_task(id, offer, 0.1, 32.0, command);
    let source = json!({ "type": "SANDBOX_PATH", "sandbox_path": { "type": "PARENT", "path": "volumes/shared" } });
    task["container"] = json!({
        "type": "MESOS",
        "volumes": [{ "container_path": "shared", "mode": "RW", "source": source }],
    });
    task
}

/// Runs a task in the test image.
pub(crate) fn with_image(mut task: Value) -> Value {
    let image = json!({ "type": "DOCKER", "docker": { "name": "tepui-test:1" } });
    task["container"]["mesos"] = json!({ "image": image });
    task
}

/// Launches tasks as a group on a new default executor.
pub(crate) fn launch_group(
    scheduler: &TestScheduler,
    offer: &Value,
    executor_id: &str,
    network: Option<Value>,
    tasks: &[Value],
) -> Result<()> {
    let scalar =
        |name, value: f64| json!({ "name": name, "type": "SCALAR", "scalar": { "value": value } });
    let executor = json!({
        "type": "DEFAULT",
        "executor_id": { "value": executor_id },
        "framework_id": { "value": scheduler.framework_id },
        "resources": [scalar("cpus", 0.1), scalar("mem", 32.0), scalar("disk", 10.0)],
        "container": { "type": "MESOS", "network_infos": Vec::from_iter(network) },
    });
    let launch = json!({ "executor": executor, "task_group": { "tasks": tasks } });
    scheduler.call_expecting_accepted(json!({
        "type": "ACCEPT",
        "accept": {
            "offer_ids": [offer["id"]],
            "operations": [{ "type": "LAUNCH_GROUP", "launch_group": launch }],
            "filters": { "refuse_seconds": 0 },
        },
    }))
}

/// `rclone serve docker` as the driver `rclone`, with volumes that are local directories.
pub(crate) struct RclonePlugin {
    process: Child,
    dir: TempDir,
}

impl RclonePlugin {
    /// Installs the programs. Call this before entering a network namespace.
    pub(crate) fn install() -> Result<()> {
        require_program("rclone", "rclone")?;
        require_program("fusermount3", "fuse3")
    }

    /// Starts the plugin. The calling thread must have a mount namespace of its own.
    pub(crate) fn start() -> Result<RclonePlugin> {
        let sockets = Path::new("/run/docker/plugins");
        fs::create_dir_all(sockets)?;
        run_command("mount -t tmpfs tmpfs /run/docker/plugins")?;
        // As under systemd, an unmount reaches the mount namespaces of all tasks.
        run_command("mount --make-rshared /")?;
        let dir = tempfile::Builder::new().prefix("tepui-rclone-").tempdir()?;
        let path = |name: &str| dir.path().join(name);
        let process = Command::new("rclone")
            .args(["serve", "docker", "--no-spec", "--config", "/dev/null"])
            .args([
                "--socket-addr".as_ref(),
                sockets.join("rclone.sock").as_os_str(),
            ])
            .args(["--base-dir".as_ref(), path("mounts").as_os_str()])
            .args(["--cache-dir".as_ref(), path("cache").as_os_str()])
            // rclone 1.60 deadlocks if an unmount overtakes the monitor that the call before it
            // woke. With one thread, a busy host cannot delay that monitor alone.
            .env("GOMAXPROCS", "1")
            .stdin(Stdio::null())
            .stderr(fs::File::create(path("log"))?)
            .spawn()?;
        let plugin = RclonePlugin { process, dir };
        let is_listening = || Ok(sockets.join("rclone.sock").exists().then_some(()));
        wait_for("rclone", DEFAULT_TIMEOUT, is_listening)
            .with_context(|| format!("{:?}", fs::read_to_string(plugin.dir.path().join("log"))))?;
        Ok(plugin)
    }

    /// Returns the directory that stores a volume's data, to pass as the driver option `remote`.
    pub(crate) fn store(&self, volume: &str) -> Result<PathBuf> {
        let dir = self.dir.path().join("store").join(volume);
        fs::create_dir_all(&dir)?;
        Ok(dir)
    }

    /// Returns the mount table's lines for the plugin's volumes.
    pub(crate) fn mounts(&self) -> Result<Vec<String>> {
        mounts_below(self.dir.path())
    }
}

impl Drop for RclonePlugin {
    fn drop(&mut self) {
        for line in self.mounts().unwrap_or_default() {
            let mount_point = line.split(' ').nth(4).unwrap_or_default();
            let _ = run_command(&format!("umount --lazy {mount_point}"));
        }
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Returns the lines of this thread's mount table that mention a directory.
pub(crate) fn mounts_below(dir: &Path) -> Result<Vec<String>> {
    let table = fs::read_to_string("/proc/thread-self/mountinfo")?;
    let lines = table
        .lines()
        .filter(|it| it.contains(&*dir.to_string_lossy()));
    Ok(lines.map(str::to_owned).collect())
}
