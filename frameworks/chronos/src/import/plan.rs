//! What becomes of each job that is found, and the plan as people read it.

use super::source::JobBody;
use std::{collections::BTreeMap, fmt};

/// What is done with a job.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum JobImportAction {
    /// It runs here from now on.
    Start,
    /// It is here from now on, and does not run, for this reason.
    Define(&'static str),
    /// It takes the place of the one that is here.
    Replace {
        /// And runs.
        enabled: bool,
    },
    /// It is here already.
    Unchanged,
    /// Nothing, for this reason.
    Skip(&'static str),
    /// It cannot be taken, for this reason.
    Reject(String),
}

/// What somebody wants of all jobs.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct JobImportPolicy {
    /// Those that run there run here.
    pub enable_on_target: bool,
    /// Jobs that are different here are replaced.
    pub replace: bool,
}

impl JobImportPolicy {
    /// Decides about a job. `refusal`: why it cannot be here.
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
            // One that runs here goes on.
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
    /// Whether something is done.
    pub fn is_change(&self) -> bool {
        matches!(
            self,
            JobImportAction::Start | JobImportAction::Define(_) | JobImportAction::Replace { .. }
        )
    }

    /// A word, and the rest.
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

/// What becomes of all of them, by name.
pub(super) struct JobImportPlan(pub BTreeMap<String, JobImportAction>);

impl JobImportPlan {
    /// Whether everything can be taken.
    pub fn is_complete(&self) -> bool {
        !self
            .0
            .values()
            .any(|it| matches!(it, JobImportAction::Reject(_)))
    }

    /// Whether nothing is to be done.
    pub fn is_up_to_date(&self) -> bool {
        !self.0.values().any(JobImportAction::is_change)
    }
}

impl fmt::Display for JobImportPlan {
    /// A line for each job with which something is done or cannot be.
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
