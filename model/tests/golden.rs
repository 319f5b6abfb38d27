//! Golden tests that compare the model with HTTP exchanges recorded from Mesos.

use bytes::Bytes;
use prost::Message;
use serde_json::Value as Json;
use std::{collections::BTreeMap, fs, path::Path};
use tepui_model::{
    AgentId, FrameworkId, Resource, Resources,
    agent::AgentCapabilities,
    attribute::Attributes,
    call::Call,
    resources::ResourceFormat,
    validation::{self, TaskContext},
    wire,
};
use tepui_proto::json;

fn load_exchanges(filter: &str) -> Vec<Json> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/golden");
    let mut files: Vec<_> = fs::read_dir(&dir)
        .unwrap_or_else(|error| panic!("{}: {error}", dir.display()))
        .map(|it| it.unwrap().path())
        .filter(|it| it.to_string_lossy().ends_with(".jsonl"))
        .filter(|it| it.file_name().unwrap().to_string_lossy().contains(filter))
        .collect();
    files.sort();
    let contents = files.iter().map(|it| fs::read_to_string(it).unwrap());
    contents
        .flat_map(|it| {
            it.lines()
                .map(|it| serde_json::from_str(it).unwrap())
                .collect::<Vec<Json>>()
        })
        .collect()
}

/// Calls `visit` with the key and elements of every array-valued field, recursively.
fn visit_arrays<'a>(json: &'a Json, visit: &mut impl FnMut(&'a str, &'a [Json])) {
    match json {
        Json::Object(fields) => {
            for (key, value) in fields {
                if let Json::Array(items) = value {
                    visit(key, items);
                }
                visit_arrays(value, visit);
            }
        }
        Json::Array(items) => items.iter().for_each(|it| visit_arrays(it, visit)),
        _ => {}
    }
}

fn is_resource(json: &Json) -> bool {
    let kind = json["type"].as_str().map(str::to_lowercase);
    json["name"].is_string()
        && kind
            .is_some_and(|it| matches!(&*it, "scalar" | "ranges" | "set") && json[it].is_object())
}

#[test]
fn recorded_resources_round_trip() {
    let mut seen: BTreeMap<&str, usize> = BTreeMap::new();
    for exchange in &load_exchanges("") {
        visit_arrays(&exchange["response"], &mut |key, items| {
            if key == "attributes" || items.is_empty() || !items.iter().all(is_resource) {
                return;
            }
            let messages: Vec<wire::Resource> = items
                .iter()
                .map(|it| json::from_value(it).unwrap())
                .collect();
            let resources = Resources::from_wire(&messages).unwrap();
            let formats = [
                ("post", ResourceFormat::PostRefinement),
                ("pre", ResourceFormat::PreRefinement),
                ("endpoint", ResourceFormat::Endpoint),
            ];
            let mut matching_formats = formats.iter().filter(|(_, format)| {
                let printed = resources.to_wire_for(*format);
                printed.iter().map(json::to_value).eq(items.iter().cloned())
            });
            let Some((name, _)) = matching_formats.next() else {
                panic!("no format reproduces {items:?} of {}", exchange["name"]);
            };
            *seen.entry(name).or_default() += 1;
        });
    }
    assert!(seen["post"] > 10 && seen["pre"] > 10, "{seen:?}");
}

#[test]
fn recorded_attributes_round_trip() {
    let mut seen = 0;
    for exchange in &load_exchanges("") {
        visit_arrays(&exchange["response"], &mut |key, items| {
            if key == "attributes" && items.iter().all(|it| it["name"].is_string()) {
                let messages: Vec<wire::Attribute> = items
                    .iter()
                    .map(|it| json::from_value(it).unwrap())
                    .collect();
                let attributes = Attributes::from_wire(&messages).unwrap();
                let printed = attributes.to_wire();
                assert!(printed.iter().map(json::to_value).eq(items.iter().cloned()));
                seen += 1;
            }
        });
    }
    assert!(seen > 3, "{seen}");
}

/// Returns the recorded scheduler calls that decode as JSON, with their names and Mesos' responses.
fn recorded_calls() -> Vec<(String, wire::scheduler::Call, Json)> {
    let calls = load_exchanges("").into_iter().filter_map(|exchange| {
        let request = &exchange["request"];
        // Other content types are rejected before the call is parsed.
        let is_scheduler_call = request["path"].as_str()?.contains("/api/v1/scheduler")
            && request["headers"]["Content-Type"] == "application/json";
        let call = json::from_value(&request["json"]).ok()?;
        let name = exchange["name"].as_str()?.to_owned();
        is_scheduler_call.then(|| (name, call, exchange["response"].clone()))
    });
    calls.collect()
}

#[test]
fn call_validation_matches_mesos() {
    let (mut rejected, mut accepted) = (0, 0);
    for (name, call, response) in recorded_calls() {
        let status = response["status"].as_u64().unwrap();
        // The equivalent protobuf request body must give the same result.
        let raw = Bytes::from(call.encode_to_vec());
        let result = Call::from_wire(call.clone(), Some(raw));
        assert_eq!(result, Call::from_wire(call, None), "{name}");
        let Err(error) = result else {
            assert!(
                !(name.contains("without its body") && status == 400),
                "{name}"
            );
            accepted += usize::from(status < 300);
            continue;
        };
        assert_eq!(status, 400, "{name}: {error}");
        for it in response["text_names"].as_array().unwrap() {
            let quoted_field = format!("'{}'", it.as_str().unwrap());
            assert!(error.message.contains(&quoted_field), "{name}: {error}");
        }
        rejected += 1;
    }
    assert!(rejected > 15 && accepted > 50, "{rejected} {accepted}");
}

#[test]
fn subscription_validation_matches_mesos() {
    let mut seen = [0, 0];
    for (name, call, response) in recorded_calls() {
        let Ok((_, Call::Subscribe(subscribe))) = Call::from_wire(call, None) else {
            continue;
        };
        if response["status"] != 200 {
            continue;
        }
        let first = &response["records"][0];
        // Long recordings wrap each stream record in a `body` field.
        let first = if first["body"].is_object() {
            &first["body"]
        } else {
            first
        };
        // A torn-down framework is rejected because of master state, not because of its
        // description.
        let rejected =
            first["type"] == "ERROR" && !name.contains("torn") && !name.contains("teardown");
        let valid = subscribe.framework_info.validate();
        assert_eq!(valid.is_err(), rejected, "{name}: {valid:?}");
        seen[usize::from(rejected)] += 1;
    }
    assert!(seen[0] >= 2 && seen[1] >= 4, "{seen:?}");
}

/// Checks the stateless validation result of each task in the recorded launches.
#[test]
fn task_validation_matches_mesos() {
    let mut seen = BTreeMap::new();
    for (name, call, _) in recorded_calls() {
        let Ok((Some(framework_id), Call::Accept { operations, .. })) = Call::from_wire(call, None)
        else {
            continue;
        };
        for operation in &operations {
            let parse_error = operation.parse_error();
            for task in operation.tasks() {
                let agent_id = if name.contains("valid and invalid") {
                    let mut agent_ids = operation.tasks().iter().map(|it| it.agent_id.clone());
                    agent_ids.find(|it| it.as_str().ends_with("-S0")).unwrap()
                } else {
                    task.agent_id.clone()
                };
                let result = validate_task(task, &framework_id, &agent_id);
                let message = parse_error.clone().or(result.err().map(|it| it.message));
                seen.insert(task.task_id.as_str().to_owned(), message);
            }
        }
    }
    for (id, expected) in [
        ("g-none", "exactly one"),
        ("g/slash", "task_id"),
        ("g-nores", "no resources"),
        ("g-both", "exactly one"),
        ("g-wrongagent", "agent_id"),
        ("g-neg", "cpus"),
        ("g-beside-neg", "cpus"),
    ] {
        let message = seen.remove(id).unwrap().unwrap_or_default();
        assert!(message.contains(expected), "{id}: {message}");
    }
    for id in ["g-ok", "g-huge", "g-hc", "g-sig", "g-uri", "g-user", "g-x0"] {
        assert_eq!(seen[id], None, "{id}");
    }
}

fn validate_task(
    task: &tepui_model::task::TaskInfo,
    framework_id: &FrameworkId,
    agent_id: &AgentId,
) -> Result<(), validation::Rejection> {
    let context = TaskContext {
        framework_id,
        agent_id,
        agent_capabilities: AgentCapabilities::all(),
    };
    validation::task_id(task)?;
    validation::task(task, &context)?;
    validation::launch(task, &context)
}

#[test]
fn recorded_operator_resources_parse() {
    let mut seen = 0;
    for exchange in &load_exchanges("writes") {
        visit_arrays(&exchange["request"], &mut |_, items| {
            for it in items.iter().filter(|it| is_resource(it)) {
                let message: wire::Resource = json::from_value(it).unwrap();
                Resource::from_wire(&message).unwrap();
                seen += 1;
            }
        });
    }
    assert!(seen > 2, "{seen}");
}
