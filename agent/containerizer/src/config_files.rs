//! Opens the envelopes of a task's configuration files, and renders their templates. The files are
//! then written and mounted like any other [secret volume](crate::secrets).

use crate::{environment::Environment, process::LaunchError, spec::ContainerSpec};
use std::{borrow::Cow, collections::BTreeMap, thread};
use tepui_config_file::{Envelope, file_path, template};
use tepui_model::wire::Volume;
use tokio::sync::oneshot;

/// Returns a spec in which each file's content replaces its envelope. `environment` returns the
/// task's variables. Cancel safe.
///
/// # Errors
/// A template cannot be rendered. The message contains no value of a variable or a secret.
pub(crate) async fn render<'a>(
    spec: &'a ContainerSpec,
    environment: impl FnOnce() -> Result<Environment, LaunchError>,
) -> Result<Cow<'a, ContainerSpec>, LaunchError> {
    let mut volumes = spec.container.iter().flat_map(|it| &it.volumes);
    if !volumes.any(|it| file_path(&it.container_path).is_some()) {
        return Ok(Cow::Borrowed(spec));
    }
    let (mut spec, env) = (spec.clone(), environment()?.into_map());
    let (sender, receiver) = oneshot::channel();
    let work = move || {
        let mut volumes = spec.container.iter_mut().flat_map(|it| &mut it.volumes);
        let result = volumes.try_for_each(|it| open_envelope(it, &env));
        drop(sender.send(result.map(|()| spec)));
    };
    let builder = thread::Builder::new().name("templates".into());
    let spawned = builder.stack_size(template::RENDER_STACK_BYTES).spawn(work);
    spawned.map_err(|it| LaunchError::runtime(format!("failed to render the files: {it}")))?;
    let panicked = |_| LaunchError::runtime("failed to render the files: internal error");
    receiver.await.map_err(panicked)?.map(Cow::Owned)
}

fn open_envelope(volume: &mut Volume, env: &BTreeMap<String, String>) -> Result<(), LaunchError> {
    let secret = volume.source.as_mut().and_then(|it| it.secret.as_mut());
    let value = secret.and_then(|it| it.value.as_mut());
    let (Some(path), Some(value)) = (file_path(&volume.container_path), value) else {
        return Ok(());
    };
    let invalid = |it: &str| LaunchError::invalid(format!("file {path}: {it}"));
    let envelope = Envelope::decode(&value.data);
    let file = envelope.ok_or_else(|| invalid("its format is unknown: upgrade this agent"))?;
    let content = if file.template {
        template::render(&file.content, env, &file.secrets).map_err(|it| invalid(&it))?
    } else {
        file.content
    };
    value.data = content.into();
    Ok(())
}
