//! Who runs after whom.
//!
//! Edges are kept by child, in the order in which a client named its parents, each with how often that
//! parent has succeeded since. A parent need not be there: a job can be posted before those that it
//! waits for. There is never a circle, also not through parents that are still to come.

mod export;

pub use export::{GraphNode, to_csv, to_dot};

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    iter,
    sync::Arc,
};

/// The name of a job: what it is known by everywhere.
pub type JobName = Arc<str>;

/// All edges.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DependencyGraph {
    /// By child.
    parents: OrdMap<JobName, Arc<[ParentEdge]>>,
    /// The same edges from the other side: parent, child.
    children: OrdSet<(JobName, JobName)>,
}

/// From a parent to the child that it is stored with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParentEdge {
    /// Who has to run first.
    pub parent: JobName,
    /// How often it has succeeded since the child has these parents.
    pub successes: u64,
}

impl ParentEdge {
    /// From a parent that has not succeeded since.
    pub fn new(parent: JobName) -> ParentEdge {
        ParentEdge {
            parent,
            successes: 0,
        }
    }
}

/// A job would wait for itself.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("parents: '{}' would be in a dependency cycle: {}", .0.first().map_or("", |it| it), .0.join(" -> "))]
pub struct DependencyCycle(
    /// The way around, with the same job at both ends.
    pub Vec<JobName>,
);

impl DependencyGraph {
    /// The edges to a job, in the order in which its parents were named.
    pub fn parents(&self, child: &str) -> &[ParentEdge] {
        self.parents.get(child).map_or(&[], |it| it)
    }

    /// Those that run after a job, by name.
    pub fn children<'a>(&'a self, parent: &'a str) -> impl Iterator<Item = &'a JobName> {
        // Nothing is before the empty name.
        let first = (JobName::from(parent), JobName::from(""));
        let range = self.children.range(first..);
        let edges = range.take_while(move |(it, _)| **it == *parent);
        edges.map(|(_, child)| child)
    }

    /// Makes these the parents of a job, and answers whether they were others. Counts stay as long as the
    /// parents and their order do.
    ///
    /// # Errors
    /// There would be a circle; nothing is changed.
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

    /// Makes the edges to a job these, whatever they were.
    pub fn set_edges(&mut self, child: &JobName, edges: Vec<ParentEdge>) {
        for edge in self.parents(child).to_vec() {
            self.children.remove(&(edge.parent, child.clone()));
        }
        for edge in &edges {
            let edge = (edge.parent.clone(), child.clone());
            self.children.insert(edge);
        }
        match edges.is_empty() {
            true => drop(self.parents.remove(child)),
            false => drop(self.parents.insert(child.clone(), edges.into())),
        }
    }

    /// Counts a success of a parent. Answers whether the child's turn has come: this parent has succeeded
    /// no more often than any other.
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

    /// The way from a job down to one of others, both included, if there is one.
    fn find_path(&self, from: &str, targets: &[&JobName]) -> Option<Vec<JobName>> {
        // Upwards: jobs have few parents, and perhaps very many children.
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

    /// Of some jobs and all above them: `from`, and those that come after it.
    pub fn reachable_from<'a>(
        &'a self,
        from: &str,
        targets: impl Iterator<Item = &'a JobName>,
    ) -> BTreeSet<JobName> {
        // Each is looked at when it is found, and again when all above it are known.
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

    /// What the parents of a child are when a job between it and others goes: the job's own parents take
    /// its place, at the end.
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
        // Who says the same again starts nothing anew.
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
            // It is not there yet, but others wait for it.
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

    /// Layers in which each job comes after all of the one before: more ways than could ever be gone.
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
