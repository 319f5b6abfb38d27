//! Tests the field table against the parser and the reference page.

use super::JOB;
use crate::{
    job::{ChronosApiVersion, JobDefaults, JobEndpoint, JobParseContext, parse_job},
    schedule::Calendars,
};
use serde_json::{Value, json};
use tepui_fields::{
    agreement::{MARKER, Parser},
    reference,
};
use tepui_framework_machine::Timestamp;

/// Treats warnings as errors, since the parser converts values of the wrong type with a warning.
fn parse_strictly(body: &Value) -> Result<String, String> {
    let context = JobParseContext {
        endpoint: match body.get("parents") {
            Some(_) => JobEndpoint::Dependency,
            None => JobEndpoint::Iso8601,
        },
        api_version: ChronosApiVersion::V2,
        existing: None,
        defaults: &JobDefaults::default(),
        calendars: &Calendars::default(),
        now: Timestamp(1_797_000_000_000),
    };
    let parsed = parse_job(body, &context).map_err(|errors| format!("{errors:?}"))?;
    let mut warnings = parsed.warnings.iter().map(|warning| format!("{warning:?}"));
    match warnings.find(|warning| !warning.contains(MARKER)) {
        Some(warning) => Err(warning),
        None => Ok(format!("{:?}", parsed.job)),
    }
}

#[test]
fn job_table_agrees_with_the_parser() {
    let parser = Parser {
        parse: parse_strictly,
        examples: json!({
            ".schedule": "0 2 * * *",
            ".scheduleEnd": "2030-01-01",
            ".excludedDays": ["SUN"],
            ".env": {"A": "b"},
            ".networks": [{"name": "a"}],
            ".hostPath": "/srv",
            ".inputs": ["upload:a"],
            ".excludedCalendars": [],
            ".constraints": [["rack", "EQUALS", "a"]],
        }),
        siblings: json!({
            ".gpuModel": {"gpus": 1},
            ".gpuMemory": {"gpus": 1},
            ".array.*": {"count": 1},
            ".gang": {"command": "a"},
            ".gang.count": {"mpi": false},
            ".container.*": {"image": "a"},
            ".container.docker": {},
            ".networks": {"container": {"image": "a"}},
            ".parentRule": {"parents": ["b"]},
            ".environmentVariables.*": {"value": ""},
        }),
        // Their fields depend on each other; `definitions::service_spelling` tests them.
        opaque: &[".env", ".secrets", ".networks"],
    };
    assert_eq!(parser.disagreements(&JOB), [""; 0]);
}

#[test]
fn field_reference_is_current() {
    for (section, rows) in reference::sections(&JOB, "general") {
        tepui_format_test::assert_generated("docs/reference/job-fields.md", section, &rows);
    }
}
