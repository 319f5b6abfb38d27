//! Reads the service and job files of the `tepui` command.
//!
//! ```text
//! bytes ──decode──▶ text ──json, yaml──▶ nodes ──convert──▶ JSON for the scheduler
//! ```
//!
//! A node keeps its line and its characters as typed. Only the field table decides whether
//! `1.10` is a number or a string. The schedulers validate ranges and combinations of fields.

mod convert;
pub mod fuzzing;
mod json;
mod mixed;
pub mod node;
pub mod scalar;
pub mod schema;
mod sizes;
mod sources;
mod suggest;
mod typography;
mod yaml;
mod zone;

pub use mixed::{Workloads, convert_workloads};
pub use sizes::parse_megabytes;
pub use sources::inline_sources;
pub use zone::resolve_zone;

use node::Node;
use serde_json::Value;
use std::fmt;
use tepui_chronos_machine::job::field_table::JOB;
use tepui_marathon_machine::definition::field_table::SERVICE_POD_OR_GROUP;

/// The contents of a file.
#[derive(Debug, PartialEq)]
pub struct Definitions {
    /// One definition, or an array if the file has a list or several documents.
    pub value: Value,
    /// Accepted input that probably does not do what its author expects.
    pub warnings: Vec<Diagnostic>,
}

/// An error or a warning about a file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Diagnostic {
    /// The line, counted from 1, or `None` if the message is about the whole file.
    line: Option<usize>,
    message: String,
}

impl Diagnostic {
    /// Creates a message about a line, counted from 1.
    pub fn at(line: usize, message: impl Into<String>) -> Diagnostic {
        Diagnostic {
            line: Some(line),
            message: message.into(),
        }
    }

    fn whole_file(message: impl Into<String>) -> Diagnostic {
        Diagnostic {
            line: None,
            message: message.into(),
        }
    }
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            Some(line) => write!(f, "line {line}: {}", self.message),
            None => f.write_str(&self.message),
        }
    }
}

/// Parses a file of services, pods and groups.
///
/// # Errors
/// Returns the first syntax error, or else every unknown key and every value of the wrong type.
pub fn parse_services(bytes: &[u8]) -> Result<Definitions, Vec<Diagnostic>> {
    convert_services(&parse_documents(bytes).map_err(|error| vec![error])?)
}

/// Converts documents that hold services, pods and groups.
///
/// # Errors
/// Returns every unknown key and every value of the wrong type.
pub fn convert_services(documents: &[Node]) -> Result<Definitions, Vec<Diagnostic>> {
    convert::convert_documents(documents, &SERVICE_POD_OR_GROUP)
}

/// Parses a file of jobs.
///
/// # Errors
/// Returns the first syntax error, or else every unknown key and every value of the wrong type.
pub fn parse_jobs(bytes: &[u8]) -> Result<Definitions, Vec<Diagnostic>> {
    convert_jobs(&parse_documents(bytes).map_err(|error| vec![error])?)
}

/// Converts documents that hold jobs.
///
/// # Errors
/// Returns every unknown key and every value of the wrong type.
pub fn convert_jobs(documents: &[Node]) -> Result<Definitions, Vec<Diagnostic>> {
    convert::convert_documents(documents, &JOB)
}

/// Parses YAML or JSON into one syntax tree for each document.
///
/// # Errors
/// Returns the first syntax error.
pub fn parse_documents(bytes: &[u8]) -> Result<Vec<Node>, Diagnostic> {
    let text = tepui_text_file::decode(bytes);
    let text = text.map_err(|error| Diagnostic::whole_file(error.to_string()))?;
    let without_comments = tepui_text_file::strip_json_comments(&text);
    if json::is_json(&without_comments) {
        json::parse(&without_comments)
    } else {
        yaml::parse(&text)
    }
}
