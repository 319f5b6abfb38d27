//! Runs the OCI hooks that a GPU's driver needs, such as the one that updates the image's library cache.
//!
//! A hook is a program of the host, and runs as its root. It gets a copy of the host's mounts, with the
//! finished image at `rootfs` in the bundle. So what it writes stays in the image, and what it mounts
//! does not. It has only the variables of its CDI file, never those of the task.

use crate::{
    cgroup_view::{attach, clone_tree, path},
    sys,
};
use std::{
    ffi::{CStr, CString},
    io::{self, Read as _, Seek as _},
    os::{
        fd::{AsRawFd as _, OwnedFd},
        unix::process::CommandExt as _,
    },
    process::{Child, Command, ExitStatus},
    time::{Duration, Instant},
};

const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How much of a failed hook's output is reported.
const MAX_OUTPUT_BYTES: u64 = 1024;

pub struct Hook<'a> {
    pub program: &'a CStr,
    /// Starts with `argv[0]`.
    pub args: Vec<&'a CStr>,
    pub env: Vec<&'a CStr>,
    pub timeout_seconds: u64,
}

/// The mount namespace in which the hooks are found.
pub struct HostView(OwnedFd);

impl HostView {
    /// Must be called before this process leaves that namespace.
    pub fn open() -> io::Result<HostView> {
        sys::openat(libc::AT_FDCWD, c"/proc/self/ns/mnt", libc::O_RDONLY, 0).map(HostView)
    }
}

impl<'a> Hook<'a> {
    pub fn new(program: &'a CStr) -> Hook<'a> {
        Hook {
            program,
            args: Vec::new(),
            env: Vec::new(),
            timeout_seconds: 0,
        }
    }

    /// Runs the hook on the root file system of this process.
    pub fn run(&self, host: &HostView, bundle: &CStr) -> io::Result<()> {
        let mut command = Command::new(path(self.program));
        if let Some((name, arguments)) = self.args.split_first() {
            command.arg0(path(name));
            command.args(arguments.iter().map(|argument| path(argument)));
        }
        let variables = self.env.iter().filter_map(|entry| entry.to_str().ok());
        command.env_clear();
        command.envs(variables.filter_map(|entry| entry.split_once('=')));
        let mut output = sys::memory_file(c"hook")?;
        command.stdout(output.try_clone()?);
        command.stderr(output.try_clone()?);
        let (host, bundle) = (host.0.try_clone()?, bundle.to_owned());
        // SAFETY: this process has one thread, so its child may allocate.
        unsafe { command.pre_exec(move || enter_host(&host, &bundle)) };
        let status = self.wait(command.spawn()?)?;
        if status.success() {
            return Ok(());
        }
        let mut text = Vec::new();
        output.rewind()?;
        output.take(MAX_OUTPUT_BYTES).read_to_end(&mut text)?;
        let text = String::from_utf8_lossy(&text);
        Err(io::Error::other(format!("{status}: {}", text.trim())))
    }

    fn wait(&self, mut child: Child) -> io::Result<ExitStatus> {
        let (started_at, seconds) = (Instant::now(), self.timeout_seconds);
        while started_at.elapsed().as_secs() < seconds {
            if let Some(status) = child.try_wait()? {
                return Ok(status);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        child.kill()?;
        child.wait()?;
        Err(io::Error::other(format!("it took more than {seconds} s")))
    }
}

/// Moves this process from the image to a copy of the host's mounts, and gives it the hook's input.
fn enter_host(host: &OwnedFd, bundle: &CStr) -> io::Result<()> {
    let in_bundle = |name: &str| CString::new([bundle.to_bytes(), name.as_bytes()].concat());
    let image = clone_tree(c"/", true)?;
    sys::setns(host, libc::CLONE_NEWNS)?;
    crate::child::unshare_mount_namespace()?;
    attach(&image, &in_bundle("/rootfs")?)?;
    let state = sys::openat(
        libc::AT_FDCWD,
        &in_bundle("/state.json")?,
        libc::O_RDONLY,
        0,
    )?;
    // SAFETY: the descriptor is open.
    sys::check_errno(unsafe { libc::dup2(state.as_raw_fd(), 0) })?;
    sys::unblock_signals();
    Ok(())
}
