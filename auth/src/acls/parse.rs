//! The JSON of `--acls`: an array of rules for each action, and `permissive`.

use super::{Acls, Action, ENDPOINTS, Entity, Error, Names, Objects, Row, Rule};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

fn wrong(field: impl Into<String>, problem: impl Into<String>) -> Error {
    Error::Field {
        field: field.into(),
        problem: problem.into(),
    }
}

pub(super) fn acls(text: &str) -> Result<(Acls, Vec<String>), Error> {
    // Some editors begin a file with a mark.
    let text = text.trim_start_matches('\u{feff}');
    let value: Value = serde_json::from_str(text).map_err(|error| Error::Syntax {
        line: error.line(),
        column: error.column(),
        problem: error.to_string(),
    })?;
    let Value::Object(fields) = value else {
        return Err(wrong("acls", "expected a JSON object"));
    };
    let mut acls = Acls {
        permissive: true,
        rules: BTreeMap::new(),
    };
    let mut ignored = Vec::new();
    for (key, value) in fields {
        if key == "permissive" {
            let found = value.as_bool();
            acls.permissive = found.ok_or_else(|| wrong(key, "expected true or false"))?;
            continue;
        }
        let Some(action) = Action::ALL.iter().find(|it| it.row().key == key) else {
            ignored.push(key);
            continue;
        };
        let Value::Array(list) = value else {
            return Err(wrong(key, "expected an array of rules"));
        };
        let rules = list.iter().enumerate();
        let rules = rules.map(|(index, it)| rule(it, &format!("{key}[{index}]"), &action.row()));
        acls.rules.insert(*action, rules.collect::<Result<_, _>>()?);
    }
    Ok((acls, ignored))
}

fn rule(value: &Value, path: &str, row: &Row) -> Result<Rule, Error> {
    let Value::Object(fields) = value else {
        return Err(wrong(path, "expected an object"));
    };
    let side = |name: &str| {
        let field = format!("{path}.{name}");
        match fields.get(name) {
            Some(Value::Object(it)) => entity(it, &field),
            Some(_) => Err(wrong(field, EXPECTED)),
            None => Err(wrong(field, format!("it is missing: {EXPECTED}"))),
        }
    };
    let (principals, objects) = (side("principals")?, side(row.field)?);
    check_objects(&objects, row, &format!("{path}.{}", row.field))?;
    let objects = match (objects, row.objects) {
        (Entity::Some(names), Objects::Roles) => Entity::Some(with_descendants(names)),
        (objects, _) => objects,
    };
    Ok(Rule {
        principals,
        objects,
    })
}

const EXPECTED: &str = r#"expected {"type": "ANY"}, {"type": "NONE"} or {"values": ["..."]}"#;

fn entity(fields: &Map<String, Value>, path: &str) -> Result<Entity, Error> {
    match fields.get("type") {
        None => {}
        Some(Value::String(kind)) => match kind.as_str() {
            "ANY" => return Ok(Entity::Any),
            "NONE" => return Ok(Entity::None),
            "SOME" => {}
            _ => return Err(wrong(path, format!("type is {kind:?}: {EXPECTED}"))),
        },
        Some(_) => return Err(wrong(path, EXPECTED)),
    }
    let exact = match fields.get("values") {
        None => Some(Default::default()),
        Some(Value::Array(values)) => {
            let text = |it: &Value| it.as_str().map(str::to_owned);
            values.iter().map(text).collect()
        }
        Some(_) => None,
    };
    let exact = exact.ok_or_else(|| wrong(path, "values is not an array of strings"))?;
    let below = Vec::new();
    Ok(Entity::Some(Names { exact, below }))
}

/// Some rules cannot name what they are about.
fn check_objects(objects: &Entity, row: &Row, path: &str) -> Result<(), Error> {
    let Entity::Some(names) = objects else {
        return Ok(());
    };
    match row.objects {
        Objects::Whole => Err(wrong(
            path,
            r#"it is about all of them: expected {"type": "ANY"} or {"type": "NONE"}"#,
        )),
        Objects::Paths => {
            let mut unknown = names.exact.iter();
            match unknown.find(|it| !ENDPOINTS.contains(&it.as_str())) {
                None => Ok(()),
                Some(path_of_rule) => Err(wrong(
                    path,
                    format!("{path_of_rule:?} is none of {}", ENDPOINTS.join(", ")),
                )),
            }
        }
        Objects::Principals | Objects::Users | Objects::Roles => Ok(()),
    }
}

/// `a/%` is everything below `a`, and not `a`.
fn with_descendants(names: Names) -> Names {
    let (below, exact) = names
        .exact
        .into_iter()
        .partition::<Vec<_>, _>(|it| it.ends_with("/%"));
    let mut below = below;
    below.iter_mut().for_each(|it| {
        it.pop();
    });
    Names {
        exact: exact.into_iter().collect(),
        below,
    }
}
