//! Who runs after whom.
//!
//! Edges are kept by child, in the order in which a client named its parents, each with how often that
//! parent has succeeded since. A parent need not be there: a job can be posted before those that it
//! waits for. There is never a circle, also not through parents that are still to come.

mod export;

pub use export::{Node, csv, dot};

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
pub struct Graph {
    /// By child.
    parents: OrdMap<JobName, Arc<[Edge]>>,
    /// The same edges from the other side: parent, child.
    children: OrdSet<(JobName, JobName)>,
}

/// From a parent to the child that it is stored with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Edge {
    /// Who has to run first.
    pub parent: JobName,
    /// How often it has succeeded since the child has these parents.
    pub successes: u64,
}

impl Edge {
    /// From a parent that has not succeeded since.
    pub fn new(parent: JobName) -> Edge {
        Edge {
            parent,
            successes: 0,
        }
    }
}

/// A job would wait for itself.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("parents: '{}' would wait for itself: {}", .0.first().map_or("", |it| it), .0.join(" -> "))]
pub struct Circle(
    /// The way around, with the same job at both ends.
    pub Vec<JobName>,
);

impl Graph {
    /// The edges to a job, in the order in which its parents were named.
    pub fn parents(&self, child: &str) -> &[Edge] {
        self.parents.get(child).map_or(&[], |it| it)
    }

    /// Those that run after a job, by name.
    pub fn children<'a>(&'a self, parent: &'a str) -> impl Iterator<Item = &'a JobName> {
        // Nothing is before the empty name.
        let first = (JobName::from(parent), JobName::from(""));
        let from_there = self.children.range(first..);
        let theirs = from_there.take_while(move |(it, _)| **it == *parent);
        theirs.map(|(_, child)| child)
    }

    /// Makes these the parents of a job, and answers whether they were others. Counts stay as long as the
    /// parents and their order do.
    ///
    /// # Errors
    /// There would be a circle; nothing is changed.
    pub fn link(&mut self, child: &JobName, parents: &[JobName]) -> Result<bool, Circle> {
        let mut known = BTreeSet::new();
        let named: Vec<&JobName> = parents.iter().filter(|it| known.insert(*it)).collect();
        let before = self.parents(child).iter().map(|it| &it.parent);
        if before.eq(named.iter().copied()) {
            return Ok(false);
        }
        if let Some(mut way) = self.way(child, &named) {
            way.push(child.clone());
            return Err(Circle(way));
        }
        let edges = named.into_iter().cloned().map(Edge::new);
        self.set(child, edges.collect());
        Ok(true)
    }

    /// Makes the edges to a job these, whatever they were.
    pub fn set(&mut self, child: &JobName, edges: Vec<Edge>) {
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
    pub fn count(&mut self, parent: &str, child: &JobName) -> bool {
        let mut edges = self.parents(child).to_vec();
        let fewest = |edges: &[Edge]| edges.iter().map(|it| it.successes).min();
        let Some(edge) = edges.iter_mut().find(|it| *it.parent == *parent) else {
            return false;
        };
        edge.successes += 1;
        let successes = edge.successes;
        let is_its_turn = fewest(&edges) == Some(successes);
        self.parents.insert(child.clone(), edges.into());
        is_its_turn
    }

    /// The way from a job down to one of others, both included, if there is one.
    fn way(&self, from: &str, ends: &[&JobName]) -> Option<Vec<JobName>> {
        // Upwards: jobs have few parents, and perhaps very many children.
        let mut below: BTreeMap<&str, Option<&JobName>> =
            ends.iter().map(|it| (&***it, None)).collect();
        let mut open = ends.to_vec();
        while let Some(last) = open.pop() {
            if **last == *from {
                let way = iter::successors(Some(last), |it| below[&***it]);
                return Some(way.cloned().collect());
            }
            for edge in self.parents(last) {
                if let Entry::Vacant(it) = below.entry(&edge.parent) {
                    it.insert(Some(last));
                    open.push(&edge.parent);
                }
            }
        }
        None
    }

    /// Of some jobs and all above them: `from`, and those that come after it.
    pub fn after<'a>(
        &'a self,
        from: &str,
        ends: impl Iterator<Item = &'a JobName>,
    ) -> BTreeSet<JobName> {
        // Each is looked at when it is found, and again when all above it are known.
        let mut known: BTreeMap<&JobName, bool> = BTreeMap::new();
        let mut open: Vec<(&JobName, bool)> = ends.map(|it| (it, false)).collect();
        while let Some((job, is_ready)) = open.pop() {
            let mut parents = self.parents(job).iter().map(|it| &it.parent);
            if is_ready {
                let is_after = parents.any(|it| known.get(it) == Some(&true));
                known.insert(job, is_after);
            } else if let Entry::Vacant(it) = known.entry(job) {
                let is_it = **job == *from;
                it.insert(is_it);
                if !is_it {
                    open.push((job, true));
                    open.extend(parents.map(|it| (it, false)));
                }
            }
        }
        let after = known.into_iter().filter(|(_, is_after)| *is_after);
        after.map(|(job, _)| job.clone()).collect()
    }

    /// What the parents of a child are when a job between it and others goes: the job's own parents take
    /// its place, at the end.
    pub fn without(&self, removed: &str, child: &str) -> Vec<JobName> {
        let named = |job: &str| self.parents(job).iter().map(|it| it.parent.clone());
        let others = named(child).filter(|it| **it != *removed);
        let mut known = BTreeSet::new();
        let parents = others.chain(named(removed));
        parents.filter(|it| known.insert(it.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn graph(edges: &[(&str, &[&str])]) -> Graph {
        let mut graph = Graph::default();
        for (child, parents) in edges {
            graph.link(&(*child).into(), &names(parents)).unwrap();
        }
        graph
    }

    fn names(names: &[&str]) -> Vec<JobName> {
        names.iter().map(|it| JobName::from(*it)).collect()
    }

    #[test]
    fn a_child_runs_when_the_last_of_its_parents_has_caught_up() {
        let mut graph = graph(&[("c", &["a", "b"])]);
        let child = JobName::from("c");
        let ends = ["a", "b", "a", "a", "b", "b", "a", "b"];
        let turns = ends.map(|it| graph.count(it, &child));
        let expected = ends.map(|it| it == "b");
        assert_eq!(turns, expected);
        // Who says the same again starts nothing anew.
        assert_eq!(graph.link(&child, &names(&["a", "b"])), Ok(false));
        assert_eq!(graph.parents("c")[0].successes, 4);
        assert_eq!(graph.link(&child, &names(&["b", "a"])), Ok(true));
        assert_eq!(graph.parents("c")[0].successes, 0);
        assert!(!graph.count("x", &child));
    }

    #[test]
    fn nobody_waits_for_itself() {
        let mut graph = graph(&[("b", &["a"]), ("c", &["b", "x"]), ("d", &["c"])]);
        let before = graph.clone();
        for (child, parents, way) in [
            ("a", &["a"][..], "a -> a"),
            ("a", &["y", "d"], "a -> b -> c -> d -> a"),
            // It is not there yet, but others wait for it.
            ("x", &["d"], "x -> c -> d -> x"),
        ] {
            let error = graph.link(&child.into(), &names(parents)).unwrap_err();
            assert!(error.to_string().ends_with(way), "{error}");
            assert_eq!(graph, before, "a refusal changes nothing");
        }
        assert_eq!(graph.link(&"d".into(), &names(&["a", "c"])), Ok(true));
    }

    /// Layers in which each job comes after all of the one before: more ways than could ever be gone.
    #[test]
    fn each_job_is_looked_at_once_however_many_ways_there_are() {
        let mut graph = Graph::default();
        let layer = |number: usize| -> Vec<JobName> {
            let names = (0..5).map(|it| format!("{number:02}-{it}").into());
            names.collect()
        };
        for number in 1..40 {
            for child in layer(number) {
                assert_eq!(graph.link(&child, &layer(number - 1)), Ok(true));
            }
        }
        let Circle(way) = graph.link(&"00-0".into(), &layer(39)).unwrap_err();
        assert_eq!(way.len(), 41);
        let last = layer(39);
        assert_eq!(graph.after("00-0", last.iter()).len(), 1 + 39 * 5);
        assert_eq!(graph.after("20-0", last.iter()).len(), 1 + 19 * 5);
        assert!(graph.after("x", last.iter()).is_empty());
    }

    #[test]
    fn both_sides_know_the_same_edges() {
        let mut graph = graph(&[("c", &["a", "b", "a"]), ("b", &["a"]), ("ab", &["aa"])]);
        let children = |graph: &Graph, of: &str| -> Vec<String> {
            graph.children(of).map(ToString::to_string).collect()
        };
        assert_eq!(graph.parents("c").len(), 2);
        assert_eq!(children(&graph, "a"), ["b", "c"]);
        assert_eq!(graph.without("b", "c"), names(&["a"]));
        graph.link(&"c".into(), &names(&["b"])).unwrap();
        assert_eq!(children(&graph, "a"), ["b"]);
        assert_eq!(graph.without("b", "c"), names(&["a"]));
        graph.link(&"c".into(), &[]).unwrap();
        assert_eq!(children(&graph, "b"), [""; 0]);
        assert!(graph.parents("c").is_empty());
    }
}
