//! The few system calls that the shim makes, with errors as `io::Error`.

use libc::{c_int, pid_t};
use std::{
    ffi::{CStr, CString},
    fs::File,
    io::{self, Write},
    mem::offset_of,
    os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd},
    ptr,
};

/// `-1` to an error.
pub fn check_errno(result: c_int) -> io::Result<c_int> {
    if result < 0 {
        Err(io::Error::last_os_error())
    } else {
        Ok(result)
    }
}

/// Milliseconds of a clock.
fn clock_ms(clock: libc::clockid_t) -> u64 {
    let mut now = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: `now` is a valid place for the answer.
    unsafe { libc::clock_gettime(clock, &mut now) };
    now.tv_sec as u64 * 1000 + now.tv_nsec as u64 / 1_000_000
}

/// For deadlines.
pub fn monotonic_ms() -> u64 {
    clock_ms(libc::CLOCK_MONOTONIC)
}

/// Since the epoch.
pub fn wall_ms() -> u64 {
    clock_ms(libc::CLOCK_REALTIME)
}

/// A pipe: reading end, writing end, closed on exec.
pub fn pipe() -> io::Result<(OwnedFd, OwnedFd)> {
    let mut ends = [0; 2];
    // SAFETY: `ends` has room for two descriptors, which are ours alone on success.
    unsafe {
        check_errno(libc::pipe2(ends.as_mut_ptr(), libc::O_CLOEXEC))?;
        Ok((OwnedFd::from_raw_fd(ends[0]), OwnedFd::from_raw_fd(ends[1])))
    }
}

/// Makes reads return at once.
pub fn set_nonblocking(fd: &OwnedFd) -> io::Result<()> {
    // SAFETY: fcntl on a descriptor that we own.
    check_errno(unsafe { libc::fcntl(fd.as_raw_fd(), libc::F_SETFL, libc::O_NONBLOCK) })?;
    Ok(())
}

/// Opens relative to a directory.
pub fn openat(directory: RawFd, name: &CStr, flags: c_int, mode: u32) -> io::Result<OwnedFd> {
    // SAFETY: `name` ends in NUL; the descriptor is ours alone on success.
    unsafe {
        let fd = check_errno(libc::openat(
            directory,
            name.as_ptr(),
            flags | libc::O_CLOEXEC,
            mode,
        ))?;
        Ok(OwnedFd::from_raw_fd(fd))
    }
}

/// Makes a folder the working directory.
pub fn trampoline(dir: &CStr) -> io::Result<()> {
    // SAFETY: the path ends in NUL.
    check_errno(unsafe { libc::chdir(dir.as_ptr()) }).map(drop)
}

/// The innermost of some folders that a path leads through, as far as its letters say, and the rest of the path.
pub fn innermost_dir<'a>(path: &'a CStr, dirs: &[&'a CStr]) -> Option<(&'a CStr, &'a [u8])> {
    let ancestors = dirs.iter().filter_map(|dir| {
        let name = dir.to_bytes();
        let rest = path
            .to_bytes()
            .strip_prefix(name.strip_suffix(b"/").unwrap_or(name))?;
        (rest.is_empty() || rest.starts_with(b"/")).then_some((*dir, rest))
    });
    ancestors.min_by_key(|(_, rest)| rest.len())
}

/// Finds a path for a mount. From a folder of `beneath` on, where a task may put links at any
/// moment, none is followed.
pub fn open_mount_path(path: &CStr, task_writable_dirs: &[&CStr]) -> io::Result<OwnedFd> {
    let Some((base_dir, rest)) = innermost_dir(path, task_writable_dirs) else {
        return openat(libc::AT_FDCWD, path, libc::O_PATH, 0);
    };
    let mut current = openat(libc::AT_FDCWD, base_dir, libc::O_PATH, 0)?;
    for component in rest.split(|it| *it == b'/').filter(|it| !it.is_empty()) {
        let component = CString::new(component)?;
        current = openat(
            current.as_raw_fd(),
            &component,
            libc::O_PATH | libc::O_NOFOLLOW,
            0,
        )?;
        if fstat(&current)?.st_mode & libc::S_IFMT == libc::S_IFLNK {
            return Err(io::Error::from_raw_os_error(libc::ELOOP));
        }
    }
    Ok(current)
}

/// Closes whatever the agent was given by who started it: no task is to have that. Comes before anything of ours
/// is open but the standard descriptors.
pub fn close_inherited_fds() {
    // SAFETY: plain system calls; nobody uses these descriptors.
    unsafe {
        if libc::syscall(libc::SYS_close_range, 3_u32, u32::MAX, 0) != 0 {
            // Linux before 5.9. Shells and services use low numbers.
            for fd in 3..1024 {
                libc::close(fd);
            }
        }
    }
}

/// Does something with the rights that a user has to files. This process has one thread, and is root's.
pub fn with_fs_user<T>(
    (uid, gid): (u32, u32),
    groups: &[u32],
    action: impl FnOnce() -> io::Result<T>,
) -> io::Result<T> {
    // SAFETY: plain system calls; the slices are valid for their lengths.
    unsafe {
        let mut original_groups =
            vec![0; check_errno(libc::getgroups(0, ptr::null_mut()))? as usize];
        check_errno(libc::getgroups(
            original_groups.len() as c_int,
            original_groups.as_mut_ptr(),
        ))?;
        check_errno(libc::setgroups(groups.len(), groups.as_ptr()))?;
        libc::setfsgid(gid);
        libc::setfsuid(uid);
        // They answer with what was, and say so when it is as we want it.
        let switched = libc::setfsuid(uid) as u32 == uid && libc::setfsgid(gid) as u32 == gid;
        let result = match switched {
            true => action(),
            false => Err(io::ErrorKind::PermissionDenied.into()),
        };
        libc::setfsuid(libc::geteuid());
        libc::setfsgid(libc::getegid());
        check_errno(libc::setgroups(
            original_groups.len(),
            original_groups.as_ptr(),
        ))?;
        result
    }
}

/// Takes away from the mount at a path what the flags name (`MS_RDONLY`, `MS_NOSUID`, `MS_NODEV`), as far as it had
/// that; whatever else was taken away stays so.
pub fn add_mount_flags(path: &CStr, flags: libc::c_ulong) -> io::Result<()> {
    // The kernel replaces all flags, and has other numbers for some of those that it tells.
    let preserved = [
        (libc::ST_RDONLY, libc::MS_RDONLY),
        (libc::ST_NOSUID, libc::MS_NOSUID),
        (libc::ST_NODEV, libc::MS_NODEV),
        (libc::ST_NOEXEC, libc::MS_NOEXEC),
        (libc::ST_NOATIME, libc::MS_NOATIME),
        (libc::ST_NODIRATIME, libc::MS_NODIRATIME),
        (libc::ST_RELATIME, libc::MS_RELATIME),
    ];
    let null = ptr::null::<libc::c_char>();
    let mut stat = std::mem::MaybeUninit::<libc::statvfs>::uninit();
    // SAFETY: the path ends in NUL, absent arguments are NULL, and the answer is read only when there is one.
    unsafe {
        check_errno(libc::statvfs(path.as_ptr(), stat.as_mut_ptr()))?;
        let current_flags = stat.assume_init().f_flag;
        let preserved = preserved.iter().filter(|(it, _)| current_flags & it != 0);
        let flags = preserved.fold(flags, |combined, (_, it)| combined | it);
        let flags = flags | libc::MS_REMOUNT | libc::MS_BIND;
        check_errno(libc::mount(null, path.as_ptr(), null, flags, ptr::null())).map(drop)
    }
}

/// The same for all mounts at and below a path, with the flags of `mount_setattr` (`MOUNT_ATTR_NOSUID`...). Linux has
/// it since 5.12.
pub fn add_mount_flags_recursive(path: &CStr, flags: u64) -> io::Result<()> {
    // `struct mount_attr` of the kernel: what is set, what is cleared, and two more that zero leaves alone.
    let attributes = [flags, 0, 0, 0];
    // SAFETY: the path ends in NUL, and the array is valid for its length.
    let result = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            libc::AT_FDCWD,
            path.as_ptr(),
            libc::AT_RECURSIVE,
            &attributes,
            size_of_val(&attributes),
        )
    };
    check_errno(result as c_int).map(drop)
}

/// What is known of an open file.
pub fn fstat(file: &impl AsRawFd) -> io::Result<libc::stat> {
    // SAFETY: all-zero is a valid `stat`, and the descriptor is open.
    unsafe {
        let mut stat: libc::stat = std::mem::zeroed();
        check_errno(libc::fstat(file.as_raw_fd(), &mut stat))?;
        Ok(stat)
    }
}

/// Bytes that are free on the disk of a folder, and all that it has, if it says so.
pub fn disk_space(dir: RawFd) -> Option<(u64, u64)> {
    let mut stat = std::mem::MaybeUninit::<libc::statvfs>::uninit();
    // SAFETY: a valid place for the answer, which is read only when there is one.
    let stat = unsafe {
        check_errno(libc::fstatvfs(dir, stat.as_mut_ptr())).ok()?;
        stat.assume_init()
    };
    let [free, total] = [stat.f_bavail, stat.f_blocks].map(|it| it.saturating_mul(stat.f_frsize));
    (total > 0).then_some((free, total))
}

/// The size of a file in a directory; links are not followed.
pub fn file_size_at(directory: RawFd, name: &CStr) -> Option<u64> {
    // SAFETY: all-zero is a valid `stat`, and `name` ends in NUL.
    unsafe {
        let mut stat: libc::stat = std::mem::zeroed();
        let flags = libc::AT_SYMLINK_NOFOLLOW;
        check_errno(libc::fstatat(directory, name.as_ptr(), &mut stat, flags)).ok()?;
        Some(stat.st_size as u64)
    }
}

/// Reads into a buffer; `Ok(0)` is the end.
pub fn read(fd: RawFd, buffer: &mut [u8]) -> io::Result<usize> {
    // SAFETY: the buffer is valid for its length.
    let count = unsafe { libc::read(fd, buffer.as_mut_ptr().cast(), buffer.len()) };
    if count < 0 {
        Err(io::Error::last_os_error())
    } else {
        Ok(count as usize)
    }
}

/// Writes once; may write less than all.
pub fn write(fd: RawFd, buffer: &[u8]) -> io::Result<usize> {
    // SAFETY: the buffer is valid for its length.
    let count = unsafe { libc::write(fd, buffer.as_ptr().cast(), buffer.len()) };
    if count < 0 {
        Err(io::Error::last_os_error())
    } else {
        Ok(count as usize)
    }
}

/// Forks; the shim has one thread, so the child may go on as usual.
pub fn fork() -> io::Result<pid_t> {
    // SAFETY: single-threaded, so no lock can be held by a thread that the child lacks.
    check_errno(unsafe { libc::fork() })
}

/// The kernel's CLONE_INTO_CGROUP, which is cut off in the `libc` crate.
const CLONE_INTO_CGROUP: u64 = 0x2_0000_0000;

/// Forks a child that is in a cgroup of version 2 from its first moment on. To move a process there
/// later has to wait for every processor of the machine.
pub fn fork_into_cgroup(dir: &CStr) -> io::Result<pid_t> {
    let flags = libc::O_PATH | libc::O_DIRECTORY;
    let dir = openat(libc::AT_FDCWD, dir, flags, 0)?;
    clone3(CLONE_INTO_CGROUP, dir.as_raw_fd())
}

/// Forks the init of a new pid namespace: whatever it forks dies with it.
pub fn fork_into_pid_namespace() -> io::Result<pid_t> {
    clone3(libc::CLONE_NEWPID as u64, 0)
}

fn clone3(flags: u64, cgroup: RawFd) -> io::Result<pid_t> {
    // `struct clone_args` of the kernel: these three, and zero is none of the others.
    let mut arguments = [0_u64; 11];
    arguments[0] = flags;
    arguments[4] = libc::SIGCHLD as u64;
    arguments[10] = cgroup as u64;
    // SAFETY: as for `fork`. The C library does not notice, and so would give a wrong thread id;
    // nobody asks for one in a process that has one thread.
    let pid = unsafe { libc::syscall(libc::SYS_clone3, &arguments, size_of_val(&arguments)) };
    check_errno(pid as c_int)
}

/// Begins a session: without a terminal, and with a process group of its own. Of who leads one already nothing changes.
pub fn start_session() {
    // SAFETY: a plain system call.
    unsafe { libc::setsid() };
}

/// Bytes of the stack on which a child runs until it executes something, beside pointers to its arguments: of a script
/// that does not say who reads it the C library puts them there.
const CHILD_STACK_SIZE: usize = 256 << 10;
/// Below it: who needs more ends there.
const STACK_GUARD_SIZE: usize = 4 << 10;

/// Starts a child in our own memory, as `posix_spawn` does: nothing is copied for it. It runs on a stack of its own, while
/// we wait until it has executed a program with so many arguments, or ended. What it returns is its exit status.
///
/// The child may read everything and allocate. What it drops must be its own: it is still there when we go on. It must
/// not take another user's rights, whose other processes could reach our memory through it.
pub fn vfork_spawn<F: FnMut() -> c_int>(argument_count: usize, child: &mut F) -> io::Result<pid_t> {
    extern "C" fn trampoline<F: FnMut() -> c_int>(child: *mut libc::c_void) -> c_int {
        // SAFETY: `spawn` waits below, and nobody else uses it.
        unsafe { (*child.cast::<F>())() }
    }
    let argv_size = (argument_count * size_of::<usize>()).next_multiple_of(STACK_GUARD_SIZE);
    let length = STACK_GUARD_SIZE + CHILD_STACK_SIZE + argv_size;
    let flags = libc::CLONE_VM | libc::CLONE_VFORK | libc::SIGCHLD;
    let map_flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_STACK;
    // SAFETY: the stack is ours until the child has left it. There is one thread, which waits, and all signals that
    // have handlers are blocked, so nothing runs here at the same time.
    unsafe {
        let protection = libc::PROT_READ | libc::PROT_WRITE;
        let stack = libc::mmap(ptr::null_mut(), length, protection, map_flags, -1, 0);
        if stack == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        libc::mprotect(stack, STACK_GUARD_SIZE, libc::PROT_NONE);
        let child = ptr::from_mut(child).cast();
        let pid = check_errno(libc::clone(
            trampoline::<F>,
            stack.add(length),
            flags,
            child,
        ));
        libc::munmap(stack, length);
        pid
    }
}

/// Everything up to the end of a pipe.
pub fn read_to_end(fd: RawFd) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    let mut chunk = [0; 512];
    loop {
        match read(fd, &mut chunk)? {
            0 => return Ok(content),
            count => content.extend_from_slice(&chunk[..count]),
        }
    }
}

/// Sends a signal; a process that is gone is no error.
pub fn kill(pid: pid_t, signal: c_int) {
    // SAFETY: no memory is involved.
    unsafe { libc::kill(pid, signal) };
}

/// Sends a signal to the process of a descriptor; one that is gone is no error.
pub fn pidfd_send_signal(pidfd: &OwnedFd, signal: c_int) {
    let null = ptr::null::<libc::siginfo_t>();
    // SAFETY: an open descriptor, and an absent argument is NULL.
    unsafe {
        libc::syscall(
            libc::SYS_pidfd_send_signal,
            pidfd.as_raw_fd(),
            signal,
            null,
            0,
        )
    };
}

/// Whether a child has ended. It is not reaped: its number stays its own.
pub fn has_exited(child: pid_t) -> bool {
    let flags = libc::WEXITED | libc::WNOHANG | libc::WNOWAIT;
    // SAFETY: all-zero is a valid `siginfo_t`, in which the kernel names the child if it has ended.
    unsafe {
        let mut info: libc::siginfo_t = std::mem::zeroed();
        libc::waitid(libc::P_PID, child as libc::id_t, &mut info, flags) < 0 || info.si_pid() != 0
    }
}

/// One waiting child, if there is one: its pid and status.
pub enum ReapResult {
    /// This one ended with this status.
    Exited(pid_t, c_int),
    /// Children there are, but none has ended.
    Running,
    /// There is no child at all.
    NoChildren,
}

/// Reaps at most one child without waiting.
pub fn reap() -> ReapResult {
    let mut status = 0;
    // SAFETY: `status` is a valid place for the answer.
    match unsafe { libc::waitpid(-1, &mut status, libc::WNOHANG) } {
        0 => ReapResult::Running,
        pid if pid > 0 => ReapResult::Exited(pid, status),
        _ => ReapResult::NoChildren,
    }
}

/// Waits for one child.
pub fn wait(pid: pid_t) -> io::Result<c_int> {
    loop {
        let mut status = 0;
        // SAFETY: `status` is a valid place for the answer.
        match check_errno(unsafe { libc::waitpid(pid, &mut status, 0) }) {
            Ok(_) => return Ok(status),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

/// The signals that the shim reads from its descriptor.
pub fn handled_signals() -> libc::sigset_t {
    // SAFETY: an all-zero set is a valid value, and sigemptyset makes it a defined one.
    unsafe {
        let mut set: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&mut set);
        for signal in [
            libc::SIGCHLD,
            libc::SIGUSR1,
            libc::SIGTERM,
            libc::SIGINT,
            libc::SIGHUP,
            libc::SIGQUIT,
        ] {
            libc::sigaddset(&mut set, signal);
        }
        set
    }
}

/// Blocks the signals of [`signal_set`], and SIGPIPE: a write that nobody reads is an error. All others
/// are as in a fresh process, whatever whoever started the agent had ignored, so that tasks need
/// not look at each of them again.
pub fn block_signals() {
    let mut set = handled_signals();
    // SAFETY: dispositions are plain numbers; `set` is initialised; the old mask is not asked for.
    unsafe {
        for signal in 1..=31 {
            libc::signal(signal, libc::SIG_DFL);
        }
        libc::sigaddset(&mut set, libc::SIGPIPE);
        libc::sigprocmask(libc::SIG_SETMASK, &set, std::ptr::null_mut());
    }
}

/// Gives a child the signal state of a fresh process; [`take_signals`] has seen to the rest.
pub fn unblock_signals() {
    // SAFETY: an all-zero set is a valid value, and sigemptyset makes it a defined one.
    unsafe {
        let mut set: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&mut set);
        libc::sigprocmask(libc::SIG_SETMASK, &set, std::ptr::null_mut());
    }
}

/// A descriptor that delivers the blocked signals.
pub fn signal_fd() -> io::Result<OwnedFd> {
    let set = handled_signals();
    // SAFETY: `set` is initialised; the descriptor is ours alone on success.
    unsafe {
        let fd = check_errno(libc::signalfd(
            -1,
            &set,
            libc::SFD_CLOEXEC | libc::SFD_NONBLOCK,
        ))?;
        Ok(OwnedFd::from_raw_fd(fd))
    }
}

/// The next waiting signal, with the number of who sent it: 0 is the kernel, or somebody outside of our pid
/// namespace.
pub fn next_signal(fd: RawFd) -> Option<(c_int, pid_t)> {
    let mut info = [0_u8; size_of::<libc::signalfd_siginfo>()];
    match read(fd, &mut info) {
        Ok(count) if count == info.len() => {
            let read_i32 =
                |offset: usize| i32::from_ne_bytes([0, 1, 2, 3].map(|it| info[offset + it]));
            Some((
                read_i32(0),
                read_i32(offset_of!(libc::signalfd_siginfo, ssi_pid)),
            ))
        }
        _ => None,
    }
}

/// Waits for one of the descriptors, at most so many milliseconds (-1: for ever).
pub fn poll(descriptors: &mut [libc::pollfd], timeout_ms: c_int) {
    // SAFETY: the slice is valid for its length. An interruption is as good as a timeout: the
    // caller looks at everything again.
    unsafe {
        libc::poll(
            descriptors.as_mut_ptr(),
            descriptors.len() as libc::nfds_t,
            timeout_ms,
        )
    };
}

/// When a process started, in clock ticks since boot: field 22 of its `stat`.
pub fn start_time(pid: pid_t) -> Option<u64> {
    stat_field(&pid.to_string(), 22)
}

/// Where the command line of this process is, and how long: the kernel shows it to others from there.
pub fn argv_range() -> Option<(usize, usize)> {
    let [start, end] = [48, 49].map(|it| stat_field("self", it));
    let (start, end) = (start? as usize, end? as usize);
    (start > 0 && end > start).then(|| (start, end - start))
}

/// A number from `/proc/<process>/stat`, behind the name; fields are counted as in proc(5).
fn stat_field(process: &str, number: usize) -> Option<u64> {
    let name = CString::new(format!("/proc/{process}/stat")).ok()?;
    let file = openat(libc::AT_FDCWD, &name, libc::O_RDONLY, 0).ok()?;
    // More than the fields that we look at can take; the kernel fills it in one go.
    let mut stat = [0; 1024];
    let length = read(file.as_raw_fd(), &mut stat).ok()?;
    // The name, field 2, is in parentheses and may hold anything; fields go on after the last.
    let name_end = stat[..length].iter().rposition(|it| *it == b')')?;
    std::str::from_utf8(&stat[name_end + 1..length])
        .ok()?
        .split_ascii_whitespace()
        .nth(number.checked_sub(3)?)?
        .parse()
        .ok()
}

/// The number of this process where `/proc` is from.
pub fn own_pid_in_proc() -> Option<pid_t> {
    std::fs::read_link("/proc/self")
        .ok()?
        .to_str()?
        .parse()
        .ok()
}

/// A descriptor of a process, which becomes readable when it has ended.
pub fn pidfd_open(pid: pid_t) -> io::Result<OwnedFd> {
    // SAFETY: a plain system call; the descriptor is ours alone on success.
    unsafe {
        let fd = libc::syscall(libc::SYS_pidfd_open, pid, libc::O_NONBLOCK);
        Ok(OwnedFd::from_raw_fd(check_errno(fd as c_int)?))
    }
}

/// The name under which a file is written before it is renamed.
fn temp_name(name: &CStr) -> io::Result<CString> {
    let mut bytes = name.to_bytes().to_vec();
    bytes.extend_from_slice(b".tmp");
    CString::new(bytes).map_err(|_| io::Error::from(io::ErrorKind::InvalidInput))
}

/// Takes the room that [`write_file`] will need for at most this many bytes of `name`, so that
/// it can be written on a full disk.
pub fn reserve_file(dir: RawFd, name: &CStr, bytes: usize) -> io::Result<()> {
    let flags = libc::O_WRONLY | libc::O_CREAT | libc::O_TRUNC;
    let mut file = File::from(openat(dir, &temp_name(name)?, flags, 0o644)?);
    // Real bytes: a hole takes no room.
    file.write_all(&vec![b'\n'; bytes])
}

/// Writes a file under another name, into the room that [`reserve_file`] took if it did,
/// and renames it into place. It is there for whoever outlives this process; a machine that
/// crashes takes the task along, and then nobody asks how it stood.
pub fn write_file(dir: RawFd, name: &CStr, content: &[u8]) -> io::Result<()> {
    let temp_path = temp_name(name)?;
    // Not cut before it is written: that would give the room away.
    let flags = libc::O_WRONLY | libc::O_CREAT;
    let mut file = File::from(openat(dir, &temp_path, flags, 0o644)?);
    file.write_all(content)?;
    if file.metadata()?.len() > content.len() as u64 {
        file.set_len(content.len() as u64)?;
    }
    // SAFETY: both names end in NUL.
    check_errno(unsafe { libc::renameat(dir, temp_path.as_ptr(), dir, name.as_ptr()) })?;
    Ok(())
}
