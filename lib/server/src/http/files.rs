//! File serving for `/files/browse`, `/files/read`, `/files/download`, `/files/debug` and the
//! LIST_FILES and READ_FILE calls.
//!
//! A real directory or file is attached at a virtual path. Only files below it can be read through
//! that path. Paths are resolved relative to the open directory ([`SafeDir`]), so a task cannot
//! redirect a lookup by changing the tree concurrently.

use crate::http::{respond, respond::ResponseOptions, routing};
use axum::{body::Body, response::Response};
use bytes::Bytes;
use http::{HeaderValue, StatusCode, header};
use parking_lot::RwLock;
use rustix::fs::{FileType, Stat};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    fs, io,
    io::{Read, Seek, SeekFrom},
    path::{Component, Path, PathBuf},
    sync::Arc,
};
use tepui_proto::mesos::v1;
use tepui_safe_fs::SafeDir;

/// Maximum number of bytes returned by one `/files/read` request (16 pages).
pub const MAX_READ_BYTES: u64 = 16 * 4096;

/// Error from listing or reading a file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FilesError {
    /// 404: nothing is attached at the path, or the file does not exist.
    #[error("file not found: {0:?}")]
    NotFound(String),
    /// 400: the request is invalid.
    #[error("{0}")]
    BadRequest(String),
    /// 500: an I/O error.
    #[error("cannot read {path:?}: {reason}")]
    Io {
        /// The requested path.
        path: String,
        /// The operating system's error message.
        reason: String,
    },
}

impl FilesError {
    /// Returns the HTTP status that Mesos uses for this error.
    pub fn status(&self) -> StatusCode {
        match self {
            FilesError::NotFound(_) => StatusCode::NOT_FOUND,
            FilesError::BadRequest(_) => StatusCode::BAD_REQUEST,
            FilesError::Io { .. } => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }

    fn from_beneath(path: &str, error: tepui_safe_fs::SafeFsError) -> FilesError {
        match error {
            tepui_safe_fs::SafeFsError::Io(error) => match error.kind() {
                io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => {
                    FilesError::NotFound(path.to_owned())
                }
                _ => FilesError::Io {
                    path: path.to_owned(),
                    reason: error.to_string(),
                },
            },
            other => FilesError::BadRequest(format!("{path:?}: {other}")),
        }
    }

    /// Converts the error into a plain-text response.
    pub(crate) fn to_response(&self) -> Response {
        respond::text(self.status(), format!("{self}\n"))
    }
}

/// A range of bytes read from a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileChunk {
    /// Size of the whole file in bytes.
    pub size: u64,
    /// The bytes read.
    pub data: Bytes,
}

/// The mapping from virtual paths to real paths. Clones share the mapping.
#[derive(Debug, Clone, Default)]
pub struct AttachedFiles {
    attached: Arc<RwLock<BTreeMap<String, PathBuf>>>,
}

impl AttachedFiles {
    /// Creates an empty mapping.
    pub fn new() -> AttachedFiles {
        AttachedFiles::default()
    }

    /// Attaches a real path at a virtual path, replacing any previous attachment.
    pub fn attach(&self, path: impl Into<String>, real_path: impl Into<PathBuf>) {
        let path = trim_trailing_slashes(&path.into());
        let mut attached = self.attached.write();
        attached.insert(path, real_path.into());
    }

    /// Detaches a virtual path.
    pub fn detach(&self, path: &str) {
        let mut attached = self.attached.write();
        attached.remove(&trim_trailing_slashes(path));
    }

    /// Detaches all virtual paths below `path`, but not `path` itself.
    pub fn detach_below(&self, path: &str) {
        let prefix = format!("{}/", trim_trailing_slashes(path));
        let mut attached = self.attached.write();
        // Keys with a common prefix are adjacent in the sorted map.
        let descendants: Vec<String> = attached
            .range(prefix.clone()..)
            .map(|(path, _)| path)
            .take_while(|path| path.starts_with(&prefix))
            .cloned()
            .collect();
        for path in &descendants {
            attached.remove(path);
        }
    }

    /// Returns all virtual paths with their real paths.
    pub fn attached(&self) -> BTreeMap<String, PathBuf> {
        self.attached.read().clone()
    }

    /// Returns the real path attached at exactly this virtual path.
    pub fn real_path(&self, path: &str) -> Option<PathBuf> {
        let attached = self.attached.read();
        attached.get(&trim_trailing_slashes(path)).cloned()
    }

    /// Returns the real path of the longest attached prefix of `path`, and the remainder relative
    /// to it.
    fn resolve(&self, path: &str) -> Result<(PathBuf, PathBuf), FilesError> {
        let path = trim_trailing_slashes(path);
        let attached = self.attached.read();
        let candidates = attached.iter().filter_map(|(prefix, real_path)| {
            let rest = path.strip_prefix(prefix.as_str())?;
            (rest.is_empty() || rest.starts_with('/') || prefix.is_empty()).then_some((
                prefix.len(),
                real_path,
                rest,
            ))
        });
        let (_, real_path, rest) = candidates
            .max_by_key(|(length, ..)| *length)
            .ok_or_else(|| FilesError::NotFound(path.clone()))?;
        let rest = Path::new(rest.trim_start_matches('/'));
        let is_plain = |it| matches!(it, Component::Normal(_) | Component::CurDir);
        if rest.components().all(is_plain) {
            Ok((real_path.clone(), rest.to_owned()))
        } else {
            Err(FilesError::BadRequest(format!(
                "{path:?} must not contain '..'"
            )))
        }
    }

    /// Lists a directory, sorted by name. For a file, returns that file as the only entry.
    ///
    /// # Errors
    /// See [`FilesError`].
    pub fn list(&self, path: &str) -> Result<Vec<v1::FileInfo>, FilesError> {
        let (real_path, rest) = self.resolve(path)?;
        let to_error = |error| FilesError::from_beneath(path, error);
        let names = UserDatabase::load();
        // A directly attached file is looked up in its parent directory, which is safe because the
        // operator controls it.
        let (root, rest) = match SafeDir::open(&real_path) {
            Ok(root) => (root, rest),
            Err(error) => match (real_path.parent(), real_path.file_name()) {
                (Some(parent), Some(name)) if rest.as_os_str().is_empty() => {
                    (SafeDir::open(parent).map_err(to_error)?, name.into())
                }
                _ => return Err(to_error(error)),
            },
        };
        let stat = root.stat(&rest).map_err(to_error)?;
        if !FileType::from_raw_mode(stat.st_mode).is_dir() {
            return Ok(vec![file_info(path.to_owned(), &stat, &names)]);
        }
        let entries = root
            .list(&rest)
            .map_err(to_error)?
            .into_iter()
            .map(|entry| {
                let path = format!(
                    "{}/{}",
                    trim_trailing_slashes(path),
                    entry.name.to_string_lossy()
                );
                file_info(path, &entry.stat, &names)
            });
        let mut infos: Vec<_> = entries.collect();
        infos.sort_by(|one, other| one.path.cmp(&other.path));
        Ok(infos)
    }

    /// Reads up to `length` bytes of a file, starting at `offset`.
    ///
    /// # Errors
    /// See [`FilesError`]; reading a directory is a bad request.
    pub fn read(&self, path: &str, offset: u64, length: u64) -> Result<FileChunk, FilesError> {
        let (mut file, size) = self.open(path)?;
        let length = length.min(size.saturating_sub(offset));
        if length == 0 {
            let data = Bytes::new();
            return Ok(FileChunk { size, data });
        }
        let mut data = Vec::with_capacity(usize::try_from(length).unwrap_or(0));
        file.seek(SeekFrom::Start(offset))
            .and_then(|_| file.take(length).read_to_end(&mut data))
            .map_err(|error| FilesError::from_beneath(path, error.into()))?;
        Ok(FileChunk {
            size,
            data: data.into(),
        })
    }

    /// Opens a regular file and returns it with its size.
    fn open(&self, path: &str) -> Result<(fs::File, u64), FilesError> {
        let (real_path, rest) = self.resolve(path)?;
        let to_error = |error| FilesError::from_beneath(path, error);
        let file = match SafeDir::open(&real_path) {
            Ok(root) if root.is_dir(&rest).map_err(to_error)? => {
                return Err(FilesError::BadRequest(format!(
                    "{path:?} is a directory, expected a file"
                )));
            }
            Ok(root) => root.open_read(&rest).map_err(to_error)?,
            // A directly attached file is controlled by the operator, so it can be opened normally.
            Err(_) if rest.as_os_str().is_empty() => {
                fs::File::open(&real_path).map_err(|error| to_error(error.into()))?
            }
            Err(error) => return Err(to_error(error)),
        };
        let metadata = file.metadata().map_err(|error| to_error(error.into()))?;
        Ok((file, metadata.len()))
    }

    /// Handles `/files/debug`: lists the attached paths.
    pub(crate) fn handle_debug(
        &self,
        _: Option<&str>,
        shape: &ResponseOptions,
    ) -> Result<Response, FilesError> {
        let attached = self.attached();
        let pairs = attached.iter().map(|(path, real_path)| {
            let real_path = real_path.to_string_lossy().into_owned();
            (path.clone(), Value::from(real_path))
        });
        Ok(shape.json(Value::Object(pairs.collect()).to_string()))
    }

    /// Handles `/files/browse`: lists a directory.
    pub(crate) fn handle_browse(
        &self,
        query: Option<&str>,
        shape: &ResponseOptions,
    ) -> Result<Response, FilesError> {
        let infos = self.list(&path_parameter(query)?)?;
        let entries = infos.iter().map(|info| {
            let seconds = info.mtime.as_ref().map_or(0, |it| it.nanoseconds) as f64 / 1e9;
            json!({
                "gid": info.gid(),
                "mode": format_mode(info.mode()),
                "mtime": seconds,
                "nlink": info.nlink(),
                "path": info.path,
                "size": info.size(),
                "uid": info.uid(),
            })
        });
        Ok(shape.json(Value::Array(entries.collect()).to_string()))
    }

    /// Handles `/files/read`: returns part of a file as a string.
    pub(crate) fn handle_read(
        &self,
        query: Option<&str>,
        shape: &ResponseOptions,
    ) -> Result<Response, FilesError> {
        let path = path_parameter(query)?;
        let number = |name: &str| -> Result<Option<u64>, FilesError> {
            let Some(text) = routing::query_param(query, name) else {
                return Ok(None);
            };
            match text.parse::<i64>() {
                Ok(-1) => Ok(None),
                Ok(number) if number >= 0 => Ok(u64::try_from(number).ok()),
                _ => Err(FilesError::BadRequest(format!(
                    "invalid {name} {text:?}: expected an integer, -1 or greater"
                ))),
            }
        };
        let (offset, length) = (number("offset")?, number("length")?);
        let Some(offset) = offset else {
            let chunk = self.read(&path, 0, 0)?;
            return Ok(shape.json(json!({"offset": chunk.size, "data": ""}).to_string()));
        };
        let chunk = self.read(
            &path,
            offset,
            length.unwrap_or(MAX_READ_BYTES).min(MAX_READ_BYTES),
        )?;
        let data = String::from_utf8_lossy(&chunk.data);
        Ok(shape.json(json!({"offset": offset, "data": data}).to_string()))
    }

    /// Handles `/files/download`: streams the raw file.
    pub(crate) fn handle_download(
        &self,
        query: Option<&str>,
        shape: &ResponseOptions,
    ) -> Result<Response, FilesError> {
        let path = path_parameter(query)?;
        let (file, length) = self.open(&path)?;
        let name = path.rsplit('/').next().unwrap_or_default();
        let content_type = mime_guess::from_path(name).first_or_octet_stream();
        // If the file grows during the download, only the announced `Content-Length` is sent.
        let body = if shape.is_head {
            Body::empty()
        } else {
            Body::from_stream(stream_file(file, length))
        };
        let mut response = Response::new(body);
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_LENGTH, HeaderValue::from(length));
        if let Ok(content_type) = HeaderValue::from_str(content_type.as_ref()) {
            headers.insert(header::CONTENT_TYPE, content_type);
        }
        let safe_name: String = name
            .chars()
            .map(|it| {
                if it.is_ascii_graphic() && it != '"' && it != ';' {
                    it
                } else {
                    '_'
                }
            })
            .collect();
        if let Ok(value) = HeaderValue::from_str(&format!("attachment; filename={safe_name}")) {
            headers.insert(header::CONTENT_DISPOSITION, value);
        }
        Ok(response)
    }
}

/// Streams a file in chunks, read on the blocking pool and at most one chunk ahead of the consumer.
fn stream_file(
    file: fs::File,
    length: u64,
) -> impl futures_util::Stream<Item = io::Result<Bytes>> + Send + 'static {
    const CHUNK_SIZE: u64 = 256 << 10;
    futures_util::stream::try_unfold((file, length), |(file, remaining)| async move {
        if remaining == 0 {
            return Ok(None);
        }
        let chunk_size = remaining.min(CHUNK_SIZE);
        let read = tokio::task::spawn_blocking(move || {
            let mut data = Vec::with_capacity(usize::try_from(chunk_size).unwrap_or(0));
            let read = (&file).take(chunk_size).read_to_end(&mut data);
            read.map(|_| (file, data))
        });
        let (file, data) = read.await.map_err(io::Error::other)??;
        if data.is_empty() {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "the file was truncated during the download",
            ));
        }
        let remaining = remaining - data.len() as u64;
        Ok(Some((Bytes::from(data), (file, remaining))))
    })
}

fn path_parameter(query: Option<&str>) -> Result<String, FilesError> {
    routing::query_param(query, "path")
        .filter(|it| !it.is_empty())
        .ok_or_else(|| FilesError::BadRequest("expecting 'path=value' in the query".to_owned()))
}

fn trim_trailing_slashes(path: &str) -> String {
    path.trim_end_matches('/').to_owned()
}

fn file_info(path: String, stat: &Stat, names: &UserDatabase) -> v1::FileInfo {
    v1::FileInfo {
        path,
        nlink: i32::try_from(stat.st_nlink).ok(),
        size: u64::try_from(stat.st_size).ok(),
        mtime: Some(v1::TimeInfo {
            nanoseconds: stat.st_mtime.saturating_mul(1_000_000_000),
        }),
        mode: Some(stat.st_mode),
        uid: Some(names.user_name(stat.st_uid)),
        gid: Some(names.group_name(stat.st_gid)),
    }
}

/// Formats a file mode like `ls`: `drwxr-xr-x`.
fn format_mode(mode: u32) -> String {
    let kind = match mode & 0o170_000 {
        0o040_000 => 'd',
        0o120_000 => 'l',
        0o140_000 => 's',
        0o060_000 => 'b',
        0o020_000 => 'c',
        0o010_000 => 'p',
        _ => '-',
    };
    let mut text = String::from(kind);
    for shift in [6, 3, 0] {
        let bits = mode >> shift;
        text.push(if bits & 4 != 0 { 'r' } else { '-' });
        text.push(if bits & 2 != 0 { 'w' } else { '-' });
        text.push(if bits & 1 != 0 { 'x' } else { '-' });
    }
    text
}

/// User and group names by ID, from `/etc/passwd` and `/etc/group`.
pub(crate) struct UserDatabase {
    users: BTreeMap<u32, String>,
    groups: BTreeMap<u32, String>,
}

impl UserDatabase {
    pub(crate) fn load() -> UserDatabase {
        let read = |path: &str| {
            let text = fs::read_to_string(path).unwrap_or_default();
            let mut names = BTreeMap::new();
            for line in text.lines() {
                let mut fields = line.split(':');
                if let (Some(name), Some(Ok(id))) =
                    (fields.next(), fields.nth(1).map(str::parse::<u32>))
                {
                    names.entry(id).or_insert_with(|| name.to_owned());
                }
            }
            names
        };
        UserDatabase {
            users: read("/etc/passwd"),
            groups: read("/etc/group"),
        }
    }

    pub(crate) fn user_name(&self, id: u32) -> String {
        self.users
            .get(&id)
            .cloned()
            .unwrap_or_else(|| id.to_string())
    }

    fn group_name(&self, id: u32) -> String {
        self.groups
            .get(&id)
            .cloned()
            .unwrap_or_else(|| id.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn test_tree() -> (tempfile::TempDir, AttachedFiles) {
        let dir = tempfile::tempdir().unwrap();
        let inside = dir.path().join("inside");
        fs::create_dir(&inside).unwrap();
        fs::write(inside.join("file"), b"hello\xffworld").unwrap();
        fs::write(dir.path().join("secret"), "secret").unwrap();
        std::os::unix::fs::symlink(dir.path().join("secret"), inside.join("out")).unwrap();
        std::os::unix::fs::symlink("file", inside.join("link")).unwrap();
        let files = AttachedFiles::new();
        files.attach("/v/1", &inside);
        (dir, files)
    }

    #[test]
    fn paths_outside_attached_directory_are_unreadable() {
        let (_dir, files) = test_tree();
        assert_eq!(files.read("/v/1/file", 0, 99).unwrap().data.len(), 11);
        assert_eq!(files.read("/v/1/link", 6, 2).unwrap().data, "wo");
        for path in ["/v/1/out", "/v/1/../secret", "/v/1/x/../../secret"] {
            assert!(
                matches!(files.read(path, 0, 9), Err(FilesError::BadRequest(_))),
                "{path}"
            );
        }
        for path in ["/v/1/none", "/v/12/file", "/v", "/", "/v/1/file/x"] {
            assert!(
                matches!(files.read(path, 0, 9), Err(FilesError::NotFound(_))),
                "{path}"
            );
        }
        files.detach("/v/1/");
        assert!(matches!(
            files.read("/v/1/file", 0, 9),
            Err(FilesError::NotFound(_))
        ));
    }

    #[test]
    fn detach_below_removes_only_descendants() {
        let files = AttachedFiles::new();
        for path in ["/a", "/a.b", "/a/b", "/a/b/c", "/a0", "/ab/c"] {
            files.attach(path, "/real");
        }
        files.detach_below("/a/");
        let remaining: Vec<String> = files.attached().into_keys().collect();
        assert_eq!(remaining, ["/a", "/a.b", "/a0", "/ab/c"]);
    }

    /// A path component is swapped with a symlink while reads are in progress.
    #[test]
    fn symlink_swap_race_cannot_escape() {
        use rustix::fs::{CWD, RenameFlags, renameat_with};
        use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
        let (dir, files) = test_tree();
        let (part, link) = (dir.path().join("inside/d"), dir.path().join("inside/l"));
        fs::create_dir(&part).unwrap();
        fs::write(part.join("secret"), "own").unwrap();
        std::os::unix::fs::symlink("..", &link).unwrap();
        let done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !done.load(Relaxed) {
                    renameat_with(CWD, &part, CWD, &link, RenameFlags::EXCHANGE).unwrap();
                }
            });
            let mut outcomes = [0; 2];
            while outcomes.iter().any(|it| *it < 300) && outcomes[0] + outcomes[1] < 1_000_000 {
                let read = files.read("/v/1/d/secret", 0, 9);
                outcomes[usize::from(read.is_ok())] += 1;
                if let Ok(part) = read {
                    assert_eq!(part.data, "own");
                }
            }
            done.store(true, Relaxed);
            assert!(
                outcomes.iter().all(|it| *it >= 300),
                "{outcomes:?}: the race was not triggered"
            );
        });
    }

    #[test]
    fn status_codes_match_mesos() {
        let (_dir, files) = test_tree();
        type FilesHandler =
            fn(&AttachedFiles, Option<&str>, &ResponseOptions) -> Result<Response, FilesError>;
        let cases: [(FilesHandler, &str, u16); 11] = [
            (AttachedFiles::handle_browse, "path=/v/1", 200),
            (AttachedFiles::handle_browse, "path=/", 404),
            (AttachedFiles::handle_browse, "", 400),
            (AttachedFiles::handle_read, "path=/v/1/file", 200),
            (AttachedFiles::handle_read, "path=/v/1/file&offset=-1", 200),
            (AttachedFiles::handle_read, "path=/v/1/file&offset=-2", 400),
            (AttachedFiles::handle_read, "path=/v/1/file&offset=x", 400),
            (AttachedFiles::handle_read, "path=/v/1&offset=0", 400),
            (AttachedFiles::handle_download, "path=/v/1", 400),
            (AttachedFiles::handle_download, "path=/v/1/file", 200),
            (AttachedFiles::handle_debug, "", 200),
        ];
        for (handler, query, expected) in cases {
            let response = handler(&files, Some(query), &ResponseOptions::default());
            let status = response.map_or_else(|it| it.status(), |it| it.status());
            assert_eq!(status, expected, "{query}");
        }
    }

    #[tokio::test]
    async fn invalid_utf8_is_replaced() {
        let (_dir, files) = test_tree();
        let response =
            files.handle_read(Some("path=/v/1/file&offset=0"), &ResponseOptions::default());
        let body = axum::body::to_bytes(response.unwrap().into_body(), 1 << 20)
            .await
            .unwrap();
        let value: Value = serde_json::from_slice(&body).unwrap();
        assert_eq!(value["data"], "hello\u{fffd}world");
    }

    #[test]
    fn formats_modes_like_ls() {
        assert_eq!(format_mode(0o100_644), "-rw-r--r--");
        assert_eq!(format_mode(0o040_755), "drwxr-xr-x");
    }
}
