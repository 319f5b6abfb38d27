//! Offers, what has room on them, and why something has none.

use proptest::prelude::*;
use std::{collections::BTreeSet, time::Duration};
use tepui_driver_machine::{
    Timestamp,
    constraint::{Constraint, Spread},
    offer_matching::{Claim, Demand, Disk, Owner, Placement, Port, Reason, Room, Terms, Volume},
};
use tepui_model::{
    Resources, Role, Scalar,
    attribute::Attributes,
    operation::{OfferOperation, OperationKind},
    wire,
};

fn offer(resources: &str) -> wire::Offer {
    let role = Role::from("web");
    offered(Resources::parse(resources, "*").unwrap().allocate(&role))
}

fn offered(resources: Resources) -> wire::Offer {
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

fn room(offer: &wire::Offer) -> Room {
    Room::new(offer, &Terms::default()).unwrap()
}

fn demand(cpus: i64, mem: i64, ports: &[Port]) -> Demand {
    Demand {
        cpus: Scalar::from_units(cpus),
        mem: Scalar::from_units(mem),
        ports: ports.to_vec(),
        ..Demand::new(Role::from("web"))
    }
}

fn anywhere() -> Spread {
    Spread::default()
}

fn resources(placement: &Placement) -> Resources {
    Resources::from_wire(&placement.resources).unwrap()
}

#[test]
fn what_is_reserved_to_the_role_goes_first() {
    let mut room = room(&offer("cpus:4;cpus(web):1;mem:100;ports:[1-2]"));
    let placement = room.place(&demand(2, 10, &[]), &anywhere()).unwrap();
    let expected = Resources::parse("cpus(web):1;cpus:1;mem:10", "*").unwrap();
    assert!(resources(&placement).unallocate().is_equivalent(&expected));
    assert_eq!(room.left("cpus"), Scalar::from_units(3));
    // Only what is nobody's, or only what is theirs.
    let mut picky = demand(1, 0, &[]);
    picky.accepted = [Role::from("web")].into();
    assert_eq!(
        room.place(&picky, &anywhere()),
        Err(Reason::InsufficientCpus)
    );
    picky.accepted = [Role::from("db")].into();
    assert_eq!(
        room.place(&picky, &anywhere()),
        Err(Reason::UnfulfilledRole)
    );
}

#[test]
fn ports_are_any_or_those_that_are_asked_for() {
    let mut room = room(&offer("cpus:9;ports:[7-9,20-21]"));
    let ask = |ports: &[Port]| demand(1, 0, ports);
    let first = ask(&[Port::None, Port::Exactly(8), Port::Any, Port::Exactly(8)]);
    let first = room.place(&first, &anywhere()).unwrap();
    let [None, Some(8), Some(any), Some(8)] = first.ports[..] else {
        panic!("{first:?}");
    };
    assert_eq!(resources(&first).ports().count(), 2);
    let taken = ask(&[Port::Exactly(any)]);
    assert_eq!(
        room.place(&taken, &anywhere()),
        Err(Reason::InsufficientPorts)
    );
    let four = ask(&[Port::Any; 4]);
    assert_eq!(
        room.place(&four, &anywhere()),
        Err(Reason::InsufficientPorts)
    );
    let rest = room.place(&ask(&[Port::Any; 3]), &anywhere()).unwrap();
    let rest: BTreeSet<u16> = rest.ports.into_iter().flatten().chain([8, any]).collect();
    assert_eq!(rest, [7, 8, 9, 20, 21].into());
    let none = ask(&[Port::None]);
    assert!(room.place(&none, &anywhere()).is_ok());
}

#[test]
fn the_first_reason_counts() {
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
    let mut terms = Terms {
        now: hour(9),
        draining: Some(Duration::from_secs(3600)),
        ..Terms::default()
    };
    let like = |value: &str| Constraint::read(&["rack", "LIKE", value]).unwrap();
    let (here, elsewhere) = (like("a"), like("b"));
    let here = Spread::new(&[here]).unwrap();
    let mut wanted = Demand {
        disk: Scalar::from_units(200),
        gpus: Scalar::from_units(2),
        ..demand(2, 200, &[Port::Exactly(3)])
    };
    let reason = |terms: &Terms, wanted: &Demand, others: &Spread| {
        let mut room = Room::new(&offer, terms).unwrap();
        let placed = room.place(wanted, others);
        assert_eq!(room.left("cpus"), Scalar::from_units(1), "nothing is taken");
        placed.unwrap_err()
    };
    let elsewhere = Spread::new(&[elsewhere]).unwrap();
    assert_eq!(
        reason(&terms, &wanted, &elsewhere),
        Reason::UnfulfilledConstraint
    );
    assert_eq!(reason(&terms, &wanted, &here), Reason::AgentMaintenance);
    terms.now = hour(12);
    assert_eq!(reason(&terms, &wanted, &here), Reason::InsufficientCpus);
    wanted.cpus = Scalar::from_units(1);
    assert_eq!(reason(&terms, &wanted, &here), Reason::InsufficientMemory);
    wanted.mem = Scalar::from_units(1);
    assert_eq!(reason(&terms, &wanted, &here), Reason::InsufficientDisk);
    wanted.disk = Scalar::ZERO;
    assert_eq!(reason(&terms, &wanted, &here), Reason::InsufficientGpus);
    wanted.gpus = Scalar::ZERO;
    assert_eq!(reason(&terms, &wanted, &here), Reason::InsufficientPorts);
    wanted.ports.clear();
    assert_eq!(
        reason(&terms, &wanted, &here),
        Reason::DeclinedScarceResources
    );
    wanted.may_waste_gpus = true;
    let mut room = Room::new(&offer, &terms).unwrap();
    assert!(room.place(&wanted, &here).is_ok());
}

fn region(name: &str) -> wire::DomainInfo {
    let (region, zone) = (name.into(), "z".into());
    tepui_model::agent::FaultDomain { region, zone }.to_wire()
}

#[test]
fn other_regions_are_for_those_who_name_regions() {
    let mut offer = offer("cpus:9");
    offer.domain = Some(region("far"));
    let terms = Terms {
        region: Some("near".to_owned()),
        ..Terms::default()
    };
    let mut room = Room::new(&offer, &terms).unwrap();
    let wanted = demand(1, 0, &[]);
    let refused = room.place(&wanted, &anywhere());
    assert_eq!(refused, Err(Reason::UnfulfilledConstraint));
    let there = Constraint::read(&["@region", "IS", "far"]).unwrap();
    let there = Spread::new(&[there]).unwrap();
    assert!(room.place(&wanted, &there).is_ok());
}

/// What an agent has after the operations, by the masters' own rules.
fn after(mut resources: Resources, operations: &[wire::offer::Operation]) -> Resources {
    for operation in operations {
        let operation = OfferOperation::from_wire(operation.clone(), None);
        assert!(!matches!(operation.kind, OperationKind::Invalid { .. }));
        resources.apply(&operation.conversion().unwrap()).unwrap();
    }
    resources
}

#[test]
fn a_claim_is_made_used_again_and_given_back() {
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

    let volume = |id: &str, disk, size| Volume {
        id: id.into(),
        container_path: "data".to_owned(),
        disk,
        size: Scalar::from_units(size),
        max_size: None,
        profile: None,
        constraints: Spread::default(),
    };
    let owner = Owner {
        framework: "f".to_owned(),
        instance: "i".to_owned(),
    };
    let fast = Constraint::read(&["path", "LIKE", "/fast.*"]).unwrap();
    let whole = Volume {
        constraints: Spread::new(&[fast]).unwrap(),
        ..volume("w", Disk::Mount, 150)
    };
    let mut wanted = Demand {
        disk: Scalar::from_units(10),
        claim: Some(Claim {
            owner: owner.clone(),
            principal: Some("ops".into()),
            volumes: vec![
                volume("r", Disk::Root, 50),
                whole,
                volume("p", Disk::Path, 60),
            ],
            is_new: true,
        }),
        ..demand(1, 10, &[Port::Any])
    };
    let placement = room(&offered(all.clone()));
    let placement = { placement }.place(&wanted, &anywhere()).unwrap();
    let kept = after(all.clone(), &placement.before);
    assert!(kept.contains(&resources(&placement)));
    let volumes = resources(&placement).persistent_volumes();
    // The smallest whole disk that is large enough.
    assert_eq!(volumes.disk(), Some(Scalar::from_units(50 + 200 + 60)));

    // The task has ended. Others find less, the instance finds what is its own.
    let mut again = room(&offered(kept.clone()));
    let greedy = demand(2, 0, &[]);
    assert_eq!(
        again.place(&greedy, &anywhere()),
        Err(Reason::InsufficientCpus)
    );
    if let Some(claim) = &mut wanted.claim {
        claim.is_new = false;
    }
    let bound = again.place(&wanted, &anywhere()).unwrap();
    assert!(bound.before.is_empty());
    assert!(resources(&bound).is_equivalent(&resources(&placement)));
    let elsewhere = room(&offered(all.clone())).place(&wanted, &anywhere());
    assert_eq!(elsewhere, Err(Reason::NoCorrespondingReservationFound));

    let mut end = room(&offered(kept.clone()));
    assert_eq!(end.owners(), std::slice::from_ref(&owner));
    let released = after(kept, &end.release(&owner));
    assert!(released.is_equivalent(&all), "{released}");
    assert!(end.owners().is_empty() && end.release(&owner).is_empty());
}

proptest! {
    /// Whatever is placed was there, and nothing of it twice.
    #[test]
    fn nothing_is_given_twice(
        seed in any::<u64>(),
        wanted in prop::collection::vec((0..3i64, 0..40i64, prop::collection::vec(0..12u16, 0..4)), 1..30),
    ) {
        let offer = offer("cpus:8;cpus(web):2;mem:300;ports:[2-4,6-30];ports(web):[40-45]");
        let mut left = Resources::from_wire(&offer.resources).unwrap();
        let mut room = Room::new(&offer, &Terms { seed, ..Terms::default() }).unwrap();
        for (cpus, mem, ports) in wanted {
            let port = |it: u16| match it {
                0 => Port::None,
                1..=6 => Port::Any,
                it => Port::Exactly(it),
            };
            let ports: Vec<Port> = ports.into_iter().map(port).collect();
            let demand = demand(cpus, mem, &ports);
            let Ok(placement) = room.place(&demand, &anywhere()) else { continue };
            let given = resources(&placement);
            prop_assert!(left.try_sub(&given), "{given} of {left}");
            prop_assert_eq!(given.cpus().unwrap_or_default(), demand.cpus);
            let mut numbers = BTreeSet::new();
            for (asked, got) in ports.iter().zip(&placement.ports) {
                match asked {
                    Port::None => prop_assert_eq!(*got, None),
                    Port::Exactly(it) => prop_assert_eq!(*got, Some(*it)),
                    Port::Any => prop_assert!(got.is_some_and(|it| numbers.insert(it))),
                }
                numbers.extend(*got);
            }
            prop_assert_eq!(given.ports().count(), numbers.len() as u64);
        }
        prop_assert_eq!(left.cpus().unwrap_or_default(), room.left("cpus"));
    }
}

#[test]
fn thousands_of_instances_find_their_places() {
    let unique = Constraint::read(&["hostname", "MAX_PER", "10"]).unwrap();
    let mut others = Spread::new(&[unique]).unwrap();
    let wanted = demand(1, 10, &[Port::Any, Port::Any]);
    let mut placed = 0;
    for agent in 0..1000 {
        let mut offer = offer("cpus:32;mem:1000;disk:1000;ports:[31000-32000]");
        offer.hostname = format!("agent-{agent}");
        let mut room = room(&offer);
        while room.place(&wanted, &others).is_ok() {
            others.add(&room.agent);
            placed += 1;
        }
    }
    assert_eq!(placed, 10_000);
}
