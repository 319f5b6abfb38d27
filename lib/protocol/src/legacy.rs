//! How link version 0 carried what it had no message for. Only the module `legacy_link` at each end
//! of the link uses these.

/// The framework ID of an executor message with the names of conditions and runtimes, separated by
/// spaces. Its executor ID is the agent's.
pub const CONDITIONS_ADDRESS: &str = "";
/// The names in that message.
pub const DISK_PRESSURE: &str = "disk_pressure";
/// See [`DISK_PRESSURE`].
pub const ENGINE_DOWN: &str = "engine_down";
/// The framework ID of an executor message with the JSON of a report on networks.
pub const NETWORK_REPORT_ADDRESS: &str = "tepui/networks";
/// The same for a report on volumes.
pub const VOLUME_REPORT_ADDRESS: &str = "tepui/volumes";
/// The same for the event of a volume.
pub const VOLUME_EVENT_ADDRESS: &str = "tepui/volume-event";

/// The path of a `Fetch` whose only header has the JSON of the whole directory. It gets no response.
pub const DIRECTORY_PATH: &str = "/tepui/v1/teams/copy";
/// The metadata in which an agent that opens a link gives the version of its directory, if it has one.
pub const DIRECTORY_VERSION_METADATA: &str = "tepui-directory";
/// The path of a `Fetch` whose only header has the JSON of an update of the networks.
pub const NETWORKS_PATH: &str = "tepui:networks";
/// The prefix of `Fetch.path` in a POST request. To an agent that cannot serve one, the path is invalid.
pub const POST_PREFIX: &str = "POST ";
/// The words by which an agent learns from `Shutdown` or `Refused` that it was marked gone.
pub const GONE_WORDS: &str = "was marked gone";
