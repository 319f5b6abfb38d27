//! Ids of tasks, as tools know them: `ct:1797000000123:0:backup:--full`.

use crate::{Job, runs::Given};
use tepui_driver_machine::Timestamp;
use tepui_model::hash;

/// Agents make folders of ids: no file system takes longer names.
const LONGEST: usize = 255;

/// The id of an attempt's task: when it was queued, how many attempts have failed before, the job, and its
/// arguments without what no id can have.
pub(crate) fn task_id(stamp: Timestamp, number: u32, job: &Job, given: &Given) -> String {
    let arguments = given.arguments.as_ref().unwrap_or(&job.arguments);
    let arguments = arguments.join(" ");
    let text = format!("ct:{}:{number}:{}:{arguments}", stamp.0, job.name);
    let fits = |it: &char| !it.is_control() && !matches!(it, '/' | '\\' | ';');
    let id: String = text.chars().filter(fits).collect();
    if id.len() <= LONGEST {
        return id;
    }
    // What is cut off still tells ids apart.
    let rest = format!("~{:016x}", hash::bytes(hash::SEED, id.as_bytes()));
    let end = id.floor_char_boundary(LONGEST - rest.len());
    format!("{}{rest}", &id[..end])
}

/// Whether a text looks like an id of ours, arguments or not.
pub(crate) fn is_task_id(text: &str) -> bool {
    let is_number = |it: &str| !it.is_empty() && it.bytes().all(|it| it.is_ascii_digit());
    let parts: Vec<&str> = text.splitn(5, ':').collect();
    match parts[..] {
        ["ct", stamp, number, job, ..] => is_number(stamp) && is_number(number) && !job.is_empty(),
        _ => false,
    }
}
