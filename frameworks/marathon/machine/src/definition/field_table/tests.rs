//! Tests the field tables against the parsers, the change detection and the reference pages.

use super::{GROUP, POD, SERVICE};
use crate::{
    definition::{AppChangeKind, build::build_app, build_pod::build_pod, classify_change, parse},
    update::group_body::GroupBody,
};
use serde_json::{Value, json};
use std::{collections::BTreeSet, fmt::Debug};
use tepui_fields::{Type, agreement::Parser, field, reference};
use tepui_format_test::{assert_generated, samples};

const TIME: &str = "2026-01-01T00:00:00.000Z";

fn debug(value: impl Debug) -> String {
    format!("{value:?}")
}

/// Makes an error of a `priority` that the parser ignores, so that the other checks apply to it.
fn check_priority(body: &Value, parsed: Option<i32>) -> Result<(), String> {
    if parsed.is_none() && !body["priority"].is_null() {
        Err("the priority is ignored".to_owned())
    } else {
        Ok(())
    }
}

fn service_parser() -> Parser {
    Parser {
        parse: |value| {
            let mut draft = parse::app(&value.clone().into()).map_err(debug)?;
            check_priority(value, draft.priority)?;
            if draft.cores.is_none() && !value["cores"].is_null() {
                return Err("cores is ignored".to_owned());
            }
            if let Some(limits) = &draft.resource_limits {
                // Validation rejects the words that the parser keeps here.
                limits.cpus.clone().transpose()?;
                limits.mem.clone().transpose()?;
            }
            // Building needs an absolute ID.
            draft.id = Some("/a".into());
            Ok(debug((draft.ip_address.clone(), build_app(draft, None))))
        },
        examples: json!({
            ".version": TIME,
            ".lastScalingAt": TIME,
            ".lastConfigChangeAt": TIME,
            ".dependencies": ["/b"],
            ".jsonPointer": "/a",
            ".routes.path": "/a",
            ".backup.schedule": "@daily",
            ".minimumHealthCapacity": 0.5,
            ".maximumOverCapacity": 0.5,
        }),
        siblings: json!({
            ".container": {"networks": [{"mode": "container"}]},
            ".volumes.*": {"mode": "RW", "hostPath": "a"},
            ".volumes.persistent": {"mode": "RW"},
            ".volumes.external": {"mode": "RW"},
            ".volumes.secret": {},
            ".external.options": {"provider": "csi", "name": "a"},
            ".check.*": {"tcp": {}},
            ".check.http": {},
            ".exec.command.*": {"argv": ["a"]},
            ".upgradeStrategy.*": {"minimumHealthCapacity": 1, "maximumOverCapacity": 1},
        }),
        opaque: &[],
    }
}

#[test]
fn service_table_agrees_with_the_parser() {
    assert_eq!(service_parser().disagreements(&SERVICE), [""; 0]);
}

#[test]
fn pod_table_agrees_with_the_parser() {
    let mut parser = Parser {
        parse: |value| {
            let mut draft = parse::pod(&value.clone().into()).map_err(debug)?;
            check_priority(value, draft.shared.priority)?;
            draft.shared.id = Some("/a".into());
            Ok(debug(build_pod(draft, None)))
        },
        siblings: json!({".exec.command.*": {"argv": ["a"]}}),
        // The table lets CSI options through, so that the scheduler can explain its refusal.
        opaque: &[".external.options"],
        ..service_parser()
    };
    parser.examples[".external.options"] = json!({"a": "b"});
    parser.examples[".operator"] = json!("UNIQUE");
    assert_eq!(parser.disagreements(&POD), [""; 0]);
}

#[test]
fn group_table_agrees_with_the_parser() {
    let parser = Parser {
        parse: |value| {
            GroupBody::parse(&value.clone().into())
                .map(debug)
                .map_err(debug)
        },
        opaque: &[".apps", ".groups"],
        ..service_parser()
    };
    assert_eq!(parser.disagreements(&GROUP), [""; 0]);
}

#[test]
fn a_wrong_table_disagrees_with_the_parser() {
    const WRONG: Type = Type::Object(&[
        field("id", Type::Text).required(),
        field("colour", Type::Text),
        field("tty", Type::Text),
        field("cpus", Type::Integer),
        field("user", Type::Text).required(),
        field("instances", Type::Integer).default("2"),
        field("killSelection", Type::Text).one_of(&["YOUNGEST_FIRST"]),
        field(
            "fetch",
            Type::List(&Type::Object(&[field("uri", Type::Text)])),
        ),
    ]);
    let problems = service_parser().disagreements(&WRONG).join("\n");
    for expected in [
        ".id: has no description",
        ".colour: the parser never reads it",
        ".tty: \"a\" is rejected",
        ".cpus: the parser keeps fractions",
        ".user: the parser does not require it",
        ".instances: the defaults differ",
        ".killSelection: the keywords differ",
        ".fetch: [{}] is rejected",
        ".fetch.cache: is missing from the table",
        ".mem: is missing from the table",
    ] {
        assert!(problems.contains(expected), "{expected}:\n{problems}");
    }
}

/// Removes each field from the stored samples, in which every field varies.
#[test]
fn in_place_marks_agree_with_the_change_detection() {
    let build =
        |value: &Value| build_app(parse::stored_app(&value.clone().into()).ok()?, None).ok();
    let mut covered = BTreeSet::new();
    for sample in samples(include_str!("../../../tests/golden/stored_format.jsonl")) {
        for field in SERVICE.fields() {
            let mut edited = sample.value.clone();
            if let Some(value) = edited.get_mut(field.name) {
                *value = Value::Null;
            }
            let Some((mut from, mut to)) = build(&sample.value).zip(build(&edited)) else {
                continue;
            };
            let kinds = [false, true].map(|in_place| {
                (from.upgrade.in_place, to.upgrade.in_place) = (in_place, in_place);
                classify_change(&from, &to)
            });
            if kinds == [AppChangeKind::Replace, AppChangeKind::InPlace] {
                covered.insert(field.name);
            }
        }
    }
    let marked = SERVICE.fields().iter().filter(|field| field.is_in_place);
    assert_eq!(covered, marked.map(|field| field.name).collect());
}

#[test]
fn field_reference_is_current() {
    for (page, table, main_section) in [
        ("docs/reference/service-fields.md", &SERVICE, "general"),
        ("docs/reference/service-fields.md", &GROUP, "groups"),
        ("docs/reference/pod-fields.md", &POD, "pod"),
    ] {
        for (section, rows) in reference::sections(table, main_section) {
            assert_generated(page, section, &rows);
        }
    }
}
