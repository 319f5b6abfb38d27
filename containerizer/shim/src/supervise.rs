//! One task from its start to its exit status in a file: what a shim is for.

use crate::{
    child::{self, Streams, above_standard},
    logs::Log,
    interleave_index::Output,
    protocol::{self, Spec},
    sys::{self, Reaped},
    terminal,
    process_tree::Tree,
};
use libc::{c_int, pid_t};
use std::{
    ffi::{CStr, CString, OsString},
    fmt::Write as _,
    fs::File,
    io::{self, Write as _},
    os::{
        fd::{AsRawFd, OwnedFd, RawFd},
        unix::ffi::OsStringExt,
    },
};

/// Read from the task's pipes in one go.
const CHUNK: usize = 16 << 10;

/// Chunks that a pipe may hold when its task has ended: root can make one of some MB.
const LAST: usize = (64 << 20) / CHUNK;

/// How often a reader that is waited for is looked at, in milliseconds.
pub const READER_PAUSE: c_int = 5;

/// Bytes of why a task could not be started.
const SAID: usize = 512;

/// Room kept for `exit` while the task runs: more than its longest text without a failure's.
const EXIT_ROOM: usize = 256;

/// A container's folder: open, and the path where agents look for it.
pub struct Home {
    pub path: CString,
    pub folder: OwnedFd,
}

/// Runs a task to its end. Whoever waits for it hears by `answer` that it runs, or why not. The signals
/// have been taken.
pub fn task(home: &Home, spec: &[u8], mut answer: impl FnMut(&str)) -> i32 {
    match start(home, spec, &mut answer) {
        Ok(()) => 0,
        Err(message) => {
            answer(&format!("failed {message}\n"));
            1
        }
    }
}

/// Tells the agent that waits on our standard output, and lets go of it.
pub fn answer(line: &str) {
    // The agent may be dead already: then nobody waits.
    let _ = sys::write(1, line.as_bytes());
    if let Ok(null) = sys::openat(libc::AT_FDCWD, c"/dev/null", libc::O_RDWR, 0) {
        for target in 0..3 {
            // SAFETY: both descriptors are open or about to be.
            unsafe { libc::dup2(null.as_raw_fd(), target) };
        }
    }
}

fn start(home: &Home, spec: &[u8], answer: &mut impl FnMut(&str)) -> Result<(), String> {
    let spec = protocol::parse(spec)?;
    // An older agent leaves the namespace to its shim. Outside of one of its own this would kill the whole machine.
    if spec.pid_namespace && std::process::id() != 1 {
        return Err("the agent is older than its shim and has to be restarted".into());
    }
    if !spec.pid_namespace {
        // Orphans of the task become our children, as they do an init's.
        // SAFETY: a plain system call.
        sys::check(unsafe { libc::prctl(libc::PR_SET_CHILD_SUBREAPER, 1) })
            .map_err(|error| format!("become subreaper: {error}"))?;
    }
    let tree = Tree {
        is_init: spec.pid_namespace,
        cgroup_kill: spec.cgroup_kill,
    };
    let task = launch(home, &spec, &tree)?;
    let mut supervisor = Supervisor {
        folder: home.folder.as_raw_fd(),
        tree,
        task: task.pid,
        signals: task.signals,
        pipes: task.pipes,
        output: task.output,
        grace_ms: spec.grace_ms,
        kill_at: None,
        complete_at: spec
            .completion_ms
            .map(|it| sys::monotonic_ms().saturating_add(it)),
        killed: false,
        completion: false,
    };
    answer(&format!("started {}\n{}", task.pid, task.state));
    let status = supervisor.supervise();
    supervisor.finish(status);
    Ok(())
}

struct Task {
    pid: pid_t,
    /// What is in the file `state`.
    state: String,
    signals: OwnedFd,
    pipes: [Option<OwnedFd>; 2],
    output: Output,
}

/// Opens both output files of the sandbox.
pub fn open_output(spec: &Spec<'_>) -> Result<Output, String> {
    let log_dir = spec.log_dir.ok_or("spec: log_dir is missing")?;
    let flags = libc::O_RDONLY | libc::O_DIRECTORY | libc::O_NOFOLLOW;
    let logs = sys::openat(libc::AT_FDCWD, log_dir, flags, 0)
        .map_err(|error| format!("open {}: {error}", log_dir.to_string_lossy()))?;
    // Held open until the shim ends; the logs are opened relative to it.
    let logs = std::os::fd::IntoRawFd::into_raw_fd(logs);
    let open = |name| {
        Log::open(logs, name, spec.log_bytes, spec.log_rotated).map_err(|error| {
            let name: &CStr = name;
            format!("open {} of the sandbox: {error}", name.to_string_lossy())
        })
    };
    Ok(Output::new(logs, [open(c"stdout")?, open(c"stderr")?]))
}

/// Starts the task, which writes down who it is before it executes anything.
fn launch(home: &Home, spec: &Spec<'_>, tree: &Tree<'_>) -> Result<Task, String> {
    let signals = sys::signal_fd().map_err(|error| format!("signalfd: {error}"))?;
    let plumbing = |error: io::Error| format!("make pipes: {error}");
    let output = open_output(spec)?;
    let null = sys::openat(libc::AT_FDCWD, c"/dev/null", libc::O_RDONLY, 0).map_err(plumbing)?;
    let (out_read, out_write) = match spec.tty {
        Some(size) => {
            terminal::open(spec, size).map_err(|error| format!("make a terminal: {error}"))?
        }
        None => sys::pipe().map_err(plumbing)?,
    };
    let (err_read, err_write) = sys::pipe().map_err(plumbing)?;
    let (said, say) = sys::pipe().map_err(plumbing)?;
    let null = above_standard(null).map_err(plumbing)?;
    let out_write = above_standard(out_write).map_err(plumbing)?;
    let err_write = above_standard(err_write).map_err(plumbing)?;
    if let Some((uid, gid)) = spec.user {
        // Programs open `/dev/stdout` and `/dev/stderr` by name, and pipes have owners.
        for pipe in [&out_write, &err_write] {
            // SAFETY: an open descriptor. Where it is refused, they have what they had.
            unsafe { libc::fchown(pipe.as_raw_fd(), uid, gid) };
        }
    }
    let terminal = spec.tty.map(|_| out_write.as_raw_fd());
    let streams = Streams {
        stdin: terminal.unwrap_or(null.as_raw_fd()),
        stdout: out_write.as_raw_fd(),
        stderr: terminal.unwrap_or(err_write.as_raw_fd()),
    };
    if child::is_direct(spec) {
        sys::lead_session();
    }
    let shim = sys::own_number().ok_or("the shim is not in /proc")?;
    let parent = std::process::id() as pid_t;
    // What the task's first process does, while `hear` listens.
    let become_task = |in_groups: bool| {
        let joined = match in_groups {
            true => Ok(()),
            false => child::open_groups(spec).and_then(|it| child::join_groups(&it)),
        };
        let recorded = joined
            .and_then(|()| record(home, shim).map_err(|error| ("write state".to_owned(), error)));
        let (step, error) = match recorded {
            Ok(state) => {
                let _ = sys::write(say.as_raw_fd(), state.as_bytes());
                child::become_task(spec, &streams, Some(parent))
            }
            Err(failure) => failure,
        };
        // Nobody reads yet, so it has to have room in the pipe.
        let text = format!("\0{step}: {error}").into_bytes();
        let _ = sys::write(say.as_raw_fd(), &text[..text.len().min(SAID)]);
        127
    };
    // The end has to be told on a full disk, too: no task starts that could not tell it.
    let reserved = sys::reserve_file(home.folder.as_raw_fd(), c"exit", EXIT_ROOM);
    let forked = reserved.map_err(|error| format!("write state: {error}"));
    let forked = forked.and_then(|()| {
        // Where that cannot be, the task moves to its cgroups by itself.
        let born = spec.cgroup_folder.and_then(|it| sys::fork_into(it).ok());
        let forked = match born {
            // SAFETY: ends the child without running anything of the parent's.
            Some(0) => unsafe { libc::_exit(become_task(true)) },
            Some(pid) => Ok(pid),
            None if child::is_root(spec) => {
                let words = spec.args.len().max(spec.words.len());
                sys::spawn(words, &mut || become_task(false))
            }
            // Who takes another user's rights must not have memory of ours.
            None => match sys::fork() {
                // SAFETY: as above.
                Ok(0) => unsafe { libc::_exit(become_task(false)) },
                forked => forked,
            },
        };
        forked.map_err(|error| format!("fork: {error}"))
    });
    drop((null, out_write, err_write, say));
    let started = forked.and_then(|pid| {
        let state = hear(&said).inspect_err(|_| {
            sys::kill(pid, libc::SIGKILL);
            let _ = sys::wait(pid);
        })?;
        Ok((pid, state))
    });
    let (pid, state) = started.inspect_err(|message| {
        tree.kill_all(signals.as_raw_fd());
        let content = format!(
            "version=1\nfailed={}\nkilled=0\ncompletion=0\nfinished_ms={}\n",
            message.replace('\n', " "),
            sys::wall_ms()
        );
        let _ = sys::write_file(home.folder.as_raw_fd(), c"exit", content.as_bytes());
    })?;
    sys::set_nonblocking(&out_read).map_err(plumbing)?;
    sys::set_nonblocking(&err_read).map_err(plumbing)?;
    Ok(Task {
        pid,
        state,
        signals,
        pipes: [Some(out_read), Some(err_read)],
        output,
    })
}

/// What the task's first process says until it executes something, which ends the pipe: what it wrote down, and then
/// perhaps why it goes no further.
fn hear(said: &OwnedFd) -> Result<String, String> {
    let text =
        sys::read_all(said.as_raw_fd()).map_err(|error| format!("hear of the task: {error}"))?;
    let text = String::from_utf8_lossy(&text);
    match text.split_once('\0') {
        Some((_, failure)) => Err(failure.to_owned()),
        None if text.is_empty() => Err("the task's first process died".to_owned()),
        None => Ok(text.into_owned()),
    }
}

/// Writes `state` for this process, the task's first, and gives what is in it. The folder that we were given gets it
/// under a name that only this task uses, and it is renamed by the folder's path: that fails when an agent has moved
/// the folder away, also if there is another one in its place by now.
fn record(home: &Home, shim: pid_t) -> io::Result<String> {
    let mut text = String::with_capacity(160);
    text.push_str("version=1\n");
    let task = sys::own_number().ok_or(io::ErrorKind::NotFound)?;
    for (name, pid) in [("shim", shim), ("task", task)] {
        let start = sys::start_time(pid).ok_or(io::ErrorKind::NotFound)?;
        let _ = writeln!(text, "{name}={pid} {start}");
    }
    let _ = writeln!(text, "started_ms={}", sys::wall_ms());
    let own = format!("state.{shim}");
    let name = CString::new(own.as_bytes())?;
    let flags = libc::O_WRONLY | libc::O_CREAT | libc::O_TRUNC;
    let file = sys::openat(home.folder.as_raw_fd(), &name, flags, 0o644)?;
    File::from(file).write_all(text.as_bytes())?;
    let join = |name: &str| {
        let path = [home.path.to_bytes(), b"/", name.as_bytes()].concat();
        OsString::from_vec(path)
    };
    std::fs::rename(join(&own), join("state"))?;
    Ok(text)
}

struct Supervisor<'a> {
    folder: RawFd,
    tree: Tree<'a>,
    task: pid_t,
    signals: OwnedFd,
    /// Of stdout and stderr, until their end.
    pipes: [Option<OwnedFd>; 2],
    output: Output,
    grace_ms: u64,
    /// When SIGKILL follows; set by a kill.
    kill_at: Option<u64>,
    complete_at: Option<u64>,
    killed: bool,
    completion: bool,
}

impl Supervisor<'_> {
    /// Waits for the end of the task, whose status is that of its first process. Left to
    /// itself the task ends with that process. Behind a kill the others have their grace,
    /// too: a shell dies of the signal at once, the server that it started closes down.
    fn supervise(&mut self) -> c_int {
        let mut ended = None;
        let mut held = [false; 2];
        loop {
            let mut descriptors = [self.signals.as_raw_fd(), -1, -1].map(|fd| libc::pollfd {
                fd,
                events: libc::POLLIN,
                revents: 0,
            });
            for ((descriptor, pipe), held) in descriptors[1..].iter_mut().zip(&self.pipes).zip(held)
            {
                // poll leaves out negative descriptors.
                let open = pipe.as_ref().filter(|_| !held);
                descriptor.fd = open.map_or(-1, AsRawFd::as_raw_fd);
            }
            let timeout = match (held.contains(&true), self.timeout()) {
                (true, -1) => READER_PAUSE,
                (true, deadline) => deadline.min(READER_PAUSE),
                (false, deadline) => deadline,
            };
            sys::poll(&mut descriptors, timeout);
            // To ask the disk for room costs more than a read: not for a pipe that has nothing.
            let due = [0, 1].map(|it| held[it] || descriptors[it + 1].revents != 0);
            held = self.copy(due.map(usize::from), false);
            while let Some((signal, sender)) = sys::next_signal(self.signals.as_raw_fd()) {
                match signal {
                    libc::SIGCHLD => {}
                    // Whoever sent it: the agent's may have been dropped beside one of the task's, and the order is
                    // in a file of the agent.
                    libc::SIGUSR1 => self.control(),
                    _ if self.tree.obeys(sender) => self.terminate(self.grace_ms),
                    _ => {}
                }
            }
            let anybody = loop {
                match sys::reap() {
                    Reaped::Child(pid, status) if pid == self.task => ended = Some(status),
                    Reaped::Child(..) => {}
                    Reaped::Running => break true,
                    Reaped::None => break false,
                }
            };
            if let Some(status) = ended
                && (self.kill_at.is_none() || !anybody)
            {
                return status;
            }
            self.deadlines();
        }
    }

    /// Milliseconds until the next deadline, for poll.
    fn timeout(&self) -> c_int {
        match [self.kill_at, self.complete_at].into_iter().flatten().min() {
            Some(at) => at
                .saturating_sub(sys::monotonic_ms())
                .min(c_int::MAX as u64) as c_int,
            None => -1,
        }
    }

    fn deadlines(&mut self) {
        let now = sys::monotonic_ms();
        if self.complete_at.is_some_and(|it| it <= now) {
            self.complete_at = None;
            // A kill that came first stays the reason.
            self.completion = !self.killed;
            self.kill_at = Some(now);
        }
        if self.kill_at.is_some_and(|it| it <= now) {
            self.tree.kill();
            // Without a pid namespace a process may have forked past the walk: again soon.
            self.kill_at = Some(now + 50);
        }
    }

    fn control(&mut self) {
        let order = read_all(self.folder, c"control").ok();
        if let Some(grace) = order.as_deref().and_then(protocol::parse_control) {
            self.terminate(grace);
        }
    }

    fn terminate(&mut self, grace_ms: u64) {
        let at = sys::monotonic_ms().saturating_add(grace_ms);
        self.kill_at = Some(self.kill_at.map_or(at, |it| it.min(at)));
        if !self.killed && !self.completion {
            self.killed = true;
            // With no grace at all the signal would only race with SIGKILL.
            if grace_ms > 0 {
                self.tree.terminate();
            }
        }
    }

    /// Copies what the pipes hold, at most so many chunks of either before looking elsewhere.
    /// Says which of them have to wait for a reader; the `last` copy waits for nobody, and
    /// makes the file longer by what a pipe holds instead.
    fn copy(&mut self, rounds: [usize; 2], last: bool) -> [bool; 2] {
        let mut held = [false; 2];
        let mut chunk = [std::mem::MaybeUninit::<u8>::uninit(); CHUNK];
        // SAFETY: u8 has no invalid values and only what read() filled is looked at; leaving
        // the rest untouched keeps those pages of the stack out of memory.
        let chunk = unsafe { &mut *(&raw mut chunk as *mut [u8; CHUNK]) };
        for (stream, (pipe, held)) in self.pipes.iter_mut().zip(&mut held).enumerate() {
            for _ in 0..rounds[stream] {
                let Some(fd) = pipe.as_ref().map(AsRawFd::as_raw_fd) else {
                    break;
                };
                *held = !self.output.has_room(stream, CHUNK, self.folder);
                if *held && !last {
                    break;
                }
                match sys::read(fd, chunk) {
                    Ok(0) => *pipe = None,
                    Ok(count) => self.output.write(stream, &chunk[..count], *held),
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                    Err(_) => *pipe = None,
                }
            }
        }
        held
    }

    /// After the task's end: nobody of it may be left, its output goes to disk, then its
    /// status.
    fn finish(mut self, status: c_int) {
        self.tree.kill_all(self.signals.as_raw_fd());
        // All writers are dead: what is in the pipes is all there will be. Unless the task has given its output to
        // another one, whose words are nobody's.
        self.copy([LAST; 2], true);
        let text = format!(
            "version=1\nstatus={status}\nkilled={}\ncompletion={}\nfinished_ms={}\n",
            u8::from(self.killed),
            u8::from(self.completion),
            sys::wall_ms()
        );
        // Empty lines fill the room that was kept: cutting it off would cost more.
        let text = format!("{text:\n<EXIT_ROOM$}");
        while let Err(error) = sys::write_file(self.folder, c"exit", text.as_bytes()) {
            // The status would be lost if we went away. Wait for better times; a folder that
            // is gone means that nobody wants to know any more.
            if error.kind() == io::ErrorKind::NotFound {
                break;
            }
            sys::poll(&mut [], 1000);
        }
    }
}

/// The content of a file of our folder.
pub fn read_all(folder: RawFd, name: &CStr) -> io::Result<Vec<u8>> {
    use std::io::Read;
    let fd = sys::openat(folder, name, libc::O_RDONLY, 0)?;
    let mut content = Vec::new();
    std::fs::File::from(fd).read_to_end(&mut content)?;
    Ok(content)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{fs, os::unix::ffi::OsStrExt};

    #[test]
    fn who_is_no_init_runs_no_task_as_one() -> io::Result<()> {
        let home = Home {
            path: c"/".to_owned(),
            folder: File::open("/")?.into(),
        };
        // Without a sandbox: nothing would be forked, whatever is asked before.
        let spec = b"tepui-shim 1\0program=true\0pid_namespace=1\0end\0";
        let refused = start(&home, spec, &mut |_| ()).err().unwrap_or_default();
        assert!(refused.contains("older than its shim"), "{refused}");
        Ok(())
    }

    /// An agent was killed behind its order to launch a task, and the next one gives the order again,
    /// before the first shim has come far.
    #[test]
    fn a_folder_that_was_moved_away_takes_no_state() -> io::Result<()> {
        let top = tempfile::tempdir()?;
        let path = top.path().join("container");
        let open = || {
            let folder = File::open(&path)?.into();
            let path = CString::new(path.as_os_str().as_bytes())?;
            io::Result::Ok(Home { path, folder })
        };
        fs::create_dir(&path)?;
        let late = open()?;
        fs::rename(&path, top.path().join("container.abandoned"))?;
        let shim = std::process::id() as pid_t;
        assert!(record(&late, shim).is_err());
        fs::create_dir(&path)?;
        assert!(record(&late, shim).is_err());
        assert_eq!(fs::read_dir(&path)?.count(), 0);
        let text = record(&open()?, shim)?;
        assert_eq!(fs::read_to_string(path.join("state"))?, text);
        // Nor does one that is gone.
        fs::remove_dir_all(top.path().join("container.abandoned"))?;
        assert!(record(&late, shim).is_err());
        Ok(())
    }
}
