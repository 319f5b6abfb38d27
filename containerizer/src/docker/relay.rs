//! The shim that copies a container's output into its sandbox, see its own `relay.rs`.
//!
//! It is started between the container's creation and its start, and lives on when the agent
//! dies.

use super::create_request::Streams;
use crate::{
    config::LogBounds,
    process::{self, SpecWriter},
    runtime::{Folder, write_atomic},
    spec::ContainerSpec,
};
use std::{path::Path, process::Stdio, time::Duration};
use tokio::{
    io::AsyncReadExt,
    process::{Child, Command},
};

/// How long the relay may take to reach the engine.
const START: Duration = Duration::from_secs(20);

/// A relay that was started, by us or by an earlier agent.
pub(super) struct Relay {
    folder: Folder,
    /// Set when it is our own child. Dropped before its end, it is reaped all the same.
    child: Option<Child>,
}

impl Relay {
    /// Attaches to a container that has not been started yet. One that writes to a `terminal` has
    /// one stream.
    pub async fn start(
        shim: &Path,
        socket: &Path,
        spec: &ContainerSpec,
        folder: &Folder,
        logs: LogBounds,
        terminal: bool,
    ) -> Result<Relay, String> {
        let streams = Streams::of(spec.container.as_ref());
        let asked = [("stdout", streams.stdout), ("stderr", streams.stderr)];
        let asked = asked.map(|(name, wanted)| format!("&{name}={}", u8::from(wanted)));
        let mut out = SpecWriter::new();
        out.put("program", socket).put("arg", spec.docker_name());
        out.put("arg", asked.concat());
        if terminal {
            out.put("arg", "tty");
        }
        out.put("log_dir", &spec.sandbox);
        out.put("log_bytes", logs.bytes.to_string());
        out.put("log_rotated", logs.rotated.to_string());
        let content = out.finish()?;
        write_atomic(&folder.file("relay"), &content).map_err(|it| it.to_string())?;
        let mut child = Command::new(shim)
            .arg("relay")
            .arg(folder.path())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .env_clear()
            .current_dir("/")
            .spawn()
            .map_err(|error| format!("start {}: {error}", shim.display()))?;
        let said = async {
            let mut output = child.stdout.take().ok_or(std::io::ErrorKind::BrokenPipe)?;
            let mut line = String::new();
            // The shim closes its output after one line.
            output.read_to_string(&mut line).await?;
            Ok::<_, std::io::Error>(line)
        };
        let said = tokio::time::timeout(START, said).await;
        match said {
            Ok(Ok(line)) if line.starts_with("started") => Ok(Relay {
                folder: folder.clone(),
                child: Some(child),
            }),
            other => {
                let _ = child.kill().await;
                Err(match other {
                    Ok(Ok(line)) => line.trim_end().to_owned(),
                    Ok(Err(error)) => error.to_string(),
                    Err(_) => "it did not start in time".to_owned(),
                })
            }
        }
    }

    /// The relay of an earlier agent, running or not; none when the container never had one.
    pub fn find(folder: &Folder) -> Option<Relay> {
        folder.file("relay.state").exists().then(|| Relay {
            folder: folder.clone(),
            child: None,
        })
    }

    /// Waits for its end. When the engine closed the stream: milliseconds since the epoch.
    pub async fn ended(&mut self) -> Option<u64> {
        let read = |name| std::fs::read_to_string(self.folder.file(name)).ok();
        process::gone(read("relay.state").as_deref().unwrap_or_default()).await;
        if let Some(child) = &mut self.child {
            let _ = child.wait().await;
        }
        read("relay.end")?.trim_end().parse().ok()
    }
}

/// Tells the relay that the container has ended, if there is a relay: readers that are behind
/// must not hold up the news.
pub(super) fn drain(folder: &Folder) {
    let _ = std::fs::write(folder.file("drain"), "");
}
