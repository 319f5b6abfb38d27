//! Lists the stated demand that wants new nodes, for `/tepui/v1/demand`.

use serde_json::json;
use tepui_auth::acls::Action;
use tepui_auth::users::effective_user;
use tepui_model::id::Principal;
use tepui_workload::demand::{StatedDemand, WorkloadDemand};

use crate::machine::Machine;

/// Maximum number of workloads. They are copied on the state machine's thread.
const MAX_WORKLOADS: usize = 4096;

impl Machine {
    /// Returns the JSON of the demand whose framework and role the principal may view.
    pub(crate) fn render_demand(&self, principal: Option<&Principal>) -> String {
        let rules = &self.config.authorizer;
        let may = |action, object: &str| rules.is_authorized(principal, action, Some(object));
        let wanted = self.demands.iter().filter_map(|demand| {
            let workload = demand
                .workload
                .as_ref()
                .filter(|workload| workload.wants_nodes)?;
            let info = self.framework_infos.get(&demand.room.framework)?;
            let is_visible = may(Action::ViewFrameworks, effective_user(&info.user))
                && may(Action::ViewRoles, demand.room.role.as_str());
            is_visible.then_some((demand, workload))
        });
        let mut stated = StatedDemand::default();
        for (demand, workload) in wanted.take(MAX_WORKLOADS) {
            let waiting = stated
                .frameworks
                .entry(demand.room.framework.to_string())
                .or_default();
            if demand.count > 0 && !workload.is_delayed {
                waiting.push(WorkloadDemand {
                    role: demand.room.role.to_string(),
                    pending: demand.count,
                    ..workload.demand.clone()
                });
            }
        }
        json!(stated).to_string()
    }
}
