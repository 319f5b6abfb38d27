//! The masters' routes for the archive, with their requests and responses.

use crate::{Kind, Location, volume_backup::Manifest};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Responds with a [`Status`].
pub const STATUS_PATH: &str = "/tepui/v1/archive";
/// Takes an [`Update`].
pub const UPDATE_PATH: &str = "/tepui/v1/archive/update";
/// Takes a [`Location`] or `null` for the present one, and responds with a [`Check`]. Every master
/// answers for itself, and the leader also for the agents.
pub const CHECK_PATH: &str = "/tepui/v1/archive/check";
/// Responds with the [`ArchivedLog`]s of the `service` in the query.
pub const LOGS_PATH: &str = "/tepui/v1/archive/logs";
/// GET responds with [`VolumeBackups`]. POST starts a backup of the `instance` in the query and
/// responds with an [`Attempt`], and DELETE removes the backup `id`.
pub const VOLUME_BACKUPS_PATH: &str = "/tepui/v1/volumes/backups";
/// GET responds with the [`Upload`]s. The other methods take the `name` of one in the query. PUT stores
/// the `part` with this number of the version `id`, and POST makes that version of `bytes` the current one.
/// DELETE removes all versions.
pub const UPLOADS_PATH: &str = "/tepui/v1/archive/uploads";
/// The folder in an upload's tar archive that becomes the `inputs` of a sandbox.
pub const UPLOAD_FOLDER: &str = "inputs";
/// The most parts of an upload.
pub const MAX_UPLOAD_PARTS: u64 = 4096;
/// Stands for an agent's ID in the masters' proxy, to read only from the archive.
pub const AGENT_ID: &str = "archive";
/// Marks output that comes from the archive. Its value is [`PARTIAL`] if the task may have written more.
pub const SOURCE_HEADER: &str = "tepui-archive";
/// See [`SOURCE_HEADER`].
pub const PARTIAL: &str = "partial";

/// A change of the settings.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Update {
    /// Replaces those that are given.
    Set {
        /// Required unless the cluster has an archive.
        location: Option<Box<Location>>,
        /// How much it may hold.
        size_mb: Option<u64>,
        /// How long objects are kept.
        #[serde(default)]
        retention_seconds: BTreeMap<Kind, u64>,
    },
    /// Stops using the archive, and deletes nothing in it.
    Unset {},
}

/// The state of the archive, as far as the client may see it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// Whether the cluster has an archive.
    pub is_set: bool,
    /// Only for those who may view the masters' flags.
    pub url: Option<String>,
    /// How much it may hold.
    pub size_mb: u64,
    /// How long objects are kept.
    pub retention_seconds: BTreeMap<Kind, u64>,
    /// When `usage` was counted, in seconds since the epoch.
    pub counted_at: Option<u64>,
    /// Who holds how much.
    pub usage: Vec<UsageRow>,
    /// When the newest backup of the masters was stored.
    pub masters_backup_at: Option<u64>,
    /// The agents that have outputs to send, are behind or have dropped something.
    pub agents: Vec<AgentRow>,
}

/// What one owner holds of one kind.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct UsageRow {
    /// A team or a Unix user; empty for the masters.
    pub owner: String,
    /// The kind.
    pub kind: Kind,
    /// The size.
    pub bytes: u64,
}

/// How an agent's uploads stand.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AgentRow {
    /// The agent's ID.
    pub id: String,
    /// The name of its host.
    pub host: String,
    /// The ended tasks whose outputs it has yet to send.
    pub unsent_outputs: u32,
    /// For how long its oldest upload has been due.
    pub behind_seconds: u32,
    /// The output that was rotated away unsent, lately.
    pub dropped_bytes: u64,
    /// The tasks whose files it has given up, lately.
    pub dropped_tasks: u32,
    /// Why its last upload has failed.
    pub problem: Option<String>,
}

/// Whether hosts can use an archive.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Check {
    /// The number of masters and agents that can.
    pub passed: usize,
    /// What keeps each of the others from it, after its name.
    pub problems: Vec<String>,
}

/// A task whose logs are in the archive.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ArchivedLog {
    /// The task's ID.
    pub task: String,
    /// The size of its objects.
    pub bytes: u64,
    /// The time of its last upload, in seconds since the epoch.
    pub uploaded_at: u64,
}

/// Files that jobs can name as an input.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Upload {
    /// Its name.
    pub name: String,
    /// Its size.
    pub bytes: u64,
    /// In seconds since the epoch.
    pub uploaded_at: u64,
}

/// The backups of the volumes that the client may read.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct VolumeBackups {
    /// The verified ones, the newest first.
    pub backups: Vec<Manifest>,
    /// Each instance's latest attempt under this leader, unless it has succeeded.
    pub attempts: Vec<Attempt>,
}

/// A backup that is being taken, or has failed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Attempt {
    /// The ID that the backup gets.
    pub id: String,
    /// The ID of the service.
    pub service: String,
    /// The ID of the instance.
    pub instance: String,
    /// Why it has failed.
    pub problem: Option<String>,
}
