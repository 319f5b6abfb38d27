//! What the cluster autoscaler publishes in the state service. Any principal can write variables
//! of these names, so only those of a principal that could do an autoscaler's work count.

use crate::view::authorization::Approver;
use serde_json::{Value, json};
use tepui_master_machine::{
    auth::acls::{Action, Authorizer},
    model::Principal,
};
use tepui_protocol::log;
use tepui_state::ClusterState;

const LEADER_VARIABLE: &str = "tepui/autoscaler/leader";
const STATUS_VARIABLE: &str = "tepui/autoscaler/status";
pub(crate) const EVENTS_VARIABLE: &str = "tepui/autoscaler/events";

/// Returns whether the variables of `principal` may speak for the autoscaler. All clients share the
/// empty principal if frameworks are not authenticated, and none can write its variables otherwise.
pub(crate) fn is_trusted(authorizer: &Authorizer, principal: &str) -> bool {
    principal.is_empty()
        || authorizer.is_authorized(Some(&Principal::from(principal)), Action::DrainAgents, None)
}

/// Returns the response of `/tepui/v1/autoscaler`.
pub fn render(state: &ClusterState, authorizer: &Authorizer, approver: &Approver) -> Value {
    let mut leaders = state.variables_with_prefix(LEADER_VARIABLE);
    let leader =
        leaders.find(|it| it.name == LEADER_VARIABLE && is_trusted(authorizer, &it.principal));
    let Some(leader) = leader else {
        return json!({ "running": false });
    };
    let status = state.variable(&leader.principal, STATUS_VARIABLE);
    let mut response = json!({
        "running": true,
        "leader": String::from_utf8_lossy(&leader.value),
        "principal": leader.principal,
    });
    response["status"] = parse_status(status.map(|it| &**it));
    if !approver.can_view_all_workloads() {
        redact(&mut response["status"]);
        response["redacted"] = true.into();
    }
    response
}

/// Returns the status, or an empty one with a warning.
fn parse_status(variable: Option<&log::Variable>) -> Value {
    let warning = match variable.map(|it| serde_json::from_slice::<Value>(&it.value)) {
        Some(Ok(status)) if status["pools"].is_array() => return status,
        Some(_) => "the variable tepui/autoscaler/status does not hold an autoscaler's status",
        None => "the autoscaler has not published its status yet",
    };
    json!({ "pools": [], "demand": [], "waiting": 0, "unmet": 0, "warnings": [warning] })
}

/// Empties the parts of a status that can name workloads or frameworks.
fn redact(status: &mut Value) {
    fn items<'a>(
        parent: &'a mut Value,
        key: &str,
    ) -> impl Iterator<Item = &'a mut Value> + use<'a> {
        let items = parent.get_mut(key).and_then(Value::as_array_mut);
        items.into_iter().flatten()
    }
    status["demand"] = json!([]);
    status["warnings"] = json!([]);
    let nodes = items(status, "pools").flat_map(|it| items(it, "nodes"));
    for reason in nodes.filter_map(|it| it.get_mut("reason")) {
        *reason = "".into();
    }
}
