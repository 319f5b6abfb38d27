//! Events that a scheduler or the cluster autoscaler reports by writing the state variable
//! `NAME/events`. Any client can write such a variable, so nothing in it is trusted.

use super::event::{EventLevel, HistoryEvent};
use crate::{autoscaler, records};
use serde::Deserialize;
use std::sync::Arc;
use tepui_master_machine::model::truncate::{MAX_NAME, truncate_str};
use tepui_protocol::log;
use tepui_state::ClusterState;
use tepui_workload::services::keys::FRAMEWORK_ID;

/// A larger value is ignored.
const MAX_VALUE_BYTES: usize = 32 << 10;
/// Further events of one value are ignored.
const MAX_EVENTS: usize = 100;
const MAX_TEXT_BYTES: usize = 2 << 10;

/// The event types that a scheduler may report. Those that start with `job_` are about a job, and
/// the others about a service.
const EVENT_TYPES: [(&str, EventLevel); 18] = [
    ("service_deployed", EventLevel::Info),
    ("service_scaled", EventLevel::Info),
    ("service_autoscaled", EventLevel::Info),
    ("service_restarted", EventLevel::Info),
    ("service_rolled_back", EventLevel::Warning),
    ("service_destroyed", EventLevel::Info),
    ("deployment_succeeded", EventLevel::Info),
    ("deployment_failed", EventLevel::Error),
    ("pre_deploy_succeeded", EventLevel::Info),
    ("canary_promoted", EventLevel::Info),
    ("volume_restored", EventLevel::Info),
    ("volume_moved", EventLevel::Info),
    ("job_created", EventLevel::Info),
    ("job_changed", EventLevel::Info),
    ("job_deleted", EventLevel::Info),
    ("job_run_started", EventLevel::Info),
    ("job_run_succeeded", EventLevel::Info),
    ("job_run_failed", EventLevel::Error),
];

/// The event types that the autoscaler may report. Their subject is a pool.
const AUTOSCALER_EVENT_TYPES: [(&str, EventLevel); 7] = [
    ("node_requested", EventLevel::Info),
    ("node_joined", EventLevel::Info),
    ("node_draining", EventLevel::Info),
    ("node_resumed", EventLevel::Info),
    ("node_removed", EventLevel::Info),
    ("node_failed", EventLevel::Warning),
    ("provider_failed", EventLevel::Error),
];

#[derive(Deserialize)]
struct ReportedBatch {
    events: Vec<ReportedEvent>,
}

#[derive(Deserialize)]
struct ReportedEvent {
    event: String,
    subject: String,
    text: String,
    principal: Option<String>,
    version: Option<String>,
    /// The user that the subject's tasks run as, if not the framework's.
    user: Option<String>,
    count: Option<u32>,
}

/// Returns the framework whose events `variable` holds: the one named NAME, whose ID is in
/// `NAME/framework`. The variable must belong to the framework's principal, or to the empty one,
/// which all clients share if frameworks are not authenticated and none can write otherwise.
pub(super) fn reporting_framework(
    state: &ClusterState,
    variable: &log::Variable,
) -> Option<Arc<log::Framework>> {
    let name = variable.name.strip_suffix("/events")?;
    let id_variable = format!("{name}{FRAMEWORK_ID}");
    let id = state.variable(&variable.principal, &id_variable)?;
    let framework = state.framework_by_str(str::from_utf8(&id.value).ok()?)?;
    let is_owner = variable.principal == framework.principal || variable.principal.is_empty();
    let is_valid = is_owner
        && variable.value.len() <= MAX_VALUE_BYTES
        && records::decode_framework_info(framework).name == name;
    is_valid.then(|| framework.clone())
}

/// Returns the events in `value`. They take their time, position and framework from `base`.
pub(super) fn parse_events(value: &[u8], base: &HistoryEvent) -> Vec<HistoryEvent> {
    let events = parse_batch(value).filter_map(|reported| {
        let (name, level) = EVENT_TYPES.into_iter().find(|it| it.0 == reported.event)?;
        let user = reported.user.map(|it| sanitize(&it, MAX_NAME));
        let mut event = HistoryEvent {
            task_user: user.or_else(|| base.framework_user.clone()),
            event: name.into(),
            level,
            text: sanitize(&reported.text, MAX_TEXT_BYTES),
            principal: sanitize(&reported.principal.unwrap_or_default(), MAX_NAME),
            version: sanitize(&reported.version.unwrap_or_default(), MAX_NAME),
            count: reported.count.filter(|it| *it > 1),
            ..base.clone()
        };
        let subject = sanitize(&reported.subject, MAX_NAME);
        if name.starts_with("job_") {
            event.job = subject;
        } else {
            event.service = subject;
        }
        Some(event)
    });
    events.collect()
}

/// Returns whether `variable` has the name and size of a report of the autoscaler.
pub(super) fn is_autoscaler_report(variable: &log::Variable) -> bool {
    variable.name == autoscaler::EVENTS_VARIABLE && variable.value.len() <= MAX_VALUE_BYTES
}

/// Returns the autoscaler's events in `variable`. They take their time and position from `base`.
pub(super) fn parse_autoscaler_events(
    variable: &log::Variable,
    base: &HistoryEvent,
) -> Vec<HistoryEvent> {
    // The pool is what restricts an event's visibility.
    let events = parse_batch(&variable.value).filter(|it| !it.subject.is_empty());
    let events = events.filter_map(|reported| {
        let mut types = AUTOSCALER_EVENT_TYPES.into_iter();
        let (name, level) = types.find(|it| it.0 == reported.event)?;
        Some(HistoryEvent {
            event: name.into(),
            level,
            text: sanitize(&reported.text, MAX_TEXT_BYTES),
            pool: sanitize(&reported.subject, MAX_NAME),
            principal: variable.principal.as_str().into(),
            ..base.clone()
        })
    });
    events.collect()
}

fn parse_batch(value: &[u8]) -> impl Iterator<Item = ReportedEvent> {
    let batch = serde_json::from_slice::<ReportedBatch>(value);
    batch.into_iter().flat_map(|it| it.events).take(MAX_EVENTS)
}

/// Truncates a string and replaces its control characters, which a terminal would interpret.
pub(super) fn sanitize(text: &str, max_bytes: usize) -> Box<str> {
    let text = truncate_str(text, max_bytes);
    text.replace(char::is_control, " ").into()
}
