//! Applies an image to one container: its layers, its user, and what its commands start with.

use super::{
    accounts::Accounts,
    store::{Image, ImageStore},
};
use crate::{
    blocking_io::run_blocking_with_timeout,
    docker::give_volume,
    process::{LaunchError, SpecWriter},
    spec::ContainerSpec,
    users::User,
};
use serde::{Deserialize, Serialize};
use std::{
    fs, io,
    os::unix::fs::{PermissionsExt, lchown},
    path::{Path, PathBuf},
    sync::Arc,
};
use tepui_model::wire::CommandInfo;

/// The group through which an image's user reaches its sandbox. The directory stays root's, because
/// the user's number may mean an unrelated account on the host. No system assigns this one.
const SANDBOX_GID: u32 = 65_531;

/// The root file system of a container that is being launched.
#[derive(Debug)]
pub(crate) struct RootFs {
    dir: PathBuf,
    stop_signal: i32,
    /// The task's command, completed by the image.
    pub command: CommandInfo,
    pub context: ImageContext,
}

/// What checks and sessions must know of a task's image.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct ImageContext {
    /// Topmost first.
    pub layers: Vec<PathBuf>,
    /// The user that the task runs as.
    pub user: User,
    pub variables: Vec<(String, String)>,
    pub working_dir: PathBuf,
    /// Where the task sees its sandbox.
    pub sandbox: String,
}

impl RootFs {
    /// `host_user` is the task's user on the host. Blocks on disk I/O.
    pub(super) fn create(
        store: &ImageStore,
        image: &Arc<Image>,
        spec: &ContainerSpec,
        host_user: Option<User>,
        sandbox: String,
    ) -> Result<RootFs, LaunchError> {
        let failed = |error: io::Error| {
            LaunchError::runtime(format!("Failed to create the root file system: {error}"))
        };
        let settings = &image.settings;
        let command = settings
            .complete(spec.command.clone())
            .map_err(LaunchError::invalid)?;
        let mut layers = Vec::new();
        for dir in image.layers.iter().rev().map(|it| store.layer_dir(it)) {
            // Overlayfs refuses a repeated layer, whose lower copy has no effect.
            if !layers.contains(&dir) {
                layers.push(dir);
            }
        }
        let accounts = Accounts::read(&layers);
        let user = match host_user.filter(|it| it.uid != 0) {
            // Authorization is about this user, so no image can choose another.
            Some(user) => {
                let account = accounts.resolve(&user.uid.to_string());
                let home = account.map_or("/".into(), |it| it.home);
                User { home, ..user }
            }
            None => {
                let is_root = settings.user.is_empty() || !spec.command.user().is_empty();
                let name = if is_root { "0" } else { &settings.user };
                let mut user = accounts.resolve(name).ok_or_else(|| {
                    LaunchError::invalid(format!(
                        "the image's USER '{name:.100}' is not in its /etc/passwd or /etc/group"
                    ))
                })?;
                user.groups.extend(&spec.volume_gids);
                if user.uid != 0 {
                    user.groups.push(SANDBOX_GID);
                    give_files(spec, &user).map_err(failed)?;
                }
                user
            }
        };
        let working_dir = match settings.working_dir.as_str() {
            "" => PathBuf::from(&sandbox),
            dir => Path::new("/").join(dir),
        };
        let mut variables = vec![("HOME".to_owned(), user.home.clone())];
        variables.extend(settings.variables.iter().cloned());
        Ok(RootFs {
            dir: store
                .add_container(&spec.container_id, image)
                .map_err(failed)?,
            stop_signal: settings.stop_signal,
            command,
            context: ImageContext {
                layers,
                user,
                variables,
                working_dir,
                sandbox,
            },
        })
    }

    /// Gives the image's user the sandbox's files that were written after [`RootFs::create`].
    pub async fn give_new_files(&self, sandbox: &Path) -> Result<(), LaunchError> {
        if !self.context.user.groups.contains(&SANDBOX_GID) {
            return Ok(());
        }
        let (sandbox, user) = (sandbox.to_owned(), self.context.user.clone());
        let given = run_blocking_with_timeout(move || {
            give_contents(sandbox, &user).map_err(|error| {
                format!("cannot give the sandbox's files to the image's user: {error}")
            })
        });
        given.await.flatten().map_err(LaunchError::runtime)
    }

    /// Tells the shim to start the task in this file system.
    pub fn put(&self, out: &mut SpecWriter) {
        out.put("rootfs", &self.dir);
        for layer in &self.context.layers {
            out.put("layer", layer);
        }
        out.put("stop_signal", self.stop_signal.to_string());
    }
}

fn give_contents(dir: PathBuf, user: &User) -> io::Result<()> {
    let mut dirs = vec![dir];
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            lchown(entry.path(), Some(user.uid), Some(user.gid))?;
            dirs.extend(entry.file_type()?.is_dir().then(|| entry.path()));
        }
    }
    Ok(())
}

/// Opens the sandbox to the image's user, who also gets the fetched files and new volumes.
fn give_files(spec: &ContainerSpec, user: &User) -> io::Result<()> {
    give_contents(spec.sandbox.clone(), user)?;
    lchown(&spec.sandbox, None, Some(SANDBOX_GID))?;
    fs::set_permissions(&spec.sandbox, fs::Permissions::from_mode(0o770))?;
    // Groups give access to shared volumes.
    let mut writable = (spec.volumes.iter()).filter(|it| !it.2 && spec.volume_gids.is_empty());
    writable.try_for_each(|it| give_volume(&it.0, None, user))
}
