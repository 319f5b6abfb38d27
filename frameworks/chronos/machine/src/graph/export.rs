//! The graph as text: lines for scripts (`graph/csv`), and for Graphviz (`graph/dot`).

use super::{Graph, JobName};
use std::{cmp::Reverse, collections::BTreeMap, fmt::Write as _};

/// What the lines say of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// Its name.
    pub name: JobName,
    /// How its last run has ended: `success`, `failure` or `fresh`.
    pub status: &'static str,
    /// What it does now: `idle`, `queued` or `2 running`.
    pub activity: String,
}

/// `node,NAME,STATUS,ACTIVITY` for each job, then `link,PARENT,CHILD` for each edge between them.
pub fn csv(graph: &Graph, mut nodes: Vec<Node>) -> String {
    order(&mut nodes);
    let mut text = String::new();
    for it in &nodes {
        // A string takes everything.
        let _ = writeln!(text, "node,{},{},{}", it.name, it.status, it.activity);
    }
    for (parent, child) in links(graph, &nodes) {
        let _ = writeln!(text, "link,{parent},{child}");
    }
    text
}

/// A `digraph` with the jobs as numbered nodes.
pub fn dot(graph: &Graph, mut nodes: Vec<Node>) -> String {
    order(&mut nodes);
    let mut text = String::from("digraph G {\n");
    let mut numbers = BTreeMap::new();
    for (index, it) in nodes.iter().enumerate() {
        let number = index + 1;
        numbers.insert(it.name.clone(), number);
        let _ = writeln!(text, "  {number} [ label=\"{}\" ];", escaped(&it.name));
    }
    for (parent, child) in links(graph, &nodes) {
        let _ = writeln!(text, "  {} -> {};", numbers[parent], numbers[child]);
    }
    text.push_str("}\n");
    text
}

fn escaped(name: &str) -> String {
    name.replace('\\', "\\\\").replace('"', "\\\"")
}

/// Edges whose both ends are there.
fn links<'a>(graph: &'a Graph, nodes: &'a [Node]) -> Vec<(&'a JobName, &'a JobName)> {
    let named: BTreeMap<&str, &JobName> = nodes.iter().map(|it| (&*it.name, &it.name)).collect();
    let children = nodes.iter().flat_map(|it| {
        let edges = graph.parents(&it.name).iter();
        edges.map(|edge| (&edge.parent, &it.name))
    });
    children
        .filter(|(parent, _)| named.contains_key(&***parent))
        .collect()
}

/// As the original names jobs: in the order of a Scala hash table, from its end. Scripts that compare these
/// texts with older ones find the same.
fn order(nodes: &mut [Node]) {
    // It doubles when it is three quarters full.
    let mut bits = 4;
    while nodes.len() > (3 << bits) / 4 {
        bits += 1;
    }
    nodes.sort_by_cached_key(|it| (Reverse(bucket(&it.name, bits)), it.name.clone()));
}

/// Where Scala 2.11's mutable `HashMap` of `1 << bits` places keeps a string.
fn bucket(name: &str, bits: u32) -> u32 {
    const SPREAD: u32 = 0x9e37_75cd;
    let units = name.encode_utf16();
    let hash = units.fold(0_u32, |hash, it| {
        hash.wrapping_mul(31).wrapping_add(it.into())
    });
    let swapped = hash.wrapping_mul(SPREAD).swap_bytes();
    swapped.wrapping_mul(SPREAD).rotate_right(bits) >> (32 - bits)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(edges: &[(&str, &[&str])]) -> (String, String) {
        let mut graph = Graph::default();
        for (child, parents) in edges {
            let parents: Vec<JobName> = parents.iter().map(|it| JobName::from(*it)).collect();
            graph.link(&(*child).into(), &parents).unwrap();
        }
        let nodes = edges.iter().map(|(name, _)| Node {
            name: (*name).into(),
            status: "fresh",
            activity: "idle".into(),
        });
        let nodes: Vec<Node> = nodes.collect();
        (csv(&graph, nodes.clone()), dot(&graph, nodes))
    }

    #[test]
    fn lines_are_those_of_the_original() {
        let (csv, dot) = texts(&[("a", &[]), ("b", &["a", "gone"])]);
        assert_eq!(csv, "node,b,fresh,idle\nnode,a,fresh,idle\nlink,a,b\n");
        let expected = "digraph G {\n  1 [ label=\"b\" ];\n  2 [ label=\"a\" ];\n  2 -> 1;\n}\n";
        assert_eq!(dot, expected);
        let (csv, _) = texts(&[("b", &[]), ("c", &["b"])]);
        assert_eq!(csv, "node,b,fresh,idle\nnode,c,fresh,idle\nlink,b,c\n");
        assert_eq!(texts(&[]), (String::new(), "digraph G {\n}\n".into()));
    }
}
