//! Frameworks that leave for years: how many may.

mod support;

use support::{World, command};
use tepui_master_machine::output::Output;

/// As many without tasks stay.
const KEPT: usize = 1000;

fn step(world: &mut World, text: &str) -> Output {
    let input = command::input(world, text).expect("a command");
    world.step(input)
}

fn come_and_go(world: &mut World, name: &str) {
    let _ = step(world, &format!("subscribe {name} failover=1000000000"));
    let _ = step(world, &format!("disconnect {name}"));
}

fn live(world: &World) -> Vec<&str> {
    let all = world.replica.frameworks();
    all.map(|(id, _)| id.as_str()).collect()
}

#[test]
fn of_too_many_without_tasks_who_left_first_is_removed() {
    let mut world = World::new();
    let _ = world.birth();
    let _ = step(&mut world, "agent a1");
    let _ = step(&mut world, "subscribe worker failover=1000000000");
    world.advance(std::time::Duration::from_secs(2));
    let _ = step(
        &mut world,
        "accept worker @m1-S0 | launch t1 cpus:1;mem:32 agent=m1-S0",
    );
    let _ = step(&mut world, "disconnect worker");
    for at in 1..=KEPT {
        world.advance(std::time::Duration::from_millis(1));
        come_and_go(&mut world, &format!("c{at}"));
    }
    assert_eq!(live(&world).len(), 1 + KEPT, "the first has a task");

    // The oldest comes back for a moment, so that the next one is.
    let _ = step(&mut world, "subscribe again id=m1-0001 failover=1000000000");
    come_and_go(&mut world, "one-more");
    let _ = step(&mut world, "disconnect again");
    assert_eq!(live(&world).len(), 1 + KEPT);
    assert_eq!(live(&world)[..3], ["m1-0000", "m1-0001", "m1-0003"]);

    // The next leader goes on with the same order, and counts nobody who was connected.
    let _ = step(&mut world, "subscribe stays failover=1000000000");
    let _ = world.birth();
    come_and_go(&mut world, "after");
    assert_eq!(live(&world)[..3], ["m1-0000", "m1-0001", "m1-0004"]);
    assert_eq!(live(&world).len(), 2 + KEPT);

    // Nor does it wait for years for those that never came to it.
    world.advance(std::time::Duration::from_secs(30 * 60));
    assert_eq!(live(&world).len(), 1 + KEPT);
    assert_eq!(live(&world)[..3], ["m1-0000", "m1-0001", "m1-0005"]);
}
