//! Parser for the `--acls` JSON: an array of rules per action, and `permissive`.

use super::{
    AclEntity, AclError, AclRule, Acls, Action, ActionInfo, ENDPOINTS, NameSet, ObjectKind,
};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

fn field_error(field: impl Into<String>, reason: impl Into<String>) -> AclError {
    AclError::Field {
        field: field.into(),
        reason: reason.into(),
    }
}

pub(super) fn parse_acls(text: &str) -> Result<(Acls, Vec<String>), AclError> {
    // Some editors start a file with a byte order mark.
    let text = text.trim_start_matches('\u{feff}');
    let value: Value = serde_json::from_str(text).map_err(|error| AclError::Syntax {
        line: error.line(),
        column: error.column(),
        reason: error.to_string(),
    })?;
    let Value::Object(fields) = value else {
        return Err(field_error("acls", "expected a JSON object"));
    };
    let mut acls = Acls {
        permissive: true,
        rules: BTreeMap::new(),
    };
    let mut ignored = Vec::new();
    for (key, value) in fields {
        if key == "permissive" {
            let permissive = value.as_bool();
            acls.permissive =
                permissive.ok_or_else(|| field_error(key, "expected true or false"))?;
            continue;
        }
        let Some(action) = Action::ALL.iter().find(|it| it.row().key == key) else {
            ignored.push(key);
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
    Ok((acls, ignored))
}

fn parse_rule(value: &Value, path: &str, info: &ActionInfo) -> Result<AclRule, AclError> {
    let Value::Object(fields) = value else {
        return Err(field_error(path, "expected an object"));
    };
    let parse_field = |name: &str| {
        let field = format!("{path}.{name}");
        match fields.get(name) {
            Some(Value::Object(entity)) => parse_entity(entity, &field),
            Some(_) => Err(field_error(field, EXPECTED_ENTITY)),
            None => Err(field_error(
                field,
                format!("missing field: {EXPECTED_ENTITY}"),
            )),
        }
    };
    let (principals, objects) = (parse_field("principals")?, parse_field(info.field)?);
    validate_objects(&objects, info, &format!("{path}.{}", info.field))?;
    let objects = match (objects, info.objects) {
        (AclEntity::Some(names), ObjectKind::Roles) => AclEntity::Some(split_role_wildcards(names)),
        (objects, _) => objects,
    };
    Ok(AclRule {
        principals,
        objects,
    })
}

const EXPECTED_ENTITY: &str =
    r#"expected {"type": "ANY"}, {"type": "NONE"} or {"values": ["..."]}"#;

fn parse_entity(fields: &Map<String, Value>, path: &str) -> Result<AclEntity, AclError> {
    match fields.get("type") {
        None => {}
        Some(Value::String(kind)) => match kind.as_str() {
            "ANY" => return Ok(AclEntity::Any),
            "NONE" => return Ok(AclEntity::None),
            "SOME" => {}
            _ => {
                return Err(field_error(
                    path,
                    format!("type is {kind:?}: {EXPECTED_ENTITY}"),
                ));
            }
        },
        Some(_) => return Err(field_error(path, EXPECTED_ENTITY)),
    }
    let exact = match fields.get("values") {
        None => Some(Default::default()),
        Some(Value::Array(values)) => {
            let to_string = |it: &Value| it.as_str().map(str::to_owned);
            values.iter().map(to_string).collect()
        }
        Some(_) => None,
    };
    let exact = exact.ok_or_else(|| field_error(path, "values is not an array of strings"))?;
    let prefixes = Vec::new();
    Ok(AclEntity::Some(NameSet { exact, prefixes }))
}

/// Rejects a rule that names objects which its action does not support.
fn validate_objects(objects: &AclEntity, info: &ActionInfo, path: &str) -> Result<(), AclError> {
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
        ObjectKind::Principals | ObjectKind::Users | ObjectKind::Roles => Ok(()),
    }
}

/// Turns `a/%` wildcards into prefixes. `a/%` matches all descendants of `a`, but not `a` itself.
fn split_role_wildcards(names: NameSet) -> NameSet {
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
