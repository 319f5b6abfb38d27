//! Finds the hosts that get no new work because of scheduled maintenance.

use super::get;
use anyhow::Result;
use serde_json::Value;
use std::collections::BTreeSet;
use tepui_operator_api::Api;
use tepui_service::observability::system;

/// How long before a maintenance window services start to leave its hosts.
const LEAD_SECONDS: f64 = 600.0;

/// Returns the lowercase names of the hosts whose window is open or about to open.
pub(super) async fn read_unavailable_hosts(api: &Api) -> Result<BTreeSet<String>> {
    let schedule = get(api, "/maintenance/schedule", &[]).await?;
    Ok(unavailable_hosts(&schedule, system::now()))
}

fn unavailable_hosts(schedule: &Value, now: f64) -> BTreeSet<String> {
    let windows = schedule["windows"].as_array().into_iter().flatten();
    let current = windows.filter(|window| {
        let nanoseconds = |field: &str| window["unavailability"][field]["nanoseconds"].as_f64();
        let start = nanoseconds("start").unwrap_or(f64::INFINITY) / 1e9;
        let duration = nanoseconds("duration").unwrap_or(f64::INFINITY) / 1e9;
        (start - LEAD_SECONDS..=start + duration).contains(&now)
    });
    let machines = current
        .filter_map(|it| it["machine_ids"].as_array())
        .flatten();
    let names = machines.filter_map(|it| it["hostname"].as_str().or(it["ip"].as_str()));
    names.map(str::to_lowercase).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_host_is_unavailable_from_shortly_before_its_window_until_its_end() {
        let seconds = |it: i64| json!({"nanoseconds": it * 1_000_000_000});
        let schedule = json!({"windows": [
            {"machine_ids": [{"hostname": "A"}],
             "unavailability": {"start": seconds(1000), "duration": seconds(100)}},
            {"machine_ids": [{"hostname": "b"}], "unavailability": {"start": seconds(1600)}},
        ]});
        for (now, hosts) in [(399.0, ""), (400.0, "a"), (1100.0, "ab"), (1e9, "b")] {
            assert_eq!(String::from_iter(unavailable_hosts(&schedule, now)), hosts);
        }
    }
}
