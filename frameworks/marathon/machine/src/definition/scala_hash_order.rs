//! Reproduces the iteration order of Scala 2.13 hash sets and maps, in which Marathon lists
//! unordered data.
//!
//! Marathon keeps constraints and dependencies in hash sets, and the errors of a request in a hash
//! map keyed by field. Clients see them in iteration order, which is deterministic, and many tools
//! show only the first error. Tepui therefore uses the same order: a 32-way trie indexed by five
//! hash bits per level, with a node's own entries before its subnodes.

use indexmap::IndexSet;
use std::hash::Hash;

/// Deduplicates `items` and orders them like a Scala `Set`. Sets of up to four elements keep
/// insertion order.
pub(crate) fn set_order<T: Eq + Hash>(items: Vec<T>, hash: impl Fn(&T) -> u32) -> Vec<T> {
    let unique: IndexSet<T> = items.into_iter().collect();
    let unique: Vec<T> = unique.into_iter().collect();
    match unique.len() {
        0..=4 => unique,
        _ => hash_table_order(unique, hash),
    }
}

/// Returns `items` in the iteration order of a Scala hash table.
pub(crate) fn hash_table_order<T>(items: Vec<T>, hash: impl Fn(&T) -> u32) -> Vec<T> {
    let keyed = items.into_iter().map(|it| (improve_hash(hash(&it)), it));
    let mut sorted = Vec::new();
    flatten_trie_node(keyed.collect(), 0, &mut sorted);
    sorted
}

fn flatten_trie_node<T>(items: Vec<(u32, T)>, shift: u32, sorted: &mut Vec<T>) {
    let Some(slot) = (shift < u32::BITS).then_some(|hash: u32| (hash >> shift) & 31) else {
        return sorted.extend(items.into_iter().map(|(_, it)| it));
    };
    let mut slots: Vec<Vec<(u32, T)>> = (0..32).map(|_| Vec::new()).collect();
    for item in items {
        slots[slot(item.0) as usize].push(item);
    }
    let (singletons, collisions): (Vec<_>, Vec<_>) = slots.into_iter().partition(|it| it.len() < 2);
    sorted.extend(singletons.into_iter().flatten().map(|(_, it)| it));
    for items in collisions {
        flatten_trie_node(items, shift + 5, sorted);
    }
}

/// Spreads a hash code over all bits, as Scala's hash tables do.
fn improve_hash(code: u32) -> u32 {
    let mut hash = code.wrapping_add(!(code << 9));
    hash ^= hash >> 14;
    hash = hash.wrapping_add(hash << 4);
    hash ^ (hash >> 10)
}

/// Returns Java's `String.hashCode`.
pub(crate) fn string_hash(string: &str) -> u32 {
    let units = string.encode_utf16();
    units.fold(0, |hash, it| {
        hash.wrapping_mul(31).wrapping_add(u32::from(it))
    })
}

/// Returns the hash code of a Scala `Seq` whose elements have these hash codes.
pub(crate) fn seq_hash(codes: &[u32]) -> u32 {
    let seed = string_hash("Seq");
    match codes {
        // An arithmetic progression hashes like the equivalent `Range`.
        [first, second, rest @ ..] if is_arithmetic_progression(*first, *second, rest) => {
            let last = *rest.last().unwrap_or(second);
            let step = second.wrapping_sub(*first);
            let range = [*first, step, last].into_iter().fold(seed, mix);
            avalanche(range)
        }
        codes => finalize_hash(codes.iter().copied().fold(seed, mix), codes.len()),
    }
}

/// Returns the hash code of a Scala case class whose fields have these hash codes.
pub(crate) fn case_class_hash(name: &str, fields: &[u32]) -> u32 {
    let named = mix(0xcafe_babe, string_hash(name));
    finalize_hash(fields.iter().copied().fold(named, mix), fields.len())
}

fn is_arithmetic_progression(first: u32, second: u32, rest: &[u32]) -> bool {
    let step = second.wrapping_sub(first);
    let mut last = second;
    rest.iter().all(|it| {
        let has_same_step = it.wrapping_sub(last) == step;
        last = *it;
        has_same_step
    })
}

// 32-bit MurmurHash3.

fn mix(hash: u32, data: u32) -> u32 {
    let data = data.wrapping_mul(0xcc9e_2d51).rotate_left(15);
    let hash = (hash ^ data.wrapping_mul(0x1b87_3593)).rotate_left(13);
    hash.wrapping_mul(5).wrapping_add(0xe654_6b64)
}

fn finalize_hash(hash: u32, length: usize) -> u32 {
    avalanche(hash ^ u32::try_from(length).unwrap_or(u32::MAX))
}

fn avalanche(mut hash: u32) -> u32 {
    hash = (hash ^ (hash >> 16)).wrapping_mul(0x85eb_ca6b);
    hash = (hash ^ (hash >> 13)).wrapping_mul(0xc2b2_ae35);
    hash ^ (hash >> 16)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected orders were observed in responses from Marathon 1.11.
    #[test]
    fn order_matches_marathon() {
        let expected = [
            "type IS large-1.5",
            "zone GROUP_BY",
            "hostname UNIQUE",
            "@zone GROUP_BY 3",
            "disk UNLIKE slow|old",
            "rack MAX_PER 2",
            "rack CLUSTER rack-2",
            r"hostname LIKE node-[0-9]+\.example\.com",
        ];
        let mut input = expected.to_vec();
        input.sort_unstable();
        input.push(expected[0]);
        let constraint_hash =
            |it: &&str| seq_hash(&it.split(' ').map(string_hash).collect::<Vec<_>>());
        assert_eq!(set_order(input, constraint_hash), expected);

        let error_paths = ["/container/docker", "/"];
        assert_eq!(
            hash_table_order(vec!["/", "/container/docker"], |it| string_hash(it)),
            error_paths
        );
        assert_eq!(
            set_order(vec!["b", "a", "b"], |it| string_hash(it)),
            ["b", "a"]
        );
    }

    /// Pairwise comparison of this many items would take hours.
    #[test]
    fn large_set_is_deduplicated_quickly() {
        let items = (0..1_000_000_u32).chain(0..1_000_000);
        assert_eq!(set_order(items.collect(), |it| *it).len(), 1_000_000);
    }
}
