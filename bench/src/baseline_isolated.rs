//! Baseline for isolated task launches: runs `true` with minimal isolation and no master, agent,
//! framework, cgroup, checkpoint or pipe. This is an upper bound on the task throughput of any
//! agent that provides a sandbox and namespaces.
//!
//! Each task gets a Mesos-style sandbox (three directories, a symlink, two files), an init process
//! in a new PID namespace, and a mount namespace with its own `/proc`. Both processes start in the
//! caller's address space (`CLONE_VM`), so no memory is copied.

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

/// Stack size of the task until it executes `true`, in 16-byte units (the stack alignment).
const TASK_STACK: usize = 1 << 10;
/// Stack size of the init process, whose stack contains the task's.
const INIT_STACK: usize = 4 * TASK_STACK;
/// Exit status of a child process whose setup failed.
const EXIT_SETUP_FAILED: c_int = 127;

/// Entry point of a child process. Returns the exit status.
type ChildEntryPoint = extern "C" fn(*mut c_void) -> c_int;

/// Temporary directory that holds the sandboxes. They are deleted only on drop, because deleting
/// files slows down concurrent file creation.
#[derive(Debug)]
pub(crate) struct SandboxRoot(TempDir);

impl SandboxRoot {
    /// Creates an empty sandbox root.
    pub(crate) fn new() -> Result<SandboxRoot> {
        let root = tempfile::Builder::new().prefix("tepui-bench-").tempdir()?;
        fs::create_dir(root.path().join("executors"))?;
        Ok(SandboxRoot(root))
    }

    /// Runs `true` once in a new sandbox and waits for it to exit.
    ///
    /// # Errors
    /// Fails if the disk is full or the user may not create namespaces.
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

/// Starts a process that shares the caller's memory and returns its wait status. Must not allocate,
/// because such a process also calls this function.
fn clone_and_wait<const STACK: usize>(
    child: ChildEntryPoint,
    namespaces: c_int,
) -> io::Result<c_int> {
    let mut stack = [MaybeUninit::<u128>::uninit(); STACK];
    let flags = libc::CLONE_VM | libc::CLONE_VFORK | libc::SIGCHLD | namespaces;
    let mut status = 0;
    // SAFETY: `CLONE_VFORK` suspends this thread until the child no longer uses the stack, and the
    // child only makes system calls.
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
    // SAFETY: paths are NUL-terminated and unused arguments are NULL. The first mount keeps the
    // second from propagating to the host's `/proc`.
    let is_mounted = unsafe {
        libc::mount(null, c"/".as_ptr(), null, propagation, ptr::null()) == 0
            && libc::mount(proc, c"/proc".as_ptr(), proc, 0, ptr::null()) == 0
    };
    if is_mounted && clone_and_wait::<TASK_STACK>(task_main, 0).is_ok_and(|it| it == 0) {
        0
    } else {
        EXIT_SETUP_FAILED
    }
}

extern "C" fn task_main(_: *mut c_void) -> c_int {
    let (arguments, environment) = ([c"true".as_ptr(), ptr::null()], [ptr::null()]);
    // SAFETY: the strings are NUL-terminated and the arrays are NULL-terminated.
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
