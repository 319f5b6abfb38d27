//! Translates a Compose project into a group of services, for `tepui apply`.
//!
//! ```text
//! files ──interpolate, merge──▶ one tree ──service──▶ apps ──project──▶ group
//! ```
//!
//! It is pure: the caller supplies the variables and the [`Workspace`]. Every key is applied, ignored
//! with a warning, or refused. What a cluster already has of the project is judged in [`deployed`].

mod command;
pub mod deployed;
mod env_file;
mod environment;
pub mod fuzzing;
mod health;
mod keys;
mod local_files;
mod merge;
mod mounts;
mod names;
mod ports;
mod project;
mod resources;
mod secrets;
mod service;
mod sharing;
#[cfg(test)]
mod tests;
mod tree;
mod variables;

pub use names::to_name;
pub use project::translate;
pub use tepui_workload::services::PROJECT_LABEL;

use serde_json::Value;
use std::{collections::BTreeMap, fmt, ops::RangeInclusive, sync::Arc};
use tepui_spec_file::node::Node;

/// The most bytes that are read from one local file.
pub const MAX_LOCAL_BYTES: usize = 1 << 20;
/// The most files that a service can be sent.
pub const MAX_SENT_FILES: usize = 32;

/// A parsed Compose file.
#[derive(Debug)]
pub struct File {
    /// Its name in messages.
    pub name: String,
    /// Its YAML documents, which are merged like files.
    pub documents: Vec<Node>,
}

impl File {
    /// Returns whether the documents are those of a Compose file. One that `follows` another need not
    /// have services.
    pub fn is_compose(documents: &[Node], follows: bool) -> bool {
        let keys = ["volumes", "networks", "secrets", "configs"];
        documents.iter().any(|document| {
            let has = |key: &str| document.entry(key).is_some();
            let is_native = has("id") || has("command") || has("apiVersion");
            !is_native
                && (has("services") || has("include") || follows && keys.into_iter().any(has))
        })
    }
}

/// What is at a local path.
#[derive(Clone, Debug)]
pub enum Local {
    /// Nothing.
    Absent,
    /// A file.
    File(LocalFile),
    /// The files below a directory, by relative path. The list may end after [`MAX_SENT_FILES`] + 1.
    Directory(BTreeMap<String, LocalFile>),
}

/// A file on the user's machine.
#[derive(Clone, Debug, Default)]
pub struct LocalFile {
    /// Its content, which may end after [`MAX_LOCAL_BYTES`] + 1.
    pub bytes: Vec<u8>,
    /// Whether it may be run.
    pub is_executable: bool,
}

/// The user's files.
pub trait Workspace {
    /// Reads a path that is absolute, starts with `~`, or is relative to the project's directory.
    ///
    /// # Errors
    /// It exists, and cannot be read.
    fn read(&self, path: &str) -> core::result::Result<Local, ReadError>;
}

/// Why a [`Workspace`] cannot read a path.
pub type ReadError = Box<dyn core::error::Error>;

/// What the translation depends on, besides the files.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// Overrides the project's name.
    pub name: Option<String>,
    /// The name of the project's directory, which is its name by default.
    pub directory_name: String,
    /// The team in whose group the project goes.
    pub team: Option<String>,
    /// Set if that team lacks `--allow_root`.
    pub confinement: Option<Confinement>,
    /// The variables of the user's shell.
    pub environment: BTreeMap<String, String>,
    /// The files to read instead of `.env`.
    pub env_files: Vec<String>,
    /// The profiles to enable.
    pub profiles: Vec<String>,
    /// Whether writable host directories become volumes.
    pub host_paths_as_volumes: bool,
}

/// What a team without `--allow_root` is limited to.
#[derive(Clone, Debug)]
pub struct Confinement {
    /// The ports that it may open on the balancers.
    pub service_ports: RangeInclusive<u16>,
}

/// A translated project.
#[derive(Debug)]
pub struct Project {
    /// The ID of its group, such as `/shop/blog`.
    pub id: String,
    /// The services.
    pub apps: Vec<Value>,
    /// The secrets to store, by source.
    pub secrets: BTreeMap<String, Vec<u8>>,
    /// What is ignored, or works in another way than in Compose.
    pub warnings: Vec<Problem>,
    /// What became of each mount and published port.
    pub notes: Vec<String>,
}

/// A line of a file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Place {
    file: Arc<str>,
    /// Counted from 1, or 0 if the message names it or is about the whole file.
    line: usize,
}

impl Place {
    pub(crate) fn problem(&self, message: impl Into<String>) -> Problem {
        Problem {
            place: self.clone(),
            message: message.into(),
        }
    }
}

/// An error or a warning.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    place: Place,
    message: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Place { file, line } = &self.place;
        let message = self.message.replace(char::is_control, " ");
        match line {
            0 => write!(f, "{file}: {message}"),
            _ => write!(f, "{file}: line {line}: {message}"),
        }
    }
}

impl std::error::Error for Problem {}

pub(crate) type Result<T> = std::result::Result<T, Problem>;

/// What the translation has to say.
#[derive(Debug, Default)]
pub(crate) struct Report {
    errors: Vec<Problem>,
    warnings: Vec<Problem>,
    notes: Vec<String>,
}

impl Report {
    /// Records an error, so that the translation can go on to find more.
    pub(crate) fn keep<T>(&mut self, result: Result<T>) -> Option<T> {
        result.map_err(|error| self.errors.push(error)).ok()
    }
}
