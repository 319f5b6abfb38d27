//! What an instance needs of an agent.

use crate::constraint::Spread;
use std::collections::BTreeSet;
use tepui_model::{
    PersistenceId, Principal, Role, Scalar,
    label::Labels,
    resources::{Reservation, ReservationKind},
    wire,
};

/// What an instance needs: the same for all of one definition, but for the claim.
#[derive(Clone, Debug, PartialEq)]
pub struct Demand {
    /// The role that it runs under: offers to others are not for it.
    pub role: Role,
    /// Whose resources it may use: those reserved to these roles, and with `*` what is nobody's.
    pub accepted: BTreeSet<Role>,
    /// Cores.
    pub cpus: Scalar,
    /// Megabytes of memory.
    pub mem: Scalar,
    /// Megabytes of the agent's own disk.
    pub disk: Scalar,
    /// Graphics processors.
    pub gpus: Scalar,
    /// Ports of the machine, in order.
    pub ports: Vec<Port>,
    /// It may be placed where there are graphics processors that it does not need.
    pub may_waste_gpus: bool,
    /// What is kept for it alone. Without a claim it leaves alone what others have claimed.
    pub claim: Option<Claim>,
}

/// A port of the machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Port {
    /// None; it only has its place in the list.
    None,
    /// Any that is free.
    Any,
    /// This one. It may stand twice, for TCP and UDP.
    Exactly(u16),
}

/// A reservation for one instance, which outlives its tasks.
#[derive(Clone, Debug, PartialEq)]
pub struct Claim {
    /// Whose it is.
    pub owner: Owner,
    /// Who reserves, where the masters know principals.
    pub principal: Option<Principal>,
    /// Its volumes.
    pub volumes: Vec<Volume>,
    /// Whether it is to be made, or is there.
    pub is_new: bool,
}

/// Whose a claim is, as the labels of the reservation say.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Owner {
    /// The framework's id: what others of the same role have claimed is left alone.
    pub framework: String,
    /// Names the instance.
    pub instance: String,
}

/// A persistent volume.
#[derive(Clone, Debug, PartialEq)]
pub struct Volume {
    /// Never used twice on an agent.
    pub id: PersistenceId,
    /// Where the task finds it.
    pub container_path: String,
    /// On which kind of disk.
    pub disk: Disk,
    /// Megabytes.
    pub size: Scalar,
    /// For whole disks: they may not be larger.
    pub max_size: Option<Scalar>,
    /// The disk's profile. Disks with one are for those that ask for it.
    pub profile: Option<String>,
    /// LIKE and UNLIKE about `path`, the folder of the disk, ready for use: each offer is asked.
    pub constraints: Spread,
}

/// Kinds of disks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Disk {
    /// The agent's own.
    #[default]
    Root,
    /// A part of another one.
    Path,
    /// A whole one.
    Mount,
}

impl Demand {
    /// One that needs nothing, and may use what is its role's and what is nobody's.
    pub fn new(role: Role) -> Demand {
        Demand {
            accepted: [Role::star(), role.clone()].into(),
            role,
            cpus: Scalar::ZERO,
            mem: Scalar::ZERO,
            disk: Scalar::ZERO,
            gpus: Scalar::ZERO,
            ports: Vec::new(),
            may_waste_gpus: false,
            claim: None,
        }
    }
}

/// Labels of a claim.
const FRAMEWORK: &str = "framework_id";
const INSTANCE: &str = "instance_id";

impl Claim {
    /// As agents keep it.
    pub(super) fn reservation(&self, role: &Role) -> Reservation {
        let label = |key: &str, value: &str| wire::Label {
            key: key.to_owned(),
            value: Some(value.to_owned()),
        };
        let labels = vec![
            label(FRAMEWORK, &self.owner.framework),
            label(INSTANCE, &self.owner.instance),
        ];
        Reservation {
            kind: ReservationKind::Dynamic,
            role: role.clone(),
            principal: self.principal.clone(),
            labels: Some(Labels::from_wire(&wire::Labels { labels })),
        }
    }
}

impl Owner {
    /// Who has claimed what is reserved so, if anybody.
    pub(super) fn of(reservation: &Reservation) -> Option<Owner> {
        let labels = reservation.labels.as_ref()?;
        let find = |name: &str| {
            let mut labels = labels.iter().filter(|(key, _)| *key == name);
            labels.find_map(|(_, value)| value).map(str::to_owned)
        };
        Some(Owner {
            framework: find(FRAMEWORK)?,
            instance: find(INSTANCE)?,
        })
    }
}
