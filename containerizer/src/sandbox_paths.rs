//! The sandbox as its task sees it: with its persistent volumes where their container paths are.
//!
//! On the host nothing is mounted into a sandbox. A mount there would need a privileged agent,
//! outlive one that was killed, and lead whoever deletes or measures the sandbox into the data.
//! So a volume's place in the sandbox is an empty folder on the host, and everybody who reaches
//! for a path of the sandbox from there asks [`View::resolve`] where it really is: Docker volumes
//! with a relative host path, and the paths below `/files`. What was fetched into that place is
//! brought to the volume by [`View::settle`].

use std::{
    ffi::OsString,
    path::{Component, Path, PathBuf},
};
use tepui_beneath::{Beneath, Error};

/// Links that are followed in one path, as many as the kernel follows.
const MAX_LINKS: usize = 40;
/// Bytes of a path, as many as the kernel takes. Each of its folders is looked at.
const MAX_PATH: usize = 4096;

/// A persistent volume in the sandbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mounted {
    /// Where it is seen: relative, without `.` and `..`.
    pub at: PathBuf,
    /// Its folder on the host.
    pub folder: PathBuf,
    /// The task may not write to it.
    pub read_only: bool,
}

/// Where a path of the sandbox really is. Need not exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    /// The sandbox, or the folder of a volume.
    pub top: PathBuf,
    /// From there, without links.
    pub below: PathBuf,
    /// It is in a volume that the task may not write to.
    pub read_only: bool,
    /// Volumes that are seen below it, each `at` relative to it.
    pub within: Vec<Mounted>,
}

impl Place {
    /// A folder that the task may write to.
    pub(crate) fn of(top: PathBuf) -> Place {
        Place {
            top,
            below: PathBuf::new(),
            read_only: false,
            within: Vec::new(),
        }
    }

    /// On the host, for those who mount it. Nothing is opened by this name: the task may put a link
    /// into it at any moment.
    pub fn path(&self) -> PathBuf {
        match self.below.as_os_str().is_empty() {
            // Joining an empty path would add a slash.
            true => self.top.clone(),
            false => self.top.join(&self.below),
        }
    }

    /// Makes it a folder, unless something is there.
    ///
    /// # Errors
    /// Names what is in the way.
    pub fn make(&self) -> Result<(), String> {
        let top = Beneath::open(&self.top)?;
        if top.stat(&self.below).is_err() {
            top.enter(&self.below)?;
        }
        Ok(())
    }

    /// Makes it an empty file, unless something is there.
    ///
    /// # Errors
    /// Names what is in the way.
    pub(crate) fn make_file(&self) -> Result<(), String> {
        let top = Beneath::open(&self.top)?;
        if top.stat(&self.below).is_err() {
            top.file(&self.below, 0o644)?;
        }
        Ok(())
    }
}

/// A sandbox with its volumes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    sandbox: PathBuf,
    mounted: Vec<Mounted>,
}

/// A relative path without `.`, `..` and doubled slashes; `None` when it leads up and out, or is
/// absolute.
pub fn normal(path: &Path) -> Option<PathBuf> {
    let mut normal = PathBuf::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => normal.push(name),
            Component::CurDir => {}
            Component::ParentDir if normal.pop() => {}
            _ => return None,
        }
    }
    Some(normal)
}

impl View {
    /// Of a sandbox with [`ContainerSpec::volumes`](crate::ContainerSpec::volumes). Those with an
    /// absolute container path are not in the sandbox.
    ///
    /// # Errors
    /// A container path that leaves the sandbox or is the sandbox itself.
    pub fn new(sandbox: &Path, volumes: &[(PathBuf, String, bool)]) -> Result<View, String> {
        let mut mounted = Vec::new();
        for (folder, path, read_only) in volumes {
            if path.starts_with('/') {
                continue;
            }
            let at = normal(Path::new(path)).filter(|it| !it.as_os_str().is_empty());
            mounted.push(Mounted {
                at: at.ok_or_else(|| {
                    format!("persistent volume at {path:?}: container_path must name a place inside the sandbox")
                })?,
                folder: folder.clone(),
                read_only: *read_only,
            });
        }
        Ok(View {
            sandbox: sandbox.to_owned(),
            mounted,
        })
    }

    /// The sandbox on the host.
    pub fn sandbox(&self) -> &Path {
        &self.sandbox
    }

    /// The volumes in the sandbox.
    pub fn mounted(&self) -> &[Mounted] {
        &self.mounted
    }

    /// Where a relative path of the sandbox is on the host. Links are followed as the task would
    /// follow them, as far as they stay in the sandbox. Reads the disk.
    ///
    /// # Errors
    /// A path that leaves the sandbox, or links without end.
    pub fn resolve(&self, path: &str) -> Result<Place, String> {
        if path.len() > MAX_PATH {
            let length = path.len();
            return Err(format!("a path has at most {MAX_PATH} bytes, not {length}"));
        }
        let leaves = || format!("{path:?} must stay inside the sandbox");
        let mut links = 0;
        let mut at = PathBuf::new();
        let mut ahead: Vec<OsString> = parts(Path::new(path));
        while let Some(part) = ahead.pop() {
            if part == ".." {
                if !at.pop() {
                    return Err(leaves());
                }
                continue;
            }
            at.push(&part);
            let is_volume = self.mounted.iter().any(|it| it.at == at);
            let real = self.real(&at);
            let link = |top: Beneath| top.link(&real.below);
            let target = Beneath::open(&real.top).ok().and_then(link);
            let Some(target) = target.filter(|_| !is_volume) else {
                continue;
            };
            links += 1;
            if links > MAX_LINKS {
                return Err(format!("{path:?} leads through too many links"));
            }
            at.pop();
            let target = match target.strip_prefix(&self.sandbox) {
                Ok(below) => {
                    at.clear();
                    below.to_owned()
                }
                Err(_) if target.is_absolute() => {
                    let (part, target) = (part.display(), target.display());
                    return Err(format!("{}: {part} is a link to {target}", leaves()));
                }
                Err(_) => target,
            };
            ahead.extend(parts(&target));
        }
        let within = self.mounted.iter().filter(|it| it.at != at);
        let within = within.filter_map(|it| {
            Some(Mounted {
                at: it.at.strip_prefix(&at).ok()?.to_owned(),
                ..it.clone()
            })
        });
        Ok(Place {
            within: within.collect(),
            ..self.real(&at)
        })
    }

    /// The place on the host of a normal path.
    fn real(&self, at: &Path) -> Place {
        let over = self.mounted.iter().filter(|it| at.starts_with(&it.at));
        let over = over.max_by_key(|it| it.at.components().count());
        let (top, below, read_only) = match over {
            Some(it) => (&it.folder, at.strip_prefix(&it.at), it.read_only),
            None => (&self.sandbox, Ok(at), false),
        };
        Place {
            below: below.unwrap_or(at).to_owned(),
            read_only,
            ..Place::of(top.clone())
        }
    }

    /// Makes the folders that the volumes cover, and moves into each volume what the fetcher has
    /// put in its place: it would be covered otherwise. Files of the same name are replaced. To be
    /// called before the task starts. Blocks.
    ///
    /// # Errors
    /// Names the volume, and what is in the way.
    pub fn settle(&self) -> Result<(), String> {
        // Those within another volume first, or the outer one would take what is theirs.
        let mut inner_first: Vec<&Mounted> = self.mounted.iter().collect();
        inner_first.sort_by_key(|it| std::cmp::Reverse(it.at.components().count()));
        for volume in inner_first {
            let at = volume.at.display();
            let failed = |error: Error| format!("persistent volume at {at}: {error}");
            let sandbox = Beneath::open(&self.sandbox).map_err(failed)?;
            let covered = sandbox.enter(&volume.at).map_err(failed)?;
            if volume.read_only {
                continue;
            }
            let folder = volume.folder.display();
            let target = Beneath::open(&volume.folder)
                .map_err(|error| format!("persistent volume at {at}: {folder}: {error}"))?;
            covered.move_into(&target).map_err(failed)?;
        }
        Ok(())
    }
}

/// The parts of a path, the last one first.
fn parts(path: &Path) -> Vec<OsString> {
    let parts = path.components().filter_map(|it| match it {
        Component::Normal(name) => Some(name.to_owned()),
        Component::ParentDir => Some("..".into()),
        _ => None,
    });
    let mut parts: Vec<OsString> = parts.collect();
    parts.reverse();
    parts
}

#[cfg(test)]
#[path = "view_tests.rs"]
mod tests;
