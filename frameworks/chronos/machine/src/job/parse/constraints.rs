//! Parses placement constraints such as `[["rack", "LIKE", "a.*"]]`.

use super::{MAX_CONSTRAINTS, coerce, fields::FieldReader};
use crate::job::{JobConstraint, JobConstraintOperator};
use serde_json::Value;
use tepui_workload::constraint::ConstraintPattern;

/// Parses the `constraints` field. As in Chronos, a constraint with an unknown operator is ignored.
pub(super) fn parse_constraints(fields: &mut FieldReader<'_, '_>) -> Vec<JobConstraint> {
    let mut constraints = Vec::new();
    let items = fields.items("constraints");
    if items.len() > MAX_CONSTRAINTS {
        fields.reject(
            "constraints",
            format!("has more than {MAX_CONSTRAINTS} entries"),
        );
        return constraints;
    }
    for (index, item) in items.into_iter().enumerate() {
        let name = format!("constraints[{index}]");
        match parse_constraint(item) {
            Ok(Some(constraint)) => constraints.push(constraint),
            Ok(None) => fields.warn(
                &name,
                format!("{item} is ignored: the operator must be EQUALS, LIKE or UNLIKE"),
            ),
            Err(message) => fields.reject(&name, message),
        }
    }
    constraints
}

fn parse_constraint(item: &Value) -> Result<Option<JobConstraint>, String> {
    let shape_error = || format!("{item} is not a list like [\"rack\", \"LIKE\", \"a.*\"]");
    let parts = item.as_array().ok_or_else(shape_error)?;
    let string_at = |index: usize| parts.get(index).map(|it| coerce::to_string(it).0);
    let (Some(attribute), Some(operator)) = (string_at(0), string_at(1)) else {
        return Err(shape_error());
    };
    if attribute.is_empty() {
        return Err(format!("{item} has an empty attribute name"));
    }
    let mut operators = JobConstraintOperator::ALL.iter();
    let Some((_, operator)) = operators.find(|it| it.0 == operator) else {
        return Ok(None);
    };
    let value = string_at(2).ok_or_else(shape_error)?;
    if *operator != JobConstraintOperator::Equals {
        let compiled = ConstraintPattern::check_complexity(&value)
            .and_then(|()| ConstraintPattern::new(&value));
        compiled.map_err(|error| error.to_string())?;
    }
    Ok(Some(JobConstraint {
        attribute,
        operator: *operator,
        value,
    }))
}
