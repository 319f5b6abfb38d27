//! The EXPLAIN call: reports why a framework or role is, or is not, offered resources.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use tepui_allocator::{
    AgentGroup, AllocationExplanation, AllocationReason, ClientExplanation, MAX_LISTED_AGENTS,
};
use tepui_auth::acls::Action;
use tepui_auth::users::effective_user;
use tepui_model::Quantities;
use tepui_model::id::{AgentId, FrameworkId, Principal};
use tepui_model::operator::{self, explanation};
use tepui_model::role::Role;
use tepui_model::time::Instant;

use crate::input::RequestId;
use crate::machine::Machine;
use crate::operator_calls::OperatorRejection;
use crate::output::{Destination, MessageBody, OutboxMessage, ResponseStatus, SendCondition};

/// Maximum number of (agent, allocator client) pairs examined; takes on the order of 10 ms.
const EXPLAIN_BUDGET: usize = 30_000;

impl Machine {
    /// Handles EXPLAIN for a framework, a role, or a framework in a role.
    ///
    /// The request is rejected if it names neither, or if the framework is unknown; the API handler
    /// adds the field name that its clients use. Frameworks that `principal` may not view appear
    /// only anonymously, as the reason why others lack resources.
    pub(crate) fn handle_explain(
        &mut self,
        reply: RequestId,
        principal: Option<&Principal>,
        framework_id: Option<&FrameworkId>,
        role: Option<&Role>,
    ) {
        match self.build_explanation(principal, framework_id, role) {
            Ok(explanation) => self.output.messages.push(OutboxMessage {
                to: Destination::Reply(reply),
                message: MessageBody::Explanation(Box::new(explanation)),
                condition: SendCondition::Committed,
            }),
            Err(rejection) => self.respond_when(
                reply,
                rejection.status,
                rejection.message,
                SendCondition::LeadershipConfirmed,
            ),
        }
    }

    fn build_explanation(
        &mut self,
        principal: Option<&Principal>,
        framework_id: Option<&FrameworkId>,
        role: Option<&Role>,
    ) -> Result<operator::Explanation, OperatorRejection> {
        if framework_id.is_none() && role.is_none() {
            return Err(OperatorRejection::new(
                ResponseStatus::BadRequest,
                "expected a framework, a role, or both",
            ));
        }
        if let Some(id) = framework_id
            && !self.is_framework_live(id)
        {
            let message = format!("no framework '{id}' is active");
            return Err(OperatorRejection::new(ResponseStatus::NotFound, message));
        }
        let mut explanation = self
            .allocator
            .explain(self.now, framework_id, role, EXPLAIN_BUDGET);
        let viewer = ExplainViewer::new(self, principal);
        explanation
            .clients
            .retain(|it| viewer.can_view_framework(&it.framework));
        if self.config.authorizer.teams().is_some() {
            // A shared scheduler is in the roles of all teams.
            (explanation.clients)
                .retain(|it| viewer.is_authorized(Action::ViewRoles, it.role.as_str()));
        }
        Ok(to_wire(&explanation, self.now, &viewer))
    }
}

/// The requesting principal: decides which frameworks and roles the response shows, and how it
/// names them.
struct ExplainViewer<'a> {
    machine: &'a Machine,
    principal: Option<&'a Principal>,
    /// Number of frameworks with each name.
    name_counts: BTreeMap<&'a str, usize>,
    agent_sizes: OnceCell<Vec<Quantities>>,
}

impl<'a> ExplainViewer<'a> {
    fn new(machine: &'a Machine, principal: Option<&'a Principal>) -> ExplainViewer<'a> {
        let mut name_counts = BTreeMap::new();
        for info in machine.framework_infos.values() {
            *name_counts.entry(info.name.as_str()).or_default() += 1;
        }
        ExplainViewer {
            machine,
            principal,
            name_counts,
            agent_sizes: OnceCell::new(),
        }
    }

    /// Returns the total resources of the agents. Equal totals are decoded only once.
    fn agent_sizes(&self) -> &[Quantities] {
        self.agent_sizes.get_or_init(|| {
            let mut seen = BTreeSet::new();
            let agents = self.machine.state.agents().map(|(_, it)| it);
            let distinct = agents.filter(|&it| seen.insert(it.total_cache_key()));
            distinct.map(|it| it.resources().quantities()).collect()
        })
    }

    fn is_authorized(&self, action: Action, object: &str) -> bool {
        let rules = &self.machine.config.authorizer;
        rules.is_authorized(self.principal, action, Some(object))
    }

    fn can_view_framework(&self, framework: &FrameworkId) -> bool {
        let info = self.machine.framework_infos.get(framework);
        info.is_none_or(|it| self.is_authorized(Action::ViewFrameworks, effective_user(&it.user)))
    }

    /// Returns the reason without the roles that the principal may not view.
    fn redact_reason(&self, reason: &AllocationReason) -> AllocationReason {
        let can_view_role = |role: &Role| self.is_authorized(Action::ViewRoles, role.as_str());
        let mut redacted = reason.clone();
        match &mut redacted {
            AllocationReason::Reserved(roles) => roles.retain(|role| can_view_role(role)),
            AllocationReason::QuotaHeadroom { shortfalls, .. } => {
                shortfalls.retain(|(role, _)| can_view_role(role))
            }
            _ => {}
        }
        redacted
    }

    /// Formats a framework in a role. Uses the framework's name, or its ID if the name is empty or
    /// ambiguous.
    fn display_name(&self, framework: &FrameworkId, role: &Role) -> String {
        let info = self.machine.framework_infos.get(framework);
        let name = info.map(|it| it.name.as_str());
        let name = name.filter(|it| !it.is_empty() && self.name_counts.get(it) == Some(&1));
        let name = if self.can_view_framework(framework) {
            name.unwrap_or(framework.as_str())
        } else {
            "another framework"
        };
        if self.is_authorized(Action::ViewRoles, role.as_str()) {
            format!("{name} in role {role}")
        } else {
            name.to_owned()
        }
    }
}

fn to_u64(number: usize) -> u64 {
    u64::try_from(number).unwrap_or(u64::MAX)
}

fn to_wire(
    explanation: &AllocationExplanation,
    now: Instant,
    viewer: &ExplainViewer<'_>,
) -> operator::Explanation {
    let clients = explanation.clients.iter();
    operator::Explanation {
        agents: to_u64(explanation.agents),
        agents_looked_at: to_u64(explanation.agents_examined),
        more_clients: to_u64(explanation.omitted_clients),
        complete: explanation.is_complete,
        clients: clients
            .map(|it| client_to_wire(it, explanation.agents, now, viewer))
            .collect(),
    }
}

/// Returns whether the group's reason rules out all `agents` of the cluster, even when they are idle.
/// The master knows only a framework's offer constraints and minimum offer, not its pending tasks.
fn fits_on_no_agent(
    viewer: &ExplainViewer<'_>,
    entry: &ClientExplanation,
    group: &AgentGroup,
    agents: usize,
) -> bool {
    match &group.reason {
        AllocationReason::ConstraintsNotMet(_) => {
            let groups = entry.groups.iter();
            let unmet =
                groups.filter(|it| matches!(it.reason, AllocationReason::ConstraintsNotMet(_)));
            unmet.map(|it| it.count).sum::<usize>() == agents
        }
        AllocationReason::TooSmall { minimum, .. } => {
            let sizes = viewer.agent_sizes();
            !sizes
                .iter()
                .any(|size| minimum.iter().any(|it| size.contains(it)))
        }
        _ => false,
    }
}

fn client_to_wire(
    entry: &ClientExplanation,
    agents: usize,
    now: Instant,
    viewer: &ExplainViewer<'_>,
) -> explanation::Client {
    let allocations = entry.allocations.iter().map(|entry| explanation::Gets {
        agent_id: AgentId::to_wire(&entry.agent),
        resources: entry.resources.unallocate().to_wire(),
    });
    let mut reasons: Vec<explanation::Reason> = Vec::new();
    for group in &entry.groups {
        let mut new = reason_to_wire(group, now, viewer);
        if fits_on_no_agent(viewer, entry, group, agents) {
            new.message = format!("fits on no agent: {}", new.message);
        }
        // Merge groups that differ only in which framework holds the resources, which may be hidden
        // from this principal.
        let is_held_by_others = matches!(
            group.reason,
            AllocationReason::Claimed { .. } | AllocationReason::FullyAllocated { .. }
        );
        let mut known = reasons.iter_mut();
        match known.find(|it| is_held_by_others && it.message == new.message) {
            Some(known) => {
                known.agents += new.agents;
                known.agent_ids.extend(new.agent_ids);
                known.agent_ids.truncate(MAX_LISTED_AGENTS);
            }
            None => reasons.push(new),
        }
    }
    reasons.extend(share_reason(viewer.machine, &entry.role));
    explanation::Client {
        framework_id: entry.framework.to_wire(),
        role: entry.role.as_str().to_owned(),
        place: entry.position.map(to_u64),
        dormant: entry.dormant,
        silent: entry.inactive_reason.map(str::to_owned),
        gets: allocations.collect(),
        reasons,
    }
}

/// Returns why the offers to a team's role are trimmed, with the figures of one agent.
fn share_reason(machine: &Machine, role: &Role) -> Option<explanation::Reason> {
    let directory = machine.config.authorizer.teams()?;
    let team = directory.team_of_role(role.as_str())?;
    let refusals = Vec::from_iter(machine.refused_teams.of_team(team, machine.now));
    let (example, refusal) = refusals.first()?;
    let listed = refusals.iter().take(MAX_LISTED_AGENTS);
    Some(explanation::Reason {
        reason: "TEAM_SHARE".to_owned(),
        message: refusal.to_string(),
        agents: to_u64(refusals.len()),
        example: example.to_wire(),
        agent_ids: listed.map(|(agent_id, _)| agent_id.to_wire()).collect(),
        ..explanation::Reason::default()
    })
}

fn reason_to_wire(
    group: &AgentGroup,
    now: Instant,
    viewer: &ExplainViewer<'_>,
) -> explanation::Reason {
    let seconds = |at: Instant| at.saturating_since(now).as_secs_f64();
    let redacted = viewer.redact_reason(&group.reason);
    let mut wire_reason = explanation::Reason {
        reason: redacted.name().to_owned(),
        message: redacted.describe(|framework, role| viewer.display_name(framework, role)),
        agents: to_u64(group.count),
        example: group
            .agents
            .first()
            .map(AgentId::to_wire)
            .unwrap_or_default(),
        agent_ids: group.agents.iter().map(AgentId::to_wire).collect(),
        first_ends_in_seconds: group.until.map(|(first, _)| seconds(first)),
        last_ends_in_seconds: group.until.map(|(_, last)| seconds(last)),
        ..explanation::Reason::default()
    };
    match &redacted {
        AllocationReason::QuotaLimit { role, .. } => {
            wire_reason.limit_of_role = Some(role.as_str().to_owned())
        }
        AllocationReason::QuotaHeadroom { shortfalls, .. } => {
            let shortfalls = shortfalls
                .iter()
                .map(|(role, shortfalls)| explanation::Lack {
                    role: role.as_str().to_owned(),
                    amount: shortfalls.as_f64(),
                });
            wire_reason.kept_for = shortfalls.collect();
        }
        AllocationReason::Claimed { role, framework }
        | AllocationReason::FullyAllocated { role, framework }
            if viewer.can_view_framework(framework) =>
        {
            wire_reason.by_role = viewer
                .is_authorized(Action::ViewRoles, role.as_str())
                .then(|| role.as_str().to_owned());
            wire_reason.by_framework_id = Some(framework.to_wire());
        }
        _ => {}
    }
    wire_reason
}
