//! What is reserved for instances that stay where their volumes are.

use crate::{
    App, Instance, Settings,
    definition::{PersistentDiskType, PersistentVolume, VolumeKind},
    instance::{InstanceId, LocalVolume, Reservation},
    launch,
};
use tepui_driver_machine::{
    constraint::ConstraintTracker,
    offer_matching::{
        DiskType, InstanceReservation, ReservationOwner, ResourceRequirements, VolumeRequest,
    },
};
use tepui_model::{PersistenceId, Principal, Scalar};

/// Persistent volumes of an app, each with where it is inside.
fn persistent_volumes(app: &App) -> impl Iterator<Item = (&str, &PersistentVolume)> {
    let all = app.container.iter().flat_map(|it| &it.volumes);
    all.filter_map(|it| match &it.kind {
        VolumeKind::Persistent(persistent) => Some((it.container_path.as_str(), persistent)),
        _ => None,
    })
}

/// What is to be reserved for an instance that never had a place.
pub(super) fn new_reservation(app: &App, mut next_uuid: impl FnMut() -> u128) -> Reservation {
    let volumes = persistent_volumes(app).map(|(path, _)| LocalVolume {
        container_path: path.to_owned(),
        uuid: next_uuid(),
    });
    Reservation {
        role: app.role.clone(),
        volumes: volumes.collect(),
    }
}

/// What an instance of an app needs of an agent where it has never been.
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

/// How an instance signs what is reserved for it.
pub(super) fn reservation_owner(framework_id: Option<&str>, id: &InstanceId) -> ReservationOwner {
    ReservationOwner {
        framework_id: framework_id.unwrap_or_default().to_owned(),
        instance_id: id.to_string(),
    }
}

/// Whose something is.
pub(super) fn owning_instance(owner: &ReservationOwner) -> Option<InstanceId> {
    InstanceId::from_task_id(&owner.instance_id).map(|(id, _)| id)
}

/// What an instance already has somewhere.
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

/// What an app claims where it has never been, for one of its instances.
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
    }
}

/// A reservation as offers are matched against it.
fn to_instance_reservation(
    settings: &Settings,
    app: &App,
    reservation: &Reservation,
    owner: ReservationOwner,
    is_new: bool,
) -> InstanceReservation {
    let megabytes = |it: u64| Scalar::from_units(i64::try_from(it).unwrap_or(i64::MAX / 1000));
    let volumes = persistent_volumes(app).zip(&reservation.volumes);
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
        // Where those are that it has is known. Definitions are checked: their constraints can be used.
        constraints: match is_new {
            true => ConstraintTracker::new(&volume.constraints).unwrap_or_default(),
            false => ConstraintTracker::default(),
        },
    });
    InstanceReservation {
        owner,
        principal: settings.principal.as_deref().map(Principal::from),
        volumes: volumes.collect(),
        is_new,
    }
}
