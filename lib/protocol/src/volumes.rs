//! What an agent tells the leading master about its persistent volumes.

use crate::generated::tepui::volume::v1::volume_event::Kind;
use serde::{Deserialize, Serialize};
use tepui_proto::mesos::v1::Resource;

pub use crate::generated::tepui::volume::v1::{
    CopyEntry, CopyPiece, CopyRecord, ExtendedAttribute, MeasuredVolume, ReleasedVolume,
    VolumeEvent as VolumeEventMessage, VolumeInfo, VolumeReport, copy_entry, copy_record,
};

/// The agent's route that purges the released volume named by the query parameter `key`.
pub const PURGE_ROUTE: &str = "tepui/v1/volumes/purge";
/// The agent's route that responds with one pass of a volume's copy. The query has `role`, `id`, the
/// ID `to` of the new volume, the number `pass`, counted from 1, and `last`.
pub const SEND_ROUTE: &str = "tepui/v1/volumes/send";
/// The agent's route that takes such a pass. The query has `role`, `id` and `last`.
pub const RECEIVE_ROUTE: &str = "tepui/v1/volumes/receive";

impl VolumeInfo {
    /// Describes a resource, if it is a persistent volume.
    pub fn from_wire(resource: &Resource) -> Option<VolumeInfo> {
        let disk = resource.disk.as_ref()?;
        let persistence = disk.persistence.as_ref()?;
        let root = disk.source.as_ref().and_then(|source| {
            let mount = source.mount.as_ref().and_then(|it| it.root.clone());
            mount.or_else(|| source.path.as_ref()?.root.clone())
        });
        Some(VolumeInfo {
            id: persistence.id.clone(),
            role: resource.reservations.last()?.role.clone()?,
            principal: persistence.principal.clone(),
            framework_id: reservation_label(resource, "framework_id").map(str::to_owned),
            instance: reservation_label(resource, "instance_id").map(str::to_owned),
            container_path: disk.volume.as_ref()?.container_path.clone(),
            root,
            size_mb: resource.scalar.as_ref()?.value,
        })
    }

    /// Returns whether creating this volume restores the data of `released`.
    pub fn restores(&self, released: &VolumeInfo) -> bool {
        self.id == released.id
            && self.role == released.role
            && self.principal == released.principal
            && self.root == released.root
    }
}

/// Returns the value of a label of the resource's last reservation.
pub fn reservation_label<'a>(resource: &'a Resource, key: &str) -> Option<&'a str> {
    let labels = &resource.reservations.last()?.labels.as_ref()?.labels;
    labels.iter().find(|it| it.key == key)?.value.as_deref()
}

/// The release or the purge of a volume, for the event history.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct VolumeEvent {
    /// The volume.
    pub volume: VolumeInfo,
    /// What happened to it.
    pub change: VolumeChange,
}

/// What happened to a volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum VolumeChange {
    /// It was destroyed, and its data is kept for this many seconds.
    Released(u64),
    /// It was destroyed on an agent that keeps no data.
    NotKept,
    /// It was purged at the end of its retention.
    Expired,
    /// It was purged to relieve disk pressure.
    DiskPressure,
    /// It was purged because another volume was created on its MOUNT disk.
    DiskReused,
    /// It was purged at the request of this principal, or of an unauthenticated client.
    Requested(Option<String>),
}

impl VolumeEvent {
    /// Returns its form on the link and in the log.
    pub fn to_message(&self) -> VolumeEventMessage {
        let (kind, retention_seconds, principal) = match &self.change {
            VolumeChange::Released(seconds) => (Kind::Released, Some(*seconds), None),
            VolumeChange::NotKept => (Kind::NotKept, None, None),
            VolumeChange::Expired => (Kind::Expired, None, None),
            VolumeChange::DiskPressure => (Kind::DiskPressure, None, None),
            VolumeChange::DiskReused => (Kind::DiskReused, None, None),
            VolumeChange::Requested(principal) => (Kind::Requested, None, principal.clone()),
        };
        VolumeEventMessage {
            volume: self.volume.clone(),
            kind: kind.into(),
            retention_seconds,
            principal,
        }
    }

    /// Returns `None` for an event of a later release.
    pub fn from_message(message: &VolumeEventMessage) -> Option<VolumeEvent> {
        let change = match message.kind() {
            Kind::Unknown => return None,
            Kind::Released => VolumeChange::Released(message.retention_seconds()),
            Kind::NotKept => VolumeChange::NotKept,
            Kind::Expired => VolumeChange::Expired,
            Kind::DiskPressure => VolumeChange::DiskPressure,
            Kind::DiskReused => VolumeChange::DiskReused,
            Kind::Requested => VolumeChange::Requested(message.principal.clone()),
        };
        Some(VolumeEvent {
            volume: message.volume.clone(),
            change,
        })
    }
}
