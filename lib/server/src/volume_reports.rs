//! What an agent tells the leading master about its persistent volumes.
//!
//! The link protocol cannot be extended without breaking the Rust API. A report or an event is
//! therefore JSON in an executor message, addressed to an ID that no framework can have. Masters of
//! earlier releases drop it.

use serde::{Deserialize, Serialize};
use tepui_proto::{
    mesos::v1::Resource,
    tepui::agent::v1::{AgentMessage, ExecutorMessage, agent_message::Kind},
};

/// The framework ID in a message with a [`VolumeReport`].
pub const REPORT_ADDRESS: &str = "tepui/volumes";
/// The framework ID in a message with a [`VolumeEvent`]. The master's state machine has a copy.
pub const EVENT_ADDRESS: &str = "tepui/volume-event";
/// The agent's route that purges the released volume named by the query parameter `key`.
pub const PURGE_ROUTE: &str = "tepui/v1/volumes/purge";

/// A persistent volume. Agents also store this type, in the records of released volumes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct VolumeInfo {
    /// The persistence ID.
    pub id: String,
    /// The role that its disk space is reserved for.
    pub role: String,
    /// The principal that created it.
    pub principal: Option<String>,
    /// The reservation's label `framework_id`.
    pub framework_id: Option<String>,
    /// The reservation's label `instance_id`.
    pub instance: Option<String>,
    /// Where tasks see it.
    pub container_path: String,
    /// The root of its PATH or MOUNT disk.
    pub root: Option<String>,
    /// Its size in megabytes.
    pub size_mb: f64,
}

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

/// The state of an agent's volumes. Each report replaces the previous one.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct VolumeReport {
    /// The existing volumes that have been measured.
    pub measured: Vec<MeasuredVolume>,
    /// The destroyed volumes whose data is kept.
    pub released: Vec<ReleasedVolume>,
}

/// The disk space that an existing volume takes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeasuredVolume {
    /// The persistence ID, which is unique within an agent and a role.
    pub id: String,
    /// The volume's role.
    pub role: String,
    /// The bytes in allocated blocks.
    pub used_bytes: u64,
}

/// A destroyed volume whose data is kept.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ReleasedVolume {
    /// A UUID that tells it from other volumes with the same persistence ID.
    pub key: String,
    /// What it was.
    pub volume: VolumeInfo,
    /// The bytes in allocated blocks, once measured.
    pub used_bytes: Option<u64>,
    /// When it was destroyed, in seconds since the epoch.
    pub released_at: f64,
    /// When its retention ends, in seconds since the epoch.
    pub purge_at: f64,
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

/// Wraps a report or an event in a message to `address`.
pub fn to_message(address: &str, content: &impl Serialize) -> AgentMessage {
    AgentMessage {
        kind: Some(Kind::ExecutorMessage(ExecutorMessage {
            framework_id: address.to_owned(),
            executor_id: String::new(),
            // Cannot fail: these types have no maps.
            data: serde_json::to_vec(content).unwrap_or_default().into(),
        })),
    }
}
