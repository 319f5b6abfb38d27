//! Tests that an active framework gets an offer within four idle offer timeouts, whenever it
//! subscribes, even if a thousand other frameworks neither accept nor decline theirs.

use std::time::Duration;

use crate::support::{MasterHarness, command};
use tepui_master_machine::input::{ConnectionId, MasterInput};
use tepui_master_machine::output::{Destination, MasterOutput, MessageBody};
use tepui_model::event::Event;

const AGENTS: usize = 50;
const IDLE_FRAMEWORKS: usize = 1000;
const ALLOCATION_INTERVAL: Duration = Duration::from_secs(1);
const IDLE_OFFER_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeouts are noticed at the next periodic cycle, which adds to them.
const LONGEST_WAIT: Duration = IDLE_OFFER_TIMEOUT.saturating_mul(4);

/// Steps without the checks of [`MasterHarness::step`], which scan the whole state every time.
fn step(harness: &mut MasterHarness, line: &str) -> MasterOutput {
    let input = command::parse_input(harness, line).expect("valid command");
    step_input(harness, input)
}

fn step_input(harness: &mut MasterHarness, input: MasterInput) -> MasterOutput {
    let (now, wall) = (harness.now, harness.wall());
    harness.machine().step(now, wall, input)
}

/// Returns whether the output sends offers to this connection.
fn has_offers(output: &MasterOutput, connection: ConnectionId) -> bool {
    output.messages.iter().any(|it| {
        let is_offers = |message: &MessageBody| match message {
            MessageBody::Event { event, .. } => matches!(&**event, Event::Offers(_)),
            _ => false,
        };
        matches!(it.to, Destination::Scheduler(to) if to == connection) && is_offers(&it.message)
    })
}

/// Advances time until the connection gets an offer. Returns the elapsed time, or `None` on
/// timeout.
fn wait_for_offer(harness: &mut MasterHarness, name: &str, timeout: Duration) -> Option<Duration> {
    let (connection, start) = (harness.connection(name), harness.now);
    while let Some(next) = harness.machine().next_deadline() {
        if next > start + timeout {
            break;
        }
        harness.now = harness.now.max(next);
        let output = step_input(harness, MasterInput::Tick);
        if has_offers(&output, connection) {
            return Some(harness.now.saturating_since(start));
        }
    }
    harness.now = start + timeout;
    None
}

fn cluster(idle_frameworks: usize) -> MasterHarness {
    let mut harness = MasterHarness::new();
    // Keep the agents reachable for the whole test although they answer no pings.
    harness.config.max_agent_ping_timeouts = 1000;
    harness.config.idle_offer_timeout = IDLE_OFFER_TIMEOUT;
    let _ = harness.start_term();
    for index in 0..AGENTS {
        let _ = step(
            &mut harness,
            &format!(
                "agent a{index} host=h{index} addr=127.0.0.1:{} boot=b{index}",
                6000 + index
            ),
        );
    }
    for index in 0..idle_frameworks {
        let _ = step(
            &mut harness,
            &format!("subscribe c{index} name=hoarder failover=60"),
        );
    }
    harness
}

#[test]
fn new_framework_waits_one_interval_even_during_a_long_cycle() {
    let mut harness = MasterHarness::new();
    // Allocate one agent per step.
    harness.config.allocation_budget = 1;
    let _ = harness.start_term();
    let _ = step(&mut harness, "subscribe c0 name=first failover=60");
    let _ = wait_for_offer(&mut harness, "c0", ALLOCATION_INTERVAL);
    for index in 0..AGENTS {
        let agent = format!(
            "agent a{index} host=h{index} addr=127.0.0.1:{} boot=b{index}",
            6000 + index
        );
        let _ = step(&mut harness, &agent);
    }
    let _ = step(&mut harness, "subscribe c1 name=second failover=60");
    let (first, second) = (harness.connection("c0"), harness.connection("c1"));
    let (mut offers_to_first, start) = (0, harness.now);
    loop {
        harness.now = harness.now + ALLOCATION_INTERVAL / 10;
        let output = step_input(&mut harness, MasterInput::Tick);
        offers_to_first += u32::from(has_offers(&output, first));
        if has_offers(&output, second) {
            break;
        }
        assert!(
            offers_to_first < AGENTS as u32,
            "the new framework had to wait for the end of the allocation cycle"
        );
    }
    let waited = harness.now.saturating_since(start);
    assert!(
        offers_to_first > 5 && waited <= ALLOCATION_INTERVAL * 5 / 4,
        "{offers_to_first} agents, {waited:?}"
    );
}

#[test]
fn late_subscriber_gets_an_offer_within_four_timeouts() {
    let mut harness = cluster(IDLE_FRAMEWORKS);
    assert!(wait_for_offer(&mut harness, "nobody", Duration::from_secs(20)).is_none());
    let _ = step(&mut harness, "subscribe worker name=worker failover=60");
    let elapsed = wait_for_offer(&mut harness, "worker", LONGEST_WAIT);
    assert!(
        elapsed.is_some(),
        "no offer within four idle offer timeouts"
    );
    harness.machine().check_invariants();
}

#[test]
fn simultaneous_subscriber_gets_an_offer_within_four_timeouts() {
    let mut harness = cluster(IDLE_FRAMEWORKS);
    let _ = step(&mut harness, "subscribe worker name=worker failover=60");
    let elapsed = wait_for_offer(&mut harness, "worker", LONGEST_WAIT);
    assert!(
        elapsed.is_some(),
        "no offer within four idle offer timeouts"
    );
    harness.machine().check_invariants();
}

#[test]
fn sole_framework_keeps_its_offers() {
    let mut harness = cluster(1);
    assert!(wait_for_offer(&mut harness, "c0", ALLOCATION_INTERVAL).is_some());
    // All offers were made at once, and none is rescinded and made again.
    assert!(wait_for_offer(&mut harness, "c0", Duration::from_secs(120)).is_none());
}
