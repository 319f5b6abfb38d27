//! Golden tests: compares the responses of `tepui-marathon` with those recorded from Marathon 1.11
//! while tasks were running.
//!
//! In `golden/marathon-running.jsonl`, one line names a scenario and the following lines are its
//! requests in order, each with the recorded status and response. Requests without a status only
//! set up the next ones; some are repeated `until` the response has the given values. Behavior that
//! needs no tasks is compared in `frameworks/marathon/machine/tests/definitions`.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::{collections::BTreeMap, net::SocketAddr, time::Duration};
use tepui_framework_testing::compare;
use tepui_tests::{
    cluster::{Cluster, free_port, wait_for},
    http::{self, DEFAULT_TIMEOUT, Response},
    marathon::MarathonProcess,
};

const RECORDING: &str = include_str!("../golden/marathon-running.jsonl");
/// Reads may lag behind writes, in Marathon as in Tepui.
const MAX_READ_LAG: Duration = Duration::from_secs(10);
/// Intentional differences: Marathon reports a restart even if only the instance count changes.
const DEVIATIONS: [&str; 1] = ["PUT /v2/groups/shop?dryRun=true"];
/// Cache and browser security headers expected on each response.
const STANDARD_HEADERS: [(&str, &str); 5] = [
    ("cache-control", "no-cache, no-store, must-revalidate"),
    ("expires", "0"),
    ("pragma", "no-cache"),
    ("x-frame-options", "DENY"),
    ("x-xss-protection", "1; mode=block"),
];

/// A recorded request, with the recorded IDs replaced by those of this run.
struct RecordedStep {
    step: Value,
    request: String,
    ignore: Vec<String>,
}

impl RecordedStep {
    fn new(
        step: Value,
        saved: &BTreeMap<String, String>,
        scenario: &Value,
    ) -> Result<RecordedStep> {
        let mut text = step.to_string();
        for (name, value) in saved {
            text = text.replace(&format!("{{{name}}}"), value);
        }
        let step: Value = serde_json::from_str(&text)?;
        let ignored = [&scenario["ignore"], &step["ignore"]];
        let ignored = ignored.into_iter().filter_map(Value::as_array).flatten();
        Ok(RecordedStep {
            request: step["do"].as_str().unwrap_or_default().to_owned(),
            ignore: ignored
                .filter_map(Value::as_str)
                .map(str::to_owned)
                .collect(),
            step,
        })
    }

    fn send(&self, address: SocketAddr) -> Result<Response> {
        let (method, path) = self.request.split_once(' ').unwrap_or_default();
        let body = match (&self.step["body"], &self.step["raw"]) {
            (Value::Null, Value::String(raw)) => raw.clone(),
            (Value::Null, _) => String::new(),
            (body, _) => body.to_string(),
        };
        let mut headers = BTreeMap::from([("Accept", "application/json")]);
        if !body.is_empty() {
            headers.insert("Content-Type", "application/json");
        }
        for (name, value) in self.step["headers"].as_object().into_iter().flatten() {
            match value.as_str() {
                Some(value) => drop(headers.insert(name, value)),
                None => drop(headers.remove(name.as_str())),
            }
        }
        let headers: Vec<(&str, &str)> = headers.into_iter().collect();
        http::send(address, method, path, &headers, body.as_bytes())
    }

    /// Returns the differences between `response` and the recorded response.
    fn differences(&self, response: &Response) -> Vec<String> {
        let mut differences = Vec::new();
        let expected = &self.step;
        if let Some(until) = expected["until"].as_object() {
            let json = response.json().unwrap_or_default();
            let missing = until
                .iter()
                .filter(|(path, value)| value_at_path(&json, path) != Some(*value));
            differences.extend(missing.map(|(path, value)| format!("{path} is not {value}")));
        }
        let Some(status) = expected["status"].as_u64() else {
            return differences;
        };
        if status != u64::from(response.status) {
            return vec![format!(
                "{} instead of {status}: {}",
                response.status,
                response.text()
            )];
        }
        let location = response
            .header("location")
            .map(|it| it.trim_start_matches("http://test"));
        for (name, actual) in [("location", location), ("allow", response.header("allow"))] {
            if let Some(value) = expected[name].as_str().filter(|it| actual != Some(*it)) {
                differences.push(format!("{name}: {actual:?} instead of {value}"));
            }
        }
        let has_deployment_id = response.header("marathon-deployment-id").is_some();
        if has_deployment_id != (expected["deploys"] == true) {
            differences.push(format!(
                "Marathon-Deployment-Id header present: {has_deployment_id}"
            ));
        }
        // A 204 response has no body to cache or render.
        let standard_headers = STANDARD_HEADERS.iter().filter(|_| status != 204);
        for (name, value) in standard_headers.copied() {
            let actual = response.header(name);
            if actual != Some(value) {
                differences.push(format!("{name}: {actual:?} instead of {value}"));
            }
        }
        match (&expected["json"], &expected["text"]) {
            (Value::Null, Value::String(text)) if response.text() != *text => {
                differences.push(format!("{:?} instead of {text:?}", response.text()));
            }
            (Value::Null, _) => {}
            (json, _) => {
                let mut actual = response.json().unwrap_or_default();
                if status >= 400 {
                    mask_error_text(&mut actual);
                }
                compare::collect_differences(json, &actual, &self.ignore, &mut differences);
            }
        }
        differences
    }
}

/// Masks error messages, whose wording is Tepui-specific.
fn mask_error_text(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            for (key, value) in fields {
                match (key.as_str(), &value) {
                    ("message" | "errors", _) | ("details", Value::String(_)) => {
                        *value = "<text>".into()
                    }
                    _ => mask_error_text(value),
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(mask_error_text),
        _ => {}
    }
}

/// Returns the value at a dotted path such as `tasks.0.id`.
fn value_at_path<'a>(json: &'a Value, path: &str) -> Option<&'a Value> {
    match path {
        "" => Some(json),
        path => json.pointer(&format!("/{}", path.replace('.', "/"))),
    }
}

#[test]
fn responses_with_running_tasks_match_marathon() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    for (host, rack, ports) in [
        ("127.0.0.1", "a", "31000-31099"),
        ("127.0.0.2", "b", "31100-31199"),
    ] {
        let resources = format!("--resources=cpus:16;mem:16384;disk:100000;ports:[{ports}]");
        cluster.add_agent(&[
            "--containerizers=process",
            &format!("--hostname={host}"),
            &format!("--attributes=rack:{rack}"),
            &resources,
        ])?;
    }
    let services = MarathonProcess::start(&cluster, free_port()?)?;
    let (mut scenario, mut saved) = (json!({}), BTreeMap::new());
    let mut report = Vec::new();
    for line in RECORDING.lines() {
        let line: Value = serde_json::from_str(line)?;
        if line["scenario"].is_string() {
            (scenario, saved) = (line, BTreeMap::new());
            continue;
        }
        let step = RecordedStep::new(line, &saved, &scenario)?;
        let mut response = step.send(services.address)?;
        let mut differences = step.differences(&response);
        if step.request.starts_with("GET ") && !differences.is_empty() {
            let timeout = if step.step["until"].is_null() {
                MAX_READ_LAG
            } else {
                DEFAULT_TIMEOUT
            };
            // Differences that remain after the timeout go into the report.
            let _ = wait_for("a matching response", timeout, || {
                response = step.send(services.address)?;
                differences = step.differences(&response);
                Ok(differences.is_empty().then_some(()))
            });
        }
        if DEVIATIONS.contains(&&*step.request) {
            ensure!(
                !differences.is_empty(),
                "{} now matches the recording: remove it from DEVIATIONS",
                step.request
            );
        } else if !differences.is_empty() {
            let differences = differences[..differences.len().min(5)].join("\n    ");
            report.push(format!(
                "{}: {}\n    {differences}",
                scenario["scenario"], step.request
            ));
        }
        for (name, path) in step.step["save"].as_object().into_iter().flatten() {
            let value =
                value_at_path(&response.json()?, path.as_str().unwrap_or_default()).cloned();
            let value = value.as_ref().and_then(Value::as_str).unwrap_or_default();
            saved.insert(name.clone(), value.to_owned());
        }
    }
    ensure!(report.is_empty(), "{}", report.join("\n"));
    Ok(())
}

/// Requests beyond `--http_max_concurrent_requests` get 503.
#[test]
fn requests_over_concurrency_limit_are_rejected() -> Result<()> {
    let cluster = Cluster::start(&[])?;
    let master = cluster.master.address.to_string();
    let flags = ["--http_max_concurrent_requests=0"];
    let services = MarathonProcess::spawn(cluster.dir(), &master, free_port()?, &flags)?;
    let response = wait_for("a response", DEFAULT_TIMEOUT, || {
        http::send(services.address, "GET", "/v2/info", &[], b"").map(Some)
    })?;
    ensure!(
        response.status == 503 && response.json()?["message"].is_string(),
        "{response:?}"
    );
    Ok(())
}
