//! From fork to exec: what the task's first process does to itself.

use crate::{
    protocol::{BindMount, ShimSpec},
    sys,
};
use libc::{c_char, pid_t};
use std::{
    ffi::{CStr, CString},
    io,
    os::{
        fd::{AsRawFd, FromRawFd, OwnedFd, RawFd},
        unix::ffi::OsStrExt,
    },
    ptr,
};

unsafe extern "C" {
    /// The environment that `execvp` passes on and looks `PATH` up in.
    static mut environ: *const *const c_char;
}

/// A number names a descriptor of this process there.
const PROC_SELF_FD: &CStr = c"/proc/self/fd";

/// Where the three standard descriptors come from.
pub struct StdioFds {
    pub stdin: RawFd,
    pub stdout: RawFd,
    pub stderr: RawFd,
}

/// The task's cgroups, open: while paths lead where we mean. The failure is as that of [`become_task`].
pub fn open_cgroups(spec: &ShimSpec<'_>) -> Result<Vec<OwnedFd>, (String, io::Error)> {
    let open = |file: &&CStr| {
        let result = sys::openat(libc::AT_FDCWD, file, libc::O_WRONLY, 0);
        result.map_err(|error| {
            (
                format!("cannot join cgroup {}", file.to_string_lossy()),
                error,
            )
        })
    };
    spec.cgroups.iter().map(open).collect()
}

/// Moves this process into cgroups: before all else, for what follows is the task's and not ours.
pub fn join_cgroups(cgroups: &[OwnedFd]) -> Result<(), (String, io::Error)> {
    cgroups.iter().try_for_each(|file| {
        // "0" is the writer itself.
        let result = sys::write(file.as_raw_fd(), b"0");
        result
            .map(drop)
            .map_err(|error| ("cannot join cgroup".into(), error))
    })
}

/// Sees to it that no program runs with more rights than its caller's: `su` would believe an `/etc/shadow`
/// of the task's.
pub fn set_no_new_privs() -> io::Result<()> {
    // SAFETY: a plain system call.
    sys::check_errno(unsafe { libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) }).map(drop)
}

/// Prepares the process, and executes as long as `parent` lives, if there is one to live with. Returns only on failure,
/// with the step that failed.
pub fn exec_task(
    spec: &ShimSpec<'_>,
    stdio: &StdioFds,
    parent: Option<pid_t>,
) -> (String, io::Error) {
    match setup_and_exec(spec, stdio, parent) {
        Ok(never) => match never {},
        Err(failure) => failure,
    }
}

enum Never {}

/// The folder to work in. A task can have others mounted over those above it, with links that lead where its user
/// may not go: so it is found before, and has to be the same behind the mounts.
pub struct WorkingDir<'a> {
    path: &'a CStr,
    id: FileId,
}

/// Device and inode.
pub type FileId = (u64, u64);

/// Which file or folder that is.
pub fn file_id(file: &impl AsRawFd) -> io::Result<FileId> {
    let stat = sys::fstat(file)?;
    Ok((stat.st_dev, stat.st_ino))
}

impl WorkingDir<'_> {
    /// Finds it where paths are the machine's. The failure is as that of [`become_task`].
    pub fn resolve(path: &CStr) -> Result<WorkingDir<'_>, (String, io::Error)> {
        let (_, id) = open_dir(path)?;
        Ok(WorkingDir { path, id })
    }

    /// Makes it the working directory.
    pub fn enter(&self) -> Result<(), (String, io::Error)> {
        let (dir, id) = open_dir(self.path)?;
        if id != self.id {
            let error = io::Error::other("another directory is mounted over it");
            return Err(chdir_error(self.path, error));
        }
        // SAFETY: an open descriptor.
        let result = sys::check_errno(unsafe { libc::fchdir(dir.as_raw_fd()) });
        result
            .map(drop)
            .map_err(|error| chdir_error(self.path, error))
    }
}

fn open_dir(path: &CStr) -> Result<(OwnedFd, FileId), (String, io::Error)> {
    let opened = sys::openat(libc::AT_FDCWD, path, libc::O_PATH | libc::O_DIRECTORY, 0);
    let dir_and_id = opened.and_then(|it| Ok((file_id(&it)?, it)));
    let dir_and_id = dir_and_id.map(|(id, it)| (it, id));
    dir_and_id.map_err(|error| chdir_error(path, error))
}

fn chdir_error(path: &CStr, error: io::Error) -> (String, io::Error) {
    (
        format!("cannot change directory to {}", path.to_string_lossy()),
        error,
    )
}

fn setup_and_exec(
    spec: &ShimSpec<'_>,
    stdio: &StdioFds,
    parent: Option<pid_t>,
) -> Result<Never, (String, io::Error)> {
    let failed_step = |step: &'static str| move |error: io::Error| (step.to_owned(), error);
    if !bypasses_shell(spec) {
        sys::start_session();
    }

    if let Some(score) = spec.oom_score_adj {
        // Best effort: lowering needs a privilege that not every agent has. Before the mounts: one of them
        // may cover `/proc`.
        let _ = std::fs::write("/proc/self/oom_score_adj", score.to_bytes());
    }
    // Only a volume can lead its path elsewhere.
    let cwd_to_verify = spec.cwd.filter(|_| !spec.binds.is_empty());
    let working_dir = cwd_to_verify.map(WorkingDir::resolve).transpose()?;
    if spec.mount_namespace {
        setup_mounts(spec)?;
    }
    for (target, source) in [stdio.stdin, stdio.stdout, stdio.stderr]
        .into_iter()
        .enumerate()
    {
        // SAFETY: both are open descriptors. The sources are above 2 (see `above_standard`),
        // so none is overwritten before it was used.
        sys::check_errno(unsafe { libc::dup2(source, target as RawFd) })
            .map_err(failed_step("cannot redirect stdio"))?;
    }
    if spec.tty.is_some() {
        // SAFETY: a plain system call. The session is new and has no other terminal.
        sys::check_errno(unsafe { libc::ioctl(0, libc::TIOCSCTTY, 0) })
            .map_err(failed_step("cannot set the controlling terminal"))?;
    }
    match (working_dir, spec.cwd) {
        (Some(working_dir), _) => working_dir.enter()?,
        (None, Some(path)) => sys::trampoline(path).map_err(|error| chdir_error(path, error))?,
        (None, None) => {}
    }
    // Behind all that opens files, of which the task may have few.
    for limit in &spec.rlimits {
        let value = libc::rlimit {
            rlim_cur: limit.soft,
            rlim_max: limit.hard,
        };
        // SAFETY: `value` is a valid rlimit; the kernel refuses unknown resources.
        sys::check_errno(unsafe { libc::setrlimit(limit.resource as _, &value) })
            .map_err(|error| (format!("cannot set rlimit {}", limit.resource), error))?;
    }
    if let Some((uid, gid)) = spec.user {
        // SAFETY: the slice is valid for its length. Groups go first, while we still may.
        unsafe {
            sys::check_errno(libc::setgroups(spec.groups.len(), spec.groups.as_ptr()))
                .and_then(|_| sys::check_errno(libc::setgid(gid)))
                .and_then(|_| sys::check_errno(libc::setuid(uid)))
                .map_err(|error| (format!("cannot switch to user {uid}:{gid}"), error))?;
        }
    }
    // SAFETY: plain system calls. The death signal is set after the change of user, which
    // clears it; the parent may have died before, then nobody would be told.
    unsafe {
        libc::umask(0o022);
        sys::check_errno(libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL))
            .map_err(failed_step("cannot set the parent-death signal"))?;
    }
    // Who covers files of the machine for himself alone must not run programs of root's that read them. And without mounts
    // of its own a task sees what others, who are root in their containers, have made programs of root's.
    let mounts_over_host_path = spec
        .binds
        .iter()
        .any(|it| !is_in_task_writable_dir(it.to, spec));
    if !runs_as_root(spec) && (mounts_over_host_path || !spec.mount_namespace) {
        set_no_new_privs().map_err(failed_step("cannot set no_new_privs"))?;
    }
    // SAFETY: a plain system call. Of who died before the death signal was set nobody tells us.
    if parent.is_some_and(|it| it != unsafe { libc::getppid() }) {
        return Err((
            "the shim exited before the task started".into(),
            io::ErrorKind::NotFound.into(),
        ));
    }
    sys::unblock_signals();
    Err(exec_program(spec))
}

/// Whether the task runs with all rights that we have.
pub fn runs_as_root(spec: &ShimSpec<'_>) -> bool {
    spec.user.is_none_or(|(uid, _)| uid == 0)
}

/// Whether a path is in a folder of the task's own: one in which [`sys::find`] follows no link, and that it does not
/// leave again.
fn is_in_task_writable_dir(path: &CStr, spec: &ShimSpec<'_>) -> bool {
    let matched = sys::innermost_dir(path, &spec.task_writable_dirs);
    matched.is_some_and(|(_, rest)| rest.split(|it| *it == b'/').all(|it| it != b".."))
}

/// Whether a program takes the place of its shell. Then the shim leads the session, as the shell would: programs call
/// `setsid`, which no leader may. Only an init can do so, whom the signals to its group do not reach.
pub fn bypasses_shell(spec: &ShimSpec<'_>) -> bool {
    !spec.direct_argv.is_empty()
        && spec.pid_namespace
        && spec.join_pid.is_none()
        && spec.tty.is_none()
        && spec.env.iter().all(|it| is_preserved_by_shell(it))
}

/// Whether a shell hands a variable on to its programs as it is.
fn is_preserved_by_shell(variable: &CStr) -> bool {
    let name = variable
        .to_bytes()
        .split(|it| *it == b'=')
        .next()
        .unwrap_or_default();
    let is_letter = |it: &u8| it.is_ascii_alphabetic() || *it == b'_';
    name.first().is_some_and(is_letter)
        && name.iter().all(|it| is_letter(it) || it.is_ascii_digit())
        && ![&b"PWD"[..], b"OLDPWD", b"IFS", b"OPTIND"].contains(&name)
}

fn exec_program(spec: &ShimSpec<'_>) -> (String, io::Error) {
    let Some(program) = spec.program else {
        return ("cannot execute".into(), io::ErrorKind::InvalidInput.into());
    };
    let to_pointers = |strings: &[&CStr]| -> Vec<*const c_char> {
        strings
            .iter()
            .map(|it| it.as_ptr())
            .chain([ptr::null()])
            .collect()
    };
    let run = |program: &CStr, arguments: &[&CStr], environment: &[&CStr]| {
        let arguments = to_pointers(arguments);
        let environment = to_pointers(environment);
        // SAFETY: both arrays end in NULL and live until exec; nobody else reads `environ` meanwhile. In memory that
        // the shim has as well (`sys::spawn`), it is left with theirs, which never goes.
        unsafe {
            environ = environment.leak().as_ptr();
            libc::execvp(program.as_ptr(), arguments.as_ptr());
        }
    };
    if let Some(first) = spec.direct_argv.first()
        && bypasses_shell(spec)
        && let Ok(pwd) = std::env::current_dir()
    {
        // The one thing that the shell adds.
        let pwd = [b"PWD=", pwd.as_os_str().as_bytes()].concat();
        let pwd = CString::new(pwd).unwrap_or_default();
        let environment: Vec<&CStr> = spec.env.iter().copied().chain([&*pwd]).collect();
        run(first, &spec.direct_argv, &environment);
        // The shell says why there is none, in its words.
    }
    run(program, &spec.args, &spec.env);
    let error = io::Error::last_os_error();
    let program = program.to_string_lossy();
    // The kernel says the same of both.
    let program_exists =
        error.kind() == io::ErrorKind::NotFound && std::path::Path::new(&*program).exists();
    let qualifier = if program_exists {
        "the interpreter of "
    } else {
        ""
    };
    (format!("cannot execute {qualifier}{program}"), error)
}

/// Enters a new mount namespace. Below a `chroot` this fails: `/` is no mount point there.
pub fn unshare_mount_namespace() -> io::Result<()> {
    let null = ptr::null::<c_char>();
    // Mounts of the host go on to appear here, ours do not appear there.
    let flags = libc::MS_REC | libc::MS_SLAVE;
    // SAFETY: paths end in NUL, absent arguments are NULL, as mount allows.
    unsafe {
        sys::check_errno(libc::unshare(libc::CLONE_NEWNS))?;
        sys::check_errno(libc::mount(null, c"/".as_ptr(), null, flags, ptr::null()))?;
    }
    Ok(())
}

/// Mounts the `/proc` of this process' pid namespace.
pub fn mount_proc() -> io::Result<()> {
    let flags = libc::MS_NOSUID | libc::MS_NODEV | libc::MS_NOEXEC;
    let proc = c"proc".as_ptr();
    // SAFETY: paths end in NUL, absent arguments are NULL, as mount allows.
    sys::check_errno(unsafe { libc::mount(proc, c"/proc".as_ptr(), proc, flags, ptr::null()) })?;
    Ok(())
}

fn setup_mounts(spec: &ShimSpec<'_>) -> Result<(), (String, io::Error)> {
    unshare_mount_namespace()
        .map_err(|error| ("cannot create a mount namespace".to_owned(), error))?;
    for dir in spec.nosuid_dirs.iter().filter(|_| !runs_as_root(spec)) {
        match remount_nosuid_nodev(dir) {
            // A disk that was taken out.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            // One that does not work keeps no task from running, and gives no rights either.
            Err(_) => set_no_new_privs().map_err(|error| {
                let dir = dir.to_string_lossy();
                (format!("cannot disable setuid programs in {dir}"), error)
            })?,
            Ok(()) => {}
        }
    }
    if !spec.binds.is_empty() {
        // One of them may cover `/proc`, and the others must not be led elsewhere by what the task has put there.
        sys::trampoline(PROC_SELF_FD).map_err(|error| chdir_error(PROC_SELF_FD, error))?;
    }
    for bind in &spec.binds {
        mount_volume(bind, spec).map_err(|error| {
            (
                format!(
                    "cannot mount {} at {}",
                    bind.from.to_string_lossy(),
                    bind.to.to_string_lossy()
                ),
                error,
            )
        })?;
    }
    if spec.pid_namespace {
        mount_proc().map_err(|error| ("cannot mount /proc".to_owned(), error))?;
    }
    Ok(())
}

/// Mounts a folder at its own place, where nothing in it can give rights: who is root in a container may have put a
/// `su` of his own there, or the disk of the machine. So it is for all that is mounted in the folder.
fn remount_nosuid_nodev(dir: &CStr) -> io::Result<()> {
    bind_mount(dir, dir)?;
    match sys::add_mount_flags_recursive(dir, libc::MOUNT_ATTR_NOSUID | libc::MOUNT_ATTR_NODEV) {
        // An older kernel, or a filter that does not know the call, for we may mount. What is mounted in the folder
        // stays as it is then.
        Err(error) if matches!(error.raw_os_error(), Some(libc::ENOSYS | libc::EPERM)) => {
            sys::add_mount_flags(dir, libc::MS_NOSUID | libc::MS_NODEV)
        }
        result => result,
    }
}

fn bind_mount(from: &CStr, to: &CStr) -> io::Result<()> {
    let null = ptr::null::<c_char>();
    let flags = libc::MS_BIND | libc::MS_REC;
    // SAFETY: paths end in NUL, absent arguments are NULL.
    sys::check_errno(unsafe { libc::mount(from.as_ptr(), to.as_ptr(), null, flags, ptr::null()) })
        .map(drop)
}

/// Finds what a task is to see elsewhere. Where it does not write itself, that has to be what its user could reach:
/// mounted elsewhere, a file is not guarded by the folders above it any more.
fn open_volume_source(path: &CStr, spec: &ShimSpec<'_>) -> io::Result<OwnedFd> {
    let open = || sys::open_mount_path(path, &spec.task_writable_dirs);
    match spec.user.filter(|_| !runs_as_root(spec)) {
        Some(user) if !is_in_task_writable_dir(path, spec) => {
            sys::with_fs_user(user, &spec.groups, open)
        }
        _ => open(),
    }
}

/// Mounts a volume. The working directory is [`DESCRIPTORS`].
fn mount_volume(volume: &BindMount<'_>, spec: &ShimSpec<'_>) -> io::Result<()> {
    // By descriptor: a task of the same user may swap what the names stand for.
    let fd_path = |fd: &OwnedFd| CString::new(fd.as_raw_fd().to_string());
    let (from, to) = (
        open_volume_source(volume.from, spec)?,
        sys::open_mount_path(volume.to, &spec.task_writable_dirs)?,
    );
    bind_mount(&fd_path(&from)?, &fd_path(&to)?)?;
    if volume.read_only {
        // The kernel takes read-only in a second step only, at what is mounted there now.
        let mounted = sys::open_mount_path(volume.to, &spec.task_writable_dirs)?;
        sys::add_mount_flags(&fd_path(&mounted)?, libc::MS_RDONLY)?;
    }
    Ok(())
}

/// Moves a descriptor out of the way of 0, 1 and 2.
pub fn move_above_stdio(fd: OwnedFd) -> io::Result<OwnedFd> {
    if fd.as_raw_fd() > 2 {
        return Ok(fd);
    }
    // SAFETY: an open descriptor of ours; the copy is ours alone.
    unsafe {
        let copy = sys::check_errno(libc::fcntl(fd.as_raw_fd(), libc::F_DUPFD_CLOEXEC, 3))?;
        Ok(OwnedFd::from_raw_fd(copy))
    }
}
