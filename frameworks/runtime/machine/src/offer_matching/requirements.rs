//! The resources that an instance requires from an offer.

use std::collections::{BTreeMap, BTreeSet};
use tepui_model::{
    PersistenceId, Principal, Role, Scalar,
    label::Labels,
    resources::{Reservation, ReservationKind},
    wire,
};
use tepui_workload::{constraint::ConstraintTracker, runtimes::RuntimeNeed};

/// The resources that an instance requires. Except for the reservation, they are the same for all
/// instances of an app or job.
#[derive(Clone, Debug, PartialEq)]
pub struct ResourceRequirements {
    /// The role that the instance runs under. Offers to other roles do not match.
    pub role: Role,
    /// The roles whose reserved resources the instance may use. `*` stands for unreserved
    /// resources.
    pub accepted_roles: BTreeSet<Role>,
    /// CPU cores.
    pub cpus: Scalar,
    /// Memory in megabytes.
    pub mem: Scalar,
    /// Space on the agent's root disk, in megabytes.
    pub disk: Scalar,
    /// GPUs.
    pub gpus: Scalar,
    /// Whole cores and custom resources, by name.
    pub scalars: BTreeMap<String, Scalar>,
    /// Host ports, in order.
    pub ports: Vec<PortRequest>,
    /// Whether the instance may use an offer that has GPUs although it needs none.
    pub may_waste_gpus: bool,
    /// What the instance needs to run its images.
    pub runtime: RuntimeNeed,
    /// The named networks that it joins.
    pub networks: Vec<String>,
    /// The instance's own reservation. An instance without one never uses those of other instances.
    pub reservation: Option<InstanceReservation>,
}

/// A request for one host port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PortRequest {
    /// No host port. The entry only keeps its position in the list.
    None,
    /// Any free port.
    Any,
    /// A specific port. It may be listed twice, for TCP and UDP.
    Exactly(u16),
}

/// A dynamic reservation for one instance, which outlives the instance's tasks.
#[derive(Clone, Debug, PartialEq)]
pub struct InstanceReservation {
    /// The instance that owns the reservation.
    pub owner: ReservationOwner,
    /// The reserving principal, if the masters use principals.
    pub principal: Option<Principal>,
    /// The persistent volumes on the reservation.
    pub volumes: Vec<VolumeRequest>,
    /// Whether the reservation still has to be created.
    pub is_new: bool,
    /// What the new volumes are to hold.
    pub contents: VolumeContents,
}

/// Where the data of a new volume comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VolumeContents {
    /// It has none.
    Empty,
    /// The agent has kept it under the volume's ID.
    Restored,
    /// It is copied from another agent. No task can use the volume until the copy is complete.
    Incoming,
}

/// The owner of a reservation, as recorded in its labels.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReservationOwner {
    /// The framework ID. It keeps frameworks that share a role from using each other's
    /// reservations.
    pub framework_id: String,
    /// The instance ID.
    pub instance_id: String,
}

/// A persistent volume that an instance requires.
#[derive(Clone, Debug, PartialEq)]
pub struct VolumeRequest {
    /// The persistence ID, which is never reused on an agent.
    pub id: PersistenceId,
    /// The volume's path in the container.
    pub container_path: String,
    /// The type of disk to create it on.
    pub disk: DiskType,
    /// The size in megabytes.
    pub size: Scalar,
    /// For MOUNT disks, the largest acceptable disk size.
    pub max_size: Option<Scalar>,
    /// The required disk profile. A disk with a profile matches only volumes that request it.
    pub profile: Option<String>,
    /// LIKE and UNLIKE constraints on `path`, the disk's root directory. They are precompiled
    /// because every offer is checked against them.
    pub constraints: ConstraintTracker,
}

/// The type of a Mesos disk resource.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskType {
    /// The agent's root disk.
    #[default]
    Root,
    /// A PATH disk, which can be divided.
    Path,
    /// A MOUNT disk, which can only be used whole.
    Mount,
}

impl ResourceRequirements {
    /// Returns [`Self::scalars`] as a workload's demand has them.
    pub fn scalar_demand(&self) -> BTreeMap<String, f64> {
        let scalars = self.scalars.iter();
        scalars
            .map(|(name, amount)| (name.clone(), amount.as_f64()))
            .collect()
    }

    /// Creates empty requirements that accept unreserved resources and those reserved for `role`.
    pub fn new(role: Role) -> ResourceRequirements {
        ResourceRequirements {
            accepted_roles: [Role::star(), role.clone()].into(),
            role,
            cpus: Scalar::ZERO,
            mem: Scalar::ZERO,
            disk: Scalar::ZERO,
            gpus: Scalar::ZERO,
            scalars: BTreeMap::new(),
            ports: Vec::new(),
            may_waste_gpus: false,
            runtime: RuntimeNeed::Nothing,
            networks: Vec::new(),
            reservation: None,
        }
    }
}

/// Label keys that identify the owner of a reservation.
const FRAMEWORK_ID_LABEL: &str = "framework_id";
const INSTANCE_ID_LABEL: &str = "instance_id";
/// Tells the agent not to create an empty volume in place of one whose data is gone.
const RESTORED_LABEL: &str = "restored";
const INCOMING_LABEL: &str = "incoming";

impl InstanceReservation {
    /// Returns the Mesos reservation, labeled with its owner.
    pub(super) fn to_mesos_reservation(&self, role: &Role) -> Reservation {
        let label = |key: &str, value: &str| wire::Label {
            key: key.to_owned(),
            value: Some(value.to_owned()),
        };
        let mut labels = vec![
            label(FRAMEWORK_ID_LABEL, &self.owner.framework_id),
            label(INSTANCE_ID_LABEL, &self.owner.instance_id),
        ];
        match self.contents {
            VolumeContents::Empty => {}
            VolumeContents::Restored => labels.push(label(RESTORED_LABEL, "true")),
            VolumeContents::Incoming => labels.push(label(INCOMING_LABEL, "true")),
        }
        Reservation {
            kind: ReservationKind::Dynamic,
            role: role.clone(),
            principal: self.principal.clone(),
            labels: Some(Labels::from_wire(&wire::Labels { labels })),
        }
    }
}

impl ReservationOwner {
    /// Reads the owner from a reservation's labels, if they name one.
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
