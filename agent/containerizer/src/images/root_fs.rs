//! Applies an image to one container: its layers, its user, and what its commands start with.

use super::{
    NameFiles,
    accounts::{Accounts, find_file},
    id_map::IdMap,
    owners,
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
use tepui_auth::teams::team_of_unix_user;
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
    /// The task's user namespace, if it has one.
    pub id_map: Option<IdMap>,
    /// Whether the shim must give the layers the IDs of that namespace.
    maps_layers: bool,
}

/// What checks and sessions must know of a task's image.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct ImageContext {
    /// Topmost first.
    pub layers: Vec<PathBuf>,
    /// The user that the task runs as, with the host's numbers.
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
        let host_user = host_user.as_ref();
        let id_map = IdMap::of(spec, host_user)?;
        let mut layers = Vec::new();
        for digest in image.layers.iter().rev() {
            let dir = store.layer_for(digest, id_map).map_err(failed)?;
            // Overlayfs refuses a repeated layer, whose lower copy has no effect.
            if !layers.contains(&dir) {
                layers.push(dir);
            }
        }
        let accounts = Accounts::read(&layers);
        let user = match (
            task_user::choose(spec, host_user, &settings.user, &accounts)?,
            id_map,
        ) {
            (TaskUser::OfHost(user), _) => {
                reclaim_volumes(spec, &user)?;
                user
            }
            (TaskUser::OfImage(user), Some(map)) => {
                let mut user = map.to_host(user).map_err(LaunchError::invalid)?;
                // They may give access to the team's directories on the host.
                let host_groups = host_user.into_iter().flat_map(|user| &user.groups);
                user.groups
                    .extend(host_groups.filter(|gid| **gid != map.root_gid));
                user.groups.extend(&spec.volume_gids);
                open_sandbox(spec);
                shift_volumes(spec, map, &user)?;
                user
            }
            (TaskUser::OfImage(mut user), None) => {
                unshift_volumes(spec)?;
                user.groups.extend(&spec.volume_gids);
                if user.uid == 0 {
                    open_sandbox(spec);
                } else {
                    user.groups.push(SANDBOX_GID);
                    give_files(spec, host_user, &user).map_err(failed)?;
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
        let dir = store
            .add_container(&spec.container_id, image)
            .map_err(failed)?;
        if let Some((uid, gid)) = id_map.map(IdMap::root) {
            // It is the container's `/`.
            lchown(dir.join("upper"), Some(uid), Some(gid)).map_err(failed)?;
        }
        Ok(RootFs {
            dir,
            id_map,
            maps_layers: id_map.is_some() && store.maps_layers,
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
        let (id_map, user) = (self.id_map, &self.context.user);
        let lacks_files = match id_map {
            Some(map) => user.uid != map.root_uid,
            None => user.groups.contains(&SANDBOX_GID),
        };
        if !lacks_files {
            return Ok(());
        }
        let (sandbox, user) = (sandbox.to_owned(), user.clone());
        let given = run_blocking_with_timeout(move || {
            let given = match id_map {
                Some(map) => owners::give_sandbox_files(&sandbox, map, &user),
                None => give_contents(sandbox, &user),
            };
            given.map_err(|error| {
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
        if self.maps_layers {
            out.put("map_layers", "1");
        }
        out.put("stop_signal", self.stop_signal.to_string());
        let Some(options) = &spec.docker_options else {
            return Ok(());
        };
        for path in &self.volumes {
            out.put("image_volume", path);
        }
        if !spec.has_docker_user() {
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

/// Lets every account of the image use the sandbox.
fn open_sandbox(spec: &ContainerSpec) {
    if let Err(error) = sandbox_access::open_to_container(&spec.sandbox) {
        let container = &spec.container_id;
        tracing::warn!(container, %error, "only root can use the task's sandbox");
    }
}

/// Gives the volumes the IDs of the task's user namespace.
fn shift_volumes(spec: &ContainerSpec, map: IdMap, user: &User) -> Result<(), LaunchError> {
    // Groups give access to shared volumes.
    let volumes = spec.volumes.iter().filter(|_| spec.volume_gids.is_empty());
    for (dir, target, is_read_only) in volumes {
        owners::shift_volume(dir, map).map_err(owner_error(target))?;
        if !is_read_only {
            // In a pod, the data may be another container's.
            let takes_data = spec.parent.is_none();
            let given = owners::give_volume_to_user(dir, map, user, takes_data);
            given.map_err(owner_error(target))?;
        }
    }
    Ok(())
}

/// Gives a team's user the data that its task has written in a user namespace, as after a rollback.
fn reclaim_volumes(spec: &ContainerSpec, user: &User) -> Result<(), LaunchError> {
    if team_of_unix_user(&user.name).is_none() {
        return Ok(());
    }
    own_volumes(spec).try_for_each(|(dir, target)| {
        owners::reclaim_volume(dir, user).map_err(owner_error(target))
    })
}

/// Gives the persistent volumes the image's own IDs again, for a task that has the host's root. Blocks on
/// disk I/O.
pub(crate) fn unshift_volumes(spec: &ContainerSpec) -> Result<(), LaunchError> {
    own_volumes(spec)
        .try_for_each(|(dir, target)| owners::unshift_volume(dir).map_err(owner_error(target)))
}

/// Returns the volumes that only this task writes to, each with its path in the container.
fn own_volumes(spec: &ContainerSpec) -> impl Iterator<Item = (&Path, &str)> {
    let is_shared = spec.parent.is_some() || !spec.volume_gids.is_empty();
    spec.volumes
        .iter()
        .filter(move |(.., is_read_only)| !is_shared && !is_read_only)
        .map(|(dir, target, _)| (dir.as_path(), target.as_str()))
}

fn owner_error(target: &str) -> impl Fn(io::Error) -> LaunchError {
    move |error| {
        LaunchError::runtime(format!(
            "volume at {target}: cannot change its owner: {error}"
        ))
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
fn give_files(spec: &ContainerSpec, host_user: Option<&User>, user: &User) -> io::Result<()> {
    give_contents(spec.sandbox.clone(), user)?;
    lchown(&spec.sandbox, None, Some(SANDBOX_GID))?;
    sandbox::open_to_group(&spec.sandbox)?;
    // Groups give access to shared volumes.
    let mut writable = (spec.volumes.iter()).filter(|it| !it.2 && spec.volume_gids.is_empty());
    let host_uid = host_user.map(|user| user.uid).filter(|uid| *uid != 0);
    writable.try_for_each(|(dir, ..)| give_volume(dir, host_uid, user))
}
