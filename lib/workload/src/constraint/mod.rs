//! Placement constraints: Marathon's constraint language, which Chronos also uses.
//!
//! A [`Constraint`] is one rule as a client writes it. A [`ConstraintTracker`] counts where the
//! instances of one app or job run, and decides whether an agent may take the next one.
//!
//! A value or an expression for `hostname` is also compared with the name of the agent's host.
//! Instances are counted by the hostname alone, which every record has.

mod agent_fields;
mod pattern;
mod rebalance;
mod tracker;

pub use agent_fields::{AgentFields, HOST_NAME_ATTRIBUTE};
pub use pattern::{ConstraintPattern, PatternError};
pub use rebalance::select_instances_to_kill;
pub use tracker::ConstraintTracker;

use std::{fmt, str::FromStr};

/// A placement constraint on one field of an agent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Constraint {
    /// `hostname` (or `@hostname`), `@region`, `@zone`, or the name of an attribute.
    pub field: String,
    /// The condition that the field must meet.
    pub operator: ConstraintOperator,
    /// The operator's argument, if it takes one.
    pub value: Option<String>,
}

/// The operator of a placement constraint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConstraintOperator {
    /// No other instance has the same value.
    Unique,
    /// All instances have the given value or, if none is given, the value of the first instance.
    Cluster,
    /// Instances are spread evenly over the field's values.
    GroupBy,
    /// The whole value matches the regular expression.
    Like,
    /// The value does not match the regular expression, or the agent lacks the field.
    Unlike,
    /// At most the given number of instances share a value.
    MaxPer,
    /// The field equals the given value.
    Is,
    /// The field is a number, and at least the given one.
    AtLeast,
    /// The field has all the given words, or those of one of the choices between `|`.
    HasWords,
}

/// Why a constraint is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidConstraint {
    /// The constraint has too few or too many parts.
    #[error(
        "a constraint must have two or three parts: a field, an operator and an optional value"
    )]
    WrongPartCount,
    /// The field name is empty.
    #[error("the field is empty; expected hostname, @region, @zone, or the name of an attribute")]
    EmptyField,
    /// The operator is unknown.
    #[error("unknown operator '{0}'; expected one of {names}", names = ConstraintOperator::names())]
    UnknownOperator(String),
    /// The value is not valid for the operator.
    #[error("{operator} {rule}")]
    InvalidValue {
        /// The operator.
        operator: ConstraintOperator,
        /// What the operator expects, phrased to follow its name in the message.
        rule: &'static str,
    },
    /// The regular expression is invalid.
    #[error("{operator}: {source}")]
    InvalidPattern {
        /// The operator.
        operator: ConstraintOperator,
        /// The error in the expression.
        source: PatternError,
    },
}

impl Constraint {
    /// Parses and validates a constraint such as `["rack", "GROUP_BY", "3"]`. The operator is
    /// case-insensitive.
    ///
    /// # Errors
    /// Returns the invalid part and what was expected.
    pub fn parse<T: AsRef<str>>(parts: &[T]) -> Result<Constraint, InvalidConstraint> {
        let part = |index: usize| parts.get(index).map(AsRef::as_ref);
        let (Some(field), Some(operator), 2..=3) = (part(0), part(1), parts.len()) else {
            return Err(InvalidConstraint::WrongPartCount);
        };
        let constraint = Constraint {
            field: field.to_owned(),
            operator: operator.parse()?,
            value: part(2).map(str::to_owned),
        };
        constraint.validate()?;
        Ok(constraint)
    }

    /// Like [`Constraint::parse`], but for untrusted client input: also rejects regular expressions
    /// that would be expensive to compile.
    ///
    /// # Errors
    /// Returns the invalid part and what was expected.
    pub fn parse_untrusted<T: AsRef<str>>(parts: &[T]) -> Result<Constraint, InvalidConstraint> {
        let part = |index: usize| parts.get(index).map(AsRef::as_ref);
        if let (Some(operator), Some(value)) = (part(1), part(2))
            && let Ok(operator @ (ConstraintOperator::Like | ConstraintOperator::Unlike)) =
                operator.parse()
        {
            let checked = ConstraintPattern::check_complexity(value);
            checked.map_err(|source| InvalidConstraint::InvalidPattern { operator, source })?;
        }
        Constraint::parse(parts)
    }

    /// Like [`Constraint::parse_untrusted`], for a constraint that is stored in a definition.
    ///
    /// # Errors
    /// Also rejects the operators that only schedulers use.
    pub fn parse_defined<T: AsRef<str>>(parts: &[T]) -> Result<Constraint, InvalidConstraint> {
        let constraint = Constraint::parse_untrusted(parts)?;
        if ConstraintOperator::DERIVED.contains(&constraint.operator) {
            return Err(InvalidConstraint::UnknownOperator(
                constraint.operator.to_string(),
            ));
        }
        Ok(constraint)
    }

    /// Checks that field, operator and value fit together. A constraint that passes can be
    /// evaluated.
    ///
    /// # Errors
    /// Returns the invalid part and what was expected.
    pub fn validate(&self) -> Result<(), InvalidConstraint> {
        if self.field.is_empty() {
            return Err(InvalidConstraint::EmptyField);
        }
        let operator = self.operator;
        let value = self.value.as_deref();
        let is_number = |it: &str| it.parse::<i32>().is_ok();
        let (is_valid, rule) = match operator {
            ConstraintOperator::Cluster => (true, ""),
            ConstraintOperator::Unique => (value.is_none(), "takes no value"),
            ConstraintOperator::GroupBy => (
                value.is_none_or(is_number),
                "takes an integer (the minimum number of groups) or no value",
            ),
            ConstraintOperator::MaxPer => (
                value.is_some_and(is_number),
                "requires an integer: the maximum number of instances per value",
            ),
            ConstraintOperator::Is => (
                value
                    .unwrap_or_default()
                    .chars()
                    .all(is_allowed_in_is_value),
                "takes a string of letters, digits and _ / . -",
            ),
            ConstraintOperator::AtLeast => (
                value.is_some_and(|text| text.parse::<u32>().is_ok()),
                "requires a whole number",
            ),
            ConstraintOperator::HasWords => (value.is_some(), "requires a word"),
            ConstraintOperator::Like | ConstraintOperator::Unlike => {
                (value.is_some(), "requires a regular expression")
            }
        };
        if !is_valid {
            return Err(InvalidConstraint::InvalidValue { operator, rule });
        }
        if let (ConstraintOperator::Like | ConstraintOperator::Unlike, Some(value)) =
            (operator, value)
        {
            let compiled = ConstraintPattern::new(value);
            compiled.map_err(|source| InvalidConstraint::InvalidPattern { operator, source })?;
        }
        Ok(())
    }

    /// Returns field, operator and value, as the API lists them.
    pub fn parts(&self) -> impl Iterator<Item = &str> {
        [self.field.as_str(), self.operator.as_str()]
            .into_iter()
            .chain(self.value.as_deref())
    }
}

fn is_allowed_in_is_value(character: char) -> bool {
    character.is_ascii_alphanumeric() || "_/.-".contains(character)
}

impl fmt::Display for Constraint {
    /// Formats the constraint as `rack GROUP_BY 3`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.field, self.operator)?;
        self.value.iter().try_for_each(|it| write!(f, " {it}"))
    }
}

impl ConstraintOperator {
    /// The operators that schedulers derive from [`HardwareNeeds`](crate::hardware::HardwareNeeds).
    const DERIVED: [ConstraintOperator; 2] =
        [ConstraintOperator::AtLeast, ConstraintOperator::HasWords];

    /// The operators that a definition can name.
    pub const ALL: [ConstraintOperator; 7] = [
        ConstraintOperator::Unique,
        ConstraintOperator::Cluster,
        ConstraintOperator::GroupBy,
        ConstraintOperator::Like,
        ConstraintOperator::Unlike,
        ConstraintOperator::MaxPer,
        ConstraintOperator::Is,
    ];

    /// Returns the operator's name in the API, such as `GROUP_BY`.
    pub fn as_str(self) -> &'static str {
        match self {
            ConstraintOperator::Unique => "UNIQUE",
            ConstraintOperator::Cluster => "CLUSTER",
            ConstraintOperator::GroupBy => "GROUP_BY",
            ConstraintOperator::Like => "LIKE",
            ConstraintOperator::Unlike => "UNLIKE",
            ConstraintOperator::MaxPer => "MAX_PER",
            ConstraintOperator::Is => "IS",
            ConstraintOperator::AtLeast => "AT_LEAST",
            ConstraintOperator::HasWords => "HAS_WORDS",
        }
    }

    fn names() -> String {
        ConstraintOperator::ALL
            .map(ConstraintOperator::as_str)
            .join(", ")
    }
}

impl fmt::Display for ConstraintOperator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for ConstraintOperator {
    type Err = InvalidConstraint;

    /// Parses an operator name, ignoring case.
    fn from_str(text: &str) -> Result<ConstraintOperator, InvalidConstraint> {
        let known = ConstraintOperator::ALL
            .into_iter()
            .chain(ConstraintOperator::DERIVED);
        let mut found = known.filter(|it| it.as_str().eq_ignore_ascii_case(text));
        found
            .next()
            .ok_or_else(|| InvalidConstraint::UnknownOperator(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operator_values_are_validated_like_marathon() {
        for (parts, is_valid) in [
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
            let parsed = Constraint::parse(parts);
            assert_eq!(parsed.is_ok(), is_valid, "{parts:?}: {parsed:?}");
            if let Ok(constraint) = parsed {
                let reparsed_parts: Vec<&str> = constraint.parts().collect();
                assert_eq!(Constraint::parse(&reparsed_parts), Ok(constraint));
            }
        }
        let unknown = Constraint::parse(&["rack", "IN"]).unwrap_err().to_string();
        assert!(
            unknown.contains("GROUP_BY") && unknown.contains("'IN'"),
            "{unknown}"
        );
    }
}
