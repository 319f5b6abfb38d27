//! Who runs after whom, as a tree for people.

use super::client::Way;
use crate::{Context, output};
use anyhow::Result;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use tepui_operator_api::text;

/// All jobs, and their children below them.
pub(super) async fn show(context: &Context, way: &Way) -> Result<()> {
    let jobs = way.jobs().await?;
    if context.json {
        let links = jobs.iter().flat_map(|it| {
            let child = text(it, "name");
            parents(it).map(move |parent| json!({ "parent": parent, "child": child }))
        });
        let names = jobs.iter().map(|it| text(it, "name"));
        let names: Vec<&str> = names.collect();
        let graph = json!({ "jobs": names, "links": links.collect::<Vec<_>>() });
        return Ok(output::line(format_args!("{graph:#}"))?);
    }
    if jobs.is_empty() && output::tell_empty("there are no jobs") {
        return Ok(());
    }
    Ok(output::lines(&tree(&jobs))?)
}

fn parents(job: &Value) -> impl Iterator<Item = &str> {
    let parents = job["parents"].as_array().into_iter().flatten();
    parents.filter_map(Value::as_str)
}

/// A line for each job below each of its parents. What is below it is shown once.
fn tree(jobs: &[Value]) -> Vec<String> {
    let names: BTreeSet<&str> = jobs.iter().map(|it| text(it, "name")).collect();
    let mut children: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    let mut lines = Vec::new();
    let mut roots = Vec::new();
    for job in jobs {
        let name = text(job, "name");
        let mut there = parents(job).filter(|it| names.contains(it)).peekable();
        if there.peek().is_none() {
            roots.push(name);
        }
        there.for_each(|it| children.entry(it).or_default().push(name));
    }
    let mut seen = BTreeSet::new();
    // What is still to be shown, the next one last: what stands before its name, and before those below it.
    let mut left: Vec<(&str, String, String)> = Vec::new();
    left.extend(
        roots
            .iter()
            .rev()
            .map(|it| (*it, String::new(), String::new())),
    );
    while let Some((name, before, below)) = left.pop() {
        let theirs = children.get(name).map_or(&[][..], Vec::as_slice);
        let is_new = seen.insert(name);
        let more = match !is_new && !theirs.is_empty() {
            true => " (see above)",
            false => "",
        };
        lines.push(format!("{before}{name}{more}"));
        let shown = if is_new { theirs } else { &[] };
        for (index, child) in shown.iter().enumerate().rev() {
            let (corner, line) = match index + 1 == shown.len() {
                true => ("└─ ", "   "),
                false => ("├─ ", "│  "),
            };
            let child_below = format!("{below}{line}");
            left.push((*child, format!("{below}{corner}"), child_below));
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn children_are_below_each_parent() {
        let job = |name: &str, parents: &[&str]| json!({ "name": name, "parents": parents });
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
        assert_eq!(tree(&jobs), expected);
    }
}
