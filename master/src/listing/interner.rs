//! Things that rows name by number instead of by id: whoever looks at the host of each of 200,000 tasks
//! compares no texts.

use imbl::{OrdMap, Vector};
use std::borrow::Borrow;

#[derive(Debug, Clone)]
struct Entry<K, V> {
    id: K,
    /// Who names it; without any, its number is free.
    uses: usize,
    value: V,
}

/// Values by id and by number. Copies share what is the same.
#[derive(Debug, Clone)]
pub(super) struct Numbered<K: Ord, V> {
    numbers: OrdMap<K, u32>,
    entries: Vector<Option<Entry<K, V>>>,
    free: Vector<u32>,
}

impl<K: Ord, V> Default for Numbered<K, V> {
    fn default() -> Numbered<K, V> {
        Numbered {
            numbers: OrdMap::new(),
            entries: Vector::new(),
            free: Vector::new(),
        }
    }
}

impl<K, V> Numbered<K, V>
where
    K: Ord + Clone + Borrow<str> + for<'a> From<&'a str>,
    V: Clone + Default,
{
    /// The number of an id, which is named once more; one that nobody named has an empty value.
    pub(super) fn acquire(&mut self, id: &str) -> u32 {
        if let Some(number) = self.numbers.get(id).copied() {
            if let Some(Some(entry)) = self.entries.get_mut(number as usize) {
                entry.uses += 1;
            }
            return number;
        }
        let id = K::from(id);
        let entry = Some(Entry {
            id: id.clone(),
            uses: 1,
            value: V::default(),
        });
        let number = match self.free.pop_back() {
            Some(number) => {
                self.entries.set(number as usize, entry);
                number
            }
            None => {
                self.entries.push_back(entry);
                self.entries.len() as u32 - 1
            }
        };
        self.numbers.insert(id, number);
        number
    }

    /// It is named once less.
    pub(super) fn release(&mut self, number: u32) {
        let Some(slot) = self.entries.get_mut(number as usize) else {
            return;
        };
        let Some(entry) = slot else {
            return;
        };
        entry.uses -= 1;
        if entry.uses == 0 {
            let id = entry.id.clone();
            *slot = None;
            self.numbers.remove(&id);
            self.free.push_back(number);
        }
    }

    pub(super) fn get(&self, number: u32) -> Option<&V> {
        let entry = self.entries.get(number as usize)?.as_ref();
        entry.map(|it| &it.value)
    }

    pub(super) fn get_mut(&mut self, number: u32) -> Option<&mut V> {
        let entry = self.entries.get_mut(number as usize)?.as_mut();
        entry.map(|it| &mut it.value)
    }

    /// The number of an id that is named by somebody.
    pub(super) fn find(&self, id: &str) -> Option<u32> {
        self.numbers.get(id).copied()
    }

    /// All, by id.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        let all = self.numbers.iter();
        all.filter_map(|(id, number)| Some((id, self.get(*number)?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_master_machine::model::AgentId;

    #[test]
    fn a_number_is_free_when_nobody_names_it() {
        let mut all = Numbered::<AgentId, u8>::default();
        let one = all.acquire("a");
        assert_eq!(all.acquire("a"), one);
        let other = all.acquire("b");
        *all.get_mut(one).unwrap() = 7;
        let before = all.clone();
        all.release(one);
        assert_eq!((all.get(one), all.find("a")), (Some(&7), Some(one)));
        all.release(one);
        assert_eq!((all.get(one), all.find("a")), (None, None));
        // Taken over, and empty.
        assert_eq!(all.acquire("c"), one);
        let found: Vec<_> = all.iter().map(|(id, it)| (id.as_str(), *it)).collect();
        assert_eq!(found, [("b", 0), ("c", 0)]);
        assert_ne!(one, other);
        assert_eq!(before.get(one), Some(&7));
    }
}
