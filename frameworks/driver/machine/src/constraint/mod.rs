//! Where instances may run: Marathon's constraints, which Chronos has, too.
//!
//! A [`Constraint`] is what a client says. [`Spread`] is where the instances of one definition are, and
//! says where the next one may be.

mod agent_fields;
mod rebalance;
mod pattern;
mod tracker;

pub use agent_fields::Agent;
pub use rebalance::most_crowded;
pub use pattern::{Pattern, Unreadable};
pub use tracker::Spread;

use std::{fmt, str::FromStr};

/// A rule about a field of agents.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Constraint {
    /// `hostname` (or `@hostname`), `@region`, `@zone`, or the name of an attribute.
    pub field: String,
    /// What is demanded of it.
    pub operator: Operator,
    /// With what, where the operator takes something.
    pub value: Option<String>,
}

/// What a constraint demands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operator {
    /// No other instance has the same value.
    Unique,
    /// All have this value, or that of the first one.
    Cluster,
    /// They are spread evenly over the values.
    GroupBy,
    /// The whole value matches this regular expression.
    Like,
    /// It does not, or there is none.
    Unlike,
    /// At most so many have the same value.
    MaxPer,
    /// It is exactly this.
    Is,
}

/// Why a constraint cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Invalid {
    /// It has too few or too many parts.
    #[error("a constraint has two or three parts: a field, an operator, and perhaps a value")]
    Parts,
    /// It is about nothing.
    #[error("the field is empty; expected hostname, @region, @zone, or the name of an attribute")]
    Field,
    /// The operator is not known.
    #[error("there is no operator '{0}'; expected one of {names}", names = Operator::names())]
    Operator(String),
    /// The value does not fit the operator.
    #[error("{operator} {rule}")]
    Value {
        /// The operator.
        operator: Operator,
        /// What it takes, as a predicate.
        rule: &'static str,
    },
    /// The regular expression cannot be used.
    #[error("{operator}: {source}")]
    Pattern {
        /// The operator.
        operator: Operator,
        /// What is wrong.
        source: Unreadable,
    },
}

impl Constraint {
    /// Reads `["rack", "GROUP_BY", "3"]`, with the operator in any case, and checks it.
    ///
    /// # Errors
    /// What is wrong, and what would be right.
    pub fn read<T: AsRef<str>>(parts: &[T]) -> Result<Constraint, Invalid> {
        let text = |at: usize| parts.get(at).map(AsRef::as_ref);
        let (Some(field), Some(operator), 2..=3) = (text(0), text(1), parts.len()) else {
            return Err(Invalid::Parts);
        };
        let constraint = Constraint {
            field: field.to_owned(),
            operator: operator.parse()?,
            value: text(2).map(str::to_owned),
        };
        constraint.check()?;
        Ok(constraint)
    }

    /// The same for what a client sends, of whom nobody knows what it is up to.
    ///
    /// # Errors
    /// What is wrong, and what would be right.
    pub fn receive<T: AsRef<str>>(parts: &[T]) -> Result<Constraint, Invalid> {
        let text = |at: usize| parts.get(at).map(AsRef::as_ref);
        if let (Some(operator), Some(value)) = (text(1), text(2))
            && let Ok(operator @ (Operator::Like | Operator::Unlike)) = operator.parse()
        {
            let admitted = Pattern::admit(value);
            admitted.map_err(|source| Invalid::Pattern { operator, source })?;
        }
        Constraint::read(parts)
    }

    /// Whether its parts go together. What passes can be used.
    ///
    /// # Errors
    /// What is wrong, and what would be right.
    pub fn check(&self) -> Result<(), Invalid> {
        if self.field.is_empty() {
            return Err(Invalid::Field);
        }
        let operator = self.operator;
        let value = self.value.as_deref();
        let is_number = |it: &str| it.parse::<i32>().is_ok();
        let (fits, rule) = match operator {
            Operator::Cluster => (true, ""),
            Operator::Unique => (value.is_none(), "takes no value"),
            Operator::GroupBy => (
                value.is_none_or(is_number),
                "takes a whole number, the least number of groups, or no value",
            ),
            Operator::MaxPer => (
                value.is_some_and(is_number),
                "needs a whole number: how many instances may share a value",
            ),
            Operator::Is => (
                value.unwrap_or_default().chars().all(is_plain),
                "takes a text of letters, digits and _ / . -",
            ),
            Operator::Like | Operator::Unlike => (value.is_some(), "needs a regular expression"),
        };
        if !fits {
            return Err(Invalid::Value { operator, rule });
        }
        if let (Operator::Like | Operator::Unlike, Some(value)) = (operator, value) {
            let compiled = Pattern::new(value);
            compiled.map_err(|source| Invalid::Pattern { operator, source })?;
        }
        Ok(())
    }

    /// Its parts, as clients read them.
    pub fn parts(&self) -> impl Iterator<Item = &str> {
        [self.field.as_str(), self.operator.as_str()]
            .into_iter()
            .chain(self.value.as_deref())
    }
}

fn is_plain(character: char) -> bool {
    character.is_ascii_alphanumeric() || "_/.-".contains(character)
}

impl fmt::Display for Constraint {
    /// `rack GROUP_BY 3`
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "{} {}", self.field, self.operator)?;
        self.value.iter().try_for_each(|it| write!(to, " {it}"))
    }
}

impl Operator {
    /// All of them.
    pub const ALL: [Operator; 7] = [
        Operator::Unique,
        Operator::Cluster,
        Operator::GroupBy,
        Operator::Like,
        Operator::Unlike,
        Operator::MaxPer,
        Operator::Is,
    ];

    /// Its name: `GROUP_BY`.
    pub fn as_str(self) -> &'static str {
        match self {
            Operator::Unique => "UNIQUE",
            Operator::Cluster => "CLUSTER",
            Operator::GroupBy => "GROUP_BY",
            Operator::Like => "LIKE",
            Operator::Unlike => "UNLIKE",
            Operator::MaxPer => "MAX_PER",
            Operator::Is => "IS",
        }
    }

    fn names() -> String {
        Operator::ALL.map(Operator::as_str).join(", ")
    }
}

impl fmt::Display for Operator {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(self.as_str())
    }
}

impl FromStr for Operator {
    type Err = Invalid;

    /// In any case.
    fn from_str(text: &str) -> Result<Operator, Invalid> {
        let known = Operator::ALL.into_iter();
        let mut found = known.filter(|it| it.as_str().eq_ignore_ascii_case(text));
        found
            .next()
            .ok_or_else(|| Invalid::Operator(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operators_take_what_marathon_lets_them_take() {
        for (parts, fits) in [
            (&["hostname", "UNIQUE"][..], true),
            (&["hostname", "unique"], true),
            (&["hostname", "UNIQUE", ""], false),
            (&["rack", "CLUSTER"], true),
            (&["rack", "CLUSTER", ""], true),
            (&["rack", "CLUSTER", "a"], true),
            (&["rack", "GROUP_BY"], true),
            (&["rack", "GROUP_BY", "3"], true),
            (&["rack", "GROUP_BY", "a"], false),
            (&["rack", "MAX_PER", "3"], true),
            (&["rack", "MAX_PER"], false),
            (&["rack", "MAX_PER", "a.*"], false),
            (&["rack", "LIKE", "a.*"], true),
            (&["rack", "LIKE", ""], true),
            (&["rack", "LIKE", "*"], false),
            (&["rack", "UNLIKE"], false),
            (&["rack", "IS", "large-1.5"], true),
            (&["rack", "IS", "[1-2]"], false),
            (&["rack", "IN", "a"], false),
            (&["", "CLUSTER"], false),
            (&["rack"], false),
            (&["rack", "LIKE", "a", "b"], false),
        ] {
            let read = Constraint::read(parts);
            assert_eq!(read.is_ok(), fits, "{parts:?}: {read:?}");
            if let Ok(constraint) = read {
                let again: Vec<&str> = constraint.parts().collect();
                assert_eq!(Constraint::read(&again), Ok(constraint));
            }
        }
        let unknown = Constraint::read(&["rack", "IN"]).unwrap_err().to_string();
        assert!(
            unknown.contains("GROUP_BY") && unknown.contains("'IN'"),
            "{unknown}"
        );
    }
}
