//! What becomes of each job that is found, and the plan as people read it.

use super::source::Body;
use std::{collections::BTreeMap, fmt};

/// What is done with a job.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Fate {
    /// It runs here from now on.
    Start,
    /// It is here from now on, and does not run, for this reason.
    Define(&'static str),
    /// It takes the place of the one that is here.
    Replace {
        /// And runs.
        runs: bool,
    },
    /// It is here already.
    Same,
    /// Nothing, for this reason.
    Leave(&'static str),
    /// It cannot be taken, for this reason.
    Refuse(String),
}

/// What somebody wants of all jobs.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Wishes {
    /// Those that run there run here.
    pub runs_here: bool,
    /// Jobs that are different here are replaced.
    pub replace: bool,
}

impl Wishes {
    /// Decides about a job. `refusal`: why it cannot be here.
    pub fn fate(self, there: &Body, here: Option<&Body>, refusal: Option<String>) -> Fate {
        if let Some(reason) = refusal {
            return Fate::Refuse(reason);
        }
        let runs = self.runs_here && !there.is_disabled();
        match here {
            None if runs => Fate::Start,
            None if there.is_disabled() => Fate::Define("disabled there, too"),
            None => Fate::Define("disabled here until it is handed over"),
            Some(here) if there.is_like(here) => match here.is_disabled() && runs {
                true => Fate::Start,
                false => Fate::Same,
            },
            // One that runs here goes on.
            Some(here) if self.replace => Fate::Replace {
                runs: runs || !here.is_disabled(),
            },
            Some(_) => Fate::Leave("it is another one here; --replace takes that of there"),
        }
    }
}

impl Fate {
    /// Whether something is done.
    pub fn changes(&self) -> bool {
        matches!(self, Fate::Start | Fate::Define(_) | Fate::Replace { .. })
    }

    /// A word, and the rest.
    fn words(&self) -> (&'static str, &str) {
        match self {
            Fate::Start => ("start", ""),
            Fate::Define(why) => ("define", why),
            Fate::Replace { runs: true } => ("replace", ""),
            Fate::Replace { runs: false } => ("replace", "disabled"),
            Fate::Same => ("same", ""),
            Fate::Leave(why) => ("leave", why),
            Fate::Refuse(why) => ("cannot", why),
        }
    }
}

/// What becomes of all of them, by name.
pub(super) struct Plan(pub BTreeMap<String, Fate>);

impl Plan {
    /// Whether everything can be taken.
    pub fn is_whole(&self) -> bool {
        !self.0.values().any(|it| matches!(it, Fate::Refuse(_)))
    }

    /// Whether nothing is to be done.
    pub fn is_done(&self) -> bool {
        !self.0.values().any(Fate::changes)
    }
}

impl fmt::Display for Plan {
    /// A line for each job with which something is done or cannot be.
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let told = self.0.iter().filter(|(_, it)| **it != Fate::Same);
        let width = told.clone().map(|(name, _)| name.len()).max().unwrap_or(0);
        for (name, fate) in told {
            let (word, rest) = fate.words();
            let line = format!("  {word:8}{name:width$}  {rest}");
            writeln!(to, "{}", line.trim_end())?;
        }
        match self.0.values().filter(|it| **it == Fate::Same).count() {
            0 => Ok(()),
            same => writeln!(to, "  {same} already here"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn nothing_runs_twice_unasked() {
        let job = |command: &str, is_disabled: bool| {
            Body::new(&json!({ "name": "a", "command": command, "disabled": is_disabled }))
        };
        let (on, off, other) = (job("x", false), job("x", true), job("y", false));
        let wishes = |runs_here, replace| Wishes { runs_here, replace };
        for (wishes, there, here, expected) in [
            (wishes(false, false), &on, None, "define"),
            (wishes(true, false), &on, None, "start"),
            (wishes(true, false), &off, None, "define"),
            (wishes(false, false), &on, Some(&off), "same"),
            (wishes(true, false), &on, Some(&off), "start"),
            (wishes(true, false), &on, Some(&on), "same"),
            (wishes(true, false), &on, Some(&other), "leave"),
            (wishes(false, true), &off, Some(&other), "replace"),
        ] {
            let fate = wishes.fate(there, here, None);
            let (word, _) = fate.words();
            assert_eq!(word, expected, "{wishes:?} {there:?} {here:?}");
        }
        let refused = wishes(true, true).fate(&on, None, Some("cpus: too few".into()));
        let plan = Plan([("a".to_owned(), refused)].into());
        assert_eq!(plan.to_string(), "  cannot  a  cpus: too few\n");
        assert!(plan.is_done() && !plan.is_whole());
    }
}
