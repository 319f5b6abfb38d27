//! Ids of tasks, as tools know them: `ct:1797000000123:0:backup:--full`.

use crate::{Job, runs::RunOverrides};
use tepui_driver_machine::Timestamp;
use tepui_model::hash;

/// Agents make folders of ids: no file system takes longer names.
const MAX_TASK_ID_BYTES: usize = 255;

/// The id of an attempt's task: when it was queued, how many attempts have failed before, the job, and its
/// arguments without what no id can have.
pub(crate) fn format_task_id(
    timestamp: Timestamp,
    attempt_number: u32,
    job: &Job,
    overrides: &RunOverrides,
) -> String {
    let arguments = overrides.arguments.as_ref().unwrap_or(&job.arguments);
    let arguments = arguments.join(" ");
    let raw_id = format!(
        "ct:{}:{attempt_number}:{}:{arguments}",
        timestamp.0, job.name
    );
    let is_allowed = |it: &char| !it.is_control() && !matches!(it, '/' | '\\' | ';');
    let id: String = raw_id.chars().filter(is_allowed).collect();
    if id.len() <= MAX_TASK_ID_BYTES {
        return id;
    }
    // What is cut off still tells ids apart.
    let suffix = format!("~{:016x}", hash::bytes(hash::SEED, id.as_bytes()));
    let end = id.floor_char_boundary(MAX_TASK_ID_BYTES - suffix.len());
    format!("{}{suffix}", &id[..end])
}

/// Whether a text looks like an id of ours, arguments or not.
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
