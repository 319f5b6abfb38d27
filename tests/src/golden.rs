//! Golden tests: comparison with HTTP exchanges recorded from a real Mesos.
//!
//! The status, the recorded headers and the shape of JSON bodies (paths and value types) are
//! compared. Values such as IDs and timestamps vary and are ignored; a value that is part of the
//! contract has a dedicated test. Intentional differences are listed with their reasons in
//! `golden/differences.tsv`.

use crate::http::{self, Response};
use anyhow::{Context, Result};
use base64::{Engine, engine::general_purpose::STANDARD};
use flate2::{Compression, read::GzDecoder, write::GzEncoder};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    io::{Read, Write},
    net::SocketAddr,
    path::{Path, PathBuf},
};

/// Returns the directory of the recordings.
pub fn golden_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("golden")
}

/// A recorded request and its response.
#[derive(Debug, Clone)]
pub struct RecordedExchange {
    /// Name of the recording file, without extension.
    pub file: String,
    /// Short description of the request.
    pub name: String,
    /// `master` or `agent`.
    pub server: String,
    /// The recorded request.
    pub request: Value,
    /// The recorded response.
    pub response: Value,
}

/// Loads the exchanges of one file, applying `replacements` from recorded to live IDs.
///
/// # Errors
/// If the file cannot be read.
pub fn load(file: &str, replacements: &BTreeMap<String, String>) -> Result<Vec<RecordedExchange>> {
    let path = golden_dir().join(format!("{file}.jsonl"));
    let text = std::fs::read_to_string(&path).with_context(|| path.display().to_string())?;
    text.lines()
        .map(|line| {
            let line: Value = serde_json::from_str(line)?;
            let field = |name: &str| line[name].as_str().unwrap_or_default().to_owned();
            let recorded = RecordedExchange {
                file: file.to_owned(),
                name: field("name"),
                server: field("server"),
                request: line["request"].clone(),
                response: line["response"].clone(),
            };
            recorded.with_replacements(replacements)
        })
        .collect()
}

impl RecordedExchange {
    /// Returns a copy with recorded IDs replaced by live ones. The response is included because IDs
    /// occur there as field names.
    ///
    /// # Errors
    /// If a replacement produces invalid JSON.
    pub fn with_replacements(
        &self,
        replacements: &BTreeMap<String, String>,
    ) -> Result<RecordedExchange> {
        let replace = |value: &Value| -> Result<Value> {
            let mut text = value.to_string();
            for (recorded, live) in replacements {
                text = text.replace(recorded, live);
            }
            Ok(serde_json::from_str(&text)?)
        };
        let mut request = replace(&self.request)?;
        replace_in_gzip(&mut request, replacements)?;
        Ok(RecordedExchange {
            request,
            response: replace(&self.response)?,
            ..self.clone()
        })
    }

    /// Returns the name that identifies this exchange in `differences.tsv`.
    pub fn title(&self) -> String {
        format!("{}: {}", self.file, self.name)
    }
}

/// Applies `replacements` inside a gzip-compressed request body.
fn replace_in_gzip(request: &mut Value, replacements: &BTreeMap<String, String>) -> Result<()> {
    let Some(body) = request["body_base64"].as_str() else {
        return Ok(());
    };
    let compressed = STANDARD.decode(body)?;
    let mut text = String::new();
    if GzDecoder::new(compressed.as_slice())
        .read_to_string(&mut text)
        .is_err()
    {
        // Not valid gzip: the body is malformed on purpose and must stay so.
        return Ok(());
    }
    for (recorded, live) in replacements {
        text = text.replace(recorded, live);
    }
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(text.as_bytes())?;
    request["body_base64"] = STANDARD.encode(encoder.finish()?).into();
    Ok(())
}

/// Returns the headers of a recorded request.
pub fn request_headers(request: &Value) -> Vec<(&str, &str)> {
    let headers = request["headers"].as_object().into_iter().flatten();
    headers
        .filter_map(|(name, value)| Some((name.as_str(), value.as_str()?)))
        .collect()
}

/// Replays the recorded request. Returns `None` if the server closes the connection without a
/// response.
///
/// # Errors
/// If the server is unreachable.
pub fn replay(exchange: &RecordedExchange, address: SocketAddr) -> Result<Option<Response>> {
    let request = &exchange.request;
    if let Some(raw) = request["raw"].as_str() {
        let raw = raw.replace("<100,000 times a>", &"a".repeat(100_000));
        return http::exchange(address, raw.as_bytes());
    }
    let mut headers = request_headers(request);
    if let Some(body) = request["body_base64"].as_str() {
        let body = STANDARD.decode(body)?;
        let method = request["method"].as_str().unwrap_or("POST");
        let path = request["path"].as_str().unwrap_or("/");
        return http::exchange(address, &http::request_bytes(method, path, &headers, &body));
    }
    let body = match (&request["json"], request["body"].as_str()) {
        (Value::Null, Some(body)) => body.as_bytes().to_vec(),
        (Value::Null, None) => Vec::new(),
        (json, _) => {
            if request["headers"].is_null() {
                headers.push(("Content-Type", "application/json"));
            }
            json.to_string().into_bytes()
        }
    };
    let method = request["method"].as_str().unwrap_or("GET");
    let path = request["path"].as_str().unwrap_or("/");
    http::exchange(address, &http::request_bytes(method, path, &headers, &body))
}

/// Returns the value types at each JSON path. The elements of an array share one path.
pub fn json_shape(value: &Value) -> BTreeMap<String, BTreeSet<&'static str>> {
    let mut shape = BTreeMap::new();
    collect_shape(value, "$", &mut shape);
    shape
}

fn collect_shape(value: &Value, path: &str, shape: &mut BTreeMap<String, BTreeSet<&'static str>>) {
    let kind = match value {
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Number(number) if number.is_f64() => "double",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    };
    shape.entry(path.to_owned()).or_default().insert(kind);
    match value {
        Value::Array(items) => {
            for item in items {
                collect_shape(item, &format!("{path}[]"), shape);
            }
        }
        Value::Object(fields) => {
            for (name, field) in fields {
                collect_shape(field, &format!("{path}.{name}"), shape);
            }
        }
        _ => {}
    }
}

/// Returns the differences in shape between two bodies: `-path` is only in the recording, `+path`
/// is only in the actual body, and `~path` has a different type.
pub fn compare(recorded: &Value, actual: &Value) -> Vec<String> {
    let (recorded, actual) = (json_shape(recorded), json_shape(actual));
    let mut findings = Vec::new();
    for (path, kinds) in &recorded {
        match actual.get(path) {
            None => findings.push(format!("-{path}")),
            Some(other) if other.is_disjoint(kinds) => {
                findings.push(format!("~{path} {kinds:?} {other:?}"));
            }
            Some(_) => {}
        }
    }
    let added = actual.keys().filter(|path| !recorded.contains_key(*path));
    findings.extend(added.map(|path| format!("+{path}")));
    // Reports a missing or extra object once, not once per field.
    let roots: Vec<String> = findings.clone();
    findings.retain(|finding| {
        !roots.iter().any(|root| {
            root != finding
                && root.as_bytes()[0] == finding.as_bytes()[0]
                && finding
                    .strip_prefix(root.as_str())
                    .is_some_and(|rest| rest.starts_with('.') || rest.starts_with('['))
        })
    });
    findings
}

/// The finding that marks an exchange as impossible to replay.
const NOT_REPLAYED: &str = "not replayed";

/// The intentional differences from Mesos. Each line has the form `exchange pattern TAB finding
/// pattern TAB reason`; `*` in a pattern matches anything.
#[derive(Debug)]
pub struct KnownDifferences {
    patterns: Vec<(String, String)>,
}

impl KnownDifferences {
    /// Reads `golden/differences.tsv`.
    ///
    /// # Errors
    /// If the file cannot be read or a line does not have three columns.
    pub fn load() -> Result<KnownDifferences> {
        let text = std::fs::read_to_string(golden_dir().join("differences.tsv"))?;
        let mut patterns = Vec::new();
        for line in text
            .lines()
            .filter(|it| !it.is_empty() && !it.starts_with('#'))
        {
            let columns: Vec<&str> = line.split('\t').collect();
            let [exchange, finding, _reason] = columns.as_slice() else {
                anyhow::bail!("differences.tsv: expected three columns: {line:?}");
            };
            patterns.push(((*exchange).to_owned(), (*finding).to_owned()));
        }
        Ok(KnownDifferences { patterns })
    }

    /// Returns whether the exchange is marked `not replayed`.
    pub fn should_skip(&self, exchange: &str) -> bool {
        self.patterns
            .iter()
            .any(|(pattern, finding)| finding == NOT_REPLAYED && glob_matches(pattern, exchange))
    }

    /// Returns the findings that are not known differences, each prefixed with the exchange's
    /// title.
    pub fn unexpected(&self, exchange: &str, findings: Vec<String>) -> Vec<String> {
        findings
            .into_iter()
            .filter(|finding| !self.allows(exchange, finding))
            .map(|finding| format!("{exchange}\t{finding}"))
            .collect()
    }

    /// Returns whether the finding is an intentional difference.
    pub fn allows(&self, exchange: &str, finding: &str) -> bool {
        self.patterns
            .iter()
            .any(|(exchange_pattern, finding_pattern)| {
                glob_matches(exchange_pattern, exchange) && glob_matches(finding_pattern, finding)
            })
    }
}

/// Returns whether `text` matches `pattern`, in which `*` matches any substring.
fn glob_matches(pattern: &str, text: &str) -> bool {
    match pattern.split_once('*') {
        None => pattern == text,
        Some((before, after)) => {
            let Some(rest) = text.strip_prefix(before) else {
                return false;
            };
            (0..=rest.len())
                .filter(|start| rest.is_char_boundary(*start))
                .any(|start| glob_matches(after, &rest[start..]))
        }
    }
}

/// Returns all unexpected differences between the response and the recording.
pub fn check(
    exchange: &RecordedExchange,
    response: Option<&Response>,
    differences: &KnownDifferences,
) -> Vec<String> {
    let mut findings = Vec::new();
    let recorded = &exchange.response;
    match response {
        None => {
            if !recorded["status"].is_null() {
                findings.push(format!("status {} closed", recorded["status"]));
            }
        }
        Some(response) => {
            if recorded["status"] != response.status {
                findings.push(format!("status {} {}", recorded["status"], response.status));
            } else {
                compare_headers(recorded, response, &mut findings);
                if let Some(records) = recorded["records"].as_array()
                    && sorted_records(&response.body) != Some(sorted_texts(records))
                {
                    findings.push(format!("records {:?}", response.text()));
                }
                if !recorded["json"].is_null() {
                    match response.json() {
                        Ok(actual) => findings.extend(compare(&recorded["json"], &actual)),
                        Err(_) => findings.push("body is not JSON".to_owned()),
                    }
                }
            }
        }
    }
    differences.unexpected(&exchange.title(), findings)
}

/// Returns recorded records as text. They are sorted because a command's two output streams have
/// no order between them.
fn sorted_texts(records: &[Value]) -> Vec<String> {
    let mut texts: Vec<String> = records.iter().map(Value::to_string).collect();
    texts.sort();
    texts
}

/// Splits a RecordIO body like [`sorted_texts`]. A record that is not JSON is recorded as a string.
fn sorted_records(body: &[u8]) -> Option<Vec<String>> {
    let mut decoder = tepui_proto::recordio::Decoder::new(body.len());
    decoder.push(body);
    let mut records = Vec::new();
    while let Some(record) = decoder.next_record().ok()? {
        let as_text = |_| String::from_utf8_lossy(&record).into();
        records.push(serde_json::from_slice::<Value>(&record).unwrap_or_else(as_text));
    }
    Some(sorted_texts(&records))
}

/// Headers whose value must match. Other recorded headers only need to be present.
const EXACT_VALUE_HEADERS: &[&str] = &[
    "content-type",
    "message-content-type",
    "allow",
    "content-disposition",
    "content-encoding",
];

fn compare_headers(recorded: &Value, response: &Response, findings: &mut Vec<String>) {
    for (name, value) in recorded["headers"].as_object().into_iter().flatten() {
        let value = value.as_str().unwrap_or_default();
        match response.header(name) {
            None => findings.push(format!("header {name} missing")),
            Some(actual)
                if EXACT_VALUE_HEADERS.contains(&name.to_ascii_lowercase().as_str())
                    && actual != value =>
            {
                findings.push(format!("header {name} {value:?} {actual:?}"));
            }
            Some(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn compare_reports_paths_and_types() {
        let recorded = json!({ "a": [{ "b": 1 }, { "c": "x" }], "d": { "e": 1.0, "f": 2 } });
        let actual = json!({ "a": [{ "b": 1, "c": 5 }], "g": { "h": 1 } });
        assert_eq!(
            compare(&recorded, &actual),
            ["~$.a[].c {\"string\"} {\"integer\"}", "-$.d", "+$.g",]
        );
        assert!(compare(&recorded, &recorded).is_empty());
    }

    #[test]
    fn glob_star_matches_any_substring() {
        assert!(glob_matches("a*c", "abbbc"));
        assert!(glob_matches("*", ""));
        assert!(glob_matches("-$.flags.*", "-$.flags.zk"));
        assert!(!glob_matches("a*c", "abd"));
        assert!(!glob_matches("abc", "abcd"));
    }
}
