//! Runs a command, such as a check, beside a process task and waits for its exit status.

use super::{ProcessLauncher, SpecWriter, command, protocol, resolve_user, shim};
use crate::{event::Exit, isolation::Restrictions, runtime::ContainerDir, spec::ContainerSpec};
use std::{process::Stdio, time::Duration};
use tepui_model::wire;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

impl ProcessLauncher {
    /// Runs a command in the task's cgroup and namespaces. Fails if the command cannot be run or
    /// times out.
    pub async fn exec(
        &self,
        spec: &ContainerSpec,
        dir: &ContainerDir,
        command: &wire::CommandInfo,
        timeout: Option<Duration>,
    ) -> Result<Exit, String> {
        let user = resolve_user(spec, self.config.switch_user).await;
        let user = user.map_err(|it| it.message)?;
        let restrictions = Restrictions::read(dir)?;
        let image = restrictions.image.as_ref();
        let user = image.map(|it| it.user.clone()).or(user);
        let mut out = SpecWriter::new();
        command::put_command(&mut out, command).map_err(|it| it.message)?;
        command::put_environment(&mut out, spec, image, command).map_err(|it| it.message)?;
        command::put_working_dir(&mut out, spec, image);
        restrictions.put(&mut out, true);
        let group = self.find_cgroup(&spec.container_id);
        self.put_user_and_cgroups(&mut out, &spec.container_id, user.as_ref(), group.as_ref());
        if image.is_some() || self.mount_namespace || self.pid_namespace {
            let state =
                protocol::ShimState::read(&dir.file("state")).map_err(|it| it.to_string())?;
            let task = state.ok_or("the task has not started yet")?.task;
            // Pass the start time too, because the PID may have been reused.
            out.put("started", task.start_time.to_string());
            out.put("join", task.pid.to_string());
        }
        let shim_spec = out.finish()?;
        exec_via_shim(&self.config.shim, shim_spec, timeout).await
    }
}

/// Runs a command with `tepui-shim exec`. Fails if the command cannot be run or times out.
pub(super) async fn exec_via_shim(
    shim: &std::path::Path,
    shim_spec: Vec<u8>,
    timeout: Option<Duration>,
) -> Result<Exit, String> {
    let mut child = tokio::process::Command::new(shim)
        .arg("exec")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .env_clear()
        .current_dir("/")
        // Dropping this future closes the pipe, which makes the helper kill the command. The helper
        // must stay alive to do that.
        .kill_on_drop(false)
        .spawn()
        .map_err(|error| format!("failed to start {}: {error}", shim.display()))?;
    let (mut stdin, mut stdout) = child
        .stdin
        .take()
        .zip(child.stdout.take())
        .ok_or("the shim's stdin and stdout are not piped")?;
    let exchange = async {
        let mut message = format!("{}\n", shim_spec.len()).into_bytes();
        message.extend_from_slice(&shim_spec);
        stdin.write_all(&message).await?;
        let mut reply = String::new();
        stdout.read_to_string(&mut reply).await?;
        Ok::<_, std::io::Error>(reply)
    };
    let reply = match timeout {
        Some(limit) => match tokio::time::timeout(limit, exchange).await {
            Ok(reply) => reply,
            Err(_) => {
                drop(stdin);
                return Err(format!("timed out after {} ms", limit.as_millis()));
            }
        },
        None => exchange.await,
    };
    drop(stdin);
    let _ = child.wait().await;
    let reply = reply.map_err(|error| error.to_string())?;
    match reply.trim_end().split_once(' ') {
        Some(("status", status)) => match status.parse() {
            Ok(status) => Ok(shim::decode_wait_status(status).0),
            Err(_) => Err(format!("unexpected reply from the shim: {reply:?}")),
        },
        Some(("failed", text)) => Err(text.to_owned()),
        _ => Err("the shim exited without replying".into()),
    }
}
