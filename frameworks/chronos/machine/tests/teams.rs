//! Tests that one team's jobs leave the scheduler to the others, and stop when the team is removed.

use crate::support::ChronosHarness;
use serde_json::{Value, json};
use std::{sync::Arc, time::Duration};
use tepui_auth::teams::{Access, Account, Directory, Grants, Level, Team};
use tepui_framework_machine::{Scheduler, SchedulerInput};
use tepui_model::wire::TaskState::{TaskFailed, TaskFinished};

const SECOND: Duration = Duration::from_secs(1);
const QUOTA: u64 = 500_000;
const DEFINE: &str = "POST /v1/scheduler/iso8601";

/// Each team has a deployer of its own name.
fn directory(teams: &[&str], removed: &[&str]) -> Arc<Directory> {
    let mut directory = Directory::locked();
    for team in teams {
        let deployer = Account {
            password: None,
            unix_account: None,
            grants: Grants::of(Some(team), Level::Deployer),
        };
        directory.teams.insert(team.to_string(), Team::default());
        directory.users.insert(team.to_string(), deployer);
    }
    directory.removed_teams = removed.iter().map(|team| team.to_string()).collect();
    Arc::new(directory)
}

fn act_as(harness: &mut ChronosHarness, team: &str) {
    let directory = directory(&["lab", "shop"], &[]);
    harness.scheduler.observe_directory(&directory);
    harness.access = Access::new(&directory, Some(team));
}

/// Returns a scheduler with a small quota, whose client is the deployer of `lab`.
fn two_teams() -> ChronosHarness {
    let mut harness = ChronosHarness::new();
    harness.checks_invariants = false;
    harness.settings.state_quota = QUOTA;
    harness.settings.notifications_enabled = false;
    harness.fail_over();
    act_as(&mut harness, "lab");
    harness
}

fn job(name: &str, more: Value) -> Value {
    let mut job = json!({"name": name, "command": "true", "schedule": "manual"});
    for (key, value) in more.as_object().into_iter().flatten() {
        job[key] = value.clone();
    }
    job
}

fn start_run(harness: &mut ChronosHarness, job: &str, input: &str) -> (u16, String) {
    let body = json!({"environmentVariables": [{"name": "INPUT", "value": input}]});
    harness.request(&format!("POST /v1/scheduler/job/{job}/runs"), Some(&body))
}

fn stored_bytes(harness: &mut ChronosHarness) -> u64 {
    harness.scheduler.storage_quota().usage().total()
}

/// Checks that `shop` can define and run a job, and keeps the history of it.
fn assert_shop_is_unaffected(harness: &mut ChronosHarness) {
    act_as(harness, "shop");
    harness.post_job(job(
        "shop.report",
        json!({"description": "d".repeat(20_000)}),
    ));
    for index in 0..3 {
        assert!(start_run(harness, "shop.report", &index.to_string()).0 < 300);
        harness.launch_pending();
        assert_eq!(harness.end_tasks("shop.report", TaskFinished), 1);
    }
    assert_eq!(harness.runs("shop.report").len(), 3);
}

#[test]
fn queued_runs_count_toward_the_share() {
    for size in [20_000, 1] {
        let mut harness = two_teams();
        harness.post_job(job("lab.queue", json!({"cpus": 99, "concurrent": true})));
        let input = |index| format!("{index}{}", "x".repeat(size));
        let (status, text) = (0..1000)
            .map(|index| start_run(&mut harness, "lab.queue", &input(index)))
            .find(|(status, _)| *status >= 300)
            .expect("a refusal");
        assert!(status == 507 && text.contains("team 'lab'"), "{text}");
        assert!(stored_bytes(&mut harness) < QUOTA / 2);

        // A new leader counts the same, and operators still have room.
        let before = harness.scheduler.view().pools.report(&harness.access);
        harness.fail_over();
        act_as(&mut harness, "lab");
        let after = harness.scheduler.view().pools.report(&harness.access);
        assert_eq!(json!(before), json!(after));
        harness.access = Access::default();
        assert!(start_run(&mut harness, "lab.queue", "by an operator").0 < 300);
        assert_shop_is_unaffected(&mut harness);
    }
}

#[test]
fn runs_that_wait_for_a_retry_stay_within_the_share() {
    let mut harness = two_teams();
    let failing =
        json!({"schedule": "R//PT1S", "concurrent": true, "retries": 9, "retryDelay": 86_400});
    let names = Vec::from_iter((0..10).map(|index| format!("lab.failing{index}")));
    for name in &names {
        harness.post_job(job(name, failing.clone()));
    }
    for _ in 0..100 {
        harness.advance(SECOND);
        harness.send_offers();
        for name in &names {
            harness.end_tasks(name, TaskFailed);
        }
    }
    let stored = stored_bytes(&mut harness);
    assert!((QUOTA / 3..QUOTA / 2).contains(&stored), "{stored}");
    assert_shop_is_unaffected(&mut harness);
}

#[test]
fn history_makes_way_within_the_share() {
    let mut harness = two_teams();
    let names = ["lab.a", "lab.b", "lab.c"];
    for name in names {
        harness.post_job(job(name, json!({})));
    }
    for name in names.into_iter().cycle().take(60) {
        let (status, text) = start_run(&mut harness, name, &"x".repeat(10_000));
        assert!(status < 300, "{text}");
        harness.launch_pending();
        assert_eq!(harness.end_tasks(name, TaskFinished), 1);
        assert!(stored_bytes(&mut harness) < QUOTA / 2);
    }
    assert_shop_is_unaffected(&mut harness);
}

#[test]
fn roles_of_jobs_count_toward_the_share() {
    let mut harness = ChronosHarness::new();
    act_as(&mut harness, "lab");
    // Each of them counts as ten.
    let define = |harness: &mut ChronosHarness, index: u32| {
        let role = format!("lab/{index}{}", "/a".repeat(98));
        let job = job(&format!("lab.j{index}"), json!({"role": role}));
        harness.request(DEFINE, Some(&job))
    };
    for index in 0..100 {
        assert_eq!(define(&mut harness, index), (204, String::new()));
    }
    let (status, text) = define(&mut harness, 100);
    assert!(status == 507 && text.contains("roles"), "{text}");
    assert_eq!(define(&mut harness, 0).0, 204);
    assert_shop_is_unaffected(&mut harness);
}

#[test]
fn jobs_of_a_removed_team_stay_disabled() {
    let mut harness = two_teams();
    harness.post_job(job(
        "lab.hourly",
        json!({"schedule": "R/2026-01-01T01:00:00Z/PT1H"}),
    ));
    harness.post_job(job("lab.queued", json!({"role": "lab/batch"})));
    assert!(start_run(&mut harness, "lab.queued", "x").0 < 300);
    harness.access = Access::default();
    harness.post_job(job("lab.outside", json!({"role": "*"})));

    // The team is removed while there is no leader.
    harness.fail_over();
    harness.checks_invariants = true;
    (harness.scheduler).observe_directory(&directory(&["shop"], &["lab"]));
    harness.step(SchedulerInput::Tick);
    harness.advance(7200 * SECOND);
    harness.launch_pending();
    assert_eq!(harness.tasks().len(), 0);
    assert!(!harness.jobs_by_name()["lab.outside"].disabled);
    let enable = "DELETE /tepui/v1/disabled/lab.hourly";
    for (status, text) in [
        harness.request(enable, None),
        harness.request(DEFINE, Some(&job("other", json!({"role": "lab"})))),
        start_run(&mut harness, "lab.queued", "x"),
    ] {
        assert!(status == 409 && text.contains("was removed"), "{text}");
    }

    harness.fail_over();
    act_as(&mut harness, "lab");
    harness.launch_pending();
    assert_eq!(harness.tasks().len(), 0);
    assert_eq!(harness.request(enable, None).0, 204);
    harness.advance(3600 * SECOND);
    harness.launch_pending();
    assert_eq!(harness.tasks_of("lab.hourly").len(), 1);
}
