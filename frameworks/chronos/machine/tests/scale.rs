//! One request may be about very many jobs or runs. These tests end within seconds, as long as none of them is looked at
//! once for each other.

mod support;

use serde_json::json;
use support::World;
use tepui_chronos_machine::runs::{End, Reason};
use tepui_driver_machine::{Row, Scheduler};

const MANY: usize = 10_000;

/// A world in which time is not spent on looking whether all is well after each step.
fn world() -> World {
    let mut world = World::new();
    world.is_checked = false;
    world
}

/// Stores rows like those with such a text in their names again, with others in its place. The next leader finds them.
fn copy(world: &mut World, texts: &[&str], others: impl Iterator<Item = Vec<String>>) {
    let rows = world.rows.values();
    let like: Vec<Row> = rows
        .filter(|it| it.name.contains(texts[0]))
        .cloned()
        .collect();
    for others in others {
        for row in &like {
            let changed = |text: &str| {
                let pairs = texts.iter().zip(&others);
                pairs.fold(text.to_owned(), |text, (from, to)| text.replace(from, to))
            };
            let value = std::str::from_utf8(&row.value).expect("JSON");
            let copy = Row {
                name: changed(&row.name),
                value: changed(value).into(),
            };
            world.rows.insert(copy.name.clone(), copy);
        }
    }
}

#[test]
fn a_job_with_many_before_and_after_it_goes() {
    let mut world = world();
    let job =
        |name: &str, parent: &str| json!({ "name": name, "command": "true", "parents": [parent] });
    world.post(json!({ "name": "a0", "command": "true", "schedule": "R0//PT1H" }));
    world.post(job("NAME", "PARENT"));
    world.post(job("middle", &format!("a{MANY}")));
    let before = (1..=MANY).map(|it| vec![format!("a{it}"), format!("a{}", it - 1)]);
    copy(&mut world, &["NAME", "PARENT"], before);
    let after = (0..MANY).map(|it| vec![format!("z{it}"), "middle".to_owned()]);
    copy(&mut world, &["NAME", "PARENT"], after);
    world.succeed();
    assert_eq!(
        world.request("DELETE /v1/scheduler/job/middle", None).0,
        204
    );
    let last = format!("a{MANY}");
    assert_eq!(world.get("job/z7")["parents"], json!([last]));
    let state = world.jobs.view().state;
    assert_eq!(state.graph.children(&last).count(), MANY);
}

#[test]
fn children_cannot_take_over_more_than_there_is_room_for() {
    let mut world = world();
    let parents: Vec<String> = (0..1_000).map(|it| format!("p{it}")).collect();
    world.post(json!({ "name": "middle", "command": "true", "parents": parents }));
    world.post(json!({ "name": "CHILD", "command": "true", "parents": ["middle"] }));
    copy(
        &mut world,
        &["CHILD"],
        (0..MANY).map(|it| vec![format!("z{it}")]),
    );
    world.succeed();
    let (status, text) = world.request("DELETE /v1/scheduler/job/middle", None);
    assert_eq!(status, 409, "{text}");
    assert!(text.contains("children=detach"), "{text}");
    let line = "DELETE /v1/scheduler/job/middle?children=detach";
    assert_eq!(world.request(line, None).0, 204);
}

#[test]
fn a_calendar_of_many_jobs_has_to_fit_into_each() {
    let mut world = world();
    let calendar = "PUT /v1/scheduler/calendars/closed";
    assert_eq!(world.request(calendar, Some(&json!(["SAT"]))).0, 204);
    world.post(json!({
        "name": "NAME", "command": "true", "schedule": "R0//PT1H", "excludedCalendars": ["closed"],
    }));
    copy(
        &mut world,
        &["NAME"],
        (0..MANY).map(|it| vec![format!("a{it}")]),
    );
    world.settings.state_quota = 24 << 20;
    world.succeed();
    let days = vec!["2026-12-24/2026-12-31"; 1_000];
    let (status, text) = world.request(calendar, Some(&json!(days)));
    assert_eq!(status, 507, "{text}");
    let (status, text) = world.request(calendar, Some(&json!(["SUN"])));
    assert_eq!(status, 204, "{text}");
}

#[test]
fn all_that_waits_is_cancelled() {
    let mut world = world();
    world.post(json!({ "name": "a", "command": "true", "schedule": "R0//PT1H" }));
    assert_eq!(world.request("PUT /v1/scheduler/job/a", None).0, 204);
    let at = world.runs("a")[0].id.at.0;
    let others = (1..5 * MANY as i64).map(|it| vec![(at + it).to_string()]);
    copy(&mut world, &[&at.to_string()], others);
    world.succeed();
    assert_eq!(world.request("DELETE /scheduler/task/all", None).0, 204);
    let ends = world.runs("a").into_iter().map(|it| it.end());
    let cancelled = Some(End::Skipped(Reason::Cancelled));
    assert_eq!(
        ends.collect::<Vec<_>>(),
        vec![cancelled; world.settings.kept_runs]
    );
}
