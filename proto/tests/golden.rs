//! Golden tests against JSON recorded from a real Mesos. Calls that Mesos accepted decode,
//! malformed ones that it rejected do not, and its output round-trips with the same keys in the
//! same order.

use serde::{
    Deserialize,
    de::{Deserializer, MapAccess, SeqAccess, Visitor},
};
use serde_json::Value;
use std::{collections::BTreeSet, fmt};
use tepui_proto::{fuzzing, json};

/// A JSON value that preserves key order.
#[derive(Debug, Clone, PartialEq)]
enum OrderedJson {
    Object(Vec<(String, OrderedJson)>),
    Array(Vec<OrderedJson>),
    Scalar(Value),
}

impl OrderedJson {
    fn get(&self, key: &str) -> Option<&Self> {
        let Self::Object(entries) = self else {
            return None;
        };
        entries.iter().find(|it| it.0 == key).map(|it| &it.1)
    }

    fn get_str(&self, key: &str) -> Option<&str> {
        match self.get(key)? {
            Self::Scalar(value) => value.as_str(),
            _ => None,
        }
    }

    fn to_value(&self) -> Value {
        match self {
            Self::Object(entries) => entries
                .iter()
                .map(|(key, value)| (key.clone(), value.to_value()))
                .collect::<serde_json::Map<_, _>>()
                .into(),
            Self::Array(elements) => elements.iter().map(Self::to_value).collect(),
            Self::Scalar(value) => value.clone(),
        }
    }

    /// Removes empty lists. Mesos prints them only for GET_STATE and its parts, so they are not
    /// part of the contract.
    fn without_empty_lists(&self) -> Self {
        match self {
            Self::Object(entries) => Self::Object(
                entries
                    .iter()
                    .filter(|(_, value)| *value != Self::Array(Vec::new()))
                    .map(|(key, value)| (key.clone(), value.without_empty_lists()))
                    .collect(),
            ),
            Self::Array(elements) => {
                Self::Array(elements.iter().map(Self::without_empty_lists).collect())
            }
            Self::Scalar(value) => Self::Scalar(value.clone()),
        }
    }
}

impl<'de> Deserialize<'de> for OrderedJson {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct OrderedJsonVisitor;
        impl<'de> Visitor<'de> for OrderedJsonVisitor {
            type Value = OrderedJson;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("JSON")
            }

            fn visit_bool<E>(self, value: bool) -> Result<OrderedJson, E> {
                Ok(OrderedJson::Scalar(value.into()))
            }

            fn visit_i64<E>(self, value: i64) -> Result<OrderedJson, E> {
                Ok(OrderedJson::Scalar(value.into()))
            }

            fn visit_u64<E>(self, value: u64) -> Result<OrderedJson, E> {
                Ok(OrderedJson::Scalar(value.into()))
            }

            fn visit_f64<E>(self, value: f64) -> Result<OrderedJson, E> {
                Ok(OrderedJson::Scalar(value.into()))
            }

            fn visit_str<E>(self, value: &str) -> Result<OrderedJson, E> {
                Ok(OrderedJson::Scalar(value.into()))
            }

            fn visit_unit<E>(self) -> Result<OrderedJson, E> {
                Ok(OrderedJson::Scalar(Value::Null))
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<OrderedJson, A::Error> {
                let mut elements = Vec::new();
                while let Some(element) = access.next_element()? {
                    elements.push(element);
                }
                Ok(OrderedJson::Array(elements))
            }

            fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<OrderedJson, A::Error> {
                let mut entries = Vec::new();
                while let Some(entry) = access.next_entry()? {
                    entries.push(entry);
                }
                Ok(OrderedJson::Object(entries))
            }
        }
        deserializer.deserialize_any(OrderedJsonVisitor)
    }
}

/// Returns every line of every golden file, with the file's name.
fn golden_lines() -> Vec<(String, OrderedJson)> {
    let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/golden");
    let entries = std::fs::read_dir(dir).expect(dir);
    let paths: BTreeSet<_> = entries.map(|it| it.expect(dir).path()).collect();
    let mut lines = Vec::new();
    for path in paths {
        if path.extension().is_some_and(|it| it == "jsonl") {
            let text = std::fs::read_to_string(&path).expect("readable");
            let name = path.file_stem().expect("a name").to_string_lossy();
            for line in text.lines() {
                let line = serde_json::from_str(line).expect("a line is JSON");
                lines.push((name.to_string(), line));
            }
        }
    }
    assert!(lines.len() > 500, "{}", lines.len());
    lines
}

/// The message types of a v1 API endpoint: its call, its response and its stream events.
struct MessageTypes {
    call: &'static str,
    response: &'static str,
    event: &'static str,
}

/// Returns the message types of a recorded exchange, or `None` if its path is not in the v1 API.
fn message_types(file: &str, exchange: &OrderedJson) -> Option<MessageTypes> {
    let request = exchange.get("request")?;
    let path = request.get_str("path")?.split('?').next()?;
    let is_agent = exchange.get_str("server") == Some("agent")
        || file.contains("attach")
        || file.contains("session");
    let (call, response, event) = match path {
        "/api/v1/scheduler" => (
            "mesos.v1.scheduler.Call",
            "mesos.v1.scheduler.Response",
            "mesos.v1.scheduler.Event",
        ),
        "/api/v1/executor" => (
            "mesos.v1.executor.Call",
            "no response",
            "mesos.v1.executor.Event",
        ),
        "/api/v1" if is_agent => (
            "mesos.v1.agent.Call",
            "mesos.v1.agent.Response",
            "mesos.v1.agent.ProcessIO",
        ),
        "/api/v1" => (
            "mesos.v1.master.Call",
            "mesos.v1.master.Response",
            "mesos.v1.master.Event",
        ),
        _ => return None,
    };
    Some(MessageTypes {
        call,
        response,
        event,
    })
}

/// Converts JSON to wire bytes and back.
fn round_trip(message: &str, text: &str) -> Result<OrderedJson, json::Error> {
    let bytes = json::decode_wire(message, text.as_bytes())?;
    fuzzing::json_decoders_agree(message, text.as_bytes());
    let mut written = String::new();
    json::encode_wire(message, &bytes, &mut written)?;
    Ok(serde_json::from_str(&written).expect("the encoder writes valid JSON"))
}

/// Collects the differences between two JSON values, including those in key order.
fn collect_differences(
    path: &str,
    recorded: &OrderedJson,
    actual: &OrderedJson,
    differences: &mut Vec<String>,
) {
    match (recorded, actual) {
        (OrderedJson::Object(recorded), OrderedJson::Object(actual)) => {
            let keys = |entries: &[(String, OrderedJson)], others: &[(String, OrderedJson)]| {
                let both = |key: &&String| others.iter().any(|it| it.0 == **key);
                let keys = entries.iter().map(|it| &it.0);
                keys.filter(both).cloned().collect::<Vec<_>>()
            };
            let (one, other) = (keys(recorded, actual), keys(actual, recorded));
            if one != other {
                differences.push(format!("{path}: order {one:?} {other:?}"));
            }
            for (key, value) in recorded {
                match actual.iter().find(|it| it.0 == *key) {
                    Some(it) => {
                        collect_differences(&format!("{path}.{key}"), value, &it.1, differences)
                    }
                    None => differences.push(format!("{path}.{key}: lost")),
                }
            }
            for (key, value) in actual {
                if !one.contains(key) {
                    differences.push(format!("{path}.{key}: added {}", value.to_value()));
                }
            }
        }
        (OrderedJson::Array(recorded), OrderedJson::Array(actual))
            if recorded.len() == actual.len() =>
        {
            for (index, (one, other)) in recorded.iter().zip(actual).enumerate() {
                collect_differences(&format!("{path}[{index}]"), one, other, differences);
            }
        }
        (one, other) if one == other => {}
        (one, other) => differences.push(format!(
            "{path}: {} became {}",
            one.to_value(),
            other.to_value()
        )),
    }
}

/// Compares the output of Mesos with the result of a round trip.
fn check_round_trip(message: &str, recorded: &OrderedJson, differences: &mut Vec<String>) {
    let recorded = recorded.without_empty_lists();
    match round_trip(message, &recorded_text(&recorded)) {
        Ok(actual) => collect_differences(
            message,
            &recorded,
            &actual.without_empty_lists(),
            differences,
        ),
        Err(error) => differences.push(format!("{message}: {error}")),
    }
}

fn recorded_text(recorded: &OrderedJson) -> String {
    recorded.to_value().to_string()
}

#[test]
fn mesos_output_round_trips() {
    let mut differences = Vec::new();
    let mut checked = 0;
    for (file, line) in golden_lines() {
        if let Some(event) = line.get_str("event") {
            let event = serde_json::from_str(event).expect("an event is JSON");
            check_round_trip("mesos.v1.executor.Event", &event, &mut differences);
            checked += 1;
        }
        let Some(messages) = message_types(&file, &line) else {
            continue;
        };
        let response = line.get("response").expect("a response");
        if let Some(body) = response.get("json") {
            check_round_trip(messages.response, body, &mut differences);
            checked += 1;
        }
        let Some(OrderedJson::Array(records)) = response.get("records") else {
            continue;
        };
        for record in records {
            let event = record.get("body").unwrap_or(record);
            // One recording has protobuf records; skip those.
            if matches!(event, OrderedJson::Object(_)) {
                check_round_trip(messages.event, event, &mut differences);
                checked += 1;
            }
        }
    }
    differences.retain(|it| !is_known_difference(it));
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    assert!(checked > 200, "{checked}");
}

/// Returns whether a difference is expected, because the v1 messages cannot represent the output of
/// Mesos.
fn is_known_difference(difference: &str) -> bool {
    // Left over from the v0 message that Mesos converted the response from.
    difference.ends_with("agent_info.checkpoint: lost")
        // Mesos writes map entries in hash order; Tepui sorts them.
        || difference.contains(".limits: order")
}

#[test]
fn decoder_accepts_and_rejects_the_same_calls_as_mesos() {
    let mut accepted = 0;
    let mut rejected = BTreeSet::new();
    for (file, line) in golden_lines() {
        if let Some(call) = line.get("call") {
            round_trip("mesos.v1.executor.Call", &recorded_text(call)).expect("was accepted");
            accepted += 1;
        }
        let Some(messages) = message_types(&file, &line) else {
            continue;
        };
        let Some(OrderedJson::Scalar(Value::Number(status))) =
            line.get("response").and_then(|it| it.get("status"))
        else {
            continue;
        };
        let request = line.get("request").expect("a request");
        let content_type = request
            .get("headers")
            .and_then(|it| it.get_str("Content-Type"));
        if request.get_str("method") != Some("POST") || content_type != Some("application/json") {
            continue;
        }
        let Some(body) = request.get("json") else {
            continue;
        };
        let outcome = round_trip(messages.call, &recorded_text(body));
        if status.as_u64().is_some_and(|it| it < 300) {
            assert!(
                outcome.is_ok(),
                "{file}: {:?}: {outcome:?}",
                line.get_str("name")
            );
            accepted += 1;
        } else if let Err(error) = outcome {
            let name = line.get_str("name").unwrap_or_default();
            rejected.insert(format!("{name}: {error}"));
        }
    }
    assert!(accepted > 200, "{accepted}");
    // Mesos rejected all other calls in semantic validation, not in parsing.
    let rejected: Vec<&str> = rejected.iter().map(String::as_str).collect();
    assert_eq!(
        rejected,
        [
            "executor: empty object: executor_id: required field is missing",
            "executor: no ids: executor_id: required field is missing",
            "executor: unknown type: executor_id: required field is missing",
            "scheduler: JSON array: expected an object, found an array",
            "scheduler: JSON null: expected an object, found null",
            "scheduler: JSON string: expected an object, found a string",
            "scheduler: KILL, no task_id: kill.task_id: required field is missing",
            "scheduler: KILL, task_id a string: kill.task_id: expected an object, found a string",
            "scheduler: SUBSCRIBE without framework_info: subscribe.framework_info: \
             required field is missing",
            "scheduler: SUBSCRIBE without name: subscribe.framework_info.name: \
             required field is missing",
            "scheduler: SUBSCRIBE without user: subscribe.framework_info.user: \
             required field is missing",
            "scheduler: SUBSCRIBE, user a number: subscribe.framework_info.user: \
             expected a string, found a number",
            "scheduler: type as number: type: \
             expected a name of mesos.v1.scheduler.Call.Type, found a number",
        ],
    );
}

#[test]
fn invalid_json_bodies_are_rejected() {
    let mut rejected = 0;
    for (file, line) in golden_lines() {
        let Some(messages) = message_types(&file, &line) else {
            continue;
        };
        let request = line.get("request").expect("a request");
        let headers = request.get("headers");
        let is_json = headers.and_then(|it| it.get_str("Content-Type")) == Some("application/json");
        if let (true, Some(body)) = (is_json, request.get_str("body")) {
            fuzzing::json_decoders_agree(messages.call, body.as_bytes());
            let outcome = json::decode_wire(messages.call, body.as_bytes());
            assert!(outcome.is_err(), "{file}: {:?}", line.get_str("name"));
            rejected += 1;
        }
    }
    assert!(rejected >= 4, "{rejected}");
}
