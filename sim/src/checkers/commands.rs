//! An agent executes commands in sequence, without gaps.
//!
//! Agents confirm commands cumulatively and ignore any sequence number below the last one executed, so
//! a skipped command is lost for good. Only the masters and the ordered link prevent that.

use std::collections::BTreeMap;
use tepui_protocol::link;

/// The sequence number of the last command that each agent has checkpointed.
#[derive(Debug, Default)]
pub struct CommandSequences {
    last_executed: BTreeMap<usize, u64>,
}

impl CommandSequences {
    /// Checks a checkpoint record that has become durable. The sequence restarts at 0 with a new agent id.
    ///
    /// # Errors
    /// The record confirms a command whose predecessor was not executed.
    pub fn check_record(&mut self, agent: usize, record: &link::Record) -> Result<(), String> {
        let Some(link::record::Kind::CommandsDone(done)) = &record.kind else {
            return Ok(());
        };
        let previous = self.last_executed.insert(agent, done.up_to).unwrap_or(0);
        if done.up_to == 0 || done.up_to == previous + 1 {
            return Ok(());
        }
        Err(format!(
            "agent {agent} executed command {} after command {previous}",
            done.up_to
        ))
    }

    /// Forgets an agent whose work directory was deleted.
    pub fn on_agent_wiped(&mut self, agent: usize) {
        self.last_executed.remove(&agent);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(sequence: &[u64]) -> Result<(), String> {
        let mut checker = CommandSequences::default();
        sequence.iter().try_for_each(|&up_to| {
            let kind = Some(link::record::Kind::CommandsDone(link::CommandsDone {
                up_to,
            }));
            checker.check_record(7, &link::Record { kind })
        })
    }

    #[test]
    fn accepts_consecutive_commands_and_a_new_agent_id() {
        assert_eq!(check(&[1, 2, 3, 0, 1]), Ok(()));
    }

    #[test]
    fn rejects_a_skipped_command() {
        let error = "agent 7 executed command 3 after command 1";
        assert_eq!(check(&[1, 3]), Err(error.to_owned()));
    }
}
