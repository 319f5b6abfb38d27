//! Words the service scheduler's field errors as the user's file does. The API reports them by
//! Marathon's paths, such as `/apps(0)/container/volumes(1)/containerPath`.

use crate::commands::service::definition::{is_group, resolve_id};
use serde_json::Value;
use std::fmt;
use tepui_operator_api::text;

/// The API's messages for a refused definition.
const API_MESSAGES: [&str; 2] = ["Object is not valid", "Invalid JSON"];

/// Why a scheduler has refused definitions.
#[derive(Debug)]
pub(crate) struct FieldErrors {
    /// Paths and messages.
    errors: Vec<(String, String)>,
    /// What was sent, if it is known.
    definitions: Vec<Value>,
}

impl FieldErrors {
    /// Reads a response of the form `{"message", "details": [{"path", "errors"}]}`.
    pub(crate) fn from_response(body: &Value) -> Option<FieldErrors> {
        let errors = body["details"].as_array()?.iter().flat_map(|detail| {
            let messages = detail["errors"].as_array().into_iter().flatten();
            let path = text(detail, "path");
            messages.filter_map(move |it| Some((path.to_owned(), it.as_str()?.to_owned())))
        });
        let errors = Vec::from_iter(errors);
        let is_refusal = API_MESSAGES.contains(&text(body, "message")) && !errors.is_empty();
        is_refusal.then_some(FieldErrors {
            errors,
            definitions: Vec::new(),
        })
    }

    /// Makes `error` name the services in `definitions`, if it is about their fields.
    pub(crate) fn attribute(mut error: anyhow::Error, definitions: &[Value]) -> anyhow::Error {
        if let Some(errors) = error.downcast_mut::<FieldErrors>() {
            errors.definitions = definitions.to_vec();
        }
        error
    }

    /// Returns `SERVICE: FIELD: MESSAGE`, without the parts that are unknown.
    fn describe<'a>(&'a self, mut path: &'a str, mut message: &'a str) -> String {
        let mut id = match &self.definitions[..] {
            [only] => text(only, "id").to_owned(),
            _ => String::new(),
        };
        while let Some((owner, rest)) = path.split_once(": /") {
            (id, path) = (owner.to_owned(), &path[path.len() - rest.len() - 1..]);
        }
        // An error in a group's built app has the app's ID as its path, and the field in its text.
        if let Some(app) = path.strip_prefix("/apps/").filter(|it| it.starts_with('/')) {
            id = app.to_owned();
            (path, message) = message.split_once(": ").unwrap_or(("", message));
        }
        let mut definitions = self.definitions.iter();
        let mut group = definitions.find(|it| it["id"] == id && is_group(it));
        let mut segments = path.split('/').filter(|it| !it.is_empty()).peekable();
        while let Some((key, index)) = segments.peek().copied().and_then(member_index) {
            segments.next();
            // Such a message names its service, and its path counts in the whole cluster.
            let is_named = message.starts_with("'/");
            group = group
                .filter(|_| !is_named)
                .and_then(|it| it[key].get(index));
            match group {
                Some(member) => id = resolve_id(text(member, "id"), &id),
                None if is_named => id.clear(),
                None => {}
            }
        }
        let field = Vec::from_iter(segments.map(format_segment)).join(".");
        let parts = [id.as_str(), &field, message];
        Vec::from_iter(parts.into_iter().filter(|it| !it.is_empty())).join(": ")
    }
}

/// Splits a segment such as `apps(2)`, which selects a service or a group.
fn member_index(segment: &str) -> Option<(&str, usize)> {
    let (key, index) = segment.strip_suffix(')')?.split_once('(')?;
    let is_member = ["apps", "groups", "app", "pod"].contains(&key);
    is_member.then_some((key, index.parse().ok()?))
}

/// Writes `volumes(0)` as `volumes[0]`.
fn format_segment(segment: &str) -> String {
    segment.replace('(', "[").replace(')', "]")
}

impl fmt::Display for FieldErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines = self.errors.iter().map(|it| self.describe(&it.0, &it.1));
        let mut lines = Vec::from_iter(lines);
        lines.dedup();
        write!(f, "the definition is not valid:\n  {}", lines.join("\n  "))
    }
}

impl std::error::Error for FieldErrors {}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn errors_name_the_service_and_the_field_of_the_file() {
        let app = json!({"id": "/db"});
        let group =
            json!({"id": "/g", "groups": [{"id": "h", "apps": [{"id": "a"}, {"id": "b"}]}]});
        let both = &[app, group][..];
        let (one, nested) = both.split_at(1);
        for (definitions, path, message, expected) in [
            (
                one,
                "/container/volumes(0)/mode",
                "m",
                "/db: container.volumes[0].mode: m",
            ),
            (one, "/", "m", "/db: m"),
            (one, "/app(0)", "m", "/db: m"),
            (nested, "/groups(0)/apps(1)/cpus", "m", "/g/h/b: cpus: m"),
            (nested, "/apps//g/h/a", "/role: m", "/g/h/a: role: m"),
            (
                nested,
                "/groups(0)/apps(1)/container",
                "'/x' m",
                "container: '/x' m",
            ),
            (both, "/db: /cpus", "m", "/db: cpus: m"),
            (both, "/g: /groups(0)/id", "m", "/g/h: id: m"),
            (both, "/g: /g/h/a: /mem", "m", "/g/h/a: mem: m"),
            (&[][..], "/instances", "m", "instances: m"),
        ] {
            let details = json!([{"path": path, "errors": [message]}]);
            let body = json!({"message": "Object is not valid", "details": details});
            let error = FieldErrors::from_response(&body).unwrap();
            assert_eq!(
                FieldErrors::attribute(error.into(), definitions).to_string(),
                format!("the definition is not valid:\n  {expected}")
            );
        }
    }
}
