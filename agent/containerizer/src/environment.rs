//! Merges a task's environment variables from all sources. A task definition or env file may hold
//! very many, so they are indexed by name instead of searched linearly.

use crate::process::LaunchError;
use std::collections::{BTreeMap, HashMap};
use tepui_model::wire;

/// Environment variables, ordered by the first insertion of each name.
#[derive(Clone, Debug, Default)]
pub(crate) struct Environment {
    variables: Vec<(String, Option<String>)>,
    index_by_name: HashMap<String, usize>,
}

impl Environment {
    /// Sets a variable, replacing any previous value.
    pub fn set(&mut self, name: String, value: String) {
        *self.value_mut(name) = Some(value);
    }

    /// Sets a variable unless it already has a value.
    pub fn set_if_absent(&mut self, name: String, value: String) {
        self.value_mut(name).get_or_insert(value);
    }

    /// Adds a name without a value. If no source sets it, it unsets the variable inherited from the
    /// image.
    pub fn declare(&mut self, name: String) {
        self.value_mut(name);
    }

    fn value_mut(&mut self, name: String) -> &mut Option<String> {
        let next = self.variables.len();
        let index = *self.index_by_name.entry(name).or_insert_with_key(|name| {
            self.variables.push((name.clone(), None));
            next
        });
        &mut self.variables[index].1
    }

    /// Returns the variables that have a value.
    pub fn into_map(self) -> BTreeMap<String, String> {
        let variables = self.variables.into_iter();
        let variables = variables.filter_map(|(name, value)| Some((name, value?)));
        variables.collect()
    }

    /// Returns each variable as `NAME=value`, or as a bare name if it has no value.
    pub fn into_lines(self) -> impl Iterator<Item = String> {
        let line = |(name, value): (String, Option<String>)| match value {
            Some(value) => format!("{name}={value}"),
            None => name,
        };
        self.variables.into_iter().map(line)
    }
}

/// A later value replaces an earlier one of the same name.
impl Extend<(String, String)> for Environment {
    fn extend<T: IntoIterator<Item = (String, String)>>(&mut self, variables: T) {
        for (name, value) in variables {
            self.set(name, value);
        }
    }
}

/// Returns a command's environment variables, including secrets given by value.
///
/// # Errors
/// Fails if a name is empty or contains `=`, or if a secret is a reference or not UTF-8.
pub(crate) fn command_variables(
    command: &wire::CommandInfo,
) -> Result<Vec<(String, String)>, LaunchError> {
    use wire::environment::variable::Type;
    command
        .environment
        .iter()
        .flat_map(|it| &it.variables)
        .map(|variable| {
            let name = &variable.name;
            if name.is_empty() || name.contains('=') {
                return Err(LaunchError::invalid(format!(
                    "environment variable name {name:?} must not be empty or contain '='"
                )));
            }
            let value = if variable.r#type() == Type::Secret {
                let invalid = |why: &str| {
                    LaunchError::invalid(format!("environment variable {name}: the secret {why}"))
                };
                let value = variable.secret.as_ref().and_then(|it| it.value.as_ref());
                let value = value.ok_or_else(|| invalid(crate::secrets::NEEDS_VALUE))?;
                String::from_utf8(value.data.to_vec())
                    .map_err(|_| invalid("is not UTF-8: mount it as a volume"))?
            } else {
                variable.value.clone().unwrap_or_default()
            };
            Ok((name.clone(), value))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pair(name: &str, value: &str) -> (String, String) {
        (name.to_owned(), value.to_owned())
    }

    #[test]
    fn overrides_keep_first_insertion_order() {
        let mut environment = Environment::default();
        environment.extend([pair("A", "1"), pair("B", "2"), pair("A", "3")]);
        environment.declare("B".into());
        environment.declare("C".into());
        environment.declare("D".into());
        environment.set_if_absent("A".into(), "file".into());
        environment.set_if_absent("C".into(), "file".into());
        let lines: Vec<String> = environment.into_lines().collect();
        assert_eq!(lines, ["A=3", "B=2", "C=file", "D"]);
    }

    #[test]
    fn merges_100_000_variables_by_name() {
        let mut environment = Environment::default();
        for round in 0..2 {
            environment.extend((0..100_000).map(|it| pair(&it.to_string(), &round.to_string())));
        }
        assert_eq!(environment.into_lines().count(), 100_000);
    }
}
