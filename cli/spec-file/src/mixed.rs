//! Reads a file that may hold both services and jobs, and tells them apart by their keys.

use crate::{
    Diagnostic,
    convert::{convert_documents, is_extension},
    node::{Kind, Node},
};
use serde_json::Value;
use tepui_chronos_machine::job::field_table::JOB;
use tepui_marathon_machine::definition::field_table::SERVICE_POD_OR_GROUP;

/// Keys that only a service, a pod or a group has, also when it was exported.
const SERVICE_KEYS: [&str; 6] = ["id", "apps", "groups", "containers", "app", "pod"];

/// The definitions in a file.
#[derive(Debug, Default, PartialEq)]
pub struct Workloads {
    /// Services, pods and groups.
    pub services: Vec<Value>,
    /// Jobs.
    pub jobs: Vec<Value>,
    /// Accepted input that probably does not do what its author expects.
    pub warnings: Vec<Diagnostic>,
}

/// Converts documents that hold services, pods, groups and jobs in any order.
///
/// # Errors
/// Returns every definition of unclear kind, every unknown key and every value of the wrong type.
pub fn convert_workloads(documents: &[Node]) -> Result<Workloads, Vec<Diagnostic>> {
    let (mut workloads, mut errors) = (Workloads::default(), Vec::new());
    let definitions = documents.iter().flat_map(|it| match &it.kind {
        Kind::List(items) => items.as_slice(),
        _ => std::slice::from_ref(it),
    });
    for node in definitions.filter(|it| !is_blank(it)) {
        let (list, fields) = match is_job(node) {
            Ok(true) => (&mut workloads.jobs, &JOB),
            Ok(false) => (&mut workloads.services, &SERVICE_POD_OR_GROUP),
            Err(message) => {
                errors.push(Diagnostic::at(node.line, message));
                continue;
            }
        };
        match convert_documents(std::slice::from_ref(node), fields) {
            Ok(definition) => {
                list.push(definition.value);
                workloads.warnings.extend(definition.warnings);
            }
            Err(more) => errors.extend(more),
        }
    }
    if errors.is_empty() && workloads.services.is_empty() && workloads.jobs.is_empty() {
        errors.push(Diagnostic::whole_file("the file has no definition"));
    }
    // A mistake under an anchor is reported once, however often it is used.
    for diagnostics in [&mut errors, &mut workloads.warnings] {
        diagnostics.sort();
        diagnostics.dedup();
    }
    errors.is_empty().then_some(workloads).ok_or(errors)
}

fn is_blank(node: &Node) -> bool {
    match &node.kind {
        Kind::Map(entries) => entries.iter().all(|it| is_extension(&it.key)),
        kind => matches!(kind, Kind::Empty | Kind::Null(_)),
    }
}

fn is_job(node: &Node) -> Result<bool, String> {
    let has = |key: &str| node.entry(key).is_some();
    match (SERVICE_KEYS.into_iter().find(|it| has(it)), has("name")) {
        (Some(key), true) => Err(format!(
            "this has both {key:?}, like a service, and \"name\", like a job; remove one"
        )),
        (None, false) if has("apiVersion") => {
            Err("Kubernetes manifests are not supported; write a service or a job".to_owned())
        }
        (None, false) => Err(
            "expected a service or pod with \"id\", a job with \"name\", or a \
                              TOSCA template with \"tosca_definitions_version\""
                .to_owned(),
        ),
        (_, is_job) => Ok(is_job),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn read(text: &str) -> Result<Workloads, Vec<Diagnostic>> {
        convert_workloads(&crate::parse_documents(text.as_bytes()).unwrap())
    }

    #[test]
    fn kinds_are_told_apart_within_one_file() {
        let text = "x-note: a\n---\n- {id: web, cpus: 1}\n- {name: backup}\n---\n---\n\
                    {id: pod, containers: [{name: c}]}\n---\napp: {id: exported}";
        let workloads = read(text).unwrap();
        let ids = Vec::from_iter(workloads.services.iter().map(|it| &it["id"]));
        assert_eq!(ids, ["web", "pod", "exported"]);
        assert_eq!(workloads.jobs, [json!({ "name": "backup" })]);
    }

    #[test]
    fn an_unclear_kind_is_refused() {
        for (text, expected) in [
            ("id: a\nname: a", "line 1: this has both \"id\""),
            ("- id: a\n- cmd: b", "line 2: expected a service or pod"),
            ("just text", "expected a service or pod"),
            ("apiVersion: v1\nkind: Pod", "Kubernetes manifests"),
            ("name: a\nscript: b", "did you mean \"command\"?"),
            ("# nothing", "the file has no definition"),
        ] {
            let errors = read(text).unwrap_err();
            assert!(errors[0].to_string().contains(expected), "{errors:?}");
        }
    }
}
