//! Runs the CNI plugins of an attachment.
//!
//! A plugin's standard streams are files in the network's directory, so it finishes undisturbed if
//! the agent dies. Its standard input carries a file lock, by which the next agent waits for it:
//! a DEL that overtakes an ADD would leak the address.

use super::{
    NetworkConfig,
    cni_config::{Attachment, version},
    cni_result, namespace,
};
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::{Map, Value};
use std::{
    fs::{self, File, TryLockError},
    io::{self, Read},
    os::unix::fs::{FileExt, MetadataExt},
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};

/// Maximum number of bytes read from a plugin's output.
const MAX_OUTPUT_BYTES: u64 = 1 << 20;
/// Maximum number of characters of a plugin's error in a status message.
const MAX_MESSAGE_CHARS: usize = 1000;
/// Maximum number of attempts to add an interface. `portmap` can lose the race for each of its
/// three shared chains.
const ADD_ATTEMPTS: u32 = 4;
/// Interval between attempts to lock a plugin's input. A waiting thread could not be canceled.
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// Runs plugins for one container.
pub(super) struct PluginRunner<'a> {
    pub config: &'a NetworkConfig,
    pub container_id: &'a str,
    /// The directory of the container's network.
    pub dir: &'a Path,
}

impl PluginRunner<'_> {
    /// Checks that all programs of the attachment are installed.
    pub fn check_installed(&self, attachment: &Attachment) -> Result<(), String> {
        for plugin in &attachment.plugins {
            let ipam = plugin.get("ipam").and_then(|it| it["type"].as_str());
            let names = [plugin_type(plugin), ipam.unwrap_or_default()];
            for name in names.into_iter().filter(|it| !it.is_empty()) {
                find(self.config, name)?;
            }
        }
        Ok(())
    }

    /// Adds the interface, and returns the last plugin's result. A failed attempt is undone and
    /// repeated: the plugins of containers that start together race to create shared firewall
    /// chains, and the losers fail.
    pub async fn add(&self, attachment: &Attachment) -> Result<Value, String> {
        let deadline = Instant::now() + self.config.plugin_timeout;
        for _ in 1..ADD_ATTEMPTS {
            let error = match self.add_once(attachment).await {
                Ok(result) => return Ok(result),
                Err(error) => error,
            };
            if Instant::now() >= deadline || self.delete(attachment).await.is_err() {
                return Err(error);
            }
            tracing::warn!(
                container = self.container_id,
                error,
                "failed to join a network; retrying"
            );
        }
        self.add_once(attachment).await
    }

    async fn add_once(&self, attachment: &Attachment) -> Result<Value, String> {
        let mut result = None;
        for plugin in &attachment.plugins {
            let output = self.run("ADD", attachment, plugin, result.as_ref()).await?;
            let parsed = serde_json::from_str(&output).ok().filter(Value::is_object);
            result = Some(parsed.ok_or_else(|| {
                let (name, output) = (plugin_type(plugin), shorten(&output));
                format!("the CNI plugin '{name}' returned {output:?} instead of a result")
            })?);
        }
        Ok(result.unwrap_or_default())
    }

    /// Runs DEL for each plugin in reverse order, also after one has failed.
    pub async fn delete(&self, attachment: &Attachment) -> Result<(), String> {
        let mut outcome = Ok(());
        for plugin in attachment.plugins.iter().rev() {
            let previous = attachment.result.as_ref();
            let previous = previous.filter(|_| version(plugin) >= "0.4.0");
            let deleted = self.run("DEL", attachment, plugin, previous).await;
            outcome = outcome.and(deleted.map(drop));
        }
        outcome
    }

    /// Runs only the plugin that maps the ports of a complete attachment.
    pub async fn run_port_mapper(&self, verb: &str, attachment: &Attachment) -> Result<(), String> {
        if let Some(plugin) = attachment.port_mapper() {
            self.run(verb, attachment, plugin, attachment.result.as_ref())
                .await?;
        }
        Ok(())
    }

    /// Runs one plugin and returns its output.
    async fn run(
        &self,
        verb: &str,
        attachment: &Attachment,
        plugin: &Map<String, Value>,
        previous: Option<&Value>,
    ) -> Result<String, String> {
        let name = plugin_type(plugin);
        let failed = |problem: String| format!("{verb} of the CNI plugin '{name}' {problem}");
        let io_error = |error: io::Error| failed(format!("could not run: {error}"));
        let mut input = plugin.clone();
        if let Some(previous) = previous {
            let previous = cni_result::as_previous(previous, version(plugin));
            input.insert("prevResult".into(), previous);
        }
        let mut command = self.command(find(self.config, name)?, verb, attachment);
        let stdin = self.lock_input().await.map_err(io_error)?;
        let [stdout, stderr] = ["stdout", "stderr"].map(|it| self.dir.join(it));
        let spawn = || {
            stdin.set_len(0)?;
            stdin.write_all_at(&serde_json::to_vec(&input)?, 0)?;
            command.stdin(stdin.try_clone()?);
            command.stdout(File::create(&stdout)?);
            command.stderr(File::create(&stderr)?).spawn()
        };
        let mut child = { spawn }().map_err(io_error)?;
        let limit = self.config.plugin_timeout;
        let status = timeout(limit, child.wait()).await;
        if status.is_err() {
            kill_group(child.id());
            let _ = timeout(limit, child.wait()).await;
        }
        // A daemon that the plugin has started may keep the file open.
        let _ = stdin.unlock();
        let status = status.map_err(|_| failed(format!("timed out after {limit:?}")))?;
        let (status, output) = (status.map_err(io_error)?, read_output(&stdout));
        if status.success() {
            return Ok(output);
        }
        let error: Value = serde_json::from_str(&output).unwrap_or_default();
        let message = match (error["msg"].as_str(), error["details"].as_str()) {
            (Some(message), Some(details)) => format!("{message}; {details}"),
            (Some(message), None) => message.to_owned(),
            (None, _) => format!("{status}; {}{}", output, read_output(&stderr)),
        };
        Err(failed(format!("failed: {}", shorten(&message))))
    }

    fn command(&self, program: PathBuf, verb: &str, to: &Attachment) -> tokio::process::Command {
        // After a reboot there is no namespace, but the address must still be released.
        let pin = Some(self.dir.join(namespace::PIN)).filter(|it| namespace::is_pinned(it));
        let mut command = tokio::process::Command::new(program);
        command
            .env_clear()
            .env("PATH", search_path())
            .env("CNI_COMMAND", verb)
            .env("CNI_CONTAINERID", self.container_id)
            .env("CNI_NETNS", pin.unwrap_or_default())
            .env("CNI_IFNAME", &to.interface)
            .env("CNI_PATH", &self.config.plugins_path)
            .process_group(0);
        // Calico reads a requested address here. The variable has no escaping, so it never holds
        // names or labels.
        if let Some(address) = to.requested_addresses.first() {
            command.env("CNI_ARGS", format!("IgnoreUnknown=1;IP={address}"));
        }
        command
    }

    /// Opens and locks the input file. Waits for a plugin of an earlier agent, and kills it after
    /// the plugin timeout.
    async fn lock_input(&self) -> io::Result<File> {
        let mut options = File::options();
        let options = options.read(true).write(true).create(true).truncate(false);
        let file = options.open(self.dir.join("stdin"))?;
        let deadline = Instant::now() + self.config.plugin_timeout;
        loop {
            match file.try_lock() {
                Ok(()) => return Ok(file),
                Err(TryLockError::Error(error)) => return Err(error),
                Err(TryLockError::WouldBlock) if Instant::now() < deadline => {}
                Err(TryLockError::WouldBlock) => {
                    kill_readers(&file)?;
                    return Err(io::Error::other("the previous plugin did not exit"));
                }
            }
            sleep(LOCK_RETRY_INTERVAL).await;
        }
    }
}

/// Returns the program of a plugin.
pub(super) fn find(config: &NetworkConfig, name: &str) -> Result<PathBuf, String> {
    let dirs = &config.plugins_path;
    let mut paths = std::env::split_paths(dirs).map(|it| it.join(name));
    paths.find(|it| it.is_file()).ok_or_else(|| {
        format!("the CNI plugin '{name}' is not installed in --network_cni_plugins_dir ({dirs})")
    })
}

/// Returns the agent's `PATH`, followed by the system's directories.
pub(super) fn search_path() -> String {
    let (_, default_path) = crate::process::default_path();
    let path = std::env::var("PATH").map(|it| format!("{it}:{default_path}"));
    path.unwrap_or(default_path)
}

fn plugin_type(plugin: &Map<String, Value>) -> &str {
    let name = plugin.get("type").and_then(Value::as_str);
    name.unwrap_or_default()
}

fn kill_group(leader: Option<u32>) {
    if let Some(leader) = leader.and_then(|it| Pid::from_raw(it as i32)) {
        let _ = kill_process_group(leader, Signal::KILL);
    }
}

/// Kills the plugins whose standard input is `file`.
fn kill_readers(file: &File) -> io::Result<()> {
    let id = |it: fs::Metadata| (it.dev(), it.ino());
    let file = id(file.metadata()?);
    for process in fs::read_dir("/proc")?.flatten() {
        if fs::metadata(process.path().join("fd/0")).is_ok_and(|it| id(it) == file) {
            kill_group(process.file_name().to_string_lossy().parse().ok());
        }
    }
    Ok(())
}

fn read_output(path: &Path) -> String {
    let mut content = Vec::new();
    let _ = File::open(path).and_then(|it| it.take(MAX_OUTPUT_BYTES).read_to_end(&mut content));
    String::from_utf8_lossy(&content).into_owned()
}

fn shorten(text: &str) -> String {
    text.trim().chars().take(MAX_MESSAGE_CHARS).collect()
}
