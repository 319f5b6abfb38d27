//! EXPLAIN: why a framework or a role is offered what it is offered.

use std::collections::BTreeMap;

use tepui_allocator::{AgentGroup, Explained, Explanation, NAMED, Reason};
use tepui_auth::acls::Action;
use tepui_auth::users::effective;
use tepui_model::id::{AgentId, FrameworkId, Principal};
use tepui_model::operator::{self, explanation};
use tepui_model::role::Role;
use tepui_model::time::Instant;

use crate::input::RequestId;
use crate::machine::Machine;
use crate::operator_calls::Refused;
use crate::output::{Destination, Message, Needs, Outgoing, Status};

/// Agents times clients looked at: some ten milliseconds.
const WORK: usize = 30_000;

impl Machine {
    /// Answers for a framework, a role, or a framework in a role. What is refused is the
    /// framework, whose field the door names as its clients know it, or that there is neither.
    /// Of frameworks that `principal` may not see nothing is told but what others lack by them.
    pub(crate) fn explain(
        &mut self,
        reply: RequestId,
        principal: Option<&Principal>,
        framework_id: Option<&FrameworkId>,
        role: Option<&Role>,
    ) {
        match self.explanation(principal, framework_id, role) {
            Ok(answer) => self.out.send.push(Outgoing {
                to: Destination::Reply(reply),
                message: Message::Explanation(Box::new(answer)),
                needs: Needs::Committed,
            }),
            Err(it) => self.answer_needing(reply, it.status, it.message, Needs::Leadership),
        }
    }

    fn explanation(
        &mut self,
        principal: Option<&Principal>,
        framework_id: Option<&FrameworkId>,
        role: Option<&Role>,
    ) -> Result<operator::Explanation, Refused> {
        if framework_id.is_none() && role.is_none() {
            return Err(Refused::new(
                Status::BadRequest,
                "expected a framework, a role, or both",
            ));
        }
        if let Some(id) = framework_id
            && !self.is_live(id)
        {
            let message = format!("no framework '{id}' is active");
            return Err(Refused::new(Status::NotFound, message));
        }
        let mut answer = self.allocator.explain(self.now, framework_id, role, WORK);
        let reader = Reader::new(self, principal);
        answer.clients.retain(|it| reader.sees(&it.framework));
        Ok(to_wire(&answer, self.now, &reader))
    }
}

/// Who asks, and what frameworks are called to him.
struct Reader<'a> {
    machine: &'a Machine,
    principal: Option<&'a Principal>,
    /// How many frameworks have a name.
    named: BTreeMap<&'a str, usize>,
}

impl<'a> Reader<'a> {
    fn new(machine: &'a Machine, principal: Option<&'a Principal>) -> Reader<'a> {
        let mut named = BTreeMap::new();
        for info in machine.framework_infos.values() {
            *named.entry(info.name.as_str()).or_default() += 1;
        }
        Reader {
            machine,
            principal,
            named,
        }
    }

    fn may(&self, action: Action, object: &str) -> bool {
        let rules = &self.machine.config.rules;
        rules.permits(self.principal, action, Some(object))
    }

    fn sees(&self, framework: &FrameworkId) -> bool {
        let info = self.machine.framework_infos.get(framework);
        info.is_none_or(|it| self.may(Action::ViewFrameworks, effective(&it.user)))
    }

    /// A reason without the roles that he may not see.
    fn told(&self, reason: &Reason) -> Reason {
        let sees = |role: &Role| self.may(Action::ViewRoles, role.as_str());
        let mut told = reason.clone();
        match &mut told {
            Reason::Reserved(roles) => roles.retain(|role| sees(role)),
            Reason::Headroom { lacks, .. } => lacks.retain(|(role, _)| sees(role)),
            _ => {}
        }
        told
    }

    /// A framework in a role: by its name, or by its id where several have that name or it has none.
    fn call(&self, framework: &FrameworkId, role: &Role) -> String {
        let info = self.machine.framework_infos.get(framework);
        let name = info.map(|it| it.name.as_str());
        let name = name.filter(|it| !it.is_empty() && self.named.get(it) == Some(&1));
        let name = match self.sees(framework) {
            true => name.unwrap_or(framework.as_str()),
            false => "another framework",
        };
        match self.may(Action::ViewRoles, role.as_str()) {
            true => format!("{name} in role {role}"),
            false => name.to_owned(),
        }
    }
}

fn count(number: usize) -> u64 {
    u64::try_from(number).unwrap_or(u64::MAX)
}

fn to_wire(answer: &Explanation, now: Instant, reader: &Reader<'_>) -> operator::Explanation {
    let clients = answer.clients.iter();
    operator::Explanation {
        agents: count(answer.agents),
        agents_looked_at: count(answer.looked_at),
        more_clients: count(answer.more_clients),
        complete: answer.is_complete,
        clients: clients.map(|it| client(it, now, reader)).collect(),
    }
}

fn client(it: &Explained, now: Instant, reader: &Reader<'_>) -> explanation::Client {
    let gets = it.gets.iter().map(|it| explanation::Gets {
        agent_id: AgentId::to_wire(&it.agent),
        resources: it.resources.unallocate().to_wire(),
    });
    let mut reasons: Vec<explanation::Reason> = Vec::new();
    for group in &it.groups {
        let new = reason(group, now, reader);
        // Groups may differ in nothing but who has it, which is not told to everybody.
        let is_of_others = matches!(group.reason, Reason::Claimed { .. } | Reason::Used { .. });
        let mut known = reasons.iter_mut();
        match known.find(|it| is_of_others && it.message == new.message) {
            Some(known) => {
                known.agents += new.agents;
                known.agent_ids.extend(new.agent_ids);
                known.agent_ids.truncate(NAMED);
            }
            None => reasons.push(new),
        }
    }
    explanation::Client {
        framework_id: it.framework.to_wire(),
        role: it.role.as_str().to_owned(),
        place: it.place.map(count),
        dormant: it.dormant,
        silent: it.silent.map(str::to_owned),
        gets: gets.collect(),
        reasons,
    }
}

fn reason(it: &AgentGroup, now: Instant, reader: &Reader<'_>) -> explanation::Reason {
    let seconds = |at: Instant| at.saturating_since(now).as_secs_f64();
    let why = reader.told(&it.reason);
    let mut found = explanation::Reason {
        reason: why.name().to_owned(),
        message: why.text(|framework, role| reader.call(framework, role)),
        agents: count(it.count),
        example: it.agents.first().map(AgentId::to_wire).unwrap_or_default(),
        agent_ids: it.agents.iter().map(AgentId::to_wire).collect(),
        first_ends_in_seconds: it.until.map(|(first, _)| seconds(first)),
        last_ends_in_seconds: it.until.map(|(_, last)| seconds(last)),
        ..explanation::Reason::default()
    };
    match &why {
        Reason::Limit { role, .. } => found.limit_of_role = Some(role.as_str().to_owned()),
        Reason::Headroom { lacks, .. } => {
            let lacks = lacks.iter().map(|(role, lacks)| explanation::Lack {
                role: role.as_str().to_owned(),
                amount: lacks.as_f64(),
            });
            found.kept_for = lacks.collect();
        }
        Reason::Claimed { role, framework } | Reason::Used { role, framework }
            if reader.sees(framework) =>
        {
            found.by_role = reader
                .may(Action::ViewRoles, role.as_str())
                .then(|| role.as_str().to_owned());
            found.by_framework_id = Some(framework.to_wire());
        }
        _ => {}
    }
    found
}
