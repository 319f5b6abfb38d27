//! What ours takes beside the fields of Chronos, and what it says about a body.

use crate::harness::{World, shown};
use serde_json::{Value, json};
use tepui_chronos_machine::job::{Door, Uris};

fn told(door: Door, fields: &Value) -> Result<Vec<String>, Vec<String>> {
    let mut body = json!({"name": "a", "command": "true"});
    let body_fields = body.as_object_mut().unwrap();
    body_fields.extend(fields.as_object().unwrap().clone());
    let texts = |it: Vec<_>| it.iter().map(ToString::to_string).collect();
    let answer = World::default().put(door, &body.to_string());
    answer.map(texts).map_err(|it| texts(it.0))
}

#[test]
fn fields_of_ours_are_checked_and_shown_again() {
    let fields = json!({
        "schedule": "30 7 * * MON-FRI",
        "scheduleTimeZone": "Europe/Rome",
        "scheduleEnd": "2027-12-31T23:59:59.999+01:00",
        "excludedDays": ["12-25", "2027-08-01/2027-08-31"],
        "misfirePolicy": "SKIP",
        "misfireWindow": 600,
        "retryDelay": 1.5,
        "retryBackoff": 2.0,
        "retryMaxDelay": 60,
        "role": "batch",
    });
    let mut world = World::default();
    let mut body = fields.clone();
    body["name"] = json!("a");
    assert_eq!(world.put(Door::Iso8601, &body.to_string()), Ok(Vec::new()));
    let shown = shown(&world.jobs["a"], Uris::Stored);
    for (name, value) in fields.as_object().unwrap() {
        assert_eq!(shown[name], *value, "{name}");
    }
    for (name, value) in [
        ("scheduleEnd", json!("soon")),
        ("excludedDays", json!("SAT")),
        ("excludedDays", json!(["WEEKEND"])),
        ("excludedDays", json!(["MON", "TUE", "WED", "THU", "FRI"])),
        ("misfirePolicy", json!("NEVER")),
        ("misfireWindow", json!(-1)),
        ("retryDelay", json!("PT1M")),
        ("retryBackoff", json!(0.5)),
        ("retryMaxDelay", json!(1e300)),
        ("role", json!("")),
    ] {
        body[name] = value.clone();
        let problems = world.put(Door::Iso8601, &body.to_string()).unwrap_err().0;
        assert_eq!(problems.len(), 1, "{name} {value}: {problems:?}");
        assert_eq!(problems[0].field, name, "{value}: {problems:?}");
        body[name] = fields[name].clone();
    }
}

#[test]
fn every_problem_is_told_with_its_field_and_what_would_be_right() {
    let problems = told(
        Door::Iso8601,
        &json!({
            "name": "a b",
            "schedule": "R/2026-12-17T07:30:00Z/P1H",
            "constraints": ["rack", "LIKE", "a"],
            "container": {"image": "i", "network": "bridge", "volumes": [{"hostPath": "/a"}]},
        }),
    );
    let expected = [
        "name: 'a b' is not made of letters, digits and _ . - alone",
        "schedule: 'P1H' is no period like P1D or PT12H; hours, minutes and seconds stand behind a T",
        "constraints[0]: \"rack\" is no list like [\"rack\", \"LIKE\", \"a.*\"]",
        "constraints[1]: \"LIKE\" is no list like [\"rack\", \"LIKE\", \"a.*\"]",
        "constraints[2]: \"a\" is no list like [\"rack\", \"LIKE\", \"a.*\"]",
        "container.network: \"bridge\" is not one of BRIDGE, HOST, USER",
        "container.volumes[0].containerPath: is missing",
    ];
    assert_eq!(problems.unwrap_err(), expected);
}

#[test]
fn what_chronos_takes_is_taken_for_the_same() {
    let address = "http://files.example/a";
    let both = json!({ "uris": [address], "fetch": [{ "uri": address }] });
    let child = json!({ "parents": ["b"], "uris": [address], "fetch": [{ "uri": address }] });
    let pull = |it: Value| json!({ "container": { "image": "i", "forcePullImage": it } });
    let racks = json!([["rack", "like", "a.*"], ["rack", "LIKE", "b"]]);
    let variable = json!([{ "name": "a", "value": 0.0001 }]);
    for (fields, path, expected) in [
        (json!({ "container": "example/base" }), "/container", None),
        (json!({ "container": [] }), "/container", None),
        (
            pull(json!("True")),
            "/container/forcePullImage",
            Some(json!(true)),
        ),
        (
            pull(json!(1)),
            "/container/forcePullImage",
            Some(json!(false)),
        ),
        (
            json!({ "constraints": racks }),
            "/constraints",
            Some(json!([["rack", "LIKE", "b"]])),
        ),
        (
            json!({ "fetch": [{ "extract": false }] }),
            "/fetch/0/uri",
            Some(json!("")),
        ),
        (child, "/uris/0", Some(json!(address))),
        (
            json!({ "environmentVariables": variable }),
            "/environmentVariables/0/value",
            Some(json!("1.0E-4")),
        ),
    ] {
        let door = match fields.get("parents") {
            Some(_) => Door::Dependency,
            None => Door::Iso8601,
        };
        let mut body = fields.clone();
        body["name"] = json!("a");
        let mut world = World::default();
        // Some editors put a mark before all that they write.
        let taken = world.put(door, &format!("\u{feff}{body}"));
        assert!(taken.is_ok(), "{fields}: {taken:?}");
        let shown = shown(&world.jobs["a"], Uris::Stored);
        assert_eq!(shown.pointer(path), expected.as_ref(), "{fields}");
    }
    let problems = told(Door::Iso8601, &both).unwrap_err();
    assert!(problems[0].starts_with("uris: "), "{problems:?}");
}

#[test]
fn what_chronos_leaves_out_in_silence_is_told() {
    let notices = told(
        Door::Iso8601,
        &json!({
            "schedule": "R/2040-01-01T00:00:00Z/P1D",
            "scheduleTimeZone": "Europe/Roma",
            "constraints": [["rack", "UNIQUE"]],
            "container": {"type": "DOCKER"},
            "disabled": "yes",
            "uris": "http://files.example/a",
            "tags": [],
        }),
    );
    let mut notices = notices.unwrap();
    notices.sort();
    let expected = [
        "constraints[0]: [\"rack\",\"UNIQUE\"] has no operator of EQUALS, LIKE and UNLIKE, and is left out",
        "container: is left out, since it has no image",
        "disabled: \"yes\" is taken for false",
        "scheduleTimeZone: 'Europe/Roma' is no known zone like Europe/Rome; UTC is taken",
        "tags: is not known, and left out",
        "uris: \"http://files.example/a\" is no list, and left out",
    ];
    assert_eq!(notices, expected);
}

#[test]
fn lists_and_answers_have_an_end() {
    let refused = |fields: Value| told(Door::Iso8601, &fields).unwrap_err();
    let days = vec!["SAT"; 367];
    let long = "x".repeat(1 << 20);
    for (fields, expected) in [
        (
            json!({ "excludedDays": days }),
            "excludedDays: has more than 366",
        ),
        (
            json!({ "constraints": vec![["a", "LIKE", "b"]; 101] }),
            "constraints: has more than 100",
        ),
        (json!({ "schedule": long }), "schedule: 'xxx"),
    ] {
        let problems = refused(fields);
        let is_short = problems.iter().all(|it| it.len() < 1_100);
        assert!(
            is_short && problems[0].starts_with(expected),
            "{problems:.200?}"
        );
    }
    let mistakes = refused(json!({ "environmentVariables": vec![1; 1_000] }));
    assert_eq!(mistakes.len(), 100);
}
