//! Reads a service's events from the masters' history, which alone records why a deployment ended.

use super::wait::POLL_INTERVAL;
use crate::{
    Context,
    lists::{
        columns::EVENTS,
        pages::{ListQuery, quote_value},
    },
};
use serde_json::Value;
use std::time::{Duration, Instant};
use tepui_marathon::responses::Version;
use tepui_operator_api::text;

/// No command should stall on the history while no master leads.
const FETCH_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the scheduler's report of an event may take to reach the history.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns a service's events of one kind, or `None` if the masters do not answer in time.
pub(super) async fn fetch(context: &Context, event: &str, id: &str) -> Option<Vec<Value>> {
    let query = ListQuery {
        path: EVENTS.path,
        filter: format!("event={event} service={}", quote_value(id)),
        ..ListQuery::default()
    };
    let fetch = async { query.fetch_all(&context.api()?).await };
    tokio::time::timeout(FETCH_TIMEOUT, fetch).await.ok()?.ok()
}

/// Returns the text of an event that the deployment of `version` has just had.
pub(super) async fn await_text(
    context: &Context,
    event: &str,
    id: &str,
    version: Version,
) -> Option<String> {
    let (started, version) = (Instant::now(), version.to_string());
    while started.elapsed() < REPORT_TIMEOUT {
        let events = fetch(context, event, id).await?;
        if let Some(event) = events.iter().find(|it| it["version"] == version) {
            return Some(text(event, "text").to_owned());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    None
}
