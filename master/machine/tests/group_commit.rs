//! Which steps make one entry of the log.

mod support;

use std::time::Duration;
use support::{World, command};
use tepui_master_machine::input::Input;
use tepui_master_machine::group_commit::{Birth, Limits, Reign};
use tepui_state::{ClusterState, decode_entry};

/// A leadership whose birth is committed.
fn begin(world: &World) -> Reign {
    let birth = Birth {
        term: 1,
        state: ClusterState::new(),
        master_id: "m1".to_owned(),
        seed: 7,
    };
    let (now, wall, config) = (world.now, world.wall(), world.config.clone());
    let mut reign = Reign::begin(birth, now, wall, config, Limits::default());
    commit(&mut reign, world);
    reign
}

/// Ends a drain, and has its entry committed: how many operations it has.
fn commit(reign: &mut Reign, world: &World) -> usize {
    let proposal = reign.flush(world.now).propose.expect("an entry");
    let _ = reign.committed(proposal.sequence);
    decode_entry(&proposal.entry)
        .expect("an entry")
        .operations
        .len()
}

fn step(reign: &mut Reign, world: &mut World, text: &str) {
    let input = command::input(world, text).expect("a command");
    reign.step(world.now, world.wall(), input);
}

fn subscribe(reign: &mut Reign, world: &mut World, connection: &str) {
    step(reign, world, &format!("subscribe {connection} failover=60"));
}

/// A framework has a task.
fn launch(reign: &mut Reign, world: &mut World) {
    subscribe(reign, world, "c1");
    step(reign, world, "agent a1 term=1");
    world.now = world.now + Duration::from_millis(2);
    reign.step(world.now, world.wall(), Input::Tick);
    step(reign, world, "accept c1 m1-O0 | launch t1 cpus:1;mem:32");
    commit(reign, world);
}

#[test]
fn what_comes_while_an_entry_is_on_its_way_shares_the_next() {
    let mut world = World::new();
    let mut reign = begin(&world);
    subscribe(&mut reign, &mut world, "c1");
    assert!(!reign.has_time(world.now), "somebody waits");
    let first = reign.flush(world.now).propose.expect("an entry");
    for connection in ["c2", "c3"] {
        subscribe(&mut reign, &mut world, connection);
        assert!(
            reign.has_time(world.now),
            "{connection} waits for the disk anyway"
        );
    }
    let _ = reign.committed(first.sequence);
    assert!(!reign.has_time(world.now));
    let alone = decode_entry(&first.entry)
        .expect("an entry")
        .operations
        .len();
    assert_eq!(commit(&mut reign, &world), 2 * alone);
}

#[test]
fn nobody_waits_long_for_an_entry_that_hangs() {
    let mut world = World::new();
    let mut reign = begin(&world);
    subscribe(&mut reign, &mut world, "c1");
    let _hangs = reign.flush(world.now);
    subscribe(&mut reign, &mut world, "c2");
    let since = world.now;
    world.now = reign.next_deadline().expect("the entry's");
    assert!(world.now <= since + Limits::default().company);
    world.now = since + Limits::default().company;
    assert!(!reign.has_time(world.now));
}

#[test]
fn an_acknowledgement_has_time_when_nothing_follows_soon() {
    let mut world = World::new();
    let mut reign = begin(&world);
    launch(&mut reign, &mut world);
    for (uuid, state, has_time) in [
        // The agent says TASK_RUNNING when it has this.
        (1, "TASK_STARTING", false),
        (2, "TASK_RUNNING", true),
        (3, "TASK_KILLING", false),
        (4, "TASK_KILLED", true),
    ] {
        let update = format!("update a1 m1-0000/t1 {state} uuid={uuid}");
        step(&mut reign, &mut world, &update);
        assert!(!reign.has_time(world.now), "{state}");
        commit(&mut reign, &world);
        let acknowledgement = format!("acknowledge c1 t1 agent=m1-S0 uuid={uuid}");
        step(&mut reign, &mut world, &acknowledgement);
        assert_eq!(reign.has_time(world.now), has_time, "{state}");
        commit(&mut reign, &world);
    }
}

#[test]
fn an_acknowledgement_that_the_next_update_follows_has_none() {
    let mut world = World::new();
    let mut reign = begin(&world);
    launch(&mut reign, &mut world);
    for text in [
        "update a1 m1-0000/t1 TASK_RUNNING uuid=1",
        "update a1 m1-0000/t1 TASK_FINISHED uuid=2 after=1",
    ] {
        step(&mut reign, &mut world, text);
    }
    commit(&mut reign, &world);
    step(
        &mut reign,
        &mut world,
        "acknowledge c1 t1 agent=m1-S0 uuid=1",
    );
    assert!(!reign.has_time(world.now));
    assert_eq!(commit(&mut reign, &world), 2);
}

#[test]
fn a_framework_that_is_behind_waits_for_no_state_of_its_tasks() {
    let mut world = World::new();
    let mut reign = begin(&world);
    launch(&mut reign, &mut world);
    let mut update = |world: &mut World, text: &str| {
        step(&mut reign, world, &format!("update a1 m1-0000/t1 {text}"));
        let has_time = reign.has_time(world.now);
        commit(&mut reign, world);
        has_time
    };
    assert!(!update(&mut world, "TASK_STARTING uuid=1"));
    world.now = world.now + Duration::from_millis(20);
    assert!(update(&mut world, "TASK_RUNNING uuid=2"));
}
