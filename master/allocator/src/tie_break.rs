//! Order-preserving integer ranks for framework IDs, so that tie-breaking needs no string
//! comparison.

use std::collections::BTreeMap;
use tepui_model::FrameworkId;

/// Reference-counted ranks of the IDs in use. A new ID gets a rank between those of its neighbors;
/// if no gap is left, all IDs are renumbered.
#[derive(Clone, Debug, Default)]
pub(crate) struct FrameworkRanks(BTreeMap<FrameworkId, (u64, u32)>);

impl FrameworkRanks {
    /// Adds a reference to the ID. Returns its rank and whether all IDs were renumbered.
    pub(crate) fn acquire(&mut self, id: &FrameworkId) -> (u64, bool) {
        if let Some((rank, ref_count)) = self.0.get_mut(id) {
            *ref_count += 1;
            return (*rank, false);
        }
        let below = self.0.range(..id.clone()).next_back().map(|it| it.1.0);
        let above = self.0.range(id.clone()..).next().map(|it| it.1.0);
        let (low, high) = (below.unwrap_or(0), above.unwrap_or(u64::MAX));
        // IDs usually arrive in ascending order, so use only a little of the range above the
        // highest rank.
        let step = match above {
            None => ((high - low) / 2).min(1 << 40),
            Some(_) => (high - low) / 2,
        };
        self.0.insert(id.clone(), (low + step, 1));
        if step > 0 && below.is_none_or(|it| it < low + step) {
            return (low + step, false);
        }
        let distance = u64::MAX / (self.0.len() as u64 + 1);
        for (at, it) in self.0.values_mut().enumerate() {
            it.0 = distance * (at as u64 + 1);
        }
        (self.get(id), true)
    }

    pub(crate) fn get(&self, id: &FrameworkId) -> u64 {
        self.0.get(id).map_or(0, |it| it.0)
    }

    /// Drops a reference to the ID.
    pub(crate) fn release(&mut self, id: &FrameworkId) {
        if let Some((_, ref_count)) = self.0.get_mut(id) {
            *ref_count -= 1;
            if *ref_count == 0 {
                self.0.remove(id);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranks_follow_id_order_for_any_insertion_order() {
        let id = |it: u32| FrameworkId::from(format!("{it:06}"));
        let orders: [&dyn Fn(u32) -> u32; 3] = [&|it| it, &|it| 2000 - it, &|it| {
            it.wrapping_mul(7919) % 2003
        }];
        for order in orders {
            let mut ranks = FrameworkRanks::default();
            let mut assigned: BTreeMap<FrameworkId, u64> = BTreeMap::new();
            for it in 0..2000 {
                let id = id(order(it));
                let (rank, renumbered) = ranks.acquire(&id);
                assigned.insert(id, rank);
                if renumbered {
                    for (id, rank) in &mut assigned {
                        *rank = ranks.get(id);
                    }
                }
            }
            let in_order: Vec<u64> = assigned.values().copied().collect();
            assert!(in_order.is_sorted_by(|one, other| one < other));
            let existing = id(order(5));
            assert!(!ranks.acquire(&existing).1);
            ranks.release(&existing);
            ranks.release(&existing);
            assert_eq!(ranks.get(&existing), 0);
        }
    }
}
