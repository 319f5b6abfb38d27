//! `tepui host reset`: returns this host to its state before `tepui init` or `join`, without a cluster.

use super::{
    files,
    identity::{self, Identity},
    servers, setup,
    units::{self, RENEWAL_UNIT},
};
use crate::{
    Context,
    confirm::{self, Impact},
    contexts, output,
};
use anyhow::{Context as _, Result, ensure};
use procfs::process::Process;
use rustix::mount::{UnmountFlags, unmount};
use serde_json::json;
use std::path::{Path, PathBuf};

const VOLUMES: &str = "/var/lib/tepui/agent/volumes";
/// The work directories other than the agent's.
const WORK_DIRS: [&str; 3] = [
    files::MASTER_WORK_DIR,
    "/var/lib/tepui/dns",
    "/var/lib/tepui/lb",
];

#[derive(Debug, clap::Args)]
pub(crate) struct ResetOptions {
    /// Also delete the persistent volumes in the agent's work directory, and the masters' backups
    #[arg(long = "delete_data", alias = "delete-data")]
    delete_data: bool,
}

/// Runs `tepui host reset`. Every step can be repeated.
pub(super) fn run(context: &Context, options: &ResetOptions) -> Result<()> {
    ensure!(
        rustix::process::geteuid().is_root(),
        "run this command as root"
    );
    units::check_installed()?;
    let data = if options.delete_data {
        "Its volumes and backups are deleted too.".to_owned()
    } else {
        format!(
            "Volumes and backups stay, but a backup then needs your own copy of {}.",
            files::ENCRYPTION_KEYS
        )
    };
    let question = format!(
        "Reset this host? This kills its tasks, and deletes its configuration, state and keys. {data}"
    );
    confirm::prompt(context, Impact::Irreversible, &question)?;
    let member = Identity::read().ok().flatten();
    let member = member.filter(|identity| identity.cluster_id.is_some());

    let names = units::ALL.map(|unit| unit.name);
    // First, so that it writes no file again. If the host was just removed, this waits for its cleanup.
    let _lock = identity::lock()?;
    units::systemctl("stop", &[RENEWAL_UNIT])?;
    units::systemctl("disable", &[&[RENEWAL_UNIT], &names[..]].concat())?;
    units::systemctl("stop", &names)?;
    // Some units have not failed, which is an error for this command.
    let _ = units::systemctl("reset-failed", &names);
    if files::exists(files::AGENT_WORK_DIR) {
        units::stop_tasks().context("cannot stop this host's tasks, so nothing was deleted")?;
    }
    unmount_leftovers()?;
    delete_files()?;
    if options.delete_data {
        files::remove(VOLUMES.as_ref())?;
        files::remove(files::BACKUPS.as_ref())?;
    }
    for dir in [
        VOLUMES,
        files::AGENT_WORK_DIR,
        files::BACKUPS,
        "/var/lib/tepui",
        "/etc/tepui",
    ] {
        // It stays if it has anything.
        let _ = std::fs::remove_dir(dir);
    }
    if contexts::load()?.all.contains_key(setup::CONTEXT_NAME) {
        contexts::remove(setup::CONTEXT_NAME)?;
    }

    let mut kept = vec![VOLUMES, files::BACKUPS];
    kept.retain(|dir| !files::entries(dir.as_ref()).is_empty());
    let mut message =
        "this host is reset; `tepui init` or `tepui join` can use it again".to_owned();
    if !kept.is_empty() {
        message += &format!("\nkept {}; --delete_data deletes that", kept.join(" and "));
    }
    if let Some(Identity { host, .. }) = member {
        let name = host.name;
        message += &format!("\nif its cluster goes on, run `tepui host remove {name}` there");
    }
    output::print_result(context, &json!({"kept": kept}), &message)
}

/// Detaches what tasks have left mounted in the agent's work directory. Deleting the directory
/// would otherwise reach into volumes and the host's directories.
fn unmount_leftovers() -> Result<()> {
    // Mount points are listed without symbolic links.
    let Ok(work_dir) = std::fs::canonicalize(files::AGENT_WORK_DIR) else {
        return Ok(());
    };
    let mounts = Process::myself()?.mountinfo()?.into_iter();
    let mut points: Vec<PathBuf> = mounts.map(|mount| mount.mount_point).collect();
    points.retain(|point| is_tasks_mount(point, &work_dir));
    for point in points.iter().rev() {
        let detached = unmount(point, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW);
        // One that went with its peer or its parent is no mount point any more.
        let is_gone = matches!(
            detached,
            Err(rustix::io::Errno::INVAL | rustix::io::Errno::NOENT)
        );
        if !is_gone {
            detached.with_context(|| format!("cannot unmount {}", point.display()))?;
        }
    }
    Ok(())
}

/// An operator's disk may be at the work directory, at one of its entries, or among the volumes.
fn is_tasks_mount(point: &Path, work_dir: &Path) -> bool {
    let below = point.strip_prefix(work_dir);
    below.is_ok_and(|below| below.components().count() > 1 && !below.starts_with("volumes"))
}

fn delete_files() -> Result<()> {
    let mut paths = files::entries(files::AGENT_WORK_DIR.as_ref());
    paths.retain(|path| path != Path::new(VOLUMES));
    paths.extend(WORK_DIRS.map(PathBuf::from));
    for unit in units::ALL {
        paths.extend(files::with_old_copies(&unit.config_path()));
        paths.extend([unit.environment_file(), servers::marker(unit)].map(PathBuf::from));
    }
    paths.extend(files::with_old_copies(files::ENCRYPTION_KEYS));
    paths.extend([files::MASTERS, files::CA, files::IDENTITY_DIR].map(PathBuf::from));
    paths.iter().try_for_each(|path| files::remove(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operators_disks_stay_mounted() {
        for (point, expected) in [
            ("/var/lib/tepui", false),
            ("/var/lib/tepui/agent", false),
            ("/var/lib/tepui/agent/images", false),
            ("/var/lib/tepui/agent/volumes/roles/db", false),
            ("/var/lib/tepui/agent-2/networks/c/ns", false),
            ("/var/lib/tepui/agent/networks/c/ns", true),
        ] {
            let work_dir = files::AGENT_WORK_DIR.as_ref();
            assert_eq!(
                is_tasks_mount(point.as_ref(), work_dir),
                expected,
                "{point}"
            );
        }
    }
}
