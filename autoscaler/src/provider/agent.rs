//! The command line of the agents that the local and Slurm providers start.

use super::NodeTemplate;
use anyhow::{Context as _, Result};
use serde_json::json;
use std::path::PathBuf;

/// An inclusive range of ports.
pub(super) type PortRange = (u16, u16);

/// Equal, adjacent ranges of task ports: one for each node, because nodes may share a host.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct PortSlots {
    pub(crate) first: u16,
    /// The number of ports in a range, at least 1.
    pub(crate) width: u16,
    pub(crate) count: u16,
}

impl PortSlots {
    pub(crate) fn range(self, index: u16) -> PortRange {
        let begin = self.first + index * self.width;
        (begin, begin + (self.width - 1))
    }

    /// Returns the first range that overlaps none of `taken`.
    pub(super) fn choose(self, taken: &[PortRange]) -> Result<PortRange> {
        let mut ranges = (0..self.count).map(|it| self.range(it));
        let free = ranges.find(|range| taken.iter().all(|it| it.1 < range.0 || range.1 < it.0));
        free.context("other nodes have all of the pool's ports; give it its own in `resources`")
    }
}

/// Returns whether an entry of `--resources` is for this resource, even with an amount of zero.
pub(crate) fn names_resource(entry: &str, name: &str) -> bool {
    entry.split([':', '(']).next().map(str::trim) == Some(name)
}

/// Parses `BEGIN-END`.
pub(super) fn parse_range(text: &str) -> Option<PortRange> {
    let (begin, end) = text.trim().split_once('-')?;
    Some((begin.parse().ok()?, end.parse().ok()?))
}

/// How to start an agent.
#[derive(Debug)]
pub(crate) struct AgentLauncher {
    pub(crate) template: NodeTemplate,
    /// The path of `tepui`.
    pub(crate) program: PathBuf,
    /// The absolute path of the directory that holds one directory for each node.
    pub(crate) work_dir: PathBuf,
    /// The operator's flags.
    pub(crate) flags: Vec<String>,
}

impl AgentLauncher {
    /// Returns the arguments of `program`. `ports` replaces the pool's ports. The operator's flags
    /// override `defaults`.
    pub(super) fn arguments(
        &self,
        node: &str,
        ports: Option<PortRange>,
        mut defaults: Vec<String>,
    ) -> Vec<String> {
        let entries = self.template.resources.split(';').map(str::to_owned);
        let mut resources: Vec<_> = entries.filter(|it| !it.trim().is_empty()).collect();
        if let Some((begin, end)) = ports {
            resources.retain(|it| !names_resource(it, "ports"));
            resources.push(format!("ports:[{begin}-{end}]"));
        }
        let mut arguments = vec![
            "server".to_owned(),
            "agent".to_owned(),
            "--ephemeral".to_owned(),
            self.work_dir_flag(node),
            format!("--resources={}", resources.join(";")),
            format!("--attributes={}", self.template.attributes_of(node)),
        ];
        if let Some((region, zone)) = &self.template.domain {
            let domain = json!({"region": {"name": region}, "zone": {"name": zone}});
            arguments.push(format!("--domain={}", json!({"fault_domain": domain})));
        }
        defaults.push("--port=0".to_owned());
        let same_flag = |a: &String, b: &String| a.split('=').next() == b.split('=').next();
        defaults.retain(|default| !self.flags.iter().any(|it| same_flag(it, default)));
        [arguments, defaults, self.flags.clone()].concat()
    }

    pub(super) fn work_dir_flag(&self, node: &str) -> String {
        format!("--work_dir={}", self.work_dir.join(node).display())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_ranges_are_disjoint() {
        let slots = PortSlots {
            first: 65506,
            width: 10,
            count: 3,
        };
        assert_eq!(slots.choose(&[]).unwrap(), (65506, 65515));
        assert_eq!(slots.choose(&[(65515, 65516)]).unwrap(), (65526, 65535));
        assert!(slots.choose(&[(65510, 65526)]).is_err());
    }
}
