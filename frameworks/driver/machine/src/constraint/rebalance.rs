//! Whom to end first, so that GROUP_BY still holds for those who stay.

use super::{Agent, Constraint, Operator};
use std::collections::BTreeMap;

/// Instances of which equally many share each value.
#[derive(Debug, Default)]
struct Cell {
    /// For each constraint the group that they belong to.
    groups: Vec<usize>,
    /// Places in the list of candidates, the most preferred last.
    members: Vec<usize>,
}

/// Chooses `count` of the candidates, which come by preference, the first one to go first: one after the
/// other from where there are most by the GROUP_BY constraints, and else by preference. Answers their
/// places in the list; all when there are no more than that.
pub fn most_crowded(constraints: &[Constraint], candidates: &[&Agent], count: usize) -> Vec<usize> {
    let fields = constraints.iter();
    let fields = fields.filter(|it| it.operator == Operator::GroupBy);
    let fields: Vec<&str> = fields.map(|it| it.field.as_str()).collect();
    if fields.is_empty() || count >= candidates.len() {
        return (0..candidates.len().min(count)).collect();
    }
    let mut names = BTreeMap::new();
    let mut sizes: Vec<u64> = Vec::new();
    let mut cells: BTreeMap<Vec<usize>, Cell> = BTreeMap::new();
    for (place, agent) in candidates.iter().enumerate().rev() {
        let group = |(index, field): (usize, &&str)| {
            let next = sizes.len();
            let group = *names.entry((index, agent.get(field))).or_insert(next);
            if group == next {
                sizes.push(0);
            }
            sizes[group] += 1;
            group
        };
        let groups: Vec<usize> = fields.iter().enumerate().map(group).collect();
        let cell = cells.entry(groups.clone()).or_default();
        cell.groups = groups;
        cell.members.push(place);
    }
    let mut cells: Vec<Cell> = cells.into_values().collect();
    let mut chosen = Vec::with_capacity(count);
    while chosen.len() < count {
        let crowd = |it: &Cell| it.groups.iter().map(|it| sizes[*it]).sum::<u64>();
        let fullest = cells.iter().enumerate().filter_map(|(index, it)| {
            let preferred = *it.members.last()?;
            Some((crowd(it), std::cmp::Reverse(preferred), index))
        });
        let Some((_, _, index)) = fullest.max() else {
            break;
        };
        let cell = &mut cells[index];
        cell.groups.iter().for_each(|it| sizes[*it] -= 1);
        chosen.extend(cell.members.pop());
    }
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(constraints: &[&str], candidates: &str, count: usize) -> Vec<usize> {
        let constraint = |field: &&str| Constraint::read(&[*field, "GROUP_BY"]).unwrap();
        let constraints: Vec<_> = constraints.iter().map(constraint).collect();
        let agent = |name: &str| {
            let (row, rack) = name.split_at(1);
            let attributes = [("row", row), ("rack", rack)];
            let attributes = attributes.map(|(name, it)| (name.to_owned(), it.to_owned()));
            Agent {
                attributes: attributes.into(),
                ..Agent::default()
            }
        };
        let agents: Vec<Agent> = candidates.split_whitespace().map(agent).collect();
        most_crowded(&constraints, &agents.iter().collect::<Vec<_>>(), count)
    }

    #[test]
    fn those_go_first_who_crowd_their_group() {
        for (constraints, candidates, count, expected) in [
            (&[][..], "1a 1a 1b", 2, &[0, 1][..]),
            (&["rack"], "1a 1b 1b 1b", 2, &[1, 2]),
            (&["rack"], "1a 1b 1b 1b", 3, &[1, 2, 0]),
            (&["rack"], "1a 1b 1a 1b", 1, &[0]),
            // 2b is alone in its row, and 1b would leave its rack empty.
            (&["row", "rack"], "2a 1a 1b 1a", 1, &[1]),
            (&["rack"], "1a 1b", 5, &[0, 1]),
        ] {
            let found = chosen(constraints, candidates, count);
            assert_eq!(found, expected, "{constraints:?} {candidates}");
        }
    }
}
