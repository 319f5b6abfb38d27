//! Lists the room that is withheld on agents, for `/tepui/v1/claims`.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::json;
use tepui_allocator::Claim;
use tepui_auth::acls::Action;
use tepui_auth::users::effective_user;
use tepui_model::id::{AgentId, Principal};
use tepui_model::time::Instant;
use tepui_model::truncate::{MAX_NAME, truncate_str};

use crate::machine::Machine;
use crate::offers::claims::ClaimPurpose;
use crate::offers::demand::DemandId;

/// Maximum number of reports. They are built on the state machine's thread.
const MAX_REPORTS: usize = 4096;

/// Why room is withheld.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ClaimKind {
    /// It is kept for a replacement or a daemon.
    Kept,
    /// It is being freed from idle offers or victims.
    Freed,
    /// It is collected for a large task.
    Hold,
    /// It is collected for members of a gang.
    Gang,
}

/// Room on an agent that is withheld for a framework in a role.
#[derive(Clone, Debug, Serialize)]
pub struct ClaimReport {
    /// The agent.
    pub agent_id: String,
    /// The framework that it is for.
    pub framework_id: String,
    /// The role that it is for.
    pub role: String,
    /// Why it is withheld.
    pub kind: ClaimKind,
    /// The name of the workload that it is for; empty if that is unknown.
    pub workload: String,
    /// The amounts, of which some may still be in use.
    pub resources: BTreeMap<String, f64>,
    /// The time until it ends at the latest.
    pub expires_in_seconds: f64,
}

impl Machine {
    /// Returns the holds, and then the claims, up to a limit.
    pub fn claim_reports(&self) -> Vec<ClaimReport> {
        let holds = self.holds.iter().map(|(agent_id, it)| {
            let kind = it.gang_size.map_or(ClaimKind::Hold, |_| ClaimKind::Gang);
            self.report(agent_id, &it.room, (kind, Some(it.demand)), it.expires_at)
        });
        let claims = self.claims.iter().flat_map(|(agent_id, claims)| {
            claims.iter().map(move |it| {
                let cause = match it.purpose {
                    ClaimPurpose::Kept { .. } => (ClaimKind::Kept, None),
                    ClaimPurpose::Demand(id) => (ClaimKind::Freed, Some(id)),
                    ClaimPurpose::Guarantee => (ClaimKind::Freed, None),
                };
                self.report(agent_id, &it.room, cause, it.expires_at)
            })
        });
        holds.chain(claims).take(MAX_REPORTS).collect()
    }

    fn report(
        &self,
        agent_id: &AgentId,
        room: &Claim,
        (kind, demand): (ClaimKind, Option<DemandId>),
        expires_at: Instant,
    ) -> ClaimReport {
        let demand = demand.and_then(|it| self.demands.get(&room.framework, it));
        let amounts = room
            .amounts
            .iter()
            .map(|(name, it)| (name.to_string(), it.as_f64()));
        ClaimReport {
            agent_id: agent_id.to_string(),
            framework_id: room.framework.to_string(),
            role: room.role.to_string(),
            kind,
            workload: truncate_str(demand.map_or("", |it| it.name()), MAX_NAME).into_owned(),
            resources: amounts.collect(),
            expires_in_seconds: expires_at.saturating_since(self.now).as_secs_f64(),
        }
    }

    /// Returns the reports whose framework and role the principal may view, in JSON.
    pub(crate) fn render_claims(&self, principal: Option<&Principal>) -> String {
        let rules = &self.config.authorizer;
        let may = |action, object: &str| rules.is_authorized(principal, action, Some(object));
        let mut claims = self.claim_reports();
        claims.retain(|it| {
            let info = self.framework_infos.get(it.framework_id.as_str());
            info.is_some_and(|it| may(Action::ViewFrameworks, effective_user(&it.user)))
                && may(Action::ViewRoles, &it.role)
        });
        json!({ "claims": claims }).to_string()
    }
}
