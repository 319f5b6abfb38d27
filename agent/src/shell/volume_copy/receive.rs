//! Makes a volume, which no task uses, equal to a pass.

use super::{MAX_ENTRIES, PIECE_BYTES, at, attributes, digest, inside, read_record, to_path};
use rustix::fs::{CWD, FallocateFlags, FileType, Mode};
use std::{
    collections::HashSet,
    fs::{self, File, Permissions},
    io::{self, Read},
    os::unix::fs::{FileExt as _, PermissionsExt as _, symlink},
    path::{Component, Path, PathBuf},
};
use tepui_protocol::volumes::{CopyEntry, CopyPiece, copy_entry::Form, copy_record::Kind};

/// Applies one pass to `dir`, verifies it and makes it durable. Blocks.
pub(crate) fn receive(dir: &Path, mut input: impl Read + Send) -> io::Result<()> {
    inside(dir, || {
        let root = File::open(".")?;
        let (mut tree, mut open) = (Tree::default(), None::<OpenFile>);
        loop {
            let record = read_record(&mut input)?;
            if !matches!(record, Kind::Piece(_))
                && let Some(file) = open.take()
            {
                file.finish().map_err(at(to_path(&file.entry.path)))?;
            }
            match record {
                Kind::Entry(entry) => {
                    let path = to_path(&entry.path).to_owned();
                    open = tree.add(&path, entry).map_err(at(&path))?;
                }
                Kind::Piece(piece) => {
                    let file = open
                        .as_mut()
                        .ok_or_else(|| differs("a piece has no file"))?;
                    let written = file.write(&piece);
                    written.map_err(at(to_path(&file.entry.path)))?;
                }
                Kind::End(entries) => {
                    tree.finish(entries)?;
                    return Ok(rustix::fs::syncfs(root)?);
                }
                Kind::Failure(reason) => {
                    return Err(io::Error::other(format!(
                        "cannot read the old volume: {reason}"
                    )));
                }
            }
        }
    })
}

fn differs(how: &str) -> io::Error {
    io::Error::other(format!("the copy differs from the original: {how}"))
}

#[derive(Default)]
struct Tree {
    paths: HashSet<PathBuf>,
    /// Their attributes are set last, when nothing in them changes any more.
    directories: Vec<CopyEntry>,
}

impl Tree {
    /// Returns the file that pieces follow for.
    fn add(&mut self, path: &Path, entry: CopyEntry) -> io::Result<Option<OpenFile>> {
        let is_inside = |part| matches!(part, Component::CurDir | Component::Normal(_));
        if !path.components().all(is_inside) || self.paths.len() as u64 >= MAX_ENTRIES {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        self.paths.insert(path.to_owned());
        let (kind, existing) = (
            FileType::from_raw_mode(entry.mode),
            fs::symlink_metadata(path),
        );
        match (entry.form(), kind) {
            (Form::Unchanged, _) => {
                if !existing.is_ok_and(|file| file.is_file() && file.len() == entry.size) {
                    return Err(differs("it is missing, or has another size"));
                }
            }
            (Form::Changed, _) => return OpenFile::open(path, entry).map(Some),
            (Form::HardLink, _) => {
                remove(path)?;
                fs::hard_link(to_path(&entry.link_target), path)?;
            }
            (Form::Whole, FileType::Directory) => {
                if !existing.is_ok_and(|existing| existing.is_dir()) {
                    remove(path)?;
                    fs::create_dir(path)?;
                }
                fs::set_permissions(path, Permissions::from_mode(0o700))?;
                self.directories.push(entry);
            }
            (Form::Whole, FileType::RegularFile) => {
                remove(path)?;
                File::create_new(path)?;
                return OpenFile::open(path, entry).map(Some);
            }
            (Form::Whole, _) => {
                remove(path)?;
                match kind {
                    FileType::Symlink => symlink(to_path(&entry.link_target), path)?,
                    _ => rustix::fs::mknodat(CWD, path, kind, Mode::empty(), entry.device)?,
                }
                attributes::apply(path, &entry)?;
            }
        }
        Ok(None)
    }

    /// Removes what the pass has not named.
    fn finish(self, entries: u64) -> io::Result<()> {
        if self.paths.len() as u64 != entries {
            return Err(differs("files are missing"));
        }
        for entry in self.directories.iter().rev() {
            let dir = to_path(&entry.path);
            for child in fs::read_dir(dir)? {
                let child = child?.path();
                if !self.paths.contains(&child) {
                    remove(&child).map_err(at(&child))?;
                }
            }
            attributes::apply(dir, entry).map_err(at(dir))?;
        }
        Ok(())
    }
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Ok(existing) if existing.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

struct OpenFile {
    file: File,
    entry: CopyEntry,
    /// The end of the last piece.
    position: u64,
}

impl OpenFile {
    fn open(path: &Path, entry: CopyEntry) -> io::Result<OpenFile> {
        if !fs::symlink_metadata(path)?.is_file() {
            return Err(differs("it is not a file"));
        }
        fs::set_permissions(path, Permissions::from_mode(0o600))?;
        let mut options = File::options();
        let file = options.read(true).write(true).open(path)?;
        file.set_len(entry.size)?;
        Ok(OpenFile {
            file,
            entry,
            position: 0,
        })
    }

    fn write(&mut self, piece: &CopyPiece) -> io::Result<()> {
        if u64::from(piece.length) > PIECE_BYTES || piece.offset < self.position {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        self.make_hole(piece.offset)?;
        if let Some(data) = &piece.data {
            self.file.write_all_at(data, piece.offset)?;
        }
        let mut stored = vec![0; piece.length as usize];
        self.file.read_exact_at(&mut stored, piece.offset)?;
        if digest(&stored)[..] != piece.digest {
            return Err(differs(&format!("at byte {}", piece.offset)));
        }
        self.position = piece.offset + u64::from(piece.length);
        Ok(())
    }

    /// Drops the data of an earlier pass between the last piece and `end`.
    fn make_hole(&self, end: u64) -> io::Result<()> {
        if self.entry.form() == Form::Changed && self.position < end {
            let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            rustix::fs::fallocate(&self.file, flags, self.position, end - self.position)?;
        }
        Ok(())
    }

    fn finish(&self) -> io::Result<()> {
        self.make_hole(self.entry.size)?;
        attributes::apply(to_path(&self.entry.path), &self.entry)
    }
}
