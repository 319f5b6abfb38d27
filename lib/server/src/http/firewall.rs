//! `--firewall_rules`: the HTTP endpoints that an operator has disabled. A
//! [`RouteTable`](crate::http::routing::RouteTable) enforces them.

use crate::flags::{FlagValue, FlagValueError, ValueKind, value::reject_dropped_fields};
use serde_json::{Value, json};
use tepui_text_file::JsonFile;

const FORMAT: &str = r#"{"disabled_endpoints": {"paths": ["/files/browse"]}}"#;

/// The value of `--firewall_rules`.
#[derive(Debug, Clone, Default)]
pub struct FirewallRules {
    pub(super) disabled_paths: Vec<String>,
}

impl FlagValue for FirewallRules {
    const KIND: ValueKind = ValueKind::Json;

    fn parse(text: &str) -> Result<FirewallRules, FlagValueError> {
        let file = JsonFile::parse(text).map_err(|error| format!("expected {FORMAT}: {error}"))?;
        let endpoints = file.value.get("disabled_endpoints");
        let paths = match endpoints.and_then(|it| it.get("paths")) {
            Some(Value::Array(paths)) => paths.as_slice(),
            None if file.value.is_object() && endpoints.is_none_or(Value::is_object) => &[],
            _ => return Err(format!("expected {FORMAT}").into()),
        };
        reject_dropped_fields(&file, &json!({ "disabled_endpoints": { "paths": paths } }))?;
        let disabled_paths = paths.iter().map(|path| match path.as_str() {
            Some(path)
                if !path.is_empty() && !path.contains(['?', '*']) && !path.contains("/..") =>
            {
                Ok(path.to_owned())
            }
            _ => Err(format!(
                "disabled_endpoints.paths: {path} is invalid: expected a path such as \
                 \"/files/browse\", without a query, wildcard or \"..\""
            )),
        });
        Ok(FirewallRules {
            disabled_paths: disabled_paths.collect::<Result<_, _>>()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_may_be_empty() {
        for text in ["{}", r#"{"disabled_endpoints": {}}"#] {
            assert!(
                FirewallRules::parse(text)
                    .unwrap()
                    .disabled_paths
                    .is_empty()
            );
        }
    }

    #[test]
    fn rules_that_would_disable_nothing_are_errors() {
        for (text, expected) in [
            ("[]", "expected {"),
            (r#"{"disabled_endpoints": ["/a"]}"#, "expected {"),
            (r#"{"disabled_endpoints": {"paths": "/a"}}"#, "expected {"),
            (r#"{"disabled": {"paths": ["/a"]}}"#, "disabled: unknown"),
            (
                r#"{"disabled_endpoints": {"path": ["/a"]}}"#,
                "path[0]: unknown",
            ),
            (r#"{"disabled_endpoints": {"paths": [1]}}"#, "1 is invalid"),
            (r#"{"disabled_endpoints": {"paths": ["/a/*"]}}"#, "wildcard"),
        ] {
            let error = FirewallRules::parse(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
