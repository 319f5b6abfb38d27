//! Packs files of a sandbox one chunk at a time, so that a slow reader holds neither a thread nor
//! memory.

use super::files::{Content, SandboxFiles};
use std::{io, mem, path::PathBuf};

const CHUNK_BYTES: usize = 512 << 10;
const BLOCK_BYTES: u64 = 512;

/// A tar archive of regular files. Each call of `next` blocks on disk I/O.
pub struct TarChunks {
    files: SandboxFiles,
    /// The place of the file to open next, and the bytes to leave out at its start.
    next: (usize, u64),
    current: Option<OpenEntry>,
    /// Holds the chunk that is being filled.
    builder: tar::Builder<Vec<u8>>,
    is_finished: bool,
    /// Set for a part of a larger archive: the folder that its files are in.
    folder: Option<PathBuf>,
    /// The bytes of all earlier chunks.
    sent: u64,
    places: Vec<FilePlace>,
}

/// What a header says of a file besides its description, and where the content follows.
#[derive(Clone, Copy, Debug)]
pub struct FilePlace {
    /// The permissions.
    pub mode: u32,
    /// The position of the content among all chunks.
    pub offset: u64,
}

struct OpenEntry {
    content: Content,
    offset: u64,
    end: u64,
    padding: usize,
}

impl TarChunks {
    /// Leaves out the first `skipped` files, and the first `offset` bytes of the next one.
    pub fn new(files: SandboxFiles, skipped: usize, offset: u64) -> TarChunks {
        TarChunks {
            files,
            next: (skipped, offset),
            current: None,
            builder: tar::Builder::new(Vec::new()),
            is_finished: false,
            folder: None,
            sent: 0,
            places: Vec::new(),
        }
    }

    /// Packs all files into `folder`, and leaves out the archive's end, so that more can follow.
    pub fn in_folder(files: SandboxFiles, folder: &str) -> TarChunks {
        TarChunks {
            folder: Some(folder.into()),
            ..TarChunks::new(files, 0, 0)
        }
    }

    /// Returns the places of the files that have been packed.
    pub fn places(&self) -> &[FilePlace] {
        &self.places
    }

    fn fill(&mut self) -> io::Result<()> {
        while !self.is_finished && self.builder.get_ref().len() < CHUNK_BYTES {
            let Some(mut entry) = self.current.take() else {
                self.open_next()?;
                continue;
            };
            let chunk = self.builder.get_mut();
            let start = chunk.len();
            let length = (entry.end - entry.offset).min((CHUNK_BYTES - start) as u64);
            chunk.resize(start + length as usize, 0);
            entry
                .content
                .read_exact_at(&mut chunk[start..], entry.offset)?;
            entry.offset += length;
            if entry.offset < entry.end {
                self.current = Some(entry);
            } else {
                chunk.resize(chunk.len() + entry.padding, 0);
            }
        }
        Ok(())
    }

    /// Writes the header of the next file, or else the end of the archive.
    fn open_next(&mut self) -> io::Result<()> {
        let (place, offset) = self.next;
        let Some(file) = self.files.files.get(place) else {
            self.is_finished = true;
            return match self.folder {
                Some(_) => Ok(()),
                None => self.builder.finish(),
            };
        };
        self.next = (place + 1, 0);
        let offset = offset.min(file.size);
        let size = file.size - offset;
        self.current = Some(OpenEntry {
            content: self.files.open(file)?,
            offset,
            end: file.size,
            padding: (size.next_multiple_of(BLOCK_BYTES) - size) as usize,
        });
        let mut header = tepui_archive::pack::file_header(size, file.mode, file.modified);
        let name = file.path.strip_prefix(&self.files.base);
        let name = name.map_err(io::Error::other)?;
        let name = self.folder.clone().unwrap_or_default().join(name);
        self.builder.append_data(&mut header, name, io::empty())?;
        self.places.push(FilePlace {
            mode: file.mode,
            offset: self.sent + self.builder.get_ref().len() as u64,
        });
        Ok(())
    }
}

impl Iterator for TarChunks {
    type Item = io::Result<Vec<u8>>;

    fn next(&mut self) -> Option<io::Result<Vec<u8>>> {
        if self.is_finished {
            return None;
        }
        let filled = self.fill();
        self.is_finished |= filled.is_err();
        self.sent += self.builder.get_ref().len() as u64;
        Some(filled.map(|()| mem::take(self.builder.get_mut())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{fs, io::Read as _, os::unix::fs::symlink, path::Path};
    use tepui_workload::results::OutputPatterns;

    fn unpack(chunks: TarChunks) -> Vec<(String, Vec<u8>)> {
        let chunks: Vec<Vec<u8>> = chunks.map(Result::unwrap).collect();
        assert!(chunks.iter().all(|chunk| chunk.len() < 2 * CHUNK_BYTES));
        let mut archive = tar::Archive::new(io::Cursor::new(chunks.concat()));
        let read = |entry: io::Result<tar::Entry<_>>| {
            let (mut entry, mut content) = (entry.unwrap(), Vec::new());
            entry.read_to_end(&mut content).unwrap();
            (entry.path().unwrap().display().to_string(), content)
        };
        archive.entries().unwrap().map(read).collect()
    }

    fn results(sandbox: &Path) -> SandboxFiles {
        SandboxFiles::results(sandbox, &OutputPatterns::new(&[]).unwrap()).unwrap()
    }

    #[test]
    fn archive_has_whole_logs_and_nothing_from_outside() {
        let root = tempfile::tempdir().unwrap();
        let sandbox = root.path().join("sandbox");
        let long = format!("dir/{}", "n".repeat(200));
        fs::create_dir_all(sandbox.join("dir")).unwrap();
        for (path, content) in [
            ("../secret", "secret"),
            ("stdout.1", "old "),
            ("stdout", "new"),
            ("stdout.times", "1 0\n"),
            ("stdout.csv", "a,b"),
            (&long, "long"),
        ] {
            fs::write(sandbox.join(path), content).unwrap();
        }
        for (target, link) in [("../secret", "out"), (".", "loop"), ("stdout.csv", "alias")] {
            symlink(target, sandbox.join(link)).unwrap();
        }
        let expected = [
            ("stdout", "old new"),
            ("alias", "a,b"),
            (&long, "long"),
            ("stdout.csv", "a,b"),
        ];
        let expected = expected.map(|(path, content)| (path.to_owned(), content.into()));
        assert_eq!(unpack(TarChunks::new(results(&sandbox), 0, 0)), expected);
        for name in ["out", ".."] {
            assert!(SandboxFiles::entry(&sandbox, Path::new(""), Path::new(name)).is_err());
        }
    }

    #[test]
    fn archive_resumes_within_a_large_file() {
        let sandbox = tempfile::tempdir().unwrap();
        let large: Vec<u8> = (0..3 * CHUNK_BYTES + 7).map(|at| at as u8).collect();
        for (name, content) in [("a", &b"first"[..]), ("b", &large), ("c", b"")] {
            fs::write(sandbox.path().join(name), content).unwrap();
        }
        let rest = unpack(TarChunks::new(results(sandbox.path()), 1, 1000));
        assert!(rest == [("b".into(), large[1000..].into()), ("c".into(), vec![])]);
    }

    #[test]
    fn file_that_shrinks_ends_the_archive_with_an_error() {
        let sandbox = tempfile::tempdir().unwrap();
        fs::write(sandbox.path().join("a"), "content").unwrap();
        let mut chunks = TarChunks::new(results(sandbox.path()), 0, 0);
        fs::write(sandbox.path().join("a"), "").unwrap();
        assert!(chunks.next().unwrap().is_err() && chunks.next().is_none());
    }
}
