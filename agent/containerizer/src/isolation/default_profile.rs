//! The seccomp filter of an image for which no profile is named. It refuses what Docker's default
//! profile refuses.
//!
//! The kernel translates a filter at every launch, so this one lists the few calls to refuse and not
//! the many to allow. Calls that are newer than the list fail with `ENOSYS`.

use super::{
    CapabilitySet,
    bpf::{self, Condition, Operator, Rule},
    seccomp::syscall_number,
};

/// The number of `statmount`, the first call that has not been classified, on all architectures.
const FIRST_UNKNOWN: u32 = 457;

/// Calls that no container may make: obsolete ones, and those that namespaces do not separate.
const REFUSED: &str = "_sysctl add_key afs_syscall create_module get_kernel_syms getpmsg \
    io_uring_enter io_uring_register io_uring_setup kexec_file_load kexec_load keyctl \
    migrate_pages move_pages nfsservctl pivot_root putpmsg query_module request_key security \
    swapoff swapon sysfs tuxcall uselib userfaultfd ustat vserver";

/// Calls that a container may make only with a capability.
const PRIVILEGED: [(&str, &str); 12] = [
    ("DAC_READ_SEARCH", "open_by_handle_at"),
    (
        "SYS_ADMIN",
        "bpf fanotify_init fsconfig fsmount fsopen fspick lookup_dcookie mount mount_setattr \
         move_mount open_tree perf_event_open quotactl quotactl_fd setdomainname sethostname \
         setns umount2 unshare",
    ),
    ("SYS_BOOT", "reboot"),
    ("SYS_CHROOT", "chroot"),
    ("SYS_MODULE", "delete_module finit_module init_module"),
    (
        "SYS_NICE",
        "get_mempolicy mbind set_mempolicy set_mempolicy_home_node",
    ),
    ("SYS_PACCT", "acct"),
    ("SYS_PTRACE", "kcmp pidfd_getfd process_madvise"),
    ("SYS_RAWIO", "ioperm iopl"),
    ("SYS_TIME", "clock_settime settimeofday"),
    ("SYS_TTY_CONFIG", "vhangup"),
    ("SYSLOG", "syslog"),
];

const NEW_NAMESPACES: i32 = libc::CLONE_NEWNS
    | libc::CLONE_NEWCGROUP
    | libc::CLONE_NEWUTS
    | libc::CLONE_NEWIPC
    | libc::CLONE_NEWUSER
    | libc::CLONE_NEWPID
    | libc::CLONE_NEWNET;

/// `PER_LINUX32` and `UNAME26`, which only change what `uname` reports.
const HARMLESS_PERSONALITIES: i32 = 0x2_0008;

/// Returns the filter for a container with these capabilities, encoded for the shim.
pub(super) fn compile(capabilities: CapabilitySet) -> Result<String, String> {
    let [refuse, missing] =
        [libc::EPERM, libc::ENOSYS].map(|it| libc::SECCOMP_RET_ERRNO | it as u32);
    let allow = libc::SECCOMP_RET_ALLOW;
    // The kernel ignores the upper half of these arguments.
    let first_argument = |mask: i32, value: i32| {
        Some(Condition {
            index: 0,
            value: (mask as u32).into(),
            value_two: (value as u32).into(),
            op: Operator::MaskedEqual,
        })
    };
    let mut entries = vec![
        ("socket", first_argument(-1, libc::AF_VSOCK), refuse),
        ("socket", first_argument(-1, libc::AF_ALG), refuse),
        ("personality", first_argument(-1, -1), allow),
        (
            "personality",
            first_argument(!HARMLESS_PERSONALITIES, 0),
            allow,
        ),
        ("personality", None, refuse),
        (REFUSED, None, refuse),
    ];
    if !capabilities.contains_name("SYS_ADMIN") {
        entries.extend([
            ("clone", first_argument(NEW_NAMESPACES, 0), allow),
            ("clone", None, refuse),
            // A filter cannot read its flags. With this error, libc falls back to `clone`.
            ("clone3", None, missing),
        ]);
    }
    let lacking = PRIVILEGED
        .iter()
        .filter(|it| !capabilities.contains_name(it.0));
    entries.extend(lacking.map(|it| (it.1, None, refuse)));
    let rules = entries.into_iter().flat_map(|(names, condition, action)| {
        names
            .split(' ')
            .filter_map(syscall_number)
            .map(move |number| Rule {
                number,
                conditions: Vec::from_iter(condition),
                action,
            })
    });
    let program = bpf::compile(&Vec::from_iter(rules), allow, FIRST_UNKNOWN)?;
    Ok(bpf::encode(&program))
}

#[test]
#[cfg(target_arch = "x86_64")]
fn every_name_is_known() {
    let lists = PRIVILEGED.iter().map(|it| it.1).chain([REFUSED]);
    for name in lists.flat_map(|it| it.split(' ')) {
        assert!(syscall_number(name).is_some(), "{name}");
    }
    assert!(
        PRIVILEGED
            .iter()
            .all(|it| CapabilitySet::ALL.contains_name(it.0))
    );
}
