//! An ACCEPT that comes in slices does what it does in one piece.

mod support;

use std::time::Duration;
use support::{World, command};
use tepui_master_machine::input::{ConnectionId, Input};
use tepui_master_machine::output::Output;
use tepui_master_machine::fair_queue::{Class, Rota};

/// Reserves some, launches more tasks than there is room for, and makes a shared volume that several
/// of them use.
const ACCEPT: &str = "accept c1 @m1-S0 refuse=30 \
    | reserve disk:200 role=a principal=p \
    | create volume=v1 role=a principal=p size=64 shared=1 \
    | launch t1,t2 cpus:1;mem:32 volume=v1 role=a principal=p size=64 shared=1 \
    | launch t3 cpus:1;mem:32 | launch t3 cpus:1;mem:32 | launch t4,t5,t6,t7 cpus:1;mem:32 \
    | launch t8 cpus:0.1;mem:32 volume=v1 role=a principal=p size=64 shared=1";

fn say(world: &mut World, text: &str) -> Input {
    command::input(world, text).unwrap_or_else(|| panic!("{text}: no input"))
}

/// What was logged and then what was sent, the state a minute later, and the turns that it took.
fn run(budget: usize) -> (Vec<String>, u64, usize) {
    let mut world = World::new();
    drop(world.birth());
    for text in [
        "agent a1 caps=MULTI_ROLE,RESERVATION_REFINEMENT,RESIZE_VOLUME res=cpus:6.1;mem:1000;disk:1000",
        "subscribe c1 failover=60 roles=a caps=RESERVATION_REFINEMENT,SHARED_RESOURCES principal=p",
        "pongs a1",
    ] {
        if let Some(input) = command::input(&mut world, text) {
            drop(world.step(input));
        }
    }
    world.advance(Duration::from_secs(2));
    let accept = say(&mut world, ACCEPT);
    let source = ConnectionId(1);
    let mut rota = Rota::default().slicing(budget);
    rota.connect(source, Class::Client, ());
    rota.push(source, accept);
    let (mut logged, mut sent) = (Vec::new(), Vec::new());
    let mut turns = 0;
    while let Some(turn) = rota.turn() {
        turns += 1;
        for input in turn.inputs {
            let Output { log, send, .. } = world.step(input);
            logged.extend(log.iter().map(|it| format!("{it:?}")));
            sent.extend(send.iter().map(|it| format!("{:?}", it.message)));
        }
    }
    world.advance(Duration::from_secs(60));
    logged.append(&mut sent);
    (logged, world.machine().state_hash(), turns)
}

#[test]
fn the_size_of_slices_changes_nothing() {
    let (whole, hash, turns) = run(1000);
    assert_eq!(turns, 1);
    let refused = whole.iter().filter(|it| it.contains("TaskError"));
    assert!(refused.count() >= 2, "{whole:#?}");
    for budget in [1, 3] {
        let (slices, hash_of_slices, turns) = run(budget);
        assert!(turns > 1);
        for (slice, whole) in slices.iter().zip(&whole) {
            assert_eq!(slice, whole, "slices of {budget}");
        }
        assert_eq!(slices.len(), whole.len(), "slices of {budget}");
        assert_eq!(hash_of_slices, hash, "slices of {budget}");
    }
}
