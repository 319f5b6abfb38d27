//! Exports the dependency graph as CSV for scripts (`graph/csv`) and as DOT for Graphviz
//! (`graph/dot`).

use super::{DependencyGraph, JobName};
use std::{cmp::Reverse, collections::BTreeMap, fmt::Write as _};

/// A job in the exported graph.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GraphNode {
    /// The job's name.
    pub name: JobName,
    /// The result of the last run: `success`, `failure` or `fresh`.
    pub status: &'static str,
    /// The current activity, such as `idle`, `queued` or `2 running`.
    pub activity: String,
}

/// Returns a `node,NAME,STATUS,ACTIVITY` line for each job, then a `link,PARENT,CHILD` line for
/// each edge between them.
pub fn to_csv(graph: &DependencyGraph, mut nodes: Vec<GraphNode>) -> String {
    sort_like_chronos(&mut nodes);
    let mut output = String::new();
    for node in &nodes {
        // Writing to a `String` cannot fail.
        let _ = writeln!(
            output,
            "node,{},{},{}",
            csv_field(&node.name),
            node.status,
            node.activity
        );
    }
    for (parent, child) in existing_edges(graph, &nodes) {
        let _ = writeln!(output, "link,{},{}", csv_field(parent), csv_field(child));
    }
    output
}

/// Formats a CSV field as in RFC 4180. Text that a spreadsheet would evaluate as a formula, such as
/// the valid job name `-A1`, gets a leading apostrophe.
fn csv_field(text: &str) -> String {
    let is_formula = text.trim_start().starts_with(['=', '+', '-', '@']);
    let prefix = if is_formula { "'" } else { "" };
    if text.contains([',', '"', '\n', '\r']) {
        format!("\"{prefix}{}\"", text.replace('"', "\"\""))
    } else {
        format!("{prefix}{text}")
    }
}

/// Returns a `digraph` with the jobs as numbered nodes.
pub fn to_dot(graph: &DependencyGraph, mut nodes: Vec<GraphNode>) -> String {
    sort_like_chronos(&mut nodes);
    let mut output = String::from("digraph G {\n");
    let mut numbers = BTreeMap::new();
    for (index, node) in nodes.iter().enumerate() {
        let number = index + 1;
        numbers.insert(node.name.clone(), number);
        let _ = writeln!(
            output,
            "  {number} [ label=\"{}\" ];",
            escape_label(&node.name)
        );
    }
    for (parent, child) in existing_edges(graph, &nodes) {
        let _ = writeln!(output, "  {} -> {};", numbers[parent], numbers[child]);
    }
    output.push_str("}\n");
    output
}

/// Escapes a quoted label, in which Graphviz interprets backslashes and HTML entities.
fn escape_label(name: &str) -> String {
    let name = name.replace('\\', "\\\\").replace('"', "\\\"");
    name.replace('&', "&amp;").replace(['\n', '\r'], "\\n")
}

/// Returns the edges whose parent and child are both in `nodes`.
fn existing_edges<'a>(
    graph: &'a DependencyGraph,
    nodes: &'a [GraphNode],
) -> Vec<(&'a JobName, &'a JobName)> {
    let by_name: BTreeMap<&str, &JobName> = nodes.iter().map(|it| (&*it.name, &it.name)).collect();
    let children = nodes.iter().flat_map(|it| {
        let edges = graph.parents(&it.name).iter();
        edges.map(|edge| (&edge.parent, &it.name))
    });
    children
        .filter(|(parent, _)| by_name.contains_key(&***parent))
        .collect()
}

/// Sorts jobs as Chronos lists them: in reverse bucket order of a Scala hash table. Scripts that
/// compare the output with that of Chronos then see no difference.
fn sort_like_chronos(nodes: &mut [GraphNode]) {
    // The table doubles when it is three quarters full.
    let mut bits = 4;
    while nodes.len() > (3 << bits) / 4 {
        bits += 1;
    }
    nodes.sort_by_cached_key(|it| (Reverse(scala_hash_bucket(&it.name, bits)), it.name.clone()));
}

/// Returns the bucket of a string in Scala 2.11's mutable `HashMap` with `1 << bits` buckets.
fn scala_hash_bucket(name: &str, bits: u32) -> u32 {
    const HASH_MULTIPLIER: u32 = 0x9e37_75cd;
    let units = name.encode_utf16();
    let hash = units.fold(0_u32, |hash, it| {
        hash.wrapping_mul(31).wrapping_add(it.into())
    });
    let swapped = hash.wrapping_mul(HASH_MULTIPLIER).swap_bytes();
    swapped.wrapping_mul(HASH_MULTIPLIER).rotate_right(bits) >> (32 - bits)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn export(edges: &[(&str, &[&str])]) -> (String, String) {
        let mut graph = DependencyGraph::default();
        for (child, parents) in edges {
            let parents: Vec<JobName> = parents.iter().map(|it| JobName::from(*it)).collect();
            graph.set_parents(&(*child).into(), &parents).unwrap();
        }
        let nodes = edges.iter().map(|(name, _)| GraphNode {
            name: (*name).into(),
            status: "fresh",
            activity: "idle".into(),
        });
        let nodes: Vec<GraphNode> = nodes.collect();
        (to_csv(&graph, nodes.clone()), to_dot(&graph, nodes))
    }

    #[test]
    fn names_stay_text() {
        for (name, field, label) in [
            ("a-b #1.x", "a-b #1.x", "a-b #1.x"),
            ("-A1", "'-A1", "-A1"),
            (" -A1", "' -A1", " -A1"),
            ("=f(\"a\",1)", r#""'=f(""a"",1)""#, r#"=f(\"a\",1)"#),
            ("a\n&lt;\\N", "\"a\n&lt;\\N\"", r"a\n&amp;lt;\\N"),
        ] {
            let (csv, dot) = export(&[(name, &[]), ("z", &[name])]);
            assert!(csv.contains(&format!("node,{field},fresh,idle\n")), "{csv}");
            assert!(csv.ends_with(&format!("link,{field},z\n")), "{csv}");
            assert!(dot.contains(&format!("[ label=\"{label}\" ];")), "{dot}");
        }
    }

    #[test]
    fn output_matches_chronos() {
        let (csv, dot) = export(&[("a", &[]), ("b", &["a", "gone"])]);
        assert_eq!(csv, "node,b,fresh,idle\nnode,a,fresh,idle\nlink,a,b\n");
        let expected = "digraph G {\n  1 [ label=\"b\" ];\n  2 [ label=\"a\" ];\n  2 -> 1;\n}\n";
        assert_eq!(dot, expected);
        let (csv, _) = export(&[("b", &[]), ("c", &["b"])]);
        assert_eq!(csv, "node,b,fresh,idle\nnode,c,fresh,idle\nlink,b,c\n");
        assert_eq!(export(&[]), (String::new(), "digraph G {\n}\n".into()));
    }
}
