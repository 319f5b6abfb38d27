//! Disk sources and persistent volumes.

use crate::{PersistenceId, Principal, wire};
use std::sync::Arc;

/// The identity of a persistent volume, which outlives the tasks that use it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Persistence {
    /// The persistence ID, unique per role on the agent.
    pub id: PersistenceId,
    /// The principal that created the volume.
    pub principal: Option<Principal>,
}

/// The type of a disk source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DiskKind {
    /// A type unknown to this version.
    Unknown,
    /// A directory on a shared disk. Divisible.
    Path,
    /// A dedicated mounted disk. Indivisible.
    Mount,
    /// A block device. Indivisible.
    Block,
    /// Storage that has not been converted to another type yet. Indivisible once it has an ID.
    Raw,
}

/// The auxiliary disk that a resource belongs to, stored as received.
#[derive(Clone, Debug, PartialEq)]
pub struct DiskSource(wire::resource::disk_info::Source);

impl DiskSource {
    /// Converts from the protobuf message.
    pub fn from_wire(source: &wire::resource::disk_info::Source) -> DiskSource {
        DiskSource(source.clone())
    }

    /// Returns the protobuf message.
    pub fn wire(&self) -> &wire::resource::disk_info::Source {
        &self.0
    }

    /// Returns the source type.
    pub fn kind(&self) -> DiskKind {
        use wire::resource::disk_info::source::Type;
        match Type::try_from(self.0.r#type) {
            Ok(Type::Path) => DiskKind::Path,
            Ok(Type::Mount) => DiskKind::Mount,
            Ok(Type::Block) => DiskKind::Block,
            Ok(Type::Raw) => DiskKind::Raw,
            Ok(Type::Unknown) | Err(_) => DiskKind::Unknown,
        }
    }

    /// Returns the mount point or directory. A relative path is relative to the agent's work
    /// directory.
    pub fn root(&self) -> Option<&str> {
        let path = self.0.path.as_ref().and_then(|it| it.root.as_deref());
        path.or_else(|| self.0.mount.as_ref().and_then(|it| it.root.as_deref()))
    }

    /// Returns the ID assigned by the resource provider.
    pub fn id(&self) -> Option<&str> {
        self.0.id.as_deref()
    }

    /// Returns the disk profile that the source was created with.
    pub fn profile(&self) -> Option<&str> {
        self.0.profile.as_deref()
    }

    /// Returns whether resources on this disk can be split and merged.
    pub fn is_divisible(&self) -> bool {
        match self.kind() {
            DiskKind::Path => true,
            DiskKind::Raw => self.0.id.is_none(),
            DiskKind::Mount | DiskKind::Block | DiskKind::Unknown => false,
        }
    }
}

// The message has no floating-point fields.
impl Eq for DiskSource {}

/// The disk-specific metadata of a resource.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DiskInfo {
    /// Set for a persistent volume.
    pub persistence: Option<Persistence>,
    /// Where the volume is mounted in a container. This describes usage and is not part of the
    /// resource's identity.
    pub volume: Option<wire::Volume>,
    /// The auxiliary disk; `None` for the agent's root disk.
    pub source: Option<DiskSource>,
}

// The nested messages have no floating-point fields.
impl Eq for DiskInfo {}

impl DiskInfo {
    /// Converts from the protobuf message.
    pub fn from_wire(disk: &wire::resource::DiskInfo) -> DiskInfo {
        DiskInfo {
            persistence: disk.persistence.as_ref().map(|it| Persistence {
                id: it.id.as_str().into(),
                principal: it.principal.as_deref().map(Principal::from),
            }),
            volume: disk.volume.clone(),
            source: disk.source.as_ref().map(DiskSource::from_wire),
        }
    }

    /// Converts to the protobuf message.
    pub fn to_wire(&self) -> wire::resource::DiskInfo {
        let persistence = self.persistence.as_ref();
        wire::resource::DiskInfo {
            persistence: persistence.map(|it| wire::resource::disk_info::Persistence {
                id: it.id.as_str().to_owned(),
                principal: it.principal.as_ref().map(|it| it.as_str().to_owned()),
            }),
            volume: self.volume.clone(),
            source: self.source.as_ref().map(|it| it.0.clone()),
        }
    }

    /// Returns whether both have the same source and persistence ID.
    ///
    /// The mount settings are ignored because each task may choose its own. The creator's principal
    /// is ignored because Mesos compares only the ID.
    pub fn is_same(&self, other: &DiskInfo) -> bool {
        self.source == other.source && self.persistence_id() == other.persistence_id()
    }

    fn persistence_id(&self) -> Option<&PersistenceId> {
        self.persistence.as_ref().map(|it| &it.id)
    }

    /// Returns whether the resource can be split and merged, that is, it is neither a persistent
    /// volume nor on an indivisible disk.
    pub fn is_divisible(&self) -> bool {
        self.persistence.is_none() && self.source.as_ref().is_none_or(DiskSource::is_divisible)
    }
}

/// Applies [`DiskInfo::is_same`] to optional values, with a fast path for the common case of a
/// shared `Arc`.
pub(crate) fn is_same_disk(left: &Option<Arc<DiskInfo>>, right: &Option<Arc<DiskInfo>>) -> bool {
    match (left, right) {
        (None, None) => true,
        (Some(left), Some(right)) => Arc::ptr_eq(left, right) || left.is_same(right),
        _ => false,
    }
}
