//! Checks a value against the type and the constraints in its definition.

use crate::field::{Field, Result};
use std::cmp::Ordering::{self, Equal, Greater, Less};
use tepui_spec_file::{node::Kind, scalar};

/// Units and their factors. TOSCA compares units without regard to case.
type Units = &'static [(&'static str, f64)];

const SIZES: Units = &[
    ("B", 1.0),
    ("kB", 1e3),
    ("KiB", 1024.0),
    ("MB", 1e6),
    ("MiB", 1_048_576.0),
    ("GB", 1e9),
    ("GiB", 1_073_741_824.0),
    ("TB", 1e12),
    ("TiB", 1_099_511_627_776.0),
];
const TIMES: Units = &[
    ("d", 86_400e9),
    ("h", 3_600e9),
    ("m", 60e9),
    ("s", 1e9),
    ("ms", 1e6),
    ("us", 1e3),
    ("ns", 1.0),
];
const FREQUENCIES: Units = &[("Hz", 1.0), ("kHz", 1e3), ("MHz", 1e6), ("GHz", 1e9)];

/// Reads a size as INDIGO's orchestrator passes it to Mesos: in millions of bytes.
pub(crate) fn megabytes(value: &Field<'_>) -> Result<f64> {
    Ok((quantity(value, SIZES)? / 1e3).round() / 1e3)
}

fn quantity(value: &Field<'_>, units: Units) -> Result<f64> {
    let text = value.text()?.trim();
    let (number, unit) = text.split_at(text.trim_end_matches(char::is_alphabetic).len());
    let number = scalar::number(number).ok().and_then(|it| it.as_f64());
    let factor = units.iter().find(|it| it.0.eq_ignore_ascii_case(unit));
    let amount = number.zip(factor).map(|(number, factor)| number * factor.1);
    amount.filter(|it| (0.0..1e30).contains(it)).ok_or_else(|| {
        let units = Vec::from_iter(units.iter().map(|it| it.0)).join(", ");
        value.error(format!(
            "expected a number and a unit ({units}), not {text:?}"
        ))
    })
}

/// Returns the name of the type in a definition. An `entry_schema` may be just that name.
pub(crate) fn type_name<'a>(definition: &Field<'a>) -> &'a str {
    let name = definition.get("type").text().or_else(|_| definition.text());
    name.unwrap_or_default()
}

/// Checks a value that is not null. A data type other than TOSCA's primitive ones is not checked.
pub(crate) fn check(value: &Field<'_>, definition: &Field<'_>) -> Result<()> {
    let name = type_name(definition);
    let entries = match name {
        "list" => value.items()?,
        "map" => value.entries()?.into_iter().map(|it| it.1).collect(),
        "string" => value.text().map(|_| Vec::new())?,
        _ => magnitude(value, name).map(|_| Vec::new())?,
    };
    let schema = definition.get("entry_schema");
    let mut entries = entries.iter().filter(|it| !it.is_null());
    entries.try_for_each(|it| check(it, &schema))?;
    for (operator, operand) in definition.get("constraints").listed_entries()? {
        if !satisfies(value, name, operator, &operand)? {
            let operand = crate::to_json(operand.node).to_string().replace('"', "");
            return Err(value.error(format!("must satisfy the constraint {operator}: {operand}")));
        }
    }
    Ok(())
}

/// Returns the numbers by which a value is ordered, or `None` if it is compared as text.
fn magnitude(value: &Field<'_>, type_name: &str) -> Result<Option<Vec<f64>>> {
    let number = match type_name {
        "integer" => value.integer()? as f64,
        "float" => value.number()?,
        "boolean" => u8::from(value.boolean()?).into(),
        "scalar-unit.size" => quantity(value, SIZES)?,
        "scalar-unit.time" => quantity(value, TIMES)?,
        "scalar-unit.frequency" => quantity(value, FREQUENCIES)?,
        "version" => {
            let parts = value.text()?.split('.');
            let mut parts: Vec<f64> = parts.map_while(|it| it.parse().ok()).collect();
            value.ensure(!parts.is_empty(), "expected a version such as 1.2.3")?;
            parts.resize(3, 0.0);
            return Ok(Some(parts));
        }
        _ => return Ok(None),
    };
    Ok(Some(vec![number]))
}

fn satisfies(value: &Field<'_>, name: &str, operator: &str, operand: &Field<'_>) -> Result<bool> {
    let is = |other: &Field<'_>, accepted: &[Ordering]| -> Result<bool> {
        let ordering = match (magnitude(value, name)?, magnitude(other, name)?) {
            (Some(own), Some(other)) => own.partial_cmp(&other),
            _ => Some(value.text()?.cmp(other.text()?)),
        };
        Ok(ordering.is_some_and(|it| accepted.contains(&it)))
    };
    let length = match &value.node.kind {
        Kind::List(items) => items.len(),
        Kind::Map(entries) => entries.len(),
        _ => value.text()?.chars().count(),
    };
    Ok(match operator {
        "equal" => is(operand, &[Equal])?,
        "greater_than" => is(operand, &[Greater])?,
        "greater_or_equal" => is(operand, &[Greater, Equal])?,
        "less_than" => is(operand, &[Less])?,
        "less_or_equal" => is(operand, &[Less, Equal])?,
        "in_range" => {
            let [min, max] = &operand.items()?[..] else {
                return Err(operand.error("expected [MINIMUM, MAXIMUM]"));
            };
            is(min, &[Greater, Equal])? && (max.text()? == "UNBOUNDED" || is(max, &[Less, Equal])?)
        }
        "valid_values" => (operand.items()?.iter())
            .try_fold(false, |is_found, it| Ok(is_found || is(it, &[Equal])?))?,
        "length" => length == operand.count()? as usize,
        "min_length" => length >= operand.count()? as usize,
        "max_length" => length <= operand.count()? as usize,
        "pattern" => regex::Regex::new(&format!("^(?:{})$", operand.text()?))
            .map_err(|_| operand.error("expected a regular expression without look-around"))?
            .is_match(value.text()?),
        _ => return Err(operand.error("is not a constraint of TOSCA")),
    })
}
