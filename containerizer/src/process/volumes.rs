//! Volumes of process tasks: bind mounts in the task's mount namespace, or links in the
//! sandbox where there is no such namespace.

use super::{Failure, protocol::SpecWriter};
use crate::{
    blocking_io::{MAX_MOUNTS, patiently},
    spec::ContainerSpec,
    sandbox_paths::{self, Place, View},
};
use std::{
    fs,
    path::{Path, PathBuf},
};
use tepui_beneath::Beneath;
use tepui_model::wire;

/// A folder or a file that the task sees at another place.
struct Bind {
    from: PathBuf,
    to: PathBuf,
    read_only: bool,
}

/// Where a volume comes from.
enum Source {
    /// A path of the machine: the operator's, or one that the framework named.
    Host(PathBuf),
    /// Where the task writes.
    Place(Place),
}

impl Source {
    fn path(&self) -> PathBuf {
        match self {
            Source::Host(path) => path.clone(),
            Source::Place(place) => place.path(),
        }
    }

    fn is_folder(&self) -> Result<bool, Failure> {
        let is_folder = match self {
            Source::Host(path) => fs::metadata(path).map(|it| it.is_dir()),
            Source::Place(it) => Beneath::open(&it.top)
                .and_then(|top| top.is_folder(&it.below))
                .map_err(Into::into),
        };
        is_folder.map_err(|error| failed(&self.path(), &error))
    }
}

/// Puts every volume of the task. A disk that does not answer keeps no other task waiting.
pub(super) async fn put(
    mut out: SpecWriter,
    spec: &ContainerSpec,
    mount_namespace: bool,
) -> Result<SpecWriter, Failure> {
    let container = spec.container.as_ref();
    if spec.volumes.is_empty() && container.is_none_or(|it| it.volumes.is_empty()) {
        put_all(&mut out, spec, mount_namespace)?;
        return Ok(out);
    }
    let spec = spec.clone();
    let put = move || put_all(&mut out, &spec, mount_namespace).map(|()| out);
    patiently(put)
        .await
        .unwrap_or_else(|error| Err(Failure::runtime(error)))
}

fn put_all(
    out: &mut SpecWriter,
    spec: &ContainerSpec,
    mount_namespace: bool,
) -> Result<(), Failure> {
    let mut binds = Vec::new();
    collect(&mut binds, spec, mount_namespace)?;
    if binds.len() > MAX_MOUNTS {
        return Err(Failure::invalid(format!(
            "its volumes come to {} mounts, with those within one another: expected at most {MAX_MOUNTS}",
            binds.len()
        )));
    }
    // The outer ones first: they would cover those within them.
    binds.sort_by_key(|it: &Bind| it.to.components().count());
    for folder in folders(spec) {
        out.put("beneath", folder);
    }
    for (at, it) in binds.iter().enumerate() {
        let within = |outer: &Bind| {
            let below = it.to.strip_prefix(&outer.to).ok()?;
            (below != Path::new("")).then(|| outer.from.join(below))
        };
        if let Some(place) = binds[..at].iter().rev().find_map(within)
            && !make(spec, &place)?
        {
            let (to, place) = (it.to.display(), place.display());
            return Err(Failure::invalid(format!(
                "volume at {to}: it is within another volume, so {place} must exist"
            )));
        }
        out.put("bind", if it.read_only { "ro" } else { "rw" })
            .put("from", &it.from)
            .put("to", &it.to);
    }
    Ok(())
}

fn collect(
    binds: &mut Vec<Bind>,
    spec: &ContainerSpec,
    mount_namespace: bool,
) -> Result<(), Failure> {
    for (host, container, read_only) in &spec.volumes {
        let source = Source::Host(host.clone());
        one(binds, spec, mount_namespace, &source, container, *read_only)?;
    }
    let Some(container) = &spec.container else {
        return Ok(());
    };
    let view = View::new(&spec.sandbox, &spec.volumes).map_err(Failure::invalid)?;
    for volume in &container.volumes {
        let host = host_path(volume).ok_or_else(|| {
            Failure::invalid(format!(
                "volume at {}: only paths of the machine and of the sandbox can be volumes of processes",
                volume.container_path
            ))
        })?;
        let mut read_only = volume.mode() == wire::volume::Mode::Ro;
        let mut within = Vec::new();
        let source = if Path::new(host).is_absolute() {
            Source::Host(host.into())
        } else {
            // A relative host path is below the sandbox, and comes into being there.
            let mut place = view.resolve(host).map_err(Failure::invalid)?;
            let made = place.make();
            made.map_err(|error| failed(&place.path(), &error))?;
            read_only |= place.read_only;
            within = std::mem::take(&mut place.within);
            Source::Place(place)
        };
        let path = &volume.container_path;
        one(binds, spec, mount_namespace, &source, path, read_only)?;
        if binds.len() > MAX_MOUNTS {
            return Ok(());
        }
        // Without mounts there are links in that folder already.
        for it in within.iter().filter(|_| mount_namespace) {
            let at = spec.sandbox.join(path).join(&it.at);
            binds.push(Bind {
                from: it.folder.clone(),
                to: at,
                read_only: read_only || it.read_only,
            });
        }
    }
    Ok(())
}

/// Where the machine has it; relative to the sandbox, if relative.
fn host_path(volume: &wire::Volume) -> Option<&str> {
    volume.host_path.as_deref().or_else(|| {
        let source = volume.source.as_ref()?;
        let host = source.host_path.as_ref().map(|it| &it.path);
        let sandbox = source.sandbox_path.as_ref().map(|it| &it.path);
        host.or(sandbox).map(String::as_str)
    })
}

fn one(
    binds: &mut Vec<Bind>,
    spec: &ContainerSpec,
    mount_namespace: bool,
    source: &Source,
    container: &str,
    read_only: bool,
) -> Result<(), Failure> {
    let is_folder = source.is_folder()?;
    let relative = !Path::new(container).is_absolute();
    let target = if relative {
        inside(&spec.sandbox, container)?
    } else {
        Place::of(PathBuf::from(container))
    };
    let to = target.path();
    if mount_namespace {
        if relative {
            let made = match is_folder {
                true => target.make(),
                false => target.make_file(),
            };
            made.map_err(|error| failed(&to, &error))?;
        } else if !to.exists() {
            return Err(Failure::invalid(format!(
                "volume at {container}: an absolute path must exist on the agent"
            )));
        }
        binds.push(Bind {
            from: source.path(),
            to,
            read_only,
        });
        return Ok(());
    }
    if !relative || read_only {
        return Err(Failure::invalid(format!(
            "volume at {container}: absolute and read-only volumes of processes need mount \
             namespaces, which this agent has not"
        )));
    }
    // An empty folder gives way to the link; with anything in it, it would hide the volume, and
    // the task would write beside it.
    Beneath::open(&spec.sandbox)
        .and_then(|it| it.symlink(Path::new(container), &source.path()))
        .map_err(|error| failed(&to, &error))
}

/// A path below the sandbox, if it is one.
fn inside(sandbox: &Path, path: &str) -> Result<Place, Failure> {
    match sandbox_paths::normal(Path::new(path)).filter(|_| !path.is_empty()) {
        Some(below) => Ok(Place {
            below,
            ..Place::of(sandbox.to_owned())
        }),
        None => Err(Failure::invalid(format!(
            "volume path {path:?} must stay inside the sandbox"
        ))),
    }
}

/// The folders that the task writes to: there may be links in them at any moment.
fn folders(spec: &ContainerSpec) -> impl Iterator<Item = &PathBuf> {
    let volumes = spec.volumes.iter().map(|(folder, ..)| folder);
    volumes.chain([&spec.sandbox])
}

/// Makes a folder in the sandbox or in one of its volumes. Whether there is something.
fn make(spec: &ContainerSpec, path: &Path) -> Result<bool, Failure> {
    let place = folders(spec).find_map(|it| Some((it, path.strip_prefix(it).ok()?)));
    let Some((top, below)) = place else {
        return Ok(path.exists());
    };
    let place = Place {
        below: below.to_owned(),
        ..Place::of(top.clone())
    };
    let made = place.make();
    made.map_err(|error| failed(path, &error)).map(|()| true)
}

fn failed(path: &Path, error: &dyn std::fmt::Display) -> Failure {
    Failure::runtime(format!("volume {}: {error}", path.display()))
}
