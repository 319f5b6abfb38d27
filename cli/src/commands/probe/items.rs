//! A probe's results as Zabbix items, and the input format of `zabbix_sender`.

use anyhow::{Context as _, Result};
use serde_json::{Value, json};
use std::time::Duration;

/// The steps of a scheduler's probe, in order.
pub(super) const STEPS: [&str; 4] = ["clear", "create", "run", "delete"];
/// The status of a step that got no response, or was not tried.
pub(super) const UNAVAILABLE: u16 = 503;
/// The metrics below `master/` that INDIGO's Mesos probe sends or its template has.
const METRICS: [&str; 20] = [
    "elected",
    "uptime_secs",
    "slaves_active",
    "frameworks_inactive",
    "frameworks_disconnected",
    "dropped_messages",
    "tasks_failed",
    "tasks_lost",
    "cpus_total",
    "cpus_used",
    "cpus_percent",
    "mem_total",
    "mem_used",
    "mem_percent",
    "disk_total",
    "disk_used",
    "disk_percent",
    "gpus_total",
    "gpus_used",
    "gpus_percent",
];

/// An item's key and value.
pub(super) type Item = (String, f64);

/// The outcome of one step.
#[derive(Debug, Clone, Copy)]
pub(super) struct Step {
    pub(super) succeeded: bool,
    /// An HTTP status code.
    pub(super) status: u16,
    pub(super) duration: Duration,
}

/// Returns the items of all [`STEPS`], given the outcomes of those that were tried.
pub(super) fn of_steps(tried: &[Step]) -> Vec<Item> {
    let untried = std::iter::repeat(&Step {
        succeeded: false,
        status: UNAVAILABLE,
        duration: Duration::ZERO,
    });
    let steps = STEPS.iter().zip(tried.iter().chain(untried));
    let items = steps.flat_map(|(name, step)| {
        [
            // INDIGO's probes send `true` or `false`, which the numeric items of their own template
            // reject in Zabbix 6.
            ("result", f64::from(u8::from(step.succeeded))),
            ("status", f64::from(step.status)),
            ("responseTime", step.duration.as_millis() as f64),
        ]
        .map(|(field, value)| (format!("{name}.{field}"), value))
    });
    items.collect()
}

/// Returns the items in a response to `GET_METRICS`.
pub(super) fn of_metrics(response: &Value) -> Result<Vec<Item>> {
    let metrics = response["get_metrics"]["metrics"].as_array();
    let item = |name: &&str| {
        let full_name = format!("master/{name}");
        let mut all = metrics.into_iter().flatten();
        let value = all.find(|it| it["name"] == full_name);
        let value = value.and_then(|it| it["value"].as_f64());
        let value = value.with_context(|| format!("the master does not report {full_name}"))?;
        // Adding zero turns -0, which an unsigned item rejects, into 0.
        Ok((format!("master.{name}"), value + 0.0))
    };
    METRICS.iter().map(item).collect()
}

/// Accepts the names that Zabbix allows for a host. Of their characters, only a space needs quotes.
pub(super) fn parse_host(name: &str) -> Result<String, &'static str> {
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || " ._-".contains(it);
    if !name.is_empty() && name.trim() == name && name.chars().all(is_allowed) {
        Ok(name.to_owned())
    } else {
        Err(
            "use the host name in Zabbix, not the visible name: letters, digits, dots, hyphens, \
             underscores and inner spaces",
        )
    }
}

/// Formats items for `zabbix_sender --input-file`.
pub(super) fn sender_lines(host: &str, items: &[Item]) -> String {
    let quote = if host.contains(' ') { "\"" } else { "" };
    let line = |(key, value): &Item| format!("{quote}{host}{quote} {key} {value}");
    items.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// Returns an object that maps the keys to their values. Whole numbers have no fraction.
pub(super) fn to_json(items: &[Item]) -> Value {
    let field = |(key, value): &Item| {
        if value.fract() == 0.0 {
            (key.clone(), json!(*value as i64))
        } else {
            (key.clone(), json!(value))
        }
    };
    items.iter().map(field).collect()
}
