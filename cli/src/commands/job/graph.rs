//! Renders the job dependency graph as a tree.

use super::client::{ChronosClient, ListedJob};
use crate::{Context, output};
use anyhow::Result;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Prints all jobs, with each job's children below it.
pub(super) async fn show(context: &Context, client: &ChronosClient) -> Result<()> {
    let jobs = client.jobs().await?;
    if context.json {
        let links = jobs.iter().flat_map(|job| {
            let parents = job.parents.iter();
            parents.map(|parent| json!({ "parent": parent, "child": job.name }))
        });
        let names = jobs.iter().map(|job| &*job.name);
        let names: Vec<&str> = names.collect();
        let graph = json!({ "jobs": names, "links": links.collect::<Vec<_>>() });
        return Ok(output::print_line(format_args!("{graph:#}"))?);
    }
    if jobs.is_empty() && output::report_empty("no jobs found") {
        return Ok(());
    }
    Ok(output::print_lines(&render_tree(&jobs))?)
}

/// Returns the parents of a job definition.
pub(super) fn parents(job: &Value) -> impl Iterator<Item = &str> {
    let parents = job["parents"].as_array().into_iter().flatten();
    parents.filter_map(Value::as_str)
}

/// Returns one line per job under each of its parents. A job's subtree is expanded only the first
/// time.
fn render_tree(jobs: &[ListedJob]) -> Vec<String> {
    let names: BTreeSet<&str> = jobs.iter().map(|job| &*job.name).collect();
    let mut children: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    let mut lines = Vec::new();
    let mut roots = Vec::new();
    for job in jobs {
        let name = &*job.name;
        let parents = job.parents.iter().map(|parent| &**parent);
        let mut known_parents = parents.filter(|it| names.contains(it)).peekable();
        if known_parents.peek().is_none() {
            roots.push(name);
        }
        known_parents.for_each(|it| children.entry(it).or_default().push(name));
    }
    let mut seen = BTreeSet::new();
    // Depth-first stack of (job name, prefix of its line, prefix of its children's lines).
    let mut stack: Vec<(&str, String, String)> = Vec::new();
    stack.extend(
        roots
            .iter()
            .rev()
            .map(|it| (*it, String::new(), String::new())),
    );
    while let Some((name, prefix, child_prefix)) = stack.pop() {
        let job_children = children.get(name).map_or(&[][..], Vec::as_slice);
        let is_new = seen.insert(name);
        let suffix = if !is_new && !job_children.is_empty() {
            " (see above)"
        } else {
            ""
        };
        lines.push(format!("{prefix}{name}{suffix}"));
        let expanded = if is_new { job_children } else { &[] };
        for (index, child) in expanded.iter().enumerate().rev() {
            let (branch, indent) = if index + 1 == expanded.len() {
                ("└─ ", "   ")
            } else {
                ("├─ ", "│  ")
            };
            let grandchild_prefix = format!("{child_prefix}{indent}");
            stack.push((*child, format!("{child_prefix}{branch}"), grandchild_prefix));
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tree_lists_children_under_each_parent() {
        let job = |name: &str, parents: &[&str]| {
            crate::response::decode(&json!({ "name": name, "parents": parents })).unwrap()
        };
        let jobs = [
            job("a", &[]),
            job("b", &["a"]),
            job("c", &["a"]),
            job("d", &["b", "c"]),
            job("e", &["d"]),
            job("z", &["gone"]),
        ];
        let expected = [
            "a",
            "├─ b",
            "│  └─ d",
            "│     └─ e",
            "└─ c",
            "   └─ d (see above)",
            "z",
        ];
        assert_eq!(render_tree(&jobs), expected);
    }
}
