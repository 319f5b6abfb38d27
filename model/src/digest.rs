//! Digest of an agent's state, used to verify that the agent and the replicated log agree.
//!
//! After a master failover every agent reconnects, and almost none has changed, so a digest of a
//! few bytes replaces full re-registration. The agent computes the digest from its checkpoints and
//! the leader from its records.

use crate::{hash, wire};
use prost::Message;

#[doc(hidden)]
pub use crate::deprecated::in_digest::*;

/// The inputs to the digest other than tasks and executors.
#[derive(Clone, Copy, Debug)]
pub struct DigestHeader<'a> {
    /// The cluster that the agent belongs to.
    pub cluster_id: &'a str,
    /// The number of times the cluster was restored from a backup. After a restore, the log may be
    /// older than the agent's state.
    pub incarnation: u64,
    /// The encoded `mesos.v1.AgentInfo` that the agent registered with.
    pub info_payload: &'a [u8],
    /// `ip:port` of the agent's endpoint.
    pub address: &'a str,
    /// The agent's version.
    pub version: &'a str,
    /// The agent's capability names, in registration order.
    pub capabilities: &'a [String],
    /// The host's boot ID, which changes on every reboot.
    pub boot_id: &'a str,
    /// The agent's total resources, including reservations and volumes, as written in the log.
    pub total: &'a [wire::Resource],
}

/// An incremental digest of an agent's state. Tasks may be added in any order.
#[derive(Clone, Copy, Debug)]
pub struct Digest {
    header_hash: u64,
    tasks_hash: u64,
}

impl Digest {
    /// Starts a digest from the header fields.
    pub fn new(header: DigestHeader<'_>) -> Digest {
        let mut state = hash::bytes(hash::SEED, header.cluster_id.as_bytes());
        state = hash::bytes(state, &header.incarnation.to_le_bytes());
        state = hash::bytes(state, header.info_payload);
        for field in [header.address, header.version, header.boot_id] {
            state = hash::bytes(state, field.as_bytes());
        }
        state = hash::bytes(state, &(header.capabilities.len() as u64).to_le_bytes());
        for name in header.capabilities {
            state = hash::bytes(state, name.as_bytes());
        }
        let mut buffer = Vec::new();
        for resource in header.total {
            buffer.clear();
            // Encoding into a `Vec` cannot fail.
            let _ = resource.encode(&mut buffer);
            state = hash::bytes(state, &buffer);
        }
        Digest {
            header_hash: state,
            tasks_hash: 0,
        }
    }

    /// Adds a task. Callers skip tasks that are both terminal and acknowledged. `is_terminal`
    /// refers to the task's latest state.
    pub fn task(
        &mut self,
        framework_id: &str,
        task_id: &str,
        container_id: &str,
        is_terminal: bool,
    ) {
        let mut state = hash::bytes(hash::SEED, framework_id.as_bytes());
        state = hash::bytes(state, task_id.as_bytes());
        state = hash::bytes(state, container_id.as_bytes());
        state = hash::bytes(state, &[u8::from(is_terminal)]);
        self.tasks_hash = self.tasks_hash.wrapping_add(state);
    }

    /// Adds a running custom executor. An agent without executors has the same digest as in
    /// releases that do not support them.
    pub fn executor(&mut self, framework_id: &str, executor_id: &str, container_id: &str) {
        let mut state = hash::bytes(hash::SEED, b"executor");
        for id in [framework_id, executor_id, container_id] {
            state = hash::bytes(state, id.as_bytes());
        }
        self.tasks_hash = self.tasks_hash.wrapping_add(state);
    }

    /// Returns the digest value.
    pub fn finish(self) -> u64 {
        hash::bytes(self.header_hash, &self.tasks_hash.to_le_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: DigestHeader<'static> = DigestHeader {
        cluster_id: "c",
        incarnation: 1,
        info_payload: b"info",
        address: "127.0.0.1:5051",
        version: "1.12.0",
        capabilities: &[],
        boot_id: "b",
        total: &[],
    };

    #[test]
    fn digest_ignores_task_order_but_detects_other_changes() {
        let digest = |header, tasks: &[(&str, &str, &str, bool)]| {
            let mut digest = Digest::new(header);
            for (framework, task, container, is_terminal) in tasks {
                digest.task(framework, task, container, *is_terminal);
            }
            digest.finish()
        };
        let (first, second) = (("f", "1", "x", false), ("f", "2", "y", false));
        let baseline = digest(HEADER, &[first, second]);
        assert_eq!(baseline, digest(HEADER, &[second, first]));
        let different = [
            digest(HEADER, &[first]),
            digest(HEADER, &[first, first]),
            digest(HEADER, &[first, ("f", "2", "y", true)]),
            digest(HEADER, &[first, ("f", "2", "z", false)]),
            digest(HEADER, &[first, ("f2", "", "y", false)]),
            digest(
                DigestHeader {
                    incarnation: 2,
                    ..HEADER
                },
                &[first, second],
            ),
            digest(
                DigestHeader {
                    boot_id: "c",
                    ..HEADER
                },
                &[first, second],
            ),
            digest(
                DigestHeader {
                    info_payload: b"",
                    ..HEADER
                },
                &[first, second],
            ),
            digest(
                DigestHeader {
                    capabilities: &["A".to_owned()],
                    ..HEADER
                },
                &[first, second],
            ),
            digest(
                DigestHeader {
                    total: &[wire::Resource::default()],
                    ..HEADER
                },
                &[first, second],
            ),
        ];
        for digest in different {
            assert_ne!(digest, baseline);
        }
    }
}
