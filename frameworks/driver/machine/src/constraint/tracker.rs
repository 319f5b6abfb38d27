//! Where the instances of one definition are, and where the next one may be.

use super::{Agent, Constraint, Invalid, Operator, Pattern, agent_fields::number};
use std::collections::BTreeMap;

/// The constraints of a definition, and how many of its instances have which values.
///
/// A question and a change take the same short time however many instances there are.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Spread {
    rules: Vec<Rule>,
}

#[derive(Clone, Debug, PartialEq)]
struct Rule {
    constraint: Constraint,
    demand: Demand,
    groups: Groups,
}

/// A constraint, ready for use.
#[derive(Clone, Debug, PartialEq)]
enum Demand {
    /// As the first one.
    Same,
    Exactly(String),
    Matches(Pattern),
    MatchesNot(Pattern),
    /// An empty expression is none, which nothing fulfils.
    Never,
    /// Less than so many others have the value.
    FewerThan(u32),
    /// No value has fewer, of at least so many values.
    Even(usize),
}

/// How many instances have which value. Those without one are a group, too.
#[derive(Clone, Debug, Default, PartialEq)]
struct Groups {
    sizes: BTreeMap<Box<str>, u32>,
    without: u32,
    /// How many groups have which size.
    counts: BTreeMap<u32, u32>,
}

impl Spread {
    /// Without any instance.
    ///
    /// # Errors
    /// As [`Constraint::check`].
    pub fn new(constraints: &[Constraint]) -> Result<Spread, Invalid> {
        let rules = constraints.iter().map(Rule::new);
        Ok(Spread {
            rules: rules.collect::<Result<_, _>>()?,
        })
    }

    /// An instance is there.
    pub fn add(&mut self, agent: &Agent) {
        for rule in self.rules.iter_mut().filter(|it| it.counts()) {
            rule.groups
                .change(agent.get(&rule.constraint.field), |it| it + 1);
        }
    }

    /// An instance that was [added](Spread::add) is not there any more.
    pub fn remove(&mut self, agent: &Agent) {
        for rule in self.rules.iter_mut().filter(|it| it.counts()) {
            let field = &rule.constraint.field;
            rule.groups
                .change(agent.get(field), |it| it.saturating_sub(1));
        }
    }

    /// The first constraint that keeps another instance from an agent.
    pub fn obstacle(&self, agent: &Agent) -> Option<&Constraint> {
        let obstacle = self.rules.iter().find(|it| !it.admits(agent));
        obstacle.map(|it| &it.constraint)
    }

    /// Whether any of them is about regions or zones.
    pub fn names_domains(&self) -> bool {
        let mut fields = self.rules.iter().map(|it| it.constraint.field.as_str());
        fields.any(|it| matches!(it, "@region" | "@zone"))
    }
}

impl Rule {
    fn new(constraint: &Constraint) -> Result<Rule, Invalid> {
        constraint.check()?;
        let value = constraint.value.as_deref().unwrap_or_default();
        let count = || {
            value
                .parse::<i32>()
                .map_or(0, |it| it.max(0).unsigned_abs())
        };
        let pattern = |wrap: fn(Pattern) -> Demand| match value {
            "" => Ok(Demand::Never),
            _ => Pattern::new(value).map(wrap).map_err(|source| {
                let operator = constraint.operator;
                Invalid::Pattern { operator, source }
            }),
        };
        Ok(Rule {
            demand: match constraint.operator {
                Operator::Unique => Demand::FewerThan(1),
                // Marathon lets the first one in whatever the number is.
                Operator::MaxPer => Demand::FewerThan(count().max(1)),
                Operator::Cluster if value.is_empty() => Demand::Same,
                Operator::Cluster => Demand::Exactly(value.to_owned()),
                // `1.50` is what an agent calls `1.5`.
                Operator::Is => Demand::Exactly(match value.parse() {
                    Ok(it) if is_number(value) => number(it),
                    _ => value.to_owned(),
                }),
                Operator::GroupBy => Demand::Even(count() as usize),
                Operator::Like => pattern(Demand::Matches)?,
                Operator::Unlike => pattern(Demand::MatchesNot)?,
            },
            constraint: constraint.clone(),
            groups: Groups::default(),
        })
    }

    /// Whether it depends on other instances.
    fn counts(&self) -> bool {
        matches!(
            self.demand,
            Demand::Same | Demand::FewerThan(_) | Demand::Even(_)
        )
    }

    fn admits(&self, agent: &Agent) -> bool {
        let Some(value) = agent.get(&self.constraint.field) else {
            return self.constraint.operator == Operator::Unlike;
        };
        let groups = &self.groups;
        match &self.demand {
            Demand::Same => groups.len() == 0 || groups.size(value) > 0,
            Demand::Exactly(wanted) => wanted == value,
            Demand::Matches(pattern) => pattern.is_match(value),
            Demand::MatchesNot(pattern) => !pattern.is_match(value),
            Demand::Never => false,
            Demand::FewerThan(most) => groups.size(value) < *most,
            Demand::Even(least) => match groups.size(value) {
                0 => true,
                size => groups.len() >= *least && size == groups.smallest(),
            },
        }
    }
}

impl Groups {
    fn size(&self, value: &str) -> u32 {
        self.sizes.get(value).copied().unwrap_or(0)
    }

    fn len(&self) -> usize {
        self.sizes.len() + usize::from(self.without > 0)
    }

    fn smallest(&self) -> u32 {
        self.counts.first_key_value().map_or(0, |(size, _)| *size)
    }

    fn change(&mut self, value: Option<&str>, change: impl Fn(u32) -> u32) {
        let before = value.map_or(self.without, |it| self.size(it));
        let after = change(before);
        match value {
            None => self.without = after,
            Some(value) if after == 0 => drop(self.sizes.remove(value)),
            Some(value) => match self.sizes.get_mut(value) {
                Some(size) => *size = after,
                None => drop(self.sizes.insert(value.into(), after)),
            },
        }
        if before > 0
            && let Some(count) = self.counts.get_mut(&before)
        {
            *count -= 1;
            if *count == 0 {
                self.counts.remove(&before);
            }
        }
        if after > 0 {
            *self.counts.entry(after).or_default() += 1;
        }
    }
}

/// Whether Mesos would have read an attribute of this text as a number.
fn is_number(text: &str) -> bool {
    let is_whole = |it: &str| !it.is_empty() && it.bytes().all(|it| it.is_ascii_digit());
    match text.split_once('.') {
        Some((whole, decimals)) => is_whole(whole) && is_whole(decimals),
        None => is_whole(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An agent of a rack; `-` has none.
    fn agent(name: &str) -> Agent {
        let (host, rack) = name.split_once('@').unwrap();
        let rack = (rack != "-").then(|| ("rack".to_owned(), rack.to_owned()));
        Agent {
            hostname: host.into(),
            attributes: rack.into_iter().collect(),
            ..Agent::default()
        }
    }

    #[test]
    fn operators_mean_what_marathons_mean() {
        for (constraint, placed, admitted, refused) in [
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
            // The original lets the first one in.
            (&["rack", "MAX_PER", "0"], "1@a", "1@b", "1@a"),
            (&["rack", "GROUP_BY"], "1@a 1@b", "1@a 1@b 1@c", "1@-"),
            (&["rack", "GROUP_BY"], "1@a 1@a 1@b", "1@b 1@c", "1@a"),
            (&["rack", "GROUP_BY", "3"], "1@a 1@b", "1@c", "1@a 1@b"),
            // Instances without a rack are a group, too.
            (&["rack", "GROUP_BY", "2"], "1@a 1@-", "1@a 1@b", ""),
        ] {
            let mut spread = Spread::new(&[Constraint::read(constraint).unwrap()]).unwrap();
            let agents = |names: &str| names.split_whitespace().map(agent).collect::<Vec<_>>();
            agents(placed).iter().for_each(|it| spread.add(it));
            // Who comes and goes leaves no trace.
            spread.add(&agent("9@z"));
            spread.remove(&agent("9@z"));
            for it in agents(admitted) {
                assert_eq!(spread.obstacle(&it), None, "{constraint:?} {it:?}");
            }
            for it in agents(refused) {
                assert!(spread.obstacle(&it).is_some(), "{constraint:?} {it:?}");
            }
        }
    }
}
