//! Reads the files that a task supplies: those named by Docker parameters, and its Docker config.

use crate::{fetcher, sandbox_paths::ResolvedPath, users::User};
use std::{fs::File, io::Read, path::Path};
use tepui_safe_fs::SafeDir;

/// Maximum size of a file that a task names.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// Reads a file that a Docker parameter names. An absolute path is opened with the permissions of
/// the task's user.
pub(super) fn read_parameter_file(
    location: &ResolvedPath,
    user: Option<&User>,
) -> Result<String, String> {
    let read_error = |error: std::io::Error| format!("a readable file: {error}");
    let file = if location.relative.as_os_str().is_empty() {
        fetcher::open_as(&location.root, user).map_err(read_error)?
    } else {
        SafeDir::open(&location.root)
            .and_then(|it| it.open_read(&location.relative))
            .map_err(|error| read_error(error.into()))?
    };
    // Reading a device or a FIFO might never finish.
    if !file.metadata().map_err(read_error)?.is_file() {
        return Err("a regular file".into());
    }
    read_limited(file).map_err(|error| match error.kind() {
        std::io::ErrorKind::FileTooLarge => format!("a file of at most {MAX_FILE_BYTES} bytes"),
        _ => read_error(error),
    })
}

/// Reads a text file. Fails with `FileTooLarge` if it exceeds [`MAX_FILE_BYTES`].
fn read_limited(file: File) -> std::io::Result<String> {
    let mut bytes = Vec::new();
    file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(std::io::ErrorKind::FileTooLarge.into());
    }
    tepui_text_file::decode(&bytes).map_err(std::io::Error::other)
}

/// Returns the Docker config that the task fetched into its sandbox, from where `docker pull` would
/// look with the sandbox as home directory. Symlinks out of the sandbox are not followed, because
/// those files do not belong to the task.
pub(super) fn read_sandbox_docker_config(sandbox: &Path) -> std::io::Result<Option<String>> {
    let Ok(sandbox) = SafeDir::open(sandbox) else {
        return Ok(None);
    };
    [".docker/config.json", ".dockercfg"]
        .iter()
        .find_map(|it| sandbox.open_no_follow(Path::new(it)))
        .map(read_limited)
        .transpose()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        docker::{create_request::CreateRequest, parameters},
        sandbox_paths::SandboxView,
    };

    #[test]
    fn files_are_read_as_editors_save_them() {
        let sandbox = tempfile::tempdir().expect("temporary directory");
        let path = sandbox.path().join(".dockercfg");
        let text = "\u{feff}# Notes\r\nCITY=Z\u{fc}rich\r\n";
        let utf16 = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let read = || read_parameter_file(&ResolvedPath::from_root(path.clone()), None);
        for bytes in [text.as_bytes().to_vec(), utf16] {
            std::fs::write(&path, bytes).expect("write");
            let expected = "# Notes\nCITY=Z\u{fc}rich\n";
            assert_eq!(read().as_deref(), Ok(expected));
            let config = read_sandbox_docker_config(sandbox.path()).expect("text");
            assert_eq!(config.as_deref(), Some(expected));
        }
        std::fs::write(&path, b"A=1\nCITY=Z\xfcrich").expect("write");
        assert!(read().expect_err("Latin-1").contains("line 2"));
        assert!(read_sandbox_docker_config(sandbox.path()).is_err());
    }

    #[test]
    fn parameter_file_over_the_size_limit_is_rejected() {
        let sandbox = tempfile::tempdir().expect("temporary directory");
        let path = sandbox.path().join("vars");
        let resolver = SandboxView::new(sandbox.path(), &[]).expect("no volumes");
        let read = |location: &ResolvedPath| read_parameter_file(location, None);
        let files = parameters::ParameterFiles::new(&resolver, &read);
        let apply =
            |key: &str| parameters::apply(&mut CreateRequest::default(), key, "vars", &files);
        let at_limit = "A=1\n#".to_owned() + &"x".repeat(MAX_FILE_BYTES as usize - 5);
        for key in ["env-file", "label-file"] {
            std::fs::write(&path, &at_limit).expect("write");
            assert_eq!(apply(key), Ok(()));
            std::fs::write(&path, format!("{at_limit}x")).expect("write");
            let error = apply(key).expect_err(key);
            let expected = format!("{key}=\"vars\": expected a file of at most 1048576 bytes");
            assert!(error.ends_with(&expected), "{error}");
        }
    }
}
