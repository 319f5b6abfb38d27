//! A thousand frameworks that neither accept nor decline, and one that works: it is offered
//! something within two allocation intervals, whenever it comes.

mod support;

use std::time::Duration;

use support::{World, command};
use tepui_master_machine::input::{ConnectionId, Input};
use tepui_master_machine::output::{Destination, Message, Output};
use tepui_model::event::Event;

const AGENTS: usize = 50;
const HOARDERS: usize = 1000;
const INTERVAL: Duration = Duration::from_secs(1);

/// Steps without the checks of [`World::step`], which look at everything each time.
fn step(world: &mut World, text: &str) -> Output {
    let input = command::input(world, text).expect("a command");
    step_input(world, input)
}

fn step_input(world: &mut World, input: Input) -> Output {
    let (now, wall) = (world.now, world.wall());
    world.machine().step(now, wall, input)
}

/// Whether some of that are offers to this connection.
fn has_offers(output: &Output, connection: ConnectionId) -> bool {
    output.send.iter().any(|it| {
        let is_offers = |message: &Message| match message {
            Message::Event { event, .. } => matches!(&**event, Event::Offers(_)),
            _ => false,
        };
        matches!(it.to, Destination::Scheduler(to) if to == connection) && is_offers(&it.message)
    })
}

/// Lets time pass until the connection gets an offer: how long that took.
fn until_offered(world: &mut World, name: &str, at_most: Duration) -> Option<Duration> {
    let (connection, start) = (world.connection(name), world.now);
    while let Some(next) = world.machine().next_deadline() {
        if next > start + at_most {
            break;
        }
        world.now = world.now.max(next);
        let output = step_input(world, Input::Tick);
        if has_offers(&output, connection) {
            return Some(world.now.saturating_since(start));
        }
    }
    world.now = start + at_most;
    None
}

fn cluster(hoarders: usize) -> World {
    let mut world = World::new();
    // Agents need not answer pings for as long as this takes.
    world.config.max_agent_ping_timeouts = 1000;
    let _ = world.birth();
    for at in 0..AGENTS {
        let _ = step(
            &mut world,
            &format!(
                "agent a{at} host=h{at} addr=127.0.0.1:{} boot=b{at}",
                6000 + at
            ),
        );
    }
    for at in 0..hoarders {
        let _ = step(
            &mut world,
            &format!("subscribe c{at} name=hoarder failover=60"),
        );
    }
    world
}

#[test]
fn a_newcomer_waits_for_an_interval_however_long_a_cycle_takes() {
    let mut world = World::new();
    // An agent at a time.
    world.config.allocation_budget = 1;
    let _ = world.birth();
    let _ = step(&mut world, "subscribe c0 name=first failover=60");
    let _ = until_offered(&mut world, "c0", INTERVAL);
    for at in 0..AGENTS {
        let agent = format!(
            "agent a{at} host=h{at} addr=127.0.0.1:{} boot=b{at}",
            6000 + at
        );
        let _ = step(&mut world, &agent);
    }
    let _ = step(&mut world, "subscribe c1 name=second failover=60");
    let (first, second) = (world.connection("c0"), world.connection("c1"));
    let (mut to_first, start) = (0, world.now);
    loop {
        world.now = world.now + INTERVAL / 10;
        let output = step_input(&mut world, Input::Tick);
        to_first += u32::from(has_offers(&output, first));
        if has_offers(&output, second) {
            break;
        }
        assert!(
            to_first < AGENTS as u32,
            "it has waited for the end of the cycle"
        );
    }
    let waited = world.now.saturating_since(start);
    assert!(
        to_first > 5 && waited <= INTERVAL * 5 / 4,
        "{to_first} agents, {waited:?}"
    );
}

#[test]
fn who_comes_late_is_offered_something_within_two_intervals() {
    let mut world = cluster(HOARDERS);
    assert!(until_offered(&mut world, "nobody", Duration::from_secs(20)).is_none());
    let _ = step(&mut world, "subscribe worker name=worker failover=60");
    let took = until_offered(&mut world, "worker", 2 * INTERVAL);
    assert!(took.is_some(), "not within two intervals");
    world.machine().check_invariants();
}

#[test]
fn who_comes_with_them_is_offered_something_within_two_intervals() {
    let mut world = cluster(HOARDERS);
    let _ = step(&mut world, "subscribe worker name=worker failover=60");
    let took = until_offered(&mut world, "worker", 2 * INTERVAL);
    assert!(took.is_some(), "not within two intervals");
    world.machine().check_invariants();
}

#[test]
fn who_is_alone_may_hold_offers_for_ever() {
    let mut world = cluster(1);
    assert!(until_offered(&mut world, "c0", INTERVAL).is_some());
    // Every offer was made at once, and none is made again.
    assert!(until_offered(&mut world, "c0", Duration::from_secs(120)).is_none());
}
