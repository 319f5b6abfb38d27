//! Renders the reference of metrics from a server's output in the Prometheus text format.

use super::table::markdown_table;
use std::collections::BTreeMap;

/// Renders a table of the metrics in `output`. Those with the same description share a row.
///
/// `descriptions` is for metrics without a `HELP` line. Each entry has a part of a name and its
/// description, and the first match wins.
///
/// # Panics
/// If a metric has no description.
pub fn metrics_table(output: &str, descriptions: &[(&str, &str)]) -> String {
    let after = |prefix: String| output.lines().find_map(|line| line.strip_prefix(&prefix));
    let types = output
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
    let mut names: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for (name, kind) in types {
        let entry = descriptions.iter().find(|(part, _)| name.contains(part));
        let help = after(format!("# HELP {name} ")).or(entry.map(|(_, help)| *help));
        let help = help.unwrap_or_else(|| panic!("add a description of the metric {name}"));
        let labels = after(format!("{name}{{")).unwrap_or_default().split(',');
        let labels: Vec<_> = labels
            .filter_map(|label| Some(label.split_once('=')?.0))
            .collect();
        let cell = if labels.is_empty() {
            format!("`{name}`")
        } else {
            format!("`{name}{{{}}}`", labels.join(","))
        };
        names.entry((kind, help)).or_default().push(cell);
    }
    let mut rows: Vec<_> = names
        .into_iter()
        .map(|((kind, help), names)| [names.join(", "), kind.to_owned(), help.to_owned()])
        .collect();
    rows.sort();
    markdown_table(["Metric", "Type", "Description"], rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "add a description of the metric new_total")]
    fn a_new_metric_needs_a_description() {
        let output = "# TYPE old_total counter\n# TYPE new_total counter\n";
        metrics_table(output, &[("old", "Described.")]);
    }
}
