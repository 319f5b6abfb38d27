//! Labels: key-value pairs that preserve their order but ignore it in comparisons.

use crate::wire;
use std::sync::Arc;

/// Task label that names the output reader the task is launched for. That reader receives the
/// output from the first byte.
pub const READER: &str = "tepui.reader";
/// Task label that sets how many trailing bytes of output are included in the `data` field of the
/// task's final status.
pub const LAST_OUTPUT: &str = "tepui.last_output";
/// Task label that, with the value `true`, keeps the task's standard input open for attached
/// clients.
pub const STDIN: &str = "tepui.stdin";
/// Framework label that hands the framework's tasks over to the master when it disconnects. The
/// value is ignored.
pub const DETACHED: &str = "tepui.detached";

/// A list of key-value pairs. Cheap to clone.
///
/// As in Mesos, lists are compared as multisets. The order is preserved for output.
#[derive(Clone, Debug, Default)]
pub struct Labels(Arc<[wire::Label]>);

impl Labels {
    /// Iterates over the pairs in their original order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        self.0
            .iter()
            .map(|it| (it.key.as_str(), it.value.as_deref()))
    }

    /// Returns whether there are no labels.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Converts from the protobuf message.
    pub fn from_wire(labels: &wire::Labels) -> Labels {
        Labels(labels.labels.as_slice().into())
    }

    /// Converts to the protobuf message.
    pub fn to_wire(&self) -> wire::Labels {
        wire::Labels {
            labels: self.0.to_vec(),
        }
    }
}

impl PartialEq for Labels {
    fn eq(&self, other: &Labels) -> bool {
        if self.0 == other.0 {
            return true;
        }
        if self.0.len() != other.0.len() {
            return false;
        }
        let (mut left, mut right): (Vec<_>, Vec<_>) =
            (self.iter().collect(), other.iter().collect());
        left.sort_unstable();
        right.sort_unstable();
        left == right
    }
}

impl Eq for Labels {}
