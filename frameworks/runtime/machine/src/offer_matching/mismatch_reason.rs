//! Reasons why an offer does not match an instance.

use std::fmt;

/// Why an offer does not match. The variants are in the order in which they are checked, which is
/// the order of Marathon's `/v2/queue`. Only the first reason is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum MismatchReason {
    /// No resource is usable: the offer is for another role, or is reserved for others.
    UnfulfilledRole,
    /// A placement constraint is violated, or the agent is in a remote region.
    UnfulfilledConstraint,
    /// The offer does not contain the instance's reservation.
    NoCorrespondingReservationFound,
    /// The host is in maintenance or soon will be, or the container engine that the instance needs is
    /// down. Marathon's API has no other reason for that.
    AgentMaintenance,
    /// The instance needs the Docker engine, and the agent has none. Marathon lacks this reason.
    NoDockerEngine,
    /// Not enough CPU.
    InsufficientCpus,
    /// Not enough memory.
    InsufficientMemory,
    /// Not enough disk space, or no suitable disk for a volume.
    InsufficientDisk,
    /// Not enough GPUs.
    InsufficientGpus,
    /// Not enough whole cores. Marathon lacks this reason.
    InsufficientCores,
    /// Not enough of a custom resource. Marathon lacks this reason.
    InsufficientCustomResources,
    /// A requested port is in use, or too few ports are free.
    InsufficientPorts,
    /// The offer has GPUs, which the instance does not need.
    DeclinedScarceResources,
}

impl MismatchReason {
    /// Returns whether the role's quota has limited the resource that is lacking.
    pub fn blames_quota(self, hints: &tepui_workload::offers::OfferHints) -> bool {
        let mut limited = hints.at_limit.iter();
        limited.any(|name| Some(name.as_str()) == self.lacking_resource())
    }

    /// All reasons, in the order in which they are checked.
    pub const ALL: [MismatchReason; 13] = [
        MismatchReason::UnfulfilledRole,
        MismatchReason::UnfulfilledConstraint,
        MismatchReason::NoCorrespondingReservationFound,
        MismatchReason::AgentMaintenance,
        MismatchReason::NoDockerEngine,
        MismatchReason::InsufficientCpus,
        MismatchReason::InsufficientMemory,
        MismatchReason::InsufficientDisk,
        MismatchReason::InsufficientGpus,
        MismatchReason::InsufficientCores,
        MismatchReason::InsufficientCustomResources,
        MismatchReason::InsufficientPorts,
        MismatchReason::DeclinedScarceResources,
    ];

    /// Returns whether Marathon has this reason too.
    pub fn is_of_marathon(self) -> bool {
        !matches!(
            self,
            MismatchReason::NoDockerEngine
                | MismatchReason::InsufficientCores
                | MismatchReason::InsufficientCustomResources
        )
    }

    /// Returns the scalar resource of which the offer has too little, if that is the reason.
    pub fn lacking_resource(self) -> Option<&'static str> {
        match self {
            MismatchReason::InsufficientCpus => Some("cpus"),
            MismatchReason::InsufficientMemory => Some("mem"),
            MismatchReason::InsufficientDisk => Some("disk"),
            MismatchReason::InsufficientGpus => Some("gpus"),
            _ => None,
        }
    }

    /// Returns the name that appears in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            MismatchReason::UnfulfilledRole => "UnfulfilledRole",
            MismatchReason::UnfulfilledConstraint => "UnfulfilledConstraint",
            MismatchReason::NoCorrespondingReservationFound => "NoCorrespondingReservationFound",
            MismatchReason::AgentMaintenance => "AgentMaintenance",
            MismatchReason::NoDockerEngine => "NoDockerEngine",
            MismatchReason::InsufficientCpus => "InsufficientCpus",
            MismatchReason::InsufficientMemory => "InsufficientMemory",
            MismatchReason::InsufficientDisk => "InsufficientDisk",
            MismatchReason::InsufficientGpus => "InsufficientGpus",
            MismatchReason::InsufficientCores => "InsufficientCores",
            MismatchReason::InsufficientCustomResources => "InsufficientCustomResources",
            MismatchReason::InsufficientPorts => "InsufficientPorts",
            MismatchReason::DeclinedScarceResources => "DeclinedScarceResources",
        }
    }
}

impl fmt::Display for MismatchReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
