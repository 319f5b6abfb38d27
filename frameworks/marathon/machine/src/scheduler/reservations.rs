//! Reservations and persistent volumes of resident instances.

use crate::{
    App, Instance, Settings,
    definition::PersistentDiskType,
    instance::{InstanceId, LocalVolume, Reservation},
    launch,
};
use tepui_framework_machine::offer_matching::{
    DiskType, InstanceReservation, OfferRemainder, ReservationOwner, ResourceRequirements,
    VolumeContents, VolumeRequest,
};
use tepui_model::{PersistenceId, Principal, Scalar, id::Uuid};
use tepui_workload::constraint::ConstraintTracker;

/// Creates the reservation for an instance that has never been placed.
pub(super) fn new_reservation(app: &App, mut next_uuid: impl FnMut() -> u128) -> Reservation {
    let volumes = app.persistent_volumes().map(|(path, _)| LocalVolume {
        container_path: path.to_owned(),
        uuid: next_uuid(),
    });
    Reservation {
        role: app.role.clone(),
        restoring: None,
        volumes: volumes.collect(),
    }
}

/// Reads a reservation from the resources that an instance holds. Returns `None` unless its volumes
/// are those of the app.
pub(super) fn held_reservation(app: &App, holdings: &OfferRemainder) -> Option<Reservation> {
    let role = holdings.reservation_role()?.as_str();
    reservation_with(app, role, &Vec::from_iter(holdings.volume_ids()))
}

/// Returns the reservation that has these persistence IDs, if they are exactly the app's volumes.
pub(super) fn reservation_with(app: &App, role: &str, ids: &[&str]) -> Option<Reservation> {
    let volumes = app.persistent_volumes().map(|(path, _)| {
        ids.iter().find_map(|id| {
            let uuid = Uuid::parse(id.rsplit_once('#')?.1)?;
            let volume = LocalVolume {
                container_path: path.to_owned(),
                uuid: u128::from_be_bytes(*uuid.as_bytes()),
            };
            (volume.persistence_id(&app.id) == *id).then_some(volume)
        })
    });
    let volumes: Vec<LocalVolume> = volumes.collect::<Option<_>>()?;
    (!ids.is_empty() && volumes.len() == ids.len()).then(|| Reservation {
        role: role.to_owned(),
        volumes,
        restoring: None,
    })
}

/// Converts a volume's size.
pub(super) fn megabytes(size: u64) -> Scalar {
    Scalar::from_units(i64::try_from(size).unwrap_or(i64::MAX / 1000))
}

/// Returns the requirements of a new instance, including a reservation template if the app is
/// resident.
pub(super) fn requirements_for_new_instance(
    app: &App,
    settings: &Settings,
) -> ResourceRequirements {
    let requirements = launch::resource_requirements(app, settings);
    let id = InstanceId {
        app: app.id.clone(),
        uuid: 0,
    };
    let template = || {
        to_instance_reservation(
            settings,
            app,
            &new_reservation(app, || 0),
            reservation_owner(None, &id),
            true,
        )
    };
    ResourceRequirements {
        reservation: app.is_resident().then(template),
        ..requirements
    }
}

/// Returns the owner labels that mark an instance's reservation.
pub(super) fn reservation_owner(framework_id: Option<&str>, id: &InstanceId) -> ReservationOwner {
    ReservationOwner {
        framework_id: framework_id.unwrap_or_default().to_owned(),
        instance_id: id.to_string(),
    }
}

/// Returns the instance that a reservation's owner labels name.
pub(super) fn owning_instance(owner: &ReservationOwner) -> Option<InstanceId> {
    InstanceId::from_task_id(&owner.instance_id).map(|(id, _)| id)
}

/// Returns the instance's existing reservation, in the form used for offer matching.
pub(super) fn existing_reservation(
    settings: &Settings,
    app: &App,
    instance: &Instance,
    owner: ReservationOwner,
) -> InstanceReservation {
    let reservation = instance.reservation.as_deref();
    let placeholder = || new_reservation(app, || 0);
    let reservation = reservation.cloned().unwrap_or_else(placeholder);
    to_instance_reservation(settings, app, &reservation, owner, false)
}

/// Fills in the app's reservation template with the owner and volume IDs of one new instance.
pub(super) fn reservation_for_instance(
    template: &InstanceReservation,
    app: &App,
    reservation: &Reservation,
    owner: ReservationOwner,
) -> InstanceReservation {
    let volumes = template.volumes.iter().zip(&reservation.volumes);
    let volumes = volumes.map(|(volume, local)| VolumeRequest {
        id: PersistenceId::from(local.persistence_id(&app.id).as_str()),
        ..volume.clone()
    });
    InstanceReservation {
        owner,
        principal: template.principal.clone(),
        volumes: volumes.collect(),
        is_new: true,
        contents: VolumeContents::Empty,
    }
}

/// Converts a reservation to the form used for offer matching.
pub(super) fn to_instance_reservation(
    settings: &Settings,
    app: &App,
    reservation: &Reservation,
    owner: ReservationOwner,
    is_new: bool,
) -> InstanceReservation {
    // A later version may list the volumes in another order.
    let volumes = reservation.volumes.iter().filter_map(|local| {
        let mut defined = app.persistent_volumes();
        Some((defined.find(|it| it.0 == local.container_path)?, local))
    });
    let volumes = volumes.map(|((path, volume), local)| VolumeRequest {
        id: PersistenceId::from(local.persistence_id(&app.id).as_str()),
        container_path: path.to_owned(),
        disk: match volume.kind {
            PersistentDiskType::Root => DiskType::Root,
            PersistentDiskType::Path => DiskType::Path,
            PersistentDiskType::Mount => DiskType::Mount,
        },
        size: megabytes(volume.size),
        max_size: volume.max_size.map(megabytes),
        profile: volume.profile.clone(),
        // Existing volumes are already placed, so constraints apply only to new ones. The
        // definition has been validated, so they compile.
        constraints: if is_new {
            ConstraintTracker::new(&volume.constraints).unwrap_or_default()
        } else {
            ConstraintTracker::default()
        },
    });
    InstanceReservation {
        owner,
        principal: settings.principal.as_deref().map(Principal::from),
        volumes: volumes.collect(),
        is_new,
        contents: VolumeContents::Empty,
    }
}
