//! Moves a task into the root file system of its image.
//!
//! The image controls every path in that file system, so the order of the steps matters. First the
//! shim copies the mounts that it needs from the host. Then it changes the root, after which no link
//! can lead to the host, and only then resolves and creates the mount points. `/proc` comes last,
//! because its links do lead to the host.
//!
//! Every file system that the task can write to is `nodev`, so the device nodes that it creates, or
//! that its image has, cannot be opened.
//!
//! For a task with a user namespace, the host's root mounts, and the namespace's root creates the
//! mount points.

use crate::{
    cgroup_view::{attach, clone_tree, path},
    child::{self, PROC_SELF_FD, file_id},
    hooks::HostView,
    protocol::ShimSpec,
    sys,
    user_namespace::{IdMap, UserNamespace},
};
use libc::{MS_NODEV, MS_NOEXEC, MS_NOSUID, MS_RDONLY, O_DIRECTORY, O_NOFOLLOW, O_PATH, c_ulong};
use std::{
    ffi::{CStr, CString},
    fs, io,
    os::{
        fd::{AsRawFd, OwnedFd},
        unix::fs::{MetadataExt, chown, symlink},
    },
    path::Path,
};

/// A failed step and its error.
type Failure = (String, io::Error);

/// Flags of a mount without programs or devices.
const INERT: c_ulong = MS_NOSUID | MS_NODEV | MS_NOEXEC;

const DEVICES: [&CStr; 6] = [
    c"/dev/null",
    c"/dev/zero",
    c"/dev/full",
    c"/dev/random",
    c"/dev/urandom",
    c"/dev/tty",
];

const DEVICE_LINKS: [(&str, &str); 5] = [
    ("/dev/fd", "/proc/self/fd"),
    ("/dev/stdin", "/proc/self/fd/0"),
    ("/dev/stdout", "/proc/self/fd/1"),
    ("/dev/stderr", "/proc/self/fd/2"),
    ("/dev/ptmx", "pts/ptmx"),
];

/// Paths that reveal the host's memory, keys or hardware.
const MASKED: [&CStr; 12] = [
    c"/proc/acpi",
    c"/proc/asound",
    c"/proc/interrupts",
    c"/proc/kcore",
    c"/proc/keys",
    c"/proc/latency_stats",
    c"/proc/sched_debug",
    c"/proc/scsi",
    c"/proc/timer_list",
    c"/proc/timer_stats",
    c"/sys/devices/virtual/powercap",
    c"/sys/firmware",
];

/// Paths through which root could change the host without any capability.
const READ_ONLY: [&CStr; 5] = [
    c"/proc/bus",
    c"/proc/fs",
    c"/proc/irq",
    c"/proc/sys",
    c"/proc/sysrq-trigger",
];

/// A copy of one of the host's mounts, and where it goes.
struct HostMount<'a> {
    tree: OwnedFd,
    target: &'a CStr,
    flags: c_ulong,
}

/// Gives this process a mount namespace whose root is the overlay of `spec.layers`. `dir` has the
/// overlay's `upper` and `work`.
pub fn enter(
    spec: &ShimSpec<'_>,
    dir: &CStr,
    user_ns: Option<&UserNamespace>,
) -> Result<(), Failure> {
    let failed = |step: &'static str| move |error| (format!("cannot {step}"), error);
    let host = spec.hook_bundle.map(|_| HostView::open()).transpose();
    let host = host.map_err(failed("open the host's mount namespace"))?;
    // What the host mounts later would arrive without `nodev`.
    unshare(libc::CLONE_NEWNS)
        .and_then(|()| mount(c"", c"/", libc::MS_REC | libc::MS_PRIVATE, c""))
        .map_err(failed("create a mount namespace"))?;
    if spec.shm.is_none() {
        unshare(libc::CLONE_NEWIPC).map_err(failed("create an IPC namespace"))?;
    }
    if spec.net_namespace.is_some() {
        // As in Docker, any user may listen on the low ports of a network of its own. Best effort.
        let _ = fs::write("/proc/sys/net/ipv4/ip_unprivileged_port_start", "0");
    }
    for (name, value) in spec.sysctls.iter().filter(|_| spec.net_namespace.is_some()) {
        let file = Path::new("/proc/sys").join(path(name));
        let written = fs::write(&file, value.to_bytes());
        written.map_err(|error| (format!("cannot set {}", file.display()), error))?;
    }
    // From here on, the number of a descriptor is also its relative path.
    sys::trampoline(PROC_SELF_FD).map_err(failed("open /proc"))?;
    let system = copy_system_mounts(spec).map_err(failed("read the host's /dev or /etc"))?;
    let devices = copy_devices(spec)?;
    let cgroups = copy_cgroups(spec).map_err(failed("read the task's cgroups"))?;
    let volumes = copy_volumes(spec)?;
    change_root(spec, dir, user_ns).map_err(failed("mount the image"))?;
    mount_dev(spec).map_err(failed("mount /dev"))?;
    mount_sys(&cgroups).map_err(failed("mount /sys"))?;
    // As in Docker, `/etc/mtab` lists the task's mounts. Few programs need it, so a failure is ignored.
    let _ = as_task_root(user_ns, link_mtab);
    for dir in &spec.image_volumes {
        let prepared = create_dir(dir, user_ns).and_then(|()| prepare_image_volume(spec, dir));
        prepared.map_err(mount_error(dir))?;
    }
    let is_in_volume = |target: &CStr| {
        let mut targets = spec.binds.iter().map(|bind| path(bind.to));
        targets.any(|volume| path(target).starts_with(volume))
    };
    let tmpfs = spec.tmpfs.iter();
    let (inner, outer): (Vec<_>, Vec<_>) = tmpfs.partition(|(_, target)| is_in_volume(target));
    let add_tmpfs = |(options, target): &(&CStr, &CStr)| {
        let mounted = create_dir(target, user_ns).and_then(|()| mount_tmpfs(spec, options, target));
        mounted.map_err(mount_error(target))
    };
    outer.into_iter().try_for_each(add_tmpfs)?;
    for mount in &system {
        // Images often link `resolv.conf` to a file that does not exist.
        if path(mount.target).is_symlink() {
            fs::remove_file(path(mount.target)).map_err(mount_error(mount.target))?;
        }
        mount.attach(user_ns).map_err(mount_error(mount.target))?;
    }
    for mount in devices.iter().chain(&volumes) {
        mount.attach(user_ns).map_err(mount_error(mount.target))?;
    }
    inner.into_iter().try_for_each(add_tmpfs)?;
    if let Some(dir) = spec.image_cwd {
        create_dir(dir, user_ns).map_err(failed("create the working directory"))?;
    }
    mount_proc(&system[0].tree).map_err(failed("mount /proc"))?;
    if let Some((host, bundle)) = host.zip(spec.hook_bundle) {
        for hook in &spec.hooks {
            let step = format!("the GPU's hook {} failed", hook.program.to_string_lossy());
            hook.run(&host, bundle).map_err(|error| (step, error))?;
        }
    }
    if spec.read_only_root {
        sys::add_mount_flags(c"/", MS_RDONLY).map_err(failed("make the image read-only"))?;
    }
    drop((system, devices, cgroups, volumes));
    close_directories().map_err(failed("close the host's directories"))
}

/// A step for any process in an image, once it has its standard streams.
pub fn protect_descriptors() -> io::Result<()> {
    // Until the exec, the task's other processes must not read this one's descriptors.
    // SAFETY: the call takes no pointers.
    sys::check_errno(unsafe { libc::prctl(libc::PR_SET_DUMPABLE, 0, 0, 0, 0) })?;
    // Through the host's `/dev/null`, root could change its mode. The task's is a read-only mount.
    let null = open(c"/dev/null", libc::O_RDWR | O_NOFOLLOW)?;
    for stream in 0..3 {
        if sys::fstat(&stream)?.st_rdev == libc::makedev(1, 3) {
            // SAFETY: both descriptors are open.
            sys::check_errno(unsafe { libc::dup2(null.as_raw_fd(), stream) })?;
        }
    }
    Ok(())
}

/// Changes to a directory of the image.
pub fn enter_working_dir(dir: &CStr) -> io::Result<()> {
    sys::trampoline(dir)?;
    // A link in `/proc` may have led to a directory of the host, which has no path here.
    match std::env::current_dir() {
        Ok(dir) if dir.is_absolute() => Ok(()),
        _ => Err(io::Error::other("it is outside the image")),
    }
}

/// Tries to mount an overlay of an idmapped layer, which needs Linux 5.19 and a file system that
/// supports it. The working directory has `lower`, `upper`, `work` and `root`.
pub fn try_mapped_layer() -> io::Result<()> {
    let map = IdMap::parse("65534:65534:65536").ok_or(io::ErrorKind::InvalidInput)?;
    child::unshare_mount_namespace()?;
    let layer = UserNamespace::create(map)?.mount_mapped(c"lower")?;
    let layer = layer.as_raw_fd();
    let options = format!("lowerdir=/proc/self/fd/{layer},upperdir=upper,workdir=work");
    mount(c"overlay", c"root", 0, &CString::new(options)?)
}

fn as_task_root(
    user_ns: Option<&UserNamespace>,
    work: impl FnOnce() -> io::Result<()>,
) -> io::Result<()> {
    match user_ns {
        Some(namespace) => namespace.as_root(work),
        None => work(),
    }
}

/// Creates a directory of the task and those above it, unless the path exists.
fn create_dir(dir: &CStr, user_ns: Option<&UserNamespace>) -> io::Result<()> {
    if path(dir).exists() {
        return Ok(());
    }
    as_task_root(user_ns, || fs::create_dir_all(path(dir)))
}

/// Returns the options of a tmpfs that belongs to the task's root.
fn tmpfs_options(spec: &ShimSpec<'_>, options: &[&str]) -> io::Result<CString> {
    let owner = spec.id_map.iter().flat_map(|_| ["uid=0", "gid=0"]);
    mount_options(spec, owner.chain(options.iter().copied()))
}

/// Joins mount options, with the host's numbers for `uid` and `gid`.
fn mount_options<'a>(
    spec: &ShimSpec<'_>,
    options: impl IntoIterator<Item = &'a str>,
) -> io::Result<CString> {
    let translate = |option: &str| {
        let (range, key, id) = match (spec.id_map, option.split_once('=')) {
            (Some(map), Some((key @ "uid", id))) => (map.users, key, id),
            (Some(map), Some((key @ "gid", id))) => (map.groups, key, id),
            _ => return Some(option.to_owned()),
        };
        Some(format!("{key}={}", range.outside(id.parse().ok()?)?))
    };
    let options: Option<Vec<String>> = options.into_iter().map(translate).collect();
    let invalid = || io::Error::other("uid and gid must be numbers up to 65535");
    Ok(CString::new(options.ok_or_else(invalid)?.join(","))?)
}

fn mount_error(target: &CStr) -> impl Fn(io::Error) -> Failure {
    |error| (format!("cannot mount {}", target.to_string_lossy()), error)
}

fn open(path: &CStr, flags: libc::c_int) -> io::Result<OwnedFd> {
    sys::openat(libc::AT_FDCWD, path, flags, 0)
}

/// Returns a path relative to [`PROC_SELF_FD`], the working directory during [`enter`].
fn fd_path(fd: &OwnedFd) -> io::Result<CString> {
    Ok(CString::new(fd.as_raw_fd().to_string())?)
}

fn unshare(kind: libc::c_int) -> io::Result<()> {
    // SAFETY: the call takes no pointers.
    sys::check_errno(unsafe { libc::unshare(kind) }).map(drop)
}

fn mount(kind: &CStr, target: &CStr, flags: c_ulong, options: &CStr) -> io::Result<()> {
    let (kind, options) = (kind.as_ptr(), options.as_ptr().cast());
    // SAFETY: the strings are NUL-terminated.
    sys::check_errno(unsafe { libc::mount(kind, target.as_ptr(), kind, flags, options) }).map(drop)
}

/// Mounts a file system at a directory, which is created if necessary and must not be a link.
fn mount_at_dir(kind: &CStr, dir: &CStr, flags: c_ulong, options: &CStr) -> io::Result<()> {
    fs::create_dir_all(path(dir))?;
    open(dir, O_PATH | O_DIRECTORY | O_NOFOLLOW)?;
    mount(kind, dir, flags, options)
}

impl<'a> HostMount<'a> {
    fn copy(source: &CStr, target: &'a CStr, flags: c_ulong) -> io::Result<HostMount<'a>> {
        let tree = clone_tree(source, can_restrict_submounts())?;
        Ok(HostMount {
            tree,
            target,
            flags,
        })
    }

    fn attach(&self, user_ns: Option<&UserNamespace>) -> io::Result<()> {
        let target = path(self.target);
        if sys::fstat(&self.tree)?.st_mode & libc::S_IFMT == libc::S_IFDIR {
            create_dir(self.target, user_ns)?;
        } else if !target.exists() {
            as_task_root(user_ns, || {
                target.parent().map_or(Ok(()), fs::create_dir_all)?;
                let flags = libc::O_CREAT | libc::O_NONBLOCK;
                sys::openat(libc::AT_FDCWD, self.target, flags, 0o644).map(drop)
            })?;
        }
        let mount_point = open(self.target, O_PATH)?;
        if file_id(&mount_point)? == file_id(&open(c"/", O_PATH)?)? {
            return Err(io::Error::other("it is the root directory"));
        }
        attach(&self.tree, &fd_path(&mount_point)?)?;
        let mounted = fd_path(&self.tree)?;
        if can_restrict_submounts() {
            // `mount_setattr` has the same values for these flags.
            sys::add_mount_flags_recursive(&mounted, self.flags)
        } else {
            sys::add_mount_flags(&mounted, self.flags)
        }
    }
}

fn can_restrict_submounts() -> bool {
    sys::add_mount_flags_recursive(c"/", 0).is_ok()
}

/// Copies the devices, starting with `/dev/null`, and the files that describe the network.
fn copy_system_mounts<'a>(spec: &ShimSpec<'a>) -> io::Result<Vec<HostMount<'a>>> {
    let mut mounts = Vec::new();
    for device in DEVICES {
        mounts.push(HostMount::copy(device, device, MS_RDONLY)?);
    }
    if let Some(dir) = spec.shm {
        mounts.push(HostMount::copy(dir, c"/dev/shm", INERT)?);
    }
    for (file, target) in [
        (spec.resolv_conf, c"/etc/resolv.conf"),
        (spec.hosts_file, c"/etc/hosts"),
        (spec.hostname_file, c"/etc/hostname"),
    ] {
        if let Some(file) = file.or(path(target).exists().then_some(target)) {
            mounts.push(HostMount::copy(file, target, MS_RDONLY | INERT)?);
        }
    }
    Ok(mounts)
}

/// Copies the nodes of the task's GPUs.
fn copy_devices<'a>(spec: &ShimSpec<'a>) -> Result<Vec<HostMount<'a>>, Failure> {
    let copy = |(node, target): &(&'a CStr, &'a CStr)| {
        HostMount::copy(node, target, MS_RDONLY).map_err(mount_error(node))
    };
    spec.devices.iter().map(copy).collect()
}

/// Returns the task's cgroups, each with the name of its hierarchy, which is empty for v2.
fn copy_cgroups(spec: &ShimSpec<'_>) -> io::Result<Vec<(String, OwnedFd)>> {
    let copy = |(dir, mount_point): &(&CStr, &CStr)| {
        let hierarchy = fs::canonicalize(path(mount_point))?;
        let is_v1 = !path(dir).join("cgroup.controllers").exists();
        let name = hierarchy.file_name().filter(|_| is_v1).unwrap_or_default();
        Ok((name.to_string_lossy().into_owned(), clone_tree(dir, false)?))
    };
    spec.cgroup_views.iter().map(copy).collect()
}

fn copy_volumes<'a>(spec: &ShimSpec<'a>) -> Result<Vec<HostMount<'a>>, Failure> {
    let volumes = spec.binds.iter().map(|bind| {
        let flags = MS_NODEV | if bind.read_only { MS_RDONLY } else { 0 };
        sys::open_mount_path(bind.from, &spec.task_writable_dirs)
            .and_then(|source| HostMount::copy(&fd_path(&source)?, bind.to, flags))
            .map_err(mount_error(bind.from))
    });
    volumes.collect()
}

/// Mounts the overlay over `dir`, and makes it the root. The working directory stays.
fn change_root(spec: &ShimSpec<'_>, dir: &CStr, user_ns: Option<&UserNamespace>) -> io::Result<()> {
    // The options have room for one page, and no quoting, so they name descriptors.
    let layers = spec.layers.iter().map(|layer| match user_ns {
        Some(namespace) if spec.maps_layers => namespace.mount_mapped(layer),
        _ => open(layer, O_PATH),
    });
    let layers = layers.collect::<io::Result<Vec<_>>>()?;
    let lower = Vec::from_iter(layers.iter().map(|it| it.as_raw_fd().to_string())).join(":");
    let own = open(dir, O_PATH)?;
    let own = own.as_raw_fd();
    let overlay = |extra: &str| {
        let options = format!("lowerdir={lower},upperdir={own}/upper,workdir={own}/work{extra}");
        mount(c"overlay", dir, MS_NODEV, &CString::new(options)?)
    };
    // Without this option, which needs Linux 5.10, the end of a task syncs the whole disk.
    overlay(",volatile").or_else(|_| overlay(""))?;
    let (descriptors, here) = (open(c".", O_PATH)?, c".".as_ptr());
    sys::trampoline(dir)?;
    // SAFETY: the paths are NUL-terminated, and the descriptor is open. The task gets this umask
    // anyway.
    unsafe {
        libc::umask(0o022);
        sys::check_errno(libc::syscall(libc::SYS_pivot_root, here, here) as libc::c_int)?;
        sys::check_errno(libc::umount2(here, libc::MNT_DETACH))?;
        sys::check_errno(libc::fchdir(descriptors.as_raw_fd())).map(drop)
    }
}

fn link_mtab() -> io::Result<()> {
    fs::create_dir_all("/etc")?;
    let _ = fs::remove_file("/etc/mtab");
    symlink("/proc/mounts", "/etc/mtab")
}

/// Makes a directory of the overlay stand for an anonymous volume. Both start with the image's content,
/// and end with the task.
fn prepare_image_volume(spec: &ShimSpec<'_>, dir: &CStr) -> io::Result<()> {
    // Only on the overlay: a link may lead to `/dev` or `/sys`.
    let is_in_image = fs::metadata(path(dir))?.dev() == fs::metadata("/")?.dev();
    if let Some((uid, gid)) = spec.user.filter(|_| spec.owns_image_volumes && is_in_image) {
        chown(path(dir), Some(uid), Some(gid))?;
    }
    if spec.read_only_root {
        child::bind_mount(dir, dir)?;
    }
    Ok(())
}

/// Mounts a tmpfs with the options of `docker run --tmpfs`. It is always `nodev`.
fn mount_tmpfs(spec: &ShimSpec<'_>, options: &CStr, target: &CStr) -> io::Result<()> {
    let (options, mut flags, mut data) = (options.to_string_lossy(), INERT, Vec::new());
    for option in options.split(',') {
        match option {
            "exec" => flags &= !MS_NOEXEC,
            "suid" => flags &= !MS_NOSUID,
            "ro" => flags |= MS_RDONLY,
            "" | "rw" | "noexec" | "nosuid" | "nodev" | "noatime" | "relatime" => {}
            other => data.push(other),
        }
    }
    mount(c"tmpfs", target, flags, &tmpfs_options(spec, &data)?)
}

fn mount_dev(spec: &ShimSpec<'_>) -> io::Result<()> {
    let options = tmpfs_options(spec, &["mode=755", "size=64m"])?;
    mount_at_dir(c"tmpfs", c"/dev", MS_NOSUID | MS_NODEV, &options)?;
    let options = mount_options(spec, ["newinstance", "ptmxmode=666", "mode=620", "gid=5"])?;
    mount_at_dir(c"devpts", c"/dev/pts", MS_NOSUID | MS_NOEXEC, &options)?;
    match mount_at_dir(c"mqueue", c"/dev/mqueue", INERT, c"") {
        // The kernel has no message queues.
        Err(error) if error.raw_os_error() == Some(libc::ENODEV) => {}
        other => other?,
    }
    if spec.shm.is_none() {
        let size = format!("size={}", spec.shm_bytes.unwrap_or(64 << 20));
        let options = tmpfs_options(spec, &["mode=1777", &size])?;
        mount_at_dir(c"tmpfs", c"/dev/shm", INERT, &options)?;
    }
    DEVICE_LINKS
        .iter()
        .try_for_each(|(link, target)| symlink(target, link))
}

fn mount_sys(cgroups: &[(String, OwnedFd)]) -> io::Result<()> {
    const ROOT: &CStr = c"/sys/fs/cgroup";
    mount_at_dir(c"sysfs", c"/sys", MS_RDONLY | INERT, c"")?;
    if cgroups.is_empty() {
        return Ok(());
    }
    unshare(libc::CLONE_NEWCGROUP)?;
    if cgroups.iter().all(|(name, _)| !name.is_empty()) {
        mount(c"tmpfs", ROOT, INERT, c"mode=755")?;
    }
    for (name, tree) in cgroups {
        let target = &CString::new([ROOT.to_bytes(), b"/", name.as_bytes()].concat())?;
        let (tree, flags) = (tree.try_clone()?, MS_RDONLY | INERT);
        HostMount {
            tree,
            target,
            flags,
        }
        .attach(None)?;
        // Controllers that share a hierarchy, as in `cpu,cpuacct`.
        for alias in name.split(',').map(|it| path(ROOT).join(it)) {
            if !alias.exists() {
                symlink(name, alias)?;
            }
        }
    }
    sys::add_mount_flags(ROOT, MS_RDONLY)
}

fn mount_proc(null: &OwnedFd) -> io::Result<()> {
    mount_at_dir(c"proc", c"/proc", INERT, c"")?;
    for target in READ_ONLY.into_iter().filter(|it| path(it).exists()) {
        child::bind_mount(target, target)?;
        sys::add_mount_flags(target, MS_RDONLY)?;
    }
    for target in MASKED {
        match fs::symlink_metadata(path(target)) {
            Ok(it) if it.is_dir() => mount(c"tmpfs", target, MS_RDONLY | INERT, c"")?,
            Ok(it) if it.is_file() => child::bind_mount(&fd_path(null)?, target)?,
            _ => {}
        }
    }
    Ok(())
}

/// The exec would close them too late: the path of the program could lead through one of them.
fn close_directories() -> io::Result<()> {
    let names = fs::read_dir(".")?.map(|it| Ok(it?.file_name()));
    for name in names.collect::<io::Result<Vec<_>>>()? {
        if let (true, Ok(fd)) = (Path::new(&name).is_dir(), name.to_string_lossy().parse()) {
            // SAFETY: this process executes the task or exits, and never returns to their owners.
            unsafe { libc::close(fd) };
        }
    }
    Ok(())
}
