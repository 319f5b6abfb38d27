//! Prepares a member of an MPI gang: copies the shim into its sandbox as the launcher, and puts that
//! in front of its command. The shim's `mpi` module does the rest.

use crate::{
    blocking_io::run_blocking_with_timeout,
    config::ContainerizerConfig,
    docker,
    process::{self, LaunchError},
    spec::{ContainerSpec, ContainerizerKind},
    uploads,
};
use std::{borrow::Cow, fs::File, path::Path};
use tepui_config_file::{MPI_KEY_PATH, Upload};
use tepui_model::wire::{CommandInfo, Volume, environment::Variable, volume::Mode};
use tepui_safe_fs::create_shared_dir;

/// Where a process task also finds its sandbox. `mpiexec` starts all ranks at the path of its own
/// working directory, so that must be the same in all members.
pub(crate) const SANDBOX_ALIAS: &str = "/run/tepui-sandbox";

const KEY: &str = ".mpi/key";
const LAUNCHER: Upload<'static> = Upload {
    path: ".mpi/launcher",
    is_executable: true,
};

/// Returns the spec to start. `is_linked` says that the task has no mount namespace.
///
/// # Errors
/// The task has no command, or the launcher cannot be copied.
pub(crate) async fn prepare<'a>(
    spec: Cow<'a, ContainerSpec>,
    config: &ContainerizerConfig,
    is_linked: bool,
) -> Result<Cow<'a, ContainerSpec>, LaunchError> {
    let mut volumes = spec.container.iter().flat_map(|it| &it.volumes);
    let Some(key) = volumes.position(|it| it.container_path == MPI_KEY_PATH) else {
        return Ok(spec);
    };
    let mut spec = spec.into_owned();
    let is_process = spec.kind == ContainerizerKind::Process;
    let has_image = crate::images::image_of(&spec).is_some();
    let volumes = &mut spec.container.get_or_insert_default().volumes;
    KEY.clone_into(&mut volumes[key].container_path);
    let on_host = spec.sandbox.display().to_string();
    let sandbox = match (&config.docker, &config.images) {
        (_, Some(images)) if has_image => &images.sandbox_directory,
        (Some(docker), _) if !is_process => &docker.sandbox_directory,
        _ if is_linked => &on_host,
        _ => {
            create_shared_dir(Path::new(SANDBOX_ALIAS)).map_err(|it| {
                LaunchError::runtime(format!("cannot create {SANDBOX_ALIAS}: {it}"))
            })?;
            volumes.push(Volume {
                host_path: Some(on_host),
                container_path: SANDBOX_ALIAS.to_owned(),
                mode: Mode::Rw as i32,
                ..Volume::default()
            });
            SANDBOX_ALIAS
        }
    };
    let has_argv0 = is_process || docker::is_unified(&spec);
    wrap(
        &mut spec.command,
        format!("{sandbox}/{}", LAUNCHER.path),
        has_argv0,
    )?;
    let slots = match spec.amounts.cores {
        0 => (spec.amounts.cpus as u32).max(1).to_string(),
        cores => cores.to_string(),
    };
    let defaults = [
        ("MESOS_SANDBOX", sandbox),
        ("TEPUI_MPI_SLOTS", &slots),
        ("TEPUI_MPI_SHARES_HOST_NAME", &is_linked.to_string()),
    ];
    let defaults = defaults.map(|(name, value)| Variable {
        name: name.to_owned(),
        value: Some(value.to_owned()),
        ..Variable::default()
    });
    let environment = spec.command.environment.get_or_insert_default();
    environment.variables.splice(..0, defaults);

    let shim = config.process.as_ref().map(|it| it.shim.clone());
    let sandbox = spec.sandbox.clone();
    let copied = run_blocking_with_timeout(move || {
        File::open(process::find_shim(
            &shim.unwrap_or_else(process::default_shim),
        ))
        .and_then(|it| uploads::write_file(&sandbox, LAUNCHER, it))
        .map_err(|it| format!("cannot copy tepui-shim into the sandbox: {it}"))
    });
    copied.await.flatten().map_err(LaunchError::runtime)?;
    Ok(Cow::Owned(spec))
}

/// Returns the host name of a member that is not the first on its host. Open MPI hangs if two have the
/// same.
pub(crate) fn host_name(spec: &ContainerSpec) -> Option<String> {
    let variables = &spec.command.environment.as_ref()?.variables;
    let value = |name: &str| Some(variables.iter().find(|it| it.name == name)?.value());
    value("TEPUI_MPI_PORT")?;
    let index: usize = value("TEPUI_TASK_INDEX")?.parse().ok()?;
    let hosts = value("TEPUI_TASK_HOSTS")?.split(',');
    let addresses = hosts.map(|it| it.rsplit_once(':').unwrap_or_default().0);
    let own = addresses.clone().nth(index)?;
    let is_shared = addresses.take(index).any(|it| it == own);
    is_shared.then(|| format!("member-{index}"))
}

/// Makes the launcher run the command. With `has_argv0`, the arguments start with the program's name.
fn wrap(command: &mut CommandInfo, launcher: String, has_argv0: bool) -> Result<(), LaunchError> {
    // A task with an image and without a shell may have its program only as the first argument.
    if command.value.is_none() && !command.arguments.is_empty() {
        command.value = Some(command.arguments[0].clone());
        command.arguments.drain(..usize::from(!has_argv0));
    }
    let value = command.value.take().ok_or_else(|| {
        LaunchError::invalid("an MPI task needs a command, such as `mpiexec ./program`")
    })?;
    if command.shell() {
        let [launcher, script] = [launcher, value].map(|it| it.replace('\'', r"'\''"));
        command.value = Some(format!(
            "exec '{launcher}' mpi member /bin/sh -c '{script}'"
        ));
    } else {
        let argv0 = has_argv0.then(|| launcher.clone());
        let first = argv0
            .into_iter()
            .chain(["mpi".into(), "member".into(), value]);
        let replaced = usize::from(has_argv0).min(command.arguments.len());
        command.arguments.splice(..replaced, first);
        command.value = Some(launcher);
    }
    Ok(())
}
