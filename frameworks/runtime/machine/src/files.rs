//! The `files` of services, pods and jobs: their validation, and the volumes that carry them to the
//! agent.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tepui_config_file::{Envelope, Upload, template, volume_path};
use tepui_model::wire::{
    self, secret,
    volume::{Mode, Source, source},
};

/// Maximum number of files in a definition.
pub const MAX_FILES: usize = 32;
/// Maximum size of one file's content.
pub const MAX_FILE_BYTES: usize = 64 << 10;
/// Maximum size of all contents of a definition. Even if JSON escapes every byte as six, it fits
/// into a record of 1 MB, and 50 versions of plain text take a tenth of the default storage quota.
pub const MAX_TOTAL_BYTES: usize = 128 << 10;
/// Maximum length of a path. Linux allows the same for each name in it.
const MAX_PATH_BYTES: usize = 255;

/// A file that every task of a definition gets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigFile {
    /// Where the task finds the file. A relative path is in the sandbox.
    pub path: String,
    /// The file's text, or its template.
    pub content: String,
    /// Whether the agent renders `content` at launch.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub template: bool,
}

/// Returns the violations, each as the index of the file, the name of its field and a message.
pub fn validate(files: &[ConfigFile]) -> Vec<(usize, &'static str, String)> {
    if files.len() > MAX_FILES {
        let message = format!("{} files: expected at most {MAX_FILES}", files.len());
        return vec![(MAX_FILES, "path", message)];
    }
    let mut violations = Vec::new();
    let mut total = 0;
    for (index, file) in files.iter().enumerate() {
        let path = check_path(&file.path).and_then(|()| check_overlap(file, &files[..index]));
        violations.extend(path.err().map(|it| (index, "path", it)));
        let content = check_content(file, &mut total);
        violations.extend(content.err().map(|it| (index, "content", it)));
    }
    violations
}

/// Returns the names in a path, without the empty ones and `.`.
fn names(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|it| !matches!(*it, "" | "."))
}

fn check_path(path: &str) -> Result<(), String> {
    let problem = if path.len() > MAX_PATH_BYTES {
        &format!("must be at most {MAX_PATH_BYTES} bytes long")
    } else if path.contains(|it: char| it == ':' || it.is_control()) {
        "must not contain ':' or control characters"
    } else if path.trim() != path {
        "must not start or end with a space"
    } else if names(path).any(|it| it == "..") {
        "must not contain '..': use an absolute path for a file outside the sandbox"
    } else if matches!(path.rsplit('/').next(), Some("" | ".")) {
        "must end with the file's name, as in conf/app.ini or /etc/app.ini"
    } else if !path.starts_with('/') && matches!(names(path).next(), Some("stdout" | "stderr")) {
        "is where the sandbox keeps the task's output: choose another name"
    } else {
        return Ok(());
    };
    Err(problem.to_owned())
}

/// Fails if an earlier file has the same path, or if one of the two would be the other's directory.
fn check_overlap(file: &ConfigFile, earlier: &[ConfigFile]) -> Result<(), String> {
    let overlaps = |other: &&ConfigFile| {
        let mut pairs = names(&file.path).zip(names(&other.path));
        check_path(&other.path).is_ok()
            && file.path.starts_with('/') == other.path.starts_with('/')
            && pairs.all(|(name, other)| name == other)
    };
    match earlier.iter().find(overlaps) {
        Some(other) => Err(format!(
            "conflicts with the file '{}': give each file its own path",
            other.path
        )),
        None => Ok(()),
    }
}

fn check_content(file: &ConfigFile, total: &mut usize) -> Result<(), String> {
    const REMEDY: &str = "put large files into the image, or fetch them";
    let size = file.content.len();
    if size > MAX_FILE_BYTES {
        return Err(format!(
            "has {size} bytes, expected at most {MAX_FILE_BYTES}: {REMEDY}"
        ));
    }
    *total += size;
    if *total > MAX_TOTAL_BYTES {
        return Err(format!(
            "brings all files to {total} bytes, expected at most {MAX_TOTAL_BYTES}: {REMEDY}"
        ));
    }
    if file.template {
        template::check(&file.content).map_err(|it| format!("invalid template: {it}"))
    } else {
        Ok(())
    }
}

/// Returns the volume that gives a task the file. `secrets` are those that the definition declares,
/// by their name in it. A template can use the ones that are UTF-8 text.
pub fn volume(
    file: &ConfigFile,
    secrets: &BTreeMap<String, Bytes>,
    has_image: bool,
) -> wire::Volume {
    let uses_secrets = file.template && file.content.contains("secrets");
    let secrets = secrets.iter().filter(|_| uses_secrets);
    let secrets = secrets
        .filter_map(|(name, value)| Some((name.clone(), str::from_utf8(value).ok()?.to_owned())));
    let envelope = Envelope {
        content: file.content.clone(),
        template: file.template,
        secrets: secrets.collect(),
    };
    // An agent without mount namespaces links a file into the sandbox, and so cannot protect it.
    let mode = if has_image || file.path.starts_with('/') {
        Mode::Ro
    } else {
        Mode::Rw
    };
    secret_volume(volume_path(&file.path), envelope.encode().into(), mode)
}

/// Returns the volume that makes the agent write `data` to `path` in the sandbox.
///
/// # Errors
/// The path is invalid.
pub fn upload_volume(path: &str, is_executable: bool, data: Bytes) -> Result<wire::Volume, String> {
    if path.starts_with('/') || names(path).any(|it| it == "..") {
        return Err("must be a relative path in the sandbox, without '..'".to_owned());
    }
    check_path(path)?;
    let upload = Upload {
        path,
        is_executable,
    };
    Ok(secret_volume(upload.volume_path(), data, Mode::Rw))
}

pub(crate) fn secret_volume(container_path: String, data: Bytes, mode: Mode) -> wire::Volume {
    let secret = wire::Secret {
        r#type: Some(secret::Type::Value as i32),
        value: Some(secret::Value { data }),
        ..wire::Secret::default()
    };
    wire::Volume {
        container_path,
        mode: mode as i32,
        source: Some(Source {
            r#type: Some(source::Type::Secret as i32),
            secret: Some(secret),
            ..Source::default()
        }),
        ..wire::Volume::default()
    }
}
