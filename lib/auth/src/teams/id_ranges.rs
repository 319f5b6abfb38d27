//! Gives each team a range of user and group IDs, for the accounts of its images.
//!
//! Files keep these IDs, so a team has the same range on every host and for as long as it exists.

use super::{Directory, unix_id};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

/// The size of a team's range.
pub const IDS_PER_TEAM: u32 = 1 << 16;
/// The ranges of all teams: from above the teams' Unix users to below systemd's foreign IDs.
pub const ALL_ID_RANGES: RangeInclusive<u32> = 0x7800_0000..=0x7ffd_ffff;
const RANGE_COUNT: u32 = (*ALL_ID_RANGES.end() - *ALL_ID_RANGES.start() + 1) / IDS_PER_TEAM;

impl Directory {
    /// Returns the IDs of a team, or `None` if it does not exist or all ranges are taken.
    pub fn id_range(&self, team: &str) -> Option<RangeInclusive<u32>> {
        let stored = self.teams.get(team)?.first_id;
        let first = stored.or_else(|| self.unstored_first_ids().remove(team))?;
        Some(first..=first.saturating_add(IDS_PER_TEAM - 1))
    }

    /// Stores the range of each team that has none yet. Until then, a range can change when another
    /// team is created or removed, so this must precede and follow such a change.
    pub fn store_first_ids(&mut self) {
        for (name, first) in self.unstored_first_ids() {
            if let Some(team) = self.teams.get_mut(&name) {
                team.first_id = Some(first);
            }
        }
    }

    /// The search for a free range starts at one that follows from the name. A team that is created
    /// again thus normally gets its former range, and a team with another name does not.
    fn unstored_first_ids(&self) -> BTreeMap<String, u32> {
        let stored = self.teams.values().filter_map(|team| team.first_id);
        let mut taken: BTreeSet<u32> = stored.collect();
        let mut found = BTreeMap::new();
        let lacking = self
            .teams
            .iter()
            .filter(|(_, team)| team.first_id.is_none());
        for (name, _) in lacking {
            let start = unix_id(name) % RANGE_COUNT;
            let indexes = (start..RANGE_COUNT).chain(0..start);
            let mut firsts = indexes.map(|index| ALL_ID_RANGES.start() + index * IDS_PER_TEAM);
            if let Some(first) = firsts.find(|first| !taken.contains(first)) {
                taken.insert(first);
                found.insert(name.clone(), first);
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::teams::Team;

    fn with_teams(count: u32) -> Directory {
        let teams = (0..count).map(|number| (format!("team-{number}"), Team::default()));
        Directory {
            teams: teams.collect(),
            ..Directory::default()
        }
    }

    #[test]
    fn every_range_goes_to_one_team() {
        let mut directory = with_teams(RANGE_COUNT + 1);
        directory.store_first_ids();
        let firsts = directory.teams.values().filter_map(|team| team.first_id);
        let firsts: Vec<u32> = firsts.collect();
        assert_eq!(firsts.len(), 2046);
        let all = ALL_ID_RANGES.step_by(IDS_PER_TEAM as usize);
        assert_eq!(BTreeSet::from_iter(firsts), all.collect());
        assert_eq!(directory.id_range("team-999"), None, "the last by name");
    }

    #[test]
    fn older_team_keeps_its_range_when_others_come_and_go() {
        let before = with_teams(200);
        let mut after = before.clone();
        after.store_first_ids();
        for number in 0..100 {
            after.teams.remove(&format!("team-{number}"));
            after.teams.insert(format!("new-{number}"), Team::default());
        }
        after.store_first_ids();
        for name in (100..200).map(|number| format!("team-{number}")) {
            assert_eq!(after.id_range(&name), before.id_range(&name), "{name}");
        }
        assert_eq!(after.id_range("team-0"), None);
    }
}
