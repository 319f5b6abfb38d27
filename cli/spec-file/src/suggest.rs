//! Suggests the field that an unknown key was meant to be.

use std::collections::VecDeque;
use tepui_fields::{Field, Type};

/// Fields, each with the names that other schedulers give it, in lowercase without separators.
/// The first that fits is suggested.
const SYNONYMS: &[(&str, &[&str])] = &[
    ("args", &["arguments"]),
    ("arguments", &["args"]),
    ("command", &["cmd", "entrypoint", "run", "script"]),
    ("cmd", &["command", "entrypoint", "run", "script"]),
    ("cpus", &["cores"]),
    ("dependencies", &["dependson"]),
    ("destPath", &["outputfile"]),
    ("endpoints", &["ports", "portdefinitions", "portmappings"]),
    ("env", &["environment", "environmentvariables"]),
    ("environment", &["env", "environmentvariables"]),
    ("environmentVariables", &["environment"]),
    ("exec", &["args", "cmd", "entrypoint"]),
    ("healthCheck", &["livenessprobe"]),
    ("healthChecks", &["livenessprobe"]),
    ("id", &["name"]),
    ("instances", &["count", "replicas", "scale"]),
    ("key", &["name"]),
    ("maxCompletionTime", &["timeout"]),
    (
        "maxConsecutiveFailures",
        &["failurethreshold", "maxfailures", "retries"],
    ),
    ("mem", &["memory", "ram"]),
    ("name", &["id", "key"]),
    ("output_file", &["destpath"]),
    ("owner", &["email", "mail"]),
    ("parents", &["after", "dependencies", "dependson"]),
    ("readinessChecks", &["readinessprobe"]),
    ("runAsUser", &["user"]),
    ("scaling", &["count", "replicas"]),
    ("schedule", &["cron"]),
    ("scheduleTimeZone", &["timezone", "tz", "zone"]),
    ("uri", &["url"]),
];

/// Returns advice for `key`, which is not among `fields`. `outer` has the fields of the enclosing
/// objects.
pub(crate) fn advice(key: &str, fields: &'static [Field], outer: &[&'static [Field]]) -> String {
    let word = key.to_lowercase().replace(['_', '-'], "");
    let synonym = SYNONYMS
        .iter()
        .find(|(name, others)| others.contains(&word.as_str()) && has(fields, name));
    let suggestion = synonym
        .map(|(name, _)| *name)
        .or_else(|| tepui_text_file::closest(key, names(fields)))
        .map(str::to_owned)
        .or_else(|| nested_path(key, fields));
    match suggestion {
        Some(name) => format!("did you mean {name:?}?"),
        None if outer.iter().any(|it| has(it, key)) => {
            "it belongs to an outer level, so check the indentation".to_owned()
        }
        None => format!(
            "remove it, or keep it as a note under {:?}",
            format!("x-{key}")
        ),
    }
}

/// Returns the names of the fields that have an effect.
fn names(fields: &'static [Field]) -> impl Iterator<Item = &'static str> {
    let effective = fields.iter().filter(|field| field.has_effect());
    effective.map(|field| field.name)
}

fn has(fields: &'static [Field], name: &str) -> bool {
    names(fields).any(|it| it == name)
}

/// Returns the shortest path to a nested field named `key`, such as `container.docker.image`.
fn nested_path(key: &str, fields: &'static [Field]) -> Option<String> {
    let mut queue = VecDeque::from([(String::new(), fields)]);
    while let Some((prefix, fields)) = queue.pop_front() {
        if has(fields, key) {
            return Some(format!("{prefix}{key}"));
        }
        for field in fields {
            if let Type::Object(inner) = field.value_type {
                queue.push_back((format!("{prefix}{}.", field.name), inner));
            }
        }
    }
    None
}
