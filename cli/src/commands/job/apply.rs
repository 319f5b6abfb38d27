//! Compares job definitions with the scheduler's, and submits those that differ.

use super::{
    client::{ChronosClient, ListedJob},
    display,
    graph::parents,
};
use crate::{
    Context,
    commands::service::diff,
    confirm::{self, Impact},
    exit_code::FailureKind,
    output::{self, try_println},
    response::{WithJson, decode},
};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use tepui_chronos::responses::{JobSummary, PreviewJson};
use tepui_operator_api::text;

/// What submitting a list of definitions would do.
pub(crate) struct JobPlan {
    /// The jobs in the order of the file.
    jobs: Vec<PlannedJob>,
    /// Indexes into `jobs`, in the order of submission.
    order: Vec<usize>,
}

struct PlannedJob {
    definition: Value,
    /// The scheduler's preview: next runs, errors and warnings.
    preview: WithJson<PreviewJson>,
    exists: bool,
    /// One line for each field that an update changes, or `None` if there is nothing to compare.
    changes: Option<Vec<String>>,
}

impl PlannedJob {
    fn name(&self) -> &str {
        text(&self.definition, "name")
    }

    fn is_valid(&self) -> bool {
        self.preview.faults.is_none()
    }

    fn is_unchanged(&self) -> bool {
        self.changes.as_ref().is_some_and(Vec::is_empty)
    }

    /// Returns the outcome, in the past tense.
    fn outcome(&self) -> &'static str {
        match self.exists {
            true if self.is_unchanged() => "unchanged",
            true => "updated",
            false => "created",
        }
    }

    fn change_lines(&self) -> impl Iterator<Item = String> {
        self.changes.iter().flatten().map(|it| format!("  {it}"))
    }

    /// Returns when the saved job runs next, as a suffix for its outcome.
    async fn describe_next_run(&self, client: &ChronosClient) -> Result<String> {
        let (job, name) = (&self.definition, self.name());
        let updated = self
            .preview
            .updated
            .as_ref()
            .map(decode::<JobSummary>)
            .transpose()?;
        if job["disabled"] == true || updated.is_some_and(|updated| updated.disabled) {
            return Ok("; disabled".to_owned());
        }
        if self.is_unchanged() {
            return Ok(String::new());
        }
        let dependencies = display::format_dependencies(job);
        if !dependencies.is_empty() {
            return Ok(format!("; runs {dependencies}"));
        }
        if job["schedule"].is_null() && self.preview.runs != Some(Vec::new()) {
            return Ok("; runs now".to_owned());
        }
        let next_runs = client.next_run_times(name, 1).await?;
        let next = next_runs.first().map(|it| display::format_time(it));
        Ok(next.map_or_else(String::new, |it| format!("; next run: {it}")))
    }
}

impl JobPlan {
    /// Previews each definition. Fails if the jobs cannot be submitted in any order.
    pub(crate) async fn new(client: &ChronosClient, definitions: Vec<Value>) -> Result<JobPlan> {
        let existing = client.jobs().await?;
        let order = submission_order(&definitions, &existing)?;
        let mut jobs = Vec::new();
        for mut definition in definitions {
            let row = existing
                .iter()
                .find(|row| row.name == text(&definition, "name"));
            let mut preview = client.preview(&definition).await?;
            for key in ["name", "parents", "parentRule"] {
                preview.json[key] = definition[key].clone();
            }
            let compared = preview.current.as_ref().zip(preview.updated.as_ref());
            let changes =
                compared.map(|(current, updated)| diff::describe_changes(current, updated));
            // An older scheduler neither compares definitions nor keeps a job disabled.
            let is_disabled = row.is_some_and(|row| row.disabled);
            if changes.is_none() && is_disabled && definition["disabled"].is_null() {
                definition["disabled"] = true.into();
            }
            jobs.push(PlannedJob {
                definition,
                preview,
                exists: row.is_some(),
                changes,
            });
        }
        Ok(JobPlan { jobs, order })
    }

    /// Prints the plan, for `--dry-run`. Fails if a definition is invalid.
    pub(super) fn print(&self, context: &Context, may_update: bool) -> Result<()> {
        if context.json {
            output::print_line(format_args!("{:#}", self.to_json()))?;
        } else {
            self.print_text(may_update)?;
        }
        self.ensure_valid()
    }

    pub(crate) fn to_json(&self) -> Value {
        let previews = self.jobs.iter().map(|job| {
            let mut preview = job.preview.json.clone();
            if job.is_valid() {
                preview["outcome"] = job.outcome().into();
                preview["changes"] = job.changes.clone().unwrap_or_default().into();
            }
            preview
        });
        previews.collect()
    }

    pub(crate) fn print_text(&self, may_update: bool) -> Result<()> {
        for job in &self.jobs {
            let name = job.name();
            match job.exists {
                _ if !job.is_valid() => {}
                true if !may_update => {
                    try_println!("{name}: already exists; use `tepui job apply` to update it")
                }
                true if job.is_unchanged() => try_println!("{name}: unchanged"),
                _ => try_println!("{name}: would be {}", job.outcome()),
            }
            let lines = job
                .change_lines()
                .chain(display::format_preview(&job.definition, &job.preview));
            output::print_lines(&lines.collect::<Vec<_>>())?;
        }
        Ok(())
    }

    pub(crate) fn ensure_valid(&self) -> Result<()> {
        ensure!(
            self.jobs.iter().all(PlannedJob::is_valid),
            FailureKind::Usage.error("one or more job definitions are invalid")
        );
        Ok(())
    }

    fn names(&self, is_selected: fn(&PlannedJob) -> bool) -> Vec<&str> {
        let selected = self.jobs.iter().filter(|it| is_selected(it));
        selected.map(PlannedJob::name).collect()
    }

    /// Fails if a definition is invalid, and asks before jobs are changed.
    pub(crate) fn confirm(&self, context: &Context, may_update: bool) -> Result<()> {
        let existing = self.names(|it| it.exists);
        ensure!(
            may_update || existing.is_empty(),
            "job already exists: {}; use `tepui job apply` or pass --update to update it",
            existing.join(", ")
        );
        let invalid = self.jobs.iter().filter(|it| !it.is_valid());
        let errors: Vec<String> = invalid
            .flat_map(|job| display::format_preview(&job.definition, &job.preview))
            .collect();
        ensure!(
            errors.is_empty(),
            FailureKind::Usage.error(format!("no job was changed:\n{}", errors.join("\n")))
        );
        let changed = self.names(|it| !it.is_unchanged());
        if !changed.is_empty() {
            let question = format!("Create or update {}?", changed.join(", "));
            confirm::prompt(context, Impact::Normal, &question)?;
        }
        Ok(())
    }

    /// Submits the new and the changed jobs, and returns the result for `--json`.
    pub(crate) async fn submit(&self, context: &Context, client: &ChronosClient) -> Result<Value> {
        for job in self.order.iter().map(|it| &self.jobs[*it]) {
            if !job.is_unchanged() {
                client.create_or_update(&job.definition, job.exists).await?;
            }
            if !context.json {
                let next_run = job.describe_next_run(client).await?;
                try_println!("{}: {}{next_run}", job.name(), job.outcome());
                let lines = job
                    .change_lines()
                    .chain(display::format_diagnostics(&job.preview));
                lines.for_each(|it| try_println!("{it}"));
            }
        }
        Ok(json!({ "jobs": self.names(|_| true), "changed": self.names(|it| !it.is_unchanged()) }))
    }
}

/// Returns the indexes of `definitions` in an order that the scheduler accepts.
///
/// New dependent jobs come first, so they exist before a parent that runs immediately. The others
/// follow with parents first, because an update needs its parents and must not close a cycle with
/// an edge that a later update removes.
fn submission_order(definitions: &[Value], existing: &[ListedJob]) -> Result<Vec<usize>> {
    let mut names = BTreeSet::new();
    for name in definitions.iter().map(|it| text(it, "name")) {
        ensure!(
            names.insert(name),
            FailureKind::Usage.error(format!(
                "name: job {name} is defined twice; rename or remove one"
            ))
        );
    }
    let mut remaining = BTreeMap::<&str, Vec<&str>>::new();
    for row in existing {
        remaining.insert(&row.name, row.parents.iter().map(|name| &**name).collect());
    }
    // A definition replaces the existing job of the same name.
    for job in definitions {
        remaining.insert(text(job, "name"), parents(job).collect());
    }
    let mut ranks = BTreeMap::new();
    while !remaining.is_empty() {
        let is_ready = |parents: &[&str]| !parents.iter().any(|name| remaining.contains_key(name));
        let ready = remaining.iter().filter(|(_, parents)| is_ready(parents));
        let ready: Vec<&str> = ready.map(|(name, _)| *name).collect();
        if ready.is_empty() {
            let stuck: Vec<&str> = remaining.into_keys().collect();
            let message = format!(
                "parents: there is a dependency cycle among {}",
                stuck.join(", ")
            );
            return Err(FailureKind::Usage.error(message));
        }
        let rank = ranks.len();
        for name in ready {
            remaining.remove(name);
            ranks.insert(name, rank);
        }
    }
    let mut order: Vec<usize> = (0..definitions.len()).collect();
    order.sort_by_cached_key(|index| {
        let job = &definitions[*index];
        let is_new = !existing.iter().any(|row| row.name == text(job, "name"));
        let is_new_child = is_new && parents(job).next().is_some();
        (!is_new_child, ranks[text(job, "name")])
    });
    Ok(order)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(name: &str, parents: &[&str]) -> Value {
        json!({ "name": name, "parents": parents })
    }

    #[test]
    fn jobs_are_submitted_in_a_valid_order() {
        // `b` was the child of `a` and becomes its parent, together with the new root `r`.
        let existing = [job("a", &[]), job("b", &["a"])].map(|row| decode(&row).unwrap());
        let file = [
            job("a", &["b", "r"]),
            job("r", &[]),
            job("b", &[]),
            job("n", &["r"]),
        ];
        assert_eq!(submission_order(&file, &existing).unwrap(), [3, 1, 2, 0]);
    }

    #[test]
    fn duplicates_and_cycles_are_refused() {
        for (file, expected) in [
            ([job("x", &[]), job("x", &[])], "job x is defined twice"),
            ([job("x", &[]), job("a", &["b"])], "cycle among a, b"),
        ] {
            let existing = decode(&job("b", &["a"])).unwrap();
            let error = submission_order(&file, &[existing]).unwrap_err();
            assert!(error.to_string().contains(expected), "{error}");
        }
    }
}
