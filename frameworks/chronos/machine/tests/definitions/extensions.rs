//! Tests Tepui-specific job fields, and the errors and warnings returned for a definition.

use super::harness::{JobDefinitionHarness, job_to_json};
use serde_json::{Value, json};
use tepui_chronos_machine::job::{JobEndpoint, UriFormat};

fn validation_messages(endpoint: JobEndpoint, fields: &Value) -> Result<Vec<String>, Vec<String>> {
    let mut body = json!({"name": "a", "command": "true"});
    let body_fields = body.as_object_mut().unwrap();
    body_fields.extend(fields.as_object().unwrap().clone());
    let to_strings = |it: Vec<_>| it.iter().map(ToString::to_string).collect();
    let result = JobDefinitionHarness::default().put_job(endpoint, &body.to_string());
    result.map(to_strings).map_err(|it| to_strings(it.0))
}

#[test]
fn files_are_validated_unless_they_mean_something_else() {
    let messages = |files| validation_messages(JobEndpoint::Iso8601, &json!({"files": files}));
    assert_eq!(messages(json!([{"path": "a", "content": ""}])), Ok(vec![]));
    for (file, expected) in [
        (json!({"path": "a", "source": "b"}), "content: is missing"),
        (json!({"path": "a", "content": {}}), "content: {} is not"),
        (json!({"path": "../a", "content": ""}), "path: must not"),
        (
            json!({"path": "a", "content": "", "template": "yes"}),
            "template: ",
        ),
        (
            json!({"path": "a", "content": "{{", "template": true}),
            "content: invalid template",
        ),
    ] {
        let errors = messages(json!([file])).unwrap_err();
        assert!(
            errors[0].starts_with(&format!("files[0].{expected}")),
            "{errors:?}"
        );
    }
    let warning = r#"files: ["a.txt"] is ignored: use a list of {path, content}"#;
    assert_eq!(messages(json!(["a.txt"])), Ok(vec![warning.to_owned()]));
}

#[test]
fn inputs_are_parents_or_uploads() {
    let messages = |inputs| validation_messages(JobEndpoint::Iso8601, &json!({"inputs": inputs}));
    assert_eq!(messages(json!(["upload:lab.data"])), Ok(vec![]));
    for (inputs, expected) in [
        (
            json!(["fit"]),
            "inputs: \"fit\" is not among the job's parents",
        ),
        (json!(["upload:../a"]), "inputs: an upload's name has"),
        (json!(vec!["upload:a"; 21]), "inputs: has more than 20"),
    ] {
        let errors = messages(inputs).unwrap_err();
        assert!(errors[0].starts_with(expected), "{errors:?}");
    }
}

#[test]
fn outputs_are_patterns_within_the_working_directory() {
    let messages = |fields| validation_messages(JobEndpoint::Iso8601, &fields);
    assert_eq!(
        messages(json!({"outputs": ["*.csv", "plots/"]})),
        Ok(vec![])
    );
    for (fields, expected) in [
        (
            json!({"outputs": ["/data"]}),
            "outputs: \"/data\" is outside",
        ),
        (
            json!({"outputs": ["a"], "executor": "/bin/x"}),
            "outputs: cannot be combined",
        ),
    ] {
        let errors = messages(fields).unwrap_err();
        assert!(errors[0].starts_with(expected), "{errors:?}");
    }
    let warning = r#"outputs: "*.csv" is ignored: use a list of strings"#;
    assert_eq!(
        messages(json!({"outputs": "*.csv"})),
        Ok(vec![warning.to_owned()])
    );
}

#[test]
fn relative_host_path_causes_a_warning() {
    let volume = json!({"containerPath": "/backups", "hostPath": "backups"});
    let fields = json!({"container": {"image": "i", "volumes": [volume]}});
    let warnings = validation_messages(JobEndpoint::Iso8601, &fields).unwrap();
    assert!(warnings[0].contains("hostPath: 'backups' is relative"));
}

#[test]
fn extension_fields_are_validated_and_round_trip() {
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
    let mut harness = JobDefinitionHarness::default();
    let mut body = fields.clone();
    body["name"] = json!("a");
    assert_eq!(
        harness.put_job(JobEndpoint::Iso8601, &body.to_string()),
        Ok(Vec::new())
    );
    let job_json = job_to_json(&harness.jobs["a"], UriFormat::Stored);
    for (name, value) in fields.as_object().unwrap() {
        assert_eq!(job_json[name], *value, "{name}");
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
        let errors = harness
            .put_job(JobEndpoint::Iso8601, &body.to_string())
            .unwrap_err()
            .0;
        assert_eq!(errors.len(), 1, "{name} {value}: {errors:?}");
        assert_eq!(errors[0].field, name, "{value}: {errors:?}");
        body[name] = fields[name].clone();
    }
}

#[test]
fn each_error_names_field_and_expected_value() {
    let errors = validation_messages(
        JobEndpoint::Iso8601,
        &json!({
            "name": "a b",
            "schedule": "R/2026-12-17T07:30:00Z/P1H",
            "constraints": ["rack", "LIKE", "a"],
            "container": {"image": "i", "network": "bridge", "volumes": [{"hostPath": "/a"}]},
        }),
    );
    let expected = [
        "name: 'a b' must consist of letters, digits, '_', '.' and '-'",
        "schedule: 'P1H' is not a valid period such as P1D or PT12H; hours, minutes and seconds \
         must follow a T",
        "constraints[0]: \"rack\" is not a list like [\"rack\", \"LIKE\", \"a.*\"]",
        "constraints[1]: \"LIKE\" is not a list like [\"rack\", \"LIKE\", \"a.*\"]",
        "constraints[2]: \"a\" is not a list like [\"rack\", \"LIKE\", \"a.*\"]",
        "container.network: \"bridge\" is not one of BRIDGE, HOST, USER",
        "container.volumes[0].containerPath: is missing",
    ];
    assert_eq!(errors.unwrap_err(), expected);
}

#[test]
fn lenient_input_is_interpreted_as_in_chronos() {
    let uri = "http://files.example/a";
    let both = json!({ "uris": [uri], "fetch": [{ "uri": uri }] });
    let child = json!({ "parents": ["b"], "uris": [uri], "fetch": [{ "uri": uri }] });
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
        (child, "/uris/0", Some(json!(uri))),
        (
            json!({ "environmentVariables": variable }),
            "/environmentVariables/0/value",
            Some(json!("1.0E-4")),
        ),
    ] {
        let endpoint = match fields.get("parents") {
            Some(_) => JobEndpoint::Dependency,
            None => JobEndpoint::Iso8601,
        };
        let mut body = fields.clone();
        body["name"] = json!("a");
        let mut harness = JobDefinitionHarness::default();
        // Some editors start files with a byte order mark.
        let result = harness.put_job(endpoint, &format!("\u{feff}{body}"));
        assert!(result.is_ok(), "{fields}: {result:?}");
        let job_json = job_to_json(&harness.jobs["a"], UriFormat::Stored);
        assert_eq!(job_json.pointer(path), expected.as_ref(), "{fields}");
    }
    let errors = validation_messages(JobEndpoint::Iso8601, &both).unwrap_err();
    assert!(errors[0].starts_with("uris: "), "{errors:?}");
}

#[test]
fn input_that_chronos_silently_ignores_causes_warnings() {
    let warnings = validation_messages(
        JobEndpoint::Iso8601,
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
    let mut warnings = warnings.unwrap();
    warnings.sort();
    let expected = [
        "constraints[0]: [\"rack\",\"UNIQUE\"] is ignored: the operator must be EQUALS, LIKE or \
         UNLIKE",
        "container: ignored because it has no image",
        "disabled: \"yes\" is interpreted as false",
        "scheduleTimeZone: 'Europe/Roma' is not a known time zone such as Europe/Rome; using UTC",
        "tags: unknown field; ignored",
        "uris: \"http://files.example/a\" is not a list; ignored",
    ];
    assert_eq!(warnings, expected);
}

#[test]
fn lists_and_error_responses_are_limited() {
    let errors_for =
        |fields: Value| validation_messages(JobEndpoint::Iso8601, &fields).unwrap_err();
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
        let errors = errors_for(fields);
        let is_short = errors.iter().all(|it| it.len() < 1_100);
        assert!(
            is_short && errors[0].starts_with(expected),
            "{errors:.200?}"
        );
    }
    let many_errors = errors_for(json!({ "environmentVariables": vec![1; 1_000] }));
    assert_eq!(many_errors.len(), 100);
}
