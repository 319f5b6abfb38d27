//! The ports that an agent's tasks have given up. A balancer or DNS client with an old table still
//! sends requests there, so they are reused last.

use std::collections::{BTreeSet, VecDeque};

/// How many ports are remembered for an agent: more than it offers by default.
const MAX_FREED_PORTS: usize = 1024;

/// The most recently freed ports of one agent.
#[derive(Clone, Debug, Default)]
pub struct FreedPorts {
    oldest_first: VecDeque<u64>,
    all: BTreeSet<u64>,
}

impl FreedPorts {
    /// Records that a port has just been freed.
    pub fn push(&mut self, port: u16) {
        let port = u64::from(port);
        if !self.all.insert(port) {
            self.oldest_first.retain(|it| *it != port);
        }
        self.oldest_first.push_back(port);
        if self.oldest_first.len() > MAX_FREED_PORTS
            && let Some(oldest) = self.oldest_first.pop_front()
        {
            self.all.remove(&oldest);
        }
    }

    pub(super) fn contains(&self, port: u64) -> bool {
        self.all.contains(&port)
    }

    pub(super) fn oldest_first(&self) -> impl Iterator<Item = u64> {
        self.oldest_first.iter().copied()
    }
}
