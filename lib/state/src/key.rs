//! Record keys and their on-disk encoding.
//!
//! A key is one tag byte followed by its parts. Strings have a 32-bit length prefix, numbers take
//! 64 bits, and both are big-endian. Part boundaries are therefore unambiguous, and the records of
//! one table are contiguous. Tag values must never change.

use std::sync::Arc;

use tepui_model::id::{AgentId, ExecutorId, FrameworkId, TaskId};

/// Identifies one record of the state.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RecordKey {
    /// The single record that describes the cluster itself.
    Cluster,
    /// An agent in any state.
    Agent(AgentId),
    /// A command that the agent has not confirmed, by its sequence number.
    Command(AgentId, u64),
    /// A framework, live or completed.
    Framework(FrameworkId),
    /// A task that is not completed, unreachable ones included.
    Task(FrameworkId, TaskId),
    /// A completed task, by ring sequence number, because task ids may be reused.
    CompletedTask(FrameworkId, u64),
    /// An executor.
    Executor(FrameworkId, AgentId, ExecutorId),
    /// An offer operation, by the hexadecimal uuid that the master chose.
    Operation(Arc<str>),
    /// The weight of a role.
    Weight(Arc<str>),
    /// The quota of a role.
    Quota(Arc<str>),
    /// The maintenance schedule and the maintenance modes of hosts.
    Maintenance,
    /// A variable of the state service, by principal and name.
    Variable(Arc<str>, Arc<str>),
    /// A lease of the state service.
    Lease(Arc<str>, u64),
    /// A principal's revision counters in the state service.
    StateAccount(Arc<str>),
    /// A recent state service write, by principal and revision.
    StateWrite(Arc<str>, u64),
    /// A record of the directory, by the number of its table and its name.
    Directory(u64, Arc<str>),
}

/// An error from decoding a record key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The tag is invalid, or belongs to a table of a newer release.
    #[error("record key has unknown tag {tag}; it may have been written by a newer release")]
    UnknownTag {
        /// The key's first byte.
        tag: u8,
    },
    /// The key is too short, too long, or not valid UTF-8.
    #[error("record key of table {tag} is malformed ({length} bytes)")]
    Malformed {
        /// The key's first byte.
        tag: u8,
        /// Length of the whole key in bytes.
        length: usize,
    },
    /// The key is empty.
    #[error("record key is empty; expected a table tag")]
    Empty,
}

const CLUSTER: u8 = 1;
const AGENT: u8 = 2;
const COMMAND: u8 = 3;
const FRAMEWORK: u8 = 4;
const TASK: u8 = 5;
const COMPLETED_TASK: u8 = 6;
const EXECUTOR: u8 = 7;
const OPERATION: u8 = 8;
const WEIGHT: u8 = 9;
const QUOTA: u8 = 10;
const MAINTENANCE: u8 = 11;
const VARIABLE: u8 = 12;
const LEASE: u8 = 13;
const STATE_ACCOUNT: u8 = 14;
const STATE_WRITE: u8 = 15;
const DIRECTORY: u8 = 16;

impl RecordKey {
    /// Encodes the key for storage.
    pub fn to_bytes(&self) -> Vec<u8> {
        match self {
            RecordKey::Cluster => vec![CLUSTER],
            RecordKey::Agent(agent) => encode_strings(AGENT, &[agent.as_str()]),
            RecordKey::Command(agent, sequence) => {
                encode_string_and_number(COMMAND, agent.as_str(), *sequence)
            }
            RecordKey::Framework(framework) => encode_strings(FRAMEWORK, &[framework.as_str()]),
            RecordKey::Task(framework, task) => {
                encode_strings(TASK, &[framework.as_str(), task.as_str()])
            }
            RecordKey::CompletedTask(framework, ring_sequence) => {
                encode_string_and_number(COMPLETED_TASK, framework.as_str(), *ring_sequence)
            }
            RecordKey::Executor(framework, agent, executor) => encode_strings(
                EXECUTOR,
                &[framework.as_str(), agent.as_str(), executor.as_str()],
            ),
            RecordKey::Operation(uuid) => encode_strings(OPERATION, &[uuid]),
            RecordKey::Weight(role) => encode_strings(WEIGHT, &[role]),
            RecordKey::Quota(role) => encode_strings(QUOTA, &[role]),
            RecordKey::Maintenance => vec![MAINTENANCE],
            RecordKey::Directory(table, name) => encode_string_and_number(DIRECTORY, name, *table),
            RecordKey::Variable(owner, name) => encode_strings(VARIABLE, &[owner, name]),
            RecordKey::Lease(owner, id) => encode_string_and_number(LEASE, owner, *id),
            RecordKey::StateAccount(owner) => encode_strings(STATE_ACCOUNT, &[owner]),
            RecordKey::StateWrite(owner, revision) => {
                encode_string_and_number(STATE_WRITE, owner, *revision)
            }
        }
    }

    /// Decodes a key that [`RecordKey::to_bytes`] encoded.
    ///
    /// # Errors
    /// The key is malformed, or belongs to a table that this release does not know.
    pub fn from_bytes(bytes: &[u8]) -> Result<RecordKey, KeyError> {
        let (&tag, rest) = bytes.split_first().ok_or(KeyError::Empty)?;
        if !(CLUSTER..=DIRECTORY).contains(&tag) {
            return Err(KeyError::UnknownTag { tag });
        }
        parse_key(tag, rest).ok_or(KeyError::Malformed {
            tag,
            length: bytes.len(),
        })
    }
}

fn encode_strings(tag: u8, parts: &[&str]) -> Vec<u8> {
    let length = parts.iter().map(|it| 4 + it.len()).sum::<usize>();
    let mut bytes = Vec::with_capacity(1 + length);
    bytes.push(tag);
    for part in parts {
        // The cast is safe: the strings come from protobuf messages, which are smaller than 2 GiB.
        bytes.extend_from_slice(&(part.len() as u32).to_be_bytes());
        bytes.extend_from_slice(part.as_bytes());
    }
    bytes
}

fn encode_string_and_number(tag: u8, part: &str, number: u64) -> Vec<u8> {
    let mut bytes = encode_strings(tag, &[part]);
    bytes.extend_from_slice(&number.to_be_bytes());
    bytes
}

fn parse_key(tag: u8, bytes: &[u8]) -> Option<RecordKey> {
    let mut reader = KeyReader(bytes);
    let key = match tag {
        CLUSTER => RecordKey::Cluster,
        AGENT => RecordKey::Agent(reader.read_string()?.into()),
        COMMAND => RecordKey::Command(reader.read_string()?.into(), reader.read_number()?),
        FRAMEWORK => RecordKey::Framework(reader.read_string()?.into()),
        TASK => RecordKey::Task(reader.read_string()?.into(), reader.read_string()?.into()),
        COMPLETED_TASK => {
            RecordKey::CompletedTask(reader.read_string()?.into(), reader.read_number()?)
        }
        EXECUTOR => RecordKey::Executor(
            reader.read_string()?.into(),
            reader.read_string()?.into(),
            reader.read_string()?.into(),
        ),
        OPERATION => RecordKey::Operation(reader.read_string()?.into()),
        WEIGHT => RecordKey::Weight(reader.read_string()?.into()),
        QUOTA => RecordKey::Quota(reader.read_string()?.into()),
        MAINTENANCE => RecordKey::Maintenance,
        VARIABLE => RecordKey::Variable(reader.read_string()?.into(), reader.read_string()?.into()),
        LEASE => RecordKey::Lease(reader.read_string()?.into(), reader.read_number()?),
        STATE_ACCOUNT => RecordKey::StateAccount(reader.read_string()?.into()),
        STATE_WRITE => RecordKey::StateWrite(reader.read_string()?.into(), reader.read_number()?),
        DIRECTORY => {
            let name = reader.read_string()?.into();
            RecordKey::Directory(reader.read_number()?, name)
        }
        _ => return None,
    };
    reader.0.is_empty().then_some(key)
}

struct KeyReader<'a>(&'a [u8]);

impl<'a> KeyReader<'a> {
    fn read_string(&mut self) -> Option<&'a str> {
        let (length, rest) = self.0.split_first_chunk::<4>()?;
        let (string, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        self.0 = rest;
        std::str::from_utf8(string).ok()
    }

    fn read_number(&mut self) -> Option<u64> {
        let (number, rest) = self.0.split_first_chunk::<8>()?;
        self.0 = rest;
        Some(u64::from_be_bytes(*number))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_round_trip() {
        for key in [
            RecordKey::Cluster,
            RecordKey::Agent("a".into()),
            RecordKey::Command("a".into(), 7),
            RecordKey::Framework("f".into()),
            RecordKey::Task("f".into(), "t".into()),
            RecordKey::CompletedTask("f".into(), u64::MAX),
            RecordKey::Executor("f".into(), "".into(), "e\0e".into()),
            RecordKey::Operation("00ff".into()),
            RecordKey::Weight("eng/dev".into()),
            RecordKey::Quota("*".into()),
            RecordKey::Maintenance,
            RecordKey::Variable("".into(), "a/b".into()),
            RecordKey::Lease("p".into(), 3),
            RecordKey::StateAccount("p".into()),
            RecordKey::StateWrite("p".into(), 4),
        ] {
            assert_eq!(RecordKey::from_bytes(&key.to_bytes()), Ok(key));
        }
    }

    #[test]
    fn part_boundaries_are_unambiguous() {
        let left = RecordKey::Task("ab".into(), "c".into());
        let right = RecordKey::Task("a".into(), "bc".into());
        assert_ne!(left.to_bytes(), right.to_bytes());
    }

    #[test]
    fn invalid_keys_are_rejected() {
        assert_eq!(RecordKey::from_bytes(&[]), Err(KeyError::Empty));
        assert_eq!(
            RecordKey::from_bytes(&[200, 1]),
            Err(KeyError::UnknownTag { tag: 200 })
        );
        let mut long = RecordKey::Agent("a".into()).to_bytes();
        long.push(0);
        let malformed = |bytes: &[u8]| {
            matches!(
                RecordKey::from_bytes(bytes),
                Err(KeyError::Malformed { tag: AGENT, .. })
            )
        };
        assert!(malformed(&long));
        assert!(malformed(&[AGENT, 0, 0, 0, 9, b'a']));
        assert!(malformed(&[AGENT, 0, 0, 0, 1, 0xff]));
    }
}
