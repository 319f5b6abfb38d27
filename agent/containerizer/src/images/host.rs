//! Finds out whether this host can run images, by trying what a launch needs.

use crate::{runtime::remove_dir_recursive, tmpfs::ensure_private_dir, users};
use rustix::{
    fs::CWD,
    mount::{MountFlags, MountPropagationFlags, OpenTreeFlags, mount, mount_change, open_tree},
    process::{chdir, pivot_root},
    thread::{UnshareFlags, unshare_unsafe},
};
use std::{fs, io, path::Path, process::Command};

const TRIAL: &str = "trial";

/// Creates the directory of a store, and checks that containers can run from it. Blocks.
///
/// # Errors
/// Returns the reason why they cannot.
pub fn check_host(store_dir: &Path) -> Result<(), String> {
    if !users::is_root() {
        return Err("the agent must run as root".into());
    }
    let dir = store_dir.join(TRIAL);
    let disk_error = |error: io::Error| format!("cannot use {}: {error}", store_dir.display());
    (store_dir
        .parent()
        .map_or(Ok(()), tepui_safe_fs::create_shared_dir))
    // Layers have setuid programs and device nodes.
    .and_then(|()| ensure_private_dir(store_dir))
    .map_err(disk_error)?;
    create_trial(&dir).map_err(disk_error)?;
    let outcome = in_mount_namespace(|| try_mounts(&dir));
    outcome.and(remove_dir_recursive(&dir).map_err(disk_error))
}

/// Checks that idmapped mounts can share the layers of a store among user namespaces. Blocks.
pub(super) fn check_mapped_layers(store_dir: &Path, shim: &Path) -> io::Result<()> {
    let dir = store_dir.join(TRIAL);
    create_trial(&dir)?;
    let output = Command::new(shim).arg("probe").arg(&dir).output();
    remove_dir_recursive(&dir)?;
    let output = output?;
    if output.status.success() {
        return Ok(());
    }
    Err(io::Error::other(
        String::from_utf8_lossy(&output.stdout).trim(),
    ))
}

fn create_trial(dir: &Path) -> io::Result<()> {
    let mut names = ["lower", "upper", "work", "root"].into_iter();
    names.try_for_each(|name| fs::create_dir_all(dir.join(name)))
}

/// Runs `work` on a thread whose mounts, root and working directory end with it.
pub(crate) fn in_mount_namespace<T: Send>(
    work: impl FnOnce() -> Result<T, String> + Send,
) -> Result<T, String> {
    let isolated = || {
        let private = MountPropagationFlags::REC | MountPropagationFlags::PRIVATE;
        // SAFETY: the flag does not affect file descriptors.
        unsafe { unshare_unsafe(UnshareFlags::NEWNS) }
            .and_then(|()| mount_change("/", private))
            .map_err(|it| {
                format!("cannot create a mount namespace, which needs CAP_SYS_ADMIN: {it}")
            })?;
        work()
    };
    let outcome = std::thread::scope(|scope| scope.spawn(isolated).join());
    outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn try_mounts(dir: &Path) -> Result<(), String> {
    let options = c"lowerdir=lower,upperdir=upper,workdir=work";
    chdir(dir)
        .and_then(|()| mount("overlay", "root", "overlay", MountFlags::empty(), options))
        .map_err(|error| {
            format!(
                "cannot mount overlayfs in {}: {error}; load the kernel module `overlay`, and put \
                 --docker_store_dir on a local file system such as ext4 or XFS",
                dir.display()
            )
        })?;
    open_tree(CWD, "root", OpenTreeFlags::OPEN_TREE_CLOEXEC)
        .map_err(|it| format!("open_tree, which needs Linux 5.2, failed: {it}"))?;
    pivot_root("root", "root")
        .map_err(|it| format!("pivot_root, which cannot leave an initramfs, failed: {it}"))
}
