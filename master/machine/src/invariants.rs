//! Invariant checks for the state machine's tables.

use tepui_model::id::AgentId;
use tepui_model::resources::Resources;
use tepui_protocol::log;

use crate::machine::Machine;

impl Machine {
    /// Panics if a table is inconsistent with itself, another table or the cluster state. Takes
    /// time linear in the whole state; tests call it after every step.
    pub fn check_invariants(&self) {
        self.frameworks.check_invariants();
        self.agents
            .check_invariants(|it| self.pending_removals.contains(it));
        for agent_id in self.pending_removals.agents() {
            assert!(
                self.agents.get(agent_id).is_some(),
                "{agent_id} waits to be marked unreachable but is not admitted"
            );
        }
        self.offers.check_invariants();
        self.inverse_offers.check_invariants();
        self.watches.check_invariants();
        self.check_lease_invariants();
        self.update_buffer.check_invariants();
        for agent_id in self.update_buffer.agents() {
            assert!(
                self.agents.is_connected(agent_id),
                "{agent_id} has buffered status updates but is not connected"
            );
        }
        self.allocator.check_invariants();
        self.accounting.check_invariants(&self.state, self.wall);
        for framework_id in self.frameworks.connected() {
            assert!(
                self.is_framework_live(framework_id),
                "{framework_id} is connected but not live"
            );
        }
        let live: Vec<_> = self.state.frameworks().map(|(id, _)| id).collect();
        let parsed: Vec<_> = self.framework_infos.keys().collect();
        assert_eq!(
            live, parsed,
            "live frameworks and cached FrameworkInfos differ"
        );
        let admitted = self.state.agents();
        let admitted = admitted.filter(|(_, record)| record.state() == log::AgentState::Admitted);
        let admitted: Vec<_> = admitted.map(|(id, _)| id).collect();
        let in_table: Vec<_> = self.agents.iter().map(|(id, _)| id).collect();
        assert_eq!(
            admitted, in_table,
            "admitted agents and the agent table differ"
        );
        for agent_id in in_table {
            self.check_agent_tables(agent_id);
        }
    }

    /// Returns the agent to check after `last`, in round-robin order.
    pub fn next_agent_to_check(&self, last: Option<&AgentId>) -> Option<&AgentId> {
        self.agents.next_after(last)
    }

    /// Panics if the tables are inconsistent for one agent. Used in production; takes time linear
    /// in the agent's tasks, executors and offers.
    pub fn check_agent_invariants(&self, agent_id: &AgentId) {
        self.check_agent_tables(agent_id);
        self.allocator.check_agent(agent_id);
    }

    fn check_agent_tables(&self, agent_id: &AgentId) {
        let record = self.state.agent(agent_id);
        let (Some(agent), Some(record)) = (self.agents.get(agent_id), record) else {
            panic!("{agent_id}: table entry or record is missing");
        };
        let total = Resources::from_wire(&record.total()).expect("a stored total is valid");
        assert!(
            total.is_equivalent(&agent.total),
            "{agent_id}: table entry and record have different totals"
        );
        assert!(
            !agent.has_connected
                || self.silence.is_silent(agent_id)
                || agent.connection.is_some() == record.disconnected_at_ns.is_none(),
            "{agent_id}: table entry and record disagree on the connection state"
        );
        let mut offered = Resources::default();
        for number in self.offers.numbers_for_agent(agent_id) {
            let offer = self.offers.get(number).expect("indexed");
            assert!(
                self.frameworks.is_connected(&offer.framework_id),
                "offer {number} belongs to a disconnected framework"
            );
            assert!(
                agent.connection.is_some(),
                "offer {number} belongs to a disconnected agent"
            );
            offered.add(&offer.resources);
        }
        // No resource is used twice: offered and used resources together fit into the total.
        // Revocable usage may exceed the current oversubscription estimate, but revocable offers
        // may not.
        let used = self.used_resources(agent_id);
        let free = agent.offerable_resources().difference(&used);
        assert!(
            free.contains(&offered.revocable()),
            "{agent_id}: offered {offered}, but only {free} is free"
        );
        let mut all = used;
        all.add(&offered);
        let all = all.non_shared().non_revocable();
        assert!(
            agent.total.contains(&all),
            "{agent_id}: used and offered resources {all} exceed the total {}",
            agent.total
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::MachineConfig;
    use std::panic::{AssertUnwindSafe, catch_unwind};
    use tepui_model::time::{Instant, WallTime};
    use tepui_protocol::log::operation::Kind;
    use tepui_state::ClusterState;

    /// Returns a state machine recovered from a state that has these agents, with 2 CPUs each.
    fn machine_with_agents(agents: &[&str]) -> Machine {
        let recover = |state, term| {
            let (now, wall) = (Instant(1), WallTime(1.0));
            Machine::recover(
                state,
                term,
                now,
                wall,
                7,
                "master",
                MachineConfig::default(),
            )
            .0
        };
        let mut previous_leader = recover(ClusterState::new(), 1);
        for agent in agents {
            let mut record = log::Agent {
                agent_id: (*agent).to_owned(),
                total: cpus(2).to_wire(),
                ..log::Agent::default()
            };
            record.set_state(log::AgentState::Admitted);
            previous_leader.log_operation(Kind::PutAgent(Box::new(log::PutAgent {
                agent: Some(record),
            })));
        }
        recover(previous_leader.state.clone(), 2)
    }

    fn cpus(count: u32) -> Resources {
        Resources::parse(&format!("cpus:{count}"), "*").expect("valid")
    }

    #[test]
    fn agents_are_checked_round_robin() {
        let machine = machine_with_agents(&["a", "b"]);
        let mut last = None;
        for expected in ["a", "b", "a"] {
            last = machine.next_agent_to_check(last);
            assert_eq!(last.map(AgentId::as_str), Some(expected));
        }
    }

    #[test]
    fn invariant_violation_is_detected_for_the_affected_agent_only() {
        let mut machine = machine_with_agents(&["a", "b"]);
        let (a, b) = (AgentId::from("a"), AgentId::from("b"));
        machine.check_agent_invariants(&a);
        machine.agents.set_total(&a, cpus(3));
        let checked = |id| catch_unwind(AssertUnwindSafe(|| machine.check_agent_invariants(id)));
        assert!(checked(&a).is_err());
        assert!(checked(&b).is_ok());
    }
}
