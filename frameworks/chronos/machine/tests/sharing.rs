//! Which run starts when, and where, if there is not room for all.

use crate::support::ChronosHarness;
use serde_json::{Value, json};
use std::time::Duration;
use tepui_framework_machine::call;
use tepui_model::wire::{self, TaskState::TaskFinished};
use tepui_workload::offers::HINTS_ATTRIBUTE;

/// Submits a job that runs once. The cluster has 8 CPUs.
fn submit(harness: &mut ChronosHarness, name: &str, mut job: Value) {
    (job["name"], job["command"], job["schedule"]) = (json!(name), json!("true"), json!("R1//P1D"));
    harness.post_job(job);
    harness.launch_pending();
}

fn finish(harness: &mut ChronosHarness, name: &str) {
    assert_eq!(harness.end_tasks(name, TaskFinished), 1, "{name}");
    harness.launch_pending();
}

/// Advances the clock, and lets the filters expire.
fn wait(harness: &mut ChronosHarness, seconds: u64) {
    harness.advance(Duration::from_secs(seconds));
    harness.cluster.handle_call(&call::revive(vec!["*".into()]));
    harness.launch_pending();
}

fn running(harness: &ChronosHarness) -> Vec<&str> {
    let names = harness
        .cluster
        .tasks
        .values()
        .map(|it| it.info.name.trim_start_matches("ChronosTask:"));
    let mut names = Vec::from_iter(names);
    names.sort_unstable();
    names
}

fn agent_of(harness: &ChronosHarness, job: &str) -> String {
    harness.runs(job)[0].attempts[0].agent_id.clone()
}

fn waits_for(harness: &mut ChronosHarness, job: &str, reason: &str) -> bool {
    harness
        .get_json(&format!("job/{job}/runs"))
        .to_string()
        .contains(reason)
}

fn queue(harness: &mut ChronosHarness, query: &str) -> Value {
    let (status, text) = harness.request(&format!("GET /tepui/v1/queue?{query}"), None);
    assert_eq!(status, 200, "{text}");
    serde_json::from_str(&text).unwrap()
}

fn queued_jobs(harness: &mut ChronosHarness, query: &str) -> Vec<String> {
    let queue = queue(harness, query);
    let ids = queue["runs"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| it["id"].as_str().unwrap());
    ids.map(|it| it.split_once('@').unwrap().0.to_owned())
        .collect()
}

fn place_of(harness: &mut ChronosHarness, job: &str) -> Value {
    harness.get_json(&format!("job/{job}/runs"))[0]["queue"].clone()
}

pub fn set_hints(harness: &mut ChronosHarness, hints: Value) {
    harness.cluster.agents.get_mut("one").unwrap().attributes = vec![wire::Attribute {
        name: HINTS_ATTRIBUTE.into(),
        r#type: wire::value::Type::Text as i32,
        text: Some(wire::value::Text {
            value: hints.to_string(),
        }),
        ..wire::Attribute::default()
    }];
}

fn limited(cpus: u32, seconds: u32) -> Value {
    json!({"cpus": cpus, "maxCompletionTime": seconds})
}

#[test]
fn runs_pass_a_large_one_only_if_they_do_not_delay_it() {
    let harness = &mut ChronosHarness::new();
    submit(harness, "first", limited(4, 100));
    submit(harness, "large", limited(7, 10));
    submit(harness, "beside", limited(1, 500));
    harness.fail_over();
    submit(harness, "long", limited(1, 500));
    submit(harness, "short", limited(1, 50));
    assert_eq!(running(harness), ["beside", "first", "short"]);
    assert!(waits_for(harness, "long", "HeldForOtherWork"));
    assert_eq!(harness.cluster.requested[0].held.as_deref(), Some("one"));
    finish(harness, "short");
    finish(harness, "first");
    assert_eq!(running(harness), ["beside", "large"]);
}

#[test]
fn run_that_can_never_fit_holds_nothing() {
    let harness = &mut ChronosHarness::new();
    submit(harness, "first", limited(4, 100));
    submit(harness, "huge", json!({"cpus": 9, "priority": 1}));
    submit(harness, "small", limited(1, 500));
    assert_eq!(running(harness), ["first", "small"]);
}

#[test]
fn blind_holds_are_rationed() {
    let harness = &mut ChronosHarness::new();
    submit(harness, "endless", json!({"cpus": 1}));
    submit(harness, "large", json!({"cpus": 8}));
    submit(harness, "early", json!({"cpus": 1}));
    wait(harness, 601);
    submit(harness, "late", json!({"cpus": 1}));
    assert_eq!(running(harness), ["early", "endless"]);
    // The hold lasts as long as the tasks in its way had run.
    wait(harness, 610);
    assert_eq!(running(harness), ["early", "endless", "late"]);
    wait(harness, 4 * 610);
    submit(harness, "last", json!({"cpus": 1}));
    ["early", "endless", "late"]
        .into_iter()
        .for_each(|it| finish(harness, it));
    assert_eq!(running(harness), ["large"]);
}

#[test]
fn queue_is_ordered_by_priority_owner_and_duration() {
    let harness = &mut ChronosHarness::new();
    submit(harness, "first", json!({"cpus": 8}));
    wait(harness, 60);
    let jobs = [
        ("long", limited(8, 500)),
        ("short", limited(8, 50)),
        ("guest", json!({"cpus": 8, "owner": "guest@example.com"})),
        ("high", json!({"cpus": 8, "highPriority": true})),
        ("urgent", json!({"cpus": 8, "priority": 5})),
    ];
    jobs.iter()
        .for_each(|(name, job)| submit(harness, name, job.clone()));
    assert_eq!(
        queued_jobs(harness, ""),
        ["urgent", "high", "guest", "short", "long"]
    );
    finish(harness, "first");
    let task = harness.cluster.tasks.values().next().unwrap();
    let label = task.info.labels.as_ref().unwrap().labels.last().unwrap();
    assert_eq!((&*label.key, label.value()), ("priority", "5"));
    jobs.iter()
        .rev()
        .for_each(|(name, _)| finish(harness, name));
}

#[test]
fn runs_start_in_the_listed_order_while_owners_take_turns() {
    let harness = &mut ChronosHarness::new();
    submit(harness, "first", json!({"cpus": 8}));
    for name in ["a1", "a2", "a3", "b1", "b2"] {
        let owner = format!("{}@example.com", &name[..1]);
        submit(harness, name, json!({"cpus": 2, "owner": owner}));
    }
    assert_eq!(queued_jobs(harness, ""), ["a1", "b1", "a2", "b2", "a3"]);
    assert_eq!(
        place_of(harness, "a2"),
        json!({"role": "*", "place": 3, "queued": 5})
    );
    assert_eq!(place_of(harness, "first"), Value::Null);
    finish(harness, "first");
    assert_eq!(running(harness), ["a1", "a2", "b1", "b2"]);
    assert_eq!(
        place_of(harness, "a3"),
        json!({"role": "*", "place": 1, "queued": 1})
    );
}

#[test]
fn only_the_oldest_overdue_run_passes_an_owner_who_has_used_less() {
    let harness = &mut ChronosHarness::new();
    let of = |owner: &str| json!({"cpus": 8, "owner": format!("{owner}@example.com")});
    for name in ["running", "oldest", "old"] {
        submit(harness, name, of("ada"));
    }
    wait(harness, 60);
    submit(harness, "guest", of("bob"));
    assert_eq!(queued_jobs(harness, ""), ["guest", "oldest", "old"]);
    wait(harness, 3600);
    assert_eq!(queued_jobs(harness, ""), ["oldest", "guest", "old"]);
}

#[test]
fn overdue_run_moves_up_without_a_step() {
    let harness = &mut ChronosHarness::new();
    submit(harness, "long", limited(9, 500));
    wait(harness, 400);
    submit(harness, "short", limited(9, 50));
    assert_eq!(queued_jobs(harness, ""), ["short", "long"]);
    harness.now.wall = harness.now.wall.after(Duration::from_secs(201));
    assert_eq!(queued_jobs(harness, ""), ["long", "short"]);
    assert_eq!(queue(harness, "")["runs"][0]["overdue"], true);
}

#[test]
fn queue_names_the_held_agent_and_the_reasons() {
    let harness = &mut ChronosHarness::new();
    submit(harness, "first", limited(4, 100));
    let large = json!({"cpus": 8, "mem": 64, "disk": 32, "maxCompletionTime": 10, "priority": 2, "owner": "a@example.com"});
    submit(harness, "large", large);
    submit(harness, "long", limited(1, 500));
    let mut runs = queue(harness, "")["runs"].take();
    assert_eq!(runs[0]["waitsFor"].take()["reason"], "InsufficientCpus");
    let id = harness.runs("large")[0].id.clone();
    let hostname = harness.runs("first")[0].attempts[0].hostname.clone();
    let held = json!({"agentId": "one", "hostname": hostname});
    let expected = json!({
        "id": id, "role": "*", "place": 1, "queued": 2, "held": held, "owner": "a@example.com",
        "priority": 2, "highPriority": false, "cpus": 8.0, "mem": 64.0, "disk": 32.0, "gpus": 0.0,
        "since": id.at, "expectedSeconds": 10, "overdue": false, "waitsFor": null,
    });
    assert_eq!(runs[0], expected);
    assert_eq!(place_of(harness, "large")["held"], held);
    assert_eq!(runs[1]["waitsFor"]["reason"], "HeldForOtherWork");
    assert_eq!(runs[1]["held"], Value::Null);
}

#[test]
fn queue_limit_keeps_the_first_places_of_each_role() {
    let harness = &mut ChronosHarness::new();
    for name in ["a1", "a2", "a3", "b1"] {
        submit(harness, name, json!({"cpus": 9, "role": &name[..1]}));
    }
    assert_eq!(queued_jobs(harness, "limit=3"), ["a1", "a2", "b1"]);
    assert_eq!(queue(harness, "limit=0")["total"], 4);
    assert_eq!(queued_jobs(harness, "role=b"), ["b1"]);
    assert_eq!(queue(harness, "role=c")["total"], 0);
    assert_eq!(
        place_of(harness, "b1"),
        json!({"role": "b", "place": 1, "queued": 1})
    );
    for limit in ["1001", "-1", "all"] {
        let (status, text) = harness.request(&format!("GET /tepui/v1/queue?limit={limit}"), None);
        assert!(status == 400 && text.contains("limit:"), "{text}");
    }
}

#[test]
fn hints_name_a_hold_or_a_quota() {
    let harness = &mut ChronosHarness::new();
    submit(harness, "first", limited(4, 100));
    set_hints(
        harness,
        json!({"held": [8000, 0, 0, 0], "at_limit": ["cpus"]}),
    );
    submit(harness, "unknown", json!({"cpus": 1}));
    submit(harness, "short", limited(2, 50));
    submit(harness, "huge", json!({"cpus": 9}));
    assert_eq!(running(harness), ["first", "short"]);
    assert!(waits_for(harness, "unknown", "HeldForOtherWork"));
    assert!(waits_for(harness, "huge", "QuotaLimit"));
}

#[test]
fn sized_jobs_are_packed_others_are_spread_and_gpu_hosts_come_last() {
    let harness = &mut ChronosHarness::new();
    harness
        .cluster
        .add_agent("small", "cpus:2;mem:8192;disk:8192", "");
    harness
        .cluster
        .add_agent("gpu", "cpus:8;mem:8192;disk:8192;gpus:1", "");
    for (index, (cpus, agent)) in [
        (1, "small"),
        (0, "one"),
        (1, "small"),
        (7, "one"),
        (1, "gpu"),
    ]
    .into_iter()
    .enumerate()
    {
        submit(harness, &index.to_string(), json!({"cpus": cpus}));
        assert_eq!(agent_of(harness, &index.to_string()), agent, "{index}");
    }
}
