//! Parser for the JSON format of the Mesos `--credentials` and `--credential` files.

use serde_json::Value;

/// Parses principals and secrets. An error gives the location but never quotes the content.
pub(crate) fn parse_credentials(text: &str) -> Result<Vec<(String, String)>, String> {
    let value: Value = serde_json::from_str(text)
        .map_err(|error| format!("line {}, column {}", error.line(), error.column()))?;
    let Some(list) = value.get("credentials") else {
        return Ok(vec![parse_credential(&value, "")?]);
    };
    let list = list.as_array().ok_or("credentials is not an array")?;
    let pairs = list.iter().enumerate();
    pairs
        .map(|(index, entry)| parse_credential(entry, &format!("credentials[{index}].")))
        .collect()
}

/// Parses one principal and its secret. `path` is the prefix for field names in errors.
fn parse_credential(entry: &Value, path: &str) -> Result<(String, String), String> {
    let field = |name: &str| {
        let text = entry.get(name).and_then(Value::as_str).map(str::to_owned);
        text.ok_or_else(|| format!("{path}{name} is not a string"))
    };
    Ok((field("principal")?, field("secret")?))
}
