//! What an agent tells the leading master about its persistent volumes.

use crate::generated::tepui::volume::v1::volume_event::Kind;
use prost::Message as _;
use serde::{Deserialize, Serialize};
use std::io::{self, Read, Write};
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
/// The agent's route that takes a [`BackupRequest`], and responds with all its passes.
pub const BACKUP_ROUTE: &str = "tepui/v1/volumes/backup";

/// The largest record. Only extended attributes make one larger than a piece of a file.
const MAX_RECORD_BYTES: usize = 16 << 20;

/// Asks for a consistent copy of the volumes of one instance.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BackupRequest {
    /// The volumes' role.
    pub role: String,
    /// Their IDs, in the order in which each pass has them.
    pub volumes: Vec<String>,
    /// What to run in the instance first, instead of freezing it.
    pub command: Option<String>,
}

impl BackupRequest {
    /// Returns the number of passes. Without a command, the instance is frozen during the last, which the
    /// one before it keeps short.
    pub fn passes(&self) -> u32 {
        if self.command.is_some() { 1 } else { 3 }
    }
}

/// Writes one record of a pass, after its length. Backups store these bytes.
///
/// # Errors
/// Those of `output`.
pub fn write_record(output: &mut impl Write, kind: copy_record::Kind) -> io::Result<()> {
    let record = CopyRecord { kind: Some(kind) }.encode_to_vec();
    let length = u32::try_from(record.len()).map_err(io::Error::other)?;
    output.write_all(&length.to_be_bytes())?;
    output.write_all(&record)
}

/// Reverses [`write_record`].
///
/// # Errors
/// `input` fails or ends, or the record is invalid.
pub fn read_record(input: &mut impl Read) -> io::Result<copy_record::Kind> {
    let interrupted = |error: io::Error| match error.kind() {
        io::ErrorKind::UnexpectedEof => io::Error::other("the copy was interrupted"),
        _ => error,
    };
    let mut length = [0; 4];
    input.read_exact(&mut length).map_err(interrupted)?;
    let length = u32::from_be_bytes(length) as usize;
    if length > MAX_RECORD_BYTES {
        return Err(io::Error::other("a file has over 16 MiB of attributes"));
    }
    let mut record = vec![0; length];
    input.read_exact(&mut record).map_err(interrupted)?;
    let kind = CopyRecord::decode(prost::bytes::Bytes::from(record))?.kind;
    kind.ok_or_else(|| io::Error::other("a later release has written the copy; upgrade this one"))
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
