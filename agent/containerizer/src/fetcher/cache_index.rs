//! The fetcher cache's bookkeeping: reference counts, reserved space and LRU eviction. No I/O.

/// Identifies an entry. IDs are never reused, so a late call about a removed entry does not affect a
/// newer one with the same key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EntryId(u64);

struct Entry<K, V> {
    id: EntryId,
    key: K,
    value: V,
    /// Number of fetches that wait for the entry or copy it.
    references: usize,
    /// `None` until space is reserved.
    size: Option<u64>,
    is_complete: bool,
}

/// The entries of a cache. Their reserved sizes never exceed the capacity.
pub(super) struct CacheIndex<K, V> {
    capacity: u64,
    max_files: usize,
    /// Least recently used first.
    entries: Vec<Entry<K, V>>,
    next_id: u64,
}

impl<K: PartialEq, V: Clone> CacheIndex<K, V> {
    pub fn new(capacity: u64, max_files: usize) -> Self {
        CacheIndex {
            capacity,
            max_files,
            entries: Vec::new(),
            next_id: 0,
        }
    }

    /// Returns the bytes that are reserved, including those of incomplete entries.
    pub fn used_bytes(&self) -> u64 {
        self.entries.iter().filter_map(|it| it.size).sum()
    }

    /// Takes a reference to the entry for `key`. On a miss, `create` returns the new entry's value.
    pub fn acquire(&mut self, key: K, create: impl FnOnce(EntryId) -> V) -> (EntryId, V) {
        if let Some(entry) = self.entries.iter_mut().find(|it| it.key == key) {
            entry.references += 1;
            return (entry.id, entry.value.clone());
        }
        let id = EntryId(self.next_id);
        self.next_id += 1;
        let value = create(id);
        self.entries.push(Entry {
            id,
            key,
            value: value.clone(),
            references: 1,
            size: None,
            is_complete: false,
        });
        (id, value)
    }

    /// Drops a reference. An incomplete entry is removed with its last reference.
    pub fn release(&mut self, id: EntryId) {
        let Some(index) = self.position(id) else {
            return;
        };
        let mut entry = self.entries.remove(index);
        entry.references -= 1;
        if entry.references > 0 || entry.is_complete {
            self.entries.push(entry);
        }
    }

    /// Reserves space for a new entry, and returns the values that were evicted for it. Returns
    /// `None`, and evicts nothing, if the entry is gone or does not fit beside those in use.
    pub fn reserve(&mut self, id: EntryId, size: u64) -> Option<Vec<V>> {
        let allowed_bytes = self.capacity.checked_sub(size)?;
        let mut bytes = self.used_bytes();
        let mut files = self.entries.iter().filter(|it| it.size.is_some()).count();
        let mut unused = self.entries.iter().filter(|it| it.references == 0);
        let mut victims = Vec::new();
        while bytes > allowed_bytes || files >= self.max_files {
            let victim = unused.next()?;
            bytes -= victim.size.unwrap_or(0);
            files -= 1;
            victims.push(victim.id);
        }
        let index = self.position(id)?;
        self.entries[index].size = Some(size);
        let evicted = self.entries.extract_if(.., |it| victims.contains(&it.id));
        Some(evicted.map(|it| it.value).collect())
    }

    /// Evicts all entries that are not in use, and returns their values.
    pub fn evict_unused(&mut self) -> Vec<V> {
        let evicted = self.entries.extract_if(.., |it| it.references == 0);
        evicted.map(|it| it.value).collect()
    }

    /// Marks an entry with reserved space as complete, so that it outlives its references.
    pub fn complete(&mut self, id: EntryId) {
        if let Some(index) = self.position(id) {
            self.entries[index].is_complete = true;
        }
    }

    /// Removes an entry that cannot be completed, so that the next `acquire` starts again.
    pub fn discard(&mut self, id: EntryId) {
        self.entries.retain(|it| it.id != id);
    }

    fn position(&self, id: EntryId) -> Option<usize> {
        self.entries.iter().position(|it| it.id == id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Index = CacheIndex<char, char>;

    fn acquire(index: &mut Index, key: char) -> EntryId {
        index.acquire(key, |_| key).0
    }

    /// Adds a complete entry without references, and returns the evicted keys.
    fn add(index: &mut Index, key: char, size: u64) -> Option<Vec<char>> {
        let id = acquire(index, key);
        let evicted = index.reserve(id, size);
        if evicted.is_some() {
            index.complete(id);
        }
        index.release(id);
        evicted
    }

    #[test]
    fn evicts_the_least_recently_used_entries() {
        let mut index = Index::new(30, 10);
        for key in ['a', 'b', 'c'] {
            assert_eq!(add(&mut index, key, 10), Some(vec![]));
        }
        let hit = acquire(&mut index, 'a');
        index.release(hit);
        assert_eq!(add(&mut index, 'd', 11), Some(vec!['b', 'c']));
        assert_eq!(index.used_bytes(), 21);
    }

    #[test]
    fn never_evicts_an_entry_in_use_or_for_a_file_that_does_not_fit() {
        let mut index = Index::new(30, 10);
        add(&mut index, 'a', 10);
        add(&mut index, 'b', 10);
        let copying = acquire(&mut index, 'a');
        let downloading = acquire(&mut index, 'c');
        assert_eq!(index.reserve(downloading, 10), Some(vec![]));
        for size in [11, 31, u64::MAX] {
            assert_eq!(add(&mut index, 'd', size), None);
            assert_eq!(index.used_bytes(), 30);
        }
        assert_eq!(add(&mut index, 'd', 10), Some(vec!['b']));
        index.release(copying);
        assert_eq!(add(&mut index, 'e', 20), Some(vec!['d', 'a']));
        assert_eq!(index.evict_unused(), ['e']);
    }

    #[test]
    fn empty_files_count_towards_the_file_limit() {
        let mut index = Index::new(30, 2);
        add(&mut index, 'a', 0);
        add(&mut index, 'b', 0);
        assert_eq!(add(&mut index, 'c', 0), Some(vec!['a']));
    }

    #[test]
    fn incomplete_entry_is_removed_with_its_last_reference() {
        let mut index = Index::new(30, 10);
        let id = acquire(&mut index, 'a');
        assert_eq!(acquire(&mut index, 'a'), id);
        index.reserve(id, 10);
        index.release(id);
        assert_eq!(index.used_bytes(), 10);
        index.release(id);
        assert_eq!(index.used_bytes(), 0);
        assert_eq!(index.reserve(id, 10), None);
    }

    #[test]
    fn references_to_a_discarded_entry_do_not_affect_its_successor() {
        let mut index = Index::new(30, 10);
        let failed = acquire(&mut index, 'a');
        index.reserve(failed, 10);
        index.discard(failed);
        let retry = acquire(&mut index, 'a');
        assert_ne!(retry, failed);
        index.release(failed);
        assert_eq!(index.reserve(retry, 30), Some(vec![]));
    }
}
