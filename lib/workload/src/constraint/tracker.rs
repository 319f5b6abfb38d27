//! Evaluates placement constraints against the instances that are already placed.

use super::{
    AgentFields, Constraint, ConstraintOperator, ConstraintPattern, InvalidConstraint,
    agent_fields::format_scalar,
};
use std::collections::BTreeMap;

/// The constraints of one app or job, with the number of its instances per field value.
///
/// The cost of a check or an update does not grow with the number of instances.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ConstraintTracker {
    rules: Vec<TrackedConstraint>,
}

#[derive(Clone, Debug, PartialEq)]
struct TrackedConstraint {
    constraint: Constraint,
    condition: Condition,
    groups: GroupCounts,
}

/// The compiled form of a constraint.
#[derive(Clone, Debug, PartialEq)]
enum Condition {
    /// CLUSTER without a value: the value must equal that of the instances already placed.
    SameAsFirst,
    Equals(String),
    AtLeast(f64),
    HasWords(String),
    Matches(ConstraintPattern),
    DoesNotMatch(ConstraintPattern),
    /// An empty LIKE or UNLIKE expression, which no value satisfies.
    Never,
    /// Fewer than this many other instances have the value.
    FewerThan(u32),
    /// GROUP_BY: the value is unused, or its group is the smallest of at least this many groups.
    EvenlySpread(usize),
}

/// The number of instances per field value. Instances whose agent lacks the field form one more
/// group.
#[derive(Clone, Debug, Default, PartialEq)]
struct GroupCounts {
    sizes: BTreeMap<Box<str>, u32>,
    missing_field: u32,
    /// The number of groups of each size.
    size_histogram: BTreeMap<u32, u32>,
}

impl ConstraintTracker {
    /// Creates a tracker with no instances.
    ///
    /// # Errors
    /// See [`Constraint::validate`].
    pub fn new(constraints: &[Constraint]) -> Result<ConstraintTracker, InvalidConstraint> {
        let rules = constraints.iter().map(TrackedConstraint::new);
        Ok(ConstraintTracker {
            rules: rules.collect::<Result<_, _>>()?,
        })
    }

    /// Counts an instance that was placed on `agent`.
    pub fn add(&mut self, agent: &AgentFields) {
        for rule in self
            .rules
            .iter_mut()
            .filter(|it| it.depends_on_other_instances())
        {
            rule.groups
                .update_size(agent.get(&rule.constraint.field), |it| it + 1);
        }
    }

    /// Removes an instance that was [added](ConstraintTracker::add).
    pub fn remove(&mut self, agent: &AgentFields) {
        for rule in self
            .rules
            .iter_mut()
            .filter(|it| it.depends_on_other_instances())
        {
            let field = &rule.constraint.field;
            rule.groups
                .update_size(agent.get(field), |it| it.saturating_sub(1));
        }
    }

    /// Returns the first constraint that another instance on `agent` would violate.
    pub fn first_violated(&self, agent: &AgentFields) -> Option<&Constraint> {
        let violated = self.rules.iter().find(|it| !it.is_satisfied_by(agent));
        violated.map(|it| &it.constraint)
    }

    /// Returns whether any constraint refers to `@region` or `@zone`.
    pub fn has_fault_domain_constraint(&self) -> bool {
        let mut fields = self.rules.iter().map(|it| it.constraint.field.as_str());
        fields.any(|it| matches!(it, "@region" | "@zone"))
    }
}

impl TrackedConstraint {
    fn new(constraint: &Constraint) -> Result<TrackedConstraint, InvalidConstraint> {
        constraint.validate()?;
        let value = constraint.value.as_deref().unwrap_or_default();
        let count = || {
            value
                .parse::<i32>()
                .map_or(0, |it| it.max(0).unsigned_abs())
        };
        let pattern = |wrap: fn(ConstraintPattern) -> Condition| match value {
            "" => Ok(Condition::Never),
            _ => ConstraintPattern::new(value).map(wrap).map_err(|source| {
                let operator = constraint.operator;
                InvalidConstraint::InvalidPattern { operator, source }
            }),
        };
        Ok(TrackedConstraint {
            condition: match constraint.operator {
                ConstraintOperator::Unique => Condition::FewerThan(1),
                // Marathon allows the first instance per value even if the limit is zero.
                ConstraintOperator::MaxPer => Condition::FewerThan(count().max(1)),
                ConstraintOperator::Cluster if value.is_empty() => Condition::SameAsFirst,
                ConstraintOperator::Cluster => Condition::Equals(value.to_owned()),
                // Normalize numbers: an agent's attribute `1.50` is formatted as `1.5`.
                ConstraintOperator::Is => Condition::Equals(match value.parse() {
                    Ok(it) if is_number(value) => format_scalar(it),
                    _ => value.to_owned(),
                }),
                ConstraintOperator::AtLeast => {
                    Condition::AtLeast(value.parse().unwrap_or_default())
                }
                ConstraintOperator::HasWords => Condition::HasWords(value.to_owned()),
                ConstraintOperator::GroupBy => Condition::EvenlySpread(count() as usize),
                ConstraintOperator::Like => pattern(Condition::Matches)?,
                ConstraintOperator::Unlike => pattern(Condition::DoesNotMatch)?,
            },
            constraint: constraint.clone(),
            groups: GroupCounts::default(),
        })
    }

    fn depends_on_other_instances(&self) -> bool {
        matches!(
            self.condition,
            Condition::SameAsFirst | Condition::FewerThan(_) | Condition::EvenlySpread(_)
        )
    }

    fn is_satisfied_by(&self, agent: &AgentFields) -> bool {
        let Some(value) = agent.get(&self.constraint.field) else {
            return self.constraint.operator == ConstraintOperator::Unlike;
        };
        let groups = &self.groups;
        let alias = agent.alias(&self.constraint.field);
        // `.*3` is about the address 10.0.0.13, and must not select `node3` at another one.
        let matches = |pattern: &ConstraintPattern| {
            pattern.is_match(value)
                || alias.is_some_and(|name| pattern.has_letter() && pattern.is_match(name))
        };
        match &self.condition {
            Condition::SameAsFirst => groups.len() == 0 || groups.size(value) > 0,
            Condition::Equals(expected) => expected == value || alias == Some(expected),
            Condition::AtLeast(least) => value.parse().is_ok_and(|own: f64| own >= *least),
            Condition::HasWords(choices) => crate::hardware::has_words(value, choices),
            Condition::Matches(pattern) => matches(pattern),
            Condition::DoesNotMatch(pattern) => !matches(pattern),
            Condition::Never => false,
            Condition::FewerThan(limit) => groups.size(value) < *limit,
            Condition::EvenlySpread(min_groups) => match groups.size(value) {
                0 => true,
                size => groups.len() >= *min_groups && size == groups.smallest(),
            },
        }
    }
}

impl GroupCounts {
    fn size(&self, value: &str) -> u32 {
        self.sizes.get(value).copied().unwrap_or(0)
    }

    fn len(&self) -> usize {
        self.sizes.len() + usize::from(self.missing_field > 0)
    }

    fn smallest(&self) -> u32 {
        self.size_histogram
            .first_key_value()
            .map_or(0, |(size, _)| *size)
    }

    fn update_size(&mut self, value: Option<&str>, change: impl Fn(u32) -> u32) {
        let before = value.map_or(self.missing_field, |it| self.size(it));
        let after = change(before);
        match value {
            None => self.missing_field = after,
            Some(value) if after == 0 => drop(self.sizes.remove(value)),
            Some(value) => match self.sizes.get_mut(value) {
                Some(size) => *size = after,
                None => drop(self.sizes.insert(value.into(), after)),
            },
        }
        if before > 0
            && let Some(count) = self.size_histogram.get_mut(&before)
        {
            *count -= 1;
            if *count == 0 {
                self.size_histogram.remove(&before);
            }
        }
        if after > 0 {
            *self.size_histogram.entry(after).or_default() += 1;
        }
    }
}

/// Returns whether Mesos would parse this attribute value as a scalar.
fn is_number(text: &str) -> bool {
    let is_digits = |it: &str| !it.is_empty() && it.bytes().all(|it| it.is_ascii_digit());
    match text.split_once('.') {
        Some((whole, decimals)) => is_digits(whole) && is_digits(decimals),
        None => is_digits(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds an agent from `host@rack`. The rack `-` means no rack attribute.
    fn agent(name: &str) -> AgentFields {
        let (host, rack) = name.split_once('@').unwrap();
        let rack = (rack != "-").then(|| ("rack".to_owned(), rack.to_owned()));
        AgentFields {
            hostname: host.into(),
            attributes: rack.into_iter().collect(),
            ..AgentFields::default()
        }
    }

    #[test]
    fn a_hostname_is_also_selected_by_the_name_of_its_host() {
        let unnamed = AgentFields::new("10.0.0.12", None, &[]);
        let named = unnamed.clone().with_host_name(Some("node3"));
        let tracker =
            |parts: &[&str]| ConstraintTracker::new(&[Constraint::parse(parts).unwrap()]).unwrap();
        for (operator, value, is_allowed) in [
            ("IS", "node3", true),
            ("IS", "10.0.0.12", true),
            ("CLUSTER", "node3", true),
            ("CLUSTER", "node2", false),
            ("LIKE", "node[1-3]", true),
            ("LIKE", ".*12", true),
            ("LIKE", r".*\d?3", false),
            ("UNLIKE", "node3", false),
            ("UNLIKE", r"10\.0\.0\.12", false),
            ("UNLIKE", "node2", true),
            ("UNLIKE", ".*3", true),
        ] {
            let tracker = tracker(&["hostname", operator, value]);
            let violated = tracker.first_violated(&named);
            assert_eq!(violated.is_none(), is_allowed, "{operator} {value}");
        }
        // An instance of an earlier release was stored without the name.
        for parts in [&["hostname", "UNIQUE"][..], &["hostname", "GROUP_BY", "2"]] {
            let mut tracker = tracker(parts);
            tracker.add(&unnamed);
            assert!(tracker.first_violated(&named).is_some(), "{parts:?}");
        }
    }

    #[test]
    fn operators_behave_like_marathon() {
        for (constraint, placed, allowed, rejected) in [
            (&["hostname", "UNIQUE"][..], "1@a 2@a", "3@a", "1@a 2@b"),
            (&["rack", "UNIQUE"], "1@a", "2@b", "2@a 3@-"),
            (&["rack", "CLUSTER"], "", "1@a 1@b", "1@-"),
            (&["rack", "CLUSTER"], "1@a", "2@a", "1@b 1@-"),
            (&["rack", "CLUSTER", "b"], "1@a", "1@b", "1@a 1@-"),
            (&["rack", "IS", "b"], "", "1@b", "1@a 1@bb 1@-"),
            (&["rack", "IS", "1.50"], "", "1@1.5", "1@1.50"),
            (&["rack", "IS", "1."], "", "1@1.", "1@1"),
            (&["rack", "LIKE", "a|b"], "", "1@a 1@b", "1@ab 1@-"),
            (&["rack", "UNLIKE", "a|b"], "", "1@ab 1@-", "1@a 1@b"),
            (&["rack", "LIKE", ""], "", "", "1@a 1@-"),
            (
                &["rack", "MAX_PER", "2"],
                "1@a 1@a 1@b",
                "1@b 1@c",
                "1@a 1@-",
            ),
            // Marathon allows the first instance despite the limit of zero.
            (&["rack", "MAX_PER", "0"], "1@a", "1@b", "1@a"),
            (&["rack", "GROUP_BY"], "1@a 1@b", "1@a 1@b 1@c", "1@-"),
            (&["rack", "GROUP_BY"], "1@a 1@a 1@b", "1@b 1@c", "1@a"),
            (&["rack", "GROUP_BY", "3"], "1@a 1@b", "1@c", "1@a 1@b"),
            // Instances without a rack count as a group.
            (&["rack", "GROUP_BY", "2"], "1@a 1@-", "1@a 1@b", ""),
        ] {
            let mut tracker =
                ConstraintTracker::new(&[Constraint::parse(constraint).unwrap()]).unwrap();
            let agents = |names: &str| names.split_whitespace().map(agent).collect::<Vec<_>>();
            agents(placed).iter().for_each(|it| tracker.add(it));
            // Adding and then removing an instance changes nothing.
            tracker.add(&agent("9@z"));
            tracker.remove(&agent("9@z"));
            for it in agents(allowed) {
                assert_eq!(tracker.first_violated(&it), None, "{constraint:?} {it:?}");
            }
            for it in agents(rejected) {
                assert!(
                    tracker.first_violated(&it).is_some(),
                    "{constraint:?} {it:?}"
                );
            }
        }
    }
}
