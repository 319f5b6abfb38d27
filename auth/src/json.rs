//! The JSON forms of Mesos' `--credentials` and `--credential` files.

use serde_json::Value;

/// Principals and secrets; the error says where, never what.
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

/// One principal and its secret; `path` is where they stand.
fn parse_credential(entry: &Value, path: &str) -> Result<(String, String), String> {
    let field = |name: &str| {
        let text = entry.get(name).and_then(Value::as_str).map(str::to_owned);
        text.ok_or_else(|| format!("{path}{name} is not a string"))
    };
    Ok((field("principal")?, field("secret")?))
}
