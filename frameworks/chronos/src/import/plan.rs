//! The import plan: chooses an action for each source job and formats the plan for the user.

use super::source::JobBody;
use std::{collections::BTreeMap, fmt};

/// The action to take for one job.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum JobImportAction {
    /// Create or enable the job, so that it runs on the target.
    Start,
    /// Create the job disabled, for the given reason.
    Define(&'static str),
    /// Replace the existing job on the target.
    Replace {
        /// Whether the job is enabled afterwards.
        enabled: bool,
    },
    /// The target already has the same job.
    Unchanged,
    /// Leave the target's job unchanged, for the given reason.
    Skip(&'static str),
    /// The job cannot be imported, for the given reason.
    Reject(String),
}

/// The import options that apply to all jobs.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct JobImportPolicy {
    /// Whether jobs that are enabled on the source are enabled on the target.
    pub enable_on_target: bool,
    /// Whether jobs that differ on the target are replaced.
    pub replace: bool,
}

impl JobImportPolicy {
    /// Chooses the action for a job. `rejection` is the target's validation error, if any.
    pub fn choose_action(
        self,
        source: &JobBody,
        target: Option<&JobBody>,
        rejection: Option<String>,
    ) -> JobImportAction {
        if let Some(reason) = rejection {
            return JobImportAction::Reject(reason);
        }
        let enabled = self.enable_on_target && !source.is_disabled();
        match target {
            None if enabled => JobImportAction::Start,
            None if source.is_disabled() => JobImportAction::Define("also disabled on the source"),
            None => JobImportAction::Define("disabled until --hand-over"),
            Some(target) if source.has_same_definition(target) => {
                match target.is_disabled() && enabled {
                    true => JobImportAction::Start,
                    false => JobImportAction::Unchanged,
                }
            }
            // A job that is enabled on the target stays enabled.
            Some(target) if self.replace => JobImportAction::Replace {
                enabled: enabled || !target.is_disabled(),
            },
            Some(_) => {
                JobImportAction::Skip("differs on the target; use --replace to overwrite it")
            }
        }
    }
}

impl JobImportAction {
    /// Returns whether the action modifies the target.
    pub fn is_change(&self) -> bool {
        matches!(
            self,
            JobImportAction::Start | JobImportAction::Define(_) | JobImportAction::Replace { .. }
        )
    }

    /// Returns the action and detail columns of the printed plan.
    fn columns(&self) -> (&'static str, &str) {
        match self {
            JobImportAction::Start => ("start", ""),
            JobImportAction::Define(reason) => ("define", reason),
            JobImportAction::Replace { enabled: true } => ("replace", ""),
            JobImportAction::Replace { enabled: false } => ("replace", "disabled"),
            JobImportAction::Unchanged => ("same", ""),
            JobImportAction::Skip(reason) => ("leave", reason),
            JobImportAction::Reject(reason) => ("cannot", reason),
        }
    }
}

/// The action for each job, by name.
pub(super) struct JobImportPlan(pub BTreeMap<String, JobImportAction>);

impl JobImportPlan {
    /// Returns whether every job can be imported.
    pub fn is_complete(&self) -> bool {
        !self
            .0
            .values()
            .any(|it| matches!(it, JobImportAction::Reject(_)))
    }

    /// Returns whether there is nothing to change.
    pub fn is_up_to_date(&self) -> bool {
        !self.0.values().any(JobImportAction::is_change)
    }
}

impl fmt::Display for JobImportPlan {
    /// Writes one line per job, except for unchanged jobs, which are only counted.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let listed = self
            .0
            .iter()
            .filter(|(_, it)| **it != JobImportAction::Unchanged);
        let width = listed
            .clone()
            .map(|(name, _)| name.len())
            .max()
            .unwrap_or(0);
        for (name, action) in listed {
            let (word, detail) = action.columns();
            let line = format!("  {word:8}{name:width$}  {detail}");
            writeln!(f, "{}", line.trim_end())?;
        }
        match self
            .0
            .values()
            .filter(|it| **it == JobImportAction::Unchanged)
            .count()
        {
            0 => Ok(()),
            unchanged => writeln!(f, "  {unchanged} already up to date"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn jobs_are_enabled_or_replaced_only_on_request() {
        let job = |command: &str, is_disabled: bool| {
            JobBody::new(&json!({ "name": "a", "command": command, "disabled": is_disabled }))
        };
        let (on, off, other) = (job("x", false), job("x", true), job("y", false));
        let policy = |enable_on_target, replace| JobImportPolicy {
            enable_on_target,
            replace,
        };
        for (policy, source, target, expected) in [
            (policy(false, false), &on, None, "define"),
            (policy(true, false), &on, None, "start"),
            (policy(true, false), &off, None, "define"),
            (policy(false, false), &on, Some(&off), "same"),
            (policy(true, false), &on, Some(&off), "start"),
            (policy(true, false), &on, Some(&on), "same"),
            (policy(true, false), &on, Some(&other), "leave"),
            (policy(false, true), &off, Some(&other), "replace"),
        ] {
            let action = policy.choose_action(source, target, None);
            let (word, _) = action.columns();
            assert_eq!(word, expected, "{policy:?} {source:?} {target:?}");
        }
        let rejected = policy(true, true).choose_action(&on, None, Some("cpus: too few".into()));
        let plan = JobImportPlan([("a".to_owned(), rejected)].into());
        assert_eq!(plan.to_string(), "  cannot  a  cpus: too few\n");
        assert!(plan.is_up_to_date() && !plan.is_complete());
    }
}
