//! Parses `array` and `gang`.

use super::fields::FieldReader;
use crate::job::{Chunking, Job, JobArray, JobGang, JobNetworkMode};
use serde_json::Value;
use std::{collections::BTreeMap, sync::Arc};
use tepui_framework_machine::gang::MAX_MEMBERS;

pub(super) fn parse_array(fields: &mut FieldReader<'_, '_>) -> Option<JobArray> {
    let known = ["count", "parameters", "parallelism", "maxFailures", "chunk"];
    fields.object_with_subfield("array", &known, |fields| {
        let sets = fields.strict_items("parameters").iter().enumerate();
        let parameters = Vec::from_iter(sets.map(|(index, set)| {
            let set = fields.ok_or_reject(&format!("parameters[{index}]"), parse_parameters(set));
            set.unwrap_or_default()
        }));
        let listed = parameters.len() as u32;
        let count = fields.strict_integer("count", 1..=JobArray::MAX_COUNT);
        if listed == 0 && !fields.is_set("count") {
            fields.reject("count", "is missing; set it, or list parameters");
        } else if listed > 0 && count.is_some_and(|it| it != listed) {
            let message = format!("differs from the {listed} sets of parameters; remove it");
            fields.reject("count", message);
        }
        JobArray {
            count: count.unwrap_or(listed),
            parameters: Arc::new(parameters),
            parallelism: fields.strict_integer("parallelism", 1..=JobArray::MAX_PARALLELISM),
            max_failures: fields.strict_integer("maxFailures", 0..=JobArray::MAX_FAILURES),
            chunk: fields
                .strict_keyword("chunk", &[("auto", Some(Chunking::Auto)), ("off", None)])
                .flatten(),
        }
    })
}

fn parse_parameters(set: &Value) -> Result<BTreeMap<String, String>, String> {
    let set = set.as_object();
    let set = set.ok_or(r#"expected variables by name, such as {"RATE": "0.1"}"#)?;
    let variables = set.iter().map(|(name, value)| {
        let is_name = name.starts_with(|it: char| !it.is_ascii_digit())
            && name
                .chars()
                .all(|it| it.is_ascii_alphanumeric() || it == '_');
        if !is_name {
            return Err(format!(
                "{name:?} is no variable name; use letters, digits and '_', with no digit first"
            ));
        }
        let prefixes = ["TEPUI_TASK_", "CHRONOS_JOB_", "CHRONOS_RESOURCE_"];
        if prefixes.iter().any(|it| name.starts_with(it))
            || ["HOST", "MESOS_TASK_ID", "mesos_task_id"].contains(&name.as_str())
        {
            return Err(format!("the scheduler sets {name}; choose another name"));
        }
        match value {
            Value::String(text) if !text.contains('\0') => Ok((name.clone(), text.clone())),
            Value::Number(_) | Value::Bool(_) => Ok((name.clone(), value.to_string())),
            _ => Err(format!(
                "{name} must be a number, or text without a NUL character"
            )),
        }
    });
    variables.collect()
}

pub(super) fn parse_gang(fields: &mut FieldReader<'_, '_>) -> Option<JobGang> {
    fields.object_with_subfield("gang", &["count", "mpi"], |fields| {
        if !fields.is_set("count") {
            fields.reject("count", "is missing");
        }
        JobGang {
            count: fields.strict_integer("count", 1..=MAX_MEMBERS).unwrap_or(1),
            mpi: fields.strict_boolean("mpi"),
        }
    })
}

/// Rejects the fields that do not go together with `array` or `gang`.
pub(super) fn validate(fields: &mut FieldReader<'_, '_>, job: &Job) {
    let (is_array, is_gang) = (job.array.is_some(), job.gang.is_some());
    let has_template = job.files.iter().any(|file| file.template);
    for (field, other, conflicts) in [
        ("gang", "array", is_gang && is_array),
        ("gang", "executor", is_gang && !job.executor.is_empty()),
        ("gang", "async", is_gang && job.reported),
        ("array", "async", is_array && job.reported),
        (
            "array.chunk",
            "executor",
            job.has_chunks() && !job.executor.is_empty(),
        ),
        (
            "array.chunk",
            "a template in files",
            job.has_chunks() && has_template,
        ),
    ] {
        if conflicts {
            fields.reject(
                field,
                format!("cannot be combined with {other}; remove one of them"),
            );
        }
    }
    let has_own_network = job.container.as_ref().is_some_and(|it| {
        it.network != JobNetworkMode::Host
            || it.network_name.is_some()
            || !it.network_infos.is_empty()
    });
    if is_gang && has_own_network {
        let message = "the members of a gang meet at their hosts' addresses; use HOST, without \
                       networkName and networkInfos";
        fields.reject("container.network", message);
    }
    if job.gang.is_some_and(|it| it.mpi) && job.command.is_empty() {
        fields.reject(
            "command",
            "is needed with gang.mpi, such as mpiexec ./program",
        );
    }
}
