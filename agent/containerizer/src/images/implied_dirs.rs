//! Directories that a layer has only because its files are in them.
//!
//! Overlayfs shows the owner and mode of a directory's topmost copy, so a layer with `tmp/a` and no
//! entry for `tmp` would close `/tmp` to all but root. Images share their layers, and each may have
//! other ones below, so the layer cannot take over the attributes. Such directories are marked when it
//! is unpacked, and an image that needs it gets one more layer, which restores their attributes.

use super::{
    layer::{MAX_DIRECTORY_BYTES, OPAQUE, is_kept_attribute},
    tar_reader::too_large,
};
use rustix::fs::{XattrFlags, lgetxattr, llistxattr, lremovexattr, lsetxattr};
use std::{
    collections::BTreeSet,
    ffi::OsString,
    fs::{self, Metadata},
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    rc::Rc,
};

/// Marks an implied directory, and the root of a layer that has any. No layer or task can set it.
const IMPLIED: &str = "trusted.tepui.implied";
/// The kernel's limit for the value of an extended attribute, and for the list of their names.
const MAX_ATTRIBUTE_BYTES: usize = 64 << 10;

/// Creates an implied directory in the layer that is this thread's root.
pub(super) fn create(dir: &Path) -> io::Result<()> {
    fs::create_dir(dir)?;
    for path in [dir, Path::new("/")] {
        lsetxattr(path, IMPLIED, b"y", XattrFlags::empty())?;
    }
    Ok(())
}

/// Notes that a directory has an entry after all.
pub(super) fn unmark(dir: &Path) {
    // It fails if there is no mark.
    let _ = lremovexattr(dir, IMPLIED);
}

fn has_mark(dir: &Path, name: &str) -> bool {
    lgetxattr(dir, name, &mut [0; 1]).is_ok()
}

/// Returns the archive of the layer that restores the directories, or `None` if `layers`, topmost
/// first, need none. Follows no links. Blocks on disk I/O.
pub(super) fn restoring_layer(layers: &[PathBuf]) -> io::Result<Option<Vec<u8>>> {
    let marked = layers.iter().filter(|layer| has_mark(layer, IMPLIED));
    let marked: BTreeSet<&Path> = marked.map(PathBuf::as_path).collect();
    let mut archive = tar::Builder::new(Vec::new());
    // The directories from the root to the current one, with the source of their attributes, of
    // which the first `written` are in the archive.
    let (mut ancestors, mut written) = (Vec::<(PathBuf, PathBuf)>::new(), 0);
    let all: Rc<[&Path]> = layers.iter().map(PathBuf::as_path).collect();
    let mut pending = vec![(PathBuf::new(), all)];
    while let Some((path, parent_layers)) = pending.pop() {
        let Some(dir) = MergedDir::find(&path, &parent_layers) else {
            continue;
        };
        // The attributes of the root come from the container's own layer.
        if let Some(depth) = path.iter().count().checked_sub(1) {
            ancestors.truncate(depth);
            written = depth.min(written);
            ancestors.push((path.clone(), dir.source.clone()));
            if dir.has_lost_attributes()? {
                for (path, source) in &ancestors[written..] {
                    append_dir(&mut archive, path, source)?;
                }
                written = ancestors.len();
            }
        }
        let mut names = BTreeSet::new();
        for layer in dir.layers.iter().filter(|layer| marked.contains(*layer)) {
            names.extend(subdirectories(&layer.join(&path))?);
        }
        let children = names.into_iter().map(|name| path.join(name));
        pending.extend(children.map(|child| (child, dir.layers.clone())));
    }
    if archive.get_ref().is_empty() {
        return Ok(None);
    }
    archive.into_inner().map(Some)
}

/// A directory as the overlay shows it.
struct MergedDir<'a> {
    /// The layers whose entries it has, topmost first.
    layers: Rc<[&'a Path]>,
    /// The copy whose attributes overlayfs shows, and the one whose attributes it should have.
    topmost: PathBuf,
    source: PathBuf,
}

impl<'a> MergedDir<'a> {
    /// Returns `None` if the overlay has no directory at `path`.
    fn find(path: &Path, parent_layers: &[&'a Path]) -> Option<MergedDir<'a>> {
        let (mut layers, mut copies, mut is_opaque) = (Vec::new(), Vec::new(), false);
        for &layer in parent_layers {
            let copy = layer.join(path);
            match fs::symlink_metadata(&copy) {
                Err(_) => continue,
                // A whiteout or a file hides what is below it.
                Ok(metadata) if !metadata.is_dir() => break,
                Ok(_) => {}
            }
            if !is_opaque {
                layers.push(layer);
                // Overlayfs ignores the mark on a layer's root.
                is_opaque = path.parent().is_some() && has_mark(&copy, OPAQUE);
            }
            copies.push(copy);
        }
        let topmost = copies.first()?;
        let source = copies.iter().find(|copy| !has_mark(copy, IMPLIED));
        Some(MergedDir {
            layers: layers.into(),
            source: source.unwrap_or(topmost).clone(),
            topmost: topmost.clone(),
        })
    }

    fn has_lost_attributes(&self) -> io::Result<bool> {
        let access = |dir: &Path| {
            let metadata = fs::symlink_metadata(dir)?;
            let ids = (metadata.uid(), metadata.gid());
            io::Result::Ok((ids, metadata.mode(), kept_attributes(dir)?))
        };
        Ok(self.source != self.topmost && access(&self.source)? != access(&self.topmost)?)
    }
}

fn subdirectories(dir: &Path) -> io::Result<Vec<OsString>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            names.push(entry.file_name());
        }
    }
    Ok(names)
}

/// Returns a directory's extended attributes as PAX records.
fn kept_attributes(dir: &Path) -> io::Result<Vec<(String, Vec<u8>)>> {
    let mut buffer = vec![0; MAX_ATTRIBUTE_BYTES];
    let length = llistxattr(dir, &mut buffer[..])?;
    let names = String::from_utf8_lossy(&buffer[..length]).into_owned();
    let mut records = Vec::new();
    for name in names.split('\0') {
        if is_kept_attribute(name.as_bytes())
            && let Ok(length) = lgetxattr(dir, name, &mut buffer[..])
        {
            records.push((format!("SCHILY.xattr.{name}"), buffer[..length].to_vec()));
        }
    }
    Ok(records)
}

fn append_dir(archive: &mut tar::Builder<Vec<u8>>, path: &Path, source: &Path) -> io::Result<()> {
    let records = kept_attributes(source)?;
    let records = records.iter().map(|(key, value)| (&key[..], &value[..]));
    archive.append_pax_extensions(records)?;
    let mut header = header_of(&fs::symlink_metadata(source)?);
    archive.append_data(&mut header, path, io::empty())?;
    if archive.get_ref().len() > MAX_DIRECTORY_BYTES {
        let unit = "bytes of directories that its layers leave out";
        return Err(too_large(MAX_DIRECTORY_BYTES as u64, unit));
    }
    Ok(())
}

fn header_of(metadata: &Metadata) -> tar::Header {
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(tar::EntryType::Directory);
    header.set_size(0);
    header.set_mode(metadata.mode() & 0o7777);
    header.set_uid(metadata.uid().into());
    header.set_gid(metadata.gid().into());
    header.set_mtime(metadata.mtime().try_into().unwrap_or(0));
    header
}
