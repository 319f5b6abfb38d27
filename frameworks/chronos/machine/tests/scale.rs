//! Scale tests for requests that affect very many jobs or runs. They finish within seconds unless
//! the work is quadratic.

use crate::support::ChronosHarness;
use serde_json::json;
use std::time::Duration;
use tepui_chronos_machine::runs::{RunOutcome, SkipReason};
use tepui_framework_machine::{Scheduler, StoredRecord};

const MANY: usize = 10_000;

/// Returns a harness that skips the invariant checks after each step.
fn unchecked_harness() -> ChronosHarness {
    let mut harness = ChronosHarness::new();
    harness.checks_invariants = false;
    harness
}

/// Copies the records whose name contains the first placeholder, once for each set of replacements.
/// The next failover loads the copies.
fn clone_records(
    harness: &mut ChronosHarness,
    placeholders: &[&str],
    replacements: impl Iterator<Item = Vec<String>>,
) {
    let records = harness.records.values();
    let templates: Vec<StoredRecord> = records
        .filter(|it| it.name.contains(placeholders[0]))
        .cloned()
        .collect();
    for replacements in replacements {
        for record in &templates {
            let substitute = |text: &str| {
                let pairs = placeholders.iter().zip(&replacements);
                pairs.fold(text.to_owned(), |text, (from, to)| text.replace(from, to))
            };
            let value = std::str::from_utf8(&record.value).expect("JSON");
            let copy = StoredRecord {
                name: substitute(&record.name),
                value: substitute(value).into(),
            };
            harness.records.insert(copy.name.clone(), copy);
        }
    }
}

#[test]
fn deleting_job_with_many_ancestors_and_children_is_fast() {
    let mut harness = unchecked_harness();
    let job =
        |name: &str, parent: &str| json!({ "name": name, "command": "true", "parents": [parent] });
    harness.post_job(json!({ "name": "a0", "command": "true", "schedule": "R0//PT1H" }));
    harness.post_job(job("NAME", "PARENT"));
    harness.post_job(job("middle", &format!("a{MANY}")));
    let ancestors = (1..=MANY).map(|it| vec![format!("a{it}"), format!("a{}", it - 1)]);
    clone_records(&mut harness, &["NAME", "PARENT"], ancestors);
    let children = (0..MANY).map(|it| vec![format!("z{it}"), "middle".to_owned()]);
    clone_records(&mut harness, &["NAME", "PARENT"], children);
    harness.fail_over();
    assert_eq!(
        harness.request("DELETE /v1/scheduler/job/middle", None).0,
        204
    );
    let last = format!("a{MANY}");
    assert_eq!(harness.get_json("job/z7")["parents"], json!([last]));
    let state = harness.scheduler.view().state;
    assert_eq!(state.graph.children(&last).count(), MANY);
}

#[test]
fn delete_is_rejected_if_inherited_parents_do_not_fit() {
    let mut harness = unchecked_harness();
    let parents: Vec<String> = (0..1_000).map(|it| format!("p{it}")).collect();
    harness.post_job(json!({ "name": "middle", "command": "true", "parents": parents }));
    harness.post_job(json!({ "name": "CHILD", "command": "true", "parents": ["middle"] }));
    clone_records(
        &mut harness,
        &["CHILD"],
        (0..MANY).map(|it| vec![format!("z{it}")]),
    );
    harness.fail_over();
    let (status, text) = harness.request("DELETE /v1/scheduler/job/middle", None);
    assert_eq!(status, 409, "{text}");
    assert!(text.contains("children=detach"), "{text}");
    let request_line = "DELETE /v1/scheduler/job/middle?children=detach";
    assert_eq!(harness.request(request_line, None).0, 204);
}

#[test]
fn calendar_update_is_charged_to_quota_for_each_job() {
    let mut harness = unchecked_harness();
    let calendar = "PUT /v1/scheduler/calendars/closed";
    assert_eq!(harness.request(calendar, Some(&json!(["SAT"]))).0, 204);
    harness.post_job(json!({
        "name": "NAME", "command": "true", "schedule": "R0//PT1H", "excludedCalendars": ["closed"],
    }));
    clone_records(
        &mut harness,
        &["NAME"],
        (0..MANY).map(|it| vec![format!("a{it}")]),
    );
    harness.settings.state_quota = 24 << 20;
    harness.fail_over();
    let days = vec!["2026-12-24/2026-12-31"; 1_000];
    let (status, text) = harness.request(calendar, Some(&json!(days)));
    assert_eq!(status, 507, "{text}");
    let (status, text) = harness.request(calendar, Some(&json!(["SUN"])));
    assert_eq!(status, 204, "{text}");
}

#[test]
fn order_of_a_long_queue_is_reused_briefly() {
    let mut harness = unchecked_harness();
    harness.post_job(json!({ "name": "NAME", "command": "true", "schedule": "R0//PT1H" }));
    assert_eq!(harness.request("PUT /v1/scheduler/job/NAME", None).0, 204);
    clone_records(
        &mut harness,
        &["NAME"],
        (1..MANY).map(|it| vec![format!("a{it:05}")]),
    );
    harness.fail_over();
    harness.advance(Duration::ZERO);
    let place = |harness: &mut ChronosHarness, job: usize| {
        harness.get_json(&format!("job/a{job:05}/runs"))[0]["queue"]["place"].clone()
    };
    for job in 1..MANY {
        assert_eq!(place(&mut harness, job), job + 1);
    }
    assert_eq!(
        harness.request("DELETE /v1/scheduler/job/NAME", None).0,
        204
    );
    assert_eq!(place(&mut harness, 7), 8);
    let (_, listed) = harness.request("GET /tepui/v1/queue", None);
    assert!(listed.contains("a00001@") && !listed.contains("NAME@"));
    harness.advance(Duration::from_secs(1));
    assert_eq!(place(&mut harness, 7), 7);
}

#[test]
fn all_queued_runs_are_canceled() {
    let mut harness = unchecked_harness();
    harness.post_job(json!({ "name": "a", "command": "true", "schedule": "R0//PT1H" }));
    assert_eq!(harness.request("PUT /v1/scheduler/job/a", None).0, 204);
    let at = harness.runs("a")[0].id.at.0;
    let timestamps = (1..5 * MANY as i64).map(|it| vec![(at + it).to_string()]);
    clone_records(&mut harness, &[&at.to_string()], timestamps);
    harness.fail_over();
    assert_eq!(harness.request("DELETE /scheduler/task/all", None).0, 204);
    let ends = harness.runs("a").into_iter().map(|it| it.outcome());
    let cancelled = Some(RunOutcome::Skipped(SkipReason::Cancelled));
    assert_eq!(
        ends.collect::<Vec<_>>(),
        vec![cancelled; harness.settings.retained_runs]
    );
}
