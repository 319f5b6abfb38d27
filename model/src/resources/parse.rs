//! Parser for the resource text format `name(role):value;...`, used in flags and by operators.

use super::{Error, Ranges, Reservation, Resource, Resources, Scalar, Set, Value};
use crate::{Role, wire};

impl Resources {
    /// Parses a resource list such as
    /// `cpus:4;mem(role):10;ports:[1-2,5-9];set:{a,b}`, or a JSON array of `Resource` messages.
    ///
    /// Disk and memory are in MB. A resource without a role is reserved for `default_role`, or
    /// unreserved if that is `*`. Whitespace around tokens is ignored.
    ///
    /// # Errors
    /// Returns the invalid entry and the expected format.
    pub fn parse(text: &str, default_role: &str) -> Result<Resources, Error> {
        if text.trim_start().starts_with('[') {
            return parse_json(text, default_role);
        }
        let mut resources = Resources::new();
        for part in text.split(';') {
            let part = part.trim();
            // Skip empty entries, such as the one after a trailing semicolon.
            if !part.is_empty() {
                resources.push(parse_resource(part, default_role)?);
            }
        }
        Ok(resources)
    }
}

fn parse_json(text: &str, default_role: &str) -> Result<Resources, Error> {
    // The JSON codec only decodes messages, so wrap the array in `Request`, which has just
    // resources and an agent ID.
    let message = format!("{{\"resources\":{text}}}");
    let list: wire::Request = tepui_proto::json::decode(message.as_bytes())
        .map_err(|error| Error::Json(error.to_string()))?;
    Resources::from_wire_with_role(&list.resources, default_role)
}

fn parse_resource(part: &str, default_role: &str) -> Result<Resource, Error> {
    let syntax_error = |fault| Error::Text {
        text: part.to_owned(),
        fault,
    };
    let (name_and_role, value) = part
        .split_once(':')
        .ok_or_else(|| syntax_error("missing ':'"))?;
    let name_and_role = name_and_role.trim();
    let (name, role) = match name_and_role.split_once('(') {
        None => (name_and_role, default_role),
        Some((name, rest)) => {
            let role = rest.strip_suffix(')');
            (
                name.trim(),
                role.ok_or_else(|| syntax_error("missing ')'"))?.trim(),
            )
        }
    };
    if name.is_empty() {
        return Err(syntax_error("missing name"));
    }
    let value = parse_value(name, value).map_err(|it| match it {
        ValueParseError::Syntax(fault) => syntax_error(fault),
        ValueParseError::Invalid(error) => error,
    })?;
    let resource = Resource::new(name, value);
    if role == "*" {
        return Ok(resource);
    }
    let role = Role::new(role).map_err(|source| Error::Role {
        name: name.to_owned(),
        source,
    })?;
    Ok(resource.with_reservation(Reservation::new_static(role)))
}

/// The reason a value in text format is rejected.
pub(crate) enum ValueParseError {
    /// The value is malformed.
    Syntax(&'static str),
    /// The value is well-formed but invalid.
    Invalid(Error),
}

impl From<Error> for ValueParseError {
    fn from(error: Error) -> ValueParseError {
        ValueParseError::Invalid(error)
    }
}

/// Parses a scalar, ranges in `[]` or a set in `{}`.
pub(crate) fn parse_value(name: &str, text: &str) -> Result<Value, ValueParseError> {
    let text = text.trim();
    if let Some(rest) = text.strip_prefix('[') {
        let inner = rest
            .strip_suffix(']')
            .ok_or(ValueParseError::Syntax("missing ']'"))?;
        let mut intervals = Vec::new();
        for part in split_list(inner) {
            let bounds = part.split_once('-').and_then(|(begin, end)| {
                Some((begin.trim().parse().ok()?, end.trim().parse().ok()?))
            });
            intervals.push(bounds.ok_or(ValueParseError::Syntax(
                "a range is not of the form first-last",
            ))?);
        }
        return Ok(Ranges::new(name, intervals)?.into());
    }
    if let Some(rest) = text.strip_prefix('{') {
        let inner = rest
            .strip_suffix('}')
            .ok_or(ValueParseError::Syntax("missing '}'"))?;
        return Ok(Set::new(name, split_list(inner))?.into());
    }
    let amount = text.parse().map_err(|_| {
        ValueParseError::Syntax("the value is neither a number, nor ranges in [], nor a set in {}")
    })?;
    Ok(Scalar::from_f64(name, amount)?.into())
}

fn split_list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|it| !it.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_all_value_types() {
        let text = " cpus:4 ; mem(role):10.5;ports:[ 5-9 , 1-2,3-4];set:{ b,a };";
        let resources = Resources::parse(text, "*").unwrap();
        let formatted = "cpus:4; mem(role):10.5; ports:[1-9]; set:{a, b}";
        assert_eq!(resources.to_string(), formatted);
        assert_eq!(Resources::parse(formatted, "*").unwrap(), resources);
        assert_eq!(Resources::parse("", "*").unwrap(), Resources::new());
    }

    #[test]
    fn parses_json_array() {
        let text = r#" [{"name":"cpus","type":"SCALAR","scalar":{"value":4}},
            {"name":"disk","type":"SCALAR","scalar":{"value":1},"role":"b"},
            {"name":"ports","type":"RANGES","ranges":{"range":[{"begin":1,"end":2}]}}]"#;
        let resources = Resources::parse(text, "a").unwrap();
        assert_eq!(
            resources,
            Resources::parse("cpus(a):4;disk(b):1;ports(a):[1-2]", "*").unwrap()
        );
        for bad in [
            "[",
            "[1]",
            r#"[{"type":"SCALAR"}]"#,
            r#"[{"name":"cpus","type":"SCALAR"}]"#,
        ] {
            assert!(Resources::parse(bad, "*").is_err(), "{bad}");
        }
    }

    #[test]
    fn default_role_applies_when_no_role_is_given() {
        let resources = Resources::parse("cpus:4;mem(*):10;disk(b):1", "a").unwrap();
        assert_eq!(resources.to_string(), "cpus(a):4; mem:10; disk(b):1");
    }

    #[test]
    fn same_kinds_are_summed_and_empty_resources_removed() {
        let resources = Resources::parse("cpus:1;cpus(a):1;cpus:2;mem:0", "*").unwrap();
        assert_eq!(resources.to_string(), "cpus:3; cpus(a):1");
    }

    #[test]
    fn parse_errors_name_the_cause() {
        for (bad, expected) in [
            ("cpus", "missing ':'"),
            (":4", "missing name"),
            ("cpus(a:4", "missing ')'"),
            ("cpus(a b):4", "white space"),
            ("cpus:four", "neither"),
            ("cpus:-1", "at least 0"),
            ("cpus:NaN", "finite"),
            ("cpus:inf", "finite"),
            ("cpus:1e300", "1e12"),
            ("ports:[1-2", "missing ']'"),
            ("ports:[1]", "first-last"),
            ("ports:[2-1]", "before it begins"),
            ("set:{a", "missing '}'"),
            ("set:{a,a}", "twice"),
        ] {
            let message = Resources::parse(bad, "*").unwrap_err().to_string();
            assert!(message.contains(expected), "{bad}: {message}");
        }
    }
}
