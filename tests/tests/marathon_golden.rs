//! What Marathon 1.11 answered while tasks ran, beside what `tepui-marathon` answers.
//!
//! `golden/marathon-running.jsonl` is a recording: a line names a scenario, and the lines below it are its
//! requests in order, each with the status and what was answered. Those without a status only lead to the next
//! ones, some `until` an answer has these values. What is decided without tasks is compared in
//! `frameworks/marathon/machine/tests/definitions`.

#[path = "../../frameworks/marathon/machine/tests/definitions/compare.rs"]
mod compare;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::{collections::BTreeMap, net::SocketAddr, time::Duration};
use tepui_tests::{
    cluster::{Cluster, free_port, wait_for},
    http::{self, PATIENCE, Response},
    marathon::Services,
};

const RECORDING: &str = include_str!("../golden/marathon-running.jsonl");
/// What is read may lag behind what was done, there as here.
const LAG: Duration = Duration::from_secs(10);
/// Answered otherwise on purpose: Marathon announces a restart where only the number of instances changes.
const DEVIATIONS: [&str; 1] = ["PUT /v2/groups/shop?dryRun=true"];
/// What browsers and caches are told with each answer.
const FRESH: [(&str, &str); 5] = [
    ("cache-control", "no-cache, no-store, must-revalidate"),
    ("expires", "0"),
    ("pragma", "no-cache"),
    ("x-frame-options", "DENY"),
    ("x-xss-protection", "1; mode=block"),
];

/// A request of a recording, with the ids of now in the place of those of then.
struct Step {
    step: Value,
    request: String,
    ignore: Vec<String>,
}

impl Step {
    fn new(step: Value, saved: &BTreeMap<String, String>, scenario: &Value) -> Result<Step> {
        let mut text = step.to_string();
        for (name, value) in saved {
            text = text.replace(&format!("{{{name}}}"), value);
        }
        let step: Value = serde_json::from_str(&text)?;
        let ignored = [&scenario["ignore"], &step["ignore"]];
        let ignored = ignored.into_iter().filter_map(Value::as_array).flatten();
        Ok(Step {
            request: step["do"].as_str().unwrap_or_default().to_owned(),
            ignore: ignored
                .filter_map(Value::as_str)
                .map(str::to_owned)
                .collect(),
            step,
        })
    }

    fn send(&self, to: SocketAddr) -> Result<Response> {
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
        http::send(to, method, path, &headers, body.as_bytes())
    }

    /// Where an answer is not what it should be.
    fn differences(&self, answer: &Response) -> Vec<String> {
        let mut found = Vec::new();
        let wanted = &self.step;
        if let Some(until) = wanted["until"].as_object() {
            let json = answer.json().unwrap_or_default();
            let missing = until
                .iter()
                .filter(|(path, value)| pick(&json, path) != Some(*value));
            found.extend(missing.map(|(path, value)| format!("{path} is not {value}")));
        }
        let Some(status) = wanted["status"].as_u64() else {
            return found;
        };
        if status != u64::from(answer.status) {
            return vec![format!(
                "{} instead of {status}: {}",
                answer.status,
                answer.text()
            )];
        }
        let location = answer
            .header("location")
            .map(|it| it.trim_start_matches("http://test"));
        for (name, got) in [("location", location), ("allow", answer.header("allow"))] {
            if let Some(value) = wanted[name].as_str().filter(|it| got != Some(*it)) {
                found.push(format!("{name}: {got:?} instead of {value}"));
            }
        }
        let deploys = answer.header("marathon-deployment-id").is_some();
        if deploys != (wanted["deploys"] == true) {
            found.push(format!("it names a deployment in its headers: {deploys}"));
        }
        // Nothing that could be shown is in some.
        let fresh = FRESH.iter().filter(|_| status != 204);
        for (name, value) in fresh.copied() {
            let got = answer.header(name);
            if got != Some(value) {
                found.push(format!("{name}: {got:?} instead of {value}"));
            }
        }
        match (&wanted["json"], &wanted["text"]) {
            (Value::Null, Value::String(text)) if answer.text() != *text => {
                found.push(format!("{:?} instead of {text:?}", answer.text()));
            }
            (Value::Null, _) => {}
            (json, _) => {
                let mut got = answer.json().unwrap_or_default();
                if status >= 400 {
                    blank(&mut got);
                }
                compare::differences(json, &got, &self.ignore, &mut found);
            }
        }
        found
    }
}

/// The words of errors are our own.
fn blank(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            for (key, value) in fields {
                match (key.as_str(), &value) {
                    ("message" | "errors", _) | ("details", Value::String(_)) => {
                        *value = "<text>".into()
                    }
                    _ => blank(value),
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(blank),
        _ => {}
    }
}

/// What is at a path like `tasks.0.id`.
fn pick<'a>(json: &'a Value, path: &str) -> Option<&'a Value> {
    match path {
        "" => Some(json),
        path => json.pointer(&format!("/{}", path.replace('.', "/"))),
    }
}

#[test]
fn with_tasks_answers_are_marathons() -> Result<()> {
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
    let services = Services::start(&cluster, free_port()?)?;
    let (mut scenario, mut saved) = (json!({}), BTreeMap::new());
    let mut report = Vec::new();
    for line in RECORDING.lines() {
        let line: Value = serde_json::from_str(line)?;
        if line["scenario"].is_string() {
            (scenario, saved) = (line, BTreeMap::new());
            continue;
        }
        let step = Step::new(line, &saved, &scenario)?;
        let mut answer = step.send(services.address)?;
        let mut differences = step.differences(&answer);
        if step.request.starts_with("GET ") && !differences.is_empty() {
            let patience = if step.step["until"].is_null() {
                LAG
            } else {
                PATIENCE
            };
            // What is still different then is in the report.
            let _ = wait_for("the same answer", patience, || {
                answer = step.send(services.address)?;
                differences = step.differences(&answer);
                Ok(differences.is_empty().then_some(()))
            });
        }
        if DEVIATIONS.contains(&&*step.request) {
            ensure!(
                !differences.is_empty(),
                "{} is no deviation any more",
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
            let value = pick(&answer.json()?, path.as_str().unwrap_or_default()).cloned();
            let value = value.as_ref().and_then(Value::as_str).unwrap_or_default();
            saved.insert(name.clone(), value.to_owned());
        }
    }
    ensure!(report.is_empty(), "{}", report.join("\n"));
    Ok(())
}

/// `--http_max_concurrent_requests`
#[test]
fn too_many_requests_are_refused() -> Result<()> {
    let cluster = Cluster::start(&[])?;
    let master = cluster.master.address.to_string();
    let flags = ["--http_max_concurrent_requests=0"];
    let services = Services::run(cluster.folder(), &master, free_port()?, &flags)?;
    let answer = wait_for("an answer", PATIENCE, || {
        http::send(services.address, "GET", "/v2/info", &[], b"").map(Some)
    })?;
    ensure!(
        answer.status == 503 && answer.json()?["message"].is_string(),
        "{answer:?}"
    );
    Ok(())
}
