//! Validation of the offer operations that convert resources.

use super::{Rejection, Violation, resource};
use crate::{
    Principal, Resource, Resources, Role,
    agent::{AgentCapabilities, Capability},
    operation::{OfferOperation, OperationKind},
    resources::{DiskKind, Reservation},
    wire::resource::disk_info::source,
};
use std::collections::BTreeSet;

/// The caller and agent that an operation is validated against.
#[derive(Clone, Copy, Debug)]
pub struct OperationContext<'a> {
    /// The principal of the framework or operator. Reservations and volumes must specify it.
    pub principal: Option<&'a Principal>,
    /// The framework's roles; `None` for an operator, who may reserve for any role.
    pub roles: Option<&'a BTreeSet<Role>>,
    /// The role that the offers are allocated to; `None` for an operator.
    pub allocation_role: Option<&'a Role>,
    /// Whether the framework has SHARED_RESOURCES. Always true for an operator.
    pub shared_resources: bool,
    /// The agent's capabilities.
    pub agent_capabilities: AgentCapabilities,
    /// The agent's total resources, including reservations and volumes.
    pub agent_total: &'a Resources,
}

/// Checks whether the operation may have an `id`; runs before the other checks. Launches may not
/// have one, and other operations require an agent that supports operation feedback.
///
/// # Errors
/// Fails if `id` is set but not allowed. The rejection's `reason` is only meaningful for launches.
pub fn operation_id(
    operation: &OfferOperation,
    agent_capabilities: AgentCapabilities,
) -> Result<(), Rejection> {
    if operation.id.is_none() {
        return Ok(());
    }
    let missing_capability = match operation.kind {
        OperationKind::Launch { .. } => {
            return Err(Rejection::task("'id' is set on a LAUNCH operation"));
        }
        OperationKind::LaunchGroup { .. } => {
            return Err(Rejection::group("'id' is set on a LAUNCH_GROUP operation"));
        }
        _ if !agent_capabilities.is(Capability::ResourceProvider) => "RESOURCE_PROVIDER",
        _ if !has_provider(operation)
            && !agent_capabilities.is(Capability::AgentOperationFeedback) =>
        {
            "AGENT_OPERATION_FEEDBACK"
        }
        _ => return Ok(()),
    };
    Err(Rejection::task(format!(
        "'id' is set, but the agent lacks {missing_capability}"
    )))
}

fn has_provider(operation: &OfferOperation) -> bool {
    operation
        .consumed()
        .is_ok_and(|it| it.iter().any(|it| it.provider_id.is_some()))
}

/// Validates an operation other than a launch.
///
/// Does not check that the consumed resources are available or whether a volume to be destroyed is
/// in use.
///
/// # Errors
/// Returns the first violation found.
pub fn operation(operation: &OfferOperation, context: &OperationContext<'_>) -> Result<(), String> {
    let violation = operation.parse_error().or_else(|| match &operation.kind {
        OperationKind::Launch { .. }
        | OperationKind::LaunchGroup { .. }
        | OperationKind::Invalid { .. } => None,
        OperationKind::Reserve { source, resources } => {
            validate_reserve(source, resources, context)
        }
        OperationKind::Unreserve { resources } => validate_unreserve(resources),
        OperationKind::Create { volumes } => validate_create(volumes, context),
        OperationKind::Destroy { volumes } => validate_destroy(volumes, context),
        OperationKind::GrowVolume { volume, addition } => {
            validate_grow_volume(volume, addition, context)
        }
        OperationKind::ShrinkVolume { volume, .. } => validate_resizable(volume, context)
            .or_else(|| validate_shrink_volume(operation, volume)),
        OperationKind::CreateDisk {
            source,
            target_type,
            target_profile,
        } => validate_create_disk(source, *target_type, target_profile.is_some(), context),
        OperationKind::DestroyDisk { source } => validate_destroy_disk(source, context),
    });
    violation.map_or(Ok(()), Err)
}

fn validate_non_empty(resources: &Resources, description: &str) -> Violation {
    resources
        .is_empty()
        .then(|| format!("there are no {description}"))
}

fn validate_single_provider(resources: &Resources) -> Violation {
    let providers: BTreeSet<_> = resources.iter().map(|it| &it.provider_id).collect();
    (providers.len() > 1).then(|| "resources belong to more than one resource provider".to_owned())
}

fn validate_reserve(
    source: &Resources,
    resources: &Resources,
    context: &OperationContext<'_>,
) -> Violation {
    if context.roles.is_some() && !source.is_empty() {
        return Some("'reserve.source' can only be set by operators".to_owned());
    }
    validate_non_empty(resources, "resources to reserve")
        .or_else(|| {
            resources
                .iter()
                .find_map(|it| validate_reservation(it, context))
        })
        .or_else(|| validate_single_provider(resources))
        .or_else(|| validate_reserve_source(source, resources))
}

/// Checks that `source` and `resources` differ only in their dynamic reservations, and that each
/// uses a single reservation stack.
///
/// No other check compares the two, so without this one any principal allowed to reserve could
/// fabricate or take arbitrary resources.
fn validate_reserve_source(source: &Resources, resources: &Resources) -> Violation {
    let (Some(old), Some(new)) = (source.get(0), resources.get(0)) else {
        return None;
    };
    let differs = |left: &Resource, right: &Resource| left.reservations != right.reservations;
    if source.iter().any(|it| differs(it, old)) || resources.iter().any(|it| differs(it, new)) {
        let message = "'reserve.source' or 'reserve.resources' has different reservations: use a separate \
             operation for each";
        return Some(message.to_owned());
    }
    let first_dynamic = |it: &Resource| it.reservations.iter().position(Reservation::is_dynamic);
    let (before, after) = (&old.reservations, &new.reservations);
    let (old_static_len, new_static_len) = (
        first_dynamic(old).unwrap_or(before.len()),
        first_dynamic(new).unwrap_or(after.len()),
    );
    if before[..old_static_len] != after[..new_static_len] {
        let message = "'reserve.resources' differs from 'reserve.source' in a static reservation";
        return Some(format!(
            "{message}, which can only be changed through the agent's flags"
        ));
    }
    let is_same = source
        .to_unreserved()
        .is_equivalent(&resources.to_unreserved());
    (!is_same).then(|| {
        format!(
            "{source} cannot be converted to {resources}: 'reserve.source' and \
             'reserve.resources' may differ only in their reservations"
        )
    })
}

fn validate_reservation(resource: &Resource, context: &OperationContext<'_>) -> Violation {
    let Some(innermost) = resource.reservations.last().filter(|it| it.is_dynamic()) else {
        return Some(format!("{resource} is not dynamically reserved"));
    };
    if resource.revocable {
        return Some(format!("{resource} is revocable and cannot be reserved"));
    }
    if resource.is_persistent_volume() {
        return Some(format!(
            "{resource} is a persistent volume; it must be destroyed first"
        ));
    }
    if let Some(expected) = context.principal
        && innermost.principal.as_ref() != Some(expected)
    {
        return Some(format!(
            "{resource}: expecting the reservation's 'principal' to be {expected:?}"
        ));
    }
    let role = &innermost.role;
    if let Some(allocated) = context.allocation_role
        && allocated != role
    {
        return Some(format!(
            "{resource} is to be reserved for {role:?}, but the offers are for {allocated:?}"
        ));
    }
    let is_foreign_role = context.roles.is_some_and(|it| !it.contains(role));
    is_foreign_role.then(|| {
        format!("{resource} is to be reserved for {role:?}, which is not a role of the framework")
    })
}

fn validate_unreserve(resources: &Resources) -> Violation {
    validate_non_empty(resources, "resources to unreserve")
        .or_else(|| {
            resources.iter().find_map(|it| {
                if !it.is_dynamically_reserved() {
                    return Some(format!("{it} is not dynamically reserved"));
                }
                it.is_persistent_volume()
                    .then(|| format!("{it} is a persistent volume; it must be destroyed first"))
            })
        })
        .or_else(|| validate_single_provider(resources))
}

fn validate_create(volumes: &Resources, context: &OperationContext<'_>) -> Violation {
    // A duplicated shared volume would consume its disk once but release it once per copy.
    let find_duplicate = || {
        let mut counted = volumes.iter_counted();
        let (volume, copies) = counted.find(|(_, copies)| *copies > 1)?;
        Some(format!("{volume} is listed {copies} times"))
    };
    validate_non_empty(volumes, "volumes to create")
        .or_else(find_duplicate)
        .or_else(|| resource::validate_persistent_volumes(volumes))
        .or_else(|| resource::validate_unique_persistence_ids(volumes))
        .or_else(|| {
            volumes
                .iter()
                .find_map(|it| validate_new_volume(it, context))
        })
        .or_else(|| validate_single_provider(volumes))
}

fn validate_new_volume(volume: &Resource, context: &OperationContext<'_>) -> Violation {
    use crate::wire::volume::Mode;
    let disk = volume.disk.as_ref();
    let Some((persistence, disk)) = disk.and_then(|it| Some((it.persistence.as_ref()?, it))) else {
        return Some(format!("{volume} is not a persistent volume"));
    };
    // `validate_persistent_volumes` has already checked that `volume` is set.
    let mount = disk.volume.as_ref()?;
    if mount.mode() != Mode::Rw {
        return Some(format!("{volume}: expecting 'disk.volume.mode' to be RW"));
    }
    if mount.container_path.is_empty() {
        return Some(format!(
            "{volume}: expecting 'disk.volume.container_path' to be set"
        ));
    }
    if let Some(expected) = context.principal
        && persistence.principal.as_ref() != Some(expected)
    {
        return Some(format!(
            "{volume}: expecting 'disk.persistence.principal' to be {expected:?}"
        ));
    }
    if volume.shared && !context.shared_resources {
        return Some(format!(
            "{volume} is shared, but the framework lacks SHARED_RESOURCES"
        ));
    }
    let exists = context.agent_total.iter().any(|it| {
        it.persistence_id() == Some(&persistence.id)
            && it.reservation_role() == volume.reservation_role()
    });
    exists.then(|| {
        let id = &persistence.id;
        format!("{volume}: the agent has a volume {id:?} for this role already")
    })
}

fn validate_destroy(volumes: &Resources, context: &OperationContext<'_>) -> Violation {
    validate_non_empty(volumes, "volumes to destroy")
        .or_else(|| resource::validate_persistent_volumes(volumes))
        .or_else(|| {
            volumes.iter().find_map(|it| {
                if !it.is_persistent_volume() {
                    return Some(format!("{it} is not a persistent volume"));
                }
                let mut unallocated = it.clone();
                unallocated.allocation_role = None;
                (!context.agent_total.contains_resource(&unallocated))
                    .then(|| format!("the agent has no volume {it}"))
                    .or_else(|| validate_volume_principal(it, context))
            })
        })
        .or_else(|| validate_single_provider(volumes))
}

/// Looks up the agent's own copy of `volume`.
fn find_agent_volume<'a>(
    volume: &Resource,
    context: &OperationContext<'a>,
) -> Option<&'a Resource> {
    let id = volume.persistence_id()?;
    let mut total = context.agent_total.iter();
    total.find(|it| it.persistence_id() == Some(id) && it.reservations == volume.reservations)
}

/// Checks that the creator principal in the request matches the agent's volume, because
/// authorization is based on that principal.
fn validate_volume_principal(volume: &Resource, context: &OperationContext<'_>) -> Violation {
    let principal_of = |it: &Resource| it.disk.as_ref()?.persistence.as_ref()?.principal.clone();
    let creator = principal_of(find_agent_volume(volume, context)?);
    (principal_of(volume) != creator).then(|| match creator {
        Some(it) => format!("{volume}: expecting 'disk.persistence.principal' to be {it:?}"),
        None => format!("{volume}: expecting 'disk.persistence.principal' to be unset"),
    })
}

fn validate_resizable(volume: &Resource, context: &OperationContext<'_>) -> Violation {
    if !context.agent_capabilities.is(Capability::ResizeVolume) {
        return Some("the agent lacks RESIZE_VOLUME".to_owned());
    }
    if !volume.is_persistent_volume() {
        return Some(format!("{volume} is not a persistent volume"));
    }
    if volume.shared {
        return Some(format!("{volume} is shared; it cannot be resized"));
    }
    if volume.provider_id.is_some() {
        return Some(format!(
            "{volume} belongs to a resource provider; it cannot be resized"
        ));
    }
    if volume.is_whole_disk() {
        return Some(format!("{volume} is a whole disk; it cannot be resized"));
    }
    let mount_of = |it: &Resource| it.disk.as_ref()?.volume.clone();
    let is_moved =
        find_agent_volume(volume, context).is_some_and(|it| mount_of(it) != mount_of(volume));
    is_moved
        .then(|| format!("{volume}: expecting 'disk.volume' to match the offered volume"))
        .or_else(|| validate_volume_principal(volume, context))
}

fn validate_grow_volume(
    volume: &Resource,
    addition: &Resource,
    context: &OperationContext<'_>,
) -> Violation {
    validate_resizable(volume, context).or_else(|| {
        if addition.amount().is_none_or(|it| it.is_zero()) {
            return Some(format!("{addition}: expecting an amount above 0"));
        }
        let mut plain_disk = volume.clone();
        plain_disk.strip_volume();
        (!plain_disk.is_same_kind(addition)).then(|| {
            format!("{addition} does not match the disk source and reservation of {volume}")
        })
    })
}

fn validate_shrink_volume(operation: &OfferOperation, volume: &Resource) -> Violation {
    let OperationKind::ShrinkVolume { subtract, .. } = &operation.kind else {
        return None;
    };
    if subtract.is_zero() {
        return Some("expecting 'subtract' to be above 0".to_owned());
    }
    let size = volume.amount().unwrap_or_default();
    (*subtract >= size).then(|| format!("'subtract' is {subtract}; expected less than {size}"))
}

fn validate_provider_resource(source: &Resource, context: &OperationContext<'_>) -> Violation {
    if !context.agent_capabilities.is(Capability::ResourceProvider) {
        return Some("the agent lacks RESOURCE_PROVIDER".to_owned());
    }
    source
        .provider_id
        .is_none()
        .then(|| format!("{source} does not belong to a resource provider"))
}

fn validate_create_disk(
    source: &Resource,
    target: source::Type,
    has_target_profile: bool,
    context: &OperationContext<'_>,
) -> Violation {
    validate_provider_resource(source, context).or_else(|| {
        if !source.is_disk(DiskKind::Raw) {
            return Some(format!("{source}: expecting a source of type RAW"));
        }
        if !matches!(target, source::Type::Mount | source::Type::Block) {
            return Some("expecting 'target_type' to be MOUNT or BLOCK".to_owned());
        }
        let disk = source.disk.as_ref().and_then(|it| it.source.as_ref());
        let has_profile = disk.is_some_and(|it| it.profile().is_some());
        (has_profile == has_target_profile)
            .then(|| format!("{source}: expecting exactly one of its profile and 'target_profile'"))
    })
}

fn validate_destroy_disk(source: &Resource, context: &OperationContext<'_>) -> Violation {
    validate_provider_resource(source, context).or_else(|| {
        if source.is_persistent_volume() {
            return Some(format!(
                "{source} is a persistent volume; it must be destroyed first"
            ));
        }
        let disk = source.disk.as_ref().and_then(|it| it.source.as_ref());
        disk.is_none_or(|it| it.id().is_none())
            .then(|| format!("{source}: expecting a source with an id"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        resources::{DiskInfo, Persistence, Scalar},
        wire,
    };

    fn reserved(amount: i64) -> Resource {
        let reservation = Reservation::dynamic("a".into(), Some("p".into()));
        Resource::scalar("disk", Scalar::from_units(amount)).with_reservation(reservation)
    }

    fn volume(id: &str, amount: i64) -> Resource {
        reserved(amount).with_disk(DiskInfo {
            persistence: Some(Persistence {
                id: id.into(),
                principal: Some("p".into()),
            }),
            volume: Some(wire::Volume {
                container_path: "data".into(),
                mode: wire::volume::Mode::Rw.into(),
                ..Default::default()
            }),
            source: None,
        })
    }

    /// Returns the validation error, or an empty string, for a framework with role `a` and
    /// principal `p` on an agent that has the volume `old`.
    fn error_message(kind: OperationKind) -> String {
        error_message_with(kind, AgentCapabilities::all(), true)
    }

    fn error_message_with(
        kind: OperationKind,
        agent_capabilities: AgentCapabilities,
        is_framework: bool,
    ) -> String {
        let (principal, role) = (Principal::from("p"), Role::from("a"));
        let roles = BTreeSet::from([role.clone()]);
        let total: Resources = [reserved(100), volume("old", 10)].into_iter().collect();
        let context = OperationContext {
            principal: Some(&principal),
            roles: is_framework.then_some(&roles),
            allocation_role: is_framework.then_some(&role),
            shared_resources: false,
            agent_capabilities,
            agent_total: &total,
        };
        let offer_operation = OfferOperation { id: None, kind };
        operation(&offer_operation, &context)
            .err()
            .unwrap_or_default()
    }

    fn modified(mut resource: Resource, change: impl FnOnce(&mut Resource)) -> Resource {
        change(&mut resource);
        resource
    }

    #[test]
    fn reservation_must_match_framework_role_and_principal() {
        let reserve = |it: Resource| {
            error_message(OperationKind::Reserve {
                source: Resources::new(),
                resources: it.into(),
            })
        };
        assert_eq!(reserve(reserved(1)), "");
        let reserved_by = |role: &str, principal: Option<&str>| {
            let reservation = Reservation::dynamic(role.into(), principal.map(Principal::from));
            Resource::scalar("disk", Scalar::from_units(1)).with_reservation(reservation)
        };
        let static_reservation = Reservation::new_static("a".into());
        for (bad, expected) in [
            (reserved_by("b", Some("p")), "\"b\""),
            (reserved_by("a", Some("q")), "principal"),
            (reserved_by("a", None), "principal"),
            (modified(reserved(1), |it| it.revocable = true), "revocable"),
            (volume("v", 1), "persistent volume"),
            (
                Resource::scalar("cpus", Scalar::from_units(1)),
                "dynamically",
            ),
            (
                Resource::scalar("cpus", Scalar::from_units(1))
                    .with_reservation(static_reservation),
                "dynamically",
            ),
        ] {
            let message = reserve(bad);
            assert!(message.contains(expected), "{expected}: {message}");
        }
        let with_source = || OperationKind::Reserve {
            source: Resource::scalar("disk", Scalar::from_units(1)).into(),
            resources: reserved(1).into(),
        };
        assert!(error_message(with_source()).contains("source"));
        let all = AgentCapabilities::all();
        assert_eq!(error_message_with(with_source(), all, false), "");
    }

    #[test]
    fn reserve_source_may_differ_only_in_dynamic_reservations() {
        let change = |source: &[Resource], resources: &[Resource]| {
            let to_resources = |it: &[Resource]| it.iter().cloned().collect();
            let kind = OperationKind::Reserve {
                source: to_resources(source),
                resources: to_resources(resources),
            };
            error_message_with(kind, AgentCapabilities::all(), false)
        };
        let plain = |amount| Resource::scalar("disk", Scalar::from_units(amount));
        let cpus = Resource::scalar("cpus", Scalar::from_units(1));
        let reserve_for = |it: Resource, role: &str| {
            it.with_reservation(Reservation::dynamic(role.into(), Some("p".into())))
        };
        let reserve_static =
            |it: Resource| it.with_reservation(Reservation::new_static("b".into()));
        assert_eq!(change(&[reserve_for(plain(1), "b")], &[reserved(1)]), "");
        assert_eq!(
            change(
                &[reserve_static(plain(1))],
                &[reserve_for(reserve_static(plain(1)), "b/c")]
            ),
            ""
        );
        let reserved_cpus = reserve_for(cpus.clone(), "a");
        for (source, resources, expected) in [
            (&[plain(1)][..], &[reserved(1000)][..], "differ only in"),
            (
                &[plain(1)],
                &[reserved(1), reserved_cpus.clone()],
                "differ only in",
            ),
            (
                &[plain(1), reserve_for(cpus, "b")],
                &[reserved(1), reserved_cpus],
                "different",
            ),
            (&[volume("old", 10)], &[reserved(10)], "differ only in"),
            (&[reserve_static(plain(1))], &[reserved(1)], "static"),
            (
                &[plain(1)],
                &[reserve_for(reserve_static(plain(1)), "b/c")],
                "static",
            ),
        ] {
            let message = change(source, resources);
            assert!(message.contains(expected), "{expected}: {message}");
        }
    }

    #[test]
    fn volume_principal_and_mount_must_match_the_agent() {
        let capabilities = AgentCapabilities::all();
        let created_by = |principal: Option<&str>| {
            let mut volume = volume("old", 10);
            let mut disk = (**volume.disk.as_ref().unwrap()).clone();
            disk.persistence.as_mut().unwrap().principal = principal.map(Principal::from);
            volume.disk = Some(disk.into());
            volume
        };
        let mut moved = volume("old", 10);
        let mut disk = (**moved.disk.as_ref().unwrap()).clone();
        disk.volume.as_mut().unwrap().host_path = Some("/x".to_owned());
        moved.disk = Some(disk.into());
        let destroy = |it: Resource| {
            let volumes = it.into();
            error_message_with(OperationKind::Destroy { volumes }, capabilities, true)
        };
        let shrink = |volume: Resource| {
            let subtract = Scalar::from_units(1);
            error_message_with(
                OperationKind::ShrinkVolume { volume, subtract },
                capabilities,
                true,
            )
        };
        assert_eq!(destroy(volume("old", 10)), "");
        assert_eq!(shrink(volume("old", 10)), "");
        for it in [created_by(Some("mallory")), created_by(None)] {
            assert!(destroy(it.clone()).contains("principal"));
            assert!(shrink(it).contains("principal"));
        }
        assert!(shrink(moved).contains("disk.volume"));
    }

    #[test]
    fn create_rejects_duplicate_shared_volume() {
        let shared = modified(volume("new", 1), |it| it.shared = true);
        let volumes: Resources = [shared.clone(), shared].into_iter().collect();
        let message = error_message(OperationKind::Create { volumes });
        assert!(message.contains("2 times"), "{message}");
    }

    #[test]
    fn create_and_destroy_validate_volumes() {
        let create = |it: Resource| error_message(OperationKind::Create { volumes: it.into() });
        let disk = |it: &mut Resource, change: fn(&mut DiskInfo)| {
            let mut disk = (**it.disk.as_ref().unwrap()).clone();
            change(&mut disk);
            it.disk = Some(disk.into());
        };
        assert_eq!(create(volume("new", 1)), "");
        let mut read_only = volume("new", 1);
        disk(&mut read_only, |it| {
            it.volume.as_mut().unwrap().mode = wire::volume::Mode::Ro.into();
        });
        let mut no_mount = volume("new", 1);
        disk(&mut no_mount, |it| it.volume = None);
        let mut anonymous = volume("new", 1);
        disk(&mut anonymous, |it| {
            it.persistence.as_mut().unwrap().principal = None
        });
        for (bad, expected) in [
            (volume("old", 1), "already"),
            (volume("a/b", 1), "persistence.id"),
            (reserved(1), "not a persistent volume"),
            (
                modified(volume("new", 1), |it| it.reservations.clear()),
                "reserved",
            ),
            (
                modified(volume("new", 1), |it| it.shared = true),
                "SHARED_RESOURCES",
            ),
            (read_only, "RW"),
            (no_mount, "disk.volume"),
            (anonymous, "principal"),
        ] {
            let message = create(bad);
            assert!(message.contains(expected), "{expected}: {message}");
        }
        let destroy = |it: Resource| error_message(OperationKind::Destroy { volumes: it.into() });
        let allocated = volume("old", 10).with_allocation("a".into());
        assert_eq!(destroy(allocated), "");
        assert!(destroy(volume("new", 10)).contains("no volume"));
        assert!(destroy(volume("old", 9)).contains("no volume"));
        assert!(destroy(reserved(1)).contains("not a persistent"));
    }

    #[test]
    fn only_plain_volumes_can_be_resized() {
        let grow = |volume: Resource, addition: Resource| {
            error_message(OperationKind::GrowVolume { volume, addition })
        };
        assert_eq!(grow(volume("v", 1), reserved(1)), "");
        let unreserved = modified(reserved(1), |it| it.reservations.clear());
        assert!(grow(volume("v", 1), unreserved).contains("does not match"));
        assert!(grow(volume("v", 1), reserved(0)).contains("above 0"));
        assert!(grow(reserved(1), reserved(1)).contains("not a persistent"));
        let provided = modified(volume("v", 1), |it| it.provider_id = Some("r".into()));
        assert!(grow(provided, reserved(1)).contains("provider"));
        let shrink = |amount| {
            error_message(OperationKind::ShrinkVolume {
                volume: volume("v", 5),
                subtract: Scalar::from_units(amount),
            })
        };
        assert_eq!(shrink(4), "");
        assert!(shrink(5).contains("less than"));
        assert!(shrink(0).contains("above 0"));
        let agent = AgentCapabilities::all().without(Capability::ResizeVolume);
        let kind = OperationKind::ShrinkVolume {
            volume: volume("v", 5),
            subtract: Scalar::from_units(1),
        };
        assert!(error_message_with(kind, agent, true).contains("RESIZE_VOLUME"));
    }

    #[test]
    fn operation_id_requires_agent_feedback_capabilities() {
        let with_id = |kind| OfferOperation {
            id: Some("o".into()),
            kind,
        };
        let launch = with_id(OperationKind::Launch { tasks: Vec::new() });
        let capabilities = AgentCapabilities::all();
        assert!(operation_id(&launch, capabilities).is_err());
        let unreserve = with_id(OperationKind::Unreserve {
            resources: reserved(1).into(),
        });
        assert!(operation_id(&unreserve, capabilities).is_ok());
        for lacking in [
            Capability::ResourceProvider,
            Capability::AgentOperationFeedback,
        ] {
            assert!(operation_id(&unreserve, capabilities.without(lacking)).is_err());
        }
    }
}
