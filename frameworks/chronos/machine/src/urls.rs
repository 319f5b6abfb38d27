//! Where people find runs and what they wrote, from `--webui_url` on.

use crate::runs::{Attempt, RunId};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

fn encoded(part: &str) -> impl std::fmt::Display {
    utf8_percent_encode(part, NON_ALPHANUMERIC)
}

/// The page of a run, with its logs and files.
pub fn page(url: &str, run: &RunId) -> String {
    let (url, job) = (url.trim_end_matches('/'), encoded(&run.job));
    format!("{url}/ui/runs/{job}/{}", run.at.0)
}

/// A file of an attempt's sandbox, to be downloaded. `framework` is this scheduler's id.
pub fn file(url: &str, framework: &str, attempt: &Attempt, name: &str) -> String {
    let (url, agent) = (url.trim_end_matches('/'), &attempt.agent_id);
    let task = &attempt.task_id;
    let path = format!("/frameworks/{framework}/executors/{task}/runs/latest/{name}");
    format!(
        "{url}/tepui/v1/agents/{agent}/files/download?path={}",
        encoded(&path)
    )
}
