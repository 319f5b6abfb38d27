//! Offer filters: the resources that a client declined on an agent, and until when.
//!
//! A filter blocks any offer contained in the declined resources; an offer with one more unit of
//! any resource passes. Each agent has its own list, at 16 bytes per filter, and equal declined
//! resources are stored once. A single heap tracks each agent's next expiry.

use crate::bitset::BitSet;
use std::{cmp::Reverse, collections::BinaryHeap, sync::Arc};
use tepui_model::{Resources, time::Instant};

/// One declined offer.
#[derive(Clone, Copy, Debug)]
struct OfferFilter {
    client: u32,
    /// Index into [`AgentFilters::refused`].
    refused: u32,
    /// Expiry time (exclusive).
    until: Instant,
}

/// New filters are appended after the sorted ones until there are more than this many. This
/// amortizes the cost of sorting and keeps the linear part of a lookup short.
const MAX_UNSORTED_FILTERS: usize = 32;

/// Number of trailing `refused` entries that are checked for a duplicate.
const DEDUP_WINDOW: usize = 4;

/// The offer filters on one agent.
#[derive(Clone, Debug)]
pub(crate) struct AgentFilters {
    /// The first `sorted_len` entries are sorted by client.
    filters: Vec<OfferFilter>,
    sorted_len: u32,
    /// The clients in `filters`, if `sorted_len` is not 0. Most lookups are for other clients, and
    /// need not search a long list.
    clients: BitSet,
    /// Declined resources, each with its reference count. A count of 0 marks a free slot.
    refused: Vec<(Arc<Resources>, u32)>,
    /// Indexes of the free slots in `refused`.
    free_slots: Vec<u32>,
    /// Lower bound on the next expiry time.
    next_expiry: Instant,
}

impl Default for AgentFilters {
    fn default() -> AgentFilters {
        AgentFilters {
            filters: Vec::new(),
            sorted_len: 0,
            clients: BitSet::default(),
            refused: Vec::new(),
            free_slots: Vec::new(),
            next_expiry: NEVER,
        }
    }
}

const NEVER: Instant = Instant(u64::MAX);

/// Returns the index of the first filter whose client is at least `client`.
///
/// Uses interpolation search. When many clients have filters their ordinals are nearly contiguous,
/// so the index can be estimated; a binary search would incur a cache miss at each step.
fn lower_bound(sorted: &[OfferFilter], client: u32) -> usize {
    let (Some(first), Some(last)) = (sorted.first(), sorted.last()) else {
        return 0;
    };
    if client <= first.client {
        return 0;
    }
    if client > last.client {
        return sorted.len();
    }
    let (span, offset) = (last.client - first.client, client - first.client);
    let guess = u64::from(offset) * (sorted.len() as u64 - 1) / u64::from(span);
    let (mut low, mut high) = (guess as usize, guess as usize + 1);
    let mut step = 1;
    while low > 0 && sorted[low].client >= client {
        low = low.saturating_sub(step);
        step *= 2;
    }
    step = 1;
    while high < sorted.len() && sorted[high - 1].client < client {
        high = (high + step).min(sorted.len());
        step *= 2;
    }
    low + sorted[low..high].partition_point(|it| it.client < client)
}

fn covers(superset: &Arc<Resources>, subset: &Arc<Resources>) -> bool {
    Arc::ptr_eq(superset, subset) || superset.contains(subset)
}

impl AgentFilters {
    fn of_client(&self, client: u32) -> impl Iterator<Item = &OfferFilter> {
        let (sorted, unsorted) = if self.sorted_len == 0 || self.clients.contains(client) {
            self.filters.split_at(self.sorted_len as usize)
        } else {
            Default::default()
        };
        let from = lower_bound(sorted, client);
        let sorted = sorted[from..]
            .iter()
            .take_while(move |it| it.client == client);
        sorted.chain(unsorted.iter().filter(move |it| it.client == client))
    }

    /// Adds a filter unless an existing filter of the client subsumes it. Filters that the new one
    /// subsumes are removed, so a client has few filters however often it declines.
    ///
    /// Returns whether the filter was added, and the agent's next expiry time if it moved earlier.
    pub(crate) fn add(
        &mut self,
        client: u32,
        refused: &Arc<Resources>,
        until: Instant,
    ) -> (bool, Option<Instant>) {
        let (mut has_filters, mut subsumes_existing) = (false, false);
        for it in self.of_client(client) {
            has_filters = true;
            let existing = &self.refused[it.refused as usize].0;
            if it.until >= until && covers(existing, refused) {
                return (false, None);
            }
            subsumes_existing |= it.until <= until && covers(refused, existing);
        }
        if has_filters && subsumes_existing {
            let is_subsumed: Vec<bool> = self
                .refused
                .iter()
                .map(|(existing, count)| *count > 0 && covers(refused, existing))
                .collect();
            self.retain(|it| {
                it.client != client || it.until > until || !is_subsumed[it.refused as usize]
            });
        }
        let refused = self.intern(refused);
        if self.filters.len() == self.filters.capacity() {
            // Grow by an eighth; doubling would leave half of a long list unused.
            self.filters.reserve_exact(self.filters.len() / 8 + 4);
        }
        self.filters.push(OfferFilter {
            client,
            refused,
            until,
        });
        if self.filters.len() - self.sorted_len as usize > MAX_UNSORTED_FILTERS {
            self.filters.sort_by_key(|it| it.client);
            self.set_sorted_len(self.filters.len() as u32);
        } else if self.sorted_len > 0 {
            self.clients.insert(client);
        }
        if until >= self.next_expiry {
            return (true, None);
        }
        self.next_expiry = until;
        (true, Some(until))
    }

    /// Returns the slot for `refused`, sharing one of the last [`DEDUP_WINDOW`] slots if it is
    /// equal.
    fn intern(&mut self, refused: &Arc<Resources>) -> u32 {
        let window_start = self.refused.len().saturating_sub(DEDUP_WINDOW);
        let same = |it: &(Arc<Resources>, u32), deep: bool| {
            it.1 > 0 && (Arc::ptr_eq(&it.0, refused) || deep && it.0 == *refused)
        };
        let found = self.refused[window_start..]
            .iter()
            .position(|it| same(it, true));
        if let Some(at) = found {
            self.refused[window_start + at].1 += 1;
            return (window_start + at) as u32;
        }
        match self.free_slots.pop() {
            Some(at) => {
                self.refused[at as usize] = (refused.clone(), 1);
                at
            }
            None => {
                self.refused.push((refused.clone(), 1));
                self.refused.len() as u32 - 1
            }
        }
    }

    fn retain(&mut self, keep: impl Fn(&OfferFilter) -> bool) {
        let (mut at, mut sorted_len) = (0, 0);
        let (refused, free_slots, old_sorted_len) =
            (&mut self.refused, &mut self.free_slots, self.sorted_len);
        self.filters.retain(|it| {
            let is_retained = keep(it);
            if is_retained {
                sorted_len += u32::from(at < old_sorted_len);
            } else {
                let slot = &mut refused[it.refused as usize];
                slot.1 -= 1;
                if slot.1 == 0 {
                    slot.0 = Arc::default();
                    free_slots.push(it.refused);
                }
            }
            at += 1;
            is_retained
        });
        self.set_sorted_len(sorted_len);
        if self.filters.is_empty() {
            // Release the buffers.
            let next_expiry = self.next_expiry;
            *self = AgentFilters {
                next_expiry,
                ..AgentFilters::default()
            };
        }
    }

    /// Sets `sorted_len` and recomputes `clients`.
    fn set_sorted_len(&mut self, sorted_len: u32) {
        self.sorted_len = sorted_len;
        self.clients.clear();
        if sorted_len > 0 {
            for it in &self.filters {
                self.clients.insert(it.client);
            }
        }
    }

    /// Returns the latest expiry among the client's filters that cover `resources`, if any.
    pub(crate) fn blocked_until(&self, client: u32, resources: &Arc<Resources>) -> Option<Instant> {
        if self.filters.is_empty() {
            return None;
        }
        let blocks = self
            .of_client(client)
            .filter(|it| covers(&self.refused[it.refused as usize].0, resources));
        blocks.map(|it| it.until).max()
    }

    /// Reads the memory where a lookup starts; see [`crate::agents::prefetch`].
    pub(crate) fn prefetch(&self) -> u64 {
        if self.sorted_len > 0 {
            return self.clients.prefetch();
        }
        let client = |it: Option<&OfferFilter>| it.map_or(0, |it| u64::from(it.client));
        client(self.filters.first()) ^ client(self.filters.last())
    }

    /// Removes all filters of the client.
    pub(crate) fn remove(&mut self, client: u32) {
        if self.of_client(client).next().is_some() {
            self.retain(|it| it.client != client);
        }
    }

    /// Removes expired filters. Returns their clients and the next expiry time.
    pub(crate) fn expire(&mut self, now: Instant) -> (Vec<u32>, Option<Instant>) {
        let expired = self.filters.iter().filter(|it| it.until <= now);
        let expired: Vec<u32> = expired.map(|it| it.client).collect();
        self.retain(|it| it.until > now);
        let next = self.filters.iter().map(|it| it.until).min();
        self.next_expiry = next.unwrap_or(NEVER);
        (expired, next)
    }

    /// Returns a lower bound on the next expiry time.
    pub(crate) fn next_expiry(&self) -> Instant {
        self.next_expiry
    }

    /// Returns the number of filters.
    pub(crate) fn len(&self) -> usize {
        self.filters.len()
    }

    /// Iterates over the client of each filter. A client with several filters appears several
    /// times.
    pub(crate) fn clients(&self) -> impl Iterator<Item = u32> + '_ {
        self.filters.iter().map(|it| it.client)
    }
}

/// Min-heap of the times at which a filter or claim expires on an agent. Entries are not removed
/// with their filter or claim, so an entry only means that the agent should be checked.
#[derive(Clone, Debug, Default)]
pub(crate) struct ExpiryQueue(BinaryHeap<Reverse<(Instant, u32)>>);

impl ExpiryQueue {
    pub(crate) fn add(&mut self, until: Instant, agent: u32) {
        self.0.push(Reverse((until, agent)));
    }

    pub(crate) fn next(&self) -> Option<Instant> {
        self.0.peek().map(|Reverse((until, _))| *until)
    }

    /// Pops an entry that is due at `now` and returns its agent.
    pub(crate) fn pop(&mut self, now: Instant) -> Option<u32> {
        if self.next()? > now {
            return None;
        }
        self.0.pop().map(|Reverse((_, agent))| agent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_resources(text: &str) -> Arc<Resources> {
        Arc::new(Resources::parse(text, "*").unwrap())
    }

    #[test]
    fn filter_takes_sixteen_bytes() {
        assert_eq!(size_of::<OfferFilter>(), 16);
        let mut filters = AgentFilters::default();
        for client in 0..1000 {
            filters.add(client, &parse_resources("cpus:4;mem:10"), Instant(5));
        }
        // The declined resources are stored once, and the list has little spare capacity.
        assert_eq!(filters.refused.len(), 1);
        assert!(filters.filters.capacity() * 16 <= 1000 * 18 + 64);
    }

    #[test]
    fn filter_blocks_subsets_until_expiry() {
        let mut filters = AgentFilters::default();
        let (added, earlier) = filters.add(1, &parse_resources("cpus:4;mem:10"), Instant(5));
        assert!(added && earlier == Some(Instant(5)));
        assert_eq!(
            filters.blocked_until(1, &parse_resources("cpus:4")),
            Some(Instant(5))
        );
        assert_eq!(
            filters.blocked_until(1, &parse_resources("cpus:4.001")),
            None
        );
        assert_eq!(filters.blocked_until(0, &parse_resources("cpus:1")), None);
        assert_eq!(filters.blocked_until(2, &parse_resources("cpus:1")), None);
        assert_eq!(filters.expire(Instant(4)), (vec![], Some(Instant(5))));
        assert_eq!(filters.expire(Instant(5)), (vec![1], None));
        assert_eq!(filters.blocked_until(1, &parse_resources("cpus:4")), None);
    }

    #[test]
    fn redundant_filters_are_dropped() {
        let mut filters = AgentFilters::default();
        assert!(filters.add(1, &parse_resources("cpus:4"), Instant(5)).0);
        assert!(!filters.add(1, &parse_resources("cpus:3"), Instant(4)).0);
        assert!(filters.add(1, &parse_resources("cpus:3"), Instant(6)).0);
        assert!(filters.add(1, &parse_resources("mem:3"), Instant(6)).0);
        assert_eq!(filters.clients().count(), 3);
        assert!(
            filters
                .add(1, &parse_resources("cpus:4;mem:3"), Instant(6))
                .0
        );
        assert_eq!(filters.clients().count(), 1);
        filters.remove(1);
        assert_eq!(filters.clients().count(), 0);
    }

    #[test]
    fn interpolation_search_matches_binary_search() {
        let filter = |client| OfferFilter {
            client,
            refused: 0,
            until: Instant(0),
        };
        let dense = |it: u32| it + 3;
        let sparse = |it: u32| it * it * 7;
        let doubled = |it: u32| it / 3 + 1;
        let odd = |it: u32| if it < 20 { it } else { 100_000 + it };
        for client_of in [dense, sparse, doubled, odd] {
            for count in [0, 1, 2, 3, 10, 100] {
                let filters: Vec<_> = (0..count).map(client_of).map(filter).collect();
                let queries = (0..110)
                    .chain(0..110)
                    .map(client_of)
                    .flat_map(|it| [it, it + 1]);
                for client in queries.chain([0, u32::MAX]) {
                    let expected = filters.partition_point(|it| it.client < client);
                    assert_eq!(
                        lower_bound(&filters, client),
                        expected,
                        "{client} of {count}"
                    );
                }
            }
        }
    }

    #[test]
    fn lookup_finds_filters_as_the_list_grows_and_shrinks() {
        let cpus = parse_resources("cpus:1");
        let mut filters = AgentFilters::default();
        let mut expected = std::collections::BTreeMap::new();
        for step in 0..600_u32 {
            let (client, now) = (step * 37 % 211, u64::from(step));
            if step % 7 == 0 {
                filters.remove(client);
                expected.remove(&client);
            } else {
                filters.add(client, &cpus, Instant(now + 100));
                expected.insert(client, Instant(now + 100));
            }
            // Leaves a few unsorted filters, or a long list.
            let cutoff = Instant(now + if step % 150 == 0 { 97 } else { 0 });
            filters.expire(cutoff);
            expected.retain(|_, until| *until > cutoff);
            for client in 0..211 {
                let until = filters.blocked_until(client, &cpus);
                assert_eq!(until, expected.get(&client).copied(), "step {step}");
            }
        }
    }

    #[test]
    fn lookup_covers_sorted_and_unsorted_filters() {
        let mut filters = AgentFilters::default();
        for client in (0..500).rev() {
            let cpus = parse_resources(&format!("cpus:{}", client + 1));
            assert!(
                filters
                    .add(client, &cpus, Instant(u64::from(client) + 10))
                    .0
            );
        }
        for client in 0..500 {
            let (equal, larger) = (client + 1, client + 2);
            assert!(
                filters
                    .blocked_until(client, &parse_resources(&format!("cpus:{equal}")))
                    .is_some()
            );
            assert!(
                filters
                    .blocked_until(client, &parse_resources(&format!("cpus:{larger}")))
                    .is_none()
            );
        }
        let (expired, next) = filters.expire(Instant(259));
        assert_eq!((expired.len(), next), (250, Some(Instant(260))));
        assert!(
            filters
                .blocked_until(249, &parse_resources("cpus:1"))
                .is_none()
        );
        assert!(
            filters
                .blocked_until(250, &parse_resources("cpus:1"))
                .is_some()
        );
        filters.remove(300);
        assert!(
            filters
                .blocked_until(300, &parse_resources("cpus:1"))
                .is_none()
        );
        assert_eq!(filters.clients().count(), 249);
    }
}
