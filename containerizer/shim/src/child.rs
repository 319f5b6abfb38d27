//! From fork to exec: what the task's first process does to itself.

use crate::{
    protocol::{Bind, Spec},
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
const DESCRIPTORS: &CStr = c"/proc/self/fd";

/// Where the three standard descriptors come from.
pub struct Streams {
    pub stdin: RawFd,
    pub stdout: RawFd,
    pub stderr: RawFd,
}

/// The task's cgroups, open: while paths lead where we mean. The failure is as that of [`become_task`].
pub fn open_groups(spec: &Spec<'_>) -> Result<Vec<OwnedFd>, (String, io::Error)> {
    let open = |file: &&CStr| {
        let opened = sys::openat(libc::AT_FDCWD, file, libc::O_WRONLY, 0);
        opened.map_err(|error| (format!("join cgroup {}", file.to_string_lossy()), error))
    };
    spec.cgroups.iter().map(open).collect()
}

/// Moves this process into cgroups: before all else, for what follows is the task's and not ours.
pub fn join_groups(groups: &[OwnedFd]) -> Result<(), (String, io::Error)> {
    groups.iter().try_for_each(|file| {
        // "0" is the writer itself.
        let joined = sys::write(file.as_raw_fd(), b"0");
        joined
            .map(drop)
            .map_err(|error| ("join a cgroup".into(), error))
    })
}

/// Sees to it that no program runs with more rights than its caller's: `su` would believe an `/etc/shadow`
/// of the task's.
pub fn give_up_privileges() -> io::Result<()> {
    // SAFETY: a plain system call.
    sys::check(unsafe { libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) }).map(drop)
}

/// Prepares the process, and executes as long as `parent` lives, if there is one to live with. Returns only on failure,
/// with the step that failed.
pub fn become_task(
    spec: &Spec<'_>,
    streams: &Streams,
    parent: Option<pid_t>,
) -> (String, io::Error) {
    match prepare(spec, streams, parent) {
        Ok(never) => match never {},
        Err(failure) => failure,
    }
}

enum Never {}

/// The folder to work in. A task can have others mounted over those above it, with links that lead where its user
/// may not go: so it is found before, and has to be the same behind the mounts.
pub struct Workplace<'a> {
    path: &'a CStr,
    identity: Identity,
}

/// Device and inode.
pub type Identity = (u64, u64);

/// Which file or folder that is.
pub fn identity(file: &impl AsRawFd) -> io::Result<Identity> {
    let found = sys::status(file)?;
    Ok((found.st_dev, found.st_ino))
}

impl Workplace<'_> {
    /// Finds it where paths are the machine's. The failure is as that of [`become_task`].
    pub fn find(path: &CStr) -> Result<Workplace<'_>, (String, io::Error)> {
        let (_, identity) = open_folder(path)?;
        Ok(Workplace { path, identity })
    }

    /// Makes it the working directory.
    pub fn enter(&self) -> Result<(), (String, io::Error)> {
        let (folder, identity) = open_folder(self.path)?;
        if identity != self.identity {
            let error = io::Error::other("another folder is mounted over it");
            return Err(not_entered(self.path, error));
        }
        // SAFETY: an open descriptor.
        let entered = sys::check(unsafe { libc::fchdir(folder.as_raw_fd()) });
        entered
            .map(drop)
            .map_err(|error| not_entered(self.path, error))
    }
}

fn open_folder(path: &CStr) -> Result<(OwnedFd, Identity), (String, io::Error)> {
    let opened = sys::openat(libc::AT_FDCWD, path, libc::O_PATH | libc::O_DIRECTORY, 0);
    let known = opened.and_then(|it| Ok((identity(&it)?, it)));
    let known = known.map(|(identity, it)| (it, identity));
    known.map_err(|error| not_entered(path, error))
}

fn not_entered(path: &CStr, error: io::Error) -> (String, io::Error) {
    (format!("enter {}", path.to_string_lossy()), error)
}

fn prepare(
    spec: &Spec<'_>,
    streams: &Streams,
    parent: Option<pid_t>,
) -> Result<Never, (String, io::Error)> {
    let at = |step: &'static str| move |error: io::Error| (step.to_owned(), error);
    if !is_direct(spec) {
        sys::lead_session();
    }

    if let Some(score) = spec.oom_score_adj {
        // Best effort: lowering needs a privilege that not every agent has. Before the mounts: one of them
        // may cover `/proc`.
        let _ = std::fs::write("/proc/self/oom_score_adj", score.to_bytes());
    }
    // Only a volume can lead its path elsewhere.
    let at_risk = spec.cwd.filter(|_| !spec.binds.is_empty());
    let workplace = at_risk.map(Workplace::find).transpose()?;
    if spec.mount_namespace {
        mounts(spec)?;
    }
    for (target, source) in [streams.stdin, streams.stdout, streams.stderr]
        .into_iter()
        .enumerate()
    {
        // SAFETY: both are open descriptors. The sources are above 2 (see `above_standard`),
        // so none is overwritten before it was used.
        sys::check(unsafe { libc::dup2(source, target as RawFd) }).map_err(at("set streams"))?;
    }
    if spec.tty.is_some() {
        // SAFETY: a plain system call. The session is new and has no other terminal.
        sys::check(unsafe { libc::ioctl(0, libc::TIOCSCTTY, 0) })
            .map_err(at("take the terminal"))?;
    }
    match (workplace, spec.cwd) {
        (Some(workplace), _) => workplace.enter()?,
        (None, Some(path)) => sys::enter(path).map_err(|error| not_entered(path, error))?,
        (None, None) => {}
    }
    // Behind all that opens files, of which the task may have few.
    for limit in &spec.rlimits {
        let value = libc::rlimit {
            rlim_cur: limit.soft,
            rlim_max: limit.hard,
        };
        // SAFETY: `value` is a valid rlimit; the kernel refuses unknown resources.
        sys::check(unsafe { libc::setrlimit(limit.resource as _, &value) })
            .map_err(|error| (format!("set rlimit {}", limit.resource), error))?;
    }
    if let Some((uid, gid)) = spec.user {
        // SAFETY: the slice is valid for its length. Groups go first, while we still may.
        unsafe {
            sys::check(libc::setgroups(spec.groups.len(), spec.groups.as_ptr()))
                .and_then(|_| sys::check(libc::setgid(gid)))
                .and_then(|_| sys::check(libc::setuid(uid)))
                .map_err(|error| (format!("become user {uid}:{gid}"), error))?;
        }
    }
    // SAFETY: plain system calls. The death signal is set after the change of user, which
    // clears it; the parent may have died before, then nobody would be told.
    unsafe {
        libc::umask(0o022);
        sys::check(libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL))
            .map_err(at("bind the task's life to the shim's"))?;
    }
    // Who covers files of the machine for himself alone must not run programs of root's that read them. And without mounts
    // of its own a task sees what others, who are root in their containers, have made programs of root's.
    let covers = spec.binds.iter().any(|it| !is_beneath(it.to, spec));
    if !is_root(spec) && (covers || !spec.mount_namespace) {
        give_up_privileges().map_err(at("give up further privileges"))?;
    }
    // SAFETY: a plain system call. Of who died before the death signal was set nobody tells us.
    if parent.is_some_and(|it| it != unsafe { libc::getppid() }) {
        return Err(("find the shim".into(), io::ErrorKind::NotFound.into()));
    }
    sys::reset_signals();
    Err(execute(spec))
}

/// Whether the task runs with all rights that we have.
pub fn is_root(spec: &Spec<'_>) -> bool {
    spec.user.is_none_or(|(uid, _)| uid == 0)
}

/// Whether a path is in a folder of the task's own: one in which [`sys::find`] follows no link, and that it does not
/// leave again.
fn is_beneath(path: &CStr, spec: &Spec<'_>) -> bool {
    let found = sys::innermost(path, &spec.beneath);
    found.is_some_and(|(_, rest)| rest.split(|it| *it == b'/').all(|it| it != b".."))
}

/// Whether a program takes the place of its shell. Then the shim leads the session, as the shell would: programs call
/// `setsid`, which no leader may. Only an init can do so, whom the signals to its group do not reach.
pub fn is_direct(spec: &Spec<'_>) -> bool {
    !spec.words.is_empty()
        && spec.pid_namespace
        && spec.join.is_none()
        && spec.tty.is_none()
        && spec.env.iter().all(|it| passes_a_shell(it))
}

/// Whether a shell hands a variable on to its programs as it is.
fn passes_a_shell(line: &CStr) -> bool {
    let name = line
        .to_bytes()
        .split(|it| *it == b'=')
        .next()
        .unwrap_or_default();
    let is_letter = |it: &u8| it.is_ascii_alphabetic() || *it == b'_';
    name.first().is_some_and(is_letter)
        && name.iter().all(|it| is_letter(it) || it.is_ascii_digit())
        && ![&b"PWD"[..], b"OLDPWD", b"IFS", b"OPTIND"].contains(&name)
}

fn execute(spec: &Spec<'_>) -> (String, io::Error) {
    let Some(program) = spec.program else {
        return ("execute".into(), io::ErrorKind::InvalidInput.into());
    };
    let pointers = |texts: &[&CStr]| -> Vec<*const c_char> {
        texts
            .iter()
            .map(|it| it.as_ptr())
            .chain([ptr::null()])
            .collect()
    };
    let run = |program: &CStr, arguments: &[&CStr], environment: &[&CStr]| {
        let arguments = pointers(arguments);
        let environment = pointers(environment);
        // SAFETY: both arrays end in NULL and live until exec; nobody else reads `environ` meanwhile. In memory that
        // the shim has as well (`sys::spawn`), it is left with theirs, which never goes.
        unsafe {
            environ = environment.leak().as_ptr();
            libc::execvp(program.as_ptr(), arguments.as_ptr());
        }
    };
    if let Some(first) = spec.words.first()
        && is_direct(spec)
        && let Ok(place) = std::env::current_dir()
    {
        // The one thing that the shell adds.
        let place = [b"PWD=", place.as_os_str().as_bytes()].concat();
        let place = CString::new(place).unwrap_or_default();
        let environment: Vec<&CStr> = spec.env.iter().copied().chain([&*place]).collect();
        run(first, &spec.words, &environment);
        // The shell says why there is none, in its words.
    }
    run(program, &spec.args, &spec.env);
    let error = io::Error::last_os_error();
    let program = program.to_string_lossy();
    // The kernel says the same of both.
    let found = error.kind() == io::ErrorKind::NotFound && std::path::Path::new(&*program).exists();
    let what = if found { "the interpreter of " } else { "" };
    (format!("execute {what}{program}"), error)
}

/// Enters a new mount namespace. Below a `chroot` this fails: `/` is no mount point there.
pub fn own_mounts() -> io::Result<()> {
    let none = ptr::null::<c_char>();
    // Mounts of the host go on to appear here, ours do not appear there.
    let flags = libc::MS_REC | libc::MS_SLAVE;
    // SAFETY: paths end in NUL, absent arguments are NULL, as mount allows.
    unsafe {
        sys::check(libc::unshare(libc::CLONE_NEWNS))?;
        sys::check(libc::mount(none, c"/".as_ptr(), none, flags, ptr::null()))?;
    }
    Ok(())
}

/// Mounts the `/proc` of this process' pid namespace.
pub fn own_proc() -> io::Result<()> {
    let flags = libc::MS_NOSUID | libc::MS_NODEV | libc::MS_NOEXEC;
    let proc = c"proc".as_ptr();
    // SAFETY: paths end in NUL, absent arguments are NULL, as mount allows.
    sys::check(unsafe { libc::mount(proc, c"/proc".as_ptr(), proc, flags, ptr::null()) })?;
    Ok(())
}

fn mounts(spec: &Spec<'_>) -> Result<(), (String, io::Error)> {
    own_mounts().map_err(|error| ("make a mount namespace".to_owned(), error))?;
    for folder in spec.harmless.iter().filter(|_| !is_root(spec)) {
        match make_harmless(folder) {
            // A disk that was taken out.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            // One that does not work keeps no task from running, and gives no rights either.
            Err(_) => give_up_privileges().map_err(|error| {
                let folder = folder.to_string_lossy();
                (format!("keep {folder} from giving rights"), error)
            })?,
            Ok(()) => {}
        }
    }
    if !spec.binds.is_empty() {
        // One of them may cover `/proc`, and the others must not be led elsewhere by what the task has put there.
        sys::enter(DESCRIPTORS).map_err(|error| not_entered(DESCRIPTORS, error))?;
    }
    for bind in &spec.binds {
        mount_bind(bind, spec).map_err(|error| {
            (
                format!(
                    "mount {} at {}",
                    bind.from.to_string_lossy(),
                    bind.to.to_string_lossy()
                ),
                error,
            )
        })?;
    }
    if spec.pid_namespace {
        own_proc().map_err(|error| ("mount /proc".to_owned(), error))?;
    }
    Ok(())
}

/// Mounts a folder at its own place, where nothing in it can give rights: who is root in a container may have put a
/// `su` of his own there, or the disk of the machine. So it is for all that is mounted in the folder.
fn make_harmless(folder: &CStr) -> io::Result<()> {
    bind(folder, folder)?;
    match sys::restrict_all(folder, libc::MOUNT_ATTR_NOSUID | libc::MOUNT_ATTR_NODEV) {
        // An older kernel, or a filter that does not know the call, for we may mount. What is mounted in the folder
        // stays as it is then.
        Err(error) if matches!(error.raw_os_error(), Some(libc::ENOSYS | libc::EPERM)) => {
            sys::restrict(folder, libc::MS_NOSUID | libc::MS_NODEV)
        }
        done => done,
    }
}

fn bind(from: &CStr, to: &CStr) -> io::Result<()> {
    let none = ptr::null::<c_char>();
    let flags = libc::MS_BIND | libc::MS_REC;
    // SAFETY: paths end in NUL, absent arguments are NULL.
    sys::check(unsafe { libc::mount(from.as_ptr(), to.as_ptr(), none, flags, ptr::null()) })
        .map(drop)
}

/// Finds what a task is to see elsewhere. Where it does not write itself, that has to be what its user could reach:
/// mounted elsewhere, a file is not guarded by the folders above it any more.
fn find_source(path: &CStr, spec: &Spec<'_>) -> io::Result<OwnedFd> {
    let find = || sys::find(path, &spec.beneath);
    match spec.user.filter(|_| !is_root(spec)) {
        Some(user) if !is_beneath(path, spec) => sys::as_user(user, &spec.groups, find),
        _ => find(),
    }
}

/// Mounts a volume. The working directory is [`DESCRIPTORS`].
fn mount_bind(it: &Bind<'_>, spec: &Spec<'_>) -> io::Result<()> {
    // By descriptor: a task of the same user may swap what the names stand for.
    let name = |fd: &OwnedFd| CString::new(fd.as_raw_fd().to_string());
    let (from, to) = (
        find_source(it.from, spec)?,
        sys::find(it.to, &spec.beneath)?,
    );
    bind(&name(&from)?, &name(&to)?)?;
    if it.read_only {
        // The kernel takes read-only in a second step only, at what is mounted there now.
        let mounted = sys::find(it.to, &spec.beneath)?;
        sys::restrict(&name(&mounted)?, libc::MS_RDONLY)?;
    }
    Ok(())
}

/// Moves a descriptor out of the way of 0, 1 and 2.
pub fn above_standard(fd: OwnedFd) -> io::Result<OwnedFd> {
    if fd.as_raw_fd() > 2 {
        return Ok(fd);
    }
    // SAFETY: an open descriptor of ours; the copy is ours alone.
    unsafe {
        let copy = sys::check(libc::fcntl(fd.as_raw_fd(), libc::F_DUPFD_CLOEXEC, 3))?;
        Ok(OwnedFd::from_raw_fd(copy))
    }
}
