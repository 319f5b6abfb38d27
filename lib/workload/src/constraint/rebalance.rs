//! Selects the instances to kill when scaling down, so that the remaining ones still satisfy
//! GROUP_BY.

use super::{AgentFields, Constraint, ConstraintOperator};
use std::collections::BTreeMap;

/// Candidates that have the same value for every GROUP_BY field.
#[derive(Debug, Default)]
struct CandidateBucket {
    /// The index of their group, for each GROUP_BY constraint.
    groups: Vec<usize>,
    /// Indexes into the candidate list, with the most preferred victim last.
    members: Vec<usize>,
}

/// Selects `count` instances to kill and returns their indexes in `candidates`, or all indexes if
/// there are no more candidates than that.
///
/// Instances are taken one at a time from the largest GROUP_BY groups. Ties go to the earlier
/// candidate, so `candidates` must be sorted with the preferred victim first.
pub fn select_instances_to_kill(
    constraints: &[Constraint],
    candidates: &[&AgentFields],
    count: usize,
) -> Vec<usize> {
    let fields = constraints.iter();
    let fields = fields.filter(|it| it.operator == ConstraintOperator::GroupBy);
    let fields: Vec<&str> = fields.map(|it| it.field.as_str()).collect();
    if fields.is_empty() || count >= candidates.len() {
        return (0..candidates.len().min(count)).collect();
    }
    let mut group_ids = BTreeMap::new();
    let mut sizes: Vec<u64> = Vec::new();
    let mut buckets: BTreeMap<Vec<usize>, CandidateBucket> = BTreeMap::new();
    for (position, agent) in candidates.iter().enumerate().rev() {
        let group = |(index, field): (usize, &&str)| {
            let next = sizes.len();
            let group = *group_ids.entry((index, agent.get(field))).or_insert(next);
            if group == next {
                sizes.push(0);
            }
            sizes[group] += 1;
            group
        };
        let groups: Vec<usize> = fields.iter().enumerate().map(group).collect();
        let bucket = buckets.entry(groups.clone()).or_default();
        bucket.groups = groups;
        bucket.members.push(position);
    }
    let mut buckets: Vec<CandidateBucket> = buckets.into_values().collect();
    let mut selected = Vec::with_capacity(count);
    while selected.len() < count {
        let total_group_size =
            |it: &CandidateBucket| it.groups.iter().map(|it| sizes[*it]).sum::<u64>();
        let ranked = buckets.iter().enumerate().filter_map(|(index, it)| {
            let preferred = *it.members.last()?;
            Some((total_group_size(it), std::cmp::Reverse(preferred), index))
        });
        let Some((_, _, index)) = ranked.max() else {
            break;
        };
        let bucket = &mut buckets[index];
        bucket.groups.iter().for_each(|it| sizes[*it] -= 1);
        selected.extend(bucket.members.pop());
    }
    selected
}

#[cfg(test)]
mod tests {
    use super::*;

    fn select(constraints: &[&str], candidates: &str, count: usize) -> Vec<usize> {
        let constraint = |field: &&str| Constraint::parse(&[*field, "GROUP_BY"]).unwrap();
        let constraints: Vec<_> = constraints.iter().map(constraint).collect();
        let agent = |name: &str| {
            let (row, rack) = name.split_at(1);
            let attributes = [("row", row), ("rack", rack)];
            let attributes = attributes.map(|(name, it)| (name.to_owned(), it.to_owned()));
            AgentFields {
                attributes: attributes.into(),
                ..AgentFields::default()
            }
        };
        let agents: Vec<AgentFields> = candidates.split_whitespace().map(agent).collect();
        select_instances_to_kill(&constraints, &agents.iter().collect::<Vec<_>>(), count)
    }

    #[test]
    fn instances_in_the_largest_group_are_killed_first() {
        for (constraints, candidates, count, expected) in [
            (&[][..], "1a 1a 1b", 2, &[0, 1][..]),
            (&["rack"], "1a 1b 1b 1b", 2, &[1, 2]),
            (&["rack"], "1a 1b 1b 1b", 3, &[1, 2, 0]),
            (&["rack"], "1a 1b 1a 1b", 1, &[0]),
            // 2a is alone in its row, and killing 1b would leave its rack empty.
            (&["row", "rack"], "2a 1a 1b 1a", 1, &[1]),
            (&["rack"], "1a 1b", 5, &[0, 1]),
        ] {
            let selected = select(constraints, candidates, count);
            assert_eq!(selected, expected, "{constraints:?} {candidates}");
        }
    }
}
