//! ID generation. Framework, agent and offer IDs start with the term's master ID, so two terms
//! never generate the same ID.

use tepui_allocator::random::mix;
use tepui_model::id::{AgentId, FrameworkId, OfferId, Uuid};

/// Generates IDs. Its state is not replicated.
#[derive(Clone, Debug)]
pub(crate) struct IdGenerator {
    master_id: String,
    seed: u64,
    framework_count: u64,
    agent_count: u64,
    offer_count: u64,
    uuid_count: u64,
}

impl IdGenerator {
    pub(crate) fn new(master_id: &str, seed: u64) -> IdGenerator {
        IdGenerator {
            master_id: master_id.to_owned(),
            seed,
            framework_count: 0,
            agent_count: 0,
            offer_count: 0,
            uuid_count: 0,
        }
    }

    /// Returns a random seed for the state machine that replaces this one after a panic.
    pub(crate) fn next_seed(&mut self) -> u64 {
        self.uuid_count += 1;
        mix(self.seed ^ mix(self.uuid_count))
    }

    pub(crate) fn master_id(&self) -> &str {
        &self.master_id
    }

    /// Returns the next framework ID: `<master id>-NNNN`, with at least four digits.
    pub(crate) fn next_framework_id(&mut self) -> FrameworkId {
        let id = format!("{}-{:04}", self.master_id, self.framework_count);
        self.framework_count += 1;
        FrameworkId::from(id)
    }

    /// Returns the next agent ID: `<master id>-S<n>`.
    pub(crate) fn next_agent_id(&mut self) -> AgentId {
        let id = format!("{}-S{}", self.master_id, self.agent_count);
        self.agent_count += 1;
        AgentId::from(id)
    }

    /// Returns the number for the next offer or inverse offer.
    pub(crate) fn next_offer_number(&mut self) -> u64 {
        let number = self.offer_count;
        self.offer_count += 1;
        number
    }

    /// Formats an offer ID: `<master id>-O<n>`.
    pub(crate) fn offer_id(&self, number: u64) -> OfferId {
        OfferId::from(format!("{}-O{number}", self.master_id))
    }

    /// Returns the number in an offer ID, or `None` if this term never issued the ID. Other
    /// spellings of an issued number are rejected too.
    pub(crate) fn parse_offer_id(&self, id: &str) -> Option<u64> {
        let digits = id
            .strip_prefix(self.master_id.as_str())?
            .strip_prefix("-O")?;
        let canonical = digits == "0"
            || (!digits.starts_with('0') && digits.bytes().all(|byte| byte.is_ascii_digit()));
        if !canonical {
            return None;
        }
        digits
            .parse()
            .ok()
            .filter(|number| *number < self.offer_count)
    }

    /// Returns a pseudorandom version 4 UUID derived from the seed, for container IDs and operation
    /// UUIDs.
    pub(crate) fn next_uuid(&mut self) -> Uuid {
        self.uuid_count += 1;
        let high = mix(self.seed ^ mix(self.uuid_count));
        let low = mix(high ^ self.uuid_count.rotate_left(32));
        Uuid::from_random_bits(u128::from(high) << 64 | u128::from(low))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn ids_use_the_mesos_formats() {
        let mut ids = IdGenerator::new("m", 1);
        assert_eq!(ids.next_framework_id().as_str(), "m-0000");
        assert_eq!(ids.next_framework_id().as_str(), "m-0001");
        assert_eq!(ids.next_agent_id().as_str(), "m-S0");
        let number = ids.next_offer_number();
        assert_eq!(ids.offer_id(number).as_str(), "m-O0");
    }

    #[test]
    fn only_offers_of_this_term_parse() {
        let mut ids = IdGenerator::new("m", 1);
        for _ in 0..11 {
            ids.next_offer_number();
        }
        assert_eq!(ids.parse_offer_id("m-O10"), Some(10));
        for other in [
            "m-O11",
            "m-O01",
            "m-O",
            "m-O+1",
            "n-O1",
            "m-O-1",
            "m-O99999999999999999999",
        ] {
            assert_eq!(ids.parse_offer_id(other), None, "{other}");
        }
    }

    #[test]
    fn uuids_are_unique_and_determined_by_the_seed() {
        let mut ids = IdGenerator::new("m", 7);
        let generated: BTreeSet<Uuid> = (0..10_000).map(|_| ids.next_uuid()).collect();
        assert_eq!(generated.len(), 10_000);
        assert_eq!(
            IdGenerator::new("m", 7).next_uuid(),
            IdGenerator::new("m", 7).next_uuid()
        );
        assert_ne!(
            IdGenerator::new("m", 7).next_uuid(),
            IdGenerator::new("m", 8).next_uuid()
        );
    }
}
