//! Device access control for non-root tasks.
//!
//! The permissions of a device node are not enough: a task that is root in a Docker container can
//! create a world-accessible node for the host's disk and pass it to a process of any user.
//! Non-root tasks are therefore restricted to the devices that are world-accessible in the host's
//! `/dev`, GPUs, and those in `--allowed_devices`. cgroups v1 enforces this with the devices
//! controller; with v2 the kernel runs an eBPF program on each open.

use super::{Cgroup, CgroupError, create_dir};
use std::{
    collections::BTreeMap,
    fs, io,
    os::{
        fd::{AsRawFd, FromRawFd, OwnedFd, RawFd},
        unix::fs::{FileTypeExt, MetadataExt},
    },
    path::{Path, PathBuf},
};

/// Maximum directory depth scanned in `/dev`; enough for `/dev/bus/usb/001`.
const MAX_DEV_DEPTH: u32 = 4;

/// Major and minor numbers of the devices that are always allowed, even if missing from `/dev`:
/// null, zero, full, random, urandom, tty, ptmx, and all pseudo-terminals.
const STANDARD_DEVICES: [(u32, Option<u32>); 8] = [
    (1, Some(3)),
    (1, Some(5)),
    (1, Some(7)),
    (1, Some(8)),
    (1, Some(9)),
    (5, Some(0)),
    (5, Some(2)),
    (136, None),
];

/// GPU compute devices. Always allowed, because their nodes are often restricted to a group.
const GPU_PATH_PREFIXES: [&str; 2] = ["/dev/dri/renderD", "/dev/kfd"];

/// Name prefix of the drivers whose nodes are created on first use by the calling process. All of
/// their devices are allowed.
const ON_DEMAND_DRIVER_PREFIX: &str = "nvidia";

/// The minor numbers of `nvidia-modeset` and `nvidiactl`, which share their major number with the GPUs.
const CONTROL_MINORS: [u32; 2] = [254, 255];

/// An allowlist entry: a device and the access permitted to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DeviceRule {
    /// Whether this is a block device rather than a character device.
    pub is_block: bool,
    /// The major number.
    pub major: u32,
    /// The minor number; `None` matches all.
    pub minor: Option<u32>,
    /// The permitted access.
    pub access: DeviceAccess,
}

/// Kinds of access to a device.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct DeviceAccess {
    /// Read access.
    pub read: bool,
    /// Write access.
    pub write: bool,
    /// Permission to create a node for the device.
    pub mknod: bool,
}

impl DeviceAccess {
    pub(crate) const ALL: DeviceAccess = DeviceAccess {
        read: true,
        write: true,
        mknod: true,
    };

    const READ_WRITE: DeviceAccess = DeviceAccess {
        read: true,
        write: true,
        mknod: false,
    };

    fn is_empty(self) -> bool {
        self == DeviceAccess::default()
    }

    /// Returns the permissions in `self` that are not in `other`.
    fn difference(self, other: DeviceAccess) -> DeviceAccess {
        DeviceAccess {
            read: self.read && !other.read,
            write: self.write && !other.write,
            mknod: self.mknod && !other.mknod,
        }
    }

    fn union(self, other: DeviceAccess) -> DeviceAccess {
        DeviceAccess {
            read: self.read || other.read,
            write: self.write || other.write,
            mknod: self.mknod || other.mknod,
        }
    }

    /// Formats the permissions in cgroups v1 syntax, such as `rwm`.
    fn to_letters(self) -> String {
        let flags = [(self.read, 'r'), (self.write, 'w'), (self.mknod, 'm')];
        let granted = flags.iter().filter(|(is_set, _)| *is_set);
        granted.map(|(_, letter)| letter).collect()
    }

    fn from_letters(letters: &str) -> DeviceAccess {
        DeviceAccess {
            read: letters.contains('r'),
            write: letters.contains('w'),
            mknod: letters.contains('m'),
        }
    }
}

impl DeviceRule {
    /// Returns a rule for the device node at `path`.
    ///
    /// # Errors
    /// Fails if the path does not exist or is not a device node.
    pub fn from_node(path: &Path, access: DeviceAccess) -> io::Result<DeviceRule> {
        let node = fs::metadata(path)?;
        let kind = node.file_type();
        if !kind.is_block_device() && !kind.is_char_device() {
            return Err(io::Error::other("not a device node"));
        }
        Ok(DeviceRule {
            is_block: kind.is_block_device(),
            major: libc::major(node.rdev()),
            minor: Some(libc::minor(node.rdev())),
            access,
        })
    }

    /// Returns whether this rule is about the device of `node`.
    pub(crate) fn covers(&self, node: &DeviceRule) -> bool {
        (self.is_block, self.major) == (node.is_block, node.major)
            && (self.minor.is_none() || self.minor == node.minor)
    }

    /// Formats the device in cgroups v1 syntax without the permissions, such as `c 1:3`.
    fn v1_name(&self) -> String {
        let kind = if self.is_block { 'b' } else { 'c' };
        let minor = self.minor.map_or("*".into(), |it| it.to_string());
        format!("{kind} {}:{minor}", self.major)
    }
}

/// Returns the devices that every task may open: the standard devices, those with world-accessible
/// nodes under `dev`, and GPUs.
fn default_allowlist(dev: &Path) -> Vec<DeviceRule> {
    let character = |major, minor, access| DeviceRule {
        is_block: false,
        major,
        minor,
        access,
    };
    let standard =
        STANDARD_DEVICES.map(|(major, minor)| character(major, minor, DeviceAccess::READ_WRITE));
    let mut allowed = Vec::from(standard);
    let drivers = fs::read_to_string("/proc/devices").unwrap_or_default();
    let on_demand_majors = drivers.lines().filter_map(|line| {
        let (major, name) = line.trim().split_once(' ')?;
        let is_on_demand = name.starts_with(ON_DEMAND_DRIVER_PREFIX);
        major.parse().ok().filter(|_| is_on_demand)
    });
    allowed.extend(on_demand_majors.map(|major| character(major, None, DeviceAccess::ALL)));
    // Skip other filesystems mounted under it, which the host does not control alone: containers
    // may share `/dev/shm`.
    let dev_filesystem = fs::metadata(dev).map(|it| it.dev()).ok();
    let mut pending_dirs = vec![(dev.to_owned(), MAX_DEV_DEPTH)];
    while let Some((dir, depth)) = pending_dirs.pop() {
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            let (path, node) = (entry.path(), entry.metadata());
            let Some(node) = node.ok().filter(|it| Some(it.dev()) == dev_filesystem) else {
                continue;
            };
            if node.is_dir() && depth > 1 {
                pending_dirs.push((path, depth - 1));
                continue;
            }
            let name = path.to_string_lossy();
            let is_gpu = GPU_PATH_PREFIXES.iter().any(|it| name.starts_with(it));
            let access = DeviceAccess {
                read: is_gpu || node.mode() & 0o4 != 0,
                write: is_gpu || node.mode() & 0o2 != 0,
                mknod: false,
            };
            if !node.is_symlink() && !access.is_empty() {
                allowed.extend(DeviceRule::from_node(&path, access).ok());
            }
        }
    }
    allowed
}

/// The devices that one task may open, if that differs from other tasks.
#[derive(Debug, PartialEq)]
pub(crate) enum DevicePolicy {
    Only(Vec<DeviceRule>),
    AllExcept(Vec<DeviceRule>),
}

impl DevicePolicy {
    /// Allows the devices of every task without the `hidden` GPUs, and `extra`.
    pub fn defaults(hidden: &[DeviceRule], extra: &[DeviceRule]) -> DevicePolicy {
        let mut allowed = without(default_allowlist(Path::new("/dev")), hidden);
        allowed.extend(extra);
        DevicePolicy::Only(allowed)
    }

    pub(super) fn write_v1(&self, dir: &Path) -> Result<(), CgroupError> {
        match self {
            DevicePolicy::Only(allowed) => sync_v1_allowlist(dir, allowed),
            DevicePolicy::AllExcept(denied) => denied.iter().try_for_each(|node| {
                super::write_value(dir.join("devices.deny"), format!("{} rwm", node.v1_name()))
            }),
        }
    }

    pub(super) fn attach_v2(&self, dir: &Path) -> Result<(), CgroupError> {
        let program = match self {
            DevicePolicy::Only(allowed) => compile_program(allowed),
            DevicePolicy::AllExcept(denied) => compile_list(denied, false),
        };
        let attached = load_program(&program).and_then(|loaded| attach_program(&loaded, dir));
        attached.map_err(CgroupError::DeviceFilter)
    }
}

/// Removes the `hidden` GPUs from an allowlist. It can have no exceptions, so a rule for all devices of
/// their driver gives way to rules for its control devices.
fn without(mut allowed: Vec<DeviceRule>, hidden: &[DeviceRule]) -> Vec<DeviceRule> {
    let removed = allowed.extract_if(.., |rule| hidden.iter().any(|node| rule.covers(node)));
    let drivers: Vec<DeviceRule> = removed.filter(|rule| rule.minor.is_none()).collect();
    for driver in drivers {
        let control = |minor| DeviceRule {
            minor: Some(minor),
            ..driver
        };
        allowed.extend(CONTROL_MINORS.map(control));
    }
    allowed
}

/// Restricts processes to an allowlist of devices.
#[derive(Debug)]
pub enum DeviceFilter {
    /// cgroups v1: the `tasks` file of a devices cgroup that all restricted processes share.
    V1(PathBuf),
    /// cgroups v2: an eBPF program that is attached to each container's cgroup.
    V2(OwnedFd),
}

impl DeviceFilter {
    /// Builds a filter that allows the default devices plus `extra`. `root` is the agent's parent
    /// cgroup, as for [`super::CgroupTree::open`].
    ///
    /// # Errors
    /// Fails if the kernel lacks support or access is denied.
    pub fn build(
        hierarchy: &Path,
        root: &str,
        extra: &[DeviceRule],
    ) -> Result<DeviceFilter, CgroupError> {
        let mut allowed = default_allowlist(Path::new("/dev"));
        allowed.extend(extra);
        if hierarchy.join("cgroup.controllers").exists() {
            let program = load_program(&compile_program(&allowed));
            return program
                .map(DeviceFilter::V2)
                .map_err(CgroupError::DeviceFilter);
        }
        let dir = hierarchy.join("devices").join(root);
        if !hierarchy.join("devices/cgroup.procs").exists() {
            return Err(CgroupError::NotMounted(hierarchy.join("devices")));
        }
        create_dir(&dir)?;
        sync_v1_allowlist(&dir, &allowed)?;
        Ok(DeviceFilter::V1(dir.join("tasks")))
    }

    /// Removes the v1 cgroup at agent shutdown. If it still contains processes, it is left for a
    /// later agent run to remove.
    pub fn remove_if_empty(&self) {
        if let Some(group) = self.join_file().and_then(Path::parent) {
            let _ = fs::remove_dir(group);
        }
    }

    /// Returns the file to which a process must write `0` to come under the filter (v1 only).
    pub fn join_file(&self) -> Option<&Path> {
        match self {
            DeviceFilter::V1(file) => Some(file),
            DeviceFilter::V2(_) => None,
        }
    }

    /// Attaches the filter to a container's cgroup. Needed only for v2, where a process cannot join
    /// a second cgroup.
    ///
    /// # Errors
    /// Fails if the kernel rejects the attachment.
    pub fn attach_to(&self, group: &Cgroup) -> io::Result<()> {
        match (self, group) {
            (DeviceFilter::V2(program), Cgroup::V2(group)) => attach_program(program, group.dir()),
            _ => Ok(()),
        }
    }
}

/// Updates the allowlist of a v1 cgroup to `allowed`. Tasks of an earlier agent run may be in the
/// cgroup, so a device that remains allowed is never denied, even briefly.
fn sync_v1_allowlist(dir: &Path, allowed: &[DeviceRule]) -> Result<(), CgroupError> {
    let list = || fs::read_to_string(dir.join("devices.list")).unwrap_or_default();
    if list().starts_with('a') {
        super::write_value(dir.join("devices.deny"), "a")?;
    }
    let list = list();
    let current = list.lines().filter_map(|it| it.rsplit_once(' '));
    let current: BTreeMap<&str, DeviceAccess> = current
        .map(|(name, letters)| (name, DeviceAccess::from_letters(letters)))
        .collect();
    let mut desired: BTreeMap<String, DeviceAccess> = BTreeMap::new();
    for device in allowed {
        let access = desired.entry(device.v1_name()).or_default();
        *access = access.union(device.access);
    }
    for (name, access) in &desired {
        let missing = access.difference(current.get(name.as_str()).copied().unwrap_or_default());
        if missing.is_empty() {
            continue;
        }
        let rule = format!("{name} {}", missing.to_letters());
        match super::write_value(dir.join("devices.allow"), rule) {
            // The agent itself is not allowed to open this device.
            Err(CgroupError::Write { cause, .. })
                if cause.kind() == io::ErrorKind::PermissionDenied => {}
            other => other?,
        }
    }
    for (name, access) in current.iter().filter(|(name, _)| **name != "a *:*") {
        let surplus = access.difference(desired.get(*name).copied().unwrap_or_default());
        if !surplus.is_empty() {
            let rule = format!("{name} {}", surplus.to_letters());
            super::write_value(dir.join("devices.deny"), rule)?;
        }
    }
    Ok(())
}

/// An eBPF instruction.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq)]
struct BpfInstruction {
    code: u8,
    /// Destination register in the low four bits, source register in the high four.
    registers: u8,
    offset: i16,
    value: i32,
}

const fn instruction(code: u8, target: u8, source: u8, offset: i16, value: i32) -> BpfInstruction {
    BpfInstruction {
        code,
        registers: target | source << 4,
        offset,
        value,
    }
}

/// Access bits (`BPF_DEVCG_ACC_*`).
const ACCESS_MKNOD: i32 = 1;
const ACCESS_READ: i32 = 2;
const ACCESS_WRITE: i32 = 4;

/// Builds an eBPF program that returns 1 if an access is in the allowlist, and 0 otherwise.
fn compile_program(allowed: &[DeviceRule]) -> Vec<BpfInstruction> {
    compile_list(allowed, true)
}

/// Builds a program that returns `verdict` for an access in the list, and the opposite for any other.
fn compile_list(listed: &[DeviceRule], verdict: bool) -> Vec<BpfInstruction> {
    const LOAD: u8 = 0x61;
    const AND: u8 = 0x54;
    const SHIFT_RIGHT: u8 = 0x74;
    const MOV_REG: u8 = 0xbf;
    const MOV_IMM: u8 = 0xb7;
    const JUMP_IF_NOT_EQUAL: u8 = 0x55;
    const EXIT: u8 = 0x95;
    // r1 points to three words: device type and access, major, minor. Load the type into r2, the
    // access into r3, the major into r4 and the minor into r5.
    let mut program = vec![
        instruction(LOAD, 2, 1, 0, 0),
        instruction(LOAD, 4, 1, 4, 0),
        instruction(LOAD, 5, 1, 8, 0),
        instruction(MOV_REG, 3, 2, 0, 0),
        instruction(AND, 2, 0, 0, 0xffff),
        instruction(SHIFT_RIGHT, 3, 0, 0, 16),
    ];
    for device in listed {
        let DeviceAccess { read, write, mknod } = device.access;
        let access_mask = [
            (read, ACCESS_READ),
            (write, ACCESS_WRITE),
            (mknod, ACCESS_MKNOD),
        ];
        let access_mask: i32 = access_mask
            .iter()
            .filter(|(is_set, _)| *is_set)
            .map(|(_, bit)| bit)
            .sum();
        let kind = if device.is_block { 1 } else { 2 };
        // A failed condition jumps past the two instructions that return the verdict.
        let mut conditions = vec![(2, kind), (4, device.major as i32)];
        conditions.extend(device.minor.map(|it| (5, it as i32)));
        let skip_length = conditions.len() as i16 + 4;
        for (index, (register, value)) in conditions.into_iter().enumerate() {
            program.push(instruction(
                JUMP_IF_NOT_EQUAL,
                register,
                0,
                skip_length - index as i16,
                value,
            ));
        }
        program.extend([
            instruction(MOV_REG, 1, 3, 0, 0),
            instruction(AND, 1, 0, 0, !access_mask),
            instruction(JUMP_IF_NOT_EQUAL, 1, 0, 2, 0),
            instruction(MOV_IMM, 0, 0, 0, verdict.into()),
            instruction(EXIT, 0, 0, 0, 0),
        ]);
    }
    program.extend([
        instruction(MOV_IMM, 0, 0, 0, (!verdict).into()),
        instruction(EXIT, 0, 0, 0, 0),
    ]);
    program
}

/// The leading fields of the `BPF_PROG_LOAD` attributes.
#[repr(C)]
#[derive(Default)]
struct BpfProgLoadAttr {
    prog_type: u32,
    count: u32,
    instructions: u64,
    license: u64,
    /// The verifier log, which is not used, and a kernel version that only old kernels require.
    unused: [u64; 3],
}

/// The attributes of `BPF_PROG_ATTACH`.
#[repr(C)]
#[derive(Default)]
struct BpfProgAttachAttr {
    target: u32,
    program: u32,
    attach_type: u32,
    flags: u32,
}

fn load_program(program: &[BpfInstruction]) -> io::Result<OwnedFd> {
    const PROG_LOAD: libc::c_int = 5;
    const CGROUP_DEVICE: u32 = 15;
    let attr = BpfProgLoadAttr {
        prog_type: CGROUP_DEVICE,
        count: program.len() as u32,
        instructions: program.as_ptr() as u64,
        license: c"Apache-2.0".as_ptr() as u64,
        ..BpfProgLoadAttr::default()
    };
    let program = bpf(PROG_LOAD, &attr)?;
    // SAFETY: the kernel has just returned this descriptor, and it has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(program) })
}

fn attach_program(program: &OwnedFd, dir: &Path) -> io::Result<()> {
    const PROG_ATTACH: libc::c_int = 8;
    const CGROUP_DEVICE: u32 = 6;
    // Programs attached to ancestor cgroups still apply as well.
    const ALLOW_MULTI: u32 = 2;
    let dir = fs::File::open(dir)?;
    let attr = BpfProgAttachAttr {
        target: dir.as_raw_fd() as u32,
        program: program.as_raw_fd() as u32,
        attach_type: CGROUP_DEVICE,
        flags: ALLOW_MULTI,
    };
    bpf(PROG_ATTACH, &attr).map(drop)
}

fn bpf<T>(command: libc::c_int, attr: &T) -> io::Result<RawFd> {
    // SAFETY: the kernel reads `size_of::<T>()` bytes of `attr` and the memory that it points to,
    // which outlives the call.
    let result = unsafe { libc::syscall(libc::SYS_bpf, command, attr, size_of::<T>()) };
    match result {
        0.. => Ok(result as RawFd),
        _ => Err(io::Error::last_os_error()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hiding_a_gpu_leaves_its_drivers_control_devices() {
        let rule = |major, minor| DeviceRule {
            is_block: false,
            major,
            minor,
            access: DeviceAccess::ALL,
        };
        let allowed = vec![rule(195, None), rule(195, Some(1)), rule(510, None)];
        assert_eq!(
            without(allowed, &[rule(195, Some(1))]),
            [rule(510, None), rule(195, Some(254)), rule(195, Some(255))]
        );
    }

    #[test]
    fn default_allowlist_has_standard_devices_and_no_disks() {
        let allowed = default_allowlist(Path::new("/dev"));
        for name in ["c 1:3", "c 1:9", "c 5:2", "c 136:*"] {
            let device = allowed.iter().find(|it| it.v1_name() == name);
            let access = device.map(|it| it.access);
            assert_eq!(
                access,
                Some(DeviceAccess::READ_WRITE),
                "{name} in {allowed:?}"
            );
        }
        // Disks are accessible only to root.
        assert!(!allowed.iter().any(|it| it.is_block), "{allowed:?}");
        assert!(allowed.iter().all(|it| !it.access.is_empty()));
    }

    #[test]
    fn v1_rules_are_added_and_removed() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let file = |name: &str| dir.path().join(name);
        let read = |name: &str| fs::read_to_string(file(name)).unwrap_or_default();
        let null =
            |access| DeviceRule::from_node(Path::new("/dev/null"), access).expect("a device");
        let (read_write, read_only) = (
            null(DeviceAccess::READ_WRITE),
            DeviceAccess::from_letters("r"),
        );
        // Current rules, desired rule, and the last write to `devices.allow` and to `devices.deny`.
        for (current, desired, allow, deny) in [
            ("a *:* rwm\n", read_write, "c 1:3 rw", "a"),
            ("c 1:3 rw\nb 8:0 rw\n", read_write, "", "b 8:0 rw"),
            ("c 1:3 rwm\n", read_write, "", "c 1:3 m"),
            ("c 1:3 r\n", read_write, "c 1:3 w", ""),
            ("c 1:3 rw\n", null(read_only), "", "c 1:3 w"),
        ] {
            for (name, content) in [
                ("devices.list", current),
                ("devices.allow", ""),
                ("devices.deny", ""),
            ] {
                fs::write(file(name), content).expect("write");
            }
            sync_v1_allowlist(dir.path(), &[desired]).expect("hold");
            let written = (read("devices.allow"), read("devices.deny"));
            assert_eq!(written, (allow.to_owned(), deny.to_owned()), "{current}");
        }
    }
}
