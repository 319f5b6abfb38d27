//! Applies an image to one container: its layers, its user, and what its commands start with.

use super::{
    NameFiles,
    accounts::{Accounts, find_file},
    settings::{RunSettings, parse_signal},
    store::{Image, ImageStore},
    task_user::{self, TaskUser},
};
use crate::{
    blocking_io::run_blocking_with_timeout,
    docker::{give_volume, read_env_files},
    process::{LaunchError, SpecWriter},
    sandbox, sandbox_access,
    spec::ContainerSpec,
    users::User,
};
use serde::{Deserialize, Serialize};
use std::{
    fs, io,
    os::unix::fs::lchown,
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
    /// The directories that stand for the anonymous volumes of a `DOCKER` container.
    volumes: Vec<PathBuf>,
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
        let host_user = host_user.as_ref();
        let user = match task_user::choose(spec, host_user, &settings.user, &accounts)? {
            TaskUser::OfHost(user) => user,
            TaskUser::OfImage(mut user) => {
                user.groups.extend(&spec.volume_gids);
                if user.uid != 0 {
                    user.groups.push(SANDBOX_GID);
                    give_files(spec, host_user, &user).map_err(failed)?;
                } else if let Err(error) = sandbox_access::open_to_container(&spec.sandbox) {
                    let container = &spec.container_id;
                    tracing::warn!(container, %error, "only root can use the task's sandbox");
                }
                user
            }
        };
        let working_dir = working_dir(spec, settings, &layers, &sandbox);
        let mut variables = vec![("HOME".to_owned(), user.home.clone())];
        variables.extend(settings.variables.iter().cloned());
        let (mut stop_signal, mut volumes) = (settings.stop_signal, Vec::new());
        if let Some(options) = &spec.docker_options {
            let from_files = read_env_files(spec, &options.env_files, host_user);
            variables.extend(from_files.map_err(LaunchError::invalid)?);
            if let Some(name) = &options.stop_signal {
                stop_signal = parse_signal(name).ok_or_else(|| {
                    LaunchError::invalid(format!(
                        "invalid docker parameter stop-signal={name:?}: expected a signal"
                    ))
                })?;
            }
            let paths = settings.volumes.iter().chain(&options.volumes);
            volumes.extend(paths.map(|path| Path::new("/").join(path)));
        }
        Ok(RootFs {
            dir: store
                .add_container(&spec.container_id, image)
                .map_err(failed)?,
            stop_signal,
            volumes,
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

    /// Sets `HOSTNAME`, unless the image or the task does. `None` stands for the host's name.
    pub fn set_host_name(&mut self, name: Option<String>) {
        let of_host = || {
            let system = rustix::system::uname();
            system.nodename().to_string_lossy().into_owned()
        };
        let variable = ("HOSTNAME".to_owned(), name.unwrap_or_else(of_host));
        self.context.variables.insert(0, variable);
    }

    /// Tells the shim to start the task in this file system. The records replace earlier ones for
    /// `files`.
    pub fn put(
        &self,
        out: &mut SpecWriter,
        spec: &ContainerSpec,
        files: &NameFiles,
    ) -> Result<(), LaunchError> {
        out.put("rootfs", &self.dir);
        for layer in &self.context.layers {
            out.put("layer", layer);
        }
        out.put("stop_signal", self.stop_signal.to_string());
        let Some(options) = &spec.docker_options else {
            return Ok(());
        };
        for path in &self.volumes {
            out.put("image_volume", path);
        }
        if options.is_confined {
            out.put("own_image_volumes", "1");
        }
        options.put(out, &self.dir, files)
    }
}

/// Returns the directory in which a task's commands start. `sandbox` is its path in the container.
fn working_dir(
    spec: &ContainerSpec,
    settings: &RunSettings,
    layers: &[PathBuf],
    sandbox: &str,
) -> PathBuf {
    let options = spec.docker_options.as_ref();
    let of_parameter = options.and_then(|options| options.working_dir.as_ref());
    let dir = of_parameter.unwrap_or(&settings.working_dir);
    if dir.is_empty() && options.is_none() && !expects_root_dir(spec, settings, layers) {
        PathBuf::from(sandbox)
    } else {
        Path::new("/").join(dir)
    }
}

/// Returns whether the image's own command, such as `./server` or `python app.py`, names a file in the
/// image's root directory, and none in the sandbox. It could only fail there.
fn expects_root_dir(spec: &ContainerSpec, settings: &RunSettings, layers: &[PathBuf]) -> bool {
    if spec.command.value.is_some() {
        return false;
    }
    let has_arguments = !spec.command.shell() && !spec.command.arguments.is_empty();
    let arguments = settings.command.iter().filter(|_| !has_arguments);
    let texts = settings.entrypoint.iter().chain(arguments);
    // The shell form has all its words in one argument.
    let words = texts.flat_map(|text| text.split(|c: char| c.is_whitespace() || ";&|".contains(c)));
    let paths = words.filter(|word| !word.is_empty() && !word.starts_with('/'));
    let paths: Vec<&Path> = paths.map(Path::new).collect();
    let is_in_image = |path: &&Path| find_file(layers, path.into()).is_some();
    let is_in_sandbox = |path: &&Path| spec.sandbox.join(path).is_file();
    paths.iter().any(is_in_image) && !paths.iter().any(is_in_sandbox)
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
fn give_files(spec: &ContainerSpec, host_user: Option<&User>, user: &User) -> io::Result<()> {
    give_contents(spec.sandbox.clone(), user)?;
    lchown(&spec.sandbox, None, Some(SANDBOX_GID))?;
    sandbox::open_to_group(&spec.sandbox)?;
    // Groups give access to shared volumes.
    let mut writable = (spec.volumes.iter()).filter(|it| !it.2 && spec.volume_gids.is_empty());
    let host_uid = host_user.map(|user| user.uid).filter(|uid| *uid != 0);
    writable.try_for_each(|(dir, ..)| give_volume(dir, host_uid, user))
}
