//! Files as people type them and as editors save them.

use serde_json::{Value, json};
use tepui_spec_file::{Definitions, Diagnostic, parse_jobs, parse_services};

type Parse = fn(&[u8]) -> Result<Definitions, Vec<Diagnostic>>;

fn service(text: &str) -> Value {
    parse_services(text.as_bytes()).unwrap().value
}

fn job(text: &str) -> Value {
    parse_jobs(text.as_bytes()).unwrap().value
}

fn messages(diagnostics: &[Diagnostic]) -> Vec<String> {
    diagnostics.iter().map(ToString::to_string).collect()
}

/// Asserts that each text has one error, on the given line and with the given cause.
fn assert_refused(parse: Parse, cases: &[(&str, usize, &str)]) {
    let wrong = cases.iter().filter_map(|(text, line, cause)| {
        let result = parse(text.as_bytes()).map_err(|it| messages(&it));
        let is_right = matches!(&result, Err(errors) if errors.len() == 1
            && errors[0].starts_with(&format!("line {line}: "))
            && errors[0].contains(cause));
        (!is_right).then(|| format!("{text:?}: {result:?}"))
    });
    let wrong: Vec<String> = wrong.collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn string_fields_keep_the_characters_as_typed() {
    for typed in [
        "2.50",
        "NO",
        "0644",
        "9090",
        "1e3",
        "true",
        "2027-03-01",
        "0x1F",
        "1_000",
        "22:30",
        ".inf",
        "+1",
        "123456789012345678901234567890",
    ] {
        let text = format!(
            "user: {typed}\nenv:\n  {typed}: {typed}\nlabels: {{a: {typed}}}\nargs: [{typed}]\n\
             constraints: [[rack, IS, {typed}]]\n\
             container: {{docker: {{parameters: [{{key: k, value: {typed}}}]}}}}"
        );
        let expected = json!({
            "user": typed, "env": {typed: typed}, "labels": {"a": typed}, "args": [typed],
            "constraints": [["rack", "IS", typed]],
            "container": {"docker": {"parameters": [{"key": "k", "value": typed}]}},
        });
        assert_eq!(service(&text), expected);
        let text = format!("name: {typed}\nenvironmentVariables:\n- name: A\n  value: {typed}");
        let variables = json!([{"name": "A", "value": typed}]);
        assert_eq!(
            job(&text),
            json!({"name": typed, "environmentVariables": variables})
        );
    }
    assert_eq!(
        service(r#"{"env": {"A": 2.50, "B": false, "C": {"secret": "s"}}}"#),
        json!({"env": {"A": "2.50", "B": "false", "C": {"secret": "s"}}})
    );
    assert_eq!(service("user: !!str null"), json!({"user": "null"}));
}

#[test]
fn empty_values_are_absent() {
    let text = "name: a\nrunAsUser:\nowner: ~\nrole: null\ncontainer:\ncpus: ''\ndescription: ''";
    assert_eq!(job(text), json!({"name": "a", "description": ""}));
    assert_eq!(job(r#"{"name": "a", "owner": null}"#), json!({"name": "a"}));
    assert_eq!(job("schedule:\nparents: [a]"), json!({"parents": ["a"]}));
    assert_eq!(service("env:\n  A:\n  B: ''"), json!({"env": {"B": ""}}));
    assert_eq!(
        job("environmentVariables:\n- name: A\n  value:"),
        json!({"environmentVariables": [{"name": "A", "value": ""}]})
    );
    assert_refused(
        parse_jobs,
        &[
            ("name: a\nschedule:\n", 2, "would run immediately"),
            ("arguments: [ls, ~]", 1, "write \"~\""),
            (
                "environmentVariables: [{name: A, value: null}]",
                1,
                "write \"null\"",
            ),
        ],
    );
}

#[test]
fn numbers_and_booleans_are_read_as_meant_or_refused() {
    let text = "instances: '2'\ncpus: .5\nmem: 512MB\ndisk: 1.5Gi\ngpus: 1.0\ntty: yes\n\
                daemon: 'False'\nports: [010, 1_000]\nresourceLimits: {cpus: unlimited, mem: 1G}\n\
                upgradeStrategy: {minReadySeconds: 1e1}\nunreachableStrategy: Disabled";
    let expected = json!({
        "instances": 2, "cpus": 0.5, "mem": 512, "disk": 1536, "gpus": 1, "tty": true,
        "daemon": false, "ports": [10, 1000], "resourceLimits": {"cpus": "unlimited", "mem": 1024},
        "upgradeStrategy": {"minReadySeconds": 10}, "unreachableStrategy": "disabled",
    });
    assert_eq!(service(text), expected);
    assert_refused(
        parse_services,
        &[
            ("id: a\ncpus: 0,5", 2, "decimal point"),
            ("mem: 1,024", 1, "thousands separator"),
            ("cpus: 500m", 1, "cpus: expected a number"),
            ("cpus: NaN", 1, "expected a number"),
            ("instances: 1.5", 1, "whole number"),
            (
                "healthChecks:\n- intervalSeconds: 5s",
                2,
                "healthChecks.intervalSeconds",
            ),
            ("tty: maybe", 1, "true or false"),
            ("unreachableStrategy: enabled", 1, "\"disabled\""),
            ("cmd: [sleep, 1]", 1, "expected one string"),
            ("env:\n- A=b", 2, "expected a map"),
            ("constraints: [hostname, UNIQUE]", 1, "expected a list"),
            ("just some words", 1, "expected a map"),
        ],
    );
    assert_refused(
        parse_jobs,
        &[
            ("environmentVariables:\n  A: b", 2, "name and value"),
            ("arguments: -v", 1, "expected a list"),
        ],
    );
}

#[test]
fn unknown_keys_are_all_named_with_their_likely_spelling() {
    let text = "id: a\ncpu: 1\nmemory: 64\nreplicas: 3\nhealthcheck: {}\nimage: nginx\ncommand: x\n\
                container:\n  docker:\n    force_pull_image: true\n  instances: 2\nremarks: ok";
    let expected = [
        r#"line 2: unknown key "cpu"; did you mean "cpus"?"#,
        r#"line 3: unknown key "memory"; did you mean "mem"?"#,
        r#"line 4: unknown key "replicas"; did you mean "instances"?"#,
        r#"line 5: unknown key "healthcheck"; did you mean "healthChecks"?"#,
        r#"line 6: unknown key "image"; did you mean "container.docker.image"?"#,
        r#"line 7: unknown key "command"; did you mean "cmd"?"#,
        r#"line 10: container.docker: unknown key "force_pull_image"; did you mean "forcePullImage"?"#,
        r#"line 11: container: unknown key "instances"; it belongs to an outer level, so check the indentation"#,
        r#"line 12: unknown key "remarks"; remove it, or keep it as a note under "x-remarks""#,
    ];
    assert_eq!(
        messages(&parse_services(text.as_bytes()).unwrap_err()),
        expected
    );
    assert_refused(
        parse_services,
        &[
            (
                "{\n\"groups\": [{\"apps\": [\n{\"Mem\": 1}]}]}",
                3,
                "\"mem\"?",
            ),
            ("- &a {cpu: 1}\n- *a", 1, "\"cpus\"?"),
        ],
    );
    assert_refused(
        parse_jobs,
        &[
            ("timezone: UTC", 1, "\"scheduleTimeZone\"?"),
            ("image: alpine", 1, "\"container.image\"?"),
            ("shedule: '@daily'", 1, "\"schedule\"?"),
        ],
    );
    let text = "$schema: s\n_note: n\nx-team: {a: b}\nenv: {_A: b, x-c: d}";
    assert_eq!(service(text), json!({"env": {"_A": "b", "x-c": "d"}}));
}

#[test]
fn job_zones_are_resolved() {
    assert_eq!(
        job("scheduleTimeZone: Oslo")["scheduleTimeZone"],
        "Europe/Oslo"
    );
    assert_eq!(job("scheduleTimeZone: +0100")["scheduleTimeZone"], "+0100");
    assert_refused(
        parse_jobs,
        &[("name: a\nscheduleTimeZone: Lisbn", 2, "Europe/Lisbon")],
    );
}

#[test]
fn anchors_and_merge_keys_work() {
    let text = "x-small: &small {cpus: 1, mem: 32, user: &n 007}\nx-big: &big {mem: 64, disk: 5}\n\
                apps:\n- {<<: [*small, *big], cpus: 2, instances: *n}\n- <<: *big\n  disk:";
    let first = json!({"cpus": 2, "mem": 32, "disk": 5, "user": "007", "instances": 7});
    assert_eq!(service(text), json!({"apps": [first, {"mem": 64}]}));
}

#[test]
fn every_document_gives_its_definitions() {
    let (a, b) = (json!({"id": "a"}), json!({"id": "b"}));
    assert_eq!(service("---\nid: a\n---\n# none\n---\n"), a);
    assert_eq!(
        service(r#"{"app": {"id": "a", "tasks": [{"host": "h"}]}}"#),
        a
    );
    assert_eq!(service("- id: a"), json!([a]));
    for text in [
        "id: a\n---\n---\nid: b\n...\n",
        "- id: a\n---\nid: b",
        "{\"id\": \"a\"}\n{\"id\": \"b\"}",
        "{\"id\": \"a\"}\n---\n{\"id\": \"b\"}",
        "[{id: a}, {id: b}]",
    ] {
        assert_eq!(service(text), json!([a, b]), "{text}");
    }
    for text in ["", "# none\n", "---\n", "{}"] {
        let errors = parse_services(text.as_bytes()).unwrap_err();
        assert_eq!(messages(&errors), ["the file has no definition"]);
    }
}

#[test]
fn encodings_line_endings_and_comments_change_nothing() {
    let expected = json!({"cmd": "echo é 🌍\ncurl http://a/#b\n", "mem": 8});
    for text in [
        "# web\n---\ncmd: |\n  echo é 🌍\n  curl http://a/#b\n  \nmem: 8  # MB \n\n",
        "// web\n{\n\t\"cmd\": \"echo é \\ud83c\\udf0d\\ncurl http:\\/\\/a/#b\\n\", /* MB */\n\t\"mem\":8\n}",
    ] {
        let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        for bytes in [
            text.as_bytes().to_vec(),
            text.replace('\n', "\r").into_bytes(),
            windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            windows.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            windows.into_bytes(),
        ] {
            assert_eq!(parse_services(&bytes).unwrap().value, expected);
        }
    }
    let errors = messages(&parse_services(b"id: a\ncmd: caf\xe9\n").unwrap_err());
    assert!(
        errors[0].starts_with("line 2 is not valid UTF-8"),
        "{errors:?}"
    );
}

#[test]
fn syntax_errors_name_the_line_and_the_cause() {
    assert_refused(
        parse_services,
        &[
            (
                "mem: 1\nid: a\nmem: 2",
                3,
                "duplicate key \"mem\", first set on line 1",
            ),
            (
                "{\"env\": {\"A\": \"1\",\n\"A\": \"2\"}}",
                2,
                "duplicate key \"A\"",
            ),
            ("env:\n\tA: b", 2, "tabs"),
            ("env:\n  A: b\n\tB: c", 3, "tabs"),
            ("args:\n\t- a", 2, "tabs"),
            ("id: a\ncmd: “sleep 1”", 2, "typographic quotes"),
            ("id: a\ncmd: “echo a: b”", 2, "typographic quotes"),
            ("{\n“id”: “a”}", 2, "typographic quotes"),
            ("{\"id\": \"a\",\n\"cmd\": “x”}", 2, "typographic quotes"),
            ("id:\u{a0}a\ncmd: x", 1, "no-break space"),
            ("id: a\ncmd:\u{a0}x\nmem: 1", 2, "no-break space"),
            ("env:\n\u{a0}\u{a0}A: b", 2, "no-break space"),
            ("{\"id\":\u{a0}\"a\"}", 1, "no-break space"),
            ("```yaml\nid: a\n```", 1, "code fence"),
            ("```json\n{\"id\": \"a\"}\n```", 1, "code fence"),
            ("// web\nid: a", 1, "starts with #"),
            ("{\"id\": \"a\",\n}", 1, "trailing comma"),
            ("{\"args\": [\n\"a\", // last\n]}", 2, "trailing comma"),
            ("{\"id\": \"a\"\n\"mem\": 1}", 2, "expected `,`"),
            ("{\"id\": 'a'}", 1, "single quotes"),
            ("{\"cmd\": \"grep \\d\"}", 1, "backslash"),
            ("{\"id\": \"a\"\n", 1, "closing bracket"),
            ("cmd: \"grep \\d\"", 1, "backslash"),
            ("id: a\ncmd: echo a: b", 2, "in quotes"),
            ("id: a\ncmd: [ -f a ] && b", 2, "in quotes"),
            ("id: a\ncmd: ! grep a b", 2, "in quotes"),
            ("id: a\ncmd: {{ command }}", 2, "in quotes"),
            ("id: a\nmem:1\ncmd: x", 2, "space after"),
            ("env: &e {A: *e}", 1, "contains it"),
            ("env: {PORT:80}", 1, "space after"),
            ("{\"cpus\": NaN}", 1, "a finite number"),
            ("<<: 1", 1, "merges only maps"),
        ],
    );
    assert_refused(
        parse_jobs,
        &[
            ("name: a\nschedule: */5 * * * *", 2, "in quotes"),
            ("name: a\nschedule: * * * * *", 2, "in quotes"),
            ("name: a\nschedule: @daily", 2, "in double quotes"),
        ],
    );
}

#[test]
fn input_that_probably_misleads_causes_warnings() {
    let text = "cmd: sleep\u{a0}1\nstoreUrls: [a]\nhealthChecks: [{command: {value: echo “a”}}]\nenv:\n  COLOR: #fff";
    let parsed = parse_services(text.as_bytes()).unwrap();
    assert_eq!(parsed.value["cmd"], "sleep\u{a0}1");
    let warnings = messages(&parsed.warnings);
    assert_eq!(warnings.len(), 4);
    for (warning, cause) in
        warnings
            .iter()
            .zip(["no-break", "no effect", "typographic", "left out"])
    {
        assert!(warning.contains(cause), "{warning}");
    }
}

#[test]
fn user_of_a_docker_container_causes_a_warning() {
    for (container, count) in [
        ("{docker: {image: db}}", 1),
        ("{type: MESOS, docker: {image: db}}", 0),
        (
            "{docker: {image: db, parameters: [{key: user, value: db}]}}",
            0,
        ),
    ] {
        let parsed = parse_services(format!("user: db\ncontainer: {container}").as_bytes());
        let warnings = messages(&parsed.unwrap().warnings);
        assert_eq!(warnings.len(), count, "{container}");
        assert!(warnings.iter().all(|it| it.contains("its image's user")));
    }
}

#[test]
fn nesting_and_alias_expansion_are_limited() {
    let levels = (1..40).map(|it| format!("&a{it} [*a{0}, *a{0}]", it - 1));
    let aliases = format!("x-a: [&a0 x, {}]", levels.collect::<Vec<_>>().join(", "));
    let nested = format!("{}1{}", "[".repeat(200), "]".repeat(200));
    assert_refused(
        parse_services,
        &[
            (&aliases, 1, "aliases expand"),
            (&format!("args: {nested}"), 1, "nested"),
            (&format!("{{\"args\": {nested}}}"), 1, "nested"),
        ],
    );
}

#[test]
fn a_definition_with_containers_is_a_pod() {
    let text = "id: /p\nscaling: {instances: '2'}\ncontainers:\n- name: 1.10\n  \
                resources: {cpus: 0.5, mem: 1G}\n  environment: {A: 010, B: {secret: b}}";
    let expected = json!({"id": "/p", "scaling": {"instances": 2}, "containers": [{"name": "1.10",
        "resources": {"cpus": 0.5, "mem": 1024}, "environment": {"A": "010", "B": {"secret": "b"}}}]});
    assert_eq!(service(text), expected);
    assert_refused(
        parse_services,
        &[
            ("containers: []\ninstances: 2", 2, "\"scaling.instances\""),
            ("containers:\n- name: a\n  mem: 1", 3, "\"resources.mem\""),
            ("containers:\n- env: {A: b}", 2, "\"environment\""),
            ("containers:\n- image: nginx", 2, "kind and id"),
        ],
    );
}
