//! The steps by which a client moves an instance to another agent: `POST /tepui/v1/moves/ID`.

use serde::{Deserialize, Serialize};

/// One step of a move. Each renews its lease, and all but the first can be repeated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "step", rename_all = "camelCase")]
pub enum MoveStep {
    /// Looks for room on `agent`, or else on any other agent than the instance's.
    Start {
        /// The ID of the instance.
        instance: String,
        /// The ID of the agent to move to.
        #[serde(default)]
        agent: Option<String>,
    },
    /// Like [`MoveStep::Start`], for new volumes that the client fills from a backup. They may be on the
    /// instance's own agent, and that agent may be lost.
    Restore {
        /// The ID of the instance.
        instance: String,
        /// The ID of the agent for the new volumes.
        #[serde(default)]
        agent: Option<String>,
    },
    /// Only asks for the status.
    #[serde(rename_all = "camelCase")]
    Renew {
        /// The ID of the move.
        id: String,
        /// How much the client has copied, which is only shown to others.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        copied_bytes: Option<u64>,
    },
    /// Stops an instance with volumes, and keeps it stopped.
    Stop {
        /// The ID of the move.
        id: String,
    },
    /// Replaces the stopped instance by one on the new volumes, and releases the old ones.
    Finish {
        /// The ID of the move.
        id: String,
    },
    /// Ends the move. Unless it is done, the instance stays where it was.
    Cancel {
        /// The ID of the move.
        id: String,
    },
}

impl MoveStep {
    /// Returns a renewal that reports no progress.
    pub fn renew(id: String) -> MoveStep {
        let copied_bytes = None;
        MoveStep::Renew { id, copied_bytes }
    }
}

/// How far a move has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum MovePhase {
    /// No room has been found yet.
    Preparing,
    /// The new volumes exist, and the client can fill them.
    Reserved,
    /// The instance has been told to stop.
    Stopping,
    /// Nothing writes to the old volumes.
    Stopped,
    /// An instance without volumes is being replaced.
    Replacing,
    /// The instance has left its agent.
    Done,
    /// The client has given up.
    Canceled,
}

/// The response to each step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MoveStatus {
    /// The ID of the move. With volumes, it is also that of the instance on the new ones.
    pub id: String,
    /// How far it has come.
    pub phase: MovePhase,
    /// What keeps it in this phase.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<String>,
    /// Where the instance goes, once room has been found.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<MoveTarget>,
}

/// Where an instance goes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MoveTarget {
    /// The ID of the agent.
    pub agent: String,
    /// The name of its host.
    pub host: String,
    /// What the client has to copy.
    pub volumes: Vec<VolumeToCopy>,
}

/// An old volume and the new one, by agent ID and persistence ID.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VolumeToCopy {
    /// The agent of the old volume.
    pub from_agent: String,
    /// The old volume.
    pub from: String,
    /// The new volume, on the target's agent.
    pub to: String,
}

/// A move in progress, as the console shows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct MoveProgress {
    /// The ID of the instance that leaves.
    pub instance: String,
    /// The name of its host.
    pub from: String,
    /// The name of the target's host, once room has been found.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// How far it has come.
    pub phase: MovePhase,
    /// What keeps it in this phase.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<String>,
    /// What its client has reported last.
    pub copied_bytes: u64,
}

/// The numbers of moves that have ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EndedMoves {
    /// The instance has left its agent.
    pub finished: u64,
    /// The move was canceled, was not renewed, or lost its instance.
    pub failed: u64,
}
