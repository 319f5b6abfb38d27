//! Wrappers for the system calls that the shim uses, with errors as `io::Error`.

use libc::{c_int, pid_t};
use std::{
    ffi::{CStr, CString},
    fs::File,
    io::{self, Write},
    mem::offset_of,
    os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd},
    ptr,
};

/// Converts a negative return value to the error in `errno`.
pub fn check_errno(result: c_int) -> io::Result<c_int> {
    if result < 0 {
        Err(io::Error::last_os_error())
    } else {
        Ok(result)
    }
}

/// Reads a clock, in milliseconds.
fn clock_ms(clock: libc::clockid_t) -> u64 {
    let mut now = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: `now` is a valid output buffer.
    unsafe { libc::clock_gettime(clock, &mut now) };
    now.tv_sec as u64 * 1000 + now.tv_nsec as u64 / 1_000_000
}

/// Returns the monotonic time in milliseconds, for deadlines.
pub fn monotonic_ms() -> u64 {
    clock_ms(libc::CLOCK_MONOTONIC)
}

/// Returns the milliseconds since the Unix epoch.
pub fn wall_ms() -> u64 {
    clock_ms(libc::CLOCK_REALTIME)
}

/// Creates a close-on-exec pipe and returns its read and write ends.
pub fn pipe() -> io::Result<(OwnedFd, OwnedFd)> {
    let mut ends = [0; 2];
    // SAFETY: `ends` holds two descriptors, which have no other owner on success.
    unsafe {
        check_errno(libc::pipe2(ends.as_mut_ptr(), libc::O_CLOEXEC))?;
        Ok((OwnedFd::from_raw_fd(ends[0]), OwnedFd::from_raw_fd(ends[1])))
    }
}

/// Sets `O_NONBLOCK` on a descriptor.
pub fn set_nonblocking(fd: &OwnedFd) -> io::Result<()> {
    // SAFETY: the descriptor is open.
    check_errno(unsafe { libc::fcntl(fd.as_raw_fd(), libc::F_SETFL, libc::O_NONBLOCK) })?;
    Ok(())
}

/// Opens a file relative to a directory, with `O_CLOEXEC`.
pub fn openat(directory: RawFd, name: &CStr, flags: c_int, mode: u32) -> io::Result<OwnedFd> {
    // SAFETY: `name` is NUL-terminated, and the new descriptor has no other owner.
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

/// Changes the working directory.
pub fn trampoline(dir: &CStr) -> io::Result<()> {
    // SAFETY: the path is NUL-terminated.
    check_errno(unsafe { libc::chdir(dir.as_ptr()) }).map(drop)
}

/// Returns the innermost of `dirs` that lexically contains `path`, and the rest of the path.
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

/// Opens a mount source or target with `O_PATH`. No symlinks are followed below
/// `task_writable_dirs`, where a task can create them at any time.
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

/// Closes the descriptors that the agent inherited from its own parent, so that they do not leak to
/// tasks. Must be called before the shim opens any file.
pub fn close_inherited_fds() {
    close_fds_from(3);
}

/// Closes `first` and all higher descriptors. Nothing may use them afterwards.
pub fn close_fds_from(first: RawFd) {
    // SAFETY: the calls take no pointers, and nothing uses these descriptors.
    unsafe {
        if libc::syscall(libc::SYS_close_range, first, u32::MAX, 0) != 0 {
            // Fallback for Linux before 5.9. Shells and service managers use low numbers.
            for fd in first..1024 {
                libc::close(fd);
            }
        }
    }
}

/// Creates a file in memory.
pub fn memory_file(name: &CStr) -> io::Result<std::fs::File> {
    // SAFETY: the name is NUL-terminated, and the new descriptor has no other owner.
    unsafe {
        // glibc has a wrapper only since 2.27.
        let fd = libc::syscall(libc::SYS_memfd_create, name.as_ptr(), libc::MFD_CLOEXEC);
        Ok(std::fs::File::from_raw_fd(check_errno(fd as c_int)?))
    }
}

/// Sets an option of this process that takes a number.
pub fn set_option(option: c_int, value: libc::c_ulong) -> io::Result<()> {
    // SAFETY: the callers' options take no pointers.
    check_errno(unsafe { libc::prctl(option, value, 0, 0, 0) }).map(drop)
}

/// Runs `action` with a user's filesystem permissions. The process must be single-threaded and run
/// as root.
pub fn with_fs_user<T>(
    (uid, gid): (u32, u32),
    groups: &[u32],
    action: impl FnOnce() -> io::Result<T>,
) -> io::Result<T> {
    // SAFETY: the slices are valid for their lengths.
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
        // These calls return the previous id, so repeating them verifies the switch.
        let switched = libc::setfsuid(uid) as u32 == uid && libc::setfsgid(gid) as u32 == gid;
        let result = if switched {
            action()
        } else {
            Err(io::ErrorKind::PermissionDenied.into())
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

/// Remounts the mount at `path` with additional restrictions (`MS_RDONLY`, `MS_NOSUID`,
/// `MS_NODEV`), keeping its existing ones.
pub fn add_mount_flags(path: &CStr, flags: libc::c_ulong) -> io::Result<()> {
    // A remount replaces all flags, and some `statvfs` flags have different values than the mount
    // flags.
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
    // SAFETY: the path is NUL-terminated, unused arguments are NULL, and `stat` is read only on
    // success.
    unsafe {
        check_errno(libc::statvfs(path.as_ptr(), stat.as_mut_ptr()))?;
        let current_flags = stat.assume_init().f_flag;
        let preserved = preserved.iter().filter(|(it, _)| current_flags & it != 0);
        let flags = preserved.fold(flags, |combined, (_, it)| combined | it);
        let flags = flags | libc::MS_REMOUNT | libc::MS_BIND;
        check_errno(libc::mount(null, path.as_ptr(), null, flags, ptr::null())).map(drop)
    }
}

/// Adds `mount_setattr` flags (such as `MOUNT_ATTR_NOSUID`) to all mounts at and below `path`.
/// Requires Linux 5.12.
pub fn add_mount_flags_recursive(path: &CStr, flags: u64) -> io::Result<()> {
    // The kernel's `struct mount_attr`: flags to set, flags to clear, and two fields where zero
    // means no change.
    let attributes = [flags, 0, 0, 0];
    // SAFETY: the path is NUL-terminated, and the array is valid for its length.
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

/// Returns the metadata of an open file.
pub fn fstat(file: &impl AsRawFd) -> io::Result<libc::stat> {
    // SAFETY: all-zero is a valid `stat`, and the descriptor is open.
    unsafe {
        let mut stat: libc::stat = std::mem::zeroed();
        check_errno(libc::fstat(file.as_raw_fd(), &mut stat))?;
        Ok(stat)
    }
}

/// Returns the available and total bytes of the filesystem that contains `dir`, if it reports them.
pub fn disk_space(dir: RawFd) -> Option<(u64, u64)> {
    let mut stat = std::mem::MaybeUninit::<libc::statvfs>::uninit();
    // SAFETY: `stat` is a valid output buffer and is read only on success.
    let stat = unsafe {
        check_errno(libc::fstatvfs(dir, stat.as_mut_ptr())).ok()?;
        stat.assume_init()
    };
    let [free, total] = [stat.f_bavail, stat.f_blocks].map(|it| it.saturating_mul(stat.f_frsize));
    (total > 0).then_some((free, total))
}

/// Returns the size of a file in a directory, without following symlinks.
pub fn file_size_at(directory: RawFd, name: &CStr) -> Option<u64> {
    // SAFETY: all-zero is a valid `stat`, and `name` is NUL-terminated.
    unsafe {
        let mut stat: libc::stat = std::mem::zeroed();
        let flags = libc::AT_SYMLINK_NOFOLLOW;
        check_errno(libc::fstatat(directory, name.as_ptr(), &mut stat, flags)).ok()?;
        Some(stat.st_size as u64)
    }
}

/// Reads into a buffer. Returns `Ok(0)` at EOF.
pub fn read(fd: RawFd, buffer: &mut [u8]) -> io::Result<usize> {
    // SAFETY: the buffer is valid for its length.
    let count = unsafe { libc::read(fd, buffer.as_mut_ptr().cast(), buffer.len()) };
    if count < 0 {
        Err(io::Error::last_os_error())
    } else {
        Ok(count as usize)
    }
}

/// Calls `write` once, which may write only part of the buffer.
pub fn write(fd: RawFd, buffer: &[u8]) -> io::Result<usize> {
    // SAFETY: the buffer is valid for its length.
    let count = unsafe { libc::write(fd, buffer.as_ptr().cast(), buffer.len()) };
    if count < 0 {
        Err(io::Error::last_os_error())
    } else {
        Ok(count as usize)
    }
}

/// Returns the pid of this process. Before 2.25, glibc answers from a cache that is stale after
/// `clone3`, so `std::process::id` would return the parent's.
pub fn getpid() -> pid_t {
    // SAFETY: the call takes no arguments and cannot fail.
    unsafe { libc::syscall(libc::SYS_getpid) as pid_t }
}

/// Forks. The shim is single-threaded, so the child is not limited to async-signal-safe calls.
pub fn fork() -> io::Result<pid_t> {
    // SAFETY: the process is single-threaded, so no other thread can hold a lock during the fork.
    check_errno(unsafe { libc::fork() })
}

/// Defined here because the value in the `libc` crate is truncated.
const CLONE_INTO_CGROUP: u64 = 0x2_0000_0000;

/// Forks a child directly into a v2 cgroup. Moving a process there later would have to wait for
/// every CPU of the host.
pub fn fork_into_cgroup(dir: &CStr) -> io::Result<pid_t> {
    let flags = libc::O_PATH | libc::O_DIRECTORY;
    let dir = openat(libc::AT_FDCWD, dir, flags, 0)?;
    clone3(CLONE_INTO_CGROUP, dir.as_raw_fd())
}

/// Forks a child that is the init of a new pid namespace. All of its descendants die with it.
pub fn fork_into_pid_namespace() -> io::Result<pid_t> {
    clone3(libc::CLONE_NEWPID as u64, 0)
}

fn clone3(flags: u64, cgroup: RawFd) -> io::Result<pid_t> {
    // The kernel's `struct clone_args`. Only three fields are set; zero disables the others.
    let mut arguments = [0_u64; 11];
    arguments[0] = flags;
    arguments[4] = libc::SIGCHLD as u64;
    arguments[10] = cgroup as u64;
    // SAFETY: the process is single-threaded, as for `fork`. The call bypasses libc, whose cached
    // ids are then stale: a single-threaded process never uses the thread id, and see `getpid`.
    let pid = unsafe { libc::syscall(libc::SYS_clone3, &arguments, size_of_val(&arguments)) };
    check_errno(pid as c_int)
}

/// Enters a namespace of the given `CLONE_*` type.
pub fn setns(namespace: &impl AsRawFd, kind: c_int) -> io::Result<()> {
    // SAFETY: the call takes no pointers.
    check_errno(unsafe { libc::setns(namespace.as_raw_fd(), kind) }).map(drop)
}

/// Starts a new session with its own process group and no controlling terminal. Has no effect on a
/// session leader.
pub fn start_session() {
    // SAFETY: the call takes no pointers.
    unsafe { libc::setsid() };
}

/// Size of the stack that a child uses until exec. Space for the argument pointers is added,
/// because libc copies them to the stack to run a script without a shebang line.
const CHILD_STACK_SIZE: usize = 256 << 10;
/// Size of the guard page below that stack; a stack overflow kills the child.
const STACK_GUARD_SIZE: usize = 4 << 10;

/// Starts a child that shares this process's memory, like `posix_spawn`, so that nothing is copied.
/// The child runs on its own stack, and the caller is suspended until the child exits or executes a
/// program with up to `argument_count` arguments. The closure's return value is the child's exit
/// status.
///
/// The child may read any memory and allocate, but must drop only values that it created, because
/// the parent continues with the same memory. It must not switch to another user, whose other
/// processes could then access the shim's memory through it.
pub fn vfork_spawn<F: FnMut() -> c_int>(argument_count: usize, child: &mut F) -> io::Result<pid_t> {
    extern "C" fn trampoline<F: FnMut() -> c_int>(child: *mut libc::c_void) -> c_int {
        // SAFETY: `vfork_spawn` is suspended below, and nothing else uses the closure.
        unsafe { (*child.cast::<F>())() }
    }
    let argv_size = (argument_count * size_of::<usize>()).next_multiple_of(STACK_GUARD_SIZE);
    let length = STACK_GUARD_SIZE + CHILD_STACK_SIZE + argv_size;
    let flags = libc::CLONE_VM | libc::CLONE_VFORK | libc::SIGCHLD;
    let map_flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_STACK;
    // SAFETY: the stack stays mapped until the child has stopped using it. The only thread is
    // suspended and all signals with handlers are blocked, so nothing runs concurrently with the
    // child.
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

/// Reads a pipe until EOF.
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

/// Sends a signal, ignoring errors such as a process that has already exited.
pub fn kill(pid: pid_t, signal: c_int) {
    // SAFETY: the call takes no pointers.
    unsafe { libc::kill(pid, signal) };
}

/// Sends a signal through a pidfd. Returns `false` if the process is gone or may not be signaled.
pub fn pidfd_send_signal(pidfd: &OwnedFd, signal: c_int) -> bool {
    let null = ptr::null::<libc::siginfo_t>();
    // SAFETY: the descriptor is open, and the unused argument is NULL.
    unsafe {
        libc::syscall(
            libc::SYS_pidfd_send_signal,
            pidfd.as_raw_fd(),
            signal,
            null,
            0,
        ) == 0
    }
}

/// Returns whether a child has exited. Does not reap it, so its pid cannot be reused.
pub fn has_exited(child: pid_t) -> bool {
    let flags = libc::WEXITED | libc::WNOHANG | libc::WNOWAIT;
    // SAFETY: all-zero is a valid `siginfo_t`. The kernel sets its pid only if the child has
    // exited.
    unsafe {
        let mut info: libc::siginfo_t = std::mem::zeroed();
        libc::waitid(libc::P_PID, child as libc::id_t, &mut info, flags) < 0 || info.si_pid() != 0
    }
}

/// The result of [`reap`].
pub enum ReapResult {
    /// A child was reaped: its pid and wait status.
    Exited(pid_t, c_int),
    /// There are children, but none has exited.
    Running,
    /// There are no children.
    NoChildren,
}

/// Reaps at most one child without blocking.
pub fn reap() -> ReapResult {
    let mut status = 0;
    // SAFETY: `status` is a valid output buffer.
    match unsafe { libc::waitpid(-1, &mut status, libc::WNOHANG) } {
        0 => ReapResult::Running,
        pid if pid > 0 => ReapResult::Exited(pid, status),
        _ => ReapResult::NoChildren,
    }
}

/// Returns the largest resident set in bytes, and the total CPU time in milliseconds, of all reaped
/// descendants.
pub fn children_usage() -> (u64, u64) {
    // SAFETY: all zeros is a valid `rusage`. The call fails only for an invalid argument.
    let usage = unsafe {
        let mut usage: libc::rusage = std::mem::zeroed();
        libc::getrusage(libc::RUSAGE_CHILDREN, &mut usage);
        usage
    };
    let micros = |it: libc::timeval| it.tv_sec as u64 * 1_000_000 + it.tv_usec as u64;
    let cpu_micros = micros(usage.ru_utime) + micros(usage.ru_stime);
    (usage.ru_maxrss as u64 * 1024, cpu_micros / 1000)
}

/// Waits for a child to exit and returns its wait status.
pub fn wait(pid: pid_t) -> io::Result<c_int> {
    loop {
        let mut status = 0;
        // SAFETY: `status` is a valid output buffer.
        match check_errno(unsafe { libc::waitpid(pid, &mut status, 0) }) {
            Ok(_) => return Ok(status),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

/// Returns the signals that the shim reads from its signalfd.
pub fn handled_signals() -> libc::sigset_t {
    // SAFETY: an all-zero set is a valid value, and `sigemptyset` initializes it.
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

/// Blocks the [`handled_signals`], and SIGPIPE so that writing to a closed pipe returns an error.
/// Also resets all dispositions to their defaults, including any that the agent inherited as
/// ignored, so that this need not be repeated for each task.
pub fn block_signals() {
    let mut set = handled_signals();
    // SAFETY: dispositions are plain integers, `set` is initialized, and the old mask is not
    // requested.
    unsafe {
        for signal in 1..=31 {
            libc::signal(signal, libc::SIG_DFL);
        }
        libc::sigaddset(&mut set, libc::SIGPIPE);
        libc::sigprocmask(libc::SIG_SETMASK, &set, std::ptr::null_mut());
    }
}

/// Clears the signal mask in a child. [`block_signals`] has already reset the dispositions, so the
/// signal state is then that of a fresh process.
pub fn unblock_signals() {
    // SAFETY: an all-zero set is a valid value, and `sigemptyset` initializes it.
    unsafe {
        let mut set: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&mut set);
        libc::sigprocmask(libc::SIG_SETMASK, &set, std::ptr::null_mut());
    }
}

/// Creates a non-blocking signalfd for the [`handled_signals`].
pub fn signal_fd() -> io::Result<OwnedFd> {
    let set = handled_signals();
    // SAFETY: `set` is initialized, and the new descriptor has no other owner.
    unsafe {
        let fd = check_errno(libc::signalfd(
            -1,
            &set,
            libc::SFD_CLOEXEC | libc::SFD_NONBLOCK,
        ))?;
        Ok(OwnedFd::from_raw_fd(fd))
    }
}

/// Returns the next pending signal and the pid of its sender. The pid is 0 for the kernel and for
/// processes outside the shim's pid namespace.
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

/// Returns a [`poll`] entry that waits for input. A negative descriptor is ignored.
pub fn poll_input(fd: RawFd) -> libc::pollfd {
    libc::pollfd {
        fd,
        events: libc::POLLIN,
        revents: 0,
    }
}

/// Waits up to `timeout_ms` for an event on one of the descriptors; -1 waits indefinitely.
pub fn poll(descriptors: &mut [libc::pollfd], timeout_ms: c_int) {
    // SAFETY: the slice is valid for its length. EINTR is treated like a timeout, since callers
    // recheck their state.
    unsafe {
        libc::poll(
            descriptors.as_mut_ptr(),
            descriptors.len() as libc::nfds_t,
            timeout_ms,
        )
    };
}

/// Returns the start time of a process in clock ticks since boot (field 22 of `/proc/<pid>/stat`).
pub fn start_time(pid: pid_t) -> Option<u64> {
    stat_field(&pid.to_string(), 22)
}

/// Returns the address and length of this process's arguments, from which the kernel serves
/// `/proc/<pid>/cmdline`.
pub fn argv_range() -> Option<(usize, usize)> {
    let [start, end] = [48, 49].map(|it| stat_field("self", it));
    let (start, end) = (start? as usize, end? as usize);
    (start > 0 && end > start).then(|| (start, end - start))
}

/// Returns a numeric field of `/proc/<process>/stat` that follows the name. Fields are numbered as
/// in proc(5).
fn stat_field(process: &str, number: usize) -> Option<u64> {
    let name = CString::new(format!("/proc/{process}/stat")).ok()?;
    let file = openat(libc::AT_FDCWD, &name, libc::O_RDONLY, 0).ok()?;
    // Large enough for all fields that the shim uses; the kernel returns them in a single read.
    let mut stat = [0; 1024];
    let length = read(file.as_raw_fd(), &mut stat).ok()?;
    // The name (field 2) is in parentheses and may contain any character, so parse from the last
    // `)`.
    let name_end = stat[..length].iter().rposition(|it| *it == b')')?;
    std::str::from_utf8(&stat[name_end + 1..length])
        .ok()?
        .split_ascii_whitespace()
        .nth(number.checked_sub(3)?)?
        .parse()
        .ok()
}

/// Returns the pid of this process in the pid namespace of the mounted `/proc`.
pub fn own_pid_in_proc() -> Option<pid_t> {
    std::fs::read_link("/proc/self")
        .ok()?
        .to_str()?
        .parse()
        .ok()
}

/// Opens a pidfd, which becomes readable when the process exits.
pub fn pidfd_open(pid: pid_t) -> io::Result<OwnedFd> {
    // SAFETY: the call takes no pointers, and the new descriptor has no other owner.
    unsafe {
        let fd = libc::syscall(libc::SYS_pidfd_open, pid, 0);
        Ok(OwnedFd::from_raw_fd(check_errno(fd as c_int)?))
    }
}

/// Returns the temporary name under which a file is written before it is renamed into place.
fn temp_name(name: &CStr) -> io::Result<CString> {
    let mut bytes = name.to_bytes().to_vec();
    bytes.extend_from_slice(b".tmp");
    CString::new(bytes).map_err(|_| io::Error::from(io::ErrorKind::InvalidInput))
}

/// Preallocates `bytes` of disk space for `name`, so that [`write_file`] succeeds on a full disk.
pub fn reserve_file(dir: RawFd, name: &CStr, bytes: usize) -> io::Result<()> {
    let flags = libc::O_WRONLY | libc::O_CREAT | libc::O_TRUNC;
    let mut file = File::from(openat(dir, &temp_name(name)?, flags, 0o644)?);
    // Write real data, because a hole allocates no blocks.
    file.write_all(&vec![b'\n'; bytes])
}

/// Writes a file atomically through a temporary file, using any space preallocated by
/// [`reserve_file`]. There is no fsync: the file only has to outlive this process, because a host
/// crash also ends the task and makes its state irrelevant.
pub fn write_file(dir: RawFd, name: &CStr, content: &[u8]) -> io::Result<()> {
    let temp_path = temp_name(name)?;
    // No `O_TRUNC`, which would release the reserved space.
    let flags = libc::O_WRONLY | libc::O_CREAT;
    let mut file = File::from(openat(dir, &temp_path, flags, 0o644)?);
    file.write_all(content)?;
    if file.metadata()?.len() > content.len() as u64 {
        file.set_len(content.len() as u64)?;
    }
    // SAFETY: both names are NUL-terminated.
    check_errno(unsafe { libc::renameat(dir, temp_path.as_ptr(), dir, name.as_ptr()) })?;
    Ok(())
}
