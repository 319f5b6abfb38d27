//! Chronos placement constraints.

use serde::{Deserialize, Serialize};
use tepui_workload::constraint;

/// A placement constraint on an agent attribute.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    from = "(String, JobConstraintOperator, String)",
    into = "(String, JobConstraintOperator, String)"
)]
pub struct JobConstraint {
    /// The name of an attribute, or `hostname`.
    pub attribute: String,
    /// The comparison to apply.
    pub operator: JobConstraintOperator,
    /// The string or regular expression to compare with.
    pub value: String,
}

/// The comparison of a [`JobConstraint`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum JobConstraintOperator {
    /// The attribute equals the value.
    Equals,
    /// The whole attribute matches the regular expression.
    Like,
    /// The attribute exists and does not match the regular expression.
    Unlike,
}

impl JobConstraintOperator {
    /// All operators with their API names.
    pub const ALL: [(&'static str, JobConstraintOperator); 3] = [
        ("EQUALS", JobConstraintOperator::Equals),
        ("LIKE", JobConstraintOperator::Like),
        ("UNLIKE", JobConstraintOperator::Unlike),
    ];
}

impl JobConstraint {
    /// Returns the equivalent Marathon constraints, all of which must hold.
    pub fn to_marathon_constraints(&self) -> impl Iterator<Item = constraint::Constraint> {
        let rule = |operator, value: &str| constraint::Constraint {
            field: self.attribute.clone(),
            operator,
            value: Some(value.to_owned()),
        };
        use constraint::ConstraintOperator as Operator;
        // Marathon treats an empty value as missing, whereas Chronos compares it like any other
        // string.
        let pattern = if self.value.is_empty() {
            "()"
        } else {
            &self.value
        };
        let (first, second) = match self.operator {
            JobConstraintOperator::Equals if self.value.is_empty() => {
                (rule(Operator::Like, pattern), None)
            }
            JobConstraintOperator::Equals => (rule(Operator::Cluster, &self.value), None),
            JobConstraintOperator::Like => (rule(Operator::Like, pattern), None),
            // In Marathon, UNLIKE also matches an agent that lacks the attribute.
            JobConstraintOperator::Unlike => {
                let has_attribute = rule(Operator::Like, "(?s).*");
                (rule(Operator::Unlike, pattern), Some(has_attribute))
            }
        };
        [first].into_iter().chain(second)
    }
}

impl From<(String, JobConstraintOperator, String)> for JobConstraint {
    fn from(
        (attribute, operator, value): (String, JobConstraintOperator, String),
    ) -> JobConstraint {
        JobConstraint {
            attribute,
            operator,
            value,
        }
    }
}

impl From<JobConstraint> for (String, JobConstraintOperator, String) {
    fn from(constraint: JobConstraint) -> (String, JobConstraintOperator, String) {
        (constraint.attribute, constraint.operator, constraint.value)
    }
}
