//! Executors and the container tree, for both command tasks and custom executors.
//!
//! An executor runs tasks of one framework in its own container; nested containers form a tree
//! below it. A command task has a dedicated executor, which shares the task's ID and terminates
//! with it.

use std::collections::{BTreeMap, BTreeSet};
use tepui_model::wire;
use tepui_protocol::link;

/// Identifies an executor: framework ID and executor ID.
pub type ExecutorKey = (String, String);

/// Returns the implicit executor and container records of a command task.
pub(crate) fn command_executor_records(
    launched: &link::LaunchedTask,
) -> (link::KnownExecutor, link::KnownContainer) {
    let executor = link::KnownExecutor {
        framework_id: launched.framework_id.clone(),
        executor_id: launched.executor_id.clone(),
        container_id: launched.container_id.clone(),
        ..Default::default()
    };
    let container = link::KnownContainer {
        container_id: launched.container_id.clone(),
        framework_id: launched.framework_id.clone(),
        executor_id: launched.executor_id.clone(),
        ..Default::default()
    };
    (executor, container)
}

/// Returns whether an executor is the implicit executor of a command task.
pub(crate) fn is_command_executor(executor: &link::KnownExecutor) -> bool {
    executor.info_payload.is_empty()
}

/// Returns whether an executor is the default executor, which runs task groups.
pub(crate) fn is_default_executor(info: &wire::ExecutorInfo) -> bool {
    info.r#type() == wire::executor_info::Type::Default
}

/// Returns the ID of the container that a nested container, `<parent>.<child>`, is in.
pub fn parent_container_id(id: &str) -> Option<&str> {
    id.rsplit_once('.').map(|(parent, _)| parent)
}

/// Returns the `ContainerID` as frameworks see it, including the chain of parents.
pub fn wire_container_id(id: &str) -> wire::ContainerId {
    let (parent, value) = id.rsplit_once('.').unzip();
    wire::ContainerId {
        value: value.unwrap_or(id).to_owned(),
        parent: parent.map(|it| Box::new(wire_container_id(it))),
    }
}

/// Returns whether a task belongs to a group on the default executor. Like a command task, it has a
/// container of its own.
pub fn is_group_member(task: &link::LaunchedTask) -> bool {
    task.in_group && !task.under_executor
}

/// All containers on the agent, with their nesting.
#[derive(Clone, Debug, Default)]
pub(crate) struct ContainerTree {
    by_id: BTreeMap<String, link::KnownContainer>,
    /// `(parent, child)` ID pairs. An executor's top-level container has an empty parent ID.
    edges: BTreeSet<(String, String)>,
}

impl ContainerTree {
    pub(crate) fn get(&self, id: &str) -> Option<&link::KnownContainer> {
        self.by_id.get(id)
    }

    pub(crate) fn get_mut(&mut self, id: &str) -> Option<&mut link::KnownContainer> {
        self.by_id.get_mut(id)
    }

    /// Inserts or updates a container. It is ignored if its parent is unknown or has changed, which
    /// rules out cycles.
    pub(crate) fn upsert(&mut self, container: link::KnownContainer) {
        let id = &container.container_id;
        let parent = &container.parent_container_id;
        let is_valid = match self.by_id.get(id) {
            Some(existing) => existing.parent_container_id == *parent,
            None => parent.is_empty() || self.by_id.contains_key(parent),
        };
        if is_valid && !id.is_empty() {
            self.edges.insert((parent.clone(), id.clone()));
            self.by_id.insert(id.clone(), container);
        }
    }

    /// Returns a container and all its descendants, parents before children.
    pub(crate) fn subtree(&self, id: &str) -> Vec<&link::KnownContainer> {
        let mut subtree: Vec<_> = self.by_id.get(id).into_iter().collect();
        let mut visited = 0;
        while let Some(parent) = subtree.get(visited) {
            let parent = parent.container_id.as_str();
            subtree.extend(self.children(parent));
            visited += 1;
        }
        subtree
    }

    /// Iterates over all containers, parents before children.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &link::KnownContainer> {
        let roots = self.children("");
        roots.flat_map(|it| self.subtree(&it.container_id))
    }

    fn children(&self, parent: &str) -> impl Iterator<Item = &link::KnownContainer> {
        let first = (parent.to_owned(), String::new());
        let edges = self.edges.range(first..);
        let parent = parent.to_owned();
        edges
            .take_while(move |(edge_parent, _)| *edge_parent == parent)
            .filter_map(|(_, child)| self.by_id.get(child))
    }

    /// Removes a container and all its descendants.
    pub(crate) fn remove_subtree(&mut self, id: &str) {
        let removed = self.subtree(id).into_iter();
        let removed: Vec<_> = removed
            .map(|it| (it.parent_container_id.clone(), it.container_id.clone()))
            .collect();
        for edge in removed {
            self.by_id.remove(&edge.1);
            self.edges.remove(&edge);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn container(id: &str, parent: &str) -> link::KnownContainer {
        link::KnownContainer {
            container_id: id.into(),
            parent_container_id: parent.into(),
            ..Default::default()
        }
    }

    fn ids(containers: &ContainerTree) -> String {
        let ids = containers.iter().map(|it| it.container_id.as_str());
        ids.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn container_tree_keeps_order_and_rejects_cycles() {
        let mut containers = ContainerTree::default();
        for (id, parent) in [("z", ""), ("a", "z"), ("y", "a"), ("b", "z"), ("c", "")] {
            containers.upsert(container(id, parent));
        }
        assert_eq!(ids(&containers), "c z a b y");
        let full = wire_container_id("z.a.y");
        let parent_id = full.parent.expect("y has a parent");
        assert_eq!((full.value.as_str(), parent_id.value.as_str()), ("y", "a"));
        assert_eq!(parent_id.parent.expect("another").value, "z");
        // Unknown parents, cycles and empty IDs are ignored.
        for (id, parent) in [("d", "nothing"), ("e", "e"), ("z", "y"), ("", "")] {
            containers.upsert(container(id, parent));
        }
        assert_eq!(ids(&containers), "c z a b y");
        containers.remove_subtree("a");
        assert_eq!(ids(&containers), "c z b");
        containers.remove_subtree("z");
        assert_eq!(ids(&containers), "c");
    }
}
