//! Static and dynamic resource reservations.

use crate::{Principal, Role, label::Labels, wire};
use wire::resource::{ReservationInfo, reservation_info};

/// How a reservation was created.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ReservationKind {
    /// Set in the agent's configuration. Cannot be removed through the API.
    Static,
    /// Created through the API by a framework or an operator.
    Dynamic,
}

/// A reservation. A resource has a stack of them, each for a strict descendant of the previous
/// one's role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reservation {
    /// Whether the reservation is static or dynamic.
    pub kind: ReservationKind,
    /// The role that the resource is reserved for.
    pub role: Role,
    /// The principal that made the reservation.
    pub principal: Option<Principal>,
    /// The labels attached to the reservation. An empty list differs from `None`.
    pub labels: Option<Labels>,
}

impl Reservation {
    /// Creates a static reservation.
    pub fn new_static(role: Role) -> Reservation {
        Reservation {
            kind: ReservationKind::Static,
            role,
            principal: None,
            labels: None,
        }
    }

    /// Creates a dynamic reservation.
    pub fn dynamic(role: Role, principal: Option<Principal>) -> Reservation {
        Reservation {
            kind: ReservationKind::Dynamic,
            role,
            principal,
            labels: None,
        }
    }

    /// Returns whether the reservation is dynamic.
    pub fn is_dynamic(&self) -> bool {
        self.kind == ReservationKind::Dynamic
    }

    /// Converts to an element of the protobuf field `reservations`.
    pub fn to_wire(&self) -> ReservationInfo {
        let kind = match self.kind {
            ReservationKind::Static => reservation_info::Type::Static,
            ReservationKind::Dynamic => reservation_info::Type::Dynamic,
        };
        ReservationInfo {
            r#type: Some(kind.into()),
            role: Some(self.role.as_str().to_owned()),
            ..self.to_wire_legacy()
        }
    }

    /// Converts to the pre-refinement field `reservation`, which omits the role because the
    /// resource carries it.
    pub(crate) fn to_wire_legacy(&self) -> ReservationInfo {
        ReservationInfo {
            r#type: None,
            role: None,
            principal: self.principal.as_ref().map(|it| it.as_str().to_owned()),
            labels: self.labels.as_ref().map(Labels::to_wire),
        }
    }
}
