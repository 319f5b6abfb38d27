//! The ids that a term makes (behaviour section 1): all carry the master id of the
//! birth, so that no two terms ever make the same one.

use tepui_allocator::random::mix;
use tepui_model::id::{AgentId, FrameworkId, OfferId, Uuid};

/// Makes ids; nothing of it is replicated.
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

    /// A seed for what the next machine of this term draws itself.
    pub(crate) fn next_seed(&mut self) -> u64 {
        self.uuid_count += 1;
        mix(self.seed ^ mix(self.uuid_count))
    }

    pub(crate) fn master_id(&self) -> &str {
        &self.master_id
    }

    /// `<master id>-NNNN`, four digits at least.
    pub(crate) fn next_framework_id(&mut self) -> FrameworkId {
        let id = format!("{}-{:04}", self.master_id, self.framework_count);
        self.framework_count += 1;
        FrameworkId::from(id)
    }

    /// `<master id>-S<n>`.
    pub(crate) fn next_agent_id(&mut self) -> AgentId {
        let id = format!("{}-S{}", self.master_id, self.agent_count);
        self.agent_count += 1;
        AgentId::from(id)
    }

    /// Number of the next offer or inverse offer.
    pub(crate) fn next_offer_number(&mut self) -> u64 {
        let number = self.offer_count;
        self.offer_count += 1;
        number
    }

    /// `<master id>-O<n>`.
    pub(crate) fn offer_id(&self, number: u64) -> OfferId {
        OfferId::from(format!("{}-O{number}", self.master_id))
    }

    /// The number in an offer id of this term; `None` for ids that this term never
    /// wrote (other spellings of the same number included).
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

    /// A random-looking UUID (version 4 layout) drawn from the seed: container ids,
    /// operation uuids.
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
