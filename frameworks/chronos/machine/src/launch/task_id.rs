//! Task IDs in the Chronos format that tools expect: `ct:1797000000123:0:backup:--full`.

use crate::{Job, runs::RunOverrides};
use tepui_framework_machine::Timestamp;
use tepui_model::hash;

/// Agents use task IDs as directory names, which file systems limit to this length.
const MAX_TASK_ID_BYTES: usize = 255;

/// Returns the task ID of an attempt: its timestamp, the number of earlier failed attempts, the job
/// name, and the index or else the arguments. Characters that are invalid in an ID are removed.
pub(crate) fn format_task_id(
    timestamp: Timestamp,
    attempt_number: u32,
    job: &Job,
    overrides: &RunOverrides,
    index: Option<u32>,
) -> String {
    let arguments = overrides.arguments.as_ref().unwrap_or(&job.arguments);
    // Those of a script may be private, and task IDs are not.
    let arguments = if job.submission.is_some() {
        &[][..]
    } else {
        arguments
    };
    let arguments = index.map_or_else(|| arguments.join(" "), |it| it.to_string());
    let raw_id = format!(
        "ct:{}:{attempt_number}:{}:{arguments}",
        timestamp.0, job.name
    );
    let is_allowed = |it: &char| !it.is_control() && !matches!(it, '/' | '\\' | ';');
    let id: String = raw_id.chars().filter(is_allowed).collect();
    if id.len() <= MAX_TASK_ID_BYTES {
        return id;
    }
    // Append a hash of the full ID, so that truncated IDs stay distinct.
    let suffix = format!("~{:016x}", hash::bytes(hash::SEED, id.as_bytes()));
    let end = id.floor_char_boundary(MAX_TASK_ID_BYTES - suffix.len());
    format!("{}{suffix}", &id[..end])
}

/// Returns whether a string has the format of a Chronos task ID, with or without arguments.
pub(crate) fn is_task_id(text: &str) -> bool {
    let is_number = |it: &str| !it.is_empty() && it.bytes().all(|it| it.is_ascii_digit());
    let parts: Vec<&str> = text.splitn(5, ':').collect();
    match parts[..] {
        ["ct", timestamp, attempt_number, job, ..] => {
            is_number(timestamp) && is_number(attempt_number) && !job.is_empty()
        }
        _ => false,
    }
}
