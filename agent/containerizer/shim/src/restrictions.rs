//! Applies a command's capabilities and seccomp filter, around its switch to the task's user.

use crate::{child::set_no_new_privs, protocol::ShimSpec, sys};
use libc::{c_int, c_ulong};
use std::io;

const CAP_SYS_ADMIN: u64 = 1 << 21;

/// `_LINUX_CAPABILITY_VERSION_3`, in which each set consists of two 32-bit words.
const CAPABILITY_VERSION: u32 = 0x2008_0522;

fn prctl(option: c_int, first: c_ulong, second: c_ulong) -> io::Result<c_int> {
    // SAFETY: the only pointer that a caller passes is valid, and unused arguments are zero.
    sys::check_errno(unsafe { libc::prctl(option, first, second, 0 as c_ulong, 0 as c_ulong) })
}

fn numbers(set: u64) -> impl Iterator<Item = c_ulong> {
    (0..64).filter(move |it: &c_ulong| set & (1_u64 << it) != 0)
}

/// Returns whether the process must keep capabilities after it has given up root.
fn keeps_capabilities(spec: &ShimSpec<'_>) -> bool {
    spec.user.is_some_and(|(uid, _)| uid != 0)
        && (spec.ambient_capabilities.is_some() || spec.seccomp.is_some())
}

/// The steps that need root. Errors have the same form as in [`crate::child::exec_task`].
pub fn before_user_switch(spec: &ShimSpec<'_>) -> Result<(), (String, io::Error)> {
    let failed = |error| {
        let step = "cannot drop capabilities, for which the agent must run as root";
        (step.to_owned(), error)
    };
    if let Some(bounding) = spec.bounding_capabilities {
        for number in numbers(!bounding) {
            match prctl(libc::PR_CAPBSET_READ, number, 0) {
                Ok(0) => {}
                // The kernel has no further capabilities.
                Err(error) if error.raw_os_error() == Some(libc::EINVAL) => break,
                _ => drop(prctl(libc::PR_CAPBSET_DROP, number, 0).map_err(failed)?),
            }
        }
    }
    if keeps_capabilities(spec) {
        prctl(libc::PR_SET_KEEPCAPS, 1, 0).map_err(failed)?;
    }
    Ok(())
}

/// The last steps before exec, so that the filter need not allow the shim's own system calls.
pub fn before_exec(spec: &ShimSpec<'_>) -> Result<(), (String, io::Error)> {
    if spec.bounding_capabilities.is_some() || keeps_capabilities(spec) {
        // Installing a filter needs this or `no_new_privs`, which would break setuid programs. Exec
        // drops it again.
        let needs_admin = spec.seccomp.is_some()
            && prctl(libc::PR_GET_NO_NEW_PRIVS, 0, 0).is_ok_and(|is_set| is_set == 0);
        set_capabilities(spec, if needs_admin { CAP_SYS_ADMIN } else { 0 }).map_err(|error| {
            let step = "cannot set the capabilities, all of which the agent must have itself";
            (step.to_owned(), error)
        })?;
    }
    match spec.seccomp {
        Some(filter) => install_filter(filter)
            .map_err(|error| ("cannot install the seccomp filter".to_owned(), error)),
        None => Ok(()),
    }
}

/// Drops what [`before_exec`] has kept for the filter, in a process that does not exec.
pub fn after_filter(spec: &ShimSpec<'_>) -> io::Result<()> {
    spec.seccomp.map_or(Ok(()), |_| set_capabilities(spec, 0))
}

fn set_capabilities(spec: &ShimSpec<'_>, extra: u64) -> io::Result<()> {
    let ambient = spec.ambient_capabilities.unwrap_or(0);
    // SAFETY: the call takes no arguments.
    let kept = extra
        | match unsafe { libc::geteuid() } {
            0 => spec.bounding_capabilities.unwrap_or(u64::MAX),
            _ => ambient,
        };
    let mut header = [CAPABILITY_VERSION, 0];
    // The effective, permitted and inheritable sets: first their low words, then the high ones.
    let mut sets = [[0_u32; 3]; 2];
    // SAFETY: both arrays have the kernel's layout.
    sys::check_errno(unsafe { libc::syscall(libc::SYS_capget, &mut header, &mut sets) } as c_int)?;
    for (words, shift) in sets.iter_mut().zip([0, 32]) {
        let permitted = words[1] & (kept >> shift) as u32;
        *words = [permitted, permitted, (ambient >> shift) as u32];
    }
    // SAFETY: as above.
    sys::check_errno(unsafe { libc::syscall(libc::SYS_capset, &mut header, &sets) } as c_int)?;
    let raise = libc::PR_CAP_AMBIENT_RAISE as c_ulong;
    numbers(ambient).try_for_each(|it| prctl(libc::PR_CAP_AMBIENT, raise, it).map(drop))
}

fn install_filter(encoded: &str) -> io::Result<()> {
    let mut filter = decode_filter(encoded).ok_or(io::ErrorKind::InvalidData)?;
    let program = libc::sock_fprog {
        len: u16::try_from(filter.len()).map_err(io::Error::other)?,
        filter: filter.as_mut_ptr(),
    };
    let (mode, address) = (
        libc::SECCOMP_MODE_FILTER.into(),
        &raw const program as c_ulong,
    );
    match prctl(libc::PR_SET_SECCOMP, mode, address) {
        // The agent is not root.
        Err(error) if error.raw_os_error() == Some(libc::EACCES) => {
            set_no_new_privs()?;
            prctl(libc::PR_SET_SECCOMP, mode, address).map(drop)
        }
        result => result.map(drop),
    }
}

fn decode_filter(encoded: &str) -> Option<Vec<libc::sock_filter>> {
    let decode = |start: usize| {
        let bits = u64::from_str_radix(encoded.get(start..start + 16)?, 16).ok()?;
        Some(libc::sock_filter {
            code: (bits >> 48) as u16,
            jt: (bits >> 40) as u8,
            jf: (bits >> 32) as u8,
            k: bits as u32,
        })
    };
    (0..encoded.len()).step_by(16).map(decode).collect()
}
