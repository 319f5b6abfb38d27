//! Builds the URLs of runs and their output, based on `--webui_url`.

use crate::runs::{Attempt, RunId};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

fn percent_encode(part: &str) -> impl std::fmt::Display {
    utf8_percent_encode(part, NON_ALPHANUMERIC)
}

/// Returns the URL of a run's page in the web UI, which shows its logs and files.
pub fn run_page(url: &str, run: &RunId) -> String {
    let (url, job) = (url.trim_end_matches('/'), percent_encode(&run.job));
    format!("{url}/ui/runs/{job}/{}", run.at.0)
}

/// Returns the download URL of a file in an attempt's sandbox. `framework_id` is this scheduler's
/// ID.
pub fn sandbox_file(url: &str, framework_id: &str, attempt: &Attempt, name: &str) -> String {
    let (url, agent) = (url.trim_end_matches('/'), &attempt.agent_id);
    let task = &attempt.task_id;
    let path = format!("/frameworks/{framework_id}/executors/{task}/runs/latest/{name}");
    format!(
        "{url}/tepui/v1/agents/{agent}/files/download?path={}",
        percent_encode(&path)
    )
}
