//! Workload parameters: definitions, limits and parsing.

use serde_json::{Map, Value as Json};
use std::collections::BTreeMap;

/// The type and allowed values of a parameter.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ParameterKind {
    /// A non-negative integer.
    Number {
        /// Default value.
        default: u64,
        /// Smallest meaningful value.
        min: u64,
        /// Largest value that the harness supports.
        max: u64,
    },
    /// One of a fixed set of keywords.
    Choice {
        /// The allowed keywords; the first is the default.
        choices: &'static [&'static str],
    },
    /// Any string; empty means unset.
    Text,
}

/// The definition of one workload parameter.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WorkloadParameter {
    /// The name used in `--param name=value`.
    pub(crate) name: &'static str,
    /// Type and allowed values.
    pub(crate) kind: ParameterKind,
    /// Description shown by `list`.
    pub(crate) help: &'static str,
}

/// Defines an integer parameter in the range `min..=max`.
pub(crate) const fn number(
    name: &'static str,
    default: u64,
    min: u64,
    max: u64,
    help: &'static str,
) -> WorkloadParameter {
    let kind = ParameterKind::Number { default, min, max };
    WorkloadParameter { name, kind, help }
}

/// Defines a keyword parameter. The first choice is the default.
pub(crate) const fn choice(
    name: &'static str,
    choices: &'static [&'static str],
    help: &'static str,
) -> WorkloadParameter {
    let kind = ParameterKind::Choice { choices };
    WorkloadParameter { name, kind, help }
}

/// Defines a string parameter that is empty by default.
pub(crate) const fn text(name: &'static str, help: &'static str) -> WorkloadParameter {
    let kind = ParameterKind::Text;
    WorkloadParameter { name, kind, help }
}

/// An invalid `--param` argument.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ParameterError {
    #[error("invalid parameter {0:?}: expected name=value")]
    Malformed(String),
    #[error("unknown parameter {name:?}; this workload has {known}")]
    Unknown { name: String, known: String },
    #[error("parameter {0} is given twice")]
    Duplicate(&'static str),
    #[error("invalid value {given:?} for {name}: expected an integer from {min} to {max}")]
    InvalidNumber {
        name: &'static str,
        given: String,
        min: u64,
        max: u64,
    },
    #[error("invalid value {given:?} for {name}: expected one of {of}")]
    InvalidChoice {
        name: &'static str,
        given: String,
        of: String,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum ParameterValue {
    Number(u64),
    Text(String),
}

/// A value for each parameter of a workload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ParameterValues(BTreeMap<&'static str, ParameterValue>);

impl ParameterValues {
    /// Parses `name=value` arguments and fills in defaults for the remaining parameters.
    ///
    /// # Errors
    /// Fails if an argument is malformed, unknown, repeated or out of range. A range error states
    /// the allowed values.
    pub(crate) fn parse(
        parameters: &[WorkloadParameter],
        args: &[String],
    ) -> Result<ParameterValues, ParameterError> {
        let mut values = BTreeMap::new();
        for arg in args {
            let (name, value) = arg
                .split_once('=')
                .ok_or_else(|| ParameterError::Malformed(arg.clone()))?;
            let name = name.trim();
            let Some(parameter) = parameters.iter().find(|it| it.name == name) else {
                let known: Vec<&str> = parameters.iter().map(|it| it.name).collect();
                let known = if known.is_empty() {
                    "none".to_owned()
                } else {
                    known.join(", ")
                };
                let name = name.to_owned();
                return Err(ParameterError::Unknown { name, known });
            };
            let value = parameter.parse_value(value.trim())?;
            if values.insert(parameter.name, value).is_some() {
                return Err(ParameterError::Duplicate(parameter.name));
            }
        }
        for it in parameters {
            values.entry(it.name).or_insert_with(|| it.default_value());
        }
        Ok(ParameterValues(values))
    }

    /// Returns a copy with one integer parameter replaced.
    ///
    /// # Errors
    /// Fails if `value` is out of range.
    pub(crate) fn with_number(
        &self,
        parameter: &WorkloadParameter,
        value: u64,
    ) -> Result<ParameterValues, ParameterError> {
        let mut values = self.clone();
        let value = parameter.parse_value(&value.to_string())?;
        values.0.insert(parameter.name, value);
        Ok(values)
    }

    /// Sets an integer parameter without checking its range.
    pub(crate) fn set_unchecked(&mut self, name: &'static str, value: u64) {
        self.0.insert(name, ParameterValue::Number(value));
    }

    /// Returns the value of an integer parameter.
    ///
    /// # Panics
    /// Panics if the workload has no integer parameter of this name.
    pub(crate) fn number(&self, name: &str) -> u64 {
        match self.0.get(name) {
            Some(ParameterValue::Number(it)) => *it,
            _ => panic!("the workload has no integer parameter {name}"),
        }
    }

    /// Returns the value of a string or keyword parameter.
    ///
    /// # Panics
    /// Panics if the workload has no such parameter of this name.
    pub(crate) fn text(&self, name: &str) -> &str {
        match self.0.get(name) {
            Some(ParameterValue::Text(it)) => it,
            _ => panic!("the workload has no string parameter {name}"),
        }
    }

    /// Returns the values as a JSON object for the result file.
    pub(crate) fn to_json(&self) -> Map<String, Json> {
        let json = |it: &ParameterValue| match it {
            ParameterValue::Number(it) => Json::from(*it),
            ParameterValue::Text(it) => Json::from(it.as_str()),
        };
        let all = self.0.iter();
        all.map(|(name, it)| ((*name).to_owned(), json(it)))
            .collect()
    }
}

impl WorkloadParameter {
    fn parse_value(&self, input: &str) -> Result<ParameterValue, ParameterError> {
        match self.kind {
            ParameterKind::Number { min, max, .. } => match parse_integer(input) {
                Some(it) if (min..=max).contains(&it) => Ok(ParameterValue::Number(it)),
                _ => Err(ParameterError::InvalidNumber {
                    name: self.name,
                    given: input.to_owned(),
                    min,
                    max,
                }),
            },
            ParameterKind::Choice { choices } if choices.contains(&input) => {
                Ok(ParameterValue::Text(input.to_owned()))
            }
            ParameterKind::Choice { choices } => Err(ParameterError::InvalidChoice {
                name: self.name,
                given: input.to_owned(),
                of: choices.join(", "),
            }),
            ParameterKind::Text => Ok(ParameterValue::Text(input.to_owned())),
        }
    }

    fn default_value(&self) -> ParameterValue {
        match self.kind {
            ParameterKind::Number { default, .. } => ParameterValue::Number(default),
            ParameterKind::Choice { choices } => {
                ParameterValue::Text(choices.first().copied().unwrap_or("").to_owned())
            }
            ParameterKind::Text => ParameterValue::Text(String::new()),
        }
    }

    /// Describes the default and the allowed values, for `list`.
    pub(crate) fn describe_allowed_values(&self) -> String {
        match self.kind {
            ParameterKind::Number { default, min, max } => format!("{default} ({min} to {max})"),
            ParameterKind::Choice { choices } => choices.join(" | "),
            ParameterKind::Text => "text".to_owned(),
        }
    }
}

/// Parses a non-negative integer. Accepts the suffixes `k` (thousand) and `M` (million) and ignores
/// `_`.
pub(crate) fn parse_integer(text: &str) -> Option<u64> {
    let text: String = text.chars().filter(|it| *it != '_').collect();
    let (text, scale) = match text.strip_suffix(['k', 'M']) {
        Some(rest) if text.ends_with('k') => (rest, 1000),
        Some(rest) => (rest, 1_000_000),
        None => (text.as_str(), 1),
    };
    let digits_only = !text.is_empty() && text.bytes().all(|it| it.is_ascii_digit());
    digits_only.then(|| text.parse::<u64>().ok()?.checked_mul(scale))?
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: &[WorkloadParameter] = &[
        number("agents", 10, 1, 1_000_000, "how many"),
        choice("kind", &["plain", "fancy"], "which"),
    ];

    fn parse_args(given: &[&str]) -> Result<ParameterValues, ParameterError> {
        let given: Vec<String> = given.iter().map(|it| (*it).to_owned()).collect();
        ParameterValues::parse(ALL, &given)
    }

    #[test]
    fn given_values_override_defaults() {
        let values = parse_args(&["agents=20k"]).unwrap();
        assert_eq!(values.number("agents"), 20_000);
        assert_eq!(values.text("kind"), "plain");
        assert_eq!(values.with_number(&ALL[0], 7).unwrap().number("agents"), 7);
        assert!(values.with_number(&ALL[0], 0).is_err());
    }

    #[test]
    fn invalid_values_are_rejected_with_allowed_range() {
        for (given, expected) in [
            ("agents", "name=value"),
            ("agent=1", "this workload has agents, kind"),
            ("agents=0", "from 1 to 1000000"),
            ("agents=-1", "from 1 to 1000000"),
            ("agents=1e18", "from 1 to 1000000"),
            ("agents=NaN", "from 1 to 1000000"),
            ("agents=", "from 1 to 1000000"),
            ("agents=99999999999999999999", "from 1 to 1000000"),
            ("agents=99999999999999999M", "from 1 to 1000000"),
            ("kind=x", "plain, fancy"),
        ] {
            let message = parse_args(&[given]).unwrap_err().to_string();
            assert!(message.contains(expected), "{given}: {message}");
        }
        assert_eq!(
            parse_args(&["agents=1", "agents=2"]),
            Err(ParameterError::Duplicate("agents"))
        );
    }
}
