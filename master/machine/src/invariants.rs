//! What must always hold of the machine's tables.

use tepui_model::id::AgentId;
use tepui_model::log;
use tepui_model::resources::Resources;

use crate::machine::Machine;

impl Machine {
    /// Panics when a table contradicts itself, another one or the state. After every step in
    /// tests: takes time in proportion to everything.
    pub fn check_invariants(&self) {
        self.frameworks.check_invariants();
        self.agents.check_invariants();
        self.offers.check_invariants();
        self.inverse_offers.check_invariants();
        self.watches.check_invariants();
        self.check_leases();
        self.early.check_invariants();
        for agent_id in self.early.agents() {
            assert!(self.agents.is_attached(agent_id), "{agent_id} is gone");
        }
        self.allocator.check_invariants();
        for framework_id in self.frameworks.connected() {
            assert!(
                self.is_live(framework_id),
                "{framework_id} is connected and not live"
            );
        }
        let live: Vec<_> = self.state.frameworks().map(|(id, _)| id).collect();
        let parsed: Vec<_> = self.framework_infos.keys().collect();
        assert_eq!(live, parsed, "live frameworks and those read differ");
        let admitted = self.state.agents();
        let admitted = admitted.filter(|(_, row)| row.state() == log::AgentState::Admitted);
        let admitted: Vec<_> = admitted.map(|(id, _)| id).collect();
        let linked: Vec<_> = self.agents.iter().map(|(id, _)| id).collect();
        assert_eq!(admitted, linked, "admitted agents and those read differ");
        for agent_id in linked {
            self.check_tables_of(agent_id);
        }
    }

    /// The agent whose turn it is to be checked when `last` was checked before.
    pub fn agent_after(&self, last: Option<&AgentId>) -> Option<&AgentId> {
        self.agents.after(last)
    }

    /// Panics when tables contradict each other about one agent. In production: takes time in
    /// proportion to what the agent runs and was offered of.
    pub fn check_agent(&self, agent_id: &AgentId) {
        self.check_tables_of(agent_id);
        self.allocator.check_agent(agent_id);
    }

    fn check_tables_of(&self, agent_id: &AgentId) {
        let row = self.state.agent(agent_id);
        let (Some(link), Some(row)) = (self.agents.get(agent_id), row) else {
            panic!("{agent_id}: only one of link and row is there");
        };
        let total = Resources::from_wire(&row.total()).expect("a row's total is valid");
        assert!(
            total.is_equivalent(&link.total),
            "{agent_id}: totals differ"
        );
        assert!(
            !link.seen || link.connection.is_some() == row.disconnected_at_ns.is_none(),
            "{agent_id}: attached and row differ"
        );
        let mut offered = Resources::default();
        for number in self.offers.of_agent(agent_id) {
            let offer = self.offers.get(number).expect("indexed");
            assert!(
                self.frameworks.is_connected(&offer.framework_id),
                "offer {number} of nobody"
            );
            assert!(link.connection.is_some(), "offer {number} of no agent");
            offered.add(&offer.resources);
        }
        // No resource is used twice: what is offered and what tasks and executors use fits into
        // the total. Of what is oversubscribed more may be used than there is by now, but not
        // offered.
        let used = self.used_on(agent_id);
        let free = link.offerable().difference(&used);
        assert!(
            free.contains(&offered.revocable()),
            "{agent_id}: {offered} offered, {free} is free"
        );
        let mut all = used;
        all.add(&offered);
        let all = all.non_shared().non_revocable();
        assert!(
            link.total.contains(&all),
            "{agent_id}: {all} used and offered of {}",
            link.total
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use std::panic::{AssertUnwindSafe, catch_unwind};
    use tepui_model::log::operation::Kind;
    use tepui_model::time::{Instant, WallTime};
    use tepui_state::ClusterState;

    /// A machine that was born over these agents with 2 cpus each.
    fn machine(agents: &[&str]) -> Machine {
        let birth = |state, term| {
            let (now, wall) = (Instant(1), WallTime(1.0));
            Machine::birth(state, term, now, wall, 7, "master", Config::default()).0
        };
        let mut before = birth(ClusterState::new(), 1);
        for agent in agents {
            let mut row = log::Agent {
                agent_id: (*agent).to_owned(),
                total: cpus(2).to_wire(),
                ..log::Agent::default()
            };
            row.set_state(log::AgentState::Admitted);
            before.log(Kind::PutAgent(Box::new(log::PutAgent { agent: Some(row) })));
        }
        birth(before.state.clone(), 2)
    }

    fn cpus(count: u32) -> Resources {
        Resources::parse(&format!("cpus:{count}"), "*").expect("valid")
    }

    #[test]
    fn agents_are_checked_in_turn() {
        let machine = machine(&["a", "b"]);
        let mut last = None;
        for expected in ["a", "b", "a"] {
            last = machine.agent_after(last);
            assert_eq!(last.map(AgentId::as_str), Some(expected));
        }
    }

    #[test]
    fn a_contradiction_is_found_at_its_agent() {
        let mut machine = machine(&["a", "b"]);
        let (a, b) = (AgentId::from("a"), AgentId::from("b"));
        machine.check_agent(&a);
        machine.agents.set_total(&a, cpus(3));
        let checked = |id| catch_unwind(AssertUnwindSafe(|| machine.check_agent(id)));
        assert!(checked(&a).is_err());
        assert!(checked(&b).is_ok());
    }
}
