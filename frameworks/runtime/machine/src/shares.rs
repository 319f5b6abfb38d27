//! Counts each team's use of a scheduler's pools. [`Share`] has the rule that limits it.

use imbl::OrdMap;
use std::collections::BTreeMap;
use tepui_auth::{
    shares::{Pool, Share},
    teams::{Access, Directory},
};

/// The use of a pool, by owner. An owner is the part of a name that would be a team's, so the counts
/// stay right when teams are created or removed. A clone is cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    total: u64,
    by_owner: OrdMap<String, u64>,
}

impl Tally {
    /// Replaces an amount that was counted, `from`, by the amount `to`.
    pub fn replace(&mut self, owner: Option<&str>, from: u64, to: u64) {
        self.total = self.total - from + to;
        let Some(owner) = owner.filter(|_| from != to) else {
            return;
        };
        match self.of(owner) - from + to {
            0 => self.by_owner.remove(owner),
            amount => self.by_owner.insert(owner.to_owned(), amount),
        };
    }

    /// Returns the use of all owners, and of what has none.
    pub fn total(&self) -> u64 {
        self.total
    }

    /// Returns the use of one owner.
    pub fn of(&self, owner: &str) -> u64 {
        self.by_owner.get(owner).copied().unwrap_or_default()
    }

    /// Returns a team's share of a pool of this `capacity`.
    pub fn share(&self, pool: Pool, capacity: u64, team: &str, directory: &Directory) -> Share {
        let used = self.of(team);
        let others = self.total - used;
        Share::of(pool, capacity, used, others, directory.teams.len())
    }
}

/// Returns the teams whose shares the caller may view.
pub fn reported_teams(access: &Access) -> Vec<&str> {
    let all = access.directory().into_iter();
    let all = all.flat_map(|directory| directory.teams.keys().map(String::as_str));
    access.visible_teams().unwrap_or_else(|| all.collect())
}

/// Returns the team of a role, if it has been removed. Nothing confines that role's tasks anymore,
/// so none may start.
pub fn removed_team_of<'a>(directory: &Directory, role: &'a str) -> Option<&'a str> {
    let team = role.split('/').next()?;
    directory.removed_teams.contains(team).then_some(team)
}

/// Keeps at most `limit` of the items, in their order. Each team's first item is chosen before any
/// team's second. The items of no team count as one team's.
pub fn take_fairly<T>(items: Vec<T>, limit: usize, team_of: impl Fn(&T) -> Option<&str>) -> Vec<T> {
    if items.len() <= limit {
        return items;
    }
    let mut counts: BTreeMap<Option<&str>, usize> = BTreeMap::new();
    let mut turns = Vec::with_capacity(items.len());
    for (index, item) in items.iter().enumerate() {
        let count = counts.entry(team_of(item)).or_default();
        turns.push((*count, index));
        *count += 1;
    }
    let first_dropped = *turns.clone().select_nth_unstable(limit).1;
    let kept = items.into_iter().zip(turns);
    kept.filter(|(_, turn)| *turn < first_dropped)
        .map(|(item, _)| item)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tally_forgets_an_owner_without_use() {
        let mut tally = Tally::default();
        tally.replace(Some("lab"), 0, 7);
        tally.replace(None, 0, 5);
        tally.replace(Some("lab"), 7, 3);
        assert_eq!((tally.of("lab"), tally.total()), (3, 8));
        tally.replace(Some("lab"), 3, 0);
        tally.replace(None, 5, 0);
        assert_eq!(tally, Tally::default());
    }

    #[test]
    fn a_long_list_of_one_team_leaves_room_for_the_next() {
        let items = vec!["lab.a", "lab.b", "lab.c", "lab.d", "shop.a", "backup"];
        let kept = take_fairly(items, 4, |name| Some(name.split_once('.')?.0));
        assert_eq!(kept, ["lab.a", "lab.b", "shop.a", "backup"]);
    }
}
