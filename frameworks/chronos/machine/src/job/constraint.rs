//! Where a job may run: the constraints of Chronos.

use serde::{Deserialize, Serialize};
use tepui_driver_machine::constraint;

/// A rule about an attribute of agents.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    from = "(String, JobConstraintOperator, String)",
    into = "(String, JobConstraintOperator, String)"
)]
pub struct JobConstraint {
    /// The name of an attribute, or `hostname`.
    pub attribute: String,
    /// What is demanded of it.
    pub operator: JobConstraintOperator,
    /// With what.
    pub value: String,
}

/// What a constraint demands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum JobConstraintOperator {
    /// It is exactly this.
    Equals,
    /// All of it matches this regular expression.
    Like,
    /// It is there and does not.
    Unlike,
}

impl JobConstraintOperator {
    /// All of them, by name.
    pub const ALL: [(&'static str, JobConstraintOperator); 3] = [
        ("EQUALS", JobConstraintOperator::Equals),
        ("LIKE", JobConstraintOperator::Like),
        ("UNLIKE", JobConstraintOperator::Unlike),
    ];
}

impl JobConstraint {
    /// The same as rules of Marathon, which all must hold.
    pub fn to_marathon_constraints(&self) -> impl Iterator<Item = constraint::Constraint> {
        let rule = |operator, value: &str| constraint::Constraint {
            field: self.attribute.clone(),
            operator,
            value: Some(value.to_owned()),
        };
        use constraint::ConstraintOperator as Rule;
        // Marathon takes nothing for no value; here it is a text like others.
        let pattern = if self.value.is_empty() {
            "()"
        } else {
            &self.value
        };
        let (first, second) = match self.operator {
            JobConstraintOperator::Equals if self.value.is_empty() => {
                (rule(Rule::Like, pattern), None)
            }
            JobConstraintOperator::Equals => (rule(Rule::Cluster, &self.value), None),
            JobConstraintOperator::Like => (rule(Rule::Like, pattern), None),
            // For Marathon an agent without the attribute is unlike anything.
            JobConstraintOperator::Unlike => {
                let has_attribute = rule(Rule::Like, "(?s).*");
                (rule(Rule::Unlike, pattern), Some(has_attribute))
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
