//! Validation of task and executor resources.

use super::Violation;
use crate::{Resource, Resources, id, resources::Value};
use std::collections::BTreeSet;

/// Applies Mesos' rules for resources that a task or executor uses, beyond those checked during
/// parsing.
pub(super) fn validate_resources(resources: &Resources) -> Violation {
    const CHECKS: [fn(&Resources) -> Violation; 5] = [
        validate_whole_gpus,
        validate_persistent_volumes,
        validate_unique_persistence_ids,
        validate_single_allocation_role,
        validate_no_mixed_revocability,
    ];
    super::first_violation(&CHECKS, resources)
}

fn validate_whole_gpus(resources: &Resources) -> Violation {
    let gpus = resources.gpus()?;
    (!gpus.is_integral()).then(|| format!("'gpus' is {gpus}; expected a whole number"))
}

/// Checks that persistent volumes are reserved, have a valid ID, and specify `disk.volume` without
/// a host path.
pub(super) fn validate_persistent_volumes(resources: &Resources) -> Violation {
    resources.iter().find_map(validate_persistent_volume)
}

fn validate_persistent_volume(resource: &Resource) -> Violation {
    let disk = resource.disk.as_ref()?;
    let Some(persistence) = &disk.persistence else {
        let empty = disk.source.is_none();
        return empty.then(|| format!("{resource}: 'disk' is set but empty"));
    };
    if resource.is_unreserved() {
        return Some(format!(
            "{resource}: a persistent volume can only be created from reserved disk"
        ));
    }
    if let Err(error) = id::validate("disk.persistence.id", persistence.id.as_str()) {
        return Some(format!("{resource}: {error}"));
    }
    let Some(volume) = &disk.volume else {
        return Some(format!(
            "{resource}: expecting 'disk.volume' to be set for a persistent volume"
        ));
    };
    volume.host_path.as_ref().map(|_| {
        format!("{resource}: expecting 'disk.volume.host_path' to be unset for a persistent volume")
    })
}

/// Checks that persistence IDs are unique per role.
pub(super) fn validate_unique_persistence_ids(resources: &Resources) -> Violation {
    let mut seen = BTreeSet::new();
    resources.iter().find_map(|it| {
        let id = it.persistence_id()?;
        let role = it.reservation_role();
        (!seen.insert((role, id))).then(|| format!("persistence id {id:?} is used twice"))
    })
}

fn validate_single_allocation_role(resources: &Resources) -> Violation {
    let roles: BTreeSet<_> = resources
        .iter()
        .map(|it| it.allocation_role.as_ref().map_or("none", |it| it.as_str()))
        .collect();
    let list: Vec<_> = roles.into_iter().collect();
    (list.len() > 1).then(|| {
        let list = list.join(", ");
        format!("resources are allocated to several roles ({list}); expected one")
    })
}

fn validate_no_mixed_revocability(resources: &Resources) -> Violation {
    resources.iter().filter(|it| it.revocable).find_map(|it| {
        let name = &it.name;
        let is_mixed = resources.iter().any(|it| !it.revocable && it.name == *name);
        is_mixed.then(|| {
            format!("'{name}' mixes revocable and non-revocable resources; use only one kind")
        })
    })
}

/// Returns the name of the first range or set resource, such as `ports`, whose values overlap
/// between the two lists.
pub(super) fn find_overlap(left: &Resources, right: &Resources) -> Option<String> {
    left.iter().find_map(|a| {
        let overlaps =
            right
                .iter()
                .filter(|b| a.name == b.name)
                .any(|b| match (&a.value, &b.value) {
                    (Value::Ranges(a), Value::Ranges(b)) => a.intersects(b),
                    (Value::Set(a), Value::Set(b)) => a.intersects(b),
                    _ => false,
                });
        overlaps.then(|| a.name.as_ref().to_owned())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resources::{DiskInfo, Persistence, Reservation, Scalar};

    fn volume(role: &str) -> Resource {
        let disk = DiskInfo {
            persistence: Some(Persistence {
                id: "v".into(),
                principal: None,
            }),
            volume: Some(crate::wire::Volume::default()),
            source: None,
        };
        Resource::scalar("disk", Scalar::from_units(1))
            .with_reservation(Reservation::new_static(role.into()))
            .with_disk(disk)
    }

    fn collect_resources(resources: impl IntoIterator<Item = Resource>) -> Resources {
        resources.into_iter().collect()
    }

    #[test]
    fn validates_task_and_executor_resources() {
        let good = [
            Resources::parse("cpus:1;gpus:2;ports:[1-2]", "*").unwrap(),
            collect_resources([volume("a"), volume("b")]),
        ];
        for good in good {
            assert_eq!(validate_resources(&good), None, "{good}");
        }
        let cpus = || Resource::scalar("cpus", Scalar::from_units(1));
        let mut revocable = cpus();
        revocable.revocable = true;
        let mut unreserved = volume("a");
        unreserved.reservations.clear();
        let mut no_mount = volume("a");
        let disk = DiskInfo {
            volume: None,
            ..(**no_mount.disk.as_ref().unwrap()).clone()
        };
        no_mount.disk = Some(disk.into());
        let bad = [
            (Resources::parse("gpus:1.5", "*").unwrap(), "whole"),
            (collect_resources([volume("a"), volume("a")]), "twice"),
            (collect_resources([cpus(), revocable]), "revocable"),
            (collect_resources([unreserved]), "reserved"),
            (collect_resources([no_mount]), "disk.volume"),
            (
                collect_resources([cpus().with_allocation("a".into()), cpus()]),
                "several roles",
            ),
            (
                collect_resources([cpus().with_disk(DiskInfo::default())]),
                "empty",
            ),
        ];
        for (bad, expected) in bad {
            let message = validate_resources(&bad).unwrap();
            assert!(message.contains(expected), "{message}");
        }
    }

    #[test]
    fn overlaps_are_found_by_name() {
        let parse = |it| Resources::parse(it, "*").unwrap();
        let overlapping = find_overlap(&parse("ports:[1-5]"), &parse("ports(a):[5-6]"));
        assert_eq!(overlapping.as_deref(), Some("ports"));
        assert_eq!(
            find_overlap(&parse("ports:[1-5];cpus:1"), &parse("other:[5-6];cpus:1")),
            None
        );
        assert!(find_overlap(&parse("s:{a,b}"), &parse("s:{b}")).is_some());
    }
}
