//! Setup of the task's main process between fork and exec: cgroups, mounts, stdio, rlimits, user
//! and restrictions.

use crate::{
    cgroup_view,
    namespaces::TaskNamespaces,
    network,
    protocol::{BindMount, ShimSpec},
    restrictions, root_fs, sys,
    user_namespace::UserNamespace,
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
    /// The environment that `execvp` passes to the program and reads `PATH` from.
    static mut environ: *const *const c_char;
}

/// Directory in which each open file descriptor of this process is named by its number.
pub const PROC_SELF_FD: &CStr = c"/proc/self/fd";

const NO_USER_NAMESPACE: &str = "cannot create a user namespace; raise the host's sysctl \
    user.max_user_namespaces, or give the task the variable TEPUI_USER_NAMESPACE=false";

/// The file descriptors that become the task's stdin, stdout and stderr.
pub struct StdioFds {
    pub stdin: RawFd,
    pub stdout: RawFd,
    pub stderr: RawFd,
}

impl From<&[OwnedFd; 3]> for StdioFds {
    fn from([stdin, stdout, stderr]: &[OwnedFd; 3]) -> StdioFds {
        StdioFds {
            stdin: stdin.as_raw_fd(),
            stdout: stdout.as_raw_fd(),
            stderr: stderr.as_raw_fd(),
        }
    }
}

/// Opens the files through which a process joins the task's cgroups. Must be called before the
/// task's mounts can redirect these paths. Errors have the same form as in [`exec_task`].
pub fn open_cgroups(spec: &ShimSpec<'_>) -> Result<Vec<OwnedFd>, (String, io::Error)> {
    let open = |file: &&CStr| {
        let result = sys::openat(libc::AT_FDCWD, file, libc::O_WRONLY, 0);
        result.map_err(|error| join_error(file, error))
    };
    spec.cgroups.iter().map(open).collect()
}

/// Moves this process into the cgroups. Called first, so that all later work is charged to the task
/// and not to the shim. `cgroups` is the result of [`open_cgroups`] for the same spec.
pub fn join_cgroups(spec: &ShimSpec<'_>, cgroups: &[OwnedFd]) -> Result<(), (String, io::Error)> {
    cgroups
        .iter()
        .zip(&spec.cgroups)
        .try_for_each(|(file, path)| {
            // "0" stands for the writing process.
            let result = sys::write(file.as_raw_fd(), b"0");
            result.map(drop).map_err(|error| join_error(path, error))
        })
}

fn join_error(path: &CStr, error: io::Error) -> (String, io::Error) {
    (
        format!("cannot join cgroup {}", path.to_string_lossy()),
        error,
    )
}

/// Sets `no_new_privs`, so that no program runs with more privileges than its caller. Otherwise
/// `su` would trust an `/etc/shadow` supplied by the task.
pub fn set_no_new_privs() -> io::Result<()> {
    // SAFETY: the call takes no pointers.
    sys::check_errno(unsafe { libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) }).map(drop)
}

/// Sets up this process and executes the task's program. `joined` are the namespaces of the running
/// task that the command is for. If `parent` is given, fails unless that process is still the parent.
/// Returns only on failure, with a description of the failed step and its error.
pub fn exec_task(
    spec: &ShimSpec<'_>,
    stdio: &StdioFds,
    joined: Option<&TaskNamespaces>,
    parent: Option<pid_t>,
) -> (String, io::Error) {
    match prepare_task(spec, stdio, joined, parent) {
        Ok(()) => exec_program(spec, &spec.env),
        Err(failure) => failure,
    }
}

/// A working directory that is verified after mounting. A task can mount volumes over the
/// directory's ancestors, with symlinks to paths that its user may not access. The directory is
/// therefore resolved before the mounts, and must be the same one after them.
pub struct WorkingDir<'a> {
    path: &'a CStr,
    id: FileId,
}

/// Device and inode number of a file.
pub type FileId = (u64, u64);

/// Returns the device and inode number of an open file or directory.
pub fn file_id(file: &impl AsRawFd) -> io::Result<FileId> {
    let stat = sys::fstat(file)?;
    Ok((stat.st_dev, stat.st_ino))
}

impl WorkingDir<'_> {
    /// Resolves the directory; must be called in the host's mount namespace. Errors have the same
    /// form as in [`exec_task`].
    pub fn resolve(path: &CStr) -> Result<WorkingDir<'_>, (String, io::Error)> {
        let (_, id) = open_dir(path)?;
        Ok(WorkingDir { path, id })
    }

    /// Changes to the directory, provided that its path still leads to the same inode.
    pub fn enter(&self) -> Result<(), (String, io::Error)> {
        let (dir, id) = open_dir(self.path)?;
        if id != self.id {
            let error = io::Error::other("another directory is mounted over it");
            return Err(chdir_error(self.path, error));
        }
        // SAFETY: the descriptor is open.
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

/// Describes a failed `setrlimit`, with the name that the resource has in `rlimit_info`.
fn rlimit_error(resource: u32, error: io::Error) -> (String, io::Error) {
    let names = [
        (libc::RLIMIT_AS, "RLMT_AS"),
        (libc::RLIMIT_CORE, "RLMT_CORE"),
        (libc::RLIMIT_CPU, "RLMT_CPU"),
        (libc::RLIMIT_DATA, "RLMT_DATA"),
        (libc::RLIMIT_FSIZE, "RLMT_FSIZE"),
        (libc::RLIMIT_LOCKS, "RLMT_LOCKS"),
        (libc::RLIMIT_MEMLOCK, "RLMT_MEMLOCK"),
        (libc::RLIMIT_MSGQUEUE, "RLMT_MSGQUEUE"),
        (libc::RLIMIT_NICE, "RLMT_NICE"),
        (libc::RLIMIT_NOFILE, "RLMT_NOFILE"),
        (libc::RLIMIT_NPROC, "RLMT_NPROC"),
        (libc::RLIMIT_RSS, "RLMT_RSS"),
        (libc::RLIMIT_RTPRIO, "RLMT_RTPRIO"),
        (libc::RLIMIT_RTTIME, "RLMT_RTTIME"),
        (libc::RLIMIT_SIGPENDING, "RLMT_SIGPENDING"),
        (libc::RLIMIT_STACK, "RLMT_STACK"),
    ];
    let known = names
        .iter()
        .find(|it| i64::from(it.0) == i64::from(resource));
    let name = known.map_or_else(|| resource.to_string(), |it| it.1.to_owned());
    (format!("cannot set rlimit {name}"), error)
}

/// The part of [`exec_task`] before the exec.
pub fn prepare_task(
    spec: &ShimSpec<'_>,
    stdio: &StdioFds,
    joined: Option<&TaskNamespaces>,
    parent: Option<pid_t>,
) -> Result<(), (String, io::Error)> {
    let failed_step = |step: &'static str| move |error: io::Error| (step.to_owned(), error);
    if !bypasses_shell(spec) {
        sys::start_session();
    }

    if let Some(score) = spec.oom_score_adj {
        // Best effort: lowering the score needs a privilege that not every agent has. Done before
        // mounting, because a volume may hide `/proc`.
        let _ = std::fs::write("/proc/self/oom_score_adj", score.to_bytes());
    }
    // Only a volume can redirect the path of the working directory.
    let cwd_to_verify = spec.cwd.filter(|_| !spec.binds.is_empty());
    let working_dir = cwd_to_verify.map(WorkingDir::resolve).transpose()?;
    network::enter_namespaces(spec)?;
    if let Some(path) = spec.ipc_namespace {
        let namespace = sys::openat(libc::AT_FDCWD, path, libc::O_RDONLY, 0);
        let entered = namespace.and_then(|it| sys::setns(&it, libc::CLONE_NEWIPC));
        entered.map_err(failed_step("cannot join the IPC namespace"))?;
    }
    let new_map = spec.id_map.filter(|_| joined.is_none());
    let created = new_map.map(UserNamespace::create).transpose();
    let created = created.map_err(failed_step(NO_USER_NAMESPACE))?;
    let user_ns = created.as_ref().or_else(|| joined?.user_ns.as_ref());
    if let Some(dir) = spec.rootfs {
        root_fs::enter(spec, dir, user_ns)?;
    } else if spec.mount_namespace {
        setup_mounts(spec)?;
    }
    for (target, source) in [stdio.stdin, stdio.stdout, stdio.stderr]
        .into_iter()
        .enumerate()
    {
        // SAFETY: both are open descriptors. The sources are above 2 (see `move_above_stdio`), so
        // none is overwritten before it is used.
        sys::check_errno(unsafe { libc::dup2(source, target as RawFd) })
            .map_err(failed_step("cannot redirect stdio"))?;
    }
    if spec.tty.is_some() {
        // SAFETY: the call takes no pointers. The session is new and has no controlling terminal
        // yet.
        sys::check_errno(unsafe { libc::ioctl(0, libc::TIOCSCTTY, 0) })
            .map_err(failed_step("cannot set the controlling terminal"))?;
    }
    match (working_dir, spec.cwd) {
        (Some(working_dir), _) => working_dir.enter()?,
        (None, Some(path)) => sys::trampoline(path).map_err(|error| chdir_error(path, error))?,
        (None, None) => {}
    }
    if spec.image_cwd.is_some() {
        root_fs::protect_descriptors().map_err(failed_step("cannot open the task's /dev/null"))?;
    }
    // Set after all steps that open files, because the task's open-file limit may be low.
    for limit in &spec.rlimits {
        let value = libc::rlimit {
            rlim_cur: limit.soft,
            rlim_max: limit.hard,
        };
        // SAFETY: `value` is a valid rlimit; the kernel rejects unknown resources.
        sys::check_errno(unsafe { libc::setrlimit(limit.resource as _, &value) })
            .map_err(|error| rlimit_error(limit.resource, error))?;
    }
    // After the steps that need the host's root, and before the capabilities, which it resets.
    if let Some(namespace) = user_ns {
        let entered = namespace.enter(&spec.groups);
        entered.map_err(failed_step("cannot enter the user namespace"))?;
    }
    if let Some(dir) = spec.image_cwd {
        root_fs::enter_working_dir(dir).map_err(|error| chdir_error(dir, error))?;
    }
    restrictions::before_user_switch(spec)?;
    if let Some((uid, gid)) = spec.user {
        switch_user(spec, uid, gid)
            .map_err(|error| (format!("cannot switch to user {uid}:{gid}"), error))?;
    }
    // SAFETY: the calls take no pointers. The parent-death signal is set after switching users,
    // which clears it. A parent that has already died triggers no signal; that is checked below.
    unsafe {
        libc::umask(0o022);
        sys::check_errno(libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL))
            .map_err(failed_step("cannot set the parent-death signal"))?;
    }
    // A task that mounts over host files in its own namespace must not run setuid-root programs
    // that read them. A task without a mount namespace can see setuid-root programs created by
    // tasks that are root in their containers.
    let mounts_over_host_path = spec
        .binds
        .iter()
        .any(|it| !is_in_task_writable_dir(it.to, spec));
    let could_escalate = !runs_as_root(spec)
        && spec.image_cwd.is_none()
        && (mounts_over_host_path || !spec.mount_namespace);
    if spec.no_new_privs || could_escalate {
        set_no_new_privs().map_err(failed_step("cannot set no_new_privs"))?;
    }
    // SAFETY: the call takes no pointers. Detects a parent that died before the parent-death signal
    // was set.
    if parent.is_some_and(|it| it != unsafe { libc::getppid() }) {
        return Err((
            "the shim exited before the task started".into(),
            io::ErrorKind::NotFound.into(),
        ));
    }
    sys::unblock_signals();
    restrictions::before_exec(spec)
}

/// Takes the host's numbers. In a user namespace, the process has its groups already.
fn switch_user(spec: &ShimSpec<'_>, uid: u32, gid: u32) -> io::Result<()> {
    let (uid, gid) = if let Some(map) = spec.id_map {
        let inside = map.users.inside(uid).zip(map.groups.inside(gid));
        inside.ok_or(io::ErrorKind::InvalidInput)?
    } else {
        // SAFETY: the slice is valid for its length. Groups are set first, because `setuid` drops
        // the privilege to do so.
        sys::check_errno(unsafe { libc::setgroups(spec.groups.len(), spec.groups.as_ptr()) })?;
        (uid, gid)
    };
    // SAFETY: the calls take no pointers.
    unsafe {
        sys::check_errno(libc::setgid(gid))?;
        sys::check_errno(libc::setuid(uid)).map(drop)
    }
}

/// Returns whether the task keeps all of the shim's privileges: it runs as root or as the shim's
/// user.
pub fn runs_as_root(spec: &ShimSpec<'_>) -> bool {
    spec.user.is_none_or(|(uid, _)| uid == 0)
}

/// Returns whether a path is inside a task-writable directory, where [`sys::open_mount_path`]
/// follows no symlinks, and does not leave it through `..`.
fn is_in_task_writable_dir(path: &CStr, spec: &ShimSpec<'_>) -> bool {
    let matched = sys::innermost_dir(path, &spec.task_writable_dirs);
    matched.is_some_and(|(_, rest)| rest.split(|it| *it == b'/').all(|it| it != b".."))
}

/// Returns whether the program is executed directly instead of through a shell. The shim then leads
/// the session, as the shell would, because programs call `setsid`, which fails in a leader. This
/// requires the shim to be an init process, which is immune to signals sent to its process group.
pub fn bypasses_shell(spec: &ShimSpec<'_>) -> bool {
    !spec.direct_argv.is_empty()
        && spec.pid_namespace
        && spec.join_pid.is_none()
        && spec.rootfs.is_none()
        && spec.tty.is_none()
        && spec.env.iter().all(|it| is_preserved_by_shell(it))
}

/// Returns the name in `NAME=value`.
pub fn variable_name(variable: &CStr) -> &[u8] {
    let mut parts = variable.to_bytes().split(|byte| *byte == b'=');
    parts.next().unwrap_or_default()
}

/// Returns whether a shell would pass this `NAME=value` variable to its children unchanged.
fn is_preserved_by_shell(variable: &CStr) -> bool {
    let name = variable_name(variable);
    let is_letter = |it: &u8| it.is_ascii_alphabetic() || *it == b'_';
    name.first().is_some_and(is_letter)
        && name.iter().all(|it| is_letter(it) || it.is_ascii_digit())
        && ![&b"PWD"[..], b"OLDPWD", b"IFS", b"OPTIND"].contains(&name)
}

/// Returns only on failure, like [`exec_task`].
pub fn exec_program(spec: &ShimSpec<'_>, environment: &[&CStr]) -> (String, io::Error) {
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
        // SAFETY: both arrays are NULL-terminated and live until exec; nothing else reads `environ`
        // meanwhile. If memory is shared with the shim (`sys::vfork_spawn`), the shim is left with
        // the task's environment, so the array is leaked.
        unsafe {
            environ = environment.leak().as_ptr();
            libc::execvp(program.as_ptr(), arguments.as_ptr());
        }
    };
    if let Some(first) = spec.direct_argv.first()
        && bypasses_shell(spec)
        && let Ok(pwd) = std::env::current_dir()
    {
        // `PWD` is the only variable that the shell would add.
        let pwd = [b"PWD=", pwd.as_os_str().as_bytes()].concat();
        let pwd = CString::new(pwd).unwrap_or_default();
        let environment: Vec<&CStr> = environment.iter().copied().chain([&*pwd]).collect();
        run(first, &spec.direct_argv, &environment);
        // The exec failed: fall back to the shell, which reports the error in its usual wording.
    }
    run(program, &spec.args, environment);
    let error = io::Error::last_os_error();
    let program = program.to_string_lossy();
    // The kernel returns ENOENT both for a missing program and for a missing interpreter.
    let program_exists =
        error.kind() == io::ErrorKind::NotFound && std::path::Path::new(&*program).exists();
    let qualifier = if program_exists {
        "the interpreter of "
    } else {
        ""
    };
    (format!("cannot execute {qualifier}{program}"), error)
}

/// Enters a new mount namespace. Fails inside a `chroot`, where `/` is not a mount point.
pub fn unshare_mount_namespace() -> io::Result<()> {
    let null = ptr::null::<c_char>();
    // Host mounts still propagate into this namespace, but not the other way around.
    let flags = libc::MS_REC | libc::MS_SLAVE;
    // SAFETY: paths are NUL-terminated, and `mount` accepts NULL for the unused arguments.
    unsafe {
        sys::check_errno(libc::unshare(libc::CLONE_NEWNS))?;
        sys::check_errno(libc::mount(null, c"/".as_ptr(), null, flags, ptr::null()))?;
    }
    Ok(())
}

/// Mounts a `/proc` for the pid namespace of this process.
pub fn mount_proc() -> io::Result<()> {
    let flags = libc::MS_NOSUID | libc::MS_NODEV | libc::MS_NOEXEC;
    let proc = c"proc".as_ptr();
    // SAFETY: paths are NUL-terminated, and `mount` accepts NULL for the unused arguments.
    sys::check_errno(unsafe { libc::mount(proc, c"/proc".as_ptr(), proc, flags, ptr::null()) })?;
    Ok(())
}

fn setup_mounts(spec: &ShimSpec<'_>) -> Result<(), (String, io::Error)> {
    unshare_mount_namespace()
        .map_err(|error| ("cannot create a mount namespace".to_owned(), error))?;
    for dir in spec.nosuid_dirs.iter().filter(|_| !runs_as_root(spec)) {
        match remount_nosuid_nodev(dir) {
            // The disk has been removed.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            // A broken disk must neither block the task nor allow privilege escalation.
            Err(_) => set_no_new_privs().map_err(|error| {
                let dir = dir.to_string_lossy();
                (format!("cannot disable setuid programs in {dir}"), error)
            })?,
            Ok(()) => {}
        }
    }
    cgroup_view::mount(&spec.cgroup_views)
        .map_err(|error| ("cannot mount the task's cgroup".to_owned(), error))?;
    // Before the volumes, so that the task's own file takes precedence.
    network::mount_files(spec)?;
    if let Some(dir) = spec.shm {
        bind_mount(dir, c"/dev/shm")
            .map_err(|error| ("cannot mount /dev/shm".to_owned(), error))?;
    }
    if !spec.binds.is_empty() {
        // Done first because a volume may hide `/proc`, and files that the task puts there must not
        // redirect the remaining mounts.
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

/// Bind-mounts a directory onto itself with `nosuid` and `nodev`, including all submounts. A task
/// that is root in a container may have put its own `su` there, or a device node for the host's
/// disk.
fn remount_nosuid_nodev(dir: &CStr) -> io::Result<()> {
    bind_mount(dir, dir)?;
    match sys::add_mount_flags_recursive(dir, libc::MOUNT_ATTR_NOSUID | libc::MOUNT_ATTR_NODEV) {
        // `mount_setattr` is unavailable: the kernel is too old, or (since mounting is allowed) a
        // seccomp filter does not know the call. Submounts keep their flags in this case.
        Err(error) if matches!(error.raw_os_error(), Some(libc::ENOSYS | libc::EPERM)) => {
            sys::add_mount_flags(dir, libc::MS_NOSUID | libc::MS_NODEV)
        }
        result => result,
    }
}

/// Bind-mounts a path with all of its submounts.
pub fn bind_mount(from: &CStr, to: &CStr) -> io::Result<()> {
    let null = ptr::null::<c_char>();
    let flags = libc::MS_BIND | libc::MS_REC;
    // SAFETY: paths are NUL-terminated, and unused arguments are NULL.
    sys::check_errno(unsafe { libc::mount(from.as_ptr(), to.as_ptr(), null, flags, ptr::null()) })
        .map(drop)
}

/// Opens the source of a volume. Outside the task-writable directories it is opened with the task
/// user's permissions, because a file that is mounted elsewhere loses the protection of its parent
/// directories.
fn open_volume_source(path: &CStr, spec: &ShimSpec<'_>) -> io::Result<OwnedFd> {
    let open = || sys::open_mount_path(path, &spec.task_writable_dirs);
    match spec.user.filter(|_| !runs_as_root(spec)) {
        Some(user) if !is_in_task_writable_dir(path, spec) => {
            sys::with_fs_user(user, &spec.groups, open)
        }
        _ => open(),
    }
}

/// Bind-mounts a volume. The working directory must be [`PROC_SELF_FD`].
fn mount_volume(volume: &BindMount<'_>, spec: &ShimSpec<'_>) -> io::Result<()> {
    // Mount by descriptor: another task of the same user could swap the files behind the paths.
    let fd_path = |fd: &OwnedFd| CString::new(fd.as_raw_fd().to_string());
    let (from, to) = (
        open_volume_source(volume.from, spec)?,
        sys::open_mount_path(volume.to, &spec.task_writable_dirs)?,
    );
    bind_mount(&fd_path(&from)?, &fd_path(&to)?)?;
    if volume.read_only {
        // A bind mount can be made read-only only by a remount, which must target the new mount.
        let mounted = sys::open_mount_path(volume.to, &spec.task_writable_dirs)?;
        sys::add_mount_flags(&fd_path(&mounted)?, libc::MS_RDONLY)?;
    }
    Ok(())
}

/// Returns an equivalent file descriptor that is not 0, 1 or 2.
pub fn move_above_stdio(fd: OwnedFd) -> io::Result<OwnedFd> {
    if fd.as_raw_fd() > 2 {
        return Ok(fd);
    }
    // SAFETY: `fd` is open, and the duplicate has no other owner.
    unsafe {
        let copy = sys::check_errno(libc::fcntl(fd.as_raw_fd(), libc::F_DUPFD_CLOEXEC, 3))?;
        Ok(OwnedFd::from_raw_fd(copy))
    }
}
