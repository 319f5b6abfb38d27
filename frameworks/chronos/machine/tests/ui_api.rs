//! What pages are told of jobs, beside Chronos' API.

mod support;

use serde_json::{Value, json};
use support::World;
use tepui_chronos_machine::api::ui_stream::{self, Scene};
use tepui_driver_machine::Scheduler as _;
use tepui_model::wire::TaskState::*;

const HOURLY: &str = "R/2026-01-01T01:00:00Z/PT1H";
/// 2026-01-01T00:00:00Z
const START: u64 = 1_767_225_600;

fn scheduled(name: &str, schedule: &str) -> Value {
    json!({ "name": name, "command": "true", "schedule": schedule })
}

fn read(told: Option<Vec<u8>>) -> Value {
    serde_json::from_slice(&told.expect("news")).expect("JSON")
}

fn asked(world: &mut World, line: &str, body: Option<&Value>) -> Value {
    let (status, text) = world.request(line, body);
    assert_eq!(status, 200, "{line}: {text}");
    serde_json::from_str(&text).expect("JSON")
}

#[test]
fn pages_hear_which_calendars_a_job_keeps() {
    let mut world = World::new();
    let days = json!(["12-25"]);
    let line = "PUT /v1/scheduler/calendars/holidays";
    assert_eq!(world.request(line, Some(&days)).0, 204);
    let mut job = scheduled("a", HOURLY);
    job["excludedCalendars"] = json!(["holidays"]);
    world.post(job);
    let scene = Scene {
        now: world.now.wall,
        is_past: false,
        has_mail: true,
    };
    let page = read(Some(ui_stream::page(&world.jobs.view(), scene)));
    assert_eq!(page["jobs"][0]["calendars"], json!(["holidays"]));
}

#[test]
fn pages_hear_of_all_jobs_and_then_of_what_changes() {
    let mut world = World::new();
    world.post(scheduled("a", HOURLY));
    world.post(json!({ "name": "b", "command": "true", "parents": ["a"], "owner": "me@x" }));
    let before = world.jobs.view();
    let scene = Scene {
        now: world.now.wall,
        is_past: false,
        has_mail: true,
    };
    let page = read(Some(ui_stream::page(&before, scene)));
    let a = json!({ "name": "a", "schedule": HOURLY, "next": (START + 3600) as f64 });
    let b = json!({ "name": "b", "parents": ["a"], "owner": "me@x" });
    assert_eq!(page["jobs"], json!([a, b]));
    assert_eq!(
        (&page["mail"], &page["at"]),
        (&json!(true), &json!(START as f64))
    );
    let now = world.now.wall;
    assert_eq!(ui_stream::change(&before, &world.jobs.view(), now), None);

    assert_eq!(world.request("PUT /v1/scheduler/job/a", None).0, 204);
    world.run();
    let running = world.jobs.view();
    let change = read(ui_stream::change(&before, &running, now));
    assert_eq!(change["jobs"][0]["running"], 1);
    assert_eq!(change["jobs"].as_array().map(Vec::len), Some(1));

    assert_eq!(world.end("a", TaskFinished), 1);
    let change = read(ui_stream::change(&running, &world.jobs.view(), now));
    let [a, b] = [&change["jobs"][0], &change["jobs"][1]];
    assert_eq!(
        (&a["last"], &a["recent"]),
        (&json!("succeeded"), &json!("s"))
    );
    assert_eq!((&b["name"], &b["queued"]), (&json!("b"), &json!(1)));

    let before = world.jobs.view();
    assert_eq!(world.request("DELETE /v1/scheduler/job/b", None).0, 204);
    let change = read(ui_stream::change(&before, &world.jobs.view(), now));
    assert_eq!(
        (&change["jobs"], &change["gone"]),
        (&json!([]), &json!(["b"]))
    );
}

#[test]
fn a_timeline_has_what_was_and_what_comes() {
    let mut world = World::new();
    world.post(scheduled("a", HOURLY));
    world.post(scheduled("dense", "R/2026-01-01T00:01:00Z/PT1M"));
    world.post(scheduled("few", "R3/2026-01-01T00:01:00Z/PT1M"));
    assert_eq!(world.request("PUT /v1/scheduler/job/a", None).0, 204);
    world.run();
    let hours = |count: u64| (START + count * 3600) as f64;
    let line = |to: u64, jobs: &str| {
        let to = START + to * 3600;
        format!("GET /tepui/v1/timeline?from={START}&to={to}{jobs}")
    };
    let told = asked(&mut world, &line(3, "&job=a&job=none"), None);
    assert_eq!(told["jobs"].as_array().map(Vec::len), Some(1));
    let lane = &told["jobs"][0];
    assert_eq!(lane["coming"], json!([hours(1), hours(2), hours(3)]));
    assert_eq!(lane["runs"][0]["state"], "running");
    assert!(lane["runs"][0]["start"].is_number() && lane["runs"][0].get("end").is_none());

    let told = asked(&mut world, &line(24, "&job=dense&job=few"), None);
    let coming = |at: usize| told["jobs"][at]["coming"].as_array().map_or(0, Vec::len);
    assert!((100..=201).contains(&coming(0)), "{}", coming(0));
    // Its three runs are in one place, and nothing comes after them.
    assert_eq!(coming(1), 1);

    for query in ["from=0", "from=1&to=x", "from=2&to=1"] {
        let line = format!("GET /tepui/v1/timeline?{query}");
        assert_eq!(world.request(&line, None).0, 400, "{query}");
    }
}

#[test]
fn a_timeline_takes_a_moment_however_seldom_jobs_run() {
    let mut world = World::new();
    // One day of the year is left.
    let months = [31, 29, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
    let days = (1..=12).zip(months).flat_map(|(month, days)| {
        let days = (1..=days).map(move |day| format!("{month:02}-{day:02}"));
        days.filter(|it| it != "07-01")
    });
    let days = json!(days.collect::<Vec<_>>());
    let calendar = "PUT /v1/scheduler/calendars/x";
    assert_eq!(world.request(calendar, Some(&days)).0, 204);
    let names: Vec<String> = (0..50).map(|it| format!("j{it}")).collect();
    for (at, name) in names.iter().enumerate() {
        let schedule = [
            "R1000000/2026-01-01T00:00:00Z/P1D",
            "0 0 * * *",
            "0 0 29 2 MON",
        ][at % 3];
        let mut job = scheduled(name, schedule);
        if at % 3 < 2 {
            job["excludedCalendars"] = json!(["x"]);
        }
        world.post(job);
    }
    let jobs: String = names.iter().map(|it| format!("&job={it}")).collect();
    let once = format!("GET /tepui/v1/timeline?from={START}&to=200000000000{jobs}");
    let told = asked(&mut world, &once, None);
    assert_eq!(
        asked(&mut world, &format!("{once}{jobs}{jobs}"), None),
        told
    );
}

#[test]
fn who_writes_a_job_sees_when_it_would_run_and_what_is_wrong() {
    let mut world = World::new();
    let line = "POST /tepui/v1/preview?count=2";
    let mut job = json!({
        "name": "mail",
        "schedule": "30 7 * * MON-FRI",
        "scheduleTimeZone": "Europe/Rome",
        "colour": "red",
    });
    let told = asked(&mut world, line, Some(&job));
    // The first day of 2026 is a Thursday.
    let runs = [
        "2026-01-01T07:30:00.000+01:00",
        "2026-01-02T07:30:00.000+01:00",
    ];
    assert_eq!(told["runs"], json!(runs));
    assert_eq!(told["notices"][0]["path"], "/colour");

    job["container"] =
        json!({ "image": "a", "volumes": [{ "mode": "RX", "containerPath": "/a" }] });
    job["name"] = json!("no name");
    let told = asked(&mut world, line, Some(&job));
    let faults = told["faults"].as_array().expect("faults").iter();
    let paths: Vec<&str> = faults.filter_map(|it| it["path"].as_str()).collect();
    assert_eq!(paths, ["/name", "/container/volumes(0)/mode"]);

    let child = json!({ "name": "child", "parents": ["mail"] });
    assert_eq!(
        asked(&mut world, line, Some(&child)),
        json!({ "runs": [], "notices": [] })
    );
    assert_eq!(world.request("GET /tepui/v1/coming/mail", None).0, 400);
    world.post(scheduled("a", HOURLY));
    let told = asked(&mut world, "GET /tepui/v1/coming/a?count=1", None);
    assert_eq!(told["runs"], json!(["2026-01-01T01:00:00.000Z"]));
}

#[test]
fn what_a_job_has_done_outlives_its_definitions() {
    let mut world = World::new();
    let job = scheduled("a", HOURLY);
    assert_eq!(world.request("POST /tepui/v1/job", Some(&job)).0, 204);
    assert_eq!(world.request("PUT /v1/scheduler/job/a", None).0, 204);
    world.run();
    world.end("a", TaskFinished);
    let (status, text) = world.request("POST /tepui/v1/job", Some(&job));
    assert!(status == 409 && text.contains("'a'"), "{status} {text}");

    let other = json!({ "name": "a", "command": "false", "schedule": HOURLY });
    assert_eq!(world.request("PUT /tepui/v1/job/a", Some(&other)).0, 204);
    let now = world.get("job/a");
    assert_eq!(
        (&now["command"], &now["successCount"]),
        (&json!("false"), &json!(1))
    );
    for path in ["b", "none"] {
        let line = format!("PUT /tepui/v1/job/{path}");
        assert_eq!(world.request(&line, Some(&other)).0, 400, "{path}");
    }

    for (method, disabled) in [("PUT", true), ("PUT", true), ("DELETE", false)] {
        let line = format!("{method} /tepui/v1/disabled/a");
        assert_eq!(world.request(&line, None).0, 204);
        let now = world.get("job/a");
        assert_eq!(
            (&now["disabled"], &now["successCount"]),
            (&json!(disabled), &json!(1))
        );
    }
    assert_eq!(world.request("PUT /tepui/v1/disabled/none", None).0, 400);
}

#[test]
fn a_run_is_ended_however_far_it_is() {
    let mut world = World::new();
    world.post(json!({ "name": "a", "command": "true", "schedule": HOURLY, "concurrent": true }));
    world.post(json!({ "name": "huge", "command": "true", "schedule": HOURLY, "cpus": 64 }));
    for (job, end) in [("a", "killed"), ("huge", "skipped")] {
        assert_eq!(
            world
                .request(&format!("PUT /v1/scheduler/job/{job}"), None)
                .0,
            204
        );
        world.run();
        let id = world.runs(job)[0].id.at.0;
        let line = format!("DELETE /v1/scheduler/job/{job}/runs/{id}");
        assert_eq!(world.request(&line, None).0, 204, "{job}");
        world.end(job, TaskKilled);
        let lane = lane(&mut world, job);
        assert_eq!(lane["runs"][0]["state"], end, "{job}");
        assert_eq!(world.request(&line, None).0, 409, "{job} is over");
    }
    let line = "DELETE /v1/scheduler/job/a/runs/1";
    assert_eq!(world.request(line, None).0, 400);
}

/// A job on its timeline.
fn lane(world: &mut World, job: &str) -> Value {
    let line = format!(
        "GET /tepui/v1/timeline?job={job}&from={START}&to={}",
        START + 60
    );
    asked(world, &line, None)["jobs"][0].clone()
}
