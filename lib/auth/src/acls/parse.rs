//! Parser for the `--acls` JSON: an array of rules per action, and `permissive`.

use super::{
    AclEntity, AclError, AclRule, Acls, Action, ActionInfo, ENDPOINTS, NameSet, ObjectKind,
};
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};
use tepui_text_file::{JsonFile, closest};

/// Keys that Mesos has removed, each with its replacement.
const REMOVED_KEYS: [(&str, &str); 3] = [
    ("remove_quotas", "update_quotas"),
    ("set_quotas", "update_quotas"),
    ("shutdown_frameworks", "teardown_frameworks"),
];

/// An [`AclError::Field`] whose line is not known yet.
struct FieldError {
    field: String,
    reason: String,
}

fn field_error(field: impl Into<String>, reason: impl Into<String>) -> FieldError {
    FieldError {
        field: field.into(),
        reason: reason.into(),
    }
}

pub(super) fn parse_acls(text: &str) -> Result<(Acls, Vec<String>), AclError> {
    // Some editors start a file with a byte order mark.
    let file = JsonFile::parse(text.trim_start_matches('\u{feff}'))?;
    let acls = parse_actions(&file.value).map_err(|FieldError { field, reason }| {
        let line = file.line(&field);
        AclError::Field {
            line,
            field,
            reason,
        }
    })?;
    let removed = REMOVED_KEYS
        .iter()
        .filter(|(key, _)| file.value.get(key).is_some());
    let warnings = removed.map(|(key, replacement)| {
        let line = file.line(key);
        format!("line {line}: {key} is ignored, as in Mesos 1.11; use {replacement}")
    });
    Ok((acls, warnings.collect()))
}

/// Rejects the keys that are not in `known`, except for notes such as `"_comment": "..."`.
/// `prefix` is the path of the object, with a final dot unless it is the root.
fn check_keys(fields: &Map<String, Value>, prefix: &str, known: &[&str]) -> Result<(), FieldError> {
    let is_note = |key: &str, value: &Value| {
        let is_note_key = matches!(key, "comment" | "description");
        value.is_string() && (is_note_key || key.starts_with(['_', '#', '/', '$']))
    };
    let mut unknown = fields
        .iter()
        .filter(|(key, _)| !known.contains(&key.as_str()));
    let Some((key, _)) = unknown.find(|(key, value)| !is_note(key, value)) else {
        return Ok(());
    };
    let advice = match closest(key, known.iter().copied()) {
        Some(suggestion) => format!("did you mean {suggestion}?"),
        None if prefix.is_empty() => "expected permissive or an action, such as run_tasks".into(),
        None => format!("expected {}", known.join(" or ")),
    };
    Err(field_error(
        format!("{prefix}{key}"),
        format!("unknown key; {advice}"),
    ))
}

fn parse_actions(value: &Value) -> Result<Acls, FieldError> {
    let Value::Object(fields) = value else {
        return Err(field_error("acls", "expected a JSON object"));
    };
    let mut known: Vec<&str> = Action::ALL.iter().map(|it| it.row().key).collect();
    known.push("permissive");
    known.extend(REMOVED_KEYS.map(|(key, _)| key));
    check_keys(fields, "", &known)?;
    let mut acls = Acls {
        permissive: None,
        rules: BTreeMap::new(),
    };
    for (key, value) in fields {
        if key == "permissive" {
            let permissive = value.as_bool();
            acls.permissive =
                Some(permissive.ok_or_else(|| field_error(key, "expected true or false"))?);
            continue;
        }
        let Some(action) = Action::ALL.iter().find(|it| it.row().key == *key) else {
            continue;
        };
        let Value::Array(list) = value else {
            return Err(field_error(key, "expected an array of rules"));
        };
        let rules = list.iter().enumerate();
        let rules =
            rules.map(|(index, it)| parse_rule(it, &format!("{key}[{index}]"), &action.row()));
        acls.rules.insert(*action, rules.collect::<Result<_, _>>()?);
    }
    // `{}` is valid in Mesos too, so it keeps its meaning.
    let is_for_mesos = acls.rules.is_empty()
        || acls.rules.keys().any(|action| !action.is_tepui_specific())
        || REMOVED_KEYS
            .iter()
            .any(|(key, _)| fields.contains_key(*key));
    if is_for_mesos {
        acls.permissive.get_or_insert(true);
    }
    Ok(acls)
}

fn parse_rule(value: &Value, path: &str, info: &ActionInfo) -> Result<AclRule, FieldError> {
    let Value::Object(fields) = value else {
        return Err(field_error(path, "expected an object"));
    };
    check_keys(fields, &format!("{path}."), &["principals", info.field])?;
    let parse_field = |name: &str, kind: ObjectKind| {
        let field = format!("{path}.{name}");
        match fields.get(name) {
            Some(Value::Object(entity)) => parse_entity(entity, &field, kind),
            Some(_) => Err(field_error(field, EXPECTED_ENTITY)),
            None => Err(field_error(
                field,
                format!("missing field: {EXPECTED_ENTITY}"),
            )),
        }
    };
    let principals = parse_field("principals", ObjectKind::Principals)?;
    let objects = parse_field(info.field, info.objects)?;
    validate_objects(&objects, info, &format!("{path}.{}", info.field))?;
    let objects = match (objects, info.objects) {
        (AclEntity::Some(names), ObjectKind::Roles | ObjectKind::Secrets) => {
            AclEntity::Some(split_wildcards(names))
        }
        (objects, _) => objects,
    };
    Ok(AclRule {
        principals,
        objects,
    })
}

const EXPECTED_ENTITY: &str =
    r#"expected {"type": "ANY"}, {"type": "NONE"} or {"values": ["..."]}"#;

fn parse_entity(
    fields: &Map<String, Value>,
    path: &str,
    kind: ObjectKind,
) -> Result<AclEntity, FieldError> {
    check_keys(fields, &format!("{path}."), &["type", "values"])?;
    let names = fields.get("values").map(|it| parse_names(it, path, kind));
    let entity_type = fields.get("type").cloned().unwrap_or("SOME".into());
    match (entity_type.as_str(), names.transpose()?) {
        (Some("SOME"), Some(exact)) => {
            let prefixes = Vec::new();
            Ok(AclEntity::Some(NameSet { exact, prefixes }))
        }
        (Some("SOME"), None) => Err(field_error(path, EXPECTED_ENTITY)),
        (Some(name @ ("ANY" | "NONE")), Some(names)) if !names.is_empty() => Err(field_error(
            path,
            format!("type {name} matches everything, not only the values: remove type or values"),
        )),
        (Some("ANY"), _) => Ok(AclEntity::Any),
        (Some("NONE"), _) => Ok(AclEntity::None),
        _ => Err(field_error(
            path,
            format!("type is {entity_type}: {EXPECTED_ENTITY}"),
        )),
    }
}

/// Parses `values`, and rejects the names that would not match what their author meant.
fn parse_names(
    values: &Value,
    path: &str,
    kind: ObjectKind,
) -> Result<BTreeSet<String>, FieldError> {
    let invalid = || field_error(path, "values is not an array of strings");
    let parse_name = |value: &Value| {
        let name = value.as_str().ok_or_else(invalid)?;
        let is_wildcard =
            matches!(name, "ANY" | "NONE") || name == "*" && kind != ObjectKind::Roles;
        if is_wildcard {
            Err(field_error(
                path,
                format!("{name:?} in values is not a wildcard: {EXPECTED_ENTITY}"),
            ))
        } else if name != name.trim() {
            Err(field_error(
                path,
                format!("remove the spaces around the name {name:?}"),
            ))
        } else {
            Ok(name.to_owned())
        }
    };
    values
        .as_array()
        .ok_or_else(invalid)?
        .iter()
        .map(parse_name)
        .collect()
}

/// Rejects a rule that names objects which its action does not support.
fn validate_objects(objects: &AclEntity, info: &ActionInfo, path: &str) -> Result<(), FieldError> {
    let AclEntity::Some(names) = objects else {
        return Ok(());
    };
    match info.objects {
        ObjectKind::AnyOrNone => Err(field_error(
            path,
            r#"this action does not support named objects: expected {"type": "ANY"} or {"type": "NONE"}"#,
        )),
        ObjectKind::Paths => {
            let mut endpoints = names.exact.iter();
            match endpoints.find(|it| !ENDPOINTS.contains(&it.as_str())) {
                None => Ok(()),
                Some(endpoint) => Err(field_error(
                    path,
                    format!("{endpoint:?} is not one of {}", ENDPOINTS.join(", ")),
                )),
            }
        }
        ObjectKind::Secrets => {
            let is_mistake = |name: &&String| {
                let stem = name.strip_suffix("/%").unwrap_or(name);
                name.starts_with('/') || stem.ends_with(['/', '*', '%'])
            };
            match names.exact.iter().find(is_mistake) {
                None => Ok(()),
                Some(name) => Err(field_error(
                    path,
                    format!(
                        "{name:?}: expected a name such as db/password or a prefix such as db/%, \
                         without a leading slash"
                    ),
                )),
            }
        }
        ObjectKind::Principals | ObjectKind::Users | ObjectKind::Roles => Ok(()),
    }
}

/// Turns `a/%` wildcards into prefixes. `a/%` matches all descendants of `a`, but not `a` itself.
fn split_wildcards(names: NameSet) -> NameSet {
    let (prefixes, exact) = names
        .exact
        .into_iter()
        .partition::<Vec<_>, _>(|it| it.ends_with("/%"));
    let mut prefixes = prefixes;
    prefixes.iter_mut().for_each(|it| {
        it.pop();
    });
    NameSet {
        exact: exact.into_iter().collect(),
        prefixes,
    }
}
