//! The queue of runs that wait only for an offer.

use super::{
    request::{ApiRequest, HandlerResult},
    response,
    runs::wait_reason,
    tasks::counts_json,
    types::{HeldAgentJson, QueuePlaceJson, QueuedRunJson, RunQueueJson},
};
use crate::{scheduler::places::RoleQueue, state::ChronosView};

const DEFAULT_LIMIT: usize = 100;
/// Maximum number of runs in one response.
const MAX_LIMIT: usize = 1000;

/// `GET /tepui/v1/queue`: returns up to `limit` queued runs, of one `role` or of all. The limit cuts
/// off the last places, so a long queue does not hide the other roles.
pub(super) fn list(request: &ApiRequest<'_>) -> HandlerResult {
    let limit = request
        .query_number("limit", MAX_LIMIT)?
        .unwrap_or(DEFAULT_LIMIT);
    let (view, only) = (request.view(), request.query_value("role"));
    let order = view.queue.order(request.snapshot.now);
    let roles = order
        .roles
        .iter()
        .filter(|(role, _)| only.is_none_or(|it| it == *role))
        .filter(|(role, _)| super::teams::can_view_role(request.access, role));
    let (mut places, mut total) = (Vec::new(), 0);
    for (role, queue) in roles {
        total += queue.entries.len();
        places.extend((0..limit.min(queue.entries.len())).map(|index| (role, index, queue)));
    }
    places.sort_by_key(|(role, index, _)| (*index, *role));
    places.truncate(limit);
    places.sort_by_key(|(role, index, _)| (*role, *index));
    let runs = places
        .into_iter()
        .filter_map(|(role, index, queue)| run_json(view, role, queue, index));
    let listed = RunQueueJson {
        runs: runs.collect(),
        total,
        framework: view.framework_id.clone(),
    };
    Ok(response::ok(&listed).into())
}

/// Returns `None` if the run has left the queue since that was ordered.
fn run_json<'a>(
    view: &'a ChronosView,
    role: &str,
    queue: &RoleQueue,
    index: usize,
) -> Option<QueuedRunJson<'a>> {
    let entry = &queue.entries[index];
    view.queue.role_of(&entry.id)?;
    let (job, run) = (
        view.state.jobs.get(&entry.id.job)?,
        view.state.runs.get(&entry.id)?,
    );
    let [cpus, mem, disk, gpus] = entry.needs.amounts();
    Some(QueuedRunJson {
        id: entry.id.to_string(),
        queue: place_json(role, queue, index),
        owner: job.owner.as_str().into(),
        priority: job.priority,
        high_priority: job.high_priority,
        cpus,
        mem,
        disk,
        gpus,
        tasks: counts_json(view, run),
        since: Some(entry.id.at),
        expected_seconds: entry.expected_duration.map(|it| it.as_secs()),
        overdue: entry.is_overdue,
        waits_for: wait_reason(view, run),
    })
}

pub(super) fn place_json(role: &str, queue: &RoleQueue, index: usize) -> QueuePlaceJson {
    let held = queue.entries[index].held.clone();
    QueuePlaceJson {
        role: role.to_owned(),
        place: index + 1,
        queued: queue.entries.len(),
        held: held.map(|(agent_id, hostname)| HeldAgentJson { agent_id, hostname }),
    }
}
