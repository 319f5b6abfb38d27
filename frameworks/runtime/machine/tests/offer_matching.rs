//! Tests for offer matching: resources, ports, reservations and mismatch reasons.

use proptest::prelude::*;
use std::{collections::BTreeSet, time::Duration};
use tepui_framework_machine::{
    Timestamp,
    offer_matching::{
        DiskType, InstanceReservation, MatchContext, MismatchReason, OfferMatch, OfferRemainder,
        PortRequest, ReservationOwner, ResourceRequirements, VolumeRequest,
    },
};
use tepui_model::{
    Resources, Role, Scalar,
    attribute::Attributes,
    operation::{OfferOperation, OperationKind},
    wire,
};
use tepui_workload::constraint::{Constraint, ConstraintTracker};

fn offer(resources: &str) -> wire::Offer {
    let role = Role::from("web");
    offer_with(Resources::parse(resources, "*").unwrap().allocate(&role))
}

fn offer_with(resources: Resources) -> wire::Offer {
    let id = |value: &str| value.to_owned();
    wire::Offer {
        id: wire::OfferId { value: id("o") },
        framework_id: wire::FrameworkId { value: id("f") },
        agent_id: wire::AgentId { value: id("a") },
        hostname: id("one"),
        resources: resources.to_wire(),
        attributes: Attributes::parse("rack:a").unwrap().to_wire(),
        allocation_info: Some(wire::resource::AllocationInfo {
            role: Some(id("web")),
        }),
        ..wire::Offer::default()
    }
}

fn remainder(offer: &wire::Offer) -> OfferRemainder {
    OfferRemainder::new(offer, &MatchContext::default()).unwrap()
}

fn requirements(cpus: i64, mem: i64, ports: &[PortRequest]) -> ResourceRequirements {
    ResourceRequirements {
        cpus: Scalar::from_units(cpus),
        mem: Scalar::from_units(mem),
        ports: ports.to_vec(),
        ..ResourceRequirements::new(Role::from("web"))
    }
}

fn no_constraints() -> ConstraintTracker {
    ConstraintTracker::default()
}

fn resources(placement: &OfferMatch) -> Resources {
    Resources::from_wire(&placement.resources).unwrap()
}

#[test]
fn reserved_resources_are_used_first() {
    let mut remaining_offer = remainder(&offer("cpus:4;cpus(web):1;mem:100;ports:[1-2]"));
    let placement = remaining_offer
        .place(&requirements(2, 10, &[]), &no_constraints())
        .unwrap();
    let expected = Resources::parse("cpus(web):1;cpus:1;mem:10", "*").unwrap();
    assert!(resources(&placement).unallocate().is_equivalent(&expected));
    assert_eq!(remaining_offer.remaining("cpus"), Scalar::from_units(3));
    // `accepted_roles` restricts which reservations may be used.
    let mut restricted = requirements(1, 0, &[]);
    restricted.accepted_roles = [Role::from("web")].into();
    assert_eq!(
        remaining_offer.place(&restricted, &no_constraints()),
        Err(MismatchReason::InsufficientCpus)
    );
    restricted.accepted_roles = [Role::from("db")].into();
    assert_eq!(
        remaining_offer.place(&restricted, &no_constraints()),
        Err(MismatchReason::UnfulfilledRole)
    );
}

#[test]
fn assigns_dynamic_and_fixed_ports() {
    let mut remaining_offer = remainder(&offer("cpus:9;ports:[7-9,20-21]"));
    let with_ports = |ports: &[PortRequest]| requirements(1, 0, ports);
    let first = with_ports(&[
        PortRequest::None,
        PortRequest::Exactly(8),
        PortRequest::Any,
        PortRequest::Exactly(8),
    ]);
    let first = remaining_offer.place(&first, &no_constraints()).unwrap();
    let [None, Some(8), Some(any), Some(8)] = first.ports[..] else {
        panic!("{first:?}");
    };
    assert_eq!(resources(&first).ports().count(), 2);
    let taken = with_ports(&[PortRequest::Exactly(any)]);
    assert_eq!(
        remaining_offer.place(&taken, &no_constraints()),
        Err(MismatchReason::InsufficientPorts)
    );
    let four = with_ports(&[PortRequest::Any; 4]);
    assert_eq!(
        remaining_offer.place(&four, &no_constraints()),
        Err(MismatchReason::InsufficientPorts)
    );
    let rest = remaining_offer
        .place(&with_ports(&[PortRequest::Any; 3]), &no_constraints())
        .unwrap();
    let rest: BTreeSet<u16> = rest.ports.into_iter().flatten().chain([8, any]).collect();
    assert_eq!(rest, [7, 8, 9, 20, 21].into());
    let none = with_ports(&[PortRequest::None]);
    assert!(remaining_offer.place(&none, &no_constraints()).is_ok());
}

#[test]
fn first_mismatch_reason_is_reported() {
    let hour = |hour: i64| Timestamp(hour * 3_600_000);
    let mut offer = offer("cpus:1;mem:100;disk:100;gpus:1;ports:[1-2]");
    offer.unavailability = Some(wire::Unavailability {
        start: wire::TimeInfo {
            nanoseconds: hour(10).0 * 1_000_000,
        },
        duration: Some(wire::DurationInfo {
            nanoseconds: hour(1).0 * 1_000_000,
        }),
    });
    let mut context = MatchContext {
        now: hour(9),
        draining_window: Some(Duration::from_secs(3600)),
        ..MatchContext::default()
    };
    let like = |value: &str| Constraint::parse(&["rack", "LIKE", value]).unwrap();
    let (satisfied, violated) = (like("a"), like("b"));
    let satisfied = ConstraintTracker::new(&[satisfied]).unwrap();
    let mut required = ResourceRequirements {
        disk: Scalar::from_units(200),
        gpus: Scalar::from_units(2),
        ..requirements(2, 200, &[PortRequest::Exactly(3)])
    };
    let reason =
        |context: &MatchContext, required: &ResourceRequirements, tracker: &ConstraintTracker| {
            let mut remaining_offer = OfferRemainder::new(&offer, context).unwrap();
            let placed = remaining_offer.place(required, tracker);
            assert_eq!(
                remaining_offer.remaining("cpus"),
                Scalar::from_units(1),
                "a failed match must not consume resources"
            );
            placed.unwrap_err()
        };
    let violated = ConstraintTracker::new(&[violated]).unwrap();
    assert_eq!(
        reason(&context, &required, &violated),
        MismatchReason::UnfulfilledConstraint
    );
    assert_eq!(
        reason(&context, &required, &satisfied),
        MismatchReason::AgentMaintenance
    );
    context.now = hour(12);
    assert_eq!(
        reason(&context, &required, &satisfied),
        MismatchReason::InsufficientCpus
    );
    required.cpus = Scalar::from_units(1);
    assert_eq!(
        reason(&context, &required, &satisfied),
        MismatchReason::InsufficientMemory
    );
    required.mem = Scalar::from_units(1);
    assert_eq!(
        reason(&context, &required, &satisfied),
        MismatchReason::InsufficientDisk
    );
    required.disk = Scalar::ZERO;
    assert_eq!(
        reason(&context, &required, &satisfied),
        MismatchReason::InsufficientGpus
    );
    required.gpus = Scalar::ZERO;
    assert_eq!(
        reason(&context, &required, &satisfied),
        MismatchReason::InsufficientPorts
    );
    required.ports.clear();
    assert_eq!(
        reason(&context, &required, &satisfied),
        MismatchReason::DeclinedScarceResources
    );
    required.may_waste_gpus = true;
    let mut remaining_offer = OfferRemainder::new(&offer, &context).unwrap();
    assert!(remaining_offer.place(&required, &satisfied).is_ok());
}

fn region(name: &str) -> wire::DomainInfo {
    let (region, zone) = (name.into(), "z".into());
    tepui_model::agent::FaultDomain { region, zone }.to_wire()
}

#[test]
fn remote_region_requires_a_region_constraint() {
    let mut offer = offer("cpus:9");
    offer.domain = Some(region("far"));
    let context = MatchContext {
        region: Some("near".to_owned()),
        ..MatchContext::default()
    };
    let mut remaining_offer = OfferRemainder::new(&offer, &context).unwrap();
    let required = requirements(1, 0, &[]);
    let result = remaining_offer.place(&required, &no_constraints());
    assert_eq!(result, Err(MismatchReason::UnfulfilledConstraint));
    let in_far_region = Constraint::parse(&["@region", "IS", "far"]).unwrap();
    let in_far_region = ConstraintTracker::new(&[in_far_region]).unwrap();
    assert!(remaining_offer.place(&required, &in_far_region).is_ok());
}

/// Returns an agent's resources after the operations, applied by the master's own rules.
fn apply_operations(mut resources: Resources, operations: &[wire::offer::Operation]) -> Resources {
    for operation in operations {
        let operation = OfferOperation::from_wire(operation.clone(), None);
        assert!(!matches!(operation.kind, OperationKind::Invalid { .. }));
        resources.apply(&operation.conversion().unwrap()).unwrap();
    }
    resources
}

#[test]
fn reservation_is_created_reused_and_released() {
    let role = Role::from("web");
    let disk = |kind: &str, root: &str, size: f64| {
        let text = format!(
            r#"{{"name":"disk","type":"SCALAR","scalar":{{"value":{size}}},
                "disk":{{"source":{{"type":"{kind}","{}":{{"root":"{root}"}}}}}}}}"#,
            kind.to_lowercase()
        );
        tepui_proto::json::decode::<wire::Resource>(text.as_bytes()).unwrap()
    };
    let mut all = Resources::parse("cpus:2;mem:100;disk:100;ports:[1-9]", "*").unwrap();
    let disks = [
        disk("PATH", "/slow", 500.0),
        disk("MOUNT", "/fast", 300.0),
        disk("MOUNT", "/fast2", 200.0),
    ];
    all += Resources::from_wire(&disks).unwrap();
    let all = all.allocate(&role);

    let volume = |id: &str, disk, size| VolumeRequest {
        id: id.into(),
        container_path: "data".to_owned(),
        disk,
        size: Scalar::from_units(size),
        max_size: None,
        profile: None,
        constraints: ConstraintTracker::default(),
    };
    let owner = ReservationOwner {
        framework_id: "f".to_owned(),
        instance_id: "i".to_owned(),
    };
    let fast = Constraint::parse(&["path", "LIKE", "/fast.*"]).unwrap();
    let mount_volume = VolumeRequest {
        constraints: ConstraintTracker::new(&[fast]).unwrap(),
        ..volume("w", DiskType::Mount, 150)
    };
    let mut required = ResourceRequirements {
        disk: Scalar::from_units(10),
        reservation: Some(InstanceReservation {
            owner: owner.clone(),
            principal: Some("ops".into()),
            volumes: vec![
                volume("r", DiskType::Root, 50),
                mount_volume,
                volume("p", DiskType::Path, 60),
            ],
            is_new: true,
            contents: tepui_framework_machine::offer_matching::VolumeContents::Empty,
        }),
        ..requirements(1, 10, &[PortRequest::Any])
    };
    let placement = remainder(&offer_with(all.clone()));
    let placement = { placement }.place(&required, &no_constraints()).unwrap();
    let reserved = apply_operations(all.clone(), &placement.operations);
    assert!(reserved.contains(&resources(&placement)));
    let volumes = resources(&placement).persistent_volumes();
    // The MOUNT volume takes the smallest disk that is large enough.
    assert_eq!(volumes.disk(), Some(Scalar::from_units(50 + 200 + 60)));

    // After the task terminates, only its instance can use the reserved resources.
    let mut reoffered = remainder(&offer_with(reserved.clone()));
    let greedy = requirements(2, 0, &[]);
    assert_eq!(
        reoffered.place(&greedy, &no_constraints()),
        Err(MismatchReason::InsufficientCpus)
    );
    if let Some(reservation) = &mut required.reservation {
        reservation.is_new = false;
    }
    let bound = reoffered.place(&required, &no_constraints()).unwrap();
    assert!(bound.operations.is_empty());
    assert!(resources(&bound).is_equivalent(&resources(&placement)));
    let elsewhere = remainder(&offer_with(all.clone())).place(&required, &no_constraints());
    assert_eq!(
        elsewhere,
        Err(MismatchReason::NoCorrespondingReservationFound)
    );

    let mut to_release = remainder(&offer_with(reserved.clone()));
    assert_eq!(
        to_release.reservation_owners(),
        std::slice::from_ref(&owner)
    );
    let released = apply_operations(reserved, &to_release.release_reservation(&owner));
    assert!(released.is_equivalent(&all), "{released}");
    assert!(
        to_release.reservation_owners().is_empty()
            && to_release.release_reservation(&owner).is_empty()
    );
}

proptest! {
    /// Every assigned resource was in the offer, and none is assigned twice.
    #[test]
    fn no_resource_is_assigned_twice(
        seed in any::<u64>(),
        required in prop::collection::vec((0..3i64, 0..40i64, prop::collection::vec(0..12u16, 0..4)), 1..30),
    ) {
        let offer = offer("cpus:8;cpus(web):2;mem:300;ports:[2-4,6-30];ports(web):[40-45]");
        let mut remaining = Resources::from_wire(&offer.resources).unwrap();
        let mut remaining_offer = OfferRemainder::new(&offer, &MatchContext { seed, ..MatchContext::default() }).unwrap();
        for (cpus, mem, ports) in required {
            let port = |it: u16| match it {
                0 => PortRequest::None,
                1..=6 => PortRequest::Any,
                it => PortRequest::Exactly(it),
            };
            let ports: Vec<PortRequest> = ports.into_iter().map(port).collect();
            let demand = requirements(cpus, mem, &ports);
            let Ok(placement) = remaining_offer.place(&demand, &no_constraints()) else { continue };
            let assigned = resources(&placement);
            prop_assert!(remaining.try_sub(&assigned), "{assigned} of {remaining}");
            prop_assert_eq!(assigned.cpus().unwrap_or_default(), demand.cpus);
            let mut numbers = BTreeSet::new();
            for (requested, actual) in ports.iter().zip(&placement.ports) {
                match requested {
                    PortRequest::None => prop_assert_eq!(*actual, None),
                    PortRequest::Exactly(it) => prop_assert_eq!(*actual, Some(*it)),
                    PortRequest::Any => prop_assert!(actual.is_some_and(|it| numbers.insert(it))),
                }
                numbers.extend(*actual);
            }
            prop_assert_eq!(assigned.ports().count(), numbers.len() as u64);
        }
        prop_assert_eq!(remaining.cpus().unwrap_or_default(), remaining_offer.remaining("cpus"));
    }
}

#[test]
fn places_ten_thousand_instances() {
    let unique = Constraint::parse(&["hostname", "MAX_PER", "10"]).unwrap();
    let mut tracker = ConstraintTracker::new(&[unique]).unwrap();
    let required = requirements(1, 10, &[PortRequest::Any, PortRequest::Any]);
    let mut placed = 0;
    for agent in 0..1000 {
        let mut offer = offer("cpus:32;mem:1000;disk:1000;ports:[31000-32000]");
        offer.hostname = format!("agent-{agent}");
        let mut remaining_offer = remainder(&offer);
        while remaining_offer.place(&required, &tracker).is_ok() {
            tracker.add(&remaining_offer.agent);
            placed += 1;
        }
    }
    assert_eq!(placed, 10_000);
}
