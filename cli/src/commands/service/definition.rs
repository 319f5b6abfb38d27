//! Helpers for Marathon app and group definitions.

use crate::exit_code::FailureKind;
use anyhow::Result;
use serde_json::Value;
use tepui_operator_api::text;

/// The HTTP method and path to which a definition file is sent.
#[derive(Debug, PartialEq)]
pub(super) struct DeployRequest {
    pub(super) method: &'static str,
    pub(super) path: String,
    /// Whether the file defines a single app.
    pub(super) is_app: bool,
}

/// Chooses the request for a definition, depending on whether it is one app, a list of apps or a
/// group.
pub(super) fn create_request(body: &Value, update: bool) -> Result<DeployRequest> {
    let id = text(body, "id").trim_matches('/');
    let is_group = body.get("apps").is_some() || body.get("groups").is_some();
    let is_app = !is_group && body.is_object();
    let (method, path) = match (body, is_group) {
        (Value::Array(_), _) => ("PUT", "/v2/apps".to_owned()),
        (Value::Object(_), true) if update => ("PUT", format!("/v2/groups/{id}")),
        (Value::Object(_), true) => ("POST", "/v2/groups".to_owned()),
        (Value::Object(_), false) if id.is_empty() => {
            return Err(FailureKind::Usage
                .error("the service definition needs an id, such as \"id\": \"/shop/web\""));
        }
        (Value::Object(_), false) if update => ("PUT", format!("/v2/apps/{id}")),
        (Value::Object(_), false) => ("POST", "/v2/apps".to_owned()),
        _ => {
            return Err(FailureKind::Usage
                .error("the file must contain a service, a list of services or a group"));
        }
    };
    Ok(DeployRequest {
        method,
        path,
        is_app,
    })
}

/// Returns an app's definition without its runtime status and version fields.
pub(super) fn without_status_fields(app: &Value) -> Value {
    let mut app = app.clone();
    for field in [
        "deployments",
        "lastTaskFailure",
        "readinessCheckResults",
        "tasks",
        "tasksHealthy",
        "tasksRunning",
        "tasksStaged",
        "tasksUnhealthy",
        "version",
        "versionInfo",
    ] {
        if let Some(fields) = app.as_object_mut() {
            fields.remove(field);
        }
    }
    app
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn definition_kind_selects_method_and_path() {
        for (body, update, expected) in [
            (json!({"id": "/web"}), false, Some(("POST", "/v2/apps"))),
            (json!({"id": "/web"}), true, Some(("PUT", "/v2/apps/web"))),
            (
                json!({"id": "s", "apps": []}),
                false,
                Some(("POST", "/v2/groups")),
            ),
            (
                json!({"id": "s", "groups": []}),
                true,
                Some(("PUT", "/v2/groups/s")),
            ),
            (json!([{"id": "/web"}]), false, Some(("PUT", "/v2/apps"))),
            (json!({"cmd": "x"}), false, None),
            (json!("web"), false, None),
        ] {
            let actual = create_request(&body, update).ok();
            let actual = actual.as_ref().map(|it| (it.method, it.path.as_str()));
            assert_eq!(actual, expected, "{body}");
        }
    }
}
