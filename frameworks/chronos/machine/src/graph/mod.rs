//! The job dependency graph.
//!
//! Edges are stored per child, in the order in which the client listed the parents. Each edge
//! counts the parent's successes since the list was set. A parent need not exist, because a job may
//! be submitted before its parents. The graph is always acyclic, including edges to parents that do
//! not exist yet.

mod export;

pub use export::{GraphNode, to_csv, to_dot};

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    iter,
    sync::Arc,
};

/// The name of a job, which is its unique key.
pub type JobName = Arc<str>;

/// The dependencies between jobs, indexed in both directions.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DependencyGraph {
    /// Edges by child.
    parents: OrdMap<JobName, Arc<[ParentEdge]>>,
    /// Reverse index of `(parent, child)` pairs.
    children: OrdSet<(JobName, JobName)>,
}

/// An edge from a parent to the child under which it is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParentEdge {
    /// The job that must run first.
    pub parent: JobName,
    /// Number of successes of the parent since the child's parents were set.
    pub successes: u64,
}

impl ParentEdge {
    /// Creates an edge with no successes.
    pub fn new(parent: JobName) -> ParentEdge {
        ParentEdge {
            parent,
            successes: 0,
        }
    }
}

/// The error for a job that would depend on itself.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("parents: '{}' would be in a dependency cycle: {}", .0.first().map_or("", |it| it), .0.join(" -> "))]
pub struct DependencyCycle(
    /// The jobs on the cycle, starting and ending with the same job.
    pub Vec<JobName>,
);

impl DependencyGraph {
    /// Returns the edges to a job, in the order in which its parents were listed.
    pub fn parents(&self, child: &str) -> &[ParentEdge] {
        self.parents.get(child).map_or(&[], |it| it)
    }

    /// Returns the direct children of a job, sorted by name.
    pub fn children<'a>(&'a self, parent: &'a str) -> impl Iterator<Item = &'a JobName> {
        // The empty name sorts first.
        let first = (JobName::from(parent), JobName::from(""));
        let range = self.children.range(first..);
        let edges = range.take_while(move |(it, _)| **it == *parent);
        edges.map(|(_, child)| child)
    }

    /// Sets the parents of a job and returns whether they changed. Success counts are kept only if
    /// the parents and their order are unchanged.
    ///
    /// # Errors
    /// [`DependencyCycle`] if the edges would form a cycle. The graph is then left unchanged.
    pub fn set_parents(
        &mut self,
        child: &JobName,
        parents: &[JobName],
    ) -> Result<bool, DependencyCycle> {
        let mut seen = BTreeSet::new();
        let parent_names: Vec<&JobName> = parents.iter().filter(|it| seen.insert(*it)).collect();
        let before = self.parents(child).iter().map(|it| &it.parent);
        if before.eq(parent_names.iter().copied()) {
            return Ok(false);
        }
        if let Some(mut path) = self.find_path(child, &parent_names) {
            path.push(child.clone());
            return Err(DependencyCycle(path));
        }
        let edges = parent_names.into_iter().cloned().map(ParentEdge::new);
        self.set_edges(child, edges.collect());
        Ok(true)
    }

    /// Replaces the edges to a job without checking for cycles.
    pub fn set_edges(&mut self, child: &JobName, edges: Vec<ParentEdge>) {
        for edge in self.parents(child).to_vec() {
            self.children.remove(&(edge.parent, child.clone()));
        }
        for edge in &edges {
            let edge = (edge.parent.clone(), child.clone());
            self.children.insert(edge);
        }
        if edges.is_empty() {
            self.parents.remove(child);
        } else {
            self.parents.insert(child.clone(), edges.into());
        }
    }

    /// Counts a success of `parent`. Returns whether the child is triggered, that is, whether every
    /// other parent has succeeded at least as often.
    pub fn record_success(&mut self, parent: &str, child: &JobName) -> bool {
        let mut edges = self.parents(child).to_vec();
        let min_successes = |edges: &[ParentEdge]| edges.iter().map(|it| it.successes).min();
        let Some(edge) = edges.iter_mut().find(|it| *it.parent == *parent) else {
            return false;
        };
        edge.successes += 1;
        let successes = edge.successes;
        let is_triggered = min_successes(&edges) == Some(successes);
        self.parents.insert(child.clone(), edges.into());
        is_triggered
    }

    /// Returns a path from `from` down to any of `targets`, including both ends.
    fn find_path(&self, from: &str, targets: &[&JobName]) -> Option<Vec<JobName>> {
        // Search upward: a job has few parents but may have very many children.
        let mut child_of: BTreeMap<&str, Option<&JobName>> =
            targets.iter().map(|it| (&***it, None)).collect();
        let mut stack = targets.to_vec();
        while let Some(job) = stack.pop() {
            if **job == *from {
                let path = iter::successors(Some(job), |it| child_of[&***it]);
                return Some(path.cloned().collect());
            }
            for edge in self.parents(job) {
                if let Entry::Vacant(it) = child_of.entry(&edge.parent) {
                    it.insert(Some(job));
                    stack.push(&edge.parent);
                }
            }
        }
        None
    }

    /// Returns those of `targets` and their ancestors that are `from` or one of its descendants.
    pub fn reachable_from<'a>(
        &'a self,
        from: &str,
        targets: impl Iterator<Item = &'a JobName>,
    ) -> BTreeSet<JobName> {
        // Post-order traversal: each job is popped once on discovery, and again after all its
        // ancestors are resolved.
        let mut visited: BTreeMap<&JobName, bool> = BTreeMap::new();
        let mut stack: Vec<(&JobName, bool)> = targets.map(|it| (it, false)).collect();
        while let Some((job, parents_visited)) = stack.pop() {
            let mut parents = self.parents(job).iter().map(|it| &it.parent);
            if parents_visited {
                let is_reachable = parents.any(|it| visited.get(it) == Some(&true));
                visited.insert(job, is_reachable);
            } else if let Entry::Vacant(it) = visited.entry(job) {
                let is_source = **job == *from;
                it.insert(is_source);
                if !is_source {
                    stack.push((job, true));
                    stack.extend(parents.map(|it| (it, false)));
                }
            }
        }
        let reachable = visited
            .into_iter()
            .filter(|(_, is_reachable)| *is_reachable);
        reachable.map(|(job, _)| job.clone()).collect()
    }

    /// Returns the parents that `child` has once its parent `removed` is deleted: its other
    /// parents, followed by the parents of `removed`.
    pub fn parents_without(&self, removed: &str, child: &str) -> Vec<JobName> {
        let parent_names = |job: &str| self.parents(job).iter().map(|it| it.parent.clone());
        let others = parent_names(child).filter(|it| **it != *removed);
        let mut seen = BTreeSet::new();
        let parents = others.chain(parent_names(removed));
        parents.filter(|it| seen.insert(it.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn graph(edges: &[(&str, &[&str])]) -> DependencyGraph {
        let mut graph = DependencyGraph::default();
        for (child, parents) in edges {
            graph
                .set_parents(&(*child).into(), &names(parents))
                .unwrap();
        }
        graph
    }

    fn names(names: &[&str]) -> Vec<JobName> {
        names.iter().map(|it| JobName::from(*it)).collect()
    }

    #[test]
    fn child_is_triggered_when_slowest_parent_catches_up() {
        let mut graph = graph(&[("c", &["a", "b"])]);
        let child = JobName::from("c");
        let successes = ["a", "b", "a", "a", "b", "b", "a", "b"];
        let triggered = successes.map(|it| graph.record_success(it, &child));
        let expected = successes.map(|it| it == "b");
        assert_eq!(triggered, expected);
        // Setting the same parents again keeps the counts.
        assert_eq!(graph.set_parents(&child, &names(&["a", "b"])), Ok(false));
        assert_eq!(graph.parents("c")[0].successes, 4);
        assert_eq!(graph.set_parents(&child, &names(&["b", "a"])), Ok(true));
        assert_eq!(graph.parents("c")[0].successes, 0);
        assert!(!graph.record_success("x", &child));
    }

    #[test]
    fn cycles_are_rejected() {
        let mut graph = graph(&[("b", &["a"]), ("c", &["b", "x"]), ("d", &["c"])]);
        let before = graph.clone();
        for (child, parents, path) in [
            ("a", &["a"][..], "a -> a"),
            ("a", &["y", "d"], "a -> b -> c -> d -> a"),
            // `x` does not exist yet, but other jobs depend on it.
            ("x", &["d"], "x -> c -> d -> x"),
        ] {
            let error = graph
                .set_parents(&child.into(), &names(parents))
                .unwrap_err();
            assert!(error.to_string().ends_with(path), "{error}");
            assert_eq!(
                graph, before,
                "a rejected change leaves the graph unchanged"
            );
        }
        assert_eq!(
            graph.set_parents(&"d".into(), &names(&["a", "c"])),
            Ok(true)
        );
    }

    /// Each job depends on every job of the previous layer, so there are far too many paths to
    /// enumerate.
    #[test]
    fn traversal_visits_each_job_once() {
        let mut graph = DependencyGraph::default();
        let layer = |number: usize| -> Vec<JobName> {
            let names = (0..5).map(|it| format!("{number:02}-{it}").into());
            names.collect()
        };
        for number in 1..40 {
            for child in layer(number) {
                assert_eq!(graph.set_parents(&child, &layer(number - 1)), Ok(true));
            }
        }
        let DependencyCycle(path) = graph.set_parents(&"00-0".into(), &layer(39)).unwrap_err();
        assert_eq!(path.len(), 41);
        let last = layer(39);
        assert_eq!(graph.reachable_from("00-0", last.iter()).len(), 1 + 39 * 5);
        assert_eq!(graph.reachable_from("20-0", last.iter()).len(), 1 + 19 * 5);
        assert!(graph.reachable_from("x", last.iter()).is_empty());
    }

    #[test]
    fn parent_and_child_indexes_agree() {
        let mut graph = graph(&[("c", &["a", "b", "a"]), ("b", &["a"]), ("ab", &["aa"])]);
        let children = |graph: &DependencyGraph, parent: &str| -> Vec<String> {
            graph.children(parent).map(ToString::to_string).collect()
        };
        assert_eq!(graph.parents("c").len(), 2);
        assert_eq!(children(&graph, "a"), ["b", "c"]);
        assert_eq!(graph.parents_without("b", "c"), names(&["a"]));
        graph.set_parents(&"c".into(), &names(&["b"])).unwrap();
        assert_eq!(children(&graph, "a"), ["b"]);
        assert_eq!(graph.parents_without("b", "c"), names(&["a"]));
        graph.set_parents(&"c".into(), &[]).unwrap();
        assert_eq!(children(&graph, "b"), [""; 0]);
        assert!(graph.parents("c").is_empty());
    }
}
