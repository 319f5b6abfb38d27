//! Runs one index of a chunk, and holds its output back until it is known whose log that is.

use super::{Chunk, ChunkFiles, held_output::HeldOutput};
use crate::{
    child, process_tree,
    protocol::ShimSpec,
    sys::{self, ReapResult},
};
use libc::{c_int, pid_t};
use std::{
    ffi::CStr,
    io,
    os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd},
};

const READ_BYTES: usize = 16 << 10;
/// Limits what is read after an index has ended, since a process that it has left may write on.
const MAX_FINAL_READS: usize = 4096;
/// How often the processes that an index has left are killed, and the pause after each time.
const KILL_ROUNDS: u32 = 50;
const KILL_PAUSE_MS: c_int = 5;

/// Makes the held output the task's.
pub fn pass_on(held: &HeldOutput) -> io::Result<()> {
    for write in held.writes()? {
        write_to_task(write.stream, &write.data);
    }
    held.clear()
}

fn write_to_task(stream: usize, mut data: &[u8]) {
    while let Ok(count @ 1..) = sys::write(stream as RawFd + 1, data) {
        data = &data[count..];
    }
}

pub enum IndexEnd {
    /// It has succeeded quickly, and none of its processes is left. Its output is still held.
    Succeeded,
    /// It is the last, and has ended with this wait status. Its output is the task's.
    Last(c_int),
}

/// All signals of this process.
pub struct Signals(OwnedFd);

impl Signals {
    pub fn block_all() -> io::Result<Signals> {
        // SAFETY: `sigfillset` initializes the set, and the new descriptor has no other owner.
        unsafe {
            let mut all: libc::sigset_t = std::mem::zeroed();
            libc::sigfillset(&mut all);
            libc::sigprocmask(libc::SIG_SETMASK, &all, std::ptr::null_mut());
            let flags = libc::SFD_CLOEXEC | libc::SFD_NONBLOCK;
            let fd = sys::check_errno(libc::signalfd(-1, &all, flags))?;
            Ok(Signals(OwnedFd::from_raw_fd(fd)))
        }
    }

    /// Returns the next pending signal that was sent to the task.
    pub fn next_for_task(&self) -> Option<c_int> {
        let pending = std::iter::from_fn(|| sys::next_signal(self.0.as_raw_fd()));
        pending
            .map(|(signal, _)| signal)
            .find(|signal| *signal != libc::SIGCHLD)
    }
}

/// Executes the task's program in this process. Returns the exit code for a failure.
pub fn execute(spec: &ShimSpec<'_>, environment: &[&CStr]) -> c_int {
    sys::unblock_signals();
    let (step, error) = child::exec_program(spec, environment);
    let _ = sys::write(2, format!("tepui: {step}: {error}\n").as_bytes());
    127
}

/// Dies of the signal in a wait status, or else returns its exit code.
pub fn end_like(status: c_int) -> c_int {
    if !libc::WIFSIGNALED(status) {
        return libc::WEXITSTATUS(status);
    }
    sys::kill(sys::getpid(), libc::WTERMSIG(status));
    sys::unblock_signals();
    128 + libc::WTERMSIG(status)
}

struct RunningIndex<'a> {
    files: &'a ChunkFiles,
    /// `None` after their end.
    pipes: [Option<OwnedFd>; 2],
    is_last: bool,
}

impl RunningIndex<'_> {
    fn make_last(&mut self) -> io::Result<()> {
        if !std::mem::replace(&mut self.is_last, true) {
            pass_on(&self.files.held)?;
            self.files.journal.close()?;
        }
        Ok(())
    }

    /// Returns whether the stream had any output.
    fn read(&mut self, stream: usize) -> io::Result<bool> {
        let mut buffer = [0; READ_BYTES];
        let pipe = self.pipes[stream].as_ref();
        let data = match pipe.map(|pipe| sys::read(pipe.as_raw_fd(), &mut buffer)) {
            Some(Ok(count @ 1..)) => &buffer[..count],
            Some(Err(error)) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
            _ => {
                self.pipes[stream] = None;
                return Ok(false);
            }
        };
        if self.is_last {
            write_to_task(stream, data);
        } else if !self.files.held.add(stream, data)? {
            self.make_last()?;
        }
        Ok(true)
    }
}

fn spawn(spec: &ShimSpec<'_>, environment: &[&CStr]) -> io::Result<(pid_t, [OwnedFd; 2])> {
    let ((stdout, stdout_writer), (stderr, stderr_writer)) = (sys::pipe()?, sys::pipe()?);
    sys::set_nonblocking(&stdout)?;
    sys::set_nonblocking(&stderr)?;
    let argument_count = spec.args.len().max(spec.direct_argv.len());
    let pid = sys::vfork_spawn(argument_count, &mut || {
        if !child::bypasses_shell(spec) {
            sys::start_session();
        }
        // SAFETY: the descriptors are open.
        unsafe {
            libc::dup2(stdout_writer.as_raw_fd(), 1);
            libc::dup2(stderr_writer.as_raw_fd(), 2);
        }
        execute(spec, environment)
    })?;
    Ok((pid, [stdout, stderr]))
}

/// Runs the journal's index to its end.
pub fn run(
    spec: &ShimSpec<'_>,
    chunk: &Chunk<'_>,
    environment: &[&CStr],
    signals: &Signals,
    files: &ChunkFiles,
) -> io::Result<IndexEnd> {
    let long_at = sys::monotonic_ms() + chunk.long_index_ms;
    let (pid, pipes) = spawn(spec, environment)?;
    let mut index = RunningIndex {
        files,
        pipes: pipes.map(Some),
        is_last: false,
    };
    let status = 'running: loop {
        let [stdout, stderr] = index
            .pipes
            .each_ref()
            .map(|pipe| pipe.as_ref().map_or(-1, AsRawFd::as_raw_fd));
        let mut ready = [stdout, stderr, signals.0.as_raw_fd()].map(sys::poll_input);
        let short_for = long_at.saturating_sub(sys::monotonic_ms());
        if short_for == 0 {
            index.make_last()?;
        }
        let timeout = c_int::try_from(short_for).ok().filter(|_| !index.is_last);
        sys::poll(&mut ready, timeout.unwrap_or(-1));
        for stream in (0..2).filter(|stream| ready[*stream].revents != 0) {
            index.read(stream)?;
        }
        if ready[2].revents == 0 {
            continue;
        }
        while let Some(signal) = signals.next_for_task() {
            index.make_last()?;
            // The shim sends any other signal to all processes.
            if spec.stop_signal == Some(signal) {
                sys::kill(pid, signal);
            }
        }
        while let ReapResult::Exited(child, status) = sys::reap() {
            if child == pid {
                break 'running status;
            }
        }
    };
    // The shim ends what the last index has left, with the task's grace period.
    if status != 0 || files.has_oom_kill() || !index.is_last && !kill_leftovers() {
        index.make_last()?;
    }
    for stream in 0..2 {
        for _ in 0..MAX_FINAL_READS {
            if !index.read(stream)? {
                break;
            }
        }
    }
    Ok(if index.is_last {
        IndexEnd::Last(status)
    } else {
        IndexEnd::Succeeded
    })
}

/// Returns whether no process of the index is left.
fn kill_leftovers() -> bool {
    let mut rounds = 0..KILL_ROUNDS;
    loop {
        match sys::reap() {
            ReapResult::NoChildren => return true,
            ReapResult::Exited(..) => {}
            ReapResult::Running if rounds.next().is_none() => return false,
            ReapResult::Running => {
                process_tree::kill_descendants_outside(|_| false);
                sys::poll(&mut [], KILL_PAUSE_MS);
            }
        }
    }
}
