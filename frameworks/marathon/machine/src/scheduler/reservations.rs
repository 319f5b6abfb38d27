//! What is reserved for instances that stay where their volumes are.

use crate::{
    App, Instance, Settings,
    definition::{Persistent, PersistentKind, VolumeKind},
    instance::{InstanceId, LocalVolume, Reservation},
    launch,
};
use tepui_driver_machine::{
    constraint::Spread,
    offer_matching::{Claim, Demand, Disk, Owner, Volume},
};
use tepui_model::{PersistenceId, Principal, Scalar};

/// Persistent volumes of an app, each with where it is inside.
fn volumes(app: &App) -> impl Iterator<Item = (&str, &Persistent)> {
    let all = app.container.iter().flat_map(|it| &it.volumes);
    all.filter_map(|it| match &it.kind {
        VolumeKind::Persistent(persistent) => Some((it.container_path.as_str(), persistent)),
        _ => None,
    })
}

/// What is to be reserved for an instance that never had a place.
pub(super) fn new(app: &App, mut id: impl FnMut() -> u128) -> Reservation {
    let volumes = volumes(app).map(|(path, _)| LocalVolume {
        container_path: path.to_owned(),
        uuid: id(),
    });
    Reservation {
        role: app.role.clone(),
        volumes: volumes.collect(),
    }
}

/// What an instance of an app needs of an agent where it has never been.
pub(super) fn demand(app: &App, settings: &Settings) -> Demand {
    let demand = launch::demand(app, settings);
    let id = InstanceId {
        app: app.id.clone(),
        uuid: 0,
    };
    let claim = || of(settings, app, &new(app, || 0), owner(None, &id), true);
    Demand {
        claim: app.is_resident().then(claim),
        ..demand
    }
}

/// How an instance signs what is reserved for it.
pub(super) fn owner(framework: Option<&str>, id: &InstanceId) -> Owner {
    Owner {
        framework: framework.unwrap_or_default().to_owned(),
        instance: id.to_string(),
    }
}

/// Whose something is.
pub(super) fn instance(owner: &Owner) -> Option<InstanceId> {
    InstanceId::of_task(&owner.instance).map(|(id, _)| id)
}

/// What an instance already has somewhere.
pub(super) fn held(settings: &Settings, app: &App, instance: &Instance, owner: Owner) -> Claim {
    let reservation = instance.reservation.as_deref();
    let none = || new(app, || 0);
    let reservation = reservation.cloned().unwrap_or_else(none);
    of(settings, app, &reservation, owner, false)
}

/// What an app claims where it has never been, for one of its instances.
pub(super) fn own(claim: &Claim, app: &App, reservation: &Reservation, owner: Owner) -> Claim {
    let volumes = claim.volumes.iter().zip(&reservation.volumes);
    let volumes = volumes.map(|(volume, local)| Volume {
        id: PersistenceId::from(local.persistence_id(&app.id).as_str()),
        ..volume.clone()
    });
    Claim {
        owner,
        principal: claim.principal.clone(),
        volumes: volumes.collect(),
        is_new: true,
    }
}

/// A reservation as offers are matched against it.
fn of(
    settings: &Settings,
    app: &App,
    reservation: &Reservation,
    owner: Owner,
    is_new: bool,
) -> Claim {
    let megabytes = |it: u64| Scalar::from_units(i64::try_from(it).unwrap_or(i64::MAX / 1000));
    let volumes = volumes(app).zip(&reservation.volumes);
    let volumes = volumes.map(|((path, volume), local)| Volume {
        id: PersistenceId::from(local.persistence_id(&app.id).as_str()),
        container_path: path.to_owned(),
        disk: match volume.kind {
            PersistentKind::Root => Disk::Root,
            PersistentKind::Path => Disk::Path,
            PersistentKind::Mount => Disk::Mount,
        },
        size: megabytes(volume.size),
        max_size: volume.max_size.map(megabytes),
        profile: volume.profile.clone(),
        // Where those are that it has is known. Definitions are checked: their constraints can be used.
        constraints: match is_new {
            true => Spread::new(&volume.constraints).unwrap_or_default(),
            false => Spread::default(),
        },
    });
    Claim {
        owner,
        principal: settings.principal.as_deref().map(Principal::from),
        volumes: volumes.collect(),
        is_new,
    }
}
