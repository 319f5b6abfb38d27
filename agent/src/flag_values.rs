//! Value types of agent-specific flags.

use anyhow::{Context, Result, bail};
use serde_json::Value as Json;
use std::{ops::RangeInclusive, str::FromStr};
use tepui_agent_machine::model::agent::ReconfigurationPolicy;
use tepui_service::{
    flags::{FlagValue, FlagValueError, ValueKind, value::split_list},
    text_file::JsonFile,
};

/// The unparsed value of `--master`.
#[derive(Debug, Clone)]
pub(crate) struct MasterList(pub(crate) String);

impl FlagValue for MasterList {
    const KIND: ValueKind = ValueKind::List;

    fn parse(text: &str) -> Result<MasterList, FlagValueError> {
        Ok(MasterList(text.to_owned()))
    }
}

/// The containerizers selected by `--containerizers`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ContainerizerSelection {
    pub(crate) docker: bool,
    pub(crate) process: bool,
    /// The flag was not given, so Docker may be unavailable.
    pub(crate) docker_optional: bool,
}

impl Default for ContainerizerSelection {
    /// Selects every containerizer that is available.
    fn default() -> ContainerizerSelection {
        ContainerizerSelection {
            docker: true,
            process: true,
            docker_optional: true,
        }
    }
}

impl FlagValue for ContainerizerSelection {
    const KIND: ValueKind = ValueKind::List;

    fn parse(text: &str) -> Result<ContainerizerSelection, FlagValueError> {
        let mut selection = ContainerizerSelection {
            docker: false,
            process: false,
            docker_optional: false,
        };
        for part in split_list(text) {
            match part {
                "docker" => selection.docker = true,
                "process" | "mesos" => selection.process = true,
                _ => {
                    let problem = "is neither docker nor process (also called mesos)";
                    return Err(format!("{part:?} {problem}").into());
                }
            }
        }
        if selection.docker || selection.process {
            Ok(selection)
        } else {
            Err("expected docker, process or both".into())
        }
    }
}

/// Environment variables, parsed from a JSON object.
#[derive(Debug, Clone, Default)]
pub(crate) struct EnvironmentVariables(pub(crate) Vec<(String, String)>);

impl FlagValue for EnvironmentVariables {
    const KIND: ValueKind = ValueKind::Json;

    fn parse(text: &str) -> Result<EnvironmentVariables, FlagValueError> {
        let expected = "expected a JSON object with string values";
        let file = JsonFile::parse(text).context(expected)?;
        let object = file.value.as_object().context(expected)?;
        let variables = object.iter().map(|(name, value)| match value {
            Json::String(value) => Ok((name.clone(), value.clone())),
            _ => bail!(
                "line {}: {expected}, but {name:?} is not a string",
                file.line(name)
            ),
        });
        Ok(EnvironmentVariables(variables.collect::<Result<_>>()?))
    }

    /// Shows only the names, because values may be passwords.
    fn display(text: &str) -> String {
        let names = EnvironmentVariables::parse(text)
            .unwrap_or_default()
            .0
            .into_iter();
        let masked = names.map(|(name, _)| (name, "***".into()));
        Json::Object(masked.collect()).to_string()
    }
}

/// Inclusive ranges in the syntax of resources, such as `[1-9,20-29]`.
#[derive(Debug, Clone)]
pub(crate) struct NumberRanges<N>(pub(crate) Vec<RangeInclusive<N>>);

impl<N: FromStr + PartialOrd> FlagValue for NumberRanges<N> {
    fn parse(text: &str) -> Result<NumberRanges<N>, FlagValueError> {
        let parse_range = |text: &str| {
            let (first, last) = text.split_once('-')?;
            let range = first.trim().parse::<N>().ok()?..=last.trim().parse().ok()?;
            (!range.is_empty()).then_some(range)
        };
        let list = text
            .trim()
            .strip_prefix('[')
            .and_then(|it| it.strip_suffix(']'));
        let ranges = list.and_then(|it| it.split(',').map(parse_range).collect());
        ranges.map(NumberRanges).ok_or_else(|| {
            let max = u64::MAX >> (64 - 8 * size_of::<N>());
            format!("expected ranges such as [10000-20000], of numbers up to {max}").into()
        })
    }
}

/// How `--recover` handles the tasks of the previous run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RecoverMode {
    /// Tasks keep running.
    Reconnect,
    /// Tasks are killed, and the agent exits.
    Cleanup,
    /// Tasks get their grace period, and the agent exits. The host stays on its networks.
    Stop,
}

impl FlagValue for RecoverMode {
    fn parse(text: &str) -> Result<RecoverMode, FlagValueError> {
        match text {
            "reconnect" => Ok(RecoverMode::Reconnect),
            "cleanup" => Ok(RecoverMode::Cleanup),
            "stop" => Ok(RecoverMode::Stop),
            _ => Err(format!("{text:?} is not reconnect, cleanup or stop").into()),
        }
    }
}

/// How resources and attributes may change between restarts; `None` for in any way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PolicyFlag(pub(crate) Option<ReconfigurationPolicy>);

impl FlagValue for PolicyFlag {
    fn parse(text: &str) -> Result<PolicyFlag, FlagValueError> {
        match text {
            "any" => Ok(PolicyFlag(None)),
            "equal" => Ok(PolicyFlag(Some(ReconfigurationPolicy::Equal))),
            "additive" => Ok(PolicyFlag(Some(ReconfigurationPolicy::Additive))),
            _ => Err(format!("{text:?} is none of any, equal and additive").into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mesos_containerizer_names_are_accepted() {
        assert!(ContainerizerSelection::default().docker_optional);
        let both = ContainerizerSelection::parse("docker,mesos").unwrap();
        assert!(both.docker && both.process && !both.docker_optional);
        assert!(!ContainerizerSelection::parse("process").unwrap().docker);
    }
}
