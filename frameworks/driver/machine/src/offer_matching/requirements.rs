//! What an instance needs of an agent.

use crate::constraint::ConstraintTracker;
use std::collections::BTreeSet;
use tepui_model::{
    PersistenceId, Principal, Role, Scalar,
    label::Labels,
    resources::{Reservation, ReservationKind},
    wire,
};

/// What an instance needs: the same for all of one definition, but for the claim.
#[derive(Clone, Debug, PartialEq)]
pub struct ResourceRequirements {
    /// The role that it runs under: offers to others are not for it.
    pub role: Role,
    /// Whose resources it may use: those reserved to these roles, and with `*` what is nobody's.
    pub accepted_roles: BTreeSet<Role>,
    /// Cores.
    pub cpus: Scalar,
    /// Megabytes of memory.
    pub mem: Scalar,
    /// Megabytes of the agent's own disk.
    pub disk: Scalar,
    /// Graphics processors.
    pub gpus: Scalar,
    /// Ports of the machine, in order.
    pub ports: Vec<PortRequest>,
    /// It may be placed where there are graphics processors that it does not need.
    pub may_waste_gpus: bool,
    /// What is kept for it alone. Without a claim it leaves alone what others have claimed.
    pub reservation: Option<InstanceReservation>,
}

/// A port of the machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PortRequest {
    /// None; it only has its place in the list.
    None,
    /// Any that is free.
    Any,
    /// This one. It may stand twice, for TCP and UDP.
    Exactly(u16),
}

/// A reservation for one instance, which outlives its tasks.
#[derive(Clone, Debug, PartialEq)]
pub struct InstanceReservation {
    /// Whose it is.
    pub owner: ReservationOwner,
    /// Who reserves, where the masters know principals.
    pub principal: Option<Principal>,
    /// Its volumes.
    pub volumes: Vec<VolumeRequest>,
    /// Whether it is to be made, or is there.
    pub is_new: bool,
}

/// Whose a claim is, as the labels of the reservation say.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReservationOwner {
    /// The framework's id: what others of the same role have claimed is left alone.
    pub framework_id: String,
    /// Names the instance.
    pub instance_id: String,
}

/// A persistent volume.
#[derive(Clone, Debug, PartialEq)]
pub struct VolumeRequest {
    /// Never used twice on an agent.
    pub id: PersistenceId,
    /// Where the task finds it.
    pub container_path: String,
    /// On which kind of disk.
    pub disk: DiskType,
    /// Megabytes.
    pub size: Scalar,
    /// For whole disks: they may not be larger.
    pub max_size: Option<Scalar>,
    /// The disk's profile. Disks with one are for those that ask for it.
    pub profile: Option<String>,
    /// LIKE and UNLIKE about `path`, the folder of the disk, ready for use: each offer is asked.
    pub constraints: ConstraintTracker,
}

/// Kinds of disks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskType {
    /// The agent's own.
    #[default]
    Root,
    /// A part of another one.
    Path,
    /// A whole one.
    Mount,
}

impl ResourceRequirements {
    /// One that needs nothing, and may use what is its role's and what is nobody's.
    pub fn new(role: Role) -> ResourceRequirements {
        ResourceRequirements {
            accepted_roles: [Role::star(), role.clone()].into(),
            role,
            cpus: Scalar::ZERO,
            mem: Scalar::ZERO,
            disk: Scalar::ZERO,
            gpus: Scalar::ZERO,
            ports: Vec::new(),
            may_waste_gpus: false,
            reservation: None,
        }
    }
}

/// Labels of a claim.
const FRAMEWORK_ID_LABEL: &str = "framework_id";
const INSTANCE_ID_LABEL: &str = "instance_id";

impl InstanceReservation {
    /// As agents keep it.
    pub(super) fn to_mesos_reservation(&self, role: &Role) -> Reservation {
        let label = |key: &str, value: &str| wire::Label {
            key: key.to_owned(),
            value: Some(value.to_owned()),
        };
        let labels = vec![
            label(FRAMEWORK_ID_LABEL, &self.owner.framework_id),
            label(INSTANCE_ID_LABEL, &self.owner.instance_id),
        ];
        Reservation {
            kind: ReservationKind::Dynamic,
            role: role.clone(),
            principal: self.principal.clone(),
            labels: Some(Labels::from_wire(&wire::Labels { labels })),
        }
    }
}

impl ReservationOwner {
    /// Who has claimed what is reserved so, if anybody.
    pub(super) fn from_reservation(reservation: &Reservation) -> Option<ReservationOwner> {
        let labels = reservation.labels.as_ref()?;
        let find = |name: &str| {
            let mut labels = labels.iter().filter(|(key, _)| *key == name);
            labels.find_map(|(_, value)| value).map(str::to_owned)
        };
        Some(ReservationOwner {
            framework_id: find(FRAMEWORK_ID_LABEL)?,
            instance_id: find(INSTANCE_ID_LABEL)?,
        })
    }
}
