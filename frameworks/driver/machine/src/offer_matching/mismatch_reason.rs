//! Why an offer is of no use to an instance.

use std::fmt;

/// Reasons in the order in which they are looked for, which is that of Marathon's `/v2/queue`; the first
/// one counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum MismatchReason {
    /// Nothing of it may be used: it is reserved to others.
    UnfulfilledRole,
    /// A constraint, or the region.
    UnfulfilledConstraint,
    /// What is kept for the instance is elsewhere.
    NoCorrespondingReservationFound,
    /// The machine is, or will soon be, taken down.
    AgentMaintenance,
    /// Too few cores.
    InsufficientCpus,
    /// Too little memory.
    InsufficientMemory,
    /// Too little disk, or no disk for a volume.
    InsufficientDisk,
    /// Too few graphics processors.
    InsufficientGpus,
    /// A port is taken, or too few are free.
    InsufficientPorts,
    /// It has graphics processors, which the instance does not need.
    DeclinedScarceResources,
}

impl MismatchReason {
    /// All of them, in order.
    pub const ALL: [MismatchReason; 10] = [
        MismatchReason::UnfulfilledRole,
        MismatchReason::UnfulfilledConstraint,
        MismatchReason::NoCorrespondingReservationFound,
        MismatchReason::AgentMaintenance,
        MismatchReason::InsufficientCpus,
        MismatchReason::InsufficientMemory,
        MismatchReason::InsufficientDisk,
        MismatchReason::InsufficientGpus,
        MismatchReason::InsufficientPorts,
        MismatchReason::DeclinedScarceResources,
    ];
}

impl fmt::Display for MismatchReason {
    /// Its name.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}
