//! The tasks of an array or gang run.

use super::{
    error::ChronosApiError,
    request::{ApiRequest, HandlerResult},
    response,
    runs::run_json,
    types::{RunTasksJson, TaskCountsJson},
    ui_stream::run_status,
};
use crate::{job::JobArray, runs::Run, state::ChronosView};
use std::collections::BTreeMap;

const DEFAULT_LIMIT: usize = 100;
const MAX_LIMIT: usize = 1000;
const STATUSES: [&str; 5] = ["waiting", "running", "failed", "killed", "succeeded"];

/// `GET job/{name}/runs/{run}/tasks`: returns the status of every index, and up to `limit` members
/// with that `status`, starting at index `from`.
pub(super) fn list(request: &ApiRequest<'_>) -> HandlerResult {
    let (id, state) = (request.path_id("run")?, &request.view().state);
    let run = state.runs.get(&id).ok_or_else(|| {
        ChronosApiError::bad_request(format!("run {id} not found; it may have been pruned"))
    })?;
    let tasks = run.tasks.as_ref().ok_or_else(|| {
        ChronosApiError::bad_request(format!("run {id} is neither an array nor a gang"))
    })?;
    let from = request.query_number("from", JobArray::MAX_COUNT as usize)?;
    let limit = request.query_number("limit", MAX_LIMIT)?;
    let status = request.query_value("status");
    if status.is_some_and(|it| !STATUSES.contains(&it)) {
        let message = format!("status: expected one of {}", STATUSES.join(", "));
        return Err(ChronosApiError::bad_request(message));
    }
    // No index of an open chunk is known to have started.
    let chunks = state
        .members_of(&id)
        .filter_map(|member| member.open_chunk());
    let pending = tasks.pending.ranges().chain(chunks).collect();
    let known_members = || {
        state
            .members_of(&id)
            .filter(|member| member.chunk_end.is_none())
    };
    let with_status = |status| known_members().filter(move |member| run_status(member) == status);
    let mut indexes = BTreeMap::from([("pending".to_owned(), pending)]);
    for status in STATUSES.into_iter().filter(|it| *it != "succeeded") {
        let members = with_status(status).filter_map(|it| it.id.index);
        indexes.insert(status.to_owned(), members.map(|it| (it, it)).collect());
    }
    let members = known_members().filter(|member| {
        member.id.index.map(|index| index as usize) >= from
            && status.is_none_or(|only| only == run_status(member))
    });
    let members = members.take(limit.unwrap_or(DEFAULT_LIMIT));
    let tasks = members
        .map(|member| run_json(request.snapshot, member))
        .collect();
    Ok(response::ok(&RunTasksJson { indexes, tasks }).into())
}

/// Returns the number of a run's indexes in each state, if it has indexes.
pub(super) fn counts_json(view: &ChronosView, run: &Run) -> Option<TaskCountsJson> {
    let tasks = run.tasks.as_ref()?;
    let counts = view.member_counts.get(&run.id).copied().unwrap_or_default();
    let pending = run.pending_count() + counts.chunked;
    Some(TaskCountsJson {
        gang: tasks.is_gang,
        count: tasks.count,
        pending,
        waiting: counts.waiting,
        running: counts.running,
        succeeded: tasks
            .count
            .saturating_sub(pending + counts.running + counts.unsuccessful()),
        failed: counts.failed,
        killed: counts.killed,
    })
}
