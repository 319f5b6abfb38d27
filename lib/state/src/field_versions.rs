//! Version gating of the replicated state.
//!
//! A master of an older release drops the fields that it does not know, so its state hash diverges
//! from the leader's. Every field and operation therefore declares the cluster version that
//! introduced it, in `field_versions.txt`, and [`ClusterState::apply_and_append`] writes none of
//! them before the cluster has reached that version. Reading is never gated.

use std::{collections::BTreeMap, sync::LazyLock};

use prost::{
    Message as _,
    encoding::{WireType, encode_key, encode_varint},
};
use tepui_model::{
    descriptor,
    records::{Raw, Records},
};
use tepui_protocol::{
    log::{self, operation::Kind},
    registry,
};

use crate::{
    apply::ApplyError,
    command::mark_executor_runs,
    state::{ClusterState, SYNTHETIC_VERSION},
};

const DECLARATIONS: &str = include_str!("field_versions.txt");

/// Cluster version by message name and field name.
static VERSIONS: LazyLock<BTreeMap<(&str, &str), u64>> = LazyLock::new(|| declarations().collect());

fn declarations() -> impl Iterator<Item = ((&'static str, &'static str), u64)> {
    let lines = DECLARATIONS.lines();
    let lines = lines.filter(|it| !it.is_empty() && !it.starts_with('#'));
    lines.flat_map(|line| {
        let mut words = line.split_whitespace();
        let version = match words.next().unwrap_or_default() {
            "any" => 0,
            "test" => SYNTHETIC_VERSION,
            number => number.parse().expect("a line starts with a version"),
        };
        let message = words.next().unwrap_or_default();
        words.map(move |field| ((message, field), version))
    })
}

impl ClusterState {
    /// Returns whether the cluster version permits writing `field` of `message`, which is a full
    /// protobuf name such as `tepui.log.v1.Agent`. An undeclared field is never permitted.
    pub fn can_write(&self, message: &str, field: &str) -> bool {
        let version = VERSIONS.get(&(message, field));
        version.is_some_and(|it| *it <= self.cluster_version())
    }

    /// Clears the fields of `operation` that are newer than the cluster version.
    ///
    /// # Errors
    /// The operation, or the kind of a command in it, is newer than the cluster version.
    pub(crate) fn clear_newer_fields(
        &self,
        operation: &mut log::Operation,
    ) -> Result<(), ApplyError> {
        if !self.can_write("tepui.log.v1.RunTask", "executor_runs")
            && let Some(Kind::LaunchTask(launch)) = &mut operation.kind
            && let Some(command) = &mut launch.command
        {
            mark_executor_runs(command);
        }
        let message = registry().message("tepui.log.v1.Operation");
        let message = message.expect("the descriptor set contains the log");
        let permitted = self.permitted_fields(message, &operation.encode_to_vec())?;
        *operation = log::Operation::decode(permitted.as_slice())?;
        // A version 1 store written by release 343276d may contain principals. `PutAgent` replaces
        // the whole record, so clearing the field would let any principal claim the agent's id.
        if !self.can_write("tepui.log.v1.Agent", "principal")
            && let Some(Kind::PutAgent(put)) = &mut operation.kind
            && let Some(agent) = &mut put.agent
            && let Some(stored) = self.agents.get(agent.agent_id.as_str())
        {
            agent.principal = stored.record.principal.to_string();
        }
        Ok(())
    }

    /// Returns a copy of an encoded message without the fields that must not be written yet.
    fn permitted_fields(
        &self,
        message: &descriptor::Message,
        encoded: &[u8],
    ) -> Result<Vec<u8>, ApplyError> {
        let mut permitted = Vec::with_capacity(encoded.len());
        let mut scanner = Records::new(encoded);
        let mut start = 0;
        while let Some(scanned) = scanner.next() {
            let (number, value) = scanned?;
            let end = encoded.len() - scanner.left();
            let field_bytes = &encoded[std::mem::replace(&mut start, end)..end];
            let field = message.fields().iter().find(|it| it.number() == number);
            let field = field.ok_or(ApplyError::UnknownOperation)?;
            if !self.can_write(message.name(), field.name()) {
                // A oneof selects what happens. Without it the operation has no meaning.
                if is_selector(message, field) {
                    return Err(ApplyError::NotEnabled {
                        operation: format!("{}.{}", message.name(), field.name()),
                        version: self.cluster_version(),
                    });
                }
                continue;
            }
            match (field.kind(), value) {
                (descriptor::Kind::Message(inner), Raw::Bytes(bytes)) => {
                    let inner = self.permitted_fields(registry().message_at(inner), bytes)?;
                    encode_key(number, WireType::LengthDelimited, &mut permitted);
                    encode_varint(inner.len() as u64, &mut permitted);
                    permitted.extend(inner);
                }
                _ => permitted.extend_from_slice(field_bytes),
            }
        }
        Ok(permitted)
    }
}

/// Returns whether the field is one of several alternatives. A proto3 `optional` is a oneof with a
/// single member, and does not count.
fn is_selector(message: &descriptor::Message, field: &descriptor::Field) -> bool {
    let members = message.fields().iter();
    field.oneof().is_some() && members.filter(|it| it.oneof() == field.oneof()).count() > 1
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use tepui_model::hash;

    use super::*;
    use crate::state::VERSION;

    /// The newest cluster version of any release, and the digest of the declarations up to it.
    /// Change both only when a release raises the version.
    const RELEASED: (u64, u64) = (4, 5_446_262_627_262_722_911);

    /// Every field of `tepui.log.v1` and of the messages that it embeds.
    fn replicated_fields() -> BTreeSet<(&'static str, &'static str)> {
        let all = registry().messages().iter();
        let mut pending: Vec<_> = all
            .filter(|it| it.name().starts_with("tepui.log.v1."))
            .collect();
        let mut fields = BTreeSet::new();
        while let Some(message) = pending.pop() {
            for field in message.fields() {
                let is_new = fields.insert((message.name(), field.name()));
                if let (true, descriptor::Kind::Message(inner)) = (is_new, field.kind()) {
                    pending.push(registry().message_at(inner));
                }
            }
        }
        fields
    }

    #[test]
    fn every_replicated_field_declares_its_version() {
        let declared: BTreeSet<_> = VERSIONS.keys().copied().collect();
        let existing = replicated_fields();
        let undeclared: Vec<_> = existing.difference(&declared).collect();
        assert!(
            undeclared.is_empty(),
            "declare the cluster version of {undeclared:?} in field_versions.txt"
        );
        let missing: Vec<_> = declared.difference(&existing).collect();
        assert!(missing.is_empty(), "removed or renamed: {missing:?}");
        assert_eq!(declarations().count(), declared.len(), "declared twice");
    }

    #[test]
    fn released_versions_gain_no_fields() {
        let released = VERSIONS.iter().filter(|(_, it)| **it <= RELEASED.0);
        let text: String = released.map(|it| format!("{it:?}")).collect();
        assert_eq!(
            hash::bytes(hash::SEED, text.as_bytes()),
            RELEASED.1,
            "released masters drop new fields: declare them under a new cluster version"
        );
    }

    // `apply_and_append` skips the gate at the current version, which is correct only while this
    // holds.
    #[test]
    fn no_field_is_newer_than_this_release() {
        let newer = VERSIONS.iter().filter(|(_, it)| **it > VERSION);
        let newer: Vec<_> = newer.map(|((_, field), _)| *field).collect();
        assert_eq!(newer, ["synthetic", "synthetic"], "raise VERSION");
    }
}
