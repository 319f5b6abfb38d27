//! `true` with the least that keeps a task apart, and nothing else: no master, agent or framework, no cgroup, no record
//! and no pipe. No agent that gives its tasks a sandbox and namespaces can end more of them.
//!
//! Each has the sandbox of Mesos (three folders, a link, two files), an init in a new pid namespace, and a mount namespace
//! with its own `/proc`. Both processes begin in our memory, so that none of it is copied.

#![allow(unsafe_code)]

use anyhow::{Result, ensure};
use libc::{c_int, c_void};
use std::{
    fs::{self, File},
    io,
    mem::MaybeUninit,
    os::unix::fs::symlink,
    path::Path,
    ptr,
};
use tempfile::TempDir;

/// Of the task until it executes `true`, in the 16 bytes by which a stack is aligned.
const TASK_STACK: usize = 1 << 10;
/// That of its init has the task's on it.
const INIT_STACK: usize = 4 * TASK_STACK;
/// Exit status of one that could not do its part.
const EXIT_SETUP_FAILED: c_int = 127;

/// What a process does; it returns its exit status.
type ChildEntryPoint = extern "C" fn(*mut c_void) -> c_int;

/// Where the sandboxes are. They go with it, and not before: to delete files slows down who makes others.
#[derive(Debug)]
pub(crate) struct SandboxRoot(TempDir);

impl SandboxRoot {
    /// None yet.
    pub(crate) fn new() -> Result<SandboxRoot> {
        let root = tempfile::Builder::new().prefix("tepui-bench-").tempdir()?;
        fs::create_dir(root.path().join("executors"))?;
        Ok(SandboxRoot(root))
    }

    /// Runs one `true` to its end.
    ///
    /// # Errors
    /// The disk is full, or this user may not make namespaces.
    pub(crate) fn run(&self) -> Result<()> {
        let id = uuid::Uuid::new_v4();
        let executor = self.0.path().join(format!("executors/{id}"));
        create_sandbox(&executor, &id.to_string())?;
        let status =
            clone_and_wait::<INIT_STACK>(init_main, libc::CLONE_NEWPID | libc::CLONE_NEWNS)?;
        ensure!(
            status == 0,
            "`true` in new namespaces exited with wait status {status}"
        );
        Ok(())
    }
}

fn create_sandbox(executor: &Path, container: &str) -> io::Result<()> {
    let runs = executor.join("runs");
    let sandbox = runs.join(container);
    for dir in [executor, &runs, &sandbox] {
        fs::create_dir(dir)?;
    }
    symlink(&sandbox, runs.join("latest"))?;
    for name in ["stdout", "stderr"] {
        File::create(sandbox.join(name))?;
    }
    Ok(())
}

/// Starts a process in our memory, and gives its wait status. Allocates nothing: such a process calls this, too.
fn clone_and_wait<const STACK: usize>(
    child: ChildEntryPoint,
    namespaces: c_int,
) -> io::Result<c_int> {
    let mut stack = [MaybeUninit::<u128>::uninit(); STACK];
    let flags = libc::CLONE_VM | libc::CLONE_VFORK | libc::SIGCHLD | namespaces;
    let mut status = 0;
    // SAFETY: this thread stands still until the child has left the stack, and the child makes system calls alone.
    unsafe {
        let top = stack.as_mut_ptr_range().end.cast();
        let pid = libc::clone(child, top, flags, ptr::null_mut());
        if pid < 0 || libc::waitpid(pid, &mut status, 0) < 0 {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(status)
}

extern "C" fn init_main(_: *mut c_void) -> c_int {
    let (null, proc) = (ptr::null(), c"proc".as_ptr());
    let propagation = libc::MS_REC | libc::MS_SLAVE;
    // SAFETY: paths end in NUL, absent arguments are NULL. The first keeps the second from the machine's `/proc`.
    let is_mounted = unsafe {
        libc::mount(null, c"/".as_ptr(), null, propagation, ptr::null()) == 0
            && libc::mount(proc, c"/proc".as_ptr(), proc, 0, ptr::null()) == 0
    };
    match is_mounted && clone_and_wait::<TASK_STACK>(task_main, 0).is_ok_and(|it| it == 0) {
        true => 0,
        false => EXIT_SETUP_FAILED,
    }
}

extern "C" fn task_main(_: *mut c_void) -> c_int {
    let (arguments, environment) = ([c"true".as_ptr(), ptr::null()], [ptr::null()]);
    // SAFETY: texts end in NUL, and lists in NULL.
    unsafe {
        libc::execve(
            c"/bin/true".as_ptr(),
            arguments.as_ptr(),
            environment.as_ptr(),
        )
    };
    EXIT_SETUP_FAILED
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_creates_sandbox_and_leaks_no_mount() -> Result<()> {
        let count_proc_mounts = || -> Result<usize> {
            let mounts = fs::read_to_string("/proc/self/mounts")?;
            Ok(mounts.lines().filter(|it| it.contains(" /proc ")).count())
        };
        let (sandboxes, before) = (SandboxRoot::new()?, count_proc_mounts()?);
        sandboxes.run()?;
        assert_eq!(count_proc_mounts()?, before);
        let mut executors = fs::read_dir(sandboxes.0.path().join("executors"))?;
        let executor = executors.next().expect("one")?.path();
        assert!(executor.join("runs/latest/stderr").is_file());
        Ok(())
    }
}
