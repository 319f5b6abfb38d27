//! Executors, which run a framework's tasks on an agent.

use crate::{ExecutorId, FrameworkId, Resources, payload, resources, wire};
use bytes::Bytes;
use core::time::Duration;
use prost::Message;
use std::sync::Arc;

/// The executor type: built-in or custom.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum ExecutorKind {
    /// Not specified. Treated as [`ExecutorKind::Custom`], except in task groups.
    Unset,
    /// The built-in executor for task groups.
    Default,
    /// An executor supplied by the framework.
    Custom,
}

/// The description of an executor. Parsing never fails; [`crate::validation`] reports errors.
#[derive(Clone, Debug, PartialEq)]
pub struct ExecutorInfo {
    /// The executor ID, unique per framework and agent.
    pub executor_id: ExecutorId,
    /// The owning framework. The master fills it in for LAUNCH.
    pub framework_id: Option<FrameworkId>,
    /// The executor type.
    pub kind: ExecutorKind,
    /// The executor's own resources, excluding those of its tasks.
    pub resources: Resources,
    /// The error from parsing the resources. If set, `resources` is empty.
    pub fault: Option<resources::Error>,
    /// Whether `command` is set.
    pub has_command: bool,
    /// The grace period after SHUTDOWN; `None` means the agent's default. A negative value is read
    /// as zero and rejected by validation.
    pub shutdown_grace: Option<Duration>,
    /// The encoded `mesos.v1.ExecutorInfo` as received.
    pub payload: Bytes,
    /// The decoded payload.
    pub wire: Arc<wire::ExecutorInfo>,
}

impl ExecutorInfo {
    /// Converts from the protobuf message. `raw` is its original encoding, if it arrived as
    /// protobuf.
    pub fn from_wire(info: wire::ExecutorInfo, raw: Option<Bytes>) -> ExecutorInfo {
        let payload = payload::or_encoded(raw, &info);
        let (resources, fault) = match Resources::from_wire(&info.resources) {
            Ok(it) => (it, None),
            Err(error) => (Resources::new(), Some(error)),
        };
        let framework_id = info.framework_id.as_ref();
        let grace = info.shutdown_grace_period.as_ref();
        ExecutorInfo {
            executor_id: ExecutorId::from_wire(&info.executor_id),
            framework_id: framework_id.map(FrameworkId::from_wire),
            kind: match info.r#type() {
                wire::executor_info::Type::Unknown => ExecutorKind::Unset,
                wire::executor_info::Type::Default => ExecutorKind::Default,
                wire::executor_info::Type::Custom => ExecutorKind::Custom,
            },
            resources,
            fault,
            has_command: info.command.is_some(),
            shutdown_grace: grace.map(|it| crate::time::duration_from_wire(it).unwrap_or_default()),
            payload,
            wire: Arc::new(info),
        }
    }

    /// Decodes a stored payload. Invalid bytes yield an empty message, but payloads are only stored
    /// after they have been decoded successfully.
    pub fn from_payload(payload: Bytes) -> ExecutorInfo {
        let info = wire::ExecutorInfo::decode(payload.clone()).unwrap_or_default();
        ExecutorInfo::from_wire(info, Some(payload))
    }

    /// Converts to the protobuf message.
    pub fn to_wire(&self) -> wire::ExecutorInfo {
        (*self.wire).clone()
    }

    /// Returns a copy with the framework ID set. `resources` is carried over, not parsed again.
    #[must_use]
    pub fn with_framework_id(&self, id: &FrameworkId) -> ExecutorInfo {
        if self.framework_id.as_ref() == Some(id) {
            return self.clone();
        }
        let patch = ExecutorInfoPatch {
            framework_id: Some(payload::IdMessage {
                value: id.as_str().to_owned(),
            }),
        };
        let patched = ExecutorInfo::from_payload(payload::patched(&self.payload, &patch));
        ExecutorInfo {
            resources: self.resources.clone(),
            ..patched
        }
    }

    /// Returns whether both describe the same executor: type, ID, data, resources, command,
    /// framework, name, source, container and discovery are equal. Labels and grace periods may
    /// differ.
    #[allow(deprecated)] // Mesos includes `source` in the comparison.
    pub fn is_same_executor(&self, other: &ExecutorInfo) -> bool {
        let (a, b) = (&self.wire, &other.wire);
        self.kind == other.kind
            && self.executor_id == other.executor_id
            && self.framework_id == other.framework_id
            && a.data == b.data
            && a.command == b.command
            && a.name == b.name
            && a.source == b.source
            && a.container == b.container
            && a.discovery == b.discovery
            && self
                .resources
                .unallocate()
                .is_equivalent(&other.resources.unallocate())
    }
}

/// The `ExecutorInfo` field that the master sets, with the same protobuf tag.
#[derive(Clone, PartialEq, Message)]
struct ExecutorInfoPatch {
    #[prost(message, optional, tag = "8")]
    framework_id: Option<payload::IdMessage>,
}
