//! Reads constraints: `[["rack", "LIKE", "a.*"]]`.

use super::{MAX_CONSTRAINTS, fields::Fields, coerce};
use crate::job::{Constraint, Operator};
use serde_json::Value;
use tepui_driver_machine::constraint::Pattern;

/// The constraints of a job. Operators that Chronos does not have are left out, as there.
pub(super) fn constraints(it: &mut Fields<'_, '_>) -> Vec<Constraint> {
    let mut constraints = Vec::new();
    let items = it.items("constraints");
    if items.len() > MAX_CONSTRAINTS {
        it.refuse(
            "constraints",
            format!("has more than {MAX_CONSTRAINTS} entries"),
        );
        return constraints;
    }
    for (index, item) in items.into_iter().enumerate() {
        let name = format!("constraints[{index}]");
        match constraint(item) {
            Ok(Some(constraint)) => constraints.push(constraint),
            Ok(None) => it.notice(
                &name,
                format!("{item} has no operator of EQUALS, LIKE and UNLIKE, and is left out"),
            ),
            Err(problem) => it.refuse(&name, problem),
        }
    }
    constraints
}

fn constraint(item: &Value) -> Result<Option<Constraint>, String> {
    let expected = || format!("{item} is no list like [\"rack\", \"LIKE\", \"a.*\"]");
    let parts = item.as_array().ok_or_else(expected)?;
    let text = |at: usize| parts.get(at).map(|it| coerce::text(it).0);
    let (Some(attribute), Some(operator)) = (text(0), text(1)) else {
        return Err(expected());
    };
    if attribute.is_empty() {
        return Err(format!("{item} names no attribute"));
    }
    let mut operators = Operator::ALL.iter();
    let Some((_, operator)) = operators.find(|it| it.0 == operator) else {
        return Ok(None);
    };
    let value = text(2).ok_or_else(expected)?;
    if *operator != Operator::Equals {
        let admitted = Pattern::admit(&value).and_then(|()| Pattern::new(&value));
        admitted.map_err(|error| error.to_string())?;
    }
    Ok(Some(Constraint {
        attribute,
        operator: *operator,
        value,
    }))
}
