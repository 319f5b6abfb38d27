//! Supervises one task, from its launch until its exit status is written to a file.

use crate::{
    child::{self, StdioFds},
    chunk::{self, ChunkFiles},
    interleave_index::TaskOutput,
    logs::RotatingLog,
    pid_range,
    process_tree::ProcessTree,
    protocol::{self, ShimSpec},
    requests::RequestServer,
    stdio::Stdio,
    sys::{self, ReapResult},
};
use libc::{c_int, pid_t};
use std::{
    ffi::{CStr, CString, OsString},
    fmt::Write as _,
    fs::File,
    io::{self, Write as _},
    os::{
        fd::{AsRawFd, OwnedFd, RawFd},
        unix::{ffi::OsStringExt, net::UnixDatagram},
    },
};

/// Bytes read from the task's pipes at a time.
const CHUNK_SIZE: usize = 16 << 10;

/// Maximum number of chunks drained from a pipe after the task exits. Root can enlarge a pipe to
/// many MB.
const MAX_DRAIN_CHUNKS: usize = (64 << 20) / CHUNK_SIZE;

/// Poll interval while the output is blocked by a slow reader.
pub const READER_POLL_INTERVAL_MS: c_int = 5;

/// Maximum length of a launch error message, in bytes.
const MAX_ERROR_LEN: usize = 512;

/// Bytes reserved for `exit` while the task runs; more than its longest content, not counting a
/// launch error.
const EXIT_FILE_SIZE: usize = 256;

/// A container's runtime directory: an open descriptor, and the path at which agents look for it.
pub struct ContainerDir {
    pub path: CString,
    pub fd: OwnedFd,
}

/// Runs a task to completion and returns the shim's exit code. Calls `reply` once the task has
/// started or failed to start. Signals must already be blocked.
pub fn run_task(container_dir: &ContainerDir, spec: &[u8], mut reply: impl FnMut(&str)) -> i32 {
    match launch_and_supervise(container_dir, spec, &mut reply) {
        Ok(()) => 0,
        Err(message) => {
            reply(&format!("failed {message}\n"));
            1
        }
    }
}

/// Sends a reply to the agent on stdout, then redirects stdio to `/dev/null`.
pub fn reply_and_detach(line: &str) {
    // The write fails if the agent has already died, which is harmless.
    let _ = sys::write(1, line.as_bytes());
    if let Ok(null) = sys::openat(libc::AT_FDCWD, c"/dev/null", libc::O_RDWR, 0) {
        for target in 0..3 {
            // SAFETY: the source descriptor is open, and `dup2` opens the target.
            unsafe { libc::dup2(null.as_raw_fd(), target) };
        }
    }
}

fn launch_and_supervise(
    container_dir: &ContainerDir,
    spec: &[u8],
    reply: &mut impl FnMut(&str),
) -> Result<(), String> {
    let spec = protocol::parse(spec)?;
    // An older agent expects the shim to create the pid namespace. Outside its own namespace,
    // `kill(-1)` would kill every process on the host.
    if spec.pid_namespace && sys::getpid() != 1 {
        return Err("the agent is older than its shim; restart the agent".into());
    }
    if !spec.pid_namespace {
        // Adopt the task's orphaned processes, as an init process would. SAFETY: the call takes no
        // pointers.
        sys::check_errno(unsafe { libc::prctl(libc::PR_SET_CHILD_SUBREAPER, 1) })
            .map_err(|error| format!("cannot become a subreaper: {error}"))?;
    }
    let tree = ProcessTree {
        is_init: spec.pid_namespace,
        cgroup_kill: spec.cgroup_kill,
    };
    let task = launch(container_dir, &spec, &tree)?;
    let mut supervisor = TaskSupervisor {
        runtime_dir_fd: container_dir.fd.as_raw_fd(),
        tree,
        task_pid: task.pid,
        signals: task.signals,
        pipes: task.pipes,
        requests: RequestServer {
            socket: task.socket,
            environment: &spec.env,
            stdin: task.stdin,
        },
        output: task.output,
        grace_ms: spec.grace_ms,
        stop_signal: spec.stop_signal,
        sigkill_deadline: None,
        completion_deadline: spec
            .completion_ms
            .map(|it| sys::monotonic_ms().saturating_add(it)),
        kill_requested: false,
        completion_expired: false,
    };
    reply(&format!("started {}\n{}", task.pid, task.state));
    let status = supervisor.supervise();
    supervisor.finish(status, task.chunk_files.as_ref());
    Ok(())
}

struct LaunchedTask {
    pid: pid_t,
    /// Content of the `state` file.
    state: String,
    signals: OwnedFd,
    pipes: [Option<OwnedFd>; 2],
    stdin: Option<OwnedFd>,
    socket: Option<UnixDatagram>,
    output: TaskOutput,
    chunk_files: Option<ChunkFiles>,
}

/// Opens `stdout` and `stderr` in the sandbox.
pub fn open_output(spec: &ShimSpec<'_>) -> Result<TaskOutput, String> {
    let log_dir = spec.log_dir.ok_or("spec: log_dir is missing")?;
    let flags = libc::O_RDONLY | libc::O_DIRECTORY | libc::O_NOFOLLOW;
    let sandbox_fd = sys::openat(libc::AT_FDCWD, log_dir, flags, 0)
        .map_err(|error| format!("cannot open {}: {error}", log_dir.to_string_lossy()))?;
    // Stays open until the shim exits, because the logs are opened relative to it.
    let sandbox_fd = std::os::fd::IntoRawFd::into_raw_fd(sandbox_fd);
    open_logs(spec, sandbox_fd)
}

/// Opens `stdout` and `stderr` in a directory, which must stay open as long as they do.
pub fn open_logs(spec: &ShimSpec<'_>, sandbox_fd: RawFd) -> Result<TaskOutput, String> {
    let open = |name| {
        RotatingLog::open(sandbox_fd, name, spec.log_bytes, spec.log_rotated).map_err(|error| {
            let name: &CStr = name;
            format!(
                "cannot open {} in the sandbox: {error}",
                name.to_string_lossy()
            )
        })
    };
    Ok(TaskOutput::new(
        sandbox_fd,
        [open(c"stdout")?, open(c"stderr")?],
    ))
}

/// Forks the task's main process, which writes the `state` file before it executes the program.
fn launch(
    container_dir: &ContainerDir,
    spec: &ShimSpec<'_>,
    tree: &ProcessTree<'_>,
) -> Result<LaunchedTask, String> {
    let signals = sys::signal_fd().map_err(|error| format!("signalfd: {error}"))?;
    let pipe_error = |error: io::Error| format!("cannot create pipes: {error}");
    let output = open_output(spec)?;
    let streams = Stdio::open(spec)?;
    let stdio = StdioFds::from(&streams.command);
    let (report_reader, report_writer) = sys::pipe().map_err(pipe_error)?;
    let socket = RequestServer::bind(container_dir.fd.as_raw_fd()).ok();
    if child::bypasses_shell(spec) {
        sys::start_session();
    }
    let shim_pid = sys::own_pid_in_proc().ok_or("cannot find the shim process in /proc")?;
    if spec.pid_namespace {
        pid_range::choose_next_pid(shim_pid);
    }
    let chunk_files = (spec.chunk.as_ref())
        .map(|chunk| ChunkFiles::create(spec, container_dir.fd.as_raw_fd(), chunk))
        .transpose()
        .map_err(|error| format!("cannot create the files of the chunk: {error}"))?;
    let parent = sys::getpid();
    // Runs in the child, and reports to `read_launch_report` in the parent.
    let child_main = |in_cgroups: bool| {
        let joined = if in_cgroups {
            Ok(())
        } else {
            child::open_cgroups(spec).and_then(|it| child::join_cgroups(spec, &it))
        };
        let recorded = joined.and_then(|()| {
            write_state_file(container_dir, shim_pid)
                .map_err(|error| ("cannot write the state file".to_owned(), error))
        });
        let (step, error) = match recorded {
            Ok(state) => {
                let _ = sys::write(report_writer.as_raw_fd(), state.as_bytes());
                match (
                    child::prepare_task(spec, &stdio, None, Some(parent)),
                    spec.chunk.as_ref().zip(chunk_files.as_ref()),
                ) {
                    (Err(failure), _) => failure,
                    (Ok(()), Some((chunk, files))) => return chunk::run(spec, chunk, files),
                    (Ok(()), None) => child::exec_program(spec, &spec.env),
                }
            }
            Err(failure) => failure,
        };
        // The parent may not be reading yet, so the message must fit in the pipe buffer.
        let report = format!("\0{step}: {error}").into_bytes();
        let _ = sys::write(
            report_writer.as_raw_fd(),
            &report[..report.len().min(MAX_ERROR_LEN)],
        );
        127
    };
    // The exit status must be recorded even on a full disk, so no task starts without reserved
    // space.
    let reserved = sys::reserve_file(container_dir.fd.as_raw_fd(), c"exit", EXIT_FILE_SIZE);
    let forked =
        reserved.map_err(|error| format!("cannot reserve space for the exit file: {error}"));
    let forked = forked.and_then(|()| {
        // If `CLONE_INTO_CGROUP` is unavailable, the child joins its cgroups itself.
        let cloned = spec
            .cgroup_dir
            .and_then(|it| sys::fork_into_cgroup(it).ok());
        let forked = match cloned {
            // SAFETY: exits the child without running the parent's exit handlers.
            Some(0) => unsafe { libc::_exit(child_main(true)) },
            Some(pid) => Ok(pid),
            None if child::runs_as_root(spec)
                && spec.seccomp.is_none()
                && chunk_files.is_none() =>
            {
                let argument_count = spec.args.len().max(spec.direct_argv.len());
                sys::vfork_spawn(argument_count, &mut || child_main(false))
            }
            // A child that switches to another user, that its filter may kill, or that runs a chunk,
            // must not share the shim's memory.
            None => match sys::fork() {
                // SAFETY: exits the child without running the parent's exit handlers.
                Ok(0) => unsafe { libc::_exit(child_main(false)) },
                forked => forked,
            },
        };
        forked.map_err(|error| format!("fork: {error}"))
    });
    drop((streams.command, report_writer));
    let started = forked.and_then(|pid| {
        let state = read_launch_report(&report_reader).inspect_err(|_| {
            sys::kill(pid, libc::SIGKILL);
            let _ = sys::wait(pid);
        })?;
        Ok((pid, state))
    });
    let (pid, state) = started.inspect_err(|message| {
        tree.kill_and_reap_all(signals.as_raw_fd());
        let content = format!(
            "version=1\nfailed={}\nkilled=0\ncompletion=0\nfinished_ms={}\n",
            message.replace('\n', " "),
            sys::wall_ms()
        );
        let _ = sys::write_file(container_dir.fd.as_raw_fd(), c"exit", content.as_bytes());
    })?;
    let [stdin, stdout, stderr] = streams.peer;
    Ok(LaunchedTask {
        pid,
        state,
        signals,
        pipes: [stdout, stderr],
        stdin,
        socket,
        output,
        chunk_files,
    })
}

/// Reads the child's report until its exec or exit closes the pipe. The report is the content of
/// `state`, followed by a NUL and an error message if the launch failed.
fn read_launch_report(report_reader: &OwnedFd) -> Result<String, String> {
    let report = sys::read_to_end(report_reader.as_raw_fd())
        .map_err(|error| format!("cannot read the task's launch status: {error}"))?;
    let report = String::from_utf8_lossy(&report);
    match report.split_once('\0') {
        Some((_, failure)) => Err(failure.to_owned()),
        None if report.is_empty() => Err("the task's main process died during launch".to_owned()),
        None => Ok(report.into_owned()),
    }
}

/// Writes `state` from within the task's main process and returns its content. The file is created
/// through the directory's descriptor, under a name unique to this task, and renamed through the
/// directory's path. The rename fails if an agent has moved the directory away, even if a new one
/// has replaced it.
fn write_state_file(container_dir: &ContainerDir, shim_pid: pid_t) -> io::Result<String> {
    let mut content = String::with_capacity(160);
    content.push_str("version=1\n");
    let task_pid = sys::own_pid_in_proc().ok_or(io::ErrorKind::NotFound)?;
    for (name, pid) in [("shim", shim_pid), ("task", task_pid)] {
        let start_time = sys::start_time(pid).ok_or(io::ErrorKind::NotFound)?;
        let _ = writeln!(content, "{name}={pid} {start_time}");
    }
    let _ = writeln!(content, "started_ms={}", sys::wall_ms());
    let temp_name = format!("state.{shim_pid}");
    let name = CString::new(temp_name.as_bytes())?;
    let flags = libc::O_WRONLY | libc::O_CREAT | libc::O_TRUNC;
    let file = sys::openat(container_dir.fd.as_raw_fd(), &name, flags, 0o644)?;
    File::from(file).write_all(content.as_bytes())?;
    let join = |name: &str| {
        let path = [container_dir.path.to_bytes(), b"/", name.as_bytes()].concat();
        OsString::from_vec(path)
    };
    std::fs::rename(join(&temp_name), join("state"))?;
    Ok(content)
}

struct TaskSupervisor<'a> {
    runtime_dir_fd: RawFd,
    tree: ProcessTree<'a>,
    task_pid: pid_t,
    signals: OwnedFd,
    /// The stdout and stderr pipes; `None` after EOF.
    pipes: [Option<OwnedFd>; 2],
    requests: RequestServer<'a>,
    output: TaskOutput,
    grace_ms: u64,
    /// The signal with which an image expects its main process to be stopped.
    stop_signal: Option<c_int>,
    /// When SIGKILL is sent; set once the task is being killed.
    sigkill_deadline: Option<u64>,
    completion_deadline: Option<u64>,
    kill_requested: bool,
    completion_expired: bool,
}

impl TaskSupervisor<'_> {
    /// Waits for the task to end and returns the wait status of its main process. Normally the task
    /// ends with that process. After a kill request the other processes get the grace period too: a
    /// shell dies from SIGTERM immediately, while the server that it started is still shutting
    /// down.
    fn supervise(&mut self) -> c_int {
        let mut exit_status = None;
        let mut blocked = [false; 2];
        let socket = self.requests.fd();
        loop {
            let mut poll_fds = [self.signals.as_raw_fd(), -1, -1, socket].map(sys::poll_input);
            for ((poll_fd, pipe), blocked) in poll_fds[1..].iter_mut().zip(&self.pipes).zip(blocked)
            {
                // `poll` ignores negative descriptors.
                let open = pipe.as_ref().filter(|_| !blocked);
                poll_fd.fd = open.map_or(-1, AsRawFd::as_raw_fd);
            }
            let timeout = match (blocked.contains(&true), self.poll_timeout()) {
                (true, -1) => READER_POLL_INTERVAL_MS,
                (true, deadline) => deadline.min(READER_POLL_INTERVAL_MS),
                (false, deadline) => deadline,
            };
            sys::poll(&mut poll_fds, timeout);
            // Checking free disk space costs more than a read, so skip pipes that have no data.
            let should_read = [0, 1].map(|it| blocked[it] || poll_fds[it + 1].revents != 0);
            blocked = self.copy_output(should_read.map(usize::from), false);
            if poll_fds[3].revents != 0 {
                self.requests.serve();
            }
            while let Some((signal, sender)) = sys::next_signal(self.signals.as_raw_fd()) {
                match signal {
                    libc::SIGCHLD => {}
                    // Accepted from any sender: the agent's signal may have been coalesced with one
                    // from the task, and the request itself is in a file that the agent writes.
                    libc::SIGUSR1 => self.handle_control_file(),
                    _ if self.tree.accepts_signal_from(sender) => self.terminate(self.grace_ms),
                    _ => {}
                }
            }
            let has_children = loop {
                match sys::reap() {
                    ReapResult::Exited(pid, status) if pid == self.task_pid => {
                        exit_status = Some(status);
                        if self.stop_signal.take().is_some() && self.kill_requested {
                            self.tree.terminate();
                        }
                    }
                    ReapResult::Exited(..) => {}
                    ReapResult::Running => break true,
                    ReapResult::NoChildren => break false,
                }
            };
            if let Some(status) = exit_status
                && (self.sigkill_deadline.is_none() || !has_children)
            {
                return status;
            }
            self.enforce_deadlines();
        }
    }

    /// Returns the milliseconds until the next deadline, or -1 if there is none.
    fn poll_timeout(&self) -> c_int {
        match [self.sigkill_deadline, self.completion_deadline]
            .into_iter()
            .flatten()
            .min()
        {
            Some(at) => at
                .saturating_sub(sys::monotonic_ms())
                .min(c_int::MAX as u64) as c_int,
            None => -1,
        }
    }

    fn enforce_deadlines(&mut self) {
        let now = sys::monotonic_ms();
        if self.completion_deadline.is_some_and(|it| it <= now) {
            self.completion_deadline = None;
            // An earlier kill request remains the reported reason.
            self.completion_expired = !self.kill_requested;
            self.sigkill_deadline = Some(now);
        }
        if self.sigkill_deadline.is_some_and(|it| it <= now) {
            self.tree.kill();
            // Without a pid namespace, a process forked during the scan may have been missed. Retry
            // soon.
            self.sigkill_deadline = Some(now + 50);
        }
    }

    fn handle_control_file(&mut self) {
        let request = read_file(self.runtime_dir_fd, c"control").ok();
        if let Some(grace) = request.as_deref().and_then(protocol::parse_control) {
            self.terminate(grace);
        }
    }

    fn terminate(&mut self, grace_ms: u64) {
        let deadline = sys::monotonic_ms().saturating_add(grace_ms);
        self.sigkill_deadline = Some(
            self.sigkill_deadline
                .map_or(deadline, |it| it.min(deadline)),
        );
        if !self.kill_requested && !self.completion_expired {
            self.kill_requested = true;
            // Without a grace period, SIGTERM would only race with SIGKILL.
            match self.stop_signal {
                _ if grace_ms == 0 => {}
                Some(signal) => sys::kill(self.task_pid, signal),
                None => self.tree.terminate(),
            }
        }
    }

    /// Copies up to `max_chunks` chunks from each pipe to its log. Returns which pipes are blocked
    /// by a slow reader. The final copy never blocks; it lets the file exceed its size limit by the
    /// pipe's content instead.
    fn copy_output(&mut self, max_chunks: [usize; 2], is_final: bool) -> [bool; 2] {
        let mut blocked = [false; 2];
        let mut chunk = [std::mem::MaybeUninit::<u8>::uninit(); CHUNK_SIZE];
        // SAFETY: u8 has no invalid values, and only the bytes filled by read() are used. Leaving
        // the rest untouched keeps those stack pages from becoming resident.
        let chunk = unsafe { &mut *(&raw mut chunk as *mut [u8; CHUNK_SIZE]) };
        for (stream, (pipe, blocked)) in self.pipes.iter_mut().zip(&mut blocked).enumerate() {
            for _ in 0..max_chunks[stream] {
                let Some(fd) = pipe.as_ref().map(AsRawFd::as_raw_fd) else {
                    break;
                };
                *blocked = !self
                    .output
                    .can_write(stream, CHUNK_SIZE, self.runtime_dir_fd);
                if *blocked && !is_final {
                    break;
                }
                match sys::read(fd, chunk) {
                    Ok(0) => *pipe = None,
                    Ok(count) => self.output.write(stream, &chunk[..count], *blocked),
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                    Err(_) => *pipe = None,
                }
            }
        }
        blocked
    }

    /// Cleans up after the task: kills its remaining processes, drains its output, and writes the
    /// `exit` file.
    fn finish(mut self, status: c_int, chunk_files: Option<&ChunkFiles>) {
        self.tree.kill_and_reap_all(self.signals.as_raw_fd());
        // All of the task's processes are dead, so the pipes hold all remaining output. If the task
        // passed a pipe to an outside process, that process's later output is dropped.
        self.copy_output([MAX_DRAIN_CHUNKS; 2], true);
        let held = chunk_files.and_then(|files| files.held.writes().ok());
        for write in held.unwrap_or_default() {
            self.output.write(write.stream, &write.data, true);
        }
        let (max_rss_bytes, cpu_ms) = sys::children_usage();
        let content = format!(
            "version=1\nstatus={status}\nkilled={}\ncompletion={}\nfinished_ms={}\n\
             max_rss_bytes={max_rss_bytes}\ncpu_ms={cpu_ms}\n",
            u8::from(self.kill_requested),
            u8::from(self.completion_expired),
            sys::wall_ms()
        );
        // Pad the reserved space with empty lines, which is cheaper than truncating the file.
        let content = format!("{content:\n<EXIT_FILE_SIZE$}");
        while let Err(error) = sys::write_file(self.runtime_dir_fd, c"exit", content.as_bytes()) {
            // Exiting would lose the status, so retry until the write succeeds. If the directory is
            // gone, the status is not needed.
            if error.kind() == io::ErrorKind::NotFound {
                break;
            }
            sys::poll(&mut [], 1000);
        }
    }
}

/// Reads a whole file in the container's runtime directory.
pub fn read_file(dir_fd: RawFd, name: &CStr) -> io::Result<Vec<u8>> {
    use std::io::Read;
    let fd = sys::openat(dir_fd, name, libc::O_RDONLY, 0)?;
    let mut content = Vec::new();
    std::fs::File::from(fd).read_to_end(&mut content)?;
    Ok(content)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{fs, os::unix::ffi::OsStrExt};

    #[test]
    fn pid_namespace_spec_is_rejected_unless_shim_is_init() -> io::Result<()> {
        let container_dir = ContainerDir {
            path: c"/".to_owned(),
            fd: File::open("/")?.into(),
        };
        // The spec has no sandbox, so nothing is forked even if the check is missing.
        let spec = b"tepui-shim 1\0program=true\0pid_namespace=1\0end\0";
        let error = launch_and_supervise(&container_dir, spec, &mut |_| ())
            .err()
            .unwrap_or_default();
        assert!(error.contains("older than its shim"), "{error}");
        Ok(())
    }

    /// An agent is killed after sending a launch request, and the next agent repeats the request
    /// before the first shim has written `state`.
    #[test]
    fn state_is_not_written_after_directory_is_moved() -> io::Result<()> {
        let root = tempfile::tempdir()?;
        let path = root.path().join("container");
        let open = || {
            let fd = File::open(&path)?.into();
            let path = CString::new(path.as_os_str().as_bytes())?;
            io::Result::Ok(ContainerDir { path, fd })
        };
        fs::create_dir(&path)?;
        let stale_dir = open()?;
        fs::rename(&path, root.path().join("container.abandoned"))?;
        let shim_pid = sys::getpid();
        assert!(write_state_file(&stale_dir, shim_pid).is_err());
        fs::create_dir(&path)?;
        assert!(write_state_file(&stale_dir, shim_pid).is_err());
        assert_eq!(fs::read_dir(&path)?.count(), 0);
        let text = write_state_file(&open()?, shim_pid)?;
        assert_eq!(fs::read_to_string(path.join("state"))?, text);
        // The write also fails if the directory has been deleted.
        fs::remove_dir_all(root.path().join("container.abandoned"))?;
        assert!(write_state_file(&stale_dir, shim_pid).is_err());
        Ok(())
    }
}
